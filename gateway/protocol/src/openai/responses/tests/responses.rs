//! Complete responses.

use policy::Usage;

use super::*;
use crate::conversation::{Response, StopReason};
use crate::openai::responses::{read_response, write_response};

fn usage() -> Usage {
    Usage {
        input: 10,
        cache_read: 20,
        cache_write: 5,
        cache_write_1h: 3,
        output: 7,
        reasoning: 2,
        ..Usage::default()
    }
}

fn response(contents: Vec<Content>, stop: StopReason) -> Response {
    Response {
        id: "resp_r1".to_owned(),
        parts: contents.into_iter().map(Into::into).collect(),
        stop,
        usage: usage(),
        citations: Vec::new(),
    }
}

#[test]
fn a_written_response_is_read_as_the_same() {
    let refusal = || Content::Refusal("No.".into());
    for (contents, stop) in [
        (vec![text("a"), text("b")], StopReason::End),
        (vec![text("a")], StopReason::MaxTokens),
        (vec![text("a")], StopReason::Refusal),
        (vec![], StopReason::Refusal),
        (vec![text("a"), refusal()], StopReason::Refusal),
        (
            vec![
                thought("t", SignatureOrigin::Responses, "rs_9:gAAA"),
                text("a"),
                call("c1", "ls", "{\"a\":1}"),
                custom_call("c2", "apply_patch", "x"),
            ],
            StopReason::ToolCalls,
        ),
    ] {
        let response = response(contents, stop);
        let written = write_response(response.clone(), &caller()).to_string();
        assert_eq!(
            read_response(written.as_bytes()),
            Some(response),
            "{written}"
        );
    }
}

#[test]
fn responses_have_the_fields_that_clients_need() {
    let contents = vec![
        thought("t", SignatureOrigin::Thinking, "Eq"),
        text("a"),
        text(""),
        call("c1", "goals--get", "{}"),
        call("c2", "apply_patch", r#"{"input":"*** \"x\""}"#),
        call("c3", "openai--local_shell", r#"{"command":["ls"]}"#),
        text("b"),
    ];
    let written = write_response(response(contents, StopReason::MaxTokens), &caller());
    let part = |text: &str| {
        let logprobs: [u8; 0] = [];
        json!([{"type": "output_text", "text": text, "annotations": [], "logprobs": logprobs}])
    };
    let expected = json!([
        {"type": "reasoning", "id": "rs_r1_0", "encrypted_content": "tyr.thinking.Eq",
            "summary": [{"type": "summary_text", "text": "t"}]},
        {"type": "message", "id": "msg_r1_1", "role": "assistant", "status": "completed",
            "content": part("a")},
        {"type": "function_call", "id": "fc_r1_2", "status": "completed", "call_id": "c1",
            "name": "get", "namespace": "goals", "arguments": "{}"},
        {"type": "custom_tool_call", "id": "ctc_r1_3", "status": "completed", "call_id": "c2",
            "name": "apply_patch", "input": "*** \"x\""},
        {"type": "local_shell_call", "id": "lsh_r1_4", "status": "completed", "call_id": "c3",
            "action": {"type": "exec", "command": ["ls"], "env": {}}},
        {"type": "message", "id": "msg_r1_5", "role": "assistant", "status": "incomplete",
            "content": part("b")},
    ]);
    assert_eq!(written["output"], expected);
    assert_eq!(
        written["usage"],
        json!({
            "input_tokens": 38,
            "input_tokens_details": {"cached_tokens": 20, "cache_write_tokens": 8,
                "cache_write_tokens_details": {"ttl_30m_tokens": 5, "ttl_12h_tokens": 3}},
            "output_tokens": 9,
            "output_tokens_details": {"reasoning_tokens": 2},
            "total_tokens": 47,
        })
    );
    assert_eq!(written["status"], "incomplete");
    assert_eq!(
        written["incomplete_details"],
        json!({"reason": "max_output_tokens"})
    );
    assert_eq!(
        (&written["id"], &written["model"]),
        (&json!("resp_r1"), &json!("claude"))
    );
    assert_eq!(written["created_at"], 1_790_000_000);
}

#[test]
fn responses_of_providers_are_read() {
    let body = json!({
        "id": "resp_1", "object": "response", "status": "completed", "error": null,
        "incomplete_details": null, "model": "gpt-5.5",
        "output": [
            {"type": "reasoning", "id": "rs_1", "summary": [], "content": null,
                "encrypted_content": "gAAA"},
            {"type": "web_search_call", "id": "ws_1", "status": "completed", "arguments": {"a": 1}},
            {"type": "reasoning", "id": "rs_2", "summary": [],
                "content": [{"type": "reasoning_text", "text": "a"},
                    {"type": "reasoning_text", "text": "b"}]},
            {"type": "reasoning", "id": "rs_3", "summary": []},
            {"type": "message", "id": "msg_1", "role": "assistant", "content": [
                {"type": "output_text", "text": "x", "annotations": []}]},
            {"type": "function_call", "id": "fc_1", "call_id": "c1", "name": "now"},
        ],
        "usage": {
            "input_tokens": 5, "input_tokens_details": {"cached_tokens": 3}, "output_tokens": 2},
    });
    let read = read_response(body.to_string().as_bytes()).unwrap();
    let contents: Vec<Content> = read.parts.into_iter().map(|part| part.content).collect();
    let unsigned = Content::Reasoning(ReasoningText {
        text: "a\n\nb".to_owned(),
        signature: None,
    });
    let expected = [
        thought("", SignatureOrigin::Responses, "rs_1:gAAA"),
        unsigned,
        text("x"),
        call("c1", "now", "{}"),
    ];
    assert_eq!(contents, expected);
    assert_eq!((&*read.id, read.stop), ("resp_1", StopReason::ToolCalls));
    assert_eq!(
        (read.usage.input, read.usage.cache_read, read.usage.output),
        (2, 3, 2)
    );
}

#[test]
fn other_bodies_are_not_responses() {
    for body in [
        "",
        "{}",
        "[]",
        r#"{"error":{"message":"x"}}"#,
        r#"{"status":"failed","output":[]}"#,
        r#"{"status":"in_progress","output":[]}"#,
        r#"{"status":"completed","output":[{"type":"function_call"}]}"#,
    ] {
        assert_eq!(read_response(body.as_bytes()), None, "{body}");
    }
}
