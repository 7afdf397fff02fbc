//! The queues in which requests wait for room in a limit, or for a slot of an endpoint's `capacity`.
//!
//! A queue does not own the slots. When a request ends, one waiting request of each queue gets a turn,
//! in which it tries to reserve again. It either leaves the queue, which passes the turn on, or keeps
//! its place. `order.rs` decides whose turn it is, and who loses a place in a full queue. Both decisions
//! depend on the requests that each team has running. These are counted even while the queue is empty,
//! because they began before the queue formed.
//!
//! A limit with a window also gains room with time and from other nodes, so its queue is polled instead.
//!
//! The first requests of a limit's queue hold standing claims (`counter/standing_claims.rs`), so that
//! later requests on all nodes leave room for them.

mod order;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub use self::order::QueueCaller;
use self::order::WaitQueue;
use crate::counter::Counter;
use crate::decision::Rejection;
use crate::reservation::Reservation;
use crate::scope::Unit;
use crate::time::Timestamp;

/// Identifies a waiting request on its node. Later requests have larger tickets.
pub type QueueTicket = u64;

/// The queues of one node, by name. One without waiting or running requests is removed.
#[derive(Debug, Default)]
pub struct QueueTable {
    /// Those with waiting requests. The end of a request visits only these.
    contended: BTreeMap<Arc<str>, WaitQueue>,
    uncontended: HashMap<Arc<str>, WaitQueue>,
    last_ticket: QueueTicket,
    events: Vec<QueueEvent>,
}

/// A notification for a waiting request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueEvent {
    /// It may try again. Then it must leave, or return its turn.
    Turn(QueueTicket),
    /// It has lost its place to a key or team with fewer requests.
    Displaced(QueueTicket),
}

/// Why a request waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitCause {
    NoSlot,
    /// It is beyond its fair share, so another key may still get the slot.
    OverShare,
    /// A limit with a window has no room for it. The request of another key may be smaller.
    NoRoom,
}

/// What a request waits for.
#[derive(Clone, Debug)]
pub struct Wait {
    /// The name of the queue.
    pub queue: Arc<str>,
    pub cause: WaitCause,
    /// The counter of the limit; `None` for an endpoint's capacity.
    counter: Option<Arc<Counter>>,
    /// The amount that later requests should leave free; 0 if that would not help.
    amount: u64,
}

impl Wait {
    /// Returns the wait for a slot that is not part of a limit.
    #[must_use]
    pub fn for_slot(queue: Arc<str>) -> Self {
        Self {
            queue,
            cause: WaitCause::NoSlot,
            counter: None,
            amount: 0,
        }
    }

    /// Returns the wait for the limit that has refused a request; `None` if the limit has no queue.
    #[must_use]
    pub fn after(rejection: &Rejection) -> Option<Self> {
        let counter = &rejection.queued_counter.as_ref()?.0;
        let lacks_room = rejection.share.is_none() && rejection.node_refusal.is_none();
        Some(Self {
            queue: Arc::clone(counter.text()),
            cause: match (rejection.unit, &rejection.share) {
                (Unit::Concurrent, None) => WaitCause::NoSlot,
                (Unit::Concurrent, Some(_)) => WaitCause::OverShare,
                _ => WaitCause::NoRoom,
            },
            counter: Some(Arc::clone(counter)),
            amount: if lacks_room { rejection.requested } else { 0 },
        })
    }
}

impl Reservation {
    /// Returns the names of the queues in which this request counts as running.
    pub fn slot_queues(&self) -> impl Iterator<Item = &Arc<str>> {
        self.limits()
            .filter(|limit| limit.id.unit == Unit::Concurrent && limit.queue.is_some())
            .map(|limit| limit.counter().text())
    }
}

impl QueueTable {
    /// How often to call [`QueueTable::poll`].
    pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

    /// Lets the next request for a slot try again, because another one may have ended.
    pub fn wake(&mut self) {
        self.wake_where(false);
    }

    /// Lets the requests for limits with a window try again.
    pub fn poll(&mut self) {
        self.wake_where(true);
    }

    /// Returns the number of requests that wait.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.contended.values().map(WaitQueue::waiting).sum()
    }

    /// Returns the notifications that have arisen since the last call, in order.
    pub fn take_events(&mut self) -> Vec<QueueEvent> {
        std::mem::take(&mut self.events)
    }

    pub fn add_running(&mut self, queue: &Arc<str>, caller: &QueueCaller) {
        self.update(queue, |queue| queue.add_running(caller));
    }

    pub fn remove_running(&mut self, queue: &Arc<str>, caller: &QueueCaller) {
        self.update(queue, |queue| queue.remove_running(caller));
    }

    /// Adds a request that has waited since `arrived_at`, in this queue or another. Returns `None` if `max`
    /// requests wait, and none of them has to give way.
    pub fn enter(
        &mut self,
        wait: &Wait,
        caller: &QueueCaller,
        arrived_at: Timestamp,
        max: u32,
    ) -> Option<QueueTicket> {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let enter = |it: &mut WaitQueue| it.enter(wait, caller, ticket, arrived_at, max as usize);
        self.update(&wait.queue, enter).then_some(ticket)
    }

    /// Ends a turn that has brought no room. Returns false if the request was displaced meanwhile.
    pub fn return_turn(&mut self, wait: &Wait, key: &str, ticket: QueueTicket) -> bool {
        self.update(&wait.queue, |queue| queue.return_turn(wait, key, ticket))
    }

    /// Removes a request, unless it was displaced. One that has the turn counts as served at `now`.
    pub fn leave(&mut self, queue: &Arc<str>, key: &str, ticket: QueueTicket, now: Timestamp) {
        self.update(queue, |queue| queue.leave(key, ticket, now));
    }

    fn wake_where(&mut self, is_polled: bool) {
        let queues = self.contended.values_mut();
        for queue in queues.filter(|queue| queue.is_polled == is_polled) {
            queue.wake();
            queue.publish(&mut self.events);
        }
    }

    fn update<T>(&mut self, name: &Arc<str>, change: impl FnOnce(&mut WaitQueue) -> T) -> T {
        let mut queue = self
            .uncontended
            .remove(name)
            .or_else(|| self.contended.remove(name))
            .unwrap_or_default();
        let result = change(&mut queue);
        queue.publish(&mut self.events);
        if queue.waiting() > 0 {
            self.contended.insert(Arc::clone(name), queue);
        } else if queue.has_running() {
            self.uncontended.insert(Arc::clone(name), queue);
        }
        result
    }
}
