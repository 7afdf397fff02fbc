//! How long a request may wait for one choice.
//!
//! A configured `total` covers all choices, and ends the request. The default starts again with each
//! choice, so a provider that hangs cannot use up the time of the next one. The default wait for a
//! response is also shorter while a fallback is left, because the client has a timeout of its own.
//!
//! A stream may be silent while its model reasons, so it sometimes gets the wait of a whole response.
//!
//! Example: `total` is 600 s, and the second choice begins after 100 s. If `total` is configured, that
//! choice must finish at 600 s. If it is the default, the choice has until 700 s.

use std::time::{Duration, Instant};

use gateway_net::upstream::{ResponseTimeout, Timeouts};

/// The deadline and the first-byte timeout for a request's attempts at one model.
#[derive(Clone, Copy)]
pub(super) struct TimeLimits {
    /// When the response must be complete.
    pub(super) deadline: Instant,
    first_byte: Duration,
    /// The wait after which a stream usually times out, if `first_byte` is longer for the model's reasoning.
    usual_first_byte: Option<Duration>,
    /// True if no other choice is tried after the deadline.
    is_deadline_final: bool,
}

impl TimeLimits {
    /// Computes the limits for a choice that begins `now`. `has_fallback` is true if a timeout would lead
    /// to another choice.
    pub(super) fn new(
        timeouts: &Timeouts,
        is_stream: bool,
        has_fallback: bool,
        request_start: Instant,
        now: Instant,
    ) -> Self {
        let start = if timeouts.is_total_per_choice {
            now
        } else {
            request_start
        };
        TimeLimits {
            deadline: start + timeouts.total.select(is_stream),
            first_byte: first_byte(timeouts, has_fallback).select(is_stream),
            usual_first_byte: None,
            is_deadline_final: !(timeouts.is_total_per_choice && has_fallback),
        }
    }

    /// Lets a stream wait as long as a response that is not streamed, unless `first_byte` is configured.
    pub(super) fn wait_for_reasoning(&mut self, timeouts: &Timeouts, has_fallback: bool) {
        let whole = first_byte(timeouts, has_fallback).unary;
        if timeouts.waits_for_reasoning && whole > self.first_byte {
            self.usual_first_byte = Some(std::mem::replace(&mut self.first_byte, whole));
        }
    }

    /// When an attempt that began at `began` has been silent for so long that its model may hang.
    pub(super) fn suspect_at(&self, began: Instant) -> Option<Instant> {
        self.usual_first_byte.map(|usual| began + usual)
    }

    /// When an attempt that began at `began` must have the head of its response.
    pub(super) fn head_deadline(&self, began: Instant) -> Instant {
        self.deadline.min(began + self.first_byte)
    }

    /// Returns true if an attempt that misses its [`Self::head_deadline`] ends the whole request.
    pub(super) fn ends_request(&self, began: Instant) -> bool {
        self.is_deadline_final && self.head_deadline(began) == self.deadline
    }
}

fn first_byte(timeouts: &Timeouts, has_fallback: bool) -> ResponseTimeout {
    if has_fallback {
        timeouts.first_byte_with_fallback
    } else {
        timeouts.first_byte
    }
}

#[cfg(test)]
mod tests {
    use gateway_net::clock;

    use super::*;

    #[test]
    fn only_a_configured_total_or_the_last_choice_ends_the_request() {
        let seconds = Duration::from_secs;
        let start = clock::monotonic();
        // The choice begins 100 s into the request, and its attempt at `began`.
        for (is_total_per_choice, has_fallback, began, expiry, ends_request) in [
            (true, true, 100, 400, false),
            (true, true, 500, 700, false),
            (true, false, 100, 700, true),
            (false, true, 500, 600, true),
        ] {
            let timeouts = timeouts(is_total_per_choice);
            let limits =
                TimeLimits::new(&timeouts, false, has_fallback, start, start + seconds(100));
            let began = start + seconds(began);
            assert_eq!(limits.head_deadline(began), start + seconds(expiry));
            assert_eq!(limits.ends_request(began), ends_request);
        }
    }

    #[test]
    fn a_reasoning_stream_waits_like_a_whole_response_and_is_suspect_after_a_minute() {
        let (seconds, start) = (Duration::from_secs, clock::monotonic());
        for (waits_for_reasoning, has_fallback, expiry, suspect) in [
            (true, false, 600, Some(60)),
            (true, true, 300, Some(60)),
            (false, false, 60, None),
        ] {
            let mut timeouts = timeouts(true);
            timeouts.waits_for_reasoning = waits_for_reasoning;
            let mut limits = TimeLimits::new(&timeouts, true, has_fallback, start, start);
            limits.wait_for_reasoning(&timeouts, has_fallback);
            assert_eq!(limits.head_deadline(start), start + seconds(expiry));
            assert_eq!(
                limits.suspect_at(start),
                suspect.map(|it| start + seconds(it))
            );
        }
    }

    fn timeouts(is_total_per_choice: bool) -> Timeouts {
        let seconds = Duration::from_secs;
        let head = |unary| ResponseTimeout {
            stream: seconds(60),
            unary: seconds(unary),
        };
        Timeouts {
            connect: seconds(5),
            dead_connection: seconds(30),
            first_byte: head(600),
            first_byte_with_fallback: head(300),
            waits_for_reasoning: true,
            idle: seconds(300),
            idle_before_output: seconds(600),
            total: ResponseTimeout::both(seconds(600)),
            is_total_per_choice,
            min_tokens_per_second: None,
        }
    }
}
