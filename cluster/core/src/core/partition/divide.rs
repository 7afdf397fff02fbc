//! Limits while nodes are unreachable: each side may use all that was left or, with
//! [`PartitionPolicy::Share`], each node has a quota.
//!
//! A quota is a node's part of what was left when the others became unreachable, one part per known
//! node. Neither the store nor other nodes can reduce it. The quotas of nodes that are declared
//! dead go to the nodes that did so; the overshoot bounds include what the dead nodes may still
//! use.

use std::collections::BTreeSet;

use policy::{Counter, Timestamp};

use crate::cell::Slot;
use crate::config::PartitionPolicy;
use crate::core::partition::has_no_contact;
use crate::core::partition::quota::{Quota, QuotaFraction};
use crate::core::partition::usage::BaselineUsage;
use crate::core::{Core, CounterSync, LocalNode, Now, PartitionState};
use crate::enforcement;
use crate::origin::NodeKey;

impl Core {
    /// Sets the default quota of limits that are not evaluated yet.
    pub(in crate::core) fn set_common_quota(&mut self, now: Now) {
        let part = if self.partition.has_quotas(&self.local) {
            self.partition.quota_part(&self.local)
        } else {
            QuotaFraction::WHOLE
        };
        if self.limit_evaluator.set_quota_part(part) {
            self.counter_sync.table().set_quota(part.parts, part.of);
        }
        let is_cut_off = self.ready.has_no_counts() || !self.partition.unreachable.is_empty();
        let is_cut_off = is_cut_off || self.partition.has_quotas(&self.local);
        if self.limit_evaluator.set_cut_off(is_cut_off, now.wall) {
            let since = is_cut_off.then_some(now.wall);
            self.counter_sync.table().set_unreachable_since(since);
        }
    }

    /// Returns how many other sides may each use the whole limit. Every unreachable node may be a
    /// side of its own. If nothing is known of any node, all configured ones may be.
    fn free_sides(&self, now: Now) -> u64 {
        let unreachable = self.partition.unreachable.len() as u64;
        match self.local.config.partition {
            // The others have served while this process was paused.
            _ if unreachable == 0 && self.store_sync.is_resuming(now.mono) => {
                self.local.live_peers().count() as u64
            }
            PartitionPolicy::Share => 0,
            PartitionPolicy::Available
                if unreachable == 0
                    && has_no_contact(now.mono, &self.ready, &self.heartbeats, &self.local) =>
            {
                self.local.config.configured_nodes.saturating_sub(1)
            }
            PartitionPolicy::Available => unreachable,
        }
    }

    /// Returns what the other sides may use while each has the whole limit.
    pub(in crate::core) fn usage_on_other_sides(
        &self,
        slot: Slot,
        counter: &Counter,
        now: Now,
    ) -> Option<u64> {
        let sides = self.free_sides(now);
        if sides == 0 {
            return None;
        }
        let used = match counter.id().expires_at(0) {
            Some(_) => used_before(slot, counter, now, &self.counter_sync).all,
            // Requests in flight have no window: only what unreachable nodes have reserved counts.
            None => self
                .partition
                .unreachable_reservations(slot, &self.counter_sync),
        };
        let rest = limit(slot, &self.counter_sync)?.saturating_sub(used);
        Some(rest.saturating_mul(sides))
    }
}

impl PartitionState {
    /// Returns true if nodes are unreachable and limits are shared.
    pub(super) fn has_quotas(&self, local: &LocalNode) -> bool {
        let lacks_nodes = !self.unreachable.is_empty() || self.at_start.is_some();
        local.config.partition == PartitionPolicy::Share && (lacks_nodes || self.isolated)
    }

    /// Returns among how many nodes quotas are divided.
    pub(super) fn quota_nodes(&self, local: &LocalNode) -> u64 {
        let (partition, expected) = (self, self.expected_nodes(local));
        let (_, known) = partition.visible_and_total(&partition.unreachable, expected);
        if partition.unreachable.is_empty() || partition.at_start.is_some() {
            known.max(expected)
        } else {
            known
        }
    }

    fn expected_nodes(&self, local: &LocalNode) -> u64 {
        let at_start = self.at_start.map_or(1, |quotas| quotas.nodes);
        local.config.configured_nodes.max(at_start)
    }

    /// Returns this node's part: one per known node. The live nodes of a side share the parts of
    /// its dead nodes.
    fn quota_part(&self, local: &LocalNode) -> QuotaFraction {
        let (partition, nodes) = (self, self.quota_nodes(local));
        if partition.unreachable.is_empty() {
            // This process has never heard the missing nodes.
            return QuotaFraction {
                parts: 1,
                of: nodes,
                theirs: nodes.saturating_sub(1),
            };
        }
        let (side, _) = partition.visible_and_total(&partition.unreachable, nodes);
        let live = local.live_peers().map(|member| member.identity.node);
        let alive = live
            .filter(|node| {
                partition.full_membership.contains(node) && !partition.unreachable.contains(node)
            })
            .count() as u64;
        let alive = (alive + 1).min(side);
        QuotaFraction {
            parts: side,
            of: nodes * alive,
            theirs: nodes.saturating_sub(side) * alive,
        }
    }

    /// Returns this node's quota of a limit; `None` if there are no quotas.
    pub(in crate::core) fn quota_of(
        &self,
        slot: Slot,
        counter: &Counter,
        now: Now,
        counter_sync: &CounterSync,
        local: &LocalNode,
    ) -> Option<Quota> {
        if !self.has_quotas(local) {
            return None;
        }
        let limit = limit(slot, counter_sync)?;
        let used = used_before(slot, counter, now, counter_sync);
        let earlier = self.earlier_quota_usage(slot, now.wall, counter_sync);
        let rest = limit.saturating_sub(used.all.saturating_sub(earlier));
        let share = self.quota_part(local);
        let mut part = enforcement::equal_share(rest, share.parts, share.of);
        if self.has_spare_unit(counter, rest, share, local) {
            part += 1;
        }
        Some(Quota {
            own: limit.min(used.own.saturating_add(part.saturating_sub(earlier))),
            part,
            theirs: enforcement::equal_share(rest, share.theirs, share.of),
            rest,
            unreachable: (self.unreachable.len() as u64).max(1),
            isolated: self.isolated,
        })
    }

    /// Returns true if this node gets one of the units that do not divide evenly. All nodes apply
    /// the same rule, so a limit with fewer units than nodes stays usable.
    fn has_spare_unit(
        &self,
        counter: &Counter,
        rest: u64,
        share: QuotaFraction,
        local: &LocalNode,
    ) -> bool {
        let nodes = self.full_membership.len() as u64;
        let is_agreed = self.unreachable.is_subset(&self.full_membership);
        if !is_agreed || share.of != nodes * share.parts || self.unreachable.is_empty() {
            return false;
        }
        let weight = |node: NodeKey| enforcement::rendezvous::weight(counter.text(), node);
        let mine = weight(local.config.me.node);
        let before = self
            .full_membership
            .iter()
            .filter(|node| weight(**node) > mine);
        (before.count() as u64) < rest % nodes
    }

    /// Returns what recently dead nodes may use. A node that is cut off looks like one that has
    /// crashed, and starts each new window without the usage of this side.
    pub(in crate::core) fn usage_of_dead_nodes(
        &self,
        slot: Slot,
        counter: &Counter,
        now: Now,
        counter_sync: &CounterSync,
        local: &LocalNode,
    ) -> Option<u64> {
        let dead = Some(self.recently_dead).filter(|dead| *dead > 0)?;
        let id = counter.id();
        let dead_for = u64::try_from(self.dead_for.as_millis()).unwrap_or(u64::MAX);
        let epoch = id.epoch(Timestamp(now.wall.0.saturating_sub(dead_for)));
        let known = if epoch == id.epoch(now.wall) && id.expires_at(epoch).is_some() {
            used_before(slot, counter, now, counter_sync).all
        } else {
            0
        };
        let together = limit(slot, counter_sync)?
            .saturating_sub(known)
            .saturating_mul(dead);
        Some(match local.config.partition {
            PartitionPolicy::Available => together,
            PartitionPolicy::Share => {
                together.div_ceil(1 + local.live_peers().count() as u64 + dead)
            }
        })
    }

    pub(in crate::core) fn unreachable_reservations(
        &self,
        slot: Slot,
        counter_sync: &CounterSync,
    ) -> u64 {
        let (unreachable, counter_sync) = (&self.unreachable, counter_sync);
        let origins = counter_sync.cells().origins();
        origins
            .filter(|(origin, _)| unreachable.contains(&origin.node))
            .filter(|(origin, _)| counter_sync.holds_count(*origin))
            .flat_map(|(_, cells)| cells.of(slot).filter(|(epoch, _)| *epoch == 0))
            .fold(0, |sum, (_, state)| sum.saturating_add(state.held))
    }

    /// Updates the baseline of a counter while all members are reachable. A process that starts with
    /// quotas has what it knew then instead.
    pub(in crate::core) fn update_baseline(
        &self,
        slot: Slot,
        now: Now,
        counter_sync: &mut CounterSync,
        local: &LocalNode,
    ) {
        if let Some(quotas) = self.at_start {
            counter_sync.set_first_baseline(slot, quotas.since, now.mono);
        } else if self.unreachable.is_empty() && !self.has_quotas(local) {
            counter_sync.update_baseline(slot, self.heard, now.mono);
        }
    }

    /// Updates what unreachable nodes have used of a counter.
    pub(in crate::core) fn update_unreachable_usage(
        &self,
        slot: Slot,
        counter: &Counter,
        now: Now,
        counter_sync: &mut CounterSync,
    ) {
        let unreachable: &BTreeSet<NodeKey> = &self.unreachable;
        let id = counter.id();
        let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > now.wall);
        let theirs = if unreachable.is_empty() {
            0
        } else {
            counter_sync.of_nodes(unreachable, slot, counts)
        };
        if let Some(limited) = counter_sync.limit_mut(slot) {
            limited.update_unreachable_usage(self.changes, theirs);
        }
    }
}

fn limit(slot: Slot, counter_sync: &CounterSync) -> Option<u64> {
    counter_sync.counter(slot)?.limit()
}

/// Returns what was used and reserved when nodes became unreachable, as far as it still counts.
fn used_before(
    slot: Slot,
    counter: &Counter,
    now: Now,
    counter_sync: &CounterSync,
) -> BaselineUsage {
    let id = counter.id();
    let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > now.wall);
    let tracked = counter_sync.counter(slot);
    tracked.map_or(BaselineUsage::default(), |tracked| {
        tracked.baseline().live(counts)
    })
}
