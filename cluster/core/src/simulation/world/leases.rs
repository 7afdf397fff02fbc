//! The leases of strict limits: their way to the database, and the rules I1, I11 and I12.

use std::time::Duration;

use policy::{Rejection, Unit};

use super::super::clock::true_time;
use super::super::links::ProcessId;
use super::super::load::Request;
use super::super::scenario::{DatabaseHealth, Operation};
use super::store::PATIENCE;
use super::{Admission, SimEvent, World};
use crate::config::StrictFallback;
use crate::core::{Input, StoreReply};
use crate::lease::escrow::LeaseState;
use crate::lease::{LeaseEffect, LeaseInput};
use crate::lease_message::LedgerUpdate;

/// How long after the end of a request its part of a lease may still be open.
const RETURNED_WITHIN: Duration = Duration::from_millis(150);

/// How long a request keeps its slot of a `concurrent` limit at least, if its node is lost.
const SLOT_KEPT: Duration = Duration::from_millis(4_900);

/// What a killed process may cost, by account.
#[derive(Debug)]
pub(super) struct KilledProcess {
    /// What it may strand beyond what the ledger counts.
    stranded: Vec<u64>,
    /// What it had admitted and the database lacked.
    unrecorded: Vec<u64>,
}

impl World {
    pub(super) fn on_lease_effect(
        &mut self,
        node: usize,
        process_id: ProcessId,
        effect: LeaseEffect,
    ) {
        match effect {
            LeaseEffect::Wake { id: number, result } => {
                let process = self.nodes[node].process_with_id(process_id);
                if let Some(admission) = process.and_then(|it| it.admissions.get_mut(&number))
                    && let (Err(denial), Some(counter)) = (result, admission.missing.take())
                {
                    admission.state.leases.add(counter, denial);
                }
                self.wake(node, process_id, number);
            }
            LeaseEffect::Save(saved) => self.nodes[node].saved_leases = saved,
            // Simulated crashes lose the page cache, and with it the seals.
            LeaseEffect::Seal(_) => {}
            effect => {
                let delay = match self.health {
                    // Statements can overtake each other, as after a timeout.
                    DatabaseHealth::Slow(by) => self.rng.time(by / 2, by),
                    _ => self.way_to_database(),
                };
                let event = SimEvent::ServeLeases {
                    node,
                    process_id,
                    effect,
                };
                self.event_queue.after(delay, event);
            }
        }
    }

    fn way_to_database(&mut self) -> Duration {
        self.rng
            .time(Duration::from_micros(500), Duration::from_millis(2))
    }

    pub(super) fn serve_leases(&mut self, node: usize, process_id: ProcessId, effect: LeaseEffect) {
        let now = self.now();
        let runs = self.health != DatabaseHealth::Down && !self.nodes[node].without_store;
        let is_lost = self.health == DatabaseHealth::LosesAnswers && self.rng.gen_bool(0.5);
        let answers = runs && !is_lost;
        let input = Input::Lease(match effect {
            LeaseEffect::Call { caller, call } => {
                let result = runs.then(|| self.database.lease(call, now));
                let result = result.filter(|_| answers).ok_or(());
                LeaseInput::Called { caller, result }
            }
            _ => {
                let read = || LedgerUpdate {
                    stranded: self.database.stranded(now),
                    ..LedgerUpdate::default()
                };
                LeaseInput::Ledger(answers.then(read).ok_or(()))
            }
        });
        // A connection is refused at once, or it times out.
        let delay = if answers || self.rng.gen_bool(0.5) {
            self.way_to_database()
        } else {
            PATIENCE
        };
        let event = SimEvent::DeliverInput {
            node,
            process_id,
            input,
        };
        self.event_queue.after(delay, event);
    }

    pub(super) fn restore_database(&mut self) {
        self.database.restore();
        for node in 0..self.nodes.len() {
            let process_id = self.nodes[node].last_process_id;
            let input = Input::Store(StoreReply::Reconnected);
            let event = SimEvent::DeliverInput {
                node,
                process_id,
                input,
            };
            self.event_queue.after(Duration::from_secs(1), event);
        }
    }

    /// I1: what all nodes have admitted of a strict limit is within it, to the unit, but for the
    /// exceptions of the manual. Windows begin at different moments where clocks differ.
    pub(super) fn check_strict(&mut self, node: usize, account: usize) {
        for other in 0..self.nodes.len() {
            self.read_clock(other);
        }
        let (books, clocks) = (&self.ledger.accounts[account], &self.observations.newest);
        let total = books.total_by(clocks[node], |node| clocks[node]);
        if total > books.limit && total - books.limit > self.excused(account) {
            let (name, limit, text) = (&self.nodes[node].name, books.limit, &books.text);
            let what = format!(
                "I1: with what {name} admitted there are {total} of {limit} on {text}, which is \
                 strict: {:?}",
                books.admitted_by_node()
            );
            self.violate(what);
        }
    }

    /// By how much the faults so far may exceed a strict limit.
    fn excused(&self, account: usize) -> u64 {
        if self.scenario.leases.fallback == StrictFallback::Eventual {
            return u64::MAX;
        }
        if self.ledger.accounts[account].id.unit == Unit::Concurrent {
            let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
            let open = processes.flat_map(|process| process.open.values());
            let long = open.filter(|it| self.now() > it.admitted_at + SLOT_KEPT);
            return long.filter(|_| !self.scenario.judges_refusals).count() as u64;
        }
        let has_failed = self.scenario.operations.iter().any(|(at, what)| {
            *at <= self.now()
                && matches!(what, Operation::Database(_) | Operation::LoseStore { .. })
        });
        let killed = self.observations.killed.values().filter(|_| has_failed);
        killed.map(|killed| killed.unrecorded[account]).sum()
    }

    /// Returns true if every limit has room for a request, beside what killed processes may strand.
    pub(super) fn has_room(&self, request: &Request) -> bool {
        let limits = self.scenario.load.limits.iter().enumerate();
        let mut concerned = limits.filter(|(_, spec)| spec.concerns(request.key));
        // The clocks of nodes differ by a few milliseconds.
        let wall = true_time(self.now().saturating_sub(Duration::from_millis(10)));
        self.scenario.judges_refusals
            && concerned.all(|(account, spec)| {
                let killed = self.observations.killed.values();
                let stranded: u64 = killed.map(|killed| killed.stranded[account]).sum();
                let total = self.ledger.accounts[account].total(wall);
                total + stranded + spec.held(request) <= spec.amount
            })
    }

    /// Records which of the waiting requests the last admission has left no room for.
    pub(super) fn note_lack_of_room(&mut self) {
        for node in 0..self.nodes.len() {
            let waiting = self.nodes[node]
                .process
                .iter()
                .flat_map(|it| &it.admissions);
            let full = waiting.filter(|(_, it)| it.had_room && !self.has_room(&it.request));
            for id in full.map(|(id, _)| *id).collect::<Vec<_>>() {
                if let Some(process) = &mut self.nodes[node].process {
                    process
                        .admissions
                        .entry(id)
                        .and_modify(|it| it.had_room = false);
                }
            }
        }
    }

    /// I11: a request is refused only if a limit has lacked room at some time since its arrival.
    pub(super) fn judge_refusal(&mut self, node: usize, admission: &Admission, why: &Rejection) {
        if admission.had_room {
            let what = format!("I11: {} refused with room: {why}", self.nodes[node].name);
            self.violate(what);
        }
    }

    pub(super) fn note_ended(&mut self, node: usize, request: Request) {
        let now = self.now();
        if let Some(process) = &mut self.nodes[node].process {
            process.ended.retain(|(at, _)| now < *at + RETURNED_WITHIN);
            process.ended.push_back((now, request));
        }
    }

    pub(super) fn note_killed(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let (mut stranded, mut unrecorded) = (Vec::new(), Vec::new());
        for (spec, books) in self.scenario.load.limits.iter().zip(&self.ledger.accounts) {
            let held =
                |request: &Request| u64::from(spec.concerns(request.key)) * spec.held(request);
            let ended = process
                .ended
                .iter()
                .filter(|(at, _)| self.now() < *at + RETURNED_WITHIN);
            let waiting = process.admissions.values().map(|it| &it.request);
            let passing: u64 = ended.map(|(_, it)| it).chain(waiting).map(held).sum();
            let running: u64 = process.open.values().map(|it| held(&it.request)).sum();
            let settled = books
                .settled
                .iter()
                .filter(|((origin, _), _)| *origin == process.origin);
            let is_used = passing + running > 0 || settled.clone().next().is_some();
            stranded.push(match spec.unit {
                Unit::Concurrent => spec.amount / 50 + 2 * (passing + running),
                _ if !is_used => 0,
                // A lease outlasts the sub-windows of the requests that it covers.
                _ if books.id.slides() => spec.amount / 50 + passing + running,
                _ => spec.amount / 50 + passing,
            });
            let lacking = settled.map(|((origin, epoch), amount)| {
                amount.saturating_sub(self.database.used(*origin, &books.text, *epoch))
            });
            unrecorded.push(running + lacking.sum::<u64>());
        }
        let killed = KilledProcess {
            stranded,
            unrecorded,
        };
        self.observations.killed.insert(process.origin, killed);
    }

    /// I12: describes an open lease of a process that was not killed.
    pub(in super::super) fn unreturned_lease(&self) -> Option<String> {
        let mut operations = self.scenario.operations.iter();
        // A backup has the leases of processes that have shut down since.
        let was_restored = operations.any(|(_, what)| *what == Operation::Restore);
        let is_alive = |origin| {
            self.nodes
                .iter()
                .flat_map(|it| &it.process)
                .any(|it| it.origin == origin)
        };
        let (claim, _) = self
            .database
            .leases
            .all(self.now())
            .find(|(claim, state)| {
                let is_open = claim.leased > 0 && *state != LeaseState::Expired;
                let is_lost = self.observations.killed.contains_key(&claim.holder)
                    || was_restored && !is_alive(claim.holder);
                is_open && claim.expires_at > true_time(self.now()) && !is_lost
            })?;
        Some(format!("I12: a lease is not returned: {claim:?}"))
    }
}
