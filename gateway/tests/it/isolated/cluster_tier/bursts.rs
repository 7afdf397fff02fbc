//! Requests for twice a budget arrive at three nodes at once, before any of them has seen a rate.

use std::sync::Barrier;

use serde_json::json;

use super::{Check, scale};
use crate::harness::client::chat;
use crate::harness::conf::model;
use crate::harness::node::number;
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::{Ask, Conf, Connection, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

/// The output of a request, which costs one cent.
const TOKENS: u64 = 10;

/// The budget in cents.
fn limit() -> u64 {
    scale().burst as u64 / 2
}

fn fleet(enforcement: &str) -> Fleet {
    let usd = limit() as f64 / 100.0;
    let budget = format!("budgets: [{{limit_usd: {usd}, every: 1d, enforcement: {enforcement}}}]");
    let plan = Plan {
        conf: Box::new(move |mock| {
            let mut conf = counting(Conf::for_upstream(mock), &budget);
            conf.models = model("gpt-4o-mini", "openai", "{input: 0, output: 1000}", TOKENS);
            // The first client waits until the last one has its connection.
            conf.server("header_timeout: 5m")
        }),
        ..Plan::limited("")
    };
    Fleet::start(3, plan)
}

/// Sends the requests, and calls `meanwhile` until all have an answer. Returns the cents spent.
fn burst(fleet: &Fleet, mut meanwhile: impl FnMut()) -> u64 {
    // No request ends before most have begun.
    let message = json!({"role": "user", "content": "[[mock ttft=2000]]"});
    let body = json!({"model": "gpt-4o-mini", "max_tokens": TOKENS, "messages": [message]});
    let ask = &Ask::post("/v1/chat/completions", &body);
    let barrier = &Barrier::new(scale().burst);
    let nodes = fleet.nodes.iter().cycle().take(scale().burst);
    let connections: Vec<_> = nodes.map(|node| Connection::open(node.data)).collect();
    let statuses: Vec<Option<u16>> = std::thread::scope(|scope| {
        let clients = connections.into_iter().map(|mut connection| {
            scope.spawn(move || {
                barrier.wait();
                Some(connection.try_exchange(ask)?.status())
            })
        });
        let clients: Vec<_> = clients.collect();
        eventually("all clients have ended", || {
            let have_ended = clients.iter().all(|client| client.is_finished());
            meanwhile();
            have_ended.then_some(())
        });
        let ended = clients.into_iter().map(|client| client.join());
        ended.map(|status| status.expect("a client")).collect()
    });
    assert!(!statuses.contains(&None), "every request has an answer");
    let served = statuses.iter().filter(|it| **it == Some(200)).count() as u64;
    assert_eq!(fleet.mock.requests(), served);
    served
}

/// What the burst leaves can be used afterwards.
#[test]
fn a_burst_does_not_exceed_a_strict_budget() {
    let check = Check::begin("budget in a burst");
    let (fleet, limit) = (fleet("strict"), limit());
    let at_once = burst(&fleet, || ());
    eventually("the budget is used up", || {
        for node in &fleet.nodes {
            while node.ask(&chat(TOKENS)).status() == 200 && fleet.mock.requests() <= limit {}
        }
        (fleet.mock.requests() >= limit * 9 / 10).then_some(())
    });
    let spent = fleet.mock.requests();
    check.measured(
        format!(
            "strict, {} requests at once: {at_once} cents, {spent} with later ones",
            2 * limit
        ),
        format!("at most {limit}"),
    );
    assert!(spent <= limit, "{spent} of {limit}");
}

#[test]
fn a_burst_gets_an_eventual_budget_and_at_most_the_reported_bound_more() {
    let check = Check::begin("budget in a burst");
    let (fleet, limit) = (fleet("eventual"), limit());
    let mut bound = 0;
    let spent = burst(&fleet, || {
        for node in &fleet.nodes {
            let usd = &node.standing_of("demo", "usd")["overshoot_bound"];
            if !usd.is_null() {
                bound = bound.max((number(usd) * 100.0).ceil() as u64);
            }
        }
    });
    check.measured(
        format!("eventual, {} requests at once: {spent} cents", 2 * limit),
        format!("at most {limit} + {bound}"),
    );
    assert!(spent <= limit + bound, "{spent} of {limit} + {bound}");
    let nodes = fleet.nodes.iter();
    let claims: f64 = nodes
        .map(|it| it.metric("tyr_cluster_claims_total", ""))
        .sum();
    assert!(claims > 0.0);
    // A node that stalls is not waited for.
    assert_timing!(spent == limit, "{spent} of {limit}");
}

also_timed!(a_burst_gets_an_eventual_budget_and_at_most_the_reported_bound_more);
