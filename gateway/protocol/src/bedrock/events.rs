//! Reads the responses of Converse for metering: events of a stream, and whole documents.

use policy::{Dialect, Usage};

use super::usage::{reasoning_tokens, usage, with_reasoning};
use crate::json_view as view;
use crate::usage_accumulator::UsageAccumulator;

impl UsageAccumulator {
    /// One event of `converse-stream`.
    pub(crate) fn converse(&mut self, name: &[u8], data: &[u8]) {
        match name {
            b"contentBlockStart" => {
                let start = view::field(data, b"start").unwrap_or_default();
                let tool = view::field(start, b"toolUse").unwrap_or_default();
                self.output_bytes += view::field(tool, b"name").map_or(0, view::text_len);
            }
            b"contentBlockDelta" => {
                self.output_bytes += view::field(data, b"delta").map_or(0, delta_text);
            }
            b"messageStop" => {
                self.finish = true;
                self.stop_for(view::field(data, b"stopReason").unwrap_or_default());
                let fields = view::field(data, b"additionalModelResponseFields");
                let reasoning = fields.map_or(0, reasoning_tokens);
                if reasoning > 0 && self.usage.is_none() {
                    // The rest follows in `metadata`.
                    self.usage = Some(Usage {
                        reasoning,
                        ..Usage::default()
                    });
                }
            }
            b"metadata" => {
                let known = self.usage.map_or(0, |usage| usage.reasoning);
                self.converse_usage(view::field(data, b"usage"), known);
                self.converse_tier(view::field(data, b"serviceTier"));
                self.terminal = true;
            }
            _ if name.ends_with(b"Exception") => self.fail(),
            _ => {}
        }
    }

    /// A complete response that is one JSON document. `field` returns the raw value of a top-level
    /// field.
    pub(crate) fn converse_document<'a>(&mut self, field: impl Fn(&[u8]) -> Option<&'a [u8]>) {
        let reasoning = field(b"additionalModelResponseFields").map_or(0, reasoning_tokens);
        self.converse_usage(field(b"usage"), reasoning);
        self.converse_tier(field(b"serviceTier"));
        self.stop_for(field(b"stopReason").unwrap_or_default());
    }

    fn converse_usage(&mut self, value: Option<&[u8]>, reasoning: u64) {
        if let Some(usage) = value.and_then(usage) {
            self.usage = Some(with_reasoning(usage, reasoning));
            self.usage_is_final = true;
        }
    }

    /// Reads the tier that served a request. `reserved` is capacity that was paid for in advance,
    /// at the standard price.
    fn converse_tier(&mut self, value: Option<&[u8]>) {
        let tier = value.and_then(|tier| view::field(tier, b"type"));
        if let Some(tier) = tier.filter(|tier| *tier != b"\"reserved\"") {
            self.read_tier(tier, Dialect::OpenAi);
        }
    }
}

/// Bytes of generated text in a delta.
fn delta_text(delta: &[u8]) -> u64 {
    let lengths = view::fields(delta).map(|(name, value)| match name {
        b"text" => view::text_len(value),
        b"toolUse" => view::field(value, b"input").map_or(0, view::text_len),
        b"reasoningContent" => view::field(value, b"text").map_or(0, view::text_len),
        _ => 0,
    });
    lengths.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: [(&str, &str); 9] = [
        ("messageStart", r#"{"role":"assistant","p":"abc"}"#),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"text":"hm"}},"p":"abcdef"}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"reasoningContent":{"signature":"EqoB"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":1,"delta":{"text":"Hello"}}"#,
        ),
        (
            "contentBlockStart",
            r#"{"contentBlockIndex":2,"start":{"toolUse":{"name":"now","toolUseId":"tooluse_1"}}}"#,
        ),
        (
            "contentBlockDelta",
            r#"{"contentBlockIndex":2,"delta":{"toolUse":{"input":"{}"}}}"#,
        ),
        ("contentBlockStop", r#"{"contentBlockIndex":2}"#),
        (
            "messageStop",
            r#"{"additionalModelResponseFields":
                {"usage":{"output_tokens_details":{"thinking_tokens":12}}},
                "stopReason":"tool_use"}"#,
        ),
        (
            "metadata",
            r#"{"metrics":{"latencyMs":9},"serviceTier":{"type":"priority"},
                "usage":{"inputTokens":30,"outputTokens":42,"totalTokens":72}}"#,
        ),
    ];

    fn expected_usage() -> Usage {
        Usage {
            input: 30,
            output: 30,
            reasoning: 12,
            ..Usage::default()
        }
    }

    #[test]
    fn streams_are_metered() {
        let mut seen = UsageAccumulator::default();
        for (name, data) in STREAM {
            assert!(!seen.terminal && !seen.usage_is_final, "before {name}");
            seen.converse(name.as_bytes(), data.as_bytes());
        }
        assert_eq!(seen.usage, Some(expected_usage()));
        assert!(seen.terminal && seen.finish && seen.usage_is_final && !seen.error);
        assert_eq!(seen.output_bytes, 2 + 5 + 3 + 2);
        assert_eq!(seen.finish_reason.as_deref(), Some("tool_use"));
        assert_eq!(seen.terms.tier.as_deref(), Some("priority"));
    }

    #[test]
    fn exceptions_fail_the_response() {
        let mut seen = UsageAccumulator::default();
        seen.converse(b"modelStreamErrorException", br#"{"message":"x"}"#);
        assert!(seen.error && seen.terminal && seen.usage.is_none());
    }

    #[test]
    fn documents_are_metered() {
        let body = br#"{"output":{"message":{"role":"assistant","content":[{"text":"Hello"}]}},
            "stopReason":"end_turn","metrics":{"latencyMs":9},"serviceTier":{"type":"reserved"},
            "additionalModelResponseFields":
                {"usage":{"output_tokens_details":{"thinking_tokens":12}}},
            "usage":{"inputTokens":30,"outputTokens":42,"totalTokens":72}}"#;
        let mut seen = UsageAccumulator::default();
        seen.converse_document(|name| view::field(body, name));
        assert_eq!(seen.usage, Some(expected_usage()));
        assert!(seen.usage_is_final && seen.terms.is_standard());
        assert_eq!(seen.finish_reason.as_deref(), Some("end_turn"));
    }
}
