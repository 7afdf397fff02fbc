//! Usage of images, audio and rankings, and the events of their streams.
//!
//! Newer models report tokens, others seconds or searches, and some nothing.

use std::borrow::Cow;

use policy::{BillingUnit, Usage};

use super::{embeddings, image_tool, usage as read_tokens};
use crate::{ApiOperation, UsageAccumulator, json_view as view};

/// The path of rerank requests below a provider's `base_url`.
pub(crate) const RERANK: &str = "/rerank";

/// Cohere has OpenAI's endpoints below this path, and its own ones beside it.
const COHERE: &str = "/compatibility/v1";

/// Returns the prefix of `path` at a provider whose other endpoints are below `base`.
pub fn rerank_prefix<'a>(base: &'a str, path: &str) -> Cow<'a, str> {
    match base.strip_suffix(COHERE) {
        Some(before) if path == RERANK => format!("{before}/v2").into(),
        _ => base.into(),
    }
}

/// Usage of a complete response; `field` finds its top-level fields.
pub(crate) fn media_usage<'a>(
    endpoint: ApiOperation,
    field: impl Fn(&[u8]) -> &'a [u8],
) -> Option<Usage> {
    let reported = usage(endpoint, field(b"usage"));
    reported.or_else(|| match endpoint.unit() {
        BillingUnit::AudioSecond => seconds(field(b"duration")),
        BillingUnit::Rerank => billed_units(field(b"meta")),
        _ => None,
    })
}

fn usage(endpoint: ApiOperation, value: &[u8]) -> Option<Usage> {
    match endpoint.unit() {
        BillingUnit::Image => {
            let usage = Usage {
                // Seedream decides itself how many it makes.
                images: view::field(value, b"generated_images").map_or(0, view::number),
                ..image_tool(value)
            };
            Some(usage).filter(|usage| !usage.is_zero())
        }
        BillingUnit::Character => {
            let mut usage = read_tokens(value)?;
            usage.audio_output += std::mem::take(&mut usage.output);
            Some(usage)
        }
        BillingUnit::AudioSecond => {
            if let Some(value) = view::field(value, b"seconds") {
                return seconds(value);
            }
            // Mistral bills these seconds, and none of the tokens beside them.
            if let Some(usage) = view::field(value, b"prompt_audio_seconds").and_then(seconds) {
                return Some(usage);
            }
            let mut usage = read_tokens(value)?;
            // Without a breakdown, all of the prompt is audio.
            if usage.audio_input == 0 && view::field(value, b"input_token_details").is_none() {
                usage.audio_input = std::mem::take(&mut usage.input);
            }
            Some(usage)
        }
        BillingUnit::Token | BillingUnit::Rerank => embeddings(value),
    }
}

/// A number of seconds, of which a part counts as a whole one.
fn seconds(value: &[u8]) -> Option<Usage> {
    let text = std::str::from_utf8(value).ok()?.trim_matches('"');
    let number = text.parse::<f64>().ok().filter(|number| *number > 0.0)?;
    Some(Usage {
        audio_seconds: number.ceil() as u64,
        ..Usage::default()
    })
}

/// Cohere's `meta.billed_units`. Servers with that format that bill tokens may have `meta.tokens`
/// instead.
fn billed_units(meta: &[u8]) -> Option<Usage> {
    let count = |object: &[u8], name: &[u8]| {
        let value = view::field(meta, object).and_then(|object| view::field(object, name));
        value.map_or(0, view::number)
    };
    let mut usage = Usage {
        rerank: count(b"billed_units", b"search_units"),
        input: count(b"billed_units", b"input_tokens"),
        ..Usage::default()
    };
    if usage.is_zero() {
        usage.input = count(b"tokens", b"input_tokens");
    }
    Some(usage).filter(|usage| !usage.is_zero())
}

impl UsageAccumulator {
    /// One event of a stream with images, audio or a transcript.
    pub(crate) fn media(&mut self, endpoint: ApiOperation, name: &[u8], data: &[u8]) {
        let mut kind = name;
        let (mut delta, mut reported, mut failed) = (0, None, name == b"error");
        for (name, value) in view::fields(data) {
            match name {
                b"type" => kind = view::text(value).unwrap_or(kind),
                b"delta" => delta = view::text_len(value),
                b"usage" => reported = usage(endpoint, value),
                b"error" => failed |= view::is_set(value),
                _ => {}
            }
        }
        if failed || kind == b"error" {
            return self.fail();
        }
        let is_last = kind.ends_with(b".completed") || kind.ends_with(b".done");
        if !is_last && !kind.contains(&b'.') {
            // Some servers stream a transcript like a chat.
            self.chat(name, data);
            return;
        }
        self.has_media = true;
        self.output_bytes += delta;
        // Another image may follow a complete one.
        self.terminal = is_last;
        self.finish = is_last;
        if let Some(usage) = reported {
            let before = self.usage.unwrap_or_default();
            self.usage = Some(before.plus(&usage));
            self.usage_is_final = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JsonScanner;

    #[track_caller]
    fn check(endpoint: ApiOperation, body: &str, expected: Option<Usage>) {
        let mut json = JsonScanner::new();
        json.push(body.as_bytes());
        let found = media_usage(endpoint, |name| json.field(name).unwrap_or_default());
        assert_eq!(found, expected, "{body}");
    }

    /// Responses as the providers document them.
    #[test]
    fn providers_report_in_units_of_their_own() {
        use ApiOperation::{ImageGenerations, Rerank, Speech, Transcriptions};
        let none = Usage::default();
        #[rustfmt::skip]
        let cases = [
            (ImageGenerations, r#"{"created":1,"data":[{"b64_json":"aGk="}],"usage":{"total_tokens":100,"input_tokens":50,"output_tokens":50,"input_tokens_details":{"text_tokens":10,"image_tokens":40}}}"#,
                Some(Usage { input: 10, image_input: 40, image_output: 50, ..none })),
            (ImageGenerations, r#"{"created":1,"data":[{"url":"u"}]}"#, None),
            (ImageGenerations, r#"{"data":[],"usage":{"generated_images":6,"output_tokens":90}}"#,
                Some(Usage { images: 6, image_output: 90, ..none })),
            (Transcriptions, r#"{"text":"hi","usage":{"type":"tokens","input_tokens":14,"input_token_details":{"text_tokens":4,"audio_tokens":10},"output_tokens":45,"total_tokens":59}}"#,
                Some(Usage { input: 4, audio_input: 10, output: 45, ..none })),
            (Transcriptions, r#"{"text":"hi","usage":{"type":"tokens","input_tokens":14,"output_tokens":5,"total_tokens":19}}"#,
                Some(Usage { audio_input: 14, output: 5, ..none })),
            (Transcriptions, r#"{"text":"hi","usage":{"type":"duration","seconds":9}}"#,
                Some(Usage { audio_seconds: 9, ..none })),
            (Transcriptions, r#"{"task":"transcribe","duration":8.470000267028809,"text":"hi"}"#,
                Some(Usage { audio_seconds: 9, ..none })),
            (Transcriptions, r#"{"text":"hi","usage":{"prompt_audio_seconds":203,"prompt_tokens":4,"total_tokens":3264,"completion_tokens":635}}"#,
                Some(Usage { audio_seconds: 203, ..none })),
            (Transcriptions, r#"{"text":"hi"}"#, None),
            (Speech, r#"{"usage":{"input_tokens":5,"output_tokens":60,"total_tokens":65}}"#,
                Some(Usage { input: 5, audio_output: 60, ..none })),
            (Rerank, r#"{"id":"1","results":[],"meta":{"api_version":{"version":"2"},"billed_units":{"search_units":3}}}"#,
                Some(Usage { rerank: 3, ..none })),
            (Rerank, r#"{"meta":{"billed_units":{"search_units":1},"tokens":{"input_tokens":700}}}"#,
                Some(Usage { rerank: 1, ..none })),
            (Rerank, r#"{"meta":{"billed_units":null,"tokens":{"input_tokens":700}}}"#,
                Some(Usage { input: 700, ..none })),
            (Rerank, r#"{"model":"jina-reranker-v3","results":[],"usage":{"total_tokens":815}}"#,
                Some(Usage { input: 815, ..none })),
        ];
        for (endpoint, body, expected) in cases {
            check(endpoint, body, expected);
        }
    }

    #[test]
    fn streams_end_with_usage() {
        let pictures = [
            r#"{"type":"image_generation.partial_image","b64_json":"..."}"#,
            r#"{"type":"image_generation.completed","usage":{"input_tokens":5,"output_tokens":9}}"#,
        ];
        let transcript = [
            r#"{"type":"transcript.text.delta","delta":"four"}"#,
            r#"{"type":"transcript.text.done","text":"four","usage":{"type":"duration","seconds":2}}"#,
        ];
        // vLLM streams it like a chat.
        let chat = [
            r#"{"choices":[{"delta":{"content":"four"},"finish_reason":"stop"}]}"#,
            "[DONE]",
        ];
        for (endpoint, events, tokens, seconds) in [
            (ApiOperation::ImageEdits, pictures, 14, 0),
            (ApiOperation::Transcriptions, transcript, 0, 2),
            (ApiOperation::Transcriptions, chat, 0, 0),
        ] {
            let mut tally = UsageAccumulator::default();
            tally.media(endpoint, b"", events[0].as_bytes());
            assert!((tally.has_media || tally.output_bytes > 0) && !tally.terminal);
            tally.media(endpoint, b"", events[1].as_bytes());
            assert!(tally.terminal && !tally.error);
            let usage = tally.usage.unwrap_or_default();
            assert_eq!((usage.total(), usage.audio_seconds), (tokens, seconds));
        }
        let mut tally = UsageAccumulator::default();
        tally.media(ApiOperation::Speech, b"", br#"{"error":{"message":"m"}}"#);
        assert!(tally.error);
    }

    #[test]
    fn cohere_ranks_beside_its_compatible_endpoints() {
        for (base, path, expected) in [
            ("/compatibility/v1", RERANK, "/v2"),
            ("/compatibility/v1", "/embeddings", "/compatibility/v1"),
            ("/v1", RERANK, "/v1"),
        ] {
            assert_eq!(rerank_prefix(base, path), expected);
        }
    }
}
