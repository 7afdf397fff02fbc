//! Rate limits and budgets with `models`.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{OPENAI_SECRET, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Answer, Ask, Conf, Mock, Node, Upstream};

/// Each request costs a dollar, and the model `broken` always fails.
fn start() -> (Node, Upstream) {
    let upstream = Upstream::start(|exchange| {
        if String::from_utf8_lossy(&exchange.seen.body).contains("broken") {
            exchange.fail(503, &[]);
        } else {
            exchange.json(200, &chat_completion("pong", 1, 5));
        }
    });
    let mut conf = Conf::empty();
    conf.providers = provider(
        "openai",
        "openai",
        upstream.address,
        OPENAI_SECRET,
        "retries: {max: 0}",
    );
    let models = [
        "large",
        "small",
        "broken",
        "ruled",
        "renamed, upstream_name: large-2026-01-01",
    ];
    conf.models = models.map(|name| format!("  - {{name: {name}, provider: openai, price: {{input: 0, output: 200000}}, max_output_tokens: 5}}\n")).concat();
    conf.models += "  - {name: best, choices: [openai/large, openai/small]}\n";
    conf.models += "  - {name: shaky, choices: [openai/broken, openai/large, openai/small]}\n";
    conf.more += "routing_rules:\n  - {name: upgrade, when: \"model == 'ruled'\", targets: [{provider: openai, model: large}]}\n";
    (Node::start(&conf), upstream)
}

fn key_with(node: &Node, name: &str, field: &str, value: &Value) -> String {
    node.made_key(&json!({"name": name, "providers": [{"name": "openai"}], field: value}))
}

fn ask(node: &Node, key: &str, model: &str) -> Answer {
    node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(key))
}

fn budget(dollars: u32) -> Value {
    json!([{"limit_usd": dollars, "every": "never", "models": ["large"]}])
}

#[test]
fn the_model_that_serves_decides_for_every_owner() {
    let (node, upstream) = start();
    let mut keys = vec![
        key_with(&node, "budget", "budgets", &budget(2)),
        key_with(
            &node,
            "rate",
            "rate_limits",
            &json!([{"requests": 2, "every": "1d", "models": ["openai/lar*"]}]),
        ),
    ];
    for (kind, field) in [
        ("teams", "team"),
        ("customers", "customer"),
        ("access-profiles", "access_profile"),
    ] {
        node.made(kind, &json!({"name": "owner", "budgets": budget(2)}));
        keys.push(key_with(&node, field, field, &json!("owner")));
    }
    for key in &keys {
        for (requested, served) in [
            ("small", "small"),
            ("shaky", "large"),
            ("best", "large"),
            ("shaky", "small"),
            ("best", "small"),
        ] {
            assert_eq!(ask(&node, key, requested).status(), 200, "{requested}");
            assert_eq!(upstream.seen().last().unwrap().json()["model"], served);
        }
        for model in ["large", "openai/large", "renamed", "ruled"] {
            assert_contains(&ask(&node, key, model).text(), &["lar", "is used up"]);
        }
    }
}

#[test]
fn balances_and_overrides_apply_to_the_named_models_only() {
    const ID: &str = "team/late/usd/never/fixed/large";
    let (node, _upstream) = start();
    node.made("teams", &json!({"name": "late"}));
    let key = key_with(&node, "app", "team", &json!("late"));
    for model in ["large", "renamed", "small"] {
        assert_eq!(ask(&node, &key, model).status(), 200);
    }
    let team = json!({"budgets": [budget(2)[0], {"limit_usd": 9, "every": "never"}, {"limit_usd": 1, "every": "never", "models": ["smal"]}]});
    let written = node.call("PUT", "/api/teams/late", &team).text();
    assert_contains(&written, &["did you mean 'small'"]);
    node.printed(&format!("limits opening-balance {ID}"));
    assert_eq!(node.limit(ID)["used"], "2");
    assert_contains(&ask(&node, &key, "large").text(), &["is used up"]);
    node.printed(&format!("limits raise {ID} 3 --until 1d"));
    assert_eq!(ask(&node, &key, "large").status(), 200);
}

#[test]
fn batches_and_additional_models_cannot_bypass_it() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address)
        .limited("budgets: [{limit_usd: 1, every: never, enforcement: strict, models: [large]}]");
    conf.models += "  - {name: large, provider: anthropic, price: {input: 0, output: 200000}}\n";
    conf.models += "  - {name: best, choices: [anthropic/large, anthropic/claude-haiku-4-5]}\n";
    let node = Node::start(&conf);
    let batch = |models: &[&str]| {
        let requests = models
            .iter()
            .map(|model| json!({"custom_id": model, "params": chat(model, 50)}));
        node.post(
            "/v1/messages/batches",
            &json!({"requests": Vec::from_iter(requests)}),
        )
    };
    assert_contains(&batch(&["large"]).text(), &["more than the whole budget"]);
    assert_contains(
        &batch(&["claude-haiku-4-5", "large"]).text(),
        &["separate batch"],
    );
    assert_eq!(batch(&["best"]).status(), 200);

    let mut advised = chat("claude-haiku-4-5", 5);
    advised["tools"] = json!([{"type": "advisor_20260301", "name": "advisor", "model": "large"}]);
    assert_contains(
        &node.post("/v1/messages", &advised).text(),
        &["names the additional model 'large'"],
    );
}
