//! Responses that an attempt reads completely, and replaces by one in the client's protocol.

use bytes::Bytes;
use gateway_net::upstream::SendError;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Response};

use crate::provider::outcome::error::AttemptError;
use crate::provider::upstream_response::Body;
use gateway_net::encoding::Coding;

/// Reads and decodes a body of at most `limit` bytes. The caller applies the timeout.
pub(super) async fn read(
    headers: &HeaderMap,
    mut body: Body,
    limit: usize,
) -> Result<Bytes, AttemptError> {
    let mut document = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| AttemptError::Send(SendError::Closed(error.to_string().into())))?;
        document.extend_from_slice(&frame.into_data().unwrap_or_default());
        if document.len() > limit {
            return Err(AttemptError::Invalid("it is too large"));
        }
    }
    Coding::of(headers)
        .and_then(|coding| coding.decode(&Bytes::from(document), limit as u64).ok())
        .ok_or_else(|| AttemptError::Invalid("it cannot be decompressed"))
}

/// A successful response with this JSON.
pub(super) fn response(json: String) -> (Parts, Body) {
    let (mut head, ()) = Response::new(()).into_parts();
    head.headers
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.insert(CONTENT_LENGTH, json.len().into());
    (head, Body::Whole(Some(json.into())))
}
