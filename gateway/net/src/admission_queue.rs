//! The admission queue of one thread, as a sans-I/O state machine.
//!
//! A cycle is one turn of the event loop. Only a few new requests start in each cycle, so running requests
//! come first and their memory stays in the CPU's caches. An idle thread has short cycles, so requests hardly
//! wait.
//!
//! A queue that stays long shows an overload. The newest requests then start first and old requests are
//! refused: CoDel with adaptive LIFO, as in Maurer, "Fail at Scale" (ACM Queue, 2015).
//!
//! A refusal costs a good part of a small request, so refusals alone can fill a thread. They therefore have a
//! time budget. Beyond it they are delayed for a few seconds, which applies backpressure to the clients.
//!
//! For example, the maximum delay is 200 ms. A cycle of 4 ms admits 16 + 4 requests. Once the oldest request
//! has waited over 200 ms in every cycle for a second, the thread is overloaded, and requests expire after 20
//! ms.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of new requests that may start in every cycle of the event loop.
pub const REQUESTS_PER_CYCLE: usize = 16;

/// After a long cycle, one more request may start for each interval of this length that it lasted.
const EXTRA_REQUEST_EVERY: Duration = Duration::from_millis(1);

/// How long requests must keep waiting too long before that is an overload and not just a burst.
const LATE_FOR: Duration = Duration::from_secs(1);

/// An overload ends when no request has expired for this long.
const RECOVERY: Duration = Duration::from_secs(3);

/// In an overload, a request expires after the maximum delay divided by this number.
const EXPIRY_DIVISOR: u32 = 10;

/// Refusing requests may take 1/20 (5 %) of the thread's time. This share is the time budget for refusals.
const REFUSAL_DIVISOR: u32 = 20;

/// An expired request is refused after this wait even if the time budget for refusals is spent. A client that
/// gives up opens a new connection, which costs more than a refusal.
const REFUSED_WITHIN: Duration = Duration::from_secs(4);

/// The maximum refusals in one cycle while their time budget is not spent. A count is needed, because the
/// time that they take is known only afterwards.
const REFUSALS_PER_CYCLE: usize = 128;

/// What becomes of a waiting request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Admit,
    Refuse,
}

/// The requests that wait for their thread. `server.max_requests` bounds their number.
#[derive(Debug)]
pub struct AdmissionQueue<T> {
    /// The waiting requests with their arrival times, oldest first.
    waiting: VecDeque<(Instant, T)>,
    /// Requests that may still start in this cycle.
    room: usize,
    cycle_began: Option<Instant>,
    /// `server.max_thread_delay` of the newest request.
    max_delay: Duration,
    /// The time since which the oldest request has exceeded the maximum delay in every cycle.
    late_since: Option<Instant>,
    overloaded_until: Option<Instant>,
    /// The earliest time at which the time budget allows more refusals.
    next_refusal: Option<Instant>,
    /// The peak number of open connections during the current overload.
    most_connections: usize,
}

impl<T> Default for AdmissionQueue<T> {
    fn default() -> Self {
        AdmissionQueue {
            waiting: VecDeque::new(),
            room: REQUESTS_PER_CYCLE,
            cycle_began: None,
            max_delay: Duration::MAX,
            late_since: None,
            overloaded_until: None,
            next_refusal: None,
            most_connections: 0,
        }
    }
}

impl<T> AdmissionQueue<T> {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns true if accepting a connection must wait for the next cycle. `open` is the number of the
    /// node's open connections.
    ///
    /// In an overload, only connections that replace closed connections wait, because a client that keeps its
    /// connection is cheaper to refuse.
    pub fn delays_accept(&mut self, open: usize, now: Instant) -> bool {
        self.most_connections = if self.is_overloaded(now) {
            self.most_connections.max(open)
        } else {
            open
        };
        open < self.most_connections && !self.is_empty()
    }

    /// Returns true if a request that is queued now might not start in the next cycle.
    pub fn is_busy(&self, now: Instant) -> bool {
        self.waiting.len() >= REQUESTS_PER_CYCLE || self.is_overloaded(now)
    }

    fn is_overloaded(&self, now: Instant) -> bool {
        self.overloaded_until.is_some_and(|end| now < end)
    }

    /// Returns true if a new request may start without waiting.
    pub fn try_admit(&mut self) -> bool {
        let has_room = self.room > 0 && self.is_empty();
        self.room -= usize::from(has_room);
        has_room
    }

    /// Adds a request that has to wait.
    pub fn push(&mut self, request: T, now: Instant, max_delay: Duration) {
        if self.is_empty() {
            self.cycle_began = Some(now);
        }
        self.max_delay = max_delay;
        self.waiting.push_back((now, request));
    }

    /// Passes the requests that leave the queue to `decide`, and begins the next cycle.
    pub fn end_cycle(&mut self, now: Instant, mut decide: impl FnMut(T, Verdict)) {
        let lasted = now - self.cycle_began.replace(now).unwrap_or(now);
        let is_overloaded = self.is_late(now) || self.is_overloaded(now);
        let expired = if is_overloaded {
            // A request that arrived during this cycle does not expire yet, however long the cycle was.
            self.older_than(lasted.max(self.max_delay / EXPIRY_DIVISOR), now)
        } else {
            0
        };
        if expired > 0 {
            self.overloaded_until = Some(now + RECOVERY);
        }

        let admitted = self.room_after(lasted).min(self.waiting.len() - expired);
        let first = if is_overloaded {
            self.waiting.len() - admitted
        } else {
            0
        };
        for (_, request) in self.waiting.drain(first..first + admitted) {
            decide(request, Verdict::Admit);
        }
        self.room = REQUESTS_PER_CYCLE.saturating_sub(admitted);

        // Once the time budget for refusals is spent, refuse only as many requests as could still start in
        // this cycle.
        let allowed = if self.next_refusal.is_none_or(|next| next <= now) {
            REFUSALS_PER_CYCLE
        } else {
            self.room
        };
        let allowed = allowed.max(self.older_than(REFUSED_WITHIN, now));
        for (_, request) in self.waiting.drain(..expired.min(allowed)) {
            decide(request, Verdict::Refuse);
        }
    }

    /// Charges the time that the thread has spent on a refusal since `begun`.
    pub fn charge_refusal(&mut self, begun: Instant, spent: Duration) {
        let from = self.next_refusal.map_or(begun, |next| next.max(begun));
        // Cap the delay of further refusals, because `spent` may include a pause of the process or refusals
        // outside the queue.
        self.next_refusal = Some((from + spent * REFUSAL_DIVISOR).min(begun + LATE_FOR));
    }

    /// Returns the number of requests that may start after a cycle that took `lasted`.
    ///
    /// Many streams make cycles long but efficient, because each read relays several events. So the number
    /// grows with the cycle's length, and falls again as that length approaches the maximum delay.
    fn room_after(&self, lasted: Duration) -> usize {
        let time = lasted.min(self.max_delay.saturating_sub(lasted));
        let extra = time.as_nanos() / EXTRA_REQUEST_EVERY.as_nanos();
        REQUESTS_PER_CYCLE.saturating_add(usize::try_from(extra).unwrap_or(usize::MAX))
    }

    /// Returns true if the oldest request has waited too long in every cycle for [`LATE_FOR`].
    fn is_late(&mut self, now: Instant) -> bool {
        let oldest = self.waiting.front();
        if oldest.is_none_or(|(since, _)| now - *since <= self.max_delay) {
            self.late_since = None;
            return false;
        }
        now - *self.late_since.get_or_insert(now) >= LATE_FOR
    }

    /// Returns the number of requests that have waited longer than `limit`.
    fn older_than(&self, limit: Duration, now: Instant) -> usize {
        self.waiting
            .partition_point(|(since, _)| now - *since > limit)
    }
}

#[cfg(test)]
mod tests;
