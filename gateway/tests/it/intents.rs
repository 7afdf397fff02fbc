//! Sends one intent in every client protocol to every model of Anthropic, OpenAI and Google in the
//! built-in price list. Whatever a model would refuse of one client's request, it must refuse of all.
//!
//! `refusal` follows the vendors' documentation, and shares no code with the gateway.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, provider};
use crate::harness::upstream::Seen;
use crate::harness::{Ask, Conf, Node, Upstream};

const PRICES: &str = include_str!("../../prices/src/builtin.json");

/// The fields of each intent for chat completions, the Responses API, Anthropic's API and Google's.
fn intents() -> Vec<(&'static str, [Value; 4])> {
    let effort = |word: &'static str, level: &str| {
        (
            word,
            [
                json!({"reasoning_effort": word}),
                json!({"reasoning": {"effort": word}}),
                json!({"thinking": {"type": "adaptive"}, "output_config": {"effort": word}}),
                json!({"generationConfig": {"thinkingConfig": {"thinkingLevel": level}}}),
            ],
        )
    };
    let schema = json!({"type": "object", "properties": {}, "additionalProperties": false});
    let sampling = json!({"temperature": 0.2, "top_p": 0.9});
    vec![
        effort("low", "MINIMAL"),
        effort("xhigh", "HIGH"),
        effort("max", "MEDIUM"),
        (
            "no reasoning",
            [
                json!({"reasoning_effort": "none"}),
                json!({"reasoning": {"effort": "none"}}),
                json!({"thinking": {"type": "disabled"}}),
                json!({"generationConfig": {"thinkingConfig": {"thinkingBudget": 0}}}),
            ],
        ),
        (
            "a long response",
            [
                json!({"max_tokens": 900_000, "reasoning_effort": "high"}),
                json!({"max_output_tokens": 900_000, "reasoning": {"effort": "high"}}),
                json!({"max_tokens": 900_000, "thinking": {"type": "enabled", "budget_tokens": 800_000}}),
                json!({"generationConfig": {"maxOutputTokens": 900_000, "thinkingConfig": {"thinkingBudget": 60_000}}}),
            ],
        ),
        (
            "sampling",
            [
                sampling.clone(),
                sampling.clone(),
                sampling,
                json!({"generationConfig": {"temperature": 0.2, "topP": 0.9}}),
            ],
        ),
        (
            "a forced call",
            [
                json!({"tools": [{"type": "function", "function": {"name": "f", "parameters": schema}}],
                "tool_choice": {"type": "function", "function": {"name": "f"}}}),
                json!({"tools": [{"type": "function", "name": "f", "parameters": schema}], "tool_choice": {"type": "function", "name": "f"}}),
                json!({"tools": [{"name": "f", "input_schema": schema}], "tool_choice": {"type": "tool", "name": "f"}}),
                json!({"tools": [{"functionDeclarations": [{"name": "f", "parametersJsonSchema": schema}]}],
                "toolConfig": {"functionCallingConfig": {"mode": "ANY"}}}),
            ],
        ),
        (
            "a schema",
            [
                json!({"response_format": {"type": "json_schema", "json_schema": {"name": "s", "schema": schema}}}),
                json!({"text": {"format": {"type": "json_schema", "name": "s", "schema": schema}}}),
                json!({"output_config": {"format": {"type": "json_schema", "schema": schema}}}),
                json!({"generationConfig": {"responseMimeType": "application/json", "responseJsonSchema": schema}}),
            ],
        ),
    ]
}

fn ask(protocol: usize, model: &str, fields: &Value) -> Ask {
    let messages = json!([{"role": "user", "content": "hi"}]);
    let google = format!("/genai/v1beta/models/{model}:generateContent");
    let (path, mut body) = match protocol {
        0 => (
            "/v1/chat/completions",
            json!({"model": model, "messages": messages}),
        ),
        1 => (
            "/v1/responses",
            json!({"model": model, "input": "hi", "store": false}),
        ),
        2 => (
            "/v1/messages",
            json!({"model": model, "messages": messages, "max_tokens": 4_000}),
        ),
        _ => (&*google, json!({"contents": [{"parts": [{"text": "hi"}]}]})),
    };
    for (name, value) in fields.as_object().unwrap() {
        body[name] = value.clone();
    }
    Ask::post(path, &body).bearer(KEY)
}

/// The first two numbers of a model's name, without a date.
fn version(model: &str) -> (u8, u8) {
    let words = model.split(['-', '.']).filter(|it| it.len() <= 2);
    let mut numbers = words.filter_map(|it| it.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// Returns why the model would refuse what it has received. `longest` is its longest response.
fn refusal(model: &str, longest: u64, seen: &Seen) -> Option<&'static str> {
    let (body, version) = (seen.json(), version(model));
    let at = |path: &str| body.pointer(path).unwrap_or(&Value::Null);
    let is = |path: &str, words: &[&str]| words.iter().any(|it| at(path) == *it);
    let samples = ["/temperature", "/top_p", "/top_k"]
        .iter()
        .any(|it| !at(it).is_null());
    let bounds = [
        "/max_tokens",
        "/max_completion_tokens",
        "/max_output_tokens",
        "/generationConfig/maxOutputTokens",
    ];
    let bound = bounds.iter().find_map(|it| at(it).as_u64());
    let mut rules = vec![("the output bound", bound > Some(longest))];
    if model.starts_with("claude") {
        let is_forced = is("/tool_choice/type", &["any", "tool"]);
        let always_thinks = version >= (5, 1) && !model.contains("haiku");
        let budget = at("/thinking/budget_tokens").as_u64();
        let is_newer_api = seen.header("anthropic-version") >= Some("2026-10-21");
        rules.extend([
            ("sampling", samples && (version >= (4, 7) || is_newer_api)),
            (
                "both",
                version >= (4, 1) && !at("/temperature").is_null() && !at("/top_p").is_null(),
            ),
            (
                "xhigh",
                version < (4, 7) && is("/output_config/effort", &["xhigh"]),
            ),
            (
                "max",
                version < (4, 6) && is("/output_config/effort", &["max"]),
            ),
            (
                "adaptive",
                version < (4, 6) && is("/thinking/type", &["adaptive"]),
            ),
            (
                "a budget",
                budget.is_some() && (version >= (4, 7) || budget >= bound || is_forced),
            ),
            (
                "no thinking",
                always_thinks && is("/thinking/type", &["disabled"]),
            ),
            ("a forced call", always_thinks && is_forced),
            (
                "a schema",
                version < (4, 1) && !at("/output_config/format").is_null(),
            ),
        ]);
    } else if model.starts_with("gemini") {
        let level = "/generationConfig/thinkingConfig/thinkingLevel";
        let budget = at("/generationConfig/thinkingConfig/thinkingBudget").as_u64();
        let is_pro = model.contains("pro");
        rules.extend([
            ("a level", version < (3, 0) && !at(level).is_null()),
            ("minimal", is_pro && is(level, &["MINIMAL"])),
            ("no thinking", is_pro && budget == Some(0)),
            ("a large budget", version < (3, 0) && budget > Some(32_768)),
        ]);
    } else {
        let effort = at("/reasoning_effort")
            .as_str()
            .or(at("/reasoning/effort").as_str());
        let reasons = model.starts_with("gpt-5");
        rules.extend([
            ("an effort", !reasons && effort.is_some()),
            (
                "this effort",
                version == (5, 0) && matches!(effort, Some("none" | "xhigh" | "max")),
            ),
            ("max_tokens", reasons && !at("/max_tokens").is_null()),
            ("sampling", samples && version == (5, 0)),
        ]);
    }
    rules
        .into_iter()
        .find_map(|(why, is_broken)| is_broken.then_some(why))
}

fn start(models: String) -> (Upstream, Node) {
    // A client's error ends the request, and does not count against the provider's health.
    let upstream =
        Upstream::start(|exchange| exchange.json(400, &json!({"error": {"message": "noted"}})));
    let mut conf = Conf::empty();
    for name in ["anthropic", "openai", "gemini"] {
        conf.providers += &provider(name, name, upstream.address, "upstream-secret-0001", "");
    }
    conf.models = models;
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: anthropic}}, {{name: openai}}, {{name: gemini}}]}}\n"
    );
    let node = Node::start(&conf);
    (upstream, node)
}

/// The provider and the longest response of each model that calls tools and has a version.
fn known_models() -> BTreeMap<String, (String, u64)> {
    let prices: BTreeMap<String, Value> = serde_json::from_str(PRICES).unwrap();
    let models = prices.iter().filter_map(|(name, entry)| {
        let name = name.trim_start_matches("gemini/");
        let family = [
            ("anthropic", "claude-"),
            ("openai", "gpt-4.1"),
            ("openai", "gpt-5"),
            ("gemini", "gemini-"),
        ];
        let (vendor, _) = family
            .iter()
            .find(|it| entry["litellm_provider"] == it.0 && name.starts_with(it.1))?;
        let is_general = entry["mode"] == "chat"
            && entry["supports_function_calling"] == true
            && !["chat", "search", "audio", "robotics", "gemma"]
                .iter()
                .any(|it| name.contains(it));
        let longest = entry["max_output_tokens"].as_u64()?;
        (is_general && version(name) != (0, 0))
            .then(|| (name.to_owned(), ((*vendor).to_owned(), longest)))
    });
    models.collect()
}

#[test]
fn every_model_accepts_an_intent_in_every_protocol() {
    let models = known_models();
    assert!(models.len() > 40, "{models:?}");
    let lines = models.iter().map(|(name, (provider, _))| {
        format!("  - {{name: {name}, provider: {provider}, price: catalogue}}\n")
    });
    let (upstream, node) = start(lines.collect());
    let mut sent = Vec::new();
    for (model, (_, longest)) in &models {
        for (intent, forms) in intents() {
            for (protocol, fields) in forms.iter().enumerate() {
                let answer = node.ask(&ask(protocol, model, fields));
                sent.push((model, *longest, intent, protocol));
                assert_eq!(
                    upstream.count(),
                    sent.len(),
                    "{:?}: {}",
                    sent.last(),
                    answer.text()
                );
            }
        }
    }
    let seen = upstream.seen();
    let refused =
        sent.iter()
            .zip(&seen)
            .filter_map(|((model, longest, intent, protocol), seen)| {
                Some(format!(
                    "{model} refuses {} of '{intent}' in protocol {protocol}",
                    refusal(model, *longest, seen)?
                ))
            });
    assert_eq!(Vec::from_iter(refused), [""; 0]);
}

#[test]
fn parameters_that_the_gateway_adds_are_fitted_too() {
    let defaults = "price: catalogue, parameters: {defaults: {temperature: 0.2, top_k: 5}}";
    let models = ["claude-sonnet-4-6", "claude-opus-4-7"];
    let (upstream, node) = start(
        models
            .map(|it| format!("  - {{name: {it}, provider: anthropic, {defaults}}}\n"))
            .concat(),
    );
    for model in models {
        for (protocol, api) in [
            (0, ""),
            (1, ""),
            (3, ""),
            (2, "2023-06-01"),
            (2, "2026-10-21"),
        ] {
            let mut ask = ask(protocol, model, &json!({}));
            if !api.is_empty() {
                ask = ask.header("anthropic-version", api);
            }
            node.ask(&ask);
            let seen = upstream.seen().pop().unwrap();
            assert_eq!(
                refusal(model, u64::MAX, &seen),
                None,
                "{model} {protocol} {api}"
            );
            let is_kept = model == models[0] && api != "2026-10-21";
            assert_eq!(
                seen.json()["top_k"] == 5,
                is_kept,
                "{model} {protocol} {api}"
            );
        }
    }
}

#[test]
fn a_vendor_behind_a_proxy_gets_only_the_apis_that_it_has() {
    let upstream = Upstream::chat();
    let mut conf = Conf::empty();
    let expected = [
        ("mistral", "/v1/chat/completions"),
        ("openai", "/v1/responses"),
        ("gpu", "/v1/responses"),
    ];
    for (name, _) in expected {
        conf.providers += &provider(name, "openai", upstream.address, "upstream-secret-0001", "");
        conf.models += &format!("  - {{name: at-{name}, provider: {name}, price: free}}\n");
    }
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: mistral}}, {{name: openai}}, {{name: gpu}}]}}\n"
    );
    let node = Node::start(&conf);
    for (name, path) in expected {
        node.ask(&ask(1, &format!("at-{name}"), &json!({})));
        assert_eq!(upstream.seen().pop().unwrap().path, path, "{name}");
    }
}
