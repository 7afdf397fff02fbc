use super::*;
use crate::conversation::{MediaKind, Part, Source};

fn response(parts: Vec<Content>, stop: StopReason, usage: Usage) -> Response {
    Response {
        id: String::new(),
        parts: parts.into_iter().map(Part::from).collect(),
        stop,
        usage,
        citations: Vec::new(),
    }
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn call(id: &str, name: &str, arguments: &str) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: arguments.to_owned(),
        is_custom: false,
    })
}

fn reasoning(text: &str, signature: Option<Signature>) -> Content {
    Content::Reasoning(ReasoningText {
        text: text.to_owned(),
        signature,
    })
}

/// Reads a stream and returns what each event gives.
fn read(stream: &[(&str, &str)]) -> Vec<Vec<StreamEvent>> {
    let mut reader = Reader::default();
    let mut read = |event: &(&str, &str)| {
        let mut events = Vec::new();
        let (name, data) = *event;
        reader.read(&Event { name, data }, &mut events);
        events
    };
    let mut all: Vec<Vec<StreamEvent>> = stream.iter().map(&mut read).collect();
    let mut last = Vec::new();
    reader.end(&mut last);
    all.push(last);
    all
}

const METADATA: (&str, &str) = (
    "metadata",
    r#"{"metrics":{"latencyMs":1042},"p":"abcdefghijk",
        "usage":{"inputTokens":412,"outputTokens":87,"serverToolUsage":{},"totalTokens":499}}"#,
);

fn usage() -> Usage {
    Usage {
        input: 412,
        output: 87,
        ..Usage::default()
    }
}

#[test]
fn a_response_with_reasoning_and_tools() {
    let body = br#"{
        "additionalModelResponseFields":
            {"usage": {"output_tokens_details": {"thinking_tokens": 20}}},
        "metrics": {"latencyMs": 2310},
        "output": {"message": {"role": "assistant", "content": [
            {"reasoningContent": {"reasoningText":
                {"signature": "EqoBCkgIARABGAIiQL", "text": "Two cities."}}},
            {"reasoningContent": {"redactedContent": "RW1pRXNh"}},
            {"text": "I look it up."},
            {"toolUse": {"input": {"city": "Bonn", "days": 2}, "name": "weather",
                "toolUseId": "tooluse_a"}},
            {"toolUse": {"input": {}, "name": "now", "toolUseId": "tooluse_b"}},
            {"toolUse": {"input": {"q": 1}, "name": "nova_grounding", "toolUseId": "x",
                "type": "server_tool_use"}}
        ]}},
        "stopReason": "tool_use",
        "usage": {"cacheReadInputTokens": 1000, "cacheWriteInputTokens": 0, "inputTokens": 412,
            "outputTokens": 87, "totalTokens": 1499}
    }"#;
    let expected = response(
        vec![
            reasoning(
                "Two cities.",
                Some(signature("EqoBCkgIARABGAIiQL".to_owned())),
            ),
            reasoning("", Some(redacted("RW1pRXNh".to_owned()))),
            text("I look it up."),
            call("tooluse_a", "weather", r#"{"city": "Bonn", "days": 2}"#),
            call("tooluse_b", "now", "{}"),
        ],
        StopReason::ToolCalls,
        Usage {
            cache_read: 1000,
            output: 67,
            reasoning: 20,
            ..usage()
        },
    );
    assert_eq!(read_response(body), Some(expected));
}

#[test]
fn other_content() {
    let body = br#"{"output": {"message": {"role": "assistant", "content": [
            {"text": ""},
            {"citationsContent": {"content": [{"text": "It is "}, {"text": "blue."}],
                "citations": [{"title": "sky.pdf"}]}},
            {"image": {"format": "png", "source": {"bytes": "iVBORw0KGgo="}}},
            {"guardContent": {}}
        ]}}, "stopReason": "end_turn"}"#;
    let image = Content::Media(Media {
        kind: MediaKind::Image,
        source: MediaSource::Inline {
            media_type: "image/png".to_owned(),
            data: "iVBORw0KGgo=".to_owned(),
        },
        name: None,
        detail: None,
    });
    let mut expected = response(
        vec![text("It is blue."), image],
        StopReason::End,
        Usage::default(),
    );
    let source = Source {
        title: "sky.pdf".to_owned(),
        ..Source::default()
    };
    expected.citations.push(source.cited_for(0..11));
    assert_eq!(read_response(body), Some(expected));
}

#[test]
fn reasons_to_stop() {
    for (reason, fields, content, expected) in [
        ("end_turn", "null", "", Some(StopReason::End)),
        ("something_new", "null", "", Some(StopReason::End)),
        ("max_tokens", "null", "", Some(StopReason::MaxTokens)),
        (
            "model_context_window_exceeded",
            "null",
            "",
            Some(StopReason::ContextWindow),
        ),
        (
            "guardrail_intervened",
            "null",
            "",
            Some(StopReason::Refusal),
        ),
        ("content_filtered", "null", "", Some(StopReason::Refusal)),
        ("malformed_tool_use", "null", "", None),
        ("malformed_model_output", "null", "", None),
        (
            "stop_sequence",
            "null",
            "",
            Some(StopReason::StopSequence(None)),
        ),
        (
            "stop_sequence",
            r#"{"stop_sequence": "\n\nEND"}"#,
            "",
            Some(StopReason::StopSequence(Some("\n\nEND".to_owned()))),
        ),
        (
            "end_turn",
            "null",
            r#"{"toolUse": {"toolUseId": "1", "name": "now", "input": {}}}"#,
            Some(StopReason::ToolCalls),
        ),
    ] {
        let body = format!(
            r#"{{"output": {{"message": {{"content": [{content}]}}}}, "stopReason": "{reason}",
                "additionalModelResponseFields": {fields}}}"#
        );
        let read = read_response(body.as_bytes());
        assert_eq!(read.map(|response| response.stop), expected, "{body}");
    }
    for body in [
        "",
        "{}",
        r#"{"message": "Too many requests"}"#,
        "<html></html>",
    ] {
        assert_eq!(read_response(body.as_bytes()), None);
    }
}

#[test]
fn each_event_of_a_stream_passes_at_once() {
    let stream = [
        ("messageStart", r#"{"p":"abcd","role":"assistant"}"#),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"text":"Two "}},"p":"ab"}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"text":"cities."}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"signature":"EqoB"}}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":0,"p":"abc"}"#),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":1,"delta":{"text":""}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":1,"delta":{"text":"I look"}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":1}"#),
        (
            "contentBlockStart",
            r#"{"contentBlockIndex":2,"p":"a",
                "start":{"toolUse":{"name":"weather","toolUseId":"tooluse_a"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":2,"delta":{"toolUse":{"input":""}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":2,"delta":{"toolUse":{"input":"{\"city\": \"Bonn\"}"}}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":2}"#),
        (
            "contentBlockStart",
            r#"{"contentBlockIndex":3,"start":{"toolUse":{"name":"now","toolUseId":"tooluse_b"}}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":3}"#),
        (
            "messageStop",
            r#"{"additionalModelResponseFields":
                {"usage":{"output_tokens_details":{"thinking_tokens":7}}},
                "stopReason":"tool_use"}"#,
        ),
        METADATA,
    ];
    let append = |text: &str| StreamEvent::Append(text.to_owned());
    let usage = with_reasoning(usage(), 7);
    let expected = vec![
        vec![StreamEvent::Start {
            id: String::new(),
            usage: Usage::default(),
        }],
        vec![StreamEvent::Begin(reasoning("", None)), append("Two ")],
        vec![append("cities.")],
        vec![StreamEvent::Sign(signature("EqoB".to_owned()))],
        vec![],
        vec![],
        vec![StreamEvent::Begin(text("")), append("I look")],
        vec![],
        vec![StreamEvent::Begin(call("tooluse_a", "weather", ""))],
        vec![],
        vec![append(r#"{"city": "Bonn"}"#)],
        vec![],
        vec![StreamEvent::Begin(call("tooluse_b", "now", ""))],
        vec![append("{}")],
        vec![],
        vec![StreamEvent::Finish {
            stop: StopReason::ToolCalls,
            usage,
        }],
        vec![],
    ];
    assert_eq!(read(&stream), expected);
}

#[test]
fn hidden_reasoning_has_its_signature() {
    let stream = [
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"text":""}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"signature":"EqoB"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":1,"delta":{"reasoningContent":{"redactedContent":"RW1p"}}}"#,
        ),
        ("messageStop", r#"{"stopReason":"end_turn"}"#),
        METADATA,
    ];
    let events = read(&stream).concat();
    let expected = response(
        vec![
            reasoning("", Some(signature("EqoB".to_owned()))),
            reasoning("", Some(redacted("RW1p".to_owned()))),
        ],
        StopReason::End,
        usage(),
    );
    assert_eq!(Response::from_events(events), Some(expected));
}

#[test]
fn tools_of_the_provider_are_left_out() {
    let stream = [
        (
            "contentBlockStart",
            r#"{"contentBlockIndex":0,"start":{"toolUse":
                {"name":"nova_grounding","toolUseId":"a","type":"server_tool_use"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"toolUse":{"input":"{\"q\":1}"}}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":0}"#),
        (
            "contentBlockStart",
            r#"{"contentBlockIndex":1,"start":
                {"toolResult":{"toolUseId":"a","type":"nova_grounding_result"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":1,"delta":{"toolResult":[{"json":{}}]}}"#,
        ),
        ("messageStop", r#"{"stopReason":"end_turn"}"#),
        METADATA,
    ];
    let finish = StreamEvent::Finish {
        stop: StopReason::End,
        usage: usage(),
    };
    assert_eq!(read(&stream).concat(), [finish]);
}

#[test]
fn errors_end_a_stream() {
    let delta = (
        "contentBlockDelta",
        r#"{"contentBlockIndex":0,"delta":{"text":"Hel"}}"#,
    );
    for (name, data, message, kind) in [
        (
            "modelStreamErrorException",
            r#"{"message":"The system encountered an \"error\"","originalStatusCode":500}"#,
            "The system encountered an \"error\"",
            "modelStreamErrorException",
        ),
        ("throttlingException", "", "", "throttlingException"),
        (
            "messageStop",
            r#"{"stopReason":"malformed_tool_use"}"#,
            "the model's output was malformed",
            "malformed_tool_use",
        ),
    ] {
        let events = read(&[delta, (name, data), delta, METADATA]);
        let error = StreamError {
            message: message.to_owned(),
            kind: kind.to_owned(),
        };
        assert_eq!(events[1], [StreamEvent::Error(error)]);
        assert!(events[2..].iter().all(Vec::is_empty), "{events:?}");
    }
}

#[test]
fn only_complete_streams_finish() {
    let delta = (
        "contentBlockDelta",
        r#"{"contentBlockIndex":0,"delta":{"text":"Hel"}}"#,
    );
    let stop = ("messageStop", r#"{"stopReason":"max_tokens"}"#);
    let finish = |usage| {
        vec![StreamEvent::Finish {
            stop: StopReason::MaxTokens,
            usage,
        }]
    };
    let nothing: Vec<StreamEvent> = Vec::new();
    assert_eq!(read(&[delta]).pop(), Some(nothing.clone()), "cut off");
    assert_eq!(read(&[delta, METADATA]).pop(), Some(nothing), "no reason");
    // The order of the last two is documented, but not needed.
    assert_eq!(read(&[delta, METADATA, stop])[2], finish(usage()));
    // The usage may be missing.
    let events = read(&[delta, stop]);
    assert_eq!(events[2], finish(Usage::default()));
}

#[test]
fn pieces_of_encrypted_reasoning_are_joined() {
    let piece = |data| {
        let delta = format!(r#"{{"reasoningContent":{{"redactedContent":"{data}"}}}}"#);
        format!(r#"{{"contentBlockIndex":0,"delta":{delta}}}"#)
    };
    let events = read(&[
        ("contentBlockDelta", &piece("YQ==")),
        ("contentBlockDelta", &piece("YmM=")),
        ("contentBlockStop", r#"{"contentBlockIndex":0}"#),
    ]);
    let expected = [
        StreamEvent::Begin(reasoning("", None)),
        StreamEvent::Sign(redacted("YWJj".to_owned())),
    ];
    assert_eq!(events.concat(), expected);
}
