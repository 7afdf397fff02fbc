//! One request's wait in the queues of `wait_queue`: whether it waits, for how long, and its metrics.
//!
//! A request keeps its place and its first deadline when it gets a turn but still does not fit. It does
//! not wait for a limit with a window that cannot have room before that deadline. While only the
//! reservations of running requests are in its way, the queue may allow a longer wait.
//!
//! Example: a queue has a timeout of 10 s. A request gets a turn after 4 s, is rejected again, and waits
//! for at most 6 s more. If its rate limit has no room for the next 30 s, it is refused at once.

use std::time::Duration;

use cluster_store::Phase;
use policy::{LimitQueue, QueueCaller, Rejection, Seniority, Wait, WaitCause};
use tokio::time::Instant;

use crate::intake::origin::Origin;
use crate::limits::wait_queue::QueuePlace;
use crate::reply::error_reply::ErrorReply;
use crate::state::context::CallContext;
use crate::state::held_bytes;
use crate::state::services::Services;

/// Requests wait for a limit with a window only while bodies hold at most this percentage of
/// `max_held_bodies`, so that they cannot crowd out requests that have room.
const HELD_BODIES_PERCENT: u64 = 50;

/// The queueing state of one request. It keeps its place and its deadline between attempts to reserve.
#[derive(Debug)]
pub(crate) struct Waiter<'a> {
    services: &'a Services,
    began: Option<Instant>,
    until: Option<Instant>,
    /// How long the request may wait from `began` on, beyond `until`, for its latest rejection.
    extended_timeout: Duration,
    /// The `outcome` label of `tyr_queue_wait_seconds` that is recorded if the waiter is dropped now.
    outcome: &'static str,
    place: Option<QueuePlace<'a>>,
    /// `None` until the request has entered a queue.
    pub(crate) seniority: Option<Seniority>,
}

/// Why a request does not wait for a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitError {
    NoQueue,
    Full,
    Displaced,
    TimedOut,
}

impl<'a> Waiter<'a> {
    pub(crate) fn new(services: &'a Services) -> Self {
        Waiter {
            services,
            began: None,
            until: None,
            extended_timeout: Duration::ZERO,
            outcome: "refused",
            place: None,
            seniority: None,
        }
    }

    /// Notes that the request was admitted, for the metric of queue waits.
    pub(crate) fn admit(&mut self) {
        self.outcome = "admitted";
    }

    /// Waits until the request may try again. After an error, the rejection is final.
    pub(crate) async fn wait(
        &mut self,
        call: &CallContext,
        rejection: &mut Rejection,
    ) -> Result<(), WaitError> {
        let bounds = rejection.queue.ok_or(WaitError::NoQueue)?;
        let wait = Wait::after(rejection).ok_or(WaitError::NoQueue)?;
        let cause = wait.cause;
        // A request with other choices does not wait long: it only prefers the one that has its cache.
        let is_extended = bounds.timeout_for_reservations > bounds.timeout
            && rejection.is_due_to_reservations()
            && !rejection.has_other_choices;
        self.extended_timeout = if is_extended {
            bounds.timeout_for_reservations
        } else {
            Duration::ZERO
        };
        if cause == WaitCause::NoRoom {
            self.check_worth_waiting(rejection, bounds)?;
        }
        let caller = QueueCaller::new(&call.live.policy, &call.caller.key);
        let waited = self.wait_in(&wait, bounds, &caller, &call.origin);
        match waited.await {
            // Try to reserve once more even after a timeout, so that a refusal shows the current usage.
            Ok(()) | Err(WaitError::TimedOut) if cause == WaitCause::NoRoom => {
                if let Some(demand) = rejection.unmet_demand.take() {
                    demand.retract();
                }
                Ok(())
            }
            other => other,
        }
    }

    fn deadline(&self, bounds: LimitQueue, now: Instant) -> Instant {
        let extended = self.began.unwrap_or(now) + self.extended_timeout;
        self.until.unwrap_or(now + bounds.timeout).max(extended)
    }

    fn check_worth_waiting(
        &self,
        rejection: &Rejection,
        bounds: LimitQueue,
    ) -> Result<(), WaitError> {
        let now = Instant::now();
        let time_left = self.deadline(bounds, now).saturating_duration_since(now);
        if time_left.is_zero() {
            Err(WaitError::TimedOut)
        } else if !rejection.can_pass_within(time_left) {
            Err(WaitError::NoQueue)
        } else if !held_bytes::is_within(self.services, HELD_BODIES_PERCENT) {
            Err(WaitError::Full)
        } else {
            Ok(())
        }
    }

    /// Waits for a turn in a queue.
    pub(crate) async fn wait_in(
        &mut self,
        wait: &Wait,
        bounds: LimitQueue,
        caller: &QueueCaller,
        origin: &Origin,
    ) -> Result<(), WaitError> {
        let services = self.services;
        let mut place = match self.place.take().filter(|place| place.queue == wait.queue) {
            Some(mut place) => {
                place.return_turn(wait);
                place
            }
            None => {
                let earlier = self.seniority.map(|seniority| seniority.arrived_at);
                let arrived_at = earlier.unwrap_or_else(|| services.clock.now());
                let place = services.queues.enter(wait, caller, arrived_at, bounds.max);
                let place = place.ok_or(WaitError::Full)?;
                let ticket = place.ticket;
                self.seniority = Some(Seniority { ticket, arrived_at });
                place
            }
        };
        let now = Instant::now();
        self.began.get_or_insert(now);
        self.until.get_or_insert(now + bounds.timeout);
        let until = self.deadline(bounds, now);
        let _waits = services.metrics.queued();
        // If the client disconnects, this future is dropped and this outcome is recorded.
        self.outcome = "client_gone";
        let _queued = origin.timeline.during(Phase::Queue);
        let turn = tokio::time::timeout_at(until, &mut place.turn).await;
        self.outcome = "refused";
        turn.map_err(|_| WaitError::TimedOut)?
            .map_err(|_| WaitError::Displaced)?;
        place.turn_at = services.clock.now();
        self.place = Some(place);
        Ok(())
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if let Some(began) = self.began {
            self.services
                .metrics
                .queue_wait(self.outcome, began.elapsed());
        }
    }
}

impl WaitError {
    /// Appends to a limit's refusal why the request could not wait in its queue.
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
