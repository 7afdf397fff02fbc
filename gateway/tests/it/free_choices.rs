//! A budget limits only the choices that cost money.

use serde_json::json;

use crate::harness::api::chat;
use crate::harness::conf::{model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Conf, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";

/// A response of `paid` costs a dollar. `own` and `down` are free, and `down` fails.
fn start(budget: &str) -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        if exchange.seen.json()["model"] == "down" {
            exchange.fail(500, &[])
        } else {
            exchange.json(200, &chat_completion("pong", 1, 100))
        }
    });
    let mut conf = Conf::for_upstream(upstream.address).limited(&format!("budgets: [{budget}]"));
    conf.providers += &provider(
        "gpu",
        "openai",
        upstream.address,
        "none",
        "retries: {max: 0}",
    );
    conf.keys = conf.keys.replace("anthropic", "gpu");
    conf.models = model("paid", "openai", "{input: 0, output: 10000}", 100)
        + &model("own", "openai", "free", 100)
        + &model("down", "gpu", "free", 100)
        + "  - {name: first, choices: [openai/own, openai/paid]}\n"
        + "  - {name: last, choices: [openai/paid, openai/own]}\n"
        + "  - {name: failover, choices: [gpu/down, openai/paid, openai/own]}\n"
        + "  - {name: outage, choices: [gpu/down, openai/paid]}\n";
    (upstream, Node::start(&conf))
}

#[test]
fn a_spent_budget_leaves_the_free_choices() {
    for enforcement in ["eventual", "strict", "strict, on_tight: clamp"] {
        let budget = format!("{{limit_usd: 1, every: never, enforcement: {enforcement}}}");
        let (upstream, node) = start(&budget);
        for (name, status, reached) in [
            ("last", 200, "paid"),
            ("first", 200, "own"),
            ("last", 200, "own"),
            ("failover", 200, "own"),
            ("paid", 429, "own"),
            ("outage", 500, "down"),
        ] {
            let response = node.post(CHAT, &chat(name, 100));
            assert_eq!(response.status(), status, "{name}: {}", response.text());
            assert_eq!(upstream.seen().pop().unwrap().json()["model"], reached);
            assert_eq!(node.settled("demo", "usd")["used"], "1");
        }
        let question = json!({"key": "demo", "model": "last"});
        let explained = node.call("POST", "/api/explain", &question).json();
        assert_eq!(explained["chosen"], "openai/own", "{explained}");
        let skipped = &explained["skipped"][0];
        assert_eq!(skipped["model"], "openai/paid");
        assert!(
            skipped["why"].to_string().contains("is used up"),
            "{skipped}"
        );
    }
}

#[test]
fn a_budget_clamps_only_paid_choices() {
    let (upstream, node) =
        start("{limit_usd: 0.2, every: 1Y, enforcement: strict, on_tight: clamp}");
    for (name, header, bound) in [("first", None, 100), ("outage", Some("20"), 20)] {
        let response = node.post(CHAT, &chat(name, 100));
        assert_eq!(response.header("x-tyr-clamped"), header, "{name}");
        assert_eq!(upstream.seen().pop().unwrap().json()["max_tokens"], bound);
        node.settled("demo", "usd");
    }
}
