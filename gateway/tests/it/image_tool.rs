//! The model of OpenAI's image tool: who may use it, and what it costs.

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OTHER_KEY, model};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const AZURE: &str = "x-ms-oai-image-generation-deployment";

/// Each response has a picture of 1,000 tokens. [`OTHER_KEY`] may not use the default model.
fn start() -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 0, "output_tokens": 1});
        let picture = json!({"image_gen": {"input_tokens": 0, "output_tokens": 1000}});
        let answer = json!({"status": "completed", "usage": usage, "tool_usage": picture});
        exchange.json(200, &answer);
    });
    let mut conf = Conf::for_upstream(upstream.address);
    for (name, price) in [("gpt-image-2.6-sunburst", 30), ("cheap", 10), ("dear", 120)] {
        let price = format!("{{input: 1, output: {price}}}");
        conf.models += &model(name, "openai", &price, 1_000);
    }
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: openai}}]}}\n  \
         - {{name: other, value: {OTHER_KEY}, providers: [{{name: openai, models: [gpt-4o-mini, cheap]}}]}}\n"
    );
    let node = Node::start(&conf);
    (upstream, node)
}

fn ask(tool: &Value, header: Option<&str>, key: &str) -> Ask {
    let body = json!({"model": "gpt-4o-mini", "input": "hi", "tools": [tool]});
    let ask = Ask::post("/v1/responses", &body).bearer(key);
    match header {
        Some(model) => ask.header(AZURE, model),
        None => ask,
    }
}

fn image_tool(model: Option<&str>) -> Value {
    json!({"type": "image_generation", "model": model})
}

#[test]
fn the_key_must_be_allowed_to_use_the_model_of_the_tool() {
    let (upstream, node) = start();
    for (tool, header, status) in [
        (image_tool(Some("cheap")), None, 200),
        (image_tool(Some("dear")), None, 403),
        (image_tool(None), None, 403),
        (image_tool(Some("cheap")), Some("dear"), 403),
        // Some clients send the header with every request.
        (json!({"type": "function", "name": "a"}), Some("dear"), 200),
    ] {
        let answer = node.ask(&ask(&tool, header, OTHER_KEY));
        assert_eq!(answer.status(), status, "{tool}, {header:?}");
    }
    assert_eq!(upstream.count(), 2);
}

#[test]
fn a_picture_costs_the_most_expensive_model_that_may_have_made_it() {
    let (_upstream, node) = start();
    let cases = [
        (None, None, 30),
        (Some("cheap"), None, 10),
        (Some("dear"), None, 120),
        (None, Some("dear"), 120),
        (None, Some("cheap"), 30),
    ];
    for (at, (model, header, price)) in cases.into_iter().enumerate() {
        let answer = node.ask(&ask(&image_tool(model), header, KEY));
        assert_eq!(answer.status(), 200, "{}", answer.text());
        let cost = eventually("the request has a record", || {
            node.records().get(at).map(|record| record.cost_nano_usd)
        });
        assert_eq!(cost / 1_000_000, price, "{model:?}, {header:?}");
    }
}
