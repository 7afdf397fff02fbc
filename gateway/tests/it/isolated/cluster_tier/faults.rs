//! Faults that come one after the other, or from outside: the fleet goes on, and heals by itself.

use serde_json::json;

use super::Check;
use crate::harness::api::now_ms;
use crate::harness::client::chat;
use crate::harness::wait::SOON;
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, state_of};

const LIMIT: &str = "rate_limits: [{requests: 1000, every: 1h}]";

#[test]
fn a_node_serves_when_postgres_and_the_other_node_are_gone() {
    let _check = Check::begin("faults");
    let mut fleet = Fleet::start(2, Plan::limited(LIMIT));
    fleet.database.server.crash();
    fleet.nodes[1].process.kill();
    let left = &fleet.nodes[0];
    let ask = || assert_eq!(left.ask(&chat(1)).status(), 200);
    eventually("the other node is missed", || {
        ask();
        (state_of(left, "n2").as_deref() != Some("up")).then_some(())
    });
    (0..100).for_each(|_| ask());
    assert_eq!(left.readyz(), Some(200));
}

/// As after a failover to a replica that lacks the last writes.
#[test]
fn a_key_is_switched_off_everywhere_although_the_database_lost_a_write() {
    let _check = Check::begin("faults");
    let fleet = Fleet::start(3, Plan::limited(""));
    let providers = json!([{"name": "openai"}]);
    let made = fleet.nodes[0].made_key(&json!({"name": "made", "providers": providers}));
    let rows = |statements: &str| fleet.database.rows(statements);
    rows("CREATE TABLE kept_head AS SELECT * FROM audit_head");
    let before = rows("SELECT revision FROM entity_revision");
    fleet.nodes[0].made("teams", &json!({"name": "lost"}));
    rows(&format!(
        "BEGIN; DELETE FROM entity WHERE revision > {before};
         UPDATE entity_revision SET revision = {before};
         DELETE FROM audit_log WHERE seq > (SELECT seq FROM kept_head);
         DELETE FROM audit_head; INSERT INTO audit_head SELECT * FROM kept_head; COMMIT"
    ));
    eventually("a node notices it", || {
        let revision = rows("SELECT revision FROM entity_revision");
        (revision.parse::<u64>().expect("a number") > 1_000_000).then_some(())
    });
    let off = json!({"active": false, "sha256": "***", "providers": providers});
    let answer = fleet.nodes[1].call("PUT", "/api/virtual-keys/made", &off);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    eventually("all nodes refuse the key", || {
        let ask = chat(1).bearer(&made);
        let mut nodes = fleet.nodes.iter();
        nodes
            .all(|node| node.ask(&ask).status() == 403)
            .then_some(())
    });
}

#[test]
fn a_reset_that_is_repeated_after_a_restore_counts_from_zero() {
    const ID: &str = "virtual_key/demo/requests/1d/fixed";
    let _check = Check::begin("faults");
    let limit = "rate_limits: [{requests: 30, every: 1d, window: fixed, enforcement: strict}]";
    let mut fleet = Fleet::start(2, Plan::limited(limit));
    let reset_and_use = |fleet: &Fleet| {
        let answer = fleet.nodes[0].call("POST", "/api/limits/reset", &json!({"limit": ID}));
        assert_eq!(answer.status(), 200, "{}", answer.text());
        let (second, before) = (now_ms() / 1_000, fleet.mock.requests());
        eventually("two thirds of the limit are used", || {
            (fleet.nodes.iter()).for_each(|node| drop(node.ask(&chat(1))));
            (fleet.mock.requests() >= before + 20).then_some(())
        });
        eventually("the second of the reset is over", || {
            (now_ms() / 1_000 > second).then_some(())
        });
    };
    reset_and_use(&fleet);
    for node in &mut fleet.nodes {
        node.process.signal("INT");
        assert!(node.process.wait(SOON).is_some());
    }
    let lost = "DELETE FROM entity WHERE kind = 'limit_reset' RETURNING 1";
    assert_eq!(fleet.database.rows(lost), "1");
    for node in &fleet.nodes {
        // Otherwise the nodes would write the reset back.
        std::fs::remove_file(node.folder().join("data/entities.log")).unwrap();
    }
    fleet.nodes.iter_mut().for_each(Node::launch_again);
    fleet.await_whole();
    reset_and_use(&fleet);

    reset_and_use(&fleet);
    let status = fleet.nodes[0].call("GET", "/api/cluster", &json!(null));
    let status = status.text();
    assert_eq!(status.matches(ID).count(), 1, "{status}");
}

#[test]
fn a_strict_limit_holds_when_the_database_loses_its_usage_and_leases() {
    let _check = Check::begin("faults");
    let limit = "rate_limits: [{requests: 30, every: 1d, enforcement: strict}]";
    let fleet = Fleet::start(2, Plan::limited(limit));
    let status = |node: usize| fleet.nodes[node].ask(&chat(1)).status();
    let served = || (status(0) == 200 && fleet.mock.requests() == 20).then_some(());
    eventually("one node serves most of the limit", served);
    // Like a restore of an early backup.
    fleet
        .database
        .rows("TRUNCATE counter_cells; COMMIT; TRUNCATE limit_lease");
    eventually("the other serves the rest", || {
        (status(1) == 429).then_some(())
    });
    assert_eq!((status(0), fleet.mock.requests()), (429, 30));
}

#[test]
fn a_node_comes_back_after_a_run_with_its_clock_ahead_and_without_its_folder() {
    let _check = Check::begin("faults");
    let mut plan = Plan::limited("");
    plan.clocks = vec![0, 0, 240_000];
    let mut fleet = Fleet::start(3, plan);
    let mut ahead = fleet.nodes.pop().expect("the third node");
    ahead.process.signal("INT");
    let ended = ahead.process.wait(SOON);
    assert!(ended.is_some_and(|status| status.success()));
    // Its folder goes with it.
    drop(ahead);
    fleet.plan.clocks.clear();
    let right = fleet.launch(2);
    fleet.nodes.push(right);
    fleet.await_whole();
    for node in &fleet.nodes {
        let log = node.process.log();
        let told = log.lines().filter(|line| !line.contains("tyr::access"));
        assert!(told.count() < 200, "a flood of log lines:\n{log}");
    }
}

#[test]
fn a_node_that_starts_first_with_its_clock_ahead_keeps_a_strict_limit() {
    let _check = Check::begin("faults");
    let limit = "rate_limits: [{requests: 30, every: 1h, enforcement: strict}]";
    let mut plan = Plan::limited(limit);
    plan.clocks = vec![24 * 3_600_000];
    let mut fleet = Fleet::prepare(3, plan);
    for node in 0..3 {
        let started = fleet.launch(node);
        started.await_ready();
        fleet.nodes.push(started);
    }
    fleet.await_whole();
    let mut served = 0;
    eventually("every node has spent the limit", || {
        let statuses = fleet.nodes.iter().map(|node| node.ask(&chat(1)).status());
        let statuses: Vec<u16> = statuses.collect();
        served += statuses.iter().filter(|status| **status == 200).count();
        (served >= 27 && statuses == [429; 3]).then_some(())
    });
    assert!(served <= 30, "{served}");
    for node in &fleet.nodes {
        eventually("it has seen what all nodes served", || {
            (node.standing_of("demo", "requests")["used"] == served).then_some(())
        });
        eventually("it names the wrong clock and no other", || {
            let view = node.shown("/api/cluster");
            let reasons = view["detail"].as_array()?.iter();
            let skewed = reasons.filter(|reason| reason["reason"] == "clock_skew");
            let named: Vec<_> = skewed.map(|reason| &reason["nodes"]).collect();
            (named == [&json!(["n1"])]).then_some(())
        });
    }
}
