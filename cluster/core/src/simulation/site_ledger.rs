//! A model of what Postgres keeps for edge sites. A test compares the two.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::lease::escrow::LeaseState;
use cluster_core::lease_message::{Claim, LeaseCall, LeaseGrant, SiteTotal};
use cluster_core::origin::Origin;
use cluster_core::site::{
    IDLE_SITE_AFTER, LeaseKey, LedgerEntry, Recall, SITE_BOOT, SiteRequest, USE_HALF_LIFE,
};

use super::lease_table::LeaseTable;

/// An amount, and when it was spent.
type RecentUse = (u64, Duration);

#[derive(Clone, Debug, Default)]
pub(crate) struct SiteLedger {
    pub(crate) now: Duration,
    pub(crate) connected: BTreeSet<Origin>,
    pub(crate) cells: BTreeMap<LeaseKey, BTreeMap<Origin, u64>>,
    pub(crate) totals: BTreeMap<LeaseKey, SiteTotal>,
    /// Every change of a total, so that an index is a cursor.
    pub(crate) changes: Vec<SiteTotal>,
    pub(crate) recalls: Vec<(Origin, Arc<str>)>,
    leases: LeaseTable,
    idle: BTreeMap<LeaseKey, BTreeSet<Origin>>,
    /// By counter and site.
    uses: BTreeMap<Arc<str>, BTreeMap<u128, RecentUse>>,
}

fn site_of(holder: Origin) -> u128 {
    holder.node.0 >> 64
}

fn key_of(claim: &Claim) -> LeaseKey {
    (Arc::clone(&claim.counter), claim.period)
}

fn decayed((amount, at): RecentUse, now: Duration) -> u64 {
    (amount as f64 * 0.5_f64.powf((now - at).div_duration_f64(USE_HALF_LIFE))).round() as u64
}

impl SiteLedger {
    /// Returns each claim with what it still leases.
    fn claims_of_sites<'a>(&'a self, key: &'a LeaseKey) -> impl Iterator<Item = (&'a Claim, u64)> {
        let claims = self
            .leases
            .in_periods(&key.0, key.1..=key.1, self.now)
            .filter(|(claim, _)| claim.holder.boot == SITE_BOOT);
        claims.map(|(claim, state)| {
            (
                claim,
                if state == LeaseState::Expired {
                    0
                } else {
                    claim.leased
                },
            )
        })
    }

    fn is_idle(&self, key: &LeaseKey, holder: Origin) -> bool {
        self.idle
            .get(key)
            .is_some_and(|idle| idle.contains(&holder))
    }

    pub(crate) fn entry(&self, holder: Origin, key: &LeaseKey) -> LedgerEntry {
        let is_sibling = |other: &&Origin| **other != holder && site_of(**other) == site_of(holder);
        let mut entry = LedgerEntry {
            connected_siblings: self.connected.iter().filter(is_sibling).count() as u64,
            ..LedgerEntry::default()
        };
        for (claim, leased) in self.claims_of_sites(key) {
            if claim.holder == holder {
                entry.version = claim.version;
                entry.settled = claim.settled[0].1;
            } else if self.is_idle(key, claim.holder) {
                entry.leased_by_idle_others += leased;
            }
            if is_sibling(&&claim.holder) {
                entry.leased_by_siblings += leased;
                if !self.connected.contains(&claim.holder) {
                    entry.leased_by_offline_siblings += leased;
                }
            }
        }
        for (origin, amount) in self.cells.get(key).into_iter().flatten() {
            if *origin == holder {
                entry.recorded = *amount;
            } else {
                entry.used_by_others += amount;
            }
        }
        let uses = self.uses.get(&key.0).into_iter().flatten();
        for (site, recent) in uses.filter(|(_, (_, at))| self.now < *at + IDLE_SITE_AFTER) {
            if *site == site_of(holder) {
                entry.recent_use = decayed(*recent, self.now);
            } else {
                entry.recent_use_of_others += decayed(*recent, self.now);
            }
        }
        entry
    }

    pub(crate) fn call(&mut self, call: &LeaseCall) -> Vec<LeaseGrant> {
        let usage = |counter: &str, epochs: &RangeInclusive<i64>| {
            self.cells
                .get(&(counter.into(), *epochs.start()))
                .cloned()
                .unwrap_or_default()
        };
        let mut grants = self.leases.call(call, usage, self.now);
        for (request, grant) in call.requests.iter().zip(&mut grants) {
            let Some(recall) = Recall::after(request, grant) else {
                continue;
            };
            for lease in grant
                .others
                .iter_mut()
                .filter(|lease| lease.holder.boot == SITE_BOOT)
            {
                lease.is_stranded = !self.connected.contains(&lease.holder);
                let key = key_of(&request.claim);
                if !lease.is_stranded
                    && lease.unused > 0
                    && (recall == Recall::AllSites || self.is_idle(&key, lease.holder))
                {
                    self.recalls.push((lease.holder, key.0));
                }
            }
        }
        grants
    }

    pub(crate) fn lease_to_site(&mut self, asked: &SiteRequest) -> (LeaseGrant, Option<SiteTotal>) {
        let claim = &asked.request.claim;
        let key = key_of(claim);
        let grant = self
            .call(&LeaseCall {
                reports: Vec::new(),
                requests: vec![asked.request.clone()],
            })
            .remove(0);
        if asked.grant.version == 0 {
            let idle = self.idle.entry(key.clone()).or_default();
            if asked.is_idle {
                idle.insert(claim.holder);
            } else {
                idle.remove(&claim.holder);
            }
        }
        if asked.spent > 0 {
            let recent = self
                .uses
                .entry(Arc::clone(&key.0))
                .or_default()
                .entry(site_of(claim.holder))
                .or_default();
            *recent = (decayed(*recent, self.now) + asked.spent, self.now);
        }
        (grant, claim.ttl.is_none().then(|| self.sum(key)))
    }

    fn sum(&mut self, key: LeaseKey) -> SiteTotal {
        let mut taken = self.cells.get(&key).cloned().unwrap_or_default();
        taken.retain(|holder, _| holder.boot == SITE_BOOT);
        for (claim, leased) in self.claims_of_sites(&key) {
            let most = taken.entry(claim.holder).or_default();
            *most = (claim.settled[0].1 + leased).max(*most);
        }
        let amount = taken.values().sum();
        let total = self.totals.entry(key.clone()).or_insert(SiteTotal {
            counter: key.0,
            period: key.1,
            version: 0,
            amount: u64::MAX,
        });
        if std::mem::replace(&mut total.amount, amount) != amount {
            total.version += 1;
            self.changes.push(total.clone());
        }
        total.clone()
    }

    pub(crate) fn forget(&mut self, name: &str) {
        let released = self
            .leases
            .forget(|claim| *claim.node == *name && !self.connected.contains(&claim.holder));
        for claim in released {
            if self.totals.contains_key(&key_of(&claim)) {
                self.sum(key_of(&claim));
            } else {
                let siblings = self
                    .connected
                    .iter()
                    .filter(|other| site_of(**other) == site_of(claim.holder));
                self.recalls
                    .extend(siblings.map(|other| (*other, Arc::clone(&claim.counter))));
            }
        }
    }
}
