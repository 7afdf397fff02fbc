//! Tools, the choice between them, and conversations with calls of tools.

use super::*;
use crate::conversation::{AllowedTools, ToolChoice};

fn request(choice: ToolChoice) -> Request {
    Request {
        tools: vec![function("now", "{}"), function("weather", "{}")],
        tool_choice: choice,
        ..hello()
    }
}

fn named(name: &str) -> ToolChoice {
    ToolChoice::Named(name.to_owned())
}

#[test]
fn choices() {
    let only = |required| {
        ToolChoice::Allowed(AllowedTools {
            names: vec!["weather".to_owned()],
            required,
        })
    };
    for (model, choice, parallel, converse, claude, tools) in [
        (HAIKU, ToolChoice::Auto, None, json!(null), json!(null), 2),
        (
            HAIKU,
            ToolChoice::Required,
            None,
            json!({"any": {}}),
            json!(null),
            2,
        ),
        (
            NOVA,
            named("now"),
            None,
            json!({"tool": {"name": "now"}}),
            json!(null),
            2,
        ),
        (HAIKU, only(true), None, json!({"any": {}}), json!(null), 1),
        (LLAMA, only(false), None, json!(null), json!(null), 1),
        (
            HAIKU,
            ToolChoice::None,
            None,
            json!(null),
            json!({"type": "none"}),
            2,
        ),
        (NOVA, ToolChoice::None, None, json!(null), json!(null), 0),
        (
            HAIKU,
            named("now"),
            Some(false),
            json!(null),
            json!({"type": "tool", "name": "now", "disable_parallel_tool_use": true}),
            2,
        ),
        (
            NOVA,
            ToolChoice::Auto,
            Some(false),
            json!(null),
            json!(null),
            2,
        ),
    ] {
        let request = Request {
            parallel_tool_calls: parallel,
            ..request(choice.clone())
        };
        let (written, notes) = write(&request, model);
        let config = &written["toolConfig"];
        let fields = &written["additionalModelRequestFields"];
        let count = config["tools"].as_array().map_or(0, Vec::len);
        let label = format!("{model}: {choice:?}");
        assert_eq!(config["toolChoice"], converse, "{label}");
        assert_eq!(fields["tool_choice"], claude, "{label}");
        assert_eq!(count, tools, "{label}");
        let ignored = (model == NOVA && parallel.is_some()).then_some("parallel_tool_calls");
        assert_eq!(notes.as_deref(), ignored, "{label}");
    }
    assert_eq!(
        refusal(&request(ToolChoice::Required), LLAMA),
        "'tool_choice' is not supported by this model: it cannot be made to call a tool"
    );
}

#[test]
fn the_newest_claude_is_asked_for_a_call_that_cannot_be_forced() {
    for (tool_choice, instruction) in [
        (ToolChoice::Required, None),
        (
            ToolChoice::Named("now".into()),
            Some("Answer with a call of the tool `now`."),
        ),
    ] {
        let request = Request {
            tools: vec![function("now", "{}")],
            tool_choice,
            ..hello()
        };
        let (written, notes) = write(&request, OPUS);
        assert_eq!(written["toolConfig"].get("toolChoice"), None);
        assert_eq!(written["system"][0]["text"].as_str(), instruction);
        assert_eq!(notes.as_deref(), Some("tool_choice"));
    }
}

#[test]
fn schemas_are_those_of_objects() {
    let mut strict = function("c", r#"{"type":"object","properties":{"b":{},"a":{}}}"#);
    if let ToolKind::Function { strict, .. } = &mut strict.kind {
        *strict = Some(true);
    }
    let custom = Tool {
        name: "d".to_owned(),
        description: None,
        kind: ToolKind::Custom,
        cache: None,
    };
    let request = Request {
        tools: vec![
            function("a", "{}"),
            function("b", r#"{"properties":{"x":{}}}"#),
            strict,
            custom,
        ],
        ..hello()
    };
    let (written, notes) = write(&request, HAIKU);
    let tools = written["toolConfig"]["tools"].as_array().unwrap();
    let schemas = tools
        .iter()
        .map(|tool| &tool["toolSpec"]["inputSchema"]["json"]);
    let expected = [
        json!({"type": "object", "properties": {}}),
        json!({"type": "object", "properties": {"x": {}}}),
        json!({"type": "object", "properties": {"b": {}, "a": {}}}),
        json!({"type": "object", "properties": {"input": {"type": "string"}},
            "required": ["input"]}),
    ];
    assert!(schemas.eq(expected.iter()), "{written}");
    assert_eq!(notes.as_deref(), Some("tools[].strict"));
}

#[test]
fn names_that_would_change_are_refused() {
    for name in ["files.read", "", &"x".repeat(65)] {
        let mut request = request(ToolChoice::Auto);
        request.tools[1].name = name.to_owned();
        let error = refusal(&request, HAIKU);
        assert!(
            error.starts_with("'tools[1].name' is not supported"),
            "{error}"
        );
    }
}

#[test]
fn past_calls_need_tools_or_become_text() {
    let custom = ToolCall {
        id: "b".to_owned(),
        name: "run".to_owned(),
        arguments: "ls -l".to_owned(),
        is_custom: true,
    };
    let request = Request {
        messages: vec![
            user("When?"),
            message(
                Role::Assistant,
                vec![call("a", "now", "{}"), Content::ToolCall(custom).into()],
            ),
            message(
                Role::User,
                vec![
                    result("a", vec![text("noon")]),
                    result("b", vec![text("x")]),
                ],
            ),
        ],
        ..Request::default()
    };
    // Claude can be told not to call them.
    let (written, _) = write(&request, HAIKU);
    let empty = json!({"json": {"type": "object", "properties": {}}});
    let tools = json!([
        {"toolSpec": {"name": "now", "inputSchema": empty}},
        {"toolSpec": {"name": "run", "inputSchema": empty}},
    ]);
    assert_eq!(written["toolConfig"], json!({"tools": tools}));
    let fields = &written["additionalModelRequestFields"];
    assert_eq!(fields["tool_choice"], json!({"type": "none"}));
    let run = &written["messages"][1]["content"][1]["toolUse"];
    assert_eq!(run["input"], json!({"input": "ls -l"}));
    // Others would.
    let (written, _) = write(&request, NOVA);
    let expected = json!([
        {"role": "user", "content": [{"text": "When?"}]},
        {"role": "assistant", "content": [
            {"text": "[Called now with {}]"},
            {"text": "[Called run with ls -l]"},
        ]},
        {"role": "user", "content": [
            {"text": "[Result of now]"},
            {"text": "noon"},
            {"text": "[Result of run]"},
            {"text": "x"},
        ]},
    ]);
    assert_eq!(written, json!({"messages": expected}));
}
