//! A client that sends one request after the other is never refused because of its last one.

use std::time::Duration;

use serde_json::json;

use crate::harness::upstream::{chat_chunk, chat_completion, chat_end};
use crate::harness::{Ask, Conf, Connection, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";
const ONE_SLOT: &str = "rate_limits: [{concurrent: 1}]";
const MASKING: &str = "guardrails: [{name: mail, type: builtin, detect: [email], check: [response], \
                       action: mask, global: true}]\n";

fn request(path: &str, text: &str, stream: bool) -> Ask {
    let messages = json!([{"role": "user", "content": text}]);
    Ask::post(
        path,
        &json!({"model": "gpt-4o-mini", "max_tokens": 50, "stream": stream, "messages": messages}),
    )
}

fn read_until(connection: &mut Connection, mark: &str) -> String {
    let mut text = String::new();
    while !text.contains(mark) {
        let piece = connection.piece().unwrap();
        text += &String::from_utf8_lossy(&piece.unwrap_or_else(|| panic!("no {mark} in {text}")));
    }
    text
}

fn open(node: &Node, request: &Ask) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(request);
    assert_eq!(connection.head().unwrap().status, 200);
    connection
}

#[test]
fn a_stream_is_settled_at_its_closing_event_although_the_body_stays_open() {
    let upstream = Upstream::start(|exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("hello"));
        if exchange.seen.json().to_string().contains("fail") {
            exchange.event(r#"{"error": {"message": "out of order"}}"#);
        } else {
            for event in chat_end(7, 3) {
                exchange.event(&event);
            }
            exchange.event("[DONE]");
        }
        exchange.left_within(Duration::from_secs(60));
    });
    for guardrails in ["", MASKING] {
        let mut conf = Conf::for_upstream(upstream.address).limited(ONE_SLOT);
        conf.more = guardrails.to_owned();
        let node = Node::start(&conf);
        let _open = [
            (CHAT, "hi", "[DONE]"),
            ("/v1/messages", "hi", "message_stop"),
            (CHAT, "fail", "out of order"),
            (CHAT, "hi", "[DONE]"),
        ]
        .map(|(path, text, closing)| {
            let mut connection = open(&node, &request(path, text, true));
            read_until(&mut connection, closing);
            connection
        });
        node.records_exactly(4);
    }
}

#[test]
fn guardrails_check_what_follows_the_closing_event() {
    let (resume, paused) = std::sync::mpsc::sync_channel(1);
    let paused = std::sync::Mutex::new(paused);
    let upstream = Upstream::start(move |exchange| {
        exchange.stream();
        exchange.event(&chat_chunk("hello"));
        exchange.event("[DONE]");
        paused.lock().unwrap().recv().unwrap();
        exchange.event(&chat_chunk("ann@example.com, again"));
        exchange.end();
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = MASKING.to_owned();
    let node = Node::start(&conf);
    let mut connection = open(&node, &request(CHAT, "hi", true));
    read_until(&mut connection, "[DONE]");
    resume.send(()).unwrap();
    let rest = read_until(&mut connection, "again");
    assert!(rest.contains("[EMAIL_") && !rest.contains("ann@"), "{rest}");
}

#[test]
fn documents_and_errors_are_settled_before_their_last_byte() {
    let upstream = Upstream::start(|exchange| {
        if exchange.seen.json().to_string().contains("fail") {
            exchange.fail(400, &[]);
        } else {
            exchange.json(200, &chat_completion("hello", 7, 3));
        }
    });
    let node = Node::start(&Conf::for_upstream(upstream.address).limited(ONE_SLOT));
    // A single connection would not read the next request before the last one has ended.
    let mut connections = [(); 2].map(|()| Connection::open(node.data));
    for path in [CHAT, "/v1/messages"] {
        for (text, status) in [("hi", 200), ("fail", 400)] {
            for turn in 0..50 {
                let response = connections[turn % 2].exchange(&request(path, text, false));
                assert_eq!(response.status(), status, "{}", response.text());
            }
        }
    }
}
