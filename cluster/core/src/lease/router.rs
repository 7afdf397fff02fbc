//! Chooses where leases come from: the store, the store through a peer, or all peers together.
//!
//! A node calls the store directly while it can. After a failure it probes the store and one peer every 200
//! ms, and relays its calls through a peer that reaches the store. If none does, the peers grant leases
//! together, which needs every node that may be alive. For example, 3 nodes without the store keep getting
//! leases. If 1 of them also goes silent, the other 2 get none, because it may be spending the same budget.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{LEASE_VALIDITY, POLL_TIMEOUT};
use crate::origin::Origin;

/// How long the store or a nearby peer may take to reply before this node tries another route.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(400);

/// How often a node without the store tries to reach it, directly and through one peer.
const PROBE_EVERY: Duration = Duration::from_millis(200);

/// What the leases need to know about the nodes of the cluster, taken from the member list and the
/// heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    /// The processes that can be polled, with the names of their nodes.
    pub(crate) reachable: BTreeMap<Origin, String>,
    /// The names of all nodes that may be alive, this one included.
    pub(crate) members: BTreeSet<String>,
    /// True if the heartbeats in the store were read, so that `members` lists every node.
    pub(crate) is_complete: bool,
    /// The names of nodes that have shut down.
    pub(crate) departed: BTreeSet<String>,
    /// The number of nodes that the configuration or discovery names.
    pub(crate) configured: u64,
    /// The longest round trip to a peer.
    pub(crate) round_trip: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Store,
    /// Leases come from the store, through this peer.
    Relay(Origin),
    /// Every node that may be alive confirms each lease.
    Peers,
}

#[derive(Debug, Default)]
pub(super) struct Router {
    pub(super) fleet: Fleet,
    /// The members that an earlier process or the peers have listed. They count until the heartbeats are
    /// read.
    pub(super) inherited: BTreeSet<String>,
    /// True if this node's last call to the store has failed or is overdue.
    pub(super) store_is_away: bool,
    /// A peer that reaches the store, and relays calls while this node cannot.
    pub(super) relay: Option<Origin>,
    store_id: Option<u64>,
    /// Until this time, the store may lack claims that peers have, so each round polls them first.
    verify_until: Duration,
    /// After a start without the store, peers may still be writing their claims to it until this time.
    catching_up_until: Duration,
    /// Peers that did not reply to a poll, each with the time until which polls skip it.
    pub(super) silent: BTreeMap<Origin, Duration>,
    /// The earliest time to poll the peers for leases again, after a poll could not grant any.
    peers_retry_at: Duration,
    /// Since when every attempt to get a lease has failed.
    pub(super) stalled_since: Option<Duration>,
    next_probe: Duration,
    probes: usize,
}

impl Router {
    pub(super) fn set_fleet(&mut self, fleet: Fleet, now: Duration) {
        self.inherited
            .retain(|name| !fleet.is_complete && !fleet.departed.contains(name));
        self.relay = self.relay.filter(|it| fleet.reachable.contains_key(it));
        self.silent.retain(|_, until| now < *until);
        self.fleet = fleet;
    }

    pub(super) fn choose(&self, now: Duration) -> Option<Route> {
        if !self.store_is_away {
            return Some(Route::Store);
        }
        let has_peers = || now >= self.peers_retry_at && self.are_all(&self.pollable(), &[]);
        let relay = self.relay.map(Route::Relay);
        relay.or_else(|| has_peers().then_some(Route::Peers))
    }

    pub(super) fn reaches(&self, process: Origin) -> bool {
        self.fleet.reachable.contains_key(&process)
    }

    pub(super) fn pollable(&self) -> Vec<Origin> {
        let reachable = self.fleet.reachable.keys().copied();
        reachable
            .filter(|it| !self.silent.contains_key(it))
            .collect()
    }

    /// Returns the names of all nodes that may be alive; none if this process cannot know them.
    pub(super) fn members(&self) -> Vec<String> {
        if self.fleet.is_complete || !self.inherited.is_empty() {
            self.fleet.members.union(&self.inherited).cloned().collect()
        } else {
            Vec::new()
        }
    }

    /// Returns true if `peers` and this node include every known member and every node in `named`.
    fn are_all(&self, peers: &[Origin], named: &[String]) -> bool {
        let names = peers.iter().filter_map(|it| self.fleet.reachable.get(it));
        let names: BTreeSet<&String> = names.collect();
        let members = self
            .fleet
            .members
            .iter()
            .chain(&self.inherited)
            .chain(named);
        let others: BTreeSet<&String> = members.filter(|it| !names.contains(it)).collect();
        // An inherited list may be old, so most of the configured nodes have to take part too.
        let is_majority =
            self.fleet.is_complete || (names.len() as u64 + 1) * 2 > self.fleet.configured;
        // Exactly one member is not among the peers: this node itself.
        others.len() == 1 && is_majority
    }

    /// Returns true if the `peers` that replied to a poll may grant leases without the store. `named` has the
    /// members that they listed.
    pub(super) fn confirm(
        &mut self,
        peers: &[Origin],
        named: Vec<String>,
        has_ledger: bool,
        now: Duration,
    ) -> bool {
        let is_known = !named.is_empty() || !self.members().is_empty();
        let is_unanimous = is_known && has_ledger && self.are_all(peers, &named);
        if !is_unanimous {
            self.peers_retry_at = now + PROBE_EVERY;
        } else if !self.fleet.is_complete {
            self.inherited.extend(named);
        }
        is_unanimous
    }

    /// Returns true if the store may lack claims, so that a round must poll the peers for their claims first.
    pub(super) fn must_verify(&self, now: Duration) -> bool {
        let is_unsure = self.store_is_away || self.store_id.is_none();
        is_unsure || now < self.verify_until
    }

    /// Returns true if peers may have confirmed leases before this process began, and not stored them.
    pub(super) fn may_lack_claims(&self, now: Duration) -> bool {
        self.store_id.is_none() && self.store_is_away || now < self.catching_up_until
    }

    /// Records a response of the store. Returns true if it may have lost data since the last one.
    pub(super) fn note_response(&mut self, store_id: u64, route: Route, now: Duration) -> bool {
        let before = self.store_id.replace(store_id);
        if before.is_none() && self.store_is_away {
            self.catching_up_until = now + POLL_TIMEOUT;
        }
        if before != Some(store_id) || self.store_is_away {
            // Within `LEASE_VALIDITY`, every lease that is in use is renewed and so reaches the store.
            self.verify_until = now + LEASE_VALIDITY;
        }
        match route {
            Route::Relay(peer) => self.relay = Some(peer).filter(|_| self.store_is_away),
            _ => (self.store_is_away, self.relay) = (false, None),
        }
        self.stalled_since = None;
        before.is_some_and(|before| before != store_id)
    }

    pub(super) fn note_failure(&mut self, route: Route) {
        match route {
            Route::Store => self.store_is_away = true,
            Route::Relay(peer) => self.relay = self.relay.filter(|relay| *relay != peer),
            Route::Peers => {}
        }
    }

    pub(super) fn stalled_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.stalled_since.unwrap_or(now))
    }

    /// Returns the timeout for a poll or a call, which grows with the round trip to the peers.
    pub(super) fn patience(&self) -> Duration {
        (ROUTE_TIMEOUT + self.fleet.round_trip * 2).min(POLL_TIMEOUT / 2)
    }

    /// Returns the routes to the store that should be tried now.
    pub(super) fn due_probes(&mut self, now: Duration) -> Vec<Route> {
        if !self.store_is_away || now < self.next_probe {
            return Vec::new();
        }
        self.next_probe = now + PROBE_EVERY;
        self.probes = (self.probes + 1) % self.fleet.reachable.len().max(1);
        let peer = self.fleet.reachable.keys().nth(self.probes);
        let relay = peer
            .filter(|_| self.relay.is_none())
            .copied()
            .map(Route::Relay);
        relay.into_iter().chain([Route::Store]).collect()
    }
}
