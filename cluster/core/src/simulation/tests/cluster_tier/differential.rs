//! A healthy cluster answers as a single node does: the same traffic against 1, 3 and 10 nodes.

use std::time::Duration;

use policy::{OnTight, Unit, WindowKind};

use super::strict::{SECOND, idle_world, strict};
use crate::simulation::load::{LimitSpec, Request, TOKEN_COST};
use crate::simulation::rng::SimRng;
use crate::simulation::world::SimEvent;

/// Single requests and bursts of up to 30, of which some reserve ten times as much as usual.
fn traffic(limit: &LimitSpec, lasts: Duration) -> Vec<(Duration, Request)> {
    let mut rng = SimRng::new(limit.amount);
    // A request that waits for a slot ends some milliseconds later. If another arrives just then,
    // different requests get the next turns, and the totals differ by chance. So requests for slots
    // arrive at multiples of 50 ms and end between them.
    let align = |time: Duration, offset_ms: u64| match limit.unit {
        Unit::Concurrent => Duration::from_millis(time.as_millis() as u64 / 50 * 50 + offset_ms),
        _ => time,
    };
    let (mut at, mut requests) = (Duration::ZERO, Vec::new());
    while at < lasts {
        at += align(rng.exponential(SECOND / 6), 50);
        let most = *rng.pick(&[500, 500, 500, 5_000]);
        // The requests of a burst are alike, because nodes may serve any of them.
        let request = Request {
            key: 0,
            predicted: 100,
            cached: 0,
            most,
            used: rng.between(20, 200),
            open_for: align(rng.time(SECOND / 4, 2 * SECOND), 10),
        };
        let together = *rng.pick(&[1, 1, 1, 1, 1, 2, 5, 30]);
        requests.extend(std::iter::repeat_n((at, request), together));
    }
    requests
}

/// Requests wait for the limit with this many slots.
const QUEUED_SLOTS: u64 = 50;

/// Returns what a cluster serves, in the limit's unit. The rules I1 and I11 apply throughout.
fn served(limit: &LimitSpec, on_tight: OnTight, nodes: usize, is_skewed: bool) -> u64 {
    let mut world = idle_world(limit.clone(), nodes, |scenario| {
        (scenario.on_tight, scenario.judges_refusals) = (on_tight, true);
        if limit.amount == QUEUED_SLOTS {
            scenario.queue_timeout = 5 * SECOND;
        }
    });
    let lasts = 40 * SECOND;
    if let [node] = &world.nodes[..] {
        // Like a node without a cluster.
        node.process
            .as_ref()
            .expect("it runs")
            .table
            .suspend_leases(true);
    }
    for (number, (at, request)) in traffic(limit, lasts).into_iter().enumerate() {
        let node = match is_skewed {
            true if number % 5 > 0 => 0,
            true => number / 5 % nodes,
            false => number % nodes,
        };
        world
            .event_queue
            .after(at, SimEvent::Arrival { node, request });
    }
    world.pass(lasts + 8 * SECOND);
    match limit.unit {
        Unit::Concurrent => world.observations.admitted,
        _ => world.ledger.accounts[0].settled.values().sum(),
    }
}

#[test]
fn simulation_of_a_cluster_serves_what_one_node_serves() {
    let slots = |amount| strict(Unit::Concurrent, "", WindowKind::Sliding, amount);
    let budget = |tokens| strict(Unit::Usd, "1d", WindowKind::Calendar, tokens * TOKEN_COST);
    let mut shortfalls = Vec::new();
    for (limit, on_tight) in [
        (
            strict(Unit::Requests, "10s", WindowKind::Sliding, 100),
            OnTight::Refuse,
        ),
        (
            strict(Unit::Requests, "10s", WindowKind::Fixed, 250),
            OnTight::Refuse,
        ),
        (
            strict(Unit::Tokens, "1m", WindowKind::Sliding, 50_000),
            OnTight::Refuse,
        ),
        (
            strict(Unit::Tokens, "10s", WindowKind::Fixed, 6_000),
            OnTight::Clamp,
        ),
        (budget(9_000), OnTight::Refuse),
        (budget(60_000), OnTight::Refuse),
        (budget(40_000), OnTight::Clamp),
        (slots(1), OnTight::Refuse),
        (slots(2), OnTight::Refuse),
        (slots(12), OnTight::Refuse),
        (slots(40), OnTight::Refuse),
        (slots(QUEUED_SLOTS), OnTight::Refuse),
    ] {
        let single = served(&limit, on_tight, 1, false);
        assert!(single > 0, "{limit:?}");
        for (nodes, is_skewed) in [(3, false), (3, true), (10, false), (10, true)] {
            let fleet = served(&limit, on_tight, nodes, is_skewed);
            if fleet * 100 < single * 99 {
                let case = (
                    limit.id().to_string(),
                    limit.amount,
                    on_tight,
                    nodes,
                    is_skewed,
                );
                shortfalls.push(format!("{case:?}: {fleet} of {single}"));
            }
        }
    }
    assert!(shortfalls.is_empty(), "{shortfalls:#?}");
}
