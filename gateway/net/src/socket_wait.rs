//! Finds out how long received data has waited in the kernel before this node read it.
//!
//! A thread that is busy, or a container that is throttled, cannot see that delay with its own clock.
//! It would take a late request for one that has just arrived, and a late response for a slow
//! provider. The kernel knows when a connection has last received data, which gives a lower bound.

use std::cell::Cell;
use std::time::{Duration, Instant};

use pingora_core::protocols::l4::ext::TCP_INFO;

/// The kernel counts in ticks of up to this length, so a shorter wait may be none at all.
const KERNEL_TICK: Duration = Duration::from_millis(10);

/// A thread that has kept up this recently does not ask again, which saves a busy node most calls.
const TRUSTED_FOR: Duration = Duration::from_millis(1);

thread_local! {
    static KEPT_UP_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the wait of the data that a connection has just delivered; `None` if there was none to
/// speak of, or if the kernel does not say.
pub fn measure(now: Instant, read_info: impl FnOnce() -> Option<TCP_INFO>) -> Option<Duration> {
    if KEPT_UP_AT.get().is_some_and(|at| now < at + TRUSTED_FOR) {
        return None;
    }
    let wait = Duration::from_millis(read_info()?.tcpi_last_data_recv.into());
    KEPT_UP_AT.set((wait <= KERNEL_TICK).then_some(now));
    (wait > KERNEL_TICK).then_some(wait)
}
