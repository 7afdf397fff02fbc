//! Guardrails that put masked values back into responses.

use super::guardrails::{all_conversations, with_tools};
use super::*;
use crate::harness::mcp;
use crate::websocket::Client;
use crate::workloads::{self, FileIssuer};

const RESTORE: &str = "action: mask, restore: true";
const UNKNOWN: &str = "[EMAIL_0123456789abcdef]";
const CHECKS: &str = "tyr_guardrail_checks_total";

/// Makes the mock call a tool with this value.
fn call_of(tool: &str, value: &str) -> String {
    format!(r#"[[mock tool={tool} args='{{"to":"{value}"}}']]"#)
}

/// A model that repeats the first message.
fn echo() -> Upstream {
    Upstream::start(|exchange| {
        let text = exchange.seen.json()["messages"][0]["content"].take();
        exchange.json(200, &chat_completion(text.as_str().unwrap(), 1, 1));
    })
}

#[track_caller]
fn assert_restored(text: &str) {
    assert!(text.contains(EMAIL) && !text.contains("EMAIL_"), "{text}");
}

#[test]
fn text_and_arguments_are_restored_in_each_protocol_and_from_the_cache() {
    let mock = Mock::start();
    let call = call_of("f", EMAIL);
    let requests = [["s", "hi", "a", EMAIL], ["s", &call, "", ""]].map(all_conversations);
    for check in ["request", "request, response"] {
        let conf = guarded(mock.address, &format!("{RESTORE}, check: [{check}]"));
        let node = Node::start(&conf.limited("cache: {ttl: 1h}"));
        for request in requests.iter().flatten() {
            assert_restored(&served(node.ask(request)).text());
        }
        for request in &requests[0] {
            let hit = served(node.ask(request));
            assert_eq!(hit.header("cache-status"), Some("tyr; hit"));
            assert_restored(&hit.text());
        }
        assert_eq!(node.metric(CHECKS, "restored"), 48.0);
        let mut client = Client::open(&node);
        client.create(&call);
        assert_restored(&client.last_event().to_string());
    }
}

#[test]
fn the_cache_gives_no_value_to_a_request_that_has_only_its_placeholder() {
    let upstream = echo();
    let node = Node::start(&guarded(upstream.address, RESTORE).limited("cache: {ttl: 1h}"));
    assert_restored(&served(node.post(CHAT, &chat(EMAIL))).text());
    let masked = upstream.seen()[0].json()["messages"][0]["content"].take();
    assert_masked(&served(node.post(CHAT, &chat(masked.as_str().unwrap()))).text());
    assert_eq!(upstream.count(), 1);
}

#[test]
fn a_secret_returns_only_to_a_trusted_tool() {
    let mock = Mock::start();
    let [trusting, wary] = ["'f*'", "edit"].map(|tool| {
        let patterns = "[{name: password, regex: 'hunter[0-9]'}]";
        let fields = format!("{RESTORE}, patterns: {patterns}, trusted_tools: [{tool}]");
        Node::start(&guarded(mock.address, &fields))
    });
    for request in all_conversations(["s", &call_of("f", "hunter2"), "", ""]) {
        assert_contains(&served(trusting.ask(&request)).text(), &["hunter2"]);
        let refusal = wary.ask(&request).text();
        assert_contains(&refusal, &["guardrail 'pii'", "tool 'f'", "trusted_tools"]);
        assert!(!refusal.contains("hunter2"));
    }
    for request in all_conversations(["s", "hi", "a", "hunter2"]) {
        assert!(!served(trusting.ask(&request)).text().contains("hunter2"));
    }
    assert_eq!(trusting.metric(CHECKS, "secret_restored"), 16.0);
    assert!(
        wary.requests_exactly(16)
            .iter()
            .all(|record| record.cost_nano_usd > 0)
    );
}

#[test]
fn each_person_that_a_service_finds_gets_a_placeholder() {
    let service = Upstream::start(|exchange| {
        let texts = exchange.seen.json()["texts"].to_string();
        let texts = texts
            .replace("Anna Berg", "<PERSON>")
            .replace("Bo Li", "<PERSON>");
        let texts: Value = serde_json::from_str(&texts).unwrap();
        exchange.json(
            200,
            &json!({"action": "GUARDRAIL_INTERVENED", "texts": texts}),
        );
    });
    let upstream = echo();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = format!(
        "guardrails: [{{name: mail, type: builtin, detect: [email], global: true, {RESTORE}}}, \
         {{name: names, type: generic, url: 'http://{}', allow_private_addresses: true, global: true, {RESTORE}}}]\n",
        service.address
    );
    let node = Node::start(&conf);
    let text = format!("Anna Berg ({EMAIL}) pays Bo Li.");
    for _ in 0..2 {
        assert_contains(&served(node.post(CHAT, &chat(&text))).text(), &[&text]);
        assert_masked(&last_body(&upstream));
        assert_eq!(last_body(&upstream).matches("[PERSON_").count(), 2);
    }
    assert_eq!(upstream.seen()[0].body, upstream.seen()[1].body);
}

#[test]
fn only_a_trusted_mcp_tool_gets_the_value() {
    let mock = Mock::start();
    let tools = mcp::server(&["send", "search"], |_, _, input| {
        Some(format!("{input} real={}", input["to"] == EMAIL))
    });
    let fields = format!("{RESTORE}, trusted_tools: [files/send]");
    let node = with_tools(guarded(mock.address, &fields), &tools);
    let calls = || {
        tools
            .seen()
            .iter()
            .filter(|it| it.method == "POST" && it.json()["method"] == "tools/call")
            .count()
    };
    for (tool, value, expected, runs) in [
        ("files__send", EMAIL, "real=true", true),
        ("files__search", "nobody", "real=false", true),
        ("files__search", EMAIL, "`trusted_tools`", false),
        ("files__send", UNKNOWN, "cannot be restored", false),
    ] {
        let before = calls();
        let call = json!({"name": tool, "arguments": {"to": value}});
        let result = node.ask(&mcp::request("2025-11-25", "tools/call", call));
        assert_contains(&result.text(), &[expected]);
        assert_eq!(calls() - before, usize::from(runs), "{tool} {value}");
    }
}

#[test]
fn thinking_is_dropped_only_if_it_repeats_a_value_of_the_input() {
    let upstream = Upstream::start(|it| it.json(422, &json!({"error": {"message": "seen"}})));
    for fields in ["action: mask", RESTORE] {
        let node = Node::start(&guarded(upstream.address, fields));
        let thinking =
            json!({"type": "thinking", "thinking": format!("Try {EMAIL}."), "signature": "c2ln"});
        let said =
            json!({"role": "assistant", "content": [thinking, {"type": "text", "text": EMAIL}]});
        let user = |text| json!({"role": "user", "content": text});
        for (system, first, is_kept) in
            [("s", "hi", true), ("s", EMAIL, false), (EMAIL, "hi", false)]
        {
            let messages = json!([user(first), said, user(EMAIL)]);
            node.post(
                "/v1/messages",
                &json!({"model": CLAUDE, "max_tokens": 50, "messages": messages, "system": system}),
            );
            let sent = last_body(&upstream);
            assert_eq!(sent.contains(&thinking.to_string()), is_kept, "{sent}");
            assert_eq!(sent.contains("c2ln"), is_kept, "{sent}");
            assert_eq!(sent.matches(EMAIL).count(), usize::from(is_kept), "{sent}");
        }
    }
}

#[test]
fn the_placeholders_of_a_key_without_a_value_depend_on_a_secret() {
    let upstream = Upstream::chat();
    let issuer = FileIssuer::create();
    let sent_with = |encryption: &str| {
        let mut conf = guarded(upstream.address, RESTORE);
        conf.keys += &format!("  - {}\n", workloads::key("job", &json!({"sub": "job"})));
        conf.more += &format!(
            "{encryption}governance: {}\n",
            json!({"issuers": [issuer.entry("east")]})
        );
        let token = issuer.signer.token("job", workloads::FAR);
        served(Node::start(&conf).ask(&Ask::post(CHAT, &chat(EMAIL)).bearer(&token)));
        assert_masked(&last_body(&upstream));
        last_body(&upstream)
    };
    assert_eq!(sent_with(ENCRYPTION), sent_with(ENCRYPTION));
    let other = "encryption: {keys: [{id: k1, value: another-encryption-key-of-the-test-0}]}\n";
    assert_ne!(sent_with(ENCRYPTION), sent_with(other));
    assert_ne!(sent_with(""), sent_with(""));
}

#[test]
fn a_fallback_is_restored_whichever_provider_is_exempt() {
    let upstream = echo();
    let failing = Upstream::start(|exchange| exchange.fail(503, &[]));
    for exempt in ["anthropic", "openai"] {
        let mut conf = guarded(
            upstream.address,
            &format!("{RESTORE}, except_providers: [{exempt}]"),
        );
        conf.providers = conf::provider(
            "openai",
            "openai",
            upstream.address,
            conf::OPENAI_SECRET,
            "responses_api: false",
        ) + &conf::provider(
            "anthropic",
            "anthropic",
            failing.address,
            "a-secret-of-claude",
            "",
        );
        conf.models +=
            &format!("  - {{name: both, choices: [anthropic/{CLAUDE}, openai/{GPT}]}}\n");
        let request = with(chat(EMAIL), &json!({"model": "both"}));
        assert_restored(&served(Node::start(&conf).post(CHAT, &request)).text());
        assert_eq!(last_body(&upstream).contains(EMAIL), exempt == "openai");
        assert_eq!(last_body(&failing).contains(EMAIL), exempt == "anthropic");
    }
}

#[test]
fn a_call_without_its_value_is_an_error_also_in_batches_and_stored_responses() {
    let upstream = Upstream::start(|exchange| {
        let call = json!({"type": "function_call", "name": "f", "arguments": json!({"to": UNKNOWN}).to_string()});
        let output = Vec::from_iter((exchange.number > 0).then_some(call));
        let response = json!({"id": "resp_1", "object": "response", "output": output, "usage": {"input_tokens": 1, "output_tokens": 1}});
        let body = match &*exchange.seen.path {
            "/v1/files" => json!({"id": "file-in", "purpose": "batch"}),
            "/v1/responses" | "/v1/responses/resp_1" => response,
            "/v1/files/file-out/content" => {
                let lines = [response, chat_completion(UNKNOWN, 1, 1)]
                    .map(|body| json!({"custom_id": "a", "response": {"body": body}}).to_string());
                return exchange.reply(200, &[], lines.join("\n").as_bytes());
            }
            _ => {
                json!({"id": "batch_1", "endpoint": CHAT, "status": "completed", "output_file_id": "file-out"})
            }
        };
        exchange.json(200, &body);
    });
    let node = Node::start(&guarded(upstream.address, RESTORE));
    let read = |path: &str| node.ask(&Ask::get(path).bearer(KEY));
    let stored = served(node.post("/v1/responses", &json!({"model": GPT, "input": "hi"}))).json();
    let id = stored["id"].as_str().unwrap();
    assert_blocked(&node.post("/v1/responses", &json!({"model": GPT, "input": UNKNOWN})));
    assert_blocked(&read(&format!("/v1/responses/{id}")));
    assert_blocked(&node.post(
        "/v1/responses",
        &json!({"model": GPT, "input": "again", "previous_response_id": id}),
    ));

    served(node.ask(&batch_file(&chat("hi"))));
    served(node.post(
        "/v1/batches",
        &json!({"input_file_id": "file-in", "endpoint": CHAT, "completion_window": "24h"}),
    ));
    served(read("/v1/batches/batch_1"));
    let results = served(read("/v1/files/file-out/content")).text();
    let (call, prose) = results.split_once('\n').unwrap();
    assert_contains(call, &["guardrail_blocked", r#""response":null"#]);
    assert_contains(prose, &[UNKNOWN]);
}
