//! Conversations as the API accepts them.

use serde_json::json;

use super::*;
use crate::conversation::CacheLifetime;

#[test]
fn a_tool_loop_of_another_protocol_is_written() {
    let request = Request {
        messages: vec![
            message(Role::System, vec![text("Be brief."), text(" ")]),
            message(Role::User, vec![text("Weather?"), text("")]),
            message(
                Role::Assistant,
                vec![
                    thought("hm", SignatureOrigin::Responses, "rs_1:x"),
                    call("call_1", "weather", r#"{"z":1,"a":2}"#),
                    call("call.2", "weather", ""),
                ],
            ),
            message(Role::User, vec![result("call.2", vec![text("rain")])]),
            message(Role::User, vec![result("call_1", vec![text("sun")])]),
            message(Role::System, vec![text("Use Celsius.")]),
        ],
        tools: vec![tool("weather", Some(r#"{"properties":{"z":{},"a":{}}}"#))],
        parallel_tool_calls: Some(false),
        seed: Some(1),
        presence_penalty: Some(0.0),
        stop: vec!["END".to_owned(), "\n".to_owned()],
        user: Some("u".to_owned()),
        stream: true,
        ..Request::default()
    };
    let mut notes = Notes::default();
    let target = Target {
        model: "claude-opus-5-5",
        base_model: "claude-opus-5-5",
        profile: crate::vendor::test_profile("p", "claude-opus-5-5"),
        max_output_tokens: Some(128_000),
    };
    let body = super::super::write_request(&request, target, &mut notes).unwrap();
    let body = String::from_utf8(body).unwrap();
    let expected = concat!(
        r#"{"model":"claude-opus-5-5","max_tokens":128000,"#,
        r#""system":[{"type":"text","text":"Be brief.","cache_control":{"type":"ephemeral"}}],"#,
        r#""messages":[{"role":"user","content":[{"type":"text","text":"Weather?"}]},"#,
        r#"{"role":"assistant","content":["#,
        r#"{"type":"tool_use","id":"call_1","name":"weather","input":{"z":1,"a":2}},"#,
        r#"{"type":"tool_use","id":"call_2e2","name":"weather","input":{}}]},"#,
        r#"{"role":"user","content":["#,
        r#"{"type":"tool_result","tool_use_id":"call_2e2","content":[{"type":"text","text":"rain"}]},"#,
        r#"{"type":"tool_result","tool_use_id":"call_1","content":[{"type":"text","text":"sun"}]},"#,
        r#"{"type":"text","text":"<system-reminder>\nUse Celsius.\n</system-reminder>","#,
        r#""cache_control":{"type":"ephemeral"}}]}],"#,
        r#""tools":[{"name":"weather","input_schema":{"type":"object","properties":{"z":{},"a":{}}}}],"#,
        r#""tool_choice":{"type":"auto","disable_parallel_tool_use":true},"#,
        r#""stop_sequences":["END"],"metadata":{"user_id":"u"},"stream":true}"#,
    );
    assert_eq!(body, expected);
    assert_eq!(notes.header().unwrap(), "messages[].role, seed, stop");
}

/// The roles and the content of messages, shortened.
fn outline(body: &Value) -> String {
    let block = |block: &Value| match block["type"].as_str().unwrap() {
        "text" => format!("'{}'", block["text"].as_str().unwrap()),
        "tool_use" => format!("call {}", block["id"].as_str().unwrap()),
        "tool_result" => format!("result {}", block["tool_use_id"].as_str().unwrap()),
        other => other.to_owned(),
    };
    let messages = body["messages"].as_array().unwrap().iter().map(|message| {
        let blocks = message["content"].as_array().unwrap().iter();
        let blocks: Vec<String> = blocks.map(block).collect();
        format!(
            "{}: {}",
            &message["role"].as_str().unwrap()[..1],
            blocks.join(", ")
        )
    });
    messages.collect::<Vec<_>>().join(" | ")
}

#[test]
fn histories_are_put_in_order() {
    use Role::{Assistant, System, User};
    let done = |id| result(id, vec![text("done")]);
    for (messages, old, new) in [
        (
            vec![(System, vec![text("s")])],
            "u: 'Begin.'",
            "u: 'Begin.'",
        ),
        (
            vec![
                (Assistant, vec![text("hello")]),
                (User, vec![text("1")]),
                (User, vec![text("2")]),
            ],
            "u: 'Begin.' | a: 'hello' | u: '1', '2'",
            "u: 'Begin.' | a: 'hello' | u: '1', '2'",
        ),
        (
            vec![(User, vec![text("1")]), (Assistant, vec![text("a \n")])],
            "u: '1' | a: 'a'",
            "u: '1' | a: 'a \n' | u: 'Continue.'",
        ),
        (
            vec![
                (User, vec![text("1")]),
                (Assistant, vec![call("a", "f", "{}"), call("b", "f", "{}")]),
                (User, vec![text("2"), done("b"), done("x")]),
                (Assistant, vec![call("c", "f", "{}")]),
            ],
            "u: '1' | a: call a, call b | u: result b, result a, '2', 'done' | a: call c | u: result c",
            "u: '1' | a: call a, call b | u: result b, result a, '2', 'done' | a: call c | u: result c",
        ),
        (
            // Only unsigned reasoning is between the user's messages.
            vec![
                (User, vec![text("1")]),
                (
                    Assistant,
                    vec![thought("hm", SignatureOrigin::Thinking, "")],
                ),
                (User, vec![result("x", vec![])]),
            ],
            "u: '1'",
            "u: '1'",
        ),
        (
            vec![(User, vec![result("x", vec![])])],
            "u: 'There is no result.'",
            "u: 'There is no result.'",
        ),
    ] {
        let messages = messages.into_iter();
        let request = Request {
            messages: messages
                .map(|(role, contents)| message(role, contents))
                .collect(),
            ..Request::default()
        };
        for (model, expected) in [("claude-haiku-4-5", old), ("claude-haiku-5-5", new)] {
            let (body, _) = write(&request, model).unwrap();
            assert_eq!(outline(&body), expected);
        }
    }
}

#[test]
fn arguments_become_objects() {
    for (arguments, is_custom, expected) in [
        (r#"{"a": 1}"#, false, json!({"a": 1})),
        ("", false, json!({})),
        (
            r#"{"a": "cut o"#,
            false,
            json!({"input": r#"{"a": "cut o"#}),
        ),
        ("[1]", false, json!({"input": "[1]"})),
        ("{}", true, json!({"input": "{}"})),
    ] {
        let mut request = ask(vec![]);
        let Content::ToolCall(mut made) = call("c", "f.g", arguments) else {
            panic!("a call");
        };
        made.is_custom = is_custom;
        let part = Content::ToolCall(made);
        request.messages = vec![message(Role::Assistant, vec![part])];
        let (body, _) = write(&request, "claude-opus-5-5").unwrap();
        let block = &body["messages"][1]["content"][0];
        assert_eq!(
            (&block["input"], &block["name"]),
            (&expected, &json!("f_2eg"))
        );
    }
}

#[test]
fn media_are_written_or_refused() {
    use MediaKind::{Audio, Document, Image};
    for (part, expected) in [
        (
            media(Image, inline("image/jpg", "AA=="), None),
            Ok(
                json!({"type": "image", "source": {"type": "base64", "media_type": "image/jpeg", "data": "AA=="}}),
            ),
        ),
        (
            media(Image, MediaSource::Url("https://x".into()), None),
            Ok(json!({"type": "image", "source": {"type": "url", "url": "https://x"}})),
        ),
        (
            media(Document, inline("application/pdf", "AA=="), Some("a.pdf")),
            Ok(
                json!({"type": "document", "title": "a.pdf", "source": {"type": "base64", "media_type": "application/pdf", "data": "AA=="}}),
            ),
        ),
        (
            media(Document, inline("text/markdown", "aGk="), None),
            Ok(
                json!({"type": "document", "source": {"type": "text", "media_type": "text/plain", "data": "hi"}}),
            ),
        ),
        (
            media(Document, inline("application/zip", "/w=="), None),
            Err(()),
        ),
        (media(Image, inline("image/tiff", "AA=="), None), Err(())),
        (media(Image, MediaSource::File("f".into()), None), Err(())),
        (media(Audio, inline("audio/wav", "AA=="), None), Err(())),
    ] {
        let written = write(&ask(vec![part]), "claude-opus-5-5");
        let written = written.map(|(body, _)| body["messages"][0]["content"][0].clone());
        let written = written.map_err(|error| assert_eq!(error.field(), "messages[].content[]"));
        assert_eq!(written, expected);
    }
}

#[test]
fn cache_breakpoints_are_kept_or_set() {
    let marks = |request: &Request| {
        let (body, left_out) = write_text(request, "claude-opus-5-5").unwrap();
        let hours = body.matches("\"1h\"").count();
        (body.matches("cache_control").count(), hours, left_out)
    };
    // A single question is unlikely to come again.
    assert_eq!(marks(&asks()), (0, 0, String::new()));
    let mut request = asks();
    request.tools = vec![tool("a", None)];
    assert_eq!(marks(&request), (2, 0, String::new()));
    request.tools[0].cache = Some(CacheLifetime::Hour);
    assert_eq!(marks(&request), (1, 1, String::new()));
    for _ in 0..4 {
        let mut part = Part::from(text("x"));
        part.cache = Some(CacheLifetime::Short);
        request.messages[0].parts.push(part);
    }
    assert_eq!(marks(&request), (4, 0, "cache_control".to_owned()));
}

#[test]
fn some_requests_have_no_equivalent() {
    let mut request = asks();
    request.tools = vec![tool("a.b", None)];
    let error = write(&request, "claude-opus-5-5").unwrap_err();
    assert_eq!(error.field(), "tools[].name");
    let mut request = asks();
    let image = media(MediaKind::Image, MediaSource::Url("https://x".into()), None);
    request
        .messages
        .insert(0, message(Role::System, vec![image]));
    let error = write(&request, "claude-opus-5-5").unwrap_err();
    assert_eq!(error.field(), "messages[].content");
}
