//! `except_providers`, and the warning about a guardrail that calls a provider which a team may not use.

use super::*;

/// Echoes the request, and fails if that has the words "NAME fails".
fn provider(name: &'static str) -> Upstream {
    Upstream::start(move |exchange| {
        let body = String::from_utf8_lossy(&exchange.seen.body).into_owned();
        if body.contains(&format!("{name} fails")) {
            exchange.fail(500, &[]);
        } else {
            exchange.json(200, &chat_completion(&body, 1, 1));
        }
    })
}

struct Setup {
    local: Upstream,
    cloud: Upstream,
    conf: Conf,
}

fn setup(guardrails: &str, key_fields: &str) -> Setup {
    let local = provider("local");
    let cloud = provider("cloud");
    let mut conf = Conf::empty();
    for (name, upstream) in [("local", &local), ("cloud", &cloud)] {
        conf.providers += &conf::provider(
            name,
            "openai",
            upstream.address,
            conf::OPENAI_SECRET,
            "retries: {max: 0}",
        );
        conf.models += &conf::model("m", name, "free", 100);
    }
    conf.models += "  - {name: local-first, choices: [local/m, cloud/m]}\n  - {name: cloud-first, choices: [cloud/m, local/m]}\n";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: local}}, {{name: cloud}}], {key_fields}}}\n"
    );
    conf.more = format!("{ENCRYPTION}guardrails: [{guardrails}]\n");
    Setup { local, cloud, conf }
}

fn builtin(fields: &str) -> String {
    format!(
        "{{name: pii, type: builtin, detect: [email], global: true, except_providers: [local], {fields}}}"
    )
}

fn external(service: &Upstream, fields: &str) -> String {
    format!(
        "{{name: names, type: generic, url: 'http://{}', allow_private_addresses: true, global: true, action: mask, timeout: 30s, {fields}}}",
        service.address
    )
}

fn asking(model: &str, text: &str) -> Value {
    with(
        chat(&format!("{text} {EMAIL}")),
        &json!({"model": model, "max_tokens": 50}),
    )
}

#[test]
fn each_attempt_gets_the_request_for_its_provider() {
    let Setup { local, cloud, conf } =
        setup(&builtin("action: mask, check: [request, response]"), "");
    let node = Node::start(&conf);
    for path in [CHAT, "/v1/messages"] {
        assert_masked(&served(node.post(path, &asking("local-first", "local fails"))).text());
        assert_contains(
            &served(node.post(path, &asking("cloud-first", "cloud fails"))).text(),
            &[EMAIL],
        );
    }
    for model in ["local-first", "cloud-first"] {
        served(node.ask(&batch_file(&asking(model, "batch"))));
    }
    assert_eq!((local.count(), cloud.count()), (5, 5));
    for (real, masked) in local.seen().iter().zip(cloud.seen()) {
        assert_contains(&String::from_utf8_lossy(&real.body), &[EMAIL]);
        assert_masked(&String::from_utf8_lossy(&masked.body));
    }
    let explained = node.call(
        "POST",
        "/api/explain",
        &json!({"key": "demo", "model": "local-first"}),
    );
    assert_contains(
        &explained.text(),
        &["except at local", "skip guardrail pii"],
    );
}

#[test]
fn a_blocked_request_goes_only_to_an_exempt_provider() {
    let Setup { local, cloud, conf } = setup(&builtin("action: block"), "");
    let node = Node::start(&conf);
    served(node.post(CHAT, &asking("cloud-first", "hi")));
    assert_blocked(&node.post(CHAT, &asking("cloud/m", "hi")));
    assert_blocked(&node.ask(&batch_file(&asking("cloud/m", "hi"))));
    assert_eq!(
        node.post(CHAT, &asking("local-first", "local fails"))
            .status(),
        500
    );
    assert_eq!((local.count(), cloud.count()), (2, 0));
    served(node.post(
        CHAT,
        &with(chat("local fails"), &json!({"model": "local-first"})),
    ));
}

#[test]
fn a_fallback_is_logged_as_it_was_sent_and_is_not_cached() {
    let Setup {
        local: _local,
        cloud,
        conf,
    } = setup(
        &builtin("action: mask"),
        "cache: {ttl: 1h}, log_content: true",
    );
    let node = Node::start(&conf);
    let request = with(
        asking("local-first", "local fails"),
        &json!({"cache": {"ttl": 600}}),
    );
    served(node.post(CHAT, &request));
    let response = served(node.post(CHAT, &request));
    assert_eq!(cloud.count(), 2);
    assert!(cloud.seen()[0].json()["cache"].is_null());
    let path = format!(
        "/api/requests/{}/content",
        response.header("x-request-id").unwrap()
    );
    let logged = eventually("the content is stored", || {
        Some(node.admin("GET", &path)).filter(|found| found.status() == 200)
    });
    assert_masked(&logged.text());
    for _ in 0..2 {
        served(node.post(CHAT, &asking("cloud-first", "hi")));
    }
    assert_eq!(cloud.count(), 3);
}

#[test]
fn a_strict_limit_covers_the_placeholders_of_a_fallback() {
    let limit = "rate_limits: [{tokens: 3000, every: 1h, enforcement: strict}]";
    let guardrail = builtin("action: mask, patterns: [{name: a-long-name-of-a-pattern, regex: Q}]");
    let Setup {
        local: _local,
        cloud,
        conf,
    } = setup(&guardrail, limit);
    let node = Node::start(&conf);
    for (values, status) in [(5, 200), (500, 500)] {
        let text = format!("local fails {}", "Q ".repeat(values));
        assert_eq!(
            node.post(CHAT, &asking("local-first", &text)).status(),
            status
        );
    }
    assert_eq!(cloud.count(), 1);
}

#[test]
fn signed_reasoning_does_not_carry_a_value_to_another_provider() {
    let upstream = Upstream::chat();
    let node = Node::start(&guarded(
        upstream.address,
        "action: mask, except_providers: [openai]",
    ));
    let said = json!([{"type": "thinking", "thinking": EMAIL, "signature": "c2ln"}, {"type": "text", "text": "yes"}]);
    let user = json!({"role": "user", "content": EMAIL});
    let messages = json!([user, {"role": "assistant", "content": said}, user]);
    node.post(
        "/v1/messages",
        &json!({"model": CLAUDE, "max_tokens": 50, "messages": messages}),
    );
    assert_masked(&last_body(&upstream));
}

#[test]
fn a_service_is_asked_only_when_a_fallback_needs_it() {
    let service = external_guardrails::service();
    let Setup {
        local: _local,
        cloud,
        conf,
    } = setup(&external(&service, "except_providers: [local]"), "");
    let node = Node::start(&conf);
    served(node.post(CHAT, &asking("local-first", "Anna")));
    assert_eq!(service.count(), 0);
    served(node.post(CHAT, &asking("local-first", "local fails for Anna")));
    assert_contains(&last_body(&cloud), &["for someone"]);
}

#[test]
fn a_service_gets_no_value_that_is_meant_for_the_exempt_provider() {
    let service = external_guardrails::service();
    let guardrails = [builtin("action: mask"), external(&service, "")].join(", ");
    let Setup { local, conf, .. } = setup(&guardrails, "");
    served(Node::start(&conf).post(CHAT, &asking("local-first", "Anna")));
    assert_contains(&last_body(&local), &[&format!("someone {EMAIL}")]);
    assert!(!last_body(&service).contains(EMAIL));
}

#[test]
fn a_guardrail_that_calls_a_forbidden_provider_is_reported() {
    let Setup { mut conf, .. } = setup(
        "{name: manners, type: openai_moderation, provider: cloud, global: true}",
        "",
    );
    conf.teams = "  - {name: payroll, providers: [{name: local}]}\n  - {name: open}\n".to_owned();
    let node = Node::start(&conf);
    let warnings = |kind: &str, body: Value| node.made(kind, &body)["warnings"].to_string();
    let only_local = json!([{"name": "local"}]);
    let moderation = json!({"name": "chosen", "type": "openai_moderation", "provider": "cloud"});
    let exempting = with(
        moderation.clone(),
        &json!({"name": "exempting", "global": true, "except_providers": ["local"]}),
    );
    assert_eq!(
        [moderation, exempting].map(|body| warnings("guardrails", body)),
        ["null"; 2]
    );
    let key = json!({"name": "app", "team": "payroll", "providers": only_local, "guardrails": ["chosen"]});
    assert_contains(
        &warnings("virtual-keys", key),
        &["'chosen'", "'manners'", "may not use"],
    );
    let misspelt =
        json!({"name": "g", "type": "builtin", "detect": ["email"], "except_providers": ["locl"]});
    assert_contains(
        &node.call("POST", "/api/guardrails", &misspelt).text(),
        &["/except_providers/0"],
    );
}

#[test]
fn a_background_check_gets_no_value_of_the_exempt_provider_after_a_failover() {
    let service = external_guardrails::service();
    let observer = external(&service, "").replace("action: mask", "action: log");
    let Setup {
        local,
        cloud,
        mut conf,
    } = setup(&[builtin("action: mask"), observer].join(", "), "");
    // The first attempt fails in its translation, so one thread fails over before it starts the check.
    conf.providers = conf
        .providers
        .replacen("kind: openai", "kind: anthropic", 1);
    let node = Node::start(&conf.server("threads: 1"));
    served(node.post(CHAT, &with(asking("local-first", "Anna"), &json!({"n": 2}))));
    assert_eq!((local.count(), cloud.count()), (0, 1));
    eventually("the service is asked", || {
        (service.count() > 0).then_some(())
    });
    let checked = last_body(&service);
    assert!(
        checked.contains("Anna") && !checked.contains(EMAIL),
        "{checked}"
    );
}
