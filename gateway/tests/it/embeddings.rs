//! Embeddings that a provider gets in parts, and the form of those that it gets whole.
//!
//! `gateway/tests/sdk/translation/test_clouds.py` checks the wire formats against the SDKs.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::harness::conf::{self, KEY};
use crate::harness::upstream::Exchange;
use crate::harness::{Conf, Node, Upstream};

fn start(script: impl Fn(&mut Exchange) + Send + Sync + 'static) -> (Upstream, Node) {
    start_with_key("", script)
}

fn start_with_key(
    key_fields: &str,
    script: impl Fn(&mut Exchange) + Send + Sync + 'static,
) -> (Upstream, Node) {
    let upstream = Upstream::start(script);
    let mut conf = Conf::empty();
    conf.providers = conf::provider(
        "aws",
        "bedrock",
        upstream.address,
        "secret",
        "retries: {max: 1}",
    );
    conf.models = [
        ("titan", "amazon.titan-embed-text-v2:0"),
        ("older", "amazon.titan-embed-text-v1"),
        ("nova", "amazon.nova-lite-v1:0"),
    ]
    .map(|(name, id)| {
        let price = "{input: 1, output: 0}";
        format!("  - {{name: {name}, provider: aws, upstream_name: '{id}', price: {price}}}\n")
    })
    .concat();
    conf.models += "  - {name: either, choices: [aws/titan, aws/copy]}\n";
    conf.models += "  - {name: copy, provider: aws, upstream_name: amazon.titan-embed-text-v1, base_model: 'amazon.titan-embed-text-v2:0', price: free}\n";
    conf.keys =
        format!("  - {{name: app, value: {KEY}, providers: [{{name: aws}}], {key_fields}}}\n");
    conf.more += "guardrails: [{name: mail, type: builtin, detect: [email], action: mask}]\n";
    (upstream, Node::start(&conf))
}

/// A text is a number, and its vector has that number. Any other text is refused.
fn titan(exchange: &mut Exchange) {
    let body = exchange.seen.json();
    match body["inputText"].as_str().unwrap().parse::<u32>() {
        Ok(number) => exchange.json(
            200,
            &json!({"embedding": [number], "inputTextTokenCount": 4}),
        ),
        Err(_) => exchange.json(400, &json!({"message": "Malformed input request"})),
    }
}

fn numbers(model: &str, count: usize) -> Value {
    let texts: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    json!({"model": model, "input": texts})
}

#[test]
fn a_retry_sends_only_the_missing_parts_and_each_is_charged_once() {
    let has_failed = AtomicBool::new(false);
    let (upstream, node) = start(move |exchange| {
        if exchange.seen.json()["inputText"] == "3" && !has_failed.swap(true, Ordering::SeqCst) {
            return exchange.fail(500, &[]);
        }
        titan(exchange);
    });
    let response = node.post("/v1/embeddings", &numbers("titan", 30));
    assert_eq!(response.status(), 200, "{}", response.text());
    let body = response.json();
    for index in 0..30_usize {
        let expected = json!({"object": "embedding", "index": index, "embedding": [index]});
        assert_eq!(body["data"][index], expected);
    }
    assert_eq!(body["usage"]["prompt_tokens"], 120);
    assert_eq!(upstream.count(), 31);
    let records = node.records_exactly(2);
    assert_eq!(records[0].cost_nano_usd + records[1].cost_nano_usd, 120_000);
}

#[test]
fn a_failed_request_is_charged_for_the_parts_that_succeeded() {
    let (_upstream, node) = start(titan);
    let response = node.post(
        "/v1/embeddings",
        &json!({"model": "titan", "input": ["1", "bad", "2"]}),
    );
    assert_eq!(response.status(), 400);
    assert!(
        response.json()["error"]["message"]
            .to_string()
            .contains("Malformed")
    );
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 8_000);
}

#[test]
fn eight_parts_start_at_once_and_none_after_a_failure() {
    let (upstream, node) = start(titan);
    let response = node.post(
        "/v1/embeddings",
        &json!({"model": "titan", "input": vec!["bad"; 50]}),
    );
    assert_eq!((response.status(), upstream.count()), (400, 8));
    assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 0);
}

#[test]
fn another_model_embeds_all_texts_again() {
    let (_upstream, node) = start(|exchange| {
        if exchange.seen.path.contains("text-v1") {
            exchange.json(200, &json!({"embedding": [-1], "inputTextTokenCount": 4}));
        } else if exchange.seen.json()["inputText"] == "1" {
            exchange.json(200, &json!({"embedding": []}));
        } else {
            titan(exchange);
        }
    });
    let body = node.post("/v1/embeddings", &numbers("either", 3)).json();
    for index in 0..3_usize {
        assert_eq!(body["data"][index]["embedding"], json!([-1]), "{body}");
    }
}

#[test]
fn a_request_that_cannot_succeed_is_refused_before_any_part_is_sent() {
    let (upstream, node) = start(titan);
    for (field, value, cause) in [
        ("input", json!([[1, 2]]), "not token ids"),
        ("input", json!([]), "it is empty"),
        ("input", json!(["1", ""]), "index 1"),
        ("input", json!(["1", {}]), "array of strings"),
        ("input", json!(vec!["1"; 2_049]), "more than 2048"),
        ("dimensions", json!(256), "always have 1536"),
        ("dimensions", json!(0), "positive integer"),
        ("encoding_format", json!("int8"), "base64"),
        ("model", json!("nova"), "serves this endpoint"),
    ] {
        let mut body = numbers("older", 1);
        body[field] = value;
        let response = node.post("/v1/embeddings", &body);
        assert_eq!(response.status(), 400, "{cause}");
        assert!(response.text().contains(cause), "{}", response.text());
    }
    assert_eq!(upstream.count(), 0);
}

#[test]
fn guardrails_the_cache_and_a_strict_limit_apply_to_all_parts() {
    let fields = "guardrails: [mail], cache: {ttl: 1h}, rate_limits: [{tokens: 500, every: 1h, enforcement: strict}]";
    let (upstream, node) = start_with_key(fields, |exchange| {
        exchange.json(200, &json!({"embedding": [1], "inputTextTokenCount": 4}));
    });
    let request = json!({"model": "titan", "input": ["to ann@mail.org", "to bob@mail.org"]});
    for _ in 0..2 {
        let body = node.post("/v1/embeddings", &request).json();
        assert_eq!(body["data"][1]["embedding"], json!([1]), "{body}");
    }
    assert_eq!(
        node.post("/v1/embeddings", &numbers("titan", 1_000))
            .status(),
        429
    );
    assert_eq!(upstream.count(), 2);
    for part in upstream.seen() {
        assert!(part.json()["inputText"].to_string().contains("[EMAIL_"));
    }
}

/// The provider responds with the text of the request's `input`, as often as `copies` says.
fn start_compatible(server: &str) -> (Upstream, Node) {
    let upstream = Upstream::start(|exchange| {
        let request = exchange.seen.json();
        let copies = request["copies"].as_u64().unwrap_or(1);
        let items = (0..copies).map(|index| {
            let item = request["input"].as_str().unwrap();
            item.replace('#', &index.to_string())
        });
        let body = format!(
            r#"{{"model": "data", "data": [{}], "usage": {{"prompt_tokens": 7}}}}"#,
            Vec::from_iter(items).join(", ")
        );
        let json = ("content-type", "application/json");
        if request["gzip"] == true {
            let headers = [json, ("content-encoding", "gzip")];
            return exchange.reply(200, &headers, &crate::framing::gzip(&body));
        }
        exchange.reply(200, &[json], body.as_bytes());
    });
    let mut conf = Conf::for_upstream(upstream.address).server(server);
    conf.models += &conf::model("embed", "openai", "{input: 1, output: 0}", 1);
    (upstream, Node::start(&conf))
}

#[test]
fn vectors_have_the_requested_encoding_and_every_index() {
    let (_upstream, node) = start_compatible("max_memory: 1GiB");
    let (floats, encoded) = (json!([1.0, -0.1]), json!("AACAP83MzL0="));
    let [as_floats, as_base64] = [&floats, &encoded].map(|it| format!(r#""embedding": {it}"#));
    let mut requests = 0;
    for (format, vector) in [
        (Value::Null, &floats),
        (json!("float"), &floats),
        (json!("base64"), &encoded),
    ] {
        // The largest response is longer than what Tyr reads ahead.
        for (copies, gzip) in [(1, false), (3, true), (2_000, false), (9_000, false)] {
            for sent in [&as_floats, &as_base64] {
                for index in [
                    r#", "index": #"#,
                    "",
                    r#", "index": null"#,
                    r#", "index": 0"#,
                ] {
                    let input = format!(r#"{{"object": "embedding", {sent}{index}}}"#);
                    let request = json!({"model": "embed", "input": input, "encoding_format": format, "copies": copies, "gzip": gzip});
                    let data = (0..copies)
                        .map(|at| json!({"object": "embedding", "index": at, "embedding": vector}));
                    let expected = json!({"model": "data", "data": Value::from_iter(data), "usage": {"prompt_tokens": 7}});
                    let response = node.post("/v1/embeddings", &request);
                    assert!(response.json() == expected, "{request}");
                    requests += 1;
                }
            }
        }
    }
    for record in node.records_exactly(requests) {
        assert_eq!(record.cost_nano_usd, 7_000);
    }
}

#[test]
fn only_what_is_wrong_changes_and_a_broken_vector_is_an_error() {
    let (_upstream, node) = start_compatible("max_memory: 1GiB");
    for (format, input, expected) in [
        ("float", r#"{"index": 0, "embedding": [1E0]}"#, None),
        ("int8", r#"{"embedding": "AQ=="}"#, None),
        (
            "float",
            r#"{"index": 1, "embedding": [2]}, {"embedding": [1]}"#,
            Some(r#"[{"index":1,"embedding":[2]},{"index":0,"embedding":[1]}]"#),
        ),
        ("float", r#"{"embedding": "AQ=="}"#, Some("is not valid")),
        (
            "float",
            r#"{"embedding": "AADAfw=="}"#,
            Some("is not valid"),
        ),
        ("base64", r#"{"embedding": [null]}"#, Some("is not valid")),
    ] {
        let request = json!({"model": "embed", "input": input, "encoding_format": format});
        let text = node.post("/v1/embeddings", &request).text();
        assert!(text.contains(expected.unwrap_or(input)), "{input}: {text}");
    }
}

#[test]
fn only_a_large_response_that_needs_correction_takes_memory() {
    let (_upstream, node) = start_compatible("max_memory: 256MiB");
    let input = format!(r#"{{"index": #, "embedding": "{}"}}"#, "A".repeat(32_768));
    for (format, status) in [("base64", 200), ("float", 503)] {
        let request =
            json!({"model": "embed", "input": input, "encoding_format": format, "copies": 2_048});
        assert_eq!(node.post("/v1/embeddings", &request).status(), status);
    }
}
