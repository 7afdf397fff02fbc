//! Tests of requests without the reasoning that a provider has refused.

use serde_json::{Value, json};

use super::*;

/// Also checks that a second attempt is the last one.
fn without(endpoint: ApiOperation, body: &Value) -> Value {
    let text = without_signed_reasoning(endpoint, body.to_string().as_bytes()).unwrap();
    assert_eq!(without_signed_reasoning(endpoint, text.as_bytes()), None);
    text.parse().unwrap()
}

#[test]
fn items_lose_the_ids_that_require_their_reasoning() {
    let signed = json!({"type": "reasoning", "id": "rs_1", "encrypted_content": "gA"});
    let call = json!({"type": "function_call", "id": "fc_1", "call_id": "c"});
    let search = json!({"type": "web_search_call", "id": "ws_1"});
    let body = json!({"input": [signed, call, search], "own": 1});
    let call = json!({"type": "function_call", "call_id": "c"});
    let expected = json!({"input": [call, search], "own": 1});
    assert_eq!(without(ApiOperation::Responses, &body), expected);
}

#[test]
fn ids_of_other_servers_are_removed() {
    let input = json!([{"type": "reasoning", "id": "7c1e"}, {"type": "message", "id": "93bd"}]);
    let sent = without(ApiOperation::Responses, &json!({"input": input}));
    assert_eq!(sent, json!({"input": [{"type": "message"}]}));
    let own = br#"{"input":[{"type":"reasoning","id":"rs_1"},{"type":"message","id":"msg_1"}]}"#;
    assert_eq!(without_signed_reasoning(ApiOperation::Responses, own), None);
}

#[test]
fn a_turn_goes_on_without_a_budget_for_thinking() {
    let say = |role, content| json!({"role": role, "content": content});
    let (thought, call) = (json!({"type": "thinking"}), json!({"type": "tool_use"}));
    for (thinking, last, stays) in [
        ("enabled", json!([{"type": "tool_result"}]), false),
        ("enabled", json!("more"), true),
        ("adaptive", json!([{"type": "tool_result"}]), true),
    ] {
        let last = say("user", last);
        let messages = json!([say("assistant", json!([thought, call])), last]);
        let body = json!({"messages": messages, "thinking": {"type": thinking}});
        let sent = without(ApiOperation::Messages, &body);
        assert_eq!(
            sent["messages"],
            json!([say("assistant", json!([call])), last])
        );
        assert_eq!(sent.get("thinking").is_some(), stays, "{body}");
    }
}

#[test]
fn gemini_gets_placeholders() {
    let body = |signature: &str| {
        let parts = json!([{"text": "a"}, {"functionCall": {}, "thoughtSignature": signature}]);
        json!({"contents": [{"role": "model", "parts": parts}]})
    };
    let sent = without(ApiOperation::GenerateContent, &body("c2ln"));
    assert_eq!(sent, body("skip_thought_signature_validator"));
}
