//! Every type of request, against every behaviour of a limit, in every output.

use std::thread;

use serde_json::{Value, json};

use crate::harness::{Ask, Conf, Connection, Mock, Node, conf, eventually, mcp};
use crate::websocket::Client;
use crate::{otlp, realtime};

#[derive(Clone, Copy, Debug, PartialEq)]
enum RequestType {
    Unary,
    Stream,
    Batch,
    RealtimeSession,
    RealtimeResponse,
    ToolCall,
}

/// What happens around the request under test.
#[derive(Clone, Copy, PartialEq)]
enum Situation {
    /// Another request of the key has ended.
    Used,
    /// Another request of the key is running.
    Busy,
    /// It ends while the request under test waits.
    Released,
    /// The same after the key was removed.
    Revoked,
}

const REFUSED: &str = "tyr_limit_refusals_total";
const SHADOWED: &str = "tyr_shadow_refusals_total";
const QUEUE: &str = "rate_limits: [{concurrent: 1, queue: {max: 1, timeout: 5m}}]";

/// The name of the key, its limit, the situation, the reason of the refusal, and the counter that rises.
#[rustfmt::skip]
const CASES: [(&str, &str, Situation, &str, &str); 9] = [
    ("room", "rate_limits: [{requests: 2, every: 1h}]", Situation::Used, "", ""),
    ("rate", "rate_limits: [{requests: 1, every: 1h}]", Situation::Used, "rate_limit", REFUSED),
    ("strict", "rate_limits: [{requests: 1, every: 1h, enforcement: strict}]", Situation::Used, "rate_limit", REFUSED),
    ("budget", "budgets: [{limit_usd: 0.01, every: 1Y}]", Situation::Used, "budget", REFUSED),
    ("shadow", "rate_limits: [{requests: 1, every: 1h, shadow: true}]", Situation::Used, "", SHADOWED),
    ("full", "rate_limits: [{concurrent: 1}]", Situation::Busy, "rate_limit", REFUSED),
    ("timeout", "rate_limits: [{concurrent: 1, queue: {max: 1, timeout: 50ms}}]", Situation::Busy, "rate_limit", REFUSED),
    ("queue", QUEUE, Situation::Released, "", ""),
    ("revoked", QUEUE, Situation::Revoked, "unauthenticated", ""),
];

impl RequestType {
    fn endpoint(self) -> &'static str {
        match self {
            Self::Unary | Self::Stream => "messages",
            Self::Batch => "message_batches",
            Self::RealtimeSession | Self::RealtimeResponse => "realtime",
            Self::ToolCall => "mcp",
        }
    }

    /// Returns true if the request is served.
    fn send(self, node: &Node, key: &str, session: Option<&mut Client>) -> bool {
        let mut body = json!({"model": "claude-haiku-4-5", "max_tokens": 9, "messages": [{"role": "user", "content": "hi"}]});
        match self {
            Self::Unary | Self::Stream => {
                body["stream"] = json!(self == Self::Stream);
                node.ask(&Ask::post("/v1/messages", &body).bearer(key))
                    .status()
                    == 200
            }
            Self::Batch => {
                let batch = json!({"requests": [{"custom_id": "a", "params": body}]});
                node.ask(&Ask::post("/v1/messages/batches", &batch).bearer(key))
                    .status()
                    == 200
            }
            Self::RealtimeSession => {
                let mut connection = Connection::open(node.data);
                connection.ask(&realtime::handshake().bearer(key));
                connection.head().expect("a response").status == 101
            }
            Self::RealtimeResponse => {
                let session = session.expect("a session");
                realtime::respond(session, "hi");
                let mut events = std::iter::from_fn(|| session.event().ok());
                let last = events.find(|it| it["type"] == "response.done" || it["type"] == "error");
                last.expect("the end of the response")["type"] != "error"
            }
            Self::ToolCall => {
                let call = mcp::request("2025-11-25", "tools/call", json!({"name": "files__read"}));
                node.ask(&call.bearer(key)).json().get("result").is_some()
            }
        }
    }
}

fn secret(key: &str) -> String {
    format!("sk-tyr-{key}-0000000000000000")
}

/// Sends a chat completion, which no request under test is. It costs $0.015.
fn use_limit(node: &Node, key: &str, situation: Situation) -> Connection {
    let body = json!({"model": "gpt-4o-mini", "stream": true, "messages": []});
    let ask = Ask::post("/v1/chat/completions", &body).bearer(key);
    let mut connection = Connection::open(node.data);
    let status = if situation == Situation::Used {
        connection
            .exchange(&ask.header("x-mock", "input=100000"))
            .status()
    } else {
        connection.ask(&ask.header("x-mock", "tokens=10000 token_ms=50"));
        connection.head().expect("a response").status
    };
    assert_eq!(status, 200);
    connection
}

fn check(kind: RequestType) {
    let mock = Mock::start();
    let tools = mcp::server(&["read"], |_, _, _| Some("text".into()));
    let spans = otlp::Received::default();
    let collector = otlp::http(&spans);
    let mut conf = Conf::for_upstream(mock.address);
    conf.more = format!(
        "mcp_servers: [{{name: files, url: 'http://{}/mcp', tool_prices: {{read: 0.001}}}}]\n\
         telemetry: {{otlp: {{endpoint: 'http://{}', protocol: http, headers: {{x-token: t}}}}}}\n",
        tools.address, collector.address
    );
    let without_keys = conf.clone();
    let is_response = kind == RequestType::RealtimeResponse;
    // A response is part of its session, which has the place in a `concurrent` limit.
    let cases = CASES
        .into_iter()
        .filter(|case| !is_response || case.2 == Situation::Used);
    for (key, limit, ..) in cases.clone() {
        conf.keys += &conf::key(
            key,
            &secret(key),
            &format!("{limit}\nmcp: {{tools: [files/read]}}"),
        );
    }
    let node = Node::start(&conf);
    eventually("the tool is known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    let endpoint = format!("\"{}\"", kind.endpoint());
    let counters = || {
        let requests = |labels| node.metric("tyr_requests_total", labels);
        let sessions = if is_response {
            requests("\"101\"")
        } else {
            0.0
        };
        let [refusals, refused, shadowed] =
            ["tyr_refusals_total", REFUSED, SHADOWED].map(|name| node.metric(name, ""));
        [requests(&endpoint) - sessions, refusals, refused, shadowed]
    };

    let mut expected = [0.0; 4];
    for (key, _, situation, reason, counter) in cases.clone() {
        let secret = secret(key);
        let mut session =
            is_response.then(|| Client::open_with(&node, &realtime::handshake().bearer(&secret)));
        let mut other = Some(use_limit(&node, &secret, situation));
        let is_served = thread::scope(|scope| {
            let request = scope.spawn(|| kind.send(&node, &secret, session.as_mut()));
            if matches!(situation, Situation::Released | Situation::Revoked) {
                eventually("the request waits", || {
                    (node.metric("tyr_queued_requests", "") > 0.0).then_some(())
                });
                if situation == Situation::Revoked {
                    node.write_conf(&without_keys);
                    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
                }
                other = None;
            }
            request.join().unwrap()
        });
        assert_eq!(is_served, reason.is_empty(), "{key}");
        let rises = [true, !is_served, counter == REFUSED, counter == SHADOWED];
        for (count, rises) in expected.iter_mut().zip(rises) {
            *count += f64::from(rises);
        }
        eventually(&format!("{key}: the counters are {expected:?}"), || {
            (counters() == expected).then_some(())
        });
    }
    for (key, _, _, reason, _) in cases {
        check_outputs(&node, &spans, kind, key, reason);
    }
}

/// The access log, the trace and the usage record describe the request alike.
fn check_outputs(node: &Node, spans: &otlp::Received, kind: RequestType, key: &str, reason: &str) {
    let line = node.await_log(&[
        &format!(r#""key":"{key}""#),
        &format!(r#""endpoint":"{}""#, kind.endpoint()),
    ]);
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(
        line["reason"].as_str().unwrap_or_default(),
        reason,
        "{line}"
    );
    let id = line["record_id"].as_str().unwrap();

    let spans = eventually(&format!("{key}: a span"), || {
        let mut spans = spans.spans();
        spans.retain(|span| otlp::text(span, "tyr.record_id") == id);
        (!spans.is_empty()).then_some(spans)
    });
    assert_eq!(spans.len(), 1, "{key}");
    assert_eq!(otlp::text(&spans[0], "tyr.virtual_key"), key);
    assert_eq!(
        otlp::text(&spans[0], "tyr.limit"),
        line["limit"].as_str().unwrap_or_default()
    );
    assert_eq!(
        otlp::text(&spans[0], "http.response.status_code"),
        line["status"].to_string()
    );

    let record = || node.records().into_iter().find(|it| it.request_id == id);
    // The provider bills a realtime response even if Tyr cancels it.
    if reason.is_empty() || kind == RequestType::RealtimeResponse {
        let record = eventually(&format!("{key}: a usage record"), record);
        assert_eq!(line["status"], record.status, "{key}");
        assert_eq!(line["cost_nano_usd"], record.cost_nano_usd, "{key}");
        assert_eq!(
            otlp::text(&spans[0], "tyr.cost_nano_usd"),
            record.cost_nano_usd.to_string()
        );
    } else {
        assert!(record().is_none(), "{key}");
    }
}

#[test]
fn unary_requests() {
    check(RequestType::Unary);
}

#[test]
fn streams() {
    check(RequestType::Stream);
}

#[test]
fn batches() {
    check(RequestType::Batch);
}

#[test]
fn realtime_sessions() {
    check(RequestType::RealtimeSession);
}

#[test]
fn realtime_responses() {
    check(RequestType::RealtimeResponse);
}

#[test]
fn tool_calls() {
    check(RequestType::ToolCall);
}
