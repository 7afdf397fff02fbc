//! The lease of a site on one budget in one period.
//!
//! Requests are admitted up to the lower of two totals. The hub has granted the *ceiling*. The
//! *high-water mark* is on disk before requests may reach it, so that a site knows the most that it can
//! have spent after it was killed, or after a wrong clock has taken it out of the period.

use std::sync::Arc;
use std::time::Duration;

use policy::{Backoff, Counter, Lease, Timestamp};
use proto::site as wire;

use crate::time::Now;
use crate::wait_list::WaitList;

/// The mark is ahead of requests by the allowance divided by this, and at most twice as much.
const HEADROOM_DIVISOR: u64 = 800;
/// A lease is refilled when this fraction of it is spent.
const REFILL_DIVISOR: u64 = 200;
/// A recalled lease is returned whole if it is below this fraction of the budget, and halved otherwise.
const SMALL_DIVISOR: u64 = 50;
/// For how long a recalled lease stays that small.
const RECALLED_FOR: Duration = Duration::from_secs(3_600);
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// The wait between two refills. It doubles while the budget has too little left.
const REFILL_WAIT_MIN: Duration = Duration::from_millis(250);
const REFILL_WAIT_MAX: Duration = Duration::from_secs(600);
/// The longest wait for a future period. It is higher because a site leases many of them.
const FUTURE_REFILL_WAIT_MAX: Duration = Duration::from_secs(6 * 3_600);
/// The wait between two claims for waiting requests, if the last one got too little.
const SHORTAGE_WAIT: Duration = Duration::from_millis(100);

/// The counter and the period.
pub type LeaseKey = (Arc<str>, i64);

/// What outlasts a process. Amounts are totals of the site in the period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SavedLease {
    /// That of the last claim.
    pub version: u64,
    /// The amount of the budget under which the ceiling was granted.
    pub limit: u64,
    pub ceiling: u64,
    pub high_water_mark: u64,
}

#[derive(Debug)]
pub(super) struct SiteLease {
    pub(super) counter: Arc<Counter>,
    period: i64,
    pub(super) saved: SavedLease,
    /// The amount of the budget; `None` if it is no longer strict, or no longer exists.
    pub(super) limit: Option<u64>,
    /// True for a budget of the site's own file, which needs no grant.
    pub(super) is_local: bool,
    /// True if the hub may not have the right claim.
    pub(super) is_stale: bool,
    /// `Some` if the last grant was too small for the waiting requests, with what other holders may
    /// return soon.
    pub(super) shortage: Option<u64>,
    pub(super) used_at: Duration,
    /// True once the counter has been raised to the mark.
    pub(super) is_resumed: bool,
    /// As in the last grant.
    pub(super) earned: u64,
    /// The total up to which requests are admitted.
    admitted: u64,
    /// `u64::MAX` if it is not known.
    pub(super) share: u64,
    /// The most that is leased in advance after a recall, and until when.
    recalled: (u64, Duration),
    granted_at: Duration,
    refill_wait: Duration,
}

impl SiteLease {
    pub(super) fn new(counter: Arc<Counter>, period: i64, saved: SavedLease) -> Self {
        Self {
            counter,
            period,
            saved,
            limit: None,
            is_local: false,
            is_stale: true,
            shortage: None,
            used_at: Duration::ZERO,
            is_resumed: false,
            earned: 0,
            admitted: 0,
            share: u64::MAX,
            recalled: (0, Duration::ZERO),
            granted_at: Duration::ZERO,
            refill_wait: REFILL_WAIT_MIN,
        }
    }

    pub(super) fn is_current(&self, now: Now) -> bool {
        self.counter.period(now.wall) == self.period
    }

    /// Lets the counter continue from the mark, if this is its period.
    pub(super) fn resume(&mut self, now: Now) {
        if !self.is_resumed && self.is_current(now) {
            self.is_resumed = true;
            self.refill_wait = Duration::ZERO;
            self.raise_counter(self.saved.high_water_mark);
        }
    }

    fn raise_counter(&self, settled: u64) {
        if settled > 0 {
            self.counter.raise(self.period, settled);
        }
    }

    /// Returns true if the counter has the usage of this period.
    pub(super) fn is_counting(&self, now: Now) -> bool {
        self.is_resumed && self.is_current(now)
    }

    /// Returns the mark instead if the counter is in another period, which a request may begin at any time.
    fn read_counter(&self, now: Now, read: impl FnOnce() -> u64) -> u64 {
        let amount = self.is_resumed.then(read).filter(|_| self.is_current(now));
        amount.unwrap_or(self.saved.high_water_mark)
    }

    /// What requests have spent and reserved.
    pub(super) fn total(&self, now: Now) -> u64 {
        self.read_counter(now, || self.counter.own_total(now.wall))
    }

    pub(super) fn settled(&self, now: Now) -> u64 {
        self.read_counter(now, || {
            self.counter
                .settled_by_epoch(now.wall)
                .iter()
                .map(|(_, amount)| amount)
                .sum()
        })
    }

    /// Returns true unless the hub has said that the site uses the budget, or may lease its whole allowance.
    pub(super) fn has_idle_share(&self, allowance: u64) -> bool {
        self.earned == 0 && !(allowance..u64::MAX).contains(&self.share)
    }

    pub(super) fn ceiling(&self) -> u64 {
        match self.limit {
            Some(limit) if self.is_local => limit,
            Some(limit) if self.saved.limit <= limit => self.saved.ceiling,
            _ => 0,
        }
    }

    /// What is left for further requests.
    pub(super) fn unused(&self, now: Now) -> u64 {
        self.ceiling().saturating_sub(self.total(now))
    }

    pub(super) fn is_idle(&self, now: Now) -> bool {
        now.mono >= self.used_at + IDLE_AFTER
    }

    /// Admits requests up to this total. A later [`Self::total`] includes all that were admitted before.
    pub(super) fn admit_up_to(&mut self, total: u64, now: Now) {
        self.admitted = total.min(self.ceiling());
        if self.is_counting(now) {
            self.counter.set_lease(Some(Lease {
                limit: self.limit.unwrap_or(u64::MAX),
                period: self.period,
                settled: Vec::new(),
                amount: self.admitted,
                until: Timestamp::NEVER,
            }));
        }
    }

    /// Keeps the high-water mark a little ahead of requests. Returns true if it has moved.
    pub(super) fn move_mark(&mut self, waiting: &WaitList, allowance: u64, now: Now) -> bool {
        let headroom = if self.is_idle(now) {
            0
        } else {
            allowance.min(self.limit.unwrap_or(0)) / HEADROOM_DIVISOR
        };
        let (total, ceiling) = (self.total(now), self.ceiling());
        let with = |more: u64| {
            total
                .saturating_add(waiting.total())
                .saturating_add(more)
                .min(ceiling)
                .max(total)
        };
        if (with(headroom / 2)..=with(headroom * 2)).contains(&self.saved.high_water_mark) {
            return false;
        }
        self.admit_up_to(self.admitted.min(with(headroom)), now);
        self.saved.high_water_mark = with(headroom).max(self.total(now));
        true
    }

    /// What the site would like to have in advance.
    fn wanted(&self, allowance: u64, now: Now) -> u64 {
        match self.recalled {
            _ if self.limit.is_none() => 0,
            (most, until) if now.mono < until => allowance.min(most),
            _ => allowance,
        }
    }

    pub(super) fn recall(&mut self, allowance: u64, now: Now) {
        let unused = self.unused(now);
        let most = if unused > self.saved.limit / SMALL_DIVISOR && !self.has_idle_share(allowance) {
            unused / 2
        } else {
            0
        };
        (self.recalled, self.is_stale) = ((most, now.mono + RECALLED_FOR), true);
    }

    /// Returns true if the lease is too small or too large.
    pub(super) fn needs_claim(&self, waiting: &WaitList, allowance: u64, now: Now) -> bool {
        let needed = self.total(now).saturating_add(waiting.total());
        let (settled, target) = (
            self.settled(now),
            self.wanted(allowance, now).min(self.share),
        );
        let full = settled.saturating_add(target);
        let ceiling = self.ceiling().max(settled);
        let is_off = ceiling < full - target / REFILL_DIVISOR || ceiling > full.max(needed);
        let waited = now.mono.saturating_sub(self.granted_at);
        let is_awaited = waiting.smallest_amount().is_some()
            && needed > ceiling
            && (self.shortage.is_none() || waited >= SHORTAGE_WAIT);
        !self.is_local && (self.is_stale || is_awaited || is_off && waited >= self.refill_wait)
    }

    /// Gives up what the site does not need, and returns the claim. Save the lease before sending it.
    pub(super) fn claim(&mut self, waiting: &WaitList, allowance: u64, now: Now) -> wire::Claim {
        let (settled, wanted) = (self.settled(now), self.wanted(allowance, now));
        let most = settled
            .saturating_add(wanted.min(self.share))
            .max(self.total(now).saturating_add(waiting.total()));
        self.saved.ceiling = self.ceiling().min(most);
        self.admit_up_to(self.admitted, now);
        let held = self.total(now).saturating_sub(settled);
        // The time keeps versions growing if a lease is dropped and later taken again.
        self.saved.version = now.wall.0.max(self.saved.version.saturating_add(1));
        self.is_stale = false;
        wire::Claim {
            counter: self.counter.text().to_string(),
            period: self.period,
            version: self.saved.version,
            settled,
            kept: self.saved.ceiling.saturating_sub(settled).max(held),
            wanted,
            needed: held.saturating_add(waiting.total()),
            least: waiting
                .smallest_amount()
                .map_or(0, |smallest| held.saturating_add(smallest)),
        }
    }

    pub(super) fn accept(&mut self, claim: &wire::Claim, grant: &wire::Grant, now: Now) {
        let settled = claim.settled.max(grant.settled);
        self.saved.high_water_mark = self.saved.high_water_mark.max(grant.settled);
        if self.is_counting(now) {
            self.raise_counter(grant.settled);
        }
        self.saved.limit = grant.limit;
        self.saved.ceiling = settled.saturating_add(grant.amount);
        self.saved.version = self.saved.version.max(grant.version);
        self.earned = grant.earned;
        self.admit_up_to(self.admitted, now);
        // A node that does not know the budget yet says nothing about the share.
        self.share = if grant.limit == 0 {
            u64::MAX
        } else {
            grant.share
        };
        let is_outdated = grant.version > claim.version;
        self.shortage = (grant.amount < claim.needed && !is_outdated).then_some(grant.recallable);
        self.is_stale |= is_outdated || claim.kept > grant.amount.max(claim.needed);
        let min = REFILL_WAIT_MIN;
        let max = if self.ceiling() >= settled.saturating_add(claim.wanted.min(self.share)) {
            REFILL_WAIT_MIN
        } else if self.is_resumed {
            REFILL_WAIT_MAX
        } else {
            FUTURE_REFILL_WAIT_MAX
        };
        self.refill_wait = Backoff { min, max }.next(self.refill_wait);
        self.granted_at = now.mono;
    }
}

#[cfg(test)]
mod tests {
    use policy::CounterTable;

    use super::*;

    #[test]
    fn the_version_of_a_claim_never_falls_below_that_of_a_grant() {
        let id = "virtual_key/a/requests/1m/sliding".parse().unwrap();
        let now = Now {
            mono: Duration::ZERO,
            wall: Timestamp(1_000),
        };
        for (granted, next) in [(0, 1_001), (5_000, 5_001), (u64::MAX, u64::MAX)] {
            let counter = CounterTable::for_site().counter(&id);
            let mut lease = SiteLease::new(counter, 0, SavedLease::default());
            let claim = lease.claim(&WaitList::default(), 100, now);
            let grant = wire::Grant {
                version: granted,
                ..Default::default()
            };
            lease.accept(&claim, &grant, now);
            assert_eq!(lease.claim(&WaitList::default(), 100, now).version, next);
        }
    }
}
