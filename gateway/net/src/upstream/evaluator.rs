//! Judges from the results of requests how healthy an endpoint or a credential
//! of a provider is, and how much of its usual load it should get.
//!
//! The lower end of the error rate's confidence interval decides, so that a few
//! failures among many successes change little. A state ends at a much lower rate than
//! the one at which it begins.

use std::time::Duration;

use policy::{FULL_LOAD, HealthState};

/// Requests after which an older result counts half.
const HALF_LIFE: f64 = 8.0;

/// Time after which an older result counts half.
const HALF_LIFE_TIME: Duration = Duration::from_secs(2);

/// Width of the confidence interval, in standard deviations.
const DEVIATIONS: f64 = 2.0;

/// Error rates from which a target is degraded and failed, and below which it is
/// healthy again.
const DEGRADED: f64 = 0.35;
const FAILED: f64 = 0.5;
const HEALTHY: f64 = 0.1;

/// Error rate that ends a recovery. Two failures in a row are enough.
const RELAPSE: f64 = 0.3;

/// Logarithm of the latency in relation to that of its peers, from which a target is
/// degraded (2 times), and below which it is healthy again (1.3 times).
const SLOW: f64 = std::f64::consts::LN_2;
const FAST: f64 = 0.26;

/// Requests after which an older latency counts half. They differ more than errors do.
const LATENCY_HALF_LIFE: f64 = 16.0;

/// How long a failed target gets no requests. This doubles each time.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The part of its load that a target gets when it begins to recover. The part
/// doubles each second in which requests succeed.
const FIRST_PART: f64 = 0.05;
const GROWTH_PER_SECOND: f64 = 2.0;

/// The least part of its load that a slow or degraded target gets.
const LEAST_PART: f64 = 0.02;

/// What requests showed since the last evaluation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthSample {
    /// Requests that succeeded.
    pub succeeded: u32,
    /// Requests that failed, although a healthy target would have served them.
    pub failed: u32,
    /// Responses that broke off. They were counted in `succeeded` when they began.
    pub broken: u32,
    /// Requests whose latency is known.
    pub timed: u32,
    /// The sum of the logarithms of their latencies in relation to what was expected, in
    /// thousandths. So a few very long ones do not outweigh the others.
    pub latency: i64,
}

/// The health of one endpoint or credential.
#[derive(Clone, Debug, Default)]
pub struct HealthEvaluator {
    state: HealthState,
    /// The results of the last seconds.
    recent: ErrorRate,
    /// The results of the last requests, however old they are.
    last_requests: ErrorRate,
    /// Logarithm of the latency in relation to the expected one.
    latency: f64,
    evaluated_at: Option<Duration>,
    /// When a failed target begins to recover.
    resumes_at: Duration,
    pause: Duration,
    /// The part of its load that a recovering target gets.
    part: f64,
    /// The time since that part has last grown.
    unproven: Duration,
}

/// Weighted numbers of requests and of failures.
#[derive(Clone, Copy, Debug, Default)]
struct ErrorRate {
    requests: f64,
    failures: f64,
}

impl HealthEvaluator {
    /// How healthy the target was at the last evaluation.
    #[must_use]
    pub fn state(&self) -> HealthState {
        self.state
    }

    /// The estimated error rate, in thousandths.
    #[must_use]
    pub fn error_rate(&self) -> u16 {
        thousandths(self.recent.rate())
    }

    /// The latency as a multiple of the expected one.
    #[must_use]
    pub fn latency(&self) -> f64 {
        self.latency.exp()
    }

    /// The part of the requests, in thousandths, that should not go to another provider.
    /// Only failures matter for that, because another one may serve another model.
    #[must_use]
    pub fn kept_part(&self) -> u16 {
        match self.state {
            HealthState::Healthy | HealthState::Degraded => FULL_LOAD,
            HealthState::Failed => 0,
            HealthState::Recovering => thousandths(self.part),
        }
    }

    /// Evaluates what requests showed since the last call. `now` is a monotonic time.
    /// Returns the part of its usual load that the target should get, in thousandths.
    pub fn evaluate(&mut self, sample: HealthSample, now: Duration) -> u16 {
        let passed = now.saturating_sub(self.evaluated_at.unwrap_or(now));
        self.evaluated_at = Some(now);
        self.add(sample, passed);
        let mut least = self.recent.least_rate();
        // With little traffic, the last seconds prove nothing. Other failures are then retried, but each
        // response that breaks off reaches its client.
        if sample.broken > 0 {
            least = least.max(self.last_requests.least_rate());
        }
        let is_slow = self.latency >= SLOW;
        self.state = match self.state {
            HealthState::Failed if now < self.resumes_at => HealthState::Failed,
            HealthState::Failed => self.begin_recovery(),
            HealthState::Recovering if least > RELAPSE => self.fail(now),
            HealthState::Recovering => self.recover(sample, passed),
            _ if least > FAILED => self.fail(now),
            _ if least > DEGRADED || is_slow => HealthState::Degraded,
            HealthState::Degraded if self.recent.rate() > HEALTHY || self.latency > FAST => {
                HealthState::Degraded
            }
            HealthState::Healthy | HealthState::Degraded => HealthState::Healthy,
        };
        let part = match self.state {
            HealthState::Failed => return 0,
            HealthState::Recovering => self.part,
            HealthState::Healthy | HealthState::Degraded => 1.0,
        };
        let speed = if is_slow {
            (FAST - self.latency).exp()
        } else {
            1.0
        };
        thousandths((part * (1.0 - least).powi(3) * speed).max(LEAST_PART))
    }

    /// Ends the pause of a failed target at this time at the latest.
    pub fn resume_by(&mut self, latest: Duration) {
        self.resumes_at = self.resumes_at.min(latest);
    }

    fn add(&mut self, sample: HealthSample, passed: Duration) {
        self.recent.add(sample, passed);
        self.last_requests.add(sample, Duration::ZERO);
        if sample.timed > 0 {
            let timed = f64::from(sample.timed);
            let mean = sample.latency as f64 / 1_000.0 / timed;
            let keeps = (-timed / LATENCY_HALF_LIFE).exp2();
            self.latency = self.latency * keeps + mean * (1.0 - keeps);
        }
    }

    fn fail(&mut self, now: Duration) -> HealthState {
        self.pause = match self.state {
            HealthState::Recovering => (self.pause * 2).min(LONGEST_PAUSE),
            _ => SHORTEST_PAUSE,
        };
        self.resumes_at = now + self.pause;
        HealthState::Failed
    }

    fn begin_recovery(&mut self) -> HealthState {
        (self.recent, self.last_requests, self.latency) = Default::default();
        self.part = FIRST_PART;
        HealthState::Recovering
    }

    fn recover(&mut self, sample: HealthSample, passed: Duration) -> HealthState {
        self.unproven += passed;
        if sample.succeeded > 0 {
            // After a long wait for a request, one success is no proof.
            let passed = std::mem::take(&mut self.unproven)
                .min(Duration::from_secs(1))
                .as_secs_f64();
            self.part *= GROWTH_PER_SECOND.powf(passed);
        }
        match self.part >= 1.0 {
            true => HealthState::Healthy,
            false => HealthState::Recovering,
        }
    }
}

impl ErrorRate {
    fn add(&mut self, sample: HealthSample, passed: Duration) {
        let new = f64::from(sample.succeeded) + f64::from(sample.failed);
        let halved = new / HALF_LIFE + passed.as_secs_f64() / HALF_LIFE_TIME.as_secs_f64();
        let keeps = (-halved).exp2();
        self.failures = self.failures * keeps + f64::from(sample.failed) + f64::from(sample.broken);
        // A long response may have begun too long ago to count still.
        self.requests = (self.requests * keeps + new).max(self.failures);
    }

    fn rate(&self) -> f64 {
        match self.requests > 0.0 {
            true => self.failures / self.requests,
            false => 0.0,
        }
    }

    /// The lower end of the confidence interval of the error rate (Wilson).
    fn least_rate(&self) -> f64 {
        let (count, rate) = (self.requests, self.rate());
        if count <= 0.0 {
            return 0.0;
        }
        let square = DEVIATIONS * DEVIATIONS;
        let middle = rate + square / (2.0 * count);
        let spread = rate * (1.0 - rate) / count + square / (4.0 * count * count);
        let least = (middle - DEVIATIONS * spread.sqrt()) / (1.0 + square / count);
        least.max(0.0)
    }
}

fn thousandths(part: f64) -> u16 {
    (part.clamp(0.0, 1.0) * f64::from(FULL_LOAD)).round() as u16
}

#[cfg(test)]
mod tests;
