//! Nodes that start with their data folder under another name, as on a new host.

use std::time::Duration;

use policy::{Enforcement, WindowKind};

use super::super::load::{LimitOwner, LimitSpec};
use super::super::scenario::{DatabaseHealth, Operation, Scenario};
use super::super::world::World;
use super::check_seeds;
use super::strict::scenario_with;
use super::strict_service::served_by;

const SECOND: Duration = Duration::from_secs(1);

/// Renames each node that starts again with its data folder.
fn with_renames(mut scenario: Scenario, exchanges: bool) -> Scenario {
    for (at, operation) in std::mem::take(&mut scenario.operations) {
        if let Operation::Start { node, keeps_key } = operation
            && keeps_key
        {
            let rename = Operation::Rename { node, exchanges };
            scenario.operations.push((at, rename));
        }
        scenario.operations.push((at, operation));
    }
    scenario
}

#[test]
fn simulation_of_renamed_nodes_under_crashes() {
    check_seeds("RENAME", 20, |seed| {
        with_renames(Scenario::crashes(seed), false)
    });
}

#[test]
fn simulation_of_renamed_nodes_that_were_removed() {
    check_seeds("RENAME", 20, |seed| {
        with_renames(Scenario::lost_nodes(seed), false)
    });
}

/// Some nodes end at 20 s and start again. Later each node in turn gets all requests.
#[test]
fn simulation_of_a_renamed_node_leaves_the_limit_usable() {
    let crash: fn(usize) -> Operation = |node| Operation::Crash {
        node,
        with_host: true,
    };
    let leave: fn(usize) -> Operation = |node| Operation::Leave { node };
    for (nodes, end, back_at, exchanges) in [
        (1, crash, 21, false),
        // It was removed by then.
        (1, crash, 70, false),
        (3, crash, 25, false),
        (1, leave, 25, false),
        (2, leave, 25, true),
    ] {
        for (every, window) in [("1h", WindowKind::Sliding), ("1d", WindowKind::Fixed)] {
            let mut scenario = turns(every, window);
            for node in 0..nodes {
                let keeps_key = true;
                scenario.operations.extend([
                    (SECOND * 20, end(node)),
                    (SECOND * back_at, Operation::Start { node, keeps_key }),
                ]);
            }
            let mut world = World::new(with_renames(scenario, exchanges));
            let (refused, admitted) = served_by(&mut world, SECOND * 100, SECOND * 190);
            assert!(
                refused * 20 < admitted,
                "{nodes} at {back_at} s, {exchanges}, {every}: {refused}, {admitted}"
            );
        }
    }
}

#[test]
fn simulation_of_a_renamed_node_serves_before_the_next_assignment() {
    let (node, keeps_key, with_host) = (0, true, true);
    let (crash, leave) = (
        Operation::Crash { node, with_host },
        Operation::Leave { node },
    );
    for (fault, end) in [
        (Operation::Database(DatabaseHealth::Down), crash),
        (Operation::Database(DatabaseHealth::Down), leave.clone()),
        (Operation::Crash { node: 2, with_host }, leave),
    ] {
        for (every, window) in [("1h", WindowKind::Sliding), ("1d", WindowKind::Fixed)] {
            let mut scenario = turns(every, window);
            scenario.share_lease = SECOND * 600;
            scenario.operations = vec![
                (SECOND * 15, fault.clone()),
                (SECOND * 20, end.clone()),
                (SECOND * 26, Operation::Start { node, keeps_key }),
            ];
            let mut world = World::new(with_renames(scenario, false));
            let (refused, admitted) = served_by(&mut world, SECOND * 100, SECOND * 130);
            assert!(
                refused * 20 < admitted,
                "{fault:?}, {end:?}, {every}: {refused}, {admitted}"
            );
        }
    }
}

/// The leader still takes the node that is cut off for live.
#[test]
fn simulation_of_a_rename_just_after_another_node_is_cut_off() {
    let (node, keeps_key) = (1, true);
    let mut scenario = turns("1d", WindowKind::Fixed);
    scenario.share_lease = SECOND * 600;
    scenario.bursts = vec![(SECOND * 5..SECOND * 15, 1), (SECOND * 45..SECOND * 60, 1)];
    scenario.operations = vec![
        (SECOND * 20, Operation::Leave { node }),
        (SECOND * 25, Operation::CutOff { node: 2 }),
        (SECOND * 26, Operation::Start { node, keeps_key }),
    ];
    let mut world = World::new(with_renames(scenario, false));
    let (refused, admitted) = served_by(&mut world, SECOND * 45, SECOND * 60);
    assert!(refused == 0 && admitted > 100, "{refused}, {admitted}");
}

pub(super) fn turns(every: &'static str, window: WindowKind) -> Scenario {
    let limit = LimitSpec {
        enforcement: Enforcement::Strict,
        window,
        ..LimitSpec::requests(LimitOwner::Team, every, 2_000.0)
    };
    let mut scenario = scenario_with(limit, 3, 3, SECOND * 200);
    (scenario.share_lease, scenario.load.rate) = (SECOND * 15, 12.0);
    let turn = |(from, until, node)| (SECOND * from..SECOND * until, node);
    let turns = [(5, 19, 0), (100, 130, 0), (130, 160, 1), (160, 190, 2)];
    scenario.bursts = turns.map(turn).to_vec();
    scenario
}
