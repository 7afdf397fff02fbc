//! Requests for providers.

use serde_json::value::RawValue;

use super::*;
use crate::conversation::{
    AllowedTools, Effort, Media, MediaKind, MediaSource, Message, OutputFormat, Part, Reasoning,
    Role, Target, Tool, ToolChoice, ToolKind, ToolResult,
};
use crate::openai::responses::write_request;

fn write_for(model: &str, request: &Request) -> Result<(Value, String), TranslationError> {
    let mut notes = Notes::default();
    let target = Target {
        model,
        base_model: model,
        profile: crate::vendor::test_profile("openai", model),
        max_output_tokens: Some(1_000),
    };
    let body = write_request(request, target, &mut notes)?;
    let body = serde_json::from_slice(&body).unwrap();
    Ok((body, notes.header().unwrap_or_default()))
}

fn message(role: Role, contents: Vec<Content>) -> Message {
    Message {
        role,
        parts: contents.into_iter().map(Part::from).collect(),
    }
}

fn result(call_id: &str, content: Vec<Content>, is_error: bool) -> Content {
    Content::ToolResult(ToolResult {
        call_id: call_id.to_owned(),
        content: content.into_iter().map(Part::from).collect(),
        is_error,
    })
}

fn media(kind: MediaKind, source: MediaSource) -> Content {
    Content::Media(Media {
        kind,
        source,
        name: None,
        detail: None,
    })
}

fn png() -> MediaSource {
    MediaSource::Inline {
        media_type: "image/png".to_owned(),
        data: "iVBO".to_owned(),
    }
}

fn tool(name: &str, kind: ToolKind) -> Tool {
    Tool {
        name: name.to_owned(),
        description: None,
        kind,
        cache: None,
    }
}

fn function(name: &str, schema: Option<&str>, strict: Option<bool>) -> Tool {
    let parameters = schema.map(|it| RawValue::from_string(it.to_owned()).unwrap());
    tool(name, ToolKind::Function { parameters, strict })
}

fn hi() -> Request {
    Request {
        messages: vec![message(Role::User, vec![text("hi")])],
        ..Request::default()
    }
}

/// A session of Claude Code.
fn session() -> Vec<Message> {
    let mut answer = vec![
        thought("Think.", SignatureOrigin::Responses, "rs_1:gAAA="),
        thought("Other.", SignatureOrigin::Thinking, "Eq"),
        text("I look."),
    ];
    answer.extend([call("c1", "ls", "{}"), custom_call("c2", "patch", "x")]);
    answer.push(thought("", SignatureOrigin::Responses, "rs_2:last"));
    let results = vec![
        result("c1", vec![text("a"), media(MediaKind::Image, png())], false),
        result("c2", vec![], true),
        result("lost", vec![text("b")], false),
        text("Go on."),
    ];
    vec![
        message(Role::System, vec![text("You are"), text("")]),
        message(Role::System, vec![text("helpful.")]),
        message(Role::User, vec![text("hi")]),
        message(Role::System, vec![text("Be brief.")]),
        message(Role::Assistant, answer),
        message(Role::User, results),
    ]
}

#[test]
fn a_conversation_is_written_as_items() {
    let request = Request {
        messages: session(),
        stream: true,
        ..Request::default()
    };
    let (body, ignored) = write_for("gpt-5.5", &request).unwrap();
    let input = json!([
        {"type": "message", "role": "developer", "content": [
            {"type": "input_text", "text": "You are"}, {"type": "input_text", "text": "helpful."}]},
        {"type": "message", "role": "user", "content": [{"type": "input_text", "text": "hi"}]},
        {"type": "message", "role": "developer",
            "content": [{"type": "input_text", "text": "Be brief."}]},
        {"type": "reasoning", "id": "rs_1", "encrypted_content": "gAAA=",
            "summary": [{"type": "summary_text", "text": "Think."}]},
        {"type": "message", "role": "assistant",
            "content": [{"type": "output_text", "text": "I look."}]},
        {"type": "function_call", "call_id": "c1", "name": "ls", "arguments": "{}"},
        {"type": "custom_tool_call", "call_id": "c2", "name": "patch", "input": "x"},
        {"type": "function_call_output", "call_id": "c1", "output": [
            {"type": "input_text", "text": "a"},
            {"type": "input_image", "image_url": "data:image/png;base64,iVBO", "detail": "auto"}]},
        {"type": "custom_tool_call_output", "call_id": "c2", "output": "The tool failed."},
        {"type": "message", "role": "user", "content": [
            {"type": "input_text", "text": "b"}, {"type": "input_text", "text": "Go on."}]},
    ]);
    assert_eq!(
        body,
        json!({
            "model": "gpt-5.5",
            "input": input,
            "include": ["reasoning.encrypted_content"],
            "store": false,
            "stream": true,
        })
    );
    assert_eq!(ignored, "");
}

#[test]
fn tools_and_options_are_written() {
    let schema = r#"{"type":"object","properties":{"z":{},"a":{}}}"#;
    let request = Request {
        tools: vec![
            function("ls", Some(schema), None),
            function("now", None, Some(true)),
            tool("patch", ToolKind::Custom),
        ],
        tool_choice: ToolChoice::Allowed(AllowedTools {
            names: vec!["ls".to_owned(), "patch".to_owned()],
            required: true,
        }),
        parallel_tool_calls: Some(false),
        max_output_tokens: Some(1),
        reasoning: Reasoning {
            effort: Some(Effort::Max),
            budget_tokens: None,
            is_shown: true,
        },
        format: OutputFormat::JsonSchema {
            name: Some("my answer".to_owned()),
            description: None,
            schema: RawValue::from_string(schema.to_owned()).unwrap(),
            strict: Some(true),
        },
        user: Some("u".repeat(100)),
        service_tier: Some("flex".to_owned()),
        ..hi()
    };
    let (body, _) = write_for("gpt-5.5", &request).unwrap();
    let schema: Value = serde_json::from_str(schema).unwrap();
    let empty = json!({"type": "object", "properties": {}, "additionalProperties": false});
    for (field, expected) in [
        (
            "tools",
            json!([
                {"type": "function", "name": "ls", "parameters": schema, "strict": false},
                {"type": "function", "name": "now", "parameters": empty, "strict": true},
                {"type": "custom", "name": "patch"},
            ]),
        ),
        (
            "tool_choice",
            json!({"type": "allowed_tools", "mode": "required", "tools": [
            {"type": "function", "name": "ls"}, {"type": "custom", "name": "patch"}]}),
        ),
        ("parallel_tool_calls", json!(false)),
        ("max_output_tokens", json!(16)),
        ("reasoning", json!({"effort": "xhigh", "summary": "auto"})),
        (
            "text",
            json!({"format": {
            "type": "json_schema", "name": "my_answer", "schema": schema, "strict": true}}),
        ),
        ("service_tier", json!("flex")),
    ] {
        assert_eq!(body[field], expected, "{field}");
    }
    assert!(body["user"].as_str().is_some_and(|user| user.len() <= 64));
    let mut notes = Notes::default();
    let target = Target {
        model: "m",
        base_model: "m",
        profile: crate::vendor::test_profile("p", "m"),
        max_output_tokens: None,
    };
    let written = String::from_utf8(write_request(&request, target, &mut notes).unwrap()).unwrap();
    assert!(written.contains(r#"{"z":{},"a":{}}"#), "{written}");
}

#[test]
fn models_get_what_they_accept() {
    let request = |effort, budget_tokens| Request {
        temperature: Some(0.5),
        top_k: Some(3),
        reasoning: Reasoning {
            effort,
            budget_tokens,
            is_shown: false,
        },
        ..hi()
    };
    let (high, off) = (Some(Effort::High), Some(Effort::None));
    for (model, effort, budget, written, temperature, ignored) in [
        (
            "gpt-5.5",
            None,
            None,
            json!(null),
            json!(null),
            "temperature, top_k",
        ),
        ("gpt-5.5", off, None, json!("none"), json!(0.5), "top_k"),
        (
            "gpt-6-astra",
            off,
            None,
            json!("low"),
            json!(null),
            "temperature, top_k",
        ),
        (
            "o3",
            None,
            Some(60_000),
            json!("high"),
            json!(null),
            "temperature, top_k",
        ),
        (
            "gpt-4.1",
            high,
            None,
            json!(null),
            json!(0.5),
            "reasoning, top_k",
        ),
        ("gpt-4.1", off, None, json!(null), json!(0.5), "top_k"),
        ("grok-4", high, None, json!("high"), json!(0.5), "top_k"),
        ("grok-4", None, None, json!(null), json!(0.5), "top_k"),
    ] {
        let (body, notes) = write_for(model, &request(effort, budget)).unwrap();
        assert_eq!(body["reasoning"]["effort"], written, "{model}");
        assert_eq!(body["temperature"], temperature, "{model}");
        assert_eq!(notes, ignored, "{model}");
        let includes = !matches!((model, effort), ("gpt-4.1", _) | ("grok-4", None));
        assert_eq!(body["include"].is_array(), includes, "{model}");
    }
}

#[test]
fn json_objects_are_asked_for_in_the_input() {
    let mut request = hi();
    request.format = OutputFormat::JsonObject;
    let (body, _) = write_for("gpt-5.5", &request).unwrap();
    assert_eq!(body["input"][0]["role"], "developer");
    request
        .messages
        .push(message(Role::User, vec![text("As JSON.")]));
    let (body, _) = write_for("gpt-5.5", &request).unwrap();
    assert_eq!(body["input"].as_array().map(Vec::len), Some(1));
    assert_eq!(body["text"], json!({"format": {"type": "json_object"}}));
}

#[test]
fn media_are_written_or_refused() {
    let inline = |media_type: &str| MediaSource::Inline {
        media_type: media_type.to_owned(),
        data: "QUJD".to_owned(),
    };
    let url = || MediaSource::Url("https://a.test/x".to_owned());
    for (kind, source, expected) in [
        (
            MediaKind::Image,
            url(),
            Some(json!(
            {"type": "input_image", "image_url": "https://a.test/x", "detail": "auto"})),
        ),
        (
            MediaKind::Document,
            url(),
            Some(json!(
            {"type": "input_file", "file_url": "https://a.test/x"})),
        ),
        (
            MediaKind::Document,
            inline("application/pdf"),
            Some(json!(
            {"type": "input_file", "filename": "document.pdf",
                "file_data": "data:application/pdf;base64,QUJD"})),
        ),
        (
            MediaKind::Document,
            MediaSource::Text("abc".to_owned()),
            Some(json!(
            {"type": "input_text", "text": "abc"})),
        ),
        (
            MediaKind::Audio,
            inline("audio/wav"),
            Some(json!(
            {"type": "input_audio", "audio_url": "data:audio/wav;base64,QUJD"})),
        ),
        (MediaKind::Audio, url(), None),
        (MediaKind::Video, inline("video/mp4"), None),
        (MediaKind::Image, MediaSource::File("f1".to_owned()), None),
        (
            MediaKind::Document,
            MediaSource::File("file-1".to_owned()),
            Some(json!({"type": "input_file", "file_id": "file-1"})),
        ),
    ] {
        let request = Request {
            messages: vec![message(Role::User, vec![media(kind, source)])],
            ..Request::default()
        };
        match (write_for("gpt-5.5", &request), expected) {
            (Ok((body, _)), Some(expected)) => {
                assert_eq!(body["input"][0]["content"], json!([expected]));
            }
            (Err(TranslationError::Unsupported { .. }), None) => {}
            (written, expected) => panic!("{written:?} {expected:?}"),
        }
    }
}

#[test]
fn what_the_api_lacks_is_refused() {
    let mut stop = hi();
    stop.stop = vec!["END".to_owned()];
    let mut name = hi();
    name.tools = vec![function("a.b", None, None)];
    for (request, field) in [(stop, "stop"), (name, "tools[].name")] {
        let error = write_for("gpt-5.5", &request).unwrap_err();
        assert!(matches!(error, TranslationError::Unsupported { .. }));
        assert_eq!(error.field(), field);
    }
}

#[test]
fn instructions_alone_are_the_input() {
    let mut request = hi();
    request.messages[0].role = Role::System;
    let (body, _) = write_for("gpt-5.5", &request).unwrap();
    assert_eq!(body["input"][0]["role"], "developer");
    assert_eq!(body["instructions"], json!(null));
}

#[test]
fn long_ids_of_calls_stay_the_same() {
    let id = "x".repeat(116);
    let mut request = hi();
    request
        .messages
        .push(message(Role::Assistant, vec![call(&id, "f", "{}")]));
    request.messages.push(message(
        Role::User,
        vec![result(&id, vec![text("a")], false)],
    ));
    let (body, _) = write_for("gpt-5.5", &request).unwrap();
    assert_eq!(body["input"][1]["call_id"], body["input"][2]["call_id"]);
    assert!(
        body["input"][1]["call_id"]
            .as_str()
            .is_some_and(|id| id.len() <= 64)
    );
}

#[test]
fn a_written_request_is_read_as_the_same() {
    let mut messages = session();
    // Without what the API does not have: several system messages, foreign and last reasoning,
    // results without a call, and the failure of a tool.
    messages.remove(0);
    messages[3].parts.remove(1);
    messages[3].parts.pop();
    messages[4].parts.drain(1..3);
    let request = Request {
        messages: messages.clone(),
        tools: vec![function("ls", Some("{\"z\":1,\"a\":2}"), Some(false))],
        tool_choice: ToolChoice::Named("ls".to_owned()),
        temperature: Some(0.5),
        ..Request::default()
    };
    let (mut body, _) = write_for("grok-4", &request).unwrap();
    body["prompt_cache_options"] = json!({"mode": "explicit"});
    let (read, ignored) = read(&body).unwrap();
    // An image's detail is always written.
    let mut expected = messages;
    for part in expected.iter_mut().flat_map(|message| &mut message.parts) {
        if let Content::ToolResult(result) = &mut part.content
            && let Content::Media(media) = &mut result.content[1].content
        {
            media.detail = Some("auto".to_owned());
        }
    }
    assert_eq!(read.messages, expected);
    assert_eq!(read.tool_choice, request.tool_choice);
    assert!(format!("{:?}", read.tools).contains("strict: Some(false)"));
    assert_eq!((read.temperature, &*ignored), (Some(0.5), ""));
}
