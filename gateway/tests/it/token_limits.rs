//! Limits of tokens: what they count, how they follow the prompt cache, and how requests wait for them.

use std::sync::Mutex;
use std::sync::mpsc::{SyncSender, sync_channel};

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{ANTHROPIC_SECRET, KEY, OPENAI_SECRET, model, provider};
use crate::harness::node::number;
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Connection, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";

fn send(node: &Node, path: &str, body: &Value) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(path, body).bearer(KEY));
    connection
}

/// A provider that answers each request once the test allows it.
fn held(
    script: fn(&mut crate::harness::upstream::Exchange, &dyn Fn()),
) -> (Upstream, SyncSender<()>) {
    let (allow, allowed) = sync_channel(100);
    let allowed = Mutex::new(allowed);
    let wait = move || allowed.lock().unwrap().recv().unwrap_or_default();
    (
        Upstream::start(move |exchange| script(exchange, &wait)),
        allow,
    )
}

/// A turn of one conversation, whose prompt has about 10,000 tokens.
fn long_turn(stream: bool) -> Value {
    let messages = json!([{"role": "user", "content": "abc ".repeat(10_000)}]);
    json!({"model": "claude-haiku-4-5", "max_tokens": 100, "stream": stream, "messages": messages})
}

#[test]
fn each_count_has_its_own_counter_and_formula() {
    let upstream = Upstream::start(|exchange| {
        let mut response = chat_completion("pong", 1_000, 20);
        response["usage"]["prompt_tokens_details"] = json!({"cached_tokens": 900});
        exchange.json(200, &response);
    });
    let counts = [
        "",
        "count: input",
        "count: output",
        "count: all",
        "count: provider",
    ];
    let limits = counts.map(|count| format!("{{tokens: 100000, every: 1h, {count}}}"));
    let lines = format!("profile: azure\nrate_limits: [{}]", limits.join(", "));
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, &lines)
        + &provider(
            "anthropic",
            "anthropic",
            upstream.address,
            ANTHROPIC_SECRET,
            "",
        );
    let node = Node::start(&conf);
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 4_000)).status(), 200);
    node.limits_at_rest();
    for (name, used) in [
        ("", 120.0),
        ("/count:input", 100.0),
        ("/count:output", 20.0),
        ("/count:all", 1_020.0),
        ("/count:provider", 5_000.0),
    ] {
        let limit = node.limit(&format!("provider/openai/tokens/1h/sliding{name}"));
        assert_eq!(number(&limit["used"]), used, "{limit}");
    }

    let mut four = chat("gpt-4o-mini", 4_000);
    four["n"] = 4.into();
    assert_eq!(node.post(CHAT, &four).status(), 200);
    node.limits_at_rest();
    let limit = node.limit("provider/openai/tokens/1h/sliding/count:provider");
    assert_eq!(number(&limit["used"]), 5_000.0 + 1_000.0 + 4.0 * 4_000.0);

    let by_provider = json!([{"tokens": 1, "every": "1m", "count": "provider"}]);
    let of_requests = json!([{"requests": 1, "every": "1m", "count": "all"}]);
    let unknown = json!({"name": "own", "kind": "openai", "base_url": "https://llm.example.com/v1",
        "rate_limits": by_provider});
    for (kind, body, cause) in [
        (
            "providers",
            unknown,
            "does not know how provider 'own' counts",
        ),
        (
            "teams",
            json!({"name": "a", "rate_limits": by_provider}),
            "valid only in limits of",
        ),
        (
            "teams",
            json!({"name": "a", "rate_limits": of_requests}),
            "needs `tokens`",
        ),
    ] {
        let refused = node.call("POST", &format!("/api/{kind}"), &body);
        assert_eq!(refused.status(), 400, "{}", refused.text());
        assert_contains(&refused.text(), &["/rate_limits/0/count", cause]);
    }
}

#[test]
fn a_reservation_expects_the_cache_and_a_strict_one_waits_for_its_report() {
    let (upstream, allow) = held(|exchange, wait| {
        let usage =
            json!({"input_tokens": 500, "cache_read_input_tokens": 9_500, "output_tokens": 1});
        exchange.stream();
        wait();
        for event in [
            json!({"type": "message_start", "message": {"usage": usage}}),
            json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "a"}}),
        ] {
            exchange.event(&event.to_string());
        }
        wait();
        exchange.event(r#"{"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":1}}"#);
        exchange.event(r#"{"type":"message_stop"}"#);
        exchange.end();
    });
    let limits = "rate_limits: [{tokens: 100000, every: 1h}, {tokens: 100000, every: 2h, enforcement: strict}]";
    let node = Node::start(&Conf::for_upstream(upstream.address).limited(limits));
    let limit = |every: &str| node.limit(&format!("virtual_key/demo/tokens/{every}/sliding"));
    let reserved = |every| number(&limit(every)["reserved"]);
    // The first response teaches what is cached. The second can overshoot by that and by the slack.
    for (turn, estimate, bound) in [
        (1, 10_000.0..11_000.0, 0.0..1.0),
        (2, 500.0..700.0, 34_500.0..34_600.0),
    ] {
        let mut connection = send(&node, MESSAGES, &long_turn(true));
        eventually("it runs", || (upstream.count() == turn).then_some(()));
        assert!(estimate.contains(&reserved("1h")), "{}", limit("1h"));
        assert!(bound.contains(&number(&limit("1h")["overshoot_bound"])));
        assert!(reserved("2h") > 10_000.0, "{}", limit("2h"));
        allow.send(()).unwrap();
        // The second turn expects a response as short as the first.
        let likely = [600.0, 501.0][turn - 1];
        eventually("it is corrected", || {
            ([reserved("1h"), reserved("2h")] == [likely, 600.0]).then_some(())
        });
        allow.send(()).unwrap();
        assert_eq!(connection.answer().status(), 200);
        node.limits_at_rest();
    }

    for group in ["team", "model", "credential"] {
        eventually("the report has it", || {
            let report = node.shown(&format!("/api/usage/summary?group_by={group}"));
            (report["data"][0]["cached_input_ratio"] == 0.95).then_some(())
        });
    }
    assert_contains(&node.printed("usage"), &["CACHED", "95 %"]);
    assert_contains(
        &node.admin("GET", "/usage").text(),
        &["Cached share", "95 %"],
    );
    node.records_exactly(2);
    let trace = node.printed("requests --trace");
    assert!(
        trace.starts_with("second,input,output,cached\n0.000,10000,1,9500\n"),
        "{trace}"
    );
    assert_eq!(trace.lines().count(), 3, "{trace}");
}

#[test]
fn a_long_conversation_goes_on_under_a_small_limit_and_another_one_does_not_start() {
    let upstream = Upstream::start(|exchange| {
        let cache =
            ["cache_creation_input_tokens", "cache_read_input_tokens"][exchange.number.min(1)];
        let usage = json!({"input_tokens": 10, cache: 10_000, "output_tokens": 1});
        exchange.json(200, &json!({"type": "message", "usage": usage}));
    });
    let limit = "rate_limits: [{tokens: 12000, every: 1h}]";
    let node = Node::start(&Conf::for_upstream(upstream.address).limited(limit));
    for (system, status) in [("one", 200), ("one", 200), ("two", 429), ("one", 200)] {
        let mut turn = long_turn(false);
        turn["system"] = system.into();
        let answer = node.post(MESSAGES, &turn);
        assert_eq!(answer.status(), status, "{}", answer.text());
        node.limits_at_rest();
    }
}

#[test]
fn a_conversation_waits_for_its_cache_and_moves_when_the_wait_is_over() {
    let (upstream, allow) = held(|exchange, wait| {
        wait();
        let usage =
            json!({"input_tokens": 100, "cache_read_input_tokens": 9_900, "output_tokens": 1});
        exchange.json(200, &json!({"type": "message", "usage": usage}));
    });
    let conf = |timeout: &str| {
        let limit =
            format!("rate_limits: [{{tokens: 12000, every: 1h, queue: {{timeout: {timeout}}}}}]");
        let mut conf = Conf::for_upstream(upstream.address);
        conf.providers = provider("home", "anthropic", upstream.address, "sk-home", &limit)
            + &provider("other", "anthropic", upstream.address, "sk-other", "");
        conf.models = model("m", "home", "free", 100)
            + &model("m", "other", "free", 100)
            + "  - {name: both, choices: [home/m, other/m]}\n";
        conf.keys = format!(
            "  - {{name: demo, value: {KEY}, providers: [{{name: home}}, {{name: other}}]}}\n"
        );
        conf
    };
    let node = Node::start(&conf("5m"));
    let first_turn =
        json!({"model": "both", "max_tokens": 100, "messages": long_turn(false)["messages"]});
    let mut later_turn = first_turn.clone();
    let answered = ["assistant", "user"].map(|role| json!({"role": role, "content": "ok"}));
    later_turn["messages"]
        .as_array_mut()
        .unwrap()
        .extend(answered);
    // Each turn belongs to a conversation that this node has not seen, so that none counts as cached.
    let conversations = std::cell::Cell::new(0);
    let of_another = |turn: &Value| {
        let mut turn = turn.clone();
        turn["system"] = conversations
            .replace(conversations.get() + 1)
            .to_string()
            .into();
        turn
    };
    // Returns a request that has reached the provider, and the secret of its account.
    let start = |body: &Value| {
        let before = upstream.count();
        let connection = send(&node, MESSAGES, &of_another(body));
        let seen = eventually("it runs", || upstream.seen().into_iter().nth(before));
        (connection, seen.header("x-api-key").unwrap().to_owned())
    };
    let finish = |connections: Vec<Connection>| {
        connections.iter().for_each(|_| allow.send(()).unwrap());
        connections
            .into_iter()
            .for_each(|mut it| assert_eq!(it.answer().status(), 200));
        node.limits_at_rest();
    };
    finish(vec![start(&later_turn).0]);

    let (running, _) = start(&later_turn);
    let (newcomer, account) = start(&first_turn);
    assert_eq!(account, "sk-other");
    let waiting = send(&node, MESSAGES, &of_another(&later_turn));
    eventually("it waits", || {
        (node.metric("tyr_queued_requests", "") == 1.0).then_some(())
    });
    finish(vec![running, newcomer, waiting]);
    assert_eq!(
        upstream.seen().pop().unwrap().header("x-api-key"),
        Some("sk-home")
    );

    node.write_conf(&conf("50ms"));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    let [(running, first), (moved, second)] = [(); 2].map(|()| start(&later_turn));
    assert_eq!([first, second], ["sk-home", "sk-other"]);
    finish(vec![running, moved]);
}

#[test]
fn a_request_waits_for_reservations_and_leaves_with_its_client() {
    for limit in [
        "rate_limits: [{tokens: 1000, every: 1h, QUEUE}]",
        "rate_limits: [{tokens: 1000, every: 1h, enforcement: strict, QUEUE}]",
        "budgets: [{limit_usd: 0.0006, every: never, QUEUE}]",
        "budgets: [{limit_usd: 0.0006, every: never, enforcement: strict, QUEUE}]",
    ] {
        let (upstream, allow) = held(|exchange, wait| {
            wait();
            exchange.json(200, &chat_completion("pong", 1, 1));
        });
        let conf =
            |queue| Conf::for_upstream(upstream.address).limited(&limit.replace("QUEUE", queue));
        let node = Node::start(&conf("queue: {max: 2, timeout: 5m}"));
        let request = chat("gpt-4o-mini", 700);
        let await_waiting = |count: f64| {
            eventually("they wait", || {
                (node.metric("tyr_queued_requests", "") == count).then_some(())
            });
        };
        let mut first = send(&node, CHAT, &request);
        eventually("it runs", || (upstream.count() == 1).then_some(()));
        let [leaving, mut second] = [(); 2].map(|()| send(&node, CHAT, &request));
        await_waiting(2.0);
        assert_contains(&node.post(CHAT, &request).text(), &["its queue is full"]);
        leaving.leave();
        let waits = |outcome| node.metric("tyr_queue_wait_seconds_count", outcome);
        eventually("it has left", || {
            (waits("outcome=\"client_gone\"") == 1.0).then_some(())
        });
        await_waiting(1.0);
        (0..2).for_each(|_| allow.send(()).unwrap());
        assert!(
            !first
                .answer()
                .header("server-timing")
                .unwrap()
                .contains("queue")
        );
        let answer = second.answer();
        assert_eq!(answer.status(), 200, "{limit}: {}", answer.text());
        assert!(
            answer
                .header("server-timing")
                .unwrap()
                .contains("queue;dur=")
        );
        assert_eq!(waits("outcome=\"admitted\""), 1.0);
        node.limits_at_rest();

        // Without a wait, or after one, the refusal is not final.
        let _third = send(&node, CHAT, &request);
        eventually("it runs", || (upstream.count() == 3).then_some(()));
        for (queue, has_waited) in [
            ("queue: {timeout: 0s}", false),
            ("queue: {timeout: 50ms}", true),
        ] {
            node.write_conf(&conf(queue));
            assert_eq!(node.admin("POST", "/api/reload").status(), 200);
            let refused = node.post(CHAT, &request);
            let retry = ["retry-after", "x-should-retry"].map(|name| refused.header(name));
            assert_eq!(
                retry,
                [Some("1"), Some("true")],
                "{limit}: {}",
                refused.text()
            );
            assert_eq!(
                refused.header("server-timing").unwrap().contains("queue"),
                has_waited
            );
        }
        allow.send(()).unwrap();
    }
}

#[test]
fn a_limit_of_requests_waits_only_with_a_queue_that_outlasts_its_window() {
    let upstream = Upstream::chat();
    for (limit, status) in [
        ("every: 1s, queue: {timeout: 5m}", 200),
        ("every: 1h, queue: {timeout: 5m}", 429),
        ("every: 1h", 429),
    ] {
        let limit = format!("rate_limits: [{{requests: 1, {limit}}}]");
        let node = Node::start(&Conf::for_upstream(upstream.address).limited(&limit));
        let statuses = [(); 2].map(|()| node.post(CHAT, &chat("gpt-4o-mini", 5)).status());
        assert_eq!(statuses, [200, status], "{limit}");
    }
}
