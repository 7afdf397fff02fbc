use super::*;
use crate::conversation::{
    Content, Media, MediaKind, MediaSource, Message, Part, ReasoningText, Role, Signature,
    SignatureOrigin, ToolCall, ToolResult,
};

fn messages(messages: Value) -> Vec<Message> {
    let (request, ignored) = read(json!({"model": "m", "messages": messages}));
    assert_eq!(ignored, "");
    request.messages
}

fn text(text: &str) -> Part {
    Content::Text(text.into()).into()
}

fn thought(text: &str, signature: Option<(SignatureOrigin, &str)>) -> Part {
    let signature = signature.map(|(origin, data)| Signature {
        origin,
        data: data.to_owned(),
    });
    let text = text.to_owned();
    Content::Reasoning(ReasoningText { text, signature }).into()
}

fn call(id: &str, name: &str, arguments: &str) -> Part {
    let call = ToolCall {
        id: id.to_owned(),
        name: name.to_owned(),
        arguments: arguments.to_owned(),
        is_custom: false,
    };
    Content::ToolCall(call).into()
}

fn result(call_id: &str, content: Vec<Part>) -> Part {
    let result = ToolResult {
        call_id: call_id.to_owned(),
        content,
        is_error: false,
    };
    Content::ToolResult(result).into()
}

fn message(role: Role, parts: Vec<Part>) -> Message {
    Message { role, parts }
}

#[test]
fn messages_of_every_role_are_read() {
    let read = messages(json!([
        {"role": "system", "content": "Be brief."},
        {"role": "developer", "content": [{"type": "text", "text": "Use tools."}]},
        {"role": "user", "content": "Weather in Oslo and Rome?"},
        {"role": "assistant", "content": null, "refusal": null, "annotations": [], "audio": null,
            "function_call": null, "tool_calls": [
            {"id": "call_1", "type": "function",
                "function": {"name": "w", "arguments": "{\"c\":1}"}},
            {"id": "call_2", "type": "function", "index": 1,
                "function": {"name": "w", "arguments": ""}},
            {"id": "call_3", "type": "custom", "custom": {"name": "run", "input": "ls -l"}}]},
        {"role": "tool", "tool_call_id": "call_1", "content": "4 °C"},
        {"role": "tool", "tool_call_id": "call_2", "name": "w",
            "content": [{"type": "text", "text": "20 °C"}]},
        {"role": "tool", "tool_call_id": "call_3", "content": ""},
        {"role": "user", "content": "Thanks"},
        {"role": "assistant", "content": [{"type": "refusal", "refusal": "No."}]},
        {"role": "assistant", "content": "", "refusal": "Never."},
    ]));
    let custom = Content::ToolCall(ToolCall {
        id: "call_3".to_owned(),
        name: "run".to_owned(),
        arguments: "ls -l".to_owned(),
        is_custom: true,
    });
    let refusal = |text: &str| vec![Content::Refusal(text.into()).into()];
    let expected = [
        message(Role::System, vec![text("Be brief.")]),
        message(Role::System, vec![text("Use tools.")]),
        message(Role::User, vec![text("Weather in Oslo and Rome?")]),
        message(
            Role::Assistant,
            vec![
                call("call_1", "w", r#"{"c":1}"#),
                call("call_2", "w", "{}"),
                custom.into(),
            ],
        ),
        message(
            Role::User,
            vec![
                result("call_1", vec![text("4 °C")]),
                result("call_2", vec![text("20 °C")]),
                result("call_3", vec![]),
            ],
        ),
        message(Role::User, vec![text("Thanks")]),
        message(Role::Assistant, refusal("No.")),
        message(Role::Assistant, refusal("Never.")),
    ];
    assert_eq!(read, expected);
}

#[test]
fn calls_without_or_with_repeated_ids_get_their_own() {
    let read = messages(json!([
        {"role": "assistant", "function_call": {"name": "a", "arguments": "{}"}},
        {"role": "function", "name": "a", "content": "1"},
        {"role": "assistant", "tool_calls": [
            {"id": "c", "function": {"name": "a", "arguments": {"x": 1}}},
            {"id": "", "function": {"name": "b"}}]},
        {"role": "tool", "tool_call_id": "c", "content": "2"},
        {"role": "tool", "tool_call_id": "", "content": "3"},
        {"role": "assistant", "tool_calls": [{"id": "c", "function": {"name": "a"}}]},
        {"role": "tool", "tool_call_id": "c", "content": "4"},
    ]));
    let parts: Vec<Part> = read.into_iter().flat_map(|it| it.parts).collect();
    let expected = [
        call("call-0", "a", "{}"),
        result("call-0", vec![text("1")]),
        call("c", "a", r#"{"x":1}"#),
        call("call-2", "b", "{}"),
        result("c", vec![text("2")]),
        result("call-2", vec![text("3")]),
        call("c-3", "a", "{}"),
        result("c-3", vec![text("4")]),
    ];
    assert_eq!(parts, expected);
}

#[test]
fn media_are_read_by_their_type() {
    let inline = |media_type: &str, data: &str| MediaSource::Inline {
        media_type: media_type.to_owned(),
        data: data.to_owned(),
    };
    let url = |url: &str| MediaSource::Url(url.to_owned());
    for (part, kind, source) in [
        (
            json!({"type": "image_url", "image_url": {"url": "data:image/jpg;base64,AAAA"}}),
            MediaKind::Image,
            inline("image/jpeg", "AAAA"),
        ),
        (
            json!({"type": "image_url", "image_url": "https://a.b/c.png"}),
            MediaKind::Image,
            url("https://a.b/c.png"),
        ),
        (
            json!({"type": "image_url", "image_url": {"url": "data:application/pdf;base64,AAAA"}}),
            MediaKind::Document,
            inline("application/pdf", "AAAA"),
        ),
        (
            json!({"type": "input_audio", "input_audio": {"data": "AAAA", "format": "mp3"}}),
            MediaKind::Audio,
            inline("audio/mpeg", "AAAA"),
        ),
        (
            json!({"type": "video_url", "video_url": {"url": "https://a.b/c.mp4"}}),
            MediaKind::Video,
            url("https://a.b/c.mp4"),
        ),
        (
            json!({"type": "file",
                "file": {"file_data": "data:text/csv;charset=utf-8;base64,YSxi"}}),
            MediaKind::Document,
            MediaSource::Text("a,b".to_owned()),
        ),
        (
            json!({"type": "file", "file": {"file_data": "JVBERi0="}}),
            MediaKind::Document,
            inline("application/pdf", "JVBERi0="),
        ),
        (
            json!({"type": "file", "file": {"file_id": "file-1"}}),
            MediaKind::Document,
            MediaSource::File("file-1".to_owned()),
        ),
    ] {
        let read = messages(json!([{"role": "user", "content": [part]}]));
        let media = Media {
            kind,
            source,
            name: None,
            detail: None,
        };
        assert_eq!(read[0].parts, [Content::Media(media).into()], "{part}");
    }
    let named = json!({"type": "file", "file": {"filename": "a.pdf", "file_data": "JVBERi0="}});
    let detailed = json!({"type": "image_url", "image_url": {"url": "https://a", "detail": "low"}});
    let read = messages(json!([{"role": "user", "content": [named, detailed]}]));
    let [Content::Media(file), Content::Media(image)] =
        [&read[0].parts[0].content, &read[0].parts[1].content]
    else {
        panic!("two media: {read:?}");
    };
    assert_eq!(file.name.as_deref(), Some("a.pdf"));
    assert_eq!(image.detail.as_deref(), Some("low"));
}

#[test]
fn reasoning_is_read_in_every_form() {
    use SignatureOrigin::{Gemini, RedactedThinking, Thinking};
    let tool = json!([{"id": "c", "function": {"name": "f"}}]);
    let signed = json!([{"id": "c", "function": {"name": "f"},
        "extra_content": {"google": {"thought_signature": "G=="}}}]);
    let own = call("c", "f", "{}");
    for (fields, expected) in [
        (
            json!({"content": "A", "reasoning_content": "R"}),
            vec![thought("R", None), text("A")],
        ),
        (
            json!({"content": "A", "reasoning": "R", "reasoning_content": ""}),
            vec![thought("R", None), text("A")],
        ),
        // The pieces of a stream, as OpenRouter's clients return them.
        (
            json!({"content": "A", "reasoning_content": "abcd", "reasoning_details": [
                {"type": "reasoning.text", "text": "ab", "index": 0},
                {"type": "reasoning.text", "text": "c", "index": 0, "signature": null},
                {"type": "reasoning.text", "text": "", "index": 0, "signature": "S"},
                {"type": "reasoning.text", "text": "d", "index": 1},
                {"type": "reasoning.encrypted", "data": "X", "index": 2}]}),
            vec![
                thought("abc", Some((Thinking, "S"))),
                thought("d", None),
                thought("", Some((RedactedThinking, "X"))),
                text("A"),
            ],
        ),
        // Of another origin than the field.
        (
            json!({"content": "A", "reasoning_details": [
                {"type": "reasoning.encrypted", "data": "X", "format": "openai-responses-v1"},
                {"type": "reasoning.text", "text": "a", "signature": "tyr.gemini.G"}]}),
            vec![thought("a", Some((Gemini, "G"))), text("A")],
        ),
        (
            json!({"content": "A", "thinking_blocks": [
                {"type": "thinking", "thinking": "a", "signature": "S"},
                {"type": "redacted_thinking", "data": "X"}]}),
            vec![
                thought("a", Some((Thinking, "S"))),
                thought("", Some((RedactedThinking, "X"))),
                text("A"),
            ],
        ),
        (
            json!({"content": [{"type": "thinking", "thinking": [{"type": "text", "text": "a"}]},
                {"type": "text", "text": "A"}]}),
            vec![thought("a", None), text("A")],
        ),
        // What belongs to a call stands before it.
        (
            json!({"content": "A", "tool_calls": tool, "reasoning_details": [
                {"type": "reasoning.text", "text": "a", "signature": "S", "index": 0},
                {"type": "reasoning.encrypted", "data": "G==", "id": "c", "index": 1,
                    "format": "google-gemini-v1"}]}),
            vec![
                thought("a", Some((Thinking, "S"))),
                text("A"),
                thought("", Some((Gemini, "G=="))),
                own.clone(),
            ],
        ),
        (
            json!({"reasoning_content": "a", "tool_calls": signed}),
            vec![thought("a", Some((Gemini, "G=="))), own.clone()],
        ),
        (
            json!({"reasoning_content": "a", "content": "A", "tool_calls": signed}),
            vec![
                thought("a", None),
                text("A"),
                thought("", Some((Gemini, "G=="))),
                own,
            ],
        ),
    ] {
        let mut answer = fields.clone();
        answer["role"] = json!("assistant");
        let read = messages(json!([answer]));
        assert_eq!(read[0].parts, expected, "{fields}");
    }
}

#[test]
fn marks_for_the_cache_are_kept() {
    let mark = json!({"type": "ephemeral"});
    let hour = json!({"type": "ephemeral", "ttl": "1h"});
    let (request, ignored) = read(json!({
        "messages": [
            {"role": "system", "content": [
                {"type": "text", "text": "a", "cache_control": hour},
                {"type": "text", "text": "b"}]},
            {"role": "user", "content": "c", "cache_control": mark},
            {"role": "user", "content": [{"type": "text", "text": "d",
                "prompt_cache_breakpoint": {"mode": "explicit", "ttl": "12h"}}]},
            {"role": "assistant", "tool_calls": [{"id": "1", "function": {"name": "t"}}]},
            {"role": "tool", "tool_call_id": "1",
                "content": [{"type": "text", "text": "e", "cache_control": mark}]}],
        "tools": [
            {"type": "function", "function": {"name": "t"}, "cache_control": mark},
            {"type": "function", "function": {"name": "u", "cache_control": hour}}],
    }));
    assert_eq!(ignored, "");
    let parts = request.messages.iter().flat_map(|it| &it.parts);
    let marks: Vec<_> = parts.map(|part| part.cache).collect();
    let (short, long) = (Some(CacheLifetime::Short), Some(CacheLifetime::Hour));
    assert_eq!(marks, [long, None, short, long, None, short]);
    let marks: Vec<_> = request.tools.iter().map(|tool| tool.cache).collect();
    assert_eq!(marks, [short, long]);
}
