//! Chooses where leases come from: the store, the store through a peer, or all peers together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{LEASE_VALIDITY, POLL_TIMEOUT};
use crate::origin::Origin;

/// How long the store or a nearby peer may take before this node tries another way.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(400);

/// How often a node without the store tries to reach it, directly and through one peer.
const PROBE_EVERY: Duration = Duration::from_millis(200);

/// The other nodes, as membership sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    /// The processes that can be polled, with the names of their nodes.
    pub(crate) reachable: BTreeMap<Origin, String>,
    /// The names of all nodes that may be alive, this one included.
    pub(crate) members: BTreeSet<String>,
    /// True if the heartbeats in the store were read, so that `members` lacks no node.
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
    /// The store, through this peer.
    Relay(Origin),
    /// Every node that may be alive confirms each lease.
    Peers,
}

#[derive(Debug, Default)]
pub(super) struct Router {
    pub(super) fleet: Fleet,
    /// The members according to an earlier process or to peers, until the heartbeats are read.
    pub(super) inherited: BTreeSet<String>,
    /// True if this node's last call to the store has failed or is overdue.
    pub(super) store_is_away: bool,
    /// A peer that reaches the store.
    pub(super) relay: Option<Origin>,
    store_id: Option<u64>,
    /// Until then the store may lack claims that peers have.
    verify_until: Duration,
    /// After a start without the store: until then, peers are still storing their claims.
    catching_up_until: Duration,
    /// Peers that have not answered a poll, and until when they are left out.
    pub(super) silent: BTreeMap<Origin, Duration>,
    /// After peers have named a node that this one does not reach: when to ask them again.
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

    /// Returns true if these peers and this node are all known members, and all `named` ones.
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
        // This node is the one that remains.
        others.len() == 1 && is_majority
    }

    /// Returns true if the peers that have answered a poll may grant leases. `named`: the members
    /// according to them.
    pub(super) fn confirm(
        &mut self,
        peers: &[Origin],
        named: Vec<String>,
        has_ledger: bool,
        now: Duration,
    ) -> bool {
        let is_known = !named.is_empty() || !self.members().is_empty();
        let is_unanimous = is_known && has_ledger && self.are_all(peers, &named);
        match is_unanimous {
            true if !self.fleet.is_complete => self.inherited.extend(named),
            true => {}
            false => self.peers_retry_at = now + PROBE_EVERY,
        }
        is_unanimous
    }

    /// Returns true if the store may lack claims, so that peers have to be asked for theirs first.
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
            // All leases are renewed within this time.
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

    /// How long a response may take.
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
