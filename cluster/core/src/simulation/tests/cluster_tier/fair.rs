//! Fair limits protect a modest team, stay well used, and follow the weights.

use policy::Enforcement::{Eventual, Strict};
use policy::Unit::{Concurrent, Requests, Tokens};
use policy::{Enforcement, Unit, WindowKind};

use crate::config::PartitionPolicy;
use crate::simulation::fair_trial::{FairTrial, Faults, Rival};

const PARTITION: Faults = Faults::Partition(PartitionPolicy::Available);

fn trial(
    nodes: usize,
    faults: Faults,
    unit: Unit,
    enforcement: Enforcement,
    rival: Rival,
) -> FairTrial {
    FairTrial {
        seed: 1,
        nodes,
        unit,
        enforcement,
        every: "10s",
        window: WindowKind::Sliding,
        windows: if unit == Concurrent { 4 } else { 10 },
        rival,
        faults,
    }
}

#[test]
fn simulation_of_a_batch_job_serves_a_modest_team() {
    for (nodes, faults, unit, enforcement) in [
        (1, Faults::None, Tokens, Eventual),
        (3, Faults::Churn, Requests, Strict),
        (3, Faults::None, Tokens, Eventual),
        (3, PARTITION, Requests, Eventual),
        (10, PARTITION, Concurrent, Eventual),
    ] {
        let trial = trial(nodes, faults, unit, enforcement, Rival::Modest);
        let outcome = trial.run();
        assert!(outcome.served() >= 0.99, "{trial:?}: {outcome:?}");
        assert!(outcome.utilization() >= 0.88, "{trial:?}: {outcome:?}");
    }
}

#[test]
fn simulation_of_two_overloading_teams_follows_their_weights() {
    for (nodes, faults, unit, enforcement, rival) in [
        (1, Faults::None, Tokens, Strict, Rival::BacksOff),
        (3, PARTITION, Tokens, Strict, Rival::Elsewhere),
        (3, Faults::None, Concurrent, Strict, Rival::Elsewhere),
        (3, Faults::Churn, Requests, Eventual, Rival::BacksOff),
        (1, Faults::None, Requests, Eventual, Rival::InStep),
        (3, Faults::None, Requests, Eventual, Rival::InStep),
        (3, Faults::None, Requests, Strict, Rival::InStep),
        (10, PARTITION, Requests, Eventual, Rival::Elsewhere),
    ] {
        let trial = trial(nodes, faults, unit, enforcement, rival);
        let outcome = trial.run();
        assert!(
            (2.7..=3.3).contains(&outcome.ratio()),
            "{trial:?}: {outcome:?}"
        );
        assert!(outcome.utilization() >= 0.88, "{trial:?}: {outcome:?}");
    }
}

/// Each trial checks the reported bound. These workers send several large requests within
/// milliseconds, which an average rate does not show.
#[test]
fn simulation_of_bursts_of_tokens_stays_within_the_reported_bound() {
    for seed in 1..=10 {
        let trial = FairTrial {
            seed,
            windows: 4,
            ..trial(3, Faults::None, Tokens, Eventual, Rival::InStep)
        };
        let outcome = trial.run();
        assert!(outcome.utilization() >= 0.88, "{trial:?}: {outcome:?}");
    }
}

/// These 72 trials take minutes.
mod system_tier {
    use super::*;

    /// Also prints the table of docs/fair-shares.md, which explains the wider bounds.
    #[test]
    fn simulation_gives_figures_of_fair_shares() {
        let mut misses = Vec::new();
        for (nodes, faults) in [
            (1, Faults::None),
            (3, Faults::None),
            (3, Faults::Churn),
            (3, PARTITION),
            (10, Faults::Churn),
            (10, PARTITION),
        ] {
            print!("| {nodes} | {faults:?} |");
            for (unit, enforcement) in [
                (Requests, Eventual),
                (Tokens, Eventual),
                (Tokens, Strict),
                (Concurrent, Eventual),
            ] {
                let [modest, elsewhere, backs_off] =
                    [Rival::Modest, Rival::Elsewhere, Rival::BacksOff]
                        .map(|rival| trial(nodes, faults, unit, enforcement, rival).run());
                print!(
                    " {:.1} / {:.1} / {:.2} / {:.2} |",
                    100.0 * modest.served(),
                    100.0 * modest.utilization(),
                    elsewhere.ratio(),
                    backs_off.ratio()
                );
                let min_utilization = if enforcement == Strict { 0.85 } else { 0.88 };
                let min_served = if enforcement == Strict { 0.985 } else { 0.99 };
                let loses_most_slots = (nodes, faults, unit) == (3, Faults::Churn, Concurrent);
                let max_ratio = if loses_most_slots { 3.6 } else { 3.3 };
                let is_met = modest.served() >= min_served
                    && modest.utilization() >= min_utilization
                    && (2.7..=max_ratio).contains(&elsewhere.ratio())
                    && (2.7..=3.3).contains(&backs_off.ratio());
                if !is_met {
                    misses.push((nodes, faults, unit, enforcement));
                }
            }
            println!();
        }
        assert_eq!(misses, []);
    }
}
