//! A stream reads the same with patterns as without them.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::meter::{Events, Meter};
use crate::translation::stream_reader;

/// In these events, `$` stands for text, `#` for a number and `~` for spaces. The first two are plain.
const STREAMS: [(ApiOperation, &[&str]); 3] = [
    (
        ApiOperation::ChatCompletions,
        &[
            r#"{"id":"c","created":#,"choices":[{"index":0,"delta":{"content":"$"},"finish_reason":null}],"usage":null,"obfuscation":"x#"}"#,
            r#"{"choices":[{"delta":{"tool_calls":[{"index":0,"function":{"arguments":"$"}}]}}]}"#,
            r#"{"choices":[{"delta":{"tool_calls":[{"index":0,"id":"a","function":{"name":"f","arguments":"{\""}}]}}]}"#,
            r#"{"choices":[{"delta":{"role":"assistant","content":"","reasoning_content":"$"}}]}"#,
            r#"{"choices":[{"delta":{"reasoning":"$","reasoning_content":"ab"}}]}"#,
            r#"{"choices":[{"delta":{"refusal":"$"},"finish_reason":"stop"}]}"#,
            r#"{"choices":[{"delta":{"content":"$"}},{"index":1,"delta":{"content":"ab"}}]}"#,
            r#"{"choices":[{"delta":{"content":"$"}}],"usage":{"prompt_tokens":3,"completion_tokens":#}}"#,
            r#"{"choices":[{"delta":{"content":"$"}}],"error":{"message":"no"}}"#,
        ],
    ),
    (
        ApiOperation::Messages,
        &[
            r#"{"type":"content_block_delta","index":0,"delta":{"type":"text_delta","text":"$"}~}"#,
            r#"{"type":"content_block_delta","index":1,"delta":{"type":"input_json_delta","partial_json":"$"}}"#,
            r#"{"type":"content_block_delta","index":0,"delta":{"signature":"$"}}"#,
            r#"{"type":"content_block_delta","delta":{"citation":{"url":"https://a","cited_text":"$"}}}"#,
            r#"{"type":"content_block_start","content_block":{"type":"text","text":"$"}}"#,
            r#"{"type":"content_block_start","content_block":{"type":"tool_use","id":"a","name":"f","input":{}}}"#,
            r#"{"type":"content_block_stop"}"#,
            r#"{"type":"message_delta","delta":{"stop_reason":"$"},"usage":{"output_tokens":#}}"#,
        ],
    ),
    (
        ApiOperation::Responses,
        &[
            r#"{"type":"response.output_text.delta","sequence_number":#,"delta":"$","obfuscation":"x#"}"#,
            r#"{"type":"response.reasoning_summary_text.delta","delta":"$"}"#,
            r#"{"type":"response.audio.delta","sequence_number":#,"delta":"$"}"#,
            r#"{"type":"response.completed","response":{"usage":{"input_tokens":3,"output_tokens":#}}}"#,
        ],
    ),
];

fn fill(template: &str, text: &str, number: usize) -> String {
    template
        .replace('#', &number.to_string())
        .replace('~', &" ".repeat(number))
        .replace('$', text)
}

#[test]
fn the_deltas_of_the_large_providers_fit() {
    for (endpoint, templates) in STREAMS {
        for template in &templates[..2] {
            let (first, next) = (fill(template, "a", 0), fill(template, r#"b\"\n"#, 12));
            let mut pattern = DeltaPattern::default();
            pattern.learn(endpoint, first.as_bytes(), first.as_bytes(), |_| true);
            let delta = pattern.read(next.as_bytes()).expect(template);
            assert_eq!((delta.text, delta.length), (&br#""b\"\n""#[..], next.len()));
        }
    }
}

proptest! {
    #[test]
    fn patterns_change_neither_usage_nor_translation(
        (endpoint, templates) in select(&STREAMS[..]),
        runs in prop::collection::vec((any::<Index>(), prop::collection::vec(
            (select(&["", "a", "ab", "é  x", r#"\"}"#, r"\\", r"\ud800", r"\x", r#"a","error":"b"#][..]), 0..12_usize),
            1..6,
        )), 1..8),
        end in select(&["\n\n", "\r\n\r\n", "\r\r", "\n"][..]),
    ) {
        let [with, without] = [false, true].map(|defeats_patterns| {
            let (mut meter, mut reader) = (Meter::for_stream(endpoint, false), stream_reader(endpoint));
            let (mut wire, mut events) = (String::new(), Vec::new());
            for (template, fills) in &runs {
                for (text, number) in fills {
                    let unique = if defeats_patterns { wire.len() } else { 0 };
                    let data = format!("{{\"x\":{unique},{}", &fill(template.get::<&str>(templates), text, *number)[1..]);
                    wire += &format!("data: {data}{end}");
                }
            }
            reader.read_all(Events::new(wire.as_bytes(), true), &mut events);
            meter.on_events(wire.into());
            // A call without an id gets a random one.
            for event in &mut events {
                if let crate::conversation::StreamEvent::Begin(crate::conversation::Content::ToolCall(call)) = event {
                    call.id.clear();
                }
            }
            let usage = (meter.response_bytes(), meter.reported(), meter.responses_position().map(|it| it.0));
            (events, usage, [meter.saw_error(), meter.saw_finish(), meter.saw_terminal()])
        });
        prop_assert_eq!(with, without);
    }
}
