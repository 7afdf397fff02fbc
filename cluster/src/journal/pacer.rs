//! Paces the writes of usage records to SQLite, to spare flash storage.
//!
//! A transaction writes about 90 KiB, however few records it has. The records are safe in the journal, so
//! at a low rate they can wait there for others. After an idle time, the first ones do not wait.

use std::time::{Duration, Instant};

/// The longest wait of a record.
const INTERVAL: Duration = Duration::from_secs(20);
/// The transactions that may follow each other at once.
const BURST: u32 = 2;
/// So many records are worth a transaction at any time.
pub(super) const ENOUGH_RECORDS: usize = 32;

/// A token bucket of transactions.
#[derive(Debug)]
pub(super) struct Pacer {
    full_at: Instant,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    /// Returns the time until the next transaction is due.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let missing = self.full_at.saturating_duration_since(now);
        missing.saturating_sub(INTERVAL * (BURST - 1))
    }

    /// Counts a transaction. One that was forced ahead of its time leaves no debt.
    pub(super) fn on_write(&mut self, now: Instant) {
        self.full_at = (self.full_at.max(now) + INTERVAL).min(now + INTERVAL * BURST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_trickle_gets_a_burst_and_then_one_write_per_interval() {
        let start = Instant::now();
        let mut pacer = Pacer::new(start);
        let mut writes = Vec::new();
        for second in (0..70).chain(200..205) {
            let now = start + Duration::from_secs(second);
            if pacer.delay(now).is_zero() {
                pacer.on_write(now);
                writes.push(second);
            }
        }
        assert_eq!(writes, [0, 1, 20, 40, 60, 200, 201]);
    }

    #[test]
    fn forced_writes_do_not_lengthen_the_wait() {
        let now = Instant::now();
        let mut pacer = Pacer::new(now);
        (0..100).for_each(|_| pacer.on_write(now));
        assert_eq!(pacer.delay(now), INTERVAL);
    }
}
