//! Responses and streams of the API.

use policy::Usage;

use super::{call, read_all, reasoning, signature, text};
use crate::conversation::{
    Content, Response, SignatureOrigin, StopReason, StreamError, StreamEvent,
};
use crate::gemini::{Reader, read_response};

fn read(stream: &[&str]) -> Vec<StreamEvent> {
    read_all(&mut Reader::default(), stream)
}

fn append(text: &str) -> StreamEvent {
    StreamEvent::Append(text.to_owned())
}

fn start(input: u64) -> StreamEvent {
    StreamEvent::Start {
        id: "r-1".to_owned(),
        usage: Usage {
            input,
            ..Usage::default()
        },
    }
}

#[test]
fn reasoning_and_text_as_they_arrive() {
    let events = read(&[
        r#"{"candidates":[{"content":{"parts":[{"text":"Let me ","thought":true}],"role":"model"},"index":0}],"usageMetadata":{"promptTokenCount":9,"totalTokenCount":9},"modelVersion":"gemini-3.8-flash","responseId":"r-1"}"#,
        r#"{"candidates":[{"content":{"parts":[{"text":"think.","thought":true}],"role":"model"},"index":0}],"responseId":"r-1"}"#,
        r#"{"candidates":[{"content":{"parts":[{"text":"It is"}],"role":"model"},"index":0}],"responseId":"r-1"}"#,
        r#"{"candidates":[{"content":{"parts":[{"text":" three."}],"role":"model"},"index":0}],"responseId":"r-1"}"#,
        r#"{"candidates":[{"content":{"parts":[{"text":"","thoughtSignature":"c2ln"}],"role":"model"},"finishReason":"STOP","index":0}],"usageMetadata":{"promptTokenCount":9,"candidatesTokenCount":4,"totalTokenCount":33,"thoughtsTokenCount":20},"responseId":"r-1"}"#,
    ]);
    let usage = Usage {
        input: 9,
        output: 4,
        reasoning: 20,
        ..Usage::default()
    };
    let expected = [
        start(9),
        StreamEvent::Begin(reasoning("", None)),
        append("Let me "),
        append("think."),
        StreamEvent::Begin(text("")),
        append("It is"),
        append(" three."),
        // The signature of a text is left out.
        StreamEvent::Finish {
            stop: StopReason::End,
            usage,
        },
    ];
    assert_eq!(events, expected);
}

#[test]
fn parallel_calls() {
    // The signature is on the first one. Arguments may be absent, ids too.
    let events = read(&[
        r#"{"candidates":[{"content":{"parts":[{"text":"Hm.","thought":true}]}}],"usageMetadata":{"promptTokenCount":9},"responseId":"r-1"}"#,
        r#"{"candidates":[{"content":{"parts":[{"functionCall":{"name":"f","args":{"b": 1, "a": "x y"},"id":"call_7"},"thoughtSignature":"c2ln"},{"functionCall":{"name":"g"}}]},"finishReason":"STOP"}]}"#,
    ]);
    let expected = [
        start(9),
        StreamEvent::Begin(reasoning("", None)),
        append("Hm."),
        StreamEvent::Sign(signature(SignatureOrigin::Gemini, "c2ln")),
        StreamEvent::Begin(call("call_7", "f", "")),
        append(r#"{"b":1,"a":"x y"}"#),
        StreamEvent::Begin(call("call_r-1_2", "g", "")),
        append("{}"),
        StreamEvent::Finish {
            stop: StopReason::ToolCalls,
            usage: Usage {
                input: 9,
                ..Usage::default()
            },
        },
    ];
    assert_eq!(events, expected);
}

#[test]
fn ids_differ_between_responses_without_an_id() {
    let body = br#"{"candidates":[{"content":{"parts":[{"functionCall":{"name":"f"}}]},"finishReason":"STOP"}]}"#;
    let ids = [(); 2].map(|()| match &read_response(body).unwrap().parts[0].content {
        Content::ToolCall(call) => call.id.clone(),
        other => panic!("{other:?}"),
    });
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn a_whole_response() {
    let body = br#"{
  "candidates": [
    {
      "content": {
        "parts": [
          { "text": "Sure. " },
          { "text": "Here:" },
          { "functionCall": { "name": "f", "args": { "q": "a" }, "id": "c1" }, "thoughtSignature": "c2ln" }
        ],
        "role": "model"
      },
      "finishReason": "STOP",
      "index": 0,
      "finishMessage": "Model generated function call(s)."
    }
  ],
  "usageMetadata": { "promptTokenCount": 5, "candidatesTokenCount": 7, "totalTokenCount": 12 },
  "modelVersion": "gemini-3.8-flash",
  "responseId": "r-1"
}"#;
    let expected = Response {
        id: "r-1".to_owned(),
        parts: vec![
            text("Sure. Here:").into(),
            reasoning("", Some(signature(SignatureOrigin::Gemini, "c2ln"))).into(),
            call("c1", "f", r#"{"q":"a"}"#).into(),
        ],
        stop: StopReason::ToolCalls,
        usage: Usage {
            input: 5,
            output: 7,
            ..Usage::default()
        },
        citations: Vec::new(),
    };
    assert_eq!(read_response(body), Some(expected));
}

#[test]
fn reasons_to_stop() {
    let respond = |reason: &str, part: &str| {
        let body = format!(
            r#"{{"candidates":[{{"content":{{"parts":[{part}]}},"finishReason":"{reason}","finishMessage":"Malformed call"}}]}}"#
        );
        read_response(body.as_bytes()).map(|response| response.stop)
    };
    let text = r#"{"text":"a"}"#;
    let call = r#"{"functionCall":{"name":"f"}}"#;
    let thought = r#"{"text":"a","thought":true}"#;
    for (reason, part, stop) in [
        ("STOP", text, Some(StopReason::End)),
        ("STOP", "", Some(StopReason::End)),
        ("STOP", call, Some(StopReason::ToolCalls)),
        ("MAX_TOKENS", text, Some(StopReason::MaxTokens)),
        ("MAX_TOKENS", call, Some(StopReason::MaxTokens)),
        ("CONTINUATION", text, Some(StopReason::MaxTokens)),
        ("SAFETY", "", Some(StopReason::Refusal)),
        ("RECITATION", text, Some(StopReason::Refusal)),
        ("MALFORMED_FUNCTION_CALL", text, None),
        ("MALFORMED_FUNCTION_CALL", "", None),
        ("MALFORMED_FUNCTION_CALL", thought, None),
        ("OTHER", "", None),
    ] {
        assert_eq!(respond(reason, part), stop, "{reason} {part}");
    }
}

#[test]
fn blocked_prompts_are_refusals() {
    let blocked = r#"{"promptFeedback":{"blockReason":"PROHIBITED_CONTENT"},"usageMetadata":{"promptTokenCount":9},"responseId":"r-1"}"#;
    let response = read_response(blocked.as_bytes()).unwrap();
    assert_eq!(
        (response.stop, response.parts),
        (StopReason::Refusal, vec![])
    );
    let explained = r#"{"promptFeedback":{"blockReason":"SAFETY","blockReasonMessage":"No."}}"#;
    let response = read_response(explained.as_bytes()).unwrap();
    assert_eq!(response.parts, [Content::Refusal("No.".into()).into()]);
}

#[test]
fn errors_and_broken_streams() {
    let begin = r#"{"candidates":[{"content":{"parts":[{"text":"a"}]}}],"usageMetadata":{"promptTokenCount":9},"responseId":"r-1"}"#;
    let failure = r#"{"error":{"code":503,"message":"Overloaded.","status":"UNAVAILABLE"}}"#;
    let began = [start(9), StreamEvent::Begin(text("")), append("a")];
    assert_eq!(read(&[begin]), began);
    assert_eq!(read(&[begin, "not JSON", r#"{"candidates":null}"#]), began);
    let error = StreamEvent::Error(StreamError {
        message: "Overloaded.".to_owned(),
        kind: "UNAVAILABLE".to_owned(),
    });
    let failed = read(&[begin, failure, begin]);
    assert_eq!(failed, [&began[..], &[error]].concat());
    assert_eq!(read_response(failure.as_bytes()), None);
    assert_eq!(read_response(b"{}"), None);
    assert_eq!(read_response(b"<html>"), None);
    let malformed = r#"{"candidates":[{"content":{},"finishReason":"MALFORMED_FUNCTION_CALL","finishMessage":"Malformed call: f("}],"responseId":"r-1"}"#;
    let error = StreamEvent::Error(StreamError {
        message: "Malformed call: f(".to_owned(),
        kind: "MALFORMED_FUNCTION_CALL".to_owned(),
    });
    assert_eq!(read(&[malformed]), [start(0), error]);
}

#[test]
fn usage_may_follow_the_finish() {
    let events = read(&[
        r#"{"candidates":[{"content":{"parts":[{"text":"a"}]},"finishReason":"STOP"}],"responseId":"r-1"}"#,
        r#"{"usageMetadata":{"promptTokenCount":99}}"#,
        r#"{"usageMetadata":{"promptTokenCount":9,"candidatesTokenCount":1}}"#,
    ]);
    let usage = Usage {
        input: 9,
        output: 1,
        ..Usage::default()
    };
    let stop = StopReason::End;
    assert_eq!(events[3..], [StreamEvent::Finish { stop, usage }]);
}
