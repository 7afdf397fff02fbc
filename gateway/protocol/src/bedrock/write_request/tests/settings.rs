//! Lengths, sampling, reasoning, formats and tiers.

use super::*;
use crate::conversation::{Effort, Reasoning, ToolChoice};

fn reasons(effort: Option<Effort>, budget_tokens: Option<u64>, is_shown: bool) -> Request {
    Request {
        reasoning: Reasoning {
            effort,
            budget_tokens,
            is_shown,
        },
        ..hello()
    }
}

#[test]
fn reasoning_goes_to_the_field_of_the_family() {
    let thinking = |budget: u64| json!({"thinking": {"type": "enabled", "budget_tokens": budget}});
    let adaptive = |effort: &str| {
        json!({
            "thinking": {"type": "adaptive"},
            "output_config": {"effort": effort}
        })
    };
    for (model, effort, expected) in [
        (HAIKU, Effort::None, json!(null)),
        (HAIKU, Effort::Low, thinking(2_048)),
        (HAIKU, Effort::High, thinking(16_384)),
        (SONNET, Effort::None, json!(null)),
        (SONNET, Effort::Minimal, adaptive("low")),
        (SONNET, Effort::XHigh, adaptive("max")),
        (OPUS, Effort::None, adaptive("low")),
        (OPUS, Effort::XHigh, adaptive("xhigh")),
        (
            "anthropic.claude-sonnet-5",
            Effort::None,
            json!({"thinking": {"type": "disabled"}}),
        ),
        (NOVA, Effort::None, json!(null)),
        (
            NOVA,
            Effort::Max,
            json!({"reasoningConfig": {"type": "enabled", "maxReasoningEffort": "high"}}),
        ),
        (GPT_OSS, Effort::Minimal, json!({"reasoning_effort": "low"})),
        (
            GPT,
            Effort::Medium,
            json!({"reasoning": {"effort": "medium"}}),
        ),
        (
            "qwen.qwen3-32b-v1:0",
            Effort::Low,
            json!({"reasoning_config": "high"}),
        ),
        (
            "zai.glm-4.7",
            Effort::None,
            json!({"reasoning_effort": "none"}),
        ),
    ] {
        let (written, notes) = write(&reasons(Some(effort), None, false), model);
        let fields = &written["additionalModelRequestFields"];
        assert_eq!(fields, &expected, "{model}: {effort:?}");
        assert_eq!(notes, None);
    }
    for model in [LLAMA, PROFILE] {
        let (written, notes) = write(&reasons(Some(Effort::High), None, false), model);
        assert_eq!(written["additionalModelRequestFields"], json!(null));
        assert_eq!(notes.as_deref(), Some("reasoning"));
    }
}

#[test]
fn shown_reasoning_is_asked_for() {
    let shown = json!({"type": "adaptive", "display": "summarized"});
    for (model, effort, field, expected) in [
        (SONNET, Some(Effort::Low), "thinking", shown.clone()),
        (OPUS, None, "thinking", shown),
        (
            HAIKU,
            None,
            "thinking",
            json!({"type": "enabled", "budget_tokens": 8_192}),
        ),
        (
            GPT,
            Some(Effort::Low),
            "reasoning",
            json!({"effort": "low", "summary": "auto"}),
        ),
    ] {
        let (written, _) = write(&reasons(effort, None, true), model);
        assert_eq!(written["additionalModelRequestFields"][field], expected);
    }
    let (written, _) = write(&reasons(None, None, false), OPUS);
    assert_eq!(written["additionalModelRequestFields"], json!(null));
    let paths = &written["additionalModelResponseFieldPaths"];
    assert_eq!(paths, &json!(["/usage/output_tokens_details"]));
}

#[test]
fn budgets_fit_into_the_maximum() {
    for (wanted, most, budget, expected) in [
        // Wanted and largest length, budget; then both as written.
        (None, None, 5_000, Some((9_096, 5_000))),
        (None, Some(64_000), 5_000, Some((64_000, 5_000))),
        (Some(8_000), Some(64_000), 5_000, Some((8_000, 5_000))),
        (Some(4_096), None, 16_384, Some((4_096, 3_072))),
        (Some(100_000), Some(64_000), 80_000, Some((64_000, 48_000))),
        (Some(1_100), None, 2_048, None),
        (Some(1_500), None, 200, Some((1_500, 1_024))),
        (Some(1_024), None, 5_000, None),
    ] {
        let request = Request {
            max_output_tokens: wanted,
            ..reasons(None, Some(budget), true)
        };
        let target = Target {
            model: HAIKU,
            base_model: HAIKU,
            profile: crate::vendor::test_profile("aws", HAIKU),
            max_output_tokens: most,
        };
        let mut notes = Notes::default();
        let text = String::from_utf8(write_request(&request, target, &mut notes).unwrap()).unwrap();
        let written: Value = serde_json::from_str(&text).unwrap();
        let thinking = &written["additionalModelRequestFields"]["thinking"];
        let budget = thinking["budget_tokens"].as_u64();
        let tokens = written["inferenceConfig"]["maxTokens"].as_u64();
        assert_eq!(tokens.zip(budget), expected, "{wanted:?} {most:?}");
        assert_eq!(notes.header().is_some(), expected.is_none());
    }
}

#[test]
fn budgets_are_left_out_where_claude_refuses_them() {
    let turn = |first: Option<Part>| {
        let parts = first.into_iter().chain([call("a", "now", "{}")]).collect();
        let mut request = reasons(Some(Effort::Low), None, false);
        request.tools = vec![function("now", "{}")];
        request.messages.extend([
            message(Role::Assistant, parts),
            message(Role::User, vec![result("a", vec![text("noon")])]),
        ]);
        request
    };
    let signed = reasoning("hm", SignatureOrigin::Converse);
    let foreign = reasoning("hm", SignatureOrigin::Responses);
    let mut over = turn(None);
    over.messages.extend([model("Noon."), user("And now?")]);
    let mut begun = turn(Some(signed.clone()));
    begun.messages.push(model("It is"));
    let mut forced = turn(Some(signed.clone()));
    forced.tool_choice = ToolChoice::Required;
    for (model, request, is_written) in [
        (HAIKU, turn(Some(signed)), true),
        (HAIKU, turn(Some(foreign)), false),
        (HAIKU, turn(None), false),
        (HAIKU, over, true),
        (HAIKU, begun, false),
        (HAIKU, forced.clone(), false),
        (SONNET, turn(None), true),
        (SONNET, forced, true),
    ] {
        let (written, notes) = write(&request, model);
        let thinking = &written["additionalModelRequestFields"]["thinking"];
        assert_eq!(thinking.is_object(), is_written, "{model}: {written}");
        assert_eq!(notes.is_none(), is_written, "{model}");
    }
}

#[test]
fn sampling_is_left_out_where_it_is_refused() {
    let sampling = Request {
        temperature: Some(0.5),
        top_p: Some(0.9),
        top_k: Some(40),
        ..hello()
    };
    let thinks = Request {
        reasoning: reasons(Some(Effort::High), None, false).reasoning,
        ..sampling.clone()
    };
    let hot = Request {
        temperature: Some(1.5),
        ..hello()
    };
    let defaults = Request {
        temperature: Some(1.0),
        top_p: Some(1.0),
        presence_penalty: Some(0.0),
        ..hello()
    };
    let all = Some("temperature, top_k, top_p");
    let claude = "anthropic.claude-3-haiku-20240307-v1:0";
    for (model, request, inference, ignored) in [
        (
            claude,
            &sampling,
            json!({"temperature": 0.5, "topP": 0.9}),
            None,
        ),
        (HAIKU, &sampling, json!({"temperature": 0.5}), Some("top_p")),
        (
            NOVA,
            &sampling,
            json!({"temperature": 0.5, "topP": 0.9}),
            None,
        ),
        (
            LLAMA,
            &sampling,
            json!({"temperature": 0.5, "topP": 0.9}),
            Some("top_k"),
        ),
        (OPUS, &sampling, json!(null), all),
        (GPT, &sampling, json!(null), all),
        (SONNET, &thinks, json!(null), all),
        (NOVA, &thinks, json!(null), all),
        (NOVA, &hot, json!({"temperature": 1.0}), Some("temperature")),
        (OPUS, &defaults, json!(null), None),
    ] {
        let (written, notes) = write(request, model);
        assert_eq!(written["inferenceConfig"], inference, "{model}");
        assert_eq!(notes.as_deref(), ignored, "{model}");
    }
    let (written, _) = write(&sampling, NOVA);
    let fields = &written["additionalModelRequestFields"];
    assert_eq!(fields, &json!({"inferenceConfig": {"topK": 40}}));
}

#[test]
fn nova_keeps_a_maximum_and_reasons_less() {
    let request = Request {
        max_output_tokens: Some(300),
        ..reasons(Some(Effort::High), None, false)
    };
    let (written, _) = write(&request, NOVA);
    assert_eq!(written["inferenceConfig"]["maxTokens"], 300);
    let config = &written["additionalModelRequestFields"]["reasoningConfig"];
    assert_eq!(config["maxReasoningEffort"], "medium");
}

#[test]
fn stop_sequences_are_kept_or_refused() {
    let bounds = Some("it takes at most 16 stop sequences of 256 bytes");
    for (model, stop, reason) in [
        (GPT_OSS, "END", bounds),
        (HAIKU, "\n\n", bounds),
        (NOVA, "\n\n", None),
    ] {
        let request = Request {
            stop: vec![stop.to_owned()],
            ..hello()
        };
        match reason {
            Some(reason) => {
                let expected = format!("'stop' is not supported by this model: {reason}");
                assert_eq!(refusal(&request, model), expected);
            }
            None => {
                let (written, _) = write(&request, model);
                assert_eq!(written["inferenceConfig"]["stopSequences"], json!([stop]));
            }
        }
    }
}

#[test]
fn formats() {
    let format = |strict| {
        let schema =
            r#"{"type":"object","properties":{"b":{"type":"integer","minimum":1},"a":{}}}"#;
        Request {
            format: OutputFormat::JsonSchema {
                name: Some("answer".to_owned()),
                description: None,
                schema: RawValue::from_string(schema.to_owned()).unwrap(),
                strict,
            },
            ..hello()
        }
    };
    let (written, _) = write(&format(Some(true)), GPT_OSS);
    let closed = concat!(
        r#"{"type":"object","properties":{"b":{"type":"integer","description":"minimum: 1"},"#,
        r#""a":{}},"additionalProperties":false}"#
    );
    let structure = json!({"jsonSchema": {"schema": closed, "name": "answer"}});
    let text_format = json!({"type": "json_schema", "structure": structure});
    assert_eq!(written["outputConfig"], json!({"textFormat": text_format}));
    assert_eq!(
        refusal(&format(Some(true)), NOVA),
        "'response_format' is not supported by this model: it cannot be made to match a schema"
    );
    let any_object = Request {
        format: OutputFormat::JsonObject,
        ..hello()
    };
    for (request, model) in [(format(None), NOVA), (any_object, HAIKU)] {
        let (written, _) = write(&request, model);
        let instruction = written["system"][0]["text"].as_str().unwrap();
        assert!(instruction.starts_with("Answer with "), "{instruction}");
        assert_eq!(written["outputConfig"], json!(null));
    }
}

#[test]
fn tiers_and_other_settings() {
    for (model, tier, expected, ignored) in [
        (NOVA, "flex", json!({"type": "flex"}), None),
        (NOVA, "fast", json!({"type": "priority"}), None),
        (NOVA, "auto", json!(null), None),
        (NOVA, "scale", json!(null), Some("service_tier")),
        (HAIKU, "priority", json!(null), Some("service_tier")),
    ] {
        let request = Request {
            service_tier: Some(tier.to_owned()),
            ..hello()
        };
        let (written, notes) = write(&request, model);
        assert_eq!(written["serviceTier"], expected, "{model}: {tier}");
        assert_eq!(notes.as_deref(), ignored, "{model}: {tier}");
    }
    let request = Request {
        seed: Some(7),
        presence_penalty: Some(0.5),
        frequency_penalty: Some(0.5),
        user: Some("u1".to_owned()),
        ..hello()
    };
    let ignored = "frequency_penalty, presence_penalty, seed, user";
    assert_eq!(write(&request, NOVA).1.as_deref(), Some(ignored));
}

#[test]
fn claude_gets_only_schemas_that_it_can_enforce() {
    for (field, is_enforced) in [
        (json!({"type": "string"}), true),
        (json!({"type": "object"}), false),
        (json!({"$ref": "#"}), false),
    ] {
        let schema = json!({"type": "object", "properties": {"a": field}});
        let format = OutputFormat::JsonSchema {
            name: None,
            description: None,
            schema: RawValue::from_string(schema.to_string()).unwrap(),
            strict: Some(true),
        };
        let (written, notes) = write(&Request { format, ..hello() }, HAIKU);
        assert_eq!(written["outputConfig"].is_object(), is_enforced, "{field}");
        assert_eq!(written["system"].is_null(), is_enforced, "{field}");
        assert_eq!(notes.is_none(), is_enforced, "{field}");
    }
}

#[test]
fn a_default_temperature_does_not_displace_top_p() {
    let request = Request {
        temperature: Some(1.0),
        top_p: Some(0.5),
        ..hello()
    };
    let (written, notes) = write(&request, HAIKU);
    assert_eq!(
        (&written["inferenceConfig"], notes),
        (&json!({"topP": 0.5}), None)
    );
}
