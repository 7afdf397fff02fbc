//! Limits of tokens under public traces, whose sources are in `loadtest/k6/traces/README.md`.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use crate::simulation::load::{LimitOwner, LimitSpec, Load, Request};
use crate::simulation::scenario::Scenario;
use crate::simulation::world::World;

const CODE: &str = include_str!("../../../../../../loadtest/k6/traces/azure-code.csv");
const CHAT: &str = include_str!("../../../../../../loadtest/k6/traces/azure-conv.csv");
const CACHED: &str = include_str!("../../../../../../loadtest/k6/traces/mooncake.csv");

/// By this time a cluster has formed.
const START: Duration = Duration::from_secs(4);
const MINUTE: Duration = Duration::from_secs(60);

type Arrival = (Duration, Request);

/// The requests of one team. Nothing is read from a cache, whatever is expected.
fn arrivals(trace: &str, key: usize) -> impl Iterator<Item = Arrival> {
    trace.lines().skip(1).map(move |line| {
        let cells: Vec<f64> = line.split(',').map(|it| it.parse().unwrap()).collect();
        let used = (cells[1] + cells[2]) as u64;
        let request = Request {
            key,
            predicted: used,
            cached: cells.get(3).map_or(0, |it| *it as u64),
            most: used,
            used,
            open_for: Duration::from_secs_f64(0.5 + cells[2] / 60.0),
        };
        (START + Duration::from_secs_f64(cells[0]), request)
    })
}

/// Returns each request, when it was decided, and whether it was served.
fn replay(
    nodes: usize,
    amount: u64,
    fair_weights: Vec<u32>,
    mut arrivals: Vec<Arrival>,
    end: Duration,
) -> Vec<(Duration, Request, bool)> {
    let load = Load {
        rate: 10.0,
        keys: 2,
        evenly: true,
        limits: vec![LimitSpec {
            of: LimitOwner::Global,
            unit: Unit::Tokens,
            every: "1m",
            window: WindowKind::Sliding,
            amount,
            enforcement: Enforcement::Eventual,
        }],
        open_for: Duration::from_secs(5),
        failing: 0.0,
        skewed: false,
        fair_weights,
        busy: usize::MAX,
    };
    let mut scenario = Scenario::without_faults(1, nodes, load, end);
    (scenario.idle_at, scenario.queue_timeout) = (Duration::ZERO, Duration::from_secs(5));
    let mut world = World::new(scenario);
    world.responses = Some(Vec::new());
    arrivals.retain(|(at, _)| *at < end);
    arrivals.sort_by_key(|(at, _)| *at);
    let mut outcomes = Vec::new();
    for (number, (at, request)) in arrivals.into_iter().enumerate() {
        world.run_until(at);
        world.arrive(number % nodes, request);
        let responses = world.responses.replace(Vec::new()).unwrap();
        outcomes.extend(
            responses
                .into_iter()
                .map(|(it, wait)| (at, it, wait.is_none())),
        );
    }
    // This includes the rule that no overshoot exceeds the reported bound.
    assert_eq!(world.violation, None);
    outcomes
}

fn served_tokens(outcomes: &[(Duration, Request, bool)], from: Duration) -> u64 {
    let served = outcomes
        .iter()
        .filter(|(at, _, is_served)| *is_served && (from..from + MINUTE).contains(at));
    served.map(|(_, request, _)| request.used).sum()
}

#[test]
fn simulation_of_a_fair_limit_serves_recorded_bursts_beside_an_overloading_team() {
    let amount = 2_000_000;
    let overload = arrivals(CHAT, 0).map(|(at, request)| {
        let used = 10 * request.used;
        (
            at,
            Request {
                predicted: used,
                most: used,
                used,
                ..request
            },
        )
    });
    let all = overload.chain(arrivals(CODE, 1)).collect();
    let outcomes = replay(3, amount, vec![1, 1], all, START + 3 * MINUTE);
    let of_code = outcomes.iter().filter(|(_, request, _)| request.key == 1);
    let served = of_code.clone().filter(|(.., is_served)| *is_served).count();
    let requests = of_code.count();
    assert!(
        requests > 400 && served * 100 >= requests * 97,
        "{served} of {requests}"
    );
    let used = [1, 2].map(|minute| served_tokens(&outcomes, START + minute * MINUTE));
    assert!(used[0] + used[1] >= 2 * amount * 80 / 100, "{used:?}");
}

#[test]
fn simulation_of_lost_caches_stays_within_the_reported_bound() {
    let amount = 1_000_000;
    let all = arrivals(CACHED, 0).collect();
    let outcomes = replay(10, amount, Vec::new(), all, START + 2 * MINUTE);
    let minutes =
        (0..60).map(|second| served_tokens(&outcomes, START + Duration::from_secs(second)));
    let peak = minutes.max().unwrap();
    assert!((amount..=amount * 140 / 100).contains(&peak), "{peak}");
}
