//! A tool is revoked on one node while all nodes serve it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Check, scale};
use crate::harness::mcp::{self, request};
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::{Conf, Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

/// Returns true if the tool was run, and false if this key may not use it.
fn call(node: &Node, key: &str) -> bool {
    let params = json!({"name": "files__read_file", "arguments": {}});
    let answer = node.ask(&request("2025-11-25", "tools/call", params).bearer(key));
    let answer = answer.json();
    let refusal = &answer["error"]["data"]["reason"];
    assert!(refusal.is_null() || refusal == "forbidden", "{answer}");
    refusal.is_null()
}

fn key(tools: &Value) -> Value {
    // Calls wait for their leases, like other requests.
    let limit = json!({"concurrent": 20, "enforcement": "strict"});
    json!({"name": "agent", "mcp": {"tools": tools}, "rate_limits": [limit]})
}

#[test]
fn a_revoked_tool_is_gone_on_all_nodes_within_a_second() {
    let check = Check::begin("revoked tools");
    let server = mcp::server(&["read_file"], |_, _, _| Some("a note".to_owned()));
    let port = server.address.port();
    let conf = move |mock: std::net::SocketAddr| {
        let mut conf = counting(Conf::for_upstream(mock), "");
        conf.more = format!(
            "mcp_servers: [{{name: files, url: \"http://{}:{port}/mcp\", allow_private_addresses: true}}]\n",
            mock.ip()
        );
        conf
    };
    let plan = Plan {
        conf: Box::new(conf),
        also: vec![server.address],
        ..Plan::limited("")
    };
    let fleet = Fleet::start(3, plan);
    for node in &fleet.nodes {
        eventually("the tools of the server are known", || {
            (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
        });
    }
    let value = fleet.nodes[0].made_key(&key(&json!(["files/*"])));

    let (stop, served) = (AtomicBool::new(false), AtomicU64::new(0));
    let client = |node| {
        let mut last = None;
        while !stop.load(Ordering::SeqCst) {
            let begun = Instant::now();
            if call(node, &value) {
                last = Some(begun);
                served.fetch_add(1, Ordering::SeqCst);
            }
        }
        last
    };
    let (revoked, last) = std::thread::scope(|scope| {
        let clients: Vec<_> = fleet
            .nodes
            .iter()
            .map(|node| scope.spawn(move || client(node)))
            .collect();
        eventually("the tool is in use", || {
            (served.load(Ordering::SeqCst) >= 100).then_some(())
        });
        let revoked = Instant::now();
        let path = "/api/virtual-keys/agent";
        let changed = fleet.nodes[1].call("PUT", path, &key(&json!([])));
        assert_eq!(changed.status(), 200, "{}", changed.text());
        assert_eq!(changed.json()["applied_on"], "3/3", "{}", changed.text());
        for node in &fleet.nodes {
            assert!(
                !call(node, &value),
                "the answer said that all nodes know it"
            );
        }
        stop.store(true, Ordering::SeqCst);
        let last = clients
            .into_iter()
            .filter_map(|client| client.join().expect("a client"))
            .max();
        (revoked, last.expect("a call"))
    });
    let took = last.saturating_duration_since(revoked);
    check.measured(format!("a revoked tool was served for {took:?}"), "1 s");
    assert_timing!(took < Duration::from_secs(1) * scale().patience, "{took:?}");
}

also_timed!(a_revoked_tool_is_gone_on_all_nodes_within_a_second);
