//! The order of one queue.
//!
//! A turn goes to the team with the fewest running requests per weight, and there to the key with the
//! fewest. A key without a team counts as a team of weight 1. With few slots, teams often tie at zero.
//! Virtual finish times break the tie, as in weighted fair queueing, so weights hold even for one slot.
//! Requests that run on other nodes count as far as the standing claims of those nodes show them.
//!
//! A full queue drops from its longest part: the newest request of the key with the most waiting, in
//! the team with the most waiting. So a team gains no places by having many keys.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use super::{QueueEvent, QueueTicket as Ticket, Wait, WaitCause};
use crate::counter::{Counter, FleetService, MAX_STANDING_CLAIMS, RecentService, StandingClaim};
use crate::fair::Tenant;
use crate::scope::ScopeKind;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// One request at weight 1, in the fixed-point numbers of loads and virtual times.
const ONE_REQUEST: u64 = 1 << 24;

/// The sender of a request, as far as the order depends on it.
#[derive(Clone, Debug)]
pub struct QueueCaller {
    pub key: Arc<str>,
    pub team: Tenant,
    pub weight: u32,
}

/// The requests that hold or wait for the slots of one limit.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    /// It is woken at intervals, and not when a request ends.
    pub(super) is_polled: bool,
    /// The counter that holds the standing claims, while requests wait for a limit.
    counter: Option<Arc<Counter>>,
    events: Vec<QueueEvent>,
    waiting_keys: HashMap<Arc<str>, WaitingKey>,
    waiting_teams: HashMap<Tenant, WaitingTeam>,
    waiting: usize,
    running_by_key: HashMap<Arc<str>, u64>,
    running_by_team: HashMap<Tenant, u64>,
    /// The request that is trying again. No other one does meanwhile, so that none overtakes it.
    turn: Option<Ticket>,
    /// Another request has ended during the turn.
    has_pending_wake: bool,
    virtual_time: u64,
    /// Grows whenever a key begins to wait or is served.
    last_position: u64,
}

#[derive(Debug)]
struct WaitingKey {
    caller: QueueCaller,
    requests: BTreeMap<Ticket, WaitingRequest>,
    served_at: Timestamp,
    /// Orders keys that are otherwise equal, round robin.
    position: u64,
    /// It gets no turn until the next wake.
    is_passed_over: bool,
}

#[derive(Debug)]
struct WaitingRequest {
    /// The amount of its standing claim; 0 if it makes none.
    amount: u64,
    arrived_at: Timestamp,
}

#[derive(Clone, Copy, Debug, Default)]
struct WaitingTeam {
    requests: usize,
    served_at: Timestamp,
    finish_time: u64,
}

impl QueueCaller {
    #[must_use]
    pub fn new(policy: &Snapshot, key: &VirtualKey) -> Self {
        let team = Tenant::of(key, ScopeKind::Global);
        Self {
            key: Arc::clone(&key.name),
            weight: team.weight(policy),
            team,
        }
    }

    fn per_weight(&self, requests: u64) -> u64 {
        requests * ONE_REQUEST / u64::from(self.weight.max(1))
    }
}

impl WaitQueue {
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn has_running(&self) -> bool {
        !self.running_by_key.is_empty()
    }

    pub(super) fn add_running(&mut self, caller: &QueueCaller) {
        *self
            .running_by_key
            .entry(Arc::clone(&caller.key))
            .or_default() += 1;
        *self.running_by_team.entry(caller.team.clone()).or_default() += 1;
    }

    pub(super) fn remove_running(&mut self, caller: &QueueCaller) {
        decrement(&mut self.running_by_key, &caller.key);
        decrement(&mut self.running_by_team, &caller.team);
    }

    /// Returns false if the request gets no place.
    pub(super) fn enter(
        &mut self,
        wait: &Wait,
        caller: &QueueCaller,
        ticket: Ticket,
        arrived_at: Timestamp,
        max: usize,
    ) -> bool {
        if self.waiting >= max {
            let Some((key, newest)) = self.displaced_by(caller) else {
                return false;
            };
            self.events.push(QueueEvent::Displaced(newest));
            self.leave(&key, newest, arrived_at);
        }
        self.is_polled = wait.cause == WaitCause::NoRoom;
        self.counter.clone_from(&wait.counter);
        self.last_position += 1;
        let key = self
            .waiting_keys
            .entry(Arc::clone(&caller.key))
            .or_insert_with(|| WaitingKey {
                caller: caller.clone(),
                requests: BTreeMap::new(),
                served_at: Timestamp(0),
                position: self.last_position,
                is_passed_over: false,
            });
        let amount = wait.amount;
        key.requests
            .insert(ticket, WaitingRequest { amount, arrived_at });
        // A key that has moved to another team counts in the old one for as long as it waits.
        let team = self
            .waiting_teams
            .entry(key.caller.team.clone())
            .or_insert(WaitingTeam {
                requests: 0,
                served_at: Timestamp(0),
                finish_time: self.virtual_time.saturating_add(caller.per_weight(1)),
            });
        key.caller.weight = caller.weight;
        team.requests += 1;
        self.waiting += 1;
        true
    }

    pub(super) fn leave(&mut self, name: &str, ticket: Ticket, now: Timestamp) {
        let Some(key) = self.waiting_keys.get_mut(name) else {
            return;
        };
        let (Some(_), Some(team)) = (
            key.requests.remove(&ticket),
            self.waiting_teams.get_mut(&key.caller.team),
        ) else {
            return;
        };
        self.waiting -= 1;
        team.requests -= 1;
        let is_served = self.turn == Some(ticket);
        if is_served {
            self.virtual_time = self.virtual_time.max(team.finish_time);
            team.finish_time = self.virtual_time.saturating_add(key.caller.per_weight(1));
            self.last_position += 1;
            key.position = self.last_position;
            (team.served_at, key.served_at) = (now, now);
        }
        if team.requests == 0 {
            self.waiting_teams.remove(&key.caller.team);
        }
        if key.requests.is_empty() {
            self.waiting_keys.remove(name);
        }
        if is_served {
            // The limit may have room for more than the request that leaves.
            self.turn = None;
            self.wake();
        }
    }

    pub(super) fn return_turn(&mut self, wait: &Wait, name: &str, ticket: Ticket) -> bool {
        if self.turn != Some(ticket) {
            return false;
        }
        if let Some(key) = self.waiting_keys.get_mut(name) {
            let request = key.requests.entry(ticket);
            request.and_modify(|request| request.amount = wait.amount);
            key.is_passed_over = wait.cause != WaitCause::NoSlot;
        }
        self.turn = None;
        if wait.cause != WaitCause::NoSlot {
            self.give_turn();
        }
        if self.has_pending_wake {
            self.wake();
        }
        true
    }

    pub(super) fn wake(&mut self) {
        self.has_pending_wake = self.turn.is_some();
        if self.turn.is_none() {
            for key in self.waiting_keys.values_mut() {
                key.is_passed_over = false;
            }
            self.give_turn();
        }
    }

    /// Hands out the events and updates the standing claims. Call it after each change.
    pub(super) fn publish(&mut self, events: &mut Vec<QueueEvent>) {
        events.append(&mut self.events);
        let Some(counter) = &self.counter else {
            return;
        };
        let first_request = |key: &WaitingKey| {
            let (ticket, request) = key.requests.first_key_value()?;
            (request.amount > 0).then_some((*ticket, request.amount, request.arrived_at))
        };
        let keys = self.first_keys(MAX_STANDING_CLAIMS, |key| first_request(key).is_some());
        let claims = keys.into_iter().filter_map(|key| {
            let (ticket, amount, arrived_at) = first_request(key)?;
            let caller = &key.caller;
            Some(StandingClaim {
                ticket,
                amount,
                arrived_at,
                team: caller.team.clone(),
                of_team: RecentService {
                    load: self.team_load(caller),
                    served_at: self.team(caller).served_at,
                },
                key: Arc::clone(&caller.key),
                of_key: RecentService {
                    load: self.key_load(caller),
                    served_at: key.served_at,
                },
            })
        });
        counter.set_own_standing_claims(claims.collect());
        if self.waiting == 0 {
            self.counter = None;
        }
    }

    fn give_turn(&mut self) {
        let keys = self.first_keys(1, |key| !key.is_passed_over);
        let next = keys.first().and_then(|key| key.requests.first_key_value());
        self.turn = next.map(|(ticket, _)| *ticket);
        self.events.extend(self.turn.map(QueueEvent::Turn));
    }

    /// Returns the first `count` of the selected keys, in the order of their turns.
    fn first_keys(&self, count: usize, select: impl Fn(&WaitingKey) -> bool) -> Vec<&WaitingKey> {
        let counter = self.counter.as_ref();
        let remote = counter.and_then(|counter| counter.remote_standing_claims());
        let elsewhere = FleetService::of(remote.iter().flat_map(|nodes| nodes.iter()));
        let mut first = BTreeMap::new();
        for key in self.waiting_keys.values().filter(|key| select(key)) {
            let caller = &key.caller;
            let order = (
                self.team_load(caller)
                    .saturating_add(elsewhere.team_load(&caller.team)),
                self.team(caller).finish_time,
                self.key_load(caller)
                    .saturating_add(elsewhere.key_load(&caller.key)),
                key.position,
            );
            first.insert(order, key);
            if first.len() > count {
                first.pop_last();
            }
        }
        first.into_values().collect()
    }

    /// Returns the request that has to give way to a new one. Running requests decide between equal
    /// numbers of waiting ones, so that no key can own a queue with a single place.
    fn displaced_by(&self, newcomer: &QueueCaller) -> Option<(Arc<str>, Ticket)> {
        let team_size = |caller: &QueueCaller| {
            (
                self.team(caller).requests + usize::from(caller.team == newcomer.team),
                self.team_load(caller),
            )
        };
        let own_requests = self
            .waiting_keys
            .get(&newcomer.key)
            .map_or(0, |key| key.requests.len());
        let own_size = (
            team_size(newcomer),
            own_requests + 1,
            self.key_load(newcomer),
        );
        let candidates = self.waiting_keys.values().filter_map(|key| {
            let (ticket, _) = key.requests.last_key_value()?;
            let size = (
                team_size(&key.caller),
                key.requests.len(),
                self.key_load(&key.caller),
            );
            (size > own_size).then_some((size, *ticket, &key.caller.key))
        });
        candidates
            .max()
            .map(|(_, ticket, key)| (Arc::clone(key), ticket))
    }

    fn team(&self, caller: &QueueCaller) -> WaitingTeam {
        self.waiting_teams
            .get(&caller.team)
            .copied()
            .unwrap_or_default()
    }

    fn team_load(&self, caller: &QueueCaller) -> u64 {
        caller.per_weight(self.running_by_team.get(&caller.team).copied().unwrap_or(0))
    }

    fn key_load(&self, caller: &QueueCaller) -> u64 {
        self.running_by_key.get(&caller.key).copied().unwrap_or(0)
    }
}

fn decrement<K: Eq + Hash>(counts: &mut HashMap<K, u64>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => {
            counts.remove(key);
        }
    }
}
