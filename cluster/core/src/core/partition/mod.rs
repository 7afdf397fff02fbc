//! Detects partitions: members that are unreachable but may still serve, and processes that are no
//! members although their heartbeat in the store is fresh.
//!
//! A member that announced its shutdown, has left or was replaced is not missing. A member with a
//! stale heartbeat has crashed, or reaches neither the other nodes nor the store; the two cases
//! look the same. A side with at least half of all nodes declares it dead and takes its quotas. A
//! side with at most half of the nodes that cannot renew its heartbeats keeps its quotas and
//! reports that the others may use them too ([`PartitionState::isolated`]).
//!
//! After `forget_after` without any sign of life, every side declares a member dead. It stays dead
//! until it is heard or its heartbeat is fresh again. Otherwise it would come back when this side
//! loses another node and thereby its half.

mod divide;
pub(super) mod quota;
mod restart;
pub(super) mod state;
pub(super) mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::PartitionPolicy;
use crate::core::partition::state::UnreachableNodes;
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Now};
use crate::membership::Member;
use crate::origin::{NodeKey, Origin};

/// How long a known member may be without a link before it is missing.
const UNLINKED: Duration = Duration::from_secs(1);

/// How long a new member may be without its first link.
const FIRST_LINK: Duration = Duration::from_secs(3);

/// How long a member with a link may be silent; pings come more often.
const SILENT: Duration = Duration::from_secs(3);

/// After this many sync intervals of silence a member counts as unreachable. Every link carries
/// data in at least every second interval.
const QUIET_INTERVALS: u32 = 5;

/// Lower bound of that time, and the time for a member without a link.
const QUIET: Duration = Duration::from_millis(500);

// === impl Core ===

impl Core {
    /// Updates the reachability of all members.
    pub(super) fn update_partition(&mut self, now: Now) {
        let live: BTreeSet<Origin> = self.live_peers().map(Member::origin).collect();
        self.heartbeats.mark_alive(&live);
        self.update_non_members(now);
        let mut unreachable_nodes = self.find_unreachable(now);
        let configured = self.config.configured_nodes;
        let unreachable = unreachable_nodes.nodes();
        let heard = live
            .iter()
            .filter(|origin| !unreachable.contains(&origin.node));
        let heard = heard.count() as u64 + 1;
        let may_take = self.partition.has_half(&unreachable, heard, configured);
        let lost = std::mem::take(&mut unreachable_nodes.lost);
        let (declared_dead, lost) = lost.into_iter().partition(|(origin, _, silent)| {
            self.is_declared_dead(*origin, *silent, may_take, now)
        });
        unreachable_nodes.lost = lost;
        self.record_declared_dead(&declared_dead);
        let mut gone = std::mem::take(&mut unreachable_nodes.gone);
        gone.extend(&self.partition.declared_dead);
        let is_defunct = |origin: &Origin| self.is_defunct(*origin);
        let origins = self
            .counter_sync
            .cells()
            .origins()
            .map(|(origin, _)| origin);
        gone.extend(origins.filter(is_defunct));
        self.counter_sync.set_gone(gone, now.wall);
        let live = live.into_iter().map(|origin| origin.node);
        let live = live.chain([self.config.me.node]).collect();
        self.update_unreachable(&unreachable_nodes, live, now);
        let mut missing = unreachable_nodes.unlinked;
        let lost = unreachable_nodes.lost.into_iter();
        missing.extend(lost.map(|(origin, name, _)| (origin.node, name)));
        self.note_missing(missing);
    }

    /// Returns the nodes that this node does not hear.
    fn find_unreachable(&self, now: Now) -> UnreachableNodes {
        let mut unreachable_nodes = UnreachableNodes {
            heard: now.mono,
            ..UnreachableNodes::default()
        };
        for member in self.membership.members() {
            let (node, name) = (member.identity.node, &member.identity.name);
            if self.is_gone(member) {
                unreachable_nodes.gone.insert(member.origin());
            } else if !member.is_live() {
                let silent = now.mono.saturating_sub(member.since);
                unreachable_nodes
                    .lost
                    .push((member.origin(), name.clone(), silent));
            } else if self.is_unlinked(member, now.mono) {
                unreachable_nodes.unlinked.insert(node, name.clone());
            } else if self.is_quiet(member, now.mono) {
                unreachable_nodes.quiet.insert(node);
            }
            if member.is_live()
                && let Some(at) = self.peers.get(&node).and_then(Peer::heard)
            {
                unreachable_nodes.heard = unreachable_nodes.heard.min(at);
            }
        }
        for (node, non_member) in self.non_members() {
            // A new process of an unreachable node is unreachable at once.
            if non_member.is_missing(now.mono) || self.partition.unreachable.contains(&node) {
                let (origin, silent) = (non_member.origin(node), non_member.silent_for(now.mono));
                unreachable_nodes
                    .lost
                    .push((origin, non_member.name().to_owned(), silent));
                if !self.partition.unreachable.contains(&node) {
                    let unnoticed = non_member.unnoticed_for(now.mono);
                    unreachable_nodes.unnoticed = unreachable_nodes.unnoticed.max(unnoticed);
                }
            }
        }
        unreachable_nodes
    }

    /// Returns true if a process that has been silent for this long counts as dead, although it did
    /// not announce its shutdown.
    fn is_declared_dead(&self, origin: Origin, silent: Duration, may_take: bool, now: Now) -> bool {
        let beats = &self.heartbeats;
        beats.is_stale(origin) && (may_take || self.partition.declared_dead.contains(&origin))
            || silent >= self.config.forget_after && !beats.is_fresh(origin, now.mono)
    }

    /// Records the dead processes. What they may have used meanwhile is added to the overshoot
    /// bounds.
    fn record_declared_dead(&mut self, declared_dead: &[(Origin, String, Duration)]) {
        let unreachable = &self.partition.unreachable;
        if declared_dead
            .iter()
            .any(|(origin, ..)| unreachable.contains(&origin.node))
        {
            self.partition.deaths += 1;
            self.evaluate_all_limits = true;
        }
        self.partition.declared_dead = declared_dead.iter().map(|(origin, ..)| *origin).collect();
        let silences = declared_dead.iter().map(|(.., silent)| *silent);
        let recent = silences.filter(|silent| *silent < self.config.forget_after);
        self.partition.recently_dead = recent.clone().count() as u64;
        self.partition.dead_for = recent.max().unwrap_or_default();
    }

    fn note_missing(&mut self, missing: BTreeMap<NodeKey, String>) {
        let partition = &mut self.partition;
        if partition.missing.keys().ne(missing.keys()) {
            if missing.is_empty() {
                tracing::info!("all members are reachable");
            } else {
                let names: Vec<&str> = missing.values().map(String::as_str).collect();
                let limits = match self.config.partition {
                    PartitionPolicy::Share => "each node has a quota of what was left",
                    PartitionPolicy::Available => "each side may use what was left",
                };
                tracing::warn!(missing = names.join(", "), limits, "members unreachable");
            }
        }
        partition.missing = missing;
    }

    fn update_unreachable(
        &mut self,
        unreachable_nodes: &UnreachableNodes,
        live: BTreeSet<NodeKey>,
        now: Now,
    ) {
        let unreachable = unreachable_nodes.nodes();
        let isolated = self.is_isolated(&unreachable, now.mono);
        // Of newly unreachable nodes only; the others were noticed before.
        let new = unreachable.difference(&self.partition.unreachable);
        let heard = new.map(|node| match self.partition.unreachable.is_empty() {
            true => self.partition.heard,
            false => {
                let heard = self.peers.get(node).and_then(Peer::heard);
                heard.unwrap_or(self.partition.heard)
            }
        });
        let silence = heard.map(|at| now.mono.saturating_sub(at)).max();
        let silence = silence.unwrap_or_default();
        let partition = &mut self.partition;
        if partition.unreachable != unreachable {
            partition.changes += 1;
            partition.detection_delay = partition
                .detection_delay
                .max(silence)
                .max(unreachable_nodes.unnoticed);
            self.evaluate_all_limits = true;
        }
        if partition.isolated != isolated {
            self.evaluate_all_limits = true;
            if isolated {
                tracing::warn!(
                    "most other nodes and the store are unreachable: the others may have \
                     reassigned this node's quotas"
                );
            }
        }
        partition.isolated = isolated;
        partition.unreachable = unreachable;
        if partition.unreachable.is_empty() {
            partition.full_membership = live;
            partition.heard = unreachable_nodes.heard;
            partition.detection_delay = Duration::ZERO;
        }
    }

    /// Returns true if the others may have declared this node dead. Always false with
    /// [`PartitionPolicy::Available`], which has no quotas.
    fn is_isolated(&self, unreachable: &BTreeSet<NodeKey>, now: Duration) -> bool {
        if self.config.partition == PartitionPolicy::Available {
            return false;
        }
        if unreachable.is_empty() {
            return self.knows_of_nobody(now);
        }
        let (visible, members) = self
            .partition
            .visible_and_total(unreachable, self.config.configured_nodes);
        visible * 2 <= members && self.heartbeats.is_late(now)
    }

    /// Returns true if other nodes are expected, but neither they nor the store have responded
    /// since this node started.
    pub(super) fn knows_of_nobody(&self, now: Duration) -> bool {
        self.config.seeds_expected
            && self.ready.is_caught_up()
            && !self.heartbeats.were_read()
            && !self.ready.has_merged()
            && self.live_peers().next().is_none()
            && self.ready.runs_for(now) < self.config.forget_after
    }

    /// Returns true if a process can no longer be a member: a later one of its node has replaced
    /// it, or no member list has it and its heartbeat is stale.
    fn is_defunct(&self, origin: Origin) -> bool {
        let me = self.config.me;
        let listed = self.membership.by_node(origin.node);
        let known = match origin.node == me.node {
            true => Some(me.boot),
            false => listed.map(|member| member.identity.boot),
        };
        self.heartbeats.is_replaced(origin)
            || match known {
                Some(boot) => boot > origin.boot,
                None => self.heartbeats.was_old(origin),
            }
    }

    /// Returns true if an unreachable member is certainly no longer part of the cluster.
    pub(super) fn is_gone(&self, member: &Member) -> bool {
        use crate::reachability::MemberState::{Down, Left};
        let identity = &member.identity;
        match member.state {
            Left => true,
            Down => {
                member.announced_drain
                    || self.heartbeats.is_replaced(member.origin())
                    || self.is_named_later(&identity.name, identity.boot)
            }
            _ => false,
        }
    }

    /// Returns true if a later live process has this name.
    pub(super) fn is_named_later(&self, name: &str, boot: u64) -> bool {
        let me = (self.config.name == name).then_some(self.config.me.boot);
        let same = self
            .membership
            .members()
            .filter(|other| other.is_live() && other.identity.name == name)
            .map(|other| other.identity.boot);
        same.chain(me).any(|later| later > boot)
    }

    /// Returns true if no data has arrived over the member's link for too long.
    fn is_unlinked(&self, member: &Member, now: Duration) -> bool {
        if member.announced_drain {
            return false;
        }
        let node = member.identity.node;
        let peer = self.peers.get(&node);
        match peer.and_then(Peer::link) {
            Some(link) => {
                link.silent_for(now) >= SILENT
                    // A returning member is missing until its cells are merged.
                    || self.partition.missing.contains_key(&node) && !link.is_caught_up()
            }
            None if self.partition.full_membership.contains(&node)
                || self.partition.missing.contains_key(&node) =>
            {
                let heard = peer.and_then(Peer::heard).unwrap_or(member.since);
                now.saturating_sub(heard) >= UNLINKED
            }
            None => now.saturating_sub(member.since) >= FIRST_LINK,
        }
    }

    /// Returns true if a live member may be cut off, although it is too early to call it missing.
    fn is_quiet(&self, member: &Member, now: Duration) -> bool {
        if member.announced_drain {
            return false;
        }
        let node = member.identity.node;
        let was_unreachable = self.partition.unreachable.contains(&node);
        let peer = self.peers.get(&node);
        match peer.and_then(Peer::link) {
            Some(link) => {
                link.is_quiet(now)
                    // Its latest cells may still be on their way.
                    || was_unreachable && !link.is_steady()
            }
            None if was_unreachable || self.partition.full_membership.contains(&node) => {
                let heard = peer.and_then(Peer::heard).unwrap_or(member.since);
                now.saturating_sub(heard) >= QUIET
            }
            None => false,
        }
    }
}

/// Returns how long a member with a link may be silent before it counts as unreachable.
pub(super) fn silence_timeout(interval: Duration) -> Duration {
    QUIET.max(interval * QUIET_INTERVALS)
}
