//! Pods come and go, with new names and empty disks, while the network and the database work.

use std::time::Duration;

use policy::{Unit, WindowKind};

use super::strict::{SECOND, idle_world, scenario_with, strict};
use super::{check_seeds, outcome};
use crate::simulation::load::{LimitSpec, TOKEN_COST};
use crate::simulation::rng::SimRng;
use crate::simulation::scenario::{InjectedBug, Operation, Scenario};

/// A request reserves about 2,150 tokens, which is most of the smallest of these limits.
pub(super) fn random_limit(rng: &mut SimRng) -> LimitSpec {
    let tokens = *rng.pick(&[4_000, 30_000, 150_000]);
    let window = *rng.pick(&[WindowKind::Sliding, WindowKind::Fixed]);
    match rng.below(5) {
        0 => strict(Unit::Requests, "10s", window, *rng.pick(&[3, 100, 300])),
        1 => strict(Unit::Tokens, "10s", window, tokens),
        2 => strict(Unit::Concurrent, "", window, *rng.pick(&[1, 2, 12, 100])),
        3 => strict(Unit::Requests, "1h", window, *rng.pick(&[100, 600])),
        _ => strict(Unit::Usd, "1d", WindowKind::Calendar, tokens * TOKEN_COST),
    }
}

/// Pods are replaced one by one, or all at once. In every second run some are killed.
fn churn(seed: u64) -> Scenario {
    let mut rng = SimRng::new(seed ^ 0xc4e2);
    let nodes = *rng.pick(&[1, 2, 3, 3, 5]);
    let mut scenario = scenario_with(random_limit(&mut rng), nodes, nodes, 30 * SECOND);
    (scenario.seed, scenario.judges_refusals) = (seed, true);
    scenario.load.rate = *rng.pick(&[5.0, 40.0]);
    scenario.load.skewed = rng.gen_bool(0.3);
    scenario.together = *rng.pick(&[1, 1, 5, 30]);
    for _ in 0..rng.between(1, 4) {
        let at = rng.time(5 * SECOND, 22 * SECOND);
        let first = rng.index(nodes);
        for node in (first..)
            .take(*rng.pick(&[1, 1, nodes]))
            .map(|it| it % nodes)
        {
            let with_host = rng.gen_bool(0.5);
            let end = if seed % 2 == 1 && rng.gen_bool(0.5) {
                Operation::Crash { node, with_host }
            } else {
                Operation::Leave { node }
            };
            let back = at + rng.time(3 * SECOND, 6 * SECOND);
            let operations = [(at, end), (back, Operation::Replace { node })];
            scenario.operations.extend(operations);
        }
    }
    scenario.operations.sort_by_key(|(at, _)| *at);
    scenario.judges_recovery = false;
    scenario
}

#[test]
fn simulation_of_churn() {
    check_seeds("CHURN", 100, churn);
}

#[test]
fn simulation_notices_leases_that_are_not_returned() {
    for rule in ["I11", "I12"] {
        let noticed = (0..200).any(|seed| {
            let mut scenario = churn(seed);
            scenario.injected_bug = Some(InjectedBug::IgnoreReturns);
            outcome(&scenario).is_err_and(|what| what.contains(rule))
        });
        assert!(noticed, "{rule}");
    }
}

#[test]
fn simulation_of_a_scale_to_zero_strands_nothing() {
    let mut world = idle_world(
        strict(Unit::Requests, "1d", WindowKind::Calendar, 1_000),
        3,
        |_| {},
    );
    for _ in 0..3 {
        assert_eq!(world.offer(&[0, 1, 2], 200), 200);
        (0..3).for_each(|node| world.apply_operation(Operation::Leave { node }));
        world.pass(2 * SECOND);
        (0..3).for_each(|node| world.apply_operation(Operation::Replace { node }));
        while world
            .nodes
            .iter()
            .flat_map(|it| &it.process)
            .any(|it| it.ready_at.is_none())
        {
            world.pass(Duration::from_millis(10));
        }
    }
    assert_eq!(world.offer(&[0], 500), 400);
}

#[test]
fn simulation_of_a_killed_pod_strands_two_per_cent_of_the_limits_that_it_used() {
    let mut world = idle_world(
        strict(Unit::Requests, "1d", WindowKind::Calendar, 1_000),
        4,
        |_| {},
    );
    assert_eq!(world.offer(&[1], 300), 300);
    for node in 1..4 {
        let with_host = true;
        world.apply_operation(Operation::Crash { node, with_host });
    }
    assert!((680..700).contains(&world.offer(&[0], 800)));
    world.pass(15 * SECOND);
    let view = world.view_of(0);
    let holders: Vec<_> = view.stranded.iter().map(|it| &it.node).collect();
    assert_eq!(holders, [&world.nodes[1].name]);
}

#[test]
fn simulation_of_a_frozen_process_frees_its_slots_and_does_not_use_them_afterwards() {
    let mut world = idle_world(
        strict(Unit::Concurrent, "", WindowKind::Sliding, 100),
        2,
        |_| {},
    );
    assert_eq!(world.offer(&[1], 5), 5);
    let (node, lasts) = (1, 30 * SECOND);
    world.apply_operation(Operation::Pause { node, lasts });
    let mut request = world.scenario.load.request(&mut SimRng::new(1));
    request.open_for = 600 * SECOND;
    // The frozen process finds its requests before any news of the others.
    for (node, after, admitted) in [(0, 2, 103), (0, 20, 105), (1, 0, 105)] {
        world.pass(after * SECOND);
        for _ in 0..100 {
            let arrival = crate::simulation::world::SimEvent::Arrival { node, request };
            world.event_queue.after(Duration::ZERO, arrival);
        }
        world.pass(if node == 1 { 10 } else { 2 } * SECOND);
        assert_eq!(world.observations.admitted, admitted);
    }
}
