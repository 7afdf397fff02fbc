//! Realtime sessions: their address, and the events that the gateway reads and sends.

use policy::Usage;
use serde_json::{Value, json};

use crate::{ApiOperation, json_view as view, percent_encoded};

/// Whether a realtime event begins, continues or ends a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseStage {
    Begins,
    Continues,
    Ends,
}

/// A realtime event about the transcription of the user's speech, which a separate model performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TranscriptEvent<'a> {
    /// The session sets this transcription model, or turns transcription off with `None`.
    Model(Option<String>),
    /// The speech of this item is complete, so a transcript may follow.
    Committed(&'a [u8]),
    /// The id of an item, and the bytes that a delta has added to its transcript.
    Continues(&'a [u8], u64),
    /// The id of an item whose transcript is complete, the transcript's bytes, and the reported usage.
    Completed(&'a [u8], u64, Option<Usage>),
    /// The transcription of the item with this id has failed.
    Failed(&'a [u8]),
}

/// Returns the URL query that opens a session with `model`. `others` has the client's other parameters.
pub fn query(model: &str, others: Option<&str>) -> String {
    let model = percent_encoded(model);
    match others {
        Some(others) => format!("model={model}&{others}"),
        None => format!("model={model}"),
    }
}

/// Returns the id of the response that an event belongs to; `None` if it belongs to none.
pub fn response_of_event(event: &[u8]) -> Option<(ResponseStage, &[u8])> {
    let (mut kind, mut id): (&[u8], _) = (b"", None);
    for (name, value) in view::fields(event) {
        match name {
            b"type" => kind = view::text(value).unwrap_or_default(),
            b"response_id" => id = view::text(value),
            b"response" => id = view::field(value, b"id").and_then(view::text),
            _ => {}
        }
    }
    let stage = match kind {
        b"response.created" => ResponseStage::Begins,
        b"response.done" => ResponseStage::Ends,
        _ => ResponseStage::Continues,
    };
    Some((stage, id?))
}

/// Returns true if a client's event is `response.create`, or if escapes or a missing type leave that open.
pub fn may_request_response(event: &[u8]) -> bool {
    let kind = view::field(event, b"type").and_then(view::text);
    kind.is_none_or(|kind| kind == b"response.create" || kind.contains(&b'\\'))
}

/// Returns the model that an event of the provider states for the session.
pub fn session_model(event: &[u8]) -> Option<String> {
    view::owned_text(view::field(view::field(event, b"session")?, b"model")?)
}

/// Reads an event of the provider; `None` if it is not about transcripts.
pub fn transcript_event(event: &[u8]) -> Option<TranscriptEvent<'_>> {
    let field = |name: &[u8]| view::field(event, name).unwrap_or_default();
    let item = || view::text(field(b"item_id")).unwrap_or_default();
    match view::text(view::field(event, b"type")?)? {
        b"session.created" | b"session.updated" => {
            let at = |path: &str| {
                let mut names = path.split('.');
                names.try_fold(event, |object, name| view::field(object, name.as_bytes()))
            };
            let model = at("session.audio.input.transcription.model")
                // The beta version of the realtime protocol has the model at this path.
                .or_else(|| at("session.input_audio_transcription.model"));
            Some(TranscriptEvent::Model(model.and_then(view::owned_text)))
        }
        b"input_audio_buffer.committed" => Some(TranscriptEvent::Committed(item())),
        b"conversation.item.input_audio_transcription.delta" => {
            let bytes = view::text_len(field(b"delta"));
            Some(TranscriptEvent::Continues(item(), bytes))
        }
        b"conversation.item.input_audio_transcription.completed" => {
            let bytes = view::text_len(field(b"transcript"));
            let usage = super::media_usage(ApiOperation::Transcriptions, field);
            Some(TranscriptEvent::Completed(item(), bytes, usage))
        }
        b"conversation.item.input_audio_transcription.failed" => {
            Some(TranscriptEvent::Failed(item()))
        }
        _ => None,
    }
}

/// Returns the event that cancels a running response. The provider then reports the response's usage.
pub fn cancel_event(response_id: &str) -> String {
    json!({"type": "response.cancel", "response_id": response_id}).to_string()
}

/// Converts the JSON body of an error response to an `error` event of a realtime session.
pub fn error_event(event_id: &str, body: &[u8]) -> String {
    let mut event: Value = serde_json::from_slice(body).unwrap_or_else(|_| json!({}));
    event["type"] = "error".into();
    event["event_id"] = event_id.into();
    event.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_belong_to_responses() {
        use ResponseStage::{Begins, Continues, Ends};
        for (event, expected) in [
            (
                r#"{"type":"response.created","response":{"object":"realtime.response","id":"r1"}}"#,
                Some((Begins, "r1")),
            ),
            (
                r#"{"type":"response.output_text.delta","response_id":"r1","delta":"a"}"#,
                Some((Continues, "r1")),
            ),
            (
                r#"{"type":"response.done","response":{"id":"r1"}}"#,
                Some((Ends, "r1")),
            ),
            (r#"{"type":"session.created","session":{"id":"s1"}}"#, None),
            ("no JSON", None),
        ] {
            let found = response_of_event(event.as_bytes());
            assert_eq!(
                found,
                expected.map(|(stage, id)| (stage, id.as_bytes())),
                "{event}"
            );
        }
    }

    #[test]
    fn usage_of_speech() {
        let usage = br#"{"total_tokens": 253, "input_tokens": 132, "output_tokens": 121,
            "input_token_details": {"text_tokens": 119, "audio_tokens": 13, "image_tokens": 0,
                "cached_tokens": 70, "cached_tokens_details": {"text_tokens": 64, "audio_tokens": 6}},
            "output_token_details": {"text_tokens": 30, "audio_tokens": 91}}"#;
        let expected = policy::Usage {
            input: 55,
            cache_read: 70,
            audio_input: 7,
            output: 30,
            audio_output: 91,
            ..policy::Usage::default()
        };
        assert_eq!(crate::openai::usage(usage), Some(expected));
    }

    #[test]
    fn the_address_has_the_providers_name_of_the_model() {
        assert_eq!(query("a/b", None), "model=a%2Fb");
        assert_eq!(query("a", Some("x=1")), "model=a&x=1");
    }
}
