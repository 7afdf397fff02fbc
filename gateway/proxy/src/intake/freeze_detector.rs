//! Notices that the process was frozen, as serverless platforms do between requests.
//!
//! A frozen node has missed revocations, so requests wait until it has read the store again. The
//! heartbeat has a thread of its own, because a slow store must not look like a freeze.
//!
//! Example: the last heartbeat is at 10 s, and a request arrives at 70 s. The gap exceeds 1 s, so the
//! request wakes the reader of the store and waits. It continues when a read that began after 70 s has
//! succeeded, or at 73 s at the latest.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster_store::Phase;
use gateway_net::clock;
use tokio::sync::Notify;

use crate::state::timeline::Timeline;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// After a longer gap between heartbeats, the process counts as having been suspended (frozen).
const MAX_GAP_MS: u64 = 1_000;
/// How long requests wait for the store after a freeze, before the node serves what it knows.
const MAX_WAIT_MS: u64 = 3_000;
const WAIT_STEP: Duration = Duration::from_millis(5);
/// The value of `resumed_ms` while the node has missed nothing.
const CAUGHT_UP: u64 = 0;

/// Tracks whether the node has read the store since its process was last suspended (frozen).
#[derive(Debug)]
pub struct FreezeDetector {
    /// The instant from which `heartbeat_ms` and `resumed_ms` count.
    started: Instant,
    heartbeat_ms: AtomicU64,
    resumed_ms: AtomicU64,
    /// Wakes the task that reads the store, which then calls [`Self::catch_up`].
    reader: Arc<Notify>,
}

impl FreezeDetector {
    /// Starts the heartbeat thread, which ends when the detector is dropped.
    pub fn start(reader: Arc<Notify>) -> io::Result<Arc<Self>> {
        let detector = Arc::new(Self::new(reader));
        let weak = Arc::downgrade(&detector);
        let beat = move || {
            while let Some(detector) = weak.upgrade() {
                let now_ms = detector.now_ms();
                detector.resumed_at(now_ms);
                detector.heartbeat_ms.fetch_max(now_ms, Ordering::SeqCst);
                std::thread::sleep(HEARTBEAT_INTERVAL);
            }
        };
        let thread = std::thread::Builder::new().name("tyr-heartbeat".to_owned());
        thread.spawn(beat).map(|_| detector)
    }

    fn new(reader: Arc<Notify>) -> Self {
        Self {
            started: clock::monotonic(),
            heartbeat_ms: AtomicU64::new(0),
            resumed_ms: AtomicU64::new(CAUGHT_UP),
            reader,
        }
    }

    /// Runs `read`, and lets waiting requests continue if it returns true. `read` must apply all changes
    /// in the store.
    pub fn catch_up(&self, read: impl FnOnce() -> bool) {
        // Load this before the read, because a read that a new freeze interrupts may return old data.
        let resumed = self.resumed_ms.load(Ordering::SeqCst);
        if read() {
            let order = Ordering::SeqCst;
            let _ = (self.resumed_ms).compare_exchange(resumed, CAUGHT_UP, order, order);
        }
    }

    /// Returns when the node has caught up after a freeze, or has tried for long enough.
    pub(crate) async fn wait(&self, timeline: &Timeline) {
        while self.must_wait(self.now_ms()) {
            let _waiting = timeline.during(Phase::Node);
            tokio::time::sleep(WAIT_STEP).await;
        }
    }

    fn must_wait(&self, now_ms: u64) -> bool {
        let resumed = self.resumed_at(now_ms);
        resumed != CAUGHT_UP && now_ms < resumed + MAX_WAIT_MS
    }

    /// Detects a freeze, and returns when the process resumed, or `CAUGHT_UP`. Requests call this too,
    /// because one may run before the heartbeat thread wakes.
    fn resumed_at(&self, now_ms: u64) -> u64 {
        if now_ms > self.heartbeat_ms.load(Ordering::SeqCst) + MAX_GAP_MS {
            // Record the freeze first, so that no thread sees the new heartbeat without it.
            self.resumed_ms.fetch_max(now_ms, Ordering::SeqCst);
            self.heartbeat_ms.fetch_max(now_ms, Ordering::SeqCst);
            self.reader.notify_one();
        }
        self.resumed_ms.load(Ordering::SeqCst)
    }

    fn now_ms(&self) -> u64 {
        clock::monotonic().duration_since(self.started).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_read_that_began_after_the_freeze_ends_the_wait() {
        let detector = FreezeDetector::new(Arc::default());
        assert!(!detector.must_wait(MAX_GAP_MS));
        detector.catch_up(|| detector.must_wait(5_000));
        assert!(detector.must_wait(5_001), "the read began before");
        detector.catch_up(|| false);
        assert!(detector.must_wait(5_002), "the read failed");
        detector.catch_up(|| true);
        assert!(!detector.must_wait(5_003));
    }

    #[test]
    fn the_wait_is_bounded() {
        let detector = FreezeDetector::new(Arc::default());
        assert!(detector.must_wait(5_000));
        let end = 5_000 + MAX_WAIT_MS;
        detector.heartbeat_ms.store(end - 1, Ordering::SeqCst);
        assert!(detector.must_wait(end - 1));
        assert!(!detector.must_wait(end));
    }
}
