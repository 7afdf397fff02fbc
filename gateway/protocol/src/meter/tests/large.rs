//! Events that are too large to be held.

use serde_json::{Value, json};

use super::*;
use crate::meter::digest::Digest;

fn digest<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut digest = Digest::default();
    pieces.into_iter().for_each(|piece| digest.push(piece));
    digest.as_bytes().to_vec()
}

#[test]
fn a_large_event_leaves_in_parts_between_whole_ones() {
    let long = format!("data: {}\r\n\r\n", "x".repeat(100));
    let stream = format!("data: 1\r\n\r\n{long}data: 2\r\n\r\n: 3");
    for size in 1..=stream.len() {
        let mut splitter = EventSplitter::new(50);
        let (mut whole, mut parts, mut ends) = (Vec::new(), Vec::new(), 0);
        for piece in stream.as_bytes().chunks(size) {
            splitter.push(Bytes::copy_from_slice(piece));
            while let Some(batch) = splitter.next_batch() {
                match batch {
                    Batch::Events(bytes) => whole.extend_from_slice(&bytes),
                    Batch::Part { bytes, last } => {
                        assert!(!bytes.is_empty());
                        parts.extend_from_slice(&bytes);
                        ends += usize::from(last);
                    }
                }
            }
            assert!(splitter.remainder() <= 50);
            let inside = parts.len() % (long.len() - 1) != 0;
            assert_eq!(splitter.is_between_events(), !inside, "pieces of {size}");
        }
        // The LF after the CR that ended the event counts as a blank line.
        assert_eq!(parts, long.trim_end_matches('\n').as_bytes());
        assert_eq!(whole, b"data: 1\r\n\r\n\ndata: 2\r\n\r\n");
        assert_eq!(ends, 1);
        assert_eq!(splitter.take_remainder(), Some(Bytes::from(": 3")));
    }
}

/// What is read from the parts of an event is what is read from the whole.
#[test]
fn recordings_tell_the_same_in_parts() {
    for (name, endpoint) in [
        ("chat_stream_usage.sse", ApiOperation::ChatCompletions),
        ("chat_stream_tools.sse", ApiOperation::ChatCompletions),
        (
            "chat_stream_running_usage.sse",
            ApiOperation::ChatCompletions,
        ),
        ("chat_stream_error.sse", ApiOperation::ChatCompletions),
        ("completions_stream.sse", ApiOperation::Completions),
        ("responses_stream.sse", ApiOperation::Responses),
        ("responses_stream_failed.sse", ApiOperation::Responses),
        ("messages_stream.sse", ApiOperation::Messages),
        ("messages_stream_error.sse", ApiOperation::Messages),
    ] {
        let recording = golden(name);
        let (_, told) = stream(endpoint, false, [recording.as_slice()]);
        for bytes in with_line_ends(&recording) {
            for max_held in [0, 1, 60, 300] {
                for size in [1, 13, bytes.len()] {
                    let seen = stream_holding(max_held, endpoint, false, bytes.chunks(size));
                    assert_eq!(seen, (bytes.clone(), told.clone()), "{name} by {size}");
                }
            }
        }
    }
}

const MEGABYTES: usize = 3 << 20;

fn event(data: &Value) -> Vec<u8> {
    let name = data["type"].as_str().unwrap_or("message");
    format!("event: {name}\ndata: {data}\n\n").into_bytes()
}

#[test]
fn usage_behind_a_picture_is_read() {
    let picture = "iVBORw0KGgo/".repeat(MEGABYTES / 12);
    let usage_of =
        |input: u64, output: u64| json!({"input_tokens": input, "output_tokens": output});
    let completed = json!({"type": "response.completed", "sequence_number": 9, "response": {
        "id": "r", "model": "gpt-5", "tools": vec![json!({"name": "t", "parameters": {"x": [1, 2, 3]}}); 9_000],
        "output": [{"type": "image_generation_call", "result": picture}, {"type": "message", "content": [
            {"type": "output_text", "text": "x".repeat(100_000)}]}],
        "usage": usage_of(100, 4_000),
    }});
    let (_, told) = stream(
        ApiOperation::Responses,
        false,
        event(&completed).chunks(16_384),
    );
    assert_eq!(told.reported, Some(usage(100, 0, 0, 4_000, 0)));
    assert_eq!(told.model.as_deref(), Some("gpt-5"));
    assert!(told.terminal && told.finish && !told.error && !told.output_seen);
    // A decoded copy may come in one piece.
    assert_eq!(
        copy(ApiOperation::Responses, [&event(&completed)[..]]),
        told
    );

    let chunk = json!({"model": "m", "choices": [{"index": 0, "finish_reason": "stop",
        "delta": {"content": "Here: ", "images": [{"image_url": {"url": picture}}]}}],
        "usage": {"prompt_tokens": 7, "completion_tokens": 1_290}});
    let (_, told) = stream(
        ApiOperation::ChatCompletions,
        true,
        event(&chunk).chunks(16_384),
    );
    assert_eq!(told.reported, Some(usage(7, 0, 0, 1_290, 0)));
    assert!(told.finish && told.output_seen);

    let start = json!({"type": "message_start", "message": {"model": "claude", "usage": usage_of(30, 1),
        "content": [{"type": "text", "text": picture}]}});
    let block =
        json!({"type": "content_block_start", "content_block": {"type": "image", "data": picture}});
    let delta = json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "context": picture,
        "usage": usage_of(0, 12)});
    let events = [event(&start), event(&block), event(&delta)].concat();
    let (_, told) = stream(ApiOperation::Messages, false, events.chunks(65_536));
    assert_eq!(told.reported, Some(usage(30, 0, 0, 12, 0)));
    assert!(told.finish && !told.output_seen);
}

#[test]
fn text_of_a_large_event_is_estimated_like_that_of_small_ones() {
    let text = "word ".repeat(40_000);
    let chat = json!({"choices": [{"index": 0, "delta": {"content": text, "reasoning": "", "data": text}}]});
    let delta = json!({"type": "response.output_text.delta", "delta": text});
    // It repeats what has passed before.
    let done = json!({"type": "response.output_text.done", "text": text});
    let block =
        json!({"type": "content_block_delta", "delta": {"type": "text_delta", "text": text}});
    for (endpoint, data, output) in [
        (ApiOperation::ChatCompletions, chat, 50_000),
        (ApiOperation::Responses, delta, 50_000),
        (ApiOperation::Responses, done, 0),
        (ApiOperation::Messages, block, 50_000),
    ] {
        let bytes = event(&data);
        let (_, told) = stream(endpoint, false, bytes.chunks(9_999));
        assert_eq!(told.partial.output, output, "{endpoint:?}");
        // Half an event counts as far as it went, and ends nothing.
        let (_, told) = stream(endpoint, false, bytes[..100_100].chunks(9_999));
        let half = told.partial.output;
        assert!(
            (output.min(24_900)..=output.min(25_100)).contains(&half),
            "{half}"
        );
    }
}

#[test]
fn half_a_last_event_does_not_end_a_stream() {
    let completed = json!({"type": "response.completed", "response": {"id": "x".repeat(200)}});
    let bytes = event(&completed);
    for max_held in [10, 10_000] {
        let mut splitter = EventSplitter::new(max_held);
        let mut meter = Meter::for_stream(ApiOperation::Responses, false);
        splitter.push(Bytes::copy_from_slice(&bytes[..100]));
        while let Some(batch) = splitter.next_batch() {
            meter.on_batch(batch);
        }
        meter.on_end();
        assert!(!meter.saw_terminal());
        assert!(
            splitter
                .take_remainder()
                .is_none_or(|rest| !is_whole(&rest))
        );
    }
    for (rest, whole) in [
        ("data: [DONE]", true),
        ("data: {\"a\": \"}\"}\n", true),
        (": comment", true),
        ("data: {\"a\": \"}", false),
        ("data: [DON", false),
    ] {
        assert_eq!(is_whole(rest.as_bytes()), whole, "{rest}");
    }
}

#[test]
fn a_digest_is_bounded_whatever_passes() {
    for (repeated, start) in [
        ("{\"a\":1,\"b\":[", "["),
        ("\"usage\":1,", "{"),
        ("\"usage\":{\"x\":{},", "{"),
        ("12345,", "["),
        ("\"name\":\"value\",", "{"),
        ("\"", ""),
        ("9", ""),
        ("{\"aaaaaaaa\"", ""),
        ("[[],[", ""),
    ] {
        let mut digest = Digest::default();
        digest.push(start.as_bytes());
        for _ in 0..300_000 {
            digest.push(repeated.as_bytes());
        }
        digest.close();
        let len = digest.as_bytes().len();
        assert!(len < 140_000, "{repeated}: {len}");
    }
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        ".{0,20}".prop_map(Value::from),
        (1_000..3_000_usize).prop_map(|len| Value::from("é\\".repeat(len))),
    ];
    leaf.prop_recursive(6, 60, 8, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..8).prop_map(Value::from),
            prop::collection::vec(("[a-z\"]{0,6}", inner), 0..8)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

/// With the long strings that a digest leaves out.
fn shortened(value: &Value) -> Value {
    match value {
        Value::String(text) if text.len() > 500 => "...".into(),
        Value::Array(items) => items.iter().map(shortened).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), shortened(value)))
            .collect(),
        other => other.clone(),
    }
}

proptest! {
    #[test]
    fn a_digest_is_the_same_json_with_short_strings(value in any_json(), size in 1..60_usize, pretty: bool) {
        let text = if pretty {
serde_json::to_vec_pretty(&value)
} else {
serde_json::to_vec(&value)
        }.expect("JSON");
        let short = digest(text.chunks(size));
        prop_assert_eq!(&short, &digest([text.as_slice()]));
        let read: Value = serde_json::from_slice(&short).expect("a digest is JSON");
        prop_assert_eq!(read, shortened(&value));
    }

    #[test]
    fn any_bytes_have_one_digest(chunks in prop::collection::vec(r#"([\[\]\{\},:" \\\r\n]|usage|12|é){0,9}"#, 0..20)) {
        let all = chunks.concat();
        let pieces = chunks.iter().map(String::as_bytes);
        prop_assert_eq!(digest(pieces), digest([all.as_bytes()]));
        let mut closed = Digest::default();
        closed.push(all.as_bytes());
        closed.close();
        prop_assert!(closed.is_whole());
    }
}
