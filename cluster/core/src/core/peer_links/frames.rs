//! Handles frames that arrive over links.

use std::time::Duration;

use policy::Timestamp;

use crate::core::partition::silence_timeout;
use crate::core::peer_links::peer::Peer;
use crate::core::{ClockSync, ClusterEvent, Core, Effect, LocalNode, Now};
use crate::lease::LeaseInput;
use crate::message::Frame;
use crate::origin::{NodeKey, Origin};

impl Core {
    pub(in crate::core) fn on_frame(&mut self, id: u64, node: NodeKey, frame: Frame, now: Now) {
        let silence_timeout = silence_timeout(self.local.config.sync_interval);
        let Some(link) = self.local.link_mut(node).filter(|link| link.id == id) else {
            // The frame belongs to a link that has been closed since.
            return;
        };
        link.note_heard(silence_timeout, now.mono);
        let origin = link.hello.origin;
        if let Some(peer) = self.local.peers.get_mut(&node) {
            peer.note_heard(now.mono);
        }
        self.local.membership.on_link_activity(origin, now.mono);
        if let Some(frame) = self.screen(node, frame, now) {
            self.handle_frame(origin, frame, now);
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each kind of frame")]
    pub(in crate::core) fn handle_frame(&mut self, origin: Origin, frame: Frame, now: Now) {
        let node = origin.node;
        match frame {
            Frame::Hello(_) => {}
            Frame::Digest(has) => {
                if let Some(link) = self.local.link_mut(node) {
                    link.sync.digest(&has, self.counter_sync.cells());
                }
            }
            Frame::Relay(wanted) => {
                if let Some(link) = self.local.link_mut(node) {
                    link.sync.relay(&wanted, now.mono);
                }
            }
            Frame::CaughtUp => {
                if let Some(link) = self.local.link_mut(node) {
                    link.note_caught_up();
                }
                self.ready.note_merged();
            }
            Frame::Cells(batch) => {
                self.counter_sync
                    .on_cells(node, &batch, now, &mut self.store_sync, &mut self.local)
            }
            Frame::Folded(folded) => self.on_peer_folded(&folded, now),
            Frame::Summed(processes) => {
                if let Some(link) = self.local.link_mut(node) {
                    link.sync.summed = Some(processes);
                }
            }
            Frame::HeartbeatRenewed => self.on_peer_renewal(origin),
            Frame::OtherDatabase => {
                let link = self.local.link(node).map(|link| link.id);
                self.local
                    .effects
                    .extend(link.map(|link| Effect::CloseLink { link }));
                self.refuse(origin, now);
            }
            Frame::Ack(acks) => self.on_acks(node, acks, now),
            Frame::Ping { number, sent } => self.local.send(
                node,
                Frame::Pong {
                    number,
                    echoed: sent,
                    wall: self.clock.raw(now),
                },
            ),
            Frame::Pong {
                number,
                echoed,
                wall,
            } => {
                self.on_pong(node, echoed, wall, now);
                self.round_trips
                    .link_answered(node, number, now, &mut self.local);
            }
            Frame::Suspect { about } => {
                let gone = self.local.membership.considers_gone(about);
                self.local.send(node, Frame::Verdict { about, gone });
            }
            Frame::Verdict { about, gone } => {
                self.local
                    .membership
                    .on_peer_verdict(about, node, gone, now.mono);
            }
            Frame::Lease(message) => {
                let from = origin;
                self.on_lease_input(LeaseInput::Message { from, message }, now);
            }
            Frame::Claims(update) => self.on_claim_update(node, update, now),
            Frame::Demand(report) => self.fair_balancer.merge(node.0, report, now.wall, now.mono),
            Frame::Entities(batch) => {
                self.entity_sync
                    .on_entities(node, batch, now, &mut self.local);
            }
            Frame::EntitiesWanted { after } => {
                self.entity_sync
                    .on_entities_requested(node, after, &mut self.local)
            }
            Frame::Revocations { id, revocations } => {
                self.revocations
                    .on_revocations(node, id, revocations, &mut self.local);
            }
            Frame::Received(id) => self
                .revocations
                .on_revocations_acked(node, id, &mut self.local),
            Frame::Applied { revision } => {
                self.entity_sync
                    .on_peer_applied(node, revision, now, &mut self.local)
            }
            Frame::Outcome(outcome) => {
                self.leader_tasks
                    .on_outcome(node, outcome, now, &mut self.local)
            }
            Frame::StoreAway { away } => {
                if let Some(peer) = self.local.peers.get_mut(&node) {
                    peer.store_away = away;
                }
                self.local.members_changed = true;
            }
            Frame::Drain => {
                self.local.on_peer_drain(node, now);
                self.local.members_changed = true;
            }
            Frame::Configuration(mark) => {
                if let Some(peer) = self.local.peers.get_mut(&node) {
                    peer.entities.set_configuration(mark);
                }
            }
            Frame::Notice(notice) => self.local.emit(ClusterEvent::Notice(notice)),
        }
    }

    fn on_acks(&mut self, node: NodeKey, acks: Vec<(Origin, u64)>, now: Now) {
        let me = self.local.config.me;
        let head = self.counter_sync.cells().seen(me);
        if let Some(link) = self.local.link_mut(node) {
            for (origin, ver) in acks {
                // A peer cannot acknowledge a version that this process has not published.
                let ver = if origin == me { ver.min(head) } else { ver };
                link.sync.acked(origin, ver, now.mono);
            }
        }
    }

    fn on_pong(&mut self, node: NodeKey, echoed: Duration, wall: Timestamp, now: Now) {
        let raw = self.clock.raw(now);
        let rtt = now.mono.saturating_sub(echoed);
        if let Some(link) = self.local.link_mut(node) {
            link.note_echo(echoed);
            link.add_sample(rtt, wall, raw);
        }
        self.clock.update_clock_target(&self.local);
    }
}

impl LocalNode {
    /// Records that a peer is about to leave. Gossip reports it too, but may be lost.
    fn on_peer_drain(&mut self, node: NodeKey, now: Now) {
        if let Some(origin) = self.link(node).map(|link| link.hello.origin) {
            self.membership.note_drain(origin, now.mono);
        }
    }

    fn other_clocks(&self) -> impl Iterator<Item = i64> {
        let links = self.peers.values().filter_map(Peer::link);
        let samples = links.filter_map(|link| link.best_sample());
        samples.map(|sample| sample.offset_ms)
    }
}

impl ClockSync {
    fn update_clock_target(&mut self, local: &LocalNode) {
        let offsets = local.other_clocks().collect();
        self.set_target(offsets);
    }

    /// Accepts steps of the wall clock while there is no other clock to compare with.
    pub(in crate::core) fn trust_own_clock(&mut self, local: &LocalNode) {
        if local.live_peers().next().is_none() && local.other_clocks().next().is_none() {
            self.accept_steps();
        }
    }
}
