//! The parties among which a fair limit is divided.

use std::fmt;
use std::sync::Arc;

use crate::scope::ScopeKind;
use crate::snapshot::Snapshot;
use crate::virtual_key::VirtualKey;

/// A team, or a virtual key that has a share of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant {
    /// `Team` or `VirtualKey`.
    pub kind: ScopeKind,
    pub name: Arc<str>,
}

/// A tenant's part of a limit on all nodes. Amounts are moving averages per window, or slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantShare {
    pub tenant: Tenant,
    pub weight: u32,
    /// What it asks for, including refused requests.
    pub demand: u64,
    /// What it can get at the present demand of the others.
    pub share: u64,
    /// What it gets.
    pub used: u64,
    /// True if it is held to its share.
    pub is_paced: bool,
    /// True if the share is smaller, because the provider reports that little is left of its quota.
    pub is_quota_low: bool,
}

/// The sender of a request, from which each fair limit derives the tenant.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) key: &'a VirtualKey,
}

impl Tenant {
    /// Returns the key's team. The key is its own tenant on that team's limits, and if it has no team.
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

    /// Stands for all tenants that a limit has no room to track. No team can have this name.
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
