//! How much of a budget the hub leases to a site in advance: its *share*.
//!
//! If a budget covers the allowances of all sites that may use it, each share is the whole allowance.
//! Otherwise shares follow use. A tenth of what is left is divided by allowance, so that a first request
//! works offline. Eight tenths are divided by recent use. The last tenth stays free for nodes, and for
//! requests that need more than a share.
//!
//! A share belongs to the site. Its connected installations divide what the offline ones do not hold.
//! The allowance itself is leased in the same way, like a budget that only this site may use.
//!
//! Shares only decide who is served. The store then applies the same rule as for nodes (`escrow`), so
//! no mistake here can exceed a budget.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterId, Enforcement, Snapshot, Timestamp, Unit};
use proto::site as wire;

use super::{ALLOWANCE_LIMIT, LeaseKey, REFRESH_MAX, SiteScope, Sites, allowance_id};
use crate::lease_message::{Claim, LeaseGrant, LeaseRequest};
use crate::origin::Origin;

const BY_ALLOWANCE_PERCENT: u64 = 10;
const BY_USE_PERCENT: u64 = 80;
/// Use earns at most this many times its amount, so that one stray request cannot block a budget.
const USE_MULTIPLE: u64 = 20;
/// Spending counts half as recent use after this time.
pub const USE_HALF_LIFE: Duration = Duration::from_secs(86_400);
/// A site that has not used a budget for this long is idle.
pub const IDLE_SITE_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// The leases of idle sites are recalled when less than this fraction of a budget is free.
const LOW_DIVISOR: u64 = 20;
/// How far the clock of a site may be ahead.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// A claim to a budget and a period that the site may lease.
#[derive(Clone, Debug)]
pub struct PermittedClaim<'a> {
    /// The name in the ledger.
    counter: Arc<str>,
    claim: &'a wire::Claim,
    site: &'a SiteScope,
    is_allowance: bool,
    limit: u64,
    /// The sum over the sites that may use the budget.
    allowances: u64,
    expires_at: Timestamp,
}

/// What the ledger has of one budget in one period, as one installation sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerEntry {
    /// The version and the settled amount of its last claim.
    pub version: u64,
    pub settled: u64,
    /// The sum of its usage records.
    pub recorded: u64,
    /// That of all other holders.
    pub used_by_others: u64,
    pub leased_by_idle_others: u64,
    /// What the other installations of the site hold, and the part of it at offline ones.
    pub leased_by_siblings: u64,
    pub leased_by_offline_siblings: u64,
    pub connected_siblings: u64,
    /// Of the site and of all other sites, in any period.
    pub recent_use: u64,
    pub recent_use_of_others: u64,
}

/// What the store is asked for one claim.
#[derive(Clone, Debug)]
pub struct SiteRequest {
    pub request: LeaseRequest,
    /// True if the budget does not cover all allowances, and the site has not used it lately.
    pub is_idle: bool,
    /// What the site has spent since its last claim.
    pub spent: u64,
    /// The response, without what the store decides.
    pub grant: wire::Grant,
}

/// Whose leases the hub asks back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recall {
    /// Early, so that no request has to wait for a slow link.
    IdleSites,
    AllSites,
}

/// Returns `amount * part / whole`, where `part` is at most `whole`.
fn fraction(amount: u64, part: u64, whole: u64) -> u64 {
    let exact = u128::from(amount) * u128::from(part) / u128::from(whole.max(1));
    u64::try_from(exact).unwrap_or(amount)
}

impl Sites {
    /// Returns `None` for each claim to a budget or a period that the site may not lease.
    #[must_use]
    pub fn permit<'a>(
        &self,
        site: &'a SiteScope,
        claims: &'a [wire::Claim],
        policy: &Snapshot,
        now: Timestamp,
    ) -> Vec<Option<PermittedClaim<'a>>> {
        let horizon = now.plus(Duration::from_millis(site.terms.offline_for_ms) + CLOCK_TOLERANCE);
        let mut allowances = BTreeMap::new();
        let permit = |claim: &'a wire::Claim| {
            let mut id: CounterId = claim.counter.parse().ok()?;
            if !(id.epoch(now)..=id.epoch(horizon)).contains(&claim.period) {
                return None;
            }
            let is_allowance = id == allowance_id();
            let (limit, allowances) = if is_allowance {
                id.entity = site.terms.name.as_str().into();
                (site.terms.allowance_nano_usd, 0)
            } else {
                let budget = policy.limit(&id, now)?;
                if id.unit != Unit::Usd
                    || budget.enforcement != Enforcement::Strict
                    || !site.covers(policy, id.scope, &id.entity)
                {
                    return None;
                }
                let sum = allowances
                    .entry(&claim.counter)
                    .or_insert_with(|| self.allowances_of(&id, policy));
                (
                    budget.amount_at(id.period?.start(claim.period).max(now)),
                    *sum,
                )
            };
            Some(PermittedClaim {
                counter: id.to_string().into(),
                claim,
                site,
                is_allowance,
                limit,
                allowances,
                expires_at: id.expires_at(claim.period)?,
            })
        };
        claims.iter().map(permit).collect()
    }

    fn allowances_of(&self, id: &CounterId, policy: &Snapshot) -> u64 {
        let key = id.virtual_key().and_then(|name| policy.seen_key(name));
        // Cheaper than `covers`, which would look the key up for each site.
        let sites = self.0.values().filter(|site| {
            key.as_ref()
                .is_none_or(|key| site.has_team(key.team.as_deref()))
        });
        let sites = sites.filter(|site| site.covers(policy, id.scope, &id.entity));
        sites
            .map(|site| site.terms.allowance_nano_usd)
            .fold(0, u64::saturating_add)
    }
}

impl PermittedClaim<'_> {
    #[must_use]
    pub fn key(&self) -> LeaseKey {
        (Arc::clone(&self.counter), self.claim.period)
    }

    /// Returns the site's share of an amount, given its recent use.
    fn share_of(&self, left: u64, recent_use: u64, ledger: &LedgerEntry) -> u64 {
        let allowance = self.site.terms.allowance_nano_usd;
        if self.allowances <= self.limit {
            return allowance;
        }
        let by_allowance = fraction(
            fraction(left, BY_ALLOWANCE_PERCENT, 100),
            allowance,
            self.allowances,
        );
        let all_use = recent_use.saturating_add(ledger.recent_use_of_others);
        let by_use = fraction(fraction(left, BY_USE_PERCENT, 100), recent_use, all_use);
        allowance
            .min(by_allowance.saturating_add(by_use.min(recent_use.saturating_mul(USE_MULTIPLE))))
    }

    #[must_use]
    pub fn request(&self, holder: Origin, ledger: &LedgerEntry) -> SiteRequest {
        let Self { claim, limit, .. } = *self;
        let is_outdated = claim.version < ledger.version;
        // A site that has lost usage cannot lower it. The allowance is renewed whatever was spent of it.
        let settled = if self.is_allowance {
            0
        } else {
            claim.settled.max(ledger.settled).max(ledger.recorded)
        };
        let spent = if is_outdated {
            0
        } else {
            settled.saturating_sub(ledger.settled).min(limit)
        };
        let recent_use = ledger.recent_use.saturating_add(spent);
        let remaining_limit = limit.saturating_sub(settled);
        let of_site = self.share_of(
            remaining_limit.saturating_sub(ledger.used_by_others),
            recent_use,
            ledger,
        );
        let share = of_site.saturating_sub(ledger.leased_by_offline_siblings)
            / (ledger.connected_siblings + 1);
        let mut advance = claim.wanted.min(share);
        let is_idle = self.allowances > limit && recent_use == 0;
        if is_idle {
            // An offline site may hold a larger share, from a time with fewer sites.
            advance = advance.min(
                fraction(limit, BY_ALLOWANCE_PERCENT, 100)
                    .saturating_sub(ledger.leased_by_idle_others),
            );
        }
        let (wanted, minimum_grant) = if self.is_allowance {
            // A connected site may exceed it. Getting less than the share recalls it from the siblings.
            (advance, advance)
        } else {
            (
                advance
                    .min(of_site.saturating_sub(ledger.leased_by_siblings))
                    .max(claim.needed),
                claim.least,
            )
        };
        let retained = claim.kept.min(limit);
        let leased = wanted.min(limit).max(retained);
        let offline_for = Duration::from_millis(self.site.terms.offline_for_ms);
        let request = LeaseRequest {
            claim: Claim {
                counter: Arc::clone(&self.counter),
                holder,
                node: self.site.holder_name().into(),
                version: claim.version,
                period: claim.period,
                settled: vec![(claim.period, settled)],
                leased,
                held: claim.needed.min(retained),
                last_epoch: claim.period,
                expires_at: self.expires_at,
                ttl: self.is_allowance.then(|| offline_for + REFRESH_MAX * 2),
            },
            retained,
            needed: leased,
            minimum_grant,
            remaining_limit,
            nodes: 1,
            epochs: claim.period..=claim.period,
        };
        let grant = wire::Grant {
            limit: if self.is_allowance {
                ALLOWANCE_LIMIT
            } else {
                limit
            },
            share,
            settled: if settled > claim.settled { settled } else { 0 },
            version: if is_outdated { ledger.version } else { 0 },
            earned: self.share_of(limit, recent_use, ledger) - self.share_of(limit, 0, ledger),
            ..wire::Grant::default()
        };
        SiteRequest {
            request,
            is_idle,
            spent,
            grant,
        }
    }
}

impl SiteRequest {
    /// Builds the response to the site from the store's grant.
    #[must_use]
    pub fn response(&self, stored: &LeaseGrant) -> wire::Grant {
        let reachable = stored.others.iter().filter(|lease| !lease.is_stranded);
        let recallable = reachable
            .map(|lease| lease.unused)
            .fold(0, u64::saturating_add);
        wire::Grant {
            amount: stored.amount,
            recallable,
            ..self.grant
        }
    }
}

impl Recall {
    /// Returns what follows from the store's decision on the request of a node or a site.
    #[must_use]
    pub fn after(request: &LeaseRequest, grant: &LeaseGrant) -> Option<Self> {
        let limit = request
            .claim
            .settled
            .iter()
            .fold(request.remaining_limit, |sum, (_, amount)| {
                sum.saturating_add(*amount)
            });
        let free = request
            .remaining_limit
            .saturating_sub(grant.taken)
            .saturating_sub(grant.amount);
        if request.claim.leased == 0
            || grant
                .others
                .iter()
                .all(|lease| lease.holder.boot != super::SITE_BOOT)
        {
            None
        } else if grant.amount < request.minimum_grant {
            Some(Self::AllSites)
        } else {
            (free < request.minimum_grant.max(limit / LOW_DIVISOR)).then_some(Self::IdleSites)
        }
    }
}
