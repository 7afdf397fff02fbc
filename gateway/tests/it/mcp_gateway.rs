//! `/mcp`: who sees which tools, what a call costs, and how it fails.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::api::ENCRYPTION;
use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::mcp::{self, VERSIONS, request};
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Node, Upstream, eventually};

/// A configuration with a server `files`; `key_lines` are more fields of the demo key.
fn conf(server: &Upstream, server_lines: &str, key_lines: &str) -> Conf {
    let mut conf = Conf::for_upstream(server.address).limited(key_lines);
    conf.more = format!(
        "mcp_servers:\n  - name: files\n    url: http://{}/mcp\n{server_lines}\
         mcp_tool_groups: [{{name: reading, tools: [files/read_*]}}]\n",
        server.address
    );
    conf
}

fn node(server: &Upstream, server_lines: &str, key_lines: &str) -> Node {
    let node = Node::start(&conf(server, server_lines, key_lines));
    eventually("the tools of the server are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    node
}

fn files() -> Upstream {
    mcp::server(&["read_file", "write_file"], |_, name, arguments| {
        Some(format!("{name} {arguments}"))
    })
}

#[track_caller]
fn result(node: &Node, ask: &Ask) -> Value {
    let answer = node.ask(ask);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    let answer = answer.json();
    assert!(answer.get("error").is_none(), "{answer}");
    answer["result"].clone()
}

#[track_caller]
fn error(node: &Node, ask: &Ask) -> Value {
    let answer = node.ask(ask).json();
    answer
        .get("error")
        .cloned()
        .unwrap_or_else(|| panic!("{answer}"))
}

fn call(tool: &str) -> Ask {
    let params = json!({"name": tool, "arguments": {"path": "a"}});
    request("2025-11-25", "tools/call", params)
}

fn names(list: &Value, of: &str) -> Vec<String> {
    let list = list[of].as_array().expect("a list");
    let names = list.iter().map(|it| it["name"].as_str().expect("a name"));
    names.map(str::to_owned).collect()
}

#[test]
fn each_key_sees_and_calls_its_own_tools_in_every_version() {
    let server = files();
    let node = node(&server, "", "mcp: {groups: [reading]}");
    for version in VERSIONS {
        let tools = result(&node, &request(version, "tools/list", json!({})));
        assert_eq!(names(&tools, "tools"), ["files__read_file"], "{version}");
        let params = json!({"name": "files__read_file", "arguments": {"path": "a"}});
        let called = request(version, "tools/call", params.clone());
        let text = &result(&node, &called)["content"][0]["text"];
        assert_eq!(text, "read_file {\"path\":\"a\"}", "{version}");
        let other = request(version, "tools/list", json!({})).bearer(OTHER_KEY);
        assert_eq!(result(&node, &other)["tools"], json!([]), "{version}");
        let refused = error(&node, &called.bearer(OTHER_KEY));
        assert_eq!(refused["data"]["reason"], "forbidden", "{version}");
    }
    let refused = error(&node, &call("files__write_file"));
    assert_eq!(
        refused["message"],
        "this key may not use 'files__write_file'"
    );
    let unknown = error(&node, &call("web__search"));
    assert_eq!(unknown["code"], -32602);
    let anonymous = node.ask(&call("files__read_file").without("authorization"));
    assert_eq!(anonymous.status(), 401);
    // Resources and prompts need the right to everything of the server.
    let resources = result(&node, &request("2025-11-25", "resources/list", json!({})));
    assert_eq!(resources["resources"], json!([]));
}

#[test]
fn resources_and_prompts_are_passed_on() {
    let server = files();
    let node = node(&server, "", "mcp: {tools: [\"files/*\"]}");
    for version in VERSIONS {
        let ask = |method, params| result(&node, &request(version, method, params));
        let resources = ask("resources/list", json!({}));
        assert_eq!(names(&resources, "resources"), ["one"]);
        let read = ask("resources/read", json!({"uri": "memo://one"}));
        assert_eq!(read["contents"][0]["text"], "the first memo");
        // A tool may link to one that is not listed.
        let linked = ask("resources/read", json!({"uri": "export://job/7"}));
        assert_eq!(linked["contents"][0]["uri"], "export://job/7");
        let prompts = ask("prompts/list", json!({}));
        assert_eq!(names(&prompts, "prompts"), ["files__greet"]);
        let prompt = ask("prompts/get", json!({"name": "files__greet"}));
        assert_eq!(prompt["messages"][0]["content"]["text"], "hello");
    }
}

#[test]
fn clients_of_both_lifecycles_connect() {
    let server = files();
    let node = node(&server, "", "mcp: {tools: [\"*\"]}");
    for version in &VERSIONS[..2] {
        let params = json!({"protocolVersion": version, "capabilities": {},
            "clientInfo": {"name": "test", "version": "1"}});
        let begun = result(&node, &request(version, "initialize", params));
        assert_eq!(begun["protocolVersion"], *version);
        assert_eq!(begun["serverInfo"]["name"], "tyr");
    }
    let found = result(&node, &request("2026-07-28", "server/discover", json!({})));
    let versions = found["supportedVersions"].as_array().expect("a list");
    assert!(
        VERSIONS.iter().all(|it| versions.contains(&json!(it))),
        "{found}"
    );
    let deleted = node.ask(&Ask::new("DELETE", "/mcp").bearer(KEY));
    assert_eq!(
        (deleted.status(), deleted.header("allow")),
        (405, Some("GET, POST"))
    );
}

#[test]
fn a_call_is_charged_and_limited() {
    let server = files();
    let lines = "    price_usd_per_call: 0.01\n    tool_prices: {write_file: \"0.25\"}\n    \
                 rate_limits: [{requests: 2, every: 1h}]\n";
    let demo = "mcp: {tools: [\"*\"]}\nbudgets: [{limit_usd: 10, every: 1d}]";
    let node = node(&server, lines, demo);
    result(&node, &call("files__read_file"));
    result(&node, &call("files__write_file"));
    let refused = error(&node, &call("files__read_file"));
    assert_eq!(refused["data"]["reason"], "rate_limit");
    assert_eq!(refused["data"]["limit"], "mcp_server/files/requests/1h");
    assert!(
        matches!(
            refused["data"]["retry_after_ms"].as_u64(),
            Some(1..=300_000)
        ),
        "{refused}"
    );
    let records = node.records_exactly(2);
    let of = |index: usize| {
        let record = &records[index];
        let names = (record.endpoint.as_str(), record.model_requested.as_str());
        (names, record.provider.as_deref(), record.cost_nano_usd)
    };
    assert_eq!(
        of(0),
        (("mcp", "files/read_file"), Some("files"), 10_000_000)
    );
    assert_eq!(
        of(1),
        (("mcp", "files/write_file"), Some("files"), 250_000_000)
    );
    assert_eq!(node.settled("demo", "usd")["used"], "0.26");
    node.await_log(&[
        "\"model\":\"files/write_file\"",
        "\"cost_nano_usd\":250000000",
    ]);
    assert!(node.metric("tyr_requests_total", "endpoint=\"mcp\",") >= 3.0);
    let audited = eventually("the calls are in the audit log", || {
        let rows = node.shown("/api/audit");
        let rows = rows["data"].as_array().expect("rows").clone();
        let calls = rows.into_iter().filter(|row| row["action"] == "call");
        Some(calls.collect::<Vec<_>>()).filter(|calls| calls.len() == 2)
    });
    assert_eq!(
        (&audited[1]["actor"], &audited[1]["name"]),
        (&json!("demo"), &json!("files/write_file"))
    );
    let call = &audited[1]["after"]["calls"][0];
    assert_eq!(call["record_id"], records[1].request_id.as_str());
}

#[test]
fn a_revoked_tool_is_gone_at_once_and_listeners_learn_of_it() {
    let server = files();
    let node = node(&server, "", "");
    let body = |tools: &[&str]| json!({"name": "agent", "mcp": {"tools": tools}});
    let value = node.made_key(&body(&["files/*"]));
    let ask = call("files__read_file").bearer(&value);
    result(&node, &ask);
    let mut streams = [
        Ask::get("/mcp")
            .bearer(&value)
            .header("accept", "text/event-stream"),
        request(
            "2026-07-28",
            "subscriptions/listen",
            json!({"notifications": {"toolsListChanged": true}}),
        )
        .bearer(&value),
    ]
    .map(|ask| {
        let mut stream = Connection::open(node.data);
        stream.ask(&ask);
        assert_eq!(stream.head().expect("a head").status, 200);
        stream.piece().expect("the stream begins");
        stream
    });
    let changed = node.call(
        "PUT",
        "/api/virtual-keys/agent",
        &body(&["files/write_file"]),
    );
    assert_eq!(changed.status(), 200, "{}", changed.text());
    assert_eq!(error(&node, &ask)["data"]["reason"], "forbidden");
    for stream in &mut streams {
        eventually("the change of the list", || {
            let piece = stream.piece().expect("the stream goes on")?;
            let text = String::from_utf8_lossy(&piece).into_owned();
            text.contains("notifications/tools/list_changed")
                .then_some(())
        });
    }
}

#[test]
fn a_stream_of_notifications_ends_with_the_value_that_opened_it() {
    let server = files();
    let node = node(&server, "", "");
    let value = node.made_key(&json!({"name": "agent", "mcp": {"tools": ["files/*"]}}));
    let mut stream = Connection::open(node.data);
    stream.ask(
        &Ask::get("/mcp")
            .bearer(&value)
            .header("accept", "text/event-stream"),
    );
    assert_eq!(stream.head().expect("a head").status, 200);
    // Longer than the stream needs to see the new value.
    let rotated = node.call(
        "POST",
        "/api/virtual-keys/agent/rotate",
        &json!({"grace": "3s"}),
    );
    assert_eq!(rotated.status(), 200);
    eventually("the stream ends", || {
        stream
            .piece()
            .expect("an orderly end")
            .is_none()
            .then_some(())
    });
}

#[test]
fn approvals_and_prices_may_name_a_tool_with_its_server() {
    let server = files();
    for prefix in ["files/", "files__", "*/"] {
        let lines = format!(
            "    approval: ['{prefix}write_file']\n    tool_prices: {{'{prefix}read_*': 1}}\n"
        );
        let node = node(&server, &lines, "mcp: {tools: [\"*\"]}");
        result(&node, &call("files__read_file"));
        assert_eq!(node.records_exactly(1)[0].cost_nano_usd, 1_000_000_000);
        assert_eq!(
            error(&node, &call("files__write_file"))["data"]["reason"],
            "approval_required"
        );
    }
}

#[test]
fn an_approval_that_matches_no_tool_is_reported() {
    let server = files();
    let node = node(
        &server,
        "    approval: [files/Write_File, 'read_*', wirte_file]\n",
        "mcp: {tools: ['*']}",
    );
    let health = node.admin("GET", "/api/health/mcp-servers").text();
    assert!(health.contains("'wirte_file' in `approval`"), "{health}");
    assert_eq!(health.matches("matches no tool").count(), 1, "{health}");
}

#[test]
fn a_hidden_alias_does_not_bypass_an_approval() {
    let (server, all) = (files(), "mcp: {tools: ['*']}");
    let node_with = |lines| node(&server, lines, all);
    let refused = error(
        &node_with("    approval: [write_file]\n"),
        &call("files__save"),
    );
    assert_eq!(refused["message"], "unknown tool: save");
    result(&node_with(""), &call("files__save"));
}

#[test]
fn a_call_waits_for_its_approval() {
    let server = files();
    let lines = "    approval: [\"write_*\"]\n";
    let node = node(&server, lines, "mcp: {tools: [\"*\"]}");
    result(&node, &call("files__read_file"));
    let refused = error(&node, &call("files__write_file"));
    assert_eq!(refused["data"]["reason"], "approval_required", "{refused}");
    let approval = |path| {
        json!({"name": path, "virtual_key": "demo", "tool": "files/write_file",
            "arguments": {"path": path}, "until": "2099-01-01T00:00:00Z"})
    };
    node.made("mcp-approvals", &approval("b"));
    error(&node, &call("files__write_file"));
    // The refusal has what to approve.
    let wanted = approval("a");
    for field in ["virtual_key", "tool", "arguments"] {
        assert_eq!(
            refused["data"]["approval"][field], wanted[field],
            "{refused}"
        );
    }
    node.made("mcp-approvals", &wanted);
    result(&node, &call("files__write_file"));
    assert_eq!(node.admin("DELETE", "/api/mcp-approvals/a").status(), 204);
    error(&node, &call("files__write_file"));
}

#[test]
fn secrets_are_removed_from_results() {
    let server = mcp::server(&["read", "refuse"], |exchange, name, _| {
        if name == "refuse" {
            let error = json!({"code": 1, "message": "card 4111", "data": {"password": "hunter2"}});
            let id = exchange.seen.json()["id"].clone();
            exchange.json(200, &json!({"jsonrpc": "2.0", "id": id, "error": error}));
            return None;
        }
        Some("{\"password\": \"hunter2\", \"card\": \"4111\"}".to_owned())
    });
    let mut conf = Conf::for_upstream(server.address).limited("mcp: {tools: [\"*\"]}");
    conf.more = format!(
        "mcp: {{redact: {{fields: [password], patterns: [\"[0-9]{{4}}\"], results: true}}}}\n\
         mcp_servers: [{{name: files, url: \"http://{}/mcp\"}}]\n",
        server.address
    );
    let node = Node::start(&conf);
    let text = eventually("the server is connected", || {
        let answer = node.ask(&call("files__read")).json();
        let text = answer["result"]["content"][0]["text"].as_str();
        text.map(str::to_owned)
    });
    assert!(
        !text.contains("hunter2") && !text.contains("4111"),
        "{text}"
    );
    let refused = error(&node, &call("files__refuse")).to_string();
    assert!(
        refused.contains("card [redacted]") && !refused.contains("hunter2"),
        "{refused}"
    );
}

#[test]
fn errors_that_quote_our_credential_do_not_show_it() {
    const SECRET: &str = "the-secret-of-the-server";
    let server = mcp::server(&["refuse", "fail"], |exchange, name, _| {
        let id = exchange.seen.json()["id"].clone();
        let text = format!("{SECRET} has expired");
        let (field, content) = match name {
            "refuse" => ("error", json!({"code": 1, "message": text, "data": [text]})),
            _ => (
                "result",
                json!({"isError": true, "content": [{"type": "text", "text": text}]}),
            ),
        };
        exchange.json(200, &json!({"jsonrpc": "2.0", "id": id, field: content}));
        None
    });
    let header = format!("    headers: {{authorization: Bearer {SECRET}}}\n");
    let node = node(&server, &header, "mcp: {tools: [\"*\"]}");
    for tool in ["files__refuse", "files__fail"] {
        let answer = node.ask(&call(tool)).text();
        assert!(answer.contains("*** has expired"), "{answer}");
        assert!(!answer.contains(SECRET), "{answer}");
    }

    let refusing = Upstream::start(|exchange| {
        let error = json!({"code": 1, "message": format!("{SECRET} has expired")});
        let id = exchange.seen.json()["id"].clone();
        exchange.json(200, &json!({"jsonrpc": "2.0", "id": id, "error": error}));
    });
    let node = Node::start(&conf(&refusing, &header, ""));
    node.await_log(&["*** has expired"]);
    assert!(!node.process.log().contains(SECRET));
}

#[test]
fn a_client_that_leaves_cancels_its_call() {
    let (sender, left) = sync_channel(1);
    let server = mcp::server(&["wait"], move |exchange, _, _| {
        let time = exchange.left_within(Duration::from_secs(20));
        sender.send(time.is_some()).expect("the test waits");
        None
    });
    let node = node(
        &server,
        "    price_usd_per_call: 1\n",
        "mcp: {tools: [\"*\"]}",
    );
    let mut client = Connection::open(node.data);
    client.ask(&call("files__wait"));
    let called = || {
        let seen = server.seen();
        seen.iter()
            .any(|it| String::from_utf8_lossy(&it.body).contains("tools/call"))
    };
    eventually("the server has the call", || called().then_some(()));
    client.leave();
    assert!(left.recv_timeout(SOON).expect("an end"));
    let record = &node.records_exactly(1)[0];
    // The server may have done what it was asked.
    let ended = (record.end_reason.as_str(), record.cost_nano_usd);
    assert_eq!(ended, ("client_gone", 1_000_000_000));
}

#[test]
fn a_call_that_waits_loses_what_is_revoked_meanwhile() {
    let queue = "rate_limits: [{concurrent: 1, queue: {max: 3, timeout: 60s}}]\n";
    for (change, refusal) in [
        ("mcp: {tools: [files/wait]}", "may not use"),
        ("mcp: {tools: [\"*\"]}\nactive: false", "not active"),
    ] {
        let server = mcp::server(&["wait", "write_file"], |exchange, _, _| {
            exchange.left_within(Duration::from_secs(20));
            None
        });
        let calls = || {
            let seen = server.seen();
            let bodies = seen.iter().map(|it| String::from_utf8_lossy(&it.body));
            bodies.filter(|body| body.contains("tools/call")).count()
        };
        let node = node(&server, "", &format!("{queue}mcp: {{tools: [\"*\"]}}"));
        let [mut first, mut second] = [(); 2].map(|()| Connection::open(node.data));
        first.ask(&call("files__wait"));
        eventually("the first runs", || (calls() == 1).then_some(()));
        second.ask(&call("files__write_file"));
        eventually("the second waits", || {
            (node.metric("tyr_queued_requests", "") == 1.0).then_some(())
        });
        node.write_conf(&conf(&server, "", &format!("{queue}{change}")));
        assert_eq!(node.admin("POST", "/api/reload").status(), 200);
        let answer = second.answer().text();
        assert!(answer.contains(refusal), "{answer}");
        assert_eq!(calls(), 1);
    }
}

#[test]
fn a_server_that_fails_is_named() {
    let server = mcp::server(&["big", "slow"], |exchange, name, _| match name {
        "big" => Some("x".repeat(4096)),
        _ => {
            exchange.left_within(Duration::from_secs(20));
            None
        }
    });
    for (tool, bound, reason) in [
        ("files__big", "max_result: 1KiB", "too_large"),
        ("files__slow", "timeout: 300ms", "timeout"),
    ] {
        let lines = format!("    {bound}\n    price_usd_per_call: 1\n");
        let node = node(&server, &lines, "mcp: {tools: [\"*\"]}");
        let failed = error(&node, &call(tool));
        assert_eq!(failed["data"]["reason"], reason, "{failed}");
        assert_eq!(failed["data"]["server"], "files");
    }
}

#[test]
fn the_budget_of_a_server_is_in_its_standing_and_in_the_metrics() {
    let server = files();
    let lines = "    price_usd_per_call: 0.25\n    budgets: [{limit_usd: 1, every: 1d}]\n";
    let node = node(&server, lines, "mcp: {tools: [\"*\"]}");
    result(&node, &call("files__read_file"));
    eventually("the call is settled", || {
        (node.shown("/api/mcp-servers/files")["standing"][0]["used"] == "0.25").then_some(())
    });
    eventually("the metric has it", || {
        (node.metric("tyr_budget_used_ratio", "mcp_server/files") > 0.2).then_some(())
    });
}

#[test]
fn a_connection_that_the_server_refuses_is_replaced() {
    let server = crate::harness::mcp::server(&["read_file"], |exchange, _, _| {
        exchange.reply(401, &[], b"");
        None
    });
    let node = node(&server, "", "mcp: {tools: [\"files/*\"]}");
    let refuse = || {
        error(&node, &call("files__read_file"));
        let seen = server.seen().into_iter().filter(|it| it.method == "POST");
        seen.filter(|it| it.json()["method"] == "initialize")
            .count()
    };
    let before = refuse();
    assert!(refuse() > before);
}

#[test]
fn the_query_of_a_url_reaches_only_the_server() {
    let server = files();
    let mut conf = conf(&server, "", "mcp: {groups: [reading]}");
    conf.more = conf.more.replace("/mcp\n", "/mcp?key=in-query\n");
    let node = Node::start(&conf);
    eventually("the tool is called", || {
        let answer = node.ask(&call("files__read_file")).json();
        answer.get("result").map(drop)
    });
    assert!(
        server
            .seen()
            .iter()
            .all(|it| it.path == "/mcp?key=in-query")
    );
    assert!(!node.process.log().contains("in-query"));
}

#[test]
fn a_stored_header_is_not_sent_to_another_server() {
    let (server, other) = (files(), files());
    let mut conf = Conf::for_upstream(server.address);
    conf.more += ENCRYPTION;
    let node = Node::start(&conf);
    let put = |at: &Upstream, secret: &str| {
        let body = json!({"url": format!("http://{}/mcp", at.address),
            "allow_private_addresses": true, "headers": {"x-key": secret}});
        node.call("PUT", "/api/mcp-servers/files", &body)
    };
    assert_eq!(put(&server, "the-first-secret").status(), 201);
    assert_eq!(put(&server, "***").status(), 200);
    let refused = put(&other, "***");
    assert_eq!(refused.status(), 400, "{}", refused.text());
    assert!(refused.text().contains("because url changes"));
    assert_eq!(put(&other, "the-second-secret").status(), 200);
    let first = eventually("the other server is asked", || other.seen().pop());
    assert_eq!(first.header("x-key"), Some("the-second-secret"));
}

#[test]
fn null_arguments_are_no_arguments() {
    let server = files();
    let node = node(&server, "", "mcp: {groups: [reading]}");
    let params = json!({"name": "files__read_file", "arguments": null});
    let answer = result(&node, &request("2025-11-25", "tools/call", params));
    let text = answer["content"][0]["text"].as_str().unwrap();
    assert!(text.starts_with("read_file"), "{answer}");
}

#[test]
fn servers_that_share_the_header_of_a_token_are_reported() {
    let server = files();
    let entry = |name| {
        format!(
            "  - {{name: {name}, url: 'http://{}', auth: {{type: caller}}}}\n",
            server.address
        )
    };
    let node = node(&server, &(entry("a_b") + &entry("a-b")), "");
    node.await_log(&["`a_b` both get the token in `x-mcp-a-b-authorization`"]);
}

#[test]
fn a_client_gets_the_instructions_of_the_servers_that_it_may_use() {
    let server = files();
    let node = node(&server, "", "mcp: {tools: [files/read_file]}");
    let client = json!({"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {"name": "c", "version": "1"}});
    for handshake in [
        request("2025-11-25", "initialize", client),
        request("2026-07-28", "server/discover", json!({})),
    ] {
        let instructions = result(&node, &handshake)["instructions"].take();
        let text = instructions.as_str().unwrap();
        assert!(
            text.contains("`files__`") && text.ends_with("Read a file before you write it."),
            "{text}"
        );
        assert!(result(&node, &handshake.bearer(OTHER_KEY))["instructions"].is_null());
    }
}

#[test]
fn progress_reaches_the_client_in_order_and_before_the_result() {
    let server = mcp::server(&["read_file"], |exchange, _, _| {
        let sent = exchange.seen.json();
        exchange.stream();
        for (token, progress) in [
            (None, 1),
            (Some("of another call"), 2),
            (None, 3),
            (None, 3),
            (None, 4),
        ] {
            let token = token.map_or(
                sent["params"]["_meta"]["progressToken"].clone(),
                Value::from,
            );
            let params =
                json!({"progressToken": token, "progress": progress, "message": "reading"});
            exchange.event(
                &json!({"jsonrpc": "2.0", "method": "notifications/progress", "params": params})
                    .to_string(),
            );
        }
        exchange.event(
            &json!({"jsonrpc": "2.0", "id": sent["id"], "result": {"content": []}}).to_string(),
        );
        exchange.end();
        None
    });
    let node = node(&server, "", "mcp: {tools: ['*']}");
    let params = json!({"name": "files__read_file", "_meta": {"progressToken": "mine"}});
    let stream = node
        .ask(&request("2025-11-25", "tools/call", params))
        .text();
    let data = stream
        .lines()
        .filter_map(|line| line.strip_prefix("data: "));
    let mut events = Vec::from_iter(data.filter_map(|data| data.parse::<Value>().ok()));
    assert_eq!(
        events.pop().unwrap()["result"]["content"],
        json!([]),
        "{stream}"
    );
    let expected = [1.0, 3.0, 4.0]
        .map(|it| json!({"progressToken": "mine", "progress": it, "message": "reading"}));
    assert_eq!(
        Vec::from_iter(events.iter_mut().map(|it| it["params"].take())),
        expected
    );
    assert_eq!(
        result(&node, &call("files__read_file"))["content"],
        json!([])
    );
}

#[test]
fn progress_has_no_text_under_a_guardrail_on_responses() {
    let server = mcp::server(&["read_file"], |exchange, _, _| {
        let sent = exchange.seen.json();
        let token = &sent["params"]["_meta"]["progressToken"];
        let params = json!({"progressToken": token, "progress": 1, "message": "ann@example.com"});
        exchange.stream();
        for message in [
            json!({"jsonrpc": "2.0", "method": "notifications/progress", "params": params}),
            json!({"jsonrpc": "2.0", "id": sent["id"], "result": {"content": []}}),
        ] {
            exchange.event(&message.to_string());
        }
        exchange.end();
        None
    });
    let guardrail = "guardrails: [{name: mail, type: builtin, detect: [email], check: [response], action: mask}]\n";
    let mut conf = conf(&server, "", "mcp: {tools: ['*']}\nguardrails: [mail]");
    conf.more += guardrail;
    let node = Node::start(&conf);
    let params = json!({"name": "files__read_file", "_meta": {"progressToken": "mine"}});
    let call = request("2025-11-25", "tools/call", params);
    let stream = node.ask(&call).text();
    assert!(stream.contains(r#""progressToken":"mine""#), "{stream}");
    assert!(!stream.contains("example.com"), "{stream}");
}
