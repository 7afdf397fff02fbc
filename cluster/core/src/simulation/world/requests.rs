//! The requests that nodes serve, judged by the real limits and booked by the onlooker.

use std::sync::Arc;
use std::time::Duration;

use policy::{
    ActualUsage, AdmissionDecision, AdmissionState, Candidate, ClaimNeed, ClaimOutcome, CounterId,
    Demand, ModelId, NanoUsd, OnTight, PerMillion, QueueTicket, Reservation, Tokens, Wait,
    admit_after,
};

use super::super::links::ProcessId;
use super::super::load::{Request, TOKEN_COST};
use super::super::node::OpenRequest;
use super::{SimEvent, World};
use crate::core::{ClaimInput, Input};
use crate::lease::LeaseInput;

/// A request before its admission.
#[derive(Debug)]
pub(in super::super) struct Admission {
    pub(super) request: Request,
    pub(super) arrived_at: Duration,
    /// When it began to wait for leases.
    asked_at: Option<Duration>,
    /// Its queue, and its ticket there.
    pub(super) place: Option<(Arc<str>, QueueTicket)>,
    pub(super) state: AdmissionState,
    /// The claim that it waits for, and since when it waits for claims.
    claim: Vec<ClaimNeed>,
    claimed_at: Option<Duration>,
    /// The limit whose lease it waits for.
    pub(super) missing: Option<CounterId>,
    /// True if its limits have had room for it ever since its arrival.
    pub(super) had_room: bool,
}

impl World {
    /// A request comes, and the time of the one after it is drawn.
    pub(super) fn next_request(&mut self) {
        if self.now() >= self.scenario.idle_at {
            return;
        }
        let request = self.scenario.load.request(&mut self.rng);
        let node = self.scenario.load.node(self.nodes.len(), &mut self.rng);
        let mean =
            Duration::from_secs_f64(f64::from(self.scenario.together) / self.scenario.load.rate);
        let gap = self.rng.exponential(mean);
        self.event_queue.after(gap, SimEvent::NextRequest);
        let bursts = &self.scenario.bursts;
        let node = match bursts.iter().find(|(time, _)| time.contains(&self.now())) {
            Some((_, node)) => *node,
            None if bursts.is_empty() => node,
            None => return,
        };
        for _ in 0..self.scenario.together {
            self.dispatch(SimEvent::Arrival { node, request });
        }
    }

    pub(in super::super) fn arrive(&mut self, node: usize, request: Request) {
        let now = self.now();
        for (account, spec) in self.scenario.load.limits.iter().enumerate() {
            if spec.concerns(request.key) {
                self.ledger
                    .offer(account, spec.requested(request.predicted), now);
            }
        }
        let process = self.nodes[node].process.as_ref();
        if process.is_some_and(|process| process.ready_at.is_some() && !process.draining) {
            let admission = Admission {
                request,
                arrived_at: now,
                asked_at: None,
                place: None,
                state: AdmissionState::default(),
                claim: Vec::new(),
                claimed_at: None,
                missing: None,
                had_room: self.has_room(&request),
            };
            self.admit(node, admission);
        }
    }

    pub(super) fn on_claim_decided(&mut self, node: usize, id: u64, outcome: ClaimOutcome) {
        if let Some(process) = self.nodes[node].process.as_mut()
            && let Some(admission) = process.admissions.get_mut(&id)
        {
            let (needs, process_id) = (admission.claim.clone(), process.process_id);
            admission.state.claims.record(needs, outcome);
            self.wake(node, process_id, id);
        }
    }

    /// Lets a waiting request try again, on another thread.
    pub(super) fn wake(&mut self, node: usize, process_id: ProcessId, number: u64) {
        let delay = self.rng.time(Duration::ZERO, Duration::from_micros(200));
        let event = SimEvent::Readmit {
            node,
            process_id,
            number,
        };
        self.event_queue.after(delay, event);
    }

    pub(super) fn readmit(&mut self, node: usize, id: u64) {
        let process = self.nodes[node].process.as_mut();
        if let Some(mut admission) = process.and_then(|process| process.admissions.remove(&id)) {
            let done = if std::mem::take(&mut admission.claim).is_empty() {
                Input::Lease(LeaseInput::Done { id })
            } else {
                Input::Claim(ClaimInput::Done { id })
            };
            self.admit(node, admission);
            self.send_input(node, done);
        }
    }

    /// Admits or refuses a request, or lets it wait, as the gateway does.
    fn admit(&mut self, node: usize, mut admission: Admission) {
        let (now, wall) = (self.now(), self.read_clock(node).wall);
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let request = admission.request;
        let candidate = [Candidate {
            model: ModelId(0),
            demand: demand(&request),
        }];
        let (snapshot, key) = (
            &process.gateway.snapshot,
            &process.gateway.keys[request.key],
        );
        let mut rejection =
            match admit_after(&admission.state, snapshot, key, None, &candidate, wall) {
                AdmissionDecision::Admit(it) => {
                    let waited = now - admission.arrived_at;
                    self.observations.waited += u64::from(!waited.is_zero());
                    self.observations.longest_wait = self.observations.longest_wait.max(waited);
                    self.open(node, request, it.reservation, wall);
                    return self.conclude(node, &mut admission, true);
                }
                AdmissionDecision::Reject(rejection) => rejection,
            };
        self.request += 1;
        let id = self.request;
        if let Some(needs) = admission.state.claims.next_claim(&mut rejection) {
            let timeout = (*admission.claimed_at.get_or_insert(now) + process.core.claim_wait())
                .saturating_sub(now);
            admission.claim.clone_from(&needs);
            process.admissions.insert(id, admission);
            return self.send_input(node, Input::Claim(ClaimInput::Wait { id, needs, timeout }));
        }
        let timeout = (*admission.asked_at.get_or_insert(now) + self.scenario.leases.timeout)
            .saturating_sub(now);
        let waits_until = admission.arrived_at + self.scenario.queue_timeout;
        match (
            &rejection.shortfall,
            self.scenario.on_tight,
            rejection.max_tokens_left,
        ) {
            (Some(shortfall), ..) if !timeout.is_zero() => {
                admission.missing = Some(shortfall.missing.counter.clone());
                process.admissions.insert(id, admission);
                let needs = shortfall.needs().cloned().collect();
                self.send_input(node, Input::Lease(LeaseInput::Wait { id, needs, timeout }));
            }
            (None, OnTight::Clamp, Some(most)) if most < request.most => {
                (admission.request.most, admission.request.used) = (most, request.used.min(most));
                self.admit(node, admission);
            }
            _ if now < waits_until && rejection.can_pass_within(waits_until - now) => {
                let wait = Wait::after(&rejection).expect("the limit has a queue");
                if let Some(demand) = rejection
                    .unmet_demand
                    .filter(|_| rejection.period.is_some())
                {
                    demand.retract();
                }
                (admission.asked_at, admission.claimed_at) = (None, None);
                self.enqueue(node, id, admission, &wait);
            }
            _ => {
                self.observations.refused += 1;
                if let Some(responses) = &mut self.responses {
                    responses.push((request, Some(rejection.retry_after)));
                }
                self.note_ended(node, request);
                self.judge_refusal(node, &admission, &rejection);
                self.conclude(node, &mut admission, false);
            }
        }
    }

    fn open(
        &mut self,
        node: usize,
        request: Request,
        reservation: Reservation,
        wall: policy::Timestamp,
    ) {
        self.observations.admitted += 1;
        if let Some(responses) = &mut self.responses {
            responses.push((request, None));
        }
        let held = self.book(node, &request, &reservation, wall);
        self.note_lack_of_room();
        self.count_running(node, &request, &reservation, true);
        let admitted_at = self.now();
        self.request += 1;
        let number = self.request;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let (process_id, open_for) = (process.process_id, request.open_for);
        process.open.insert(
            number,
            OpenRequest {
                reservation,
                held,
                admitted_at,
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
        self.count_running(node, &open.request, &open.reservation, false);
        let (key, used) = (open.request.key, open.request.used);
        let beyond = used.saturating_sub(open.request.predicted);
        let actual = ActualUsage {
            requests: u64::from(used > 0),
            tokens: Tokens(used).into(),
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
        self.note_ended(node, open.request);
    }
}

fn demand(request: &Request) -> Demand {
    Demand {
        tokens: Tokens(request.predicted).into(),
        cached: Tokens(request.cached),
        cost: NanoUsd(request.predicted * TOKEN_COST),
        worst_tokens: Tokens(request.most).into(),
        worst_cost: NanoUsd(request.most * TOKEN_COST),
        strict_tokens: Tokens(request.most).into(),
        strict_cost: NanoUsd(request.most * TOKEN_COST),
        output_price: PerMillion(TOKEN_COST * 1_000_000),
        ..Demand::default()
    }
}
