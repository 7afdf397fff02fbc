//! The exact response cache.

use std::sync::{Arc, Barrier};

use super::*;
use crate::harness::Connection;
use crate::harness::upstream::{chat_chunk, chat_end};

const HIT: &str = "tyr; hit";
const MISS: &str = "tyr; fwd=miss";

fn caching(upstream: SocketAddr, lines: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream);
    conf.providers = conf
        .providers
        .replace("x-mock", "x-reason, x-site, x-tenant");
    let lines = format!("cache: {{ttl: 1h}}\n{lines}");
    conf.keys = conf::key("demo", KEY, &lines) + &conf::key("other", OTHER_KEY, &lines);
    conf.more = USERS.to_owned();
    conf
}

fn status_of(answer: &Answer) -> String {
    answer.header("cache-status").unwrap_or_default().to_owned()
}

fn status(node: &Node, request: &Ask) -> String {
    status_of(&node.ask(request))
}

pub fn a_hit_has_the_same_bytes_and_is_reported_as_a_saving(store: &dyn Store) {
    let mock = Mock::start();
    let node = Node::start(&store.under(caching(
        mock.address,
        "rate_limits: [{requests: 8, every: 1h}]",
    )));
    let body = |stream| with(chat("hi"), &json!({"stream": stream, "max_tokens": 99}));
    for (path, stream) in [
        (CHAT, false),
        (CHAT, true),
        ("/v1/messages", false),
        ("/v1/messages", true),
    ] {
        let [first, second] = [(); 2].map(|()| served(node.post(path, &body(stream))));
        assert_eq!(first.text(), second.text());
        assert_eq!(first.header("cache-status"), Some(MISS));
        assert_eq!(status_of(&second), HIT);
        assert!(second.header("age").is_some());
        assert_eq!(
            second
                .header("content-type")
                .unwrap()
                .contains("event-stream"),
            stream
        );
    }
    assert_eq!(
        (mock.requests(), node.post(CHAT, &body(false)).status()),
        (4, 429)
    );
    for path in [
        "/api/usage/summary",
        "/api/usage/summary?group_by=key&every=1d",
    ] {
        let totals = eventually("the report has all requests", || {
            Some(node.shown(path)["data"][0].clone()).filter(|it| it["requests"] == 8)
        });
        assert_eq!(
            (&totals["cache_hits"], &totals["saved_nano_usd"]),
            (&json!(4), &totals["cost_nano_usd"]),
            "{totals}"
        );
    }
}

#[test]
fn entries_are_separate_and_clients_can_skip_them() {
    let upstream = Upstream::chat();
    let node = Node::start(&caching(upstream.address, ""));
    let plain = || Ask::post(CHAT, &chat("hi"));
    for (index, (request, expected)) in [
        (
            plain().header("cache-control", "no-store"),
            "tyr; fwd=bypass",
        ),
        (plain(), MISS),
        (plain(), HIT),
        (plain().bearer(OTHER_KEY), MISS),
        (plain().header("x-tyr-user", "ann"), MISS),
        (plain().header("x-tyr-user", "bob"), MISS),
        (plain().header("x-tyr-user", "ann"), HIT),
        (plain().header("openai-beta", "x"), MISS),
        (
            plain().header("x-tenant", "north").header("x-site", "1"),
            MISS,
        ),
        (
            plain().header("x-tenant", "south").header("x-site", "1"),
            MISS,
        ),
        (
            plain().header("x-site", "1").header("x-tenant", "north"),
            HIT,
        ),
        // The provider does not get the first, and the others differ for each transmission.
        (plain().header("x-openwebui-user-id", "7"), HIT),
        (plain().header("x-request-id", "order-1"), HIT),
        (plain().header("x-stainless-retry-count", "1"), HIT),
        (plain().header("traceparent", "00-1-2-01"), HIT),
        (
            Ask::post(CHAT, &with(chat("hi"), &json!({"unknown": 1}))),
            MISS,
        ),
        (plain().header("cache-control", "max-age=600"), HIT),
        (
            plain().header("cache-control", "No-Cache"),
            "tyr; fwd=request",
        ),
        (
            Ask::post(
                CHAT,
                &with(chat("hi"), &json!({"cache": {"no-cache": true}})),
            ),
            "tyr; fwd=request",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(status(&node, &request), expected, "{index}");
    }
    assert!(!last_body(&upstream).contains("cache"));
    for (purge, other) in [(json!({"key": "demo"}), HIT), (json!({}), MISS)] {
        served(node.call("POST", "/api/cache/purge", &purge));
        assert_eq!(status(&node, &plain()), MISS);
        assert_eq!(status(&node, &plain().bearer(OTHER_KEY)), other);
    }
    node.made("guardrails", &json!({"name": "new", "type": "builtin", "detect": ["ip"], "check": ["response"], "global": true}));
    assert_eq!(
        status(&node, &plain()),
        MISS,
        "the new guardrail has not seen the entry"
    );
}

#[test]
fn errors_broken_streams_and_tool_calls_are_not_stored() {
    let mock = Mock::start();
    let node = Node::start(&caching(mock.address, ""));
    for directive in [
        "status=400",
        "tool=f",
        "close_clean_after=3",
        "error_after=3",
    ] {
        let body = with(
            chat(&format!("[[mock {directive}]]")),
            &json!({"stream": true}),
        );
        node.post(CHAT, &body);
        let before = mock.requests();
        node.post(CHAT, &body);
        assert_eq!(mock.requests(), before + 1, "{directive}");
    }
}

#[test]
fn entries_leave_by_age_and_by_size() {
    let mock = Mock::start();
    let node = Node::start(&caching(mock.address, "").server("cache_size: 1MiB"));
    let brief = Ask::post(CHAT, &with(chat("hi"), &json!({"cache": {"ttl": 1}})));
    node.ask(&brief);
    eventually("it expires", || {
        (status(&node, &brief) == MISS).then_some(())
    });
    let large = |index| Ask::post(CHAT, &chat(&format!("{index} [[mock big=50000]]")));
    (0..200).for_each(|index| _ = served(node.ask(&large(index))));
    assert_eq!(
        [199, 0].map(|index| status(&node, &large(index))),
        [HIT, MISS]
    );
}

#[test]
fn identical_requests_share_one_call_even_if_the_first_client_leaves() {
    for stream in [false, true] {
        let gate = Arc::new(Barrier::new(2));
        let upstream = Upstream::start({
            let gate = gate.clone();
            move |exchange| {
                if stream {
                    exchange.stream();
                    exchange.event(&chat_chunk("shared"));
                }
                gate.wait();
                exchange.left_within(std::time::Duration::from_millis(300));
                if !stream {
                    return exchange.json(200, &chat_completion("shared", 1, 1));
                }
                for event in chat_end(1, 1) {
                    exchange.event(&event);
                }
                exchange.event("[DONE]");
                exchange.end();
            }
        });
        let node = Node::start(&caching(upstream.address, ""));
        let open = |()| {
            let mut connection = Connection::open(node.data);
            connection.ask(&Ask::post(
                CHAT,
                &with(chat("hi"), &json!({"stream": stream})),
            ));
            connection
        };
        let first = open(());
        eventually("it is sent", || (upstream.count() == 1).then_some(()));
        let others = [(); 5].map(open);
        eventually("they wait", || {
            (node.metric("tyr_cache_waiting_requests", "") >= 5.0).then_some(())
        });
        first.leave();
        gate.wait();
        for mut other in others {
            let answer = other.answer();
            assert_eq!(
                answer.header("cache-status"),
                Some("tyr; fwd=miss; collapsed")
            );
            assert_contains(&answer.text(), &["shared"]);
        }
        assert_eq!(upstream.count(), 1);
    }
}

#[test]
fn rules_and_the_order_of_choices_separate_entries_but_weights_do_not() {
    let upstream = Upstream::chat();
    let with_order = |choices: &str| {
        let mut conf = caching(upstream.address, "");
        for name in ["small", "large"] {
            conf.models += &conf::model(name, "openai", "free", 100);
        }
        conf.models += &format!("  - {{name: writer, choices: [{choices}]}}\n");
        conf.more += "routing_rules: [{name: split, when: \"'x-tyr-split' in headers\", targets: \
                      [{provider: openai, model: small}, {provider: openai, model: large}]}]\n";
        conf
    };
    let node = Node::start(&with_order("openai/small, openai/large"));
    let plain = || Ask::post(CHAT, &with(chat("hi"), &json!({"model": "writer"})));
    for request in [plain(), plain().header("x-tyr-split", "1")] {
        assert_eq!(status(&node, &request), MISS);
        (0..20).for_each(|_| assert_eq!(status(&node, &request), HIT));
    }
    node.write_conf(&with_order("openai/large, openai/small"));
    served(node.admin("POST", "/api/reload"));
    assert_eq!(status(&node, &plain()), MISS);
}

#[test]
fn a_failure_with_status_200_is_not_stored() {
    let upstream = Upstream::start(|exchange| {
        let request = exchange.seen.json();
        let reason = format!("\"{}\"", exchange.seen.header("x-reason").unwrap());
        if request["stream"] != true {
            let body = chat_completion("half", 1, 1)
                .to_string()
                .replace("\"stop\"", &reason);
            return exchange.json(200, &body.parse().unwrap());
        }
        exchange.stream();
        exchange.event(&chat_chunk("half"));
        for event in chat_end(1, 1) {
            exchange.event(&event.replace("\"stop\"", &reason));
        }
        exchange.event("[DONE]");
        exchange.end();
    });
    let node = Node::start(&caching(upstream.address, ""));
    for (reason, calls) in [("length", 1), ("error", 2), ("abort", 2)] {
        for (path, stream) in [(CHAT, false), (CHAT, true), ("/v1/messages", true)] {
            let body = with(chat("hi"), &json!({"stream": stream, "max_tokens": 9}));
            let request = Ask::post(path, &body).header("x-reason", reason);
            let before = upstream.count();
            node.ask(&request);
            node.ask(&request);
            assert_eq!(upstream.count() - before, calls, "{reason} {path} {stream}");
        }
    }
}

#[test]
fn a_response_that_passed_unchecked_is_not_stored() {
    let upstream = Upstream::chat();
    let working = Upstream::start(|exchange| exchange.json(200, &json!({"action": "NONE"})));
    let failing = Upstream::start(|exchange| exchange.fail(500, &[]));
    for (service, fields, expected) in [
        (&working, "fail_open: true", HIT),
        (&failing, "fail_open: true", MISS),
        (&working, "sample: 0.000000001", MISS),
        (&working, "sample: 0.000000001, action: log", HIT),
    ] {
        let mut conf = caching(upstream.address, "");
        conf.more = format!(
            "guardrails: [{{name: names, type: generic, url: 'http://{}', check: [response], \
             allow_private_addresses: true, global: true, {fields}}}]\n",
            service.address
        );
        let node = Node::start(&conf);
        let statuses = [(); 2].map(|()| status_of(&served(node.post(CHAT, &chat("hi")))));
        assert_eq!(statuses, [MISS, expected], "{fields}");
    }
}
