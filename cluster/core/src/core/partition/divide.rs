//! Divides limits during a network partition.
//!
//! By default, each side may use all that was left. With [`PartitionPolicy::Share`], each node gets a quota:
//! an equal part of what was left when the partition began. Neither the store nor other nodes can reduce it,
//! and all quotas together stay within the limit. When a side declares nodes dead, it takes over their
//! quotas, and the maximum overshoot includes what the dead nodes may still use.
//!
//! For example, three nodes have used $40 of $100 when one of them is cut off. With quotas, each node may
//! spend $20 more. By default, each of the two sides may spend $60, so the total can reach $160.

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
    /// Sets the fraction of a limit that this node may use until the limit is evaluated and gets its own
    /// quota. Also tells the counters since when this node is cut off from other nodes.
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

    /// Returns how many other sides of a partition may each use the whole limit. Every unreachable node may
    /// be a side of its own. Without contact to any node, every other configured node may be.
    fn free_sides(&self, now: Now) -> u64 {
        let unreachable = self.partition.unreachable.len() as u64;
        match self.local.config.partition {
            // This process was paused, and every peer may have served requests in the meantime.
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

    /// Returns the most that the other sides of a partition may use together, if each has the whole limit.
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
    /// Returns true if partition quotas apply: nodes are missing, and the policy is `Share`.
    pub(super) fn has_quotas(&self, local: &LocalNode) -> bool {
        let lacks_nodes = !self.unreachable.is_empty() || self.at_start.is_some();
        local.config.partition == PartitionPolicy::Share && (lacks_nodes || self.isolated)
    }

    /// Returns among how many nodes quotas are divided.
    pub(super) fn quota_nodes(&self, local: &LocalNode) -> u64 {
        let expected = self.expected_nodes(local);
        let (_, known) = self.visible_and_total(&self.unreachable, expected);
        if self.unreachable.is_empty() || self.at_start.is_some() {
            known.max(expected)
        } else {
            known
        }
    }

    fn expected_nodes(&self, local: &LocalNode) -> u64 {
        let at_start = self.at_start.map_or(1, |quotas| quotas.nodes);
        local.config.configured_nodes.max(at_start)
    }

    /// Returns the fraction of each limit that this node may use during a partition. Each known node has one
    /// equal part. The live nodes on one side of the partition share the parts of that side's dead nodes.
    fn quota_part(&self, local: &LocalNode) -> QuotaFraction {
        let nodes = self.quota_nodes(local);
        if self.unreachable.is_empty() {
            // This process started without reaching the missing nodes, so it takes only its own part.
            return QuotaFraction {
                parts: 1,
                of: nodes,
                theirs: nodes.saturating_sub(1),
            };
        }
        let (side, _) = self.visible_and_total(&self.unreachable, nodes);
        let live = local.live_peers().map(|member| member.identity.node);
        let alive = live
            .filter(|node| self.full_membership.contains(node) && !self.unreachable.contains(node))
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

    /// Returns true if this node gets one unit of the remainder when `rest` is divided among the nodes. All
    /// nodes apply the same rule, so a limit with fewer units than nodes stays usable.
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

    /// Returns the most that nodes recently declared dead may still use. A partitioned node looks like a
    /// crashed one, and starts each new window without this side's usage.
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
        let origins = counter_sync.cells().origins();
        origins
            .filter(|(origin, _)| self.unreachable.contains(&origin.node))
            .filter(|(origin, _)| counter_sync.holds_count(*origin))
            .flat_map(|(_, cells)| cells.of(slot).filter(|(epoch, _)| *epoch == 0))
            .fold(0, |sum, (_, state)| sum.saturating_add(state.held))
    }

    /// Updates a counter's baseline, the usage from which partition quotas are computed, while all members
    /// are reachable. A process that started during a partition uses the usage that it knew at its start.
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

/// Returns the usage and reservations from the start of the partition that are still in the window.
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
