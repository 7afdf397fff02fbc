//! What is written is read back as it was.

use policy::Usage;
use serde_json::json;

use super::*;
use crate::conversation::{
    Caller, Content, Event, Media, MediaKind, MediaSource, Message, Notes, Part, ReasoningText,
    Request, Response, Signature, SignatureOrigin, StopReason, StreamReader, StreamWriter, Target,
    ToolCall,
};
use crate::json_index::unindexed;

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn thought(text: &str, signature: Option<(SignatureOrigin, &str)>) -> Content {
    let signature = signature.map(|(origin, data)| Signature {
        origin,
        data: data.to_owned(),
    });
    let text = text.to_owned();
    Content::Reasoning(ReasoningText { text, signature })
}

fn call(id: &str, is_custom: bool) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: "f".to_owned(),
        arguments: "{\"input\":\"\\\"}\"}".to_owned(),
        is_custom,
    })
}

/// Responses whose order the protocol can keep: reasoning, text, calls.
fn responses() -> Vec<Response> {
    use SignatureOrigin::{Converse, Gemini, RedactedThinking, Responses, Thinking};
    let usage = Usage {
        input: 10,
        cache_read: 20,
        cache_write: 5,
        output: 30,
        reasoning: 7,
        audio_input: 1,
        image_input: 2,
        audio_output: 3,
        image_output: 4,
        ..Usage::default()
    };
    let all = [
        (vec![text("a")], StopReason::End),
        (vec![text("a")], StopReason::MaxTokens),
        (vec![Content::Refusal("no".into())], StopReason::Refusal),
        (
            vec![text("a"), call("1", false), call("2", true)],
            StopReason::ToolCalls,
        ),
        (vec![thought("r", None), text("a")], StopReason::End),
        (
            vec![
                thought("r", Some((Thinking, "S"))),
                thought("", Some((RedactedThinking, "X"))),
                thought("s", Some((Converse, "C"))),
                text("a"),
                thought("t", Some((Responses, "rs_1:E"))),
                call("1", false),
                call("2", false),
                thought("", Some((Gemini, "G"))),
                call("3", false),
            ],
            StopReason::ToolCalls,
        ),
        (
            vec![thought("r", Some((Gemini, "G"))), call("1", false)],
            StopReason::ToolCalls,
        ),
    ];
    let all = all.into_iter().map(|(contents, stop)| Response {
        id: "chatcmpl-r".to_owned(),
        parts: contents.into_iter().map(Part::from).collect(),
        stop,
        usage,
        citations: Vec::new(),
    });
    all.collect()
}

fn caller() -> Caller {
    Caller {
        request_id: "r".to_owned(),
        include_usage: true,
        ..Caller::default()
    }
}

/// Signatures of other protocols mean something to clients only, which return them.
fn without_signatures(mut response: Response) -> Response {
    response.parts.retain_mut(|part| match &mut part.content {
        Content::Reasoning(thought) => {
            let signature = thought.signature.take();
            thought.signature = signature.filter(|it| it.origin == SignatureOrigin::Gemini);
            !thought.text.is_empty() || thought.signature.is_some()
        }
        _ => true,
    });
    response
}

/// Joins reasoning: the protocol has one text for it.
fn with_joined_reasoning(response: Response) -> (String, Vec<Part>, StopReason, Usage) {
    let mut reasoning = String::new();
    let mut parts = response.parts;
    parts.retain(|part| match &part.content {
        Content::Reasoning(thought) => {
            reasoning.push_str(&thought.text);
            false
        }
        _ => true,
    });
    (reasoning, parts, response.stop, response.usage)
}

#[test]
fn responses_are_read_back_whole_and_streamed() {
    for response in responses() {
        let whole = write_response(response.clone(), &caller()).to_string();
        let mut writer = Writer::new(caller());
        let mut out = String::new();
        for event in response.clone().into_events() {
            writer.write(event, &mut out);
        }
        let mut reader = Reader::default();
        let mut events = Vec::new();
        for event in out.split_terminator("\n\n") {
            let data = event.strip_prefix("data: ").unwrap();
            reader.read(&Event { name: "", data }, &mut events);
        }
        reader.end(&mut events);
        let streamed = Response::from_events(events).unwrap();
        let whole = read_response(whole.as_bytes()).unwrap();
        let expected = with_joined_reasoning(without_signatures(response));
        assert_eq!(with_joined_reasoning(whole), expected);
        assert_eq!(with_joined_reasoning(streamed), expected);
    }
}

#[test]
fn clients_return_the_whole_message() {
    for response in responses() {
        let written = write_response(response.clone(), &caller());
        let body = json!({"messages": [written["choices"][0]["message"]]}).to_string();
        let mut notes = Notes::default();
        let request = read_request(unindexed(body.as_bytes()), &mut notes).unwrap();
        assert_eq!(
            (&request.messages[0].parts, notes),
            (&response.parts, Notes::default())
        );
    }
}

#[test]
fn requests_are_read_back() {
    let media = |kind, media_type: &str, name: Option<&str>| {
        let source = MediaSource::Inline {
            media_type: media_type.to_owned(),
            data: "AAAA".to_owned(),
        };
        let (name, detail) = (name.map(str::to_owned), None);
        Content::Media(Media {
            kind,
            source,
            name,
            detail,
        })
    };
    let body = json!({
        "messages": [
            {"role": "system", "content": "a"},
            {"role": "user", "content": [
                {"type": "text", "text": "b"}, {"type": "text", "text": "c"}]},
            {"role": "assistant", "content": [{"type": "refusal", "refusal": "d"}]},
            {"role": "user", "content": "e"},
            {"role": "assistant", "content": "f", "tool_calls": [
                {"id": "1", "type": "function",
                    "function": {"name": "f", "arguments": "{\"a\": 1}"}},
                {"id": "2", "type": "custom", "custom": {"name": "g", "input": "x"}}]},
            {"role": "tool", "tool_call_id": "1", "content": "h"},
            {"role": "tool", "tool_call_id": "2", "content": [
                {"type": "text", "text": "i"}, {"type": "text", "text": "j"}]}],
        "tools": [
            {"type": "function", "function": {"name": "f", "description": "F", "strict": true,
                "parameters": {"type": "object", "properties": {"b": {}, "a": {}}}}},
            {"type": "custom", "custom": {"name": "g", "description": "G"}}],
        "tool_choice": {"type": "custom", "custom": {"name": "g"}},
        "parallel_tool_calls": false, "max_completion_tokens": 9, "temperature": 0.1, "top_p": 0.2,
        "presence_penalty": 0.3, "frequency_penalty": 0.4, "seed": 5, "stop": ["s"],
        "response_format": {"type": "json_schema", "json_schema": {
            "name": "n", "description": "N", "schema": {"b": 1, "a": 2}, "strict": false}},
        "user": "u", "service_tier": "flex", "stream": true,
    });
    let mut request = read_request(
        unindexed(body.to_string().as_bytes()),
        &mut Notes::default(),
    )
    .unwrap();
    let contents = [
        media(MediaKind::Image, "image/png", None),
        media(MediaKind::Audio, "audio/mpeg", None),
        media(MediaKind::Document, "application/pdf", Some("a.pdf")),
    ];
    request.messages.push(Message {
        role: crate::conversation::Role::User,
        parts: contents.into_iter().map(Part::from).collect(),
    });
    let target = Target {
        model: "deployment",
        base_model: "deployment",
        profile: crate::vendor::test_profile("azure", "deployment"),
        max_output_tokens: None,
    };
    let mut notes = Notes::default();
    let written = write_request(&request, target, &mut notes).unwrap();
    let again: Request = read_request(unindexed(&written), &mut notes).unwrap();
    assert_eq!(notes, Notes::default());
    assert_eq!(format!("{again:#?}"), format!("{request:#?}"));
}
