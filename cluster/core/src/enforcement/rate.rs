//! Measures how fast an amount grows.

use std::time::Duration;

/// The time constant of a rising rate, in seconds. It is shorter than for a falling rate, because
/// overestimating the rate is the safe error.
const RISE_SECONDS: f64 = 0.3;
const FALL_SECONDS: f64 = 2.0;

/// Time constant with which the peak decays, in seconds.
const PEAK_DECAY_SECONDS: f64 = 10.0;

/// Shortest interval over which a rate is measured.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Growth within this time is one burst, although a node sends it in several messages.
const BURST_DURATION: Duration = Duration::from_millis(20);

/// The time over which the first amount is assumed to have accrued, because it has no earlier sample.
const FIRST_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A moving average of an amount per second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rate {
    per_second: f64,
    began: Duration,
    at: Option<Duration>,
    pending: f64,
    /// When the latest burst began, and its amount so far.
    burst: (Duration, f64),
    largest_growth: Peak,
}

/// A maximum that decays exponentially, so that it reflects the last seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Peak {
    value: f64,
    at: Duration,
}

impl Rate {
    /// Records that the measured total has grown by `amount`.
    pub(crate) fn add(&mut self, amount: u64, now: Duration) {
        let at = *self.at.get_or_insert_with(|| {
            self.began = now.saturating_sub(FIRST_SAMPLE_INTERVAL);
            self.began
        });
        self.pending += amount as f64;
        if now >= self.burst.0 + BURST_DURATION {
            self.burst = (now, 0.0);
        }
        self.burst.1 += amount as f64;
        self.largest_growth.add(self.burst.1, now);
        if now.saturating_sub(at) >= MIN_SAMPLE_INTERVAL {
            self.per_second = self.at_time(now);
            self.pending = 0.0;
            self.at = Some(now);
        }
    }

    /// Returns the rate at `now`, which decays while nothing is added.
    pub(crate) fn at_time(&self, now: Duration) -> f64 {
        let Some(at) = self.at else {
            return 0.0;
        };
        let seconds = now
            .saturating_sub(at)
            .max(MIN_SAMPLE_INTERVAL)
            .as_secs_f64();
        let sample = self.pending / seconds;
        let slowness = if sample > self.per_second {
            RISE_SECONDS
        } else {
            FALL_SECONDS
        };
        // A new rate is not smoothed: it is the average since its start.
        let age = now
            .saturating_sub(self.began)
            .max(MIN_SAMPLE_INTERVAL)
            .as_secs_f64();
        let weight = (1.0 - (-seconds / slowness).exp()).max(seconds / age);
        self.per_second + weight * (sample - self.per_second)
    }

    /// Returns true if nothing was added for as long as the rate takes to fall.
    pub(crate) fn has_rested(&self, now: Duration) -> bool {
        self.at.is_none() || now.saturating_sub(self.burst.0).as_secs_f64() >= FALL_SECONDS
    }

    /// Returns the largest burst of the last seconds.
    pub(crate) fn burst(&self, now: Duration) -> f64 {
        self.largest_growth.at_time(now)
    }
}

impl Peak {
    pub(crate) fn add(&mut self, value: f64, now: Duration) {
        self.value = value.max(self.at_time(now));
        self.at = now;
    }

    pub(crate) fn at_time(&self, now: Duration) -> f64 {
        let seconds = now.saturating_sub(self.at).as_secs_f64();
        self.value * (-seconds / PEAK_DECAY_SECONDS).exp()
    }
}
