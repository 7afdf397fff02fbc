//! Providers that fail in every way.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::json;

use super::protocols::Protocol;
use crate::harness::{Exchange, Upstream};

/// How long a stalling provider is silent: longer than all timeouts.
const STALL: Duration = Duration::from_secs(20);

/// What goes wrong.
#[derive(Clone, Copy)]
pub enum Fault {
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
    /// After the first output of a stream, these events end it. Empty if the protocol has none.
    Ending(fn(&Protocol) -> &'static str),
}

impl Fault {
    pub fn applies_to(self, protocol: &Protocol, stream: bool) -> bool {
        !matches!(self, Self::Ending(events) if !stream || events(protocol).is_empty())
    }
}

/// The parts of a response that are still to be sent.
pub struct Rest {
    /// The next event, or part of the body.
    next: &'static str,
    error: &'static str,
    end: &'static str,
}

pub type Row = (&'static str, Fault);

pub const ROWS: &[Row] = &[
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
        "status 400, for a filtered prompt",
        Fault::Head(|exchange| refuse(exchange, 400, "content_filter")),
    ),
    (
        "status 401",
        Fault::Head(|exchange| refuse(exchange, 401, "invalid_api_key")),
    ),
    (
        "status 408",
        Fault::Head(|exchange| exchange.fail(408, &[])),
    ),
    (
        "status 429, for a request above a limit",
        Fault::Head(|exchange| refuse(exchange, 429, "rate_limit_exceeded")),
    ),
    (
        "status 429",
        Fault::Head(|exchange| exchange.fail(429, &[("retry-after", "200")])),
    ),
    (
        "status 500",
        Fault::Head(|exchange| exchange.fail(500, &[])),
    ),
    (
        "status 529",
        Fault::Head(|exchange| exchange.fail(529, &[])),
    ),
    (
        "status 200 with an error",
        Fault::Head(|exchange| exchange.fail(200, &[])),
    ),
    (
        "status 200 with other JSON",
        Fault::Head(|exchange| exchange.json(200, &json!({"status": "busy"}))),
    ),
    (
        "status 200 with HTML",
        Fault::Head(|exchange| {
            exchange.reply(
                200,
                &[("content-type", "text/html")],
                b"<html>Sign in</html>",
            )
        }),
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
    ("only keep-alives", Fault::Head(keep_alive)),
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
    (
        "last event within a tool call",
        Fault::Ending(|protocol| protocol.half_call),
    ),
    (
        "finish reason `error`",
        Fault::Ending(|protocol| {
            of_chat(
                protocol,
                "data: {\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"error\"}]}\n\ndata: [DONE]\n\n",
            )
        }),
    ),
    (
        "`[DONE]` without a finish reason",
        Fault::Ending(|protocol| of_chat(protocol, "data: [DONE]\n\n")),
    ),
    (
        "finish reason and usage without `[DONE]`",
        Fault::Ending(|protocol| {
            of_chat(
                protocol,
                "data: {\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}],\"usage\":{\"prompt_tokens\":1,\"completion_tokens\":1,\"total_tokens\":2}}\n\n",
            )
        }),
    ),
    ("the remaining body arrives slowly", Fault::Output(drip)),
];

fn of_chat(protocol: &Protocol, events: &'static str) -> &'static str {
    if protocol.name == "chat" { events } else { "" }
}

fn refuse(exchange: &mut Exchange, status: u16, code: &str) {
    let message = if status == 429 {
        "Request too large for m"
    } else {
        "no"
    };
    exchange.json(
        status,
        &json!({"error": {"message": message, "code": code}}),
    );
}

fn keep_alive(exchange: &mut Exchange) {
    let stream = exchange.seen.json()["stream"] == true || exchange.seen.path.contains(":stream");
    begin(exchange, stream);
    let filler = if stream { ": ping\n\n" } else { "\n" };
    while exchange.chunk(filler.as_bytes())
        && exchange.left_within(Duration::from_millis(300)).is_none()
    {}
}

fn begin(exchange: &mut Exchange, stream: bool) {
    if stream {
        exchange.stream();
    } else {
        exchange.raw(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n");
    }
}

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
pub fn faulty(fault: Fault, protocol: &'static Protocol, stream: bool) -> Upstream {
    Upstream::start(move |exchange| {
        if let Fault::Head(act) = fault {
            return act(exchange);
        }
        begin(exchange, stream);
        if stream {
            exchange.chunk(protocol.events[0].as_bytes());
        }
        // A whole answer has no events; its body breaks off after this part.
        let (output, end) = if stream {
            (protocol.events[1], protocol.end)
        } else {
            protocol.unary.split_at(20)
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
            Fault::Ending(events) => {
                exchange.chunk(output.as_bytes());
                exchange.chunk(events(protocol).as_bytes());
                exchange.end();
            }
            Fault::Connect(_) | Fault::Head(_) => {}
        }
    })
}

/// A port that accepts no connection: its queue is full.
pub struct FullPort {
    _listener: socket2::Socket,
    _queue: Vec<TcpStream>,
    pub address: SocketAddr,
}

impl FullPort {
    pub fn new() -> Self {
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
