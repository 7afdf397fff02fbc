//! Anthropic's batches of messages: their requests, their state and their results.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{ApiOperation, BatchState, json_view as view};

/// Most requests of a batch.
pub const REQUESTS_MAX: usize = 100_000;

/// The body of `POST /v1/messages/batches`.
#[derive(Deserialize, Debug)]
pub struct BatchBody<'a> {
    /// A list of [`BatchRequest`].
    #[serde(borrow)]
    pub requests: &'a RawValue,
}

/// One of its requests.
#[derive(Deserialize, Debug)]
pub struct BatchRequest<'a> {
    /// The body of a request to `/v1/messages`.
    #[serde(borrow)]
    pub params: &'a RawValue,
}

/// Reads a batch object.
pub fn state(batch: &[u8]) -> BatchState {
    let mut state = BatchState {
        endpoint: Some(ApiOperation::Messages),
        ..BatchState::default()
    };
    for (name, value) in view::fields(batch) {
        match name {
            b"id" => state.id = view::owned_text(value),
            b"processing_status" => state.has_ended = value == b"\"ended\"",
            _ => {}
        }
    }
    state
}

/// The message in a line of the results; `None` for a request that failed.
pub fn response_of(line: &[u8]) -> Option<&[u8]> {
    let result = view::field(line, b"result")?;
    view::field(result, b"message")
}

/// The address of the results in a batch object, if it has one.
pub fn results_url(batch: &[u8]) -> Option<&[u8]> {
    view::field(batch, b"results_url").filter(|url| view::is_set(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_tells_its_state() {
        for (status, has_ended) in [
            ("in_progress", false),
            ("canceling", false),
            ("ended", true),
        ] {
            let batch = format!(
                r#"{{"id":"msgbatch_1","type":"message_batch","processing_status":"{status}",
                "request_counts":{{"processing":0,"succeeded":2,"errored":1}},"results_url":null}}"#
            );
            let expected = BatchState {
                id: Some("msgbatch_1".to_owned()),
                has_ended,
                endpoint: Some(ApiOperation::Messages),
                ..BatchState::default()
            };
            assert_eq!(state(batch.as_bytes()), expected);
            assert_eq!(results_url(batch.as_bytes()), None);
        }
    }

    #[test]
    fn only_results_that_succeeded_have_a_message() {
        let good = br#"{"custom_id":"1","result":{"type":"succeeded","message":{"id":"m"}}}"#;
        assert_eq!(response_of(good), Some(&br#"{"id":"m"}"#[..]));
        let error = br#"{"custom_id":"1","result":{"type":"errored","error":{"type":"error"}}}"#;
        assert_eq!(response_of(error), None);
        assert_eq!(response_of(br#"{"result":{"type":"canceled"}}"#), None);
    }
}
