//! Eventual limits with claims: a fleet serves what one node would, also with frozen and killed peers.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::strict::{SECOND, idle_world, strict};
use crate::MIN_CLAIM_WAIT;
use crate::config::PartitionPolicy;
use crate::simulation::load::{LimitOwner, LimitSpec, Request, TOKEN_COST};
use crate::simulation::rng::SimRng;
use crate::simulation::scenario::{Operation, Scenario};
use crate::simulation::world::{SimEvent, World};
use crate::view::DegradedReason;

const MILLISECOND: Duration = Duration::from_millis(1);

/// Makes the round trip between any two nodes 80 ms.
const FAR: Duration = Duration::from_millis(20);

/// A request that uses what it reserves.
const REQUEST: Request = Request {
    key: 0,
    predicted: 100,
    cached: 0,
    most: 100,
    used: 100,
    open_for: SECOND,
};

fn eventual(unit: Unit, every: &'static str, window: WindowKind, amount: u64) -> LimitSpec {
    LimitSpec {
        enforcement: Enforcement::Eventual,
        ..strict(unit, every, window, amount)
    }
}

fn per_minute(amount: u64) -> LimitSpec {
    eventual(Unit::Requests, "1m", WindowKind::Sliding, amount)
}

fn fleet(limits: &[LimitSpec], nodes: usize, change: impl Fn(&mut Scenario)) -> World {
    idle_world(limits[0].clone(), nodes, |scenario| {
        (scenario.load.limits, scenario.load.keys) = (limits.to_vec(), 2);
        scenario.partition = PartitionPolicy::Available;
        change(scenario);
    })
}

impl World {
    /// Sends requests to these nodes in turn, all within two milliseconds.
    fn send_burst(&mut self, nodes: &[usize], count: usize, request: Request) {
        for &node in nodes.iter().cycle().take(count) {
            let delay = self.rng.time(Duration::ZERO, 2 * MILLISECOND);
            self.event_queue
                .after(delay, SimEvent::Arrival { node, request });
        }
    }

    /// Returns how many requests of a burst are admitted.
    #[track_caller]
    fn burst(&mut self, nodes: &[usize], count: usize) -> u64 {
        let before = self.observations.admitted;
        self.send_burst(nodes, count, REQUEST);
        self.pass(2 * SECOND);
        self.observations.admitted - before
    }
}

/// Single requests and bursts of two keys. The requests of a burst are alike, because a fleet may serve
/// any of them. They arrive at multiples of `step` and end between them: otherwise the time that a claim
/// takes would decide by chance which of two different requests comes first.
fn traffic(seed: u64, step: Duration, lasts: Duration) -> Vec<(Duration, Request, usize)> {
    let mut rng = SimRng::new(seed);
    let (mut at, mut bursts) = (Duration::ZERO, Vec::new());
    while at < lasts {
        at += step * rng.between(1, 2) as u32;
        let tokens = *rng.pick(&[100, 100, 300, 1_000]);
        let request = Request {
            key: rng.index(2),
            predicted: tokens,
            most: tokens,
            used: rng.between(tokens / 2, tokens),
            open_for: step * rng.between(1, 12) as u32 + step * 2 / 5,
            ..REQUEST
        };
        bursts.push((at, request, *rng.pick(&[1, 1, 1, 2, 5, 30, 90])));
    }
    bursts
}

/// How the requests of a burst are spread over the nodes.
#[derive(Clone, Copy, Debug)]
enum Spread {
    Even,
    /// Four of five go to the first node.
    Skewed,
    /// Each burst goes to one node.
    Sticky,
}

/// Returns the admitted requests and what was settled on each limit.
fn served(
    limits: &[LimitSpec],
    seed: u64,
    nodes: usize,
    spread: Spread,
    distance: Duration,
) -> Vec<u64> {
    let mut world = fleet(limits, nodes, |it| it.distances.fill(distance));
    let (step, lasts) = (SECOND / 2, 36 * SECOND);
    // Windows also end between arrivals.
    let began = 10 * SECOND + step / 20;
    let mut number = 0;
    for (burst, (at, request, count)) in traffic(seed, step, lasts).into_iter().enumerate() {
        for _ in 0..count {
            number += 1;
            let node = match spread {
                Spread::Even => number,
                Spread::Skewed if number % 5 > 0 => 0,
                Spread::Skewed => number / 5,
                Spread::Sticky => burst,
            } % nodes;
            world
                .event_queue
                .at(began + at, SimEvent::Arrival { node, request });
        }
    }
    world.pass(lasts + 10 * SECOND);
    assert!(world.observations.refused > 0, "the limits are pressed");
    assert!(world.observations.longest_wait < MIN_CLAIM_WAIT);
    let settled = world
        .ledger
        .accounts
        .iter()
        .map(|it| it.settled.values().sum());
    [world.observations.admitted]
        .into_iter()
        .chain(settled)
        .collect()
}

#[test]
fn simulation_of_eventual_limits_serves_what_one_node_serves() {
    let requests = |every, window, amount| eventual(Unit::Requests, every, window, amount);
    let tokens = |every, amount| eventual(Unit::Tokens, every, WindowKind::Sliding, amount);
    let budget = |tokens| eventual(Unit::Usd, "1d", WindowKind::Calendar, tokens * TOKEN_COST);
    let slots = |amount| eventual(Unit::Concurrent, "", WindowKind::Sliding, amount);
    let of_key = |key, limit| LimitSpec {
        of: LimitOwner::Key(key),
        ..limit
    };
    let cases = [
        vec![requests("15s", WindowKind::Sliding, 1)],
        vec![requests("15s", WindowKind::Sliding, 150)],
        vec![requests("5s", WindowKind::Fixed, 30)],
        vec![tokens("15s", 40_000)],
        vec![budget(100_000)],
        vec![slots(1)],
        vec![slots(40)],
        vec![
            of_key(0, requests("5s", WindowKind::Fixed, 40)),
            of_key(1, slots(25)),
            tokens("15s", 50_000),
            budget(110_000),
        ],
    ];
    let mut differences = Vec::new();
    for (seed, limits) in (0..).zip(&cases) {
        let single = served(limits, seed, 1, Spread::Even, Duration::ZERO);
        let largest = limits.iter().map(|limit| limit.requested(1_000));
        let one_request = Vec::from_iter([1].into_iter().chain(largest));
        for (nodes, spread, distance) in [
            (3, Spread::Even, Duration::ZERO),
            (3, Spread::Skewed, FAR),
            (3, Spread::Sticky, FAR),
            (10, Spread::Even, FAR),
            (10, Spread::Skewed, Duration::ZERO),
            (30, Spread::Even, Duration::ZERO),
            (30, Spread::Sticky, FAR),
        ] {
            let fleet = served(limits, seed, nodes, spread, distance);
            let is_near =
                |at: usize| fleet[at].abs_diff(single[at]) <= one_request[at].max(single[at] / 50);
            if !(0..single.len()).all(is_near) {
                let case = (seed, nodes, spread, distance);
                differences.push(format!("{case:?}: {fleet:?} against {single:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn simulation_of_staggered_bursts_serves_the_limit() {
    for seed in 0..30 {
        let mut rng = SimRng::new(seed);
        let nodes = *rng.pick(&[3, 10]);
        let distances = Vec::from_iter((0..nodes).map(|_| *rng.pick(&[Duration::ZERO, 2 * FAR])));
        let mut world = fleet(&[per_minute(300)], nodes, |it| {
            it.distances.clone_from(&distances)
        });
        for _ in 0..2 * nodes {
            let count = 300 / nodes * *rng.pick(&[3, 7, 10, 30]) / 10;
            world.send_burst(&[rng.index(nodes)], count, REQUEST);
            world.pass(rng.time(Duration::ZERO, 20 * MILLISECOND));
        }
        world.burst(&[0], 300);
        assert_eq!(world.observations.admitted, 300, "seed {seed}");
    }
}

#[test]
fn simulation_of_long_responses_exceeds_a_budget_by_a_tenth_at_most() {
    let budget = eventual(Unit::Usd, "1d", WindowKind::Calendar, 200_000 * TOKEN_COST);
    let long = Request {
        predicted: 1_024,
        most: 8_000,
        used: 8_000,
        open_for: 4 * SECOND,
        ..REQUEST
    };
    for nodes in [1, 3, 10, 30] {
        let mut world = fleet(std::slice::from_ref(&budget), nodes, |it| {
            it.queue_timeout = 5 * SECOND
        });
        world.send_burst(&Vec::from_iter(0..nodes), 60, long);
        world.pass(12 * SECOND);
        let served = world.observations.admitted;
        assert!((25..=27).contains(&served), "{nodes} nodes: {served}");
    }
}

#[test]
fn simulation_of_half_a_limit_lets_no_request_wait() {
    for (nodes, distance) in [(3, Duration::ZERO), (10, FAR), (30, FAR)] {
        let mut world = fleet(&[per_minute(2_000)], nodes, |it| {
            it.distances.fill(distance)
        });
        assert_eq!(world.offer(&Vec::from_iter(0..nodes), 1_000), 1_000);
        assert_eq!(world.observations.waited, 0, "{nodes} nodes");
    }
}

#[test]
fn simulation_of_a_lost_claimant_delays_requests_once_and_takes_nothing() {
    let node = 0;
    for fault in [
        Operation::Pause {
            node,
            lasts: 4 * SECOND,
        },
        Operation::Crash {
            node,
            with_host: false,
        },
        Operation::Crash {
            node,
            with_host: true,
        },
    ] {
        let mut world = fleet(&[per_minute(30)], 3, |it| it.distances.fill(FAR));
        world.send_burst(&[node], 30, REQUEST);
        // The others have its claims, and their answers are on the way.
        world.pass(60 * MILLISECOND);
        world.apply_operation(fault.clone());
        assert_eq!(world.observations.admitted, 5, "{fault:?}");
        assert_eq!(world.burst(&[1, 2], 20), 20, "{fault:?}");
        assert!(
            world.observations.longest_wait < MIN_CLAIM_WAIT,
            "{fault:?}"
        );
        world.observations.longest_wait = Duration::ZERO;
        assert_eq!(world.burst(&[1, 2], 20), 5, "{fault:?}");
        assert!(world.observations.longest_wait < SECOND / 4, "{fault:?}");
        // A frozen claimant continues, and finds the limit used up.
        world.pass(3 * SECOND);
        assert_eq!(world.observations.admitted, 30, "{fault:?}");
    }
}

#[test]
fn simulation_of_a_slow_peer_refuses_nothing() {
    let mut world = fleet(&[per_minute(4)], 3, |it| {
        it.distances[2] = 400 * MILLISECOND
    });
    world.pass(20 * SECOND);
    for node in [0, 1, 2, 0] {
        assert_eq!(world.burst(&[node], 1), 1);
    }
    assert!(world.observations.longest_wait <= 3 * SECOND);
}

#[test]
fn simulation_of_far_peers_holds_the_limit_or_reports_that_it_does_not() {
    for (round_trip_ms, is_confirmed) in [(80, true), (700, true), (2_400, false)] {
        let mut world = fleet(&[per_minute(15)], 2, |it| {
            it.distances.fill(round_trip_ms * MILLISECOND / 4);
        });
        world.pass(20 * SECOND);
        world.send_burst(&[0, 1], 40, REQUEST);
        world.pass(5 * SECOND);
        let unconfirmed = [0, 1].map(|node| world.view_of(node).figures.claims_unconfirmed);
        let (admitted, unconfirmed) =
            (world.observations.admitted, unconfirmed.iter().sum::<u64>());
        let case = format!("{round_trip_ms} ms: {admitted} admitted, {unconfirmed} unconfirmed");
        assert!((15..=15 + unconfirmed).contains(&admitted), "{case}");
        assert_eq!(unconfirmed == 0, is_confirmed, "{case}");
    }
}

#[test]
fn simulation_of_a_peer_that_keeps_stalling_counts_admissions_and_raises_a_condition() {
    let slot = eventual(Unit::Concurrent, "", WindowKind::Sliding, 2);
    let mut world = fleet(&[slot], 2, |_| {});
    let is_reported = |world: &World| {
        let reasons = world.view_of(0).degraded;
        reasons.contains(&DegradedReason::UnconfirmedAdmissions)
    };
    for stall in 1..=3 {
        world.apply_operation(Operation::Pause {
            node: 1,
            lasts: 2 * SECOND,
        });
        world.send_burst(&[0], 1, REQUEST);
        world.pass(SECOND * 6 / 10);
        // The peer is silent by now, so this request does not wait for it.
        world.send_burst(&[0], 1, REQUEST);
        world.pass(6 * SECOND);
        let unconfirmed = world.view_of(0).figures.claims_unconfirmed;
        assert_eq!((unconfirmed, is_reported(&world)), (2 * stall, stall == 3));
    }
    for _ in 0..15 {
        assert_eq!(world.burst(&[0], 2), 2);
    }
    assert!(!is_reported(&world));
}

#[test]
fn simulation_of_a_last_survivor_serves_what_dead_nodes_had_reserved() {
    let slots = eventual(Unit::Concurrent, "", WindowKind::Sliding, 6);
    let budget = eventual(Unit::Usd, "1d", WindowKind::Calendar, 600 * TOKEN_COST);
    let strict_slots = strict(Unit::Concurrent, "", WindowKind::Sliding, 6);
    for (limit, nodes) in [(&slots, 3), (&slots, 5), (&budget, 3), (&strict_slots, 3)] {
        let mut world = fleet(std::slice::from_ref(limit), nodes, |_| {});
        let (lost, open_for) = (Vec::from_iter(1..nodes), 600 * SECOND);
        world.send_burst(
            &lost,
            6,
            Request {
                open_for,
                ..REQUEST
            },
        );
        world.pass(SECOND);
        for node in lost {
            world.apply_operation(Operation::Crash {
                node,
                with_host: true,
            });
        }
        assert_eq!(world.burst(&[0], 6), 0, "they may be running: {limit:?}");
        world.pass(26 * SECOND);
        assert_eq!(world.burst(&[0], 9), 6, "{nodes} nodes, {limit:?}");
    }
}

/// The rule I2 holds every excess against the bound that the nodes report.
#[test]
fn simulation_of_nodes_without_claims_keeps_the_reported_bound() {
    for (without_claims, is_exact) in [(0, true), (1, false), (2, false)] {
        let mut world = fleet(&[per_minute(60)], 4, |it| {
            it.without_claims = without_claims
        });
        world.pass(10 * SECOND);
        world.send_burst(&[0, 1, 2, 3], 200, REQUEST);
        world.pass(SECOND / 2);
        let over = world.observations.admitted - 60;
        let bound = world.view_of(0).limits[0].overshoot_bound.expect("known");
        assert_eq!(
            (over == 0, bound <= 3),
            (is_exact, is_exact),
            "{over} of {bound}"
        );
        assert!(over <= bound, "{over} of {bound}");
        assert!(world.observations.longest_wait < SECOND / 10);
    }
}

#[test]
fn simulation_of_too_many_claims_decides_the_rest_by_what_is_known() {
    let mut world = fleet(&[per_minute(30)], 3, |it| it.distances.fill(FAR));
    assert_eq!(world.burst(&[0], 5_000), 30);
    assert!(world.view_of(0).figures.claims_unconfirmed > 0);
}
