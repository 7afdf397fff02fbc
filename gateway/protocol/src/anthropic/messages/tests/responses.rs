//! Responses as the API sends them, and as clients get them.

use policy::Usage;
use serde_json::json;

use super::super::{Reader, Writer, read_response, write_response};
use super::*;
use crate::conversation::{
    Caller, Event, Response, StopReason, StreamError, StreamEvent, StreamReader, StreamWriter,
};

/// A stream of Claude Opus 5.5 with thinking and two calls.
const STREAM: &str = r#"event: message_start
data: {"type":"message_start","message":{"model":"claude-opus-5-5","id":"msg_01A","type":"message","role":"assistant","content":[],"stop_reason":null,"stop_sequence":null,"stop_details":null,"usage":{"input_tokens":3,"cache_creation_input_tokens":20,"cache_read_input_tokens":100,"cache_creation":{"ephemeral_5m_input_tokens":20,"ephemeral_1h_input_tokens":0},"output_tokens":1,"service_tier":"standard"}}}

event: content_block_start
data: {"type":"content_block_start","index":0,"content_block":{"type":"thinking","thinking":"","signature":""}}

event: ping
data: {"type": "ping"}

event: content_block_delta
data: {"type":"content_block_delta","index":0,"delta":{"type":"thinking_delta","thinking":"The user "}}

event: content_block_delta
data: {"type":"content_block_delta","index":0,"delta":{"type":"thinking_delta","thinking":"asks."}}

event: content_block_delta
data: {"type":"content_block_delta","index":0,"delta":{"type":"signature_delta","signature":"EqMB=="}}

event: content_block_stop
data: {"type":"content_block_stop","index":0}

event: content_block_start
data: {"type":"content_block_start","index":1,"content_block":{"type":"text","text":""}}

event: content_block_delta
data: {"type":"content_block_delta","index":1,"delta":{"type":"text_delta","text":"I look."}}

event: content_block_stop
data: {"type":"content_block_stop","index":1}

event: content_block_start
data: {"type":"content_block_start","index":2,"content_block":{"type":"server_tool_use","id":"srvtoolu_1","name":"web_search","input":{}}}

event: content_block_delta
data: {"type":"content_block_delta","index":2,"delta":{"type":"input_json_delta","partial_json":"{\"query\": \"x\"}"}}

event: content_block_stop
data: {"type":"content_block_stop","index":2}

event: content_block_start
data: {"type":"content_block_start","index":3,"content_block":{"type":"tool_use","id":"toolu_01","name":"weather","input":{}}}

event: content_block_delta
data: {"type":"content_block_delta","index":3,"delta":{"type":"input_json_delta","partial_json":""}}

event: content_block_delta
data: {"type":"content_block_delta","index":3,"delta":{"type":"input_json_delta","partial_json":"{\"city\":"}}

event: content_block_delta
data: {"type":"content_block_delta","index":3,"delta":{"type":"input_json_delta","partial_json":" \"Oslo\"}"}}

event: content_block_stop
data: {"type":"content_block_stop","index":3}

event: content_block_start
data: {"type":"content_block_start","index":4,"content_block":{"type":"tool_use","id":"toolu_02","name":"now","input":{}}}

event: content_block_delta
data: {"type":"content_block_delta","index":4,"delta":{"type":"input_json_delta","partial_json":""}}

event: content_block_stop
data: {"type":"content_block_stop","index":4}

event: message_delta
data: {"type":"message_delta","delta":{"stop_reason":"tool_use","stop_sequence":null},"usage":{"input_tokens":3,"cache_creation_input_tokens":20,"cache_read_input_tokens":100,"output_tokens":50,"output_tokens_details":{"thinking_tokens":10}}}

event: message_stop
data: {"type":"message_stop"}

"#;

/// Reads a stream to its end.
fn events(stream: &str) -> Vec<StreamEvent> {
    let mut reader = Reader::default();
    let mut events = Vec::new();
    for event in stream.split_terminator("\n\n") {
        let (name, data) = event.split_once('\n').unwrap();
        let event = Event {
            name: name.strip_prefix("event: ").unwrap(),
            data: data.strip_prefix("data: ").unwrap(),
        };
        reader.read(&event, &mut events);
    }
    reader.end(&mut events);
    events
}

fn append(text: &str) -> StreamEvent {
    StreamEvent::Append(text.to_owned())
}

fn usage(output: u64, reasoning: u64) -> Usage {
    Usage {
        input: 3,
        cache_read: 100,
        cache_write: 20,
        output,
        reasoning,
        ..Usage::default()
    }
}

#[test]
fn a_stream_is_read_event_by_event() {
    let signature = Signature {
        origin: SignatureOrigin::Thinking,
        data: "EqMB==".to_owned(),
    };
    let expected = [
        StreamEvent::Start {
            id: "msg_01A".to_owned(),
            usage: usage(1, 0),
        },
        StreamEvent::Begin(thought("", SignatureOrigin::Thinking, "")),
        append("The user "),
        append("asks."),
        StreamEvent::Sign(signature),
        StreamEvent::Begin(text("")),
        append("I look."),
        StreamEvent::Begin(call("toolu_01", "weather", "")),
        append("{\"city\":"),
        append(" \"Oslo\"}"),
        StreamEvent::Begin(call("toolu_02", "now", "")),
        append("{}"),
        StreamEvent::Finish {
            stop: StopReason::ToolCalls,
            usage: usage(40, 10),
        },
    ];
    assert_eq!(events(STREAM), expected);
}

#[test]
fn streams_end_in_several_ways() {
    let begun = &STREAM[..STREAM.find("event: content_block_stop").unwrap()];
    let finish = |stop| StreamEvent::Finish {
        stop,
        usage: usage(1, 0),
    };
    let refused = r#"event: message_delta
data: {"delta":{"stop_reason":"refusal","stop_details":{"type":"refusal","category":"cyber","explanation":"No."}},"usage":{"output_tokens":1}}"#;
    let failed = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"Overloaded\"}}\n\n\
        event: message_stop\ndata: {\"type\":\"message_stop\"}";
    let error = StreamEvent::Error(StreamError {
        message: "Overloaded".to_owned(),
        kind: "overloaded_error".to_owned(),
    });
    for (rest, expected) in [
        // The connection broke.
        ("", vec![]),
        (failed, vec![error]),
        (
            "event: message_stop\ndata: {}",
            vec![finish(StopReason::End)],
        ),
        (
            refused,
            vec![
                StreamEvent::Begin(Content::Refusal("".into())),
                append("No."),
                finish(StopReason::Refusal),
            ],
        ),
        (
            "event: new\ndata: {\"type\":\"new\"}\n\nevent: x\ndata: cut",
            vec![],
        ),
    ] {
        let events = events(&format!("{begun}{rest}"));
        assert_eq!(events[5..], expected, "{rest}");
    }
}

#[test]
fn other_providers_send_content_with_the_start() {
    let stream = r#"event: content_block_start
data: {"type":"content_block_start","index":0,"content_block":{"type":"text","text":"Hi"}}

event: content_block_start
data: {"type":"content_block_start","index":1,"content_block":{"type":"tool_use","id":"c","name":"f","input":{"a":1}}}

event: content_block_stop
data: {"type":"content_block_stop","index":1}"#;
    let expected = [
        StreamEvent::Begin(text("")),
        append("Hi"),
        StreamEvent::Begin(call("c", "f", "")),
        append(r#"{"a":1}"#),
    ];
    assert_eq!(events(stream), expected);
}

#[test]
fn a_complete_response_is_read() {
    let body = r#"{"id":"msg_1","type":"message","role":"assistant","model":"claude-opus-5-5","content":[
        {"type":"thinking","thinking":"","signature":"Eq=="},{"type":"redacted_thinking","data":"Em=="},
        {"type":"text","text":"Hi","citations":null},{"type":"web_search_tool_result","tool_use_id":"s","content":[]},
        {"type":"tool_use","id":"t","name":"f","input":{"z": 1, "a": 2}}],
        "stop_reason":"stop_sequence","stop_sequence":"END","stop_details":null,
        "usage":{"input_tokens":3,"cache_read_input_tokens":100,"cache_creation_input_tokens":20,"output_tokens":5}}"#;
    let contents = vec![
        thought("", SignatureOrigin::Thinking, "Eq=="),
        thought("", SignatureOrigin::RedactedThinking, "Em=="),
        text("Hi"),
        call("t", "f", r#"{"z": 1, "a": 2}"#),
    ];
    let expected = Response {
        id: "msg_1".to_owned(),
        parts: message(Role::Assistant, contents).parts,
        stop: StopReason::StopSequence(Some("END".to_owned())),
        usage: usage(5, 0),
        citations: Vec::new(),
    };
    assert_eq!(read_response(body.as_bytes()), Some(expected));
    for (word, stop) in [
        ("end_turn", StopReason::End),
        ("pause_turn", StopReason::End),
        ("max_tokens", StopReason::MaxTokens),
        ("model_context_window_exceeded", StopReason::ContextWindow),
        ("refusal", StopReason::Refusal),
        ("schema_enforcement_failed", StopReason::Refusal),
    ] {
        let body = format!(r#"{{"content":[],"stop_reason":"{word}"}}"#);
        assert_eq!(read_response(body.as_bytes()).unwrap().stop, stop);
    }
    for bad in ["{", "[]", r#"{"type":"error","error":{}}"#] {
        assert_eq!(read_response(bad.as_bytes()), None, "{bad}");
    }
}

fn caller() -> Caller {
    Caller {
        model: "gpt".to_owned(),
        request_id: "r1".to_owned(),
        ..Caller::default()
    }
}

fn written(events: Vec<StreamEvent>) -> String {
    let mut writer = Writer::new(caller());
    let mut out = String::new();
    for event in events {
        writer.write(event, &mut out);
    }
    out
}

#[test]
fn a_stream_is_written_with_rising_indexes() {
    let signature = Signature {
        origin: SignatureOrigin::Responses,
        data: "rs_1:x".to_owned(),
    };
    let out = written(vec![
        StreamEvent::Start {
            id: "resp_1".to_owned(),
            usage: Usage::default(),
        },
        // Hidden reasoning without a signature and empty text are not announced.
        StreamEvent::Begin(thought("", SignatureOrigin::Gemini, "")),
        StreamEvent::Begin(thought("", SignatureOrigin::Gemini, "")),
        StreamEvent::Sign(signature),
        StreamEvent::Begin(text("")),
        append(""),
        StreamEvent::Begin(Content::Refusal("".into())),
        append("No"),
        append("."),
        StreamEvent::Begin(call("c", "f", "")),
        append("{}"),
        StreamEvent::Finish {
            stop: StopReason::End,
            usage: usage(40, 10),
        },
    ]);
    let lines = out.lines().filter_map(|line| line.strip_prefix("data: "));
    let data: Vec<Value> = lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let names = out.lines().filter_map(|line| line.strip_prefix("event: "));
    assert!(names.eq(data.iter().map(|data| data["type"].as_str().unwrap())));
    let start = &data[0]["message"];
    assert_eq!(
        (&start["id"], &start["model"]),
        (&json!("msg_r1"), &json!("gpt"))
    );
    assert_eq!(
        (&start["content"], &start["stop_reason"]),
        (&json!([]), &json!(null))
    );
    let short = data[1..data.len() - 2].iter().map(|data| {
        let content = data.get("content_block").or(data.get("delta"));
        json!([data["index"], content])
    });
    let expected = json!([
        [0, {"type": "thinking", "thinking": "", "signature": ""}],
        [0, {"type": "signature_delta", "signature": "tyr.responses.rs_1:x"}],
        [0, null],
        [1, {"type": "text", "text": ""}],
        [1, {"type": "text_delta", "text": "No"}],
        [1, {"type": "text_delta", "text": "."}],
        [1, null],
        [2, {"type": "tool_use", "id": "c", "name": "f", "input": {}}],
        [2, {"type": "input_json_delta", "partial_json": "{}"}],
        [2, null],
    ]);
    assert_eq!(Value::Array(short.collect()), expected);
    let end = &data[data.len() - 2];
    assert_eq!(end["delta"]["stop_reason"], "tool_use");
    assert_eq!(end["usage"]["output_tokens"], 50);
    assert_eq!(end["usage"]["cache_read_input_tokens"], 100);
    assert_eq!(data.last().unwrap()["type"], "message_stop");
}

#[test]
fn errors_have_types_that_clients_know() {
    for (kind, expected) in [
        ("overloaded_error", "overloaded_error"),
        ("UNAVAILABLE", "overloaded_error"),
        ("RESOURCE_EXHAUSTED", "rate_limit_error"),
        ("ThrottlingException", "rate_limit_error"),
        ("context_length_exceeded", "invalid_request_error"),
        ("server_error", "api_error"),
    ] {
        let out = written(vec![StreamEvent::Error(StreamError {
            message: "m".to_owned(),
            kind: kind.to_owned(),
        })]);
        let data = out.strip_prefix("event: error\ndata: ").unwrap();
        let expected = json!({"type": "error", "error": {"type": expected, "message": "m"}, "request_id": "r1"});
        assert_eq!(serde_json::from_str::<Value>(data).unwrap(), expected);
    }
}

#[test]
fn a_complete_response_is_written() {
    for (contents, stop, expected, reason, sequence) in [
        (
            vec![
                thought("hm", SignatureOrigin::Gemini, ""),
                text(""),
                text("Hi"),
            ],
            StopReason::StopSequence(Some("END".to_owned())),
            json!([{"type": "thinking", "thinking": "hm", "signature": ""}, {"type": "text", "text": "Hi"}]),
            "stop_sequence",
            json!("END"),
        ),
        (
            vec![
                call("c", "f", "{\"a\": 1}"),
                call("d", "f", ""),
                call("e", "f", "{cut"),
            ],
            StopReason::ToolCalls,
            json!([{"type": "tool_use", "id": "c", "name": "f", "input": {"a": 1}},
                {"type": "tool_use", "id": "d", "name": "f", "input": {}},
                {"type": "tool_use", "id": "e", "name": "f", "input": {"input": "{cut"}}]),
            "tool_use",
            json!(null),
        ),
        (
            vec![Content::Refusal("No.".into())],
            StopReason::Refusal,
            json!([{"type": "text", "text": "No."}]),
            "refusal",
            json!(null),
        ),
        (
            vec![],
            StopReason::ToolCalls,
            json!([]),
            "end_turn",
            json!(null),
        ),
        (
            vec![],
            StopReason::MaxTokens,
            json!([]),
            "max_tokens",
            json!(null),
        ),
        (
            vec![],
            StopReason::ContextWindow,
            json!([]),
            "model_context_window_exceeded",
            json!(null),
        ),
    ] {
        let response = Response {
            id: "resp_1".to_owned(),
            parts: message(Role::Assistant, contents).parts,
            stop,
            usage: usage(40, 10),
            citations: Vec::new(),
        };
        let written: Value = write_response(response, &caller()).parse().unwrap();
        assert_eq!(written["content"], expected);
        assert_eq!(
            (&written["stop_reason"], &written["stop_sequence"]),
            (&json!(reason), &sequence)
        );
        assert_eq!(written["stop_details"].is_object(), reason == "refusal");
        assert_eq!(
            (&written["id"], &written["role"]),
            (&json!("msg_r1"), &json!("assistant"))
        );
        assert_eq!(written["usage"]["input_tokens"], 3);
    }
}
