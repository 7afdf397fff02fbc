//! Limits of the messages of clients. `rmcp` parses each one several times, into trees of values.

use gateway_config::live::RequestBounds;
use gateway_protocol::json_size::JsonSize;
use gateway_protocol::json_view as view;

use crate::intake::body;
use crate::reply::error_reply::{ErrorReason, ErrorReply};

/// Most values of a message. No model writes arguments with nearly as many.
const VALUES_MAX: usize = 50_000;
/// Most bytes besides the arguments.
const ENVELOPE_MAX: usize = 1024 * 1024;

/// The limits of a request that stays open.
const LISTEN_VALUES_MAX: usize = 256;
const LISTEN_BYTES_MAX: usize = 64 * 1024;

/// The memory that one value can take, as in nested objects with one field each.
const BYTES_PER_VALUE: usize = 2_560;
/// The values of an ordinary message, which are not counted.
const FREE_VALUES: usize = 64;

/// Refuses a message that is too large. Returns the number of its values.
pub(super) fn check(message: &[u8], bounds: &RequestBounds) -> Result<usize, ErrorReply> {
    // Its repair may have made it longer.
    if message.len() as u64 > bounds.max_body {
        return Err(body::too_large(bounds.max_body));
    }
    let arguments = view::field(message, b"params").and_then(|it| view::field(it, b"arguments"));
    let arguments = arguments.filter(|arguments| arguments.starts_with(b"{"));
    let envelope = message.len() - arguments.map_or(0, <[u8]>::len);
    at_most(envelope, ENVELOPE_MAX, "bytes besides its arguments")?;
    let values = JsonSize::of(message).values;
    at_most(values, VALUES_MAX, "JSON values")?;
    Ok(values)
}

/// Refuses a request for notifications that is too large to be kept.
pub(super) fn check_listen(message: &[u8], values: usize) -> Result<(), ErrorReply> {
    at_most(message.len(), LISTEN_BYTES_MAX, "bytes")?;
    at_most(values, LISTEN_VALUES_MAX, "JSON values")
}

/// What a parsed message counts as, besides its text. It always fits on an idle node.
pub(super) fn parsed_bytes(message: &[u8], values: usize, bounds: &RequestBounds) -> usize {
    let most = usize::try_from(bounds.max_held_bodies / 4).unwrap_or(usize::MAX);
    let bytes = values.saturating_sub(FREE_VALUES) * BYTES_PER_VALUE;
    bytes.min(most.saturating_sub(message.len()))
}

fn at_most(count: usize, limit: usize, what: &str) -> Result<(), ErrorReply> {
    if count <= limit {
        return Ok(());
    }
    let message = format!("this message may have at most {limit} {what}");
    Err(ErrorReply::new(ErrorReason::BodyTooLarge, message))
}
