//! The content log, and the erasure of an end user.

use super::*;
use crate::harness::{client, mcp};

fn logging(upstream: SocketAddr) -> Conf {
    let mut conf = guarded(upstream, "action: mask").limited("log_content: true");
    conf.more = conf.more + ENCRYPTION + USERS;
    conf
}

/// Returns the id of the request, once its content is stored.
fn logged(node: &Node, request: &Ask) -> String {
    let stored = || node.metric("tyr_content_log_total", "stored");
    let (before, answer) = (stored(), served(node.ask(request)));
    eventually("it is stored", || (stored() > before).then_some(()));
    answer.header("x-request-id").unwrap().to_owned()
}

fn path(id: &str) -> String {
    format!("/api/requests/{id}/content")
}

fn database(node: &Node) -> rusqlite::Connection {
    rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap()
}

#[test]
fn masked_content_needs_its_own_permission_and_each_read_is_audited() {
    let mock = Mock::start();
    let node = Node::start(&logging(mock.address));
    let unlogged = served(node.ask(&Ask::post(CHAT, &chat("hi")).bearer(OTHER_KEY)));
    let text = format!("<img src=x> {EMAIL} [[mock tool=look_up]]");
    let id = logged(
        &node,
        &Ask::post(CHAT, &with(chat(&text), &json!({"stream": true}))),
    );
    node.records_exactly(2);
    let content = node.shown(&path(&id));
    assert_masked(&content["input"].to_string());
    assert_contains(&content["output"].to_string(), &["tool_call", "look_up"]);
    assert_eq!(
        node.admin("GET", &path(unlogged.header("x-request-id").unwrap()))
            .status(),
        404
    );

    for (name, resource) in [("reads-all", "*"), ("auditor", "content")] {
        node.made(
            "roles",
            &json!({"name": name, "permissions": [{"resource": resource, "operations": ["read"]}]}),
        );
    }
    for (role, status) in [
        ("viewer", 403),
        ("operator", 403),
        ("reads-all", 403),
        ("auditor", 200),
    ] {
        let token = node.made(
            "admin-tokens",
            &json!({"name": format!("as-{role}"), "role": role}),
        );
        assert_eq!(
            node.call_as(
                token["value"].as_str().unwrap(),
                "GET",
                &path(&id),
                &Value::Null
            )
            .status(),
            status,
            "{role}"
        );
    }
    let cookie = crate::console::sign_in(&node);
    let page = |query| {
        served(client::ask(
            node.admin,
            &Ask::get(&format!("/requests/{id}{query}")).header("cookie", &cookie),
        ))
        .text()
    };
    assert!(!page("").contains("src=x"));
    assert_contains(&page("?content=1"), &["&lt;img src=x&gt;", "look_up"]);
    let audit = node.shown("/api/audit");
    let reads = audit["data"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["action"] == "read" && it.to_string().contains(&id));
    assert_eq!(reads.count(), 3, "{audit}");
}

#[test]
fn a_conversation_grows_the_log_linearly() {
    let upstream = Upstream::chat();
    let node = Node::start(&logging(upstream.address));
    let (mut messages, mut id) = (Vec::new(), String::new());
    let [half, whole] = [0..100, 100..200].map(|turns| {
        for turn in turns {
            messages.push(
                json!({"role": "user", "content": format!("confidential {turn} ").repeat(5)}),
            );
            id = logged(
                &node,
                &Ask::post(CHAT, &json!({"model": GPT, "messages": messages})),
            );
        }
        let all: String = database(&node)
            .query_row("SELECT group_concat(body) FROM content_blob", [], |row| {
                row.get(0)
            })
            .unwrap();
        assert!(!all.contains("confidential"));
        all.len()
    });
    assert!(
        whole < half * 5 / 2,
        "quadratic growth is four times: {half}, {whole}"
    );
    assert_eq!(
        node.shown(&path(&id))["input"].as_array().unwrap().len(),
        200
    );
}

pub fn erasure_removes_the_content_and_the_name_but_not_the_totals(store: &dyn Store) {
    let upstream = Upstream::chat();
    let node = Node::start(&store.under(logging(upstream.address)));
    let [greta, bob] = ["greta", "bob"].map(|user| {
        logged(
            &node,
            &Ask::post(CHAT, &chat("same \0 text"))
                .header("x-tyr-user", user)
                .header("x-tyr-tags", &format!("owner={user},env=prod")),
        )
    });
    let totals = || node.shown("/api/usage/summary")["data"].clone();
    let before = eventually("both are counted", || {
        Some(totals()).filter(|it| it[0]["requests"] == 2)
    });
    let erased = served(node.call("POST", "/api/content/erase", &json!({"user": "greta"})));
    assert_eq!(erased.json()["records"], 1);
    assert_eq!(
        [&greta, &bob].map(|id| node.admin("GET", &path(id)).status()),
        [404, 200]
    );
    assert_eq!(totals(), before);
    for path in [
        "/api/usage",
        "/api/requests",
        "/api/usage/summary?group_by=user",
        "/api/usage/summary?group_by=tag:owner",
        "/api/audit",
    ] {
        let text = node.shown(path).to_string();
        assert!(
            text.contains("erased-") && !text.contains("greta"),
            "{path}: {text}"
        );
    }
    assert_eq!(
        node.shown("/api/usage/summary?group_by=tag:env")["data"][0]["requests"],
        2
    );
    served(node.call("POST", "/api/content/erase", &json!({"key": "demo"})));
    assert_eq!(node.admin("GET", &path(&bob)).status(), 404);

    // The node still recognizes the message, but has to store it again.
    let again = Ask::post(CHAT, &chat("same \0 text")).header("x-tyr-user", "bob");
    let content = node.shown(&path(&logged(&node, &again)));
    assert_eq!(content["input"][0]["parts"][0]["content"], "same \0 text");
}

#[test]
fn content_that_cannot_be_stored_is_counted_and_usage_is_kept() {
    let upstream = Upstream::chat();
    let node = Node::start(&logging(upstream.address));
    let failing = "DROP TABLE content_blob";
    database(&node).execute_batch(failing).unwrap();
    served(node.post(CHAT, &chat("hi")));
    eventually("it is counted", || {
        (node.metric("tyr_content_log_total", "dropped") > 0.0).then_some(())
    });
    assert!(node.records_exactly(1)[0].cost_nano_usd > 0);
}

#[test]
fn content_expires_before_usage() {
    let upstream = Upstream::chat();
    let mut node = Node::start(&logging(upstream.address));
    let old = logged(
        &node,
        &Ask::post(CHAT, &chat("old")).header("x-tyr-user", "ann"),
    );
    database(&node)
        .execute_batch("UPDATE content_blob SET kept_from_ms = kept_from_ms - 9 * 86400000")
        .unwrap();
    let new = logged(&node, &Ask::post(CHAT, &chat("new")));
    node.process.signal("TERM");
    node.process
        .wait(crate::harness::wait::SOON)
        .expect("it ends");
    node.start_again();
    eventually("it is deleted", || {
        (node.admin("GET", &path(&old)).status() == 404).then_some(())
    });
    assert_contains(&node.shown(&path(&new)).to_string(), &["new"]);
    node.records_exactly(2);
}

pub fn a_confined_erasure_spares_namesakes(store: &dyn Store) {
    let upstream = Upstream::chat();
    let node = Node::start(&store.under(logging(upstream.address)));
    let ids = ["north", "south", "west"].map(|name| {
        node.made("customers", &json!({"name": format!("{name}-inc")}));
        node.made(
            "teams",
            &json!({"name": name, "customer": format!("{name}-inc"), "log_content": true}),
        );
        let key =
            node.made_key(&json!({"name": name, "team": name, "providers": [{"name": "openai"}]}));
        logged(
            &node,
            &Ask::post(CHAT, &chat("hi"))
                .bearer(&key)
                .header("x-tyr-user", "greta"),
        )
    });
    let requests = || node.shown("/api/usage/summary?user=greta")["total"]["requests"].clone();
    eventually("all are counted", || (requests() == 3).then_some(()));
    let erase = |body| node.call("POST", "/api/content/erase", &body);
    for invalid in [
        json!({"user": "greta", "team": ""}),
        json!({"user": "greta", "team": "north", "customer": "north-inc"}),
        json!({"key": "north", "team": "north"}),
    ] {
        assert_eq!(erase(invalid).status(), 400);
    }
    for (body, statuses, left) in [
        (
            json!({"user": "greta", "team": "north"}),
            [404, 200, 200],
            2,
        ),
        (
            json!({"user": "greta", "customer": "west-inc"}),
            [404, 200, 404],
            1,
        ),
    ] {
        assert_eq!(served(erase(body)).json()["records"], 1);
        assert_eq!(
            ids.each_ref()
                .map(|id| node.admin("GET", &path(id)).status()),
            statuses
        );
        assert_eq!(requests(), left);
    }
}

#[test]
fn what_an_exempt_provider_or_a_trusted_tool_gets_is_masked_in_the_log() {
    let mock = Mock::start();
    let tools = mcp::server(&["send"], |_, _, input| {
        Some(format!("sent to {}", input["to_id"]))
    });
    let fields =
        "action: mask, restore: true, trusted_tools: [files/send], except_providers: [openai]";
    let mut conf = guarded(mock.address, fields).limited("log_content: true\nmcp: {tools: ['*']}");
    conf.more += &format!(
        "{ENCRYPTION}mcp_servers: [{{name: files, url: 'http://{}/mcp', allow_private_addresses: true}}]\n",
        tools.address
    );
    let node = Node::start(&conf);
    let call = json!({"name": "files__send", "arguments": {"to_id": EMAIL}});
    let asking = chat(&format!(r#"[[mock tool=f args='{{"to":"{EMAIL}"}}']]"#));
    for request in [
        mcp::request("2025-11-25", "tools/call", call),
        Ask::post(CHAT, &asking),
        Ask::post(CHAT, &with(asking.clone(), &json!({"stream": true}))),
    ] {
        let content = node.shown(&path(&logged(&node, &request)));
        assert_masked(&content["input"].to_string());
        assert_masked(&content["output"].to_string());
    }
    // Tyr reads the server's other lists in the background, so the call need not be its last request.
    let seen = tools.seen();
    let mut bodies = seen.iter().map(|it| String::from_utf8_lossy(&it.body));
    let call = bodies.find(|body| body.contains("tools/call"));
    assert_contains(&call.expect("a call"), &[EMAIL]);
}

#[test]
fn erasures_reach_snapshots_and_outlast_a_restore() {
    let mock = Mock::start();
    let mut node = Node::start(&logging(mock.address));
    for user in ["greta", "hans"] {
        logged(
            &node,
            &Ask::post(CHAT, &chat(user)).header("x-tyr-user", user),
        );
    }
    node.records_exactly(2);
    node.printed("backup saved.db");
    node.printed("backup tyr.schema-1.db");
    served(node.call("POST", "/api/content/erase", &json!({"user": "greta"})));
    let users = |node: &Node, file: &str, table: &str| -> String {
        let database = rusqlite::Connection::open(node.folder().join(file)).unwrap();
        let select = format!(
            "SELECT coalesce(group_concat(DISTINCT user_name), '') FROM {table} WHERE user_name NOT LIKE 'erased-%'"
        );
        database.query_one(&select, [], |row| row.get(0)).unwrap()
    };
    let tables = ["usage_record", "content_blob"];
    assert_eq!(
        tables.map(|table| users(&node, "tyr.schema-1.db", table)),
        ["hans"; 2]
    );
    served(node.call("POST", "/api/content/erase", &json!({"key": "demo"})));
    node.process.kill();
    let restored = node.command(&format!(
        "restore saved.db --conf {}",
        node.conf_path().display()
    ));
    assert_eq!((restored.code, &*restored.stderr), (0, ""));
    for file in ["tyr.db", "tyr.schema-1.db"] {
        assert_eq!(
            tables.map(|table| users(&node, file, table)),
            ["hans", ""],
            "{file}"
        );
    }
}
