//! A model's own limits cannot be avoided by a request or batch for another model.

use serde_json::{Value, json};

use crate::harness::{Conf, Node, Upstream};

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
