//! An interruption stops the bill where the vendor allows that, and Tyr can estimate the cost.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use super::*;
use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::upstream::{chat_chunk, chat_end};

/// Returns the events of a stream before and after its first words.
fn events(kind: &str, thinks: bool) -> [Vec<String>; 2] {
    if kind == "openai" {
        let end = chat_end(10, 4_000).into_iter().chain(["[DONE]".to_owned()]);
        return [vec![chat_chunk("42")], end.collect()];
    }
    let block = |kind: &str| json!({"type": "content_block_start", "index": 0, "content_block": {"type": kind}});
    let mut first =
        vec![json!({"type": "message_start", "message": {"usage": {"input_tokens": 10}}})];
    first.extend(thinks.then(|| block("thinking")));
    first.push(block("text"));
    first.push(json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "42"}}));
    let last = vec![
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 4_000}}),
        json!({"type": "message_stop"}),
    ];
    [first, last].map(|events| events.iter().map(Value::to_string).collect())
}

/// Stops a stream at its first words, after `earlier` complete ones. Returns true if Tyr has cancelled it.
fn is_cancelled(vendor: &str, name: &str, mut body: Value, earlier: usize) -> bool {
    let kind = if vendor == "anthropic" {
        vendor
    } else {
        "openai"
    };
    let [first, last] = events(kind, body.get("thinking").is_some());
    let (left, has_left) = sync_channel(1);
    let (has_left, (report, reported)) = (Mutex::new(has_left), sync_channel(1));
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        for event in &first {
            exchange.event(event);
        }
        if exchange.seen.header("x-request-id") == Some("stopped") {
            let _ = has_left.lock().unwrap().recv();
            report
                .send(exchange.left_within(Duration::from_secs(3)).is_some())
                .unwrap();
        }
        for event in &last {
            exchange.event(event);
        }
        exchange.end();
    });
    let mut conf = Conf::empty();
    conf.providers = provider(vendor, kind, upstream.address, OPENAI_SECRET, "");
    conf.models = model(name, vendor, "catalogue", 8_000);
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: {vendor}}}]}}\n");
    let node = Node::start(&conf);
    let request =
        json!({"model": name, "stream": true, "max_tokens": 8_000, "messages": turns(&["hi"])});
    body.as_object_mut()
        .unwrap()
        .extend(request.as_object().unwrap().clone());
    let path = if kind == "openai" {
        "/v1/chat/completions"
    } else {
        "/v1/messages"
    };
    for _ in 0..earlier {
        served(node.post(path, &body));
    }
    let mut connection = send(
        &node,
        &Ask::post(path, &body).header("x-request-id", "stopped"),
    );
    assert_eq!(connection.head().expect("a head").status, 200);
    connection.leave();
    left.send(()).unwrap();
    let is_cancelled = reported.recv().unwrap();
    let record = node.records_exactly(earlier + 1).pop().unwrap();
    assert_eq!(record.basis == "reported", !is_cancelled, "{record:?}");
    is_cancelled
}

#[test]
fn a_stream_is_cancelled_unless_it_has_reasoned_and_the_key_has_no_history() {
    let thinking = json!({"thinking": {"type": "adaptive"}});
    for (vendor, name, body, earlier, expected) in [
        (
            "openai",
            "gpt-6-luna",
            json!({"reasoning_effort": "none"}),
            0,
            true,
        ),
        ("openai", "gpt-6-luna", json!({}), 0, false),
        (
            "openai",
            "gpt-4o-mini",
            json!({"reasoning_effort": "high"}),
            0,
            false,
        ),
        ("openai", "gpt-6-luna", json!({}), 1, true),
        ("anthropic", "claude-opus-5", json!({}), 0, true),
        ("anthropic", "claude-opus-5", thinking.clone(), 0, false),
        ("anthropic", "claude-opus-5", thinking, 1, true),
    ] {
        let case = format!("{name} {body} after {earlier}");
        assert_eq!(
            is_cancelled(vendor, name, body, earlier),
            expected,
            "{case}"
        );
    }
}

#[test]
fn a_stream_goes_on_at_a_vendor_that_bills_it_anyway() {
    assert!(!is_cancelled(
        "mistral",
        "mistral-large-latest",
        json!({}),
        1
    ));
}
