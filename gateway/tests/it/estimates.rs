//! What a request is charged if its provider reports no usage.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::client::Connection;
use crate::harness::conf::{self, KEY};
use crate::harness::upstream::{chat_chunk, chat_completion, chat_end};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

fn conf(upstream: &Upstream, limits: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models = conf::model("m", "openai", "{input: 1, output: 1}", 8_000);
    conf.keys = conf::key("demo", KEY, limits);
    conf
}

/// The prompt has about 1,000 tokens.
fn ask(path: &str, stream: bool) -> Ask {
    let messages = json!([{"role": "user", "content": "abc ".repeat(1_000)}]);
    let body = json!({"model": "m", "max_tokens": 300, "stream": stream, "messages": messages});
    Ask::post(path, &body).bearer(KEY)
}

#[test]
fn a_translated_client_gets_the_estimate_that_is_charged() {
    let text = "abc ".repeat(50);
    let upstream = Upstream::start(move |exchange| {
        if exchange.seen.json()["stream"] != true {
            return exchange.json(200, &chat_completion(&text, 0, 0));
        }
        exchange.stream();
        for event in [chat_chunk(&text)].iter().chain(&chat_end(0, 0)) {
            exchange.event(event);
        }
        exchange.event("[DONE]");
        exchange.end();
    });
    let node = Node::start(&conf(&upstream, ""));
    let whole = node.ask(&ask("/v1/messages", false)).json();
    let stream = node.ask(&ask("/v1/messages", true)).text();
    let delta = stream.lines().find(|it| it.contains(r#""message_delta""#));
    let delta: Value = serde_json::from_str(&delta.unwrap()["data: ".len()..]).unwrap();
    for (record, response) in node.records_exactly(2).iter().zip([whole, delta]) {
        assert_eq!((&*record.basis, record.output), ("partial_estimate", 50));
        assert!((1_000..1_050).contains(&record.input), "{record:?}");
        let usage = &response["usage"];
        assert_eq!(
            [&usage["input_tokens"], &usage["output_tokens"]],
            [record.input, 50]
        );
    }
}

#[test]
fn a_lost_connection_is_charged_unless_it_was_an_idle_one() {
    let upstream = Upstream::start(|exchange| match exchange.number {
        0 | 2 => exchange.hang_up(),
        _ => exchange.json(200, &chat_completion("pong", 1_000, 200)),
    });
    let node = Node::start(&conf(&upstream, "").server("threads: 1"));
    for _ in 0..2 {
        assert_eq!(node.ask(&ask("/v1/chat/completions", false)).status(), 200);
    }
    let records = node.records_exactly(3);
    let found = Vec::from_iter(records.iter().map(|it| (&*it.basis, it.output)));
    assert_eq!(
        found,
        [
            ("reported", 200),
            ("partial_estimate", 300),
            ("reported", 200)
        ]
    );
    assert_eq!(upstream.count(), 4);
}

#[test]
fn a_whole_response_is_read_after_its_client_has_left_and_takes_no_slot_from_it() {
    let (go_on, gate) = std::sync::mpsc::sync_channel::<()>(0);
    let gate = std::sync::Mutex::new(gate);
    let upstream = Upstream::start(move |exchange| {
        if exchange.number == 0 {
            gate.lock().unwrap().recv().ok();
        }
        exchange.json(200, &chat_completion("pong", 1_000, 77));
    });
    let node = Node::start(&conf(&upstream, "rate_limits: [{concurrent: 1}]"));
    let mut connection = Connection::open(node.data);
    connection.ask(&ask("/v1/chat/completions", false));
    eventually("the provider has it", || {
        (upstream.count() == 1).then_some(())
    });
    connection.leave();
    eventually("the slot is free", || {
        (node.ask(&ask("/v1/chat/completions", false)).status() == 200).then_some(())
    });
    drop(go_on);
    let left = &node.records_exactly(2)[0];
    assert_eq!(
        (&*left.end_reason, &*left.basis, left.output),
        ("client_gone", "reported", 77)
    );
}

#[test]
fn a_crash_leaves_one_record_of_each_long_request_and_short_ones_write_no_more() {
    let upstream = Upstream::start(|exchange| match exchange.seen.json()["stream"] == true {
        true => {
            exchange.stream();
            exchange.event(&chat_chunk("word"));
            exchange.left_within(Duration::from_secs(60));
        }
        false if exchange.number == 0 => exchange.json(200, &chat_completion("pong", 1_000, 200)),
        false => _ = exchange.left_within(Duration::from_secs(60)),
    });
    let budget = "budgets: [{limit_usd: 1, every: never, enforcement: strict}]";
    let mut conf = conf(&upstream, budget);
    conf.providers = conf::provider(
        "openai",
        "openai",
        upstream.address,
        "sk-provider",
        "on_disconnect: cancel",
    ) + &conf::provider(
        "anthropic",
        "anthropic",
        upstream.address,
        "sk-provider",
        "",
    );
    let mut node = Node::start(&conf);
    node.ask(&ask("/v1/chat/completions", false));
    let short = node.records_exactly(1).remove(0);
    assert!(node.checkpoints().is_empty() || short.duration_ms >= 800);

    let [ended, _stream, _whole] = [true, true, false].map(|stream| {
        let mut connection = Connection::open(node.data);
        let id = format!("order-{}", upstream.count());
        connection.ask(&ask("/v1/chat/completions", stream).header("x-request-id", &id));
        eventually("the provider has it", || {
            upstream
                .seen()
                .iter()
                .any(|it| it.header("x-request-id") == Some(&id))
                .then_some(())
        });
        connection
    });
    for seen in &upstream.seen()[1..] {
        node.await_checkpoint(seen.header("x-request-id").unwrap());
    }
    ended.leave();
    node.records_exactly(2);
    eventually("its checkpoint ends", || {
        node.checkpoints().contains(r#""records":[]"#).then_some(())
    });
    for _ in 0..2 {
        node.process.kill();
        node.start_again();
        let records = node.records_exactly(4);
        let mut found = Vec::from_iter(records.iter().map(|it| (&*it.end_reason, it.output)));
        found.sort_unstable();
        let expected = [
            ("client_gone", 1),
            ("shutdown", 1),
            ("shutdown", 200),
            ("success", 200),
        ];
        assert_eq!(found, expected);
        let crashed = node.shown("/api/usage?id=order-3");
        assert_eq!(crashed["data"][0]["details"]["reason"], "node_crashed");
        let cost = policy::NanoUsd(records.iter().map(|it| it.cost_nano_usd).sum());
        let used = node.standing_of("demo", "usd")["used"]
            .as_str()
            .unwrap()
            .to_owned();
        assert_eq!(policy::NanoUsd::from_decimal(&used), Ok(cost));
    }
}

#[test]
fn a_crash_charges_what_a_stream_has_produced_since_its_first_checkpoint() {
    let is_saved = Arc::new(Barrier::new(2));
    let may_continue = Arc::clone(&is_saved);
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("word"));
        may_continue.wait();
        exchange.event(&chat_chunk(&"abc ".repeat(250)));
        exchange.left_within(Duration::from_secs(60));
    });
    let mut conf = conf(&upstream, "");
    let cancels = "on_disconnect: cancel";
    conf.providers = conf::provider("openai", "openai", upstream.address, "sk-provider", cancels)
        + &conf::provider(
            "anthropic",
            "anthropic",
            upstream.address,
            "sk-provider",
            "",
        );
    let mut node = Node::start(&conf);
    let mut connection = Connection::open(node.data);
    connection.ask(&ask("/v1/chat/completions", true).header("x-request-id", "growing"));
    node.await_checkpoint("growing");
    let first = node.checkpoints().lines().count();
    is_saved.wait();
    eventually("the checkpoint is written again", || {
        (node.checkpoints().lines().count() > first).then_some(())
    });
    node.process.kill();
    node.start_again();
    let record = node.records_exactly(1).remove(0);
    assert_eq!(record.end_reason, "shutdown");
    assert!((200..=300).contains(&record.output), "{}", record.output);
}
