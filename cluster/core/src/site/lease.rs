//! The lease of a site on one budget in one period.
//!
//! Requests are admitted up to the lower of two totals. The hub has granted the *ceiling*. The
//! *high-water mark* is on disk before requests may reach it, so that a site that was killed knows the
//! most that it can have spent.

use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, Lease, Timestamp};
use proto::site as wire;

use crate::time::Now;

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
    /// What killed processes may have spent without a usage record.
    pub unrecorded: u64,
}

/// What waiting requests need of a lease.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waiting {
    pub(super) total: u64,
    /// The smallest request that is still blocked.
    pub(super) least: Option<u64>,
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
    /// The total up to which requests are admitted.
    admitted: u64,
    share: u64,
    /// The most that is leased in advance after a recall, and until when.
    recalled: (u64, Duration),
    refill_at: Duration,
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
            admitted: 0,
            share: u64::MAX,
            recalled: (0, Duration::ZERO),
            refill_at: Duration::ZERO,
            refill_wait: REFILL_WAIT_MIN,
        }
    }

    pub(super) fn is_current(&self, now: Now) -> bool {
        self.counter.period(now.wall) == self.period
    }

    /// What requests have spent and reserved.
    pub(super) fn total(&self, now: Now) -> u64 {
        if self.is_current(now) {
            self.counter.own_total(now.wall)
        } else {
            0
        }
    }

    pub(super) fn settled(&self, now: Now) -> u64 {
        let mut settled = self.counter.settled_by_epoch(now.wall).into_iter();
        settled
            .find(|(epoch, _)| *epoch == self.period)
            .map_or(0, |(_, amount)| amount)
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
        if self.is_current(now) {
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
    pub(super) fn move_mark(&mut self, waiting: Waiting, allowance: u64, now: Now) -> bool {
        let headroom = if self.is_idle(now) {
            0
        } else {
            allowance.min(self.limit.unwrap_or(0)) / HEADROOM_DIVISOR
        };
        let (total, ceiling) = (self.total(now), self.ceiling());
        let with = |more: u64| {
            total
                .saturating_add(waiting.total)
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

    pub(super) fn recall(&mut self, now: Now) {
        let unused = self.unused(now);
        let most = if unused > self.saved.limit / SMALL_DIVISOR {
            unused / 2
        } else {
            0
        };
        (self.recalled, self.is_stale) = ((most, now.mono + RECALLED_FOR), true);
    }

    /// Returns true if the lease is too small or too large.
    pub(super) fn needs_claim(&self, waiting: Waiting, allowance: u64, now: Now) -> bool {
        let needed = self.total(now).saturating_add(waiting.total);
        let (settled, target) = (
            self.settled(now),
            self.wanted(allowance, now).min(self.share),
        );
        let full = settled.saturating_add(target);
        let ceiling = self.ceiling().max(settled);
        let is_off = ceiling < full - target / REFILL_DIVISOR || ceiling > full.max(needed);
        !self.is_local
            && (self.is_stale
                || waiting.least.is_some() && needed > ceiling
                || is_off && now.mono >= self.refill_at)
    }

    /// Gives up what the site does not need, and returns the claim. Save the lease before sending it.
    pub(super) fn claim(&mut self, waiting: Waiting, allowance: u64, now: Now) -> wire::Claim {
        let (settled, wanted) = (self.settled(now), self.wanted(allowance, now));
        let most = settled
            .saturating_add(wanted.min(self.share))
            .max(self.total(now).saturating_add(waiting.total));
        self.saved.ceiling = self.ceiling().min(most);
        self.admit_up_to(self.admitted, now);
        let held = self.total(now).saturating_sub(settled);
        // The time keeps versions growing if a lease is dropped and later taken again.
        self.saved.version = now.wall.0.max(self.saved.version + 1);
        self.is_stale = false;
        wire::Claim {
            counter: self.counter.text().to_string(),
            period: self.period,
            version: self.saved.version,
            settled,
            kept: self.saved.ceiling.saturating_sub(settled).max(held),
            wanted,
            needed: held.saturating_add(waiting.total),
            least: waiting.least.map_or(0, |least| held.saturating_add(least)),
        }
    }

    pub(super) fn accept(&mut self, claim: &wire::Claim, grant: &wire::Grant, now: Now) {
        (self.saved.limit, self.saved.ceiling) =
            (grant.limit, claim.settled.saturating_add(grant.amount));
        self.admit_up_to(self.admitted, now);
        // A node that does not know the budget yet says nothing about the share.
        self.share = if grant.limit == 0 {
            u64::MAX
        } else {
            grant.share
        };
        self.shortage = (grant.amount < claim.needed).then_some(grant.recallable);
        self.is_stale |= claim.kept > grant.amount.max(claim.needed);
        let is_full = self.ceiling() >= claim.settled.saturating_add(claim.wanted.min(self.share));
        self.refill_wait = if is_full {
            REFILL_WAIT_MIN
        } else {
            (self.refill_wait * 2).min(REFILL_WAIT_MAX)
        };
        self.refill_at = now.mono + self.refill_wait;
    }
}
