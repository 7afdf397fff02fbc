//! Responses and streams for clients.

use policy::Usage;
use serde_json::{Value, json};

use super::{call, read_all, reasoning, signature, text};
use crate::conversation::{
    Caller, Content, Response, SignatureOrigin, StopReason, StreamError, StreamEvent, StreamWriter,
};
use crate::gemini::{Reader, Writer, read_response, write_response};

fn caller() -> Caller {
    Caller {
        model: "claude".to_owned(),
        request_id: "q1".to_owned(),
        ..Caller::default()
    }
}

fn usage() -> Usage {
    Usage {
        input: 3,
        cache_read: 2,
        output: 5,
        reasoning: 4,
        ..Usage::default()
    }
}

fn response(parts: impl IntoIterator<Item = Content>, stop: StopReason) -> Response {
    Response {
        id: "msg_1".to_owned(),
        parts: parts.into_iter().map(Into::into).collect(),
        stop,
        usage: usage(),
        citations: Vec::new(),
    }
}

fn stream(response: Response) -> String {
    let mut writer = Writer::new(caller());
    let mut out = String::new();
    for event in response.into_events() {
        writer.write(event, &mut out);
    }
    out
}

/// The objects of server-sent events.
fn data(stream: &str) -> Vec<&str> {
    let events = stream.split_terminator("\n\n");
    events
        .map(|event| event.strip_prefix("data: ").unwrap())
        .collect()
}

fn agent() -> Response {
    let thinking = Some(signature(SignatureOrigin::Thinking, "c2ln"));
    response(
        [
            reasoning("Hm.", thinking),
            text("I will."),
            call("a", "f", r#"{"b":1,"a":2}"#),
            call("b", "g", "{}"),
        ],
        StopReason::ToolCalls,
    )
}

#[test]
fn a_whole_response() {
    let expected = json!({
        "candidates": [{
            "content": {"role": "model", "parts": [
                {"text": "Hm.", "thought": true},
                {"text": "I will.", "thoughtSignature": "dHlyLnRoaW5raW5nLmMybG4="},
                {"functionCall": {"id": "a", "name": "f", "args": {"b": 1, "a": 2}}},
                {"functionCall": {"id": "b", "name": "g", "args": {}}},
            ]},
            "finishReason": "STOP",
            "index": 0,
        }],
        "usageMetadata": {
            "promptTokenCount": 5, "cachedContentTokenCount": 2, "candidatesTokenCount": 5,
            "thoughtsTokenCount": 4, "totalTokenCount": 14,
            "promptTokensDetails": [{"modality": "TEXT", "tokenCount": 5}],
            "cacheTokensDetails": [{"modality": "TEXT", "tokenCount": 2}],
            "candidatesTokensDetails": [{"modality": "TEXT", "tokenCount": 5}],
        },
        "modelVersion": "claude",
        "responseId": "msg_1",
    });
    let written: Value = write_response(agent(), &caller()).parse().unwrap();
    assert_eq!(written, expected);
}

#[test]
fn a_stream() {
    let out = stream(agent());
    let chunk = |parts: &str| {
        format!(
            r#"{{"candidates":[{{"content":{{"role":"model","parts":[{parts}]}},"index":0}}],"modelVersion":"claude","responseId":"msg_1"}}"#
        )
    };
    let events = data(&out);
    let expected = [
        chunk(r#"{"text":"Hm.","thought":true}"#),
        chunk(r#"{"text":"I will.","thoughtSignature":"dHlyLnRoaW5raW5nLmMybG4="}"#),
        chunk(r#"{"functionCall":{"id":"a","name":"f","args":{"b":1,"a":2}}}"#),
    ];
    assert_eq!(events[..3], expected);
    let last: Value = serde_json::from_str(events[3]).unwrap();
    assert_eq!(events.len(), 4);
    assert_eq!(last["candidates"][0]["finishReason"], "STOP");
    let call = &last["candidates"][0]["content"]["parts"][0]["functionCall"];
    assert_eq!(call["name"], "g");
    assert_eq!(last["usageMetadata"]["totalTokenCount"], 14);
}

#[test]
fn text_passes_on_at_once() {
    let mut writer = Writer::new(caller());
    let mut write = |event| {
        let mut out = String::new();
        writer.write(event, &mut out);
        data(&out).len()
    };
    let start = StreamEvent::Start {
        id: String::new(),
        usage: usage(),
    };
    assert_eq!(write(start), 0);
    assert_eq!(write(StreamEvent::Begin(text(""))), 0);
    assert_eq!(write(StreamEvent::Append("a".to_owned())), 1);
    assert_eq!(write(StreamEvent::Append("b".to_owned())), 1);
    assert_eq!(write(StreamEvent::Begin(call("a", "f", ""))), 0);
    assert_eq!(write(StreamEvent::Append("{}".to_owned())), 0);
    assert_eq!(write(StreamEvent::Begin(reasoning("", None))), 1);
}

#[test]
fn each_message_has_a_part() {
    let empty = write_response(response([], StopReason::Refusal), &caller());
    let empty: Value = empty.parse().unwrap();
    let candidate = &empty["candidates"][0];
    assert_eq!(candidate["content"]["parts"], json!([{"text": ""}]));
    assert_eq!(candidate["finishReason"], "SAFETY");
    let out = stream(response([text("a")], StopReason::MaxTokens));
    let last: Value = serde_json::from_str(data(&out)[1]).unwrap();
    let candidate = &last["candidates"][0];
    assert_eq!(candidate["content"]["parts"], json!([{"text": ""}]));
    assert_eq!(candidate["finishReason"], "MAX_TOKENS");
}

#[test]
fn written_responses_are_read_back() {
    let sign = |data| Some(signature(SignatureOrigin::Responses, data));
    for expected in [
        response([text("a")], StopReason::End),
        response(
            [
                reasoning("One.", sign("rs_1:x")),
                reasoning("Two.", sign("rs_2:y")),
                text("I will."),
                call("a", "f", r#"{"q":"a b"}"#),
                call("b", "g", "{}"),
                reasoning("", sign("rs_3:z")),
            ],
            StopReason::ToolCalls,
        ),
    ] {
        let out = stream(expected.clone());
        let events = read_all(&mut Reader::default(), &data(&out));
        assert_eq!(Response::from_events(events).as_ref(), Some(&expected));
        let body = write_response(expected.clone(), &caller());
        assert_eq!(read_response(body.as_bytes()), Some(expected));
    }
}

#[test]
fn errors_have_a_numeric_code() {
    for (kind, code, status) in [
        ("overloaded_error", 503, "UNAVAILABLE"),
        ("rate_limit_exceeded", 429, "RESOURCE_EXHAUSTED"),
        ("RESOURCE_EXHAUSTED", 429, "RESOURCE_EXHAUSTED"),
        ("server_error", 500, "INTERNAL"),
    ] {
        let mut out = String::new();
        let error = StreamError {
            message: "No.".to_owned(),
            kind: kind.to_owned(),
        };
        Writer::new(caller()).write(StreamEvent::Error(error), &mut out);
        // The Python SDK looks for this beginning.
        assert!(out.starts_with(r#"data: {"error":"#), "{out}");
        let event: Value = serde_json::from_str(data(&out)[0]).unwrap();
        let expected = json!({"error": {"code": code, "message": "No.", "status": status}});
        assert_eq!(event, expected);
    }
}
