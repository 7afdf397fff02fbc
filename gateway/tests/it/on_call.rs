//! What the person on call learns of an outage, and can do about a limit.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{ADMIN, KEY, OTHER_KEY, key};
use crate::harness::upstream::chat_completion;
use crate::harness::wait::within;
use crate::harness::{Ask, Conf, Connection, Mock, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
/// Conditions begin and end only after some time.
const PATIENCE: Duration = Duration::from_secs(120);

/// The provider `anthropic` is overloaded while the flag is set, and `best` fails over from it.
fn overloaded() -> (Upstream, Conf, Arc<AtomicBool>) {
    let is_down = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_down);
    let upstream = Upstream::start(move |exchange| {
        if exchange.seen.path.ends_with("/completions") {
            exchange.json(200, &chat_completion("pong", 100, 50));
        } else if flag.load(Ordering::Relaxed) {
            let error = json!({"type": "overloaded_error", "message": "a quoted prompt"});
            exchange.json(529, &json!({"type": "error", "error": error}));
        } else {
            exchange.json(200, &json!({"data": [{"id": "claude-haiku-4-5"}]}));
        }
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += "  - {name: best, choices: [anthropic/claude-haiku-4-5, openai/gpt-4o-mini]}\n";
    (upstream, conf, is_down)
}

fn await_in_status(node: &Node, list: &str, mut meanwhile: impl FnMut()) -> Value {
    let found = within(PATIENCE, || {
        meanwhile();
        let status = node.shown("/api/status");
        let mut all = status[list].as_array().unwrap().iter();
        all.find(|it| it["type"] == "provider").cloned()
    });
    found.unwrap_or_else(|| panic!("no {list}: {}", node.shown("/api/status")))
}

fn cause_outage(node: &Node) -> Value {
    await_in_status(node, "conditions", || {
        let request = Ask::post(CHAT, &chat("best", 5)).bearer(KEY);
        assert_eq!(node.ask(&request).status(), 200);
    })
}

/// No request comes to notice the recovery.
fn end_outage_by_test(node: &Node, is_down: &AtomicBool) -> Value {
    is_down.store(false, Ordering::Relaxed);
    await_in_status(node, "resolved", || {
        node.shown("/api/providers/anthropic/test");
    })
}

#[test]
fn a_condition_says_since_when_and_why_and_is_kept_after_a_passed_test() {
    let (_upstream, conf, is_down) = overloaded();
    let node = Node::start(&conf);
    let condition = cause_outage(&node);
    assert_eq!(condition["error"], "status 529 overloaded_error");
    let since = gateway_admin::display::time(condition["since"].as_str().unwrap());
    for text in [node.printed("status"), node.admin("GET", "/").text()] {
        assert_contains(&text, &["529 overloaded_error", &since]);
        assert!(!text.contains("a quoted prompt"), "{text}");
    }

    let resolved = end_outage_by_test(&node, &is_down);
    assert!(
        resolved["until"].as_str() > resolved["since"].as_str(),
        "{resolved}"
    );
    eventually("no condition is left", || {
        node.printed("status")
            .starts_with("Nothing needs")
            .then_some(())
    });
    assert_contains(
        &node.printed("status"),
        &["RESOLVED", "529 overloaded_error"],
    );
    assert_contains(
        &node.admin("GET", "/").text(),
        &["Recently resolved", "529 overloaded_error"],
    );

    let permissions = json!([{"resource": "virtual-keys", "operations": ["read"]}]);
    node.made(
        "roles",
        &json!({"name": "keys", "permissions": permissions}),
    );
    let token = node.made("admin-tokens", &json!({"name": "keys", "role": "keys"}));
    let status = node.call_as(
        token["value"].as_str().unwrap(),
        "GET",
        "/api/status",
        &Value::Null,
    );
    assert_eq!(status.json()["resolved"], json!([]));
}

#[test]
fn a_provider_that_hangs_is_named_while_its_clients_wait() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let request = Ask::post(CHAT, &chat("gpt-4o-mini", 5))
        .bearer(KEY)
        .header("x-mock", "ttft=300000");
    let _waiting = [(); 3].map(|()| {
        let mut connection = Connection::open(node.data);
        connection.ask(&request);
        connection
    });
    let condition = await_in_status(&node, "conditions", || {});
    assert_eq!(condition["subject"], "openai");
    assert_contains(
        condition["error"].as_str().unwrap(),
        &["no response for", "waiting requests: 3"],
    );
    assert_eq!(node.metric("tyr_requests_total", ""), 0.0);
}

/// These tests need a browser.
mod system_tier {
    use super::*;

    #[test]
    fn browser_answers_the_person_on_call() {
        let (_upstream, mut conf, is_down) = overloaded();
        conf.keys = key("demo", KEY, "budgets: [{limit_usd: 100, every: 1M}]")
            + &key(
                "other",
                OTHER_KEY,
                "rate_limits: [{requests: 900, every: 1d}]",
            );
        conf.more = "governance: {users: {header: x-user, trusted_from: [127.0.0.1/32], rate_limits: [{requests: 2, every: 1d}]}}\n".to_owned();
        let node = Node::start(&conf);
        let browse = |stage: &str| {
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/console/on-call.mjs");
            let browser = Command::new("node")
                .args([script, stage])
                .env("ADMIN_URL", format!("http://{}", node.admin))
                .env("DATA_URL", format!("http://{}", node.data))
                .envs([
                    ("ADMIN_TOKEN", ADMIN),
                    ("KEY", OTHER_KEY),
                    ("TZ", "Asia/Tokyo"),
                ])
                .status();
            assert!(browser.expect("node starts").success(), "{stage}");
        };
        cause_outage(&node);
        browse("outage");
        end_outage_by_test(&node, &is_down);
        browse("afterwards");
    }
}
