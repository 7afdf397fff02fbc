//! Guardrails that call a service. The system tests have Presidio behind the generic API.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use super::*;
use crate::harness::sigv4::Signer;

/// Replaces a name, and misbehaves on request.
pub(super) fn service() -> Upstream {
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
    conf.keys = conf
        .keys
        .replace("providers: [", "providers: [{name: aws, models: []}, ");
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

#[test]
fn a_service_gets_tools_and_calls_and_can_change_arguments() {
    let upstream = Upstream::chat();
    let service = Upstream::start(|exchange| {
        let calls = exchange.seen.json()["tool_calls"].to_string();
        let masked: Value = serde_json::from_str(&calls.replace("Anna", "someone")).unwrap();
        let action = if calls.contains("drop_table") {
            "BLOCKED"
        } else {
            "GUARDRAIL_INTERVENED"
        };
        exchange.json(200, &json!({"action": action, "tool_calls": masked}));
    });
    let node = Node::start(&generic(upstream.address, &service, ""));
    let calling = |tool: &str| {
        json!({"model": GPT, "max_tokens": 50, "tools": [{"name": "greet", "input_schema": {"type": "object"}}], "messages": [
            {"role": "user", "content": "go"},
            {"role": "assistant", "content": [{"type": "tool_use", "id": "c", "name": tool, "input": {"who": "Anna"}}]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c", "content": "done"}]},
        ]})
    };
    served(node.post("/v1/messages", &calling("greet")));
    assert_contains(&last_body(&upstream), &["someone"]);
    let sent = service.seen()[0].json();
    assert_eq!(sent["tools"][0]["function"]["name"], "greet");
    assert_eq!(
        sent["structured_messages"][2],
        json!({"role": "tool", "tool_call_id": "c", "content": "done"})
    );
    assert_blocked(&node.post("/v1/messages", &calling("drop_table")));
    assert_blocked(&node.ask(&message_batch(calling("drop_table")).bearer(KEY)));
}

#[test]
fn only_a_transient_failure_is_retried() {
    let upstream = Upstream::chat();
    let attempts = AtomicUsize::new(0);
    let service = Upstream::start(
        move |exchange| match attempts.fetch_add(1, Ordering::SeqCst) {
            0 => exchange.hang_up(),
            1 => exchange.fail(503, &[]),
            2 => exchange.json(200, &json!({"action": "NONE"})),
            3 => exchange.fail(401, &[]),
            _ => exchange.fail(429, &[("retry-after", "50")]),
        },
    );
    let node = Node::start(&generic(upstream.address, &service, "timeout: 30s"));
    let statuses = ["one", "two", "three"].map(|text| node.post(CHAT, &chat(text)).status());
    assert_eq!((statuses, service.count()), ([200, 503, 503], 5));
}

#[test]
fn the_parts_of_a_long_text_are_checked_side_by_side() {
    let upstream = Upstream::chat();
    let both_calls = Barrier::new(2);
    let service = Upstream::start(move |exchange| {
        both_calls.wait();
        let texts = exchange.seen.json()["texts"].to_string();
        let masked: Value = serde_json::from_str(&texts.replace("Anna Berg", "<PERSON>")).unwrap();
        exchange.json(
            200,
            &json!({"action": "GUARDRAIL_INTERVENED", "texts": masked}),
        );
    });
    let node = Node::start(&generic(upstream.address, &service, "timeout: 30s"));
    let text = String::from_iter((0..5_000).map(|number| format!("{number} is Anna Berg ")));
    served(node.post(CHAT, &chat(&text)));
    assert!(
        upstream.seen()[0].json()["messages"][0]["content"]
            == text.replace("Anna Berg", "<PERSON>")
    );
}

#[test]
fn nobody_waits_for_a_service_that_only_logs() {
    let mock = Mock::start();
    let test_and_checks = Arc::new(Barrier::new(3));
    let barrier = test_and_checks.clone();
    let service = Upstream::start(move |exchange| {
        barrier.wait();
        exchange.json(200, &json!({"action": "BLOCKED"}));
    });
    let mut conf = generic(
        mock.address,
        &service,
        "check: [request, response], timeout: 5m",
    );
    conf.more = conf.more.replace("action: mask", "action: log");
    let node = Node::start(&conf);
    for (stream, checks) in [(true, 2), (false, 4)] {
        let messages =
            json!([{"role": "tool", "tool_call_id": "c", "content": format!("turn {checks}")}]);
        served(node.post(
            CHAT,
            &json!({"model": GPT, "stream": stream, "messages": messages}),
        ));
        eventually("both checks wait", || {
            (service.count() == checks).then_some(())
        });
        test_and_checks.wait();
    }
    eventually("the findings are counted", || {
        (node.metric("tyr_guardrail_checks_total", r#"outcome="logged""#) == 4.0).then_some(())
    });
}

#[test]
fn a_background_check_without_room_is_dropped_and_counted() {
    let upstream = Upstream::chat();
    let service = service();
    let mut conf = generic(upstream.address, &service, "")
        .server("max_body: 1MiB")
        .server("max_held_bodies: 1MiB");
    conf.more = conf.more.replace("action: mask", "action: log");
    let node = Node::start(&conf);
    served(node.post(CHAT, &chat(&"word ".repeat(60_000))));
    assert_eq!(
        node.metric("tyr_guardrail_checks_total", r#"outcome="dropped""#),
        1.0
    );
}
