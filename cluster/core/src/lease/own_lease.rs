//! Sizes the lease of this process on one strict limit.
//!
//! A larger lease saves round trips, but a crash strands its unused part. So the spare amount is at most 2 %
//! of a limit of requests, tokens or money, and the lease is refilled when half of the spare is used. For
//! example, a busy node with a budget of $1,000 leases up to $15 beyond its needs, and refills when $7.50 are
//! left. The spare follows the recent use: it shrinks within seconds of a burst, and the lease is returned
//! after 10 s without requests.

use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, Lease, Timestamp, Unit};

use super::{LEASE_VALIDITY, RENEW_INTERVAL, STRANDED_AFTER};
use crate::lease_message::{Claim, LeaseGrant, LeaseRequest, OpenLease};
use crate::origin::Origin;
use crate::time::{CLOCK_TOLERANCE_MS, Now};
use crate::wait_list::WaitList;

/// The unused part of a lease is at most the limit divided by this: 2 %.
const SPARE_DIVISOR: u64 = 50;

/// A lease has spare room for at least this many requests, as far as `SPARE_DIVISOR` allows.
const SPARE_REQUESTS: u64 = 8;

/// Until about this many requests have used a lease, its unused part is at most one reservation. So a node
/// that fails after a few requests leaves little of the limit blocked.
const SLOW_START_REQUESTS: u32 = 16;

/// A lease is compared with its use only after this time, so that a short gap in the traffic keeps it.
const REVIEW_AFTER: Duration = Duration::from_secs(2);

/// A lease without requests for this long is returned.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// How long a node leases no spare amount after any node has run short of the limit.
const CONTENDED_FOR: Duration = Duration::from_secs(1);

/// The identity under which this process makes its claims.
#[derive(Debug)]
pub(super) struct Holder {
    pub(super) origin: Origin,
    pub(super) node: Arc<str>,
    /// The version of this process's latest claim. All limits share one sequence.
    pub(super) version: u64,
    /// True if the process is about to end, so that it leases no spare amount.
    pub(super) is_draining: bool,
}

/// A lease request whose result has not arrived yet.
#[derive(Debug)]
pub(super) struct PendingLease {
    pub(super) request: LeaseRequest,
    limit: u64,
    until: Timestamp,
}

#[derive(Debug)]
pub(super) struct OwnLease {
    pub(super) counter: Arc<Counter>,
    /// The lease that admission enforces. It never exceeds any claim that other nodes may consider current.
    lease: Lease,
    pub(super) pending: Option<PendingLease>,
    pub(super) waiters: WaitList,
    /// The largest amount that other nodes may believe this process has leased.
    claimed: u64,
    /// False if the store does not have the result of the last lease request.
    pub(super) is_stored: bool,
    /// The lease is refilled when its unused amount falls to this value; `None` if nothing was leased beyond
    /// what requests need.
    refill_at: Option<u64>,
    /// The leases of other processes, as of the last request.
    pub(super) others: Vec<OpenLease>,
    pub(super) active_at: Duration,
    /// True if the lease was used or renewed since its usage was last sealed.
    pub(super) needs_seal: bool,
    renewed_at: Duration,
    /// When `lease.settled` was read; `None` before the first claim.
    measured_at: Option<Duration>,
    contended_until: Duration,
    /// About how many requests have used the lease, counted at each refill.
    served: u32,
}

impl OwnLease {
    pub(super) fn new(counter: Arc<Counter>, now: Duration) -> Self {
        Self {
            counter,
            lease: Lease::default(),
            pending: None,
            waiters: WaitList::default(),
            claimed: 0,
            is_stored: true,
            refill_at: None,
            others: Vec::new(),
            active_at: now,
            needs_seal: false,
            renewed_at: now,
            measured_at: None,
            contended_until: Duration::ZERO,
            served: 0,
        }
    }

    fn limit(&self) -> u64 {
        self.counter.last_limit().map_or(0, |(limit, _)| limit)
    }

    /// What the lease has left for further requests.
    pub(super) fn unused(&self, now: Now) -> u64 {
        self.counter.unused_lease(self.limit(), now.wall)
    }

    /// What requests have used and reserved of the lease.
    pub(super) fn in_use(&self, now: Now) -> u64 {
        self.counter.usage_beyond(&self.lease.settled, now.wall)
    }

    /// What running requests have reserved.
    fn held(&self, now: Now) -> u64 {
        let settled = self.counter.settled_by_epoch(now.wall);
        self.counter.usage_beyond(&settled, now.wall)
    }

    /// Returns what requests have settled since the last claim. Before the first claim, the counter's usage
    /// comes from earlier leases, and says nothing about the present rate.
    fn recent_use(&self, now: Now) -> u64 {
        self.measured_at
            .map_or(0, |_| self.in_use(now).saturating_sub(self.held(now)))
    }

    /// Returns the spare amount that lasts until the next renewal at the recent rate of use.
    fn wanted_spare(&self, now: Now) -> u64 {
        let elapsed = now
            .mono
            .saturating_sub(self.measured_at.unwrap_or_default());
        let until_renewal = self
            .recent_use(now)
            .saturating_mul(RENEW_INTERVAL.as_secs());
        let needed = self.held(now).saturating_add(self.waiters.total());
        let minimum = self.waiters.last_amount().saturating_mul(SPARE_REQUESTS);
        (until_renewal / elapsed.as_secs().max(1)).saturating_add(needed.max(minimum))
    }

    /// Returns true if the lease has more than twice the spare that its use calls for, as after a burst.
    pub(super) fn is_oversized(&self, now: Now) -> bool {
        let is_measured = |at| now.mono >= at + REVIEW_AFTER;
        self.counter.id().unit != Unit::Concurrent
            && self.measured_at.is_some_and(is_measured)
            && self.unused(now) / 2 > self.wanted_spare(now)
    }

    pub(super) fn is_contended(&self, now: Now) -> bool {
        now.mono < self.contended_until
    }

    pub(super) fn note_contention(&mut self, now: Now) {
        self.contended_until = now.mono + CONTENDED_FOR;
        self.refill_at = None;
    }

    /// Returns true if the lease is running out, or is larger or smaller than it may be.
    pub(super) fn needs_resizing(&self, holder: &Holder, now: Now) -> bool {
        let (unused, in_use) = (self.unused(now), self.in_use(now));
        let most = self.max_spare(in_use, holder, now);
        in_use > self.claimed
            || self.refill_at.is_some_and(|low| unused <= low)
            || unused > most.saturating_add(self.waiters.total())
            || self.has_unreported_usage(unused, now)
    }

    /// Returns true if the store should get this node's usage of a sliding window soon. Usage expires earlier
    /// than the lease that it came from, so a crash would strand unreported usage for too long.
    fn has_unreported_usage(&self, unused: u64, now: Now) -> bool {
        let counter = &self.counter;
        counter.id().slides() && {
            let settled = counter.in_window(&counter.settled_by_epoch(now.wall), now.wall);
            let used = settled.saturating_sub(counter.in_window(&self.lease.settled, now.wall));
            used > 0 && used.saturating_add(unused) > self.limit() / SPARE_DIVISOR
        }
    }

    /// Returns true if the lease has to be renewed, or returned because it has become idle.
    pub(super) fn needs_renewal(&self, now: Now) -> bool {
        let idle_at = self.active_at + IDLE_AFTER;
        let has_become_idle = self.renewed_at < idle_at && idle_at <= now.mono;
        self.claimed > 0 && (has_become_idle || now.mono >= self.renewed_at + RENEW_INTERVAL)
    }

    /// Returns true if the store knows that nothing is leased, and no request needs anything.
    pub(super) fn is_returned(&self, now: Now) -> bool {
        let is_settled = self.claimed == 0 && self.is_stored && self.pending.is_none();
        is_settled && self.waiters.is_empty() && now.mono >= self.active_at + IDLE_AFTER
    }

    /// Returns the largest spare amount that may be leased beyond what requests need. A crash strands it.
    fn max_spare(&self, held: u64, holder: &Holder, now: Now) -> u64 {
        let most = self.limit() / SPARE_DIVISOR;
        match self.counter.id().unit {
            _ if holder.is_draining || now.mono >= self.active_at + IDLE_AFTER => 0,
            // A `concurrent` lease may have more spare: it expires soon after a crash, and varies with the
            // load.
            Unit::Concurrent => most.max(held),
            _ if most < self.waiters.last_amount() => 0,
            _ if self.is_starting() => self.waiters.last_amount(),
            _ => most,
        }
    }

    fn is_starting(&self) -> bool {
        self.served < SLOW_START_REQUESTS && self.counter.id().unit != Unit::Concurrent
    }

    /// Lowers the lease until at most `unused` is left of it, and returns the claim that covers it.
    pub(super) fn shrink(&mut self, unused: u64, holder: &mut Holder, now: Now) -> Claim {
        let counter = &*self.counter;
        let settled = counter.settled_by_epoch(now.wall);
        let period = counter.period(now.wall);
        let before = &self.lease;
        let is_valid = before.period == period && before.limit <= self.limit();
        let used = counter.in_window(&settled, now.wall);
        let used = used.saturating_sub(counter.in_window(&before.settled, now.wall));
        let left = if is_valid && now.wall < before.until {
            before.amount.saturating_sub(used)
        } else {
            0
        };
        let wanted = counter.usage_beyond(&settled, now.wall);
        self.lease = Lease {
            period,
            settled,
            amount: left.min(wanted.saturating_add(unused)),
            ..*before
        };
        counter.set_lease(Some(self.lease.clone()));
        (self.pending, self.measured_at) = (None, Some(now.mono));
        // Read the usage again: requests may have been admitted until `set_lease` took effect.
        let in_use = self.in_use(now);
        let leased = self.lease.amount.max(in_use);
        self.claimed = self.claimed.max(leased);
        holder.version += 1;
        let mut claim = Claim {
            counter: Arc::clone(counter.text()),
            holder: holder.origin,
            node: Arc::clone(&holder.node),
            version: holder.version,
            period,
            settled: self.lease.settled.clone(),
            leased,
            held: in_use.saturating_add(self.waiters.woken()).min(leased),
            last_epoch: period,
            expires_at: now.wall.plus(STRANDED_AFTER),
            ttl: (counter.id().unit == Unit::Concurrent).then_some(STRANDED_AFTER),
        };
        self.extend(&mut claim, self.lease.until.max(now.wall));
        claim
    }

    /// Extends a claim's expiry to when usage at the time `until` would leave the window.
    fn extend(&self, claim: &mut Claim, until: Timestamp) {
        let id = self.counter.id();
        if id.slides() {
            claim.last_epoch = id.epoch(until);
        }
        claim.expires_at = id.expires_at(claim.last_epoch).unwrap_or(claim.expires_at);
    }

    /// Returns the request for the next lease.
    pub(super) fn request(&mut self, holder: &mut Holder, nodes: u64, now: Now) -> LeaseRequest {
        let (in_use, waiting) = (self.in_use(now), self.waiters.total());
        let requests = self
            .recent_use(now)
            .saturating_add(self.held(now))
            .saturating_add(waiting)
            .div_ceil(self.waiters.last_amount().max(1));
        self.served = self
            .served
            .saturating_add(u32::try_from(requests).unwrap_or(u32::MAX));
        let most = self.max_spare(in_use, holder, now);
        // Stay a quarter below the maximum, because requests that end add to the unused part.
        let most = if self.is_starting() {
            most
        } else {
            most - most / 4
        };
        let wanted = self.wanted_spare(now).min(most);
        let unused = if self.is_contended(now) {
            // Keep no spare under contention, or two nodes could each hold a part of what one request needs.
            self.waiters.woken()
        } else if self.is_oversized(now) {
            wanted.saturating_add(waiting)
        } else {
            most.saturating_add(waiting)
        };
        let mut claim = self.shrink(unused, holder, now);
        let (retained, held) = (claim.leased, self.in_use(now));
        let needed = held.saturating_add(waiting);
        let spare = if self.is_contended(now) { 0 } else { wanted };
        claim.leased = needed.saturating_add(spare).max(retained);
        let (limit, until) = (self.limit(), now.wall.plus(LEASE_VALIDITY));
        self.extend(&mut claim, until);
        let (counter, id) = (&self.counter, self.counter.id());
        let latest = now.wall.plus(Duration::from_millis(CLOCK_TOLERANCE_MS));
        let request = LeaseRequest {
            retained,
            needed,
            minimum_grant: held.saturating_add(self.waiters.smallest_amount().unwrap_or(0)),
            remaining_limit: limit
                .saturating_add(counter.faded_remote_usage(now.wall))
                .saturating_sub(counter.in_window(&claim.settled, now.wall)),
            nodes,
            epochs: if id.slides() {
                id.oldest_epoch(now.wall)..=id.epoch(latest)
            } else {
                claim.period..=claim.period
            },
            claim,
        };
        self.claimed = self.claimed.max(request.claim.leased);
        self.pending = Some(PendingLease {
            request: request.clone(),
            limit,
            until,
        });
        request
    }

    /// Applies a grant, so that requests can use it. `claimed` is the amount that the store or the peers
    /// recorded.
    pub(super) fn accept(
        &mut self,
        pending: &PendingLease,
        grant: &LeaseGrant,
        claimed: u64,
        now: Now,
    ) {
        let request = &pending.request;
        self.lease.amount = grant.amount.min(request.claim.leased);
        (self.lease.limit, self.lease.until) = (pending.limit, pending.until);
        self.counter.set_lease(Some(self.lease.clone()));
        self.claimed = claimed.max(request.retained);
        let spare = self.lease.amount.saturating_sub(request.needed);
        self.refill_at = (spare > 0).then_some(spare / 2);
        self.renewed_at = now.mono;
        self.needs_seal |= self.claimed > 0;
        self.others.clone_from(&grant.others);
    }
}
