//! Measures how long received data has waited in the kernel before this node read it.
//!
//! A busy thread or a throttled container cannot see that delay with its own clock. It would mistake a
//! delayed request for a new request, and its own slowness for a slow provider. The kernel knows when a
//! connection last received data, which gives a lower bound.
//!
//! For example, a response arrives after 100 ms and is read after 400 ms. The kernel reports a wait of 300
//! ms.

use std::cell::Cell;
use std::time::{Duration, Instant};

use pingora_core::protocols::l4::ext::TCP_INFO;

/// The kernel's timer resolution at worst. A reported wait up to this length may really be zero.
const KERNEL_TICK: Duration = Duration::from_millis(10);

/// After a read without delay, a thread skips the measurement for this long, which saves system calls.
const TRUSTED_FOR: Duration = Duration::from_millis(1);

thread_local! {
    static KEPT_UP_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns how long the data just read from a connection has waited in the kernel. Returns `None` if the wait
/// was negligible or is unknown.
pub fn measure(now: Instant, read_info: impl FnOnce() -> Option<TCP_INFO>) -> Option<Duration> {
    if KEPT_UP_AT.get().is_some_and(|at| now < at + TRUSTED_FOR) {
        return None;
    }
    let wait = Duration::from_millis(read_info()?.tcpi_last_data_recv.into());
    KEPT_UP_AT.set((wait <= KERNEL_TICK).then_some(now));
    (wait > KERNEL_TICK).then_some(wait)
}
