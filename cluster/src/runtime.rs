//! The async runtime of a thread that serves no LLM requests.

use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// How long a blocking thread waits for more work before it ends: just above the shortest interval of
/// the tasks that poll.
///
/// The allocator keeps a heap for each thread, and returns all its free pages only when the thread
/// ends. Tokio wakes idle threads in turn, so with its default of 10 s a task that polls every second
/// keeps ten of them alive. Each grows by several MiB when a new configuration happens to be built on it.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(150);

/// Returns the builder of a single-threaded runtime with I/O and timers, whose pool of blocking
/// threads shrinks after a burst.
pub fn control_plane_runtime() -> Builder {
    let mut builder = Builder::new_current_thread();
    builder
        .enable_all()
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE);
    builder
}

/// Returns a timer that ticks at once and then each `period`. After a delay, it makes up no missed ticks.
pub(crate) fn every(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, Barrier};

    use tokio::task::spawn_blocking;

    use super::*;

    #[test]
    fn a_task_that_polls_does_not_keep_the_threads_of_a_burst_alive() {
        const BURST: usize = 6;
        static ENDED: AtomicUsize = AtomicUsize::new(0);
        let runtime = control_plane_runtime()
            .on_thread_stop(|| _ = ENDED.fetch_add(1, Ordering::Relaxed))
            .build()
            .unwrap();
        runtime.block_on(async {
            let barrier = Arc::new(Barrier::new(BURST));
            for _ in 0..BURST {
                let barrier = Arc::clone(&barrier);
                spawn_blocking(move || barrier.wait());
            }
            let mut polls = tokio::time::interval(Duration::from_millis(100));
            for _ in 0..300 {
                polls.tick().await;
                spawn_blocking(|| ()).await.unwrap();
                if ENDED.load(Ordering::Relaxed) >= BURST - 2 {
                    return;
                }
            }
            panic!("only {ENDED:?} of {BURST} threads have ended");
        });
    }
}
