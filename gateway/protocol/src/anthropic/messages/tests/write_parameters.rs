//! Parameters as each generation of models accepts them.

use serde_json::json;

use super::*;
use crate::conversation::{AllowedTools, Effort, OutputFormat, Reasoning, ToolChoice};

fn by_effort(effort: Effort) -> Reasoning {
    Reasoning {
        effort: Some(effort),
        ..Reasoning::default()
    }
}

fn by_budget(tokens: u64) -> Reasoning {
    Reasoning {
        budget_tokens: Some(tokens),
        ..Reasoning::default()
    }
}

#[test]
fn newer_models_think_with_an_effort() {
    let adaptive = |effort: &str| json!([{"type": "adaptive"}, {"effort": effort}]);
    for (model, reasoning, expected) in [
        ("opus-5-5", Reasoning::default(), json!([null, null])),
        ("opus-5-5", by_effort(Effort::XHigh), adaptive("xhigh")),
        ("sonnet-4-6", by_effort(Effort::XHigh), adaptive("high")),
        ("opus-5", by_effort(Effort::Minimal), adaptive("low")),
        ("fable-5", by_budget(9_000), adaptive("high")),
        (
            "opus-5-5",
            by_effort(Effort::None),
            json!([null, {"effort": "low"}]),
        ),
        (
            "sonnet-5",
            by_effort(Effort::None),
            json!([{"type": "disabled"}, null]),
        ),
    ] {
        let request = Request {
            reasoning,
            ..asks()
        };
        let (body, left_out) = write(&request, &format!("claude-{model}")).unwrap();
        let written = json!([body["thinking"], body["output_config"]]);
        assert_eq!(written, expected, "{model} {reasoning:?}");
        // Its thinking cannot be turned off.
        assert_eq!(
            left_out == "reasoning",
            expected == json!([null, {"effort": "low"}])
        );
    }
    let mut request = asks();
    request.reasoning.is_shown = true;
    let (body, _) = write(&request, "claude-opus-5-5").unwrap();
    assert_eq!(
        body["thinking"],
        json!({"type": "adaptive", "display": "summarized"})
    );
}

#[test]
fn older_models_think_with_a_budget() {
    for (reasoning, max_tokens, budget) in [
        (Reasoning::default(), 9_000, None),
        (by_effort(Effort::None), 9_000, None),
        (by_budget(0), 9_000, None),
        (by_effort(Effort::Low), 9_000, Some(2_048)),
        (by_effort(Effort::High), 8_000, Some(6_000)),
        (by_effort(Effort::High), 1_200, None),
        (by_budget(7_999), 8_000, Some(7_999)),
        (by_budget(8_000), 8_000, Some(6_000)),
        (by_budget(100), 8_000, Some(1_024)),
    ] {
        let request = Request {
            max_output_tokens: Some(max_tokens),
            reasoning,
            ..asks()
        };
        let (body, left_out) = write(&request, "claude-haiku-4-5").unwrap();
        let thinking = budget.map(|tokens| json!({"type": "enabled", "budget_tokens": tokens}));
        assert_eq!(
            body["thinking"],
            json!(thinking),
            "{reasoning:?} {max_tokens}"
        );
        assert_eq!(
            (&body["max_tokens"], &body["output_config"]),
            (&json!(max_tokens), &json!(null))
        );
        assert_eq!(left_out == "reasoning", max_tokens == 1_200);
        let (body, _) = write(&request, "claude-3-haiku-20240307").unwrap();
        assert_eq!(body["thinking"], json!(null));
    }
    let mut request = asks();
    request.reasoning.is_shown = true;
    let (body, _) = write(&request, "claude-haiku-4-5").unwrap();
    assert_eq!(body["thinking"]["budget_tokens"], 8_192);
}

#[test]
fn a_budget_does_not_begin_in_a_tool_loop() {
    for (origin, thinks) in [
        (SignatureOrigin::Thinking, true),
        (SignatureOrigin::RedactedThinking, true),
        (SignatureOrigin::Responses, false),
    ] {
        let request = Request {
            messages: vec![
                message(Role::User, vec![text("hi")]),
                message(
                    Role::Assistant,
                    vec![thought("", origin, "x"), call("c", "f", "{}")],
                ),
                message(Role::User, vec![result("c", vec![text("x")])]),
            ],
            reasoning: by_effort(Effort::Low),
            ..Request::default()
        };
        let (body, left_out) = write(&request, "claude-sonnet-4-5").unwrap();
        assert_eq!(body["thinking"].is_object(), thinks, "{origin:?}");
        assert_eq!(left_out.is_empty(), thinks);
        let (body, _) = write(&request, "claude-sonnet-4-6").unwrap();
        assert_eq!(body["thinking"]["type"], "adaptive");
        // Calls need tools, even if there are none any more.
        assert_eq!(body["tools"][0]["name"], "f");
        assert_eq!(body["tool_choice"], json!({"type": "none"}));
    }
}

#[test]
fn tool_choices_are_written() {
    let allowed = |required| {
        ToolChoice::Allowed(AllowedTools {
            names: vec!["b".to_owned()],
            required,
        })
    };
    for (model, choice, expected, tools, left_out) in [
        ("claude-opus-5", ToolChoice::Auto, json!(null), 2, ""),
        (
            "claude-opus-5",
            ToolChoice::None,
            json!({"type": "none"}),
            2,
            "",
        ),
        (
            "claude-opus-5",
            ToolChoice::Required,
            json!({"type": "any"}),
            2,
            "",
        ),
        (
            "claude-opus-5",
            ToolChoice::Named("a".to_owned()),
            json!({"type": "tool", "name": "a"}),
            2,
            "",
        ),
        (
            "claude-opus-5",
            allowed(true),
            json!({"type": "any"}),
            1,
            "",
        ),
        ("claude-opus-5", allowed(false), json!(null), 1, ""),
        (
            "claude-opus-5-5",
            ToolChoice::Required,
            json!(null),
            2,
            "tool_choice",
        ),
        (
            "claude-opus-5-5",
            ToolChoice::Named("a".to_owned()),
            json!(null),
            2,
            "tool_choice",
        ),
        (
            "claude-haiku-4-5",
            ToolChoice::Required,
            json!({"type": "any"}),
            2,
            "reasoning",
        ),
    ] {
        let is_told = left_out == "tool_choice" && matches!(choice, ToolChoice::Named(_));
        let request = Request {
            tools: vec![tool("a", None), tool("b", Some("{}"))],
            tool_choice: choice,
            reasoning: by_effort(Effort::Low),
            ..asks()
        };
        let (body, notes) = write(&request, model).unwrap();
        assert_eq!(
            (&body["tool_choice"], &*notes),
            (&expected, left_out),
            "{model}"
        );
        assert_eq!(body["tools"].as_array().unwrap().len(), tools);
        let told = "Answer with a call of the tool `a`.";
        assert_eq!(body["system"][0]["text"] == told, is_told);
        let schemas = body["tools"].as_array().unwrap().iter();
        assert!(
            schemas
                .clone()
                .all(|tool| tool["input_schema"]["type"] == "object")
        );
    }
}

#[test]
fn sampling_suits_the_model() {
    let think = Some(Effort::Low);
    for (model, effort, (temperature, top_p, top_k), expected, left_out) in [
        (
            "claude-haiku-4-5",
            None,
            (Some(0.2), None, Some(5)),
            json!([0.2, null, 5]),
            "",
        ),
        (
            "claude-haiku-4-5",
            None,
            (Some(0.2), Some(0.5), None),
            json!([0.2, null, null]),
            "top_p",
        ),
        (
            "claude-haiku-4-5",
            None,
            (Some(1.0), Some(0.5), None),
            json!([null, 0.5, null]),
            "",
        ),
        (
            "claude-haiku-4-5",
            None,
            (Some(1.7), None, None),
            json!([1.0, null, null]),
            "temperature",
        ),
        (
            "claude-haiku-4-5",
            think,
            (Some(0.2), None, Some(5)),
            json!([null, null, null]),
            "temperature, top_k",
        ),
        (
            "claude-opus-4-8",
            None,
            (Some(0.2), Some(0.5), None),
            json!([null, null, null]),
            "temperature, top_p",
        ),
        (
            "claude-opus-4-8",
            None,
            (Some(1.0), Some(1.0), None),
            json!([null, null, null]),
            "",
        ),
    ] {
        let request = Request {
            temperature,
            top_p,
            top_k,
            reasoning: Reasoning {
                effort,
                ..Reasoning::default()
            },
            ..asks()
        };
        let (body, notes) = write(&request, model).unwrap();
        let written = json!([body["temperature"], body["top_p"], body["top_k"]]);
        assert_eq!((written, &*notes), (expected, left_out), "{model}");
    }
}

#[test]
fn a_format_is_enforced_or_requested_in_the_prompt() {
    let schema = |schema: &str| OutputFormat::JsonSchema {
        name: Some("n".to_owned()),
        description: None,
        schema: raw(schema),
        strict: None,
    };
    let plain = r#"{"type":"object","properties":{"a":{"type":"null"}},"required":["a"]}"#;
    let open = r#"{"type":"object","additionalProperties":{"type":"string"}}"#;
    for (model, format, is_guaranteed, prompt_end) in [
        ("claude-opus-5-5", OutputFormat::Text, false, ""),
        (
            "claude-opus-5-5",
            OutputFormat::JsonObject,
            false,
            "without Markdown.",
        ),
        ("claude-opus-5-5", schema(plain), true, ""),
        ("claude-opus-5-5", schema(open), false, open),
        ("claude-sonnet-4-20250514", schema(plain), false, plain),
    ] {
        let request = Request { format, ..asks() };
        let (body, ignored) = write(&request, model).unwrap();
        let has_schema_in_prompt = prompt_end.starts_with('{');
        assert_eq!(ignored.contains("response_format"), has_schema_in_prompt);
        assert_eq!(
            body["output_config"]["format"]["type"] == "json_schema",
            is_guaranteed
        );
        let system = body["system"][0]["text"].as_str().unwrap_or_default();
        assert!(
            system.ends_with(prompt_end) && system.is_empty() == prompt_end.is_empty(),
            "{system}"
        );
    }
}
