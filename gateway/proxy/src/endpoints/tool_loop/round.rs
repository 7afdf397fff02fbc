//! One round: a request through the whole pipeline, and its response.

use bytes::{Bytes, BytesMut};
use gateway_protocol::conversation::{Response, StreamEvent};
use gateway_protocol::meter::{EventTooLarge, Events, WholeEvents};
use gateway_protocol::provider_error::ProviderErrorBody;
use gateway_protocol::{ApiOperation, translation};
use http::StatusCode;
use http::header::{self, HeaderValue};
use pingora::http::ResponseHeader;
use pingora_core::protocols::http::subrequest::server::SubrequestHandle;
use pingora_core::protocols::http::{HttpTask, ServerSession};

use super::conversation::Conversation;
use super::reply::Reply;
use crate::reply::error_reply::SHOULD_RETRY;
use crate::reply::response::{pass_head, write_body};
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_disconnect};
use crate::state::subrequest::{self, RunningRequest};

/// Largest response.
const RESPONSE_MAX: usize = 64 * 1024 * 1024;

/// Runs a round. `None` if the client has its response, because the round failed or cannot be read.
pub(super) async fn run(
    session: &mut ServerSession,
    ctx: &RequestContext,
    reply: &mut Reply,
    conversation: &Conversation,
) -> Result<Option<Response>, RequestError> {
    let body = Bytes::copy_from_slice(conversation.body().as_bytes());
    let round = ctx.round(!reply.has_run_tools);
    let (request, handle) = begin(session, round, reply.prompt.as_ref(), body.len()).await?;
    let ((), response) = tokio::join!(request, receive(session, handle, body, reply));
    response
}

/// Sends the client's request as it is.
pub(super) async fn pass(
    session: &mut ServerSession,
    ctx: &RequestContext,
    body: Bytes,
) -> Result<(), RequestError> {
    let (request, handle) = begin(session, ctx.round(true), None, body.len()).await?;
    let ((), passed) = tokio::join!(request, pass_response(session, handle, body));
    passed
}

/// Makes a request like the client's, with a body of `length` bytes. `prompt`: the version of the prompt
/// that the first round used.
async fn begin(
    session: &ServerSession,
    round: RequestContext,
    prompt: Option<&HeaderValue>,
    length: usize,
) -> Result<(RunningRequest, SubrequestHandle), RequestError> {
    let (mut request, handle) = subrequest::with_body(session, length).await?;
    let head = request.req_header_mut();
    // The response has to be read.
    head.remove_header(&header::ACCEPT_ENCODING);
    if let Some(prompt) =
        prompt.filter(|_| head.headers.contains_key(crate::intake::headers::PROMPT))
    {
        let inserted = head.insert_header(crate::intake::headers::PROMPT, prompt.clone());
        inserted.map_err(|_| RequestError::Abort)?;
    }
    Ok((crate::service::run_subrequest(request, round), handle))
}

async fn pass_response(
    session: &mut ServerSession,
    handle: SubrequestHandle,
    body: Bytes,
) -> Result<(), RequestError> {
    let SubrequestHandle { tx, mut rx, .. } = handle;
    let _ = tx.send(HttpTask::Body(Some(body), true)).await;
    while let Some(task) = until_disconnect(session, rx.recv()).await? {
        match task {
            HttpTask::Header(head, _) => pass_head(session, *head).await?,
            HttpTask::Body(Some(bytes), _) => write_body(session, bytes, false).await?,
            _ => {}
        }
    }
    write_body(session, Bytes::new(), true).await
}

/// The body of a response.
enum Body {
    Missing,
    /// Sent to the client as it arrives.
    Passed,
    /// Left out, because the client's response has ended with an error.
    Ended,
    /// The error of a round after the client's stream has begun.
    Error(StatusCode, BytesMut),
    Document(BytesMut),
    Events(EventReader),
}

/// If the client disconnects, the channels of `handle` are closed, which the request takes for the end of
/// its connection.
async fn receive(
    session: &mut ServerSession,
    handle: SubrequestHandle,
    body: Bytes,
    reply: &mut Reply,
) -> Result<Option<Response>, RequestError> {
    let SubrequestHandle { tx, mut rx, .. } = handle;
    let _ = tx.send(HttpTask::Body(Some(body), true)).await;
    let mut body = Body::Missing;
    let mut size = 0;
    while let Some(task) = until_disconnect(session, rx.recv()).await? {
        match task {
            HttpTask::Header(head, _) if !head.status.is_informational() => {
                body = open(session, *head, reply).await?;
            }
            HttpTask::Body(Some(bytes), _) => {
                size += bytes.len();
                match &mut body {
                    Body::Missing | Body::Ended => {}
                    Body::Passed => write_body(session, bytes, false).await?,
                    _ if size > RESPONSE_MAX => {
                        return fail(session, reply, "the response is too large").await;
                    }
                    Body::Document(document) | Body::Error(_, document) => {
                        document.extend_from_slice(&bytes);
                    }
                    Body::Events(reader) => match reader.push(bytes, reply) {
                        Ok(()) => reply.send(session).await?,
                        Err(error) => return fail(session, reply, &error.to_string()).await,
                    },
                }
            }
            _ => {}
        }
    }
    match body {
        Body::Missing => fail(session, reply, "the request failed").await,
        Body::Ended => Ok(None),
        Body::Error(status, error) => fail(session, reply, &describe_error(status, &error)).await,
        Body::Passed => {
            write_body(session, Bytes::new(), true).await?;
            Ok(None)
        }
        Body::Document(document) => {
            let document = document.freeze();
            let response = translation::read_response(reply.endpoint, &document);
            reply.read_document(document);
            match response {
                Some(response) => Ok(Some(response)),
                None => reply.send_document(session).await.map(|()| None),
            }
        }
        Body::Events(reader) => end_stream(session, reader, reply).await,
    }
}

/// Ends the round and the client's response with an error.
async fn fail(
    session: &mut ServerSession,
    reply: &mut Reply,
    why: &str,
) -> Result<Option<Response>, RequestError> {
    reply.fail(session, why).await.map(|()| None)
}

fn describe_error(status: StatusCode, body: &[u8]) -> String {
    let failure = format!("a request with results of tools failed with status {status}");
    match ProviderErrorBody::read(body).message {
        cause if cause.is_empty() => failure,
        cause => format!("{failure}: {cause}"),
    }
}

/// Returns the response of a stream that has ended, or fails the client's if it is not complete.
async fn end_stream(
    session: &mut ServerSession,
    mut reader: EventReader,
    reply: &mut Reply,
) -> Result<Option<Response>, RequestError> {
    // A last event may lack its blank line.
    let remainder = reader.whole.take_remainder();
    reader.read(remainder, reply);
    if let Some(StreamEvent::Error(_)) = reader.events.last() {
        // The client gets the provider's own error.
        return reply.end_stream(session).await.map(|()| None);
    }
    match reader.end() {
        Some(response) => Ok(Some(response)),
        None => fail(session, reply, "the response stream was interrupted").await,
    }
}

/// Decides by the head what is done with the body.
async fn open(
    session: &mut ServerSession,
    mut head: ResponseHeader,
    reply: &mut Reply,
) -> Result<Body, RequestError> {
    if head.status.is_success() {
        if reply.set_head(head) {
            return Ok(Body::Events(EventReader::new(reply.endpoint)));
        }
        if !reply.has_begun {
            return Ok(Body::Document(BytesMut::new()));
        }
        let why = "the response to the results of tools is not a stream";
        return reply.fail(session, why).await.map(|()| Body::Ended);
    }
    if reply.has_begun {
        return Ok(Body::Error(head.status, BytesMut::new()));
    }
    if reply.has_run_tools {
        let inserted = head.insert_header(SHOULD_RETRY, "false");
        inserted.map_err(|_| RequestError::Abort)?;
    }
    pass_head(session, head).await?;
    Ok(Body::Passed)
}

/// Reads a stream for its calls, and passes its events to the reply.
struct EventReader {
    reader: translation::CheckedReader,
    whole: WholeEvents,
    /// All events so far.
    events: Vec<StreamEvent>,
    /// The first event has passed.
    has_begun: bool,
}

impl EventReader {
    fn new(endpoint: ApiOperation) -> Self {
        EventReader {
            reader: translation::stream_reader(endpoint),
            whole: WholeEvents::new(RESPONSE_MAX),
            events: Vec::new(),
            has_begun: false,
        }
    }

    fn push(&mut self, bytes: Bytes, reply: &mut Reply) -> Result<(), EventTooLarge> {
        let batches = self.whole.push(bytes)?;
        self.read(batches, reply);
        Ok(())
    }

    fn read(&mut self, batches: impl IntoIterator<Item = Bytes>, reply: &mut Reply) {
        for batch in batches {
            let at_start = !std::mem::replace(&mut self.has_begun, true);
            let events = || Events::new(&batch, at_start);
            self.reader.read_all(events(), &mut self.events);
            for mut event in events() {
                reply.read_event(&event.as_text());
            }
        }
    }

    /// The whole response; `None` if it is not complete.
    fn end(mut self) -> Option<Response> {
        self.reader.end(&mut self.events);
        Response::from_events(self.events)
    }
}
