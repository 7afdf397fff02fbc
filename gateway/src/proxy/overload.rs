//! Refuses new requests while the node has more than it can serve, so that it finishes the
//! others in time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::context::{RequestContext, SHED_RETRY};
use super::error_reply::{ErrorReason, ErrorReply};
use crate::clock;
use crate::config::live::RequestBounds;

/// How often the delay of the threads that serve requests is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(100);

/// How long the threads must be late. A burst or a pause is no overload.
const LATE_FOR: Duration = Duration::from_secs(1);

/// For this long after an overload, a single long delay shows the next one: the threads have caught
/// up because requests were refused, not because the load has ended. CoDel does likewise.
const RESUMES_WITHIN: Duration = Duration::from_secs(10);

/// What shows an overload.
#[derive(Debug, Default)]
pub struct Overload {
    /// Whether the threads that serve requests are late.
    is_late: AtomicBool,
    /// The memory of the process, in bytes.
    memory: AtomicU64,
    is_measured: OnceLock<()>,
}

impl Overload {
    /// Records the memory of the process.
    pub fn set_memory(&self, bytes: u64) {
        self.memory.store(bytes, Ordering::Relaxed);
    }

    /// Returns what the node has too much of for a new request. `running`: the requests in flight,
    /// with the new one.
    fn reason(&self, running: u64, bounds: &RequestBounds) -> Option<&'static str> {
        if running > bounds.max_requests {
            Some("too many requests are running on this node; retry later")
        } else if self.is_late.load(Ordering::Relaxed) {
            Some("this node is overloaded; retry later")
        } else if self.memory.load(Ordering::Relaxed) > bounds.max_memory {
            Some("this node has no memory left for new requests; retry later")
        } else {
            None
        }
    }
}

/// Decides from the delays of the threads whether they are overloaded.
#[derive(Debug, Default)]
struct DelayDetector {
    /// Since when every delay was too long.
    late_since: Option<Instant>,
    /// When the threads were overloaded last.
    overloaded_at: Option<Instant>,
}

impl DelayDetector {
    /// Adds a measurement. Returns true if the threads are overloaded.
    fn add(&mut self, delay: Duration, max_delay: Duration, now: Instant) -> bool {
        if delay <= max_delay {
            self.late_since = None;
            return false;
        }
        let is_lasting = now - *self.late_since.get_or_insert(now) >= LATE_FOR;
        let resumes = self
            .overloaded_at
            .is_some_and(|at| now - at < RESUMES_WITHIN);
        if is_lasting || resumes {
            self.overloaded_at = Some(now);
        }
        is_lasting || resumes
    }
}

/// Refuses the request if the node is overloaded. Needs nothing of its body.
pub(super) fn check(ctx: &RequestContext) -> Result<(), ErrorReply> {
    let (services, bounds) = (&ctx.services, &ctx.live.bounds);
    // The first request starts the measurement, on the threads that serve requests.
    services.overload.is_measured.get_or_init(|| {
        tokio::spawn(measure(std::sync::Arc::clone(services)));
    });
    let running = services.metrics.in_flight_now();
    let Some(message) = services.overload.reason(running, bounds) else {
        return Ok(());
    };
    let mut reply = ErrorReply::new(ErrorReason::Overloaded, message);
    reply.retry_after = Some(SHED_RETRY);
    Err(reply)
}

async fn measure(services: std::sync::Arc<super::Services>) {
    let mut detector = DelayDetector::default();
    loop {
        let due = clock::monotonic() + MEASURE_EVERY;
        tokio::time::sleep_until(due.into()).await;
        let now = clock::monotonic();
        let max_delay = services.live.load().bounds.max_thread_delay;
        let is_late = detector.add(now - due, max_delay, now);
        services.overload.is_late.store(is_late, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bound_refuses_new_requests() {
        let bounds = RequestBounds {
            max_requests: 10,
            max_thread_delay: Duration::from_millis(500),
            max_memory: 1_000,
            max_body: 1,
            max_held_bodies: 1,
            body_min_rate: 1,
            max_json_depth: 1,
            write_stall: Duration::ZERO,
            keep_alive: Duration::ZERO,
        };
        for (running, is_late, memory, reason) in [
            (10, false, 1_000, None),
            (11, false, 0, Some("too many requests")),
            (1, true, 0, Some("overloaded")),
            (1, false, 1_001, Some("no memory")),
        ] {
            let overload = Overload::default();
            overload.is_late.store(is_late, Ordering::Relaxed);
            overload.set_memory(memory);
            let found = overload.reason(running, &bounds);
            let is_right = match reason {
                None => found.is_none(),
                Some(reason) => found.is_some_and(|found| found.contains(reason)),
            };
            assert!(is_right, "{running} {is_late} {memory}: {found:?}");
        }
    }

    #[test]
    fn threads_are_overloaded_after_a_second_of_delays() {
        let (start, mut detector) = (clock::monotonic(), DelayDetector::default());
        for (at_ms, delay_us, is_overloaded, case) in [
            (5_000, 500_001, false, "one pause"),
            (5_100, 500_000, false, "its end"),
            (6_000, 500_001, false, "the first long delay"),
            (6_700, 500_001, false, "less than a second"),
            (7_400, 500_001, true, "a second"),
            (7_600, 500_000, false, "refusals have helped"),
            (9_000, 500_001, true, "the load goes on"),
            (9_200, 500_000, false, "it has ended"),
            (19_000, 500_001, false, "a later pause"),
        ] {
            let now = start + Duration::from_millis(at_ms);
            let (delay, max_delay) = (Duration::from_micros(delay_us), Duration::from_millis(500));
            assert_eq!(detector.add(delay, max_delay, now), is_overloaded, "{case}");
        }
    }
}
