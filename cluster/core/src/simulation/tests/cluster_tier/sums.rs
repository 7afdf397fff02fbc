//! A fleet with more cells than a node keeps counts every budget exactly, through deployments and faults.

use policy::{Enforcement, Timestamp, Unit, WindowKind};

use super::strict::{SECOND, idle_world, strict};
use crate::message::WireCell;
use crate::simulation::clock::true_time;
use crate::simulation::load::LimitSpec;
use crate::simulation::scenario::{DatabaseHealth, Operation};
use crate::simulation::world::World;
use crate::testing::origin;

const USERS: u64 = 200;
const PROCESSES: u64 = 30;
const MAX_CELLS: usize = 600;
const ALL: [usize; 3] = [0, 1, 2];

fn budget(user: u64) -> String {
    format!("user/{user}/usd/never/fixed")
}

/// Three nodes with a limit of 300 requests, on a database with ten times the cells that a node keeps.
fn crowded_fleet(enforcement: Enforcement) -> World {
    let limit = LimitSpec {
        enforcement,
        ..strict(Unit::Requests, "1d", WindowKind::Sliding, 300)
    };
    let mut world = idle_world(limit, 3, |_| {});
    for number in 1..=PROCESSES {
        let process = origin(number.into(), true_time(world.now()).0 - 3_600_000);
        let cell = |user| WireCell {
            counter: budget(user).into(),
            epoch: 0,
            ver: 0,
            used: user + 1,
            held: 0,
            expires_at: Timestamp::NEVER,
        };
        let cells = (0..USERS).map(|user| (process, cell(user)));
        world.database.flush(&Vec::from_iter(cells));
    }
    for node in ALL {
        world.nodes[node].max_cells = MAX_CELLS;
        world.replace_pod(node);
    }
    world
}

impl World {
    fn replace_pod(&mut self, node: usize) {
        self.apply_operation(Operation::Leave { node });
        self.pass(15 * SECOND);
        assert!(self.nodes[node].process.is_none(), "it has left");
        self.apply_operation(Operation::Replace { node });
        self.pass(15 * SECOND);
    }

    #[track_caller]
    fn assert_exact(&self) {
        let now = true_time(self.now());
        for node in ALL {
            let process = self.nodes[node].process.as_ref().expect("it runs");
            assert!(process.ready_at.is_some(), "node {node}");
            for user in 0..USERS {
                let counter = process.table.counter(&budget(user).parse().unwrap());
                assert_eq!(counter.total(now), PROCESSES * (user + 1), "node {node}");
            }
            let requests = process.gateway.counters[0].total(now);
            assert_eq!(requests, self.observations.admitted, "node {node}");
            let cells = self.view_of(node).figures.cells;
            assert!(cells < USERS + 20, "node {node} has {cells} cells");
        }
    }
}

#[test]
fn simulation_of_deployments_with_too_many_cells_keeps_every_budget() {
    for enforcement in [Enforcement::Eventual, Enforcement::Strict] {
        let mut world = crowded_fleet(enforcement);
        for node in [0, 1, 2, 0, 1, 2] {
            assert_eq!(world.offer(&ALL, 30), 30);
            world.replace_pod(node);
            world.assert_exact();
            assert_eq!(world.view_of(node).degraded, []);
        }
        assert_eq!(world.offer(&ALL, 200), 120);
    }
}

#[test]
fn simulation_of_too_many_cells_without_the_store_takes_sums_from_peers_and_files() {
    let mut world = crowded_fleet(Enforcement::Eventual);
    assert_eq!(world.offer(&ALL, 30), 30);
    world.replace_pod(1);
    world.health = DatabaseHealth::Down;
    world.replace_pod(0);
    world.assert_exact();
    for node in ALL {
        let with_host = false;
        world.apply_operation(Operation::Crash { node, with_host });
    }
    for node in ALL {
        let keeps_key = true;
        world.apply_operation(Operation::Start { node, keeps_key });
    }
    world.pass(20 * SECOND);
    world.assert_exact();
    world.health = DatabaseHealth::Well;
    world.pass(20 * SECOND);
    assert_eq!(world.offer(&ALL, 30), 30);
    world.assert_exact();
}

#[test]
fn simulation_of_a_summed_node_that_returns_counts_its_usage_once() {
    let mut world = crowded_fleet(Enforcement::Eventual);
    assert_eq!(world.offer(&ALL, 30), 30);
    let groups = vec![0, 0, 1];
    world.apply_operation(Operation::PartitionNetwork { groups });
    world.pass(30 * SECOND);
    assert!(world.offer(&ALL, 30) > 0);
    world.replace_pod(0);
    assert!(world.offer(&ALL, 30) > 0);
    world.apply_operation(Operation::Reconnect);
    world.pass(40 * SECOND);
    assert_eq!(world.offer(&ALL, 30), 30);
    world.assert_exact();
}
