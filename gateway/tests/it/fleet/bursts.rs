//! Requests for twice a budget arrive at three nodes at once, before any of them has seen a rate.

use std::sync::Barrier;
use std::time::Duration;

use super::{Check, scale};
use crate::harness::conf::model;
use crate::harness::fleet::{Plan, chat, counting};
use crate::harness::node::number;
use crate::harness::wait::within;
use crate::harness::{Conf, Connection, Fleet, Node, eventually};

/// The output of a request, which costs one cent.
const TOKENS: u64 = 10;

/// What a burst cost, in cents.
struct Spent {
    cents: u64,
    limit: u64,
    /// The largest overshoot that a node reported as possible.
    bound: u64,
}

fn burst(enforcement: &'static str) -> Spent {
    let requests = scale().burst;
    let limit = requests as u64 / 2;
    let usd = limit as f64 / 100.0;
    let budget = format!("budgets: [{{limit_usd: {usd}, every: 1d, enforcement: {enforcement}}}]");
    let plan = Plan {
        conf: Box::new(move |mock| {
            let mut conf = counting(Conf::for_upstream(mock), &budget);
            conf.models = model("gpt-4o-mini", "openai", "{input: 0, output: 1000}", TOKENS);
            conf
        }),
        // No request ends before most have begun.
        mock: vec!["--no-record", "--ttft-ms", "2000"],
        ..Plan::limited("")
    };
    let fleet = Fleet::start(3, plan);
    let barrier = Barrier::new(requests);
    let mut bound = 0;
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let nodes = fleet.nodes.iter().cycle().take(requests);
        let clients = nodes.map(|node| {
            let (mut connection, barrier) = (Connection::open(node.data), &barrier);
            scope.spawn(move || {
                barrier.wait();
                connection.exchange(&chat(TOKENS)).status()
            })
        });
        let clients: Vec<_> = clients.collect();
        within(Duration::from_secs(60), || {
            bound = bound.max(largest_bound(&fleet));
            clients.iter().all(|it| it.is_finished()).then_some(())
        });
        let ended = clients.into_iter().map(|client| client.join());
        ended.map(|status| status.expect("an answer")).collect()
    });
    let cents = statuses.iter().filter(|status| **status == 200).count() as u64;
    assert_eq!(fleet.mock.requests(), cents);
    eventually("all nodes count what was spent", || {
        let mut nodes = fleet.nodes.iter();
        let used = |node: &Node| number(&node.settled("demo", "usd")["used"]);
        let is_counted = nodes.all(|node| (used(node) * 100.0).round() as u64 == cents);
        is_counted.then_some(())
    });
    Spent {
        cents,
        limit,
        bound,
    }
}

fn largest_bound(fleet: &Fleet) -> u64 {
    let standings = fleet.nodes.iter().map(|it| it.standing_of("demo", "usd"));
    let bounds = standings.filter(|it| !it["overshoot_bound"].is_null());
    let cents = bounds.map(|it| (number(&it["overshoot_bound"]) * 100.0).ceil() as u64);
    cents.max().unwrap_or(0)
}

#[test]
fn a_burst_does_not_exceed_a_strict_budget() {
    let check = Check::begin("R4");
    let Spent { cents, limit, .. } = burst("strict");
    check.measured(
        format!("strict, {} requests at once: {cents} cents", 2 * limit),
        format!("at most {limit}"),
    );
    assert!((limit / 2..=limit).contains(&cents), "{cents} of {limit}");
}

#[test]
fn a_burst_exceeds_an_eventual_budget_by_the_reported_bound_at_most() {
    let check = Check::begin("R4");
    let Spent {
        cents,
        limit,
        bound,
    } = burst("eventual");
    check.measured(
        format!("eventual, {} requests at once: {cents} cents", 2 * limit),
        format!("at most {limit} + {bound}"),
    );
    assert!(cents <= limit + bound, "{cents} of {limit} + {bound}");
}
