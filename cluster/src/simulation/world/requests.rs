//! The requests that nodes serve, judged by the real limits and booked by the onlooker.

use policy::{
    ActualUsage, AdmissionDecision, Candidate, Demand, ModelId, NanoUsd, Reservation, Tokens, admit,
};

use super::super::load::{Request, TOKEN_COST};
use super::super::node::OpenRequest;
use super::{SimEvent, World};
use std::time::Duration;

impl World {
    /// A request comes, and the time of the one after it is drawn.
    pub(super) fn next_request(&mut self) {
        if self.now() >= self.scenario.idle_at {
            return;
        }
        let request = self.scenario.load.request(&mut self.rng);
        let node = self.scenario.load.node(self.nodes.len(), &mut self.rng);
        let mean = Duration::from_secs_f64(1.0 / self.scenario.load.rate);
        let gap = self.rng.exponential(mean);
        self.event_queue.after(gap, SimEvent::NextRequest);
        let bursts = &self.scenario.bursts;
        let node = match bursts.iter().find(|(time, _)| time.contains(&self.now())) {
            Some((_, node)) => *node,
            None if bursts.is_empty() => node,
            None => return,
        };
        self.dispatch(SimEvent::Arrival { node, request });
    }

    pub(in super::super) fn arrive(&mut self, node: usize, request: Request) {
        let now = self.now();
        for (account, spec) in self.scenario.load.limits.iter().enumerate() {
            if spec.concerns(request.key) {
                self.ledger
                    .offer(account, spec.requested(request.predicted), now);
            }
        }
        let wall = self.read_clock(node).wall;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.ready_at.is_none() || process.draining {
            return;
        }
        let candidate = Candidate {
            model: ModelId(0),
            demand: demand(&request),
        };
        let gateway = &process.gateway;
        let key = &gateway.keys[request.key];
        let verdict = admit(&gateway.snapshot, key, None, &[candidate], wall);
        let AdmissionDecision::Admit(admitted) = verdict else {
            self.observations.refused += 1;
            self.observations.refused_with_room += u64::from(self.has_room(&request, wall));
            return;
        };
        self.observations.admitted += 1;
        let held = self.book(node, &request, &admitted.reservation, wall);
        self.request += 1;
        let number = self.request;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let (process_id, open_for) = (process.process_id, request.open_for);
        let reservation = admitted.reservation;
        process.open.insert(
            number,
            OpenRequest {
                reservation,
                held,
                request,
            },
        );
        self.event_queue.after(
            open_for,
            SimEvent::Finish {
                node,
                process_id,
                number,
            },
        );
    }

    /// Whether every limit has room for a request, all nodes together.
    fn has_room(&self, request: &Request, wall: policy::Timestamp) -> bool {
        let limits = self.scenario.load.limits.iter().zip(&self.ledger.accounts);
        let mut concerned = limits.filter(|(spec, _)| spec.concerns(request.key));
        concerned.all(|(spec, books)| books.total(wall) + spec.held(request) <= books.limit)
    }

    /// Writes down what was admitted, and compares it with the limits.
    fn book(
        &mut self,
        node: usize,
        request: &Request,
        reservation: &Reservation,
        wall: policy::Timestamp,
    ) -> Vec<super::super::ledger::LedgerReservation> {
        let mut held = Vec::new();
        for account in 0..self.scenario.load.limits.len() {
            let spec = &self.scenario.load.limits[account];
            if !spec.concerns(request.key) {
                continue;
            }
            let requested = spec.held(request);
            let strict = spec.is_strict();
            let books = &self.ledger.accounts[account];
            let mut epochs = reservation.epochs();
            let epoch = epochs.find(|(counter, _)| **counter == books.text);
            let epoch = epoch.map_or_else(|| books.id.epoch(wall), |(_, epoch)| epoch);
            held.push(self.ledger.hold(node, account, requested, epoch));
            if strict {
                self.check_strict(node, account);
                continue;
            }
            let books = &self.ledger.accounts[account];
            let over = books.total(wall).saturating_sub(books.limit);
            if over > 0 {
                self.passed(node, account, over);
            }
        }
        held
    }

    pub(super) fn finish(&mut self, node: usize, number: u64) {
        let now = self.now();
        let wall = self.read_clock(node).wall;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let Some(open) = process.open.remove(&number) else {
            return;
        };
        let origin = process.origin;
        let (key, used) = (open.request.key, open.request.used);
        let beyond = used.saturating_sub(open.request.predicted);
        let actual = ActualUsage {
            requests: u64::from(used > 0),
            tokens: Tokens(used),
            cost: NanoUsd(used * TOKEN_COST),
        };
        let charges = open.reservation.settle(&actual, wall);
        for held in open.held {
            self.ledger.end(held);
        }
        for charge in &charges {
            let account = self.ledger.settle(node, origin, charge);
            let process = self.nodes[node].process.as_mut();
            if let (Some(process), Some(account)) = (process, account) {
                process.recent.push_back((now, account, charge.amount));
            }
        }
        // What nobody could foresee counts as asked for when it is known.
        for (account, spec) in self.scenario.load.limits.iter().enumerate() {
            if beyond > 0 && spec.concerns(key) && spec.requested(2) > spec.requested(1) {
                self.ledger.offer(account, spec.requested(beyond), now);
            }
        }
        self.observations.changed_at = now;
    }
}

fn demand(request: &Request) -> Demand {
    Demand {
        tokens: Tokens(request.predicted),
        cost: NanoUsd(request.predicted * TOKEN_COST),
        strict_tokens: Tokens(request.most),
        strict_cost: NanoUsd(request.most * TOKEN_COST),
        ..Demand::default()
    }
}
