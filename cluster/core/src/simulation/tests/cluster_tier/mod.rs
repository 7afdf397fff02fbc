//! Many seeds, those that once failed, and scenarios for single mechanisms.

mod age;
mod apart;
mod churn;
mod claims;
mod differential;
mod eventual;
mod fair;
mod hostile;
mod outage;
mod queues;
mod quotas;
mod replacements;
mod strict;
mod sums;
mod traces;
mod without_store;

use super::*;

/// Seeds that once broke a rule.
const ONCE_BROKEN: &[u64] = &[
    10, 33, 59, 73, 90, 137, 164, 197, 218, 247, 297, 312, 439, 461, 497, 613, 630, 699, 785, 917,
    991, 1_740,
];

fn seeds() -> u64 {
    let asked = std::env::var("SIM_SEEDS").ok();
    asked.map_or(50, |text| text.parse().expect("SIM_SEEDS is a number"))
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
