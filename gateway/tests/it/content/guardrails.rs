//! Built-in guardrails on each path to and from a provider or a tool.

use super::*;
use crate::harness::mcp;
use crate::websocket::{Client, upgrade};

/// A conversation in each protocol. The mock repeats a tool's result, four bytes per event.
fn conversations(
    model: &str,
    stream: bool,
    [system, text, argument, result]: [&str; 4],
) -> Vec<Ask> {
    let (input, has_result) = (json!({"to": argument}), !result.is_empty());
    let turns = |all: Value| all.as_array().unwrap()[..if has_result { 3 } else { 1 }].to_vec();
    let (user, schema) = (
        json!({"role": "user", "content": text}),
        json!({"type": "object"}),
    );
    let mut messages = turns(json!([user,
        {"role": "assistant", "tool_calls": [{"id": "c", "type": "function", "function": {"name": "f", "arguments": input.to_string()}}]},
        {"role": "tool", "tool_call_id": "c", "content": result}]));
    messages.insert(0, json!({"role": "system", "content": system}));
    let chat = json!({"model": model, "stream": stream, "messages": messages,
        "tools": [{"type": "function", "function": {"name": "f", "parameters": schema}}]});
    let responses = json!({"model": model, "stream": stream, "instructions": system,
        "tools": [{"type": "function", "name": "f", "parameters": schema}],
        "input": turns(json!([user,
            {"type": "function_call", "call_id": "c", "name": "f", "arguments": input.to_string()},
            {"type": "function_call_output", "call_id": "c", "output": result}]))});
    let anthropic = json!({"model": model, "stream": stream, "max_tokens": 500, "system": system,
        "tools": [{"name": "f", "input_schema": schema}],
        "messages": turns(json!([user,
            {"role": "assistant", "content": [{"type": "tool_use", "id": "c", "name": "f", "input": input}]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c", "content": result}]}]))});
    let gemini = json!({"systemInstruction": {"parts": [{"text": system}]},
        "tools": [{"functionDeclarations": [{"name": "f"}]}],
        "contents": turns(json!([{"role": "user", "parts": [{"text": text}]},
            {"role": "model", "parts": [{"functionCall": {"name": "f", "args": input}}]},
            {"role": "user", "parts": [{"functionResponse": {"name": "f", "response": {"output": result}}}]}]))});
    let method = if stream {
        "streamGenerateContent?alt=sse"
    } else {
        "generateContent"
    };
    vec![
        Ask::post(CHAT, &chat),
        Ask::post("/v1/responses", &responses),
        Ask::post("/v1/messages", &anthropic),
        Ask::post(&format!("/genai/v1beta/models/{model}:{method}"), &gemini),
    ]
}

/// With and without translation and streaming.
pub(super) fn all_conversations(texts: [&str; 4]) -> Vec<Ask> {
    let cases = [(GPT, false), (GPT, true), (CLAUDE, false), (CLAUDE, true)];
    cases
        .into_iter()
        .flat_map(|(model, stream)| conversations(model, stream, texts))
        .collect()
}

fn requests_with(value: &str) -> Vec<Ask> {
    let places =
        (0..4).map(|place| std::array::from_fn(|it| if it == place { value } else { "plain" }));
    let mut all = Vec::from_iter(places.flat_map(all_conversations));
    all.extend([
        Ask::post(
            "/v1/completions",
            &json!({"model": "gpt-3.5-turbo-instruct", "prompt": value}),
        ),
        Ask::post(
            "/v1/embeddings",
            &json!({"model": "text-embedding-3-small", "input": ["a", value]}),
        ),
        Ask::post(
            "/v1/images/generations",
            &json!({"model": "any", "prompt": value}),
        ),
        Ask::post(
            "/v1/audio/speech",
            &json!({"model": "any", "voice": "v", "input": value}),
        ),
        Ask::post(
            "/v1/rerank",
            &json!({"model": "any", "query": "q", "documents": [value]}),
        ),
        Ask::post("/v1/moderations", &json!({"model": "any", "input": value})),
        Ask::post(
            "/v1/messages/count_tokens",
            &with(chat(value), &json!({"model": CLAUDE})),
        ),
        Ask::post(
            "/v1/conversations",
            &json!({"items": chat(value)["messages"]}),
        ),
        Ask::post_bytes(CHAT, chat(value).to_string().replace('@', r"\u0040")).bearer(KEY),
        batch_file(&chat(value)),
        message_batch(chat(value)),
    ]);
    all
}

/// Starts a node whose key may use this MCP server, as `files`.
pub(super) fn with_tools(conf: Conf, server: &Upstream) -> Node {
    let mut conf = conf.limited("mcp: {tools: ['*']}");
    conf.more += &format!(
        "mcp_servers: [{{name: files, url: 'http://{}/mcp', allow_private_addresses: true}}]\n",
        server.address
    );
    let node = Node::start(&conf);
    eventually("the tools are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    node
}

#[test]
fn each_kind_of_request_is_masked_or_blocked() {
    let upstream = Upstream::start(|it| it.json(422, &json!({"error": {"message": "seen"}})));
    let [masking, blocking] = ["action: mask", "action: block"].map(|action| {
        let mut conf = guarded(upstream.address, action);
        conf.models += &conf::model("any", "openai", "free", 100);
        Node::start(&conf)
    });
    for (sensitive, harmless) in requests_with(EMAIL).iter().zip(requests_with("plain")) {
        let before = upstream.count();
        assert_blocked(&blocking.ask(sensitive));
        assert_eq!(upstream.count(), before, "{}", harmless.path);
        assert_contains(&blocking.ask(&harmless).text(), &["seen"]);
        assert_contains(&masking.ask(sensitive).text(), &["seen"]);
        assert_masked(&last_body(&upstream));
    }
}

#[test]
fn each_kind_of_response_is_masked_or_blocked() {
    let mock = Mock::start();
    let [masking, blocking] = ["mask", "block"].map(|it| {
        Node::start(&guarded(
            mock.address,
            &format!("check: [response], action: {it}"),
        ))
    });
    let call = format!(r#"[[mock tool=f args='{{"to":"{EMAIL}"}}']]"#);
    let requests = [["s", "hi", "a", EMAIL], ["s", &call, "", ""]].map(all_conversations);
    for request in requests.iter().flatten() {
        assert_masked(&served(masking.ask(request)).text());
        let text = blocking.ask(request).text();
        assert!(
            text.contains("guardrail") && !text.contains('@') && !text.contains("server_error"),
            "{text}"
        );
    }
    // A blocked response is paid for, and no reason to try again.
    assert_eq!(mock.requests(), 64);
    assert!(
        blocking
            .requests_exactly(32)
            .iter()
            .all(|it| it.cost_nano_usd > 0)
    );
    for request in all_conversations(["s", "hi", "a", "plain"]) {
        assert!(!served(blocking.ask(&request)).text().contains("guardrail"));
    }
}

#[test]
fn the_error_of_a_provider_is_checked_and_keeps_its_status() {
    let quote = format!("cannot parse the output: {EMAIL}");
    let document = json!({"error": {"message": quote, "failed_generation": EMAIL}}).to_string();
    for body in [document, quote] {
        let is_json = body.starts_with('{');
        let upstream = Upstream::start(move |it| it.reply(422, &[], body.as_bytes()));
        let [masking, blocking, logging] = ["mask", "block", "log"].map(|it| {
            Node::start(&guarded(
                upstream.address,
                &format!("check: [response], action: {it}"),
            ))
        });
        let mut requests = all_conversations(["s", "hi", "a", "plain"]);
        requests.extend([
            batch_file(&chat("hi")),
            message_batch(chat("hi")),
            Ask::post("/v1/conversations", &json!({})),
        ]);
        // A translation passes on only the message of a JSON error.
        requests.truncate(if is_json { usize::MAX } else { 1 });
        for request in &requests {
            let [masked, blocked, logged] = [&masking, &blocking, &logging].map(|node| {
                let answer = node.ask(request);
                assert_eq!(answer.status(), 422, "{}", answer.text());
                answer.json().to_string()
            });
            assert_masked(&masked);
            assert!(
                blocked.contains("guardrail") && !blocked.contains("anna"),
                "{blocked}"
            );
            assert_contains(&logged, &[EMAIL]);
        }
    }
}

#[test]
fn the_lists_of_mcp_servers_are_masked_or_lose_their_blocked_entries() {
    let tools = mcp::server(&["echo", "payroll"], |_, _, _| None);
    for (action, entries) in [("mask", [2, 1, 1]), ("block", [1, 0, 0])] {
        let patterns = "[{name: hidden, regex: 'payroll|greet|one'}]";
        let fields = format!("check: [response], action: {action}, patterns: {patterns}");
        let node = with_tools(guarded(tools.address, &fields), &tools);
        let lists = ["tools", "resources", "prompts"].map(|kind| {
            let request = mcp::request("2025-11-25", &format!("{kind}/list"), json!({}));
            served(node.ask(&request)).json()["result"][kind].take()
        });
        assert_eq!(
            lists.each_ref().map(|it| it.as_array().unwrap().len()),
            entries
        );
        assert_eq!(lists[0][0]["name"], "files__echo");
        let text = json!(lists).to_string();
        assert!(
            !["payroll", "greet", "one"]
                .iter()
                .any(|it| text.contains(it)),
            "{text}"
        );
    }
}

#[test]
fn a_tool_that_asks_for_input_is_masked() {
    let tools = mcp::server(&["ask"], |exchange, _, _| {
        let question = json!({"method": "elicitation/create", "params": {"mode": "form",
            "message": format!("Write to {EMAIL}?"), "requestedSchema": {"type": "object", "properties": {}}}});
        let result =
            json!({"resultType": "input_required", "inputRequests": {"confirm": question}});
        let id = exchange.seen.json()["id"].take();
        exchange.json(200, &json!({"jsonrpc": "2.0", "id": id, "result": result}));
        None
    });
    let conf = guarded(tools.address, "check: [response], action: mask");
    let call = mcp::request("2026-07-28", "tools/call", json!({"name": "files__ask"}));
    assert_masked(&served(with_tools(conf, &tools).ask(&call)).text());
}

#[test]
fn batch_results_and_stored_responses_are_masked() {
    let upstream = Upstream::start(|exchange| {
        let body = match &*exchange.seen.path {
            "/v1/files" => json!({"id": "file-in", "purpose": "batch"}),
            "/v1/responses" => {
                json!({"id": "resp_1", "object": "response", "output": [], "usage": {"input_tokens": 1, "output_tokens": 1}})
            }
            "/v1/responses/resp_1" => {
                json!({"id": "resp_1", "output": [{"content": [{"text": EMAIL}]}]})
            }
            "/v1/files/file-out/content" => {
                json!({"response": {"body": chat_completion(EMAIL, 1, 1)}})
            }
            _ => {
                json!({"id": "batch_1", "endpoint": CHAT, "status": "completed", "output_file_id": "file-out"})
            }
        };
        exchange.json(200, &body);
    });
    let node = Node::start(&guarded(
        upstream.address,
        "check: [response], action: mask",
    ));
    let read = |path| served(node.ask(&Ask::get(path).bearer(KEY))).text();
    served(node.ask(&batch_file(&chat("hi"))));
    served(node.post(
        "/v1/batches",
        &json!({"input_file_id": "file-in", "endpoint": CHAT, "completion_window": "24h"}),
    ));
    read("/v1/batches/batch_1");
    assert_masked(&read("/v1/files/file-out/content"));
    let stored = served(node.post("/v1/responses", &json!({"model": GPT, "input": "hi"}))).json();
    assert_masked(&read(&format!(
        "/v1/responses/{}",
        stored["id"].as_str().unwrap()
    )));
}

#[test]
fn websockets_and_mcp_are_checked_in_both_directions() {
    let (mock, tools) = (
        Mock::start(),
        mcp::server(&["echo"], |_, _, input| Some(input.to_string())),
    );
    for (check, action) in [
        ("request", "mask"),
        ("response", "mask"),
        ("request", "block"),
        ("response", "block"),
    ] {
        let fields = format!("check: [{check}], action: {action}");
        let node = with_tools(guarded(mock.address, &fields), &tools);
        let call = json!({"name": "files__echo", "arguments": {"to": EMAIL}});
        let result = node
            .ask(&mcp::request("2025-11-25", "tools/call", call))
            .text();
        let mut client = Client::open(&node);
        client.create(&format!(r#"[[mock tool=f args='{{"to":"{EMAIL}"}}']]"#));
        for text in [result, client.last_event().to_string()] {
            match (check, action) {
                // A tool must not get a placeholder.
                ("request", "mask") => assert!(
                    text.contains("restore: true") && !text.contains(EMAIL),
                    "{text}"
                ),
                (_, "mask") => assert_masked(&text),
                _ => assert!(
                    text.contains("guardrail") && !text.contains(EMAIL),
                    "{text}"
                ),
            }
        }
    }
}

#[test]
fn what_cannot_be_checked_is_refused_unless_it_is_allowed() {
    let upstream = Upstream::start(|it| it.json(422, &json!({"error": {"message": "seen"}})));
    let [strict, lenient] = ["", "allow_unchecked: [media, tokens, realtime]"]
        .map(|it| Node::start(&guarded(upstream.address, it)));
    let mut image = chat("");
    image["messages"][0]["content"] =
        json!([{"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}}]);
    for request in [
        Ask::post(CHAT, &image),
        Ask::post(
            "/v1/embeddings",
            &json!({"model": "text-embedding-3-small", "input": [[1, 2]]}),
        ),
        upgrade("/v1/realtime?model=gpt-4o-mini").bearer(KEY),
    ] {
        let before = upstream.count();
        assert_blocked(&strict.ask(&request));
        let answer = lenient.ask(&request);
        assert_eq!(upstream.count(), before + 1, "{}", answer.text());
    }
}

#[test]
fn placeholders_depend_on_the_value_and_the_key_but_not_on_the_node() {
    let upstream = Upstream::chat();
    let [one, two] = [(); 2].map(|()| Node::start(&guarded(upstream.address, "action: mask")));
    let sent = |node: &Node, key, text| {
        served(node.ask(&Ask::post(CHAT, &chat(text)).bearer(key)));
        last_body(&upstream)
    };
    let first = sent(&one, KEY, EMAIL);
    assert_eq!(sent(&two, KEY, EMAIL), first);
    assert_ne!(sent(&one, OTHER_KEY, EMAIL), first);
    assert_ne!(sent(&one, KEY, "bob@example.com"), first);
}

#[test]
fn a_sample_is_logged_without_its_values() {
    let upstream = Upstream::chat();
    let node = Node::start(&guarded(upstream.address, "action: log, sample: 0.5"));
    for _ in 0..100 {
        served(node.post(CHAT, &chat(EMAIL)));
        assert_contains(&last_body(&upstream), &[EMAIL]);
    }
    assert!((15.0..85.0).contains(&node.metric("tyr_guardrail_checks_total", "logged")));
    assert!(
        !node
            .await_log(&["guardrail", "pii", "email"])
            .contains(EMAIL)
    );
}

#[test]
fn the_guardrails_of_a_key_its_team_and_its_customer_all_apply() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for name in ["red", "green", "blue", "grey"] {
        node.made("guardrails", &json!({"name": name, "type": "builtin", "patterns": [{"name": "color", "regex": name}]}));
    }
    node.made("customers", &json!({"name": "c", "guardrails": ["red"]}));
    node.made(
        "teams",
        &json!({"name": "t", "customer": "c", "guardrails": ["green"]}),
    );
    let key = node.made_key(&json!({"name": "k", "team": "t", "guardrails": ["blue"], "providers": [{"name": "openai"}]}));
    let explained = node.printed("explain --key k --model gpt-4o-mini");
    for color in ["red", "green", "blue"] {
        assert_blocked(&node.ask(&Ask::post(CHAT, &chat(color)).bearer(&key)));
        served(node.post(CHAT, &chat(color)));
        assert_contains(&explained, &[color]);
        assert_eq!(
            node.admin("DELETE", &format!("/api/guardrails/{color}"))
                .status(),
            409
        );
    }
    served(node.ask(&Ask::post(CHAT, &chat("grey")).bearer(&key)));
}

#[test]
fn the_log_has_the_codes_of_a_provider_error_but_not_its_text() {
    let upstream = Upstream::start(|exchange| {
        let error =
            json!({"type": "parse_error", "code": EMAIL, "message": format!("raw='{EMAIL}'")});
        exchange.json(500, &json!({"error": error}));
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    assert_contains(&node.post(CHAT, &chat("hi")).text(), &[EMAIL]);
    node.await_log(&["an upstream attempt failed", "status 500 parse_error"]);
    assert!(!node.process.log().contains(EMAIL));
}
