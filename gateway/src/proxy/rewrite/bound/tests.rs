use bytes::Bytes;

use super::super::{read_facts, upstream_body};
use super::min_output_tokens;
use crate::protocol::Endpoint;

#[track_caller]
fn check(endpoint: Endpoint, body: &'static str, expected: &str) {
    let body = Bytes::from_static(body.as_bytes());
    let facts = read_facts(&body, endpoint, 64).unwrap();
    let sent = upstream_body(&body, &facts, &facts.model, false, Some(100));
    assert_eq!(
        sent,
        expected.as_bytes(),
        "{}",
        String::from_utf8_lossy(&sent)
    );
}

#[test]
fn a_bound_is_lowered_where_it_stands() {
    use Endpoint::{ChatCompletions, Completions, Messages, Responses};
    check(
        ChatCompletions,
        r#"{"max_tokens": 900 , "model":"m"}"#,
        r#"{"max_tokens": 100 , "model":"m"}"#,
    );
    check(
        ChatCompletions,
        r#"{"max_tokens":900,"max_completion_tokens":50,"model":"m"}"#,
        r#"{"max_tokens":100,"max_completion_tokens":50,"model":"m"}"#,
    );
    check(
        ChatCompletions,
        r#"{"max_tokens":null,"max_completion_tokens":500,"model":"m"}"#,
        r#"{"max_tokens":null,"max_completion_tokens":100,"model":"m"}"#,
    );
    check(
        Completions,
        r#"{"max_tokens":-1,"model":"m"}"#,
        r#"{"max_tokens":100,"model":"m"}"#,
    );
    check(
        Messages,
        r#"{"model":"m","max_tokens":101}"#,
        r#"{"model":"m","max_tokens":100}"#,
    );
    check(
        Responses,
        r#"{"model":"m","max_output_tokens":null}"#,
        r#"{"model":"m","max_output_tokens":100}"#,
    );
}

#[test]
fn an_absent_bound_is_added_in_the_endpoints_own_words() {
    for (endpoint, field) in [
        (Endpoint::ChatCompletions, "max_completion_tokens"),
        (Endpoint::Completions, "max_tokens"),
        (Endpoint::Messages, "max_tokens"),
        (Endpoint::Responses, "max_output_tokens"),
    ] {
        let expected = format!(r#"{{"model":"m" ,"{field}":100}} "#);
        check(endpoint, r#"{"model":"m" } "#, &expected);
    }
    check(Endpoint::Embeddings, r#"{"model":"m"}"#, r#"{"model":"m"}"#);
}

#[test]
fn providers_have_a_smallest_bound() {
    use Endpoint::{ChatCompletions, Messages, Responses};
    let adaptive = r#"{"thinking":{"type":"adaptive"}}"#;
    let thinking = r#"{"model":"m","thinking":{"type":"enabled","budget_tokens":1024}}"#;
    for (endpoint, body, bound, least) in [
        (Responses, "{}", Some(1_000), 16),
        (ChatCompletions, "{}", None, 1),
        (ChatCompletions, thinking, Some(4_096), 1_025),
        (ChatCompletions, r#"{"thinking_budget":500}"#, None, 501),
        (Messages, adaptive, None, 1),
        (Messages, thinking, Some(4_096), 1_025),
        (Messages, thinking, Some(1_000), 1),
    ] {
        let found = min_output_tokens(endpoint, body.as_bytes(), bound);
        assert_eq!(found, least, "{endpoint:?} {body}");
    }
}

#[test]
fn all_splices_go_together() {
    let body = Bytes::from_static(br#"{"model":"m","stream":true}"#);
    let facts = read_facts(&body, Endpoint::ChatCompletions, 64).unwrap();
    let sent = upstream_body(&body, &facts, "other", true, Some(7));
    let value: serde_json::Value = serde_json::from_slice(&sent).unwrap();
    assert_eq!(
        value,
        serde_json::json!({"model": "other", "stream": true, "max_completion_tokens": 7,
            "stream_options": {"include_usage": true}})
    );
}
