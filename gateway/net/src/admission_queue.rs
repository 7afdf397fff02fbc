//! The admission queue of one thread, as a sans-I/O state machine.
//!
//! A cycle is one turn of the event loop. Only a few new requests start in each, so running ones
//! come first and their memory stays in the CPU's caches. A thread that has time turns quickly, and
//! requests hardly wait.
//!
//! A queue that stays long shows an overload. The newest requests then start first and old ones are
//! refused: CoDel with adaptive LIFO, as in Maurer, "Fail at Scale" (ACM Queue, 2015).
//!
//! A refusal costs a good part of a small request, so refusals alone can fill a thread. They have a
//! budget of time. Beyond it they are delayed for a few seconds, which applies backpressure to the
//! clients.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// New requests that start in every cycle.
pub const REQUESTS_PER_CYCLE: usize = 16;

/// A long cycle starts one more request for each such time.
const EXTRA_REQUEST_EVERY: Duration = Duration::from_millis(1);

/// How long the queue must be late. A burst or a pause is no overload.
const LATE_FOR: Duration = Duration::from_secs(1);

/// An overload ends when no request has expired for this long.
const RECOVERY: Duration = Duration::from_secs(3);

/// In an overload, a request expires after this part of the maximum delay.
const EXPIRY_DIVISOR: u32 = 10;

/// Refusals get this part of the thread's time.
const REFUSAL_DIVISOR: u32 = 20;

/// After this time a request is refused whatever the budget. A client that gives up opens a new
/// connection, which costs more than a refusal.
const REFUSED_WITHIN: Duration = Duration::from_secs(4);

/// Most refusals of one cycle from the budget. Their time is known only afterwards.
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
    /// With the time of their arrival, the oldest first.
    waiting: VecDeque<(Instant, T)>,
    /// Requests that may still start in this cycle.
    room: usize,
    cycle_began: Option<Instant>,
    /// `server.max_thread_delay` of the newest request.
    max_delay: Duration,
    /// Since when the oldest request of every cycle has waited too long.
    late_since: Option<Instant>,
    overloaded_until: Option<Instant>,
    /// When the budget for refusals has time again.
    next_refusal: Option<Instant>,
    /// The most connections that were open in this overload.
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

    /// Returns true if the next connection has to wait for the next cycle. `open`: the connections
    /// of the node.
    ///
    /// Only those wait that replace closed ones. A client that stays is cheaper to refuse.
    pub fn delays_accept(&mut self, open: usize, now: Instant) -> bool {
        self.most_connections = if self.is_overloaded(now) {
            self.most_connections.max(open)
        } else {
            open
        };
        open < self.most_connections && !self.is_empty()
    }

    /// Returns true if a request that has to wait may not start in the next cycle.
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
            // Each request has its chance at the end of the cycle in which it arrives.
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

        // Time that no new request needs is free for refusals.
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
        // Bounded, because a pause of the process or refusals outside the queue are charged too.
        self.next_refusal = Some((from + spent * REFUSAL_DIVISOR).min(begun + LATE_FOR));
    }

    /// Returns the number of requests that may start after a cycle.
    ///
    /// Many streams make cycles long, but also cheap: each read relays several events. So the number
    /// grows with the time, and falls again as that approaches the maximum delay.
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
