//! Requests in a provider's own protocol that its vendor would refuse.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::conf::KEY;
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream};

const VERTEX: &str = "/v1/projects/p/locations/global/publishers";

/// Starts a node with one provider at this path of the upstream.
fn start(upstream: &Upstream, path: &str, mut provider: Value, model: &str) -> Node {
    provider["base_url"] = format!("http://{}{path}", upstream.address).into();
    provider["allow_private_addresses"] = true.into();
    provider["keys"] = json!([{"value": "sk-upstream-0001"}]);
    let name = &provider["name"];
    Node::start(&Conf {
        providers: format!("  - {provider}\n"),
        models: format!(
            "  - {}\n",
            json!({"name": "smart", "upstream_name": model, "provider": name, "price": "free"})
        ),
        keys: format!(
            "  - {}\n",
            json!({"name": "demo", "value": KEY, "providers": [{"name": name}]})
        ),
        ..Conf::empty()
    })
}

fn message() -> Value {
    json!({"id": "m", "type": "message", "role": "assistant", "model": "c", "stop_reason": "end_turn",
        "content": [{"type": "text", "text": "ok"}], "usage": {"input_tokens": 1, "output_tokens": 1}, "input_tokens": 1})
}

fn refusal(message: &str) -> Value {
    json!({"type": "error", "error": {"type": "invalid_request_error", "message": message}})
}

#[test]
fn max_tokens_is_renamed_for_a_known_model_and_after_a_refusal() {
    for (model, attempts) in [("gpt-5.4", 1), ("my-deployment", 2)] {
        let upstream = Upstream::start(|exchange| match exchange.seen.json().get("max_tokens") {
            Some(_) => exchange.json(
                400,
                &refusal("Unsupported parameter: 'max_tokens' is not supported with this model."),
            ),
            None => exchange.json(200, &chat_completion("ok", 1, 1)),
        });
        let node = start(&upstream, "/v1", json!({"name": "azure"}), model);
        let body = json!({"model": "smart", "messages": [{"role": "user", "content": "hi"}], "max_tokens": 77});
        let response = node.post("/v1/chat/completions", &body);
        assert_eq!(
            (response.status(), response.header("x-tyr-ignored")),
            (200, Some("max_tokens"))
        );
        let seen = upstream.seen();
        assert_eq!(seen.len(), attempts);
        assert_eq!(seen[attempts - 1].json()["max_completion_tokens"], 77);
    }
}

#[test]
fn a_refused_beta_flag_is_dropped_and_remembered_only_with_drop_refused() {
    for (drops, status, attempts) in [(true, 200, 3), (false, 400, 2)] {
        let upstream = Upstream::start(|exchange| {
            if exchange
                .seen
                .header("anthropic-beta")
                .is_some_and(|it| it.contains("new-2"))
            {
                return exchange.json(
                    400,
                    &refusal("Unexpected value(s) `new-2` for the `anthropic-beta` header."),
                );
            }
            exchange.json(200, &message());
        });
        let provider =
            json!({"name": "cloud", "kind": "anthropic", "parameters": {"drop_refused": drops}});
        let node = start(&upstream, "", provider, "claude-sonnet-4-6");
        let request =
            Ask::post("/v1/messages", &chat("smart", 9)).header("anthropic-beta", "new, new-2");
        for _ in 0..2 {
            let response = node.ask(&request);
            assert_eq!(response.status(), status, "{}", response.text());
            assert_eq!(
                response.header("x-tyr-ignored"),
                drops.then_some("anthropic-beta.new-2")
            );
        }
        let seen = upstream.seen();
        assert_eq!(seen.len(), attempts);
        assert_eq!(
            seen[attempts - 1].header("anthropic-beta") == Some("new"),
            drops
        );
    }
}

#[test]
fn gemini_gets_its_own_api_unless_the_compatible_one_serves_the_request_as_it_is() {
    let upstream = Upstream::start(|exchange| exchange.fail(400, &[]));
    let node = start(
        &upstream,
        "/v1beta/openai",
        json!({"name": "gemini", "responses_api": false}),
        "gemini-2.5-flash",
    );
    let mut with_file = chat("smart", 9);
    with_file["messages"][0]["content"] = json!([{"type": "file", "file": {"filename": "a.pdf", "file_data": "data:application/pdf;base64,JVBERi0xLjQK"}}]);
    let native = "/v1beta/models/gemini-2.5-flash:generateContent";
    for (path, body, expected) in [
        (
            "/v1/chat/completions",
            chat("smart", 9),
            "/v1beta/openai/chat/completions",
        ),
        ("/v1/chat/completions", with_file, native),
        ("/v1/messages", chat("smart", 9), native),
        (
            "/v1/responses",
            json!({"model": "smart", "input": "hi"}),
            native,
        ),
    ] {
        node.post(path, &body);
        assert_eq!(upstream.seen().pop().unwrap().path, expected, "{path}");
    }
}

#[test]
fn claude_on_vertex_gets_its_names_and_no_image_by_url() {
    let upstream = Upstream::start(|exchange| exchange.json(200, &message()));
    let provider = json!({"name": "vertex_ai", "kind": "anthropic", "models": ["claude-*"]});
    let node = start(
        &upstream,
        &format!("{VERTEX}/anthropic"),
        provider,
        "claude-opus-5@default",
    );
    let response = node.post("/v1/messages", &chat("claude-haiku-4-5-20251001", 9));
    assert_eq!(response.status(), 200, "{}", response.text());
    assert!(
        upstream.seen()[0]
            .path
            .ends_with("/claude-haiku-4-5@20251001:rawPredict")
    );

    node.post(
        "/v1/messages/count_tokens",
        &json!({"model": "smart", "messages": []}),
    );
    assert_eq!(upstream.seen()[1].json()["model"], "claude-opus-5");

    let mut with_url = chat("smart", 9);
    with_url["messages"][0]["content"] =
        json!([{"type": "image_url", "image_url": {"url": "https://example.com/a.png"}}]);
    let response = node.post("/v1/chat/completions", &with_url);
    assert!(response.status() == 400 && response.text().contains("fetches no URLs"));
    assert_eq!(upstream.count(), 2);
}

#[test]
fn a_count_at_vertex_loses_the_wrapper_of_the_gemini_api() {
    let upstream = Upstream::start(|exchange| exchange.json(200, &json!({"totalTokens": 1})));
    let node = start(
        &upstream,
        &format!("{VERTEX}/google"),
        json!({"name": "cloud", "kind": "gemini"}),
        "gemini-2.5-flash",
    );
    let contents = json!([{"role": "user", "parts": [{"text": "hi"}]}]);
    let body = json!({"generateContentRequest": {"model": "models/smart", "contents": contents}});
    assert_eq!(
        node.post("/genai/v1beta/models/smart:countTokens", &body)
            .status(),
        200
    );
    assert_eq!(upstream.seen()[0].json(), json!({"contents": contents}));
}

#[test]
fn fields_and_headers_of_litellm_reach_no_endpoint() {
    let upstream = Upstream::chat();
    let node = start(
        &upstream,
        "/v1",
        json!({"name": "gpu", "parameters": {"remove": ["tags", "n"]}}),
        "m",
    );
    for (path, mut body) in [
        ("/v1/chat/completions", chat("smart", 9)),
        (
            "/v1/embeddings",
            json!({"model": "smart", "input": "hi", "n": 1}),
        ),
    ] {
        body["tags"] = json!(["nightly"]);
        node.ask(&Ask::post(path, &body).header("x-litellm-tags", "nightly"));
        let seen = upstream.seen().pop().unwrap();
        assert_eq!(
            (seen.json().get("tags"), seen.header("x-litellm-tags")),
            (None, None),
            "{path}"
        );
        assert_eq!(seen.json()["n"], body["n"]);
    }
}
