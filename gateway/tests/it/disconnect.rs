//! A client that leaves after every k-th frame leaves exactly one usage record,
//! never a zero once output was relayed, and nothing reserved.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET, model, provider};
use crate::harness::events::Events;
use crate::harness::node::number;
use crate::harness::upstream::{chat_chunk, chat_completion, chat_end};
use crate::harness::{Ask, Conf, Connection, Mock, Node, Upstream, eventually};

/// Tokens the mock would send, one frame each, slowly enough to leave between them.
const TOKENS: usize = 8;
const DIRECTIVES: &str = "[[mock tokens=8 token_ms=40]]";

fn chat() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "stream": true, "messages": [{"role": "user", "content": DIRECTIVES}]});
    Ask::post("/v1/chat/completions", &body)
}

fn completions() -> Ask {
    let body = json!({"model": "gpt-3.5-turbo-instruct", "stream": true, "prompt": DIRECTIVES});
    Ask::post("/v1/completions", &body)
}

fn responses() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "stream": true, "input": DIRECTIVES});
    Ask::post("/v1/responses", &body)
}

fn messages() -> Ask {
    let body = json!({"model": "claude-haiku-4-5", "max_tokens": 100, "stream": true,
        "messages": [{"role": "user", "content": DIRECTIVES}]});
    Ask::post("/v1/messages", &body)
}

/// True when the event shows a piece of the answer's text.
fn has_text(event: &Value) -> bool {
    let chat = event["choices"][0]["delta"]["content"]
        .as_str()
        .is_some_and(|text| !text.is_empty());
    let completion = event["choices"][0]["text"]
        .as_str()
        .is_some_and(|text| !text.is_empty());
    let kind = event["type"].as_str().unwrap_or_default();
    chat || completion || kind == "response.output_text.delta" || kind == "content_block_delta"
}

/// Reads `frames` frames, leaves, and tells how many of them showed text.
fn leave_after(node: &Node, ask: &Ask, frames: usize) -> usize {
    let mut connection = Connection::open(node.data);
    connection.ask(ask);
    assert_eq!(connection.head().expect("a head").status, 200);
    let mut events = Events::of(&mut connection);
    let mut shown = 0;
    for _ in 0..frames {
        let event = events.data().expect("the stream is longer");
        shown += usize::from(event.data != "[DONE]" && has_text(&event.json()));
    }
    connection.leave();
    shown
}

fn every_frame(ask: &Ask, frames: usize) {
    let mock = Mock::start();
    let conf = Conf::for_upstream(mock.address)
        .limited("rate_limits: [{tokens: 100000000, every: 1h}, {concurrent: 100}]\nbudgets: [{limit_usd: 100, every: 1d}]");
    let node = Node::start(&conf);
    let mut charged = 0;
    for frame in 0..frames {
        let shown = leave_after(&node, ask, frame);
        let records = node.records_exactly(frame + 1);
        let record = &records[frame];
        assert_eq!(
            record.end_reason, "client_gone",
            "after {frame} frames: {record:?}"
        );
        assert_eq!(
            record.basis,
            if record.output + record.input > 0 {
                "partial_estimate"
            } else {
                "none"
            }
        );
        if shown > 0 {
            assert!(
                record.output > 0,
                "{shown} frames with text were relayed: {record:?}"
            );
            assert!(record.input > 0 && record.cost_nano_usd > 0, "{record:?}");
        }
        assert!(
            record.output <= 2 * TOKENS as u64 + 8,
            "no more than was written: {record:?}"
        );
        charged += record.input + record.output;
    }
    for unit in ["tokens", "concurrent", "usd"] {
        assert_eq!(
            number(&node.settled("demo", unit)["reserved"]),
            0.0,
            "{unit}"
        );
    }
    let used = number(&node.settled("demo", "tokens")["used"]);
    assert_eq!(
        used, charged as f64,
        "the limit was charged what the records say"
    );
    let cancelled = mock.stats()["cancelled"].as_u64().unwrap_or_default();
    assert!(
        cancelled >= frames as u64 - 1,
        "the provider was cancelled {cancelled} times of {frames}"
    );
}

#[test]
fn with_complete_each_stream_is_charged_whole_wherever_its_client_leaves() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address).limited(EVENTUAL);
    let with_complete = "    on_disconnect: complete\n    keys:";
    conf.providers = conf.providers.replace("    keys:", with_complete);
    let node = Node::start(&conf);
    let mut streams = 0;
    for (ask, frames) in [
        (chat(), TOKENS),
        (completions(), TOKENS - 1),
        (responses(), TOKENS + 3),
        (messages(), TOKENS + 1),
    ] {
        for frame in 0..frames {
            leave_after(&node, &ask, frame);
        }
        streams += frames;
    }
    for record in node.records_exactly(streams) {
        let charged = (record.basis.as_str(), record.output);
        assert_eq!(charged, ("reported", TOKENS as u64), "{record:?}");
    }
    assert_eq!(mock.stats()["cancelled"], 0);
    assert_eq!(number(&node.settled("demo", "usd")["reserved"]), 0.0);
}

#[test]
fn chat_streams_leave_one_record_each() {
    every_frame(&chat(), TOKENS);
}

#[test]
fn completion_streams_leave_one_record_each() {
    every_frame(&completions(), TOKENS - 1);
}

#[test]
fn responses_streams_leave_one_record_each() {
    every_frame(&responses(), TOKENS + 3);
}

#[test]
fn messages_streams_leave_one_record_each() {
    every_frame(&messages(), TOKENS + 1);
}

#[test]
fn a_client_that_leaves_after_the_last_event_is_a_success() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    for ask in [chat(), messages(), responses()] {
        let before = node.records().len();
        let mut connection = Connection::open(node.data);
        connection.ask(&ask);
        connection.head().expect("a head");
        let mut events = Events::of(&mut connection);
        loop {
            let event = events.data().expect("a last event");
            let last = ["[DONE]", "\"message_stop\"", "\"response.completed\""];
            if last.iter().any(|mark| event.data.contains(mark)) {
                break;
            }
        }
        connection.leave();
        let record = node.records_exactly(before + 1).remove(before);
        assert_eq!(
            (record.end_reason.as_str(), record.basis.as_str()),
            ("success", "reported"),
            "{record:?}"
        );
    }
}

#[test]
fn a_client_that_leaves_between_the_last_event_and_the_end_is_a_success() {
    let upstream = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("pong"));
        for data in chat_end(9, 4) {
            exchange.event(&data);
        }
        exchange.event("[DONE]");
        exchange.left_within(Duration::from_secs(10));
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let mut connection = Connection::open(node.data);
    connection.ask(&chat());
    connection.head().expect("a head");
    let mut events = Events::of(&mut connection);
    while events.data().expect("the stream goes on").data != "[DONE]" {}
    connection.leave();
    let record = node.records_exactly(1).remove(0);
    let found = (
        record.end_reason.as_str(),
        record.basis.as_str(),
        record.output,
    );
    assert_eq!(found, ("success", "reported", 4), "{record:?}");
}

#[test]
fn a_client_that_leaves_a_unary_call_leaves_one_record() {
    let mock = Mock::start();
    let node = Node::start(
        &Conf::for_upstream(mock.address).limited("rate_limits: [{tokens: 100000, every: 1h}]"),
    );
    let body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "[[mock ttft=2000]]"}]});
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post("/v1/chat/completions", &body));
    crate::harness::eventually("the provider is asked", || {
        (mock.requests() == 1).then_some(())
    });
    connection.leave();
    let record = node.records_exactly(1).remove(0);
    assert_eq!(
        (record.end_reason.as_str(), record.output),
        ("client_gone", 20),
        "{record:?}"
    );
    assert_eq!(number(&node.settled("demo", "tokens")["reserved"]), 0.0);
}

#[test]
fn a_request_whose_client_left_before_it_was_read_is_not_sent() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address).server("threads: 1"));
    let ask = chat().bearer(KEY);
    // Leaves an idle connection to the provider, on which a request would be sent at once.
    assert_eq!(node.ask(&ask).status(), 200);
    node.process.signal("STOP");
    let mut connection = Connection::open(node.data);
    connection.ask(&ask);
    connection.leave();
    node.process.signal("CONT");
    let records = node.records_exactly(2);
    let left = records.iter().find(|it| it.end_reason == "client_gone");
    assert_eq!(left.map(|it| (it.attempts, it.cost_nano_usd)), Some((0, 0)));
    assert_eq!(upstream.count(), 1);
}

#[test]
fn a_busy_thread_does_not_parse_the_requests_of_clients_that_have_left() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address).server("threads: 1"));
    let ask = chat().bearer(KEY);
    node.process.signal("STOP");
    for _ in 0..100 {
        let mut connection = Connection::open(node.data);
        connection.ask(&ask);
        connection.leave();
    }
    node.process.signal("CONT");
    assert_eq!(node.ask(&ask).status(), 200);
    let records = eventually("the record of the last request", || {
        Some(node.records()).filter(|all| all.iter().any(|it| it.end_reason == "success"))
    });
    // Only a request that was parsed has a record.
    assert!(records.len() < 50, "{}", records.len());
    assert_eq!(upstream.count(), 1);
}

#[test]
fn hidden_reasoning_is_charged_if_the_client_leaves_just_before_the_end() {
    let (left, has_left) = std::sync::mpsc::sync_channel(1);
    let has_left = std::sync::Mutex::new(has_left);
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("42"));
        let _ = has_left.lock().expect("no panic").recv();
        // A provider's last events follow its text after a moment.
        exchange.left_within(Duration::from_millis(100));
        for event in chat_end(10, 4_000) {
            exchange.event(&event);
        }
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += "  - {name: gpt-6-luna, provider: openai, price: catalogue}\n";
    let node = Node::start(&conf);
    let body = json!({"model": "gpt-6-luna", "stream": true,
        "messages": [{"role": "user", "content": "hi"}]});
    let mut count = 0;
    // A busy machine may miss the short wait.
    crate::harness::eventually("the usage is read", || {
        leave_after(&node, &Ask::post("/v1/chat/completions", &body), 1);
        left.send(()).expect("the provider waits");
        count += 1;
        (node.records_exactly(count)[count - 1].output == 4_000).then_some(())
    });
}

/// Leaves a request for `name` once the provider has it. Returns the output tokens that were
/// charged, if the provider could send its 4,000.
fn charged_after_leaving(field: &str, limit: &str, name: &str, stream: bool) -> Option<u64> {
    let (cancelled, was_cancelled) = std::sync::mpsc::sync_channel(1);
    let (left, has_left) = std::sync::mpsc::sync_channel(1);
    let has_left = std::sync::Mutex::new(has_left);
    let upstream = Upstream::start(move |exchange| {
        if stream {
            exchange.stream();
            exchange.event(&chat_chunk("42"));
        }
        let _ = has_left.lock().expect("no panic").recv();
        let closed = exchange.left_within(Duration::from_secs(2));
        cancelled.send(closed.is_some()).expect("the test waits");
        if !stream {
            return exchange.json(200, &chat_completion("42", 10, 4_000));
        }
        exchange.event(&chat_chunk("more"));
        for event in chat_end(10, 4_000) {
            exchange.event(&event);
        }
        exchange.event("[DONE]");
        exchange.end();
    });
    let mut conf = Conf::for_upstream(upstream.address).limited(limit);
    conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, field)
        + &provider(
            "anthropic",
            "anthropic",
            upstream.address,
            OPENAI_SECRET,
            "",
        );
    let price = match name {
        "unlisted" => "{input: 1, output: 10}",
        _ => "catalogue",
    };
    conf.models = model(name, "openai", price, 4_096);
    let node = Node::start(&conf);
    let body = json!({"model": name, "stream": stream,
        "messages": [{"role": "user", "content": "hi"}]});
    let ask = Ask::post("/v1/chat/completions", &body);
    if stream {
        leave_after(&node, &ask, 1);
    } else {
        let mut connection = Connection::open(node.data);
        connection.ask(&ask);
        crate::harness::eventually("the provider has it", || {
            (upstream.count() == 1).then_some(())
        });
        connection.leave();
    }
    left.send(()).expect("the provider waits");
    let was_cancelled = was_cancelled.recv().expect("the provider reports");
    let record = node.records_exactly(1).remove(0);
    assert_eq!(record.end_reason, "client_gone", "{record:?}");
    assert_eq!(number(&node.settled("demo", "usd")["reserved"]), 0.0);
    (!was_cancelled).then_some(record.output)
}

const STRICT: &str = "budgets: [{limit_usd: 1, every: 1d, enforcement: strict}]";
const EVENTUAL: &str = "budgets: [{limit_usd: 1, every: 1d}]";

#[test]
fn a_strict_limit_is_charged_what_the_provider_does_not_show() {
    for (name, stream) in [
        ("gpt-6-luna", true),
        ("unlisted", true),
        ("gpt-4o-mini", true),
        ("gpt-4o-mini", false),
    ] {
        let charged = charged_after_leaving("", STRICT, name, stream);
        assert_eq!(charged, Some(4_000), "{name}");
    }
}

#[test]
fn other_requests_are_cancelled_by_default() {
    assert_eq!(
        charged_after_leaving("", EVENTUAL, "gpt-4o-mini", true),
        None
    );
    assert_eq!(charged_after_leaving("", EVENTUAL, "unlisted", true), None);
}

#[test]
fn on_disconnect_overrides_the_default() {
    let complete = charged_after_leaving("on_disconnect: complete", EVENTUAL, "unlisted", true);
    assert_eq!(complete, Some(4_000));
    let cancel = charged_after_leaving("on_disconnect: cancel", STRICT, "unlisted", true);
    assert_eq!(cancel, None);
}

#[test]
fn without_a_client_only_output_delays_the_idle_timeout() {
    let audio = json!({"choices": [{"index": 0, "delta": {"audio": {"data": "AAAA"}}}]});
    for (part, output) in [
        (": ping\n\n".to_owned(), None),
        (format!("data: {audio}\n\n"), Some(4_000)),
    ] {
        let upstream = Upstream::start(move |exchange| {
            exchange.stream();
            exchange.event(&chat_chunk("42"));
            for _ in 0..30 {
                exchange.chunk(part.as_bytes());
                exchange.left_within(Duration::from_millis(200));
            }
            for event in chat_end(10, 4_000) {
                exchange.event(&event);
            }
            exchange.event("[DONE]");
            exchange.end();
        });
        let mut conf = Conf::for_upstream(upstream.address).limited(STRICT);
        let fields = "on_disconnect: complete\ntimeouts: {idle: 2s}";
        conf.providers = provider("openai", "openai", upstream.address, OPENAI_SECRET, fields)
            + &provider(
                "anthropic",
                "anthropic",
                upstream.address,
                OPENAI_SECRET,
                "",
            );
        let node = Node::start(&conf);
        leave_after(&node, &chat(), 1);
        let record = node.records_exactly(1).remove(0);
        let reported = (record.basis == "reported").then_some(record.output);
        assert_eq!(reported, output, "{record:?}");
    }
}
