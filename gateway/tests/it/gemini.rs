//! Google's methods for embeddings and token counts.

use serde_json::json;

use crate::harness::conf::{self, KEY};
use crate::harness::{Conf, Node, Upstream};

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
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers += &conf::provider("google", "gemini", upstream.address, "secret", "");
    conf.models +=
        "  - {name: embed, provider: google, upstream_name: e-1, price: {input: 2, output: 9}}\n";
    conf.keys = format!(
        "  - {{name: app, value: {KEY}, providers: [{{name: google}}, {{name: openai}}]}}\n"
    );
    let node = Node::start(&conf);
    (upstream, node)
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
