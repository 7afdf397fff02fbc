//! The messages of the Responses API over a WebSocket.
//!
//! A client sends `response.create` messages with the fields of a request, and gets the events of
//! its stream as messages. A `stream_id` separates conversations; it is kept as JSON.

use std::ops::Range;

use bytes::Bytes;
use http::HeaderMap;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::output_items::{self, Outcome};
use crate::conversation::Caller;
use crate::json_view as view;

/// Longest `stream_id` in bytes, as JSON.
const STREAM_ID_MAX: usize = 256;

/// Longest value of a client that a response repeats. Answers wait for a client that does not read.
const ECHO_MAX: usize = 64 * 1024;

/// The most headers that a message can add to its request, and the longest value of one.
const HEADERS_MAX: usize = 16;
const HEADER_BYTES_MAX: usize = 8 * 1024;

/// A message of a client.
#[derive(Debug, PartialEq, Eq)]
pub enum ClientMessage {
    Create(CreateMessage),
    /// Asks to change a running response, which is not possible. The value is the response.
    Steer(String),
}

/// A `response.create` message.
#[derive(Debug, PartialEq, Eq)]
pub struct CreateMessage {
    pub stream_id: Option<Box<str>>,
    pub previous_response_id: Option<String>,
    /// False if the client only announces its input.
    pub generates: bool,
    pub model: String,
    text: Bytes,
}

/// The request that a message stands for.
#[derive(Debug, PartialEq, Eq)]
pub struct MessageRequest {
    pub body: Bytes,
    /// The items of its input, separated by commas.
    pub input: Bytes,
}

/// An invalid message.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidMessage {
    pub stream_id: Option<Box<str>>,
    pub message: String,
    pub param: Option<&'static str>,
}

/// Reads a message of a client.
pub fn read_message(text: Bytes) -> Result<ClientMessage, InvalidMessage> {
    let invalid = |stream_id, message: String, param| InvalidMessage {
        stream_id,
        message,
        param,
    };
    let checked = serde_json::from_slice::<&RawValue>(&text);
    checked.map_err(|error| {
        invalid(
            None,
            format!("the message is not valid JSON: {error}"),
            None,
        )
    })?;
    let string = |name: &[u8]| view::field(&text, name).and_then(view::owned_text);
    let stream_id = view::field(&text, b"stream_id").filter(|id| view::is_set(id));
    let stream_id = match stream_id.map(std::str::from_utf8) {
        None => None,
        Some(Ok(id)) if id.starts_with('"') && id.len() <= STREAM_ID_MAX => Some(Box::from(id)),
        Some(_) => {
            let message = format!("stream_id must be a string of at most {STREAM_ID_MAX} bytes");
            return Err(invalid(None, message, Some("stream_id")));
        }
    };
    match string(b"type").as_deref() {
        Some("response.create") => {}
        Some("response.steer") => return Ok(ClientMessage::Steer(steering_refused(&text))),
        _ => {
            let message = "the message must be an object with the type 'response.create'";
            return Err(invalid(stream_id, message.to_owned(), Some("type")));
        }
    }
    let message = CreateMessage {
        stream_id,
        previous_response_id: string(b"previous_response_id"),
        generates: view::field(&text, b"generate") != Some(b"false"),
        model: string(b"model")
            .filter(|name| name.len() <= ECHO_MAX)
            .unwrap_or_default(),
        text,
    };
    Ok(ClientMessage::Create(message))
}

impl CreateMessage {
    /// The length of the message in bytes.
    pub fn size(&self) -> usize {
        self.text.len()
    }

    /// Returns the headers that Codex would send with this request over HTTP. On a WebSocket it puts them into
    /// `client_metadata`, because the headers of the handshake cannot change.
    pub fn headers(&self) -> HeaderMap {
        let metadata = view::field(&self.text, b"client_metadata").unwrap_or_default();
        let header = |(name, value): (&[u8], &[u8])| {
            let name = std::str::from_utf8(name).ok()?;
            let name = match name {
                "session_id" | "thread_id" => Some(name),
                _ => name.strip_prefix("ws_request_header_"),
            }
            .map_or(name.to_owned(), |it| it.replace('_', "-"));
            // Any other header could name a credential or an end user, which only a proxy may do.
            let is_of_codex = ["x-codex-", "x-openai-"]
                .iter()
                .any(|it| name.starts_with(it));
            let is_allowed = is_of_codex
                || matches!(
                    &*name,
                    "traceparent" | "tracestate" | "session-id" | "thread-id"
                );
            let value =
                view::owned_text(value).filter(|it| is_allowed && it.len() <= HEADER_BYTES_MAX)?;
            Some((name.try_into().ok()?, value.try_into().ok()?))
        };
        view::fields(metadata)
            .filter_map(header)
            .take(HEADERS_MAX)
            .collect()
    }

    /// The request for the same response over HTTP. `history` has the items that take the place
    /// of the previous response.
    pub fn into_request(self, history: Option<&[u8]>) -> MessageRequest {
        let mut body = Vec::with_capacity(self.text.len() + history.map_or(0, <[u8]>::len) + 32);
        body.extend_from_slice(b"{\"stream\":true");
        let mut input: &[u8] = b"";
        for (name, value) in view::fields(&self.text) {
            match name {
                b"type" | b"stream_id" | b"stream" | b"generate" => continue,
                b"previous_response_id" if history.is_some() => continue,
                b"input" => {
                    input = value;
                    if history.is_some() {
                        continue;
                    }
                }
                _ => {}
            }
            for part in [b",\"", name, b"\":", value] {
                body.extend_from_slice(part);
            }
        }
        let items = input_items(input);
        let Some(history) = history else {
            body.push(b'}');
            return MessageRequest {
                body: body.into(),
                input: items.into(),
            };
        };
        body.extend_from_slice(b",\"input\":[");
        let start = body.len();
        join(&mut body, start, history);
        join(&mut body, start, &items);
        let whole = Range {
            start,
            end: body.len(),
        };
        body.extend_from_slice(b"]}");
        let body = Bytes::from(body);
        MessageRequest {
            input: body.slice(whole),
            body,
        }
    }
}

/// Appends items to a list that begins at `start`.
fn join(list: &mut Vec<u8>, start: usize, items: &[u8]) {
    if list.len() > start && !items.is_empty() {
        list.push(b',');
    }
    list.extend_from_slice(items);
}

/// The items of an input, which may be a text.
fn input_items(input: &[u8]) -> Vec<u8> {
    if view::text(input).is_some() {
        let item = [
            b"{\"type\":\"message\",\"role\":\"user\",\"content\":",
            input,
            b"}",
        ];
        return item.concat();
    }
    let mut items = Vec::with_capacity(input.len());
    view::items(input).for_each(|item| join(&mut items, 0, item));
    items
}

fn steering_refused(message: &[u8]) -> String {
    let field = |name: &[u8]| {
        let value = view::field(message, name).filter(|value| value.len() <= ECHO_MAX);
        String::from_utf8_lossy(value.unwrap_or(b"null"))
    };
    let (input, previous) = (field(b"input"), field(b"previous_response_id"));
    let error = json!({
        "type": "invalid_request_error",
        "code": "steering_not_supported",
        "message": "the gateway does not support steering",
    });
    let start = r#""type":"response.steer.failed","sequence_number":0"#;
    format!(
        r#"{{{start},"error":{error},"steer":{{"input":{input},"previous_response_id":{previous}}}}}"#
    )
}

/// A response that a client may continue.
#[derive(Debug, PartialEq, Eq)]
pub struct FinishedResponse {
    pub id: String,
    /// The provider keeps it and can continue it.
    pub is_stored: bool,
    /// Its output as items of an input, separated by commas.
    pub output: Vec<u8>,
}

/// A message for the client.
#[derive(Debug, PartialEq, Eq)]
pub struct ServerMessage {
    pub text: String,
    /// The last one of a response.
    pub is_last: bool,
    pub finished: Option<FinishedResponse>,
    /// An item of the output that this message completes, if it can be sent back as input.
    pub item: Option<Vec<u8>>,
}

/// The message for an event of a stream. `None` if the event is only a mark of the transport.
pub fn message_of_event(
    name: &[u8],
    data: &[u8],
    stream_id: Option<&str>,
) -> Option<ServerMessage> {
    let data = data.trim_ascii();
    if !data.starts_with(b"{") {
        return None;
    }
    let kind = view::field(data, b"type").and_then(view::text);
    let kind = kind.unwrap_or(name);
    let response = || view::field(data, b"response").unwrap_or_default();
    let (mut is_last, mut finished, mut item) = (true, None, None);
    match kind {
        b"response.completed" | b"response.incomplete" => finished = finished_response(response()),
        b"response.failed" => {}
        b"response.output_item.done" => {
            is_last = false;
            item = view::field(data, b"item")
                .filter(|it| is_whole(it))
                .map(<[u8]>::to_vec);
        }
        b"error" => {
            let text = error_of_event(data, stream_id);
            return Some(ServerMessage {
                text,
                is_last,
                finished,
                item,
            });
        }
        _ => is_last = false,
    }
    Some(ServerMessage {
        text: with_stream_id(&String::from_utf8_lossy(data), stream_id),
        is_last,
        finished,
        item,
    })
}

/// The message for a response that a provider did not stream.
pub fn message_of_document(response: &[u8], stream_id: Option<&str>) -> ServerMessage {
    let response = String::from_utf8_lossy(response);
    let event = format!(
        "{{\"type\":\"response.completed\",\"sequence_number\":0,\"response\":{response}}}"
    );
    ServerMessage {
        text: with_stream_id(&event, stream_id),
        is_last: true,
        finished: finished_response(response.as_bytes()),
        item: None,
    }
}

fn finished_response(response: &[u8]) -> Option<FinishedResponse> {
    let output = view::field(response, b"output").unwrap_or_default();
    let is_stored = view::field(response, b"store") == Some(b"true");
    let items: Vec<&[u8]> = view::items(output).filter(|item| is_whole(item)).collect();
    Some(FinishedResponse {
        id: view::field(response, b"id").and_then(view::owned_text)?,
        is_stored,
        output: items.join(&b","[..]),
    })
}

/// Returns false for reasoning that only its provider can read.
fn is_whole(item: &[u8]) -> bool {
    let is_set =
        |name| view::field(item, name).is_some_and(|value| view::is_set(value) && value != b"[]");
    view::field(item, b"type") != Some(b"\"reasoning\"")
        || is_set(b"encrypted_content")
        || is_set(b"content")
}

fn with_stream_id(object: &str, stream_id: Option<&str>) -> String {
    match (stream_id, object.strip_prefix('{')) {
        (Some(id), Some(fields)) => format!("{{\"stream_id\":{id},{fields}"),
        _ => object.to_owned(),
    }
}

/// Over HTTP, the fields of an error stand in the event itself.
fn error_of_event(event: &[u8], stream_id: Option<&str>) -> String {
    let event: Value = serde_json::from_slice(event).unwrap_or_default();
    let mut error = match &event["error"] {
        error @ Value::Object(_) => error.clone(),
        _ => json!({"code": event["code"], "message": event["message"], "param": event["param"]}),
    };
    complete_error(&mut error);
    let number = &event["sequence_number"];
    let event = json!({"type": "error", "error": error, "sequence_number": number});
    with_stream_id(&event.to_string(), stream_id)
}

/// SDKs need a type and a message.
fn complete_error(error: &mut Value) {
    for (name, default) in [("type", "server_error"), ("message", "the request failed")] {
        if !error[name].is_string() {
            error[name] = default.into();
        }
    }
}

/// The message for an error that would have been the whole response over HTTP.
pub fn error_message(
    status: u16,
    headers: &HeaderMap,
    body: &[u8],
    stream_id: Option<&str>,
) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let mut error = match &body["error"] {
        error @ Value::Object(_) => error.clone(),
        Value::String(message) => json!({"message": message}),
        _ => json!({}),
    };
    complete_error(&mut error);
    // Clients then send their whole input.
    if status == 400 && error["param"] == "previous_response_id" {
        error["code"] = "previous_response_not_found".into();
    }
    let headers: serde_json::Map<String, Value> = headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with("x-") || name.as_str().starts_with("retry-"))
        .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.into())))
        .collect();
    // OpenAI's SDKs read the headers in the error, and Codex those beside it.
    error["headers"] = headers.clone().into();
    let event = json!({"type": "error", "status": status, "error": error, "headers": headers});
    with_stream_id(&event.to_string(), stream_id)
}

/// The messages for a response without output.
pub fn empty_response(caller: &Caller, stream_id: Option<&str>) -> [String; 2] {
    let event = |number: u64, kind: &str, outcome| {
        let response =
            output_items::response(caller, Vec::new(), outcome, Some(&Default::default()));
        let event = json!({"type": kind, "sequence_number": number, "response": response});
        with_stream_id(&event.to_string(), stream_id)
    };
    [
        event(0, "response.created", Outcome::InProgress),
        event(1, "response.completed", Outcome::Completed),
    ]
}

#[cfg(test)]
mod tests;
