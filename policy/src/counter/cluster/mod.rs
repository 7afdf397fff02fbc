//! The cluster state of a counter: the usage on other nodes, this node's
//! allowance, and the changes that other nodes have yet to receive.
//!
//! The cluster code writes this state; admission only reads it (`reach`). Other
//! nodes' usage expires by time alone, so it does not block admission if the
//! cluster code stops.
//!
//! A quota belongs to this node alone: other nodes' usage does not reduce it, as
//! long as the limit as a whole has room.

mod lease;
mod reach;
mod room;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;

pub use self::lease::Lease;
use super::change_tracker::TrackerHandle;
use super::remote::RemoteUsage;
use super::sliding::RemoteWindow;
use super::{Bound, Count, Counter};
use crate::limit::Enforcement;
use crate::time::Timestamp;

/// How the nodes of a cluster share a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum LimitMode {
    /// There is one node; the limit is exact.
    #[default]
    Single,
    /// Each node compares the limit with the known usage of all nodes.
    Live,
    /// The limit is nearly used up: each node has a part of the rest.
    GuardBand,
    /// Nodes are unreachable: each node has a quota of the rest.
    Share,
    /// The limit is strict: nodes lease parts of it.
    Divided,
}

/// What this node may use of a limit that it shares with other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAllowance {
    /// The highest total of all nodes at which this node still admits requests;
    /// `u64::MAX` = only the limit applies.
    pub ceiling: u64,
    /// The highest usage of this node alone, within `ceiling`; `None` = only
    /// `ceiling` applies. Until an allowance is set, the quota is the part of the
    /// limit that `CounterTable::set_quota` gives.
    pub quota: Option<u64>,
    /// How the nodes share the limit, only for reports.
    pub mode: LimitMode,
    /// The maximum overshoot: by how much all nodes together may exceed the
    /// limit. `None` = unknown.
    pub overshoot_bound: Option<u64>,
    /// How much this node may admit before it should notify the others at once;
    /// `u64::MAX` = never.
    pub trigger: u64,
}

/// What this node counts in one epoch, since it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnCell {
    /// Index of the period or sub-window; 0 for requests in flight.
    pub epoch: i64,
    /// Settled requests, tokens or nano-dollars.
    pub used: u64,
    /// The amount reserved by requests in flight.
    pub held: u64,
    /// When the amounts have left the window.
    pub expires_at: Timestamp,
}

/// The part of all limits that is this node's quota while nodes are
/// unreachable: a fraction in one word; 0 while there are no quotas.
#[derive(Debug, Default)]
pub(super) struct QuotaPart(AtomicU64);

/// The cluster state of one counter. It is created when other nodes use the
/// counter or limit this node's use.
#[derive(Debug)]
pub(super) struct ClusterState {
    remote: OnceLock<RemoteUsage>,
    /// The reserved part of `remote`.
    held: AtomicU64,
    ceiling: AtomicU64,
    /// `u64::MAX` = none.
    quota: AtomicU64,
    mode: AtomicU8,
    /// `u64::MAX` = unknown.
    overshoot_bound: AtomicU64,
    trigger: AtomicU64,
    /// The growth of the counter that other nodes have not received yet.
    unpublished: AtomicU64,
    /// What this process may use of a strict limit.
    lease: ArcSwapOption<Lease>,
    /// The largest observed overshoot.
    overshoot: AtomicU64,
    /// When that overshoot has left the window, in milliseconds since 1970.
    overshoot_until: AtomicU64,
}

/// No ceiling was set, or no quota.
const UNSET: u64 = u64::MAX;

const MODES: [LimitMode; 5] = [
    LimitMode::Single,
    LimitMode::Live,
    LimitMode::GuardBand,
    LimitMode::Share,
    LimitMode::Divided,
];

impl LimitMode {
    /// The word used in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::Live => "live",
            Self::GuardBand => "guard_band",
            Self::Share => "share",
            Self::Divided => "divided",
        }
    }
}

impl Default for NodeAllowance {
    fn default() -> Self {
        Self {
            ceiling: u64::MAX,
            quota: None,
            mode: LimitMode::Single,
            overshoot_bound: None,
            trigger: u64::MAX,
        }
    }
}

impl QuotaPart {
    pub(super) fn set(&self, parts: u64, of: u64) {
        let low = |number: u64| number.min(u64::from(u32::MAX));
        let word = match parts < of {
            true => low(of) << 32 | low(parts),
            false => 0,
        };
        // No other memory is published with this word.
        self.0.store(word, Ordering::Relaxed);
    }

    /// This node's quota of `limit`; `None` while there are none. Rounded up, so
    /// that a limit with fewer units than there are nodes is not lost.
    fn of(&self, limit: u64) -> Option<u64> {
        let word = self.0.load(Ordering::Relaxed);
        let (of, parts) = (word >> 32, word & u64::from(u32::MAX));
        let part = u128::from(limit) * u128::from(parts);
        (of > 0).then(|| u64::try_from(part.div_ceil(u128::from(of))).unwrap_or(limit))
    }
}

impl Default for ClusterState {
    fn default() -> Self {
        Self {
            remote: OnceLock::new(),
            held: AtomicU64::new(0),
            ceiling: AtomicU64::new(UNSET),
            quota: AtomicU64::new(UNSET),
            mode: AtomicU8::new(0),
            overshoot_bound: AtomicU64::new(u64::MAX),
            trigger: AtomicU64::new(u64::MAX),
            unpublished: AtomicU64::new(0),
            lease: ArcSwapOption::empty(),
            overshoot: AtomicU64::new(0),
            overshoot_until: AtomicU64::new(0),
        }
    }
}

impl ClusterState {
    /// Other nodes' usage, if the counter has a sliding window.
    pub(super) fn others(&self) -> Option<&RemoteWindow> {
        match self.remote.get() {
            Some(RemoteUsage::Sliding(others)) => Some(others),
            _ => None,
        }
    }

    /// Removes expired amounts of other nodes. Another thread may be removing them
    /// at the same time.
    pub(super) fn sweep(&self) {
        if let Some(others) = self.others() {
            others.sweep();
        }
    }

    /// Adds to the unpublished growth. Returns true if the other nodes should be
    /// notified now.
    fn weighs(&self, more: u64) -> bool {
        let before = self.unpublished.fetch_add(more, Ordering::AcqRel);
        more > 0 && before.saturating_add(more) >= self.trigger.load(Ordering::Acquire)
    }

    /// The ceiling, if one is set.
    fn ceiling(&self) -> Option<u64> {
        let ceiling = self.ceiling.load(Ordering::Acquire);
        (ceiling != UNSET).then_some(ceiling)
    }

    fn quota(&self) -> Option<u64> {
        let quota = self.quota.load(Ordering::Acquire);
        (quota != UNSET).then_some(quota)
    }

    fn mode(&self) -> LimitMode {
        MODES[usize::from(self.mode.load(Ordering::Acquire)).min(MODES.len() - 1)]
    }

    fn overshoot_bound(&self) -> Option<u64> {
        let bound = self.overshoot_bound.load(Ordering::Acquire);
        (bound != u64::MAX).then_some(bound)
    }
}

impl Counter {
    /// Visits this node's own amounts that are in the window at `now`, by epoch,
    /// oldest first: every sub-window of a sliding window, the current period, or
    /// epoch 0 for requests in flight. Epochs without amounts are left out, even
    /// if an earlier call visited them.
    pub fn visit_own_cells(&self, now: Timestamp, mut visit: impl FnMut(OwnCell)) {
        let mut visit = |epoch, used, held, expires_at| {
            visit(OwnCell {
                epoch,
                used,
                held,
                expires_at,
            });
        };
        match &self.count {
            Count::Sliding(sliding) => sliding.live(now, visit),
            Count::Period(periodic) => {
                if let Some((epoch, used, held, end)) = periodic.live(now) {
                    visit(epoch, used, held, end);
                }
            }
            Count::Gauge(gauge) => {
                let held = gauge.count();
                if held > 0 {
                    visit(0, 0, held, Timestamp::NEVER);
                }
            }
        }
    }

    /// Changes other nodes' usage in `epoch`, settled and reserved, from `from` to
    /// `to`. It expires with its window. Changes to a past epoch are ignored, and
    /// amounts in a future epoch count at once. Requests in flight always have
    /// epoch 0 and do not expire.
    pub fn change_remote(&self, epoch: i64, from: u64, to: u64, now: Timestamp) {
        let cluster = self.cluster_state();
        let remote = cluster.remote.get_or_init(|| RemoteUsage::new(&self.id));
        remote.change(epoch, from, to, self.period(now), now);
        self.note_total(cluster, self.total(now), now);
    }

    /// Sets how much of other nodes' usage is reserved by requests in flight.
    pub fn set_remote_held(&self, held: u64) {
        if held > 0 || self.cluster.get().is_some() {
            self.cluster_state().held.store(held, Ordering::Release);
        }
    }

    /// Sets what this node may use of the limit.
    pub fn set_allowance(&self, allowance: NodeAllowance) {
        if self.cluster.get().is_none() && allowance == NodeAllowance::default() {
            return;
        }
        let part = self.cluster_state();
        let mode = MODES.iter().position(|mode| *mode == allowance.mode);
        let bound = allowance.overshoot_bound.unwrap_or(u64::MAX);
        let ceiling = allowance.ceiling.min(UNSET - 1);
        // A quota takes precedence over the ceiling. It is set before and removed
        // after the ceiling, so that no reader uses the wrong one.
        if let Some(quota) = allowance.quota {
            part.quota.store(quota.min(UNSET - 1), Ordering::Release);
        }
        part.ceiling.store(ceiling, Ordering::Release);
        if allowance.quota.is_none() {
            part.quota.store(UNSET, Ordering::Release);
        }
        part.mode.store(
            mode.and_then(|mode| u8::try_from(mode).ok()).unwrap_or(0),
            Ordering::Release,
        );
        part.overshoot_bound.store(bound, Ordering::Release);
        part.trigger.store(allowance.trigger, Ordering::Release);
    }

    /// Removes the ceiling and the quota, because the cluster code no longer
    /// tracks the counter.
    pub fn unset_ceiling(&self) {
        if let Some(cluster) = self.cluster.get() {
            cluster.ceiling.store(UNSET, Ordering::Release);
            cluster.quota.store(UNSET, Ordering::Release);
        }
    }

    /// Records that the other nodes have received all changes.
    pub fn note_published(&self) {
        if let Some(cluster) = self.cluster.get() {
            cluster.unpublished.store(0, Ordering::Release);
        }
    }

    /// This node's settled and reserved amounts at `now`.
    #[must_use]
    pub fn own_total(&self, now: Timestamp) -> u64 {
        match &self.count {
            Count::Sliding(sliding) => sliding.total(now),
            Count::Period(periodic) => periodic.total(now),
            Count::Gauge(gauge) => gauge.count(),
        }
    }

    /// The settled and reserved amounts of all nodes at `now`, as far as this node
    /// knows.
    #[must_use]
    pub fn total(&self, now: Timestamp) -> u64 {
        self.own_total(now).saturating_add(self.remote_total(now))
    }

    /// The limit that admission last compared with; `None` = no admission yet.
    #[must_use]
    pub fn last_limit(&self) -> Option<(u64, Enforcement)> {
        let bound = self.last_bound.bound()?;
        Some((bound.amount, bound.enforcement))
    }

    /// The largest observed overshoot since the total was last within the limit
    /// for a whole window, or at zero. Amounts in future epochs of other nodes'
    /// clocks are not included.
    #[must_use]
    pub fn overshoot_observed(&self) -> u64 {
        self.cluster
            .get()
            .map_or(0, |cluster| cluster.overshoot.load(Ordering::Acquire))
    }

    #[inline]
    pub(crate) fn record_bound(&self, bound: Bound) {
        if self.tracker_handle.is_some() {
            self.last_bound.set(bound);
        }
    }

    /// Reports that the counter has changed, and has grown by `more`. Must be
    /// called after the last write.
    #[inline]
    pub(super) fn changed(&self, more: u64) {
        if let Some(tracker_handle) = &self.tracker_handle {
            self.tell_change(tracker_handle, more);
        }
    }

    #[inline(never)]
    fn tell_change(&self, tracker_handle: &TrackerHandle, more: u64) {
        tracker_handle.changed();
        let cluster = self.cluster.get();
        if cluster.is_some_and(|cluster| cluster.weighs(more)) {
            tracker_handle.tracker.set_urgent();
        }
    }

    fn cluster_state(&self) -> &ClusterState {
        self.cluster.get_or_init(Box::default)
    }
}

#[cfg(test)]
mod tests;
