//! The cluster state of a counter: the usage on other nodes, this node's allowance, and the changes that
//! other nodes have yet to receive.
//!
//! The cluster code writes this state; admission only reads it (see the module `reach`). Other nodes' usage
//! expires by time alone, so it does not block admission if the cluster code stops.
//!
//! A quota belongs to this node alone: other nodes' usage does not reduce it, as long as the limit as a whole
//! has room.

mod fleet_usage;
mod growth;
mod lease;
mod reach;
mod room;
mod seal;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;

use self::growth::Growth;
pub use self::growth::GrowthMark;
pub use self::lease::Lease;
pub use self::seal::SealWitness;
use super::change_tracker::TrackerHandle;
use super::remote::RemoteUsage;
use super::sliding::RemoteWindow;
use super::{Bound, Count, Counter, CounterReservation};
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
    /// Some nodes are unreachable, so each node may use only its quota of what is left of the limit.
    Share,
    /// The limit is strict: nodes lease parts of it.
    Divided,
}

/// What this node may use of a limit that it shares with other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAllowance {
    /// The most that this node alone may use; `None` if only the limit applies. Until an allowance is set,
    /// the quota is the fraction of the limit from `CounterTable::set_quota`.
    pub quota: Option<u64>,
    /// How the nodes share the limit, only for reports.
    pub mode: LimitMode,
    /// The maximum overshoot: by how much all nodes together may exceed the
    /// limit. `None` = unknown.
    pub overshoot_bound: Option<u64>,
    /// The growth of this node's usage after which it is sent to the peers at once; `u64::MAX` means never.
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

/// The fraction of each limit that this node may use during a partition. The denominator is in the high 32
/// bits and the numerator in the low 32 bits. 0 means that there are no quotas.
#[derive(Debug, Default)]
pub(super) struct QuotaPart(AtomicU64);

/// The cluster state of one counter. It is created when other nodes use the
/// counter or limit this node's use.
#[derive(Debug)]
pub(super) struct ClusterState {
    remote: OnceLock<RemoteUsage>,
    /// The part of `remote` that requests in flight have reserved.
    held: AtomicU64,
    /// This node's quota during a partition, or `UNSET` or `NO_QUOTA`.
    quota: AtomicU64,
    mode: AtomicU8,
    /// The maximum overshoot; `u64::MAX` if it is unknown.
    overshoot_bound: AtomicU64,
    trigger: AtomicU64,
    growth: Growth,
    /// What this process may use of a strict limit.
    lease: ArcSwapOption<Lease>,
    /// The number of the unbroken seal on this process's usage of its lease; 0 if there is none.
    seal: AtomicU64,
    /// When an edge site last heard the fleet's usage from its hub, in milliseconds since 1970.
    fleet_usage_at: AtomicU64,
    /// The largest observed overshoot.
    overshoot: AtomicU64,
    /// When the observed overshoot leaves the window, in milliseconds since 1970.
    overshoot_until: AtomicU64,
}

/// The value of `quota` before an allowance is set. The table's default quota then applies.
const UNSET: u64 = u64::MAX;

/// The value of `quota` when the allowance sets no quota.
const NO_QUOTA: u64 = UNSET - 1;

const MODES: [LimitMode; 4] = [
    LimitMode::Single,
    LimitMode::Live,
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
            Self::Share => "share",
            Self::Divided => "divided",
        }
    }
}

impl Default for NodeAllowance {
    fn default() -> Self {
        Self {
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
        let word = if parts < of {
            low(of) << 32 | low(parts)
        } else {
            0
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
            quota: AtomicU64::new(UNSET),
            mode: AtomicU8::new(0),
            overshoot_bound: AtomicU64::new(u64::MAX),
            trigger: AtomicU64::new(u64::MAX),
            growth: Growth::default(),
            lease: ArcSwapOption::empty(),
            seal: AtomicU64::new(0),
            fleet_usage_at: AtomicU64::new(0),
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
        let quota = allowance.quota.map_or(NO_QUOTA, |it| it.min(NO_QUOTA - 1));
        part.quota.store(quota, Ordering::Release);
        part.mode.store(
            mode.and_then(|mode| u8::try_from(mode).ok()).unwrap_or(0),
            Ordering::Release,
        );
        part.overshoot_bound.store(bound, Ordering::Release);
        part.trigger.store(allowance.trigger, Ordering::Release);
    }

    /// Restores the table's default quota. Called when the cluster code stops tracking this counter.
    pub fn unset_quota(&self) {
        if let Some(cluster) = self.cluster.get() {
            cluster.quota.store(UNSET, Ordering::Release);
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

    /// Reports that a request has changed its amount in the window. Must be called after the last write.
    #[inline]
    pub(super) fn changed(&self, from: u64, to: u64) {
        if let Some(tracker_handle) = &self.tracker_handle {
            self.report_change(tracker_handle, from, to);
        }
    }

    #[inline(never)]
    fn report_change(&self, tracker_handle: &TrackerHandle, from: u64, to: u64) {
        if from != to {
            self.cluster_state().growth.change(from, to);
        }
        tracker_handle.changed();
        let is_due =
            |it: &ClusterState| it.growth.unpublished() >= it.trigger.load(Ordering::Acquire);
        if to > from && is_due(self.cluster_state()) {
            tracker_handle.tracker.set_urgent();
        }
    }

    /// Returns the part of a reservation that other nodes currently count; 0 without a cluster.
    #[inline]
    pub(super) fn shared_amount(&self, reservation: &CounterReservation, now: Timestamp) -> u64 {
        if self.tracker_handle.is_none() || self.has_ended(reservation, now) {
            0
        } else {
            self.current_amount(reservation, now)
        }
    }

    fn cluster_state(&self) -> &ClusterState {
        self.cluster.get_or_init(Box::default)
    }
}

#[cfg(test)]
mod tests;
