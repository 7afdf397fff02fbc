//! Requests with a prompt, as they are sent on.

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value;

use super::*;

fn prompt() -> (Vec<PromptMessage>, PromptParameters) {
    let message = |role, escaped: &str| PromptMessage {
        role,
        escaped: escaped.to_owned(),
    };
    let messages = vec![
        message(PromptRole::System, r#"Say \"hi\"."#),
        message(PromptRole::User, "Ada"),
        message(PromptRole::Assistant, "hi"),
        message(PromptRole::System, "Go on."),
    ];
    let parameters = PromptParameters {
        model: Some("fast".into()),
        max_output_tokens: Some(50),
        temperature: Some(0.5),
        top_p: None,
        stop: vec!["\n".to_owned()],
    };
    (messages, parameters)
}

#[track_caller]
fn check(endpoint: ApiOperation, body: &str, expected: &str) {
    let (messages, parameters) = prompt();
    let mut object = JsonObject::parse(body).unwrap();
    add_prompt(endpoint, &mut object, &messages, &parameters).unwrap();
    assert_eq!(object.to_string(), expected, "{body}");
}

#[test]
fn chats_have_all_messages_in_order() {
    let messages = r#"{"role":"system","content":"Say \"hi\"."},{"role":"user","content":"Ada"},{"role":"assistant","content":"hi"},{"role":"system","content":"Go on."}"#;
    let parameters = r#""max_completion_tokens":50,"temperature":0.5,"stop":["\n"]"#;
    check(
        ApiOperation::ChatCompletions,
        "{}",
        &format!(r#"{{"messages":[{messages}],"model":"fast",{parameters}}}"#),
    );
    check(
        ApiOperation::ChatCompletions,
        r#"{"messages": [ {"role": "user"} ], "max_tokens": 1, "stop": null, "temperature": 0, "model": "m"}"#,
        &format!(
            r#"{{"messages":[{messages},{{"role": "user"}}],"max_tokens":1,"stop":["\n"],"temperature":0,"model":"m"}}"#
        ),
    );
}

#[test]
fn responses_have_instructions_and_input() {
    let items = r#"{"role":"user","content":"Ada"},{"role":"assistant","content":"hi"}"#;
    let rest = r#""model":"fast","max_output_tokens":50,"temperature":0.5"#;
    check(
        ApiOperation::Responses,
        r#"{"input":"more","instructions":"Own."}"#,
        &format!(
            r#"{{"input":[{items},{{"role":"user","content":"more"}}],"instructions":"Say \"hi\".\n\nGo on.\n\nOwn.",{rest}}}"#
        ),
    );
    // The earlier response has followed the messages already.
    check(
        ApiOperation::Responses,
        r#"{"input":"more","previous_response_id":"resp_1"}"#,
        &format!(
            r#"{{"input":"more","previous_response_id":"resp_1","instructions":"Say \"hi\".\n\nGo on.",{rest}}}"#
        ),
    );
    check(
        ApiOperation::InputTokens,
        r#"{"input":[],"model":""}"#,
        &format!(r#"{{"input":[{items}],"instructions":"Say \"hi\".\n\nGo on.","model":"fast"}}"#),
    );
}

#[test]
fn anthropic_has_the_system_apart() {
    let messages = r#"{"role":"user","content":"Ada"},{"role":"assistant","content":"hi"}"#;
    let parameters = r#""max_tokens":50,"temperature":0.5,"stop_sequences":["\n"]"#;
    check(
        ApiOperation::Messages,
        "{}",
        &format!(
            r#"{{"system":"Say \"hi\".\n\nGo on.","messages":[{messages}],"model":"fast",{parameters}}}"#
        ),
    );
    let block = r#"{"type":"text","text":"Say \"hi\".\n\nGo on."}"#;
    check(
        ApiOperation::CountTokens,
        r#"{"system":"Own.","messages":[{}],"model":"m"}"#,
        &format!(
            r#"{{"system":[{block},{{"type":"text","text":"Own."}}],"messages":[{messages},{{}}],"model":"m"}}"#
        ),
    );
    check(
        ApiOperation::CountTokens,
        r#"{"system":[{"cache_control": {}}],"model":"m"}"#,
        &format!(
            r#"{{"system":[{block},{{"cache_control": {{}}}}],"model":"m","messages":[{messages}]}}"#
        ),
    );
}

#[test]
fn gemini_keeps_the_spelling_of_the_client() {
    let part = r#"{"text":"Say \"hi\".\n\nGo on."}"#;
    let contents =
        r#"{"role":"user","parts":[{"text":"Ada"}]},{"role":"model","parts":[{"text":"hi"}]}"#;
    check(
        ApiOperation::GenerateContent,
        "{}",
        &format!(
            r#"{{"systemInstruction":{{"parts":[{part}]}},"contents":[{contents}],"generationConfig":{{"maxOutputTokens":50,"temperature":0.5,"stopSequences":["\n"]}}}}"#
        ),
    );
    check(
        ApiOperation::GenerateContent,
        r#"{"system_instruction":{"parts":[{"text":"a"}],"role":"user"},"contents":[{}],"generation_config":{"max_output_tokens":9,"topK":3}}"#,
        &format!(
            r#"{{"system_instruction":{{"parts":[{part},{{"text":"a"}}],"role":"user"}},"contents":[{contents},{{}}],"generation_config":{{"max_output_tokens":9,"topK":3,"temperature":0.5,"stopSequences":["\n"]}}}}"#
        ),
    );
}

#[test]
fn fields_of_another_type_are_named() {
    let (messages, parameters) = prompt();
    for (endpoint, body, field) in [
        (
            ApiOperation::ChatCompletions,
            r#"{"messages":"a"}"#,
            "messages",
        ),
        (
            ApiOperation::Responses,
            r#"{"instructions":[]}"#,
            "instructions",
        ),
        (ApiOperation::Responses, r#"{"input":{}}"#, "input"),
        (ApiOperation::Messages, r#"{"system":1}"#, "system"),
        (
            ApiOperation::GenerateContent,
            r#"{"systemInstruction":"a"}"#,
            "systemInstruction",
        ),
        (
            ApiOperation::GenerateContent,
            r#"{"generationConfig":[]}"#,
            "generationConfig",
        ),
    ] {
        let mut object = JsonObject::parse(body).unwrap();
        let refused = add_prompt(endpoint, &mut object, &messages, &parameters).unwrap_err();
        assert_eq!(refused.field, field, "{body}");
    }
}

/// The fields that prompts are added to, and others.
const FIELDS: [&str; 12] = [
    "messages",
    "input",
    "instructions",
    "previous_response_id",
    "system",
    "contents",
    "systemInstruction",
    "generationConfig",
    "model",
    "max_tokens",
    "stop",
    "metadata",
];

const VALUES: [&str; 10] = [
    "null",
    r#""""#,
    r#""text \" \n""#,
    "[]",
    "[ ]",
    r#"[{"role":"user","content":"a"}]"#,
    "{}",
    r#"{"parts":[{"text":"b"}],"temperature":null}"#,
    "1",
    "true",
];

proptest! {
    /// What the prompt does not change stays, whatever else the request has.
    #[test]
    fn every_request_stays_valid(
        endpoint in select(vec![
            ApiOperation::ChatCompletions,
            ApiOperation::Responses,
            ApiOperation::InputTokens,
            ApiOperation::Messages,
            ApiOperation::CountTokens,
            ApiOperation::GenerateContent,
        ]),
        fields in prop::collection::btree_map(select(FIELDS.to_vec()), select(VALUES.to_vec()), 0..6),
    ) {
        let mut body = JsonObject::default();
        for (name, value) in &fields {
            body.set(name, *value);
        }
        let (messages, parameters) = prompt();
        if add_prompt(endpoint, &mut body, &messages, &parameters).is_err() {
            return Ok(());
        }
        let text = body.to_string();
        let sent: Value = serde_json::from_str(&text).expect("it is JSON");
        for (name, value) in fields {
            let value: Value = serde_json::from_str(value).expect("it is JSON");
            if let (Value::Array(own), Value::Array(all)) = (&value, &sent[name]) {
                prop_assert!(all.ends_with(own), "{name} {text}");
            }
            if name == "metadata" {
                prop_assert_eq!(&sent[name], &value);
            }
        }
        // The system messages have been added once.
        prop_assert_eq!(text.matches("Go on.").count(), 1);
    }
}
