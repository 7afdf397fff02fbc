//! The lease of a strict limit: how far this process may raise its own usage.
//!
//! A lease can be lowered while other threads reserve. A request writes the total and then reads the
//! lease; the cluster code writes the lease and then reads the total. So either the request sees the
//! lower lease and backs out, or the cluster code sees the reservation and keeps it leased.
//!
//! For example, a process has settled $3 and holds a lease of $2. It admits requests until its own usage and
//! reservations reach $5.

use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

use crate::counter::{Bound, Count, Counter};
use crate::limit::Enforcement;
use crate::scope::Unit;
use crate::time::Timestamp;

/// What one process may use of a strict limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// The limit's amount when the lease was granted. The lease is void if the limit drops below it.
    pub limit: u64,
    /// The period in which the lease is valid, as [`Counter::period`] returns it.
    pub period: i64,
    /// The usage that the process had settled before the lease, by epoch. It does not consume the lease.
    pub settled: Vec<(i64, u64)>,
    /// The amount that the process may reserve and use in addition to `settled`.
    pub amount: u64,
    /// The time at which the lease expires and stops admitting requests.
    pub until: Timestamp,
}

impl Counter {
    /// Replaces the lease. A later [`Counter::usage_beyond`] includes every request that the previous lease
    /// admitted.
    pub fn set_lease(&self, lease: Option<Lease>) {
        self.cluster_state().lease.store(lease.map(Arc::new));
        fence(Ordering::SeqCst);
    }

    /// The index of the current fixed or calendar window; 0 for other counters.
    #[must_use]
    pub fn period(&self, now: Timestamp) -> i64 {
        match &self.count {
            Count::Period(periodic) => periodic.present(now),
            Count::Sliding(_) | Count::Gauge(_) => 0,
        }
    }

    /// The settled usage of this process that is in the window, by epoch.
    #[must_use]
    pub fn settled_by_epoch(&self, now: Timestamp) -> Vec<(i64, u64)> {
        let mut settled = Vec::new();
        self.visit_own_cells(now, |cell| {
            settled.extend((cell.used > 0).then_some((cell.epoch, cell.used)));
        });
        settled
    }

    /// Sums the `(epoch, amount)` pairs that are still in the window at `now`.
    #[must_use]
    pub fn in_window(&self, amounts: &[(i64, u64)], now: Timestamp) -> u64 {
        if let Count::Sliding(sliding) = &self.count {
            return sliding.in_window(amounts, now);
        }
        let period = self.period(now);
        let current = amounts.iter().find(|(epoch, _)| *epoch == period);
        current.map_or(0, |(_, amount)| *amount)
    }

    /// What this process has used and reserved beyond `settled`.
    #[must_use]
    pub fn usage_beyond(&self, settled: &[(i64, u64)], now: Timestamp) -> u64 {
        // Read the total first: if the window moves between the reads, the result is too large, which is
        // safe.
        let total = self.own_total(now);
        total.saturating_sub(self.in_window(settled, now))
    }

    /// What the lease has left for further requests.
    #[must_use]
    pub fn unused_lease(&self, limit: u64, now: Timestamp) -> u64 {
        let total = self.own_total(now);
        self.lease_ceiling(limit, now).saturating_sub(total)
    }

    /// Returns the settled usage of other nodes that has already faded out of the oldest sub-window of a
    /// `smooth` window.
    #[must_use]
    pub fn faded_remote_usage(&self, now: Timestamp) -> u64 {
        let Some(cluster) = self.cluster.get() else {
            return 0;
        };
        let faded = cluster.others().map_or(0, |others| others.faded(now));
        faded.saturating_sub(cluster.held.load(Ordering::Acquire))
    }

    /// Returns true if requests need a lease of this limit.
    #[inline]
    pub(crate) fn is_leased(&self, bound: Bound) -> bool {
        let handle = self.tracker_handle.as_ref();
        bound.enforcement == Enforcement::Strict
            && handle.is_some_and(|handle| handle.tracker.requires_leases(self.id.unit))
    }

    /// Returns the highest usage that this node can reach if the cluster grants it leases or claims.
    /// Reservations on other nodes do not lower it, because they may have ended since this node heard of
    /// them.
    pub(crate) fn attainable(&self, bound: Bound, now: Timestamp) -> u64 {
        if self.id.unit == Unit::Concurrent {
            return bound.amount;
        }
        let held = || match self.cluster.get() {
            // On a limit of requests, a reservation is already usage, so it is never subtracted.
            Some(cluster) if self.id.unit != Unit::Requests => cluster.held.load(Ordering::Acquire),
            _ => 0,
        };
        let (before, remote) = (held(), self.remote_total(now));
        let settled = remote.saturating_sub(before.max(held()));
        bound.amount.min(self.countable()).saturating_sub(settled)
    }

    /// Returns the highest usage, settled and reserved, that the lease allows this node; 0 without a valid
    /// lease.
    pub(in crate::counter) fn lease_ceiling(&self, limit: u64, now: Timestamp) -> u64 {
        let Some(cluster) = self.cluster.get() else {
            return 0;
        };
        let is_valid = |lease: &&Lease| {
            now < lease.until && lease.limit <= limit && lease.period == self.period(now)
        };
        let lease = cluster.lease.load();
        lease.as_deref().filter(is_valid).map_or(0, |lease| {
            self.in_window(&lease.settled, now)
                .saturating_add(lease.amount)
        })
    }

    /// Returns true if the lease does not cover what was just reserved. Otherwise breaks the counter's seal.
    #[inline]
    pub(in crate::counter) fn exceeds_lease(&self, bound: Bound, now: Timestamp) -> bool {
        self.is_leased(bound) && {
            fence(Ordering::SeqCst);
            let exceeds = self.own_total(now) > self.lease_ceiling(bound.amount, now);
            if !exceeds {
                self.break_seal();
            }
            exceeds
        }
    }
}
