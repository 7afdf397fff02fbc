//! Tracks the usage that peers have not acknowledged yet, and decides whether a request needs a claim.
//!
//! A node admits a request at once while its *unconfirmed* usage, which some peer has not acknowledged, fits
//! in its *own part*: half of what is free, divided by the nodes. All nodes together then stay within the
//! limit although none sees the others. For example, three nodes with 30 requests free may each admit five. A
//! node that needs more sends a claim (`admit/claim.rs`).
//!
//! A claim of a peer can arrive while other threads reserve. A request writes the total and then reads the
//! claims; the cluster code writes the claims and then reads the total for its reply. So either the request
//! sees the claim, or the reply includes the reservation.

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicU64, Ordering, fence};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicU64, Ordering, fence};

use crate::counter::{Bound, Counter};
use crate::limit::Enforcement;
use crate::time::Timestamp;

/// A running total of what requests have added to a counter and released. Usage that leaves the window
/// does not lower it, because peers see that without a message. It wraps, so only differences count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrowthMark(u64);

/// Tracks how much of this node's usage of a counter the peers know, and how much all nodes have claimed
/// (asked their peers to confirm).
#[derive(Debug, Default)]
pub(super) struct Growth {
    current: AtomicU64,
    /// The value of `current` when the counter was last published to the peers.
    published: AtomicU64,
    /// The lowest value of `current` that any peer may still be using.
    confirmed: AtomicU64,
    /// The sum of the open claims of all nodes.
    claimed: AtomicU64,
}

impl GrowthMark {
    /// Returns how far this mark is above `earlier`; 0 if it is below.
    fn above(self, earlier: Self) -> u64 {
        u64::try_from(self.0.wrapping_sub(earlier.0).cast_signed()).unwrap_or(0)
    }

    /// Returns the lower of two marks, allowing for wraparound.
    #[must_use]
    pub fn lower(self, other: Self) -> Self {
        if self.above(other) > 0 { other } else { self }
    }
}

impl Growth {
    pub(super) fn change(&self, from: u64, to: u64) {
        self.current
            .fetch_add(to.wrapping_sub(from), Ordering::AcqRel);
    }

    pub(super) fn unpublished(&self) -> u64 {
        mark(&self.current).above(mark(&self.published))
    }

    fn set_claimed(&self, amount: u64) {
        self.claimed.store(amount, Ordering::Release);
        fence(Ordering::SeqCst);
    }

    fn claimed(&self) -> u64 {
        fence(Ordering::SeqCst);
        self.claimed.load(Ordering::Acquire)
    }
}

fn mark(value: &AtomicU64) -> GrowthMark {
    GrowthMark(value.load(Ordering::Acquire))
}

impl Counter {
    /// Returns how much this node's usage has grown since it was last published to the peers.
    #[must_use]
    pub fn unpublished(&self) -> u64 {
        self.cluster.get().map_or(0, |it| it.growth.unpublished())
    }

    /// Starts a publication. Call this before reading this node's cells for the peers. Returns the mark to
    /// pass to `confirm` once all peers have the cells, or `None` if the mark has not changed.
    pub fn begin_publication(&self) -> Option<GrowthMark> {
        let growth = &self.cluster.get()?.growth;
        let current = mark(&growth.current);
        // A peer reuses released capacity as soon as it receives the cell, before its acknowledgement
        // arrives.
        self.confirm(current.lower(mark(&growth.confirmed)));
        (growth.published.swap(current.0, Ordering::AcqRel) != current.0).then_some(current)
    }

    /// Records that every peer has acknowledged this node's usage up to the mark `known`.
    pub fn confirm(&self, known: GrowthMark) {
        let growth = &self.cluster_state().growth;
        growth.confirmed.store(known.0, Ordering::Release);
    }

    /// Sets the sum of the amounts that nodes are currently asking their peers to confirm. Usage that is read
    /// after this call includes every request that was admitted without seeing this sum.
    pub fn set_claimed(&self, amount: u64) {
        self.cluster_state().growth.set_claimed(amount);
    }

    /// Returns the number of nodes that confirm claims to this limit, or 0 if it needs no claims. Leases and
    /// partition quotas need none, because they belong to this node alone.
    #[inline]
    pub(crate) fn claiming_nodes(&self, bound: Bound) -> u64 {
        let handle = self.tracker_handle.as_ref();
        let nodes = handle.map_or(0, |handle| handle.tracker.claiming_nodes());
        let is_own = || bound.enforcement == Enforcement::Strict || self.quota(bound).is_some();
        if nodes == 0 || is_own() { 0 } else { nodes }
    }

    /// Returns true if this node may admit `amount`, which was just reserved, without asking its peers.
    pub(crate) fn is_within_own_part(&self, amount: u64, bound: Bound, now: Timestamp) -> bool {
        let nodes = self.claiming_nodes(bound);
        if nodes == 0 {
            return true;
        }
        let growth = &self.cluster_state().growth;
        // Read the claims before the total: a claim ends only after its usage is merged, so one of them
        // counts.
        let claimed = growth.claimed();
        let unconfirmed = mark(&growth.current).above(mark(&growth.confirmed));
        let unconfirmed = unconfirmed.max(amount);
        let known = self.total(now).saturating_sub(unconfirmed);
        // A claim is granted in full, so it reduces the half of the free amount that the nodes may admit
        // without asking.
        let half = (bound.amount.saturating_sub(known) / 2).saturating_sub(claimed);
        unconfirmed.saturating_mul(nodes) <= half
    }
}

#[cfg(all(test, loom))]
mod loom_tests {
    use loom::sync::Arc;

    use super::*;

    #[test]
    fn loom_a_request_sees_the_claim_or_the_reply_sees_the_request() {
        loom::model(|| {
            let (growth, total) = (Arc::new(Growth::default()), Arc::new(AtomicU64::new(0)));
            let request = loom::thread::spawn({
                let (growth, total) = (Arc::clone(&growth), Arc::clone(&total));
                move || {
                    total.fetch_add(1, Ordering::AcqRel);
                    growth.claimed()
                }
            });
            growth.set_claimed(1);
            let replied = total.load(Ordering::Acquire);
            assert!(request.join().unwrap() + replied > 0);
        });
    }
}
