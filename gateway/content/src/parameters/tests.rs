use serde_json::json;

use super::*;

fn rules(rules: &Value) -> Result<ParameterRules, ParameterError> {
    let map = |name: &str| rules[name].as_object().cloned().unwrap_or_default();
    let remove: Vec<String> = serde_json::from_value(rules["remove"].clone()).unwrap_or_default();
    ParameterRules::new(&map("defaults"), &map("overrides"), &remove)
}

#[test]
#[rustfmt::skip]
fn rules_apply_in_every_spelling() {
    use Endpoint::{ChatCompletions as Chat, GenerateContent as Gemini, Messages, Responses};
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
    ] {
        let changed = rules(&rule).unwrap().apply(Stage::All, endpoint, body).unwrap();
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
fn unsafe_rules_and_ambiguous_bodies_are_refused() {
    for rule in [
        json!({"remove": ["stream_options.include_usage"]}),
        json!({"overrides": {"Model": "x"}}),
        json!({"defaults": {"n": -1}}),
    ] {
        assert!(rules(&rule).is_err(), "{rule}");
    }
    let rule = rules(&json!({"remove": ["a.b"]})).unwrap();
    assert!(
        rule.apply(Stage::All, Endpoint::Responses, r#"{"a":{},"A":{"b":1}}"#)
            .is_err()
    );
}
