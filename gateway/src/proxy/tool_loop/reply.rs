//! What the client gets: one response with the text of all rounds.

use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderValue};
use pingora::http::ResponseHeader;
use pingora_core::protocols::http::ServerSession;
use policy::Usage;
use tokio::time::{Instant, timeout_at};

use super::conversation::Conversation;
use crate::protocol::Endpoint;
use crate::protocol::conversation::{
    Caller, Content, Notes, OutputFormat, Part, Response, StopReason, StreamError, StreamEvent,
    StreamWriter, ToolKind,
};
use crate::protocol::translation;
use crate::proxy::answer;
use crate::proxy::context::RequestContext;
use crate::proxy::error_reply::{ErrorReason, ErrorReply};
use crate::proxy::prompt;
use crate::proxy::relay::KEEP_ALIVE;
use crate::proxy::request_error::{RequestError, until_disconnect};
use crate::proxy::rewrite::BodyReader;

/// The response to the client.
pub(super) struct Reply {
    endpoint: Endpoint,
    caller: Caller,
    /// The head of the first round's response, until it is sent.
    head: Option<ResponseHeader>,
    /// The last round's response as it arrived, unless it is streamed.
    document: Bytes,
    writer: Box<dyn StreamWriter>,
    prompt: Option<HeaderValue>,
    /// Events were sent.
    has_begun: bool,
    /// The client has an error.
    has_failed: bool,
    keep_alive: Duration,
    last_sent: Instant,
    /// The text of earlier rounds of a response that is not streamed.
    parts: Vec<Part>,
    /// The events of this round, if the response has to be JSON: a remark before a call would spoil it.
    held: Vec<StreamEvent>,
    /// The usage of earlier rounds.
    usage: Usage,
}

impl Reply {
    pub(super) fn new(endpoint: Endpoint, body: &[u8], ctx: &RequestContext) -> Self {
        let caller = Caller {
            request_id: ctx.origin.record_id.clone(),
            created: ctx.started_at.millis() / 1_000,
            ..read_caller(endpoint, body, ctx)
        };
        Reply {
            endpoint,
            writer: translation::stream_writer(endpoint, caller.clone()),
            caller,
            head: None,
            document: Bytes::new(),
            prompt: None,
            has_begun: false,
            has_failed: false,
            keep_alive: ctx.live.bounds.keep_alive,
            last_sent: Instant::now(),
            parts: Vec::new(),
            held: Vec::new(),
            usage: Usage::default(),
        }
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        self.endpoint
    }

    /// Returns true if events were sent.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// The version of the prompt that the first round used.
    pub(super) fn prompt(&self) -> Option<&HeaderValue> {
        self.prompt.as_ref()
    }

    /// Keeps the head of a response for the client's.
    pub(super) fn set_head(&mut self, head: ResponseHeader) {
        self.prompt = head.headers.get(prompt::HEADER).cloned();
        if !self.has_begun {
            self.head = Some(head);
        }
    }

    /// Keeps a response that is not streamed.
    pub(super) fn set_document(&mut self, document: Bytes) {
        self.document = document;
    }

    /// Sends events, if there are any, else a comment when the client has heard nothing for long.
    pub(super) async fn send(
        &mut self,
        session: &mut ServerSession,
        events: Vec<StreamEvent>,
    ) -> Result<(), RequestError> {
        let mut out = String::new();
        for event in events {
            let repeats_start = matches!(event, StreamEvent::Start { .. }) && self.has_begun;
            if repeats_start || self.has_failed {
                continue;
            }
            self.has_begun = true;
            self.has_failed = matches!(event, StreamEvent::Error(_));
            match event {
                StreamEvent::Begin(_) | StreamEvent::Append(_) | StreamEvent::Sign(_)
                    if self.caller.wants_json =>
                {
                    self.held.push(event);
                }
                _ => {
                    for event in self.held.drain(..).chain([event]) {
                        self.writer.write(event, &mut out);
                    }
                }
            }
        }
        let mut out = Bytes::from(out);
        if out.is_empty() {
            let is_silent = self.last_sent.elapsed() >= self.keep_alive;
            if !self.has_begun || self.keep_alive.is_zero() || !is_silent {
                return Ok(());
            }
            out = KEEP_ALIVE;
        }
        self.send_head(session, None).await?;
        self.last_sent = Instant::now();
        answer::write_body(session, out, false).await
    }

    async fn send_head(
        &mut self,
        session: &mut ServerSession,
        length: Option<usize>,
    ) -> Result<(), RequestError> {
        let Some(mut head) = self.head.take() else {
            return Ok(());
        };
        head.remove_header(&header::CONTENT_LENGTH);
        if let Some(length) = length {
            let set = head.insert_header(header::CONTENT_LENGTH, length.to_string());
            set.map_err(|_| RequestError::Abort)?;
        }
        answer::pass_head(session, head).await
    }

    /// Waits for tools while the client is kept from giving up.
    pub(super) async fn wait_for<T>(
        &mut self,
        session: &mut ServerSession,
        work: impl Future<Output = T>,
    ) -> Result<T, RequestError> {
        let mut work = std::pin::pin!(work);
        loop {
            let silence = match self.keep_alive.is_zero() {
                true => Duration::from_secs(3_600),
                false => self.keep_alive,
            };
            let step = timeout_at(self.last_sent + silence, &mut work);
            match until_disconnect(session, step).await? {
                Ok(done) => return Ok(done),
                Err(_) => self.send(session, Vec::new()).await?,
            }
        }
    }

    /// Keeps what a round has written besides its calls, unless the response has to be JSON.
    pub(super) fn keep_text(&mut self, response: &Response) {
        self.usage = self.usage.plus(&response.usage);
        if self.caller.wants_json {
            return self.held.clear();
        }
        let is_text = |part: &&Part| matches!(part.content, Content::Text(_) | Content::Media(_));
        self.parts
            .extend(response.parts.iter().filter(is_text).cloned());
    }

    /// Ends the response with that of the last round.
    pub(super) async fn finish(
        mut self,
        session: &mut ServerSession,
        mut response: Response,
        conversation: &Conversation,
    ) -> Result<(), RequestError> {
        let count = response.parts.len();
        response
            .parts
            .retain(|part| !conversation.hides(&part.content));
        let is_call = |part: &Part| matches!(part.content, Content::ToolCall(_));
        if response.stop == StopReason::ToolCalls && !response.parts.iter().any(is_call) {
            response.stop = StopReason::End;
        }
        let is_changed = response.parts.len() < count || !self.usage.is_zero();
        response.usage = self.usage.plus(&response.usage);
        if self.has_begun {
            let Response { stop, usage, .. } = response;
            let end = vec![StreamEvent::Finish { stop, usage }];
            self.send(session, end).await?;
            return answer::write_body(session, Bytes::new(), true).await;
        }
        let document = match is_changed {
            false => std::mem::take(&mut self.document),
            true => {
                response.parts.splice(..0, std::mem::take(&mut self.parts));
                translation::write_response(self.endpoint, response, &self.caller).into()
            }
        };
        self.document = document;
        self.send_document(session).await
    }

    /// Sends a response that is not streamed.
    pub(super) async fn send_document(
        &mut self,
        session: &mut ServerSession,
    ) -> Result<(), RequestError> {
        let document = std::mem::take(&mut self.document);
        self.send_head(session, Some(document.len())).await?;
        answer::write_body(session, document, true).await
    }

    /// Ends the response with an error.
    pub(super) async fn fail(
        &mut self,
        session: &mut ServerSession,
        message: &str,
    ) -> Result<(), RequestError> {
        if !self.has_begun {
            return Err(ErrorReply::new(ErrorReason::UpstreamFailed, message).into());
        }
        let error = StreamError {
            message: message.to_owned(),
            kind: String::new(),
        };
        self.send(session, vec![StreamEvent::Error(error)]).await?;
        answer::write_body(session, Bytes::new(), true).await
    }
}

/// What the response repeats of the request. An invalid one is refused by its provider.
fn read_caller(endpoint: Endpoint, body: &[u8], ctx: &RequestContext) -> Caller {
    let reader = BodyReader {
        endpoint,
        named: None,
        form: None,
        max_depth: ctx.live.bounds.max_json_depth,
    };
    let mut caller = Caller::default();
    if let Ok(facts) = reader.facts(body) {
        caller.model = facts.model.into_owned();
        caller.include_usage = facts.include_usage;
    }
    if let Ok(request) = translation::read_request(endpoint, body, &mut Notes::default()) {
        caller.wants_json = !matches!(request.format, OutputFormat::Text);
        let custom = request.tools.into_iter();
        let custom = custom.filter(|tool| matches!(tool.kind, ToolKind::Custom));
        caller.custom_tools = custom.map(|tool| tool.name).collect();
    }
    caller
}
