//! Maintains the links to other members.
//!
//! Of each pair the node with the lower key dials. A lost link is dialled again at once, then with
//! exponential backoff.

mod frames;
pub(super) mod peer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use policy::Backoff;
use rand::RngExt;

use crate::cell::MAX_ORIGINS;
use crate::core::peer_links::peer::{Peer, PeerLink};
use crate::core::{
    Core, CounterSync, Effect, HeartbeatTable, LocalNode, MAINTENANCE_INTERVAL, Now,
    PartitionState, StartupState,
};
use crate::fold::Folded;
use crate::membership::{DuplicateIdentity, Member, MembershipEffect};
use crate::message::{Frame, Hello};
use crate::origin::{NodeKey, Origin};
use crate::reachability::{ExchangeFailure, ProbeOutcome};
use crate::replication::MAX_RELAYED_ORIGINS;
use crate::sums::SUMS;

/// The backoff between attempts to open a link: from 100 ms up to 5 s.
const REDIAL: Backoff = Backoff::from_millis(100, 5_000);

/// A dial without a result is repeated after this time: the host may have slept.
const DIAL_RETRY_AFTER: Duration = Duration::from_secs(2);

/// Interval between pings on a link; shorter in a small cluster, which can afford more.
const PING_INTERVAL: Duration = Duration::from_millis(500);
const SMALL_CLUSTER_PING_INTERVAL: Duration = Duration::from_millis(250);
const SMALL_CLUSTER_SIZE: usize = 10;

/// Every link carries data within this many sync intervals, so that silence indicates a failure.
const KEEPALIVE_INTERVALS: u32 = 2;

/// A link that has been silent for this long is closed.
const LINK_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which this node sends its version vector to a random peer, to find missing cells.
const DIGEST_EVERY: Duration = Duration::from_secs(10);

/// The shorter interval between digests while cells may be missing, as after a member went down.
const FAST_DIGEST_INTERVAL: Duration = Duration::from_millis(500);
const FAST_DIGEST_COUNT: u32 = 8;

impl Core {
    pub(super) fn on_link_up(&mut self, id: u64, hello: Hello, now: Now) {
        let node = hello.origin.node;
        let older = self
            .local
            .link(node)
            .is_some_and(|link| link.hello.origin.boot > hello.origin.boot);
        let foreign =
            node == self.local.config.me.node || hello.cluster != self.local.config.cluster;
        if foreign || older || self.local.is_named_otherwise(&hello) {
            tracing::warn!(
                node = hello.name,
                cluster = hello.cluster,
                "link rejected: the peer's cluster or identity does not match"
            );
            self.local.effects.push(Effect::CloseLink { link: id });
            if let Some(peer) = self.local.peers.get_mut(&node) {
                peer.dial.pending = None;
                peer.dial.not_before = now.mono + REDIAL.max;
            }
            return;
        }
        if !self.admit_link(id, hello.origin, now) {
            return;
        }
        if let Some(old) = self.local.link(node) {
            let (old, origin) = (old.id, old.hello.origin);
            self.local.effects.push(Effect::CloseLink { link: old });
            self.local.membership.on_link_down(origin, now.mono);
        }
        self.local.figures.links_up += 1;
        let (origin, caps) = (hello.origin, hello.caps);
        let me = self.local.config.me;
        let peer = self.local.peers.entry(node).or_default();
        peer.build.clone_from(&hello.build);
        peer.note_heard(now.mono);
        peer.dial = Default::default();
        peer.entities.on_link_up();
        peer.store_away = false;
        let link = PeerLink::new(id, me, hello, now.mono);
        peer.set_link(link);
        self.local.membership.on_link_up(origin, now.mono);
        self.counter_sync.note_live(&self.local);
        self.send_initial_state(node, now);
        self.link_claims(node, caps);
    }

    /// Sends the first frames of a new link.
    fn send_initial_state(&mut self, node: NodeKey, now: Now) {
        if self.heartbeats.was_just_renewed(now.mono) {
            self.local.send(node, Frame::HeartbeatRenewed);
        }
        if *self.counter_sync.folded() != Folded::default() {
            self.local
                .send(node, Frame::Folded(self.counter_sync.folded().clone()));
        }
        if self.ready.knows_clock() {
            let digest = self.counter_sync.digest();
            self.local.send(node, Frame::Digest(digest));
        } else if let Some(link) = self.local.link_mut(node) {
            // Compare clocks first. The peer's cells are requested once cluster time is known.
            let number = link.new_ping();
            let sent = now.mono;
            self.local.send(node, Frame::Ping { number, sent });
        }
        if let Some(revision) = self.entity_sync.applied() {
            self.local.send(node, Frame::Applied { revision });
        }
        if let Some(mark) = self.entity_sync.configuration().cloned() {
            self.local.send(node, Frame::Configuration(mark));
        }
        if self.local.draining {
            self.local.send(node, Frame::Drain);
        }
        if self.leader_tasks.has_lost_store() {
            self.local.send(node, Frame::StoreAway { away: true });
        }
        self.revocations.send_revocations(node, &mut self.local);
        self.leader_tasks.send_outcomes(node, &mut self.local);
    }

    pub(super) fn close_link(&mut self, link: u64, node: NodeKey, now: Now) {
        self.local.effects.push(Effect::CloseLink { link });
        self.on_link_down(link, node, now);
    }

    pub(super) fn on_link_down(&mut self, id: u64, node: NodeKey, now: Now) {
        let Some(peer) = self.local.peers.get_mut(&node) else {
            return;
        };
        let Some(link) = peer.take_link(id) else {
            return;
        };
        self.local.figures.links_down += 1;
        peer.dial.not_before = now.mono;
        self.local
            .membership
            .on_link_down(link.hello.origin, now.mono);
        self.revocations.unlinked(node);
    }

    /// Dials members, sends pings and digests, and closes links that are dead.
    pub(super) fn maintain_links(&mut self, now: Now) {
        self.local.dial_members(now);
        let mut dead = Vec::new();
        let mut pings = Vec::new();
        let every = match self.local.peers.len() {
            ..=SMALL_CLUSTER_SIZE => SMALL_CLUSTER_PING_INTERVAL,
            _ => PING_INTERVAL,
        };
        let silence = (self.local.config.sync_interval * KEEPALIVE_INTERVALS)
            .saturating_sub(MAINTENANCE_INTERVAL);
        for (node, peer) in &mut self.local.peers {
            let Some(link) = peer.link_mut() else {
                continue;
            };
            let due = link.has_been_silent(silence, now.mono) || now.mono >= link.next_ping;
            if link.silent_for(now.mono) >= LINK_IDLE_TIMEOUT {
                dead.push((*node, link.id));
            } else if due {
                link.next_ping = now.mono + every;
                pings.push((*node, link.new_ping()));
            }
        }
        for (node, link) in dead {
            self.close_link(link, node, now);
        }
        for (node, number) in pings {
            let sent = now.mono;
            self.local.send(node, Frame::Ping { number, sent });
        }
        if now.mono >= self.anti_entropy.next_digest {
            let hurried = self.anti_entropy.hurried_digests > 0;
            self.anti_entropy.hurried_digests = self.anti_entropy.hurried_digests.saturating_sub(1);
            self.anti_entropy.next_digest = now.mono
                + if hurried {
                    FAST_DIGEST_INTERVAL
                } else {
                    DIGEST_EVERY
                };
            send_digest_to_one(&self.ready, &self.counter_sync, &mut self.local);
        }
        self.anti_entropy
            .request_relays(now, &self.partition, &self.counter_sync, &mut self.local);
    }

    /// Restarts every link and reads the store again. This recovers cells that were rejected for lack of
    /// room, or that seemed too far in the future before cluster time jumped.
    pub(super) fn resync_all(&mut self, now: Now) {
        self.counter_sync.mark_incomplete();
        self.store_sync.reload_at(now.mono);
        for node in self.local.linked() {
            if let Some(link) = self.local.link(node).map(|link| link.id) {
                self.close_link(link, node, now);
            }
        }
    }

    pub(super) fn on_exchange_response(
        &mut self,
        to: SocketAddr,
        result: Result<&[u8], ExchangeFailure>,
        now: Now,
    ) {
        if let Err(failure) = result {
            self.round_trips
                .exchange_failed(to, failure, &mut self.local);
        }
        self.local
            .membership
            .on_exchange_response(to, result, now.mono);
    }

    pub(super) fn apply_membership_effects(&mut self, now: Now) {
        for effect in self.local.membership.take_effects() {
            match effect {
                MembershipEffect::Datagram { to, bytes } => {
                    self.local.effects.push(Effect::Datagram { to, bytes });
                }
                MembershipEffect::Exchange { to, bytes } => {
                    self.local.effects.push(Effect::Exchange { to, bytes });
                }
                MembershipEffect::ProbeLink { node, addr } => {
                    self.local.effects.push(Effect::ProbeLink { node, addr });
                }
                MembershipEffect::AskOthers { about } => {
                    self.local
                        .send_all(&Frame::Suspect { about }, Some(about.node));
                }
                MembershipEffect::Up(origin) => self.on_member_up(origin, now),
                MembershipEffect::Down { origin, left } => self.on_member_down(origin, left, now),
                MembershipEffect::Changed(_) => self.local.members_changed = true,
                MembershipEffect::NameTaken { by, name } => {
                    tracing::error!(
                        %by,
                        name,
                        "another live node has the same cluster.node_id: change one of the two"
                    );
                    self.local.name_taken = Some(by);
                }
                MembershipEffect::Answered(ping) => {
                    self.round_trips.ping_answered(ping, now, &mut self.local)
                }
                MembershipEffect::KeyTaken(duplicate) => {
                    self.local.on_duplicate_identity(duplicate)
                }
            }
        }
    }

    fn on_member_up(&mut self, origin: Origin, now: Now) {
        self.local.figures.members_up += 1;
        // Reset the dial backoff, because failures from before the member came up are irrelevant.
        self.local.peers.entry(origin.node).or_default().dial = Default::default();
        self.local.members_changed = true;
        self.local.name_taken = self.local.membership.name_taken_by();
        let is_earlier = |known: Origin| known.node == origin.node && known.boot < origin.boot;
        if self.counter_sync.known_origins().any(is_earlier) {
            // The member's previous process may have stored more usage than it sent, so reload the store.
            self.store_sync
                .reload_at(now.mono + crate::core::store_sync::RELOAD_AFTER_DEATH);
        }
    }

    fn on_member_down(&mut self, origin: Origin, left: bool, now: Now) {
        tracing::info!(%origin, left, "a member is gone");
        if left {
            self.local.figures.members_left += 1
        } else {
            self.local.figures.members_down += 1
        }
        self.local.members_changed = true;
        self.local.name_taken = self.local.membership.name_taken_by();
        self.anti_entropy.hurry_digests(now.mono);
        // A member that leaves closes its own links, because its last cells may still be in flight.
        if !left && let Some(link) = self.local.link_to(origin) {
            self.close_link(link.id, origin.node, now);
        }
        self.store_sync
            .reload_at(now.mono + crate::core::store_sync::RELOAD_AFTER_DEATH);
    }
}

impl LocalNode {
    pub(super) fn live_origins(&self) -> BTreeSet<Origin> {
        let links = self.peers.values().filter_map(Peer::link);
        let linked = links.map(|link| link.hello.origin);
        self.live_peers()
            .map(Member::origin)
            .chain(linked)
            .collect()
    }

    /// Sends a frame to a node, if there is a link.
    pub(super) fn send(&mut self, node: NodeKey, frame: Frame) {
        if let Some(link) = self.link_mut(node) {
            link.has_sent = true;
            let link = link.id;
            self.effects.push(Effect::Frame { link, frame });
        }
    }

    /// Sends a frame to every linked node other than `except`.
    pub(super) fn send_all(&mut self, frame: &Frame, except: Option<NodeKey>) {
        for (node, peer) in &mut self.peers {
            if let Some(link) = peer.link_mut().filter(|_| Some(*node) != except) {
                link.has_sent = true;
                self.effects.push(Effect::Frame {
                    link: link.id,
                    frame: frame.clone(),
                });
            }
        }
    }

    /// Sends a frame to all linked nodes of this region.
    pub(super) fn send_region(&mut self, frame: &Frame) {
        for node in self.linked() {
            let region = self.link(node).map(|link| &link.hello.region);
            if region == Some(&self.config.region) {
                self.send(node, frame.clone());
            }
        }
    }

    /// Returns true if this node key is known under another name than the hello has, which means a different
    /// node. A renamed node returns with a later boot number, after its last link has ended.
    fn is_named_otherwise(&self, hello: &Hello) -> bool {
        let linked = self.link(hello.origin.node);
        let member = self.membership.by_node(hello.origin.node);
        let member = member.filter(|member| member.identity.boot >= hello.origin.boot);
        linked.is_some_and(|link| link.hello.name != hello.name)
            || member.is_some_and(|member| member.identity.name != hello.name)
    }

    pub(super) fn dial_failed(&mut self, node: NodeKey, refused: bool, now: Now) {
        let jitter = self.rng.random_range(0.5..1.0);
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        let dial = &mut peer.dial;
        dial.pending = None;
        dial.failures = dial.failures.saturating_add(1);
        let wait = REDIAL.after(dial.failures);
        dial.not_before = now.mono + wait.mul_f64(jitter);
        let outcome = if refused {
            ProbeOutcome::Refused
        } else {
            ProbeOutcome::Silent
        };
        self.membership.on_link_probed(node, outcome, now.mono);
    }

    fn dial_members(&mut self, now: Now) {
        let me = self.config.me.node;
        let due: Vec<(NodeKey, String, SocketAddr)> = self
            .live_peers()
            .filter(|member| me < member.identity.node)
            .filter(|member| match self.peers.get(&member.identity.node) {
                None => true,
                Some(peer) => {
                    let boot = peer.link().map(|link| link.hello.origin.boot);
                    boot.is_none_or(|boot| boot < member.identity.boot)
                        && peer
                            .dial
                            .pending
                            .is_none_or(|since| now.mono >= since + DIAL_RETRY_AFTER)
                        && now.mono >= peer.dial.not_before
                }
            })
            .map(|member| {
                let identity = &member.identity;
                (identity.node, identity.name.clone(), identity.link_addr())
            })
            .collect();
        for (node, name, addr) in due {
            self.peers.entry(node).or_default().dial.pending = Some(now.mono);
            self.effects.push(Effect::Dial { node, name, addr });
        }
    }

    pub(super) fn on_exchange_request(&mut self, exchange: u64, bytes: &[u8], now: Now) {
        match self.membership.on_exchange_request(bytes, now.mono) {
            Ok(bytes) => self
                .effects
                .push(Effect::AnswerExchange { exchange, bytes }),
            Err(error) => tracing::debug!(%error, "member list exchange rejected"),
        }
    }

    fn on_duplicate_identity(&mut self, duplicate: Option<DuplicateIdentity>) {
        self.members_changed = true;
        match duplicate {
            None => tracing::info!("the other process with this node's key is gone"),
            Some(duplicate) => tracing::error!(
                at = %duplicate.addr,
                boot = duplicate.origin.boot,
                came_first = duplicate.is_first,
                "another live process has this node's key, because a data_dir was copied: when \
                 tyr_usage_waiting_bytes is near 0, stop one of the two and empty its data_dir"
            ),
        }
    }

    /// Removes members that have been down for `forget_after`, and the state of peers that are gone. Only the
    /// store can show that a member has ended: a silent member may be partitioned, and still hold leases.
    pub(super) fn forget_peers(&mut self, heartbeats: &HeartbeatTable, now: Now) {
        let (forget_after, is_current) = (self.config.forget_after, !heartbeats.is_late(now.mono));
        self.membership.forget(|member| {
            is_current
                && now.mono >= member.since + forget_after
                && heartbeats.was_old(member.origin())
        });
        let membership = &self.membership;
        self.peers.retain(|node, peer: &mut Peer| {
            peer.link().is_some() || membership.by_node(*node).is_some()
        });
    }
}

impl CounterSync {
    /// Returns this node's version vector. The version is 0 for cells from the store, which have none. It is
    /// `u64::MAX` for a summed process, so that no node but the process itself sends its cells again.
    pub(super) fn digest(&self) -> Vec<(Origin, u64)> {
        let origins = self.cells().origins();
        let mut digest: BTreeMap<_, _> = origins.map(|(it, cells)| (it, cells.seen())).collect();
        let summed = &self.summed.processes;
        if !summed.is_empty() {
            digest.insert(SUMS, 0);
        }
        // The list is cut so that it fits a frame. That only causes cells to be sent again.
        let listed = summed.iter().take(2 * MAX_ORIGINS);
        digest.extend(listed.map(|process| (*process, u64::MAX)));
        digest.into_iter().collect()
    }

    /// Sends the version vector to every linked node, which responds with the cells that this node lacks.
    pub(super) fn send_digest_to_all(&self, local: &mut LocalNode) {
        local.send_all(&Frame::Digest(self.digest()), None);
    }
}

/// Schedules the digests and relay requests that repair missed cells.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    next_digest: Duration,
    hurried_digests: u32,
    next_relay_request: Duration,
}

impl AntiEntropy {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            next_digest: now + DIGEST_EVERY,
            hurried_digests: 0,
            next_relay_request: now,
        }
    }

    /// Asks all peers for the cells of members that are alive but have no link to this node.
    fn request_relays(
        &mut self,
        now: Now,
        partition: &PartitionState,
        counter_sync: &CounterSync,
        local: &mut LocalNode,
    ) {
        if now.mono < self.next_relay_request {
            return;
        }
        let origins = local.live_peers().map(Member::origin);
        let unlinked = origins.filter(|origin| {
            partition.is_unreachable(origin.node) && !local.reports_directly(*origin, now)
        });
        let wanted = unlinked.map(|origin| (origin, counter_sync.cells().seen(origin)));
        let wanted: Vec<(Origin, u64)> = wanted.take(MAX_RELAYED_ORIGINS).collect();
        if !wanted.is_empty() {
            self.next_relay_request = now.mono + FAST_DIGEST_INTERVAL;
            local.send_all(&Frame::Relay(wanted), None);
        }
    }

    /// Sends the next digests (this node's version vector) sooner, because this node or another one may lack
    /// cells.
    pub(super) fn hurry_digests(&mut self, now: Duration) {
        self.hurried_digests = FAST_DIGEST_COUNT;
        self.next_digest = self.next_digest.min(now + FAST_DIGEST_INTERVAL);
    }
}

fn send_digest_to_one(ready: &StartupState, counter_sync: &CounterSync, local: &mut LocalNode) {
    let linked = local.linked();
    if linked.is_empty() || !ready.knows_clock() {
        return;
    }
    let node = linked[local.rng.random_range(0..linked.len())];
    let digest = counter_sync.digest();
    local.send(node, Frame::Digest(digest));
}
