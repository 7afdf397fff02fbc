//! Strict limits: the whole of them can be used wherever it is asked for, and never more.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use super::{Check, scale};
use crate::harness::client::chat;
use crate::harness::node::number;
use crate::harness::pressure::{Pressure, count};
use crate::harness::wait::{SOON, within};
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan};

/// One client on one of three nodes. Meanwhile Postgres goes away.
#[test]
fn one_node_can_use_the_whole_strict_limit() {
    let _check = Check::begin("strict");
    let limit = "rate_limits: [{requests: 400, every: 1d, enforcement: strict}]";
    let mut fleet = Fleet::start(3, Plan::limited(limit));
    let ask = |fleet: &Fleet, requests| (0..requests).map(|_| ask_once(fleet, 0)).sum::<u64>();
    assert_eq!(ask(&fleet, 199) + ask_once(&fleet, 1), 200);
    fleet.database.server.crash();
    assert_eq!(ask(&fleet, 210) + ask_once(&fleet, 1), 200);
    fleet.database.server.resume();
}

#[test]
fn a_node_reports_its_lease_and_how_long_it_lasts() {
    let limit = "rate_limits: [{requests: 6000, every: 1d, enforcement: strict}]";
    let fleet = Fleet::start(3, Plan::limited(limit));
    assert!((0..30).all(|_| ask_once(&fleet, 0) == 1));
    let node = &fleet.nodes[0];
    eventually("only this node has a lease, of at most 2 %", || {
        let cluster = node.admin("GET", "/api/cluster").json();
        let limits = cluster["limits"].as_array()?.iter();
        let leases = limits.filter_map(|limit| limit["rights"].as_array());
        let [lease] = leases.flatten().collect::<Vec<_>>()[..] else {
            return None;
        };
        let free = number(&lease["free"]);
        let is_exported = (node.metric("tyr_cluster_free_rights", "") - free).abs() < 0.5
            && node.metric("tyr_cluster_rights_runway_seconds", "") > 0.0;
        ((1.0..=120.0).contains(&free) && lease["runway_s"].is_number() && is_exported)
            .then_some(())
    });
}

fn await_ready(fleet: &Fleet) {
    eventually("all nodes are ready", || {
        let mut nodes = fleet.nodes.iter();
        nodes.all(|node| node.readyz() == Some(200)).then_some(())
    });
}

fn ask_once(fleet: &Fleet, node: usize) -> u64 {
    u64::from(fleet.nodes[node].ask(&chat(2)).status() == 200)
}

/// A partition does not let the nodes exceed the limit, and both sides lease from Postgres.
#[test]
fn a_strict_limit_is_never_passed() {
    let check = Check::begin("partition");
    const LIMIT: u64 = 90;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d, enforcement: strict}}]");
    let fleet = Fleet::start(3, Plan::limited(&limit));
    fleet.network.cut(&[2]);
    let press = |node: usize| {
        let to = [fleet.nodes[node].data; 2];
        Pressure::start(&to, &chat(2), Duration::from_millis(10))
    };
    let parts = [0, 1, 2].map(press);
    within(scale().partition, || None::<()>);
    let good = parts.map(|part| count(&part.after(LIMIT), 200));
    fleet.network.heal();
    fleet.await_whole();
    let late = Pressure::start(
        &[0, 1, 2].map(|node| fleet.nodes[node].data),
        &chat(2),
        Duration::from_millis(10),
    )
    .after(100);
    let agreed = fleet.agree(SOON);
    check.measured(
        format!(
            "strict, two and one: {good:?}, {} after the healing",
            count(&late, 200)
        ),
        format!("{LIMIT} in total"),
    );
    assert_eq!(good.iter().sum::<u64>(), LIMIT, "{good:?}");
    assert!(good[2] > 0 && good[2] < LIMIT, "{good:?}");
    assert_eq!(agreed.on.requests, LIMIT);
}

/// The same for money, judged by what the provider served: requests of three prices, all at once.
#[test]
fn a_strict_budget_is_never_passed() {
    let check = Check::begin("budget in a burst");
    const LIMIT: u64 = 3_000_000;
    let fleet = Fleet::start(
        3,
        Plan::limited("budgets: [{limit_usd: 0.003, every: 1d, enforcement: strict}]"),
    );
    let parts: Vec<Pressure> = [3, 30, 90]
        .iter()
        .map(|tokens| {
            let to: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.data).collect();
            Pressure::start(
                &[&to[..], &to[..]].concat(),
                &chat(*tokens),
                Duration::from_millis(5),
            )
        })
        .collect();
    eventually("the budget is used up on all nodes", || {
        let refused = |node: &Node| node.metric("tyr_limit_refusals_total", "unit=\"usd\"") > 0.0;
        fleet.nodes.iter().all(refused).then_some(())
    });

    let (mut good, mut refused) = (0, 0);
    for part in parts {
        let heard = part.after(200);
        good += count(&heard, 200);
        refused += count(&heard, 429);
    }
    let agreed = fleet.agree(SOON);
    let spent = agreed.on.nano_usd;
    check.measured(
        format!("strict budget, 18 clients at once: {spent} of {LIMIT} nano-dollars, {good} good, {refused} refused"),
        format!("{LIMIT}"),
    );
    assert_eq!(agreed.on.requests, good);
    assert!(spent <= LIMIT, "{spent}");
    assert!(
        spent >= LIMIT * 9 / 10,
        "only {spent} of {LIMIT} could be spent"
    );
    assert!(refused > 0);
}

/// A node is killed under load. Its lease covers the requests that it never counted: the provider has
/// served them.
#[test]
fn a_killed_node_does_not_use_its_lease_twice() {
    let check = Check::begin("strict");
    const LIMIT: u64 = 600;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d, enforcement: strict}}]");
    let mut fleet = Fleet::start(3, Plan::limited(&limit));
    let press = |fleet: &Fleet| {
        let to = fleet.nodes.iter().flat_map(|node| [node.data; 3]);
        Pressure::start(&to.collect::<Vec<_>>(), &chat(2), Duration::from_millis(5))
    };
    let pressure = press(&fleet);
    eventually("half of the limit is used", || {
        (fleet.mock.requests() >= LIMIT / 2).then_some(())
    });
    fleet.nodes[0].process.kill();
    drop(pressure.stop());
    fleet.nodes[0] = fleet.launch(0);
    fleet.await_whole();
    let pressure = press(&fleet);
    // How soon the rest is used depends on the machine.
    within(SOON, || {
        (fleet.mock.requests() >= LIMIT * 9 / 10).then_some(())
    });
    within(Duration::from_secs(4), || None::<()>);
    drop(pressure.stop());
    let served = fleet.mock.requests();
    check.measured(
        format!("strict, a node under load killed and started again: {served} served"),
        format!("{} to {LIMIT}", LIMIT * 9 / 10),
    );
    assert!((LIMIT * 9 / 10..=LIMIT).contains(&served), "{served}");
}

/// No node knows how many there are: a fourth one joins while the limit is in use, and the first one
/// leaves.
#[test]
fn nodes_join_and_leave_while_a_strict_limit_is_in_use() {
    let check = Check::begin("strict");
    const LIMIT: u64 = 600;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d, enforcement: strict}}]");
    let seeds = vec![vec![1], vec![0], vec![0], vec![1]];
    let mut fleet = Fleet::prepare(
        4,
        Plan {
            seeds,
            ..Plan::limited(&limit)
        },
    );
    let mut good = 0;
    let mut ask = |fleet: &Fleet, node: usize, requests: u64| {
        let answers = (0..requests).map(|_| fleet.nodes[node].ask(&chat(2)).status());
        let admitted = answers.filter(|status| *status == 200).count() as u64;
        good += admitted;
        admitted
    };
    for node in 0..3 {
        fleet.nodes.push(fleet.launch(node));
    }
    await_ready(&fleet);
    assert!(ask(&fleet, 0, LIMIT / 3) > 0);
    assert!(ask(&fleet, 1, LIMIT / 3) > 0);
    fleet.nodes.push(fleet.launch(3));
    await_ready(&fleet);
    assert_eq!(ask(&fleet, 3, 20), 20, "a new node serves when it is ready");
    fleet.nodes[0].process.signal("TERM");
    eventually("the limit is used up", || {
        (ask(&fleet, 3, 20) + ask(&fleet, 2, 20) == 0).then_some(())
    });
    check.measured(
        format!("strict, a node joined and one left: {good} admitted"),
        format!("{} to {LIMIT}", LIMIT * 97 / 100),
    );
    assert!((LIMIT * 97 / 100..=LIMIT).contains(&good), "{good}");
}

/// A limit is raised, lowered below what was used, raised again, reset and overridden, each time at
/// another node, while all nodes admit as much as they can.
#[test]
fn a_strict_limit_changes_while_it_is_in_use() {
    let check = Check::begin("strict");
    let fleet = Fleet::start(3, Plan::limited(""));
    let body = |requests: u64| {
        let limit = json!({"requests": requests, "every": "1d", "window": "fixed", "enforcement": "strict"});
        json!({"name": "changing", "rate_limits": [limit], "providers": [{"name": "openai"}]})
    };
    let id = "virtual_key/changing/requests/1d/fixed";
    let key = fleet.nodes[0].made_key(&body(300));
    let ask = chat(2).without("authorization").bearer(&key);
    let first = fleet.nodes[0].ask(&ask);
    assert_eq!(first.status(), 200, "{}", first.text());
    let to: Vec<SocketAddr> = fleet.nodes.iter().map(|node| node.data).collect();
    let pressure = Pressure::start(&[&to[..], &to[..]].concat(), &ask, Duration::from_millis(5));
    let served = |amount: u64, of: u64| {
        eventually(&format!("{amount} of {of} are used"), || {
            (fleet.mock.requests() >= amount).then_some(())
        });
        let served = fleet.mock.requests();
        assert!(served <= of, "{served} of {of}");
    };
    let set = |node: usize, method: &str, path: &str, body: serde_json::Value| {
        let answer = fleet.nodes[node].call(method, path, &body);
        assert!([200, 201].contains(&answer.status()), "{}", answer.text());
    };
    let path = "/api/virtual-keys/changing";
    served(150, 300);
    set(1, "PUT", path, body(450));
    served(450 * 97 / 100, 450);
    set(2, "PUT", path, body(200));
    eventually("all nodes have the lower limit", || {
        let mut limits = fleet.nodes.iter().map(|node| node.limit(id));
        limits.all(|limit| limit["limit"] == 200).then_some(())
    });
    let refused = fleet.nodes[0].ask(&ask);
    assert_eq!(refused.status(), 429, "{}", refused.text());
    set(0, "PUT", path, body(700));
    served(700 * 97 / 100, 700);
    set(1, "POST", "/api/limits/reset", json!({"limit": id}));
    served(700 + 700 * 97 / 100, 1_400);
    let more = json!({"limit": id, "amount": 900});
    set(2, "PUT", &format!("/api/limit-overrides/{id}"), more);
    served(700 + 900 * 97 / 100, 1_600);
    drop(pressure.stop());
    let all = fleet.mock.requests();
    check.measured(
        format!("strict, changed five times while in use: {all} served"),
        "at most 1600".to_owned(),
    );
    assert!(all <= 1_600, "{all}");
}

/// Only a request shows the limit to a counter. Node 1 has had one before the changes, node 2 none.
#[test]
fn idle_nodes_hold_nothing_of_a_limit_that_has_changed() {
    let fleet = Fleet::start(3, Plan::limited(""));
    let body = |requests: u64| {
        let limit = json!({"requests": requests, "every": "1d", "window": "fixed", "enforcement": "strict"});
        json!({"name": "idle", "rate_limits": [limit], "providers": [{"name": "openai"}]})
    };
    let key = fleet.nodes[0].made_key(&body(30));
    let ask = chat(2).without("authorization").bearer(&key);
    let served_by = |node: usize, total: u64| {
        eventually(&format!("{total} requests are served"), || {
            fleet.nodes[node].ask(&ask);
            (fleet.mock.requests() == total).then_some(())
        });
    };
    served_by(1, 1);
    served_by(0, 30);
    let raised = fleet.nodes[0].call("PUT", "/api/virtual-keys/idle", &body(60));
    assert_eq!(raised.status(), 200, "{}", raised.text());
    served_by(0, 60);
    assert_eq!(fleet.nodes[0].ask(&ask).status(), 429);
}
