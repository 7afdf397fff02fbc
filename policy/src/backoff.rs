//! Exponential backoff: the wait before the next attempt doubles with each failure, up to a maximum.
//!
//! With `Backoff::from_millis(100, 500)`, the waits are 100, 200, 400, 500 and 500 ms. Callers add their
//! own jitter, because this crate draws no random numbers.

use std::time::Duration;

/// The first and the longest wait.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub min: Duration,
    pub max: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn from_millis(min: u64, max: u64) -> Self {
        Self {
            min: Duration::from_millis(min),
            max: Duration::from_millis(max),
        }
    }

    /// Returns the wait that follows `previous`. Pass zero for the first wait.
    #[must_use]
    pub fn next(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.min).min(self.max)
    }

    /// Returns the wait after a failure that follows `earlier_failures` others in a row.
    #[must_use]
    pub fn after(self, earlier_failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier_failures);
        self.min.saturating_mul(factor).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_maximum() {
        let backoff = Backoff::from_millis(100, 500);
        let mut wait = Duration::ZERO;
        for (failures, millis) in [(0, 100), (1, 200), (2, 400), (3, 500), (u32::MAX, 500)] {
            wait = backoff.next(wait);
            let expected = Duration::from_millis(millis);
            assert_eq!([wait, backoff.after(failures)], [expected; 2]);
        }
        assert_eq!(backoff.next(Duration::MAX), backoff.max);
    }
}
