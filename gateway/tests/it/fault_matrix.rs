//! What the client sees after each fault of a provider: the table in docs/failover.md.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::{Ask, Conf, Connection, Exchange, Mock, Node, Upstream, ports};

/// Short enough for a test, and long enough for a busy machine.
const TIMEOUTS: &str = "timeouts: {connect: 1s, first_byte: 2s, idle: 3s}\nretries: {max: 0}";

/// How long a stalling provider is silent: longer than all timeouts.
const STALL: Duration = Duration::from_secs(20);

/// A protocol, and parts of its responses.
struct Protocol {
    path: &'static str,
    kind: &'static str,
    /// Events before the output, one with output, and an error.
    events: [&'static str; 3],
    /// What a complete response must contain.
    unary: &'static str,
    /// The events after the output.
    end: &'static str,
}

const PROTOCOLS: [Protocol; 3] = [
    Protocol {
        path: "/v1/chat/completions",
        kind: "openai",
        events: [
            "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"role\":\"assistant\",\"content\":\"\"},\"finish_reason\":null}]}\n\n",
            "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"content\":\"seen\"},\"finish_reason\":null}]}\n\n",
            "data: {\"error\":{\"message\":\"broken\",\"type\":\"server_error\",\"code\":null}}\n\n",
        ],
        unary: r#"{"id":"c","object":"chat.completion","choices":[{"index":0,"message":{"role":"assistant","content":"seen"},"finish_reason":"stop"}],"usage":{"prompt_tokens":1,"completion_tokens":1,"total_tokens":2}}"#,
        end: "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\ndata: [DONE]\n\n",
    },
    Protocol {
        path: "/v1/responses",
        kind: "openai",
        events: [
            "event: response.created\ndata: {\"type\":\"response.created\",\"sequence_number\":0,\"response\":{\"id\":\"r\",\"status\":\"in_progress\",\"error\":null}}\n\n",
            "event: response.output_text.delta\ndata: {\"type\":\"response.output_text.delta\",\"sequence_number\":1,\"item_id\":\"i\",\"output_index\":0,\"content_index\":0,\"delta\":\"seen\"}\n\n",
            "event: response.failed\ndata: {\"type\":\"response.failed\",\"sequence_number\":2,\"response\":{\"id\":\"r\",\"status\":\"failed\",\"error\":{\"code\":\"server_error\",\"message\":\"broken\"}}}\n\n",
        ],
        unary: r#"{"id":"r","object":"response","status":"completed","error":null,"output":[{"type":"message","id":"i","role":"assistant","status":"completed","content":[{"type":"output_text","text":"seen","annotations":[]}]}],"usage":{"input_tokens":1,"output_tokens":1,"total_tokens":2}}"#,
        end: "event: response.completed\ndata: {\"type\":\"response.completed\",\"sequence_number\":2,\"response\":{\"id\":\"r\",\"status\":\"completed\",\"error\":null,\"usage\":{\"input_tokens\":1,\"output_tokens\":1,\"total_tokens\":2}}}\n\n",
    },
    Protocol {
        path: "/v1/messages",
        kind: "anthropic",
        events: [
            "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"m\",\"type\":\"message\",\"role\":\"assistant\",\"content\":[],\"usage\":{\"input_tokens\":3,\"output_tokens\":1}}}\n\n",
            "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\"delta\":{\"type\":\"text_delta\",\"text\":\"seen\"}}\n\n",
            "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"broken\"}}\n\n",
        ],
        unary: r#"{"id":"m","type":"message","role":"assistant","model":"m","content":[{"type":"text","text":"seen"}],"stop_reason":"end_turn","usage":{"input_tokens":1,"output_tokens":1}}"#,
        end: "event: message_delta\ndata: {\"type\":\"message_delta\",\"delta\":{\"stop_reason\":\"end_turn\"},\"usage\":{\"output_tokens\":1}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
    },
];

/// What goes wrong.
#[derive(Clone, Copy)]
enum Fault {
    /// The server cannot be reached at this URL; `{}` stands for the address of a server that
    /// speaks no TLS, `{free}` for a port where nobody listens, `{full}` for one that does not
    /// accept.
    Connect(&'static str),
    /// Instead of an answer.
    Head(fn(&mut Exchange)),
    /// After the head and the events without output.
    Opened(fn(&mut Exchange, &Rest)),
    /// After the first output.
    Output(fn(&mut Exchange, &Rest)),
}

/// The parts of a response that are still to be sent.
struct Rest {
    /// The next event, or part of the body.
    next: &'static str,
    error: &'static str,
    end: &'static str,
}

type Row = (&'static str, Fault);

const ROWS: [Row; 19] = [
    ("connection refused", Fault::Connect("http://{free}")),
    ("connection not accepted", Fault::Connect("http://{full}")),
    ("TLS fails", Fault::Connect("https://{}")),
    (
        "unknown host name",
        Fault::Connect(
            "http://aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa.test",
        ),
    ),
    ("reset before the head", Fault::Head(Exchange::reset)),
    (
        "status 429",
        Fault::Head(|exchange| exchange.fail(429, &[])),
    ),
    (
        "status 500",
        Fault::Head(|exchange| exchange.fail(500, &[])),
    ),
    (
        "status 529",
        Fault::Head(|exchange| exchange.fail(529, &[])),
    ),
    ("no head in time", Fault::Head(stall)),
    (
        "reset after the head",
        Fault::Opened(|exchange, _| exchange.reset()),
    ),
    ("error after the head", Fault::Opened(fail)),
    ("half an event after the head", Fault::Opened(half_an_event)),
    (
        "silence after the head",
        Fault::Opened(|exchange, _| stall(exchange)),
    ),
    (
        "reset after output",
        Fault::Output(|exchange, _| exchange.reset()),
    ),
    ("error after output", Fault::Output(fail)),
    ("half an event after output", Fault::Output(half_an_event)),
    (
        "silence after output",
        Fault::Output(|exchange, _| stall(exchange)),
    ),
    (
        "end without the last event",
        Fault::Output(|exchange, _| exchange.end()),
    ),
    ("the remaining body arrives slowly", Fault::Output(drip)),
];

fn stall(exchange: &mut Exchange) {
    exchange.left_within(STALL);
}

fn fail(exchange: &mut Exchange, rest: &Rest) {
    exchange.chunk(rest.error.as_bytes());
    exchange.end();
}

fn half_an_event(exchange: &mut Exchange, rest: &Rest) {
    let event = rest.next.as_bytes();
    exchange.chunk(&event[..event.len() / 2]);
    exchange.hang_up();
}

fn drip(exchange: &mut Exchange, rest: &Rest) {
    for part in rest.end.as_bytes().chunks(40) {
        exchange.chunk(part);
        exchange.left_within(Duration::from_millis(50));
    }
    exchange.end();
}

/// A provider with the fault. Complete responses have no events: the parts of the body stand for
/// them.
fn faulty(fault: Fault, protocol: &'static Protocol, stream: bool) -> Upstream {
    Upstream::start(move |exchange| {
        if let Fault::Head(act) = fault {
            return act(exchange);
        }
        if stream {
            exchange.stream();
            exchange.chunk(protocol.events[0].as_bytes());
        } else {
            exchange.raw(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n");
        }
        // A whole answer has no events; its body breaks off after this part.
        let (output, end) = match stream {
            true => (protocol.events[1], protocol.end),
            false => protocol.unary.split_at(20),
        };
        let error = if stream { protocol.events[2] } else { "" };
        let next = output;
        let rest = Rest { next, error, end };
        match fault {
            Fault::Opened(act) => act(exchange, &rest),
            Fault::Output(act) => {
                exchange.chunk(output.as_bytes());
                act(exchange, &rest);
            }
            Fault::Connect(_) | Fault::Head(_) => {}
        }
    })
}

/// A port that accepts no connection: its queue is full.
struct FullPort {
    _listener: socket2::Socket,
    _queue: Vec<TcpStream>,
    address: SocketAddr,
}

impl FullPort {
    fn new() -> Self {
        let listener =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        listener
            .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
            .unwrap();
        listener.listen(0).unwrap();
        let address = listener.local_addr().unwrap().as_socket().unwrap();
        let patience = Duration::from_millis(300);
        let queue = (0..8).map_while(|_| TcpStream::connect_timeout(&address, patience).ok());
        Self {
            _queue: queue.collect(),
            _listener: listener,
            address,
        }
    }
}

/// One request to a provider with a fault, with another one that works behind it.
struct Case {
    row: &'static str,
    protocol: &'static Protocol,
    stream: bool,
    upstream: Upstream,
}

impl Case {
    fn body(&self, model: &str) -> Value {
        match self.protocol.path {
            "/v1/responses" => json!({"model": model, "stream": self.stream, "input": "hi"}),
            _ => json!({
                "model": model, "stream": self.stream, "max_tokens": 20,
                "messages": [{"role": "user", "content": "hi"}],
            }),
        }
    }

    /// What the client sees.
    fn outcome(&self, node: &Node, model: &str) -> &'static str {
        let ask = Ask::post(self.protocol.path, &self.body(model)).bearer(KEY);
        let answer = Connection::open(node.data).try_exchange(&ask.header("x-tyr-attempts", "yes"));
        let Some(answer) = answer else {
            return "no response";
        };
        let attempts = answer.header("x-tyr-attempts").unwrap_or_default();
        let is_next = attempts.split(", ").count() == 2;
        let text = answer.text();
        let has_error = text.contains("\"error\":{") || text.contains("response.failed");
        match (answer.status(), is_next, has_error) {
            _ if !answer.complete => "closed connection",
            (200, true, false) => "next choice",
            (200, false, false) => "complete response",
            (200, false, true) => "error event",
            _ => "error",
        }
    }
}

fn conf(cases: &[Case], full: SocketAddr, fine: SocketAddr) -> Conf {
    let mut conf = Conf::empty();
    let mut grants = vec![
        "{name: fine-openai}".to_owned(),
        "{name: fine-anthropic}".to_owned(),
    ];
    for kind in ["openai", "anthropic"] {
        let name = format!("fine-{kind}");
        conf.providers += &provider(&name, kind, fine, OPENAI_SECRET, "");
        writeln!(
            conf.models,
            "  - {{name: m, provider: {name}, price: free}}"
        )
        .unwrap();
    }
    for (number, case) in cases.iter().enumerate() {
        let (name, kind) = (format!("p{number}"), case.protocol.kind);
        let mut text = provider(&name, kind, case.upstream.address, OPENAI_SECRET, TIMEOUTS);
        let fault = ROWS.iter().find(|row| row.0 == case.row).unwrap().1;
        if let Fault::Connect(url) = fault {
            let url = url
                .replace("{free}", &ports::free().to_string())
                .replace("{full}", &full.to_string())
                .replace("{}", &case.upstream.address.to_string());
            text = text.replace(&format!("http://{}", case.upstream.address), &url);
        }
        conf.providers += &text;
        writeln!(
            conf.models,
            "  - {{name: m, provider: {name}, price: free}}"
        )
        .unwrap();
        writeln!(
            conf.models,
            "  - {{name: any-{number}, choices: [{name}/m, fine-{kind}/m]}}"
        )
        .unwrap();
        grants.push(format!("{{name: {name}}}"));
    }
    conf.keys = format!(
        "  - name: demo\n    value: {KEY}\n    providers: [{}]\n",
        grants.join(", ")
    );
    conf
}

fn page() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/failover.md")
}

/// `UPDATE_EXPECT=1` writes the table anew.
#[test]
fn the_manual_says_what_follows_each_fault() {
    const BEGIN: &str = "| fault | whole response | stream |\n|---|---|---|\n";
    let mut cases = Vec::new();
    for (row, fault) in ROWS {
        for protocol in &PROTOCOLS {
            for stream in [false, true] {
                let upstream = faulty(fault, protocol, stream);
                cases.push(Case {
                    row,
                    protocol,
                    stream,
                    upstream,
                });
            }
        }
    }
    let (full, fine) = (FullPort::new(), Mock::start());
    let node = Node::start(&conf(&cases, full.address, fine.address));
    let outcomes: Vec<&str> = std::thread::scope(|scope| {
        let node = &node;
        let asked = cases.iter().enumerate().map(|(number, case)| {
            scope.spawn(move || case.outcome(node, &format!("any-{number}")))
        });
        let asked: Vec<_> = asked.collect();
        asked
            .into_iter()
            .map(|asked| asked.join().unwrap())
            .collect()
    });
    let mut found: BTreeMap<(&str, bool), Vec<&str>> = BTreeMap::new();
    for (case, outcome) in cases.iter().zip(&outcomes) {
        found
            .entry((case.row, case.stream))
            .or_default()
            .push(outcome);
    }
    let mut table = BEGIN.to_owned();
    for (row, _) in ROWS {
        let cell = |stream| {
            let outcomes = &found[&(row, stream)];
            assert!(
                outcomes.iter().all(|one| *one == outcomes[0]),
                "{row}: {outcomes:?}"
            );
            outcomes[0]
        };
        writeln!(table, "| {row} | {} | {} |", cell(false), cell(true)).unwrap();
    }
    let text = fs::read_to_string(page()).unwrap();
    let begin = text.find(BEGIN).expect("the table");
    let end = text[begin..]
        .find("\n\n")
        .map_or(text.len(), |length| begin + length + 1);
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(page(), format!("{}{table}{}", &text[..begin], &text[end..])).unwrap();
        return;
    }
    assert_eq!(text[begin..end], table, "run again with UPDATE_EXPECT=1");
}
