//! The clocks of a node. No other module reads the wall clock.
//!
//! Rate limit windows need a time that does not jump back. If the machine's clock is set back, the node's
//! clock keeps running at 90 % speed until both agree. A step back of 1 s is thus absorbed within 10 s. A
//! step forward applies at once.

use std::cell::Cell;
use std::fmt::Write;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use policy::{Clock, Timestamp};
use tokio::time::error::Elapsed;

/// The machine's wall clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        // A clock before 1970 reads as 1970. Rate limit windows never move backward anyway.
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Timestamp(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// The wall clock with an offset, to test nodes with a wrong clock.
#[derive(Debug, Clone, Copy)]
pub struct ShiftedClock {
    /// The offset from the machine's clock in milliseconds, which may be negative.
    pub by: i64,
}

impl Clock for ShiftedClock {
    fn now(&self) -> Timestamp {
        Timestamp(SystemClock.now().0.saturating_add_signed(self.by))
    }
}

/// The clock for requests: the machine's time, or the cluster's time once the node has joined a cluster.
#[derive(Debug)]
pub struct NodeClock {
    wall: Arc<dyn Clock>,
    started: Instant,
    steady: SlewedClock,
    cluster: OnceLock<Arc<dyn Clock>>,
    hub: OnceLock<Arc<dyn Clock>>,
}

impl Default for NodeClock {
    fn default() -> Self {
        Self::new(Arc::new(SystemClock))
    }
}

impl NodeClock {
    /// Creates a clock that follows `wall` until `follow` selects the cluster's clock.
    pub fn new(wall: Arc<dyn Clock>) -> Self {
        NodeClock {
            wall,
            started: Instant::now(),
            steady: SlewedClock::default(),
            cluster: OnceLock::new(),
            hub: OnceLock::new(),
        }
    }

    /// Returns the machine's own clock, even if the node follows the cluster's time.
    pub fn wall(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.wall)
    }

    /// Uses the time of the cluster from now on. Only the first call has an effect.
    pub fn follow(&self, cluster: Arc<dyn Clock>) {
        let _ = self.cluster.set(cluster);
    }

    /// Like `follow`, for an edge site. `corrected` is the site's clock as corrected by its hub's time.
    pub fn follow_hub(&self, corrected: Arc<dyn Clock>) {
        let _ = self.hub.set(Arc::clone(&corrected));
        self.follow(corrected);
    }

    /// The time for signatures that a cloud checks. Unlike `now`, it goes back at once when the
    /// machine's clock is set back.
    pub fn signing_time(&self) -> Timestamp {
        self.hub.get().unwrap_or(&self.wall).now()
    }
}

impl Clock for NodeClock {
    fn now(&self) -> Timestamp {
        match self.cluster.get() {
            Some(cluster) => cluster.now(),
            None => {
                // Read the wall clock first. If the thread paused between the reads in the other order, the
                // time would jump ahead.
                let wall = self.wall.now();
                self.steady.at(self.started.elapsed(), wall)
            }
        }
    }
}

/// A clock that slows down instead of jumping back. Rate limit windows never move backward, so an exhausted
/// limit would otherwise stay exhausted until the wall clock had caught up.
///
/// The clock computes in nanoseconds. If the monotonic clock were rounded to milliseconds too, the two clocks
/// would tick at different moments, and this clock would be a millisecond ahead in between.
#[derive(Debug)]
struct SlewedClock {
    /// This clock's time minus the monotonic time, in nanoseconds. `i64::MIN` before the first reading.
    anchor: AtomicI64,
    /// The monotonic time, in nanoseconds, at which the clock was last slowed down.
    slowed_at: AtomicI64,
}

impl Default for SlewedClock {
    fn default() -> Self {
        SlewedClock {
            anchor: AtomicI64::new(i64::MIN),
            slowed_at: AtomicI64::new(0),
        }
    }
}

impl SlewedClock {
    const MILLISECOND: i64 = 1_000_000;
    /// While the clock is ahead, it is slowed at most this often, by 1/`SLOW_PARTS` of the elapsed time.
    const SLOW_EVERY: i64 = 100 * Self::MILLISECOND;
    const SLOW_PARTS: i64 = 10;

    /// Returns this clock's time, given the monotonic time `passed` and the wall clock's time `wall`.
    fn at(&self, passed: Duration, wall: Timestamp) -> Timestamp {
        let passed = i64::try_from(passed.as_nanos()).unwrap_or(i64::MAX);
        let anchor = self.anchor.load(Ordering::Relaxed);
        let wall_ns =
            i64::try_from(wall.0).map_or(i64::MAX, |ms| ms.saturating_mul(Self::MILLISECOND));
        let ahead = anchor.saturating_add(passed).saturating_sub(wall_ns);
        let slowed_at = self.slowed_at.load(Ordering::Relaxed);
        let since = passed.saturating_sub(slowed_at);
        if ahead < Self::MILLISECOND {
            // Store only when needed, because a write is expensive while many threads read the atomics.
            if ahead < 0 {
                let anchor = wall_ns.saturating_sub(passed);
                self.anchor.store(anchor, Ordering::Relaxed);
            }
            if since >= Self::SLOW_EVERY {
                self.slowed_at.store(passed, Ordering::Relaxed);
            }
            return wall;
        }
        let mut slower = 0;
        if since >= Self::SLOW_EVERY {
            let order = Ordering::Relaxed;
            let exchanged = self
                .slowed_at
                .compare_exchange(slowed_at, passed, order, order);
            // Of several concurrent readers, only the winner of the exchange slows the clock down.
            if exchanged.is_ok() {
                slower = ahead.min(since / Self::SLOW_PARTS);
                self.anchor.fetch_sub(slower, Ordering::Relaxed);
            }
        }
        Timestamp(
            wall.0
                .saturating_add_signed((ahead - slower) / Self::MILLISECOND),
        )
    }
}

/// The machine's time for a log line: RFC 3339 with microseconds.
pub fn log_time() -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    with_microseconds(since.unwrap_or_default())
}

fn with_microseconds(since_epoch: Duration) -> String {
    let mut text = Timestamp(since_epoch.as_secs().saturating_mul(1_000)).to_rfc3339();
    text.pop();
    // Writing to a string cannot fail.
    let _ = write!(text, ".{:06}Z", since_epoch.subsec_micros());
    text
}

/// Returns the current time on the monotonic clock, for measuring durations.
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Keeps a timer pending on this thread's runtime that expires before those of requests.
///
/// Tokio wakes its event loop with a system call whenever a new timer expires before all others. Each
/// request sets one for its first checkpoint, after 0.8 s, and on a quiet thread that would be the earliest.
pub(crate) fn keep_early_timer() {
    thread_local! {
        static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
    }
    if !IS_RUNNING.replace(true) {
        tokio::spawn(async {
            loop {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
}

/// Like Tokio's `timeout`, for operations that mostly finish at once: the limit is computed and the timer
/// created only if the future has to wait.
///
/// # Errors
/// The future has not finished within the limit.
pub async fn lazy_timeout<F: Future>(
    limit: impl FnOnce() -> Duration,
    mut future: Pin<&mut F>,
) -> Result<F::Output, Elapsed> {
    if let Poll::Ready(output) = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await
    {
        return Ok(output);
    }
    tokio::time::timeout(limit(), future).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_times_have_six_decimals() {
        for (nanos, text) in [
            (0, "2027-01-15T08:00:00.000000Z"),
            (4_005_999, "2027-01-15T08:00:00.004005Z"),
        ] {
            assert_eq!(with_microseconds(Duration::new(1_800_000_000, nanos)), text);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lazy_timeout_starts_when_the_future_waits() {
        use std::pin::pin;
        let ready = lazy_timeout(|| panic!("no timer"), pin!(async { 7 })).await;
        assert_eq!(ready, Ok(7));
        let limit = || Duration::from_secs(2);
        let waited = lazy_timeout(limit, pin!(tokio::task::yield_now())).await;
        assert_eq!(waited, Ok(()));
        let begun = tokio::time::Instant::now();
        let never = lazy_timeout(limit, pin!(std::future::pending::<()>())).await;
        assert!(never.is_err());
        assert_eq!(begun.elapsed(), limit());
    }

    #[test]
    fn time_goes_on_when_the_wall_clock_is_set_back() {
        const HOUR: u64 = 3_600_000;
        const WALL: u64 = 1_800_000_000_000;
        let steady = SlewedClock::default();
        let at = |passed, wall| steady.at(Duration::from_millis(passed), Timestamp(wall)).0;
        assert_eq!(at(0, WALL + HOUR), WALL + HOUR);
        assert_eq!(at(1_000, WALL + HOUR + 1_000), WALL + HOUR + 1_000);
        // The wall clock is set back to the right time. Ten seconds later at least nine have passed.
        let mut last = at(1_010, WALL + 1_010);
        assert_eq!(last, WALL + HOUR + 1_010);
        for passed in (1_100..=11_000).step_by(100) {
            let now = at(passed, WALL + passed);
            assert!(now > last, "{passed}: {now} after {last}");
            last = now;
        }
        assert_eq!(last, WALL + HOUR + 11_000 - 1_000);
        // Both clocks finally agree, and a wall clock that jumps ahead is followed at once.
        assert_eq!(at(11 * HOUR, WALL + 11 * HOUR), WALL + 11 * HOUR);
        assert_eq!(at(12 * HOUR, WALL + 20 * HOUR), WALL + 20 * HOUR);
    }

    #[test]
    fn time_equals_a_wall_clock_that_is_never_set() {
        for phase_us in [0, 1, 500, 999] {
            let steady = SlewedClock::default();
            for passed_us in (0..300_000).step_by(37) {
                let wall = Timestamp(1_800_000_000_000 + (passed_us + phase_us) / 1_000);
                let now = steady.at(Duration::from_micros(passed_us), wall);
                assert_eq!(now, wall, "phase {phase_us} µs, after {passed_us} µs");
            }
        }
    }

    /// A wall clock whose first reading takes 20 ms, as if the thread had paused.
    #[derive(Debug)]
    struct PausedReader(Instant);

    impl Clock for PausedReader {
        fn now(&self) -> Timestamp {
            while self.0.elapsed().as_millis() < 20 {
                std::thread::yield_now();
            }
            Timestamp(u64::try_from(self.0.elapsed().as_millis()).unwrap())
        }
    }

    #[test]
    fn a_pause_of_the_thread_does_not_move_the_time_ahead() {
        let wall = Arc::new(PausedReader(Instant::now()));
        let clock = NodeClock::new(wall.clone());
        let _ = clock.now();
        assert!(clock.now() <= wall.now());
    }
}
