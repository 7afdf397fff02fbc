//! The parameters and headers of providers and models.

use super::*;

/// The model costs one cent per output token.
fn one_model(upstream: &Upstream, provider_lines: &str, model_fields: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = conf::provider(
        "openai",
        "openai",
        upstream.address,
        "secret",
        provider_lines,
    ) + &conf::provider(
        "anthropic",
        "anthropic",
        upstream.address,
        "secret",
        provider_lines,
    );
    conf.models = format!(
        "  - {{name: {GPT}, provider: openai, price: {{input: 0, output: 10000}}, max_output_tokens: 1000, {model_fields}}}\n"
    ) + &conf::model(CLAUDE, "anthropic", "free", 1000);
    conf
}

#[test]
fn rules_apply_with_and_without_translation_and_in_batches() {
    let upstream = Upstream::chat();
    let provider = "headers: {x-one: provider, x-two: hidden-value}\n\
        parameters: {defaults: {temperature: 0.25, top_p: 0.5}, overrides: {max_tokens: 7}, remove: [stop]}";
    let model = "headers: {x-one: model}, parameters: {overrides: {chat_template_kwargs: {enable_thinking: false}}}";
    let node = Node::start(&one_model(&upstream, provider, model));
    let body = with(chat("hi"), &json!({"top_p": 0.75, "max_tokens": 50}));
    let stopping = |field: &str| with(body.clone(), &json!({field: ["END"]}));
    for request in [
        Ask::post(CHAT, &stopping("stop")),
        Ask::post("/v1/messages", &stopping("stop_sequences")),
        batch_file(&stopping("stop")),
        message_batch(stopping("stop_sequences")),
    ] {
        let before = upstream.count();
        node.ask(&request);
        let sent = last_body(&upstream);
        assert_contains(&sent, &[r#""temperature":0.25"#, r#"_tokens":7"#]);
        // Claude refuses `top_p` beside the added `temperature`, also in a batch.
        assert_eq!(
            sent.contains(r#""top_p":0.75"#),
            !sent.contains(CLAUDE),
            "{sent}"
        );
        assert!(upstream.count() > before && !sent.contains("END"), "{sent}");
    }
    for seen in &upstream.seen()[..2] {
        assert_eq!(
            (seen.header("x-one"), seen.header("x-two")),
            (Some("model"), Some("hidden-value"))
        );
        assert_eq!(
            seen.json()["chat_template_kwargs"]["enable_thinking"],
            false
        );
    }
    assert_eq!(
        node.post(CHAT, &stopping("stop")).header("x-tyr-ignored"),
        Some("stop, max_tokens")
    );
    assert!(
        !node
            .shown("/api/config")
            .to_string()
            .contains("hidden-value")
    );
    assert_contains(
        &node.printed("explain --key demo --model gpt-4o-mini"),
        &["temperature", "x-two"],
    );
}

#[test]
fn a_fallback_starts_from_the_clients_request() {
    let upstream = Upstream::start(|exchange| {
        if exchange.seen.json()["model"] == GPT {
            exchange.fail(500, &[])
        } else {
            exchange.json(200, &chat_completion("ok", 1, 1))
        }
    });
    let mut conf = one_model(
        &upstream,
        "retries: {max: 0}",
        "headers: {x-one: a}, parameters: {overrides: {seed: 2}}",
    );
    conf.models += &conf::model("spare", "openai", "free", 100);
    conf.models += "  - {name: both, choices: [openai/gpt-4o-mini, openai/spare]}\n";
    served(Node::start(&conf).post(
        CHAT,
        &with(chat("hi"), &json!({"model": "both", "seed": 1})),
    ));
    let sent = upstream
        .seen()
        .into_iter()
        .map(|it| json!([it.json()["seed"], it.header("x-one")]));
    assert_eq!(Value::from_iter(sent), json!([[2, "a"], [1, null]]));
}

#[test]
fn the_reservation_is_for_the_changed_request() {
    for (overrides, asked, status) in [
        ("max_tokens: 50", 500, 200),
        ("max_tokens: 500", 50, 429),
        ("n: 4", 50, 429),
    ] {
        let upstream = Upstream::chat();
        let conf = one_model(
            &upstream,
            "",
            &format!("parameters: {{overrides: {{{overrides}}}}}"),
        );
        let node = Node::start(
            &conf.limited("budgets: [{limit_usd: 1, every: never, enforcement: strict}]"),
        );
        let answer = node.post(CHAT, &with(chat("hi"), &json!({"max_tokens": asked})));
        assert_eq!(answer.status(), status, "{overrides}: {}", answer.text());
    }
}

#[test]
fn a_refused_parameter_is_dropped_on_request_and_remembered() {
    for (drops, status, calls) in [(true, 200, 4), (false, 400, 3)] {
        let upstream = Upstream::start(|exchange| {
            if exchange.seen.json()["temperature"].is_null() {
                exchange.json(200, &chat_completion("ok", 1, 1))
            } else {
                exchange.json(
                    400,
                    &json!({"error": {"message": "'temperature' is not supported"}}),
                )
            }
        });
        let node = Node::start(&one_model(
            &upstream,
            &format!("parameters: {{drop_refused: {drops}}}"),
            "",
        ));
        for text in ["one", "two", "three"] {
            let answer = node.post(CHAT, &with(chat(text), &json!({"temperature": 0.5})));
            assert_eq!(
                (answer.status(), answer.header("x-tyr-ignored")),
                (status, drops.then_some("temperature"))
            );
        }
        assert_eq!(upstream.count(), calls);
    }
}

#[test]
fn rules_for_what_metering_needs_are_refused() {
    let node = Node::start(&Conf {
        more: ENCRYPTION.to_owned(),
        ..Conf::for_upstream(Upstream::chat().address)
    });
    for (fields, named) in [
        (
            json!({"parameters": {"overrides": {"stream": true}}}),
            "stream",
        ),
        (
            json!({"parameters": {"remove": ["stream_options.include_usage"]}}),
            "stream_options",
        ),
        (json!({"headers": {"Content-Length": "1"}}), "headers"),
        (json!({"headers": {"x-one": "a\r\nx-two: b"}}), "headers"),
    ] {
        let answer = node.call(
            "POST",
            "/api/models",
            &with(
                json!({"name": "m", "provider": "openai", "price": "free"}),
                &fields,
            ),
        );
        assert_eq!(answer.status(), 400, "{}", answer.text());
        assert_contains(&answer.text(), &[named]);
    }
}

#[test]
fn a_ceiling_lowers_a_value_in_every_protocol_and_never_raises_it() {
    let upstream = Upstream::chat();
    let ceilings = "parameters: {ceilings: {max_tokens: 70}}";
    let node = Node::start(&one_model(&upstream, ceilings, ""));
    let gemini = format!("/v1beta/models/{GPT}:generateContent");
    for (tokens, expected) in [(500, 70), (30, 30)] {
        let body = with(chat("hi"), &json!({"max_tokens": tokens}));
        let contents = json!([{"parts": [{"text": "hi"}]}]);
        for request in [
            Ask::post(CHAT, &body),
            Ask::post("/v1/messages", &body),
            Ask::post(
                "/v1/responses",
                &json!({"model": GPT, "input": "hi", "max_output_tokens": tokens}),
            ),
            Ask::post(
                &gemini,
                &json!({"contents": contents, "generationConfig": {"maxOutputTokens": tokens}}),
            ),
            batch_file(&body),
        ] {
            let before = upstream.count();
            node.ask(&request);
            assert!(upstream.count() > before);
            assert_contains(&last_body(&upstream), &[&format!(r#"_tokens":{expected}"#)]);
        }
        let response = served(node.post(CHAT, &body));
        assert_eq!(
            response.header("x-tyr-ignored"),
            (tokens > expected).then_some("max_tokens")
        );
    }
    served(node.post(CHAT, &chat("hi")));
    assert_contains(&last_body(&upstream), &[r#"_tokens":70"#]);
}
