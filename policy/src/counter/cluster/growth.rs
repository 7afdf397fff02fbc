//! How much of this node's usage its peers do not know yet, and whether it may add more without asking.
//!
//! A node admits a request at once while its *unconfirmed* usage, which some peer has not acknowledged,
//! fits in its *own part*: half of what is free, divided by the nodes. All nodes together then stay
//! within the limit although none sees the others. For example, three nodes with 30 requests free may
//! each admit five. A node that needs more sends a claim (`admit/claim.rs`).
//!
//! A claim of a peer can arrive while other threads reserve. A request writes the total and then reads
//! the claims; the cluster code writes the claims and then reads the total for its reply. So either the
//! request sees the claim, or the reply includes the reservation.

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

/// The growth of one counter on this node, and the claims to it.
#[derive(Debug, Default)]
pub(super) struct Growth {
    current: AtomicU64,
    /// At the last publication.
    published: AtomicU64,
    /// The lowest value that any peer may know.
    confirmed: AtomicU64,
    /// What waiting requests of all nodes have claimed.
    claimed: AtomicU64,
}

impl GrowthMark {
    /// How far this is above `earlier`; 0 if it is below.
    fn above(self, earlier: Self) -> u64 {
        u64::try_from(self.0.wrapping_sub(earlier.0).cast_signed()).unwrap_or(0)
    }

    /// The lower of both.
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
    /// The growth since the last publication.
    #[must_use]
    pub fn unpublished(&self) -> u64 {
        self.cluster.get().map_or(0, |it| it.growth.unpublished())
    }

    /// Must be called before the own cells are read for the other nodes. Returns the mark to confirm
    /// once all have them; `None` if it is that of the last publication.
    pub fn begin_publication(&self) -> Option<GrowthMark> {
        let growth = &self.cluster.get()?.growth;
        let current = mark(&growth.current);
        // A peer counts on a release as soon as it arrives, before its acknowledgement is back.
        self.confirm(current.lower(mark(&growth.confirmed)));
        (growth.published.swap(current.0, Ordering::AcqRel) != current.0).then_some(current)
    }

    /// Records that every peer knows at least this much.
    pub fn confirm(&self, known: GrowthMark) {
        let growth = &self.cluster_state().growth;
        growth.confirmed.store(known.0, Ordering::Release);
    }

    /// Sets the sum of all claims. Own cells that are read later include every request that was admitted
    /// without regard to them.
    pub fn set_claimed(&self, amount: u64) {
        self.cluster_state().growth.set_claimed(amount);
    }

    /// The number of nodes that confirm claims to this limit with each other; 0 if none are needed.
    /// Leases and the quotas of a partition already belong to this node alone.
    #[inline]
    pub(crate) fn claiming_nodes(&self, bound: Bound) -> u64 {
        let handle = self.tracker_handle.as_ref();
        let nodes = handle.map_or(0, |handle| handle.tracker.claiming_nodes());
        let is_own = || bound.enforcement == Enforcement::Strict || self.quota(bound).is_some();
        if nodes == 0 || is_own() { 0 } else { nodes }
    }

    /// Returns true if `amount`, which was just reserved, needs no claim.
    pub(crate) fn is_within_own_part(&self, amount: u64, bound: Bound, now: Timestamp) -> bool {
        let nodes = self.claiming_nodes(bound);
        if nodes == 0 {
            return true;
        }
        let growth = &self.cluster_state().growth;
        // A claim ends after its usage was merged, so in this order one of the two is seen.
        let claimed = growth.claimed();
        let unconfirmed = mark(&growth.current).above(mark(&growth.confirmed));
        let unconfirmed = unconfirmed.max(amount);
        let known = self.total(now).saturating_sub(unconfirmed);
        // A claim is granted in full, so it comes out of the half that own parts are taken from.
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
