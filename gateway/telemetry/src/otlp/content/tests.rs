use super::*;

fn texts(endpoint: ApiOperation, request: &str, response: &str) -> Vec<(String, String)> {
    let content = Content {
        request: Bytes::copy_from_slice(request.as_bytes()),
        request_index: None,
        response: response.to_owned().into(),
        mask: None,
        tool_redaction: ToolRedaction::new(&["pin".into()], &[], false)
            .expect("a field")
            .into(),
    };
    let redaction = Redaction::new(&["hunter[0-9]".to_owned()]).expect("a pattern");
    let found = content.attributes(endpoint, Some("stop"), &redaction);
    let texts = found.into_iter();
    texts
        .map(|it| (it.key.to_string(), it.value.to_string()))
        .collect()
}

fn input(role: &str, text: &str) -> (String, String) {
    let message = json!([{"role": role, "parts": [{"type": "text", "content": text}]}]);
    ("gen_ai.input.messages".into(), message.to_string())
}

fn output(text: &str) -> (String, String) {
    let message = json!([{"role": "assistant", "finish_reason": "stop",
        "parts": [{"type": "text", "content": text}]}]);
    ("gen_ai.output.messages".into(), message.to_string())
}

#[test]
fn secrets_are_removed() {
    let request = r#"{"messages": [{"role": "user", "content":
        "hunter2 sk-proj-0123456789abcdefgh a.b@example.com 4111 1111 1111 1111, call 112"}]}"#;
    let response = r#"{"choices": [{"message": {"content": "me@example.com"}}]}"#;
    assert_eq!(
        texts(ApiOperation::ChatCompletions, request, response),
        [
            input(
                "user",
                "[redacted] [redacted] [redacted] [redacted], call 112"
            ),
            output("[redacted]")
        ]
    );
}

#[test]
fn tools_have_arguments_and_a_result() {
    let found = texts(
        ApiOperation::Mcp,
        r#"{"to":"a@example.com"}"#,
        r#"{"content":[]}"#,
    );
    let expected = [
        ("gen_ai.tool.call.arguments", r#"{"to":"[redacted]"}"#),
        ("gen_ai.tool.call.result", r#"{"content":[]}"#),
    ];
    assert_eq!(
        found,
        expected.map(|(name, text)| (name.into(), text.into()))
    );
}

#[test]
fn no_half_of_a_secret_remains_at_the_end_of_a_long_text() {
    let redaction = Redaction::new(&[]).expect("patterns");
    let text = format!(
        "{} sk-proj-0123456789abcdefgh",
        "ä".repeat(TEXT_MAX / 2 - 5)
    );
    let kept = redaction.apply(&text);
    assert!(
        kept.len() <= TEXT_MAX && !kept.contains("sk-"),
        "{}",
        &kept[kept.len() - 20..]
    );
}

#[test]
fn streams_are_put_together() {
    let chat = "data: {\"choices\":[{\"delta\":{\"content\":\"a\"}}]}\n\n\
        data: {\"choices\":[{\"delta\":{\"content\":\"b\"}}]}\n\ndata: [DONE]\n\n";
    let parts = r#"{"messages": [{"role": "user", "content": [{"type": "text", "text": "hi"}]}]}"#;
    let whole = [input("user", "hi"), output("ab")];
    assert_eq!(texts(ApiOperation::ChatCompletions, parts, chat), whole);
    let messages = "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\
        \"delta\":{\"type\":\"text_delta\",\"text\":\"ab\"}}\n\n";
    assert_eq!(texts(ApiOperation::Messages, parts, messages), whole);
    let responses = "data: {\"type\":\"response.output_text.delta\",\"delta\":\"ab\"}\n\n\
        data: {\"type\":\"response.completed\",\"response\":{}}\n\n";
    assert_eq!(
        texts(ApiOperation::Responses, r#"{"input": "hi"}"#, responses),
        whole
    );
}

#[test]
fn documents_are_read_and_other_bodies_have_no_text() {
    let message = r#"{"type": "message", "content": [{"type": "text", "text": "ab"}]}"#;
    let request = r#"{"system": "be brief", "messages": []}"#;
    assert_eq!(
        texts(ApiOperation::Messages, request, message),
        [input("system", "be brief"), output("ab")]
    );
    let response =
        r#"{"output": [{"type": "message", "content": [{"type": "output_text", "text": "ab"}]}]}"#;
    assert_eq!(
        texts(ApiOperation::Responses, "{}", response),
        [output("ab")]
    );
    assert!(texts(ApiOperation::Messages, "\u{0}", "<html>").is_empty());
}

#[test]
fn an_escape_does_not_hide_a_secret() {
    let redaction = Redaction::new(&[]).expect("patterns");
    for (text, kept) in [
        (r"key:\nsk-proj-0123456789abcdefgh\n", r"key:\n[redacted]\n"),
        (r"ann\\t4111 1111 1111 1111", r"ann\\t[redacted]"),
        (r"k\u003dghp_0123456789abcdefgh", r"k\u003d[redacted]"),
        (r"C:\ä\u1\", r"C:\ä\u1\"),
    ] {
        assert_eq!(redaction.apply(text), kept);
    }
}

#[test]
fn half_a_surrogate_pair_loses_no_text() {
    let request = r#"{"messages": [{"role": "user", "content": "a\ud83d"}]}"#;
    let response = r#"{"choices": [{"message": {"content": "b\ud83d"}}]}"#;
    assert_eq!(
        texts(ApiOperation::ChatCompletions, request, response),
        [input("user", "a\u{fffd}"), output("b\u{fffd}")]
    );
}

#[test]
fn results_of_tools_in_a_prompt_are_redacted() {
    let part =
        json!({"type": "tool_call_response", "id": null, "response": r#"{"pin":"[redacted]"}"#});
    let request = r#"{"messages": [{"role": "tool", "content": "{\"pin\": 1234}"}]}"#;
    assert_eq!(
        texts(ApiOperation::ChatCompletions, request, ""),
        [(
            "gen_ai.input.messages".into(),
            json!([{"role": "tool", "parts": [part]}]).to_string()
        )]
    );
}
