//! The state of one limit that is kept from one evaluation to the next.

use std::time::Duration;

use policy::{Enforcement, NodeAllowance};

use crate::core::partition::usage::{PartitionOvershoot, UnreachableUsage};
use crate::enforcement::{Peak, Rate};
use crate::origin::NodeKey;

/// A counter is far from its limit while its usage is below the limit divided by this number.
const FAR_PARTS: u64 = 10;

/// The state of a counter whose limit is known.
#[derive(Debug)]
pub(crate) struct LimitState {
    pub(super) limit: u64,
    pub(super) enforcement: Enforcement,
    pub(super) own: Rate,
    pub(super) others: Vec<(NodeKey, Rate)>,
    pub(super) peak: Peak,
    /// The quota and the other settings for admission that were last set on the counter.
    pub(super) allowance: Option<NodeAllowance>,
    pub(super) overrun: ReservationOverrun,
    pub(super) partition_overshoot: PartitionOvershoot,
    pub(super) unreachable_usage: UnreachableUsage,
}

/// Measures usage beyond reservations, as the growth of the total while the limit admits no requests.
#[derive(Debug, Default)]
pub(crate) struct ReservationOverrun {
    full: Option<(Duration, u64)>,
    pub(super) largest: u64,
}

impl LimitState {
    pub(crate) fn new(limit: u64, enforcement: Enforcement) -> Self {
        Self {
            limit,
            enforcement,
            own: Rate::default(),
            others: Vec::new(),
            peak: Peak::default(),
            allowance: None,
            overrun: ReservationOverrun::default(),
            partition_overshoot: PartitionOvershoot::default(),
            unreachable_usage: UnreachableUsage::default(),
        }
    }

    /// Updates the limit's amount and enforcement after a change of the configuration.
    pub(crate) fn set_limit(&mut self, limit: u64, enforcement: Enforcement) {
        self.limit = limit;
        self.enforcement = enforcement;
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the quota and the other settings for admission that were last set on the counter.
    pub(crate) fn allowance(&self) -> Option<NodeAllowance> {
        self.allowance
    }

    pub(crate) fn set_allowance(&mut self, allowance: NodeAllowance) {
        self.allowance = Some(allowance);
    }

    /// Returns the largest amount by which requests have exceeded their reservations.
    pub(crate) fn largest_overrun(&self) -> u64 {
        self.overrun.largest
    }

    /// Records that this node's usage grew.
    pub(crate) fn add_own(&mut self, grown: u64, now: Duration) {
        self.own.add(grown, now);
    }

    /// Records that the usage of another node grew.
    pub(crate) fn add_other(&mut self, node: NodeKey, grown: u64, now: Duration) {
        let found = self.others.binary_search_by_key(&node, |it| it.0);
        let place = found.unwrap_or_else(|place| {
            self.others.insert(place, (node, Rate::default()));
            place
        });
        self.others[place].1.add(grown, now);
    }

    /// Returns the usage per second of `node`, or of this node if `node` is `None`.
    pub(crate) fn rate_of(&self, node: Option<NodeKey>, now: Duration) -> f64 {
        let rate = node.map_or(Some(&self.own), |node| {
            Some(&self.others.iter().find(|it| it.0 == node)?.1)
        });
        rate.map_or(0.0, |rate| rate.at_time(now))
    }

    /// Returns the usage of all nodes per second.
    pub(crate) fn rate(&self, now: Duration) -> f64 {
        self.rates().map(|rate| rate.at_time(now)).sum()
    }

    /// Returns the sum of each node's largest recent burst of usage.
    pub(super) fn burst(&self, now: Duration) -> f64 {
        self.rates().map(|rate| rate.burst(now)).sum()
    }

    fn rates(&self) -> impl Iterator<Item = &Rate> {
        self.others.iter().map(|(_, rate)| rate).chain([&self.own])
    }

    /// Returns true if this state can be freed without loss: the counter is far from its limit, has not grown
    /// recently, and nothing adds to its maximum overshoot. This holds for most counters of end users.
    pub(super) fn is_at_rest(&self, total: u64, now: Duration) -> bool {
        total < self.limit / FAR_PARTS
            && self.rates().all(|rate| rate.has_rested(now))
            && self.overrun.largest == 0
            && self.partition_overshoot.is_zero()
            && self.unreachable_usage.sum() == 0
    }

    /// Updates what unreachable nodes have used.
    pub(crate) fn update_unreachable_usage(&mut self, partition_changes: u64, sum: u64) {
        if self.unreachable_usage.update(partition_changes, sum) {
            // The set of unreachable nodes has changed, and with it the total at which the limit is full. So
            // restart the measurement of usage beyond reservations.
            self.overrun.full = None;
        }
    }
}

impl ReservationOverrun {
    /// Records the total. Once it has been at `ceiling` for longer than `staleness`, no node admits requests,
    /// so further growth is usage beyond reservations.
    pub(crate) fn note(&mut self, total: u64, ceiling: u64, staleness: Duration, now: Duration) {
        if total < ceiling {
            self.full = None;
            return;
        }
        match self.full {
            None => self.full = Some((now, total)),
            Some((since, _)) if now.saturating_sub(since) <= staleness => {
                self.full = Some((since, total));
            }
            Some((_, then)) => self.largest = self.largest.max(total.saturating_sub(then)),
        }
    }
}
