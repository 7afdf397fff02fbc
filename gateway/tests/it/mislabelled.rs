//! Providers that label a stream of events as something else, or not at all.

use std::sync::Mutex;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde_json::json;

use crate::harness::events::{End, Events};
use crate::harness::upstream::{chat_chunk, chat_end};
use crate::harness::{Ask, Conf, Connection, Exchange, Node, Upstream};

const LABELS: [&str; 6] = [
    "",
    "content-type:\r\n",
    "content-type: text/plain; charset=utf-8\r\n",
    "content-type: application/octet-stream\r\n",
    "content-type: application/json\r\n",
    "content-type: TEXT/Event-Stream\r\n",
];

fn chat() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "stream": true, "messages": [{"role": "user", "content": "hi"}]});
    Ask::post("/v1/chat/completions", &body)
}

fn begin(exchange: &mut Exchange, label: &str) {
    let head = format!("HTTP/1.1 200 OK\r\n{label}transfer-encoding: chunked\r\n\r\n");
    exchange.raw(head.as_bytes());
}

#[test]
fn they_are_streams_all_the_same() {
    for label in LABELS {
        let (next, wait) = sync_channel::<()>(0);
        let wait = Mutex::new(wait);
        let upstream = Upstream::start(move |exchange| {
            begin(exchange, label);
            // The first bytes may come one by one.
            for byte in b"data: " {
                exchange.chunk(&[*byte]);
            }
            exchange.chunk(format!("{}\n\n", chat_chunk("one")).as_bytes());
            wait.lock().expect("one at a time").recv().expect("a word");
            for data in chat_end(7, 20) {
                exchange.event(&data);
            }
            exchange.event("[DONE]");
            exchange.end();
        });
        let node = Node::start(&Conf::for_upstream(upstream.address));
        let mut connection = Connection::open(node.data);
        connection.ask(&chat());
        let head = connection.head().expect("a head");
        let kind = head.header("content-type").expect("a content type");
        assert!(kind.to_lowercase().starts_with("text/event-stream"));
        assert_eq!(head.header("x-accel-buffering"), Some("no"));
        let mut events = Events::of(&mut connection);
        assert_eq!(events.data().expect("the first").data, chat_chunk("one"));
        next.send(()).expect("the provider waits");
        let rest = events.rest();
        assert_eq!(rest.last().map(|event| event.data.as_str()), Some("[DONE]"));
        // The client did not ask for usage, so its chunk is not for it.
        assert_eq!(rest.len(), 2, "{label}: {rest:?}");
        let record = node.records_exactly(1).remove(0);
        let found = (record.basis.as_str(), record.input, record.output);
        assert_eq!(found, ("reported", 7, 20), "{label}: {record:?}");
    }
}

/// A client that waits for a head would give up.
#[test]
fn one_that_begins_with_silence_is_kept_alive() {
    let upstream = Upstream::start(|exchange| {
        begin(exchange, "content-type: text/plain\r\n");
        exchange.left_within(Duration::from_secs(20));
    });
    let conf = Conf::for_upstream(upstream.address).server("keep_alive: 50ms");
    let node = Node::start(&conf);
    let mut connection = Connection::open(node.data);
    connection.ask(&chat());
    let head = connection.head().expect("a head");
    assert_eq!(head.header("content-type"), Some("text/event-stream"));
    let mut events = Events::of(&mut connection);
    for _ in 0..2 {
        assert!(events.next().expect("a comment").comment.is_some());
    }
}

#[test]
fn a_lost_one_ends_with_an_error_event() {
    for label in LABELS {
        let upstream = Upstream::start(move |exchange| {
            begin(exchange, label);
            exchange.event(&chat_chunk("one"));
            exchange.reset();
        });
        let node = Node::start(&Conf::for_upstream(upstream.address));
        let mut connection = Connection::open(node.data);
        connection.ask(&chat());
        connection.head().expect("a head");
        let mut events = Events::of(&mut connection);
        let all = events.rest();
        assert_eq!(events.end, Some(End::Clean), "{label}");
        let last = all.last().expect("an error").json();
        assert!(last["error"]["message"].is_string(), "{label}: {all:?}");
    }
}

#[test]
fn a_document_in_answer_to_a_stream_stays_what_it_is() {
    for body in [
        r#"{"error":{"message":"no streams here","code":null}}"#,
        "\n  {\"choices\":[{\"index\":0,\"message\":{\"content\":\"data: 1\"}}],\
            \"usage\":{\"prompt_tokens\":3,\"completion_tokens\":4}}",
    ] {
        for label in ["application/json", "text/plain"] {
            let upstream = Upstream::start(move |exchange| {
                exchange.reply(200, &[("content-type", label)], body.as_bytes());
            });
            let node = Node::start(&Conf::for_upstream(upstream.address));
            let answer = node.ask(&chat());
            assert_eq!(answer.text(), body);
            let reported = body.contains("prompt_tokens");
            let head = if reported {
                (200, Some(label))
            } else {
                (500, Some("application/json"))
            };
            assert_eq!((answer.status(), answer.header("content-type")), head);
            let length = body.len().to_string();
            assert_eq!(answer.header("content-length"), Some(length.as_str()));
            let record = node.records_exactly(1).remove(0);
            assert_eq!(record.basis == "reported", reported, "{record:?}");
        }
    }
}

/// Nothing was sent to the client yet, so it gets an error and no answer.
#[test]
fn a_provider_lost_before_the_first_byte_is_an_error() {
    let upstream = Upstream::start(|exchange| {
        begin(exchange, "");
        exchange.hang_up();
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let answer = node.ask(&chat());
    assert_eq!(answer.status(), 502, "{}", answer.text());
    assert!(answer.json()["error"]["message"].is_string());
    assert_eq!(node.requests_exactly(1)[0].end_reason, "upstream_error");
}
