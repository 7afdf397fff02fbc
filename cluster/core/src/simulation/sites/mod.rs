//! Edge sites and a hub of two nodes over days, with the real state machines and admission of both.
//!
//! A provider counts what is served, and fails the run as soon as a strict budget is exceeded. The only
//! allowance is the documented one: `forget` gives up what a lost disk had not reported. A request counts
//! in the period of its lease, which must be the true one once the process has heard from the hub.

mod config;
mod hub;
mod installation;
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use policy::{
    ActualUsage, AdmissionState, Candidate, Charge, Demand, LeaseDenial, ModelId, NanoUsd,
    Reservation, Timestamp, Tokens,
};

use self::config::Config;
use self::hub::Hub;
use self::installation::Installation;
use super::rng::SimRng;
use crate::Now;
use crate::lease::LeaseInput;
use crate::site::{LeaseKey, allowance_id};

const USD: u64 = 1_000_000_000;
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
/// 2027-01-28, so that a week includes the end of a month.
const START: Timestamp = Timestamp(1_801_094_400_000);

/// Who gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Server {
    Node(usize),
    Installation(usize),
}

struct World {
    rng: SimRng,
    now: Now,
    config: Config,
    hub: Hub,
    installations: Vec<Installation>,
    /// The probability of each fault within a call: a full disk, a lost or late message, a stall.
    faults: f64,
    wakes: BTreeMap<Server, Result<(), LeaseDenial>>,
    /// What the provider has served.
    served: BTreeMap<LeaseKey, u64>,
}

fn settle(reservation: Reservation, cost: u64, now: Timestamp) -> Vec<Charge> {
    let usage = ActualUsage {
        requests: 1,
        tokens: Tokens(0).into(),
        cost: NanoUsd(cost),
    };
    reservation.settle(&usage, now).into_iter().collect()
}

impl World {
    /// Each site has one connected installation, with the index of the site.
    fn new(seed: u64, config: Config) -> Self {
        let mut world = Self {
            rng: SimRng::new(seed),
            now: Now {
                mono: Duration::ZERO,
                wall: START,
            },
            hub: Hub::new(&config),
            config,
            installations: Vec::new(),
            faults: 0.0,
            wakes: BTreeMap::new(),
            served: BTreeMap::new(),
        };
        (0..2).for_each(|node| world.join(node));
        for site in 0..world.config.allowances.len() {
            world.install(site);
        }
        world.pass(SECOND);
        world
    }

    fn has_fault(&mut self) -> bool {
        self.rng.gen_bool(self.faults)
    }

    /// Only the nodes notice.
    fn advance(&mut self, time: Duration) {
        self.now = Now {
            mono: self.now.mono + time,
            wall: self.now.wall.plus(time),
        };
        self.tick_nodes();
    }

    fn pass(&mut self, time: Duration) {
        self.advance(time);
        (0..self.installations.len()).for_each(|index| self.run(index));
        self.deliver_recalls();
    }

    /// Sends a request that reserves `cost` and a half. Returns what it costs; 0 if it is refused.
    fn request(&mut self, server: Server, key: usize, cost: u64) -> u64 {
        let policy = match server {
            Server::Node(node) => self.hub.nodes[node].policy.clone(),
            Server::Installation(index) => self.installations[index].process.policy.clone(),
        };
        let key = policy.key_named(&key.to_string()).unwrap();
        let demand = Demand {
            strict_cost: NanoUsd(cost + cost / 2),
            ..Demand::default()
        };
        let candidates = [Candidate {
            model: ModelId(0),
            demand,
        }];
        let mut state = AdmissionState::default();
        for _ in 0..10 {
            let now = self.time_at(server).wall;
            let decision = policy::admit_after(&state, &policy, key, None, &candidates, now);
            self.send(server, LeaseInput::Done { id: 0 });
            let shortfall = match decision
                .into_result()
                .map_err(|rejection| rejection.shortfall)
            {
                Ok(admitted) => {
                    let limits = policy
                        .global()
                        .into_iter()
                        .chain(&key.scope)
                        .flat_map(|scope| &scope.limits);
                    limits
                        .filter(|limit| limit.id != allowance_id())
                        .for_each(|limit| self.judge(server, limit, cost));
                    match server {
                        Server::Node(node) => self.hub.record(
                            hub::origin_of(node),
                            &settle(admitted.reservation, cost, now),
                        ),
                        Server::Installation(index) => self.installations[index]
                            .process
                            .running
                            .push((admitted.reservation, cost)),
                    }
                    return cost;
                }
                Err(None) => return 0,
                Err(Some(shortfall)) => shortfall,
            };
            self.send(
                server,
                LeaseInput::Wait {
                    id: 0,
                    needs: shortfall.needs().cloned().collect(),
                    timeout: SECOND,
                },
            );
            if let Err(denial) = self.await_wake(server) {
                state.leases.add(shortfall.missing.counter, denial);
            }
        }
        self.send(server, LeaseInput::Done { id: 0 });
        0
    }

    fn judge(&mut self, server: Server, limit: &policy::Limit, cost: u64) {
        let period = limit.counter().period(self.time_at(server).wall);
        let key = (limit.counter().text().clone(), period);
        if let Server::Installation(index) = server {
            let installation = &mut self.installations[index];
            *installation.unreported.entry(key.clone()).or_default() += cost;
            // Counters are rewound only if they are ahead by more than a few seconds.
            let present =
                limit.id.epoch(self.now.wall)..=limit.id.epoch(self.now.wall.plus(SECOND * 5));
            assert!(
                !installation.process.has_hub_time || present.contains(&period),
                "{server:?} spends {key:?} in {present:?}"
            );
        }
        let served = self.served.entry(key).or_default();
        *served += cost;
        assert!(
            *served <= limit.amount,
            "{server:?} exceeds {}: {served} of {}",
            limit.id,
            limit.amount
        );
    }

    fn time_at(&self, server: Server) -> Now {
        match server {
            Server::Node(_) => self.now,
            Server::Installation(index) => self.installations[index].process.time(self.now),
        }
    }

    fn send(&mut self, server: Server, input: LeaseInput) {
        let now = self.time_at(server);
        match (server, input) {
            (Server::Node(node), input) => self.send_to_node(node, input),
            (Server::Installation(index), LeaseInput::Wait { id, needs, timeout }) => self
                .installations[index]
                .process
                .leases
                .wait(id, &needs, timeout, now),
            (Server::Installation(index), _) => self.installations[index].process.leases.done(0),
        }
    }

    fn await_wake(&mut self, server: Server) -> Result<(), LeaseDenial> {
        for _ in 0..100 {
            if let Server::Installation(index) = server {
                self.run(index);
            }
            if let Some(result) = self.wakes.remove(&server) {
                return result;
            }
            self.deliver_recalls();
            self.advance(SECOND / 10);
        }
        panic!("a request at {server:?} waits for ever");
    }
}
