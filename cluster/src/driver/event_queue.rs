//! The queue of cluster events for the rest of the process.
//!
//! The driver never waits to add an event. A new event replaces an older one about the same item.
//! The queue is bounded by [`MOST`] events and [`MOST_BYTES`] bytes.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_core::ClusterEvent;
use parking_lot::{Condvar, Mutex};

/// Most queued events. If a revocation does not fit, its sender repeats it, because it receives no
/// confirmation.
const MOST: usize = 65_536;

/// Most bytes of all queued events.
const MOST_BYTES: usize = 64 << 20;

/// The queue between the driver and one [`ClusterEventReceiver`].
#[derive(Default)]
pub(crate) struct ClusterEventQueue {
    waiting: Mutex<QueueState>,
    bell: Condvar,
}

#[derive(Default)]
struct QueueState {
    /// By sequence number.
    events: BTreeMap<u64, ClusterEvent>,
    /// The sequence number of the event about each item.
    turns: HashMap<EventKey, u64>,
    /// The last sequence number.
    last: u64,
    bytes: usize,
    closed: bool,
    taken: bool,
}

/// The item that an event is about.
#[derive(PartialEq, Eq, Hash)]
enum EventKey {
    EntitiesChanged,
    Revocation(String),
    Outcome { task: String, scope: String },
    RunTask { task: String, scope: String },
    Notice(String),
}

/// Receives the events.
#[derive(Debug)]
pub struct ClusterEventReceiver {
    event_queue: Arc<ClusterEventQueue>,
}

/// Why [`ClusterEventReceiver::recv_timeout`] returns no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecvError {
    /// No event arrived in time. Call again.
    Timeout,
    /// The node has stopped. No more events will arrive.
    Closed,
}

impl ClusterEventQueue {
    /// Adds an event. Returns false if the queue is full.
    pub(crate) fn push(&self, event: ClusterEvent) -> bool {
        let is_kept = self.waiting.lock().push(event);
        if is_kept {
            self.bell.notify_one();
        }
        is_kept
    }

    /// Closes the queue. Queued events can still be received.
    pub(crate) fn close(&self) {
        self.waiting.lock().closed = true;
        self.bell.notify_all();
    }

    /// Returns the receiver. `None` after the first call.
    pub(crate) fn receiver(self: &Arc<Self>) -> Option<ClusterEventReceiver> {
        let mut waiting = self.waiting.lock();
        let first = !waiting.taken;
        waiting.taken = true;
        first.then(|| ClusterEventReceiver {
            event_queue: Arc::clone(self),
        })
    }
}

impl QueueState {
    /// Takes logarithmic time.
    fn push(&mut self, event: ClusterEvent) -> bool {
        let key = EventKey::from_event(&event);
        let older = self.turns.get(&key).copied();
        let old = older.and_then(|turn| self.events.get(&turn));
        let bytes = self.bytes - old.map_or(0, weight) + weight(&event);
        if bytes > MOST_BYTES || older.is_none() && self.events.len() >= MOST {
            return false;
        }
        if let Some(turn) = older {
            self.events.remove(&turn);
        }
        self.bytes = bytes;
        self.last += 1;
        self.turns.insert(key, self.last);
        self.events.insert(self.last, event);
        true
    }

    fn take(&mut self) -> Option<ClusterEvent> {
        let (_, event) = self.events.pop_first()?;
        self.turns.remove(&EventKey::from_event(&event));
        self.bytes -= weight(&event);
        Some(event)
    }
}

impl EventKey {
    fn from_event(event: &ClusterEvent) -> Self {
        match event {
            ClusterEvent::EntitiesChanged => Self::EntitiesChanged,
            ClusterEvent::Revoked { hash, .. } => Self::Revocation(hash.clone()),
            ClusterEvent::Outcome(outcome) => Self::Outcome {
                task: outcome.task.clone(),
                scope: outcome.scope.clone(),
            },
            ClusterEvent::RunTask { task, scope, .. } => Self::RunTask {
                task: task.clone(),
                scope: scope.clone(),
            },
            ClusterEvent::Notice(notice) => Self::Notice(notice.about.clone()),
        }
    }
}

/// Approximate size of an event in bytes.
fn weight(event: &ClusterEvent) -> usize {
    const LEAST: usize = 256;
    let texts = match event {
        ClusterEvent::EntitiesChanged => 0,
        ClusterEvent::Revoked { hash, change } => {
            let bodies = [&change.before, &change.after].into_iter().flatten();
            hash.len() + change.name.len() + bodies.map(String::len).sum::<usize>()
        }
        ClusterEvent::Outcome(outcome) => outcome.body.len(),
        ClusterEvent::RunTask { task, scope, .. } => task.len() + scope.len(),
        ClusterEvent::Notice(notice) => notice.about.len() + notice.body.len(),
    };
    LEAST + texts
}

impl ClusterEventReceiver {
    /// Returns the oldest event. Waits for one at most `at_most`. Blocks.
    pub fn recv_timeout(&self, at_most: Duration) -> Result<ClusterEvent, RecvError> {
        let until = Instant::now() + at_most;
        let mut waiting = self.event_queue.waiting.lock();
        loop {
            if let Some(event) = waiting.take() {
                return Ok(event);
            }
            if waiting.closed {
                return Err(RecvError::Closed);
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(RecvError::Timeout);
            }
            self.event_queue.bell.wait_for(&mut waiting, left);
        }
    }
}

impl fmt::Debug for ClusterEventQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let waiting = self.waiting.lock().events.len();
        f.debug_struct("ClusterEventQueue")
            .field("waiting", &waiting)
            .finish()
    }
}

#[cfg(test)]
mod tests;
