//! Everything there is in a run, and the one loop through which time passes.
//!
//! An event happens, the node it belongs to is told, and what its core wants done becomes new
//! events. Nothing else moves the run on, so its seed decides all of it.

mod bounds;
mod disk;
mod effects;
mod entities;
mod leases;
mod network;
mod operations;
mod queues;
mod requests;
mod store;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

pub(super) use self::queues::Queues;
pub(super) use self::requests::Admission;
use super::clock::NodeClock;
use super::database::Database;
use super::event_queue::EventQueue;
use super::ledger::Ledger;
use super::links::{ProcessId, SimLinks};
use super::load::Request;
use super::network_conditions::NetworkPaths;
use super::node::SimNode;
use super::rng::SimRng;
use super::scenario::{DatabaseHealth, Scenario};
use super::traffic::Traffic;
use crate::core::{Input, Now, StoreReply, StoreRequest, TICK};
use crate::entity::Entity;
use crate::lease::LeaseEffect;
use crate::message::{Outcome, WireCell};
use crate::origin::{NodeKey, Origin};
use crate::reachability::ExchangeFailure;

/// One thing that happens.
#[derive(Debug)]
pub(super) enum SimEvent {
    /// One of the scenario's list.
    Operation(usize),
    Tick {
        node: usize,
        process_id: ProcessId,
    },
    Resume {
        node: usize,
        process_id: ProcessId,
    },
    /// A process that is leaving looks whether it has served everything.
    Leaving {
        node: usize,
        process_id: ProcessId,
    },
    Datagram {
        node: usize,
        bytes: Bytes,
    },
    /// One node's exchange has come to another.
    Exchange {
        node: usize,
        exchange: u64,
        bytes: Bytes,
    },
    /// Its answer, or its end without one.
    Answer {
        exchange: u64,
        result: Result<Bytes, ExchangeFailure>,
    },
    /// A dial has come to the other node.
    Dialled {
        from: usize,
        process_id: ProcessId,
        node: usize,
        name: String,
    },
    /// Something that a process is told.
    DeliverInput {
        node: usize,
        process_id: ProcessId,
        input: Input,
    },
    /// What one end of a link has sent may have arrived.
    FramesDue {
        link: u64,
        from: usize,
    },
    /// A link on a path that was cut is given up if the path still is.
    Silence {
        link: u64,
    },
    /// The database does what a process asked for.
    Serve {
        node: usize,
        process_id: ProcessId,
        request: StoreRequest,
    },
    Reply {
        node: usize,
        process_id: ProcessId,
        reply: StoreReply,
    },
    /// A write of the cell log is on disk.
    Synced {
        node: usize,
        process_id: ProcessId,
        cells: Vec<(Origin, WireCell)>,
    },
    /// A request comes to the cluster, and the one after it is drawn.
    NextRequest,
    /// A request has come to a node.
    Arrival {
        node: usize,
        request: Request,
    },
    /// A request that has waited tries again.
    Readmit {
        node: usize,
        process_id: ProcessId,
        number: u64,
    },
    /// The database runs a statement about leases.
    ServeLeases {
        node: usize,
        process_id: ProcessId,
        effect: LeaseEffect,
    },
    /// A request ends.
    Finish {
        node: usize,
        process_id: ProcessId,
        number: u64,
    },
    LeaderTaskDone {
        node: usize,
        process_id: ProcessId,
        outcome: Outcome,
    },
    /// A process has taken a revocation over.
    RevocationInForce {
        node: usize,
        process_id: ProcessId,
        hash: String,
    },
    /// Everyone who was reachable must have the revocation by now.
    RevocationDue {
        hash: String,
        reachable: Vec<(usize, ProcessId)>,
    },
    /// An entity was written at a node.
    Written {
        node: usize,
        process_id: ProcessId,
        entity: Entity,
    },
    /// Something says that there are new entities, or may be.
    Poll {
        node: usize,
        process_id: ProcessId,
    },
    PollDue {
        node: usize,
        process_id: ProcessId,
    },
    PollServed {
        node: usize,
        process_id: ProcessId,
    },
    Polled {
        node: usize,
        process_id: ProcessId,
        result: Option<Vec<Entity>>,
    },
    /// The onlooker compares.
    Watch,
}

/// A rule that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Violation(pub(super) String);

/// A run under way.
pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) event_queue: EventQueue<SimEvent>,
    pub(super) rng: SimRng,
    pub(super) nodes: Vec<SimNode>,
    pub(super) paths: NetworkPaths,
    pub(super) links: SimLinks,
    pub(super) database: Database,
    pub(super) health: DatabaseHealth,
    pub(super) ledger: Ledger,
    pub(super) traffic: Traffic,
    /// Exchanges without an answer yet: who asked whom, at what address.
    exchanges: BTreeMap<u64, (usize, ProcessId, SocketAddr)>,
    exchange: u64,
    request: u64,
    revocation: u64,
    /// Who was given each duty: task, scope, term.
    leader_tasks: BTreeMap<(String, String, u64), Origin>,
    pub(super) observations: watch::Observations,
    /// For clients that react: each decided request, with the retry delay if it was refused.
    pub(super) responses: Option<Vec<(Request, Option<Duration>)>>,
    /// If limits have queues: each request, how long it has waited, and true if it was admitted.
    pub(super) queued: Vec<(Request, Duration, bool)>,
    pub(super) violation: Option<Violation>,
    /// A hash over everything that has happened.
    pub(super) trace: u64,
    pub(super) events: u64,
}

impl World {
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut rng = SimRng::new(scenario.seed ^ 0x5eed);
        let clocks = scenario.clocks.iter().enumerate();
        let nodes: Vec<SimNode> = clocks
            .map(|(number, (drift, ahead))| {
                let clock = NodeClock::new(*drift, *ahead);
                let mut node = SimNode::new(number, clock, random_key(&mut rng));
                node.partition = scenario.partition;
                node.leases = scenario.leases;
                node.confirms_claims = number + scenario.without_claims < scenario.clocks.len();
                node
            })
            .collect();
        let mut paths = NetworkPaths::new(nodes.len(), scenario.network_conditions);
        for (node, distance) in scenario.distances.iter().enumerate() {
            paths.set_distance(node, *distance);
        }
        let mut world = Self {
            event_queue: EventQueue::new(),
            rng,
            paths,
            links: SimLinks::new(nodes.len()),
            database: Database::new(scenario.injected_bug),
            health: DatabaseHealth::Well,
            ledger: Ledger::new(&scenario.load.limits),
            traffic: Traffic::new(nodes.len()),
            exchanges: BTreeMap::new(),
            exchange: 0,
            request: 0,
            revocation: 0,
            leader_tasks: BTreeMap::new(),
            observations: watch::Observations::new(nodes.len(), scenario.load.limits.len()),
            responses: None,
            queued: Vec::new(),
            violation: None,
            trace: 0xcbf2_9ce4_8422_2325,
            events: 0,
            nodes,
            scenario,
        };
        world.begin();
        world
    }

    /// Puts the first events on the agenda.
    fn begin(&mut self) {
        for node in 0..self.nodes.len() {
            let at = self.rng.time(Duration::ZERO, Duration::from_millis(1_500));
            let at = at.max(self.scenario.joins_at[node]);
            self.event_queue
                .at(at, SimEvent::Operation(self.scenario.operations.len()));
            let start = super::scenario::Operation::Start {
                node,
                keeps_key: true,
            };
            self.scenario.operations.push((at, start));
        }
        for (number, (at, _)) in self.scenario.operations.iter().enumerate() {
            if number < self.scenario.operations.len() - self.nodes.len() {
                self.event_queue.at(*at, SimEvent::Operation(number));
            }
        }
        self.event_queue
            .at(Duration::from_secs(1), SimEvent::NextRequest);
        self.event_queue.at(Duration::from_secs(1), SimEvent::Watch);
    }

    pub(super) fn now(&self) -> Duration {
        self.event_queue.now()
    }

    /// The time by which a node's process now reads its counters.
    fn read_clock(&mut self, node: usize) -> Now {
        let now = self.nodes[node].time(self.now());
        self.observations.counted_at(node, now.wall);
        now
    }

    /// Lets time pass until `end`, or until a rule is broken.
    pub(super) fn run_until(&mut self, end: Duration) {
        while self.violation.is_none() {
            let Some(event) = self.event_queue.next(end) else {
                return;
            };
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimEvent) {
        self.events += 1;
        self.note(&event);
        let Some((node, process_id)) = event.process() else {
            return self.dispatch_external(event);
        };
        let Some(process) = self.nodes[node].process.as_mut() else {
            return self.on_missing_process(node, event);
        };
        if process_id.is_some_and(|process_id| process_id != process.process_id) {
            return;
        }
        if process.paused.is_some() && !matches!(event, SimEvent::Resume { .. }) {
            return process.wait(event);
        }
        let event = self.revalidate(event);
        self.dispatch_to_process(event);
    }

    /// A link may have broken before its hello came.
    fn revalidate(&self, event: SimEvent) -> SimEvent {
        match event {
            SimEvent::DeliverInput {
                node,
                process_id,
                input: Input::LinkUp { link, hello },
            } if self.links.link(link).is_none() => {
                let input = Input::DialFailed {
                    node: hello.origin.node,
                    refused: false,
                };
                SimEvent::DeliverInput {
                    node,
                    process_id,
                    input,
                }
            }
            event => event,
        }
    }

    /// What happens to a process that runs.
    fn dispatch_to_process(&mut self, event: SimEvent) {
        match event {
            SimEvent::Tick { node, process_id } => {
                let due = self.now() + self.tick_every();
                self.event_queue
                    .at(due, SimEvent::Tick { node, process_id });
                self.tick(node);
                self.tick_queues(node);
            }
            SimEvent::Resume { node, .. } => self.resume(node),
            SimEvent::Leaving { node, process_id } => self.leaving(node, process_id),
            SimEvent::Datagram { node, bytes } => self.send_input(node, Input::Datagram(bytes)),
            SimEvent::Exchange {
                node,
                exchange,
                bytes,
                ..
            } => {
                self.send_input(node, Input::ExchangeRequested { exchange, bytes });
            }
            SimEvent::DeliverInput { node, input, .. } => self.send_input(node, input),
            SimEvent::Reply {
                node,
                process_id,
                reply,
            } => self.store_replied(node, process_id, reply),
            SimEvent::Synced { node, cells, .. } => self.synced(node, cells),
            SimEvent::Arrival { node, request } => self.arrive(node, request),
            SimEvent::Readmit { node, number, .. } => self.readmit(node, number),
            SimEvent::Finish { node, number, .. } => self.finish(node, number),
            SimEvent::LeaderTaskDone { node, outcome, .. } => self.leader_task_done(node, outcome),
            SimEvent::RevocationInForce { node, hash, .. } => self.revocation_in_force(node, hash),
            SimEvent::Written { node, entity, .. } => self.written(node, entity),
            SimEvent::Poll { node, .. } => self.poll(node),
            SimEvent::PollDue { node, process_id } => self.poll_due(node, process_id),
            SimEvent::Polled { node, result, .. } => self.polled(node, result),
            _ => {}
        }
    }

    /// How often a core is woken: in a large cluster less often, as if its machine were busy.
    pub(in super::super) fn tick_every(&self) -> Duration {
        match self.nodes.len() {
            0..=10 if self.scenario.is_busy => TICK * 2,
            0..=10 => TICK,
            11..=30 => TICK * 2,
            _ => TICK * 5,
        }
    }

    /// What happens between processes.
    fn dispatch_external(&mut self, event: SimEvent) {
        match event {
            SimEvent::Operation(number) => {
                let operation = self.scenario.operations[number].1.clone();
                self.apply_operation(operation);
            }
            SimEvent::Answer { exchange, result } => self.answered(exchange, result),
            SimEvent::Dialled {
                from,
                process_id,
                node,
                name,
            } => self.dialled(from, process_id, node, &name),
            SimEvent::FramesDue { link, from } => self.deliver(link, from),
            SimEvent::Silence { link } => self.fall_silent(link),
            SimEvent::Serve {
                node,
                process_id,
                request,
            } => self.serve(node, process_id, request),
            SimEvent::ServeLeases {
                node,
                process_id,
                effect,
            } => self.serve_leases(node, process_id, effect),
            SimEvent::PollServed { node, process_id } => self.poll_served(node, process_id),
            SimEvent::NextRequest => self.next_request(),
            SimEvent::RevocationDue { hash, reachable } => self.revocation_due(&hash, &reachable),
            SimEvent::Watch => self.watch(),
            _ => {}
        }
    }

    /// What a kernel says when there is no process.
    fn on_missing_process(&mut self, node: usize, event: SimEvent) {
        if let SimEvent::Exchange { exchange, .. } = event
            && !self.nodes[node].host_gone
        {
            self.answer_later(exchange, Err(ExchangeFailure::Refused));
        }
    }

    /// Remembers the first rule that was broken.
    pub(super) fn violate(&mut self, what: impl fmt::Display) {
        let at = self.now();
        self.violation
            .get_or_insert_with(|| Violation(format!("at {at:?}: {what}")));
    }

    fn note(&mut self, event: &SimEvent) {
        let (kind, node, size) = event.digest();
        let micros = u64::try_from(self.now().as_micros()).unwrap_or(u64::MAX);
        for word in [micros, kind, node as u64, size] {
            self.trace = (self.trace ^ word).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

/// A key that no other node has.
pub(super) fn random_key(rng: &mut SimRng) -> NodeKey {
    NodeKey(u128::from(rng.next()) << 64 | u128::from(rng.next()))
}

impl SimEvent {
    /// The node it happens to, and which of its processes: none = whichever there is.
    fn process(&self) -> Option<(usize, Option<ProcessId>)> {
        match self {
            Self::Tick { node, process_id }
            | Self::Resume { node, process_id }
            | Self::Leaving { node, process_id }
            | Self::DeliverInput {
                node, process_id, ..
            }
            | Self::Reply {
                node, process_id, ..
            }
            | Self::Synced {
                node, process_id, ..
            }
            | Self::Readmit {
                node, process_id, ..
            }
            | Self::Finish {
                node, process_id, ..
            }
            | Self::LeaderTaskDone {
                node, process_id, ..
            }
            | Self::Written {
                node, process_id, ..
            }
            | Self::Poll { node, process_id }
            | Self::PollDue { node, process_id }
            | Self::Polled {
                node, process_id, ..
            }
            | Self::RevocationInForce {
                node, process_id, ..
            } => Some((*node, Some(*process_id))),
            Self::Datagram { node, .. }
            | Self::Exchange { node, .. }
            | Self::Arrival { node, .. } => Some((*node, None)),
            _ => None,
        }
    }

    /// Its kind, its node, and how large what it brings is, for the trace.
    fn digest(&self) -> (u64, usize, u64) {
        let length = |bytes: &Bytes| bytes.len() as u64;
        match self {
            Self::Operation(number) => (0, *number, 0),
            Self::Tick { node, process_id } => (1, *node, u64::from(*process_id)),
            Self::Resume { node, .. } => (2, *node, 0),
            Self::Leaving { node, .. } => (3, *node, 0),
            Self::Datagram { node, bytes } => (4, *node, length(bytes)),
            Self::Exchange { node, bytes, .. } => (5, *node, length(bytes)),
            Self::Answer { exchange, result } => {
                (6, 0, exchange ^ result.as_ref().map_or(0, length))
            }
            Self::Dialled { from, node, .. } => (7, *node, *from as u64),
            Self::DeliverInput { node, .. } => (8, *node, 0),
            Self::FramesDue { link, from } => (9, *from, *link),
            Self::Silence { link } => (10, 0, *link),
            Self::Serve { node, .. } => (11, *node, 0),
            Self::Reply { node, .. } => (12, *node, 0),
            Self::NextRequest => (13, 0, 0),
            Self::Arrival { node, request } => (14, *node, request.used),
            Self::Finish { node, number, .. } => (15, *node, *number),
            Self::LeaderTaskDone { node, outcome, .. } => (16, *node, outcome.term),
            Self::RevocationInForce { node, .. } => (17, *node, 0),
            Self::RevocationDue { reachable, .. } => (18, 0, reachable.len() as u64),
            Self::Watch => (19, 0, 0),
            Self::Written { node, entity, .. } => (20, *node, entity.revision),
            Self::Poll { node, .. } => (21, *node, 0),
            Self::PollDue { node, .. } => (22, *node, 0),
            Self::PollServed { node, .. } => (23, *node, 0),
            Self::Synced { node, cells, .. } => (25, *node, cells.len() as u64),
            Self::ServeLeases { node, .. } => (26, *node, 0),
            Self::Readmit { node, number, .. } => (27, *node, *number),
            Self::Polled { node, result, .. } => (
                24,
                *node,
                result.as_ref().map_or(0, |page| page.len() as u64 + 1),
            ),
        }
    }
}
