//! How much of a strict limit can be used, and how often a request is refused although the limit has
//! room.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::super::load::{LimitOwner, LimitSpec, Load, TOKEN_COST};
use super::super::node::SimNode;
use super::super::scenario::{InjectedBug, Operation, Scenario};
use super::super::world::World;
use super::{check_seeds, outcome};

/// Requests per second.
const RATE: f64 = 100.0;

const LASTS: Duration = Duration::from_secs(60);

/// A cluster with one limit, of which only the first nodes get requests.
fn world_with(limit: LimitSpec, nodes: usize, busy: usize, lasts: Duration) -> World {
    World::new(scenario_with(limit, nodes, busy, lasts))
}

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
        busy,
    };
    Scenario::without_faults(7, nodes, load, lasts)
}

/// Sends requests to some nodes of a cluster. Returns how much of the limit was used, and which part
/// of the requests was refused although it had room, both in per cent.
fn use_limit(nodes: usize, busy: usize, unit: Unit, window: WindowKind, amount: u64) -> (f64, f64) {
    let limit = LimitSpec {
        of: LimitOwner::Team,
        unit,
        every: "1h",
        window,
        amount,
        enforcement: Enforcement::Strict,
    };
    let mut world = world_with(limit, nodes, busy, LASTS);
    world.run_until(LASTS);
    assert!(world.violation.is_none(), "{:?}", world.violation);
    let books = &world.ledger.accounts[0];
    let used: u64 = books.settled.values().sum();
    let observed = &world.observations;
    let wrong = observed.refused_with_room as f64;
    let tried = observed.admitted as f64 + wrong;
    (used as f64 * 100.0 / amount as f64, wrong * 100.0 / tried)
}

/// The limits, and how much of each a run asks for.
const LIMITS: [(Unit, WindowKind, f64); 3] = [
    (Unit::Requests, WindowKind::Fixed, 6_000.0),
    (Unit::Requests, WindowKind::Sliding, 6_000.0),
    (
        Unit::Usd,
        WindowKind::Fixed,
        1_800_000.0 * TOKEN_COST as f64,
    ),
];

/// All nodes, and how many of them get requests.
const FLEETS: [(usize, usize); 5] = [(3, 1), (3, 2), (10, 1), (10, 4), (10, 10)];

#[test]
fn simulation_of_strict_limits_uses_all_of_them() {
    for ((nodes, busy), (unit, window, asked)) in combinations() {
        let (used, _) = use_limit(nodes, busy, unit, window, (asked / 2.0) as u64);
        let what = format!("{busy} of {nodes} nodes: {used:.1} % of {unit}/{window}");
        println!("{what}");
        assert!((97.0..=100.0).contains(&used), "{what}");
    }
}

#[test]
fn simulation_of_strict_limits_refuses_little_at_half_load() {
    for ((nodes, busy), (unit, window, asked)) in combinations() {
        let (_, refused) = use_limit(nodes, busy, unit, window, (asked * 2.0) as u64);
        let what = format!("{busy} of {nodes} nodes: {refused:.2} % of {unit}/{window} refused");
        println!("{what}");
        assert!(refused < 1.0, "{what}");
    }
}

/// Rights to a sliding window are given for a term of a minute. The run has three.
#[test]
fn simulation_of_strict_limits_over_several_terms() {
    for busy in [1, 2] {
        for part in [0.5, 2.0] {
            let limit = LimitSpec {
                enforcement: Enforcement::Strict,
                ..LimitSpec::requests(LimitOwner::Team, "10s", RATE * 10.0 * part)
            };
            let mut world = world_with(limit, 3, busy, LASTS * 3);
            world.run_until(LASTS * 3);
            assert!(world.violation.is_none(), "{:?}", world.violation);
            let observed = &world.observations;
            if part > 1.0 {
                assert!(observed.refused * 100 < observed.admitted, "{busy}");
            }
        }
    }
}

/// The terms in which the rights were given end without a renewal.
#[test]
fn simulation_of_a_strict_limit_keeps_rights_free_during_a_pause() {
    // After a short burst, the rights stay where they are. After a long one, idle nodes divide them
    // evenly again, so that each has given and received some.
    for (nodes, burst_ms) in [(3, 150), (3, 8_000), (10, 8_000)] {
        let limit = LimitSpec {
            enforcement: Enforcement::Strict,
            ..LimitSpec::requests(LimitOwner::Team, "15s", 30.0)
        };
        let mut world = world_with(limit, nodes, 1, LASTS * 4);
        world.scenario.bursts = vec![(Duration::ZERO..Duration::from_millis(burst_ms), 0)];
        let mut lacking = Vec::new();
        for second in 30..LASTS.as_secs() * 4 {
            world.run_until(Duration::from_secs(second));
            let free = world.nodes.iter().map(|node| free_rights(&world, node, 30));
            let free: u64 = free.sum();
            assert!(free <= 30, "{free} after {second} s");
            if free < 30 {
                lacking.push((second, free));
            }
        }
        assert_eq!(world.violation, None);
        assert!(
            lacking.len() <= 6,
            "{nodes} nodes, {burst_ms} ms: {lacking:?}"
        );
    }
}

/// The killed node keeps a third of the limit, which is half used. The run has the end of the term,
/// and the window after it.
#[test]
fn simulation_of_a_sliding_limit_refuses_little_after_a_scale_down() {
    for (left, count, most_percent) in [(120, 1, 3), (95, 2, 18)] {
        // The share of refusals varies by seed.
        let runs = (0..4).map(|seed| scale_down(seed, Duration::from_secs(left), count));
        let (refused, admitted) = runs.fold((0, 0), |sum, run| (sum.0 + run.0, sum.1 + run.1));
        println!("{count} after {left} s: {refused} refused, {admitted} admitted");
        assert!(
            refused * 100 < admitted * most_percent,
            "{count}: {refused}"
        );
    }
}

/// Returns the refused and the admitted requests after the first of `count` nodes has `left`.
fn scale_down(seed: u64, left: Duration, count: usize) -> (u64, u64) {
    let limit = LimitSpec {
        enforcement: Enforcement::Strict,
        ..LimitSpec::requests(LimitOwner::Team, "1m", 240.0)
    };
    let lasts = left + LASTS * 4;
    let mut scenario = scenario_with(limit, 3, 3, lasts);
    (scenario.seed, scenario.load.rate) = (seed, 3.0);
    let at = |nth: usize| left + Duration::from_secs(45 * nth as u64);
    let leaves = (0..count).map(|nth| (at(nth), Operation::Leave { node: 2 - nth }));
    scenario.operations = leaves.collect();
    let mut world = World::new(scenario);
    world.run_until(left);
    let before = (world.observations.admitted, world.observations.refused);
    for nth in 0..count {
        world.run_until(at(nth));
        // Requests to nodes that have left are lost.
        world.scenario.load.rate = 9.0 / (2 - nth) as f64;
    }
    world.run_until(lasts);
    assert_eq!(world.violation, None);
    let admitted = world.observations.admitted - before.0;
    let refused = world.observations.refused - before.1;
    (refused, admitted)
}

/// A strict limit of 9,000 requests per hour.
fn hourly_limit(window: WindowKind) -> LimitSpec {
    LimitSpec {
        of: LimitOwner::Team,
        unit: Unit::Requests,
        every: "1h",
        window,
        amount: 9_000,
        enforcement: Enforcement::Strict,
    }
}

/// Only the store can know what was in flight at the crash.
#[test]
fn simulation_of_a_crash_before_a_restart_without_data_folders() {
    for window in [WindowKind::Fixed, WindowKind::Sliding] {
        let limit = hourly_limit(window);
        let at = Duration::from_secs;
        let mut scenario = scenario_with(limit, 3, 3, at(130));
        let (node, with_host) = (1, false);
        let start = |node, keeps_key| Operation::Start { node, keeps_key };
        scenario.operations = vec![
            (at(10), Operation::Crash { node, with_host }),
            (at(11), start(node, true)),
        ];
        let leaves = (0..3).map(|node| (at(30), Operation::Leave { node }));
        let starts = (0..3).map(|node| (at(40), start(node, false)));
        scenario.operations.extend(leaves.chain(starts));
        let mut world = World::new(scenario);
        world.run_until(at(130));
        assert_eq!(world.violation, None, "{window:?}");
        let admitted = world.observations.admitted;
        assert!(
            (8_500..=9_000).contains(&admitted),
            "{window:?}: {admitted}"
        );
    }
}

/// What a node may still use of the first limit.
pub(super) fn free_rights(world: &World, node: &SimNode, limit: u64) -> u64 {
    let wall = node.time(world.now()).wall;
    let counter = &node.process.as_ref().unwrap().gateway.counters[0];
    let unused = counter.unused_rights(limit, wall);
    unused.saturating_sub(counter.given_rights(wall))
}

/// Pods without volumes are replaced all at once.
#[test]
fn simulation_of_a_restart_without_data_folders_refuses_nothing() {
    let limit = LimitSpec {
        enforcement: Enforcement::Strict,
        ..LimitSpec::requests(LimitOwner::Team, "1h", 30_000.0)
    };
    let mut scenario = scenario_with(limit, 3, 3, LASTS);
    let (at, keeps_key) = (Duration::from_secs, false);
    let leaves = (0..3).map(|node| (at(10), Operation::Leave { node }));
    let starts = (0..3).map(|node| (at(20), Operation::Start { node, keeps_key }));
    scenario.operations = leaves.chain(starts).collect();
    let mut world = World::new(scenario);
    world.run_until(at(20));
    let before = (world.observations.admitted, world.observations.refused);
    world.run_until(at(26));
    assert_eq!(world.violation, None);
    let admitted = world.observations.admitted - before.0;
    let refused = world.observations.refused - before.1;
    assert!(admitted > 200 && refused == 0, "{admitted}, {refused}");
}

/// All rights are forfeited. The operator's remedy is to raise the limit.
#[test]
fn simulation_of_a_limit_that_is_raised_after_all_data_folders_are_lost() {
    for window in [WindowKind::Fixed, WindowKind::Sliding] {
        let limit = hourly_limit(window);
        let at = Duration::from_secs;
        let mut scenario = scenario_with(limit, 3, 3, at(120));
        let (with_host, keeps_key) = (false, false);
        let crashes = (0..3).map(|node| (at(10), Operation::Crash { node, with_host }));
        let starts = (0..3).map(|node| (at(11), Operation::Start { node, keeps_key }));
        // What was recorded has to outlast a restart.
        let (node, keeps_key) = (0, true);
        let restart = [
            (at(62), Operation::Leave { node }),
            (at(72), Operation::Start { node, keeps_key }),
        ];
        scenario.operations = crashes.chain(starts).chain(restart).collect();
        let mut world = World::new(scenario);
        world.run_until(at(50));
        let before = world.observations.admitted;
        world.run_until(at(60));
        assert_eq!(world.observations.admitted, before, "{window:?}");

        world.scenario.load.limits[0].amount = 12_000;
        world.ledger.accounts[0].limit = 12_000;
        for process in world.nodes.iter_mut().flat_map(|node| &mut node.process) {
            process.gateway.reload(&world.scenario.load, &process.table);
        }
        world.run_until(at(120));
        assert_eq!(world.violation, None);
        let more = world.observations.admitted - before;
        assert!((2_700..=3_000).contains(&more), "{window:?}: {more}");
    }
}

/// There is no assignment of shares until the last node is upgraded.
#[test]
fn simulation_of_an_upgrade_leaves_each_node_its_share() {
    const LIMIT: u64 = 30_000;
    let limit = LimitSpec {
        enforcement: Enforcement::Strict,
        ..LimitSpec::requests(LimitOwner::Team, "1h", LIMIT as f64)
    };
    let mut scenario = scenario_with(limit, 3, 3, LASTS);
    scenario.old.fill(true);
    let at = |node: usize, seconds: u64| Duration::from_secs(node as u64 * 15 + seconds);
    for node in 0..3 {
        let keeps_key = true;
        let start = Operation::Start { node, keeps_key };
        let restart = [
            (at(node, 5), Operation::Leave { node }),
            (at(node, 12), start),
        ];
        scenario.operations.extend(restart);
    }
    let mut world = World::new(scenario);
    for node in 0..3 {
        world.run_until(at(node, 11));
        world.nodes[node].old = false;
        world.run_until(at(node, 19));
        let free = free_rights(&world, &world.nodes[node], LIMIT);
        assert!(free > LIMIT / 10, "node {node}: {free}");
    }
    assert_eq!(world.violation, None);
}

#[test]
fn simulation_of_strict_limits_with_bursts() {
    check_seeds("BURST", 12, Scenario::bursts);
}

#[test]
fn simulation_of_strict_limits_under_faults() {
    check_seeds("STRICT", 100, Scenario::strict);
}

#[test]
fn simulation_of_strict_limits_under_crashes() {
    check_seeds("CRASH", 40, Scenario::crashes);
}

#[test]
fn simulation_notices_a_strict_limit_that_is_exceeded() {
    let noticed = (0..40).any(|seed| {
        let mut scenario = Scenario::strict(seed);
        scenario.injected_bug = Some(InjectedBug::PassStrict);
        // With a fixed window, the run would end at the first wrong right.
        let limits = &mut scenario.load.limits;
        limits.retain(|limit| limit.window == WindowKind::Sliding);
        outcome(&scenario).is_err_and(|what| what.contains("I1:"))
    });
    assert!(noticed);
}

#[test]
fn simulation_notices_wrong_rights() {
    for (injected_bug, message) in [
        (InjectedBug::ForgetRights, "I1"),
        (InjectedBug::PassStrict, "I11: more rights"),
        (InjectedBug::LoseCells, "I11: fewer rights"),
    ] {
        let noticed = (0..40).any(|seed| {
            let scenario = Scenario {
                injected_bug: Some(injected_bug),
                judges_recovery: false,
                ..Scenario::crashes(seed)
            };
            outcome(&scenario).is_err_and(|what| what.contains(message))
        });
        assert!(noticed, "{injected_bug:?}");
    }
}

/// Each of these clusters has a rare order of events.
#[test]
fn simulation_of_strict_limits_in_rare_cases() {
    let cases: [(&str, &[u64]); 6] = [
        (
            "a node starts again, and gets an old assignment just after a new one",
            &[99],
        ),
        (
            "a node starts again during a partition, and learns of its earlier run just before it is ready",
            &[21_637, 23_769, 24_137, 29_302],
        ),
        (
            "a node joins a used-up limit while a killed one is back with a new key",
            &[71_335],
        ),
        (
            "a node joins, and knows another one with requests in flight only from the store",
            &[78_145],
        ),
        (
            "a node joins a used-up limit with a clock that is ahead",
            &[54_151],
        ),
        (
            "a node starts again, and gets a request as soon as it is ready",
            &[74_667, 83_286, 87_788],
        ),
    ];
    check_cases(&cases, Scenario::strict);
}

#[test]
fn simulation_of_strict_limits_after_rare_crashes() {
    let cases: [(&str, &[u64]); 15] = [
        (
            "a node is killed, starts, shuts down and starts again",
            &[13_152],
        ),
        (
            "a node loses its folder twice while the store is away",
            &[1_852],
        ),
        (
            "the leader is killed before all nodes have its assignment",
            &[131, 135],
        ),
        (
            "all nodes are killed, one loses its disk, and it learns the limit from a request",
            &[277, 384, 454, 953, 1_148, 1_461],
        ),
        (
            "a node joins while another one has its announcements only from its disk",
            &[541, 3_391],
        ),
        ("the only node with a share is killed", &[1_733]),
        (
            "only the assignment has the earlier key of a node",
            &[3_552],
        ),
        (
            "a node joins, and the leader does not know that the first assignment is in force",
            &[3_031, 3_537],
        ),
        (
            "a node joins, and has the cells of a successor before it knows of the crash",
            &[17_799, 33_207],
        ),
        (
            "a node is cut off before its first announcement is confirmed, and killed",
            &[37_965],
        ),
        (
            "a node loses its folder, and others have given rights to its earlier key",
            &[47_537, 48_882],
        ),
        (
            "a killed node has announced one request more than its rights",
            &[47_680],
        ),
        (
            "a node is killed, starts, and shuts down before it is ready",
            &[35_023],
        ),
        (
            "a node joins, and the only one that has had requests is removed",
            &[33_747, 42_265],
        ),
        (
            "a node is killed while it shuts down, and loses its folder",
            &[42_771],
        ),
    ];
    check_cases(&cases, Scenario::crashes);
}

#[test]
fn simulation_of_strict_limits_after_rare_absences() {
    let cases: [(&str, &[u64]); 1] = [("a removed node returns with a new key", &[1_378])];
    check_cases(&cases, Scenario::lost_nodes);
}

pub(super) fn check_cases(cases: &[(&str, &[u64])], scenario: fn(u64) -> Scenario) {
    for (case, seeds) in cases {
        for seed in *seeds {
            let scenario = Scenario {
                judges_recovery: false,
                ..scenario(*seed)
            };
            if let Err(what) = outcome(&scenario) {
                panic!("{case}, seed {seed}: {what}");
            }
        }
    }
}

fn combinations() -> impl Iterator<Item = ((usize, usize), (Unit, WindowKind, f64))> {
    FLEETS
        .into_iter()
        .flat_map(|fleet| LIMITS.into_iter().map(move |limit| (fleet, limit)))
}
