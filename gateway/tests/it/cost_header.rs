//! `x-tyr-cost-usd` and `server-timing`.

use std::io::Write;
use std::time::Instant;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use crate::harness::api::chat;
use crate::harness::upstream::chat_completion;
use crate::harness::{Conf, Exchange, Mock, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";
const JSON: (&str, &str) = ("content-type", "application/json");

/// Responds in the way that the prompt names.
fn respond(exchange: &mut Exchange) {
    let body = chat_completion("pong", 1_000, 10).to_string().into_bytes();
    match exchange.seen.json()["messages"][0]["content"].as_str() {
        Some("chunked") => {
            exchange.raw(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
            assert!(body.chunks(50).all(|part| exchange.chunk(part)));
            exchange.end();
        }
        Some("gzip") => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&body).expect("memory");
            let body = encoder.finish().expect("memory");
            exchange.reply(200, &[JSON, ("content-encoding", "gzip")], &body);
        }
        Some("large") => exchange.json(200, &chat_completion(&"a".repeat(1 << 20), 1_000, 10)),
        _ => exchange.reply(200, &[JSON, ("x-tyr-cost-usd", "7")], &body),
    }
}

#[test]
fn a_response_that_is_held_anyway_carries_its_recorded_cost() {
    let upstream = Upstream::start(respond);
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let cases = [
        (CHAT, "plain", false, true),
        (CHAT, "chunked", false, true),
        (CHAT, "gzip", false, true),
        (CHAT, "large", false, false),
        ("/v1/messages", "large", false, true),
        ("/v1/messages", "plain", true, false),
    ];
    for (path, kind, stream, has_header) in cases {
        let mut body = chat("gpt-4o-mini", 10);
        body["messages"] = json!([{"role": "user", "content": kind}]);
        body["stream"] = stream.into();
        let response = node.post(path, &body);
        let expected = has_header.then_some("0.000156");
        assert_eq!(response.header("x-tyr-cost-usd"), expected, "{path} {kind}");
    }
    for record in node.records_exactly(cases.len()) {
        assert_eq!(record.cost_nano_usd, 156_000);
    }
}

/// Returns Tyr's own time and the provider's from `server-timing`, and the time that the client measured.
fn times_ms(node: &Node, path: &str, stream: bool, directive: &str) -> [f64; 3] {
    let mut body = chat("gpt-4o-mini", 10);
    body["messages"] = json!([{"role": "user", "content": format!("[[mock {directive}]]")}]);
    body["stream"] = stream.into();
    let started = Instant::now();
    let response = node.post(path, &body);
    let total = started.elapsed().as_secs_f64() * 1e3;
    let timing = response.header("server-timing").expect("a header");
    let [own, provider] = ["tyr;dur=", "provider;dur="].map(|name| {
        let entry = timing.split(", ").find_map(|it| it.strip_prefix(name));
        entry.expect(timing).parse().expect("a number")
    });
    [own, provider, total]
}

#[test]
fn server_timing_leaves_out_the_time_of_the_provider() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    for path in [CHAT, "/v1/messages"] {
        for stream in [false, true] {
            let [own, _, total] = times_ms(&node, path, stream, "ttft=200");
            assert!(
                own > 0.0 && own < total - 200.0,
                "{path} {stream}: {own} of {total}"
            );
        }
        // Tyr handles an early head while the provider's delay already runs, so the two times overlap.
        let [own, provider, total] = times_ms(&node, path, true, "ttft=1000 head_first");
        assert!(
            own > 0.0 && own < provider && own + provider <= total,
            "{path}: {own} and {provider} of {total}"
        );
    }
}
