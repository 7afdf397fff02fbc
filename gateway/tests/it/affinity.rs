//! A conversation stays with one rule target, provider and credential, on every node.

use std::collections::BTreeSet;

use serde_json::json;

use crate::harness::api::chat;
use crate::harness::conf::{KEY, model};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream};

const SESSION: &str = "x-claude-code-session-id";

/// Each of the models `keys`, `providers` and `targets` has two accounts, whose secrets name them.
fn conf(upstream: &Upstream, balancing: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    let provider = |name: &str, keys: &[&str]| {
        let keys = Vec::from_iter(
            keys.iter()
                .map(|it| json!({"name": it, "value": format!("sk-{it}")})),
        );
        let provider = json!({"name": name, "kind": "openai", "keys": keys, "balancing": balancing,
            "base_url": format!("http://{}/v1", upstream.address), "allow_private_addresses": true});
        format!("  - {provider}\n")
    };
    conf.providers = provider("both", &["one", "two"])
        + &provider("left", &["left"])
        + &provider("right", &["right"]);
    let models = [
        ("keys", "both"),
        ("providers", "left"),
        ("providers", "right"),
        ("targets", "left"),
    ];
    conf.models =
        String::from_iter(models.map(|(name, provider)| model(name, provider, "free", 100)));
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: both}}, {{name: left}}, {{name: right}}]}}\n"
    );
    conf.more = "routing_rules: [{name: split, when: \"model == 'targets'\", targets: \
                 [{provider: left, model: providers}, {provider: right, model: providers}]}]\n"
        .to_owned();
    conf
}

/// Returns the account that has got the last attempt of a request.
fn account(node: &Node, upstream: &Upstream, model: &str, session: Option<&str>) -> String {
    let mut request = Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(KEY);
    if let Some(session) = session {
        request = request.header(SESSION, session);
    }
    assert_eq!(node.ask(&request).status(), 200);
    let seen = upstream.seen().pop().unwrap();
    seen.header("authorization")
        .unwrap()
        .replace("Bearer sk-", "")
}

#[test]
fn conversations_are_spread_and_each_stays_where_explain_says() {
    let upstream = Upstream::chat();
    let nodes = [(); 2].map(|()| Node::start(&conf(&upstream, "cache_affinity")));
    for model in ["keys", "providers", "targets"] {
        let mut used = BTreeSet::new();
        for session in (0..10).map(|number| format!("{model}-{number}")) {
            let turns =
                [0, 1, 0].map(|node| account(&nodes[node], &upstream, model, Some(&session)));
            assert!(
                turns.iter().all(|it| *it == turns[0]),
                "{session}: {turns:?}"
            );
            let question = json!({"key": "demo", "model": model, "headers": {SESSION: session}});
            let explained = nodes[1].call("POST", "/api/explain", &question).json();
            let reason = explained["reasons"]
                .as_array()
                .unwrap()
                .last()
                .unwrap()
                .to_string();
            assert!(
                reason.contains(&turns[0]) && reason.contains("this conversation"),
                "{reason}"
            );
            used.insert(turns[0].clone());
        }
        assert_eq!(used.len(), 2, "{model}");
    }
}

#[test]
fn probes_jobs_and_least_requests_follow_the_weights() {
    let upstream = Upstream::chat();
    // It takes at most 60 requests to tell a job, and 2^-40 is no chance.
    for (balancing, session, requests) in [
        ("cache_affinity", None, 42),
        ("cache_affinity", Some("job"), 102),
        ("least_requests", Some("one"), 41),
    ] {
        let node = Node::start(&conf(&upstream, balancing));
        for model in ["keys", "providers", "targets"] {
            let session = session.map(|it| format!("{it}-{model}"));
            let next = || account(&node, &upstream, model, session.as_deref());
            let first = next();
            assert!(
                (1..requests).any(|_| next() != first),
                "{balancing} {session:?} {model}"
            );
        }
    }
}

#[test]
fn a_conversation_leaves_an_account_that_fails() {
    let upstream = Upstream::start(|exchange| match exchange.seen.header("authorization") {
        Some("Bearer sk-one" | "Bearer sk-left") => exchange.fail(429, &[("retry-after", "600")]),
        _ => exchange.json(200, &chat_completion("pong", 1, 1)),
    });
    let node = Node::start(&conf(&upstream, "cache_affinity"));
    for (model, healthy) in [
        ("keys", "two"),
        ("providers", "right"),
        ("targets", "right"),
    ] {
        for session in (0..10).map(|number| format!("{model}-{number}")) {
            assert_eq!(account(&node, &upstream, model, Some(&session)), healthy);
        }
    }
}
