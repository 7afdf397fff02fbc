//! Lets requests wait for a slot of a `concurrent` limit or of an endpoint's `capacity`.
//!
//! A queue does not own the slots. When a request ends, one waiting request of each queue gets a turn,
//! in which it tries to reserve again. It either leaves the queue, which passes the turn on, or keeps
//! its place. `order.rs` decides whose turn it is, and who loses a place in a full queue.
//!
//! Both decisions depend on the requests that each team has running on this node. These are counted
//! even while the queue is empty, because they began before the queue formed.

mod order;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gateway_telemetry::metrics::Metrics;
use policy::{LimitQueue, OnTight, Rejection, Reservation, Snapshot, VirtualKey};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::order::QueueCaller;
use self::order::{Ticket, WaitQueue};
use crate::reply::error_reply::ErrorReply;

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

/// The waiting of one request. It keeps its place and its deadline from one attempt to the next.
#[derive(Debug)]
pub(crate) struct Waiter<'a> {
    queues: &'a WaitQueues,
    metrics: &'a Metrics,
    until: Option<Instant>,
    place: Option<QueuePlace<'a>>,
}

/// Why a request does not wait for a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitError {
    NoQueue,
    Full,
    Displaced,
    TimedOut,
}

/// Why a request has got no slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitCause {
    NoSlot,
    /// It is beyond its fair share, so another key may still get the slot.
    OverShare,
}

/// The place of a request in a queue.
#[derive(Debug)]
struct QueuePlace<'a> {
    queues: &'a WaitQueues,
    queue: Arc<str>,
    key: Arc<str>,
    ticket: Ticket,
    /// Closes if the request is displaced.
    turn: oneshot::Receiver<()>,
}

impl WaitQueues {
    /// Lets the next request of each queue try again, because another one has ended.
    pub fn wake(&self) {
        // Without a queue, the end of a request costs no more than this.
        if !self.is_empty() {
            lock(&self.table)
                .contended
                .values_mut()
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
        lock(&self.table).update(queue, |queue| queue.add_running(&caller));
        RunningRequest {
            table: Arc::clone(&self.table),
            queue: Arc::clone(queue),
            caller,
        }
    }

    /// Counts a request as running on each of its limits that has a queue.
    pub(crate) fn count_reservation(
        &self,
        reservation: &Reservation,
        policy: &Snapshot,
        key: &VirtualKey,
    ) -> Vec<RunningRequest> {
        reservation
            .limits()
            .filter(|limit| matches!(limit.on_tight, OnTight::Queue(_)))
            .map(|limit| self.count_running(limit.counter().text(), QueueCaller::new(policy, key)))
            .collect()
    }

    /// Returns `None` if `max` requests wait, and none of them has to give way.
    fn enter(&self, queue: &Arc<str>, caller: &QueueCaller, max: u32) -> Option<QueuePlace<'_>> {
        let (sender, turn) = oneshot::channel();
        let mut table = lock(&self.table);
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        let has_place = table.update(queue, |queue| {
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

fn lock(table: &Mutex<QueueTable>) -> MutexGuard<'_, QueueTable> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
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

impl<'a> Waiter<'a> {
    pub(crate) fn new(queues: &'a WaitQueues, metrics: &'a Metrics) -> Self {
        Waiter {
            queues,
            metrics,
            until: None,
            place: None,
        }
    }

    /// Waits until the request may try again. After an error, the rejection is final.
    pub(crate) async fn wait(
        &mut self,
        policy: &Snapshot,
        key: &VirtualKey,
        rejection: &Rejection,
    ) -> Result<(), WaitError> {
        let OnTight::Queue(bounds) = rejection.on_tight else {
            return Err(WaitError::NoQueue);
        };
        let cause = if rejection.share.is_some() {
            WaitCause::OverShare
        } else {
            WaitCause::NoSlot
        };
        // A `concurrent` limit is never reset, so its id is also the name of its counter.
        self.wait_in(
            &rejection.id_text().into(),
            bounds,
            &QueueCaller::new(policy, key),
            cause,
        )
        .await
    }

    /// The same for the queue with this name.
    pub(crate) async fn wait_in(
        &mut self,
        queue: &Arc<str>,
        bounds: LimitQueue,
        caller: &QueueCaller,
        cause: WaitCause,
    ) -> Result<(), WaitError> {
        let mut place = match self.place.take().filter(|place| place.queue == *queue) {
            Some(mut place) => {
                place.return_turn(cause);
                place
            }
            None => self
                .queues
                .enter(queue, caller, bounds.max)
                .ok_or(WaitError::Full)?,
        };
        let until = *self
            .until
            .get_or_insert_with(|| Instant::now() + bounds.timeout);
        let _waits = self.metrics.queued();
        let turn = tokio::time::timeout_at(until, &mut place.turn).await;
        turn.map_err(|_| WaitError::TimedOut)?
            .map_err(|_| WaitError::Displaced)?;
        self.place = Some(place);
        Ok(())
    }
}

impl WaitError {
    /// Adds the reason to the refusal of the limit.
    pub(crate) fn add_to(self, mut reply: ErrorReply) -> ErrorReply {
        reply.message.push_str(match self {
            Self::NoQueue => "",
            Self::Full => "; its queue is full",
            Self::Displaced => "; its queue is full, and this request gave way to a key or team with fewer requests",
            Self::TimedOut => "; the request has timed out in its queue",
        });
        reply
    }
}

impl QueuePlace<'_> {
    /// Ends a turn that has brought no slot.
    fn return_turn(&mut self, cause: WaitCause) {
        let (sender, turn) = oneshot::channel();
        self.turn = turn;
        lock(&self.queues.table).update(&self.queue, |queue| {
            queue.return_turn(&self.key, self.ticket, sender, cause)
        });
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        let mut table = lock(&self.queues.table);
        table.update(&self.queue, |queue| queue.leave(&self.key, self.ticket));
        self.queues
            .waiting
            .store(table.waiting(), Ordering::Relaxed);
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        lock(&self.table).update(&self.queue, |queue| queue.remove_running(&self.caller));
    }
}

impl std::fmt::Debug for RunningRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunningRequest")
            .field("queue", &self.queue)
            .finish_non_exhaustive()
    }
}
