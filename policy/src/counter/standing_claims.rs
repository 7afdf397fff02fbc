//! Standing claims: the room that waiting requests need of a limit, and that later requests leave free.
//!
//! Each node lists the first request of its first waiting keys, in the order of its queue, and sends that
//! list to its peers. A request is admitted only if it fits beside the claims that are ahead of it. A new
//! request is behind all of them. For a request that has its turn, the lists of all nodes are merged by rank:
//! the team with the fewest running requests per weight, then the team that was served longest ago, then the
//! same for keys, and then the arrival.
//!
//! For example, a batch job fills the queue of two slots at node A, and a chat waits at node B. When a slot
//! becomes free at A, the batch job still has a running request and the chat has none, so A leaves the slot
//! to B.
//!
//! Claims only refuse, so a late or lost list can make the order unfair, but never exceeds a limit.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::Counter;
use crate::fair::Tenant;
use crate::time::Timestamp;

/// The most claims that one node holds on one limit.
pub const MAX_STANDING_CLAIMS: usize = 8;

/// The standing claims of one node on one limit, in the order of its queue.
pub type NodeClaims = Arc<[StandingClaim]>;

/// What the first waiting request of a key needs of a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandingClaim {
    /// The request's ticket on its own node; 0 on other nodes.
    pub ticket: u64,
    pub amount: u64,
    /// When the request began to wait.
    pub arrived_at: Timestamp,
    pub team: Tenant,
    pub of_team: RecentService,
    pub key: Arc<str>,
    pub of_key: RecentService,
}

/// What a team or key has received of a limit on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentService {
    /// Grows with the running requests, and falls with the weight.
    pub load: u64,
    /// When a request last left the queue in its turn; 0 if none has since the team or key began to wait.
    pub served_at: Timestamp,
}

/// What a request has earned by waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seniority {
    /// The ticket of the request's latest place in a queue.
    pub ticket: u64,
    /// When the request began to wait.
    pub arrived_at: Timestamp,
}

/// The claims on one counter. They are created when a request first waits for it on any node.
#[derive(Debug, Default)]
pub(super) struct StandingClaims {
    own: ArcSwap<NodeClaims>,
    remote: ArcSwap<Vec<NodeClaims>>,
}

/// The service of each team and key, summed over several nodes.
#[derive(Debug, Default)]
pub(crate) struct FleetService<'a> {
    teams: HashMap<&'a Tenant, Total>,
    keys: HashMap<&'a str, Total>,
}

#[derive(Clone, Copy, Debug)]
struct Total {
    load: u64,
    served_at: Timestamp,
    first_arrival: Timestamp,
}

/// The smaller rank goes first.
type Rank = ((u64, Timestamp), (u64, Timestamp), Timestamp);

impl Total {
    const NONE: Self = Self {
        load: 0,
        served_at: Timestamp(0),
        first_arrival: Timestamp::NEVER,
    };

    fn add(&mut self, load: u64, served_at: Timestamp, arrived_at: Timestamp) {
        self.load = self.load.saturating_add(load);
        self.served_at = self.served_at.max(served_at);
        self.first_arrival = self.first_arrival.min(arrived_at);
    }

    /// A long queue earns no priority, because the time counts from the latest service.
    fn rank(self) -> (u64, Timestamp) {
        (self.load, self.served_at.max(self.first_arrival))
    }
}

impl<'a> FleetService<'a> {
    pub(crate) fn of(nodes: impl Iterator<Item = &'a NodeClaims>) -> Self {
        let mut fleet = Self::default();
        for claims in nodes {
            for (index, claim) in claims.iter().enumerate() {
                let (of_team, of_key) = (claim.of_team, claim.of_key);
                // Each claim repeats the load of its team on that node.
                let is_repeated = claims[..index].iter().any(|it| it.team == claim.team);
                let team_load = if is_repeated { 0 } else { of_team.load };
                let team = fleet.teams.entry(&claim.team).or_insert(Total::NONE);
                team.add(team_load, of_team.served_at, claim.arrived_at);
                let key = fleet.keys.entry(&claim.key).or_insert(Total::NONE);
                key.add(of_key.load, of_key.served_at, claim.arrived_at);
            }
        }
        fleet
    }

    pub(crate) fn team_load(&self, team: &Tenant) -> u64 {
        self.teams.get(team).map_or(0, |total| total.load)
    }

    pub(crate) fn key_load(&self, key: &str) -> u64 {
        self.keys.get(key).map_or(0, |total| total.load)
    }

    fn rank(&self, claim: &StandingClaim) -> Rank {
        let team = self.teams.get(&claim.team).unwrap_or(&Total::NONE);
        let key = self.keys.get(&*claim.key).unwrap_or(&Total::NONE);
        (team.rank(), key.rank(), claim.arrived_at)
    }
}

impl Counter {
    /// Returns the claims of this node's queue; `None` if no request has ever waited on any node.
    #[must_use]
    pub fn own_standing_claims(&self) -> Option<NodeClaims> {
        Some(Arc::clone(&self.standing_claims.get()?.own.load()))
    }

    /// Replaces the claims of all other nodes.
    pub fn set_remote_standing_claims(&self, nodes: Vec<NodeClaims>) {
        let claims = self.standing_claims.get_or_init(Box::default);
        claims.remote.store(Arc::new(nodes));
    }

    /// Returns true if requests on other nodes wait for this limit.
    #[must_use]
    pub fn is_awaited_elsewhere(&self) -> bool {
        let claims = self.standing_claims.get();
        claims.is_some_and(|claims| !claims.remote.load().is_empty())
    }

    pub(crate) fn remote_standing_claims(&self) -> Option<Arc<Vec<NodeClaims>>> {
        Some(self.standing_claims.get()?.remote.load_full())
    }

    pub(crate) fn set_own_standing_claims(&self, own: Vec<StandingClaim>) {
        let claims = self.standing_claims.get_or_init(Box::default);
        if claims.own.load()[..] != own[..] {
            claims.own.store(Arc::new(own.into()));
            self.changed(0, 0);
        }
    }

    /// Returns the sum of the claims that are ahead of a request. With `only_key`, the claims of other keys
    /// do not count.
    #[inline]
    pub(crate) fn claimed_ahead(&self, request: Option<Seniority>, only_key: Option<&str>) -> u64 {
        let claims = self.standing_claims.get();
        claims.map_or(0, |claims| claims.ahead(request, only_key))
    }
}

impl StandingClaims {
    #[inline(never)]
    fn ahead(&self, request: Option<Seniority>, only_key: Option<&str>) -> u64 {
        let (own, remote) = (self.own.load(), self.remote.load());
        let nodes = || std::iter::once(&**own).chain(remote.iter());
        let counts = |claim: &&StandingClaim| only_key.is_none_or(|key| *claim.key == *key);
        let place = request.and_then(|it| own.iter().position(|claim| claim.ticket == it.ticket));
        let Some(place) = place else {
            // A request that has waited for another limit passes later ones here. Otherwise two contended
            // limits would send it back and forth.
            let arrived_at = request.map_or(Timestamp::NEVER, |it| it.arrived_at);
            let all = nodes().flat_map(|claims| claims.iter()).filter(counts);
            return sum(all.filter(|claim| claim.arrived_at < arrived_at));
        };
        // A claim inherits the best rank of those that wait behind it on its node. So the merged order keeps
        // each node's own order, and no two nodes wait for each other.
        let fleet = FleetService::of(nodes());
        let behind = own[place..].iter().filter(counts);
        let rank = behind.map(|claim| fleet.rank(claim)).min();
        let remote = remote.iter().flat_map(|claims| {
            let is_ahead = |it: &StandingClaim| counts(&it) && Some(fleet.rank(it)) < rank;
            &claims[..claims.iter().rposition(is_ahead).map_or(0, |last| last + 1)]
        });
        sum(own[..place].iter().chain(remote).filter(counts))
    }
}

fn sum<'a>(claims: impl Iterator<Item = &'a StandingClaim>) -> u64 {
    claims.fold(0, |sum, claim| sum.saturating_add(claim.amount))
}
