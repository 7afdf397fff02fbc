//! Reads the beginning of a response before any of it reaches the client.
//!
//! A provider may answer 200 and report an overload in its first events. Until
//! there is output, the request can still be sent elsewhere.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use gateway_net::upstream::{ResponseBody, ResponseError};
use gateway_protocol::meter::{EVENT_HELD_MAX, EventSplitter, Meter};
use gateway_protocol::openai::responses;
use gateway_protocol::{ApiOperation, event_stream};
use http::response::Parts;
use http::{StatusCode, header};
use http_body::Body as _;
use http_body_util::BodyExt;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use crate::intake::encoding::Coding;
use crate::provider::upstream_response::Body;

/// Most bytes that are held back.
const BYTES_MAX: usize = 64 * 1024;

/// Longest time for which they are.
const TIME_MAX: Duration = Duration::from_secs(2);

/// For how long the rate of the output is measured.
const MEASURED: Duration = Duration::from_secs(1);

/// How a stream begins.
#[derive(Debug)]
pub(crate) enum Opening {
    /// With output, or with too many events without any.
    Output,
    /// With an error; the data of its event.
    Error(Bytes),
    /// With fewer tokens per second than the configuration wants.
    Slow,
    /// It ended, or the connection failed.
    Lost,
    /// With a web page, or it is empty.
    Invalid,
}

/// Returns true if the beginning of the response can be read.
pub(crate) fn is_readable(parts: &Parts) -> bool {
    let coding = Coding::of(&parts.headers);
    event_stream::is_labelled(&parts.headers) && coding == Some(Coding::Identity)
}

/// Reads a response that is not streamed, if it is short and complete in time. The client has
/// seen nothing of it, so that one that breaks off can be repeated elsewhere. `parts`: its
/// head.
pub(crate) async fn read_whole(
    parts: &Parts,
    mut body: ResponseBody,
    endpoint: ApiOperation,
) -> (Opening, Body) {
    let until = Instant::now() + TIME_MAX;
    let mut ahead = VecDeque::new();
    let mut held = 0;
    let is_json = is_always_json(endpoint) && Coding::of(&parts.headers) == Some(Coding::Identity);
    let opening = loop {
        if is_json && is_markup(&ahead) {
            break Opening::Invalid;
        }
        if held >= BYTES_MAX {
            break Opening::Output;
        }
        let next = match body.is_end_stream() {
            true => Ok(None),
            false => tokio::time::timeout_at(until, body.frame()).await,
        };
        match next {
            Err(_) => break Opening::Output,
            // With no length or a wrong one, a body that was cut short ends like a complete one.
            Ok(None) if is_cut_short(parts, &ahead) => break Opening::Lost,
            Ok(None) if is_json && held == 0 && parts.status == StatusCode::OK => {
                break Opening::Invalid;
            }
            Ok(None) if is_error(&ahead, endpoint) => break Opening::Error(joined(&ahead)),
            Ok(None) if held == 0 => break Opening::Output,
            Ok(None) => return (Opening::Output, Body::Whole(Some(joined(&ahead)))),
            Ok(Some(Ok(frame))) => {
                let data = frame.into_data().unwrap_or_default();
                held += data.len();
                ahead.push_back(Ok(data));
            }
            Ok(Some(Err(error))) => {
                ahead.push_back(Err(error));
                break Opening::Lost;
            }
        }
    };
    (opening, Body::Opened { ahead, rest: body })
}

/// Returns true if a response is labelled as a web page. Some servers label their JSON so.
pub(crate) fn is_html(parts: &Parts) -> bool {
    let kind = parts.headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"))
}

fn is_always_json(endpoint: ApiOperation) -> bool {
    use ApiOperation::{
        ChatCompletions, Completions, Converse, Embeddings, GenerateContent, Messages, Responses,
    };
    matches!(
        endpoint,
        ChatCompletions
            | Completions
            | Converse
            | Embeddings
            | GenerateContent
            | Messages
            | Responses
    )
}

fn is_markup(read: &VecDeque<Result<Bytes, ResponseError>>) -> bool {
    let mut bytes = read.iter().flatten().flatten();
    bytes.find(|byte| !byte.is_ascii_whitespace()) == Some(&b'<')
}

fn is_cut_short(parts: &Parts, read: &VecDeque<Result<Bytes, ResponseError>>) -> bool {
    let coding = parts.headers.get(header::CONTENT_ENCODING);
    let kind = parts.headers.get(header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    // With a length it is rarely so, and the end is checked before all is parsed.
    let last = read
        .iter()
        .flatten()
        .flatten()
        .rfind(|it| !it.is_ascii_whitespace());
    let looks_whole = parts.headers.contains_key(header::CONTENT_LENGTH)
        && last.is_none_or(|byte| b"}]".contains(byte));
    if !is_json || looks_whole || coding.is_some() {
        return false;
    }
    let checked = serde_json::from_slice::<IgnoredAny>(&joined(read));
    checked.is_err_and(|error| error.is_eof())
}

/// Returns true if a body is an error. Some servers send the status 200 before they know.
fn is_error(read: &VecDeque<Result<Bytes, ResponseError>>, endpoint: ApiOperation) -> bool {
    if endpoint == ApiOperation::Responses && responses::has_failed_unbilled(&joined(read)) {
        return true;
    }
    [&br#"{"error":{"#[..], br#"{"type":"error""#]
        .into_iter()
        .any(|start| {
            let bytes = read.iter().flatten().flatten();
            let bytes = bytes.filter(|byte| !byte.is_ascii_whitespace());
            bytes.take(start.len()).eq(start)
        })
}

/// Most short bodies arrive in one part, which is not copied.
fn joined(read: &VecDeque<Result<Bytes, ResponseError>>) -> Bytes {
    if let (1, Some(Ok(only))) = (read.len(), read.front()) {
        return only.clone();
    }
    let parts: Vec<&[u8]> = read.iter().flatten().map(AsRef::as_ref).collect();
    parts.concat().into()
}

/// Reads a stream until it is known how it begins. The returned body has all of
/// it. `min_rate`: the output is held back until it is known if it has so many tokens per
/// second.
pub(crate) async fn read(
    mut body: ResponseBody,
    endpoint: ApiOperation,
    min_rate: Option<NonZeroU32>,
) -> (Opening, Body) {
    let mut until = Instant::now() + TIME_MAX;
    let mut is_measuring = false;
    // With a rate, the tokens of one second must be there before it is over.
    let least = min_rate.map_or(0, |rate| rate.get().into());
    let has_begun = |meter: &Meter| {
        meter.saw_terminal()
            || meter.saw_finish()
            || meter.output_seen() && meter.output_tokens() >= least
    };
    let mut splitter = EventSplitter::new(EVENT_HELD_MAX);
    let mut meter = Meter::for_stream(endpoint, false);
    let mut ahead = VecDeque::new();
    let mut held = 0;
    let opening = loop {
        let data = match tokio::time::timeout_at(until, body.frame()).await {
            Err(_) if is_measuring => break Opening::Slow,
            Err(_) => break Opening::Output,
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(Some(Err(error))) => {
                ahead.push_back(Err(error));
                break Opening::Lost;
            }
            Ok(None) => {
                // The last event may lack its blank line.
                if let Some(rest) = splitter.take_remainder() {
                    meter.on_events(rest);
                }
                match meter.output_seen() || meter.saw_terminal() || meter.saw_finish() {
                    true => break Opening::Output,
                    false => break Opening::Lost,
                }
            }
        };
        held += data.len();
        ahead.push_back(Ok(data.clone()));
        splitter.push(data);
        let mut batches = std::iter::from_fn(|| splitter.next_batch());
        if let Some(error) = batches.find_map(|batch| meter.on_first_events(batch, has_begun)) {
            break Opening::Error(error.into());
        }
        if has_begun(&meter) || held >= BYTES_MAX && !meter.output_seen() {
            break Opening::Output;
        }
        if meter.output_seen() && !std::mem::replace(&mut is_measuring, true) {
            until = Instant::now() + MEASURED;
        }
    };
    (opening, Body::Opened { ahead, rest: body })
}
