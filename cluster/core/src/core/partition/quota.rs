//! The part of a limit that this node may use during a partition.

use std::time::Duration;

/// This node's quota of a limit while others are unreachable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    /// Maximum of this node's own usage.
    pub(super) own: u64,
    /// This node's part of what was left, and the parts of the unreachable nodes.
    pub(super) part: u64,
    pub(super) theirs: u64,
    /// What was left for all nodes.
    pub(super) rest: u64,
    pub(super) unreachable: u64,
    /// True if the others may have declared this node dead.
    pub(super) isolated: bool,
}

/// This node's fraction of what is left: `parts` of `of`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QuotaFraction {
    pub(super) parts: u64,
    pub(super) of: u64,
    /// The part of all unreachable nodes, in the same parts.
    pub(super) theirs: u64,
}

impl QuotaFraction {
    pub(crate) const WHOLE: Self = Self {
        parts: 1,
        of: 1,
        theirs: 0,
    };
}

impl Quota {
    /// Returns the maximum of this node's own usage.
    pub(crate) fn own(self) -> u64 {
        self.own
    }

    /// Returns by how much the limit may be exceeded, and by how much more if the others are
    /// declared dead but continue to serve.
    ///
    /// Until the partition is detected, each node uses the limit as before, at most all that was
    /// left. The others may also have reassigned this node's quota.
    pub(crate) fn overshoot(self, rate: f64, detection_delay: Duration) -> (u64, u64) {
        let unnoticed = (rate * detection_delay.as_secs_f64()).ceil() as u64;
        let unnoticed = unnoticed.min(self.rest.saturating_mul(self.unreachable));
        let given_away = if self.isolated { self.part } else { 0 };
        (unnoticed.saturating_add(given_away), self.theirs)
    }
}
