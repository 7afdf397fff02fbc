//! Requests are balanced among the endpoints of a provider.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

/// One provider with an endpoint for each server. `fields`: more of each endpoint.
fn conf(servers: &[(&Upstream, &str)], lines: &str) -> Conf {
    let mut conf = Conf::empty();
    let mut endpoints = String::new();
    for (server, fields) in servers {
        let address = server.address;
        writeln!(
            endpoints,
            "      - {{base_url: 'http://{address}/v1'{fields}}}"
        )
        .unwrap();
    }
    conf.providers = format!(
        "  - name: openai\n    kind: openai\n    allow_private_addresses: true\n    \
         keys: [{{name: main, value: {OPENAI_SECRET}}}]\n    \
         retries: {{max: 3, backoff_min: 1ms, backoff_max: 5ms}}\n{lines}    endpoints:\n{endpoints}"
    );
    conf.models = "  - {name: m, provider: openai, price: free}\n".into();
    conf.keys = format!("  - name: demo\n    value: {KEY}\n    providers: [{{name: openai}}]\n");
    conf
}

fn servers<const COUNT: usize>() -> [Upstream; COUNT] {
    std::array::from_fn(|_| Upstream::chat())
}

/// A server that answers with the status in `status`.
fn with_status(status: &Arc<AtomicU16>) -> Upstream {
    let status = Arc::clone(status);
    Upstream::start(move |exchange| match status.load(Ordering::SeqCst) {
        200 => exchange.json(200, &chat_completion("pong", 1, 1)),
        status => exchange.fail(status, &[]),
    })
}

/// The request of one turn in a conversation.
fn turn(conversation: usize, turn: usize) -> Value {
    let mut messages = vec![json!({"role": "system", "content": "You are helpful."})];
    for number in 0..=turn {
        messages.push(json!({"role": "user", "content": format!("{conversation}: {number}")}));
        messages.push(json!({"role": "assistant", "content": "yes"}));
    }
    messages.pop();
    json!({"model": "m", "messages": messages, "max_tokens": 5})
}

/// Asks each conversation's next question. Returns the server that got it.
fn ask_all(node: &Node, servers: &[&Upstream], number: usize) -> Vec<SocketAddr> {
    let conversations = 0..60;
    let ask = |conversation| {
        let before: Vec<usize> = servers.iter().map(|server| server.count()).collect();
        assert_eq!(node.post(CHAT, &turn(conversation, number)).status(), 200);
        let mut now = servers.iter().zip(before);
        let (server, _) = now
            .find(|(server, before)| server.count() > *before)
            .unwrap();
        server.address
    };
    conversations.map(ask).collect()
}

fn endpoints(node: &Node) -> BTreeMap<String, Value> {
    let health = node.admin("GET", "/api/health/providers").json();
    let endpoints = health["providers"][0]["endpoints"].as_array().unwrap();
    let by_url = endpoints
        .iter()
        .map(|one| (one["base_url"].as_str().unwrap().to_owned(), one.clone()));
    by_url.collect()
}

fn state(node: &Node, server: &Upstream) -> String {
    let url = format!("http://{}/v1", server.address);
    endpoints(node)[&url]["state"].as_str().unwrap().to_owned()
}

#[test]
fn a_conversation_stays_with_the_endpoint_that_has_it_cached() {
    let all = servers::<4>();
    let all: Vec<&Upstream> = all.iter().collect();
    let with: Vec<_> = all.iter().map(|server| (*server, "")).collect();
    // Nodes that do not know each other agree.
    let nodes = [0, 1, 2].map(|_| Node::start(&conf(&with, "")));
    let first = ask_all(&nodes[0], &all, 0);
    for (number, node) in nodes.iter().enumerate() {
        assert_eq!(ask_all(node, &all, number + 1), first);
    }
    let used: BTreeMap<_, usize> = first.iter().fold(BTreeMap::new(), |mut used, server| {
        *used.entry(server).or_default() += 1;
        used
    });
    assert_eq!(used.len(), 4, "{used:?}");
    // Without the first endpoint only its own conversations move.
    let less = Node::start(&conf(&with[1..], ""));
    let moved = ask_all(&less, &all, 1);
    for (before, after) in first.iter().zip(moved) {
        assert_eq!(*before == after, *before != all[0].address);
    }
    // A session header says more than the text.
    let asked: Vec<usize> = all.iter().map(|server| server.count()).collect();
    for conversation in 0..20 {
        let ask = Ask::post(CHAT, &turn(conversation, 0)).bearer(KEY);
        let answer = nodes[0].ask(&ask.header("x-claude-code-session-id", "one"));
        assert_eq!(answer.status(), 200);
    }
    let more = all
        .iter()
        .zip(asked)
        .map(|(server, before)| server.count() - before);
    assert_eq!(more.max(), Some(20));
}

#[test]
fn a_failing_endpoint_gets_no_more_requests_until_it_works_again() {
    let status = Arc::new(AtomicU16::new(500));
    let (failing, fine) = (with_status(&status), Upstream::chat());
    let node = Node::start(&conf(
        &[(&failing, ""), (&fine, "")],
        "    balancing: least_requests\n",
    ));
    let ask = || assert_eq!(node.post(CHAT, &turn(0, 0)).status(), 200);
    eventually("the failure", || {
        ask();
        (state(&node, &failing) == "failed").then_some(())
    });
    let before = failing.count();
    (0..20).for_each(|_| ask());
    assert!(
        failing.count() - before <= 2,
        "{}",
        failing.count() - before
    );
    status.store(200, Ordering::SeqCst);
    eventually("the recovery", || {
        ask();
        (state(&node, &failing) == "healthy").then_some(())
    });
}

#[test]
fn the_second_priority_is_used_only_if_the_first_fails() {
    let status = Arc::new(AtomicU16::new(200));
    let (first, second) = (with_status(&status), Upstream::chat());
    let with = [(&second, ", priority: 2"), (&first, ", priority: 1")];
    let node = Node::start(&conf(&with, ""));
    for conversation in 0..20 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert_eq!((first.count(), second.count()), (20, 0));
    status.store(503, Ordering::SeqCst);
    for conversation in 0..20 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert_eq!(second.count(), 20);
}

#[test]
fn the_nearest_endpoint_that_works_is_used() {
    let status = Arc::new(AtomicU16::new(200));
    let (far, region, zone) = (Upstream::chat(), Upstream::chat(), with_status(&status));
    let with = [
        (&far, ", region: us, zone: a"),
        (&region, ", region: eu, zone: b"),
        (&zone, ", region: eu, zone: a"),
    ];
    let mut conf = conf(&with, "");
    conf.more = "cluster: {region: eu, zone: a}\n".into();
    let node = Node::start(&conf);
    let ask_20 = || {
        for conversation in 0..20 {
            assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
        }
        [&far, &region].map(|server| server.count())
    };
    assert_eq!((ask_20(), zone.count()), ([0, 0], 20));
    status.store(503, Ordering::SeqCst);
    assert_eq!(ask_20(), [0, 20]);
}

#[test]
fn an_endpoint_whose_health_check_fails_gets_no_requests() {
    let status = Arc::new(AtomicU16::new(500));
    let checked = Arc::clone(&status);
    let sick = Upstream::start(move |exchange| match exchange.seen.path.as_str() {
        "/health" => exchange.reply(checked.load(Ordering::SeqCst), &[], b"checked"),
        _ => exchange.json(200, &chat_completion("pong", 1, 1)),
    });
    let fine = Upstream::chat();
    let check = "    health_check: {path: /health, every: 100ms}\n";
    let node = Node::start(&conf(&[(&sick, ""), (&fine, "")], check));
    eventually("the failed check", || {
        (state(&node, &sick) == "failed").then_some(())
    });
    node.await_log(&[&format!("{}/v1", sick.address), "becomes unhealthy"]);
    let used = |server: &Upstream| {
        let seen = server.seen();
        seen.iter().filter(|seen| seen.path != "/health").count()
    };
    for conversation in 0..20 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert_eq!((used(&sick), used(&fine)), (0, 20));
    status.store(200, Ordering::SeqCst);
    eventually("a passed check", || {
        (state(&node, &sick) == "healthy").then_some(())
    });
    // The earlier conversations stay where their prompts are cached.
    for conversation in 20..40 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert!(used(&sick) > 0);
    // Checks carry no credential.
    let seen = sick.seen();
    let mut checks = seen.iter().filter(|seen| seen.path == "/health");
    assert!(checks.all(|seen| seen.header("authorization").is_none()));
}

const RESERVE: &str = "{name: reserve, value: spare, weight: 0}";

/// Two endpoints and three attempts, with `keys` beside the main one.
fn with_keys([first, second]: &[Upstream; 2], keys: &str) -> Node {
    let mut conf = conf(&[(first, ""), (second, "")], "");
    let providers = conf.providers.replace("max: 3", "max: 2");
    conf.providers = providers.replace("keys: [", &format!("keys: [{keys}, "));
    Node::start(&conf)
}

#[test]
fn a_retry_at_another_endpoint_takes_a_key_that_has_not_failed() {
    for status in [500, 429] {
        let servers = [0, 1].map(|_| {
            Upstream::start(
                move |exchange| match exchange.seen.header("authorization") {
                    Some("Bearer spare") => exchange.json(200, &chat_completion("pong", 1, 1)),
                    _ => exchange.fail(status, &[]),
                },
            )
        });
        let node = with_keys(
            &servers,
            &format!("{{name: other, value: more}}, {RESERVE}"),
        );
        for conversation in 0..10 {
            assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
        }
    }
}

#[test]
fn the_reserve_key_comes_before_a_key_that_cools_down_at_another_endpoint() {
    let spare_only = Upstream::start(|exchange| match exchange.seen.header("authorization") {
        Some("Bearer spare") => exchange.json(200, &chat_completion("pong", 1, 1)),
        _ => exchange.fail(500, &[]),
    });
    let limited = Upstream::start(|exchange| match exchange.seen.header("authorization") {
        Some("Bearer spare") => exchange.json(200, &chat_completion("pong", 1, 1)),
        Some("Bearer more") => exchange.fail(500, &[]),
        _ => exchange.fail(429, &[("retry-after", "60")]),
    });
    let node = Node::start(&conf(&[(&limited, "")], ""));
    assert_eq!(node.post(CHAT, &turn(0, 0)).status(), 429);

    // `other` fails at both endpoints, which leaves one attempt for `main` or the reserve.
    let mut conf = conf(&[(&spare_only, ""), (&limited, ", priority: 2")], "");
    let keys = format!("keys: [{{name: other, value: more, weight: 1000000}}, {RESERVE}, ");
    conf.providers = conf
        .providers
        .replace("max: 3", "max: 2")
        .replace("keys: [", &keys);
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(node.post(CHAT, &turn(1, 0)).status(), 200);
    assert_eq!((spare_only.count(), limited.count()), (2, 2));
}

#[test]
fn a_failing_endpoint_is_no_reason_to_use_the_reserve_key() {
    let servers = [500, 200].map(|status| with_status(&Arc::new(AtomicU16::new(status))));
    let node = with_keys(&servers, RESERVE);
    for conversation in 0..20 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert!(servers[0].count() > 0);
    for seen in servers[1].seen() {
        assert_ne!(seen.header("authorization"), Some("Bearer spare"));
    }
}

#[test]
fn a_request_is_retried_while_the_other_endpoint_is_in_a_cooldown() {
    let paused = Upstream::start(|exchange| exchange.fail(503, &[("retry-after", "60")]));
    let requests = AtomicU16::new(0);
    let flaky = Upstream::start(
        move |exchange| match requests.fetch_add(1, Ordering::SeqCst) {
            1 => exchange.fail(500, &[]),
            _ => exchange.json(200, &chat_completion("pong", 1, 1)),
        },
    );
    let node = Node::start(&conf(&[(&paused, ""), (&flaky, ", priority: 2")], ""));
    for conversation in 0..2 {
        assert_eq!(node.post(CHAT, &turn(conversation, 0)).status(), 200);
    }
    assert_eq!((paused.count(), flaky.count()), (1, 3));
}

#[test]
fn an_endpoint_in_a_cooldown_is_used_if_the_other_one_keeps_failing() {
    for status in [401, 500] {
        let requests = AtomicU16::new(0);
        let paused =
            Upstream::start(
                move |exchange| match requests.fetch_add(1, Ordering::SeqCst) {
                    0 => exchange.fail(503, &[("retry-after", "60")]),
                    _ => exchange.json(200, &chat_completion("pong", 1, 1)),
                },
            );
        let answer = Arc::new(AtomicU16::new(200));
        let servers = [paused, with_status(&answer)];
        let node = with_keys(
            &servers,
            &format!("{{name: other, value: more}}, {RESERVE}"),
        );
        let ask = |conversation| node.post(CHAT, &turn(conversation, 0)).status();
        let mut first = 0..60;
        assert!(first.any(|it| ask(it) == 200 && servers[0].count() == 1));
        answer.store(status, Ordering::SeqCst);
        for conversation in 0..10 {
            assert_eq!(ask(conversation), 200, "{status}");
        }
    }
}
