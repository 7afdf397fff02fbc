//! What is known of one limit, from one evaluation to the next.

use std::time::Duration;

use policy::{Enforcement, NodeAllowance};

use crate::core::partition::usage::{PartitionOvershoot, UnreachableUsage};
use crate::enforcement::{Peak, Rate};
use crate::origin::NodeKey;

/// A counter is far from its limit while it has used less than one part in this many.
const FAR_PARTS: u64 = 10;

/// The state of a counter whose limit is known.
#[derive(Debug)]
pub(crate) struct LimitState {
    pub(super) limit: u64,
    pub(super) enforcement: Enforcement,
    pub(super) own: Rate,
    pub(super) others: Vec<(NodeKey, Rate)>,
    pub(super) peak: Peak,
    /// The allowance that the counter has now.
    pub(super) fleet: Option<NodeAllowance>,
    pub(super) overrun: ReservationOverrun,
    pub(super) partition_overshoot: PartitionOvershoot,
    pub(super) unreachable_usage: UnreachableUsage,
}

/// What requests used beyond their reservations: the growth of the total while no request could be
/// admitted.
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
            fleet: None,
            overrun: ReservationOverrun::default(),
            partition_overshoot: PartitionOvershoot::default(),
            unreachable_usage: UnreachableUsage::default(),
        }
    }

    /// Sets what the configuration says now.
    pub(crate) fn set_limit(&mut self, limit: u64, enforcement: Enforcement) {
        self.limit = limit;
        self.enforcement = enforcement;
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns the allowance that the counter has now.
    pub(crate) fn allowance(&self) -> Option<NodeAllowance> {
        self.fleet
    }

    pub(crate) fn set_allowance(&mut self, allowance: NodeAllowance) {
        self.fleet = Some(allowance);
    }

    /// Returns by how much requests exceeded their reservations at most.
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

    /// Returns the usage per second of another node, or of this one.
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

    /// Returns the sum of the most that each node has recently reported in one message.
    pub(super) fn burst(&self, now: Duration) -> f64 {
        self.rates().map(|rate| rate.burst(now)).sum()
    }

    fn rates(&self) -> impl Iterator<Item = &Rate> {
        self.others.iter().map(|(_, rate)| rate).chain([&self.own])
    }

    /// Returns true if a new state would serve as well: the counter is far from its limit, has not grown
    /// lately, and nothing adds to its maximum overshoot. Most counters of end users are like that.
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
            // The total was compared with another ceiling.
            self.overrun.full = None;
        }
    }
}

impl ReservationOverrun {
    /// Records the total. Growth counts once the total has been at `ceiling` for longer than
    /// `staleness`, so that no admission on any node can cause it.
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
