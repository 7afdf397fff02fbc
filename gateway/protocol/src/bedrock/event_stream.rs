//! Decodes `application/vnd.amazon.eventstream`, the binary format of Bedrock's streams.
//!
//! A frame has a prelude (its length, the length of its headers, a CRC), headers, a payload and a
//! CRC. Each frame becomes one server-sent event, so that the rest of Tyr reads one format.

use std::borrow::Cow;

use aws_smithy_eventstream::frame::read_message_from;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::json_view as view;

/// The length of a frame, the length of its headers, and the CRC of both.
const PRELUDE: usize = 12;

/// The CRC at the end of a frame.
const CRC: usize = 4;

/// The longest frame: AWS allows 128 KiB of headers and 24 MiB of payload.
const FRAME_MAX: usize = PRELUDE + 128 * 1024 + 24 * 1024 * 1024 + CRC;

/// The operation that a stream answers. It decides how errors are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOperation {
    /// `converse-stream`. Its events keep their names.
    Converse,
    /// `invoke-with-response-stream`. Its events are those of the model's own protocol, which is
    /// Anthropic's.
    Invoke,
}

impl StreamOperation {
    /// The operation with this path.
    pub fn of_path(path: &str) -> Self {
        if path.ends_with("/converse-stream") {
            StreamOperation::Converse
        } else {
            StreamOperation::Invoke
        }
    }
}

/// A stream that cannot be read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFrame {
    /// The lengths of a frame are impossible.
    #[error("a frame of {0} bytes")]
    Length(usize),
    /// Bytes were changed on the way.
    #[error("a frame with a wrong checksum")]
    Checksum,
    /// Its headers are malformed.
    #[error("a frame with malformed headers")]
    Headers,
    /// Its payload is not what its headers say.
    #[error("a frame with a malformed payload")]
    Payload,
    /// The stream ended in the middle of a frame.
    #[error("the stream ended within a frame")]
    Truncated,
}

/// Turns frames into server-sent events as their bytes arrive.
#[derive(Debug)]
pub struct EventStreamDecoder {
    operation: StreamOperation,
    /// The beginning of a frame whose rest has not arrived.
    partial: Vec<u8>,
}

impl EventStreamDecoder {
    pub fn new(operation: StreamOperation) -> Self {
        EventStreamDecoder {
            operation,
            partial: Vec::new(),
        }
    }

    /// Reads the next bytes and appends the events that they complete to `out`. After an error the
    /// events before the invalid frame are in `out`, and nothing more can be read.
    pub fn push(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), InvalidFrame> {
        self.partial.extend_from_slice(bytes);
        let mut done = 0;
        let result = loop {
            let frame = match next_frame(&self.partial[done..]) {
                Ok(Some(frame)) => frame,
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            };
            if let Err(error) = write_frame(self.operation, frame, out) {
                break Err(error);
            }
            done += frame.len();
        };
        self.partial.drain(..done);
        result
    }

    /// Checks that the stream did not end within a frame.
    pub fn end(&self) -> Result<(), InvalidFrame> {
        if self.partial.is_empty() {
            Ok(())
        } else {
            Err(InvalidFrame::Truncated)
        }
    }
}

/// The frame at the start of `bytes`, with its checksums verified. `None` if it is not complete.
fn next_frame(bytes: &[u8]) -> Result<Option<&[u8]>, InvalidFrame> {
    if bytes.len() < PRELUDE {
        return Ok(None);
    }
    // Lengths are only used after their own checksum, so that damaged ones are not waited for.
    if crc32fast::hash(&bytes[..8]) != number(&bytes[8..PRELUDE]) {
        return Err(InvalidFrame::Checksum);
    }
    let len = number(bytes) as usize;
    let headers = number(&bytes[4..]) as usize;
    if len > FRAME_MAX || len.checked_sub(PRELUDE + CRC) < Some(headers) {
        return Err(InvalidFrame::Length(len));
    }
    let Some(frame) = bytes.get(..len) else {
        return Ok(None);
    };
    let (content, crc) = frame.split_at(len - CRC);
    if crc32fast::hash(content) == number(crc) {
        Ok(Some(frame))
    } else {
        Err(InvalidFrame::Checksum)
    }
}

/// The 32-bit number at the start of `bytes`; 0 if they are too short.
fn number(bytes: &[u8]) -> u32 {
    bytes
        .first_chunk()
        .map_or(0, |first| u32::from_be_bytes(*first))
}

fn write_frame(
    operation: StreamOperation,
    frame: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), InvalidFrame> {
    let message = read_message_from(frame).map_err(|_| InvalidFrame::Headers)?;
    let header = |name| {
        let found = message
            .headers()
            .iter()
            .rfind(|it| it.name().as_str() == name);
        found
            .and_then(|it| it.value().as_string().ok())
            .map_or("", |it| it.as_str())
    };
    let payload = &message.payload()[..];
    let (exception, payload) = match header(":message-type") {
        "exception" => (header(":exception-type"), Cow::from(payload)),
        // An error that the API does not define has no payload.
        "error" => {
            let message = format!("{}: {}", header(":error-code"), header(":error-message"));
            let payload = json!({"message": message}).to_string().into_bytes();
            ("internalServerException", Cow::from(payload))
        }
        _ if header(":event-type") == "chunk" => return write_chunk(payload, out),
        _ => return write_event(header(":event-type"), payload, out),
    };
    let message = view::field(&payload, b"message").and_then(view::owned_text);
    // Before any output, the type decides the status of the response.
    let kind = anthropic_error(exception);
    match operation {
        StreamOperation::Converse => {
            let error = json!({"type": kind, "message": message});
            write_event(exception, error.to_string().as_bytes(), out)
        }
        StreamOperation::Invoke => {
            let error = json!({"type": "error", "error": {"type": kind, "message": message}});
            write_event("error", error.to_string().as_bytes(), out)
        }
    }
}

/// Writes the event of the model's own protocol that is in a `chunk`.
fn write_chunk(payload: &[u8], out: &mut Vec<u8>) -> Result<(), InvalidFrame> {
    let bytes = view::field(payload, b"bytes").and_then(view::owned_text);
    let event = bytes.and_then(|bytes| STANDARD.decode(bytes).ok());
    let event = event.ok_or(InvalidFrame::Payload)?;
    let name = view::field(&event, b"type").and_then(view::owned_text);
    write_event(&name.unwrap_or_default(), &event, out)
}

/// The type of an exception in Anthropic's protocol.
fn anthropic_error(exception: &str) -> &'static str {
    match exception {
        "throttlingException" => "rate_limit_error",
        "serviceUnavailableException" => "overloaded_error",
        "modelTimeoutException" => "timeout_error",
        "validationException" => "invalid_request_error",
        _ => "api_error",
    }
}

/// Appends an event; `name` may be empty.
fn write_event(name: &str, data: &[u8], out: &mut Vec<u8>) -> Result<(), InvalidFrame> {
    // A line break would begin another field.
    if !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(InvalidFrame::Headers);
    }
    if !name.is_empty() {
        out.extend_from_slice(b"event: ");
        out.extend_from_slice(name.as_bytes());
        out.push(b'\n');
    }
    // Each line of the data needs its own field. In JSON a line break is only space.
    for line in data.split(|byte| matches!(byte, b'\n' | b'\r')) {
        out.extend_from_slice(b"data: ");
        out.extend_from_slice(line);
        out.push(b'\n');
    }
    out.push(b'\n');
    Ok(())
}

#[cfg(test)]
mod tests;
