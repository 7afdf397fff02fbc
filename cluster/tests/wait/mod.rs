//! The polling loop of this crate's tests. Without pauses it would take a core from what it waits for.

use std::time::{Duration, Instant};

/// Polls a condition until it holds. Panics after a minute.
#[track_caller]
pub(crate) fn until(what: &str, is_done: impl FnMut() -> bool) {
    within(Duration::from_secs(60), what, is_done);
}

/// Polls a condition until it holds. Panics after `limit`.
#[track_caller]
pub(crate) fn within(limit: Duration, what: &str, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + limit;
    while !is_done() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
