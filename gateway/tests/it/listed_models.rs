//! `providers[].models`: models that the price list has and the configuration does not name.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::{Answer, Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

/// One entry of a price list; `more` are further fields.
fn entry(name: &str, more: &str) -> String {
    format!(
        r#""{name}": {{"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 1e-06,
            "output_cost_per_token": 2e-06{more}}}"#
    )
}

fn publish(path: &Path, entries: &[String]) {
    let new = path.with_extension("new");
    fs::write(&new, format!("{{{}}}", entries.join(","))).expect("a file");
    fs::rename(&new, path).expect("it is replaced");
}

/// A node that serves all models of a list in a file. `key` is the grant of its virtual key.
fn start(upstream: &Upstream, list: &Path, key: &str) -> Node {
    let mut conf = Conf::empty();
    let models = "models: ['*']";
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, models);
    conf.models =
        "  - {name: own, provider: openai, upstream_name: big, price: {input: 7, output: 0}}\n  \
                   - {name: any, choices: [openai/coming, openai/small]}\n"
            .to_owned();
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: openai, {key}}}]}}\n");
    conf.more = format!("catalogue: {{source: {}, every: 1h}}\n", list.display()) + ENCRYPTION;
    let node = Node::start(&conf);
    eventually("the list is there", || {
        (node.shown("/api/catalogue")["models"] != 0).then_some(())
    });
    node
}

fn ask(node: &Node, model: &str) -> Answer {
    node.ask(&Ask::post(CHAT, &chat(model, 5)))
}

fn names(node: &Node) -> Vec<String> {
    let listed = node.ask(&Ask::get("/v1/models").bearer(KEY)).json();
    let models = listed["data"].as_array().expect("a list").iter();
    models
        .map(|model| model["id"].as_str().expect("a name").to_owned())
        .collect()
}

#[test]
fn what_the_list_has_is_served_and_follows_its_changes() {
    let upstream = Upstream::chat();
    let folder = tempfile::tempdir().unwrap();
    let list = folder.path().join("prices.json");
    let facts =
        r#", "max_input_tokens": 9000, "supports_vision": true, "supports_reasoning": false"#;
    let entries = [
        entry("small", facts),
        entry("big", ""),
        entry("gone", r#", "deprecation_date": "2020-01-01""#),
        entry("painter", "").replace("\"chat\"", "\"video_generation\""),
    ];
    publish(&list, &entries);
    let node = start(&upstream, &list, "models: ['*']");
    assert_eq!(names(&node), ["any", "big", "own", "small"]);
    for (model, status) in [
        ("small", 200),
        ("openai/small", 200),
        ("any", 200),
        ("gone", 404),
        ("painter", 404),
        // An alias refers to it, so it is known to be without a price.
        ("coming", 503),
    ] {
        let answer = ask(&node, model);
        assert_eq!(answer.status(), status, "{model}: {}", answer.text());
    }
    let costs = node.records_exactly(3).into_iter();
    let costs: Vec<u64> = costs.map(|record| record.cost_nano_usd).collect();
    assert_eq!(costs, [20_000; 3], "10 tokens at $1 and 5 at $2");
    let shown = node.ask(&Ask::get("/v1/models/small").bearer(KEY)).json();
    assert_eq!(shown["context_length"], 9_000);
    let inputs = json!(["text", "image"]);
    assert_eq!(shown["architecture"]["input_modalities"], inputs);
    assert_eq!(node.metric("tyr_tokens_total", "model=\"small\""), 45.0);

    publish(&list, &[entry("big", ""), entry("coming", "")]);
    eventually("the new list is in use", || {
        (names(&node) == ["any", "big", "coming", "own", "small"]).then_some(())
    });
    assert_eq!(ask(&node, "small").status(), 200);
    assert_eq!(
        node.shown("/api/catalogue")["delisted"],
        json!(["openai/small"])
    );
    assert_eq!(ask(&node, "any").status(), 200);
    let served = upstream.seen().pop().expect("a request").json();
    assert_eq!(served["model"], "coming");
}

#[test]
fn limits_and_rights_apply_to_them() {
    let upstream = Upstream::chat();
    let folder = tempfile::tempdir().unwrap();
    let list = folder.path().join("prices.json");
    publish(&list, &[entry("small", ""), entry("big", "")]);
    // Nothing has this name yet, but the provider may have it tomorrow.
    let key = "models: [small, coming], rate_limits: [{requests: 2, every: 1h}]";
    let node = start(&upstream, &list, key);
    assert_eq!(names(&node), ["any", "small"]);
    assert_eq!(ask(&node, "big").status(), 403);
    assert_eq!(ask(&node, "small").status(), 200);
    assert_eq!(ask(&node, "small").status(), 200);
    assert_eq!(ask(&node, "small").status(), 429);
    let question = json!({"key": "demo", "model": "small", "max_tokens": 5});
    let said = node.call("POST", "/api/explain", &question).json();
    assert_eq!(said["choices"][0]["model"], "openai/small", "{said}");
}

#[test]
fn the_api_takes_them() {
    let upstream = Upstream::chat();
    let folder = tempfile::tempdir().unwrap();
    let list = folder.path().join("prices.json");
    publish(
        &list,
        &[entry("groq/llama", "").replace("\"openai\"", "\"groq\"")],
    );
    let node = start(&upstream, &list, "models: ['*']");
    let groq = json!({
        "name": "groq", "base_url": format!("http://{}/v1", upstream.address), "models": ["lla*"],
        "allow_private_addresses": true, "keys": [{"value": "sk-groq"}],
    });
    let answer = node.call("POST", "/api/providers", &groq);
    assert_eq!(answer.status(), 201, "{}", answer.text());
    assert_eq!(answer.json()["models"], json!(["lla*"]));
    let key = json!({"name": "k", "value": "sk-tyr-of-this-test-1", "providers": [{"name": "groq", "models": ["llama"]}]});
    let answer = node.call("POST", "/api/virtual-keys", &key);
    assert_eq!(answer.status(), 201, "{}", answer.text());
    let request = Ask::post(CHAT, &chat("llama", 5)).bearer("sk-tyr-of-this-test-1");
    assert_eq!(node.ask(&request).status(), 200);
    // A name that no pattern covers is still a mistake.
    let typo = json!({"name": "l", "providers": [{"name": "groq", "models": ["mistral"]}]});
    let answer = node.call("POST", "/api/virtual-keys", &typo);
    assert_eq!(answer.status(), 400, "{}", answer.text());
    let shown: Value = node.shown("/api/providers/groq");
    assert_eq!(shown["models"], json!(["lla*"]));
    // A model without a price is not free, and the answer says so.
    let unknown = json!({"name": "x", "provider": "groq", "price": "catalogue"});
    let created = node.call("POST", "/api/models", &unknown).json();
    assert_eq!(created["unpriced"], true, "{created}");
    let missing = json!({"name": "y", "provider": "groq"});
    let answer = node.call("POST", "/api/models", &missing);
    assert!(
        answer.text().contains("`price` is missing"),
        "{}",
        answer.text()
    );
}

#[test]
fn chat_clients_reach_a_model_that_has_only_the_responses_api() {
    let upstream = Upstream::start(|exchange| {
        let text = json!({"type": "output_text", "text": "pong"});
        let output = json!([{"type": "message", "role": "assistant", "content": [text]}]);
        exchange.json(
            200,
            &json!({"id": "resp_1", "status": "completed", "output": output}),
        );
    });
    // The address is not OpenAI's, so it may be a proxy that offers chat completions.
    for (more, path) in [("responses_api: true", "/v1/responses"), ("", CHAT)] {
        let mut conf = Conf::empty();
        conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, more);
        conf.models = "  - {name: gpt-5.5-pro, provider: openai, price: catalogue}\n".to_owned();
        conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: openai}}]}}\n");
        let answer = ask(&Node::start(&conf), "gpt-5.5-pro").json();
        assert_eq!(upstream.seen().pop().expect("a request").path, path);
        assert_eq!(
            answer["choices"][0]["message"]["content"] == "pong",
            path != CHAT,
            "{answer}"
        );
    }
}

#[test]
fn functions_with_reasoning_go_to_the_responses_api() {
    let upstream = Upstream::start(|exchange| exchange.fail(400, &[]));
    let mut conf = Conf::empty();
    let more = "responses_api: true";
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, more);
    for name in ["gpt-5.2", "gpt-5.4", "gpt-6-luna"] {
        conf.models += &format!("  - {{name: {name}, provider: openai, price: free}}\n");
    }
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: openai}}]}}\n");
    let node = Node::start(&conf);
    for (model, tools, effort, path) in [
        ("gpt-6-luna", 1, None, "/v1/responses"),
        ("gpt-6-luna", 1, Some("none"), CHAT),
        ("gpt-6-luna", 0, Some("low"), CHAT),
        ("gpt-5.4", 1, Some("low"), "/v1/responses"),
        ("gpt-5.4", 1, None, CHAT),
        ("gpt-5.2", 1, Some("low"), CHAT),
    ] {
        let mut body = chat(model, 50);
        body["tools"] = vec![json!({"type": "function", "function": {"name": "f"}}); tools].into();
        body["reasoning_effort"] = json!(effort);
        body["prompt_cache_key"] = "k".into();
        body["prompt_cache_options"] = json!({"mode": "explicit"});
        let before = upstream.count();
        assert_eq!(node.post(CHAT, &body).status(), 400);
        let seen = upstream.seen().remove(before);
        assert_eq!(seen.path, path, "{body}");
        assert_eq!(seen.json()["prompt_cache_key"], "k");
        assert_eq!(seen.json()["prompt_cache_options"].is_null(), path != CHAT);
        assert!(seen.json()["reasoning"]["summary"].is_null());
    }
}

#[test]
fn a_picture_from_a_tool_skips_a_model_without_vision() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += "  - {name: o3-mini, provider: openai, price: catalogue}\n";
    conf.models += "  - {name: any, choices: [openai/o3-mini, openai/gpt-4o-mini]}\n";
    let picture = json!({"type": "image", "source": {"type": "url", "url": "https://a.example/p"}});
    let body = json!({"model": "any", "max_tokens": 50, "messages": [
        {"role": "user", "content": "look"},
        {"role": "assistant", "content": [{"type": "tool_use", "id": "a", "name": "f", "input": {}}]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "a", "content": [picture]}]}]});
    assert_eq!(Node::start(&conf).post("/v1/messages", &body).status(), 200);
    assert_eq!(upstream.seen()[0].json()["model"], "gpt-4o-mini");
}
