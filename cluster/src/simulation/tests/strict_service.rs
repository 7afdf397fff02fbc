//! Strict limits with room go on serving through faults that take no rights away.

use std::time::Duration;

use policy::{Enforcement, WindowKind};

use super::super::load::{LimitOwner, LimitSpec};
use super::super::scenario::{Operation, Scenario};
use super::super::world::World;
use super::strict::scenario_with;

const SECOND: Duration = Duration::from_secs(1);

fn scenario(every: &'static str, limit: f64, rate: f64, lasts: Duration) -> Scenario {
    let limit = LimitSpec {
        enforcement: Enforcement::Strict,
        ..LimitSpec::requests(LimitOwner::Team, every, limit)
    };
    let mut scenario = scenario_with(limit, 3, 3, lasts);
    scenario.load.rate = rate;
    scenario
}

/// Returns the requests that are refused and admitted between two times.
fn served(scenario: Scenario, from: Duration, until: Duration) -> (u64, u64) {
    let mut world = World::new(scenario);
    world.run_until(from);
    let before = (world.observations.refused, world.observations.admitted);
    world.run_until(until);
    assert_eq!(world.violation, None);
    let after = &world.observations;
    (after.refused - before.0, after.admitted - before.1)
}

#[test]
fn simulation_of_a_strict_limit_refuses_nothing_while_one_link_is_broken() {
    for (seed, every) in [(0, "1h"), (1, "1h"), (2, "1d"), (3, "1d")] {
        let mut scenario = scenario(every, 100_000.0, 3.0, SECOND * 90);
        scenario.seed = seed;
        scenario.load.limits[0].window = WindowKind::Fixed;
        let cut = |(from, to)| (SECOND * 10, Operation::CutOneWay { from, to });
        scenario.operations = [(0, 1), (1, 0)].map(cut).to_vec();
        let (refused, admitted) = served(scenario, SECOND * 15, SECOND * 80);
        assert!(
            refused == 0 && admitted > 100,
            "{seed}: {refused}, {admitted}"
        );
    }
}

/// Three quarters of the limit are used, before and after the restart.
#[test]
fn simulation_of_a_sliding_limit_refuses_little_after_a_restart_of_all_nodes() {
    let mut scenario = scenario("1m", 480.0, 6.0, SECOND * 180);
    for node in 0..3 {
        scenario
            .operations
            .push((SECOND * 70, Operation::Leave { node }));
    }
    for node in 0..3 {
        let keeps_key = true;
        scenario
            .operations
            .push((SECOND * 76, Operation::Start { node, keeps_key }));
    }
    let (refused, admitted) = served(scenario, SECOND * 82, SECOND * 172);
    assert!(refused * 50 < admitted, "{refused}, {admitted}");
}

#[test]
fn simulation_of_a_crash_after_a_restart_blocks_little() {
    let mut scenario = scenario("1d", 1_000.0, 10.0, SECOND * 200);
    scenario.load.limits[0].window = WindowKind::Fixed;
    scenario.bursts = vec![
        (SECOND * 5..SECOND * 65, 0),
        (SECOND * 100..SECOND * 200, 1),
    ];
    let (node, keeps_key, with_host) = (0, true, false);
    scenario.operations = vec![
        (SECOND * 70, Operation::Leave { node }),
        (SECOND * 76, Operation::Start { node, keeps_key }),
        (SECOND * 84, Operation::Crash { node, with_host }),
        (SECOND * 86, Operation::Start { node, keeps_key }),
    ];
    let (_, admitted) = served(scenario, Duration::ZERO, SECOND * 200);
    // An idle process announces 1/32 of the limit.
    assert!((960..=1_000).contains(&admitted), "{admitted}");
}

#[test]
fn simulation_of_a_strict_limit_refuses_nothing_after_a_restart_while_a_node_is_away() {
    let (node, keeps_key, with_host) = (1, true, true);
    let broken_link = [(0, 1), (1, 0)].map(|(from, to)| Operation::CutOneWay { from, to });
    let crash = [Operation::Crash { node: 0, with_host }];
    for fault in [&broken_link[..], &crash] {
        for (every, window) in [("1d", WindowKind::Fixed), ("1h", WindowKind::Sliding)] {
            let mut scenario = scenario(every, 100_000.0, 3.0, SECOND * 90);
            scenario.load.limits[0].window = window;
            scenario.operations = fault.iter().map(|it| (SECOND * 10, it.clone())).collect();
            scenario.operations.extend([
                (SECOND * 20, Operation::Leave { node }),
                (SECOND * 26, Operation::Start { node, keeps_key }),
            ]);
            let (refused, admitted) = served(scenario, SECOND * 40, SECOND * 80);
            assert!(
                refused == 0 && admitted > 50,
                "{fault:?}, {every}: {refused}, {admitted}"
            );
        }
    }
}

#[test]
fn simulation_of_a_slow_restart_keeps_the_share_while_a_node_is_away() {
    let (node, keeps_key, with_host) = (1, true, true);
    let mut scenario = scenario("1d", 100_000.0, 3.0, SECOND * 170);
    scenario.load.limits[0].window = WindowKind::Fixed;
    scenario.operations = vec![
        (SECOND * 10, Operation::Crash { node: 0, with_host }),
        (SECOND * 20, Operation::Leave { node }),
        (SECOND * 110, Operation::Start { node, keeps_key }),
    ];
    let (refused, admitted) = served(scenario, SECOND * 125, SECOND * 165);
    assert!(refused == 0 && admitted > 50, "{refused}, {admitted}");
}

#[test]
fn simulation_of_the_first_upgraded_node_serves_while_another_is_away() {
    let (node, keeps_key, with_host) = (1, true, true);
    let mut scenario = scenario("1d", 100_000.0, 3.0, SECOND * 130);
    scenario.load.limits[0].window = WindowKind::Fixed;
    scenario.old.fill(true);
    scenario.operations = vec![
        (SECOND * 10, Operation::Crash { node: 0, with_host }),
        (SECOND * 20, Operation::Leave { node }),
        (SECOND * 26, Operation::Start { node, keeps_key }),
        (SECOND * 70, Operation::Leave { node }),
        (SECOND * 76, Operation::Start { node, keeps_key }),
    ];
    let mut world = World::new(scenario);
    world.run_until(SECOND * 25);
    world.nodes[node].old = false;
    world.nodes[node].rights_log.clear();
    for from in [40, 90] {
        world.run_until(SECOND * from);
        let before = (world.observations.refused, world.observations.admitted);
        world.run_until(SECOND * (from + 25));
        assert_eq!(world.observations.refused, before.0, "from {from} s");
        assert!(world.observations.admitted > before.1 + 30);
    }
    assert_eq!(world.violation, None);
}

#[test]
fn simulation_of_an_upgrade_leaves_a_node_that_is_cut_off_its_share() {
    let mut scenario = scenario("1d", 300.0, 30.0, SECOND * 120);
    scenario.load.limits[0].window = WindowKind::Fixed;
    scenario.old.fill(true);
    let burst = |(at, node)| (SECOND * at..SECOND * (at + 15), node);
    scenario.bursts = [(55, 2), (70, 0), (85, 1)].map(burst).to_vec();
    scenario.operations = vec![(SECOND * 10, Operation::CutOff { node: 2 })];
    for (node, at) in [(0, 20), (1, 35)] {
        let keeps_key = true;
        scenario.operations.extend([
            (SECOND * at, Operation::Leave { node }),
            (SECOND * (at + 6), Operation::Start { node, keeps_key }),
        ]);
    }
    let mut world = World::new(scenario);
    world.run_until(SECOND * 25);
    world.nodes[0].old = false;
    world.run_until(SECOND * 40);
    world.nodes[1].old = false;
    world.run_until(SECOND * 110);
    assert_eq!(world.violation, None);
    let admitted = world.observations.admitted;
    assert!((180..=300).contains(&admitted), "{admitted}");
}
