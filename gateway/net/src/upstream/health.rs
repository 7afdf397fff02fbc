//! Counts what requests show about an endpoint or a credential. A background task
//! evaluates it (`HealthEvaluator`); requests only read the result.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use policy::{FULL_LOAD, HealthState};

use super::evaluator::{HealthEvaluator, HealthSample};

/// Below this part of its rate limit, in thousandths, a credential gets fewer requests.
const SCARCE: u16 = 100;

/// How long a provider's report of its rate limits counts.
const REPORT_LASTS: Duration = Duration::from_secs(10);

/// For how long a success shows that a target works.
const WORKED_LATELY: Duration = Duration::from_secs(2);

/// The expected latency is a mean over about this many requests.
const LATENCIES: u64 = 32;

/// The time before the first token of a response is about that of so many tokens.
const TOKENS_OF_HEAD: u64 = 32;

/// Most models whose latency is remembered.
const MOST_MODELS: usize = 10_000;

/// The health of one endpoint or credential.
#[derive(Debug)]
pub struct TargetHealth {
    succeeded: AtomicU32,
    failed: AtomicU32,
    broken: AtomicU32,
    timed: AtomicU32,
    latency: AtomicI64,
    /// What is left of the rate limit, in thousandths, as last reported.
    rate_limit_left: AtomicU16,
    was_reported: AtomicBool,
    /// False while active health checks fail.
    passes_checks: AtomicBool,
    /// Most requests of the last seconds have succeeded.
    works: AtomicBool,
    /// True if it recovers and is idle. It then gets the next request, because its small part of
    /// little traffic would take minutes to prove anything.
    is_probe_due: AtomicBool,
    in_flight: AtomicU32,
    part: AtomicU16,
    kept_part: AtomicU16,
    evaluation: Mutex<Evaluation>,
}

#[derive(Debug, Default)]
struct Evaluation {
    evaluator: HealthEvaluator,
    worked_at: Option<Duration>,
    reported_at: Duration,
}

/// The health of a target, for reports.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HealthReport {
    /// Its state.
    pub state: HealthState,
    /// The part of its usual load that it gets, in thousandths.
    pub part: u16,
    /// The part of its requests that fails, in thousandths.
    pub error_rate: u16,
    /// Its latency as a multiple of that of its peers.
    pub latency: f64,
    /// What is left of its rate limit, in thousandths; `None` = not reported lately.
    pub rate_limit_left: Option<u16>,
    /// False while active health checks fail.
    pub passes_checks: bool,
    /// Requests that still run.
    pub in_flight: u32,
}

/// The latency that is expected of a provider, by model and kind of response.
#[derive(Debug, Default)]
pub(super) struct ExpectedLatency(papaya::HashMap<(Arc<str>, bool), AtomicU64>);

/// A request at an endpoint, which counts as in flight until this is dropped.
#[derive(Debug)]
pub struct ActiveRequest {
    pub(super) endpoint: Arc<super::EndpointState>,
    /// `None` if the client's own credential is used.
    pub(super) credential: Option<Arc<TargetHealth>>,
    pub(super) expected: Arc<ExpectedLatency>,
    /// How long the response, or the first output of a stream, took.
    pub latency: Duration,
    /// Its part of the endpoint's capacity, if there is one.
    pub slot: Option<super::EndpointSlot>,
}

impl Default for TargetHealth {
    fn default() -> Self {
        TargetHealth {
            succeeded: AtomicU32::new(0),
            failed: AtomicU32::new(0),
            broken: AtomicU32::new(0),
            timed: AtomicU32::new(0),
            latency: AtomicI64::new(0),
            rate_limit_left: AtomicU16::new(FULL_LOAD),
            was_reported: AtomicBool::new(false),
            passes_checks: AtomicBool::new(true),
            works: AtomicBool::new(false),
            in_flight: AtomicU32::new(0),
            is_probe_due: AtomicBool::new(false),
            part: AtomicU16::new(FULL_LOAD),
            kept_part: AtomicU16::new(FULL_LOAD),
            evaluation: Mutex::default(),
        }
    }
}

impl TargetHealth {
    /// The part of its usual load that the target should get, in thousandths.
    pub fn part(&self) -> u16 {
        self.while_passing(&self.part)
    }

    /// The part of the requests, in thousandths, that should not go to another provider.
    pub fn kept_part(&self) -> u16 {
        self.while_passing(&self.kept_part)
    }

    /// The part, or 0 while active health checks fail.
    fn while_passing(&self, part: &AtomicU16) -> u16 {
        match self.passes_checks.load(Ordering::Relaxed) {
            true if self.is_probe_due.load(Ordering::Relaxed) => FULL_LOAD,
            true => part.load(Ordering::Relaxed),
            false => 0,
        }
    }

    /// Returns true if requests of this node have succeeded lately. What other nodes report
    /// does not count then: the cause may be theirs.
    pub(super) fn works(&self) -> bool {
        self.works.load(Ordering::Relaxed)
    }

    /// Requests that still run.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Records whether active health checks succeed.
    pub(crate) fn set_passes_checks(&self, passes: bool) {
        self.passes_checks.store(passes, Ordering::Relaxed);
    }

    /// Evaluates what requests showed since the last call. `now`: a monotonic time. Returns
    /// true if the target has failed since then.
    pub fn evaluate(&self, now: Duration) -> bool {
        let sample = HealthSample {
            succeeded: self.succeeded.swap(0, Ordering::Relaxed),
            failed: self.failed.swap(0, Ordering::Relaxed),
            broken: self.broken.swap(0, Ordering::Relaxed),
            timed: self.timed.swap(0, Ordering::Relaxed),
            latency: self.latency.swap(0, Ordering::Relaxed),
        };
        let mut evaluation = self
            .evaluation
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let failed = sample.failed + sample.broken;
        if sample.succeeded + failed > 0 {
            let completed = sample.succeeded.saturating_sub(sample.broken);
            evaluation.worked_at = (completed > failed).then_some(now);
        }
        let worked_at = evaluation.worked_at;
        let works = worked_at.is_some_and(|at| now.saturating_sub(at) < WORKED_LATELY);
        self.works.store(works, Ordering::Relaxed);
        let before = evaluation.evaluator.state();
        let part = evaluation.evaluator.evaluate(sample, now);
        if self.was_reported.swap(false, Ordering::Relaxed) {
            evaluation.reported_at = now;
        } else if now.saturating_sub(evaluation.reported_at) >= REPORT_LASTS {
            self.rate_limit_left.store(FULL_LOAD, Ordering::Relaxed);
        }
        let left = self
            .rate_limit_left
            .load(Ordering::Relaxed)
            .clamp(1, SCARCE);
        let part = u32::from(part) * u32::from(left) / u32::from(SCARCE);
        let part = u16::try_from(part).unwrap_or(FULL_LOAD);
        self.part.store(part, Ordering::Relaxed);
        let kept = evaluation.evaluator.kept_part();
        self.kept_part.store(kept, Ordering::Relaxed);
        self.is_probe_due.store(
            evaluation.evaluator.state() == HealthState::Recovering && self.in_flight() == 0,
            Ordering::Relaxed,
        );
        let has_failed = evaluation.evaluator.state() == HealthState::Failed;
        has_failed && before != HealthState::Failed
    }

    /// Ends the pause of a failed target at this monotonic time at the latest.
    pub(super) fn resume_by(&self, latest: Duration) {
        super::locked(&self.evaluation).evaluator.resume_by(latest);
    }

    /// The state at the last evaluation.
    pub fn report(&self) -> HealthReport {
        let evaluation = self
            .evaluation
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let evaluator = &evaluation.evaluator;
        let passes_checks = self.passes_checks.load(Ordering::Relaxed);
        let left = self.rate_limit_left.load(Ordering::Relaxed);
        let part = if passes_checks {
            self.part.load(Ordering::Relaxed)
        } else {
            0
        };
        let state = match evaluator.state() {
            _ if !passes_checks => HealthState::Failed,
            HealthState::Healthy if part < FULL_LOAD / 2 => HealthState::Degraded,
            state => state,
        };
        HealthReport {
            state,
            part,
            error_rate: evaluator.error_rate(),
            latency: evaluator.latency(),
            rate_limit_left: (left < FULL_LOAD).then_some(left),
            passes_checks,
            in_flight: self.in_flight(),
        }
    }

    fn record(&self, succeeded: bool) {
        let count = if succeeded {
            &self.succeeded
        } else {
            &self.failed
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

impl ExpectedLatency {
    /// Records a latency. Returns its logarithm in relation to the expected one, in
    /// thousandths.
    fn compare(&self, model: &Arc<str>, stream: bool, latency: Duration) -> i64 {
        let latency = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).max(1);
        let known = self.0.pin();
        let key = (Arc::clone(model), stream);
        if known.get(&key).is_none() && known.len() >= MOST_MODELS {
            return 0;
        }
        let mean = known.get_or_insert_with(key, || AtomicU64::new(latency));
        let before = mean.load(Ordering::Relaxed);
        let after = before - before / LATENCIES + latency / LATENCIES;
        // Of two writers at a time, one is lost, which changes little.
        mean.store(after.max(1), Ordering::Relaxed);
        let ratio = latency as f64 / before.max(1) as f64;
        (ratio.ln() * 1_000.0) as i64
    }
}

impl ActiveRequest {
    pub(super) fn begin(self) -> Self {
        for target in self.targets() {
            target.in_flight.fetch_add(1, Ordering::Relaxed);
            target.is_probe_due.store(false, Ordering::Relaxed);
        }
        self
    }

    fn targets(&self) -> impl Iterator<Item = &TargetHealth> {
        let endpoint = &self.endpoint.health;
        std::iter::once(endpoint).chain(self.credential.as_deref())
    }

    /// Records that a response has begun.
    pub fn succeeded(&self) {
        self.targets().for_each(|target| target.record(true));
    }

    /// Records a failure that another endpoint or credential might not have.
    pub fn failed(&self) {
        self.targets().for_each(|target| target.record(false));
    }

    /// Records that a response which had begun has failed.
    pub fn broke_off(&self) {
        for target in self.targets() {
            target.broken.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a failure to reach the endpoint, which says nothing about a credential.
    pub fn unreachable(&self) {
        self.endpoint.health.record(false);
    }

    /// Records what is left of the credential's rate limit, in thousandths.
    pub fn note_rate_limit(&self, left: u16) {
        if let Some(credential) = &self.credential {
            credential.rate_limit_left.store(left, Ordering::Relaxed);
            credential.was_reported.store(true, Ordering::Relaxed);
        }
    }

    /// Compares the latency with that of other responses of the model. A response that is
    /// not streamed takes longer the more tokens it has.
    pub fn compare_latency(&self, model: &Arc<str>, stream: bool, output_tokens: u64) {
        let parts = match stream {
            true => 1,
            false => output_tokens.saturating_add(TOKENS_OF_HEAD),
        };
        let latency = self.latency / u32::try_from(parts).unwrap_or(u32::MAX);
        let compared = self.expected.compare(model, stream, latency);
        for target in self.targets() {
            target.latency.fetch_add(compared, Ordering::Relaxed);
            target.timed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        for target in self.targets() {
            target.in_flight.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn active(credential: &Arc<TargetHealth>) -> ActiveRequest {
        ActiveRequest {
            slot: None,
            endpoint: Arc::default(),
            credential: Some(Arc::clone(credential)),
            expected: Arc::default(),
            latency: Duration::ZERO,
        }
        .begin()
    }

    #[test]
    fn a_nearly_used_up_rate_limit_reduces_the_load_for_a_while() {
        let credential: Arc<TargetHealth> = Arc::default();
        let request = active(&credential);
        assert_eq!(credential.in_flight(), 1);
        for (left, part) in [(900, 1_000), (100, 1_000), (50, 500), (0, 10)] {
            request.note_rate_limit(left);
            credential.evaluate(Duration::from_secs(60));
            assert_eq!(credential.part(), part, "{left}");
        }
        assert_eq!(credential.report().state, HealthState::Degraded);
        credential.evaluate(Duration::from_secs(69));
        assert_eq!(credential.part(), 10);
        credential.evaluate(Duration::from_secs(70));
        assert_eq!(
            (credential.part(), credential.report().rate_limit_left),
            (1_000, None)
        );
        drop(request);
        assert_eq!(credential.in_flight(), 0);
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
    fn a_target_works_for_a_while_after_a_success() {
        let credential: Arc<TargetHealth> = Arc::default();
        let request = active(&credential);
        credential.evaluate(Duration::from_secs(1));
        assert!(!credential.works());
        request.succeeded();
        for (second, works) in [(2, true), (3, true), (4, false)] {
            credential.evaluate(Duration::from_secs(second));
            assert_eq!(credential.works(), works, "{second}");
        }
        request.succeeded();
        credential.evaluate(Duration::from_secs(5));
        request.failed();
        credential.evaluate(Duration::from_secs(6));
        assert!(!credential.works());
    }

    #[test]
    fn a_failed_check_takes_the_whole_load() {
        let endpoint = TargetHealth::default();
        endpoint.set_passes_checks(false);
        endpoint.evaluate(Duration::ZERO);
        assert_eq!((endpoint.part(), endpoint.kept_part()), (0, 0));
        assert_eq!(endpoint.report().state, HealthState::Failed);
        endpoint.set_passes_checks(true);
        endpoint.evaluate(Duration::from_secs(1));
        assert_eq!(endpoint.part(), 1_000);
    }
}
