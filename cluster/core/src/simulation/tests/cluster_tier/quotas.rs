//! With `partition: share`, a limit holds although nodes restart during a partition.

use std::time::Duration;

use policy::WindowKind;

use super::strict::scenario_with;
use crate::simulation::load::{LimitOwner, LimitSpec};
use crate::simulation::scenario::{DatabaseHealth, Operation, Scenario};
use crate::simulation::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Node 2 is cut off at 10 s from a cluster with a limit of 300. `bursts` has the start of five
/// seconds of requests, and their node.
fn partitioned(window: WindowKind, bursts: &[(u32, usize)]) -> Scenario {
    let limit = LimitSpec {
        window,
        ..LimitSpec::requests(LimitOwner::Team, "1h", 300.0)
    };
    let mut scenario = scenario_with(limit, 3, 3, SECOND * 150);
    scenario.load.rate = 40.0;
    let burst = |&(at, node)| (SECOND * at..SECOND * (at + 5), node);
    scenario.bursts = bursts.iter().map(burst).collect();
    scenario.operations = vec![cut_off_at(10)];
    scenario
}

fn cut_off_at(second: u32) -> (Duration, Operation) {
    let groups = vec![0, 0, 1];
    (SECOND * second, Operation::PartitionNetwork { groups })
}

fn restart(scenario: &mut Scenario, node: usize, second: u32) {
    let (with_host, keeps_key) = (false, true);
    scenario.operations.extend([
        (SECOND * second, Operation::Crash { node, with_host }),
        (SECOND * (second + 1), Operation::Start { node, keeps_key }),
    ]);
}

/// Returns how many requests each burst has had admitted.
fn admitted(mut scenario: Scenario) -> Vec<u64> {
    scenario.operations.sort_by_key(|(at, _)| *at);
    let bursts = scenario.bursts.clone();
    let mut world = World::new(scenario);
    let mut admitted = Vec::new();
    for (time, _) in bursts {
        let before = world.observations.admitted;
        world.run_until(time.end + SECOND);
        admitted.push(world.observations.admitted - before);
    }
    assert_eq!(world.violation, None);
    admitted
}

#[test]
fn simulation_of_restarts_in_a_partition_grants_no_new_quota() {
    for window in [WindowKind::Fixed, WindowKind::Sliding] {
        for (node, database) in [
            (2, DatabaseHealth::Well),
            (0, DatabaseHealth::Well),
            (2, DatabaseHealth::Down),
            (0, DatabaseHealth::Down),
        ] {
            let mut scenario = partitioned(window, &[(20, node), (50, node), (80, node)]);
            let health = (SECOND * 8, Operation::Database(database));
            scenario.operations.push(health);
            restart(&mut scenario, node, 30);
            restart(&mut scenario, node, 60);
            let case = format!("{window}, node {node}, {database:?}");
            assert_eq!(admitted(scenario), [100, 0, 0], "{case}");
        }
    }
}

#[test]
fn simulation_of_a_restart_in_a_partition_keeps_the_rest_of_the_quota() {
    let mut scenario = partitioned(WindowKind::Fixed, &[(20, 2), (50, 2)]);
    scenario.bursts[0].0.end = SECOND * 21;
    restart(&mut scenario, 2, 30);
    let admitted = admitted(scenario);
    assert!((20..60).contains(&admitted[0]), "{admitted:?}");
    assert_eq!(admitted[0] + admitted[1], 100);
}

#[test]
fn simulation_of_a_start_without_the_database_leaves_absent_nodes_their_quotas() {
    let mut scenario = partitioned(WindowKind::Fixed, &[(40, 0)]);
    let (node, with_host, keeps_key) = (0, false, true);
    scenario.operations.extend([
        (SECOND * 8, Operation::Database(DatabaseHealth::Down)),
        (SECOND * 9, Operation::Crash { node, with_host }),
        (SECOND * 15, Operation::Start { node, keeps_key }),
    ]);
    assert_eq!(admitted(scenario), [100]);
}

#[test]
fn simulation_of_a_second_partition_divides_what_the_first_has_left() {
    let mut scenario = partitioned(WindowKind::Fixed, &[(20, 2), (100, 2)]);
    restart(&mut scenario, 2, 30);
    let second = [(SECOND * 45, Operation::Reconnect), cut_off_at(70)];
    scenario.operations.extend(second);
    restart(&mut scenario, 2, 80);
    assert_eq!(admitted(scenario), [100, 66]);
}
