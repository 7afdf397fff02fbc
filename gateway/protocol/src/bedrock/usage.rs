//! Converts the usage objects of Converse into Tyr's disjoint buckets.

use policy::Usage;

use crate::json_view::{self as view, number, take};

/// Reads a usage object; `None` if it has no known number. `inputTokens` leaves out what was read
/// from the cache and written to it.
pub(crate) fn usage(usage: &[u8]) -> Option<Usage> {
    let (mut input, mut output) = (None, None);
    let (mut cache_read, mut written) = (0, None);
    let (mut written_5m, mut written_1h) = (0_u64, 0_u64);
    for (name, value) in view::fields(usage) {
        match name {
            b"inputTokens" => input = view::count(value),
            b"outputTokens" => output = view::count(value),
            b"cacheReadInputTokens" => cache_read = number(value),
            b"cacheWriteInputTokens" => written = view::count(value),
            b"cacheDetails" => {
                for detail in view::items(value) {
                    let tokens = view::field(detail, b"inputTokens").map_or(0, number);
                    let sum = match view::field(detail, b"ttl") {
                        Some(b"\"1h\"") => &mut written_1h,
                        _ => &mut written_5m,
                    };
                    *sum = sum.saturating_add(tokens);
                }
            }
            _ => {}
        }
    }
    if input.is_none() && output.is_none() {
        return None;
    }
    let mut cache_write = written.unwrap_or(written_5m.saturating_add(written_1h));
    Some(Usage {
        input: input.unwrap_or(0),
        cache_read,
        cache_write_1h: take(&mut cache_write, written_1h),
        cache_write,
        output: output.unwrap_or(0),
        ..Usage::default()
    })
}

/// The reasoning tokens among the output of a Claude model. Converse leaves them out of its usage,
/// but returns this part of the model's own response in `additionalModelResponseFields` if the
/// request asks for it.
pub(crate) fn reasoning_tokens(model_fields: &[u8]) -> u64 {
    let details = view::field(model_fields, b"usage")
        .and_then(|usage| view::field(usage, b"output_tokens_details"));
    let tokens = details.and_then(|details| view::field(details, b"thinking_tokens"));
    tokens.map_or(0, number)
}

/// Moves reasoning tokens from the output to their own bucket.
pub(crate) fn with_reasoning(mut usage: Usage, tokens: u64) -> Usage {
    usage.reasoning = take(&mut usage.output, tokens);
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_disjoint() {
        let plain = Usage {
            input: 25,
            output: 140,
            ..Usage::default()
        };
        for (text, expected) in [
            (
                r#"{"inputTokens": 25, "outputTokens": 140, "totalTokens": 165}"#,
                Some(plain),
            ),
            (
                r#"{"inputTokens": 25, "outputTokens": 140, "totalTokens": 4465,
                    "cacheReadInputTokens": 1000, "cacheWriteInputTokens": 3300,
                    "cacheDetails": [{"ttl": "1h", "inputTokens": 2000},
                        {"ttl": "5m", "inputTokens": 1300}]}"#,
                Some(Usage {
                    cache_read: 1000,
                    cache_write: 1300,
                    cache_write_1h: 2000,
                    ..plain
                }),
            ),
            (
                r#"{"inputTokens": 25, "outputTokens": 140,
                    "cacheDetails": [{"ttl": "1h", "inputTokens": 7},
                        {"ttl": "5m", "inputTokens": 3}]}"#,
                Some(Usage {
                    cache_write: 3,
                    cache_write_1h: 7,
                    ..plain
                }),
            ),
            (r#"{"inputTokens": null}"#, None),
            ("{}", None),
            ("", None),
        ] {
            assert_eq!(usage(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn reasoning_is_a_part_of_the_output() {
        let fields = br#"{"stop_sequence": null,
            "usage": {"output_tokens_details": {"thinking_tokens": 90}}}"#;
        assert_eq!(reasoning_tokens(fields), 90);
        assert_eq!(reasoning_tokens(br#"{"usage": null}"#), 0);
        let counted = Usage {
            output: 140,
            ..Usage::default()
        };
        let moved = with_reasoning(counted, 90);
        assert_eq!((moved.output, moved.reasoning), (50, 90));
        let moved = with_reasoning(counted, 900);
        assert_eq!((moved.output, moved.reasoning), (0, 140));
    }
}
