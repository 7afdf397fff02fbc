//! The capacity of a mock: a fixed number of slots, with one queue in front of them.
//!
//! The duration of a response is known in advance, so its wait is computed when it arrives. This keeps
//! the capacity exact on a busy machine. A client that disconnects does not free its slot early.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(crate) struct Slots {
    /// When each slot has finished all responses that were assigned to it.
    free_at: Mutex<Vec<Instant>>,
}

impl Slots {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            free_at: Mutex::new(vec![Instant::now(); count]),
        }
    }

    /// Reserves the next free slot for `duration`, and returns the wait for it.
    pub(crate) fn reserve(&self, duration: Duration) -> Duration {
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(slot) = free_at.iter_mut().min() else {
            return Duration::ZERO;
        };
        let now = Instant::now();
        let wait = slot.saturating_duration_since(now);
        *slot = now + wait + duration;
        wait
    }
}
