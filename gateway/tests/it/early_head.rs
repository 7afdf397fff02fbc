//! Streams that begin before a slow model server has sent its head.

use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::harness::client::Connection;
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, model, provider};
use crate::harness::upstream::{chat_chunk, chat_end};
use crate::harness::{Ask, Conf, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";

/// The server `local` is silent while `gate` is locked. Then it responds as the prompt says.
fn start(gate: &Arc<Mutex<()>>, fields: &str) -> (Node, Upstream) {
    let gate = Arc::clone(gate);
    let upstream = Upstream::start(move |exchange| {
        if exchange.seen.path.contains("Generate") {
            return exchange.json(400, &json!({"error": {"message": "refused by the cloud"}}));
        }
        drop(gate.lock());
        match exchange.seen.json()["messages"][0]["content"].as_str() {
            Some("refuse") => exchange.json(400, &json!({"error": {"message": "no such tool"}})),
            Some("odd") => exchange.json(400, &json!({"detail": "no such tool"})),
            Some("crash") => exchange.reset(),
            _ => {
                exchange.stream();
                exchange.event(&chat_chunk("pong"));
                for event in chat_end(3, 1) {
                    exchange.event(&event);
                }
                exchange.event("[DONE]");
                exchange.end();
            }
        }
    });
    let mut conf = Conf::empty().server("keep_alive: 50ms");
    conf.providers = format!(
        "  - {{name: local, kind: openai, base_url: 'http://{}/v1', allow_private_addresses: true, keys: [{{value: none}}], retries: {{max: 0}}, {fields}}}\n",
        upstream.address
    ) + &provider("cloud", "gemini", upstream.address, "none", "");
    conf.models = model("small", "local", "free", 100)
        + &model("large", "cloud", "free", 100)
        + "  - {name: assistant, choices: [local/small, cloud/large]}\n";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: local}}, {{name: cloud}}]}}\n"
    );
    (Node::start(&conf), upstream)
}

fn request(path: &str, model: &str, prompt: &str) -> Ask {
    let messages = json!([{"role": "user", "content": prompt}]);
    let body = json!({"model": model, "stream": true, "max_tokens": 9, "messages": messages});
    Ask::post(path, &body).bearer(KEY)
}

#[test]
fn comments_precede_the_head_of_the_server_and_its_error_becomes_an_event() {
    let gate = Arc::default();
    let (node, _upstream) = start(&gate, "");
    let cases = [
        (CHAT, "hello", ["pong", "[DONE]"], 200),
        (
            "/v1/messages",
            "hello",
            ["pong", "event: message_stop"],
            200,
        ),
        (CHAT, "refuse", ["data: {\"error\":{", "no such tool"], 400),
        (CHAT, "odd", ["data: {\"error\":{", "no such tool"], 400),
        (
            "/v1/messages",
            "refuse",
            ["event: error", "no such tool"],
            400,
        ),
        (CHAT, "crash", ["data: {\"error\":{", "local"], 502),
    ];
    for (index, (path, prompt, expected, status)) in cases.into_iter().enumerate() {
        let closed = gate.lock();
        let mut connection = Connection::open(node.data);
        connection.ask(&request(path, "small", prompt));
        let head = connection.head().expect("a head");
        assert_eq!(
            (head.status, head.header("content-type")),
            (200, Some("text/event-stream"))
        );
        let mut body = connection.piece().unwrap().unwrap();
        assert!(body.starts_with(b": keep-alive\n"));
        drop(closed);
        while let Some(piece) = connection.piece().expect("the stream ends in order") {
            body.extend(piece);
        }
        assert_contains(&String::from_utf8_lossy(&body), &expected);
        assert_eq!(
            node.requests_exactly(index + 1)[index].status,
            status,
            "{prompt}"
        );
    }
}

#[test]
fn the_error_of_a_hosted_fallback_keeps_its_status() {
    let gate = Arc::default();
    let (node, _upstream) = start(&gate, "timeouts: {first_byte: 500ms}");
    let _closed = gate.lock();
    let response = node.ask(&request(CHAT, "assistant", "hello"));
    assert_eq!(response.status(), 400);
    assert_contains(&response.text(), &["refused by the cloud"]);
}
