//! A cluster cut in two while a limit of a short window is used up all the time: what expires is
//! admitted again at once, and by both sides until they notice.

use std::time::Duration;

use policy::LimitMode;

use crate::config::PartitionPolicy;
use crate::simulation::load::{LimitOwner, LimitSpec, Load};
use crate::simulation::network_conditions::NetworkConditions;
use crate::simulation::scenario::{Operation, Scenario};
use crate::simulation::world::World;

const CUT_AT: Duration = Duration::from_secs(15);
const UNTIL: Duration = Duration::from_secs(40);
const STEP: Duration = Duration::from_millis(50);

fn cut_in_two(seed: u64, groups: Vec<u8>) -> Scenario {
    let load = Load {
        rate: 90.0,
        keys: 1,
        evenly: true,
        limits: vec![LimitSpec::requests(LimitOwner::Key(0), "5s", 100.0)],
        open_for: Duration::from_millis(100),
        failing: 0.0,
        skewed: false,
        fair_weights: Vec::new(),
        busy: usize::MAX,
    };
    let mut scenario = Scenario::without_faults(seed, groups.len(), load, UNTIL);
    scenario.operations = vec![(CUT_AT, Operation::PartitionNetwork { groups })];
    scenario
}

/// Where a packet in five is lost a stream stands still for seconds at times, and nobody can tell
/// that from a cut. But it is a part of the time, and it ends by itself.
#[test]
fn simulation_of_lossy_links_holds_limits_by_shares_for_moments() {
    let mut scenario = cut_in_two(1, vec![0; 3]);
    scenario.operations.clear();
    scenario.network_conditions = NetworkConditions {
        delay: Duration::from_millis(20),
        jitter: Duration::from_millis(20),
        loss: 0.2,
        twice: 0.05,
    };
    scenario.heal_at = UNTIL * 3;
    scenario.idle_at = scenario.heal_at;
    let mut world = World::new(scenario);
    world.run_until(CUT_AT);
    let (mut looks, mut shares, mut since, mut longest) = (0, 0, [None; 3], Duration::ZERO);
    while world.now() < UNTIL * 3 {
        world.run_until(world.now() + STEP);
        let now = world.now();
        for (node, since) in world.nodes.iter().zip(&mut since) {
            let process = node.process.as_ref().expect("nobody crashes");
            let standing = process.gateway.limits[0].standing(node.time(now).wall);
            looks += 1;
            if standing.mode == LimitMode::Share {
                shares += 1;
                longest = longest.max(now - *since.get_or_insert(now));
            } else {
                *since = None;
            }
        }
    }
    assert_eq!(world.violation, None);
    assert!(shares * 10 < looks, "{shares} of {looks}");
    assert!(longest < Duration::from_secs(10), "{longest:?}");
}

#[test]
fn simulation_of_a_short_window_cut_in_two() {
    // (sides, most beyond 100): what leaves the window in six tenths of a second, and its delay.
    let cases = [(vec![0, 0, 1], 25), (vec![0, 1], 25), (vec![0, 1, 2], 45)];
    for (groups, most) in cases {
        for seed in 1..=3 {
            let case = format!("{groups:?}, seed {seed}");
            let mut world = World::new(cut_in_two(seed, groups.clone()));
            world.run_until(CUT_AT);
            let (mut told, mut shared) = (0, false);
            while world.now() < UNTIL {
                world.run_until(world.now() + STEP);
                let now = world.now();
                for node in &world.nodes {
                    let time = node.time(now);
                    let process = node.process.as_ref().expect("nobody crashes");
                    for limit in process.core.view(time).limits {
                        told = told.max(limit.overshoot_bound.unwrap_or(0));
                        shared |= limit.mode == LimitMode::Share;
                    }
                }
            }
            let worst = world.ledger.accounts[0].worst;
            assert!(shared, "{case}");
            assert!(worst <= most, "{worst} beyond the limit: {case}");
            assert!(
                worst <= told,
                "{worst} beyond the limit, {told} told: {case}"
            );
        }
    }
}

/// Operators cannot query the node that is cut off, so the others have to report what it may use.
#[test]
fn the_bound_covers_a_dead_node_until_it_is_forgotten() {
    let forgotten = Duration::from_secs(680);
    for partition in [PartitionPolicy::Available, PartitionPolicy::Share] {
        let mut scenario = cut_in_two(1, vec![0; 3]);
        scenario.partition = partition;
        scenario.operations = vec![
            (CUT_AT, Operation::CutOff { node: 2 }),
            (
                UNTIL * 3,
                Operation::Crash {
                    node: 2,
                    with_host: true,
                },
            ),
        ];
        (scenario.heal_at, scenario.idle_at) = (forgotten * 2, forgotten * 2);
        let mut world = World::new(scenario);
        let standing = |world: &World, node: usize| {
            let node = &world.nodes[node];
            let limit = &node.process.as_ref().expect("it runs").gateway.limits[0];
            limit.standing(node.time(world.now()).wall)
        };
        let bound = |world: &World| standing(world, 0).overshoot_bound.expect("a bound");
        world.run_until(UNTIL * 2);
        // The usage drops whenever a part of the window expires, so a whole window is watched.
        let mut worst = 0;
        while world.now() < UNTIL * 2 + Duration::from_secs(5) {
            world.run_until(world.now() + STEP);
            let used = standing(&world, 0).used + standing(&world, 2).used;
            let (excess, reported) = (used.saturating_sub(100), bound(&world));
            assert!(excess <= reported, "{partition:?}: {excess} of {reported}");
            worst = worst.max(excess);
        }
        assert!(worst >= 20, "{partition:?}: {worst}");

        world.run_until(forgotten);
        assert_eq!(world.violation, None);
        assert!(bound(&world) < 20, "{partition:?}: {}", bound(&world));
    }
}
