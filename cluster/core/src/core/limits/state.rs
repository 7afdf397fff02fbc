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
    /// The counter in `near` at which the next tick continues. `next_stale` does this for changed counters.
    pub(super) next_near: Slot,
    pub(super) next_stale: Slot,
    /// The counters closest to exhaustion in the previous round. `found` collects them for the current round.
    pub(super) nearest: Vec<Slot>,
    pub(super) found: Vec<(u64, Slot)>,
    /// The fraction that this node may use of each limit that has no quota of its own.
    pub(super) quota_part: QuotaFraction,
    /// Since when other nodes have been unreachable or the usage has been unknown; `None` if neither is the
    /// case.
    pub(super) cut_off_since: Option<Timestamp>,
}

/// The result of evaluating one limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LimitDecision {
    /// The most that this node may use of the limit during a partition; `None` if only the limit applies.
    pub(super) quota: Option<u64>,
    pub(super) mode: LimitMode,
    /// The maximum overshoot; `None` if it is unknown.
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

    /// Sets the default quota fraction. Returns true if it changed.
    pub(crate) fn set_quota_part(&mut self, part: QuotaFraction) -> bool {
        std::mem::replace(&mut self.quota_part, part) != part
    }

    /// Records whether this node is cut off from other nodes. Returns true if that changed.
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
    /// Returns the decision for a strict limit. `eventual_bound` is its maximum overshoot while some node
    /// bypasses leases.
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
