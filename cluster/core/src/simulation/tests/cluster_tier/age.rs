//! A fleet that has been started many times behaves like a young one.

use policy::{Enforcement, Timestamp, Unit, WindowKind};

use super::strict::{SECOND, scenario_with, strict};
use crate::message::WireCell;
use crate::simulation::clock::true_time;
use crate::simulation::load::LimitSpec;
use crate::simulation::scenario::{DatabaseHealth, Operation};
use crate::simulation::world::World;
use crate::testing::origin;

const KEYS: u64 = 2_600;

/// Each past process has served so many of the keys.
const KEYS_PER_START: u64 = 26;

const HOUR_MS: u64 = 3_600_000;

fn credit(key: u64) -> String {
    format!("virtual_key/prepaid-{key}/usd/never/fixed")
}

/// Three nodes with a limit of 30 requests, on a database with the cells of earlier starts. The last
/// `without_folds` nodes run version 0.5.
fn fleet_after(starts: u64, without_folds: usize) -> World {
    let limit = LimitSpec {
        enforcement: Enforcement::Eventual,
        ..strict(Unit::Requests, "1h", WindowKind::Sliding, 30)
    };
    let mut scenario = scenario_with(limit, 3, 3, 3_600 * SECOND);
    (scenario.idle_at, scenario.without_claims) = (std::time::Duration::ZERO, without_folds);
    let mut world = World::new(scenario);
    let last = true_time(world.now()).0 - 8 * 24 * HOUR_MS;
    for start in 0..starts {
        let process = origin(u128::from(start) + 1, last - start * 2 * HOUR_MS);
        let cells = (0..KEYS_PER_START).map(|key| {
            let counter = credit((start * KEYS_PER_START + key) % KEYS).into();
            (
                process,
                WireCell {
                    counter,
                    epoch: 0,
                    ver: 0,
                    used: 1,
                    held: 0,
                    expires_at: Timestamp::NEVER,
                },
            )
        });
        world.database.flush(&Vec::from_iter(cells));
    }
    world.pass(30 * SECOND);
    world
}

impl World {
    fn spent_credit(&self, node: usize) -> u64 {
        let table = &self.nodes[node].process.as_ref().expect("it runs").table;
        let total = |key| {
            table
                .counter(&credit(key).parse().unwrap())
                .total(true_time(self.now()))
        };
        (0..KEYS).map(total).sum()
    }

    fn restart(&mut self, nodes: &[usize], keeps_key: bool) {
        for &node in nodes {
            self.apply_operation(Operation::Crash {
                node,
                with_host: false,
            });
        }
        for &node in nodes {
            self.apply_operation(Operation::Start { node, keeps_key });
        }
        self.pass(20 * SECOND);
    }
}

#[test]
fn simulation_of_20_000_starts_leaves_the_state_of_a_young_fleet() {
    let [young, old] = [KEYS / KEYS_PER_START, 20_000].map(|starts| {
        let mut world = fleet_after(starts, 0);
        assert_eq!(world.offer(&[0, 1, 2], 90), 30);
        world.restart(&[1], false);
        for node in 0..3 {
            assert_eq!(
                world.spent_credit(node),
                starts * KEYS_PER_START,
                "node {node}"
            );
            assert_eq!(world.view_of(node).degraded, []);
        }
        let (figures, process) = (
            world.view_of(1).figures,
            world.nodes[1].process.as_ref().unwrap(),
        );
        assert!(figures.cells < KEYS + 20, "{} cells", figures.cells);
        let start_time = process.ready_at.unwrap() - process.started;
        (
            world.database.cells().count(),
            figures.cells,
            figures.origins,
            start_time.as_secs(),
        )
    });
    assert_eq!(old, young);
}

#[test]
fn simulation_of_a_fleet_that_cannot_fold_sums_up_its_ended_processes() {
    let mut world = fleet_after(5_000, 1);
    assert_eq!(world.spent_credit(0), 5_000 * KEYS_PER_START);
    assert_eq!(world.view_of(0).degraded, []);
    assert!((30..=33).contains(&world.offer(&[0, 1, 2], 90)));
    world.nodes[2].confirms_claims = true;
    world.restart(&[2], true);
    for node in 0..3 {
        assert_eq!(world.spent_credit(node), 5_000 * KEYS_PER_START);
        assert_eq!(world.view_of(node).degraded, []);
    }
}

#[test]
fn simulation_of_totals_through_an_outage_and_a_restore() {
    let (mut world, spent) = (fleet_after(200, 1), 200 * KEYS_PER_START);
    world.database.back_up();
    // Its usage is in no backup, and after the fold only in totals.
    let late = WireCell {
        counter: credit(0).into(),
        epoch: 0,
        ver: 0,
        used: 7,
        held: 0,
        expires_at: Timestamp::NEVER,
    };
    world.database.flush(&[(origin(999, 1_000), late)]);
    world.nodes[2].confirms_claims = true;
    world.restart(&[2], true);
    assert!(world.view_of(0).figures.origins < 10);

    world.health = DatabaseHealth::Down;
    world.restart(&[0, 1, 2], true);
    assert_eq!(world.spent_credit(1), spent + 7);
    world.database.restore();
    world.health = DatabaseHealth::Well;
    world.restart(&[0, 1, 2], true);
    let stored = world
        .database
        .cells()
        .filter(|(_, counter, ..)| counter.contains("prepaid"));
    assert_eq!(stored.map(|(.., used)| used).sum::<u64>(), spent + 7);
    assert_eq!(world.spent_credit(1), spent + 7);
}
