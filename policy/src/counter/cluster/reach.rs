//! Admission in a cluster: how high a counter may go on this node, and its usage
//! including other nodes.

use std::sync::atomic::Ordering;

use super::{ClusterState, LimitMode, NO_QUOTA, UNSET};
use crate::counter::remote::RemoteUsage;
use crate::counter::{Bound, Count, Counter, Level};
use crate::limit::Enforcement;
use crate::node_refusal::NodeRefusal;
use crate::time::Timestamp;

impl Counter {
    /// Returns true if no other node uses the counter or receives its changes. A
    /// single node then skips all other code in this module.
    #[inline]
    fn is_alone(&self) -> bool {
        self.tracker_handle.is_none() && self.cluster.get().is_none()
    }

    /// Other nodes' usage at `now`.
    pub(in crate::counter) fn remote_total(&self, now: Timestamp) -> u64 {
        let remote = self.cluster.get().and_then(|cluster| cluster.remote.get());
        remote.map_or(0, |remote| remote.total(self.period(now), now))
    }

    /// Adds other nodes' usage to `level`.
    pub(in crate::counter) fn with_remote(&self, mut level: Level, now: Timestamp) -> Level {
        let Some(cluster) = self.cluster.get() else {
            return level;
        };
        cluster.sweep();
        let remote = self.remote_total(now);
        self.note_total(cluster, level.own.saturating_add(remote), now);
        // Requests in flight are always reported as used.
        let held = match &self.count {
            Count::Gauge(_) => 0,
            _ => cluster.held.load(Ordering::Acquire).min(remote),
        };
        level.used = level.used.saturating_add(remote - held);
        level.reserved = level.reserved.saturating_add(held);
        let resets_at = match cluster.remote.get() {
            Some(RemoteUsage::Sliding(others)) => others.resets_at(now),
            _ => now,
        };
        level.resets_at = level.resets_at.max(resets_at);
        level
    }

    /// The highest value that this node's own usage may reach.
    #[inline]
    pub(crate) fn own_ceiling(&self, bound: Bound, now: Timestamp) -> u64 {
        if self.is_alone() {
            return self.shared_ceiling(bound);
        }
        self.own_ceiling_among_nodes(bound, now)
    }

    #[inline(never)]
    fn own_ceiling_among_nodes(&self, bound: Bound, now: Timestamp) -> u64 {
        let together = self.shared_ceiling(bound);
        let left = together.saturating_sub(self.remote_total(now));
        self.quota(bound).map_or(left, |quota| left.min(quota))
    }

    /// Returns how high a reservation may raise this node's usage now. Unlike `own_ceiling`, it counts only
    /// the lease that this node already holds.
    #[inline]
    pub(in crate::counter) fn reservable(&self, bound: Bound, now: Timestamp) -> u64 {
        if self.is_leased(bound) {
            self.lease_ceiling(bound.amount, now)
                .min(self.attainable(bound, now))
        } else {
            self.own_ceiling(bound, now)
        }
    }

    /// Removes expired usage of other nodes after a refusal at the ceiling `own`. Returns the new ceiling if
    /// it is higher, so that expired usage never causes a refusal.
    #[inline(never)]
    pub(in crate::counter) fn swept_ceiling(
        &self,
        bound: Bound,
        own: u64,
        now: Timestamp,
    ) -> Option<u64> {
        self.cluster.get()?.sweep();
        let swept = self.reservable(bound, now);
        (swept > own).then_some(swept)
    }

    /// The highest value that the usage of all nodes may reach.
    pub(in crate::counter) fn shared_ceiling(&self, bound: Bound) -> u64 {
        bound.amount.min(self.countable())
    }

    /// This node's quota of a limit while other nodes are unreachable.
    pub(super) fn quota(&self, bound: Bound) -> Option<u64> {
        if bound.enforcement == Enforcement::Strict {
            return None;
        }
        let limit = self.shared_ceiling(bound);
        let cluster = self.cluster.get();
        match cluster.map_or(UNSET, |cluster| cluster.quota.load(Ordering::Acquire)) {
            NO_QUOTA => None,
            // The counter was idle when the partition began, so the default quota applies.
            UNSET => self.tracker_handle.as_ref()?.tracker.quota_part.of(limit),
            quota => Some(quota.min(limit)),
        }
    }

    /// Why this node refuses although the limit as a whole has room; `None` if the
    /// limit itself is the reason.
    pub(crate) fn node_refusal(&self, bound: Bound) -> Option<NodeRefusal> {
        self.quota(bound)?;
        let handle = self.tracker_handle.as_ref();
        let since = handle.and_then(|handle| handle.tracker.unreachable_since());
        Some(NodeRefusal::Quota { since })
    }

    /// Returns the limit's amount, or this node's quota during a partition if that is lower.
    #[inline]
    pub(crate) fn ceiling(&self, bound: Bound) -> u64 {
        if self.is_alone() {
            return self.shared_ceiling(bound);
        }
        self.ceiling_among_nodes(bound)
    }

    #[inline(never)]
    fn ceiling_among_nodes(&self, bound: Bound) -> u64 {
        let together = self.shared_ceiling(bound);
        self.quota(bound)
            .map_or(together, |quota| quota.min(together))
    }

    /// How the nodes share a limit, and the maximum overshoot.
    pub(crate) fn mode(&self, bound: Bound) -> (LimitMode, Option<u64>) {
        let cluster = self.cluster.get();
        let overshoot_bound = cluster.and_then(|cluster| cluster.overshoot_bound());
        if self.is_leased(bound) {
            return (LimitMode::Divided, overshoot_bound);
        }
        (
            cluster.map_or(LimitMode::Single, |cluster| cluster.mode()),
            overshoot_bound,
        )
    }

    /// Records by how much `total` exceeds the limit.
    pub(super) fn note_total(&self, cluster: &ClusterState, total: u64, now: Timestamp) {
        let Some(bound) = self.last_bound.bound() else {
            return;
        };
        let over = if total > bound.amount {
            // Amounts in future epochs are not overshoot: on the node that used
            // them, older amounts have already left the window.
            let remote = cluster.remote.get();
            let ahead = remote.map_or(0, |remote| remote.ahead(self.period(now)));
            total.saturating_sub(ahead).saturating_sub(bound.amount)
        } else {
            0
        };
        let since_left = now.0 >= cluster.overshoot_until.load(Ordering::Acquire);
        if total == 0 || since_left {
            cluster.overshoot.store(over, Ordering::Release);
        } else {
            cluster.overshoot.fetch_max(over, Ordering::AcqRel);
        }
        if over > 0 {
            let until = self.id.expires_at(self.id.epoch(now));
            let until = until.unwrap_or(Timestamp::NEVER);
            cluster.overshoot_until.store(until.0, Ordering::Release);
        }
    }
}
