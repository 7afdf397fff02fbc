//! Tells whether an edge site must ask its hub before it admits a request on a counter.
//!
//! The nodes of a cluster replicate every counter, but a site hears only of some, and late. So a connected
//! site admits on a budget only if it has heard the fleet's usage of it in the last seconds. Under steady
//! traffic, the responses to its usage reports keep that knowledge current, and no request waits.

use std::sync::atomic::Ordering;

use crate::counter::{Bound, Counter};
use crate::scope::Unit;
use crate::time::Timestamp;

/// How long the usage that the hub has sent counts as current.
const CURRENT_FOR_MS: u64 = 3_000;

impl Counter {
    /// Records that the counter has the usage that the hub knew at `now`.
    pub fn record_fleet_usage(&self, now: Timestamp) {
        let heard_at = &self.cluster_state().fleet_usage_at;
        heard_at.store(now.0, Ordering::Release);
    }

    /// Returns true if the hub has sent this counter's usage in the last seconds.
    #[must_use]
    pub fn has_fleet_usage(&self, now: Timestamp) -> bool {
        // The clock of a site can step back.
        self.cluster.get().is_some_and(|cluster| {
            let heard_at = cluster.fleet_usage_at.load(Ordering::Acquire);
            heard_at.abs_diff(now.0) < CURRENT_FOR_MS
        })
    }

    /// Returns true if a request must wait for the hub's usage. A lease already accounts for that usage, and
    /// a rate limit with a short window is not worth a round trip.
    #[inline]
    pub(crate) fn needs_fleet_usage(&self, bound: Bound, now: Timestamp) -> bool {
        let handle = self.tracker_handle.as_ref();
        handle.is_some_and(|handle| handle.tracker.asks_hub())
            && (self.id.unit == Unit::Usd || self.id.lasts_an_hour())
            && !self.is_leased(bound)
            && !self.has_fleet_usage(now)
    }
}
