//! Lets the next process prove how much of a lease a crashed one has used.
//!
//! From time to time, the cluster code *seals* a leased counter: it writes down the counter's usage. The
//! first reservation after that breaks the seal, and reports this before its request goes on. So an unbroken
//! seal shows the most that the process has used, even if it was killed much later.
//!
//! A request writes the total and then reads the seal; the cluster code writes the seal and then reads the
//! total. So either the request breaks the seal, or the sealed usage includes its reservation.

use std::fmt;
use std::sync::atomic::{Ordering, fence};

use crate::counter::Counter;

/// Records broken seals. It is called on the threads that serve requests, so it must be quick.
pub trait SealWitness: Send + Sync + fmt::Debug {
    /// Records that the counter's seals up to this number no longer bound its usage.
    fn on_broken(&self, counter: &str, number: u64);
}

impl Counter {
    /// Seals the counter. Read its usage after this call. `number` must be larger than any earlier one,
    /// and than 0.
    pub fn seal(&self, number: u64) {
        self.cluster_state().seal.store(number, Ordering::Release);
        fence(Ordering::SeqCst);
    }

    /// Breaks the seal, if there is one. Call this after a reservation and a fence.
    pub(super) fn break_seal(&self) {
        let seal = &self.cluster_state().seal;
        let number = seal.load(Ordering::Acquire);
        let handle = self.tracker_handle.as_ref().filter(|_| number > 0);
        if let Some(witness) = handle.and_then(|handle| handle.tracker.seal_witness.get()) {
            // Other requests report it too until this report is complete.
            witness.on_broken(&self.text, number);
            let _ = seal.compare_exchange(number, 0, Ordering::AcqRel, Ordering::Relaxed);
        }
    }
}
