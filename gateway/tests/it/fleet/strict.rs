//! Strict limits: the whole of them can be used wherever it is asked for, and never more.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;

use super::{Check, scale};
use crate::harness::fleet::{Plan, chat};
use crate::harness::node::number;
use crate::harness::pressure::{Pressure, count};
use crate::harness::wait::{SOON, within};
use crate::harness::{Fleet, Node, eventually};

/// One client on one of three nodes. Meanwhile another node is killed and Postgres goes away.
#[test]
fn one_node_can_use_the_whole_strict_limit() {
    let check = Check::begin("strict");
    const LIMIT: u64 = 600;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d, enforcement: strict}}]");
    let mut fleet = Fleet::start(3, Plan::limited(&limit));
    let ask = |fleet: &Fleet, requests: u64| {
        let answers = (0..requests).map(|_| fleet.nodes[0].ask(&chat(2)).status());
        answers.filter(|status| *status == 200).count() as u64
    };
    // More than a third of the limit, which was this node's part at first.
    let mut good = ask(&fleet, LIMIT / 2);
    assert!(good * 100 >= LIMIT / 2 * 99, "{good} of {}", LIMIT / 2);
    fleet.nodes[2].process.kill();
    fleet.database.server.crash();
    eventually("the limit is used up", || {
        let more = ask(&fleet, 20);
        good += more;
        (more == 0).then_some(())
    });
    let other = ask_once(&fleet, 1);
    fleet.database.server.resume();
    check.measured(
        format!(
            "strict, one client on one node, another node killed, Postgres away: {good} admitted"
        ),
        format!("{} to {LIMIT}", LIMIT * 97 / 100),
    );
    assert!(good + other <= LIMIT, "{good} and {other}");
    assert!(good * 100 >= LIMIT * 97, "{good}");
}

#[test]
fn a_node_reports_where_the_rights_are_and_how_long_they_last() {
    const LIMIT: u32 = 6_000;
    const USED: u32 = 30;
    let limit = format!("rate_limits: [{{requests: {LIMIT}, every: 1d, enforcement: strict}}]");
    let fleet = Fleet::start(3, Plan::limited(&limit));
    let mut used = 0;
    eventually("the first node has served its requests", || {
        used += ask_once(&fleet, 0);
        (used == u64::from(USED)).then_some(())
    });
    let node = &fleet.nodes[0];
    eventually("the rights add up, and only this node uses its own", || {
        let cluster = node.admin("GET", "/api/cluster").json();
        let limits = cluster["limits"].as_array()?.iter();
        let rights = limits.filter_map(|limit| limit["rights"].as_array());
        let rights: Vec<_> = rights.flatten().collect();
        let free: f64 = rights.iter().map(|it| number(&it["free"])).sum();
        let mut lasting = rights.iter().filter(|it| it["runway_s"].is_number());
        let own = number(&lasting.next()?["free"]);
        let is_whole = (free - f64::from(LIMIT - USED)).abs() < 0.5;
        let is_exported = (node.metric("tyr_cluster_free_rights", "") - own).abs() < 0.5
            && node.metric("tyr_cluster_rights_runway_seconds", "") > 0.0;
        (rights.len() == 3 && is_whole && is_exported && lasting.next().is_none()).then_some(())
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

/// A partition does not let the nodes exceed the limit, and each side can use its part.
#[test]
fn a_strict_limit_is_never_passed() {
    let check = Check::begin("R5");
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
    let good = parts.map(|part| count(&part.stop(), 200));
    fleet.network.heal();
    fleet.await_whole();
    let late = Pressure::start(
        &[0, 1, 2].map(|node| fleet.nodes[node].data),
        &chat(2),
        Duration::from_millis(10),
    )
    .for_a(Duration::from_secs(1));
    let agreed = fleet.agree(Duration::from_secs(30));
    check.measured(
        format!(
            "strict, two and one: {good:?}, {} after the healing",
            count(&late, 200)
        ),
        format!("{} and {}", LIMIT / 3 * 2, LIMIT / 3),
    );
    assert_eq!(good[0] + good[1], LIMIT / 3 * 2, "{good:?}");
    assert_eq!(good[2], LIMIT / 3, "{good:?}");
    assert_eq!(agreed.on.requests, LIMIT);
}

/// The refusal says who has the rest.
#[test]
fn a_node_that_is_cut_off_names_the_nodes_with_the_rest() {
    let limit = "rate_limits: [{requests: 90, every: 12h, enforcement: strict}]";
    let fleet = Fleet::start(3, Plan::limited(limit));
    // Both have rights once the limit is in use.
    assert_eq!(ask_once(&fleet, 1), 1);
    fleet.network.cut(&[0]);
    let text = eventually("the node refuses and knows why", || {
        let answer = fleet.nodes[0].ask(&chat(2));
        (answer.status() == 503 && answer.text().contains("with up to")).then(|| answer.text())
    });
    // Either of them may have given its rights to the other.
    let named = ["reach n2", "reach n3"]
        .iter()
        .any(|name| text.contains(name));
    assert!(named, "{text}");
    assert!(text.contains(" of the rest) since"), "{text}");
    // They still reach Postgres, so they keep their shares of a sliding window.
    assert!(text.contains("when the nodes reach each other"), "{text}");
}

/// The same for money, judged by what the provider served: requests of three prices, all at once.
#[test]
fn a_strict_budget_is_never_passed() {
    let check = Check::begin("R4");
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
    within(Duration::from_secs(2), || None::<()>);
    let (mut good, mut refused) = (0, 0);
    for part in parts {
        let heard = part.stop();
        good += count(&heard, 200);
        refused += count(&heard, 429);
    }
    let agreed = fleet.agree(Duration::from_secs(30));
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

/// A node is killed under load. When it starts again, it knows what it may have used, also for
/// requests that it never counted: the provider has served them.
#[test]
fn a_killed_node_does_not_use_its_rights_twice() {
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
    drop(pressure.for_a(Duration::from_secs(4)));
    let served = fleet.mock.requests();
    check.measured(
        format!("strict, a node under load killed and started again: {served} served"),
        format!("{} to {LIMIT}", LIMIT * 9 / 10),
    );
    assert!((LIMIT * 9 / 10..=LIMIT).contains(&served), "{served}");
}

/// It has given nearly all of its rights away, and blocks the rest for its killed process.
#[test]
fn an_idle_node_gets_rights_after_it_was_killed() {
    let _check = Check::begin("strict");
    let limit = |every| format!("{{requests: 200, every: {every}, enforcement: strict}}");
    let limits = format!("rate_limits: [{}, {}]", limit("1d"), limit("6h"));
    let mut fleet = Fleet::start(3, Plan::limited(&limits));
    let serve = |fleet: &Fleet, node: usize, requests: usize| {
        for _ in 0..requests {
            eventually("the node has rights", || {
                (fleet.nodes[node].ask(&chat(2)).status() == 200).then_some(())
            });
        }
    };
    serve(&fleet, 0, 90);
    fleet.nodes[2].process.kill();
    fleet.nodes[2] = fleet.launch(2);
    fleet.await_whole();
    serve(&fleet, 2, 90);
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
    assert!(
        ask(&fleet, 3, 20) > 0,
        "a new node has a share when it is ready"
    );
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

#[test]
fn nodes_that_all_start_without_postgres_say_why_they_refuse() {
    let limit = "rate_limits: [{requests: 600, every: 1d, enforcement: strict}]";
    let mut fleet = Fleet::start(2, Plan::limited(limit));
    let is_served = |fleet: &Fleet| (ask_once(fleet, 0) == 1).then_some(());
    eventually("a request is served", || is_served(&fleet));
    fleet.database.server.crash();
    for node in &mut fleet.nodes {
        node.process.kill();
    }
    fleet.nodes.iter_mut().for_each(Node::launch_again);
    await_ready(&fleet);
    let answer = fleet.nodes[0].ask(&chat(2));
    let text = answer.text();
    assert_eq!(answer.status(), 503, "{text}");
    assert!(text.contains("the store has not responded"), "{text}");
    fleet.database.server.resume();
    eventually("requests are served again", || is_served(&fleet));
}

/// Only a request shows the limit to a counter. Node 1 has had one before the changes, node 2 none.
#[test]
fn idle_nodes_give_their_rights_to_a_limit_that_has_changed() {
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
