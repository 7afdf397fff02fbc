//! Lets requests wait until a limit on requests in flight has room.
//!
//! The virtual keys take turns, so that one with many requests does not hold up the others.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gateway_telemetry::metrics::Metrics;
use policy::{OnTight, Rejection};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error_reply::ErrorReply;

/// The requests that wait, by limit.
#[derive(Debug, Default)]
pub struct WaitQueues {
    queues: Mutex<HashMap<String, WaitQueue>>,
    /// All requests that wait.
    waiting: AtomicUsize,
}

/// The requests that wait for one limit.
#[derive(Debug, Default)]
struct WaitQueue {
    /// The keys in the order of their turns, each with its requests.
    keys: VecDeque<(Arc<str>, VecDeque<oneshot::Sender<()>>)>,
    /// A request has its turn and tries again. Until it is done, no other one does, so that
    /// none overtakes it.
    has_turn: bool,
    /// Another request has ended meanwhile.
    again: bool,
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
    TimedOut,
}

/// The place of a request in a queue.
#[derive(Debug)]
struct QueuePlace<'a> {
    queues: &'a WaitQueues,
    limit: String,
    turn: oneshot::Receiver<()>,
    has_turn: bool,
}

impl WaitQueues {
    /// Adds a request to the queue of a limit. `before`: the place whose turn it has used in
    /// vain; it comes first again. Returns `None` if `max` requests wait already.
    fn enter<'a>(
        &'a self,
        limit: String,
        key: &Arc<str>,
        max: u32,
        before: Option<QueuePlace<'a>>,
    ) -> Option<QueuePlace<'a>> {
        let mut before = before.filter(|place| place.limit == limit);
        let mut queues = self.lock();
        let queue = queues.entry(limit.clone()).or_default();
        queue.forget_gone();
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        // The request that has its turn may come back.
        if before.is_none() && queue.len() + usize::from(queue.has_turn) >= max {
            return None;
        }
        let (sender, turn) = oneshot::channel();
        queue.add(key, sender, before.is_some());
        if let Some(before) = &mut before {
            before.has_turn = false;
            queue.end_turn();
        }
        self.count(&queues);
        Some(QueuePlace {
            queues: self,
            limit,
            turn,
            has_turn: false,
        })
    }

    /// Lets the next request of each limit try again, because another one has ended.
    pub fn wake(&self) {
        // Without a queue, the end of a request costs no more than this.
        if self.waiting.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut queues = self.lock();
        queues.values_mut().for_each(WaitQueue::wake);
        self.clean(&mut queues);
    }

    /// Requests that wait.
    pub fn len(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Returns true if no request waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn pass_turn(&self, limit: &str) {
        let mut queues = self.lock();
        if let Some(queue) = queues.get_mut(limit) {
            // The limit may have room for more than the request that leaves.
            queue.again = true;
            queue.end_turn();
        }
        self.clean(&mut queues);
    }

    fn clean(&self, queues: &mut HashMap<String, WaitQueue>) {
        queues.retain(|_, queue| !queue.keys.is_empty() || queue.has_turn);
        self.count(queues);
    }

    fn count(&self, queues: &HashMap<String, WaitQueue>) {
        let waiting = queues.values().map(WaitQueue::len).sum();
        self.waiting.store(waiting, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, WaitQueue>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WaitQueue {
    fn len(&self) -> usize {
        self.keys.iter().map(|(_, requests)| requests.len()).sum()
    }

    /// Removes requests that have timed out.
    fn forget_gone(&mut self) {
        for (_, requests) in &mut self.keys {
            requests.retain(|turn| !turn.is_closed());
        }
        self.keys.retain(|(_, requests)| !requests.is_empty());
    }

    fn add(&mut self, key: &Arc<str>, request: oneshot::Sender<()>, is_first: bool) {
        let place = self.keys.iter().position(|(name, _)| name == key);
        if is_first {
            let known = place.and_then(|place| self.keys.remove(place));
            let mut requests = known.map(|(_, requests)| requests).unwrap_or_default();
            requests.push_front(request);
            self.keys.push_front((Arc::clone(key), requests));
        } else if let Some(place) = place {
            self.keys[place].1.push_back(request);
        } else {
            self.keys
                .push_back((Arc::clone(key), VecDeque::from([request])));
        }
    }

    fn end_turn(&mut self) {
        self.has_turn = false;
        if std::mem::take(&mut self.again) {
            self.wake();
        }
    }

    fn wake(&mut self) {
        if self.has_turn {
            self.again = true;
            return;
        }
        while let Some((key, mut requests)) = self.keys.pop_front() {
            let turn = requests.pop_front();
            if !requests.is_empty() {
                self.keys.push_back((key, requests));
            }
            // One that has timed out does not take the turn.
            if turn.is_some_and(|turn| turn.send(()).is_ok()) {
                self.has_turn = true;
                return;
            }
        }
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
        key: &Arc<str>,
        rejection: &Rejection,
    ) -> Result<(), WaitError> {
        let OnTight::Queue(queue) = rejection.on_tight else {
            return Err(WaitError::NoQueue);
        };
        self.wait_in(rejection.limit_label(), queue, key).await
    }

    /// The same for the queue with the name `limit`.
    pub(crate) async fn wait_in(
        &mut self,
        limit: String,
        queue: policy::LimitQueue,
        key: &Arc<str>,
    ) -> Result<(), WaitError> {
        let before = self.place.take();
        let place = self.queues.enter(limit, key, queue.max, before);
        let mut place = place.ok_or(WaitError::Full)?;
        let until = *self
            .until
            .get_or_insert_with(|| Instant::now() + queue.timeout);
        let _waits = self.metrics.queued();
        let turn = tokio::time::timeout_at(until, place.turn()).await;
        turn.map_err(|_| WaitError::TimedOut)?;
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
            Self::TimedOut => "; the request has timed out in its queue",
        });
        reply
    }
}

impl QueuePlace<'_> {
    /// Waits for the turn, which lasts until the place is dropped.
    async fn turn(&mut self) {
        if !self.has_turn {
            // The sender is dropped only after the turn.
            let _ = (&mut self.turn).await;
            self.has_turn = true;
        }
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        // The turn may have come just when the time was over.
        if self.has_turn || self.turn.try_recv().is_ok() {
            self.queues.pass_turn(&self.limit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter<'a>(
        queues: &'a WaitQueues,
        key: &str,
        before: Option<QueuePlace<'a>>,
    ) -> Option<QueuePlace<'a>> {
        queues.enter("limit".to_owned(), &key.into(), 4, before)
    }

    fn has_turn(place: &mut QueuePlace<'_>) -> bool {
        place.has_turn |= place.turn.try_recv().is_ok();
        place.has_turn
    }

    #[test]
    fn keys_take_turns() {
        let queues = WaitQueues::default();
        let mut waiting = ["a", "a", "a", "b"].map(|key| enter(&queues, key, None));
        assert!(enter(&queues, "c", None).is_none(), "the queue is full");
        let mut order = Vec::new();
        queues.wake();
        for _ in 0..4 {
            let next = waiting
                .iter_mut()
                .position(|place| place.as_mut().is_some_and(has_turn));
            let next = next.expect("one has its turn");
            order.push(next);
            waiting[next] = None;
        }
        assert_eq!(order, [0, 3, 1, 2]);
        assert!(queues.is_empty() && queues.lock().is_empty());
    }

    #[test]
    fn nobody_overtakes_a_request_that_has_its_turn() {
        let queues = WaitQueues::default();
        let mut first = enter(&queues, "a", None).unwrap();
        let mut second = enter(&queues, "b", None).unwrap();
        queues.wake();
        queues.wake();
        assert!(has_turn(&mut first) && !has_turn(&mut second));
        // The limit was full again, but another request has ended meanwhile.
        let mut first = enter(&queues, "a", Some(first)).unwrap();
        assert!(has_turn(&mut first) && !has_turn(&mut second));
        drop(first);
        assert!(has_turn(&mut second), "the limit may have more room");
    }

    #[test]
    fn a_request_that_has_left_takes_no_turn() {
        let queues = WaitQueues::default();
        drop(enter(&queues, "a", None));
        let mut second = enter(&queues, "b", None).unwrap();
        queues.wake();
        assert!(has_turn(&mut second));
        // Its turn came, but it left without noticing.
        let third = enter(&queues, "c", None).unwrap();
        let mut fourth = enter(&queues, "d", None).unwrap();
        drop(second);
        drop(third);
        assert!(has_turn(&mut fourth));
    }
}
