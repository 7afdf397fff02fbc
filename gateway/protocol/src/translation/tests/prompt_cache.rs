//! A translated conversation reads as much from a provider's cache as one in its own protocol.
//!
//! Providers cache a prefix of tools, system prompt and messages. OpenAI's newer models leave out
//! `instructions`, and Claude caches only up to a breakpoint.

use ApiOperation::{ChatCompletions, Converse, Messages, Responses};
use serde_json::json;

use super::*;

const RULES: &str = "Follow the house style.";

/// An agent's request after so many calls of a tool.
fn turn(client: ApiOperation, calls: usize, wants_json: bool) -> Value {
    let round = |number: usize| {
        let (id, out) = (format!("call_{number}"), format!("result {number}"));
        match client {
            ChatCompletions => json!([
                {"role": "assistant", "tool_calls": [{"id": id, "type": "function", "function": {"name": "look", "arguments": "{}"}}]},
                {"role": "tool", "tool_call_id": id, "content": out}]),
            Responses => json!([
                {"type": "function_call", "call_id": id, "name": "look", "arguments": "{}"},
                {"type": "function_call_output", "call_id": id, "output": out}]),
            Messages => json!([
                {"role": "assistant", "content": [{"type": "tool_use", "id": id, "name": "look", "input": {}}]},
                {"role": "user", "content": [{"type": "tool_result", "tool_use_id": id, "content": out}]}]),
            _ => json!([
                {"role": "model", "parts": [{"functionCall": {"name": "look", "args": {}}}]},
                {"role": "user", "parts": [{"functionResponse": {"name": "look", "response": {"out": out}}}]}]),
        }
    };
    let after = |opening: Value| {
        let parts = [opening].into_iter().chain((0..calls).map(round));
        Vec::from_iter(parts.flat_map(|it| it.as_array().cloned().unwrap()))
    };
    let (task, schema) = (
        json!({"role": "user", "content": "Fix it."}),
        json!({"type": "object"}),
    );
    let format = json!({"type": if wants_json { "json_object" } else { "text" }});
    match client {
        ChatCompletions => {
            json!({"messages": after(json!([{"role": "system", "content": RULES}, task])),
            "tools": [{"type": "function", "function": {"name": "look", "parameters": schema}}], "response_format": format})
        }
        Responses => json!({"instructions": RULES, "input": after(json!([task])),
            "tools": [{"type": "function", "name": "look", "parameters": schema}], "text": {"format": format}}),
        // Claude Code begins with a report that differs in each request.
        Messages => {
            json!({"max_tokens": 99, "messages": after(json!([task])), "tools": [{"name": "look", "input_schema": schema}],
            "system": [{"type": "text", "text": format!("x-anthropic-billing-header: cch={calls};")}, {"type": "text", "text": RULES}]})
        }
        _ => {
            json!({"systemInstruction": {"parts": [{"text": RULES}]}, "contents": after(json!([{"role": "user", "parts": [{"text": "Fix it."}]}])),
            "tools": [{"functionDeclarations": [{"name": "look", "parameters": schema}]}],
            "generationConfig": {"responseMimeType": if wants_json { "application/json" } else { "text/plain" }}})
        }
    }
}

/// Removes the breakpoints, and returns true if there was one.
fn take_breakpoints(value: &mut Value) -> bool {
    let (had_one, inner): (bool, Vec<&mut Value>) = match value {
        Value::Object(fields) => (
            fields.remove("cache_control").is_some(),
            fields.values_mut().collect(),
        ),
        Value::Array(items) => {
            let points = items
                .extract_if(.., |it| it.get("cachePoint").is_some())
                .count();
            (points > 0, items.iter_mut().collect())
        }
        _ => (false, Vec::new()),
    };
    inner
        .into_iter()
        .map(take_breakpoints)
        .fold(had_one, |any, one| any | one)
}

/// The parts of a translated prompt that its provider writes to the cache.
fn cached_parts(client: ApiOperation, provider: ApiOperation, body: &Value) -> Vec<Value> {
    let mut notes = Notes::default();
    let mut request = read_request(client, body.to_string().as_bytes(), &mut notes).unwrap();
    adapt_request(provider, &mut request, target(provider), &mut notes);
    let written = write_request(provider, &request, target(provider), &mut notes).unwrap();
    let written: Value = serde_json::from_slice(&written).unwrap();
    let head = ["tools", "toolConfig", "system", "systemInstruction"].map(|it| &written[it]);
    let lists = ["messages", "input", "contents"].map(|it| written[it].as_array());
    let mut parts = Vec::from_iter(
        head.into_iter()
            .chain(lists.into_iter().flatten().flatten())
            .cloned(),
    );
    let marked = Vec::from_iter(parts.iter_mut().map(take_breakpoints));
    let needs_breakpoint = matches!(provider, Messages | Converse);
    assert_eq!(marked.last(), Some(&needs_breakpoint), "{written:#}");
    parts
}

#[test]
fn each_turn_begins_with_all_that_the_one_before_has_cached() {
    for client in CALLERS {
        for provider in PROVIDERS.into_iter().filter(|it| *it != client) {
            for (calls, wants_json) in [(0, false), (1, false), (30, false), (1, true)] {
                let [earlier, later] = [calls, calls + 1]
                    .map(|calls| cached_parts(client, provider, &turn(client, calls, wants_json)));
                let pair = format!("{client:?} to {provider:?}:\n{earlier:#?}\n{later:#?}");
                assert!(later.starts_with(&earlier), "{pair}");
                assert!(json!(earlier).to_string().contains(RULES), "{pair}");
            }
        }
    }
}
