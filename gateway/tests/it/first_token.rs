//! The time to the first token is that of generated output, however early the stream has begun.

use std::time::Instant;

use serde_json::{Value, json};

use crate::harness::command::assert_contains;
use crate::harness::upstream::{chat_chunk, chat_end};
use crate::harness::{Answer, Ask, Conf, Mock, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
const GPT: &str = "gpt-4o-mini";

/// Longer than Tyr holds back the beginning of a stream.
const DELAY_MS: u32 = 2_300;

fn stream(path: &str, model: &str) -> Ask {
    let body = match path {
        "/v1/responses" => json!({"model": model, "stream": true, "input": "hi"}),
        _ => json!({"model": model, "stream": true, "max_tokens": 50,
            "messages": [{"role": "user", "content": "hi"}]}),
    };
    Ask::post(path, &body).header("x-tyr-timing", "1")
}

/// The mock sends one event without output, and then waits.
fn delayed(request: Ask, millis: u128) -> Ask {
    request.header("x-mock", &format!("stall_after=1 stall_ms={millis}"))
}

/// Reads the comment that must end the stream.
pub fn first_token_ms(response: &Answer) -> Option<f64> {
    let text = response.text();
    let (_, fields) = text.split_once("\n: tyr-timing ").expect(&text);
    assert_eq!(fields.lines().count(), 1, "{text}");
    let (time, _) = fields.strip_prefix("first_token_ms=")?.split_once(' ')?;
    time.parse().ok()
}

fn record(node: &Node, response: &Answer) -> Value {
    let id = response.header("x-request-id").expect("an id");
    eventually("the record is stored", || {
        let found = node.admin("GET", &format!("/api/usage/{id}"));
        (found.status() == 200).then(|| found.json())
    })
}

#[test]
fn a_late_first_token_is_reported_in_every_protocol() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let check = |path, model| {
        let response = node.ask(&delayed(stream(path, model), DELAY_MS.into()));
        let reported = first_token_ms(&response).expect(path);
        assert!(reported >= DELAY_MS.into(), "{path} {model}: {reported}");
        let record = record(&node, &response);
        let stored = record["details"]["first_token_ms"].as_f64().unwrap();
        assert!((reported - stored).abs() <= 1.0, "{reported} {record}");
        let page = format!("/requests/{}", record["request_id"].as_str().unwrap());
        assert_contains(&node.admin("GET", &page).text(), &["First token"]);
    };
    std::thread::scope(|scope| {
        for path in [CHAT, "/v1/messages", "/v1/responses"] {
            for model in [GPT, "claude-haiku-4-5"] {
                scope.spawn(move || check(path, model));
            }
        }
    });
    let seconds = node.metric("tyr_time_to_first_token_seconds_sum", "");
    assert!(seconds * 1e3 >= f64::from(6 * DELAY_MS), "{seconds}");
    let report = node.admin("GET", "/api/usage/latency").json();
    let periods = report["data"].as_array().unwrap().iter();
    let medians = periods.filter_map(|period| period["first_token_ms"][0].as_u64());
    assert!(medians.min() >= Some(DELAY_MS.into()), "{report}");
}

#[test]
fn balancing_compares_late_first_tokens() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let started = Instant::now();
    node.ask(&delayed(stream(CHAT, GPT), DELAY_MS.into()));
    node.ask(&delayed(
        stream(CHAT, GPT),
        2 * started.elapsed().as_millis(),
    ));
    // One response that takes twice as long raises the moving average by 3 %.
    eventually("the endpoint counts as slower", || {
        let health = node.admin("GET", "/api/health/providers").json();
        let mut providers = health["providers"].as_array()?.iter();
        providers
            .any(|provider| provider["endpoints"][0]["latency"].as_f64() > Some(1.02))
            .then_some(())
    });
}

#[test]
fn output_that_a_guardrail_holds_back_has_not_arrived() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.more = "guardrails: [{name: lines, type: builtin, global: true, check: [response], \
        patterns: [{name: line, regex: '.+NEVER'}]}]\n"
        .into();
    let node = Node::start(&conf);
    let response = node.ask(&stream(CHAT, GPT).header("x-mock", "tokens=3 token_ms=200"));
    assert!(
        first_token_ms(&response) >= Some(400.0),
        "{}",
        response.text()
    );
}

#[test]
fn only_a_client_that_asks_gets_the_comment_also_from_the_cache() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address).limited("cache: {ttl: 1h}"));
    for status in ["tyr; fwd=miss", "tyr; hit"] {
        let response = node.ask(&stream(CHAT, GPT));
        assert_eq!(response.header("cache-status"), Some(status));
        assert!(first_token_ms(&response).is_some());
    }
    for control in ["max-age=3600", "no-store"] {
        let request = stream(CHAT, GPT).without("x-tyr-timing");
        let text = node.ask(&request.header("cache-control", control)).text();
        assert!(text.ends_with("data: [DONE]\n\n"), "{text}");
    }
    let body = json!({"model": GPT, "messages": [{"role": "user", "content": "hi"}]});
    let unary = node.ask(&Ask::post(CHAT, &body).header("x-tyr-timing", "1"));
    assert_eq!(unary.json()["object"], "chat.completion");
    assert!(record(&node, &unary)["details"]["first_token_ms"].is_null());
}

#[test]
fn a_stream_without_output_has_no_first_token() {
    let upstream = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk(""));
        for event in chat_end(10, 5) {
            exchange.event(&event);
        }
        // The comment must not continue this line.
        exchange.chunk(b"data: [DONE]");
        exchange.end();
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let response = node.ask(&stream(CHAT, GPT));
    assert_eq!(first_token_ms(&response), None);
    assert!(record(&node, &response)["details"]["first_token_ms"].is_null());
}
