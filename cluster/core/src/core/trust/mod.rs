//! Makes the database define the cluster: nodes that share it find each other, and no others count.
//!
//! The secret cannot tell a staging node from a production one if its configuration was copied, and the
//! data cannot if the database was copied too. But a process's current heartbeat is only in its own
//! database. So a fresh row *proves* that a peer shares this database. If a peer announces that it has
//! renewed its heartbeat and a later read does not show that, it has another one and is *refused*.
//!
//! Until either happens, as during an outage of the database, the peer shares counters and leases. Its
//! entities and revocations are held back, unless it is one of the [`KnownNodes`].

mod seeds;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::heartbeats::state::HEARTBEAT_STALE_AFTER;
use super::{Core, CoreConfig, Effect, Now};
use crate::fold::TOTALS;
use crate::heartbeat::{HeartbeatRow, KnownNodes};
use crate::message::Frame;
use crate::origin::{NodeKey, Origin};

/// A proof takes one read of the database. After this time on a link, none is expected soon.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

/// A restore or failover can lose a renewal, so a peer that was proven is refused only after so many.
const MAX_MISSING_RENEWALS: u8 = 3;

/// Most frames that are held back per link. After more, the link begins anew once its peer is trusted.
const MAX_HELD_FRAMES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Trust {
    peers: BTreeMap<Origin, PeerTrust>,
    known: KnownNodes,
    /// The addresses from the configuration and discovery, and the number of nodes that they stand for.
    listed_seeds: Vec<SocketAddr>,
    listed_nodes: u64,
    has_listed_peers: bool,
}

#[derive(Debug, Default)]
struct PeerTrust {
    is_proven: bool,
    /// Renewals in a row that the peer has announced and the database does not show.
    missing_renewals: u8,
    /// True if the peer has announced a renewal since the last read was requested.
    has_renewed: bool,
    /// True if it did so before that request, so that the response must show the renewal.
    is_expected: bool,
    held: Vec<Frame>,
    has_dropped_frames: bool,
}

impl Trust {
    pub(super) fn new(config: &CoreConfig) -> Self {
        Self {
            listed_nodes: config.configured_nodes,
            has_listed_peers: config.seeds_expected,
            ..Self::default()
        }
    }

    #[cfg(test)]
    pub(super) fn assume_proven(&mut self, origin: Origin) {
        self.peers.entry(origin).or_default().is_proven = true;
    }

    /// Must be called when the heartbeats are requested.
    pub(super) fn begin_read(&mut self) {
        for peer in self.peers.values_mut() {
            peer.is_expected = std::mem::take(&mut peer.has_renewed);
        }
    }
}

impl Core {
    /// Returns false if the link's peer is refused. It learns why, and closes the link.
    pub(super) fn admit_link(&mut self, link: u64, origin: Origin, now: Now) -> bool {
        if self.local.membership.is_excluded(origin) {
            self.local.effects.push(Effect::Frame {
                link,
                frame: Frame::OtherDatabase,
            });
            return false;
        }
        let peer = self.trust.peers.entry(origin).or_default();
        peer.is_proven |= self.heartbeats.is_fresh(origin, now.mono);
        (peer.held, peer.has_dropped_frames) = (Vec::new(), false);
        if !peer.is_proven {
            self.heartbeats.hurry();
        }
        true
    }

    pub(super) fn on_peer_renewal(&mut self, origin: Origin) {
        let peer = self.trust.peers.entry(origin).or_default();
        peer.has_renewed = true;
        if !peer.is_proven {
            self.heartbeats.hurry();
        }
    }

    /// Proves or refuses peers by the authentic rows of a read.
    pub(super) fn judge_peers(&mut self, rows: &[HeartbeatRow], now: Now) {
        let by_node: BTreeMap<NodeKey, &HeartbeatRow> =
            rows.iter().map(|row| (row.origin.node, row)).collect();
        let mut refused = Vec::new();
        for (origin, peer) in &mut self.trust.peers {
            let is_shown = by_node.get(&origin.node).is_some_and(|row| {
                row.origin.boot > origin.boot
                    || row.origin == *origin && row.stale_for < HEARTBEAT_STALE_AFTER
            });
            let is_expected = std::mem::take(&mut peer.is_expected);
            if is_shown {
                (peer.is_proven, peer.missing_renewals) = (true, 0);
                self.local.members_changed |= self.local.membership.include(*origin);
            // Before the first load, the response may be that of an earlier request.
            } else if is_expected && self.ready.has_loaded() {
                peer.missing_renewals = peer.missing_renewals.saturating_add(1);
                refused.extend(
                    (!peer.is_proven || peer.missing_renewals >= MAX_MISSING_RENEWALS)
                        .then_some(*origin),
                );
            }
        }
        for origin in refused {
            if self
                .local
                .link(origin.node)
                .is_some_and(|link| link.origin() == origin)
            {
                self.local.send(origin.node, Frame::OtherDatabase);
            }
            self.refuse(origin, now);
        }
        self.learn_nodes(rows);
    }

    /// Stops treating a process as a member, until the database shows its heartbeat.
    pub(super) fn refuse(&mut self, origin: Origin, now: Now) {
        self.trust.peers.insert(origin, PeerTrust::default());
        if let Some(link) = self
            .local
            .link(origin.node)
            .filter(|link| link.origin() == origin)
        {
            let (id, node) = (link.id(), &link.hello().name);
            tracing::error!(
                node,
                "refused a node that uses another database: give it a cluster.name and secret of its own"
            );
            self.on_link_down(id, origin.node, now);
        }
        self.local.membership.exclude(origin);
        self.local.members_changed = true;
    }

    /// Returns the frame unless it has to wait until its sender is trusted.
    pub(super) fn screen(&mut self, node: NodeKey, frame: Frame, now: Now) -> Option<Frame> {
        let link = self.local.link(node)?;
        let origin = link.origin();
        let peer = self.trust.peers.entry(origin).or_default();
        if peer.is_proven && peer.held.is_empty() {
            return Some(frame);
        }
        let awaits_proof =
            !peer.is_proven && self.store_sync.is_ok() && link.up_for(now.mono) < PROOF_TIMEOUT;
        // A node that has never seen its database has nothing to protect, and needs everything.
        let is_known = self.trust.known.contains_key(&node)
            || self.trust.known.is_empty() && !self.heartbeats.were_read();
        let is_trusted = peer.is_proven || is_known && !awaits_proof;
        let must_wait = match &frame {
            Frame::Entities(_)
            | Frame::Revocations { .. }
            | Frame::Applied { .. }
            | Frame::Outcome(_)
            | Frame::Folded(_) => !is_trusted,
            Frame::Cells(batch) if batch.origin == TOTALS => !is_trusted,
            // Otherwise the history of a staging node would reach the counters before its refusal.
            Frame::Cells(batch) if batch.origin != origin => awaits_proof,
            Frame::CaughtUp => awaits_proof,
            _ => return Some(frame),
        };
        // Totals must not overtake their set.
        if !must_wait && (peer.held.is_empty() || !is_trusted) {
            return Some(frame);
        }
        if peer.held.len() < MAX_HELD_FRAMES {
            peer.held.push(frame);
        } else {
            peer.has_dropped_frames = true;
        }
        None
    }

    /// Handles the frames that need not wait any longer, and forgets processes that are gone.
    pub(super) fn release_held_frames(&mut self, now: Now) {
        let local = &self.local;
        let link_to = |origin: &Origin| {
            local
                .link(origin.node)
                .filter(|link| link.origin() == *origin)
                .map(|link| link.id())
        };
        self.trust.peers.retain(|origin, _| {
            link_to(origin).is_some() || local.membership.has_heard_of(*origin)
        });
        let waiting = self
            .trust
            .peers
            .iter_mut()
            .filter(|(_, peer)| !peer.held.is_empty());
        let waiting = waiting.filter_map(|(origin, peer)| {
            Some((*origin, link_to(origin)?, std::mem::take(&mut peer.held)))
        });
        for (origin, link, frames) in Vec::from_iter(waiting) {
            for frame in frames {
                if let Some(frame) = self.screen(origin.node, frame, now) {
                    self.handle_frame(origin, frame, now);
                }
            }
            if self
                .trust
                .peers
                .get(&origin)
                .is_some_and(|it| it.has_dropped_frames && it.held.is_empty())
            {
                self.local.effects.push(Effect::CloseLink { link });
                self.on_link_down(link, origin.node, now);
            }
        }
    }
}
