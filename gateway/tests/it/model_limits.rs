//! A model's own limits cannot be avoided by a request or batch for another model.

use serde_json::{Value, json};

use crate::harness::{Ask, Conf, Node, Upstream};

const HAIKU: &str = "claude-haiku-4-5";

fn start(limit: &str) -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 1, "output_tokens": 1});
        let id = format!("id_{}", exchange.number);
        exchange.json(200, &json!({"id": id, "content": [], "usage": usage}));
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &format!(
        "  - {{name: limited, provider: anthropic, price: {{input: 1, output: 1}}, {limit}}}\n"
    );
    (upstream, Node::start(&conf))
}

fn message(model: &str) -> Value {
    json!({"model": model, "max_tokens": 10, "messages": [{"role": "user", "content": "hi"}]})
}

#[test]
fn an_additional_model_with_a_limit_on_usage_is_refused() {
    for (limit, status) in [
        ("budgets: [{limit_usd: 1, every: 1d}]", 403),
        ("rate_limits: [{tokens: 9000, every: 1m}]", 403),
        ("rate_limits: [{requests: 9, every: 1m}]", 200),
        ("budgets: [{limit_usd: 1, every: 1d, shadow: true}]", 200),
    ] {
        let (upstream, node) = start(limit);
        let advised = |model| {
            let mut body = message(model);
            body["tools"] =
                json!([{"type": "advisor_20260301", "name": "advisor", "model": "limited"}]);
            node.post("/v1/messages", &body).status()
        };
        assert_eq!(advised(HAIKU), status, "{limit}");
        assert_eq!(upstream.count(), usize::from(status == 200));
        assert_eq!(advised("limited"), 200, "its own limits count this request");
    }
}

#[test]
fn a_model_with_a_budget_needs_a_batch_of_its_own() {
    let (_upstream, node) = start("budgets: [{limit_usd: 1, every: 1d}]");
    let batch = |models: [&str; 2]| {
        let requests =
            [0, 1].map(|n| json!({"custom_id": format!("r{n}"), "params": message(models[n])}));
        node.post("/v1/messages/batches", &json!({"requests": requests}))
    };
    let mixed = batch([HAIKU, "limited"]);
    assert_eq!(mixed.status(), 400, "{}", mixed.text());
    assert!(mixed.text().contains("separate batch"), "{}", mixed.text());
    assert_eq!(batch(["limited", "limited"]).status(), 200);
}

#[test]
fn a_model_in_an_unknown_field_counts_only_if_it_is_one() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    let narrow = "sk-tyr-test-of-one-model-001";
    conf.keys += &format!(
        "  - {{name: narrow, value: {narrow}, providers: [{{name: openai, models: [gpt-4o-mini]}}]}}\n"
    );
    let node = Node::start(&conf);
    let mut devices: Vec<_> = (0..100)
        .map(|it| json!({"model": format!("scanner-{it}")}))
        .collect();
    let harmless = json!(devices);
    devices.push(json!({"model": "gpt-3.5-turbo-instruct"}));
    // The status for the key with all models, and for the narrow one.
    for (field, value, expected) in [
        ("device", json!({"model": "scanner-7"}), [200, 200]),
        (
            "device",
            json!({"models": ["default"], "fallbacks": "x"}),
            [200, 200],
        ),
        (
            "tools",
            json!([{"type": "function", "model": "scanner-7"}]),
            [200, 200],
        ),
        ("devices", harmless, [200, 200]),
        ("trace", json!({"model": "openai/gpt-4o-mini"}), [200, 200]),
        ("devices", json!(devices), [200, 403]),
        ("judge", json!({"model": "gpt-6-luna"}), [200, 403]),
        ("judge", json!({"model": "openai/gpt-6-luna"}), [200, 403]),
        ("judge", json!({"model": "claude-haiku-4-5"}), [200, 403]),
        ("models", json!(["unpriced"]), [403, 403]),
        ("fallbacks", json!([{"model": "unpriced"}]), [403, 403]),
        (
            "tools",
            json!([{"type": "advisor", "model": "unpriced"}]),
            [403, 403],
        ),
    ] {
        let mut body = json!({"model": "gpt-4o-mini", "messages": []});
        body[field] = value;
        let request = || Ask::post("/v1/chat/completions", &body);
        let statuses = [request(), request().bearer(narrow)].map(|it| node.ask(&it).status());
        assert_eq!(statuses, expected, "{body}");
    }
}
