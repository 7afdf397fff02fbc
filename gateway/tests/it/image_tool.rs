//! The models of OpenAI's image tool and of SVG output: who may use them, and what they cost.

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OTHER_KEY, model};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const AZURE: &str = "x-ms-oai-image-generation-deployment";

/// Each response has a picture of 1,000 tokens. With `svg`, `dear` writes as many.
/// [`OTHER_KEY`] may not use the default model.
fn start() -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        let usage = json!({"input_tokens": 0, "output_tokens": 1});
        let picture = json!({"image_gen": {"input_tokens": 0, "output_tokens": 1000}});
        let svg = exchange.seen.json().to_string().contains("svg");
        let svg = svg.then(|| json!({"model": "dear", "input_tokens": 0, "output_tokens": 1000}));
        let answer = if exchange.seen.path.contains("images") {
            json!({"usage": picture["image_gen"], "svg_usage": svg})
        } else {
            json!({
                "service_tier": exchange.seen.json()["service_tier"],
                "status": "completed", "usage": usage, "tool_usage": picture, "output": [{"svg_usage": svg}],
            })
        };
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

#[test]
fn the_author_of_svg_must_be_allowed_and_is_charged_beside_the_picture() {
    let (_upstream, node) = start();
    let request = json!({"model": "cheap", "output_format": "svg", "svg": {"model": "dear"}});
    let mut tool = request.clone();
    tool["type"] = json!("image_generation");
    let direct = |key| Ask::post("/v1/images/generations", &request).bearer(key);
    for (at, allowed) in [direct(KEY), ask(&tool, None, KEY)].iter().enumerate() {
        assert_eq!(node.ask(allowed).status(), 200);
        let record = eventually("the request has a record", || {
            node.records().into_iter().nth(at)
        });
        assert_eq!(record.cost_nano_usd / 1_000_000, 10 + 120);
    }
    for refused in [direct(OTHER_KEY), ask(&tool, None, OTHER_KEY)] {
        assert_eq!(node.ask(&refused).status(), 403);
    }
}

#[test]
fn the_tier_of_the_text_model_does_not_apply_to_the_picture() {
    let (_upstream, node) = start();
    let tools = [image_tool(Some("cheap"))];
    let body =
        json!({"model": "gpt-4o-mini", "input": "hi", "tools": tools, "service_tier": "ultrafast"});
    assert_eq!(node.post("/v1/responses", &body).status(), 200);
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd / 1_000_000, 10);
}
