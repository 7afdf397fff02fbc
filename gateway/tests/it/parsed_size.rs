//! Bodies of many small values, which take a hundred times their size once they are parsed.

use serde_json::{Value, json};

use crate::harness::conf::ADMIN;
use crate::harness::mcp::{self, request};
use crate::harness::{Answer, Ask, Conf, Node, Upstream, client, eventually};

const CHAT: &str = "/v1/chat/completions";

fn chat(model: &str, values: usize) -> Value {
    let messages = json!([{"role": "user", "content": "hi"}]);
    json!({"model": model, "messages": messages, "padding": vec![0; values]})
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, reason: &str) {
    assert_eq!(answer.status(), status, "{}", answer.text());
    assert!(answer.text().contains(reason), "{}", answer.text());
}

#[test]
fn many_values_pass_unmodified_but_are_not_translated() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let translated = node.post(CHAT, &chat("claude-haiku-4-5", 250_000));
    assert_refused(&translated, 400, "at most 250000 JSON values");
    assert_eq!(upstream.count(), 0);
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 250_000)).status(), 200);
    node.post(CHAT, &chat("claude-haiku-4-5", 249_000));
    assert!(
        upstream
            .seen()
            .iter()
            .any(|seen| seen.json()["model"] == "claude-haiku-4-5")
    );
}

#[test]
fn many_values_are_refused_at_mcp_and_with_its_tools() {
    let server = mcp::server(&["read"], |_, _, _| Some(String::new()));
    let mut conf = Conf::for_upstream(server.address)
        .server("max_json_values: 1000")
        .limited("mcp: {tools: [files/*], chat: {max_rounds: 2}}");
    let url = format!("http://{}/mcp", server.address);
    conf.more = format!("mcp_servers: [{{name: files, url: '{url}'}}]\n");
    let node = Node::start(&conf);
    eventually("the tools of the server are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    let call = |values: usize| {
        let params = json!({"name": "files__read", "arguments": {"all": vec![0; values]}});
        node.ask(&request("2025-11-25", "tools/call", params))
    };
    assert!(call(49_000).json()["result"].is_object());
    assert_refused(&call(50_000), 413, "at most 50000 JSON values");
    let ping = request(
        "2025-11-25",
        "ping",
        json!({"padding": "x".repeat(1 << 20)}),
    );
    assert_refused(&node.ask(&ping), 413, "besides its arguments");
    let with_tools = node.post(CHAT, &chat("gpt-4o-mini", 1_000));
    assert_refused(&with_tools, 413, "server.max_json_values");

    let params = json!({"notifications": {}, "padding": vec![0; 256]});
    let listen = node.ask(&request("2026-07-28", "subscriptions/listen", params));
    assert_refused(&listen, 413, "at most 256 JSON values");
}

#[test]
fn fields_that_are_read_before_routing_are_short() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let mut wide = chat("gpt-4o-mini", 0);
    (0..10_000).for_each(|number| wide[format!("f{number}")] = json!(0));
    assert_refused(
        &node.post(CHAT, &wide),
        400,
        "more than 10000 top-level fields",
    );
    let long = "\u{7f}".repeat(100_000);
    for config in [json!(long), json!({"maxOutputTokens": long})] {
        let path = "/genai/v1beta/models/gpt-4o-mini:generateContent";
        let answer = node.post(path, &json!({"generationConfig": config}));
        assert_refused(&answer, 400, "invalid type for");
        assert!(answer.text().len() < 1_000);
    }
    assert_eq!(upstream.count(), 0);
}

#[test]
fn a_form_for_signing_in_is_short() {
    let node = Node::start(&Conf::for_upstream(Upstream::chat().address));
    for (padding, is_signed_in) in [(16_000, true), (16 * 1024, false)] {
        let form = format!("token={ADMIN}&padding={}", "x".repeat(padding));
        let form = Ask::post_bytes("/session", form)
            .without("content-type")
            .header("content-type", "application/x-www-form-urlencoded")
            .header("origin", "http://tyr.test");
        let answer = client::ask(node.admin, &form);
        assert_eq!(answer.header("set-cookie").is_some(), is_signed_in);
    }
}
