//! Every kind of usage that providers bill, priced to the nano-dollar by the
//! price list in the binary.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::harness::{Ask, Conf, Node, Upstream};

/// A recorded answer and what its provider bills for it.
#[derive(Deserialize)]
struct Call {
    what: String,
    path: String,
    model: String,
    /// Fields of the request beside model and messages.
    #[serde(default)]
    request: Value,
    answer: Value,
    #[serde(default = "yes")]
    streams: bool,
    /// Units, and the published price in US dollars per million of them.
    bill: Vec<(u64, f64)>,
}

fn yes() -> bool {
    true
}

impl Call {
    fn nano_usd(&self) -> u64 {
        let nano = |(units, dollars): &(u64, f64)| units * (dollars * 1_000.0).round() as u64;
        self.bill.iter().map(nano).sum()
    }

    /// The model's line of the configuration.
    fn entry(&self) -> String {
        let provider = match self.path.as_str() {
            "/v1/messages" => "anthropic",
            _ => "openai",
        };
        let name = &self.model;
        format!("  - {{name: {name}, provider: {provider}, price: catalogue}}\n")
    }

    fn body(&self, stream: bool) -> Value {
        let mut body = self.request.clone();
        if body.is_null() {
            body = json!({});
        }
        body["model"] = json!(self.model);
        let said = json!([{"role": "user", "content": "hi"}]);
        match self.path.as_str() {
            "/v1/embeddings" | "/v1/responses" => body["input"] = json!("hi"),
            _ => body["messages"] = said,
        }
        if self.path == "/v1/messages" {
            body["max_tokens"] = json!(1_000);
        }
        if stream {
            body["stream"] = json!(true);
        }
        body
    }

    /// The same answer as the events of its protocol.
    fn events(&self) -> Vec<String> {
        let usage = &self.answer["usage"];
        match self.path.as_str() {
            "/v1/responses" => {
                vec![json!({"type": "response.completed", "response": self.answer}).to_string()]
            }
            "/v1/messages" => {
                let begun =
                    json!({"usage": {"input_tokens": usage["input_tokens"], "output_tokens": 1}});
                let delta = json!({"stop_reason": "end_turn"});
                vec![
                    json!({"type": "message_start", "message": begun}).to_string(),
                    json!({"type": "message_delta", "delta": delta, "usage": usage}).to_string(),
                    json!({"type": "message_stop"}).to_string(),
                ]
            }
            _ => {
                let mut last = self.answer.clone();
                last["choices"] = json!([{"index": 0, "delta": {}, "finish_reason": "stop"}]);
                vec![last.to_string(), "[DONE]".to_owned()]
            }
        }
    }
}

#[test]
fn every_kind_of_usage_costs_what_its_provider_publishes() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/billing.json");
    let calls: Vec<Call> = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let next: Arc<Mutex<(Value, Option<Vec<String>>)>> = Arc::default();
    let script = Arc::clone(&next);
    let upstream = Upstream::start(move |exchange| {
        let (answer, events) = script.lock().unwrap().clone();
        let Some(events) = events else {
            return exchange.json(200, &answer);
        };
        exchange.stream();
        events.iter().for_each(|event| {
            exchange.event(event);
        });
        exchange.end();
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models = calls
        .iter()
        .map(Call::entry)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    let node = Node::start(&conf);
    let mut expected = Vec::new();
    for call in &calls {
        for stream in [false, true] {
            if stream && !call.streams {
                continue;
            }
            *next.lock().unwrap() = (call.answer.clone(), stream.then(|| call.events()));
            let answer = node.ask(&Ask::post(&call.path, &call.body(stream)));
            assert_eq!(answer.status(), 200, "{}: {}", call.what, answer.text());
            let what = format!(
                "{}, {}",
                call.what,
                if stream { "streamed" } else { "whole" }
            );
            expected.push((what, call.nano_usd(), "reported".to_owned()));
        }
    }
    let records = node.records_exactly(expected.len()).into_iter();
    let billed: Vec<_> = records
        .zip(&expected)
        .map(|(record, (what, ..))| (what.clone(), record.cost_nano_usd, record.basis))
        .collect();
    assert_eq!(billed, expected);
}

#[test]
fn the_fallback_of_a_provider_costs_its_own_price() {
    let upstream = Upstream::start(|exchange| {
        let mut answer = crate::harness::upstream::chat_completion("hi", 0, 1_000);
        answer["model"] = "big".into();
        exchange.json(200, &answer);
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &crate::harness::conf::model("big", "openai", "{input: 0, output: 100}", 2_000);
    let node = Node::start(&conf);
    let body = json!({"model": "gpt-4o-mini", "models": ["big"],
        "messages": [{"role": "user", "content": "hi"}]});
    assert_eq!(node.post("/v1/chat/completions", &body).status(), 200);
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 100_000_000);
}

/// Each of the two calls has 1,000 tokens. `first` costs $1 per million, `quick` and `plain` $10.
/// `plain` has no fast mode, and the others cost twice as much in it.
#[test]
fn each_model_is_charged_at_its_own_speed() {
    let upstream = Upstream::start(|exchange| {
        let request = exchange.seen.json();
        let call = |kind, model: &Value| json!({"type": kind, "model": model, "input_tokens": 1, "output_tokens": 1000});
        let calls = [
            call("message", &request["model"]),
            call("fallback_message", &request["fallbacks"][0]["model"]),
        ];
        let reports = &request["metadata"];
        let usage = json!({"input_tokens": 1, "output_tokens": 1000, "speed": reports["speed"], "iterations": calls});
        exchange.json(200, &json!({"model": reports["by"], "usage": usage}));
    });
    let mut conf = Conf::for_upstream(upstream.address);
    for (name, price) in [
        ("first", "{input: 0, output: 1, speed: {fast: 2}}"),
        ("quick", "{input: 0, output: 10, speed: {fast: 2}}"),
        ("plain", "{input: 0, output: 10}"),
    ] {
        conf.models += &crate::harness::conf::model(name, "anthropic", price, 2_000);
    }
    let node = Node::start(&conf);
    let at = |speed: &str| json!({"model": "quick", "speed": speed});
    let cases = [
        // As in a stream, which reports the model and speed of its beginning.
        ("fast", json!({"model": "quick"}), ("first", "fast"), 22),
        ("fast", json!({"model": "plain"}), ("first", "fast"), 12),
        ("fast", at("standard"), ("first", "fast"), 12),
        ("standard", at("fast"), ("first", "standard"), 21),
        ("fast", json!({"model": "quick"}), ("quick", "standard"), 12),
        ("standard", at("fast"), ("quick", "fast"), 21),
    ];
    for (at, (speed, fallback, (by, reported), millis)) in cases.into_iter().enumerate() {
        let body = json!({"model": "first", "max_tokens": 1000, "speed": speed, "fallbacks": [fallback],
            "metadata": {"by": by, "speed": reported}, "messages": [{"role": "user", "content": "hi"}]});
        assert_eq!(node.post("/v1/messages", &body).status(), 200);
        let cost = node.records_exactly(at + 1)[at].cost_nano_usd;
        assert_eq!(cost, millis * 1_000_000, "{body}");
    }
}

#[test]
fn the_model_that_vertex_ai_chooses_must_be_allowed_and_costs_its_own_price() {
    use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY, model, provider};
    let usage = json!({"promptTokenCount": 1, "candidatesTokenCount": 1000});
    let answer = json!({"modelVersion": "large-001", "usageMetadata": usage});
    let upstream = Upstream::start(move |exchange| exchange.json(200, &answer));
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = provider("google", "gemini", upstream.address, OPENAI_SECRET, "");
    conf.models = model("small", "google", "{input: 0, output: 1}", 2_000)
        + &model("large", "google", "{input: 0, output: 100}", 2_000);
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: google}}]}}\n  \
         - {{name: other, value: {OTHER_KEY}, providers: [{{name: google, models: [small]}}]}}\n"
    );
    let node = Node::start(&conf);
    let routings = [
        json!({"autoMode": {}}),
        json!({"manualMode": {"modelName": "large"}}),
    ];
    let ask = |routing: &Value, key| {
        let body = json!({"contents": [], "generationConfig": {"routingConfig": routing}});
        let ask = Ask::post("/v1beta/models/small:generateContent", &body);
        node.ask(&ask.bearer(key)).status()
    };
    for (at, routing) in routings.iter().enumerate() {
        assert_eq!(ask(routing, KEY), 200, "{routing}");
        assert_eq!(node.records_exactly(at + 1)[at].cost_nano_usd, 100_000_000);
    }
    for routing in &routings {
        assert_eq!(ask(routing, OTHER_KEY), 403, "{routing}");
    }
}

#[test]
fn compaction_costs_the_tier_that_it_asks_for() {
    let usage = json!({"usage": {"input_tokens": 1000, "output_tokens": 0}});
    let upstream = Upstream::start(move |exchange| exchange.json(200, &usage));
    let mut conf = Conf::for_upstream(upstream.address);
    let price = "{input: 1, output: 1, tiers: {priority: {input: 3}}}";
    conf.models += &crate::harness::conf::model("m", "openai", price, 2_000);
    let node = Node::start(&conf);
    let body = json!({"model": "m", "input": "hi", "service_tier": "priority"});
    assert_eq!(node.post("/v1/responses/compact", &body).status(), 200);
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 3_000_000);
}

#[test]
fn a_prompt_that_is_reported_as_zero_is_estimated() {
    let upstream = Upstream::start(|exchange| {
        let answer = if exchange.seen.path.ends_with("/messages") {
            json!({"type": "message", "content": [], "stop_reason": "end_turn",
                "usage": {"input_tokens": 0, "output_tokens": 0}})
        } else {
            crate::harness::upstream::chat_completion("hi", 0, 0)
        };
        exchange.json(200, &answer);
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &crate::harness::conf::model("m", "anthropic", "{input: 1, output: 1}", 2_000);
    let node = Node::start(&conf);
    for (path, model) in [
        ("/v1/chat/completions", "gpt-4o-mini"),
        ("/v1/messages", "m"),
    ] {
        let body = crate::harness::api::chat(model, 10);
        assert_eq!(node.post(path, &body).status(), 200);
    }
    for record in node.records_exactly(2) {
        assert!(record.cost_nano_usd > 0, "{record:?}");
        assert_eq!(record.basis, "partial_estimate");
    }
}

#[test]
fn a_count_that_the_usage_lacks_is_not_free() {
    let rows = [
        (json!({"completion_tokens": 5}), None, Some(5)),
        (
            json!({"prompt_tokens": null, "completion_tokens": 5}),
            None,
            Some(5),
        ),
        (json!({"prompt_tokens": 7}), Some(7), None),
        (
            json!({"completion_tokens": 5, "total_tokens": 12}),
            Some(7),
            Some(5),
        ),
        (
            json!({"prompt_tokens": 7, "total_tokens": 12}),
            Some(7),
            Some(5),
        ),
    ];
    for (usage, input, output) in rows {
        let reported = usage.clone();
        let upstream = Upstream::start(move |exchange| {
            let mut answer = crate::harness::upstream::chat_completion("hello", 0, 0);
            answer["usage"] = reported.clone();
            if exchange.seen.json()["stream"] != true {
                return exchange.json(200, &answer);
            }
            exchange.stream();
            exchange.event(&crate::harness::upstream::chat_chunk("hello"));
            exchange.event(&json!({"choices": [], "usage": reported}).to_string());
            exchange.event("[DONE]");
            exchange.end();
        });
        let node = Node::start(&Conf::for_upstream(upstream.address));
        for stream in [false, true] {
            let mut body = crate::harness::api::chat("gpt-4o-mini", 10);
            body["stream"] = stream.into();
            assert_eq!(node.post("/v1/chat/completions", &body).status(), 200);
        }
        for record in node.records_exactly(2) {
            for (found, known) in [(record.input, input), (record.output, output)] {
                assert!(
                    known.map_or(found > 0, |it| found == it),
                    "{usage} {record:?}"
                );
            }
            let is_exact = input.and(output).is_some();
            assert_eq!(record.basis == "reported", is_exact, "{usage} {record:?}");
        }
    }
}

#[test]
fn priority_costs_more_at_fireworks_although_it_is_not_reported() {
    let upstream = answers_as("any");
    let price = "{input: 1, output: 0, tiers: {priority: {input: 3}}}";
    for (name, model, cost) in [
        ("proxy", "accounts/fireworks/models/m", 30_000_000),
        ("fireworks_ai", "m", 30_000_000),
        ("fireworks_ai-2", "m", 30_000_000),
        ("proxy", "m", 10_000_000),
    ] {
        use crate::harness::conf::{KEY, provider};
        let mut conf = Conf::empty();
        conf.providers = provider(name, "openai", upstream.address, "secret", "");
        conf.models = format!(
            "  - {{name: fast, upstream_name: {model}, provider: {name}, price: {price}}}\n"
        );
        conf.keys = format!("  - {{name: app, value: {KEY}, providers: [{{name: {name}}}]}}\n");
        let node = Node::start(&conf);
        let mut body = crate::harness::api::chat("fast", 10);
        body["service_tier"] = "priority".into();
        assert_eq!(node.post("/v1/chat/completions", &body).status(), 200);
        assert_eq!(node.records_exactly(1)[0].cost_nano_usd, cost, "{model}");
    }
}

/// A provider whose answers name `model`, with 10,000 tokens of input and 2,000 of output.
fn answers_as(model: &'static str) -> Upstream {
    Upstream::start(move |exchange| {
        let mut answer = crate::harness::upstream::chat_completion("hi", 10_000, 2_000);
        answer["model"] = model.into();
        exchange.json(200, &answer);
    })
}

fn ask_for(node: &Node, model: &str, others: &[&str]) -> u16 {
    let body = json!({"model": model, "models": others, "max_tokens": 2_000,
        "messages": [{"role": "user", "content": "hi"}]});
    node.post("/v1/chat/completions", &body).status()
}

#[test]
fn a_spent_budget_refuses_a_free_model_with_a_paid_fallback() {
    let upstream = answers_as("big");
    let mut conf =
        Conf::for_upstream(upstream.address).limited("budgets: [{limit_usd: 0.2, every: 1Y}]");
    conf.models += &crate::harness::conf::model("big", "openai", "{input: 0, output: 100}", 2_000);
    conf.models += &crate::harness::conf::model("gift", "openai", "free", 2_000);
    let node = Node::start(&conf);
    assert_eq!(ask_for(&node, "gift", &["big"]), 200);
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 200_000_000);
    assert_eq!(ask_for(&node, "gift", &["big"]), 429);
    assert_eq!(ask_for(&node, "gift", &[]), 200);
}

#[test]
fn a_router_costs_its_fee_and_the_model_that_it_chooses() {
    let upstream = answers_as("gpt-5-2025-08-07");
    let start = |budget: &str| {
        let mut conf = Conf::for_upstream(upstream.address).limited(budget);
        conf.providers += &crate::harness::conf::provider(
            "azure_ai",
            "openai",
            upstream.address,
            "sk-azure-secret",
            "",
        );
        conf.models += "  - {name: model-router, provider: azure_ai, price: catalogue}\n";
        conf.models += "  - {name: dear, provider: azure_ai, price: {input: 1, output: 100}}\n";
        conf.keys = conf.keys.replace("{name: openai", "{name: azure_ai");
        Node::start(&conf)
    };
    let node = start("budgets: [{limit_usd: 1, every: 1Y, enforcement: strict}]");
    assert_eq!(ask_for(&node, "model-router", &[]), 200);
    let (fee, model) = (10_000 * 140, 10_000 * 1_250 + 2_000 * 10_000);
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, fee + model);
    // It may choose `dear`, whose answer costs $0.20.
    let node = start("budgets: [{limit_usd: 0.1, every: 1Y, enforcement: strict}]");
    assert_eq!(ask_for(&node, "model-router", &[]), 429);
    let question = json!({"key": "demo", "model": "model-router", "max_tokens": 2_000});
    let explained = node.call("POST", "/api/explain", &question).text();
    assert!(explained.contains(r#""status":429"#), "{explained}");
}

#[test]
fn an_unknown_choice_of_a_router_costs_as_much_as_the_dearest_entry() {
    let upstream = answers_as("unknown");
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += "  - {name: model-router, provider: openai, price: {input: 1, output: 0}}\n";
    conf.models += "  - {name: dear, provider: openai, price: {input: 0, output: 1000}}\n";
    let node = Node::start(&conf);
    assert_eq!(ask_for(&node, "model-router", &[]), 200);
    assert_eq!(
        node.records_exactly(1)[0].cost_nano_usd,
        10_000 * 1_000 + 2_000 * 1_000_000
    );
}

#[test]
fn a_router_without_other_entries_has_no_free_output() {
    for name in ["unknown", "mine", "model-router-2025-11-18", ""] {
        let upstream = answers_as(name);
        let budget = "budgets: [{limit_usd: 0.15, every: 1Y, enforcement: strict}]";
        let mut conf = Conf::for_upstream(upstream.address).limited(budget);
        conf.models = "  - {name: mine, base_model: model-router, provider: openai, price: {input: 1, output: 0}}\n".into();
        conf.models += "  - {name: embedding, provider: openai, price: {input: 90, output: 0}}\n";
        let node = Node::start(&conf);
        assert_eq!(ask_for(&node, "mine", &[]), 200);
        let record = &node.records_exactly(1)[0];
        assert_eq!(
            record.cost_nano_usd,
            10_000 * 6_000 + 2_000 * 30_000,
            "{name}"
        );
        assert_eq!(record.basis, "partial_estimate");
        assert_eq!(
            ask_for(&node, "mine", &[]),
            429,
            "its output is reserved too"
        );
    }
}
