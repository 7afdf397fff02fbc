//! Strict limits while the database is unreachable, and after it has lost data.

use policy::{LimitMode, Unit, WindowKind};

use super::check_seeds;
use super::churn::random_limit;
use super::strict::{SECOND, idle_world, scenario_with, strict};
use crate::config::StrictFallback;
use crate::simulation::rng::SimRng;
use crate::simulation::scenario::{DatabaseHealth, Operation, Scenario};
use crate::simulation::world::World;

const DOWN: Operation = Operation::Database(DatabaseHealth::Down);
const UP: Operation = Operation::Database(DatabaseHealth::Well);

/// Three nodes that have used 100 of a limit of 500.
fn world(fallback: StrictFallback) -> World {
    let limit = strict(Unit::Requests, "1d", WindowKind::Calendar, 500);
    let mut world = idle_world(limit, 3, |scenario| scenario.leases.fallback = fallback);
    assert_eq!(world.offer(&[0, 1, 2], 100), 100);
    world
}

fn kill(node: usize) -> Operation {
    let with_host = true;
    Operation::Crash { node, with_host }
}

/// No process is killed, so I1 has no exception. Every second run has a restore; the others have
/// partitions and frozen processes.
fn outages(seed: u64) -> Scenario {
    let mut rng = SimRng::new(seed ^ 0x07a6);
    let nodes = *rng.pick(&[2, 3, 3, 5]);
    let mut scenario = scenario_with(random_limit(&mut rng), nodes, nodes, 26 * SECOND);
    (scenario.seed, scenario.load.rate) = (seed, 40.0);
    scenario.together = *rng.pick(&[1, 1, 5]);
    scenario.network_conditions.jitter = SECOND / *rng.pick(&[1_000, 50, 10]);
    for _ in 0..rng.between(2, 8) {
        let at = rng.time(6 * SECOND, 20 * SECOND);
        let (node, lasts) = (rng.index(nodes), rng.time(SECOND / 10, 6 * SECOND));
        let (fault, end) = match (rng.below(6), seed % 2) {
            (0, _) => (DOWN, UP),
            (1, _) => (Operation::Database(DatabaseHealth::LosesAnswers), UP),
            (2, _) => (Operation::Database(DatabaseHealth::Slow(lasts / 4)), UP),
            (3, _) => (Operation::LoseStore { node }, Operation::Reconnect),
            (_, 0) => (Operation::BackUp, Operation::Restore),
            (4, _) => (Operation::Pause { node, lasts }, UP),
            _ => {
                let groups = (0..nodes).map(|other| u8::from(other == node)).collect();
                (Operation::PartitionNetwork { groups }, Operation::Reconnect)
            }
        };
        scenario.operations.extend([(at, fault), (at + lasts, end)]);
    }
    scenario.operations.sort_by_key(|(at, _)| *at);
    scenario.judges_recovery = false;
    scenario
}

#[test]
fn simulation_of_outages_of_the_database() {
    check_seeds("OUTAGE", 60, outages);
}

#[test]
fn simulation_of_a_node_without_the_database_leases_through_a_peer() {
    let mut world = world(StrictFallback::Refuse);
    world.pass(12 * SECOND);
    // With a node missing, the others could not grant leases by themselves.
    world.apply_operation(kill(2));
    world.apply_operation(Operation::LoseStore { node: 0 });
    world.pass(10 * SECOND);
    assert_eq!(world.offer(&[0], 400), 400);
    assert_eq!(world.offer(&[0, 1], 50), 0);
}

#[test]
fn simulation_of_an_outage_leaves_the_whole_limit_usable_through_any_node() {
    for nodes in [&[0][..], &[0, 1, 2]] {
        let mut world = world(StrictFallback::Refuse);
        world.apply_operation(DOWN);
        assert_eq!(world.offer(nodes, 400), 400);
        assert_eq!(world.offer(&[0, 1, 2], 50), 0);
    }
}

#[test]
fn simulation_of_a_lease_from_peers_counts_after_its_holder_is_cut_off() {
    let mut world = world(StrictFallback::Refuse);
    world.apply_operation(DOWN);
    assert_eq!(world.offer(&[2], 200), 200);
    world.apply_operation(Operation::CutOff { node: 2 });
    world.apply_operation(UP);
    let of_lease = world.offer(&[2], 50);
    assert!((1..=10).contains(&of_lease), "{of_lease}");
    assert_eq!(world.offer(&[0, 1], 300), 200 - of_lease);
}

#[test]
fn simulation_of_an_outage_and_a_lost_node_applies_the_fallback() {
    for (fallback, admitted, mode) in [
        (StrictFallback::Refuse, 1..=10, LimitMode::Divided),
        (StrictFallback::Eventual, 195..=200, LimitMode::Live),
    ] {
        let mut world = world(fallback);
        world.apply_operation(DOWN);
        world.apply_operation(Operation::CutOff { node: 2 });
        let during = world.offer(&[0], 200);
        assert!(admitted.contains(&during), "{fallback:?}: {during}");
        let limit = &world.view_of(0).limits[0];
        assert_eq!(limit.mode, mode);
        assert_eq!(
            limit.overshoot_bound == Some(0),
            fallback == StrictFallback::Refuse
        );
        world.heal();
        world.pass(20 * SECOND);
        assert_eq!(world.offer(&[0, 1, 2], 500), 400 - during, "{fallback:?}");
    }
}

#[test]
fn simulation_of_a_restart_of_all_nodes_in_an_outage_strands_nothing() {
    let mut world = world(StrictFallback::Refuse);
    world.apply_operation(DOWN);
    (0..3).for_each(|node| world.apply_operation(Operation::Leave { node }));
    world.pass(2 * SECOND);
    let keeps_key = true;
    (0..2).for_each(|node| world.apply_operation(Operation::Start { node, keeps_key }));
    world.pass(15 * SECOND);
    assert_eq!(world.offer(&[0, 1], 10), 0, "the third node may be serving");
    world.apply_operation(Operation::Start { node: 2, keeps_key });
    world.pass(15 * SECOND);
    assert_eq!(world.offer(&[0, 1, 2], 100), 100);
    world.apply_operation(UP);
    assert_eq!(world.offer(&[0, 1, 2], 400), 300);
}

#[test]
fn simulation_of_a_node_that_is_cut_off_for_long_never_leases_to_itself() {
    let mut world = world(StrictFallback::Refuse);
    world.apply_operation(Operation::CutOff { node: 2 });
    world.pass(700 * SECOND);
    assert_eq!(world.offer(&[2], 20), 0);
    // The others know from its heartbeat that it has no store, and know its stranded lease.
    world.apply_operation(DOWN);
    assert!((390..400).contains(&world.offer(&[0, 1], 450)));
}
