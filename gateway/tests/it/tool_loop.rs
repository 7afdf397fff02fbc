//! Tools that Tyr adds to requests to models, and whose calls it runs.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::conf::OPENAI_SECRET;
use crate::harness::upstream::{Exchange, chat_chunk, chat_completion, chat_end};
use crate::harness::{Ask, Conf, Node, Upstream, api, conf, eventually, mcp};

const TOOL: &str = "files__read_file";

/// A model that reads a file before it answers with its content. It reads for ever if it is asked for
/// more, and calls `own` of the client if the client has such a tool.
fn model(exchange: &mut Exchange) {
    let request = exchange.seen.json();
    let messages = request["messages"].as_array().expect("messages");
    let results = messages.iter().filter(|it| it["role"] == "tool");
    let results: Vec<&Value> = results.map(|it| &it["content"]).collect();
    let is_stubborn = request["messages"].to_string().contains("stubborn");
    let may_call = is_stubborn || request["tool_choice"] != "none";
    let wants_more = request["messages"].to_string().contains("more");
    let stream = request["stream"] == true;
    if !results.is_empty() && request["messages"].to_string().contains("fail") {
        return exchange.json(
            400,
            &json!({"error": {"message": "no", "type": "invalid_request_error"}}),
        );
    }
    if stream {
        exchange.stream();
    }
    if may_call && (results.is_empty() || wants_more) {
        let tools = request["tools"].to_string();
        let name = if tools.contains("\"own\"") {
            "own"
        } else {
            TOOL
        };
        return call(exchange, name, stream);
    }
    let text = results
        .last()
        .map_or("nothing".to_owned(), |it| it.to_string());
    if !stream {
        return exchange.json(200, &chat_completion(&text, 20, 7));
    }
    if request["messages"].to_string().contains("untidy") {
        let mut last: Value = serde_json::from_str(&chat_chunk(&text)).expect("JSON");
        last["choices"][0]["finish_reason"] = "stop".into();
        exchange.chunk(format!("data: {last}").as_bytes());
        return exchange.end();
    }
    exchange.event(&chat_chunk(&text));
    for event in chat_end(20, 7) {
        exchange.event(&event);
    }
    exchange.event("[DONE]");
    exchange.end();
}

fn call(exchange: &mut Exchange, name: &str, stream: bool) {
    let call = json!({"index": 0, "id": "call_1", "type": "function",
        "function": {"name": name, "arguments": "{\"path\":\"a\"}"}});
    if !stream {
        let mut answer = chat_completion("Let me look. ", 10, 5);
        answer["choices"][0]["finish_reason"] = "tool_calls".into();
        answer["choices"][0]["message"]["tool_calls"] = json!([call]);
        return exchange.json(200, &answer);
    }
    exchange.event(&chat_chunk("Let me look. "));
    let mut event: Value = serde_json::from_str(&chat_chunk("")).expect("JSON");
    event["choices"][0]["delta"] = json!({"tool_calls": [call]});
    exchange.event(&event.to_string());
    let [end, usage] = chat_end(10, 5);
    exchange.event(&end.replace("\"stop\"", "\"tool_calls\""));
    exchange.event(&usage);
    exchange.event("[DONE]");
    exchange.end();
}

struct World {
    provider: Upstream,
    _server: Upstream,
    node: Node,
}

fn world(chat: &str) -> World {
    let server = mcp::server(&["read_file"], |_, name, arguments| {
        Some(format!("{name} of {}", arguments["path"]))
    });
    let provider = Upstream::start(model);
    let key = format!("mcp: {{tools: [files/*], chat: {{{chat}}}}}");
    let mut conf = Conf::for_upstream(provider.address).limited(&key);
    conf.providers = conf::provider(
        "openai",
        "openai",
        provider.address,
        OPENAI_SECRET,
        "responses_api: false",
    ) + &conf::provider(
        "anthropic",
        "anthropic",
        provider.address,
        "a-secret-of-claude",
        "",
    );
    conf.more = format!(
        "mcp_servers: [{{name: files, url: \"http://{}/mcp\", allow_private_addresses: true, price_usd_per_call: 0.001}}]\n",
        server.address
    );
    conf.more += "governance: {users: {trusted_from: ['*'], from_body: true}}\n";
    let node = Node::start(&conf);
    eventually("the tools of the server are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    World {
        provider,
        _server: server,
        node,
    }
}

fn question(path: &str, text: &str, stream: bool) -> Ask {
    let message = json!([{"role": "user", "content": text}]);
    let mut body = json!({"model": "gpt-4o-mini", "stream": stream});
    match path {
        "/v1/responses" => body["input"] = message,
        _ => body["messages"] = message,
    }
    if path == "/v1/messages" {
        body["max_tokens"] = 100.into();
    }
    Ask::post(path, &body)
}

#[test]
fn a_stream_of_several_rounds_has_one_timing_comment() {
    let world = world("max_rounds: 3");
    for path in ["/v1/chat/completions", "/v1/messages", "/v1/responses"] {
        let response = world
            .node
            .ask(&question(path, "hi", true).header("x-tyr-timing", "1"));
        assert!(response.text().contains("read_file of"), "{path}");
        assert!(crate::first_token::first_token_ms(&response).is_some());
    }
}

#[test]
fn the_model_gets_its_results_and_the_client_one_response() {
    for path in ["/v1/chat/completions", "/v1/messages", "/v1/responses"] {
        for stream in [false, true] {
            let world = world("max_rounds: 3");
            let answer = world.node.ask(&question(path, "hi", stream));
            let text = answer.text();
            assert_eq!(answer.status(), 200, "{path} {text}");
            for part in ["Let me look. ", "read_file of"] {
                assert!(text.contains(part), "{path} {stream} {text}");
            }
            assert!(
                !text.contains(TOOL),
                "the client sees no call: {path} {text}"
            );
            for end in ["reason\":\"tool_calls\"", "reason\":\"tool_use\""] {
                assert!(!text.contains(end), "{path} {stream} {text}");
            }
            if !stream {
                let usage = &answer.json()["usage"];
                let input = ["prompt_tokens", "input_tokens"].map(|name| usage[name].as_u64());
                assert_eq!(
                    input.into_iter().flatten().next(),
                    Some(30),
                    "{path} {usage}"
                );
            }
            assert_eq!(world.provider.count(), 2, "{path}");
            let records = world.node.requests_exactly(3);
            let costs = records.iter().filter(|it| it.cost_nano_usd == 1_000_000);
            assert_eq!(
                costs.count(),
                1,
                "the call of the tool has its price: {records:?}"
            );
        }
    }
}

#[test]
fn a_stream_ends_with_the_usage_of_all_rounds() {
    let world = world("max_rounds: 3");
    let mut body = api::chat("gpt-4o-mini", 100);
    body["stream"] = true.into();
    body["stream_options"] = json!({"include_usage": true});
    let text = world.node.post("/v1/chat/completions", &body).text();
    assert_eq!(text.matches("prompt_tokens\"").count(), 1, "{text}");
    assert!(text.contains("\"prompt_tokens\":30"), "{text}");
    assert!(text.ends_with("data: [DONE]\n\n"), "{text}");
}

#[test]
fn a_message_of_a_websocket_gets_the_tools() {
    let world = world("max_rounds: 3");
    let mut client = crate::websocket::Client::open(&world.node);
    client.create("hi");
    let last = client.last_event();
    assert_eq!(last["type"], "response.completed", "{last}");
    assert!(last.to_string().contains("read_file of"), "{last}");
}

#[test]
fn an_answer_in_json_has_no_text_of_earlier_rounds() {
    let world = world("max_rounds: 3");
    for stream in [false, true] {
        let mut body = api::chat("gpt-4o-mini", 100);
        body["stream"] = stream.into();
        body["response_format"] = json!({"type": "json_object"});
        let text = world.node.post("/v1/chat/completions", &body).text();
        assert!(text.contains("read_file of"), "{text}");
        assert!(!text.contains("Let me look"), "{text}");
    }
}

#[test]
fn after_the_last_round_the_model_has_to_answer() {
    let world = world("max_rounds: 2");
    let answer = world
        .node
        .ask(&question("/v1/chat/completions", "more", false));
    let text = answer.json()["choices"][0]["message"]["content"].to_string();
    assert!(text.contains("read_file of"), "{text}");
    assert_eq!(world.provider.count(), 3);
}

#[test]
fn a_model_that_calls_tools_for_ever_is_stopped() {
    let world = world("max_rounds: 2");
    let asked = question("/v1/chat/completions", "more, stubborn", false);
    let answer = world.node.ask(&asked).json();
    assert_eq!(answer["choices"][0]["finish_reason"], "stop", "{answer}");
    assert_eq!(world.provider.count(), 3);
}

#[test]
fn a_round_that_fails_ends_the_response_with_an_error() {
    let world = world("max_rounds: 2");
    let whole = world
        .node
        .ask(&question("/v1/chat/completions", "fail", false));
    assert_eq!(whole.status(), 400, "{}", whole.text());
    assert_eq!(whole.header("x-should-retry"), Some("false"));
    for path in ["/v1/chat/completions", "/v1/messages", "/v1/responses"] {
        let streamed = world.node.ask(&question(path, "fail", true));
        // Its first round has begun the response.
        assert_eq!(streamed.status(), 200, "{path}");
        let text = streamed.text();
        assert!(text.contains("failed with status 400"), "{path} {text}");
        let cause = whole.json()["error"]["message"].take();
        assert!(text.contains(cause.as_str().unwrap()), "{path} {text}");
        assert!(!text.contains("[DONE]"), "{path} {text}");
    }
}

#[test]
fn the_client_runs_its_own_tools_and_all_of_them_if_it_wants() {
    let own = json!([{"type": "function", "function": {"name": "own", "parameters": {"type": "object"}}}]);
    for (chat, tools, name) in [("", Some(own), "own"), ("max_rounds: 0", None, TOOL)] {
        let world = world(chat);
        let mut body =
            json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
        if let Some(tools) = tools {
            body["tools"] = tools;
        }
        let answer = world
            .node
            .ask(&Ask::post("/v1/chat/completions", &body))
            .json();
        let choice = &answer["choices"][0];
        assert_eq!(choice["finish_reason"], "tool_calls", "{answer}");
        assert_eq!(
            choice["message"]["tool_calls"][0]["function"]["name"], name,
            "{answer}"
        );
        assert_eq!(world.provider.count(), 1);
        let tools = world.provider.seen()[0].json()["tools"].to_string();
        assert!(tools.contains(TOOL), "{tools}");
    }
}

#[test]
fn a_client_that_leaves_ends_the_round() {
    let server = mcp::server(&["read_file"], |exchange, _, _| {
        let left = exchange.left_within(Duration::from_secs(10));
        assert!(left.is_some(), "the call is cancelled");
        None
    });
    let provider = Upstream::start(model);
    let mut conf =
        Conf::for_upstream(provider.address).limited("mcp: {tools: [files/*], chat: {}}");
    conf.more = format!(
        "mcp_servers: [{{name: files, url: \"http://{}/mcp\", allow_private_addresses: true}}]\n",
        server.address
    );
    let node = Node::start(&conf);
    eventually("the tools of the server are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    let mut connection = crate::harness::Connection::open(node.data);
    connection.ask(&question("/v1/chat/completions", "hi", true));
    assert_eq!(connection.head().expect("a head").status, 200);
    eventually("the call has begun", || {
        let called = server
            .seen()
            .iter()
            .any(|it| it.json()["method"] == "tools/call");
        called.then_some(())
    });
    connection.leave();
    let ended = node.requests_exactly(2);
    assert!(
        ended
            .iter()
            .any(|record| record.end_reason == "client_gone"),
        "{ended:?}"
    );
}

#[test]
fn a_last_event_without_its_blank_line_completes_the_round() {
    let world = world("max_rounds: 3");
    let ask = question("/v1/chat/completions", "untidy", true);
    let text = world.node.ask(&ask).text();
    assert!(text.contains("read_file of"), "{text}");
    assert!(!text.contains("interrupted"), "{text}");
}

#[test]
fn a_thread_is_refused_so_that_the_sdks_go_on_without_it() {
    let world = world("max_rounds: 3");
    let continued = json!({"type": "continue", "previous_message_id": "msg_1"});
    for (thread, cause) in [
        (json!({"type": "create"}), "not supported by this model"),
        (continued, "the gateway's tools"),
    ] {
        let mut body = api::chat("gpt-4o-mini", 100);
        body["thread"] = thread;
        let answer = world.node.post("/v1/messages", &body);
        assert_eq!(answer.status(), 400);
        assert!(answer.text().contains(cause), "{}", answer.text());
        let details = &answer.json()["error"]["details"];
        assert_eq!(details["error_code"], "thread_unsupported_request");
    }
}

#[test]
fn the_cost_header_adds_up_the_rounds() {
    let world = world("max_rounds: 3");
    let response = world
        .node
        .ask(&question("/v1/chat/completions", "hi", false));
    // 30 tokens of prompts and 12 of responses.
    assert_eq!(response.header("x-tyr-cost-usd"), Some("0.0000117"));
}

#[test]
fn a_path_that_names_an_mcp_server_has_only_its_tools() {
    let server = mcp::server(&["read"], |_, _, _| Some("text".to_owned()));
    let mut conf = Conf::for_upstream(server.address).limited("mcp: {tools: ['*']}");
    let url = format!("url: 'http://{}/mcp'", server.address);
    conf.more = format!("mcp_servers: [{{name: files, {url}}}, {{name: wiki, {url}}}]\n");
    let node = Node::start(&conf);
    let list = |path: &str| {
        let request = Ask::post(
            path,
            &json!({"jsonrpc": "2.0", "id": 1, "method": "tools/list"}),
        );
        node.ask(&request.header("accept", "application/json, text/event-stream"))
    };
    let shown =
        |path: &str| ["files__read", "wiki__read"].map(|tool| list(path).text().contains(tool));
    eventually("both servers are known", || {
        (shown("/mcp") == [true, true]).then_some(())
    });
    assert_eq!(shown("/files/mcp"), [true, false]);
    assert_eq!(shown("/mcp/wiki"), [false, true]);
    assert_eq!(list("/mcp/other").status(), 404);
}

#[test]
fn rounds_and_calls_count_for_the_user_in_the_body() {
    let world = world("");
    let mut body = api::chat("gpt-4o-mini", 5);
    body["user"] = "ann".into();
    assert_eq!(world.node.post("/v1/chat/completions", &body).status(), 200);
    for record in world.node.records_exactly(3) {
        assert_eq!(record.user.as_deref(), Some("ann"), "{record:?}");
    }
}

#[test]
fn the_playground_runs_the_tools_and_every_step_has_its_id() {
    let world = world("max_rounds: 3");
    let message = json!({"model": "gpt-4o-mini", "message": "hi", "max_tokens": 99});
    let response = world
        .node
        .call("POST", "/api/virtual-keys/demo/chat", &message);
    assert!(
        response.text().contains("read_file of"),
        "{}",
        response.text()
    );
    let id = response.header("x-request-id").unwrap();
    world.node.records_exactly(3);
    assert_eq!(
        world.node.shown(&format!("/api/usage/{id}"))["request_id"],
        id
    );
    for record in world.node.shown("/api/usage")["data"].as_array().unwrap() {
        assert!(record.to_string().contains(id), "{record}");
    }
}
