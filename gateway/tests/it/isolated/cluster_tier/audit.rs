//! `tyr cluster audit` on a real cluster: it explains everything, unless somebody changed a record.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::Check;
use crate::harness::client::chat;
use crate::harness::conf::ADMIN;
use crate::harness::pressure::{Pressure, count};
use crate::harness::wait::SOON;
use crate::harness::{Node, tyr_binary};
use crate::isolated::harness::fleet::{Fleet, Plan, TEAM};

/// The exit code of an audit, and what it printed.
fn audit(node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(tyr_binary())
        .args(["cluster", "audit", "--admin"])
        .arg(format!("http://{}", node.admin))
        .args(arguments)
        .env("TYR_ADMIN_TOKEN", ADMIN)
        .output()
        .expect("tyr runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    let text = String::from_utf8_lossy(&output.stdout);
    (output.status.code(), format!("{text}{errors}"))
}

#[track_caller]
fn assert_explained(node: &Node, arguments: &[&str]) -> String {
    let (code, text) = audit(node, arguments);
    assert_eq!(code, Some(0), "{text}");
    text
}

/// Under load, after it, without one of the nodes, and after a row was changed.
#[test]
fn an_audit_explains_everything_but_changed_records() {
    let check = Check::begin("audit");
    let limits = "rate_limits: [{requests: 900, every: 1d, enforcement: strict}, \
        {tokens: 100000000, every: 1h}]\nbudgets: [{limit_usd: 100, every: 1M}]";
    let mut fleet = Fleet::start(3, Plan::limited(limits));
    let to = [0, 1, 2].map(|node| fleet.nodes[node].data);
    let clients = [to[0], to[0], to[0], to[1], to[2]];
    let load = Pressure::start(&clients, &chat(20), Duration::from_millis(10));
    assert_explained(&fleet.nodes[0], &[]);
    assert_explained(&fleet.nodes[1], &["--key", "demo"]);
    let good = count(&load.stop(), 200);
    assert!(good > 0);
    assert_eq!(fleet.agree(SOON).on.requests, good);

    let text = assert_explained(&fleet.nodes[2], &["--json", "--team", TEAM]);
    let answer: Value = serde_json::from_str(&text).expect("JSON");
    let limits = answer["data"].as_array().expect("a list");
    assert_eq!(limits.len(), 3, "{answer:#}");
    let requests = limits.iter().find(|limit| limit["unit"] == "requests");
    let requests = requests.expect("the limit of requests");
    for amount in ["requests", "recorded", "stored", "counted"] {
        assert_eq!(requests[amount], good, "{amount}: {requests:#}");
    }

    fleet.nodes[2].process.kill();
    assert_explained(&fleet.nodes[0], &[]);

    let changed = fleet.database.rows(
        "UPDATE usage_record SET charges = replace(charges, '\"amount\":1,', '\"amount\":3,')
         WHERE request_id = (SELECT min(request_id) FROM usage_record) RETURNING 1",
    );
    assert_eq!(changed, "1");
    let (code, text) = audit(&fleet.nodes[0], &[]);
    assert_eq!(code, Some(1), "{text}");
    let line = text.lines().find(|line| line.contains("unexplained  "));
    let line = line.unwrap_or_else(|| panic!("{text}"));
    assert!(
        line.contains(": 2 the usage records add up to more"),
        "{line}"
    );
    check.measured(
        format!("{good} requests audited"),
        "no difference unexplained",
    );
}
