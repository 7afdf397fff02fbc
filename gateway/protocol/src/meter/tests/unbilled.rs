//! Tokens that providers report and do not bill.

use bytes::Bytes;
use serde_json::{Value, json};

use super::super::Meter;
use crate::ApiOperation;

/// The prompt tokens that are billed for a message. They are the same if it is streamed.
fn billed(block: &Value, stop_details: &Value, usage: &Value) -> u64 {
    let mut whole = Meter::for_json(ApiOperation::Messages);
    let body = json!({"content": [block], "stop_reason": "refusal", "stop_details": stop_details, "usage": usage});
    for piece in body.to_string().as_bytes().chunks(3) {
        whole.on_chunk(piece);
    }
    let mut stream = Meter::for_stream(ApiOperation::Messages, false);
    let delta = json!({"stop_reason": "refusal", "stop_details": stop_details});
    for event in [
        json!({"type": "content_block_start", "content_block": block}),
        json!({"type": "message_delta", "delta": delta, "usage": usage}),
    ] {
        stream.on_events(Bytes::from(format!("data: {event}\n\n")));
    }
    let [whole, stream] = [whole, stream].map(|meter| {
        assert!(
            meter.reported().unwrap().input >= 400,
            "limits count the tokens"
        );
        meter.calls().map(|(_, usage)| usage.input).sum::<u64>()
    });
    assert_eq!(whole, stream);
    whole
}

#[test]
fn some_refusals_before_any_output_are_free() {
    let block = json!({"type": "tool_use", "input": {"category": "bio"}});
    for (details, output, expected) in [
        (json!({"category": "cyber"}), 0, 0),
        (json!({"category": null}), 0, 0),
        (json!({"category": "cyber"}), 5, 400),
        (json!({"category": "bio"}), 0, 400),
        (json!({"category": "new"}), 0, 400),
        (Value::Null, 0, 400),
    ] {
        let usage = json!({"input_tokens": 400, "output_tokens": output});
        assert_eq!(billed(&block, &details, &usage), expected, "{details}");
    }
}

#[test]
fn so_is_the_attempt_before_a_fallback() {
    let usage = json!({"input_tokens": 30, "output_tokens": 5, "iterations": [
        {"type": "message", "input_tokens": 400, "output_tokens": 0},
        {"type": "fallback_message", "model": "other", "input_tokens": 30, "output_tokens": 5},
    ]});
    for (category, expected) in [(json!("cyber"), 30), (Value::Null, 30), (json!("bio"), 430)] {
        let block =
            json!({"type": "fallback", "trigger": {"type": "refusal", "category": category}});
        assert_eq!(billed(&block, &Value::Null, &usage), expected, "{category}");
    }
}

#[test]
fn the_results_of_a_search_are_in_no_billed_call() {
    let mut meter = Meter::for_json(ApiOperation::GenerateContent);
    meter.on_chunk(
        br#"{"candidates":[{"groundingMetadata":{"webSearchQueries":["tides"]}}],
        "usageMetadata":{"promptTokenCount":100,"toolUsePromptTokenCount":18000}}"#,
    );
    let calls: Vec<_> = meter
        .calls()
        .map(|(_, it)| (it.input, it.web_search))
        .collect();
    assert_eq!(calls, [(100, 1)]);
}
