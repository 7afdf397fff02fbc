//! The parties among which a fair limit is divided.

use std::fmt;
use std::sync::Arc;

use crate::scope::ScopeKind;
use crate::snapshot::Snapshot;
use crate::virtual_key::VirtualKey;

/// A team, or a virtual key that has a share of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant {
    /// Either `ScopeKind::Team` or `ScopeKind::VirtualKey`.
    pub kind: ScopeKind,
    pub name: Arc<str>,
}

/// A team's or key's part of a fair limit on all nodes. Amounts are moving averages per window, or concurrent
/// requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantShare {
    pub tenant: Tenant,
    pub weight: u32,
    /// The amount that the tenant requests, including refused requests.
    pub demand: u64,
    /// The amount that the tenant can get, given the current demand of the other tenants.
    pub share: u64,
    /// The amount of the tenant's admitted requests.
    pub used: u64,
    /// True if the tenant is throttled to its share.
    pub is_paced: bool,
    /// True if the share is reduced because the provider reports that its quota is nearly used up.
    pub is_quota_low: bool,
}

/// The sender of a request, from which each fair limit derives the tenant.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) key: &'a VirtualKey,
}

impl Tenant {
    /// Returns the tenant of a key, which is its team. The key is its own tenant if it has no team, or if the
    /// limit belongs to a team.
    #[must_use]
    pub fn of(key: &VirtualKey, limit_scope: ScopeKind) -> Self {
        let (kind, name) = match &key.team {
            Some(team) if limit_scope != ScopeKind::Team => (ScopeKind::Team, team),
            _ => (ScopeKind::VirtualKey, &key.name),
        };
        Self {
            kind,
            name: Arc::clone(name),
        }
    }

    /// Returns the tenant that stands for all tenants beyond `MAX_TENANTS`. No team can have its name.
    pub(super) fn overflow() -> Self {
        Self {
            kind: ScopeKind::Team,
            name: "(others)".into(),
        }
    }

    /// Returns the team's weight, or 1 for a key.
    #[must_use]
    pub fn weight(&self, snapshot: &Snapshot) -> u32 {
        match self.kind {
            ScopeKind::Team => snapshot.team(&self.name).map_or(1, |team| team.weight),
            _ => 1,
        }
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} '{}'", self.kind.words(), self.name)
    }
}
