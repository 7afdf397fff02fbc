//! Shares the node's [`QueueTable`] among threads, and wakes the requests that wait in it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use policy::{
    QueueCaller, QueueEvent, QueueTable, QueueTicket, Reservation, Snapshot, Timestamp, VirtualKey,
    Wait,
};
use tokio::sync::oneshot;

/// The queues of this node.
#[derive(Debug, Default)]
pub struct WaitQueues {
    state: Arc<Mutex<State>>,
    /// All requests that wait.
    waiting: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    table: QueueTable,
    /// The requests that wait for a turn.
    wakers: HashMap<QueueTicket, oneshot::Sender<()>>,
}

/// Counts a request as running until it is dropped.
pub(crate) struct RunningRequest {
    state: Arc<Mutex<State>>,
    queue: Arc<str>,
    caller: QueueCaller,
}

/// The place of a request in a queue.
#[derive(Debug)]
pub(super) struct QueuePlace<'a> {
    queues: &'a WaitQueues,
    pub(super) queue: Arc<str>,
    key: Arc<str>,
    pub(super) ticket: QueueTicket,
    /// Closes if the request is displaced.
    pub(super) turn: oneshot::Receiver<()>,
    /// When the latest turn began. The request counts as served then, if it leaves in that turn.
    pub(super) turn_at: Timestamp,
}

impl WaitQueues {
    /// Lets the next request for a slot try again, because another one has ended.
    pub fn wake(&self) {
        // Without a queue, the end of a request costs no more than this.
        if !self.is_empty() {
            self.update(|state| state.table.wake());
        }
    }

    /// Lets the requests for limits with a window try again.
    pub fn poll(&self) {
        self.update(|state| state.table.poll());
    }

    /// Requests that wait.
    pub fn len(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Returns true if no request waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn count_running(&self, queue: &Arc<str>, caller: QueueCaller) -> RunningRequest {
        self.state.lock().table.add_running(queue, &caller);
        RunningRequest {
            state: Arc::clone(&self.state),
            queue: Arc::clone(queue),
            caller,
        }
    }

    /// Counts a request as running on each of its `concurrent` limits that has a queue.
    pub(crate) fn count_reservation(
        &self,
        reservation: &Reservation,
        policy: &Snapshot,
        key: &VirtualKey,
    ) -> Vec<RunningRequest> {
        let count = |queue| self.count_running(queue, QueueCaller::new(policy, key));
        reservation.slot_queues().map(count).collect()
    }

    /// Returns `None` if `max` requests wait, and none of them has to give way.
    pub(super) fn enter(
        &self,
        wait: &Wait,
        caller: &QueueCaller,
        arrived_at: Timestamp,
        max: u32,
    ) -> Option<QueuePlace<'_>> {
        let (waker, turn) = oneshot::channel();
        let ticket = self.update(|state| {
            let ticket = state.table.enter(wait, caller, arrived_at, max)?;
            state.wakers.insert(ticket, waker);
            Some(ticket)
        })?;
        Some(QueuePlace {
            queues: self,
            queue: Arc::clone(&wait.queue),
            key: Arc::clone(&caller.key),
            ticket,
            turn,
            turn_at: arrived_at,
        })
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        for event in state.table.take_events() {
            match event {
                // A request leaves the queue before it drops its receiver, so the send succeeds.
                QueueEvent::Turn(ticket) => {
                    let _ = state.wakers.remove(&ticket).map(|it| it.send(()));
                }
                QueueEvent::Displaced(ticket) => drop(state.wakers.remove(&ticket)),
            }
        }
        self.waiting.store(state.table.waiting(), Ordering::Relaxed);
        result
    }
}

impl QueuePlace<'_> {
    /// Ends a turn that has brought no room.
    pub(super) fn return_turn(&mut self, wait: &Wait) {
        let (waker, turn) = oneshot::channel();
        self.turn = turn;
        self.queues.update(|state| {
            if state.table.return_turn(wait, &self.key, self.ticket) {
                state.wakers.insert(self.ticket, waker);
            }
        });
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.queues.update(|State { table, wakers }| {
            table.leave(&self.queue, &self.key, self.ticket, self.turn_at);
            wakers.remove(&self.ticket);
        });
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.table.remove_running(&self.queue, &self.caller);
    }
}

impl std::fmt::Debug for RunningRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunningRequest")
            .field("queue", &self.queue)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use policy::{ScopeKind, Tenant};
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn a_request_learns_that_it_was_displaced_also_during_its_turn() {
        let caller = |name: &str| QueueCaller {
            key: name.into(),
            team: Tenant {
                kind: ScopeKind::Team,
                name: name.into(),
            },
            weight: 1,
        };
        for has_turn in [false, true] {
            let (queues, wait) = (WaitQueues::default(), Wait::for_slot("limit".into()));
            let enter = |name| queues.enter(&wait, &caller(name), Timestamp(0), 1).unwrap();
            let _running = queues.count_running(&wait.queue, caller("a"));
            let mut first = enter("a");
            if has_turn {
                queues.wake();
                assert_eq!(first.turn.try_recv(), Ok(()));
            }
            let mut second = enter("b");
            if has_turn {
                first.return_turn(&wait);
            }
            assert_eq!(first.turn.try_recv(), Err(TryRecvError::Closed));
            queues.wake();
            assert_eq!((second.turn.try_recv(), queues.len()), (Ok(()), 1));
            drop((first, second));
            assert!(queues.is_empty() && queues.state.lock().wakers.is_empty());
        }
    }
}
