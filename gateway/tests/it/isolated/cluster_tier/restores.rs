//! Postgres is restored from a backup, while the nodes run or while they are stopped.

use serde_json::json;

use crate::backup::{assert_refused, new_key, status};
use crate::harness::command::assert_contains;
use crate::harness::conf::KEY;
use crate::harness::{Conf, Node, Upstream, eventually};
use crate::isolated::harness::database::Database;
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

const LIMIT: &str = "rate_limits: [{requests: 4, every: 1d, enforcement: strict}]";

#[derive(Clone, Copy, PartialEq)]
enum Restore {
    WhileRunning,
    WhileStopped,
    /// While the nodes are stopped, and with `tyr restore --accept-dump`.
    Accepted,
}

fn spend_and_restore(nodes: &mut [Node], database: &Database, restore: Restore) {
    let await_records = |count| {
        eventually("the records are stored", || {
            (database.usage().records == count).then_some(())
        })
    };
    let (leaked, deleted) = (new_key(&nodes[0], "leaked"), new_key(&nodes[0], "deleted"));
    assert_eq!(status(&nodes[0], KEY), 200);
    await_records(1);
    database.back_up();
    for node in nodes.iter().cycle().take(3) {
        assert_eq!(status(node, KEY), 200);
    }
    new_key(&nodes[0], "later");
    nodes[0].call(
        "POST",
        "/api/virtual-keys/leaked/rotate",
        &json!({"grace": "0s"}),
    );
    nodes[0].admin("DELETE", "/api/virtual-keys/deleted");
    await_records(4);
    assert_eq!(nodes[0].shown("/api/usage/summary")["complete"], true);
    if restore == Restore::WhileRunning {
        database.restore();
        await_records(4);
    }
    nodes.iter_mut().for_each(Node::interrupt);
    if restore != Restore::WhileRunning {
        database.restore();
    }
    if restore == Restore::Accepted {
        nodes[0].printed("restore --accept-dump");
    }
    nodes.iter_mut().for_each(Node::launch_again);
    for node in &*nodes {
        node.await_ready();
        assert_eq!(
            [KEY, &leaked, &deleted].map(|key| status(node, key)),
            [429, 401, 401]
        );
        let is_undone = restore == Restore::Accepted;
        assert_eq!(
            node.admin("GET", "/api/virtual-keys/later").status() == 404,
            is_undone
        );
    }
    let audit = nodes[0].printed("audit list --action restore");
    assert_contains(
        &audit,
        &["virtual-keys/leaked", "virtual-keys/later", "usage"],
    );
    await_records(4);
    eventually("the report is complete", || {
        let report = nodes[0].shown("/api/usage/summary");
        (report["complete"] == true && report["total"]["requests"] == 4).then_some(())
    });
}

#[test]
fn a_single_node_keeps_records_spent_limits_and_ended_keys() {
    for restore in [
        Restore::WhileRunning,
        Restore::WhileStopped,
        Restore::Accepted,
    ] {
        let (upstream, database) = (Upstream::chat(), Database::start());
        let conf = database.store_of(counting(Conf::for_upstream(upstream.address), LIMIT));
        spend_and_restore(&mut [Node::start(&conf)], &database, restore);
    }
}

#[test]
fn a_cluster_keeps_records_spent_limits_and_ended_keys() {
    for restore in [
        Restore::WhileRunning,
        Restore::WhileStopped,
        Restore::Accepted,
    ] {
        let mut fleet = Fleet::start(2, Plan::limited(LIMIT));
        spend_and_restore(&mut fleet.nodes, &fleet.database, restore);
    }
}

#[test]
fn a_dump_cannot_be_accepted_beside_a_running_node() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let node = Node::start(&database.store_of(Conf::for_upstream(upstream.address)));
    assert_refused(&node, "restore --accept-dump", "stop all nodes");
    assert_eq!(database.rows("SELECT count(*) FROM entity"), "0");
}

/// Returns a stopped node, whose database has a backup from before a request of the end user `ann`.
fn node_after_backup(database: &Database, then: impl FnOnce(&Node)) -> (Upstream, Node) {
    let upstream = Upstream::chat();
    let mut conf = database.store_of(Conf::for_upstream(upstream.address));
    conf.more += "governance: {users: {trusted_from: [127.0.0.1]}}\n";
    let mut node = Node::start(&conf);
    database.back_up();
    crate::export::send(&node, "ann", 1);
    node.interrupt();
    node.start_again();
    then(&node);
    node.interrupt();
    (upstream, node)
}

#[test]
fn records_that_no_node_has_any_more_are_a_gap() {
    let database = Database::start();
    let (_upstream, mut node) = node_after_backup(&database, |_| {});
    std::fs::remove_dir_all(node.folder().join("data/stored")).unwrap();
    database.restore();
    node.start_again();
    eventually("the report says what it lacks", || {
        let report = node.shown("/api/usage/summary");
        (report["coverage"]["gaps"][0]["reason"] == "records_lost").then_some(())
    });
}

#[test]
fn a_restore_does_not_bring_back_the_name_of_an_erased_user() {
    let database = Database::start();
    let (_upstream, mut node) = node_after_backup(&database, |node| {
        crate::export::send(node, "bob", 1);
        eventually("both records are stored", || {
            (database.usage().records == 2).then_some(())
        });
        database.rows("DROP SCHEMA backup CASCADE");
        database.back_up();
        let erased = node.call("POST", "/api/content/erase", &json!({"user": "ann"}));
        assert_eq!(erased.status(), 200);
    });
    database.restore();
    let names = "SELECT string_agg(user_name, ' ' ORDER BY user_name) FROM usage_record
        WHERE user_name IN ('ann', 'bob')";
    assert_eq!(database.rows(names), "ann bob");
    node.start_again();
    assert_eq!(database.rows(names), "bob");
}

#[test]
fn a_record_that_is_sent_again_keeps_its_erasure() {
    let database = Database::start();
    let (_upstream, mut node) = node_after_backup(&database, |node| {
        let erased = node.call("POST", "/api/content/erase", &json!({"user": "ann"}));
        assert_eq!(erased.status(), 200);
    });
    database.restore();
    node.start_again();
    eventually("the record is back", || {
        (database.usage().records == 1).then_some(())
    });
    let user = database.rows("SELECT user_name FROM usage_record");
    assert!(user.starts_with("erased-"), "{user}");
    assert_eq!(database.rows("SELECT session FROM usage_record"), user);
}

#[test]
fn records_that_a_crashed_node_has_replayed_survive_a_second_restore() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let mut node = Node::start(&database.store_of(Conf::for_upstream(upstream.address)));
    let await_record = || {
        eventually("the record is stored", || {
            (database.usage().records == 1).then_some(())
        })
    };
    database.back_up();
    assert_eq!(status(&node, KEY), 200);
    await_record();
    node.process.kill();
    // The process had no time to save which record it had stored last.
    let _ = std::fs::remove_file(node.folder().join("data/last-stored.json"));
    database.restore();
    node.start_again();
    await_record();
    database.restore();
    await_record();
}
