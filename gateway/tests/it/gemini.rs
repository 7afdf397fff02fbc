//! Requests in Google's protocol to a provider that has it.

use serde_json::json;

use crate::harness::conf::{self, KEY};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream};

const VERTEX_TIER: &str = "x-vertex-ai-llm-shared-request-type";

/// The provider reports usage only for batches.
fn start() -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        let vector = json!({"values": [0.5]});
        let answer = match exchange.seen.path.rsplit(':').next() {
            Some("countTokens") => json!({"totalTokens": 9}),
            Some("embedContent") => json!({"embedding": vector}),
            _ => json!({"embeddings": [vector], "usageMetadata": {"promptTokenCount": 7}}),
        };
        exchange.json(200, &answer);
    });
    let node = node(&upstream, "");
    (upstream, node)
}

/// `limits`: further fields of the key.
fn node(upstream: &Upstream, limits: &str) -> Node {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers += &conf::provider("google", "gemini", upstream.address, "secret", "");
    conf.models +=
        "  - {name: embed, provider: google, upstream_name: e-1, price: {input: 2, output: 9}}\n";
    conf.models += "  - {name: flash, provider: google, price: \
        {input: 1, output: 0, web_search: 10, tiers: {priority: {input: 3}}}}\n";
    conf.keys = format!(
        "  - {{name: app, value: {KEY}, providers: [{{name: google}}, {{name: openai}}]{limits}}}\n"
    );
    Node::start(&conf)
}

#[test]
fn embeddings_are_charged_and_token_counts_are_free() {
    let (upstream, node) = start();
    let content = json!({"parts": [{"text": "hello"}]});
    let requests = |model: &str| {
        let one = json!({"model": model, "content": content});
        [
            ("batchEmbedContents", json!({"requests": [one]})),
            ("embedContent", one),
            ("countTokens", json!({"contents": [content]})),
        ]
    };
    for (method, body) in requests("models/embed") {
        let answer = node.post(&format!("/genai/v1beta/models/embed:{method}"), &body);
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    let seen: Vec<_> = upstream
        .seen()
        .iter()
        .map(|it| (it.path.clone(), it.json()))
        .collect();
    let sent = requests("models/e-1");
    assert_eq!(
        seen,
        sent.map(|(method, body)| (format!("/v1beta/models/e-1:{method}"), body))
    );

    let records = node.records_exactly(3);
    assert_eq!(
        (&*records[0].basis, records[0].cost_nano_usd),
        ("reported", 14_000)
    );
    assert_eq!(
        (&*records[1].basis, records[1].output),
        ("partial_estimate", 0)
    );
    assert!(records[1].cost_nano_usd > 0);
    assert_eq!(records[2].cost_nano_usd, 0);
}

#[test]
fn they_are_not_translated() {
    let (upstream, node) = start();
    let answer = node.post("/genai/v1beta/models/gpt-4o-mini:embedContent", &json!({}));
    assert_eq!(answer.json()["error"]["status"], "FAILED_PRECONDITION");
    assert_eq!(upstream.count(), 0);
}

/// Answers after three searches, in the priority tier of Vertex AI.
fn searching() -> Upstream {
    Upstream::start(|exchange| {
        let searches = json!({"webSearchQueries": ["a", "b"], "imageSearchQueries": ["c"]});
        let answer = json!({
            "candidates": [{"content": {"parts": [{"text": "ok"}]}, "finishReason": "STOP",
                "groundingMetadata": searches}],
            "usageMetadata": {"promptTokenCount": 1, "trafficType": "ON_DEMAND_PRIORITY"},
        });
        if exchange.seen.path.contains("stream") {
            exchange.stream();
            exchange.event(&answer.to_string());
            exchange.end();
        } else {
            exchange.json(200, &answer)
        }
    })
}

#[test]
fn searches_and_the_tier_are_charged_with_and_without_a_stream() {
    let upstream = searching();
    let node = node(&upstream, "");
    let body = json!({"contents": [{"parts": [{"text": "hello"}]}]});
    for method in ["generateContent", "streamGenerateContent?alt=sse"] {
        let answer = node.post(&format!("/genai/v1beta/models/flash:{method}"), &body);
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    for record in node.records_exactly(2) {
        assert_eq!(record.cost_nano_usd, 30_003_000, "{record:?}");
    }
}

#[test]
fn a_limit_lowers_the_bound_and_changes_nothing_else() {
    let upstream = searching();
    let limit = ", rate_limits: [{tokens: 1000, every: 1h, enforcement: strict, on_tight: clamp}]";
    let node = node(&upstream, limit);
    let mut body = json!({"contents": [{"parts": [{"text": "hello"}]}],
        "tools": [{"googleSearch": {}}], "safetySettings": [{"threshold": "BLOCK_NONE"}],
        "generationConfig": {"maxOutputTokens": 50_000, "mediaResolution": "MEDIA_RESOLUTION_LOW"}});
    let answer = node.post("/genai/v1beta/models/flash:generateContent", &body);
    let bound: u64 = answer.header("x-tyr-clamped").unwrap().parse().unwrap();
    assert!((900..1_000).contains(&bound), "{bound}");
    body["generationConfig"]["maxOutputTokens"] = json!(bound);
    assert_eq!(upstream.seen()[0].json(), body);
}

#[test]
fn vertex_gets_the_service_tier_in_a_header() {
    for (name, header, field) in [
        ("vertex_ai", Some("flex"), None),
        ("google", None, Some("flex")),
    ] {
        let upstream = Upstream::start(|exchange| exchange.fail(400, &[]));
        let mut conf = Conf::empty();
        conf.providers = conf::provider(name, "gemini", upstream.address, "secret", "");
        conf.models = format!("  - {{name: flash, provider: {name}, price: free}}\n");
        conf.keys = format!("  - {{name: app, value: {KEY}, providers: [{{name: {name}}}]}}\n");
        let messages = json!([{"role": "user", "content": "hi"}]);
        let body = json!({"model": "flash", "service_tier": "flex", "messages": messages});
        let node = Node::start(&conf);
        node.post("/v1/chat/completions", &body);
        let body = json!({"serviceTier": "flex", "contents": [{"parts": [{"text": "hi"}]}]});
        node.post("/genai/v1beta/models/flash:generateContent", &body);
        assert_eq!(upstream.count(), 2);
        for seen in upstream.seen() {
            assert_eq!(seen.header(VERTEX_TIER), header);
            assert_eq!(seen.json()["serviceTier"].as_str(), field);
        }
    }
}

#[test]
fn a_tier_inside_the_usage_of_a_chat_completion_sets_the_price() {
    let vertex = |word| json!({"extra_properties": {"google": {"traffic_type": word}}});
    for (mut usage, cost) in [
        (vertex("ON_DEMAND_PRIORITY"), 30_000),
        (vertex("ON_DEMAND"), 10_000),
        (json!({"service_tier": "priority"}), 30_000),
    ] {
        (usage["prompt_tokens"], usage["completion_tokens"]) = (10.into(), 5.into());
        let upstream =
            Upstream::start(move |it| it.json(200, &json!({"choices": [], "usage": usage})));
        let mut conf = Conf::for_upstream(upstream.address);
        conf.models += "  - {name: m, provider: openai, price: \
            {input: 1, output: 0, tiers: {priority: {input: 3}}}}\n";
        let node = Node::start(&conf);
        let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
        assert_eq!(node.post("/v1/chat/completions", &body).status(), 200);
        assert_eq!(node.records_exactly(1)[0].cost_nano_usd, cost);
    }
}

#[test]
fn the_tier_in_a_response_header_sets_the_price() {
    for (tier, cost) in [("priority", 30_000), ("standard", 10_000)] {
        let upstream = Upstream::start(move |it| {
            let headers = [
                ("content-type", "application/json"),
                ("x-gemini-service-tier", tier),
            ];
            it.reply(
                200,
                &headers,
                chat_completion("ok", 10, 5).to_string().as_bytes(),
            );
        });
        let mut conf = Conf::for_upstream(upstream.address);
        conf.models += "  - {name: m, provider: openai, price: \
            {input: 1, output: 0, tiers: {priority: {input: 3}}}}\n";
        let node = Node::start(&conf);
        let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
        assert_eq!(node.post("/v1/chat/completions", &body).status(), 200);
        assert_eq!(node.records_exactly(1)[0].cost_nano_usd, cost);
    }
}

/// A node with a strict budget of a dollar, and the model `m` at `vertex` and at `openai`.
fn node_with_tiers(upstream: &Upstream) -> Node {
    let mut conf = Conf::empty();
    let price = "{input: 0, output: 1000, tiers: {priority: {output: 2000}, flex: {output: 500}}}";
    for name in ["vertex", "openai"] {
        conf.providers += &conf::provider(name, "openai", upstream.address, "secret", "");
        conf.models += &conf::model("m", name, price, 2_000);
    }
    conf.keys = format!(
        "  - {{name: app, value: {KEY}, providers: [{{name: vertex}}, {{name: openai}}], \
         budgets: [{{limit_usd: 1, every: 1d, enforcement: strict}}]}}\n"
    );
    Node::start(&conf)
}

#[test]
fn the_priority_header_counts_only_at_vertex() {
    // Without usage in the response, the requested tier is charged.
    let choice = json!({"message": {"content": "some text"}, "finish_reason": "stop"});
    let upstream =
        Upstream::start(move |exchange| exchange.json(200, &json!({"choices": [choice]})));
    let node = node_with_tiers(&upstream);
    for (model, max_tokens) in [("openai/m", 700), ("vertex/m", 300)] {
        let body = json!({"model": model, "max_tokens": max_tokens, "messages": []});
        let ask = Ask::post("/v1/chat/completions", &body).header(VERTEX_TIER, "priority");
        assert_eq!(node.ask(&ask).status(), 200, "{model}");
        node.settled("app", "usd");
    }
    let records = node.records_exactly(2);
    let rates = [0, 1].map(|at| records[at].cost_nano_usd / records[at].output);
    assert_eq!(rates, [1_000_000, 2_000_000]);
}

#[test]
fn a_strict_budget_reserves_the_highest_tier_that_may_be_billed() {
    let upstream = Upstream::chat();
    let node = node_with_tiers(&upstream);
    for (field, header, max_tokens, status) in [
        ("auto", "", 700, 200),
        ("auto", "Priority", 700, 429),
        ("flex", "priority", 700, 429),
        ("flex", "", 1_500, 429),
        ("batch", "", 1_500, 429),
        ("background_8h", "", 1_500, 429),
    ] {
        let body = json!({"model": "m", "service_tier": field, "max_tokens": max_tokens,
            "messages": [{"role": "user", "content": "hi"}]});
        let ask = Ask::post("/v1/chat/completions", &body).header(VERTEX_TIER, header);
        assert_eq!(node.ask(&ask).status(), status, "{header} {body}");
        node.settled("app", "usd");
    }
}

#[test]
fn the_compatible_endpoint_of_vertex_gets_the_publisher_of_gemini() {
    let upstream = Upstream::chat();
    let mut conf = Conf::empty();
    conf.providers = format!(
        "  - {{name: vertex, base_url: 'http://{}/v1/endpoints/openapi', \
         allow_private_addresses: true, keys: [{{value: secret}}]}}\n",
        upstream.address
    );
    conf.models = "  - {name: gemini-9, provider: vertex, price: free}\n".to_owned();
    conf.keys = format!("  - {{name: app, value: {KEY}, providers: [{{name: vertex}}]}}\n");
    let node = Node::start(&conf);
    let body = json!({"model": "gemini-9", "max_tokens": 9, "messages": [{"role": "user", "content": "hi"}]});
    for (index, path) in ["/v1/chat/completions", "/v1/messages"].iter().enumerate() {
        assert_eq!(node.post(path, &body).status(), 200);
        assert_eq!(upstream.seen()[index].json()["model"], "google/gemini-9");
    }
}
