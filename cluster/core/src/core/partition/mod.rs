//! Detects network partitions, and decides how much of each limit this node may use during one.
//!
//! Nodes that cannot reach each other do not see each other's usage, so together they can exceed a
//! limit. [`PartitionPolicy::Available`] accepts that: each side may use all that was left. With
//! [`PartitionPolicy::Share`], each node gets a *quota* of it instead (`divide`, `quota`). `usage`
//! remembers what was left, and `restart` keeps the quota across a restart. Strict limits use leases.
//!
//! A node is *unreachable* after a short silence, because the policy must apply early. It is *missing*,
//! which operators see, after a longer one. A process that is not a member but has a fresh heartbeat in
//! the store is missing too. A member that announced its shutdown, has left or was replaced is neither.
//!
//! A member with a stale heartbeat has crashed, or reaches neither the other nodes nor the store; the
//! two cases look the same. A side with at least half of all nodes declares it dead and takes its
//! quotas. A side with at most half of the nodes that cannot renew its heartbeats keeps its quotas and
//! reports that the others may use them too ([`PartitionState::isolated`]).
//! The reservations of such a member end on every side that reads its stale heartbeat, however many nodes
//! remain, so that the last node of a fleet still serves.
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
use crate::core::{Core, HeartbeatTable, LocalNode, Now, PartitionState, StartupState};
use crate::membership::Member;
use crate::origin::{NodeKey, Origin};

/// How long a known member may be without a link before it is missing.
const MISSING_LINK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new member may be without its first link.
const FIRST_LINK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a member with a link may be silent; pings come more often.
const MISSING_SILENCE: Duration = Duration::from_secs(3);

/// After this many sync intervals of silence a member counts as unreachable. Every link carries
/// data in at least every second interval.
const UNREACHABLE_SYNC_INTERVALS: u32 = 5;

/// Lower bound of that time, and the time for a member without a link.
const MIN_UNREACHABLE_SILENCE: Duration = Duration::from_millis(500);

impl Core {
    /// Updates the reachability of all members.
    pub(super) fn update_partition(&mut self, now: Now) {
        let live: BTreeSet<Origin> = self.local.live_peers().map(Member::origin).collect();
        self.heartbeats.mark_alive(&live);
        self.heartbeats.update_non_members(now, &self.local);
        let mut unreachable_nodes =
            self.partition
                .find_unreachable(now, &self.heartbeats, &self.local);
        let configured = self.local.config.configured_nodes;
        let unreachable = unreachable_nodes.nodes();
        let heard = live
            .iter()
            .filter(|origin| !unreachable.contains(&origin.node));
        let heard = heard.count() as u64 + 1;
        let may_take_quotas = self.partition.has_half(&unreachable, heard, configured);
        let lost = std::mem::take(&mut unreachable_nodes.lost);
        let (declared_dead, lost) = lost.into_iter().partition(|(origin, _, silent)| {
            self.partition.is_declared_dead(
                *origin,
                *silent,
                may_take_quotas,
                now,
                &self.heartbeats,
                &self.local,
            )
        });
        unreachable_nodes.lost = lost;
        self.partition
            .record_declared_dead(&declared_dead, &mut self.local);
        let mut gone = std::mem::take(&mut unreachable_nodes.gone);
        gone.extend(&self.partition.declared_dead);
        let lost = unreachable_nodes.lost.iter().map(|(origin, ..)| *origin);
        gone.extend(lost.filter(|origin| self.heartbeats.is_stale(*origin)));
        let is_defunct = |origin: &Origin| self.heartbeats.is_defunct(*origin, &self.local);
        let origins = self
            .counter_sync
            .cells()
            .origins()
            .map(|(origin, _)| origin);
        gone.extend(origins.filter(is_defunct));
        self.counter_sync.set_gone(gone, now.wall);
        let live = live.into_iter().map(|origin| origin.node);
        let live = live.chain([self.local.config.me.node]).collect();
        self.partition.update_unreachable(
            &unreachable_nodes,
            live,
            now,
            &self.ready,
            &self.heartbeats,
            &mut self.local,
        );
        let mut missing = unreachable_nodes.unlinked;
        let lost = unreachable_nodes.lost.into_iter();
        missing.extend(lost.map(|(origin, name, _)| (origin.node, name)));
        self.partition.note_missing(missing, &self.local);
    }
}

impl PartitionState {
    /// Returns the nodes from which this node receives nothing.
    fn find_unreachable(
        &self,
        now: Now,
        heartbeats: &HeartbeatTable,
        local: &LocalNode,
    ) -> UnreachableNodes {
        let mut unreachable_nodes = UnreachableNodes {
            heard: now.mono,
            ..UnreachableNodes::default()
        };
        for member in local.membership.members() {
            let (node, name) = (member.identity.node, &member.identity.name);
            if heartbeats.is_gone(member, local) {
                unreachable_nodes.gone.insert(member.origin());
            } else if !member.is_live() {
                let silent = now.mono.saturating_sub(member.since);
                unreachable_nodes
                    .lost
                    .push((member.origin(), name.clone(), silent));
            } else if self.is_unlinked(member, now.mono, local) {
                unreachable_nodes.unlinked.insert(node, name.clone());
            } else if self.is_quiet(member, now.mono, local) {
                unreachable_nodes.quiet.insert(node);
            }
            if member.is_live()
                && let Some(at) = local.peers.get(&node).and_then(Peer::heard)
            {
                unreachable_nodes.heard = unreachable_nodes.heard.min(at);
            }
        }
        for (node, non_member) in heartbeats.non_members() {
            // A new process of an unreachable node is unreachable at once.
            if non_member.is_missing(now.mono) || self.unreachable.contains(&node) {
                let (origin, silent) = (non_member.origin(node), non_member.silent_for(now.mono));
                unreachable_nodes
                    .lost
                    .push((origin, non_member.name().to_owned(), silent));
                if !self.unreachable.contains(&node) {
                    let unnoticed = non_member.unnoticed_for(now.mono);
                    unreachable_nodes.unnoticed = unreachable_nodes.unnoticed.max(unnoticed);
                }
            }
        }
        unreachable_nodes
    }

    /// Returns true if a process that has been silent for this long counts as dead, although it did
    /// not announce its shutdown.
    fn is_declared_dead(
        &self,
        origin: Origin,
        silent: Duration,
        may_take_quotas: bool,
        now: Now,
        heartbeats: &HeartbeatTable,
        local: &LocalNode,
    ) -> bool {
        heartbeats.is_stale(origin) && (may_take_quotas || self.declared_dead.contains(&origin))
            || silent >= local.config.forget_after && !heartbeats.is_fresh(origin, now.mono)
    }

    /// Records the dead processes. What they may have used meanwhile is added to the overshoot
    /// bounds.
    fn record_declared_dead(
        &mut self,
        declared_dead: &[(Origin, String, Duration)],
        local: &mut LocalNode,
    ) {
        let unreachable = &self.unreachable;
        if declared_dead
            .iter()
            .any(|(origin, ..)| unreachable.contains(&origin.node))
        {
            self.deaths += 1;
            local.evaluate_all_limits = true;
        }
        self.declared_dead = declared_dead.iter().map(|(origin, ..)| *origin).collect();
        let silences = declared_dead.iter().map(|(.., silent)| *silent);
        let recent = silences.filter(|silent| *silent < local.config.forget_after);
        self.recently_dead = recent.clone().count() as u64;
        self.dead_for = recent.max().unwrap_or_default();
    }

    fn note_missing(&mut self, missing: BTreeMap<NodeKey, String>, local: &LocalNode) {
        if self.missing.keys().ne(missing.keys()) {
            if missing.is_empty() {
                tracing::info!("all members are reachable");
            } else {
                let names: Vec<&str> = missing.values().map(String::as_str).collect();
                let limits = match local.config.partition {
                    PartitionPolicy::Share => "each node has a quota of what was left",
                    PartitionPolicy::Available => "each side may use what was left",
                };
                tracing::warn!(missing = names.join(", "), limits, "members unreachable");
            }
        }
        self.missing = missing;
    }

    fn update_unreachable(
        &mut self,
        unreachable_nodes: &UnreachableNodes,
        live: BTreeSet<NodeKey>,
        now: Now,
        ready: &StartupState,
        heartbeats: &HeartbeatTable,
        local: &mut LocalNode,
    ) {
        let unreachable = unreachable_nodes.nodes();
        let isolated = self.detects_isolation(&unreachable, now.mono, ready, heartbeats, local);
        // Of newly unreachable nodes only; the others were noticed before.
        let new = unreachable.difference(&self.unreachable);
        let heard = new.map(|node| {
            if self.unreachable.is_empty() {
                self.heard
            } else {
                let heard = local.peers.get(node).and_then(Peer::heard);
                heard.unwrap_or(self.heard)
            }
        });
        let silence = heard.map(|at| now.mono.saturating_sub(at)).max();
        let silence = silence.unwrap_or_default();
        if self.unreachable != unreachable {
            self.changes += 1;
            self.detection_delay = self
                .detection_delay
                .max(silence)
                .max(unreachable_nodes.unnoticed);
            local.evaluate_all_limits = true;
        }
        if self.isolated != isolated {
            local.evaluate_all_limits = true;
            if isolated {
                tracing::warn!(
                    "most other nodes and the store are unreachable: the others may have \
                     reassigned this node's quotas"
                );
            }
        }
        self.isolated = isolated;
        self.unreachable = unreachable;
        if self.unreachable.is_empty() {
            self.full_membership = live;
            self.heard = unreachable_nodes.heard;
            self.detection_delay = Duration::ZERO;
        }
    }

    /// Returns true if the others may have declared this node dead. Always false with
    /// [`PartitionPolicy::Available`], which has no quotas.
    fn detects_isolation(
        &self,
        unreachable: &BTreeSet<NodeKey>,
        now: Duration,
        ready: &StartupState,
        heartbeats: &HeartbeatTable,
        local: &LocalNode,
    ) -> bool {
        if local.config.partition == PartitionPolicy::Available {
            return false;
        }
        if unreachable.is_empty() {
            return has_no_contact(now, ready, heartbeats, local);
        }
        let (visible, members) = self.visible_and_total(unreachable, local.config.configured_nodes);
        visible * 2 <= members && heartbeats.is_late(now)
    }

    /// Returns true if no data has arrived over the member's link for too long.
    fn is_unlinked(&self, member: &Member, now: Duration, local: &LocalNode) -> bool {
        if member.announced_drain {
            return false;
        }
        let node = member.identity.node;
        let peer = local.peers.get(&node);
        match peer.and_then(Peer::link) {
            Some(link) => {
                link.silent_for(now) >= MISSING_SILENCE
                    // A returning member is missing until its cells are merged.
                    || self.missing.contains_key(&node) && !link.is_caught_up()
            }
            None => {
                let heard = peer.and_then(Peer::heard).unwrap_or(member.since);
                // A restarted node is new again: its silence was that of its previous process.
                let was_linked = self.full_membership.contains(&node) && heard >= member.joined_at;
                if was_linked || self.missing.contains_key(&node) {
                    now.saturating_sub(heard) >= MISSING_LINK_TIMEOUT
                } else {
                    now.saturating_sub(member.since) >= FIRST_LINK_TIMEOUT
                }
            }
        }
    }

    /// Returns true if a live member may be cut off, although it is too early to call it missing.
    fn is_quiet(&self, member: &Member, now: Duration, local: &LocalNode) -> bool {
        if member.announced_drain {
            return false;
        }
        let node = member.identity.node;
        let was_unreachable = self.unreachable.contains(&node);
        let peer = local.peers.get(&node);
        match peer.and_then(Peer::link) {
            Some(link) => {
                link.is_quiet(now)
                    // Its latest cells may still be on their way.
                    || was_unreachable && !link.is_steady()
            }
            None if was_unreachable || self.full_membership.contains(&node) => {
                let heard = peer.and_then(Peer::heard).unwrap_or(member.since);
                now.saturating_sub(heard) >= MIN_UNREACHABLE_SILENCE
            }
            None => false,
        }
    }
}

/// Returns true if other nodes are expected, but neither they nor the store have responded
/// since this node started.
pub(super) fn has_no_contact(
    now: Duration,
    ready: &StartupState,
    heartbeats: &HeartbeatTable,
    local: &LocalNode,
) -> bool {
    local.config.seeds_expected
        && ready.is_caught_up()
        && !heartbeats.were_read()
        && !ready.has_merged()
        && local.live_peers().next().is_none()
        && ready.runs_for(now) < local.config.forget_after
}

/// Returns how long a member with a link may be silent before it counts as unreachable.
pub(super) fn silence_timeout(interval: Duration) -> Duration {
    MIN_UNREACHABLE_SILENCE.max(interval * UNREACHABLE_SYNC_INTERVALS)
}
