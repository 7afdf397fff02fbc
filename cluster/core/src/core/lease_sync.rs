//! Connects the leases of strict limits with the members, their links and the replicated counters.

use std::time::Duration;

use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Effect, HeartbeatTable, LocalNode, Now};
use crate::lease::{Fleet, LeaseEffect, LeaseInput};
use crate::lease_message::SavedLeases;
use crate::membership::Member;
use crate::message::Frame;
use crate::reachability::MemberState;

/// How often the leases get a new view of the members while strict limits are in use.
const FLEET_AGE: Duration = Duration::from_millis(50);
const IDLE_FLEET_AGE: Duration = Duration::from_millis(500);

impl Core {
    /// Restores the lease state that the previous process saved to disk.
    pub fn restore_leases(&mut self, saved: SavedLeases, now: Now) {
        self.leases.restore(saved, now);
    }

    pub(super) fn on_lease_input(&mut self, input: LeaseInput, now: Now) {
        self.refresh_fleet(FLEET_AGE, now);
        self.leases.handle(input, &self.counter_sync, now);
        self.apply_lease_effects();
    }

    pub(super) fn tick_leases(&mut self, now: Now) {
        let changed = self.counter_sync.take_changed_strict();
        if !changed.is_empty() {
            self.on_lease_input(LeaseInput::Changed(changed), now);
        }
        if self.leases.is_idle() {
            self.refresh_fleet(IDLE_FLEET_AGE, now)
        } else {
            self.refresh_fleet(FLEET_AGE, now)
        }
        self.leases.tick(&self.counter_sync, now);
        self.apply_lease_effects();
    }

    fn apply_lease_effects(&mut self) {
        for effect in self.leases.take_effects() {
            match effect {
                LeaseEffect::Send { to, message } => {
                    if self.local.link_to(to).is_some() {
                        self.local.send(to.node, Frame::Lease(message));
                    }
                }
                effect => self.local.effects.push(Effect::Lease(effect)),
            }
        }
    }

    fn refresh_fleet(&mut self, max_age: Duration, now: Now) {
        if self.fleet_at.is_none_or(|at| now.mono >= at + max_age) {
            self.fleet_at = Some(now.mono);
            let fleet = LeaseInput::Fleet(fleet(now, &self.heartbeats, &self.local));
            self.leases.handle(fleet, &self.counter_sync, now);
        }
    }
}

/// Returns true unless the member has certainly ended. Silence alone is no proof, because this node may be
/// the one that is partitioned.
fn may_hold_leases(member: &Member, heartbeats: &HeartbeatTable, local: &LocalNode) -> bool {
    member.is_live() || !heartbeats.is_gone(member, local) && !heartbeats.is_stale(member.origin())
}

fn fleet(now: Now, heartbeats: &HeartbeatTable, local: &LocalNode) -> Fleet {
    let mut fleet = Fleet {
        // After a handover, this process does not learn of new nodes, not even of its successor.
        is_complete: heartbeats.were_read() && !local.left,
        configured: local.config.configured_nodes,
        ..Fleet::default()
    };
    for link in local.peers.values().filter_map(Peer::link) {
        let hello = link.hello();
        if !link.is_quiet(now.mono) {
            fleet.reachable.insert(hello.origin, hello.name.clone());
            let round_trip = link.best_sample().map(|sample| sample.rtt);
            fleet.round_trip = fleet.round_trip.max(round_trip.unwrap_or_default());
        }
    }
    for member in local.membership.members() {
        let name = member.identity.name.clone();
        if member.state == MemberState::Left {
            fleet.departed.insert(name);
        } else if may_hold_leases(member, heartbeats, local) {
            fleet.members.insert(name);
        }
    }
    let non_members = heartbeats.non_members();
    let running = non_members.filter(|(key, it)| !heartbeats.is_stale(it.origin(*key)));
    let names = running.map(|(_, it)| it.name().to_owned());
    fleet
        .members
        .extend(names.chain([local.config.name.clone()]));
    fleet
}
