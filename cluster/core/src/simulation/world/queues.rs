//! Lets requests wait in the real queues of their node, and wakes them as the gateway does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{QueueCaller, QueueEvent, QueueTable, QueueTicket, Reservation, Seniority, Wait};

use super::super::load::Request;
use super::requests::Admission;
use super::{SimEvent, World};

/// How often a node looks for slots that other nodes have freed.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(in super::super) struct Queues {
    table: QueueTable,
    /// The numbers of the admissions that wait for a turn.
    waiting: BTreeMap<QueueTicket, u64>,
    wake_at: Duration,
    poll_at: Duration,
}

impl World {
    pub(super) fn tick_queues(&mut self, node: usize) {
        let now = self.now();
        self.change_queues(node, |queues| {
            if now >= queues.wake_at {
                queues.wake_at = now + WAKE_INTERVAL;
                queues.table.wake();
            }
            if now >= queues.poll_at {
                queues.poll_at = now + QueueTable::POLL_INTERVAL;
                queues.table.poll();
            }
        });
    }

    /// Lets the admission `number` wait for a turn, or until its time is up.
    pub(super) fn enqueue(
        &mut self,
        node: usize,
        number: u64,
        mut admission: Admission,
        wait: &Wait,
    ) {
        if admission
            .place
            .as_ref()
            .is_some_and(|(queue, _)| *queue != wait.queue)
        {
            self.leave_queue(node, &mut admission);
        }
        let (caller, wall) = (
            self.caller(node, &admission.request),
            self.read_clock(node).wall,
        );
        let earlier = admission.state.claims.seniority;
        let arrived_at = earlier.map_or(wall, |seniority| seniority.arrived_at);
        self.change_queues(node, |Queues { table, waiting, .. }| {
            let ticket = match admission.place {
                Some((_, ticket)) => table
                    .return_turn(wait, &caller.key, ticket)
                    .then_some(ticket),
                None => table.enter(wait, &caller, arrived_at, u32::MAX),
            };
            let ticket = ticket.expect("the queue has no bound");
            waiting.insert(ticket, number);
            admission.place = Some((Arc::clone(&wait.queue), ticket));
            admission.state = Default::default();
            admission.state.claims.seniority = Some(Seniority { ticket, arrived_at });
        });
        let until = admission.arrived_at + self.scenario.queue_timeout;
        if let Some(process) = self.nodes[node].process.as_mut() {
            let process_id = process.process_id;
            process.admissions.insert(number, admission);
            self.event_queue.at(
                until,
                SimEvent::Readmit {
                    node,
                    process_id,
                    number,
                },
            );
        }
    }

    /// Ends an admission, and records how long it has taken.
    pub(super) fn conclude(&mut self, node: usize, admission: &mut Admission, is_admitted: bool) {
        if !self.scenario.queue_timeout.is_zero() {
            let waited = self.now() - admission.arrived_at;
            self.queued.push((admission.request, waited, is_admitted));
            self.leave_queue(node, admission);
        }
    }

    /// Counts a request that begins or ends in the queues for its slots.
    pub(super) fn count_running(
        &mut self,
        node: usize,
        request: &Request,
        reservation: &Reservation,
        runs: bool,
    ) {
        for queue in reservation.slot_queues() {
            let caller = self.caller(node, request);
            self.change_queues(node, |Queues { table, .. }| {
                if runs {
                    table.add_running(queue, &caller);
                } else {
                    table.remove_running(queue, &caller);
                    table.wake();
                }
            });
        }
    }

    fn leave_queue(&mut self, node: usize, admission: &mut Admission) {
        let (caller, wall) = (
            self.caller(node, &admission.request),
            self.read_clock(node).wall,
        );
        if let Some((queue, ticket)) = admission.place.take() {
            self.change_queues(node, |queues| {
                queues.waiting.remove(&ticket);
                queues.table.leave(&queue, &caller.key, ticket, wall);
            });
        }
    }

    fn caller(&self, node: usize, request: &Request) -> QueueCaller {
        let gateway = &self.nodes[node].process.as_ref().expect("it runs").gateway;
        QueueCaller::new(&gateway.snapshot, &gateway.keys[request.key])
    }

    fn change_queues(&mut self, node: usize, change: impl FnOnce(&mut Queues)) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let (queues, process_id) = (&mut process.queues, process.process_id);
        change(queues);
        let turns = queues
            .table
            .take_events()
            .into_iter()
            .filter_map(|event| match event {
                QueueEvent::Turn(ticket) => queues.waiting.remove(&ticket),
                QueueEvent::Displaced(_) => None,
            });
        for number in Vec::from_iter(turns) {
            self.wake(node, process_id, number);
        }
    }
}
