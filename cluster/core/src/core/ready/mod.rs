//! Decides when a starting node may count usage, and when it may serve.
//!
//! A node serves only after it has merged what the others counted, so that a restart does not renew
//! a budget, and not while a peer has newer entities, so that no revoked key becomes valid again.
//! If neither the store nor a peer responds, it serves after 10 s from its local copy and reports
//! it; without a local copy it does not serve. Nothing is counted before the clock was compared
//! with those of the others, because a wrong clock would start new windows too early.

pub(super) mod state;

use std::time::Duration;

use crate::core::peer_links::peer::Peer;
use crate::core::peer_links::peer::PeerLink;
use crate::core::{Core, Now};
use crate::time::CLOCK_TOLERANCE_MS;

/// Longest wait for the first measurement of another clock.
const CLOCK_AT_MOST: Duration = Duration::from_secs(3);

/// Longest wait for further clocks after the first one.
const CLOCK_MORE: Duration = Duration::from_secs(1);

impl Core {
    /// Records that this node has no local copy of entities and counts.
    pub fn start_empty(&mut self) {
        self.ready.starts_empty = true;
    }

    /// Goes by the store's clock until a peer's is measured, if this node's own is so far ahead that
    /// the others would reject its cells. Otherwise the first node to start would count in windows
    /// of its own, and its time could not go back once they join. If the store's clock is the wrong
    /// one, this node's time jumps ahead then.
    pub fn compare_clock_with_store(&mut self, ahead: Duration) {
        if self.config.seeds_expected && ahead > Duration::from_millis(CLOCK_TOLERANCE_MS) {
            let ms = i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX);
            tracing::warn!(
                ms,
                "the wall clock is ahead of the store's: check the time synchronization of both hosts"
            );
            self.clock.follow_store(ms);
        }
    }

    /// Keeps this node from starting in windows that have ended, if its own clock or that of the only
    /// peer is far behind. `offset_ms` leads to a time that the store's clock and its records have reached.
    pub fn start_no_earlier_than(&mut self, offset_ms: i64) {
        if !self.config.seeds_expected {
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

    /// Returns true if this node has entities to serve with: from an earlier run, or as new as
    /// those of its peers.
    fn has_entities(&self) -> bool {
        if !self.ready.starts_empty {
            return true;
        }
        let linked = self.peers.values().filter(|peer| peer.link().is_some());
        match linked.filter_map(|peer| peer.entities.applied()).max() {
            Some(theirs) => self.entity_sync.applied().unwrap_or(0) >= theirs,
            // Without a peer, they must come from the store.
            None => self.ready.loaded && self.entity_sync.applied().is_some(),
        }
    }

    /// Requests what was counted before, as soon as cluster time is known.
    pub(super) fn update_clock_readiness(&mut self, now: Now) {
        if self.ready.clock_known {
            return;
        }
        let is_measured = |link: &PeerLink| link.best_sample().is_some();
        let links = self.peers.values().filter_map(Peer::link);
        let known = links.filter(|link| is_measured(link)).count() as u64;
        if known > 0 {
            self.ready.measured.get_or_insert(now.mono);
        }
        let expected = self.config.configured_nodes.saturating_sub(1);
        let of = |node| self.link(node).is_some_and(is_measured);
        let all =
            known >= expected.max(1) && self.live_peers().all(|member| of(member.identity.node));
        let since = |at: Duration| now.mono.saturating_sub(at);
        let enough = self
            .ready
            .measured
            .is_some_and(|at| since(at) >= CLOCK_MORE);
        let waited = since(self.ready.began) >= CLOCK_AT_MOST;
        // The ports of nodes that start together are closed for a moment.
        let started = !self.config.seeds_expected || since(self.ready.began) >= CLOCK_MORE;
        if all || enough || waited || started && self.is_alone() {
            self.ready.clock_known = true;
            self.clock.disable_stepping();
            self.send_digest_to_all();
            let kept = self.store_sync.take_kept();
            self.on_stored_cells(&kept, now);
        }
    }

    /// Returns true if there is no other node to ask.
    fn is_alone(&self) -> bool {
        let expects = self.config.seeds_expected;
        let settled = || self.ready.seeds_known && self.membership.seeds_settled();
        self.live_peers().next().is_none() && (!expects || settled())
    }

    /// Returns true if a reachable node has yet to send all that it knows. Only one node may know
    /// what an earlier run of this node used last.
    fn awaits_counts(&self) -> bool {
        let nodes = self.live_peers().map(|member| member.identity.node);
        let mut reachable = nodes.filter(|node| !self.partition.is_unreachable(*node));
        reachable.any(|node| !self.link(node).is_some_and(PeerLink::is_caught_up))
    }

    pub(super) fn update_readiness(&mut self, now: Now) {
        if self.ready.caught_up || self.is_locked_out() {
            return;
        }
        let alone = self.is_alone() && self.knows_non_members(now);
        let behind = self.is_behind() || self.awaits_counts() || self.handover.awaits_log();
        if self.ready.may_serve(alone, behind, now.mono) && self.has_entities() {
            self.ready.caught_up = true;
            // The node may become a leader from now on.
            self.members_changed = true;
            if !self.ready.loaded {
                // A peer may have read the store since it answered this node's first digest.
                self.hurry_digests(now.mono);
            }
            tracing::info!(
                loaded = self.ready.loaded,
                merged = self.ready.merged,
                "this node has caught up and is ready to serve"
            );
        }
    }
}

impl Core {
    /// Returns true if this node knows which nodes have a heartbeat in the store but are
    /// unreachable. Limits are shared with them.
    fn knows_non_members(&self, now: Now) -> bool {
        let mut non_members = self.non_members();
        !self.config.seeds_expected
            || self.heartbeats.were_read()
                && non_members.all(|(_, non_member)| non_member.is_missing(now.mono))
    }
}
