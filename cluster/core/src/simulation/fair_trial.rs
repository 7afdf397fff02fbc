//! Two teams compete for one fair limit: a batch job that asks for ten times the limit, and a rival.
//!
//! The clients react to responses, so a trial drives them itself, between short steps of the world.
//! Like a load balancer, it sends requests only to nodes that are ready.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::event_queue::EventQueue;
use super::load::{LimitOwner, LimitSpec, Load, Request};
use super::rng::SimRng;
use super::scenario::{Operation, Scenario};
use super::world::World;
use crate::config::PartitionPolicy;

const BATCH: usize = 0;
const RIVAL: usize = 1;

/// By this time a cluster has formed.
const START: Duration = Duration::from_secs(4);
const STEP: Duration = Duration::from_millis(5);

/// The size of the largest request, which is a hundredth of a limit on tokens.
const MAX_TOKENS: u64 = 1_000;

/// The team beside the batch job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rival {
    /// Has the same weight, asks for two thirds of its share at random times, and never retries.
    Modest,
    /// Has weight 3 and asks for ten times the limit. The two teams use different nodes.
    Elsewhere,
    /// Has weight 3, and a fixed number of workers that wait for responses and obey `retry-after`.
    BacksOff,
    /// The same with a few workers on a node of their own. They start together and get their
    /// responses at once, so they all retry at the same point of each second.
    InStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Faults {
    None,
    /// One node is restarted, and another is killed and started again.
    Churn,
    /// A third of the nodes is cut off from the others for a fifth of the time.
    Partition(PartitionPolicy),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FairTrial {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) unit: Unit,
    pub(super) enforcement: Enforcement,
    /// The window. For slots, it is five times the mean duration of a request.
    pub(super) every: &'static str,
    pub(super) window: WindowKind,
    /// How many windows are measured.
    pub(super) windows: u32,
    pub(super) rival: Rival,
    pub(super) faults: Faults,
}

/// What the teams got.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FairOutcome {
    /// The rival's requests, from its first one on.
    pub(super) requests: u32,
    pub(super) refusals: u32,
    /// The real usage of the batch job and of the rival, as fractions of the limit.
    pub(super) usage: [f64; 2],
}

enum ClientEvent {
    /// The next request of a team whose requests arrive at random times.
    Arrival(usize),
    /// A retry, or the next request of a worker.
    FollowUp(usize),
}

impl FairTrial {
    pub(super) fn run(&self) -> FairOutcome {
        let length = self.window_length();
        // The rival finds the limit in use. Usage counts once it has been there for a window.
        let rival_starts = START + length.mul_f64(0.7);
        let measured_from = rival_starts + length;
        let end = measured_from + length * self.windows;
        let mut world = self.world(measured_from, end);
        let mut rng = SimRng::new(self.seed);
        let mut clients = EventQueue::new();
        clients.at(START, ClientEvent::Arrival(BATCH));
        for delay in self.worker_delays(&mut rng) {
            clients.at(rival_starts + delay, ClientEvent::FollowUp(RIVAL));
        }
        if matches!(self.rival, Rival::Modest | Rival::Elsewhere) {
            clients.at(rival_starts, ClientEvent::Arrival(RIVAL));
        }
        let mut outcome = FairOutcome::default();
        let mut now = START;
        while now < end {
            world.run_until(now);
            while let Some(event) = clients.next(now) {
                let (ClientEvent::Arrival(team) | ClientEvent::FollowUp(team)) = event;
                if matches!(event, ClientEvent::Arrival(_)) {
                    clients.after(rng.exponential(self.mean_gap(team)), event);
                }
                if let Some(node) = self.choose_node(&world, team, &mut rng) {
                    world.arrive(node, self.request(team, &mut rng));
                }
            }
            for (request, retry_after) in world.responses.replace(Vec::new()).unwrap_or_default() {
                if request.key == RIVAL {
                    outcome.requests += 1;
                    outcome.refusals += u32::from(retry_after.is_some());
                }
                if retry_after.is_none() && now >= measured_from {
                    outcome.usage[request.key] +=
                        self.part_of_window(&request) / f64::from(self.windows);
                }
                if let Some(delay) = self.follow_up_delay(&request, retry_after, &mut rng) {
                    clients.at(now + delay, ClientEvent::FollowUp(request.key));
                }
            }
            now += STEP;
        }
        assert_eq!(world.violation, None, "{self:?}");
        outcome
    }

    /// Returns when each of the rival's workers sends its first request.
    fn worker_delays(&self, rng: &mut SimRng) -> Vec<Duration> {
        let mut delay = || rng.time(STEP, self.window_length() / 5);
        match (self.rival, self.unit) {
            (Rival::Modest | Rival::Elsewhere, _) => Vec::new(),
            (Rival::BacksOff, Unit::Concurrent) => (0..300).map(|_| delay()).collect(),
            (Rival::BacksOff, _) => (0..32).map(|_| delay()).collect(),
            (Rival::InStep, _) => vec![delay(); 8],
        }
    }

    fn window_length(&self) -> Duration {
        self.every
            .parse::<policy::Period>()
            .expect("a period")
            .longest()
    }

    fn world(&self, measured_from: Duration, end: Duration) -> World {
        let limit = LimitSpec {
            of: LimitOwner::Global,
            unit: self.unit,
            every: if self.unit == Unit::Concurrent {
                ""
            } else {
                self.every
            },
            window: self.window,
            amount: if self.unit == Unit::Tokens {
                100 * MAX_TOKENS
            } else {
                100
            },
            enforcement: self.enforcement,
        };
        let load = Load {
            rate: 1.0 / self.mean_gap(BATCH).as_secs_f64(),
            keys: 2,
            evenly: true,
            limits: vec![limit],
            open_for: self.mean_duration(),
            failing: 0.0,
            skewed: true,
            fair_weights: vec![1, if self.rival == Rival::Modest { 1 } else { 3 }],
            busy: usize::MAX,
        };
        let mut scenario = Scenario::without_faults(self.seed, self.nodes, load, end);
        scenario.idle_at = Duration::ZERO;
        scenario.partition = PartitionPolicy::Available;
        let at = |tenths: u32| measured_from + (end - measured_from) * tenths / 10;
        let start = |node| Operation::Start {
            node,
            keeps_key: true,
        };
        scenario.operations = match self.faults {
            Faults::None => Vec::new(),
            Faults::Churn => vec![
                (at(1), Operation::Leave { node: 0 }),
                (at(3), start(0)),
                (
                    at(5),
                    Operation::Crash {
                        node: 2,
                        with_host: true,
                    },
                ),
                (at(7), start(2)),
            ],
            Faults::Partition(policy) => {
                scenario.partition = policy;
                let groups = (0..self.nodes)
                    .map(|node| u8::from(node % 3 == 2))
                    .collect();
                vec![
                    (at(3), Operation::PartitionNetwork { groups }),
                    (at(5), Operation::Reconnect),
                ]
            }
        };
        let mut world = World::new(scenario);
        world.responses = Some(Vec::new());
        world
    }

    fn choose_node(&self, world: &World, team: usize, rng: &mut SimRng) -> Option<usize> {
        let is_apart = matches!(self.rival, Rival::Elsewhere | Rival::InStep) && self.nodes > 1;
        let serves = |node: &usize| {
            let process = world.nodes[*node].process.as_ref();
            process.is_some_and(|process| process.ready_at.is_some() && !process.draining)
                && (!is_apart || node % 2 == team)
        };
        let nodes: Vec<_> = (0..self.nodes).filter(serves).collect();
        nodes
            .get(world.scenario.load.node(nodes.len(), rng))
            .copied()
    }

    fn mean_duration(&self) -> Duration {
        match (self.rival, self.unit) {
            (Rival::InStep, _) => STEP,
            (_, Unit::Concurrent) => self.window_length() / 5,
            _ => self.window_length() / 30,
        }
    }

    fn mean_gap(&self, team: usize) -> Duration {
        let requests_that_fit = match self.unit {
            Unit::Concurrent => 500.0,
            Unit::Tokens => 200.0,
            _ => 100.0,
        };
        let load = if team == RIVAL && self.rival == Rival::Modest {
            1.0 / 3.0
        } else {
            10.0
        };
        self.window_length().div_f64(requests_that_fit * load)
    }

    /// On average, an eventual limit reserves 1.2 times the real usage, and a strict one twice.
    fn request(&self, team: usize, rng: &mut SimRng) -> Request {
        Request {
            key: team,
            predicted: rng.between(MAX_TOKENS / 5, MAX_TOKENS),
            cached: 0,
            most: MAX_TOKENS,
            used: rng.between(1, MAX_TOKENS),
            open_for: self.mean_duration().mul_f64(0.2 + 1.6 * rng.unit()),
        }
    }

    fn part_of_window(&self, request: &Request) -> f64 {
        let percent = match self.unit {
            Unit::Concurrent => request.open_for.div_duration_f64(self.window_length()),
            Unit::Tokens => request.used as f64 / MAX_TOKENS as f64,
            _ => 1.0,
        };
        percent / 100.0
    }

    fn follow_up_delay(
        &self,
        request: &Request,
        retry_after: Option<Duration>,
        rng: &mut SimRng,
    ) -> Option<Duration> {
        // The header has whole seconds.
        let back_off =
            retry_after.map(|delay| Duration::from_secs_f64(delay.as_secs_f64().ceil().max(1.0)));
        if request.key == BATCH {
            return back_off.filter(|_| rng.gen_bool(0.25));
        }
        matches!(self.rival, Rival::BacksOff | Rival::InStep)
            .then(|| back_off.unwrap_or(request.open_for))
    }
}

impl FairOutcome {
    pub(super) fn served(&self) -> f64 {
        1.0 - f64::from(self.refusals) / f64::from(self.requests)
    }

    pub(super) fn utilization(&self) -> f64 {
        self.usage.iter().sum()
    }

    /// Returns how many times the batch job's usage the rival got.
    pub(super) fn ratio(&self) -> f64 {
        self.usage[RIVAL] / self.usage[BATCH]
    }
}
