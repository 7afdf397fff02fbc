//! Decides when a starting node may count usage, and when it may serve.
//!
//! A node serves only after it has merged the usage of the other nodes, so that a restart does not renew a
//! budget. It does not serve while a peer has newer entities, so that no revoked key becomes valid again. If
//! neither the store nor a peer responds, it serves from its local copy after 10 s and reports that. Without
//! a local copy it does not serve. It counts nothing before it has compared its clock with its peers' clocks,
//! because a wrong clock would start new windows too early.

pub(super) mod state;

use std::time::Duration;

use crate::core::peer_links::peer::{Peer, PeerLink};
use crate::core::{Core, EntitySync, HeartbeatTable, LocalNode, Now, PartitionState, StartupState};
use crate::message::CAP_VERSION_0_5;
use crate::time::CLOCK_TOLERANCE_MS;

/// Longest wait for the first measurement of another clock.
const CLOCK_SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for further peers' clocks after the first one was measured.
const FURTHER_CLOCKS_TIMEOUT: Duration = Duration::from_secs(1);

impl Core {
    /// Records that this node has no local copy of entities and counts.
    pub fn start_empty(&mut self) {
        self.ready.starts_empty = true;
    }

    /// Follows the store's clock until a peer's clock is measured, if this node's clock is so far ahead that
    /// peers would reject its cells. Otherwise the first node to start would count in future windows, and
    /// could not go back once peers join. If the store's clock is the wrong one, cluster time jumps ahead at
    /// that point.
    pub fn compare_clock_with_store(&mut self, ahead: Duration) {
        if self.local.config.seeds_expected && ahead > Duration::from_millis(CLOCK_TOLERANCE_MS) {
            let ms = i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX);
            tracing::warn!(
                ms,
                "the wall clock is ahead of the store's: check the time synchronization of both hosts"
            );
            self.clock.follow_store(ms);
        }
    }

    /// Keeps this node from starting in windows that have ended, if its clock or its only peer's clock is far
    /// behind. The wall clock plus `offset_ms` is a time that the store's clock and records have already
    /// reached.
    pub fn start_no_earlier_than(&mut self, offset_ms: i64) {
        if !self.local.config.seeds_expected {
            return;
        }
        if offset_ms > CLOCK_TOLERANCE_MS.cast_signed() {
            tracing::warn!(
                ms = offset_ms,
                "the wall clock is behind the store's: check the time synchronization of both hosts"
            );
        }
        self.clock.set_least_start(offset_ms);
    }

    /// Decides when cluster time is known, and then requests the existing usage from the peers.
    pub(super) fn update_clock_readiness(&mut self, now: Now) {
        if self.ready.clock_known {
            return;
        }
        let is_measured = |link: &PeerLink| link.best_sample().is_some();
        let links = self.local.peers.values().filter_map(Peer::link);
        let known = links.filter(|link| is_measured(link)).count() as u64;
        if known > 0 {
            self.ready.measured.get_or_insert(now.mono);
        }
        let expected = self.local.config.configured_nodes.saturating_sub(1);
        let of = |node| self.local.link(node).is_some_and(is_measured);
        let all = known >= expected.max(1)
            && self
                .local
                .live_peers()
                .all(|member| of(member.identity.node));
        let since = |at: Duration| now.mono.saturating_sub(at);
        let enough = self
            .ready
            .measured
            .is_some_and(|at| since(at) >= FURTHER_CLOCKS_TIMEOUT);
        let waited = since(self.ready.began) >= CLOCK_SAMPLE_TIMEOUT;
        // Wait briefly before concluding that this node is alone: nodes that start together open their ports
        // at different times. Without a list of peers, only the database can show that there are none.
        let has_no_peers = !self.local.config.seeds_expected
            && (self.heartbeats.were_read() || !self.store_sync.is_ok());
        let started = has_no_peers || since(self.ready.began) >= FURTHER_CLOCKS_TIMEOUT;
        if all || enough || waited || started && self.ready.is_alone(&self.local) {
            self.ready.clock_known = true;
            self.clock.disable_stepping();
            self.counter_sync.send_digest_to_all(&mut self.local);
            for kept in self.store_sync.take_kept() {
                self.merge_snapshot(&kept, now);
            }
        }
    }

    pub(super) fn update_readiness(&mut self, now: Now) {
        if self.ready.caught_up || self.heartbeats.is_locked_out(&self.ready) {
            return;
        }
        // Nodes before version 0.5 have no link to this one, so each group would spend the whole of every
        // limit.
        if !self.local.lacking(CAP_VERSION_0_5).is_empty() {
            return;
        }
        let alone = self.ready.is_alone(&self.local)
            && knows_non_members(now, &self.heartbeats, &self.local);
        let behind = self.entity_sync.is_behind(&self.local)
            || awaits_counts(&self.partition, &self.local)
            || self.handover.awaits_log()
            || self.store_sync.is_ok() && self.counter_sync.awaits_load(&self.local);
        if self.ready.may_serve(alone, behind, now.mono)
            && self.ready.has_entities(&self.entity_sync, &self.local)
        {
            self.ready.caught_up = true;
            // The node may become a leader from now on.
            self.local.members_changed = true;
            if !self.ready.loaded {
                // A peer may have loaded the store since it responded to this node's first digest.
                self.anti_entropy.hurry_digests(now.mono);
            }
            tracing::info!(
                loaded = self.ready.loaded,
                merged = self.ready.merged,
                "this node has caught up and is ready to serve"
            );
        }
    }
}

impl StartupState {
    /// Returns true if this node has entities to serve with: from an earlier run, or as new as its peers'
    /// entities.
    fn has_entities(&self, entity_sync: &EntitySync, local: &LocalNode) -> bool {
        if !self.starts_empty {
            return true;
        }
        let linked = local.peers.values().filter(|peer| peer.link().is_some());
        match linked.filter_map(|peer| peer.entities.applied()).max() {
            Some(theirs) => entity_sync.applied().unwrap_or(0) >= theirs,
            // Without a peer, the entities must come from the store.
            None => self.loaded && entity_sync.applied().is_some(),
        }
    }

    /// Returns true if no peer is live, and all seeds have been tried.
    fn is_alone(&self, local: &LocalNode) -> bool {
        let expects = local.config.seeds_expected;
        let settled = || self.seeds_known && local.membership.seeds_settled();
        local.live_peers().next().is_none() && (!expects || settled())
    }
}

/// Returns true if a reachable peer has yet to send all its cells. Any one peer may be the only node that has
/// the last usage of this node's previous process.
fn awaits_counts(partition: &PartitionState, local: &LocalNode) -> bool {
    let nodes = local.live_peers().map(|member| member.identity.node);
    let mut reachable = nodes.filter(|node| !partition.is_unreachable(*node));
    reachable.any(|node| !local.link(node).is_some_and(PeerLink::is_caught_up))
}

/// Returns true once this node knows which nodes have a heartbeat but are unreachable, because it must share
/// limits with them.
fn knows_non_members(now: Now, heartbeats: &HeartbeatTable, local: &LocalNode) -> bool {
    let mut non_members = heartbeats.non_members();
    !local.config.seeds_expected
        || heartbeats.were_read()
            && non_members.all(|(_, non_member)| non_member.is_missing(now.mono))
}
