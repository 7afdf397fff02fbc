//! The hub's rules for a site: which limits it may use, and how much of a budget it may lease.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterId, Enforcement, KeyHash, ScopeKind, Snapshot, Timestamp, Unit};
use proto::site as wire;

use super::SITE_BOOT;
use crate::lease_message::{Claim, LeaseRequest};
use crate::origin::{NodeKey, Origin};

/// What sites lease in advance of a budget that is smaller than their allowances, in percent.
const OVERSUBSCRIBED_PERCENT: u128 = 90;
/// How far the clock of a site may be ahead.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// One site, as the hub knows it.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct SiteScope {
    pub terms: wire::Terms,
    pub teams: BTreeSet<String>,
    pub providers: BTreeSet<String>,
}

/// All sites, by the hash of their token.
#[derive(Debug, Default, PartialEq)]
pub struct Sites(pub HashMap<KeyHash, Arc<SiteScope>>);

impl SiteScope {
    /// Its name among the holders of leases.
    #[must_use]
    pub fn holder_name(&self) -> String {
        format!("site/{}", self.terms.name)
    }

    /// Returns the owner of its usage and leases. Half of the key is derived from its name, so no site
    /// can act as another one.
    #[must_use]
    pub fn origin(&self, installation: u64) -> Origin {
        let name = KeyHash::new(self.terms.name.as_bytes()).0;
        let name = name
            .iter()
            .take(8)
            .fold(0, |high, byte| high << 8 | u128::from(*byte));
        Origin {
            node: NodeKey(name << 64 | u128::from(installation)),
            boot: SITE_BOOT,
        }
    }

    #[must_use]
    pub fn has_team(&self, team: Option<&str>) -> bool {
        team.is_some_and(|team| self.teams.contains(team))
    }

    #[must_use]
    pub fn has_key(&self, policy: &Snapshot, name: &str) -> bool {
        policy
            .seen_key(name)
            .is_some_and(|key| self.has_team(key.team.as_deref()))
    }

    /// Returns true if the limits of this entity apply to requests of the site.
    #[must_use]
    pub fn covers(&self, policy: &Snapshot, kind: ScopeKind, entity: &str) -> bool {
        // The hub does not know the providers in a site's own file.
        let may_use = |provider| {
            self.providers.contains(provider) || policy.provider_named(provider).is_none()
        };
        match kind {
            ScopeKind::Global | ScopeKind::User => true,
            ScopeKind::Customer => self
                .teams
                .iter()
                .filter_map(|name| policy.team(name))
                .any(|team| team.customer.as_deref() == Some(entity)),
            ScopeKind::Team => self.teams.contains(entity),
            ScopeKind::VirtualKey => self.has_key(policy, entity),
            ScopeKind::VirtualKeyProvider => entity
                .rsplit_once('/')
                .is_some_and(|(key, provider)| may_use(provider) && self.has_key(policy, key)),
            ScopeKind::Provider => self.providers.contains(entity),
            ScopeKind::Model => match entity
                .split_once('/')
                .filter(|(provider, model)| policy.model_of(provider, model).is_some())
            {
                Some((provider, _)) => self.providers.contains(provider),
                None => self
                    .providers
                    .iter()
                    .any(|provider| policy.model_of(provider, entity).is_some()),
            },
            ScopeKind::McpServer => false,
        }
    }
}

impl Sites {
    /// Returns the request to the store for a claim, and the grant without its amounts. `None` if the
    /// site may not lease this budget in this period.
    #[must_use]
    pub fn lease_request(
        &self,
        site: &SiteScope,
        holder: Origin,
        claim: &wire::Claim,
        policy: &Snapshot,
        now: Timestamp,
    ) -> Option<(LeaseRequest, wire::Grant)> {
        let id: CounterId = claim.counter.parse().ok()?;
        let budget = policy
            .limit(&id, now)
            .filter(|it| id.unit == Unit::Usd && it.enforcement == Enforcement::Strict)?;
        let horizon = now.plus(Duration::from_millis(site.terms.offline_for_ms) + CLOCK_TOLERANCE);
        if !site.covers(policy, id.scope, &id.entity)
            || !(id.epoch(now)..=id.epoch(horizon)).contains(&claim.period)
        {
            return None;
        }
        let limit = budget.amount_at(id.period?.start(claim.period).max(now));
        let share = self.share(site, &id, limit, policy);
        let kept = claim.kept.min(limit);
        let leased = claim
            .wanted
            .min(share)
            .max(claim.needed)
            .min(limit)
            .max(kept);
        let request = LeaseRequest {
            claim: Claim {
                counter: id.to_string().into(),
                holder,
                node: site.holder_name().into(),
                version: claim.version,
                period: claim.period,
                settled: vec![(claim.period, claim.settled)],
                leased,
                held: claim.needed.min(kept),
                last_epoch: claim.period,
                expires_at: id.expires_at(claim.period)?,
                ttl: None,
            },
            kept,
            needed: leased,
            least: claim.least,
            room: limit.saturating_sub(claim.settled),
            nodes: 1,
            epochs: claim.period..=claim.period,
        };
        Some((
            request,
            wire::Grant {
                limit,
                share,
                ..wire::Grant::default()
            },
        ))
    }

    /// Returns the allowance of a site, or its proportional part of a budget that is too small for all.
    fn share(&self, site: &SiteScope, id: &CounterId, limit: u64, policy: &Snapshot) -> u64 {
        let sharing = self
            .0
            .values()
            .filter(|it| it.covers(policy, id.scope, &id.entity));
        let total: u128 = sharing
            .map(|it| u128::from(it.terms.allowance_nano_usd))
            .sum();
        let own = site.terms.allowance_nano_usd;
        if total <= u128::from(limit) {
            return own;
        }
        u64::try_from(u128::from(limit) * OVERSUBSCRIBED_PERCENT / 100 * u128::from(own) / total)
            .unwrap_or(own)
    }
}
