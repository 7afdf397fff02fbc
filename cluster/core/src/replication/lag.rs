//! The maximum of recent durations.

use std::time::Duration;

/// Length of each of the two halves of the window.
const HALF_WINDOW: Duration = Duration::from_secs(5);

/// The largest duration of the last 5 to 10 s.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WindowMax {
    began: Duration,
    current: Option<Duration>,
    previous: Option<Duration>,
}

impl WindowMax {
    pub(crate) fn add(&mut self, value: Duration, now: Duration) {
        let halves = self.halves_since(now);
        if halves > 0 {
            self.previous = self.current.take().filter(|_| halves == 1);
            self.began = now;
        }
        self.current = self.current.max(Some(value));
    }

    /// Returns the maximum. If nothing was added recently, the last value stays valid. `None` if
    /// nothing was ever added.
    pub(crate) fn known(&self, now: Duration) -> Option<Duration> {
        match self.halves_since(now) {
            0 => self.current.max(self.previous),
            _ => self.current.or(self.previous),
        }
    }

    /// Like [`Self::known`], but zero if nothing was ever added.
    pub(crate) fn largest(&self, now: Duration) -> Duration {
        self.known(now).unwrap_or_default()
    }

    fn halves_since(&self, now: Duration) -> u32 {
        let passed = now.saturating_sub(self.began);
        match passed {
            passed if passed < HALF_WINDOW => 0,
            passed if passed < HALF_WINDOW * 2 => 1,
            _ => 2,
        }
    }
}
