//! Records name their session, and reports explain its cache misses.

use std::collections::HashSet;

use super::*;
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::exported::Exported;
use crate::harness::store::Store;

/// A provider of Anthropic's protocol that caches each prefix of a prompt, apart for each model and credential.
/// It loses its cache if a request has `x-mock: forget`, and refuses the credential `main` on `x-mock: full`.
fn caching_provider() -> Upstream {
    let cache = Mutex::new(HashSet::new());
    Upstream::start(move |exchange| {
        let (body, mut cache) = (exchange.seen.json(), cache.lock().unwrap());
        let account = exchange.seen.header("x-api-key").unwrap_or_default();
        match exchange.seen.header("x-mock") {
            Some("forget") => cache.clear(),
            Some("full") if account.contains("anthropic") => return exchange.fail(500, &[]),
            _ => {}
        }
        let blocks = |it: &Value| {
            it.as_array()
                .cloned()
                .unwrap_or_else(|| vec![json!({"text": it})])
        };
        let messages = body["messages"].as_array().unwrap().iter();
        let texts = blocks(&body["system"])
            .into_iter()
            .chain(messages.flat_map(|it| blocks(&it["content"])));
        let texts = Vec::from_iter(texts.filter_map(|it| it["text"].as_str().map(str::to_owned)));
        let mut prefix = format!("{account} {} {}", body["model"], body["tools"][0]["name"]);
        let (mut tokens, mut read) = (0, 0);
        for text in texts
            .iter()
            .filter(|it| !it.starts_with("x-anthropic-billing"))
        {
            prefix += text;
            tokens += text.len() / 4;
            if !cache.insert(prefix.clone()) {
                read = tokens;
            }
        }
        let usage = json!({"input_tokens": 0, "cache_read_input_tokens": read,
            "cache_creation_input_tokens": tokens - read, "output_tokens": 10});
        let response = json!({"id": "msg_1", "type": "message", "role": "assistant", "stop_reason": "end_turn",
            "content": [{"type": "text", "text": "ok"}], "usage": usage});
        exchange.json(200, &response);
    })
}

/// The model `opus` fails over to a second account. A miss costs $4.80 for a million tokens.
fn conf(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers += &crate::harness::conf::provider(
        "spare",
        "anthropic",
        upstream.address,
        "upstream-secret-spare-0001",
        "",
    );
    let price = "{input: 4, cache_read: 0.2, cache_write: 5, output: 20}";
    conf.models += &(model("opus", "anthropic", price, 128_000)
        + &model("sonnet", "anthropic", price, 128_000));
    conf.more += "governance: {users: {trusted_from: [127.0.0.1]}}\n";
    conf.models += &model("opus", "spare", price, 128_000);
    conf.keys = conf.keys.replace(
        "{name: anthropic}",
        "{name: anthropic}, {name: spare, weight: 0}",
    );
    conf
}

/// A conversation with a system prompt of 10,000 tokens, to which each turn adds 2,000.
struct Conversation<'a> {
    node: &'a Node,
    path: &'static str,
    body: Value,
    headers: Vec<(&'static str, &'static str)>,
}

impl<'a> Conversation<'a> {
    fn new(node: &'a Node, path: &'static str, session: &'static str) -> Self {
        let (system, schema) = (
            format!("{session:4.4}{}", words(9_999)),
            json!({"type": "object"}),
        );
        let mut body = json!({"model": "opus", "max_tokens": 100});
        if path == "/v1/messages" {
            (body["system"], body["messages"]) = (system.into(), json!([]));
            body["tools"] = json!([{"name": "read", "input_schema": schema}]);
        } else {
            body["messages"] = json!([{"role": "system", "content": system}]);
            body["tools"] =
                json!([{"type": "function", "function": {"name": "read", "parameters": schema}}]);
        }
        let headers = vec![("x-tyr-session", session)];
        Self {
            node,
            path,
            body,
            headers,
        }
    }

    fn edit(&mut self, old: &str, new: &str) {
        self.body = serde_json::from_str(&self.body.to_string().replacen(old, new, 1)).unwrap();
    }

    fn turn(&mut self, mock: &str) {
        let messages = self.body["messages"].as_array_mut().unwrap();
        let number = messages.len() / 2;
        messages.push(json!({"role": "user", "content": format!("u{number:03}{}", words(1_999))}));
        let ask = Ask::post(self.path, &self.body).header("x-mock", mock);
        let ask = self
            .headers
            .iter()
            .fold(ask, |ask, (name, value)| ask.header(name, value));
        served(self.node.ask(&ask));
        self.body["messages"]
            .as_array_mut()
            .unwrap()
            .push(json!({"role": "assistant", "content": "ok"}));
    }
}

/// Returns a session once it has this many requests.
fn session(node: &Node, id: &str, requests: usize) -> Value {
    eventually("the session has its requests", || {
        let response = node.admin("GET", &format!("/api/sessions/{id}"));
        Some(response.json()).filter(|it| it["session"]["requests"] == requests)
    })
}

pub fn each_miss_has_its_cause_and_cost(store: &dyn Store) {
    let upstream = caching_provider();
    let node = Node::start(&store.under(conf(&upstream)));
    // The second conversation is translated.
    for (path, id) in [("/v1/messages", "native"), ("/v1/chat/completions", "chat")] {
        let mut agent = Conversation::new(&node, path, id);
        agent.turn("");
        agent.turn("");
        agent.turn("forget");
        for (old, new) in [
            ("u001", "edit"),
            (&id[..4], "edit"),
            ("\"read\"", "\"write\""),
        ] {
            agent.edit(old, new);
            agent.turn("");
        }
        agent.edit("opus", "sonnet");
        agent.turn("");
        agent.turn("");
        let turns = session(&node, id, 8)["data"].take();
        let misses = turns.as_array().unwrap().iter().map(|it| &it["cache_miss"]);
        let misses = Vec::from_iter(
            misses.map(|it| json!([it["cause"], it["tokens"], it["cost_nano_usd"]])),
        );
        let miss = |cause: &str, tokens: u64| json!([cause, tokens, tokens * 4_800]);
        let none = json!([null, null, null]);
        let expected = [
            none.clone(),
            none.clone(),
            miss("provider", 14_000),
            miss("history", 4_000),
            miss("system", 18_000),
            miss("tools", 20_000),
            miss("model", 22_000),
            none,
        ];
        assert_eq!(misses, expected, "{id}");
        assert_eq!(turns[2]["cache_miss"]["cached_by"], turns[1]["request_id"]);
    }
    let report = node.printed("usage --by cache-miss,model");
    assert_contains(
        &report,
        &[
            "model, sonnet",
            "44,000",
            "$0.21",
            "156,000",
            "tools: The tools changed.",
        ],
    );
    assert_contains(
        &node.printed("usage --by cache-miss --session chat --csv"),
        &["tools,1,0,20000,0,0,0,0.096,"],
    );
    assert_contains(
        &node.printed("sessions list"),
        &["native", "$0.37", "model, tools, system, provider, history"],
    );
    assert_contains(
        &node.printed("sessions show chat"),
        &["anthropic/main", "history", "$0.019", "Only append"],
    );
    assert_contains(&node.printed("usage --by session"), &["native", "chat"]);
    assert_contains(
        &node.admin("GET", "/sessions").text(),
        &["id=native", "The tools changed."],
    );
    let page = node.admin("GET", "/sessions/one?id=chat").text();
    assert_eq!(page.matches("<rect class=\"failures\"").count(), 5);
    assert_contains(
        &node.admin("GET", "/usage?group_by=team,cache_miss").text(),
        &["Cost of the misses", "$0.75"],
    );
}

#[test]
fn a_failover_is_a_miss_of_the_account() {
    let upstream = caching_provider();
    let node = Node::start(&conf(&upstream));
    let mut agent = Conversation::new(&node, "/v1/messages", "task");
    agent.turn("");
    agent.turn("full");
    let misses = session(&node, "task", 2)["session"]["cache_misses"].take();
    assert_eq!(
        misses,
        json!([{"cause": "account", "misses": 1, "tokens": 12_000, "cost_nano_usd": 57_600_000}])
    );
    assert_contains(
        &node.printed("sessions show task"),
        &["spare/main", "account (failover)"],
    );
}

#[test]
fn another_cache_key_is_another_account() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf(""));
    let texts = ["a", "b", "c", "d", "UNCACHED"];
    for (messages, cache_key) in [(1, "first"), (3, "first"), (5, "second")] {
        let body = json!({"model": "gpt", "instructions": words(5_000), "input": turns(&texts[..messages]),
            "prompt_cache_key": cache_key});
        served(node.ask(&Ask::post("/v1/responses", &body).header("x-tyr-session", "task")));
    }
    assert_eq!(
        session(&node, "task", 3)["session"]["cache_misses"][0]["cause"],
        "account"
    );
}

#[test]
fn a_lead_sees_only_the_turns_from_while_the_key_was_in_the_team() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf(""));
    for team in ["web", "payroll"] {
        node.made("teams", &json!({"name": team}));
    }
    let key = |team| json!({"name": "moved", "team": team, "providers": [{"name": "anthropic"}]});
    let secret = node.made_key(&key("payroll"));
    served(node.ask(&claude_code(&["a"]).bearer(&secret)));
    assert_eq!(
        node.call("PUT", "/api/virtual-keys/moved", &key("web"))
            .status(),
        200
    );
    served(node.ask(&claude_code(&["a", "b", "c"]).bearer(&secret)));
    session(&node, "session", 2);
    let permissions = json!([{"resource": "usage", "operations": ["read"]}]);
    node.made(
        "roles",
        &json!({"name": "lead", "teams": ["web"], "permissions": permissions}),
    );
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    let shown = node.call_as(
        token["value"].as_str().unwrap(),
        "GET",
        "/api/sessions/session",
        &Value::Null,
    );
    assert_eq!(shown.json()["session"]["requests"], 1);
    assert_eq!(shown.json()["data"].as_array().unwrap().len(), 1);
    assert!(!shown.text().contains("payroll"));
}

#[test]
fn records_name_the_session_and_the_subagent_of_each_client() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf(""));
    let long = "x".repeat(65);
    let hashed = cluster_store::sessions::bounded_id(long.as_bytes());
    let clients: [(&[(&str, &str)], Value); 10] = [
        (&[("x-claude-code-session-id", "s")], json!(["s", null])),
        (
            &[
                ("x-claude-code-session-id", "s"),
                ("x-claude-code-agent-id", "a"),
            ],
            json!(["s", "a"]),
        ),
        (
            &[("session-id", "s"), ("thread-id", "s")],
            json!(["s", null]),
        ),
        (
            &[("session-id", "s"), ("thread-id", "a")],
            json!(["s", "a"]),
        ),
        (&[("x-session-id", "s")], json!(["s", null])),
        (
            &[("x-session-id", "a"), ("x-parent-session-id", "s")],
            json!(["s", "a"]),
        ),
        (
            &[
                ("x-tyr-session", "ticket 7/é"),
                ("session-id", "s"),
                ("thread-id", "s"),
            ],
            json!(["ticket 7/é", null]),
        ),
        (&[("x-tyr-session", &long)], json!([hashed, null])),
        (
            &[("x-tyr-session", ""), ("thread-id", "a")],
            json!([null, null]),
        ),
        (&[], json!([null, null])),
    ];
    let record = |ask: &Ask| {
        let path = format!(
            "/api/usage/{}",
            served(node.ask(ask)).header("x-request-id").unwrap()
        );
        eventually("the record is stored", || {
            Some(node.admin("GET", &path)).filter(|it| it.status() == 200)
        })
        .json()
    };
    for (headers, expected) in clients {
        let record = record(
            &headers
                .iter()
                .fold(codex(&["hi"]), |ask, (name, value)| ask.header(name, value)),
        );
        assert_eq!(
            json!([record["session"], record["agent"]]),
            expected,
            "{headers:?}"
        );
    }
    assert_contains(&node.printed(&format!("sessions show {long}")), &[&hashed]);
    let of_gemini = |texts: &[&str], key: &str| {
        let body = json!({"model": "gpt", "instructions": words(2_000), "input": turns(texts)});
        record(
            &Ask::post("/v1/responses", &body)
                .bearer(key)
                .header("user-agent", "GeminiCLI/0.40.0"),
        )["session"]
            .take()
    };
    let first = of_gemini(&["task"], KEY);
    assert!(first.is_string());
    assert_eq!(of_gemini(&["task", "a", "b"], KEY), first);
    assert_ne!(of_gemini(&["other task"], KEY), first);
    assert_ne!(of_gemini(&["task"], OTHER_KEY), first);
}

#[test]
fn digests_depend_on_the_key_and_stay_in_the_database() {
    let (provider, exported) = (Provider::start(), Exported::new());
    let node = Node::start(&exported.under(provider.conf("")));
    let ids = [(KEY, "a"), (KEY, "a"), (KEY, "b"), (OTHER_KEY, "a")].map(|(key, id)| {
        let response = served(
            node.ask(
                &codex(&["a", "b", "c"])
                    .bearer(key)
                    .header("x-tyr-session", id),
            ),
        );
        response.header("x-request-id").unwrap().to_owned()
    });
    exported.await_ids(&ids);
    let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
    let distinct = database.query_row(
        "SELECT count(DISTINCT cache_facts) FROM usage_record",
        [],
        |row| row.get(0),
    );
    assert_eq!(distinct, Ok(2));
    let one = format!("/api/usage/{}", ids[0]);
    let shown = ["/api/usage", &one, "/api/sessions/a?key=demo"].map(|path| node.shown(path));
    for text in shown
        .into_iter()
        .chain(exported.records())
        .map(|it| it.to_string())
    {
        assert!(
            text.contains("\"session\":") && !text.contains("cache_facts"),
            "{text}"
        );
    }
    let ambiguous = node.admin("GET", "/api/sessions/a");
    assert_eq!(ambiguous.status(), 409);
    assert_contains(&ambiguous.text(), &["'demo'", "'other'"]);
    assert_eq!(node.admin("GET", "/api/sessions/c").status(), 404);
    assert_contains(
        &node.admin("GET", "/sessions/one?id=a").text(),
        &["key=demo", "key=other"],
    );
    assert_eq!(
        node.shown("/api/requests?session=b")["data"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

pub fn an_erasure_takes_the_ids_of_sessions_and_keeps_their_totals(store: &dyn Store) {
    let upstream = caching_provider();
    let node = Node::start(&store.under(conf(&upstream)));
    for (user, id) in [("ann-smith", "ann-smith-1"), ("bob", "bob-1")] {
        let mut agent = Conversation::new(&node, "/v1/messages", id);
        agent
            .headers
            .extend([("x-tyr-user", user), ("x-claude-code-agent-id", user)]);
        agent.turn("");
        agent.turn("forget");
        session(&node, id, 2);
    }
    let paths = [
        "usage",
        "sessions",
        "usage/summary?group_by=cache-miss,session,agent,user",
        "usage/summary?group_by=agent,user",
    ];
    let totals = || paths.map(|path| node.shown(&format!("/api/{path}"))["total"].take());
    let before = totals();
    assert_eq!(
        node.call("POST", "/api/content/erase", &json!({"user": "ann-smith"}))
            .status(),
        200
    );
    assert_eq!(totals(), before);
    for path in paths {
        let text = node.shown(&format!("/api/{path}")).to_string();
        assert!(
            !text.contains("ann-smith") && text.contains("bob"),
            "{path}: {text}"
        );
    }
}
