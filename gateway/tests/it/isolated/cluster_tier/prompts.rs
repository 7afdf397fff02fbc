//! A new version of a prompt is rolled out to some conversations and taken back, on all nodes at once.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use serde_json::{Value, json};

use super::{Check, scale};
use crate::harness::conf::KEY;
use crate::harness::wait::{SOON, within};
use crate::harness::{Ask, Node};
use crate::isolated::harness::fleet::{Fleet, Plan};

const DEPLOYMENT: &str = "/api/prompt-deployments/greeting@production";

/// The version that the conversation of this user gets.
fn version(node: &Node, user: u64) -> String {
    let text = format!("I am user {user}");
    let body = json!({"messages": [{"role": "user", "content": text}], "max_tokens": 1});
    let ask = Ask::post("/v1/chat/completions", &body).bearer(KEY);
    let answer = node.ask(&ask.header("x-tyr-prompt", "greeting"));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    let version = answer.header("x-tyr-prompt").expect("a version");
    version.to_owned()
}

fn deploy(node: &Node, versions: &Value) {
    let answer = node.call("PUT", DEPLOYMENT, &json!({"versions": versions}));
    assert!(answer.status() < 300, "{}", answer.text());
    assert_eq!(answer.json()["applied_on"], "3/3", "{}", answer.text());
}

#[test]
fn a_version_is_rolled_out_and_taken_back_under_load() {
    let check = Check::begin("prompts");
    let fleet = Fleet::start(3, Plan::limited(""));
    for version in [1, 2] {
        let text = format!("Version {version}.");
        let body = json!({"name": "greeting", "version": version, "model": "gpt-4o-mini",
            "messages": [{"role": "system", "content": text}]});
        fleet.nodes[version - 1].made("prompts", &body);
    }
    let rollout = json!([{"version": 1, "weight": 90}, {"version": 2, "weight": 10}]);
    deploy(&fleet.nodes[2], &rollout);
    let mut newer = 0;
    for user in 0..300 {
        let versions = [0, 1, 2].map(|node| version(&fleet.nodes[node], user));
        assert!(
            versions.iter().all(|one| *one == versions[0]),
            "{user}: {versions:?}"
        );
        newer += u32::from(versions[0] == "greeting@2");
    }
    assert!((15..=50).contains(&newer), "about a tenth of 300: {newer}");

    let (stop, served) = (AtomicBool::new(false), AtomicU64::new(0));
    let client = |node| {
        let mut seen = Vec::new();
        while !stop.load(Ordering::SeqCst) {
            let (begun, user) = (Instant::now(), served.fetch_add(1, Ordering::SeqCst));
            seen.push((begun, version(node, user)));
        }
        seen
    };
    let (answered, seen) = std::thread::scope(|scope| {
        let clients: Vec<_> = fleet
            .nodes
            .iter()
            .map(|node| scope.spawn(move || client(node)))
            .collect();
        let serve = |count| {
            let end = served.load(Ordering::SeqCst) + count;
            let goes_on = within(SOON * scale().patience, || {
                (served.load(Ordering::SeqCst) >= end).then_some(())
            });
            assert!(goes_on.is_some(), "the clients go on");
        };
        serve(100);
        deploy(&fleet.nodes[0], &json!([{"version": 1}]));
        let answered = Instant::now();
        serve(100);
        stop.store(true, Ordering::SeqCst);
        let seen = clients
            .into_iter()
            .flat_map(|client| client.join().expect("a client"));
        (answered, seen.collect::<Vec<_>>())
    });
    let is_new = |version: &String| version == "greeting@2";
    let before = seen.iter().filter(|(_, version)| is_new(version)).count();
    let after = seen
        .iter()
        .filter(|(begun, version)| *begun > answered && is_new(version));
    check.measured(
        format!(
            "a rollback under load: {before} requests got the new version before, {} after",
            after.clone().count()
        ),
        "0 after",
    );
    assert!(before > 0);
    assert_eq!(
        after.count(),
        0,
        "the answer said that it is taken back everywhere"
    );
}
