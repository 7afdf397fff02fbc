//! Telling a process something, and doing what its core wants done.

use std::time::Duration;

use bytes::Bytes;

use super::super::node::at_address;
use super::super::scenario::InjectedBug;
use super::{SimEvent, World};
use crate::core::{ClaimInput, ClusterEvent, Command, Effect, Input};
use crate::message::{Frame, Outcome};
use crate::reachability::ExchangeFailure;

/// An exchange without an answer is given up after this.
const EXCHANGE_TIME: Duration = Duration::from_secs(5);

/// How long a driver collects inputs before it flushes its claims.
const FLUSH_AFTER: Duration = Duration::from_micros(200);

impl World {
    pub(super) fn tick(&mut self, node: usize) {
        let now = self.read_clock(node);
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        process.core.tick(now);
        if self.scenario.injected_bug == Some(InjectedBug::PassStrict) {
            process.table.suspend_leases(true);
        }
        self.carry_out(node);
    }

    pub(in super::super) fn send_input(&mut self, node: usize, input: Input) {
        let now = self.read_clock(node);
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        process.will_flush &= !matches!(input, Input::Claim(ClaimInput::Flush));
        process.core.handle(input, now);
        self.carry_out(node);
    }

    pub(in super::super) fn command(&mut self, node: usize, command: Command) {
        self.send_input(node, Input::Command(command));
    }

    fn carry_out(&mut self, node: usize) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let process_id = process.process_id;
        self.observations
            .counted_at(node, process.core.newest_time());
        if process.core.has_claims_to_flush() && !std::mem::replace(&mut process.will_flush, true) {
            let input = Input::Claim(ClaimInput::Flush);
            let flush = SimEvent::DeliverInput {
                node,
                process_id,
                input,
            };
            self.event_queue.after(FLUSH_AFTER, flush);
        }
        for effect in process.core.take_effects() {
            match effect {
                Effect::Datagram { to, bytes } => self.send_datagram(node, to, &bytes),
                Effect::Exchange { to, bytes } => self.exchange(node, to, bytes.into()),
                Effect::AnswerExchange { exchange, bytes } => {
                    self.traffic.exchange(node, bytes.len());
                    self.answer_later(exchange, Ok(bytes.into()));
                }
                Effect::Dial {
                    node: key,
                    name,
                    addr,
                } => self.dial(node, key, name, addr),
                Effect::CloseLink { link } => self.close(link, node),
                Effect::Frame { link, frame } => self.send_frame(link, node, frame),
                Effect::ProbeLink { node: key, addr } => self.probe(node, key, addr),
                Effect::Store(request) => self.ask_store(node, request),
                Effect::LogCells(cells) => self.write_to_disk(node, process_id, cells),
                Effect::ClaimDecided { id, outcome } => self.on_claim_decided(node, id, outcome),
                Effect::Lease(effect) => self.on_lease_effect(node, process_id, effect),
                Effect::Offer { after, entities } => self.offered(node, after, entities),
                Effect::ClusterEvent(incoming) => self.incoming(node, process_id, incoming),
                Effect::SaveKnownNodes(known) => self.nodes[node].known_nodes = known,
                Effect::Fatal(reason) => self.violate(reason),
                Effect::Diagnosed { .. } | Effect::DiagnosisEnded { .. } => {}
            }
        }
    }

    fn send_datagram(&mut self, node: usize, to: std::net::SocketAddr, bytes: &[u8]) {
        self.traffic.datagram(node, bytes.len());
        let Some(target) = at_address(to).filter(|target| *target < self.nodes.len()) else {
            return;
        };
        for delay in self.paths.datagram(node, target, &mut self.rng) {
            let bytes = Bytes::copy_from_slice(bytes);
            self.event_queue.after(
                delay,
                SimEvent::Datagram {
                    node: target,
                    bytes,
                },
            );
        }
    }

    fn exchange(&mut self, node: usize, to: std::net::SocketAddr, bytes: Bytes) {
        self.traffic.exchange(node, bytes.len());
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        self.exchange += 1;
        let exchange = self.exchange;
        self.exchanges
            .insert(exchange, (node, process.process_id, to));
        let timed_out = Err(ExchangeFailure::TimedOut);
        self.event_queue.after(
            EXCHANGE_TIME,
            SimEvent::Answer {
                exchange,
                result: timed_out,
            },
        );
        let Some(target) = at_address(to).filter(|target| *target < self.nodes.len()) else {
            return;
        };
        // A handshake, then the request: three ways.
        let way = self.paths.stream_delay(node, target, &mut self.rng) * 3;
        if self.paths.pair_cut_since(node, target).is_none() {
            self.event_queue.after(
                way,
                SimEvent::Exchange {
                    node: target,
                    exchange,
                    bytes,
                },
            );
        }
    }

    /// An exchange's answer sets out.
    pub(super) fn answer_later(&mut self, exchange: u64, result: Result<Bytes, ExchangeFailure>) {
        let Some((asker, _, to)) = self.exchanges.get(&exchange) else {
            return;
        };
        let Some(target) = at_address(*to) else {
            return;
        };
        if self.paths.pair_cut_since(*asker, target).is_none() {
            let way = self.paths.stream_delay(target, *asker, &mut self.rng);
            self.event_queue
                .after(way, SimEvent::Answer { exchange, result });
        }
    }

    pub(super) fn answered(&mut self, exchange: u64, result: Result<Bytes, ExchangeFailure>) {
        if let Some((node, process_id, to)) = self.exchanges.remove(&exchange) {
            let input = Input::ExchangeCompleted { to, result };
            self.dispatch(SimEvent::DeliverInput {
                node,
                process_id,
                input,
            });
        }
    }

    fn incoming(&mut self, node: usize, process_id: u32, incoming: ClusterEvent) {
        match incoming {
            ClusterEvent::EntitiesChanged => self.poll(node),
            ClusterEvent::Revoked { hash, .. } => {
                let delay = self.rng.time(Duration::ZERO, Duration::from_millis(5));
                self.event_queue.after(
                    delay,
                    SimEvent::RevocationInForce {
                        node,
                        process_id,
                        hash,
                    },
                );
            }
            ClusterEvent::Outcome(outcome) => self.on_outcome(node, &outcome),
            ClusterEvent::Notice(_) => {}
            ClusterEvent::RunTask { task, scope, term } => {
                self.start_leader_task(node, process_id, task, scope, term)
            }
        }
    }

    fn start_leader_task(
        &mut self,
        node: usize,
        process_id: u32,
        task: String,
        scope: String,
        term: u64,
    ) {
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let origin = process.origin;
        let key = (task.clone(), scope.clone(), term);
        let first = *self.leader_tasks.entry(key).or_insert(origin);
        let given = self.database.holder(&scope, &task, term);
        if first != origin || given != Some(origin) {
            self.violate(format_args!(
                "I7: {origin} is to do {task} of {scope} in term {term}, which was given to {given:?}, and {first} did it"
            ));
        }
        self.observations.leader_tasks += 1;
        let outcome = Outcome {
            hash: Outcome::hash_of(&[1, 2, 3]),
            at: self.nodes[node].time(self.now()).wall,
            body: vec![1, 2, 3].into(),
            task,
            scope,
            term,
        };
        let took = self
            .rng
            .time(Duration::from_millis(10), Duration::from_secs(2));
        self.event_queue.after(
            took,
            SimEvent::LeaderTaskDone {
                node,
                process_id,
                outcome,
            },
        );
    }

    pub(super) fn leader_task_done(&mut self, node: usize, outcome: Outcome) {
        self.command(node, Command::TaskDone(outcome));
    }

    fn on_outcome(&mut self, node: usize, outcome: &Outcome) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let key = (outcome.task.clone(), outcome.scope.clone());
        let newest = process.terms.entry(key).or_default();
        let older = outcome.term < *newest;
        *newest = outcome.term.max(*newest);
        if older {
            let (name, term) = (&self.nodes[node].name, outcome.term);
            let what = format!("I7: {name} was told an outcome of term {term} after a newer one");
            self.violate(what);
        }
    }

    /// A process has taken a revocation over, and says so.
    pub(super) fn revocation_in_force(&mut self, node: usize, hash: String) {
        let now = self.now();
        if let Some(process) = self.nodes[node].process.as_mut() {
            process.revoked.entry(hash.clone()).or_insert(now);
        }
        self.command(node, Command::RevocationApplied { hash });
    }

    /// Everyone who could be reached when a virtual key was revoked must refuse it by now.
    pub(super) fn revocation_due(&mut self, hash: &str, reachable: &[(usize, u32)]) {
        if !self.scenario.judges_recovery {
            return;
        }
        for (node, process_id) in reachable {
            let late = self.nodes[*node]
                .process_with_id(*process_id)
                .is_some_and(|process| {
                    process.paused.is_none() && !process.revoked.contains_key(hash)
                });
            if late && self.observations.undisturbed(*node, self.now()) {
                let what = format!(
                    "I6: {} does not refuse {hash} in time",
                    self.nodes[*node].name
                );
                self.violate(what);
            }
        }
    }

    pub(super) fn send_frame(&mut self, link: u64, node: usize, frame: Frame) {
        let now = self.now();
        let Some(other) = self.links.link(link).map(|link| link.other(node)) else {
            return;
        };
        self.traffic.frame(link, node, &frame, now);
        let delay = self.paths.stream_delay(node, other, &mut self.rng);
        match self.links.send(link, node, frame, now, delay) {
            Ok(Some(arrives)) => self
                .event_queue
                .at(arrives, SimEvent::FramesDue { link, from: node }),
            Ok(None) => {}
            Err(()) => self.break_link(link, Duration::ZERO),
        }
    }
}
