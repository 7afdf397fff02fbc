//! Lets requests wait for room in a limit, or for a slot of an endpoint's `capacity`.
//!
//! A queue does not own the slots. When a request ends, one waiting request of each queue gets a turn,
//! in which it tries to reserve again. It either leaves the queue, which passes the turn on, or keeps
//! its place. `order.rs` decides whose turn it is, and who loses a place in a full queue.
//!
//! A limit with a window also gains room with time and from other nodes, so its queue is polled instead.
//!
//! Both decisions depend on the requests that each team has running on this node. These are counted
//! even while the queue is empty, because they began before the queue formed.

mod order;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use policy::{Reservation, Snapshot, Unit, VirtualKey};
use tokio::sync::oneshot;

pub(crate) use self::order::QueueCaller;
use self::order::{Ticket, WaitQueue};

/// The queues of this node.
#[derive(Debug, Default)]
pub struct WaitQueues {
    table: Arc<Mutex<QueueTable>>,
    /// All requests that wait.
    waiting: AtomicUsize,
}

/// Queues by name. One without waiting or running requests is removed.
#[derive(Debug, Default)]
struct QueueTable {
    /// Those with waiting requests. The end of a request visits only these.
    contended: HashMap<Arc<str>, WaitQueue>,
    uncontended: HashMap<Arc<str>, WaitQueue>,
    last_ticket: Ticket,
}

/// Counts a request as running until it is dropped.
pub(crate) struct RunningRequest {
    table: Arc<Mutex<QueueTable>>,
    queue: Arc<str>,
    caller: QueueCaller,
}

/// Why a request has got no slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitCause {
    NoSlot,
    /// It is beyond its fair share, so another key may still get the slot.
    OverShare,
    /// A limit with a window has no room for it. The request of another key may be smaller.
    NoRoom,
}

/// The place of a request in a queue.
#[derive(Debug)]
pub(super) struct QueuePlace<'a> {
    queues: &'a WaitQueues,
    pub(super) queue: Arc<str>,
    key: Arc<str>,
    ticket: Ticket,
    /// Closes if the request is displaced.
    pub(super) turn: oneshot::Receiver<()>,
}

impl WaitQueues {
    /// How often to call [`WaitQueues::poll`].
    pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

    /// Lets the next request for a slot try again, because another one has ended.
    pub fn wake(&self) {
        self.wake_where(false);
    }

    /// Lets the requests for limits with a window try again.
    pub fn poll(&self) {
        self.wake_where(true);
    }

    fn wake_where(&self, is_polled: bool) {
        // Without a queue, the end of a request costs no more than this.
        if !self.is_empty() {
            self.table
                .lock()
                .contended
                .values_mut()
                .filter(|queue| queue.is_polled == is_polled)
                .for_each(WaitQueue::wake);
        }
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
        self.table
            .lock()
            .update(queue, |queue| queue.add_running(&caller));
        RunningRequest {
            table: Arc::clone(&self.table),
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
        reservation
            .limits()
            .filter(|limit| limit.id.unit == Unit::Concurrent && limit.queue.is_some())
            .map(|limit| self.count_running(limit.counter().text(), QueueCaller::new(policy, key)))
            .collect()
    }

    /// Returns `None` if `max` requests wait, and none of them has to give way.
    pub(super) fn enter(
        &self,
        queue: &Arc<str>,
        caller: &QueueCaller,
        max: u32,
        cause: WaitCause,
    ) -> Option<QueuePlace<'_>> {
        let (sender, turn) = oneshot::channel();
        let mut table = self.table.lock();
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        let has_place = table.update(queue, |queue| {
            queue.is_polled = cause == WaitCause::NoRoom;
            queue.enter(caller, ticket, sender, max as usize)
        });
        self.waiting.store(table.waiting(), Ordering::Relaxed);
        has_place.then(|| QueuePlace {
            queues: self,
            queue: Arc::clone(queue),
            key: Arc::clone(&caller.key),
            ticket,
            turn,
        })
    }
}

impl QueueTable {
    fn update<T>(&mut self, name: &Arc<str>, change: impl FnOnce(&mut WaitQueue) -> T) -> T {
        let mut queue = self
            .uncontended
            .remove(name)
            .or_else(|| self.contended.remove(name))
            .unwrap_or_default();
        let result = change(&mut queue);
        if queue.waiting() > 0 {
            self.contended.insert(Arc::clone(name), queue);
        } else if queue.has_running() {
            self.uncontended.insert(Arc::clone(name), queue);
        }
        result
    }

    fn waiting(&self) -> usize {
        self.contended.values().map(WaitQueue::waiting).sum()
    }
}

impl QueuePlace<'_> {
    /// Ends a turn that has brought no slot.
    pub(super) fn return_turn(&mut self, cause: WaitCause) {
        let (sender, turn) = oneshot::channel();
        self.turn = turn;
        self.queues.table.lock().update(&self.queue, |queue| {
            queue.return_turn(&self.key, self.ticket, sender, cause)
        });
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        let mut table = self.queues.table.lock();
        table.update(&self.queue, |queue| queue.leave(&self.key, self.ticket));
        self.queues
            .waiting
            .store(table.waiting(), Ordering::Relaxed);
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.table
            .lock()
            .update(&self.queue, |queue| queue.remove_running(&self.caller));
    }
}

impl std::fmt::Debug for RunningRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunningRequest")
            .field("queue", &self.queue)
            .finish_non_exhaustive()
    }
}
