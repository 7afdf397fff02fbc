//! The schedule by which limits are evaluated, and the decision about each.

use std::collections::BTreeSet;
use std::time::Duration;

use policy::{LimitMode, Timestamp};

use crate::cell::Slot;
use crate::core::limits::limit_state::LimitState;
use crate::core::partition::quota::QuotaFraction;

/// Schedules the evaluation of limits.
#[derive(Debug)]
pub(crate) struct LimitEvaluator {
    pub(super) next: Slot,
    pub(super) round_began: Duration,
    /// Nearly exhausted counters, which are evaluated at each tick.
    pub(super) near: BTreeSet<Slot>,
    /// Where the next tick continues among those, and among those that changed.
    pub(super) next_near: Slot,
    pub(super) next_stale: Slot,
    /// The counters closest to exhaustion, of the previous round and of the current one so far.
    pub(super) nearest: Vec<Slot>,
    pub(super) found: Vec<(u64, Slot)>,
    /// This node's part of limits that have no quota of their own.
    pub(super) quota_part: QuotaFraction,
    /// Since when other nodes are unreachable, or the use of limits is unknown.
    pub(super) cut_off_since: Option<Timestamp>,
}

/// The decision about one limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LimitDecision {
    /// Maximum of this node's own usage, if it has a quota.
    pub(super) quota: Option<u64>,
    pub(super) mode: LimitMode,
    /// Maximum overshoot. `None`: reservations of others do not count here, so it is unknown.
    pub(super) bound: Option<u64>,
}

impl LimitEvaluator {
    pub(crate) fn new() -> Self {
        Self {
            next: Slot::FIRST,
            round_began: Duration::ZERO,
            near: BTreeSet::new(),
            next_near: Slot::FIRST,
            next_stale: Slot::FIRST,
            nearest: Vec::new(),
            found: Vec::new(),
            quota_part: QuotaFraction::WHOLE,
            cut_off_since: None,
        }
    }

    /// Returns true if the part changed.
    pub(crate) fn set_quota_part(&mut self, part: QuotaFraction) -> bool {
        std::mem::replace(&mut self.quota_part, part) != part
    }

    /// Returns true if the node was cut off or came back.
    pub(crate) fn set_cut_off(&mut self, is_cut_off: bool, now: Timestamp) -> bool {
        let changed = is_cut_off != self.cut_off_since.is_some();
        if changed {
            self.cut_off_since = is_cut_off.then_some(now);
        }
        changed
    }

    /// Returns the counters closest to exhaustion.
    pub(crate) fn nearest(&self) -> &[Slot] {
        &self.nearest
    }

    pub(crate) fn begin_round(&mut self) {
        self.next = Slot::FIRST;
        self.round_began = Duration::ZERO;
        self.found.clear();
    }
}

impl LimitDecision {
    /// Leases enforce a strict limit. `eventual_bound` applies while some node does without them.
    pub(super) fn strict(limited: &LimitState, eventual_bound: u64, is_bypassed: bool) -> Self {
        if is_bypassed {
            Self::open(eventual_bound)
        } else {
            Self {
                mode: LimitMode::Divided,
                ..Self::open(limited.largest_overrun())
            }
        }
    }

    pub(crate) fn open(bound: u64) -> Self {
        Self {
            quota: None,
            mode: LimitMode::Live,
            bound: Some(bound),
        }
    }
}
