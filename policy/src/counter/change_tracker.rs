//! A lock-free queue of the counters that have changed since they were last
//! read.
//!
//! No change is lost: a writer sets the counter's dirty flag after its last
//! write, and the reader clears the flag before its first read. If the flag is
//! already set when a change is made, the reader has yet to clear it, and then
//! sees the change. A counter whose flag is set is in the queue once.
//!
//! For example, 1,000 requests change one counter between two reads. The first sets the flag and queues the
//! counter. The other 999 find the flag set, and the reader takes 1 entry.

use std::sync::atomic::{AtomicBool as Flag, AtomicU64 as Word};
use std::sync::{Arc, OnceLock, Weak};

use crossbeam_queue::SegQueue;

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicBool, Ordering};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicBool, Ordering};

use super::Counter;
use super::cluster::{QuotaPart, SealWitness};
use crate::scope::Unit;
use crate::time::Timestamp;

/// True if a counter has changed since the flag was last cleared.
#[derive(Debug, Default)]
pub(super) struct DirtyFlag {
    set: AtomicBool,
}

/// The queue of changed counters, and the cluster settings that all counters of one table share.
#[derive(Debug, Default)]
pub(super) struct ChangeTracker {
    changed: SegQueue<Arc<Counter>>,
    /// True if a counter has grown by `NodeAllowance::trigger`, so that peers should get its usage at once.
    urgent: Flag,
    /// True if the table was dropped, so that the queue is no longer read.
    closed: Flag,
    /// True while strict limits admit requests without a lease.
    leases_suspended: Flag,
    /// True if strict rate limits need no lease.
    leases_only_budgets: bool,
    /// True while an edge site can ask its hub for the fleet's usage.
    asks_hub: Flag,
    pub(super) seal_witness: OnceLock<Arc<dyn SealWitness>>,
    pub(super) quota_part: QuotaPart,
    /// The number of nodes that may each admit a part of every limit without asking the others; 0 while no
    /// peer can confirm a claim for more.
    claiming_nodes: Word,
    /// When other nodes became unreachable, in milliseconds since 1970; 0 while all are reachable.
    unreachable_since: Word,
}

/// Connects a counter to the change tracker of its table.
#[derive(Debug)]
pub(super) struct TrackerHandle {
    pub(super) tracker: Arc<ChangeTracker>,
    me: Weak<Counter>,
    dirty: DirtyFlag,
}

impl DirtyFlag {
    /// Sets the flag, and returns true if it was clear. Call this after the last write to the counter.
    pub(super) fn set(&self) -> bool {
        !self.set.swap(true, Ordering::AcqRel)
    }

    /// Clears the flag. Call this before the first read of the counter.
    pub(super) fn clear(&self) {
        // A swap instead of a store: it synchronises with every writer that found
        // the flag set.
        self.set.swap(false, Ordering::AcqRel);
    }
}

impl TrackerHandle {
    pub(super) fn new(tracker: Arc<ChangeTracker>, me: Weak<Counter>) -> Self {
        Self {
            tracker,
            me,
            dirty: DirtyFlag::default(),
        }
    }

    /// Reports a change. Must be called after the last write.
    pub(super) fn changed(&self) {
        if self.dirty.set()
            && let Some(counter) = self.me.upgrade()
        {
            self.tracker.put(counter);
        }
    }
}

impl ChangeTracker {
    pub(super) fn for_site() -> Self {
        Self {
            leases_only_budgets: true,
            ..Self::default()
        }
    }

    fn put(&self, counter: Arc<Counter>) {
        if !self.closed.load(Ordering::Acquire) {
            self.changed.push(counter);
        }
    }

    pub(super) fn take(&self, most: usize) -> Vec<Arc<Counter>> {
        // Counters that are queued during this call are left for the next call.
        let count = self.changed.len().min(most);
        let mut taken = Vec::with_capacity(count);
        while taken.len() < count {
            let Some(counter) = self.changed.pop() else {
                break;
            };
            if let Some(tracker_handle) = &counter.tracker_handle {
                tracker_handle.dirty.clear();
            }
            taken.push(counter);
        }
        taken
    }

    pub(super) fn set_unreachable_since(&self, since: Option<Timestamp>) {
        let since = since.map_or(0, |since| since.0);
        self.unreachable_since.store(since, Ordering::Relaxed);
    }

    pub(super) fn unreachable_since(&self) -> Option<Timestamp> {
        let since = self.unreachable_since.load(Ordering::Relaxed);
        (since != 0).then_some(Timestamp(since))
    }

    pub(super) fn set_claiming_nodes(&self, nodes: u64) {
        self.claiming_nodes.store(nodes, Ordering::Relaxed);
    }

    pub(super) fn claiming_nodes(&self) -> u64 {
        self.claiming_nodes.load(Ordering::Relaxed)
    }

    pub(super) fn set_asks_hub(&self, asks: bool) {
        self.asks_hub.store(asks, Ordering::Relaxed);
    }

    pub(super) fn asks_hub(&self) -> bool {
        self.asks_hub.load(Ordering::Relaxed)
    }

    pub(super) fn suspend_leases(&self, suspended: bool) {
        self.leases_suspended.store(suspended, Ordering::Relaxed);
    }

    pub(super) fn requires_leases(&self, unit: Unit) -> bool {
        !self.leases_suspended.load(Ordering::Relaxed)
            && (unit == Unit::Usd || !self.leases_only_budgets)
    }

    pub(super) fn set_urgent(&self) {
        self.urgent.store(true, Ordering::Release);
    }

    pub(super) fn take_urgent(&self) -> bool {
        self.urgent.swap(false, Ordering::AcqRel)
    }

    /// Empties the queue. Counters in the queue refer to the tracker, so both
    /// would leak otherwise.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        while self.changed.pop().is_some() {}
    }
}

#[cfg(all(test, loom))]
mod loom_tests;
#[cfg(test)]
mod tests;
