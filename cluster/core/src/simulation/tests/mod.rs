//! The runs: many seeds, those that once failed, and one of the caller's choice.

mod apart;
mod churn;
mod differential;
mod eventual;
mod fair;
mod hostile;
mod outage;
mod parts;
mod quotas;
mod replacements;
mod strict;
mod without_store;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use super::figures::{MeasurementOptions, tables};
use super::run::{Report, run};
use super::scenario::{InjectedBug, Scenario};

/// Seeds that once broke a rule.
const ONCE_BROKEN: &[u64] = &[
    10, 33, 59, 73, 90, 137, 164, 197, 218, 247, 297, 312, 439, 461, 497, 613, 630, 699, 785, 917,
    991, 1_740,
];

fn seeds() -> u64 {
    let asked = std::env::var("SIM_SEEDS").ok();
    asked.map_or(20, |text| text.parse().expect("SIM_SEEDS is a number"))
}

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

/// Runs `NAME_SEEDS` clusters, from `NAME_FIRST` on.
fn check_seeds(name: &str, usual: u64, scenario: fn(u64) -> Scenario) {
    let number = |what, usual| {
        let text = std::env::var(format!("{name}_{what}"));
        text.map_or(usual, |text| text.parse().expect("a number"))
    };
    let first = number("FIRST", 0);
    let seeds: Vec<u64> = (first..first + number("SEEDS", usual)).collect();
    let failures = run_all(&seeds, scenario);
    assert!(
        failures.is_empty(),
        "{} of {} runs failed:\n{failures:#?}",
        failures.len(),
        seeds.len()
    );
}

fn lines(failures: &[(u64, String)]) -> String {
    let lines = failures.iter().map(|(seed, what)| told(*seed, what));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn simulation_of_many_seeds() {
    let first = std::env::var("SIM_FIRST").map_or(0, |text| text.parse().expect("a number"));
    let seeds: Vec<u64> = (first..first + seeds()).collect();
    let failures = run_all(&seeds, Scenario::from_seed);
    assert!(
        failures.is_empty(),
        "{} runs failed\n{}",
        failures.len(),
        lines(&failures)
    );
}

#[test]
fn simulation_of_seeds_that_once_failed() {
    let failures = run_all(ONCE_BROKEN, Scenario::from_seed);
    assert!(failures.is_empty(), "{}", lines(&failures));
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
fn simulation_notices_what_is_wrong() {
    for (injected_bug, rule) in [
        (InjectedBug::LoseCells, "I2"),
        (InjectedBug::TellNothing, "I2"),
        (InjectedBug::ForgetCells, "I3"),
        (InjectedBug::OneTermForAll, "I7"),
        (InjectedBug::ServeAtOnce, "I8"),
        (InjectedBug::LoseRevocations, "I6"),
        (InjectedBug::SkipEntities, "entities"),
    ] {
        let noticed = (0..30).any(|seed| {
            let scenario = Scenario {
                injected_bug: Some(injected_bug),
                ..Scenario::from_seed(seed)
            };
            outcome(&scenario).is_err_and(|what| what.contains(rule))
        });
        assert!(
            noticed,
            "{injected_bug:?} breaks {rule}, and nobody noticed"
        );
    }
}

/// Writes the tables of figures for `SIM_NODES` nodes to the file that `SIM_FIGURES` names: those
/// that `SIM_TABLES` lists, from `SIM_SEEDS` seeds, with every time divided by `SIM_SHORTER`.
/// Without it, a small part of all tables to nowhere.
#[test]
fn simulation_gives_figures() {
    let Some(path) = std::env::var_os("SIM_FIGURES") else {
        let short = MeasurementOptions {
            nodes: &[3],
            seeds: &[1],
            shorter: 20,
            only: Vec::new(),
            to: None,
        };
        assert!(tables(&short).lines().count() > 20);
        return;
    };
    let number = |name, usual| {
        std::env::var(name).map_or(usual, |text| text.parse::<u32>().expect("a number"))
    };
    let seeds: Vec<u64> = (7..7 + u64::from(number("SIM_SEEDS", 3))).collect();
    let only = std::env::var("SIM_TABLES").unwrap_or_default();
    let whole = MeasurementOptions {
        nodes: &[number("SIM_NODES", 3) as usize],
        seeds: &seeds,
        shorter: number("SIM_SHORTER", 1),
        only: only.split_whitespace().map(str::to_owned).collect(),
        to: Some(path.as_ref()),
    };
    let _ = tables(&whole);
}
