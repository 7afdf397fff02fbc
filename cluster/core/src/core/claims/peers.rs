//! Tracks which peers a claim waits for, and which claims each peer has acknowledged.
//!
//! If a peer does not acknowledge a claim within twice its round trip, and at least [`MIN_SILENCE`], claims
//! stop waiting for it until it responds again. So a frozen node delays requests only once. A peer with
//! nothing to acknowledge is not silent.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::LocalNode;
use crate::membership::Member;
use crate::message::{ClaimUpdate, RequestClaim};
use crate::origin::NodeKey;

const MIN_SILENCE: Duration = Duration::from_millis(300);

/// A slower round trip earns no more patience, because requests wait for it.
pub(super) const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// The peers that support claims and have had a link to this node.
#[derive(Debug, Default)]
pub(super) struct ClaimPeers(BTreeMap<NodeKey, ClaimPeer>);

/// The state of the claim protocol with one peer, since its link came up.
#[derive(Debug, Default)]
pub(super) struct ClaimPeer {
    /// The largest stamp that this node has sent to the peer. `answered` is the largest one acknowledged.
    sent: u64,
    answered: u64,
    /// When this node began to wait for the next acknowledgement; `None` if none is outstanding.
    asked_at: Option<Duration>,
    /// The largest stamp from the peer that this node has yet to acknowledge; 0 if there is none.
    to_answer: u64,
    is_silent: bool,
}

impl ClaimPeers {
    pub(super) fn reset(&mut self, node: NodeKey, confirms_claims: bool) {
        self.0.remove(&node);
        self.0
            .extend(confirms_claims.then(|| (node, ClaimPeer::default())));
    }

    /// Records the stamps in a peer's update. Returns false if the peer does not take part in claims.
    pub(super) fn on_update(&mut self, from: NodeKey, update: &ClaimUpdate, now: Duration) -> bool {
        let Some(peer) = self.0.get_mut(&from) else {
            return false;
        };
        let stamps = update.added.iter().map(|claim| claim.stamp);
        peer.to_answer = stamps.fold(peer.to_answer, u64::max);
        // A peer cannot acknowledge a stamp that this node has not sent.
        let answered = update.answered.min(peer.sent);
        if answered > peer.answered {
            peer.answered = answered;
            peer.asked_at = (answered < peer.sent).then_some(now);
            peer.is_silent = false;
        }
        true
    }

    /// Restarts the wait for each peer after this process was paused, so that no peer counts as silent for
    /// it.
    pub(super) fn excuse_silence(&mut self, now: Duration) {
        for peer in self.0.values_mut().filter(|peer| !peer.is_silent) {
            peer.asked_at = peer.asked_at.and(Some(now));
        }
    }

    /// Updates which peers claims wait for, and returns the peers that have just become silent.
    pub(super) fn find_silent(&mut self, now: Duration, local: &LocalNode) -> Vec<NodeKey> {
        self.0.retain(|node, _| local.peers.contains_key(node));
        let mut silent = Vec::new();
        for (node, peer) in &mut self.0 {
            let patience = MIN_SILENCE.max(2 * round_trip(*node, local));
            let is_overdue = peer.asked_at.is_some_and(|at| now >= at + patience);
            let is_silent = is_overdue || local.left || !can_answer(*node, now, local);
            if !std::mem::replace(&mut peer.is_silent, is_silent) && is_silent {
                silent.push(*node);
            }
        }
        silent
    }

    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeKey> {
        let awaited = self.0.iter().filter(|(_, peer)| !peer.is_silent);
        awaited.map(|(node, _)| *node)
    }

    /// Returns the silent peers that still have a link. They may be admitting requests too.
    pub(super) fn skipped(&self, local: &LocalNode) -> impl Iterator<Item = NodeKey> {
        let silent = self.0.iter().filter(|(_, peer)| peer.is_silent);
        let silent = silent.map(|(node, _)| *node);
        silent.filter(|node| !local.left && local.link(*node).is_some())
    }

    /// Returns the slowest recent round trip to a peer that claims wait for.
    pub(super) fn longest_round_trip(&self, local: &LocalNode) -> Duration {
        let round_trips = self.awaited().map(|node| round_trip(node, local));
        round_trips.max().unwrap_or_default()
    }

    /// Returns the largest stamp that all peers except the silent ones have acknowledged.
    pub(super) fn answered_by_all(&self) -> u64 {
        let awaited = self.0.values().filter(|peer| !peer.is_silent);
        awaited.map(|peer| peer.answered).min().unwrap_or(u64::MAX)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (NodeKey, &mut ClaimPeer)> {
        self.0.iter_mut().map(|(node, peer)| (*node, peer))
    }
}

impl ClaimPeer {
    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    /// Records that these claims are being sent. Returns the peer's stamp to acknowledge, or 0 if there is
    /// none.
    pub(super) fn note_sending(&mut self, claims: &[RequestClaim], now: Duration) -> u64 {
        if let Some(last) = claims.last() {
            self.sent = last.stamp;
            self.asked_at.get_or_insert(now);
        }
        std::mem::take(&mut self.to_answer)
    }
}

fn round_trip(node: NodeKey, local: &LocalNode) -> Duration {
    let slowest = local.link(node).and_then(|link| link.slowest_round_trip());
    slowest.unwrap_or_default().min(MAX_ROUND_TRIP)
}

fn can_answer(node: NodeKey, now: Duration, local: &LocalNode) -> bool {
    let Some(peer) = local.peers.get(&node) else {
        return false;
    };
    match peer.link() {
        Some(link) => !link.is_quiet(now),
        // Keep waiting briefly: a broken link between two live nodes is back within a few round trips.
        None => {
            peer.heard().is_some_and(|at| now < at + MIN_SILENCE)
                && local.membership.by_node(node).is_some_and(Member::is_live)
        }
    }
}
