//! Lets the journal thread sleep without a wake-up per record.
//!
//! The first record after an idle period wakes the thread; the next ones do not. No wake-up is
//! missed: the thread marks itself as asleep before it checks for work, and a caller queues its
//! work before it checks that mark.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes one thread.
#[derive(Debug, Default)]
pub(super) struct ThreadWaker {
    thread: OnceLock<Thread>,
    asleep: AtomicBool,
}

impl ThreadWaker {
    /// Registers the thread that sleeps here. Until then, wake-ups have no effect.
    pub(super) fn register(&self, thread: Thread) {
        // There is only one journal thread.
        let _ = self.thread.set(thread);
    }

    /// Wakes the thread. If it is awake, its next sleep ends at once.
    pub(super) fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Wakes the thread if it waits for work. Only the first of several callers does.
    pub(super) fn wake_if_asleep(&self) {
        if self.asleep.load(Ordering::SeqCst) && self.asleep.swap(false, Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Sleeps until woken or until `timeout`, unless there is work. May return early.
    pub(super) fn sleep(&self, timeout: Duration, is_idle: impl FnOnce() -> bool) {
        self.asleep.store(true, Ordering::SeqCst);
        if is_idle() {
            thread::park_timeout(timeout);
        }
        self.asleep.store(false, Ordering::SeqCst);
    }

    /// Sleeps for `time`, regardless of new work. Only [`ThreadWaker::wake`] ends it early.
    pub(super) fn sleep_for(&self, time: Duration) {
        thread::park_timeout(time);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn the_first_caller_wakes_and_the_others_need_not() {
        let waker = Arc::new(ThreadWaker::default());
        let (sleeps, asleep) = sync_channel(1);
        let sleeper = thread::spawn({
            let waker = Arc::clone(&waker);
            move || {
                waker.sleep(Duration::MAX, || sleeps.send(()).is_ok());
            }
        });
        waker.register(sleeper.thread().clone());
        asleep.recv().unwrap();
        waker.wake_if_asleep();
        assert!(
            !waker.asleep.load(Ordering::SeqCst),
            "no other caller wakes it"
        );
        sleeper.join().unwrap();
    }

    #[test]
    fn neither_work_nor_a_ring_before_the_sleep_is_missed() {
        let waker = ThreadWaker::default();
        waker.register(thread::current());
        waker.sleep(Duration::MAX, || false);
        waker.wake();
        waker.sleep(Duration::MAX, || true);
    }
}
