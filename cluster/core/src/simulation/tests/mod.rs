//! Runs scenarios: a few seeds here, one of the caller's choice, and all others in `cluster_tier`.

mod cluster_tier;
mod parts;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use super::figures::{MeasurementOptions, tables};
use super::run::{Report, run};
use super::scenario::{InjectedBug, Scenario};

fn outcome(scenario: &Scenario) -> Result<Report, String> {
    let scenario = scenario.clone();
    catch_unwind(AssertUnwindSafe(|| run(scenario))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("I10: panic: {}", text.unwrap_or_default()))
    })
}

/// One line per failure, with what repeats it.
fn told(seed: u64, what: &str) -> String {
    format!("{what}\n    SIM_SEED={seed} cargo test -p cluster-core --lib simulation_of_one_seed")
}

/// With `SIM_LIMITS_ONLY` set, runs end with their load, and delays of revocations are not judged.
fn run_all(seeds: &[u64], scenario: fn(u64) -> Scenario) -> Vec<(u64, String)> {
    let judges_recovery = std::env::var_os("SIM_LIMITS_ONLY").is_none();
    let next = AtomicU64::new(0);
    let failures = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let mut scenario = scenario(*seed);
                    scenario.judges_recovery &= judges_recovery;
                    if let Err(what) = outcome(&scenario) {
                        let what = format!("{what}\n    after {:?}", scenario.operations);
                        failures.lock().unwrap().push((*seed, what));
                    }
                }
            });
        }
    });
    let mut failures = failures.into_inner().unwrap();
    failures.sort();
    failures
}

fn lines(failures: &[(u64, String)]) -> String {
    let lines = failures.iter().map(|(seed, what)| told(*seed, what));
    lines.collect::<Vec<_>>().join("\n")
}

/// The seed of `SIM_SEED`; with `SIM_SMALLER` set, also its smallest list of operations that fails.
#[test]
fn simulation_of_one_seed() {
    let asked = std::env::var("SIM_SEED").ok();
    let seed = asked.map_or(1, |text| text.parse().expect("SIM_SEED is a number"));
    let mut scenario = Scenario::from_seed(seed);
    let Err(mut what) = outcome(&scenario) else {
        return;
    };
    if std::env::var_os("SIM_SMALLER").is_some() {
        let mut at = 0;
        while at < scenario.operations.len() {
            match outcome(&scenario.without(at)) {
                Err(other) => (scenario, what) = (scenario.without(at), other),
                Ok(_) => at += 1,
            }
        }
    }
    panic!("{scenario:#?}\n{}", told(seed, &what));
}

#[test]
fn simulation_repeats_itself() {
    let trace = |seed| {
        outcome(&Scenario::from_seed(seed))
            .expect("a run that breaks no rule")
            .trace
    };
    for seed in [3, 57] {
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
    }
    assert_ne!(trace(3), trace(4));
}

#[test]
fn simulation_of_a_few_seeds() {
    let failures = run_all(&[50, 51, 52, 53], Scenario::from_seed);
    assert!(failures.is_empty(), "{}", lines(&failures));
}
