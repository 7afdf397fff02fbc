//! A moving error rate with a confidence interval.

use std::time::Duration;

/// A result counts half after this many requests or this time, whichever takes longer. So there are
/// enough samples with little traffic, and a short burst of errors does not decide with much traffic.
const HALF_LIFE_REQUESTS: f64 = 8.0;
const HALF_LIFE: Duration = Duration::from_millis(500);

/// Without requests, the confidence halves in this time.
const IDLE_HALF_LIFE: Duration = Duration::from_secs(2);

/// Width of the confidence interval, in standard deviations.
const CONFIDENCE_DEVIATIONS: f64 = 2.0;

/// Exponentially weighted counts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ErrorRate {
    requests: f64,
    failures: f64,
}

impl ErrorRate {
    /// Counts a request, `elapsed` after the previous one.
    pub(super) fn add_request(&mut self, elapsed: Duration) {
        *self = self.halved(
            elapsed
                .div_duration_f64(HALF_LIFE)
                .min(1.0 / HALF_LIFE_REQUESTS),
        );
        self.requests += 1.0;
    }

    /// Marks a counted request as failed.
    pub(super) fn add_failure(&mut self) {
        self.failures += 1.0;
        // A long response may have begun too long ago to count still.
        self.requests = self.requests.max(self.failures);
    }

    /// The same rate with less confidence, so that an avoided target gets its traffic back.
    pub(super) fn after_idle(self, idle: Duration) -> Self {
        self.halved(idle.div_duration_f64(IDLE_HALF_LIFE))
    }

    pub(super) fn mean(self) -> f64 {
        if self.requests > 0.0 {
            self.failures / self.requests
        } else {
            0.0
        }
    }

    /// The lower end of the Wilson score interval.
    pub(super) fn lower_bound(self) -> f64 {
        let square = CONFIDENCE_DEVIATIONS * CONFIDENCE_DEVIATIONS;
        let spread =
            CONFIDENCE_DEVIATIONS * (self.failures * (1.0 - self.mean()) + square / 4.0).sqrt();
        ((self.failures + square / 2.0 - spread) / (self.requests + square)).max(0.0)
    }

    fn halved(self, times: f64) -> Self {
        let weight = (-times).exp2();
        Self {
            requests: self.requests * weight,
            failures: self.failures * weight,
        }
    }
}
