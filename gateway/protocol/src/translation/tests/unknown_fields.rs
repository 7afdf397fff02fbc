//! Text and calls reach every client, whatever their type and the fields beside them are.

use ApiOperation::{ChatCompletions, Converse, GenerateContent, Messages, Responses};
use serde_json::json;

use super::*;

const TEXT: &str = "a\u{2028}\u{fffd}";
const ARGUMENTS: &str = "{\r\n\n  \"room\": 4\n}";

#[track_caller]
fn assert_kept(from: ApiOperation, sent: &Value) {
    for to in CALLERS {
        let translation = between(from, to);
        let found = calls_and_text(&received(&translation, sent));
        assert_eq!(found, [TEXT, r#"f {"room":4}"#], "{to:?} of {sent}");
        let written = sent_to_client(&translation, sent);
        assert!(
            sent.is_object() || !written.contains(['\r', '\u{2028}']),
            "{written}"
        );
    }
}

#[test]
fn of_converse() {
    for kind in [json!("tool_use"), json!("new"), json!(null), json!({})] {
        let mut tool = json!({"type": kind, "toolUseId": "1", "name": "f"});
        let text = json!({"text": TEXT, "toolUse": {}, "image": {}, "reasoningContent": ""});
        let input = json!({"text": "", "toolUse": {"input": ARGUMENTS}});
        let stream = json!([
            {"event": "messageStart"},
            {"event": "contentBlockDelta", "delta": text},
            {"event": "contentBlockStart", "contentBlockIndex": 1, "start": {"toolUse": tool}},
            {"event": "contentBlockDelta", "contentBlockIndex": 1, "delta": input},
            {"event": "messageStop", "stopReason": "tool_use"},
        ]);
        assert_kept(Converse, &stream);
        tool["input"] = json!({"room": 4});
        let message = json!({"content": [text, {"new": 1}, {"toolUse": tool}]});
        assert_kept(
            Converse,
            &json!({"output": {"message": message}, "stopReason": "new"}),
        );
    }
}

#[test]
fn of_chat_completions() {
    let tool = json!({"name": "f", "arguments": ARGUMENTS});
    let empty = json!({"name": "", "arguments": "", "input": ""});
    for (content, call) in [
        (
            json!(TEXT),
            json!({"type": "function", "function": tool, "custom": empty}),
        ),
        (
            json!([TEXT]),
            json!({"type": "", "function": tool, "custom": {}}),
        ),
        (
            json!({"text": TEXT}),
            json!({"type": "new", "function": empty, "new": tool}),
        ),
        (json!([{"type": "new", "text": TEXT}]), tool.clone()),
    ] {
        let message = json!({"content": content, "refusal": "", "function_call": empty, "tool_calls": [call]});
        let whole = json!({"choices": [{"message": message, "finish_reason": ""}]});
        assert_kept(ChatCompletions, &whole);
        let stream = json!([{"choices": [{"delta": message, "finish_reason": "new"}]}]);
        assert_kept(ChatCompletions, &stream);
    }
}

#[test]
fn of_messages() {
    for (text, call) in [("text", "tool_use"), ("new", "new")] {
        let blocks = json!([
            {"type": "mcp_tool_use", "id": "m", "name": "hosted", "input": {}},
            {"type": text, "text": TEXT, "data": {}, "id": 1},
            {"type": call, "name": "f", "input": {"room": 4}, "signature": []},
        ]);
        let message = json!({"id": null, "content": blocks});
        assert_kept(Messages, &message);
        let at_once =
            json!([{"type": "message_start", "message": message}, {"type": "message_stop"}]);
        assert_kept(Messages, &at_once);
        let tool = json!({"type": call, "id": "1", "name": "f", "input": {}});
        let stream = json!([
            {"type": "message_start", "message": {}},
            {"type": "content_block_start", "content_block": {"type": text}},
            {"type": "content_block_delta", "delta": {"text": TEXT}, "message": ""},
            {"type": "content_block_start", "content_block": tool},
            {"type": "content_block_delta", "delta": {"text": "", "partial_json": ARGUMENTS}},
            {"type": "message_stop"},
        ]);
        assert_kept(Messages, &stream);
    }
}

#[test]
fn of_gemini() {
    let parts = json!([
        {"text": TEXT, "functionCall": {}, "inlineData": {}},
        {"new": 1},
        {"functionCall": {"id": 1, "name": "f", "args": {"room": 4}}, "thought": true},
    ]);
    let chunk = json!({"candidates": [{"content": {"parts": parts}, "finishReason": "NEW"}]});
    assert_kept(GenerateContent, &chunk);
    assert_kept(GenerateContent, &json!([chunk]));
}

#[test]
fn of_responses() {
    for (text, call) in [
        (
            json!({"type": "message", "content": [{"type": "new", "text": TEXT, "refusal": ""}]}),
            json!({"type": "function_call", "id": "1", "name": "f", "arguments": {"room": 4}}),
        ),
        (
            json!({"type": "new", "content": TEXT, "phase": 1}),
            json!({"type": "new", "call_id": "1", "name": "f", "arguments": ARGUMENTS}),
        ),
    ] {
        let hosted = json!({"type": "x_search_call", "call_id": "2", "name": "hosted"});
        let response = json!({"status": "new", "output": [text, call, hosted]});
        assert_kept(Responses, &response);
        let stream = [
            json!({"type": "response.output_text.delta", "output_index": 0, "delta": TEXT}),
            json!({"type": "response.output_item.done", "output_index": 0, "item": text}),
            json!({"type": "response.output_item.added", "output_index": 1, "item": call}),
            json!({"type": "response.output_item.done", "output_index": 1, "item": call}),
        ];
        // The last event has whatever the others lack.
        let last = [json!({"type": "response.completed", "response": response})];
        for sent in 0..=stream.len() {
            assert_kept(Responses, &[&stream[..sent], &last].concat().into());
        }
    }
}

#[test]
fn text_that_cannot_be_read_fails_the_stream() {
    for provider in PROVIDERS {
        let (data, mut read) = (r#"{"text": "\x41"}"#, Vec::new());
        stream_reader(provider).read(&Event { name: "", data }, &mut read);
        assert!(matches!(read[..], [StreamEvent::Error(_)]), "{provider:?}");
    }
}

#[test]
fn a_client_may_return_the_empty_fields() {
    let empty = json!({"name": "", "arguments": ""});
    let call = json!({"id": "1", "type": "custom", "function": empty, "custom": {"name": "f"}});
    let message = json!({"role": "assistant", "function_call": empty, "tool_calls": [call]});
    let body = json!({"model": "m", "messages": [message]}).to_string();
    let request = read_request(ChatCompletions, body.as_bytes(), &mut Notes::default()).unwrap();
    let parts = &request.messages[0].parts;
    assert_eq!(parts.len(), 1);
    assert!(matches!(&parts[0].content, Content::ToolCall(call) if call.name == "f"));
}
