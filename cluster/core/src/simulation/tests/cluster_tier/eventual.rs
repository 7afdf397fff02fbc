//! Eventual limits while nodes do not hear each other but reach the database.

use policy::{Enforcement, Unit, WindowKind};

use super::strict::{SECOND, idle_world, strict};
use crate::config::PartitionPolicy;
use crate::simulation::load::LimitSpec;
use crate::simulation::scenario::Operation;
use crate::simulation::world::World;

fn world(unit: Unit, every: &'static str, amount: u64) -> World {
    let limit = LimitSpec {
        enforcement: Enforcement::Eventual,
        ..strict(unit, every, WindowKind::Fixed, amount)
    };
    idle_world(limit, 3, |it| it.partition = PartitionPolicy::Available)
}

#[test]
fn simulation_of_a_partition_reads_the_other_side_from_the_database() {
    let mut world = world(Unit::Requests, "1h", 200);
    world.apply_operation(Operation::PartitionNetwork {
        groups: vec![0, 1, 1],
    });
    assert_eq!(world.offer(&[1], 150), 150);
    world.pass(SECOND);
    assert_eq!(world.offer(&[0], 150), 50);
}

#[test]
fn simulation_of_processes_that_run_in_turn_counts_all_of_them() {
    let mut world = world(Unit::Requests, "1h", 100);
    let (turn, mut admitted) = (4 * SECOND, 0);
    for node in [1, 2] {
        let lasts = turn * node as u32;
        world.apply_operation(Operation::Pause { node, lasts });
    }
    for node in (0..3).cycle().take(9) {
        // Nothing waits in a socket for a process that continues.
        world.apply_operation(Operation::BreakLinks { node });
        world.pass(SECOND / 10);
        admitted += world.offer(&[node], 95);
        let lasts = 2 * turn;
        world.apply_operation(Operation::Pause { node, lasts });
    }
    assert_eq!(admitted, 100);
}

#[test]
fn simulation_of_a_healed_partition_lowers_the_overshoot_bound_again() {
    let mut world = world(Unit::Requests, "1h", 500);
    let bound = |world: &World| world.view_of(0).limits[0].overshoot_bound.expect("known");
    assert_eq!(world.offer(&[0, 1, 2], 18), 18);
    world.apply_operation(Operation::CutOff { node: 2 });
    world.pass(5 * SECOND);
    assert!(bound(&world) >= 482);
    world.heal();
    world.pass(30 * SECOND);
    assert!(bound(&world) < 10, "{}", bound(&world));
}

#[test]
fn simulation_of_an_idle_concurrent_limit_refuses_nothing() {
    let mut world = world(Unit::Concurrent, "", 1);
    let mut request = world.scenario.load.request(&mut world.rng);
    request.open_for = SECOND / 2;
    for node in (0..3).cycle().take(30) {
        world.arrive(node, request);
        world.pass(request.open_for + SECOND / 50);
    }
    assert_eq!(
        (world.observations.admitted, world.observations.refused),
        (30, 0)
    );
}
