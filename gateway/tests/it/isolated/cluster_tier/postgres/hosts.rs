//! A Postgres URL with several hosts: the node follows the one that accepts writes.

use std::net::TcpListener;

use serde_json::json;

use crate::harness::client::chat;
use crate::harness::command::assert_contains;
use crate::harness::node::readiness;
use crate::harness::{Conf, Node, Upstream, eventually};
use crate::isolated::harness::postgres::{self, Postgres};

/// Starts a node whose URL names another port before the server of `url`.
fn start(upstream: &Upstream, first_port: u16, url: &str) -> Node {
    let url = url.replace('@', &format!("@127.0.0.1:{first_port},"));
    let mut conf = Conf::for_upstream(upstream.address);
    conf.store = format!("  type: postgres\n  url: {url}?target_session_attrs=read-write\n");
    Node::start(&conf)
}

#[test]
fn a_node_follows_the_promotion_of_a_standby() {
    let upstream = Upstream::chat();
    let mut primary = Postgres::start(None);
    let database = primary.database();
    let standby = primary.standby();
    let node = start(&upstream, standby.port(), &primary.url(&database));
    let count = |table| standby.admin(&database, &format!("SELECT count(*) FROM {table}"));
    node.made("teams", &json!({"name": "before"}));
    assert_eq!(node.ask(&chat(5)).status(), 200);
    eventually("the standby has the usage record", || {
        (count("pg_tables WHERE tablename = 'usage_record'") == "1" && count("usage_record") == "1")
            .then_some(())
    });

    primary.crash();
    assert_eq!(node.ask(&chat(5)).status(), 200);
    let outage = node.await_log(&["no host accepts writes"]);
    assert_contains(
        &outage,
        &[&primary.port().to_string(), "does not allow writes"],
    );

    assert_eq!(standby.admin("postgres", "SELECT pg_promote()"), "t");
    eventually("the node uses the new primary", || {
        (count("usage_record") == "2" && readiness(&node).1.is_empty()).then_some(())
    });
    node.made("teams", &json!({"name": "after"}));
    assert_eq!(count("entity WHERE kind = 'team'"), "2");
}

#[test]
fn a_host_that_hangs_is_skipped() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = postgres::shared();
    let url = server.url(&server.database());
    let node = start(&Upstream::chat(), silent.local_addr().unwrap().port(), &url);
    node.made("teams", &json!({"name": "new"}));
}
