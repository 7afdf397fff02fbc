use serde_json::json;

use super::*;

fn rules(rules: &Value) -> Result<ParameterRules, ParameterError> {
    let map = |name: &str| rules[name].as_object().cloned().unwrap_or_default();
    let remove: Vec<String> = serde_json::from_value(rules["remove"].clone()).unwrap_or_default();
    ParameterRules::new(&map("defaults"), &map("overrides"), &remove)?
        .with_ceilings(&map("ceilings"))
}

#[test]
#[rustfmt::skip]
fn rules_apply_in_every_spelling() {
    use ApiOperation::{ChatCompletions as Chat, GenerateContent as Gemini, Messages, Responses};
    let thinking = json!({"type": "enabled", "budget_tokens": 2000});
    for (endpoint, rule, body, expected, ignored) in [
        (Chat, json!({"defaults": {"max_tokens": 9}}), r#"{"max_tokens":null}"#, r#"{"max_tokens":9}"#, ""),
        (Chat, json!({"defaults": {"max_tokens": 9}}), r#"{"max_completion_tokens":5}"#, r#"{"max_completion_tokens":5}"#, ""),
        (Chat, json!({"overrides": {"store": false}}), r#"{"STORE":true}"#, r#"{"store":false}"#, "store"),
        (Chat, json!({"overrides": {"a": {"b": 1}}}), r#"{"a":{"c":2.50}}"#, r#"{"a":{"c":2.50,"b":1}}"#, ""),
        (Chat, json!({"remove": ["seed", "a.b", "x.y"]}), r#"{"seed":1,"a":{"b":1}}"#, r#"{"a":{}}"#, "seed a.b"),
        (Responses, json!({"defaults": {"reasoning_effort": "low", "seed": 1}}), "{}", r#"{"reasoning":{"effort":"low"}}"#, ""),
        (Messages, json!({"defaults": {"thinking": thinking}}), r#"{"thinking":{"type":"disabled"}}"#, r#"{"thinking":{"type":"disabled"}}"#, ""),
        (Messages, json!({"defaults": {"stop": "x"}}), "{}", r#"{"stop_sequences":["x"]}"#, ""),
        (Gemini, json!({"overrides": {"top_p": 1}}), r#"{"generation_config":{"top_p":0,"a":1}}"#, r#"{"generationConfig":{"a":1,"topP":1}}"#, "generationConfig.topP"),
        (Chat, json!({"ceilings": {"max_tokens": 9}}), r#"{"max_tokens":5}"#, r#"{"max_tokens":5}"#, ""),
        (Chat, json!({"ceilings": {"max_tokens": 9}}), r#"{"max_completion_tokens":50}"#, r#"{"max_completion_tokens":9}"#, "max_completion_tokens"),
        (Chat, json!({"ceilings": {"max_tokens": 9}}), r#"{"MAX_TOKENS":-1}"#, r#"{"max_tokens":9}"#, "max_tokens"),
        (Chat, json!({"ceilings": {"max_tokens": 9}}), r#"{}"#, r#"{"max_tokens":9}"#, ""),
        (Chat, json!({"ceilings": {"max_tokens": 9000}}), r#"{}"#, r#"{}"#, ""),
        (ApiOperation::Embeddings, json!({"ceilings": {"max_tokens": 9}}), r#"{}"#, r#"{}"#, ""),
        (Responses, json!({"ceilings": {"max_tokens": 90}}), r#"{"max_output_tokens":91}"#, r#"{"max_output_tokens":90}"#, "max_output_tokens"),
        (Gemini, json!({"ceilings": {"max_tokens": 9}}), r#"{"generation_config":{"max_output_tokens":50}}"#, r#"{"generationConfig":{"maxOutputTokens":9}}"#, "generationConfig.maxOutputTokens"),
        (Messages, json!({"ceilings": {"max_tokens": 2000}}), r#"{"thinking":{"budget_tokens":3000},"max_tokens":4000}"#, r#"{"thinking":{"budget_tokens":1999},"max_tokens":2000}"#, "max_tokens"),
        (Chat, json!({"ceilings": {"temperature": 0.5, "top_p": 0.5, "n": 2}}), r#"{"top_p":0.25,"temperature":1e0}"#, r#"{"top_p":0.25,"temperature":0.5}"#, "temperature"),
        (Chat, json!({"ceilings": {"reasoning_effort": "medium"}}), r#"{"reasoning_effort":"low"}"#, r#"{"reasoning_effort":"low"}"#, ""),
        (Responses, json!({"ceilings": {"reasoning_effort": "medium"}}), r#"{"reasoning":{"effort":"high"}}"#, r#"{"reasoning":{"effort":"medium"}}"#, "reasoning.effort"),
    ] {
        let changed = rules(&rule).unwrap().apply(Stage::All, endpoint, body, Some(8000)).unwrap();
        assert_eq!((&*changed.body, &*changed.ignored.join(" ")), (expected, ignored));
    }
}

#[test]
fn a_model_wins_over_its_provider() {
    let provider = rules(&json!({"overrides": {"max_tokens": 1, "store": false}})).unwrap();
    let model = rules(&json!({"defaults": {"max_output_tokens": 2}})).unwrap();
    assert_eq!(
        model.over(&provider).to_string(),
        "override store=false, default max_output_tokens=2"
    );
}

#[test]
fn only_a_ceiling_replaces_the_ceiling_of_a_provider() {
    let provider = rules(&json!({"ceilings": {"max_tokens": 5, "n": 1}})).unwrap();
    let model = rules(&json!({"defaults": {"max_tokens": 9}, "ceilings": {"n": 2}})).unwrap();
    assert_eq!(
        model.over(&provider).to_string(),
        "default max_tokens=9, ceiling max_tokens=5, ceiling n=2"
    );
}

#[test]
fn unsafe_rules_and_ambiguous_bodies_are_refused() {
    for rule in [
        json!({"remove": ["stream_options.include_usage"]}),
        json!({"overrides": {"Model": "x"}}),
        json!({"defaults": {"n": -1}}),
        json!({"ceilings": {"temperature": "low"}}),
        json!({"ceilings": {"reasoning_effort": 3}}),
    ] {
        assert!(rules(&rule).is_err(), "{rule}");
    }
    let rule = rules(&json!({"remove": ["a.b"]})).unwrap();
    assert!(
        rule.apply(
            Stage::All,
            ApiOperation::Responses,
            r#"{"a":{},"A":{"b":1}}"#,
            None
        )
        .is_err()
    );
}
