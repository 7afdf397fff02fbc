//! Guardrails that call a service. The system tests have Presidio behind the generic API.

use std::time::Duration;

use super::*;
use crate::harness::sigv4::Signer;

/// Replaces a name, and misbehaves on request.
fn service() -> Upstream {
    Upstream::start(|exchange| {
        let texts = exchange.seen.json()["texts"].to_string();
        let masked: Value = serde_json::from_str(&texts.replace("Anna", "someone")).unwrap();
        match &*texts {
            r#"["slow"]"# => _ = exchange.left_within(Duration::from_secs(30)),
            r#"["failing"]"# => exchange.fail(500, &[]),
            r#"["short"]"# => {
                exchange.json(200, &json!({"action": "GUARDRAIL_INTERVENED", "texts": []}))
            }
            r#"["rude"]"# => exchange.json(
                200,
                &json!({"action": "BLOCKED", "blocked_reason": "manners"}),
            ),
            _ => exchange.json(
                200,
                &json!({"action": "GUARDRAIL_INTERVENED", "texts": masked}),
            ),
        }
    })
}

fn generic(upstream: SocketAddr, service: &Upstream, fields: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream);
    conf.more = format!(
        "guardrails: [{{name: names, type: generic, url: 'http://{}', api_key: secret-of-the-service, \
         allow_private_addresses: true, global: true, action: mask, {fields}}}]\n",
        service.address
    );
    conf
}

#[test]
fn each_message_of_a_conversation_is_checked_once() {
    let (upstream, service) = (Upstream::chat(), service());
    let node = Node::start(&generic(upstream.address, &service, ""));
    let mut messages = Vec::new();
    for turn in 1..=5 {
        let text = format!("turn {turn} of Anna");
        messages.push(json!({"role": "user", "content": text}));
        served(node.post(CHAT, &json!({"model": GPT, "messages": messages})));
        assert_eq!(last_body(&upstream).matches("of someone").count(), turn);
        assert_eq!(service.seen()[turn - 1].json()["texts"], json!([text]));
    }
    let call = &service.seen()[0];
    assert_eq!(call.path, "/beta/litellm_basic_guardrail_api");
    assert_eq!(call.header("x-api-key"), Some("secret-of-the-service"));
    assert!(
        !node
            .shown("/api/guardrails")
            .to_string()
            .contains("secret-of")
    );
    assert!(!node.shown("/api/config").to_string().contains("secret-of"));
}

#[test]
fn a_failed_check_refuses_the_request_unless_it_fails_open() {
    let (upstream, service) = (Upstream::chat(), service());
    let [closed, open] = ["timeout: 1s", "timeout: 1s, fail_open: true"]
        .map(|it| Node::start(&generic(upstream.address, &service, it)));
    for text in ["slow", "failing", "short"] {
        let refused = closed.post(CHAT, &chat(text));
        assert_eq!(refused.status(), 503);
        assert_contains(&refused.text(), &["guardrail_unavailable"]);
        served(open.post(CHAT, &chat(text)));
    }
    assert_eq!(upstream.count(), 3);
}

#[test]
fn a_service_sees_only_requests_within_their_limits() {
    let (upstream, service) = (Upstream::chat(), service());
    let node = Node::start(
        &generic(upstream.address, &service, "").limited("rate_limits: [{requests: 2, every: 1h}]"),
    );
    let statuses = ["one", "rude", "three"].map(|it| node.post(CHAT, &chat(it)).status());
    assert_eq!(
        (statuses, service.count(), upstream.count()),
        ([200, 400, 429], 2, 1)
    );
}

#[test]
fn a_service_gets_the_whole_text_of_a_stream() {
    let (mock, service) = (Mock::start(), service());
    let node = Node::start(&generic(mock.address, &service, "check: [response]"));
    let messages = json!([{"role": "tool", "tool_call_id": "c", "content": "Anna is here"}]);
    let stream = served(node.post(
        CHAT,
        &json!({"model": GPT, "stream": true, "messages": messages}),
    ));
    assert_contains(&stream.text(), &["someone", "[DONE]"]);
    assert_eq!(
        service.seen()[0].json()["texts"],
        json!(["done: Anna is here"])
    );
}

#[test]
fn moderation_uses_the_key_of_its_provider() {
    let upstream = Upstream::start(|exchange| {
        let is_rude = exchange.seen.json()["input"][0] == "rude";
        match &*exchange.seen.path {
            "/v1/moderations" => exchange.json(
                200,
                &json!({"results": [{"flagged": is_rude, "categories": {"hate": is_rude}}]}),
            ),
            _ => exchange.json(200, &chat_completion("ok", 1, 1)),
        }
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more =
        "guardrails: [{name: g, type: openai_moderation, provider: openai, global: true}]\n"
            .to_owned();
    let node = Node::start(&conf);
    served(node.post(CHAT, &chat("kind")));
    assert_blocked(&node.post(CHAT, &chat("rude")));
    assert_contains(
        upstream.seen()[0].header("authorization").unwrap(),
        &[conf::OPENAI_SECRET],
    );
}

#[test]
fn bedrock_gets_signed_calls_and_masks_or_blocks() {
    let (upstream, bedrock) = (
        Upstream::chat(),
        Upstream::start(|exchange| {
            let action = exchange.seen.json()["content"][0]["text"]["text"].clone();
            let assessments =
                json!([{"sensitiveInformationPolicy": {"piiEntities": [{"action": action}]}}]);
            exchange.json(200, &json!({"action": "GUARDRAIL_INTERVENED", "outputs": [{"text": "{NAME}"}], "assessments": assessments}));
        }),
    );
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers += &format!(
        "  - {{name: aws, kind: bedrock, base_url: 'http://{}', allow_private_addresses: true, auth: {{type: aws, region: eu-west-3}}}}\n",
        bedrock.address
    );
    conf.more = "guardrails: [{name: g, type: bedrock, provider: aws, id: abc, version: '2', action: mask, global: true}]\n".to_owned();
    let signer = Signer {
        access_key_id: "AKIDEXAMPLE",
        secret_access_key: "a-secret",
        session_token: None,
        region: "eu-west-3",
        service: "bedrock",
    };
    let mut variables = crate::clouds::nothing();
    variables.extend([
        ("AWS_ACCESS_KEY_ID", signer.access_key_id.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", signer.secret_access_key.to_owned()),
    ]);
    let node = Node::start_with(&conf, variables);
    served(node.post(CHAT, &chat("ANONYMIZED")));
    assert_contains(&last_body(&upstream), &["{NAME}"]);
    assert_blocked(&node.post(CHAT, &chat("BLOCKED")));
    let call = &bedrock.seen()[0];
    assert_eq!(call.path, "/guardrail/abc/version/2/apply");
    assert_eq!(
        signer.check(&call.method, &call.path, &call.headers, &call.body),
        Ok(())
    );
}
