//! The Responses API over a WebSocket, and in `realtime` the sessions of the Realtime API.
//!
//! Each `response.create` message runs as a request of its own, like a streamed `POST` with the
//! headers of the handshake, and the client gets the events as messages. Responses with different
//! `stream_id`s run at the same time, the others one after another. A client that does not read
//! holds up its responses: at most a few messages wait for it.

mod counted_stream;
mod handshake;
mod history;
mod realtime;
mod response;

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use gateway_protocol::ClientProtocol;
use gateway_protocol::conversation::Caller;
use gateway_protocol::openai::responses::websocket::{
    ClientMessage, CreateMessage, InvalidMessage, empty_response, error_message, read_message,
};
use parking_lot::Mutex;

use counted_stream::{CountedStream, Traffic};
pub(crate) use handshake::{Socket, accept};
use history::{History, Previous};
use http::HeaderMap;
use pingora_core::protocols::http::ServerSession;
pub(crate) use realtime::{move_key, read_handshake, serve_session};
use response::Recipient;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use uuid::Uuid;

use crate::intake::agent_session::AgentSession;
use crate::intake::origin::Origin;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::reply::relay::until_true;
use crate::state::context::RequestContext;
use crate::state::held_bytes::HeldBytes;
use crate::state::services::Services;

/// Most responses that run at the same time on a connection, as at OpenAI.
const RUNNING_MAX: usize = 16;
/// Most messages that wait for an earlier response.
const WAITING_MAX: usize = 32;
/// Bytes of a connection's buffer for reads; longer messages get one of their own.
const READ_BUFFER: usize = 4 * 1024;
/// Most messages that wait for the client to read them.
const OUTBOX: usize = 4;

/// Longest life of a connection, as at OpenAI.
const LIFE_MAX: Duration = Duration::from_secs(60 * 60);
/// How often the client is asked for a sign of life.
const PING_EVERY: Duration = Duration::from_secs(30);
/// A client that is silent for longer has gone.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// Longest wait for the client to close its side, and for its requests to settle.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

const PING_FLOOD: (CloseCode, &str) = (CloseCode::Policy, "too many pings");
const BUFFER_FULL: (CloseCode, &str) = (CloseCode::Again, "the gateway's buffer is full");

/// Makes a WebSocket of an upgraded connection, with the node's bounds on its messages.
async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    inner: S,
    role: Role,
    services: &Arc<Services>,
) -> (WebSocketStream<CountedStream<S>>, Arc<Traffic>) {
    let most = services.live.load().bounds.max_body;
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER)
        .write_buffer_size(0)
        .max_message_size(Some(most))
        .max_frame_size(Some(most));
    let traffic = Traffic::new(services.clone());
    let stream = CountedStream {
        inner,
        traffic: traffic.clone(),
    };
    let stream = WebSocketStream::from_raw_socket(stream, role, Some(config)).await;
    (stream, traffic)
}

/// Serves a WebSocket to its end.
pub(crate) async fn serve(socket: Socket, ctx: &RequestContext) {
    let services = &ctx.services;
    let bounds = services.live.load().bounds;
    let (stream, traffic) = open(socket.stream, Role::Server, services).await;
    let (sink, stream) = stream.split();
    let (outbox, outgoing) = mpsc::channel(OUTBOX);
    let connection = Connection {
        history: Arc::new(Mutex::new(History::new(services.clone()))),
        services: services.clone(),
        origin: ctx.origin.clone(),
        opening: socket.opening,
        outbox,
        traffic: traffic.clone(),
        running: FuturesUnordered::new(),
        busy: Vec::new(),
        waiting: VecDeque::new(),
    };
    let write = write(sink, outgoing, &traffic, bounds.write_stall);
    let (sink, stream) = tokio::join!(write, connection.run(stream));
    if let Some(Ok(socket)) = stream.map(|stream| stream.reunite(sink)) {
        discard_rest(socket.into_inner().inner).await;
    }
}

/// Reads what a client still sends. Closing at once would reset the connection, and the client
/// could lose the last message.
async fn discard_rest(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let rest = async {
        AsyncWriteExt::shutdown(&mut stream).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(CLOSE_WAIT, rest).await;
}

/// Writes messages until the last one is written, or the client takes nothing for `stall`.
async fn write(
    mut sink: MessageSink,
    mut outgoing: mpsc::Receiver<Message>,
    traffic: &Traffic,
    stall: Duration,
) -> MessageSink {
    while let Some(message) = outgoing.recv().await {
        let is_last = message.is_close();
        if !is_sent(sink.send(message), traffic, stall).await || is_last {
            break;
        }
    }
    sink
}

async fn is_sent(
    send: impl Future<Output = Result<(), Error>>,
    traffic: &Traffic,
    stall: Duration,
) -> bool {
    let mut send = pin!(send);
    loop {
        let before = traffic.written();
        match timeout(stall, &mut send).await {
            Ok(sent) => return sent.is_ok(),
            Err(_) if traffic.written() == before => return false,
            Err(_) => {}
        }
    }
}

/// A message whose response has not begun.
struct Waiting {
    message: CreateMessage,
    _held: HeldBytes,
}

type MessageSink = SplitSink<WebSocketStream<CountedStream>, Message>;
type MessageStream = SplitStream<WebSocketStream<CountedStream>>;

/// A response in progress. It returns the id of its stream.
type RunningResponse = Pin<Box<dyn Future<Output = Option<Box<str>>> + Send>>;

struct Connection {
    services: Arc<Services>,
    origin: Arc<Origin>,
    opening: ServerSession,
    outbox: mpsc::Sender<Message>,
    traffic: Arc<Traffic>,
    /// The running responses; each returns its `stream_id`.
    running: FuturesUnordered<RunningResponse>,
    /// The `stream_id`s of the running responses.
    busy: Vec<Option<Box<str>>>,
    waiting: VecDeque<Waiting>,
    history: Arc<Mutex<History>>,
}

impl Connection {
    /// Returns the stream if the client may still be sending.
    async fn run(mut self, mut stream: MessageStream) -> Option<MessageStream> {
        let code = self.messages(&mut stream).await;
        let frame = code.map(|(code, reason)| CloseFrame {
            code,
            reason: reason.into(),
        });
        // The writer ends with this message, and running responses end with the writer.
        let _ = self.outbox.send(Message::Close(frame)).await;
        let rest = async { while self.running.next().await.is_some() {} };
        let _ = timeout(CLOSE_WAIT, rest).await;
        // The rest of a message that is too large cannot be read as messages.
        if code.is_some_and(|(code, _)| code == CloseCode::Size) {
            return Some(stream);
        }
        let rest = async { while let Some(Ok(_)) = stream.next().await {} };
        let _ = timeout(CLOSE_WAIT, rest).await;
        None
    }

    /// Handles messages until the connection has to be closed, and returns the reason.
    async fn messages(&mut self, stream: &mut MessageStream) -> Option<(CloseCode, &'static str)> {
        let start = Instant::now();
        let mut leaving = self.services.leaving.clone();
        let mut heard = start;
        let mut ping = interval_at(start + PING_EVERY, PING_EVERY);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_idle = self.running.is_empty() && self.waiting.is_empty();
            if is_idle && self.traffic.must_free_buffer() {
                return Some(BUFFER_FULL);
            }
            let is_old = start.elapsed() >= LIFE_MAX;
            tokio::select! {
                message = stream.next() => {
                    heard = Instant::now();
                    if let Some(Ok(Message::Text(_))) = message {
                        self.traffic.clear_unfinished();
                    }
                    match message? {
                        Ok(Message::Text(text)) if is_old => self.refuse_late(text.into()).await,
                        Ok(Message::Text(text)) => self.receive(text.into()).await,
                        Ok(Message::Binary(_)) => {
                            return Some((CloseCode::Unsupported, "messages must be text"));
                        }
                        Ok(Message::Ping(_)) if !self.traffic.count_ping() => return Some(PING_FLOOD),
                        Ok(_) => {}
                        Err(error) => return reason_to_close(&error),
                    }
                }
                Some(stream_id) = self.running.next() => self.finish(&stream_id),
                () = self.outbox.closed() => return None,
                () = until_true(&mut leaving), if is_idle => {
                    return Some((CloseCode::Away, "the gateway is shutting down"));
                }
                () = tokio::time::sleep_until(start + LIFE_MAX), if is_idle => {
                    return Some((CloseCode::Normal, "the connection is 60 minutes old"));
                }
                _ = ping.tick() => {
                    // During a response, the writer notices if the client has gone.
                    if !is_idle {
                        heard = Instant::now();
                    } else if heard.elapsed() > SILENCE_MAX {
                        return None;
                    }
                    let _ = self.outbox.try_send(Message::Ping(Bytes::new()));
                }
            }
            self.start_waiting().await;
        }
    }

    async fn receive(&mut self, text: Bytes) {
        let message = match read_message(text) {
            Ok(ClientMessage::Create(message)) => message,
            Ok(ClientMessage::Steer(response)) => return self.send(response).await,
            Err(InvalidMessage {
                stream_id,
                message,
                param,
            }) => {
                let reply = ErrorReply::invalid(message).param(param);
                return self.refuse(&reply, stream_id.as_deref()).await;
            }
        };
        let held = HeldBytes::acquire(&self.services, message.size());
        let held = held.filter(|_| self.waiting.len() < WAITING_MAX);
        match held {
            Some(_held) => self.waiting.push_back(Waiting { message, _held }),
            None => {
                let reply = ErrorReply::new(ErrorReason::Overloaded, "too many messages wait");
                self.refuse(&reply, message.stream_id.as_deref()).await;
            }
        }
    }

    async fn refuse_late(&mut self, text: Bytes) {
        let stream_id = match read_message(text) {
            Ok(ClientMessage::Create(message)) => message.stream_id,
            _ => None,
        };
        let why = "the connection is 60 minutes old: open a new one";
        let error = serde_json::json!({"error": {
            "type": "invalid_request_error",
            "code": "websocket_connection_limit_reached",
            "message": why,
        }});
        let body = error.to_string();
        let text = error_message(
            400,
            &HeaderMap::new(),
            body.as_bytes(),
            stream_id.as_deref(),
        );
        self.send(text).await;
    }

    /// Begins the responses that no earlier one holds up.
    async fn start_waiting(&mut self) {
        let mut index = 0;
        while index < self.waiting.len() && self.running.len() < RUNNING_MAX {
            let stream_id = &self.waiting[index].message.stream_id;
            let mut earlier = self.waiting.iter().take(index);
            if self.busy.contains(stream_id)
                || earlier.any(|other| other.message.stream_id == *stream_id)
            {
                index += 1;
                continue;
            }
            if let Some(next) = self.waiting.remove(index) {
                self.start(next.message).await;
            }
        }
    }

    async fn start(&mut self, message: CreateMessage) {
        let stream_id = message.stream_id.clone();
        let previous = message.previous_response_id.as_deref();
        let previous = previous.map(|id| self.history.lock().find(id));
        let history = match previous {
            None => None,
            Some(Previous::Items(items)) => Some(items),
            Some(Previous::Unknown) if message.generates => None,
            Some(missing) => {
                let why = match missing {
                    Previous::TooLarge => "is too large to be kept",
                    _ => "is not known on this connection",
                };
                let text = format!("the previous response {why}: send the whole input");
                let reply = ErrorReply::invalid(text).param(Some("previous_response_id"));
                return self.refuse(&reply, stream_id.as_deref()).await;
            }
        };
        if !message.generates {
            return self.keep_input(message, history).await;
        }
        let headers = message.headers();
        let request = message.into_request(history.as_deref());
        let Ok(session) = response::post(&self.opening, request.body.len(), &headers).await else {
            let reply = ErrorReply::new(ErrorReason::Internal, "internal error of the gateway");
            return self.refuse(&reply, stream_id.as_deref()).await;
        };
        let mut ctx = RequestContext::child(&self.services, &self.origin);
        // A message may name another session or subagent than the handshake.
        let agent_session = AgentSession::from_headers(&session.0.req_header().headers);
        Arc::make_mut(&mut ctx.origin).session = agent_session.map(Arc::new);
        let recipient = Recipient {
            stream_id: stream_id.clone(),
            outbox: self.outbox.clone(),
            history: self.history.clone(),
        };
        self.busy.push(stream_id.clone());
        self.running.push(Box::pin(async move {
            let (session, handle) = session;
            response::respond(ctx, session, handle, request, &recipient).await;
            recipient.stream_id
        }));
    }

    fn finish(&mut self, stream_id: &Option<Box<str>>) {
        if let Some(at) = self.busy.iter().position(|busy| busy == stream_id) {
            self.busy.swap_remove(at);
        }
    }

    /// Answers a message that only announces its input: there is nothing to prepare.
    async fn keep_input(&mut self, message: CreateMessage, history: Option<Bytes>) {
        let caller = Caller {
            model: message.model.clone(),
            request_id: Uuid::now_v7().simple().to_string(),
            created: self.services.clock.now().millis() / 1000,
            ..Caller::default()
        };
        let stream_id = message.stream_id.clone();
        let events = empty_response(&caller, stream_id.as_deref());
        let input = message.into_request(history.as_deref()).input;
        let id = format!("resp_{}", caller.request_id);
        // A copy, because the input shares its memory with the rest of the message.
        self.history
            .lock()
            .keep(stream_id, id, Some(Bytes::copy_from_slice(&input)));
        // The next message may have arrived already, and copies take long.
        drop(input);
        tokio::task::yield_now().await;
        for event in events {
            self.send(event).await;
        }
    }

    async fn refuse(&mut self, reply: &ErrorReply, stream_id: Option<&str>) {
        let status = reply.status(ClientProtocol::OpenAi).as_u16();
        let body = reply.body(ClientProtocol::OpenAi, "");
        self.send(error_message(status, &HeaderMap::new(), &body, stream_id))
            .await;
    }

    /// Waits until the client has read earlier messages.
    async fn send(&mut self, text: String) {
        let _ = self.outbox.send(Message::text(text)).await;
    }
}

fn reason_to_close(error: &Error) -> Option<(CloseCode, &'static str)> {
    match error {
        Error::Capacity(_) => Some((
            CloseCode::Size,
            "the message is larger than server.max_body",
        )),
        Error::Io(error) if error.kind() == ErrorKind::OutOfMemory => Some(BUFFER_FULL),
        Error::Utf8(_) => Some((CloseCode::Invalid, "the message is not UTF-8")),
        Error::Protocol(_) => Some((CloseCode::Protocol, "the message is not valid")),
        _ => None,
    }
}
