//! Requests of clients.

use serde_json::json;

use super::{call, message, reasoning, result, signature, text};
use crate::conversation::{
    AllowedTools, Content, Effort, Media, MediaKind, MediaSource, Notes, OutputFormat, Request,
    Role, SignatureOrigin, ToolChoice, ToolKind, ToolResult,
};
use crate::gemini::read_request;
use crate::json_index::unindexed;

fn read(body: &str) -> (Request, Option<String>) {
    let mut notes = Notes::default();
    let request = read_request(unindexed(body.as_bytes()), &mut notes).unwrap();
    (request, notes.header())
}

fn refused(body: &str) -> String {
    let error = read_request(unindexed(body.as_bytes()), &mut Notes::default()).unwrap_err();
    error.to_string()
}

/// A request with one field beside the contents.
fn with(field: &str) -> String {
    format!(r#"{{"contents": [{{"parts": [{{"text": "hi"}}]}}], {field}}}"#)
}

#[test]
fn a_request_of_the_python_sdk() {
    // The SDK mixes both spellings.
    let (request, ignored) = read(
        r#"{"contents": [{"parts": [{"text": "What is this?"},
                {"inlineData": {"data": "-_-_-w==", "mime_type": "image/png"}}], "role": "user"}],
            "systemInstruction": {"parts": [{"text": "Be brief."}], "role": "user"},
            "safetySettings": [{"category": "HARM_CATEGORY_HARASSMENT", "threshold": "OFF"}],
            "tools": [{"functionDeclarations": [{"name": "find", "description": "Finds it.",
                "parameters": {"type": "OBJECT", "properties": {"b": {"type": "STRING"},
                    "a": {"type": "INTEGER", "nullable": true}}}}]}, {"googleSearch": {}}],
            "generationConfig": {"temperature": 0.5, "topP": 0.9, "topK": 40.0,
                "maxOutputTokens": 100, "stopSequences": ["END"], "seed": 7, "candidateCount": 1,
                "thinkingConfig": {"include_thoughts": true, "thinking_level": "HIGH"}}}"#,
    );
    let image = Content::Media(Media {
        kind: MediaKind::Image,
        source: MediaSource::Inline {
            media_type: "image/png".to_owned(),
            data: "+/+/+w==".to_owned(),
        },
        name: None,
        detail: None,
    });
    let expected = [
        message(Role::System, [text("Be brief.")]),
        message(Role::User, [text("What is this?"), image]),
    ];
    assert_eq!(request.messages, expected);
    let ToolKind::Function { parameters, .. } = &request.tools[0].kind else {
        panic!("a function");
    };
    assert_eq!(
        parameters.as_ref().unwrap().get(),
        r#"{"type":"object","properties":{"b":{"type":"string"},"a":{"type":["integer","null"]}}}"#
    );
    assert_eq!(request.tools[0].description.as_deref(), Some("Finds it."));
    assert_eq!(
        (request.temperature, request.top_p, request.top_k),
        (Some(0.5), Some(0.9), Some(40))
    );
    assert_eq!(
        (request.max_output_tokens, request.seed),
        (Some(100), Some(7))
    );
    assert_eq!(request.stop, ["END"]);
    let reasoning = request.reasoning;
    assert_eq!(
        (reasoning.effort, reasoning.is_shown),
        (Some(Effort::High), true)
    );
    assert_eq!(
        ignored.as_deref(),
        Some("safetySettings, tools[].googleSearch")
    );
}

#[test]
fn chunks_of_a_stream_are_one_message() {
    // What `chats` sends after a streamed answer with two calls.
    let (request, ignored) = read(
        r#"{"contents": [
            {"role": "user", "parts": [{"text": "Weather in Rome and Oslo?"}]},
            {"role": "model", "parts": [{"text": "I need ", "thought": true}]},
            {"role": "model", "parts": [{"text": "two calls.", "thought": true}]},
            {"role": "model", "parts": [{"text": "Let me"}]},
            {"role": "model", "parts": [{"text": " look."}]},
            {"role": "model", "parts": [{"functionCall": {"id": "a", "name": "weather",
                "args": {"city": "Rome"}}, "thoughtSignature": "c2lnMQ=="}]},
            {"role": "model", "parts": [{"functionCall": {"id": "b", "name": "weather",
                "args": {"city": "Oslo"}}}]},
            {"role": "model", "parts": [{"text": ""}]},
            {"role": "user", "parts": [
                {"functionResponse": {"id": "b", "name": "weather", "response": {"result": "snow"}}},
                {"functionResponse": {"id": "a", "name": "weather", "response": {"result": "sun"}}}]}
        ]}"#,
    );
    let own = signature(SignatureOrigin::Gemini, "c2lnMQ==");
    let expected = [
        message(Role::User, [text("Weather in Rome and Oslo?")]),
        message(
            Role::Assistant,
            [
                reasoning("I need two calls.", None),
                text("Let me look."),
                reasoning("", Some(own)),
                call("a", "weather", r#"{"city":"Rome"}"#),
                call("b", "weather", r#"{"city":"Oslo"}"#),
            ],
        ),
        message(Role::User, [result("b", "snow"), result("a", "sun")]),
    ];
    assert_eq!(request.messages, expected);
    assert_eq!(ignored, None);
}

#[test]
fn calls_without_ids_are_matched_by_name_and_order() {
    let (request, _) = read(
        r#"{"contents": [
            {"role": "model", "parts": [{"functionCall": {"name": "f"}},
                {"functionCall": {"name": "g", "args": {}}}, {"functionCall": {"name": "f", "args": {"x": 1}}}]},
            {"role": "function", "parts": [
                {"functionResponse": {"name": "g", "response": {"output": "of g"}}},
                {"functionResponse": {"name": "f", "response": {"a": 1, "b": [ 2 ]}}},
                {"functionResponse": {"name": "f", "response": {"error": {"code": 5}}}}]}
        ]}"#,
    );
    let mut failed = result("tyr_call_3", r#"{"code":5}"#);
    if let Content::ToolResult(ToolResult { is_error, .. }) = &mut failed {
        *is_error = true;
    }
    let expected = [
        message(
            Role::Assistant,
            [
                call("tyr_call_1", "f", "{}"),
                call("tyr_call_2", "g", "{}"),
                call("tyr_call_3", "f", r#"{"x":1}"#),
            ],
        ),
        message(
            Role::User,
            [
                result("tyr_call_2", "of g"),
                result("tyr_call_1", r#"{"a":1,"b":[2]}"#),
                failed,
            ],
        ),
    ];
    assert_eq!(request.messages, expected);
}

#[test]
fn signatures_of_other_protocols_come_back() {
    // `tyr.thinking.c2ln`, encoded by the writer of responses and again by the Python SDK.
    let (request, _) = read(
        r#"{"contents": [{"role": "model", "parts": [{"text": "Hm.", "thought": true},
            {"text": "Yes.", "thoughtSignature": "dHlyLnRoaW5raW5nLmMybG4="}]}]}"#,
    );
    let own = signature(SignatureOrigin::Thinking, "c2ln");
    let expected = [reasoning("Hm.", Some(own)), text("Yes.")];
    assert_eq!(request.messages, [message(Role::Assistant, expected)]);
}

#[test]
fn media_and_code() {
    let (request, ignored) = read(
        r#"{"contents": {"parts": [
            {"fileData": {"fileUri": "https://example.com/a.pdf", "displayName": "A"}},
            {"file_data": {"file_uri": "https://www.youtube.com/watch?v=x"}, "videoMetadata": {"fps": 1}},
            {"fileData": {"fileUri": "gs://bucket/a", "mimeType": "audio/wav"}},
            {"inlineData": {"mimeType": "text/plain", "data": "aGk"}},
            {"executableCode": {"language": "PYTHON", "code": "print(1)\n"}},
            {"codeExecutionResult": {"outcome": "OUTCOME_OK", "output": "1\n"}}
        ]}}"#,
    );
    let found = request.messages[0].parts.iter().map(|part| &part.content);
    let medium = |kind, source, name: Option<&str>| {
        Content::Media(Media {
            kind,
            source,
            name: name.map(str::to_owned),
            detail: None,
        })
    };
    let film = MediaSource::Url("https://www.youtube.com/watch?v=x".to_owned());
    let expected = [
        medium(
            MediaKind::Document,
            MediaSource::Url("https://example.com/a.pdf".to_owned()),
            Some("A"),
        ),
        medium(MediaKind::Video, film, None),
        medium(
            MediaKind::Audio,
            MediaSource::File("gs://bucket/a".to_owned()),
            None,
        ),
        medium(
            MediaKind::Document,
            MediaSource::Text("hi".to_owned()),
            None,
        ),
        text("\n```\nprint(1)\n```\n"),
        text("\n```\n1\n```\n"),
    ];
    assert_eq!(found.cloned().collect::<Vec<_>>(), expected);
    assert_eq!(ignored.as_deref(), Some("contents.parts[].videoMetadata"));
}

#[test]
fn tool_choices() {
    let allowed = |required| {
        ToolChoice::Allowed(AllowedTools {
            names: vec!["f".to_owned(), "g".to_owned()],
            required,
        })
    };
    for (config, expected) in [
        (json!({}), ToolChoice::Auto),
        (json!({"mode": "AUTO"}), ToolChoice::Auto),
        (json!({"mode": "MODE_UNSPECIFIED"}), ToolChoice::Auto),
        (json!({"mode": "none"}), ToolChoice::None),
        (json!({"mode": "ANY"}), ToolChoice::Required),
        (
            json!({"mode": "ANY", "allowedFunctionNames": ["f"]}),
            ToolChoice::Named("f".to_owned()),
        ),
        (
            json!({"mode": "ANY", "allowed_function_names": ["f", "g"]}),
            allowed(true),
        ),
        (
            json!({"mode": "VALIDATED", "allowedFunctionNames": ["f", "g"]}),
            allowed(false),
        ),
        (json!({"mode": "VALIDATED"}), ToolChoice::Auto),
    ] {
        let body = with(&format!(
            r#""toolConfig": {{"functionCallingConfig": {config}}}"#
        ));
        assert_eq!(read(&body).0.tool_choice, expected, "{config}");
    }
}

#[test]
fn output_formats() {
    let schema = r#"{"type":"object","properties":{"b":{},"a":{}}}"#;
    for (config, expected) in [
        (r#""responseMimeType": "text/plain""#.to_owned(), "Text"),
        (
            r#""responseMimeType": "application/json""#.to_owned(),
            "JsonObject",
        ),
        (
            format!(r#""response_mime_type": "application/json", "responseJsonSchema": {schema}"#),
            schema,
        ),
        (
            format!(
                r#""responseSchema": {}"#,
                schema.replace("object", "OBJECT")
            ),
            schema,
        ),
        (
            format!(
                r#""responseFormat": {{"text": {{"mimeType": "APPLICATION_JSON", "schema": {schema}}}}}"#
            ),
            schema,
        ),
    ] {
        let (request, ignored) = read(&with(&format!(r#""generationConfig": {{{config}}}"#)));
        let found = match &request.format {
            OutputFormat::JsonSchema { schema, .. } => schema.get().to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!((&*found, ignored), (expected, None), "{config}");
    }
}

#[test]
fn reasoning_settings() {
    for (config, effort, budget) in [
        (r#"{"thinkingBudget": -1}"#, None, None),
        (r#"{"thinkingBudget": 0}"#, Some(Effort::None), None),
        (r#"{"thinkingBudget": 2000}"#, None, Some(2_000)),
        (
            r#"{"thinkingLevel": "minimal"}"#,
            Some(Effort::Minimal),
            None,
        ),
        (
            r#"{"thinkingLevel": "THINKING_LEVEL_UNSPECIFIED"}"#,
            None,
            None,
        ),
    ] {
        let body = with(&format!(
            r#""generationConfig": {{"thinkingConfig": {config}}}"#
        ));
        let reasoning = read(&body).0.reasoning;
        assert_eq!(
            (reasoning.effort, reasoning.budget_tokens),
            (effort, budget),
            "{config}"
        );
    }
}

#[test]
fn what_other_models_cannot_do_is_refused() {
    for (field, start) in [
        (
            r#""cachedContent": "cachedContents/x""#,
            "'cachedContent' is not supported",
        ),
        (
            r#""tools": [{"googleSearch": {}}]"#,
            "'tools' is not supported",
        ),
        (
            r#""generationConfig": {"candidateCount": 2}"#,
            "'generationConfig.candidateCount' is not supported",
        ),
        (
            r#""generationConfig": {"responseModalities": ["TEXT", "IMAGE"]}"#,
            "'generationConfig.responseModalities' is not supported",
        ),
        (
            r#""generationConfig": {"responseLogprobs": true}"#,
            "'generationConfig.responseLogprobs' is not supported",
        ),
        (
            r#""generationConfig": {"responseMimeType": "text/x.enum"}"#,
            "'generationConfig.responseMimeType' is not supported",
        ),
        (
            r#""toolConfig": {"functionCallingConfig": {"mode": "SOME"}}"#,
            "invalid 'toolConfig.functionCallingConfig.mode'",
        ),
        (
            r#""tools": [{"functionDeclarations": [{"description": "x"}]}]"#,
            "invalid 'tools[0].functionDeclarations[0].name': it is required",
        ),
    ] {
        let error = refused(&with(field));
        assert!(error.starts_with(start), "{error}");
    }
    for (body, error) in [
        ("{}", "invalid 'contents': it is required"),
        (
            r#"{"contents": [{"role": "bot", "parts": []}]}"#,
            "invalid 'contents[0].role': expected 'user' or 'model'",
        ),
        (
            r#"{"contents": [{"parts": [{"inlineData": {"data": "x"}}]}]}"#,
            "invalid 'contents[0].parts[0].inlineData.mimeType': it is required",
        ),
    ] {
        assert_eq!(refused(body), error);
    }
}

#[test]
fn what_changes_nothing_is_listed() {
    let (request, ignored) = read(&with(
        r#""model": "models/x", "labels": {"a": "b"}, "serviceTier": "flex", "store": false,
            "generationConfig": {"mediaResolution": "MEDIA_RESOLUTION_LOW"}"#,
    ));
    assert_eq!(request.service_tier.as_deref(), Some("flex"));
    let expected = "generationConfig.mediaResolution, labels, store";
    assert_eq!(ignored.as_deref(), Some(expected));
}
