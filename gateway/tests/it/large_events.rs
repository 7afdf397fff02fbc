//! Events larger than the gateway holds, such as pictures: they pass in parts.

use std::sync::Mutex;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::events::{End, Events};
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Exchange, Node, Upstream, h2c};

const PICTURE: usize = 5 << 20;

fn event(data: &Value) -> String {
    let name = data["type"].as_str().expect("a type");
    format!("event: {name}\ndata: {data}\n\n")
}

/// A Responses stream with a picture, which its last event repeats.
fn drawing() -> [String; 3] {
    let item =
        json!({"type": "image_generation_call", "result": "iVBORw0KGgo/".repeat(PICTURE / 12)});
    let usage = json!({"input_tokens": 100, "output_tokens": 4000, "total_tokens": 4100});
    [
        json!({"type": "response.created", "sequence_number": 0, "response": {"id": "r", "output": []}}),
        json!({"type": "response.output_item.done", "sequence_number": 1, "item": item}),
        json!({"type": "response.completed", "sequence_number": 2,
            "response": {"id": "r", "output": [item], "usage": usage}}),
    ]
    .map(|data| event(&data))
}

fn draw() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "stream": true, "input": "draw a boat"});
    Ask::post("/v1/responses", &body)
}

#[test]
fn they_pass_unchanged_and_what_stands_behind_them_is_counted() {
    let sent = drawing().concat();
    let text = sent.clone();
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        exchange.chunk(text.as_bytes());
        exchange.end();
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for answer in [node.ask(&draw()), h2c::ask(node.data, draw())] {
        assert!(answer.complete && answer.body == sent.as_bytes());
    }
    for record in node.records_exactly(2) {
        let found = (record.basis.as_str(), record.input, record.output);
        assert_eq!(found, ("reported", 100, 4000), "{record:?}");
        assert_eq!(record.end_reason, "success");
    }
}

/// Sends one and a half events, then goes on as `rest` says.
fn halfway(rest: impl Fn(&mut Exchange, &str) + Send + Sync + 'static) -> Upstream {
    let [created, picture, _] = drawing();
    Upstream::start(move |exchange| {
        exchange.stream();
        exchange.chunk(created.as_bytes());
        let (head, tail) = picture.split_at(PICTURE / 2);
        exchange.chunk(head.as_bytes());
        rest(exchange, tail);
    })
}

#[test]
fn no_comment_stands_inside_one() {
    let (next, wait) = sync_channel::<()>(0);
    let wait = Mutex::new(wait);
    let upstream = halfway(move |exchange, tail| {
        wait.lock().expect("one at a time").recv().expect("a word");
        exchange.chunk(tail.as_bytes());
        exchange.end();
    });
    let conf = Conf::for_upstream(upstream.address).server("keep_alive: 50ms");
    let node = Node::start(&conf);
    let mut connection = Connection::open(node.data);
    connection.ask(&draw());
    connection.head().expect("a head");
    let [created, picture, _] = drawing();
    let mut read = Vec::new();
    while read.len() < created.len() + PICTURE / 2 {
        read.extend(connection.piece().expect("half of it").expect("more"));
    }
    connection.patience(Duration::from_millis(400));
    assert!(connection.piece().is_err(), "silence");
    connection.patience(SOON);
    next.send(()).expect("the provider waits");
    while read.len() < created.len() + picture.len() {
        read.extend(connection.piece().expect("the rest").expect("more"));
    }
    assert!(read == [created, picture].concat().as_bytes());
}

/// Half an event cannot be taken back, so the end of the body says it.
#[test]
fn a_provider_lost_inside_one_cuts_the_answer() {
    let ways: [fn(&mut Exchange); 3] = [Exchange::reset, Exchange::hang_up, Exchange::end];
    for how in ways {
        let upstream = halfway(move |exchange, _| how(exchange));
        let node = Node::start(&Conf::for_upstream(upstream.address));
        let answer = node.ask(&draw());
        assert_eq!(answer.status(), 200);
        assert!(!answer.complete, "no clean end");
        assert!(!answer.text().contains("response.failed"));
        let record = node.records_exactly(1).remove(0);
        assert_eq!(record.end_reason, "upstream_error", "{record:?}");
    }
}

/// There a cut looks like an end.
#[test]
fn over_http_1_0_an_error_event_follows_the_half() {
    let upstream = halfway(|exchange, _| exchange.hang_up());
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let mut connection = Connection::open(node.data);
    let wire = String::from_utf8(draw().wire()).expect("text");
    let wire = wire.replacen("HTTP/1.1", "HTTP/1.0", 1);
    connection.send(wire.as_bytes()).expect("it is sent");
    connection.head().expect("a head");
    let mut events = Events::of(&mut connection);
    let all = events.rest();
    assert_eq!(events.end, Some(End::Clean));
    let last = all.last().expect("an error event").json();
    assert!(last["error"]["message"].is_string(), "{last}");
}
