//! Keeps the table from dropping a counter that is in use.
//!
//! The table drops a counter only if there is no other reference to it. Another
//! thread may fetch the counter between this check and the removal. So each side
//! writes its mark before it reads the other's, and at least one of them sees
//! the other. A counter that was handed out is therefore never removed, and
//! there are never two counters with one identity.

#[cfg(all(test, loom))]
use loom::sync::atomic::{AtomicU8, Ordering, fence};
#[cfg(not(all(test, loom)))]
use std::sync::atomic::{AtomicU8, Ordering, fence};

/// Alive, about to end, or ended.
#[derive(Debug, Default)]
pub(super) struct EvictionGuard {
    state: AtomicU8,
}

const ALIVE: u8 = 0;
const ENDING: u8 = 1;
const ENDED: u8 = 2;

impl EvictionGuard {
    /// Must be called after taking a reference. Returns false if the counter was
    /// already dropped.
    pub(super) fn keep(&self) -> bool {
        // The reference was counted before the state is read.
        fence(Ordering::SeqCst);
        match self.state.load(Ordering::SeqCst) {
            ALIVE => true,
            // Stop the thread that is dropping it, unless that has happened.
            _ => {
                let stopped =
                    self.state
                        .compare_exchange(ENDING, ALIVE, Ordering::SeqCst, Ordering::SeqCst);
                stopped != Err(ENDED)
            }
        }
    }

    /// Marks the counter as dropped, unless `in_use` returns true or another
    /// thread calls `keep` meanwhile. Returns true if it did.
    pub(super) fn end(&self, in_use: impl FnOnce() -> bool) -> bool {
        let step = |from, to| {
            self.state
                .compare_exchange(from, to, Ordering::SeqCst, Ordering::SeqCst)
        };
        if step(ALIVE, ENDING).is_err() {
            return false;
        }
        // The mark is made before the references are counted.
        fence(Ordering::SeqCst);
        if in_use() {
            // Another thread may already have reset the state in `keep`.
            let _ = step(ENDING, ALIVE);
            return false;
        }
        step(ENDING, ENDED).is_ok()
    }
}

#[cfg(all(test, loom))]
mod loom_tests;
