use std::time::Duration;

use super::{FULL_LOAD, HealthEvaluator, HealthSample, HealthState};

const EVERY: Duration = Duration::from_millis(250);

/// A target that gets up to ten requests a second, less if its part of the load is
/// smaller.
struct Target {
    evaluator: HealthEvaluator,
    now: Duration,
    part: u16,
    due: f64,
    random: u64,
    requests: u32,
    failures: u32,
    changes: u32,
}

impl Target {
    fn new(seed: u64) -> Self {
        Self {
            evaluator: HealthEvaluator::default(),
            now: Duration::ZERO,
            part: FULL_LOAD,
            due: 0.0,
            random: seed,
            requests: 0,
            failures: 0,
            changes: 0,
        }
    }

    /// A number from 0 to 1 (splitmix64).
    fn random(&mut self) -> f64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.random;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (word >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Sends requests for `length`, of which a part fails. `latency`: as a
    /// multiple of the expected one.
    fn run(&mut self, length: Duration, failing: impl Fn(f64) -> f64, latency: f64) {
        let (begin, end) = (self.now, self.now + length);
        while self.now < end {
            self.now += EVERY;
            self.due += 10.0 * EVERY.as_secs_f64() * f64::from(self.part) / 1_000.0;
            let mut sample = HealthSample::default();
            while self.due >= 1.0 {
                self.due -= 1.0;
                let rate = failing((self.now - begin).as_secs_f64());
                if self.random() < rate {
                    sample.failed += 1;
                } else {
                    sample.succeeded += 1;
                    sample.timed += 1;
                    sample.latency += (latency.ln() * 1_000.0) as i64;
                }
            }
            self.requests += sample.succeeded + sample.failed;
            self.failures += sample.failed;
            let before = self.evaluator.state();
            self.part = self.evaluator.evaluate(sample, self.now);
            self.changes += u32::from(self.evaluator.state() != before);
        }
    }

    fn state(&self) -> HealthState {
        self.evaluator.state()
    }
}

fn secs(length: u64) -> Duration {
    Duration::from_secs(length)
}

#[test]
fn the_load_shifts_within_two_seconds_and_returns_step_by_step() {
    for seed in 0..50 {
        let mut target = Target::new(seed);
        target.run(secs(30), |_| 0.0, 1.0);
        assert_eq!((target.state(), target.part), (HealthState::Healthy, 1_000));
        target.run(secs(2), |_| 1.0, 1.0);
        assert!(
            target.part < 400,
            "{seed}: {target:?}",
            target = target.evaluator
        );
        target.run(secs(20), |_| 1.0, 1.0);
        assert!(target.failures < 60, "{seed}: {}", target.failures);
        assert_ne!(target.state(), HealthState::Healthy);
        // It first gets a small part, and is not overrun.
        let mut largest = 0;
        for _ in 0..60 {
            let before = target.part;
            target.run(secs(1), |_| 0.0, 1.0);
            if before > 0 {
                largest = largest.max(target.part.saturating_sub(before));
            }
        }
        assert!(largest <= 700, "{seed}: {largest}");
        assert_eq!(
            (target.state(), target.part),
            (HealthState::Healthy, 1_000),
            "{seed}"
        );
    }
}

#[test]
fn a_few_errors_change_no_state() {
    let mut changes = 0;
    for seed in 0..20 {
        let mut target = Target::new(seed);
        target.run(secs(600), |_| 0.2, 1.0);
        assert!(target.requests > 3_500, "{seed}: {}", target.requests);
        changes += target.changes;
    }
    // 200 minutes of a target of which every fifth request fails.
    assert!(changes <= 10, "{changes}");
}

#[test]
fn a_ramp_and_a_step_of_errors_shift_the_load() {
    for seed in 0..20 {
        let mut ramp = Target::new(seed);
        ramp.run(secs(20), |second| second / 10.0, 1.0);
        assert!(ramp.part < 200, "{seed}: {}", ramp.part);
        let mut half = Target::new(seed);
        half.run(secs(60), |_| 0.5, 1.0);
        assert!(half.requests < 450, "{seed}: {}", half.requests);
    }
}

#[test]
fn a_slow_target_gets_less() {
    let mut target = Target::new(1);
    target.run(secs(20), |_| 0.0, 1.2);
    assert_eq!((target.state(), target.part), (HealthState::Healthy, 1_000));
    target.run(secs(20), |_| 0.0, 5.0);
    assert_eq!(target.state(), HealthState::Degraded);
    assert!(target.part < 300, "{}", target.part);
    assert!((3.0..=5.0).contains(&target.evaluator.latency()));
    target.run(secs(60), |_| 0.0, 1.0);
    assert_eq!((target.state(), target.part), (HealthState::Healthy, 1_000));
}

#[test]
fn rare_requests_are_enough() {
    let mut evaluator = HealthEvaluator::default();
    let mut now = Duration::ZERO;
    let mut one = |failed: u32| {
        now += secs(1);
        let succeeded = 1 - failed;
        let sample = HealthSample {
            succeeded,
            failed,
            ..HealthSample::default()
        };
        evaluator.evaluate(sample, now);
        (evaluator.state(), evaluator.error_rate())
    };
    assert_eq!(one(0), (HealthState::Healthy, 0));
    let states: Vec<HealthState> = (0..6).map(|_| one(1).0).collect();
    assert!(states.contains(&HealthState::Degraded), "{states:?}");
}

#[test]
fn a_response_that_breaks_off_counts_once() {
    for (broken, expected) in [(10, HealthState::Failed), (1, HealthState::Healthy)] {
        let mut evaluator = HealthEvaluator::default();
        let sample = HealthSample {
            succeeded: 10,
            broken,
            ..HealthSample::default()
        };
        for tick in 0..3 {
            evaluator.evaluate(sample, EVERY * tick);
        }
        assert_eq!(evaluator.state(), expected);
        assert_eq!(u32::from(evaluator.error_rate()), broken * 100);
    }
}

#[test]
fn responses_that_break_off_count_with_little_traffic() {
    let first_failed = |breaks: fn(u64) -> bool| {
        let mut evaluator = HealthEvaluator::default();
        (0..1_000).find(|minute| {
            let begun = HealthSample {
                succeeded: 1,
                ..HealthSample::default()
            };
            let ended = HealthSample {
                broken: breaks(*minute).into(),
                ..HealthSample::default()
            };
            evaluator.evaluate(begun, secs(minute * 60));
            evaluator.evaluate(ended, secs(minute * 60 + 5));
            evaluator.state() == HealthState::Failed
        })
    };
    assert_eq!(first_failed(|_| true), Some(4));
    assert!(matches!(first_failed(|it| it >= 100), Some(100..120)));
    assert_eq!(first_failed(|it| it % 2 == 0), None);
}
