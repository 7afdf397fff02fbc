//! Tests of rules that only some models of a protocol have.

use ApiOperation::{ChatCompletions, Converse, Messages, Responses};
use serde_json::{Value, json};

use super::provider_rules::{CLAUDE, CLAUDE_AT_AWS, say, sent};
use super::*;

#[test]
fn arrays_get_items_and_kimi_gets_references_without_siblings() {
    let id = json!({"$ref": "#/$defs/id", "type": "string", "description": "which"});
    let properties = json!({"id": id, "all": {"type": "array"}, "$ref": {"type": "string"}});
    let tools = json!([{"name": "ls", "input_schema": {"properties": properties}}]);
    let body = json!({"messages": [say("user", "a")], "tools": tools});
    let mut expected = properties;
    expected["all"]["items"] = json!({});
    let found = sent(Messages, body.clone(), Responses, "gpt-5.5");
    assert_eq!(found["tools"][0]["parameters"]["properties"], expected);
    expected["id"] = json!({"$ref": "#/$defs/id", "description": "which"});
    let found = sent(Messages, body, ChatCompletions, "kimi-k3");
    let function = &found["tools"][0]["function"];
    assert_eq!(function["parameters"]["properties"], expected);
}

#[test]
fn moonshot_keeps_its_own_temperature() {
    let body = json!({"messages": [say("user", "a")], "temperature": 0.5});
    // The second is on a server of open models.
    for (model, expected) in [("kimi-k3", None), ("kimi-k2.6", Some(0.5))] {
        let found = sent(Messages, body.clone(), ChatCompletions, model);
        assert_eq!(found["temperature"].as_f64(), expected, "{model}");
    }
}

#[test]
fn newer_claude_models_at_bedrock_get_a_schema_in_the_prompt() {
    let schema = json!({"type": "object", "properties": {"a": {"type": "string"}}});
    let schema = json!({"name": "a", "strict": true, "schema": schema});
    let format = json!({"type": "json_schema", "json_schema": schema});
    let body = json!({"messages": [say("user", "a")], "response_format": format});
    for (to, model, is_enforced) in [
        (Converse, "us.anthropic.claude-opus-4-6-v1", true),
        (Converse, "us.anthropic.claude-opus-4-7", false),
        (Converse, "anthropic.claude-mythos-5-1", true),
        (Messages, "anthropic.claude-sonnet-5", false),
        (Messages, "claude-sonnet-5", true),
    ] {
        let found = sent(ChatCompletions, body.clone(), to, model).to_string();
        assert_eq!(found.contains("json_schema"), is_enforced, "{found}");
        assert_eq!(found.contains("Answer with "), !is_enforced, "{found}");
    }
}

#[test]
fn unsigned_thinking_returns_to_models_that_require_it() {
    let answer = json!({"role": "assistant", "content": "x", "reasoning_content": "plan"});
    let body = json!({"messages": [say("user", "a"), answer, say("user", "b")]});
    let thinking = json!({"type": "thinking", "thinking": "plan", "signature": ""});
    for (model, is_sent) in [("deepseek-v4-pro", true), (CLAUDE, false)] {
        let found = sent(ChatCompletions, body.clone(), Messages, model);
        assert_eq!(found["messages"][1]["content"][0] == thinking, is_sent);
    }
}

#[test]
fn claude_gets_no_turn_that_ends_with_thinking() {
    for (to, model, origin) in [
        (Messages, CLAUDE, "thinking"),
        (Converse, CLAUDE_AT_AWS, "converse"),
    ] {
        let thought = |text| {
            let signature = format!("tyr.{origin}.c2ln");
            say(
                "assistant",
                json!([{"type": "thinking", "thinking": text, "signature": signature}]),
            )
        };
        let (ask, answer) = (say("user", "a"), say("assistant", "b"));
        let messages = json!([ask, thought("cut"), ask, thought("kept"), answer, ask]);
        let found = sent(Messages, json!({"messages": messages}), to, model);
        assert_eq!(found["messages"].as_array().unwrap().len(), 3, "{found}");
        let found = found.to_string();
        assert!(found.contains("kept") && !found.contains("cut"), "{found}");
    }
}

#[test]
fn a_result_without_the_id_of_a_call_is_text_of_the_user() {
    let item = json!({"type": "function_call_output", "name": "wake_up", "output": "Go on."});
    let found = sent(Responses, json!({"input": [item]}), ChatCompletions, "m");
    assert_eq!(found["messages"], json!([say("user", "Go on.")]));
}

#[test]
fn patterns_that_look_ahead_reach_only_models_that_compile_them() {
    let properties = json!({"a": {"pattern": "^(?!__)"}, "b": {"pattern": "^(?:x|y)"}});
    let tools = json!([{"name": "ls", "input_schema": {"properties": properties}}]);
    let body = json!({"messages": [say("user", "a")], "tools": tools});
    for (model, is_sent) in [("global.xai.grok-4.7", false), (CLAUDE_AT_AWS, true)] {
        let found = sent(Messages, body.clone(), Converse, model).to_string();
        assert_eq!(found.contains("(?!__)"), is_sent, "{found}");
        assert!(found.contains("(?:x|y)"), "{found}");
    }
}

#[test]
fn calls_end_their_turn_and_have_one_result() {
    let call = json!({"type": "function_call", "call_id": "c", "name": "ls", "arguments": "{}"});
    let output = |text| json!({"type": "function_call_output", "call_id": "c", "output": text});
    let (ask, remark) = (say("user", "a"), say("assistant", "b"));
    let input = json!([ask, call, remark, output("first"), output("second")]);
    let body = json!({"input": input, "tools": [{"type": "function", "name": "ls"}]});
    for (to, model) in [(Messages, CLAUDE), (Converse, CLAUDE_AT_AWS)] {
        let found = sent(Responses, body.clone(), to, model);
        assert_eq!(found["messages"][1]["content"][0]["text"], "b", "{found}");
    }
    let found = sent(Responses, body, ChatCompletions, "m");
    let result = json!({"role": "tool", "tool_call_id": "c", "content": "first"});
    let replies = &found["messages"].as_array().unwrap()[2..];
    assert_eq!(replies, [result, say("user", "second")]);
}

#[test]
fn mistral_and_gemini_are_asked_to_continue_their_answers() {
    let body = json!({"messages": [say("user", "a"), say("assistant", "b")]});
    for (model, last) in [
        ("mistral-large-4", say("user", "Continue.")),
        ("google/gemini-3.8-flash", say("user", "Continue.")),
        ("qwen3", Value::Null),
    ] {
        let found = sent(Messages, body.clone(), ChatCompletions, model);
        assert_eq!(found["messages"][2], last, "{model}");
    }
}

#[test]
fn glm_reasons_as_little_as_it_can_if_reasoning_is_off() {
    let body = json!({"messages": [say("user", "a")], "thinking": {"type": "disabled"}});
    for (model, effort, switch) in [
        ("accounts/fireworks/models/glm-5p2", Some("none"), None),
        ("accounts/fireworks/routers/glm-latest", Some("low"), None),
        ("glm-4.7-flash", None, Some("disabled")),
        ("glm-5.3", Some("low"), None),
        ("glm-4-32b", None, None),
        ("zai-org/GLM-5.2", None, None),
    ] {
        let found = sent(Messages, body.clone(), ChatCompletions, model);
        assert_eq!(found["reasoning_effort"].as_str(), effort, "{model}");
        assert_eq!(found["thinking"]["type"].as_str(), switch, "{model}");
    }
}

#[test]
fn tools_are_repaired() {
    let number = json!({"type": "number"});
    let at = json!({"type": "array", "items": [number, number], "additionalItems": false});
    let schema = json!({"type": "object", "properties": {"at": at}, "required": null});
    let tool = json!({"type": "function", "function": {"name": "pin", "parameters": schema}});
    let bare = json!({"name": "ls", "parameters": {"type": "object", "properties": null}});
    let bare = json!({"type": "function", "function": bare});
    let body = json!({"messages": [say("user", "a")], "tools": [tool, tool, bare]});
    let at = json!({"type": "array", "prefixItems": [number, number], "items": {}});
    let schema = json!({"type": "object", "properties": {"at": at}});
    let found = sent(ChatCompletions, body, Messages, CLAUDE);
    assert_eq!(found["tools"].as_array().unwrap().len(), 2);
    assert_eq!(found["tools"][0]["input_schema"], schema);
    assert_eq!(found["tools"][1]["input_schema"]["properties"], json!({}));
}

#[test]
fn gemini_gets_signatures_behind_a_relay() {
    let call = json!({"type": "tool_use", "id": "a", "name": "ls", "input": {}});
    let result = json!({"type": "tool_result", "tool_use_id": "a", "content": "x"});
    let messages = [
        say("user", "a"),
        say("assistant", json!([call])),
        say("user", json!([result])),
    ];
    for (model, is_signed) in [
        ("google/gemini-3.1-pro", true),
        ("google/gemma-4", false),
        ("qwen3", false),
    ] {
        let found = sent(
            Messages,
            json!({"messages": messages}),
            ChatCompletions,
            model,
        );
        assert_eq!(
            found.to_string().contains("thought_signature"),
            is_signed,
            "{found}"
        );
    }
}

#[test]
fn schemas_are_strict_at_openai_only_within_its_subset() {
    let (text, reference) = (json!({"type": "string"}), json!({"$ref": "#/$defs/t"}));
    let object = |property: &Value| {
        json!({"type": "object", "properties": {"format": property}, "required": ["format"],
            "additionalProperties": false, "$defs": {"t": text}})
    };
    let date = json!({"type": ["string", "null"], "format": "date"});
    for (given, enforced) in [
        (date.clone(), Some(date)),
        (reference.clone(), Some(reference.clone())),
        (
            json!({"type": "string", "format": "uri"}),
            Some(text.clone()),
        ),
        (
            json!({"$ref": "#/$defs/t", "description": "d"}),
            Some(json!({"anyOf": [reference], "description": "d"})),
        ),
        (json!({"allOf": [text]}), Some(json!({"anyOf": [text]}))),
        (json!({"allOf": [text, text]}), None),
        (
            json!({"oneOf": [text, {"type": "string", "format": "uri"}]}),
            None,
        ),
        (json!({"type": "object", "properties": {}}), None),
        (
            json!({"type": "object", "additionalProperties": text}),
            None,
        ),
        (json!({"type": "array", "items": {}}), None),
    ] {
        let tool = json!({"name": "a", "strict": true, "input_schema": object(&given)});
        let config = json!({"format": {"type": "json_schema", "schema": object(&given)}});
        let body =
            json!({"messages": [say("user", "a")], "tools": [tool], "output_config": config});
        let found = sent(Messages, body, Responses, "gpt-5.5");
        let expected = object(enforced.as_ref().unwrap_or(&given));
        for (of, schema) in [
            (&found["tools"][0], "parameters"),
            (&found["text"]["format"], "schema"),
        ] {
            assert_eq!(of["strict"], enforced.is_some(), "{given}");
            assert_eq!(of[schema], expected);
        }
    }
}

#[test]
fn bedrock_gets_a_cache_point_before_many_parallel_calls() {
    for (count, is_marked) in [(9, false), (10, true)] {
        let function = json!({"name": "ls", "arguments": "{}"});
        let ids = || (0..count).map(|number| format!("c{number}"));
        let calls = ids().map(|id| json!({"id": id, "type": "function", "function": function}));
        let answer = json!({"role": "assistant", "tool_calls": calls.collect::<Vec<_>>()});
        let results = ids().map(|id| json!({"role": "tool", "tool_call_id": id, "content": "x"}));
        let messages: Vec<Value> = [say("user", "a"), answer]
            .into_iter()
            .chain(results)
            .collect();
        let tools = json!([{"type": "function", "function": {"name": "ls"}}]);
        let body = json!({"messages": messages, "tools": tools});
        let found = sent(ChatCompletions, body, Converse, CLAUDE_AT_AWS);
        let first = found["messages"][0].to_string();
        assert_eq!(first.contains("cachePoint"), is_marked, "{found}");
    }
}
