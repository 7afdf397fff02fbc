//! What processes ask of the database: one thing at a time each, in order, with the delay and the
//! losses of the moment.

use std::time::Duration;

use super::super::links::ProcessId;
use super::super::scenario::{DatabaseHealth, InjectedBug};
use super::{SimEvent, World};
use crate::core::{Input, StoreReply, StoreRequest};
use crate::own_usage;

/// Requests to the store that a core may have open at once, however long an outage lasts.
const MOST_ASKED: usize = 32;

/// A database that does not answer is given up after this.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

impl World {
    pub(super) fn ask_store(&mut self, node: usize, request: StoreRequest) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if let StoreRequest::FlushCells(cells) = &request
            && cells
                .iter()
                .filter(|(_, it)| !crate::fold::is_marker(it))
                .count()
                > crate::message::BATCH_CELLS
        {
            let cells = cells.len();
            self.violate(format_args!("a flush of {cells} cells"));
            return;
        }
        process.store.push_back(request);
        let waiting = process.store.len();
        self.observations.most_asked = self.observations.most_asked.max(waiting);
        if waiting > MOST_ASKED {
            self.violate(format_args!("I9: {waiting} requests wait for the store"));
        }
        self.ask_next(node);
    }

    fn ask_next(&mut self, node: usize) {
        let way = self
            .rng
            .time(Duration::from_micros(500), Duration::from_millis(5));
        let slow = match self.health {
            DatabaseHealth::Slow(by) => by,
            _ => Duration::ZERO,
        };
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if process.store_busy {
            return;
        }
        if let Some(request) = process.store.pop_front() {
            process.store_busy = true;
            let process_id = process.process_id;
            self.event_queue.after(
                way + slow,
                SimEvent::Serve {
                    node,
                    process_id,
                    request,
                },
            );
        }
    }

    /// The request has come to the database. It is served even if the process has gone.
    pub(super) fn serve(&mut self, node: usize, process_id: ProcessId, request: StoreRequest) {
        let now = self.event_queue.now();
        let Some(client) = self.observations.client(node, process_id) else {
            return;
        };
        if self.scenario.injected_bug == Some(InjectedBug::ForgetCells)
            && let StoreRequest::FlushCells(cells) = request
        {
            let reply = StoreReply::FlushCells {
                cells,
                result: Ok(()),
            };
            return self.event_queue.after(
                PATIENCE,
                SimEvent::Reply {
                    node,
                    process_id,
                    reply,
                },
            );
        }
        let back = self
            .rng
            .time(Duration::from_micros(500), Duration::from_millis(5));
        let health = if self.nodes[node].without_store {
            DatabaseHealth::Down
        } else {
            self.health
        };
        let (reply, after) = match health {
            DatabaseHealth::Down => (self.without_store(node, process_id, request), PATIENCE),
            DatabaseHealth::LosesAnswers if self.rng.gen_bool(0.5) => {
                let _ = self.database.serve(&client, request.clone(), now);
                (request.failed(), PATIENCE)
            }
            DatabaseHealth::Slow(by) if by > PATIENCE => {
                let _ = self.database.serve(&client, request.clone(), now);
                (request.failed(), Duration::ZERO)
            }
            _ => (self.database.serve(&client, request, now), back),
        };
        self.event_queue.after(
            after,
            SimEvent::Reply {
                node,
                process_id,
                reply,
            },
        );
    }

    /// Stores what a process writes when it exits.
    pub(super) fn store_last_usage(&mut self, node: usize) {
        let now = self.event_queue.now();
        let host = &self.nodes[node];
        let is_reached = !host.without_store && self.health == DatabaseHealth::Well;
        let Some(process) = host.process.as_ref().filter(|_| is_reached) else {
            return;
        };
        for cell in own_usage(&process.table, host.time(now).wall) {
            self.database.raise(process.origin, &cell);
        }
    }

    /// What a process answers by itself while the database is away.
    fn without_store(
        &mut self,
        node: usize,
        process_id: ProcessId,
        request: StoreRequest,
    ) -> StoreReply {
        match (request, self.nodes[node].process_with_id(process_id)) {
            (StoreRequest::EntitiesSince { after }, Some(process)) => {
                let result = Ok(process.entity_replica.since(after));
                StoreReply::EntitiesSince { after, result }
            }
            (request, _) => request.failed(),
        }
    }

    pub(super) fn store_replied(&mut self, node: usize, process_id: ProcessId, reply: StoreReply) {
        let now = self.event_queue.now();
        if let Some(process) = self.nodes[node].process_with_id(process_id) {
            process.store_busy = false;
            if matches!(reply, StoreReply::FlushCells { result: Ok(()), .. }) {
                self.observations.flushed(node, now);
            }
        }
        self.send_input(node, Input::Store(reply));
        self.ask_next(node);
    }
}
