//! Handles frames that arrive over links.

use std::time::Duration;

use policy::Timestamp;

use crate::core::partition::silence_timeout;
use crate::core::peer_links::peer::Peer;
use crate::core::{ClusterEvent, Core, Effect, Now};
use crate::lease::LeaseInput;
use crate::message::Frame;
use crate::origin::{NodeKey, Origin};

impl Core {
    pub(in crate::core) fn on_frame(&mut self, id: u64, node: NodeKey, frame: Frame, now: Now) {
        let silence_timeout = silence_timeout(self.config.sync_interval);
        let Some(link) = self.link_mut(node).filter(|link| link.id == id) else {
            // The link was closed meanwhile.
            return;
        };
        link.note_heard(silence_timeout, now.mono);
        let origin = link.hello.origin;
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.note_heard(now.mono);
        }
        self.membership.on_link_activity(origin, now.mono);
        match frame {
            Frame::Hello(_) => {}
            Frame::Digest(has) => {
                let peer = self.peers.get_mut(&node);
                if let Some(link) = peer.and_then(Peer::link_mut) {
                    link.sync.digest(&has, self.counter_sync.cells());
                }
            }
            Frame::Relay(wanted) => {
                if let Some(link) = self.link_mut(node) {
                    link.sync.relay(&wanted, now.mono);
                }
            }
            Frame::CaughtUp => {
                if let Some(link) = self.link_mut(node) {
                    link.note_caught_up();
                }
                self.ready.note_merged();
            }
            Frame::Cells(batch) => self.on_cells(node, &batch, now),
            Frame::Ack(acks) => self.on_acks(node, acks, now),
            Frame::Ping { number, sent } => self.send(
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
                self.link_answered(node, number, now);
            }
            Frame::Suspect { about } => {
                let gone = self.membership.considers_gone(about);
                self.send(node, Frame::Verdict { about, gone });
            }
            Frame::Verdict { about, gone } => {
                self.membership.on_peer_verdict(about, node, gone, now.mono);
            }
            Frame::Lease(message) => {
                let from = origin;
                self.on_lease_input(LeaseInput::Message { from, message }, now);
            }
            other => self.on_state_frame(node, other, now),
        }
    }

    fn on_acks(&mut self, node: NodeKey, acks: Vec<(Origin, u64)>, now: Now) {
        self.figures.acks_received += 1;
        let me = self.config.me;
        let head = self.counter_sync.cells().seen(me);
        if let Some(link) = self.link_mut(node) {
            for (origin, ver) in acks {
                // A peer cannot have more cells of this process than exist.
                let ver = if origin == me { ver.min(head) } else { ver };
                link.sync.acked(origin, ver, now.mono);
            }
        }
    }

    fn on_pong(&mut self, node: NodeKey, echoed: Duration, wall: Timestamp, now: Now) {
        let raw = self.clock.raw(now);
        let rtt = now.mono.saturating_sub(echoed);
        if let Some(link) = self.link_mut(node) {
            link.note_echo(echoed);
            link.samples.add(rtt, wall, raw);
        }
        self.update_clock_target();
    }

    fn on_state_frame(&mut self, node: NodeKey, frame: Frame, now: Now) {
        match frame {
            Frame::Entities(batch) => self.on_entities(node, batch),
            Frame::EntitiesWanted { after } => self.on_entities_requested(node, after),
            Frame::Revocations { id, revocations } => {
                self.on_revocations(node, id, revocations);
            }
            Frame::Received(id) => self.on_revocations_acked(node, id),
            Frame::Applied { revision } => self.on_peer_applied(node, revision, now),
            Frame::Outcome(outcome) => self.on_outcome(node, outcome, now),
            Frame::StoreAway { away } => {
                if let Some(peer) = self.peers.get_mut(&node) {
                    peer.store_away = away;
                }
                self.members_changed = true;
            }
            Frame::Drain => {
                self.on_peer_drain(node, now);
                self.members_changed = true;
            }
            Frame::Configuration(mark) => {
                if let Some(peer) = self.peers.get_mut(&node) {
                    peer.entities.set_configuration(mark);
                }
            }
            Frame::Notice(notice) => {
                let event = ClusterEvent::Notice(notice);
                self.effects.push(Effect::ClusterEvent(event));
            }
            _ => {}
        }
    }

    /// Records that a peer is about to leave. Gossip reports it too, but may be lost.
    fn on_peer_drain(&mut self, node: NodeKey, now: Now) {
        if let Some(origin) = self.link(node).map(|link| link.hello.origin) {
            self.membership.note_drain(origin, now.mono);
        }
    }

    fn update_clock_target(&mut self) {
        let offsets = self.other_clocks().collect();
        self.clock.set_target(offsets);
    }

    fn other_clocks(&self) -> impl Iterator<Item = i64> {
        let links = self.peers.values().filter_map(Peer::link);
        let samples = links.filter_map(|link| link.samples.best());
        samples.map(|sample| sample.offset_ms)
    }

    /// Accepts steps of the wall clock while there is no other clock to compare with.
    pub(in crate::core) fn trust_own_clock(&mut self) {
        if self.live_peers().next().is_none() && self.other_clocks().next().is_none() {
            self.clock.accept_steps();
        }
    }
}
