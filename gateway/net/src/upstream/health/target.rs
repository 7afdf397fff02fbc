//! The weight of an endpoint or credential apart from its failures. Requests add to atomic counters,
//! and a background task turns those into the weight that requests read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use gateway_protocol::ProviderQuota;
use parking_lot::Mutex;
use policy::{FULL_LOAD, HealthState};

use super::report::{HealthCause, HealthReport};
use super::{MIN_WEIGHT, permille};
use crate::clock;

/// With less than this left of its rate limit, a credential gets fewer requests.
const LOW_QUOTA_PERMILLE: u16 = 100;

/// How long a provider's report of its rate limits counts.
const QUOTA_VALIDITY: Duration = Duration::from_secs(10);

/// The latency, as a multiple of its peers', from which a target is slow, and below which it no longer is.
const SLOW_RATIO: f64 = 2.0;
const NORMAL_RATIO: f64 = 1.3;

/// Requests after which an older latency of a target counts half.
const LATENCY_HALF_LIFE: f64 = 16.0;

/// The expected latency is a mean over about this many requests.
const LATENCY_SAMPLES: u64 = 32;

/// Most models whose latency or quota is remembered.
const MAX_MODELS: usize = 10_000;

/// The load and the speed of one endpoint or credential.
#[derive(Debug)]
pub struct TargetHealth {
    in_flight: AtomicU32,
    created: Instant,
    /// Nanoseconds from `created` to the latest success; 0 before the first.
    last_success: AtomicU64,
    /// The number and the sum of the results of `ExpectedLatency::compare` since the last update.
    /// They are logarithms, so a few very slow responses do not outweigh the others.
    latency_count: AtomicU32,
    latency_sum: AtomicI64,
    quota_permille: AtomicU16,
    is_quota_fresh: AtomicBool,
    /// What the provider has last reported, by its name of the model.
    quotas: papaya::HashMap<Arc<str>, ProviderQuota>,
    weight_permille: AtomicU16,
    /// Requests never take this lock.
    background: Mutex<BackgroundState>,
}

#[derive(Debug, Default)]
struct BackgroundState {
    log_latency_ratio: f64,
    is_slow: bool,
    quota_age: Duration,
    checks_fail_since: Option<Instant>,
}

/// The latency that is expected of a provider, by model and kind of response.
#[derive(Debug, Default)]
pub(crate) struct ExpectedLatency(papaya::HashMap<(Arc<str>, bool), AtomicU64>);

impl Default for TargetHealth {
    fn default() -> Self {
        TargetHealth {
            in_flight: AtomicU32::new(0),
            created: clock::monotonic(),
            last_success: AtomicU64::new(0),
            latency_count: AtomicU32::new(0),
            latency_sum: AtomicI64::new(0),
            quota_permille: AtomicU16::new(FULL_LOAD),
            is_quota_fresh: AtomicBool::new(false),
            weight_permille: AtomicU16::new(FULL_LOAD),
            quotas: papaya::HashMap::new(),
            background: Mutex::default(),
        }
    }
}

impl TargetHealth {
    /// The share of its usual traffic that the target should get; 0 while its checks fail.
    pub fn weight_permille(&self) -> u16 {
        self.weight_permille.load(Ordering::Relaxed)
    }

    /// Requests that still run.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    pub(super) fn begin_request(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end_request(&self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// When a request for any model has last succeeded.
    pub fn last_success(&self) -> Option<Instant> {
        let nanos = self.last_success.load(Ordering::Relaxed);
        (nanos > 0).then(|| self.created + Duration::from_nanos(nanos))
    }

    pub(super) fn note_success(&self, now: Instant) {
        let nanos = now.saturating_duration_since(self.created).as_nanos();
        self.last_success.store(nanos as u64, Ordering::Relaxed);
    }

    pub(super) fn note_latency(&self, log_ratio_permille: i64) {
        self.latency_sum
            .fetch_add(log_ratio_permille, Ordering::Relaxed);
        self.latency_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_rate_limit(&self, left_permille: u16) {
        self.quota_permille.store(left_permille, Ordering::Relaxed);
        self.is_quota_fresh.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_quota(&self, model: &Arc<str>, quota: ProviderQuota) {
        let quotas = self.quotas.pin();
        if quotas
            .get(model)
            .map_or_else(|| quotas.len() < MAX_MODELS, |known| *known != quota)
        {
            quotas.insert(Arc::clone(model), quota);
        }
    }

    /// The quota that the provider has last reported for each model.
    pub fn quotas(&self) -> BTreeMap<Arc<str>, ProviderQuota> {
        self.quotas
            .pin()
            .iter()
            .map(|(model, quota)| (Arc::clone(model), *quota))
            .collect()
    }

    /// Records whether active health checks succeed.
    pub(crate) fn set_passes_checks(&self, passes: bool) {
        let mut state = self.background.lock();
        state.checks_fail_since =
            (!passes).then(|| state.checks_fail_since.unwrap_or_else(clock::monotonic));
        self.publish_weight(&state);
    }

    pub(super) fn checks_fail_since(&self) -> Option<Instant> {
        self.background.lock().checks_fail_since
    }

    /// Takes in what requests have shown in the time `elapsed` since the last call.
    pub(super) fn update_weight(&self, elapsed: Duration) {
        let mut state = self.background.lock();
        let count = f64::from(self.latency_count.swap(0, Ordering::Relaxed));
        if count > 0.0 {
            let mean = self.latency_sum.swap(0, Ordering::Relaxed) as f64 / 1_000.0 / count;
            let old_share = (-count / LATENCY_HALF_LIFE).exp2();
            state.log_latency_ratio =
                state.log_latency_ratio * old_share + mean * (1.0 - old_share);
        }
        let threshold = if state.is_slow {
            NORMAL_RATIO
        } else {
            SLOW_RATIO
        };
        state.is_slow = state.log_latency_ratio.exp() >= threshold;

        state.quota_age += elapsed;
        if self.is_quota_fresh.swap(false, Ordering::Relaxed) {
            state.quota_age = Duration::ZERO;
        } else if state.quota_age >= QUOTA_VALIDITY {
            self.quota_permille.store(FULL_LOAD, Ordering::Relaxed);
        }
        self.publish_weight(&state);
    }

    fn publish_weight(&self, state: &BackgroundState) {
        let quota = self
            .quota_permille
            .load(Ordering::Relaxed)
            .clamp(1, LOW_QUOTA_PERMILLE);
        let mut weight = f64::from(quota) / f64::from(LOW_QUOTA_PERMILLE);
        if state.is_slow {
            weight *= (NORMAL_RATIO / state.log_latency_ratio.exp()).max(MIN_WEIGHT);
        }
        let weight = state
            .checks_fail_since
            .map_or(permille(weight).max(1), |_| 0);
        self.weight_permille.store(weight, Ordering::Relaxed);
    }

    /// The health of the target if no request had failed.
    pub(super) fn report(&self) -> HealthReport {
        let background = self.background.lock();
        let quota = self.quota_permille.load(Ordering::Relaxed);
        let (state, cause) = if background.checks_fail_since.is_some() {
            (HealthState::Failed, Some(HealthCause::Check))
        } else if quota < LOW_QUOTA_PERMILLE {
            (HealthState::Degraded, Some(HealthCause::RateLimit))
        } else if background.is_slow {
            (HealthState::Degraded, Some(HealthCause::Latency))
        } else {
            (HealthState::Healthy, None)
        };
        HealthReport {
            state,
            cause,
            traffic_permille: self.weight_permille(),
            error_permille: 0,
            latency: background.log_latency_ratio.exp(),
            rate_limit_left: (quota < FULL_LOAD).then_some(quota),
            in_flight: self.in_flight(),
        }
    }
}

impl ExpectedLatency {
    /// Records a latency. Returns its logarithm in relation to the expected one, in
    /// thousandths.
    pub(super) fn compare(&self, model: &Arc<str>, stream: bool, latency: Duration) -> i64 {
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).max(1);
        let known = self.0.pin();
        let key = (Arc::clone(model), stream);
        if known.get(&key).is_none() && known.len() >= MAX_MODELS {
            return 0;
        }
        let mean = known.get_or_insert_with(key, || AtomicU64::new(latency));
        let before = mean.load(Ordering::Relaxed);
        let after = before - before / LATENCY_SAMPLES + latency / LATENCY_SAMPLES;
        // Of two writers at a time, one is lost, which changes little.
        mean.store(after.max(1), Ordering::Relaxed);
        let ratio = latency as f64 / before.max(1) as f64;
        (ratio.ln() * 1_000.0) as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_used_up_rate_limit_reduces_the_load_for_a_while() {
        let credential = TargetHealth::default();
        for (left, weight) in [(900, 1_000), (100, 1_000), (50, 500), (0, 10)] {
            credential.note_rate_limit(left);
            credential.update_weight(Duration::from_secs(60));
            assert_eq!(credential.weight_permille(), weight, "{left}");
        }
        assert_eq!(credential.report().state, HealthState::Degraded);
        credential.update_weight(Duration::from_secs(9));
        assert_eq!(credential.weight_permille(), 10);
        credential.update_weight(Duration::from_secs(1));
        assert_eq!(credential.weight_permille(), 1_000);
        assert_eq!(credential.report().rate_limit_left, None);
    }

    #[test]
    fn latencies_are_compared_with_those_of_the_same_model() {
        let expected = ExpectedLatency::default();
        let models: [Arc<str>; 2] = ["slow".into(), "fast".into()];
        for _ in 0..200 {
            for (model, millis) in models.iter().zip([900, 100]) {
                let compared = expected.compare(model, true, Duration::from_millis(millis));
                assert!(compared.abs() <= 1, "{compared}");
            }
        }
        let twice = expected.compare(&models[1], true, Duration::from_millis(200));
        assert!((690..=696).contains(&twice), "{twice}");
        assert_eq!(
            expected.compare(&models[1], false, Duration::from_secs(9)),
            0
        );
    }

    #[test]
    fn a_slow_target_gets_less() {
        let target = TargetHealth::default();
        for (ratio, weight) in [(1.5_f64, 1_000), (5.0, 260), (1.5, 867), (1.0, 1_000)] {
            (0..400).for_each(|_| target.note_latency((ratio.ln() * 1_000.0) as i64));
            target.update_weight(Duration::ZERO);
            assert_eq!(target.weight_permille(), weight, "{ratio}");
            assert_eq!(
                target.report().cause,
                (weight < 1_000).then_some(HealthCause::Latency)
            );
        }
    }

    #[test]
    fn a_failed_check_takes_the_whole_load() {
        let endpoint = TargetHealth::default();
        endpoint.set_passes_checks(false);
        assert_eq!(endpoint.weight_permille(), 0);
        assert_eq!(endpoint.report().state, HealthState::Failed);
        endpoint.set_passes_checks(true);
        assert_eq!(endpoint.weight_permille(), 1_000);
    }
}
