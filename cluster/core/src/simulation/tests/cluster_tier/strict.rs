//! Strict limits hold under faults, and cost little.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::{check_seeds, outcome};
use crate::simulation::load::{LimitOwner, LimitSpec, Load, Request, TOKEN_COST};
use crate::simulation::scenario::{InjectedBug, Scenario};
use crate::simulation::world::{SimEvent, World};
use crate::view::ClusterView;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Requests per second.
const RATE: f64 = 100.0;

pub(super) fn scenario_with(
    limit: LimitSpec,
    nodes: usize,
    busy: usize,
    lasts: Duration,
) -> Scenario {
    let load = Load {
        rate: RATE,
        keys: 1,
        evenly: true,
        limits: vec![limit],
        open_for: Duration::from_millis(300),
        failing: 0.0,
        skewed: false,
        fair_weights: Vec::new(),
        busy,
    };
    Scenario::without_faults(7, nodes, load, lasts)
}

pub(super) fn strict(
    unit: Unit,
    every: &'static str,
    window: WindowKind,
    amount: u64,
) -> LimitSpec {
    LimitSpec {
        of: LimitOwner::Team,
        unit,
        every,
        window,
        amount,
        enforcement: Enforcement::Strict,
    }
}

/// A cluster that has formed and gets no requests by itself.
pub(super) fn idle_world(limit: LimitSpec, nodes: usize, change: impl Fn(&mut Scenario)) -> World {
    let mut scenario = scenario_with(limit, nodes, nodes, 3_600 * SECOND);
    scenario.idle_at = Duration::ZERO;
    change(&mut scenario);
    let mut world = World::new(scenario);
    world.pass(8 * SECOND);
    world
}

impl World {
    #[track_caller]
    pub(super) fn pass(&mut self, time: Duration) {
        self.run_until(self.now() + time);
        assert_eq!(self.violation, None);
    }

    /// Sends short requests to these nodes in turn, 50 a second. Returns how many were admitted.
    #[track_caller]
    pub(super) fn offer(&mut self, nodes: &[usize], count: u32) -> u64 {
        let (before, gap) = (self.observations.admitted, SECOND / 50);
        let request = Request {
            key: 0,
            predicted: 1,
            cached: 0,
            most: 1,
            used: 1,
            open_for: gap / 2,
        };
        for (number, &node) in (0..count).zip(nodes.iter().cycle()) {
            let arrival = SimEvent::Arrival { node, request };
            self.event_queue.after(gap * number, arrival);
        }
        self.pass(gap * count + 2 * SECOND);
        self.observations.admitted - before
    }

    pub(super) fn view_of(&self, node: usize) -> ClusterView {
        let process = self.nodes[node].process.as_ref().expect("it runs");
        process.core.view(self.nodes[node].time(self.now()))
    }
}

#[test]
fn simulation_of_steady_load_lets_few_requests_wait() {
    for limit in [
        strict(Unit::Requests, "1m", WindowKind::Sliding, 12_000),
        strict(Unit::Requests, "10s", WindowKind::Fixed, 2_000),
        strict(Unit::Tokens, "1m", WindowKind::Smooth, 4_000_000),
        strict(
            Unit::Usd,
            "1d",
            WindowKind::Calendar,
            9_000_000 * TOKEN_COST,
        ),
        strict(Unit::Concurrent, "", WindowKind::Sliding, 200),
    ] {
        let mut world = World::new(scenario_with(limit.clone(), 3, 3, 80 * SECOND));
        world.pass(80 * SECOND);
        let stats = [0, 1, 2].map(|node| world.view_of(node).figures.leases);
        let waits: u64 = stats.iter().map(|it| it.waits).sum();
        assert_eq!(world.observations.refused, 0, "{limit:?}");
        assert!(
            waits * 100 < world.observations.admitted,
            "{limit:?}: {stats:?}"
        );
        assert!(
            stats.iter().all(|it| it.calls < 20 * 80),
            "{limit:?}: {stats:?}"
        );
    }
}

#[test]
fn simulation_of_a_cold_limit_takes_one_call_and_of_a_spent_one_none() {
    let mut world = idle_world(
        strict(Unit::Requests, "1h", WindowKind::Fixed, 500),
        3,
        |_| {},
    );
    let calls = |world: &World| [0, 1, 2].map(|node| world.view_of(node).figures.leases.calls);
    assert_eq!(world.offer(&[0], 1), 1);
    assert_eq!(calls(&world), [1, 0, 0]);
    assert_eq!(world.offer(&[0, 1, 2], 600), 499);
    world.pass(15 * SECOND);
    let before = calls(&world);
    assert_eq!(world.offer(&[0, 1, 2], 100), 0);
    assert_eq!(calls(&world), before);
}

#[test]
fn simulation_of_a_changed_limit_applies_to_open_leases() {
    let mut world = idle_world(
        strict(Unit::Requests, "1h", WindowKind::Fixed, 9_000),
        3,
        |_| {},
    );
    assert_eq!(world.offer(&[0, 1, 2], 90), 90);
    for (amount, admitted) in [(100, 10), (150, 50)] {
        world.scenario.load.limits[0].amount = amount;
        world.ledger.accounts[0].limit = amount;
        for process in world.nodes.iter_mut().flat_map(|node| &mut node.process) {
            process.gateway.reload(&world.scenario.load, &process.table);
        }
        assert_eq!(world.offer(&[0, 1, 2], 90), admitted);
    }
}

#[test]
fn simulation_of_strict_limits_with_bursts() {
    check_seeds("BURST", 8, Scenario::bursts);
}

#[test]
fn simulation_of_strict_limits_under_faults() {
    check_seeds("STRICT", 60, Scenario::strict);
}

#[test]
fn simulation_of_strict_limits_under_crashes() {
    check_seeds("CRASH", 60, Scenario::crashes);
}

#[test]
fn simulation_of_lost_nodes() {
    check_seeds("LOST", 20, Scenario::lost_nodes);
}

#[test]
fn simulation_notices_a_strict_limit_that_is_exceeded() {
    let noticed = (0..30).any(|seed| {
        let scenario = Scenario {
            injected_bug: Some(InjectedBug::PassStrict),
            ..Scenario::strict(seed)
        };
        outcome(&scenario).is_err_and(|what| what.contains("I1:"))
    });
    assert!(noticed);
}

#[test]
fn simulation_of_a_burst_leaves_no_large_lease() {
    let limit = strict(Unit::Requests, "1d", WindowKind::Calendar, 1_000_000);
    let mut world = idle_world(limit, 2, |_| {});
    let unused = |world: &World| {
        let leases = world.database.leases.all(world.now());
        leases.map(|(claim, _)| claim.leased).sum::<u64>()
    };
    assert_eq!(world.offer(&[0], 300), 300);
    // A trickle keeps the lease from becoming idle.
    for _ in 0..3 {
        assert_eq!(world.offer(&[0], 1), 1);
    }
    assert!((1..=30).contains(&unused(&world)), "{}", unused(&world));
    world.pass(15 * SECOND);
    assert_eq!(unused(&world), 0);
    assert_eq!(world.offer(&[0], 1), 1);
    assert!(unused(&world) <= 2, "{}", unused(&world));
}
