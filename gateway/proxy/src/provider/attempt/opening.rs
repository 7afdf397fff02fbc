//! Reads the beginning of a response before any of it reaches the client.
//!
//! The status 200 does not show that a provider serves a request. It may report an overload in its
//! first events, send only keep-alives, or be a proxy with a note of its own. Until the client has
//! output, the request can still be sent elsewhere.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_net::clock;
use gateway_net::upstream::{ResponseBody, ResponseError};
use gateway_protocol::meter::{EVENT_HELD_MAX, Ending, EventSplitter, Meter};
use gateway_protocol::{ApiOperation, event_stream};
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http::response::Parts;
use http_body::Body as _;
use http_body_util::BodyExt;

use crate::provider::outcome::error::AttemptError;
use crate::provider::provider_error::{self, ErrorSource, ProviderError};
use crate::provider::upstream_response::Body;
use gateway_net::encoding::Coding;

/// Most bytes that are held back.
const BYTES_MAX: usize = 64 * 1024;

/// Longest time for which a response is held back once the model has begun it.
const TIME_MAX: Duration = Duration::from_secs(2);

/// For how long the rate of the output is measured.
const MEASURED: Duration = Duration::from_secs(1);

/// How long the reason or the usage of a failed stream may take.
const EXPLANATION_WAIT: Duration = Duration::from_secs(1);

/// What the request expects of the response.
pub(super) struct Expected<'a> {
    pub source: ErrorSource<'a>,
    pub endpoint: ApiOperation,
    pub is_stream: bool,
    /// The output is held back until it is known if it has so many tokens per second.
    pub min_rate: Option<NonZeroU32>,
    /// If a timeout would lead to another attempt: until when the response is held back while it has
    /// only keep-alives.
    pub content_by: Option<Instant>,
}

/// The beginning of a response.
pub(super) struct Opening {
    pub result: Result<(Parts, Body), AttemptError>,
    /// The response has more than keep-alives.
    pub has_content: bool,
    /// What was read of a failed response, or all of a document.
    pub meter: Option<Box<Meter>>,
}

struct Reader<'a> {
    expected: Expected<'a>,
    body: ResponseBody,
    ahead: VecDeque<Result<Bytes, ResponseError>>,
    held: usize,
    has_content: bool,
    /// When the response is relayed as it is.
    release_at: Instant,
    meter: Option<Box<Meter>>,
}

enum Next {
    Data(Bytes),
    End,
    /// The response has been held back for long enough.
    Release,
}

/// Reads a successful response until it is known how it begins. The returned body has all of it.
pub(super) async fn read(parts: Parts, body: ResponseBody, expected: Expected<'_>) -> Opening {
    let endpoint = expected.endpoint;
    let is_identity = Coding::of(&parts.headers) == Some(Coding::Identity);
    let has_events = is_identity && event_stream::is_labelled(&parts.headers);
    // Audio is played while it arrives.
    let flows = expected.is_stream || endpoint == ApiOperation::Speech;
    let is_readable = has_events || is_identity && endpoint.has_fixed_form();
    if flows && !is_readable && !body.is_end_stream() {
        return Opening {
            result: Ok((parts, Body::Flowing(body))),
            has_content: true,
            meter: None,
        };
    }
    let mut reader = Reader {
        expected,
        body,
        ahead: VecDeque::new(),
        held: 0,
        has_content: false,
        release_at: clock::monotonic() + TIME_MAX,
        meter: None,
    };
    let document = if has_events {
        // Boxed: large beside what a response in one piece needs.
        Box::pin(reader.events()).await.map(|()| None)
    } else {
        reader.document(&parts, is_identity).await
    };
    let rest = Body::Opened {
        ahead: reader.ahead,
        rest: reader.body,
    };
    let result = match document {
        Ok(Some(document)) => Ok((parts, Body::Whole(Some(document)))),
        Ok(None) => Ok((parts, rest)),
        Err(mut failure) => {
            // If no other attempt follows, the client finds the failure in the response.
            match &mut failure {
                AttemptError::Broken(broken) => broken.unsent = Some((parts, rest)),
                AttemptError::ErrorResponse(error)
                    if error.stream.is_none() && has_stream(&rest) =>
                {
                    error.stream = Some((parts, rest));
                }
                _ => {}
            }
            Err(failure)
        }
    };
    Opening {
        result,
        has_content: reader.has_content,
        meter: reader.meter,
    }
}

/// A document that was read to its end has left nothing.
fn has_stream(rest: &Body) -> bool {
    matches!(rest, Body::Opened { ahead, .. } if !ahead.is_empty())
}

impl Reader<'_> {
    async fn next(&mut self) -> Result<Next, AttemptError> {
        if self.body.is_end_stream() {
            return Ok(Next::End);
        }
        let content_by = self.expected.content_by.filter(|_| !self.has_content);
        let idle = self.expected.source.upstream.config.timeouts.idle;
        let until = content_by.map_or(self.release_at, |by| by.min(clock::monotonic() + idle));
        let data = match tokio::time::timeout_at(until.into(), self.body.frame()).await {
            Err(_) if content_by.is_some() => return Err(AttemptError::FirstByteTimeout),
            Err(_) => return Ok(Next::Release),
            Ok(None) => return Ok(Next::End),
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(Some(Err(error))) => {
                let failure = AttemptError::broken(Some(&error));
                self.ahead.push_back(Err(error));
                return Err(failure);
            }
        };
        self.held += data.len();
        self.ahead.push_back(Ok(data.clone()));
        if !self.has_content && !event_stream::is_keep_alive(&data) {
            self.has_content = true;
            if content_by.is_some() {
                self.release_at = clock::monotonic() + TIME_MAX;
            }
        }
        Ok(Next::Data(data))
    }

    /// Returns a document that is short and complete in time.
    async fn document(
        &mut self,
        parts: &Parts,
        is_identity: bool,
    ) -> Result<Option<Bytes>, AttemptError> {
        let endpoint = self.expected.endpoint;
        let mut may_have_events = self.expected.is_stream && is_identity;
        let is_object = is_identity && endpoint.has_fixed_form();
        loop {
            if self.held >= BYTES_MAX {
                return Ok(None);
            }
            match self.next().await? {
                Next::Release => return Ok(None),
                Next::End => break,
                Next::Data(_) => {}
            }
            // Some servers label a stream as JSON, as text, or not at all.
            match may_have_events.then(|| event_stream::begins_with(&self.joined())) {
                Some(Some(true)) => return Box::pin(self.events()).await.map(|()| None),
                Some(None) => continue,
                Some(Some(false)) | None => may_have_events = false,
            }
            let mut bytes = self.ahead.iter().flatten().flatten();
            match bytes.find(|byte| !byte.is_ascii_whitespace()) {
                // Without `alt=sse`, Gemini streams a list.
                Some(b'[') if self.expected.is_stream => return Ok(None),
                Some(first) if is_object && *first != b'{' => return Err(NO_API),
                _ => {}
            }
        }
        let document = self.joined();
        if !self.has_content && is_object && parts.status == StatusCode::OK {
            return Err(NO_API);
        }
        if document.is_empty() {
            return Ok(None);
        }
        if is_identity {
            self.judge(parts, &document)?;
        }
        Ok(Some(document))
    }

    fn judge(&mut self, parts: &Parts, document: &Bytes) -> Result<(), AttemptError> {
        let Expected {
            endpoint, source, ..
        } = self.expected;
        let is_json = event_stream::is_labelled_json(&parts.headers);
        let meter = self
            .meter
            .insert(Box::new(Meter::for_body(endpoint, is_json)));
        meter.on_headers(&parts.headers);
        meter.on_document(document);
        match meter.ending() {
            // With no length or a wrong one, a body that was cut short ends like a complete one.
            Ending::Open
                if (is_json || endpoint.has_fixed_form())
                    && document.trim_ascii_start().starts_with(b"{") =>
            {
                Err(AttemptError::broken(None))
            }
            Ending::Error(_) => {
                self.ahead.clear();
                let mut error = ProviderError::in_body(document, source);
                // A response of this API that has failed is still one. Any other error gets its status.
                if endpoint == ApiOperation::Responses && meter.finish_reason() == Some("failed") {
                    let document = provider_error::masked(source.upstream, document.clone());
                    let mut parts = parts.clone();
                    parts.headers.insert(CONTENT_LENGTH, document.len().into());
                    error.stream = Some((parts, Body::Whole(Some(document))));
                }
                Err(AttemptError::ErrorResponse(Box::new(error)))
            }
            ending => failure_of(ending, source),
        }
    }

    /// Reads a stream until it has output.
    async fn events(&mut self) -> Result<(), AttemptError> {
        // With a rate, the tokens of one second must be there before it is over.
        let least = self.expected.min_rate.map_or(0, |rate| rate.get().into());
        let has_failed = |meter: &Meter| {
            !meter.output_seen() && matches!(meter.ending(), Ending::Error(_) | Ending::Stopped(_))
        };
        let is_decided = |meter: &Meter| {
            if has_failed(meter) {
                return meter.has_all() && !meter.awaits_reason();
            }
            meter.saw_terminal()
                || meter.saw_finish()
                || meter.output_seen() && meter.output_tokens() >= least
        };
        let mut splitter = EventSplitter::new(EVENT_HELD_MAX);
        self.ahead
            .iter()
            .flatten()
            .for_each(|data| splitter.push(data.clone()));
        let mut meter = Meter::for_stream(self.expected.endpoint, false);
        let (mut is_measuring, mut is_failing) = (false, false);
        let read = loop {
            while let Some(batch) = splitter.next_batch() {
                meter.on_first_events(batch, is_decided);
            }
            if is_decided(&meter) || self.held >= BYTES_MAX && !meter.output_seen() {
                break Ok(());
            }
            if has_failed(&meter) && !std::mem::replace(&mut is_failing, true) {
                self.release_at = clock::monotonic() + EXPLANATION_WAIT;
            } else if meter.output_seen() && !std::mem::replace(&mut is_measuring, true) {
                self.release_at = clock::monotonic() + MEASURED;
            }
            match self.next().await {
                Ok(Next::Data(data)) => splitter.push(data),
                Ok(Next::Release) if is_measuring => break Err(AttemptError::Slow),
                Ok(Next::Release) => break Ok(()),
                Ok(Next::End) => {
                    // The last event may lack its blank line.
                    if let Some(rest) = splitter.take_remainder() {
                        meter.on_events(rest);
                    }
                    let is_empty = !meter.output_seen() && meter.ending() == Ending::Open;
                    break if is_empty {
                        Err(AttemptError::broken(None))
                    } else {
                        Ok(())
                    };
                }
                Err(failure) => break Err(failure),
            }
        };
        // The relay judges a stream with output, so that the client gets what is billed.
        let stated = if meter.output_seen() {
            Ok(())
        } else {
            failure_of(meter.ending(), self.expected.source)
        };
        stated
            .and(read)
            .inspect_err(|_| self.meter = Some(Box::new(meter)))
    }

    /// Most short bodies arrive in one part, which is not copied.
    fn joined(&self) -> Bytes {
        if let (1, Some(Ok(only))) = (self.ahead.len(), self.ahead.front()) {
            return only.clone();
        }
        let parts: Vec<&[u8]> = self.ahead.iter().flatten().map(AsRef::as_ref).collect();
        parts.concat().into()
    }
}

const NO_API: AttemptError = AttemptError::Invalid("it is empty or a web page; check `base_url`");

/// Fails unless the client should get the response. Its protocol has words for bad output.
fn failure_of(ending: Ending<'_>, source: ErrorSource<'_>) -> Result<(), AttemptError> {
    match AttemptError::of_ending(ending, source) {
        None | Some(AttemptError::BadOutput(_)) => Ok(()),
        Some(failure) => Err(failure),
    }
}
