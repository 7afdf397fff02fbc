//! The Responses API over a WebSocket: the connection itself. The tests with the official SDKs
//! have the rest.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, WebSocket};

use crate::harness::conf::KEY;
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Mock, Node, eventually};

const MODEL: &str = "gpt-4o-mini";

fn handshake() -> Ask {
    upgrade("/v1/responses").bearer(KEY)
}

pub fn upgrade(path: &str) -> Ask {
    Ask::get(path)
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
}

pub struct Client(pub WebSocket<TcpStream>);

impl Client {
    pub fn open(node: &Node) -> Self {
        Self::open_with(node, &handshake())
    }

    pub fn open_with(node: &Node, handshake: &Ask) -> Self {
        let mut connection = Connection::open(node.data);
        connection.ask(handshake);
        let head = connection.head().expect("a head");
        assert_eq!(head.status, 101);
        // The example of RFC 6455, section 1.3.
        let accepted = head.header("sec-websocket-accept");
        assert_eq!(accepted, Some("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
        let stream = connection.stream().try_clone().expect("a socket");
        let config = WebSocketConfig::default().max_message_size(None);
        // The first message may have come with the head.
        Client(WebSocket::from_partially_read(
            stream,
            connection.unread(),
            Role::Client,
            Some(config),
        ))
    }

    pub fn create(&mut self, input: &str) {
        let message = json!({"type": "response.create", "model": MODEL, "input": input});
        let sent = self.0.send(Message::text(message.to_string()));
        sent.expect("the connection is open");
    }

    /// The next event; `None` at the end, with the code of the close frame.
    pub fn event(&mut self) -> Result<Value, Option<u16>> {
        loop {
            match self.0.read() {
                Ok(Message::Text(text)) => return Ok(serde_json::from_str(&text).expect("JSON")),
                Ok(Message::Close(frame)) => return Err(frame.map(|frame| frame.code.into())),
                Ok(_) => {}
                Err(_) => return Err(None),
            }
        }
    }

    pub fn last_event(&mut self) -> Value {
        loop {
            let event = self.event().expect("the response goes on");
            let kind = event["type"].as_str().unwrap_or_default();
            if ["response.completed", "response.failed", "error"].contains(&kind) {
                return event;
            }
        }
    }
}

fn node() -> (Mock, Node) {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    (mock, node)
}

#[test]
fn handshakes_that_are_refused() {
    let (mock, node) = node();
    let status = |ask: Ask| node.ask(&ask).status();
    assert_eq!(status(handshake().without("authorization")), 401);
    assert_eq!(status(handshake().without("sec-websocket-key")), 400);
    let old = handshake().without("sec-websocket-version");
    assert_eq!(status(old.header("sec-websocket-version", "8")), 400);
    assert_eq!(mock.requests(), 0);
}

#[test]
fn pings_are_answered_during_a_response() {
    let (_mock, node) = node();
    let mut client = Client::open(&node);
    client.create("[[mock tokens=5 token_ms=100]]");
    client.0.send(Message::Ping("x".into())).expect("sent");
    let mut answered = false;
    loop {
        match client.0.read().expect("a message") {
            Message::Pong(data) => answered = data == "x",
            Message::Text(text) if text.contains("response.completed") => break,
            _ => {}
        }
    }
    assert!(answered);
}

#[test]
fn messages_that_end_the_connection() {
    let (mock, node) = node();
    let mut client = Client::open(&node);
    client.0.send(Message::binary("{}")).expect("sent");
    assert_eq!(client.event(), Err(Some(1003)));

    let mut client = Client::open(&node);
    // The rest of the message may meet a closed connection.
    let sent = client.0.send(Message::text("x".repeat(33 << 20)));
    assert!(matches!(sent, Ok(()) | Err(Error::Io(_))), "{sent:?}");
    assert!(matches!(client.event(), Err(Some(1009) | None)));
    assert_eq!(mock.requests(), 0);
}

#[test]
fn a_flood_of_pings_ends_the_connection() {
    let (_mock, node) = node();
    let mut client = Client::open(&node);
    for _ in 0..=10_000 {
        client.0.write(Message::Ping("".into())).expect("written");
    }
    client.0.flush().expect("sent");
    assert_eq!(client.event(), Err(Some(1008)));
}

fn node_with_8_mib() -> (Mock, Node) {
    let mock = Mock::start();
    let conf = Conf::for_upstream(mock.address).server("max_body: 4MiB");
    let node = Node::start(&conf.server("max_held_bodies: 8MiB"));
    (mock, node)
}

#[test]
fn kept_responses_leave_room_for_requests() {
    let (_mock, node) = node_with_8_mib();
    let input = "x".repeat(900 << 10);
    let message =
        json!({"type": "response.create", "model": MODEL, "generate": false, "input": input});
    let idle = [(); 7].map(|()| {
        let mut client = Client::open(&node);
        client.0.send(Message::text(message.to_string())).unwrap();
        (client.last_event()["response"]["id"].take(), client)
    });
    let large = json!({"model": MODEL, "input": "x".repeat(3 << 20)});
    assert_eq!(node.post("/v1/responses", &large).status(), 200);

    let continued = |(id, mut client): (Value, Client)| {
        let message = json!({"type": "response.create", "model": MODEL, "input": "hi",
            "previous_response_id": id});
        client.0.send(Message::text(message.to_string())).unwrap();
        client.last_event()
    };
    let [first, .., last] = idle;
    assert_eq!(continued(first)["type"], "response.completed");
    assert_eq!(
        continued(last)["error"]["code"],
        "previous_response_not_found"
    );
}

#[test]
fn an_idle_connection_is_closed_when_requests_need_its_buffer() {
    let (_mock, node) = node_with_8_mib();
    // Each keeps 1.6 MiB.
    let large = json!({"type": "unknown", "padding": "x".repeat(2_660 << 10)}).to_string();
    let [mut first, _second, _third, mut last] = [(); 4].map(|()| {
        let mut client = Client::open(&node);
        client.0.send(Message::text(&*large)).unwrap();
        assert_eq!(client.last_event()["type"], "error");
        client
    });
    assert_eq!(last.event(), Err(Some(1013)));
    first.create("hi");
    assert_eq!(first.last_event()["type"], "response.completed");
}

#[test]
fn the_buffer_of_an_idle_connection_counts_as_held() {
    let (_mock, node) = node_with_8_mib();
    let large = json!({"type": "unknown", "padding": "x".repeat(3 << 20)}).to_string();
    let answered = || {
        let mut client = Client::open(&node);
        client.0.send(Message::text(&*large)).ok()?;
        client.event().ok().map(|_| client)
    };
    // Each keeps 2 MiB.
    let idle = [(); 3].map(|()| answered().expect("there is room"));
    assert!(answered().is_none());
    drop(idle);
    eventually("there is room again", answered);
}

#[test]
fn a_client_that_leaves_ends_its_response() {
    let (_mock, node) = node();
    let mut client = Client::open(&node);
    client.create("[[mock tokens=500 token_ms=20]]");
    while client.event().expect("events")["type"] != "response.output_text.delta" {}
    drop(client);
    let record = node.records_exactly(1).remove(0);
    assert_eq!(record.end_reason, "client_gone");
    eventually("nothing is in flight", || {
        (node.metric("tyr_in_flight_requests", "") == 0.0).then_some(())
    });
}

#[test]
fn a_shutdown_lets_responses_end() {
    let (_mock, mut node) = node();
    let mut idle = Client::open(&node);
    let mut busy = Client::open(&node);
    busy.create("[[mock tokens=10 token_ms=50]]");
    busy.event().expect("the response begins");
    let start = Instant::now();
    node.process.signal("TERM");
    assert_eq!(idle.event(), Err(Some(1001)));
    assert_eq!(busy.last_event()["type"], "response.completed");
    assert_eq!(busy.event(), Err(Some(1001)));
    drop((idle, busy));
    let ended = node.process.wait(SOON);
    assert!(ended.is_some_and(|status| status.success()));
    assert_timing!(start.elapsed() < Duration::from_secs(8));
}

also_timed!(a_shutdown_lets_responses_end);
