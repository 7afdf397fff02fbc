//! Where the time of a request goes, and why it went where it did, in every place that shows it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Answer, Ask, Conf, Connection, Mock, Node, Upstream, eventually};

const PROMPT: &str = "a prompt that nobody may read";

fn chat(model: &str, stream: bool) -> Ask {
    let messages = json!([{"role": "user", "content": PROMPT}]);
    let body = json!({"model": model, "stream": stream, "max_tokens": 10, "messages": messages});
    Ask::post("/v1/chat/completions", &body).bearer(KEY)
}

fn record_of(node: &Node, answer: &Answer) -> Value {
    let path = format!(
        "/api/requests?id={}",
        answer.header("x-request-id").unwrap()
    );
    eventually("the record", || node.shown(&path)["data"].get(0).cloned())
}

/// Returns the milliseconds of each phase, after checking that the record, the access log and the
/// header agree on them.
fn phases(node: &Node, answer: &Answer) -> BTreeMap<String, u64> {
    let record = record_of(node, answer);
    let mut phases = BTreeMap::<String, u64>::new();
    for step in record["details"]["timeline"].as_array().unwrap() {
        let phase = step["phase"].as_str().unwrap().to_owned();
        *phases.entry(phase).or_default() += step["ms"].as_u64().unwrap();
    }
    assert_eq!(
        record["duration_ms"],
        phases.values().sum::<u64>(),
        "{record}"
    );
    let line = node.await_log(&["tyr::access", record["request_id"].as_str().unwrap()]);
    let header = answer.header("server-timing").unwrap();
    for (phase, ms) in &phases {
        assert!(
            line.contains(&format!("\"{phase}_ms\":{ms}")),
            "{phase} {ms}: {line}"
        );
        // The other phases may go on after the head.
        if matches!(&**phase, "queue" | "backoff" | "provider") {
            let stated = header
                .split(", ")
                .find_map(|it| it.strip_prefix(&format!("{phase};dur=")));
            let stated: f64 = stated.unwrap().parse().unwrap();
            assert!((stated - *ms as f64).abs() < 10.0, "{phase} {ms}: {header}");
        }
    }
    phases
}

#[test]
fn a_wait_in_a_queue_is_not_the_providers_time() {
    let mock = Mock::start();
    let limit = "rate_limits: [{concurrent: 1, queue: {timeout: 60s}}]";
    let node = Node::start(&Conf::for_upstream(mock.address).limited(limit));
    let mut first = Connection::open(node.data);
    first.ask(&chat("gpt-4o-mini", false).header("x-mock", "ttft=3000"));
    eventually("the first one runs", || {
        (mock.requests() == 1).then_some(())
    });
    let second = node.ask(&chat("gpt-4o-mini", true).header("x-mock", "tokens=10 token_ms=50"));
    let phases = phases(&node, &second);
    assert!(
        phases["queue"] > phases["provider"] && phases["generation"] > 0,
        "{phases:?}"
    );
    assert!(self::phases(&node, &first.answer())["provider"] >= 2_000);

    let id = second.header("x-request-id").unwrap();
    let queue = gateway_admin::display::duration(phases["queue"]);
    assert_contains(
        &node.printed(&format!("requests {id}")),
        &["queue", &queue, "generation"],
    );
    let page = node.admin("GET", &format!("/requests/{id}")).text();
    assert_contains(&page, &["Waiting in a queue", &queue, "Generation"]);
}

/// The rule's target is one that the key may not use, and its fallback fails once.
fn routed(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers += &provider("barred", "openai", upstream.address, OPENAI_SECRET, "");
    conf.models += "  - {name: m, provider: barred, price: free}\n";
    conf.more = "routing_rules:\n  - {name: detour, when: \"model == 'claude-haiku-4-5'\", \
        targets: [{provider: barred, model: m}], fallbacks: [openai/gpt-4o-mini]}\n"
        .to_owned();
    conf
}

fn failing_once() -> Upstream {
    Upstream::start(|exchange| match exchange.number {
        0 => {
            let error = json!({"message": PROMPT, "type": "server_error"});
            exchange.json(500, &json!({"error": error}));
        }
        _ => exchange.json(
            200,
            &chat_completion("a response that nobody may read", 5, 5),
        ),
    })
}

#[test]
fn a_record_has_its_rule_its_skipped_choices_and_each_attempt() {
    let upstream = failing_once();
    let node = Node::start(&routed(&upstream));
    let answer = node.ask(&chat("claude-haiku-4-5", false));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert!(phases(&node, &answer)["backoff"] > 0);
    let record = record_of(&node, &answer);
    let steps = record["details"]["timeline"].as_array().unwrap().iter();
    let steps = steps.filter_map(|step| step["phase"].as_str());
    let steps = Vec::from_iter(steps.filter(|phase| matches!(*phase, "provider" | "backoff")));
    assert_eq!(steps, ["provider", "backoff", "provider"]);
    assert_eq!(record["rule"], "detour");
    assert_eq!(
        record["details"]["skipped"][0]["choice"], "barred/m",
        "{record}"
    );

    let id = answer.header("x-request-id").unwrap();
    let why = record["details"]["skipped"][0]["why"].as_str().unwrap();
    let parts = ["detour", "barred/m", why, "500 server_error"];
    assert_contains(&node.printed(&format!("requests {id}")), &parts);
    assert_contains(
        &node.admin("GET", &format!("/requests/{id}")).text(),
        &parts,
    );
}

#[test]
fn the_debug_log_explains_a_request_without_content_or_secrets() {
    let upstream = failing_once();
    let node = Node::start_with(&routed(&upstream), vec![("RUST_LOG", "debug".to_owned())]);
    let answer = node.ask(&chat("claude-haiku-4-5", false));
    let id = answer.header("x-request-id").unwrap();
    for words in [
        ["a request is routed", "detour"],
        ["a choice is skipped", "barred/m"],
        ["a request is admitted", id],
        ["an attempt begins", "openai"],
        ["an attempt has ended", "server_error"],
        ["an attempt has ended", "answered"],
        ["a request has ended", "backoff"],
    ] {
        node.await_log(&[words[0], words[1], id]);
    }
    for secret in ["nobody may read", KEY, OPENAI_SECRET] {
        assert!(!node.process.log().contains(secret), "{secret}");
    }
}
