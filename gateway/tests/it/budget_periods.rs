//! Budgets in a time zone, and prepaid credit.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::conf::model;
use crate::harness::store::{Sqlite, Store};
use crate::harness::upstream::chat_completion;
use crate::harness::{Answer, Conf, Node, Upstream};

/// A node at which each request costs a dollar.
fn start(store: &dyn Store, budget: &str) -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1, 5)));
    let mut conf = Conf::for_upstream(upstream.address).limited(&format!("budgets: [{budget}]"));
    conf.models = model("m", "openai", "{input: 0, output: 200000}", 5);
    conf.more = "retention: {usage: 1d}\n".into();
    (upstream, Node::start(&store.under(conf)))
}

fn spend(node: &Node) -> Answer {
    let response = node.post("/v1/chat/completions", &chat("m", 5));
    node.settled("demo", "usd");
    response
}

#[test]
fn a_budget_resets_at_local_midnight() {
    let budget = "{limit_usd: 1, every: 1M, timezone: America/St_Johns}";
    let (_upstream, mut node) = start(&Sqlite, budget);
    for (time, status, resets_at) in [
        ("2060-06-30T23:00:00Z", 200, "2060-07-01T02:30:00Z"),
        ("2060-07-01T02:20:00Z", 429, "2060-07-01T02:30:00Z"),
        ("2060-07-01T02:30:00Z", 200, "2060-08-01T02:30:00Z"),
        ("2060-11-01T12:00:00Z", 200, "2060-12-01T03:30:00Z"),
    ] {
        node.restart_at(time);
        assert_eq!(spend(&node).status(), status, "{time}");
        assert_eq!(node.standing_of("demo", "usd")["resets_at"], resets_at);
    }
    let reset = json!({"limit": "virtual_key/demo/usd/1M~America:St_Johns/calendar"});
    assert_eq!(node.call("POST", "/api/limits/reset", &reset).status(), 200);
    assert_eq!(spend(&node).status(), 200);
}

#[test]
fn naming_utc_keeps_the_counter() {
    let (_upstream, node) = start(&Sqlite, "{limit_usd: 1, every: 1d, timezone: UTC}");
    let standing = node.standing_of("demo", "usd");
    assert_eq!(standing["id"], "virtual_key/demo/usd/1d/calendar");
}

pub fn prepaid_credit_stays_spent_until_it_is_raised(store: &dyn Store) {
    let (_upstream, mut node) = start(store, "{limit_usd: 2, every: never}");
    for time in ["2060-01-01T00:00:00Z", "2070-01-01T00:00:00Z"] {
        assert_eq!(spend(&node).status(), 200);
        node.restart_at(time);
    }
    let refused = spend(&node);
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.header("retry-after"), None);
    assert_eq!(refused.header("x-should-retry"), Some("false"));
    assert!(!refused.text().contains("resets"), "{}", refused.text());
    assert_eq!(node.standing_of("demo", "usd")["resets_at"], Value::Null);

    let id = "virtual_key/demo/usd/never/fixed";
    let raise = |body| node.call("POST", "/api/limit-overrides", &body).status();
    assert_eq!(
        raise(json!({"limit": id, "limit_usd": 3, "periods": 1})),
        400
    );
    assert_eq!(raise(json!({"limit": id, "limit_usd": 3})), 201);
    assert_eq!([spend(&node).status(), spend(&node).status()], [200, 429]);
}
