//! The one place that waits: a condition is polled until it holds or a deadline passes.

use std::time::{Duration, Instant};

/// How long a condition may take that holds at once on an idle machine. Others do much besides.
pub const SOON: Duration = Duration::from_secs(60);

/// The shortest and the longest pause between two polls.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(100));

/// Polls `condition` until it gives a value. Panics with `what` after `SOON`.
#[track_caller]
pub fn eventually<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    within(SOON, condition).unwrap_or_else(|| panic!("not within {SOON:?}: {what}"))
}

/// Polls `condition` until it gives a value or `limit` has passed.
pub fn within<T>(limit: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(value) = condition() {
            return Some(value);
        }
        let waited = begun.elapsed();
        if waited >= limit {
            return None;
        }
        // In a long wait, a condition that asks nodes would otherwise keep a core busy.
        let pause = (asked.elapsed() * 5).min(waited / 10).min(limit - waited);
        std::thread::sleep(pause.clamp(PAUSE.0, PAUSE.1));
    }
}

/// Looks ten times a second for this long: for what is to hold all the time, or to grow.
pub fn look_for(time: Duration, mut look: impl FnMut()) {
    let begun = Instant::now();
    while begun.elapsed() < time {
        look();
        let next = Duration::from_millis(100).min(time.saturating_sub(begun.elapsed()));
        std::thread::sleep(next);
    }
}
