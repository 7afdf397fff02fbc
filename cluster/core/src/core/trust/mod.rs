//! Uses the database to define the cluster: nodes that share it find each other, and other nodes are refused.
//!
//! A staging node with a copied configuration has the production secret, and with a copied database it has
//! the same data too. But a process's current heartbeat is only in its own database. So a fresh row *proves*
//! that a peer shares this database. If a peer announces a renewal and a later read does not show it, the
//! peer uses another database and is *refused*.
//!
//! For example, a new peer is refused after 1 missing renewal. A peer that was proven is refused after 3 in a
//! row, because a database failover can lose one.
//!
//! While a peer is neither proven nor refused, as during a database outage, it shares counters and leases.
//! Its entities and revocations are held back, unless it is one of the [`KnownNodes`].

mod moves;
mod seeds;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::heartbeats::state::HEARTBEAT_STALE_AFTER;
use super::{Core, CoreConfig, Effect, Now};
use crate::fold::TOTALS;
use crate::heartbeat::{HeartbeatRow, KnownNodes};
use crate::message::Frame;
use crate::origin::{NodeKey, Origin};
use crate::sums::SUMS;

/// How long a new link waits for the peer's heartbeat to appear, which normally takes one database read.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer that was proven to share this database is refused once this many of its heartbeat renewals in a row
/// are missing there. A restore or failover can lose one.
const MAX_MISSING_RENEWALS: u8 = 3;

/// The most frames that are held back per link. If more arrive, the link restarts once its peer is trusted.
const MAX_HELD_FRAMES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Trust {
    peers: BTreeMap<Origin, PeerTrust>,
    known: KnownNodes,
    /// The nodes that were running when this node's previous process ended.
    running_at_start: BTreeSet<NodeKey>,
    /// The members that use the original of this node's database, and when each was last known to run.
    elsewhere: BTreeMap<Origin, Duration>,
    /// The seed addresses from the configuration and from discovery.
    listed_seeds: Vec<SocketAddr>,
    listed_nodes: u64,
    has_listed_peers: bool,
}

#[derive(Debug, Default)]
struct PeerTrust {
    is_proven: bool,
    /// The number of heartbeat renewals in a row that the peer has announced and the database does not show.
    missing_renewals: u8,
    /// True if the peer has announced a renewal since the last read was requested.
    has_renewed: bool,
    /// True if the peer announced a renewal before the pending read was requested, so the read must show it.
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

    /// Notes which peers have announced a heartbeat renewal that the next read must show. Call this when the
    /// heartbeats are requested.
    pub(super) fn begin_read(&mut self) {
        for peer in self.peers.values_mut() {
            peer.is_expected = std::mem::take(&mut peer.has_renewed);
        }
    }
}

impl Core {
    /// Returns false if the link's peer uses another database. The peer is notified, and closes the link.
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

    /// Checks which peers share this node's database, from the authenticated heartbeat `rows` of one read. A
    /// peer with a fresh row is proven to share it, and one whose announced renewals are missing is refused.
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
            // Until the cells are first loaded, the rows may be the reply to an earlier read, so a missing
            // renewal does not count against the peer.
            } else if is_expected && self.ready.has_loaded() {
                peer.missing_renewals = peer.missing_renewals.saturating_add(1);
                refused.extend(
                    (!peer.is_proven || peer.missing_renewals >= MAX_MISSING_RENEWALS)
                        .then_some(*origin),
                );
            }
        }
        for origin in refused {
            if self.local.link_to(origin).is_some() {
                self.local.send(origin.node, Frame::OtherDatabase);
            }
            self.refuse(origin, now);
        }
        self.learn_nodes(rows);
    }

    /// Stops treating a process as a member, until the database shows its heartbeat.
    pub(super) fn refuse(&mut self, origin: Origin, now: Now) {
        self.trust.peers.insert(origin, PeerTrust::default());
        if let Some(link) = self.local.link_to(origin) {
            let (id, node) = (link.id(), &link.hello().name);
            tracing::error!(
                node,
                "refused a node that uses another database: give it a cluster.name and secret of its own"
            );
            self.on_link_down(id, origin.node, now);
        }
        self.local.membership.exclude(origin);
        self.note_other_database(origin, now);
        self.watch_other_databases(now);
        self.local.members_changed = true;
    }

    /// Returns the frame if it may be handled now. Otherwise holds it back until its sender is trusted.
    pub(super) fn screen(&mut self, node: NodeKey, frame: Frame, now: Now) -> Option<Frame> {
        let link = self.local.link(node)?;
        let origin = link.origin();
        let peer = self.trust.peers.entry(origin).or_default();
        if peer.is_proven && peer.held.is_empty() {
            return Some(frame);
        }
        let awaits_proof =
            !peer.is_proven && self.store_sync.is_ok() && link.up_for(now.mono) < PROOF_TIMEOUT;
        // A node that has never read its database has no data to protect, and needs its peers' data to start.
        let is_known = self.trust.known.contains_key(&node)
            || self.trust.known.is_empty() && !self.heartbeats.were_read();
        let is_trusted = peer.is_proven || is_known && !awaits_proof;
        let must_wait = match &frame {
            Frame::Entities(_)
            | Frame::Revocations { .. }
            | Frame::Applied { .. }
            | Frame::Outcome(_)
            | Frame::Summed(_)
            | Frame::Folded(_) => !is_trusted,
            Frame::Cells(batch) if batch.origin == TOTALS || batch.origin == SUMS => !is_trusted,
            // Hold back cells that the peer relays for other processes. It may use another database, as a
            // staging node does, and their usage would count before it is refused.
            Frame::Cells(batch) if batch.origin != origin => awaits_proof,
            Frame::CaughtUp => awaits_proof,
            _ => return Some(frame),
        };
        // Keep the order behind held frames, so that totals cannot overtake their set of folded processes.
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

    /// Handles the held frames whose sender is trusted by now, and removes the state of processes that are
    /// gone.
    pub(super) fn release_held_frames(&mut self, now: Now) {
        let local = &self.local;
        let link_to = |origin: &Origin| local.link_to(*origin).map(|link| link.id());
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
                self.close_link(link, origin.node, now);
            }
        }
    }
}
