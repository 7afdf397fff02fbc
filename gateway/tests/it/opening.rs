//! An error in the first events of a stream is answered by another provider, as
//! long as the client has seen nothing.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::upstream::chat_chunk;
use crate::harness::{Answer, Ask, Conf, Mock, Node, Upstream};

/// A protocol: its path and provider kind, events without output, and an error.
struct Protocol {
    path: &'static str,
    kind: &'static str,
    opening: &'static str,
    error: &'static str,
}

const PROTOCOLS: [Protocol; 3] = [
    Protocol {
        path: "/v1/chat/completions",
        kind: "openai",
        opening: "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"role\":\"assistant\",\"content\":\"\"},\"finish_reason\":null}]}\n\n",
        error: "data: {\"error\":{\"message\":\"from p0\",\"type\":\"server_error\",\"code\":null}}\n\n",
    },
    Protocol {
        path: "/v1/responses",
        kind: "openai",
        opening: "event: response.created\ndata: {\"type\":\"response.created\",\"sequence_number\":0,\"response\":{\"id\":\"r\",\"status\":\"in_progress\",\"error\":null}}\n\n",
        error: "event: response.failed\ndata: {\"type\":\"response.failed\",\"sequence_number\":1,\"response\":{\"id\":\"r\",\"status\":\"failed\",\"error\":{\"code\":\"rate_limit_exceeded\",\"message\":\"from p0\"}}}\n\n",
    },
    Protocol {
        path: "/v1/messages",
        kind: "anthropic",
        opening: "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"m\",\"type\":\"message\",\"role\":\"assistant\",\"content\":[],\"usage\":{\"input_tokens\":3,\"output_tokens\":1}}}\n\nevent: ping\ndata: {\"type\":\"ping\"}\n\n",
        error: "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"from p0\"}}\n\n",
    },
];

impl Protocol {
    /// A node with a model `m` at each address, and the alias `any`.
    fn node(&self, addresses: &[SocketAddr]) -> Node {
        let mut conf = Conf::empty();
        let (mut choices, mut grants) = (Vec::new(), Vec::new());
        for (number, address) in addresses.iter().enumerate() {
            let name = format!("p{number}");
            let once = "retries: {max: 0}";
            conf.providers += &provider(&name, self.kind, *address, OPENAI_SECRET, once);
            conf.models += &format!("  - {{name: m, provider: {name}, price: free}}\n");
            choices.push(format!("{name}/m"));
            grants.push(format!("{{name: {name}}}"));
        }
        conf.models += &format!("  - {{name: any, choices: [{}]}}\n", choices.join(", "));
        let grants = grants.join(", ");
        conf.keys = format!("  - name: demo\n    value: {KEY}\n    providers: [{grants}]\n");
        Node::start(&conf)
    }

    fn ask(&self, node: &Node) -> Answer {
        let body: Value = match self.path {
            "/v1/responses" => json!({"model": "any", "stream": true, "input": "hi"}),
            _ => json!({
                "model": "any", "stream": true, "max_tokens": 20,
                "messages": [{"role": "user", "content": "hi"}],
            }),
        };
        node.ask(&Ask::post(self.path, &body).bearer(KEY))
    }
}

/// Sends these events and ends the stream.
fn streaming(events: Vec<String>) -> Upstream {
    Upstream::start(move |exchange| {
        exchange.stream();
        for event in &events {
            exchange.chunk(event.as_bytes());
        }
        exchange.end();
    })
}

#[test]
fn an_error_before_the_first_output_fails_over() {
    for protocol in &PROTOCOLS {
        let path = protocol.path;
        let bad = streaming(vec![protocol.opening.into(), protocol.error.into()]);
        let fine = Mock::start();
        let node = protocol.node(&[bad.address, fine.address]);
        let answer = protocol.ask(&node);
        let text = answer.text();
        assert!(answer.status() == 200 && answer.complete, "{path}: {text}");
        assert!(!text.contains("from p0"), "{path}: {text}");
        let record = node.requests_exactly(1).remove(0);
        assert_eq!(record.provider.as_deref(), Some("p1"), "{path}");
        assert_eq!(record.end_reason, "success", "{path}");
        assert_eq!(bad.count(), 1, "{path}");
    }
}

#[test]
fn a_stream_that_ends_before_its_first_output_fails_over() {
    for protocol in &PROTOCOLS {
        let bad = streaming(vec![protocol.opening.into()]);
        let fine = Mock::start();
        let node = protocol.node(&[bad.address, fine.address]);
        let answer = protocol.ask(&node);
        assert!(answer.complete, "{}: {}", protocol.path, answer.text());
        let record = node.requests_exactly(1).remove(0);
        assert_eq!(record.provider.as_deref(), Some("p1"), "{}", protocol.path);
    }
}

#[test]
fn without_another_choice_the_client_gets_the_stream_as_it_is() {
    for protocol in &PROTOCOLS {
        let bad = streaming(vec![protocol.opening.into(), protocol.error.into()]);
        let node = protocol.node(&[bad.address]);
        let answer = protocol.ask(&node);
        let sent = format!("{}{}", protocol.opening, protocol.error);
        // The SDKs raise nothing for `response.failed`, so an event follows for which they do.
        let text = answer.text();
        let added = text.strip_prefix(&sent).expect("the provider's events");
        let expected = (protocol.path == "/v1/responses").then_some("event: error");
        assert_eq!((answer.status(), added.lines().next()), (200, expected));
        let record = node.requests_exactly(1).remove(0);
        assert_eq!(record.end_reason, "upstream_error", "{}", protocol.path);
    }
}

#[test]
fn a_long_beginning_passes_unchanged() {
    let chat = &PROTOCOLS[0];
    let events = vec![
        chat.opening.repeat(600),
        format!("data: {}\n\n", chat_chunk("pong")),
        "data: [DONE]\n\n".to_owned(),
    ];
    let sent = events.concat();
    assert!(events[0].len() > 64 * 1024);
    let upstream = streaming(events);
    let answer = chat.ask(&chat.node(&[upstream.address]));
    assert!(answer.text() == sent, "{} bytes", answer.text().len());
}

#[test]
fn a_short_stream_without_its_last_blank_line_is_an_answer() {
    let chat = &PROTOCOLS[0];
    let choice = json!({"index": 0, "delta": {"content": "pong"}, "finish_reason": "stop"});
    let event = format!("data: {}\n", json!({"id": "c", "choices": [choice]}));
    let upstream = streaming(vec![event.clone()]);
    let fine = Mock::start();
    let answer = chat.ask(&chat.node(&[upstream.address, fine.address]));
    assert!(answer.text().starts_with(&event), "{}", answer.text());
}

#[test]
fn a_whole_answer_that_is_an_error_fails_over() {
    let error = json!({"error": {"message": "from p0", "code": 502}});
    let said = error.clone();
    let (failing, healthy) = (
        Upstream::start(move |it| it.json(200, &said)),
        Upstream::chat(),
    );
    let body = json!({"model": "any", "messages": [{"role": "user", "content": "hi"}]});
    let chat = &PROTOCOLS[0];
    let node = chat.node(&[failing.address, healthy.address]);
    assert!(node.post(chat.path, &body).json()["choices"].is_array());
    assert_eq!((failing.count(), healthy.count()), (1, 1));
    let alone = chat.node(&[failing.address]).post(chat.path, &body);
    assert_eq!((alone.status(), alone.json()), (502, error));
}
