//! Which responses count as complete.

use bytes::Bytes;

use crate::ApiOperation::{
    self, ChatCompletions, Embeddings, GenerateContent, Messages, Responses,
};
use crate::meter::{Ending, Meter};

const TEXT: &str = r#"{"choices":[{"delta":{"content":"hi"}}]}"#;
const CALL: &str = r#"{"choices":[{"delta":{"tool_calls":[{"function":{"name":"write"}}]}}]}"#;
const USAGE: &str = r#"{"choices":[],"usage":{"prompt_tokens":1,"completion_tokens":1}}"#;
const DONE: &str = "[DONE]";

fn arguments(piece: &str) -> String {
    let call = serde_json::json!({"function": {"arguments": piece}});
    serde_json::json!({"choices": [{"delta": {"tool_calls": [call]}}]}).to_string()
}

fn finish(reason: &str) -> String {
    format!(r#"{{"choices":[{{"delta":{{}},"finish_reason":"{reason}"}}]}}"#)
}

/// Returns the meter, and whether the client gets the last event.
fn stream(endpoint: ApiOperation, events: &[&str]) -> (Meter, bool) {
    let mut meter = Meter::for_stream(endpoint, false);
    let passed = events
        .iter()
        .map(|data| meter.on_events(Bytes::from(format!("data: {data}\n\n"))));
    let has_last = Vec::from_iter(passed)
        .pop()
        .is_some_and(|it| !it.is_empty());
    (meter, has_last)
}

#[test]
fn a_broken_chat_stream_loses_its_closing_event() {
    // The later pieces fit the pattern of the first, and are not parsed.
    let [open, text, close] = [r#"{"a":"#, r#""}\"""#, "}"].map(arguments);
    let (stop, length, abort) = (finish("stop"), finish("length"), finish("abort"));
    for (events, ending, has_last) in [
        (&[TEXT][..], Ending::Open, true),
        (&[TEXT, &stop], Ending::Complete, true),
        (&[TEXT, DONE], Ending::Unexplained, true),
        (&[DONE], Ending::Invalid, false),
        (&[TEXT, &abort, DONE], Ending::Stopped("abort"), false),
        (&[CALL, DONE], Ending::UnfinishedCall, false),
        (&[CALL, &open, &text, DONE], Ending::UnfinishedCall, false),
        (
            &[CALL, &open, &text, &close, DONE],
            Ending::Unexplained,
            true,
        ),
        (
            &[CALL, &open, &close, CALL, &open, DONE],
            Ending::UnfinishedCall,
            false,
        ),
        (&[CALL, &open, &length, DONE], Ending::Complete, true),
    ] {
        let (meter, passed) = stream(ChatCompletions, events);
        assert_eq!((meter.ending(), passed), (ending, has_last), "{events:?}");
    }
}

#[test]
fn a_stream_with_its_finish_and_usage_needs_no_closing_event() {
    let (stop, open) = (finish("stop"), arguments("{"));
    for (events, has_all) in [
        (&[TEXT, &stop, USAGE][..], true),
        (&[TEXT, &stop], false),
        (&[CALL, &open, &stop, USAGE], false),
    ] {
        assert_eq!(stream(ChatCompletions, events).0.has_all(), has_all);
    }
}

#[test]
fn half_a_call_of_anthropic_is_unfinished() {
    let (meter, has_last) = stream(
        Messages,
        &[
            r#"{"type":"content_block_start","content_block":{"type":"tool_use","name":"a"}}"#,
            r#"{"type":"content_block_delta","delta":{"partial_json":"{\"a\":"}}"#,
            r#"{"type":"message_stop"}"#,
        ],
    );
    assert_eq!((meter.ending(), has_last), (Ending::UnfinishedCall, false));
}

#[test]
fn a_later_event_explains_a_failed_response() {
    let failed = r#"{"type":"response.failed","response":{"error":null}}"#;
    let reason = r#"{"type":"error","code":"content_filter"}"#;
    assert!(stream(Responses, &[failed]).0.awaits_reason());
    for events in [[failed, reason], [reason, failed]] {
        let (meter, _) = stream(Responses, &events);
        assert_eq!(meter.ending(), Ending::Error(reason.as_bytes()));
        assert!(!meter.awaits_reason());
    }
}

#[test]
#[rustfmt::skip]
fn a_document_must_be_a_response_of_its_protocol() {
    for (endpoint, document, ending) in [
        (ChatCompletions, r#"{"choices":[{"message":{"content":"hi"}}]}"#, Ending::Complete),
        (ChatCompletions, r#"{"error":"","choices":[{"finish_reason":"stop"}]}"#, Ending::Complete),
        (ChatCompletions, r#"{"note":"lost"}"#, Ending::Invalid),
        (ChatCompletions, r#"{"choices":[],"usage":{"prompt_tokens":0}}"#, Ending::Invalid),
        (ChatCompletions, "OK", Ending::Invalid),
        (ChatCompletions, r#"{"choices":["#, Ending::Open),
        (ChatCompletions, r#"{"id":"a","error":{"code":502}}"#, Ending::Error(br#"{"code":502}"#)),
        (ChatCompletions, r#"{"choices":[{"finish_reason":"error"}]}"#, Ending::Stopped("error")),
        (ChatCompletions, r#"{"choices":[{"message":{"tool_calls":[{"function":{"name":"a","arguments":"{"}}]}}]}"#, Ending::UnfinishedCall),
        (Messages, r#"{"content":[],"stop_reason":"end_turn"}"#, Ending::Complete),
        (Messages, r#"{"content":"lost"}"#, Ending::Invalid),
        (Responses, r#"{"status":"queued","output":[]}"#, Ending::Complete),
        (Responses, r#"{"status":"ok"}"#, Ending::Invalid),
        (GenerateContent, r#"{"promptFeedback":{"blockReason":"SAFETY"}}"#, Ending::Complete),
        (GenerateContent, r#"{"candidates":[{"finishReason":"MALFORMED_FUNCTION_CALL"}]}"#, Ending::BadOutput("MALFORMED_FUNCTION_CALL")),
        (Embeddings, r#"{"data":[{"embedding":[1]}]}"#, Ending::Complete),
        (Embeddings, r#"{"data":[]}"#, Ending::Invalid),
    ] {
        let mut meter = Meter::for_json(endpoint);
        meter.on_document(document.as_bytes());
        assert_eq!(meter.ending(), ending, "{document}");
    }
}
