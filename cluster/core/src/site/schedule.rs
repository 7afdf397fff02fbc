//! Selects the budgets and periods that an edge site leases in advance.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterId, Enforcement, Limit, ScopeKind, Snapshot, Unit};

use super::SiteLeases;
use super::lease::{SavedLease, SiteLease};
use crate::time::Now;

/// The most periods of one budget that are leased in advance.
const PERIODS_MAX: i64 = 200;
const LEASES_MAX: usize = 100_000;
/// Once a site has this many leases, it stops adding future periods of budgets that it does not use.
const IDLE_LEASES_MAX: usize = 20_000;
const SCHEDULE_EVERY: Duration = Duration::from_secs(10);

/// The limits in effect at a site.
#[derive(Clone, Debug)]
pub struct SiteLimits {
    pub policy: Snapshot,
    /// The entities from the site's own configuration file, whose limits the hub does not know.
    pub local: BTreeSet<(ScopeKind, Arc<str>)>,
}

fn is_leased(limit: &Limit) -> bool {
    limit.id.unit == Unit::Usd && limit.enforcement == Enforcement::Strict && !limit.shadow
}

impl SiteLimits {
    fn budgets(&self) -> Vec<CounterId> {
        let keys: Vec<_> = self.policy.keys().collect();
        let scopes = self
            .policy
            .base_scopes()
            .chain(keys.iter().flat_map(|key| key.scopes()));
        // Skip duplicates, because the keys of one person share their limits.
        let mut seen = BTreeSet::new();
        scopes
            .flat_map(|scope| &scope.limits)
            .filter(|limit| is_leased(limit) && seen.insert(&limit.id))
            .map(|limit| limit.id.clone())
            .collect()
    }

    pub(super) fn budget(&self, id: &CounterId, now: Now) -> Option<Limit> {
        self.policy.limit(id, now.wall).filter(is_leased)
    }

    /// Updates a lease with the amount that its budget has in `period`, and marks it to be claimed again if
    /// that amount has changed.
    pub(super) fn apply(
        &self,
        budget: Option<&Limit>,
        lease: &mut SiteLease,
        period: i64,
        now: Now,
    ) {
        lease.resume(now);
        let id = lease.counter.id();
        let start = id
            .period
            .map_or(now.wall, |length| length.start(period).max(now.wall));
        let limit = budget.map(|budget| budget.amount_at(start));
        lease.is_local = self.local.contains(&(id.scope, Arc::clone(&id.entity)));
        lease.is_stale |= std::mem::replace(&mut lease.limit, limit) != limit;
    }

    /// Returns true if a limit applies to every request of the site.
    fn applies_to_all(&self, id: &CounterId) -> bool {
        match id.scope {
            ScopeKind::Customer => self
                .policy
                .teams()
                .all(|team| team.customer.as_ref() == Some(&id.entity)),
            ScopeKind::Team => self.policy.teams().count() == 1,
            scope => scope == ScopeKind::Global,
        }
    }
}

impl SiteLeases {
    /// Adds leases for all periods within `offline_for`, and removes the leases that have ended.
    pub(super) fn schedule(&mut self, now: Now) {
        self.next_schedule = now.mono + SCHEDULE_EVERY;
        self.next_sweep = now.mono;
        let mut budgets = self.limits.budgets();
        // Budgets of end users are not in the configuration, so take them from the leases in use.
        let of_users = self.leases.values().filter(|lease| {
            lease.counter.id().scope == ScopeKind::User
                && lease.limit.is_some()
                && lease.is_counting(now)
                && lease.total(now) > 0
        });
        budgets.extend(of_users.map(|lease| lease.counter.id().clone()));
        let counters: Vec<_> = budgets.iter().map(|id| self.table.counter(id)).collect();
        self.common = counters
            .iter()
            .filter(|counter| self.limits.applies_to_all(counter.id()))
            .cloned()
            .collect();
        let allowance = self.allowance_share();
        let (idle, used) = counters.into_iter().partition(|counter| {
            self.current(counter, now)
                .is_none_or(|lease| lease.has_idle_share(allowance))
        });
        self.missing = self.add_periods(used, LEASES_MAX, now);
        self.add_periods(idle, IDLE_LEASES_MAX, now);
        self.update_and_remove(now);
    }

    /// Adds leases for the periods of `counters`, nearest first. Returns how many were left out for lack of
    /// room.
    fn add_periods(&mut self, counters: Vec<Arc<Counter>>, most: usize, now: Now) -> u64 {
        let horizon = now
            .wall
            .plus(Duration::from_millis(self.terms.offline_for_ms));
        let periods = |counter: Arc<Counter>| {
            (
                counter.id().epoch(now.wall)..=counter.id().epoch(horizon),
                counter,
            )
        };
        let mut open: Vec<_> = counters.into_iter().map(periods).collect();
        let mut missing = 0;
        for ahead in 0..PERIODS_MAX {
            // The current period is leased even beyond `most`, up to `LEASES_MAX`, because its grant shows
            // whether a budget is idle.
            let most = if ahead == 0 { LEASES_MAX } else { most };
            open.retain_mut(|(periods, counter)| {
                let Some(period) = periods.next() else {
                    return false;
                };
                let key = (Arc::clone(counter.text()), period);
                if self.leases.len() < most {
                    self.leases.entry(key).or_insert_with(|| {
                        SiteLease::new(Arc::clone(counter), period, SavedLease::default())
                    });
                } else if !self.leases.contains_key(&key) {
                    missing += 1;
                }
                true
            });
        }
        missing
            + open
                .into_iter()
                .map(|(periods, _)| periods.count() as u64)
                .sum::<u64>()
    }

    fn update_and_remove(&mut self, now: Now) {
        let horizon = now
            .wall
            .plus(Duration::from_millis(self.terms.offline_for_ms));
        // The leases of one budget are adjacent in the map, so its limit is looked up once.
        let mut budget = (Arc::<str>::default(), None);
        self.leases.retain(|key, lease| {
            if budget.0 != key.0 {
                budget = (
                    Arc::clone(&key.0),
                    self.limits.budget(lease.counter.id(), now),
                );
            }
            self.limits.apply(budget.1.as_ref(), lease, key.1, now);
            let id = lease.counter.id();
            let is_returned = lease.limit.is_none()
                && (lease.is_local || !lease.is_stale && self.pending.is_none());
            let is_blank = lease.saved.ceiling == 0 && lease.saved.high_water_mark == 0;
            let is_unneeded = is_blank
                && !lease.is_current(now)
                && !(id.epoch(now.wall)..=id.epoch(horizon)).contains(&key.1);
            let has_ended = self
                .hub_time
                .is_some_and(|time| key.1 < id.epoch(time.min(now.wall)));
            let is_removed = is_returned || is_unneeded || has_ended;
            self.unsaved.extend(is_removed.then(|| key.clone()));
            !is_removed
        });
    }
}
