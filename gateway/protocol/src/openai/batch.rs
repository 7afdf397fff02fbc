//! OpenAI's batches: the lines of their files, and their state.

use std::borrow::Cow;

use policy::Usage;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::event_stream::BYTE_ORDER_MARK;
use crate::{ApiOperation, BatchState, json_view as view};

/// Most requests of a batch.
pub const REQUESTS_MAX: usize = 50_000;

/// The endpoints that a batch may call.
const ENDPOINTS: [ApiOperation; 7] = [
    ApiOperation::Responses,
    ApiOperation::ChatCompletions,
    ApiOperation::Completions,
    ApiOperation::Embeddings,
    ApiOperation::Moderations,
    ApiOperation::ImageGenerations,
    ApiOperation::ImageEdits,
];

/// One request of an input file.
#[derive(Deserialize, Debug)]
pub struct BatchLine<'a> {
    /// The path of its endpoint.
    #[serde(borrow)]
    pub url: Cow<'a, str>,
    #[serde(borrow)]
    pub body: &'a RawValue,
}

/// The lines of a file with their numbers, without blank ones and the byte order mark.
///
/// Some readers end a line at a single CR. Inside JSON it is only white space, so ending the line
/// there refuses files that two readers could understand differently.
pub fn lines(file: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut rest = file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(file);
    let mut number = 1;
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let end = memchr::memchr2(b'\n', b'\r', rest).unwrap_or(rest.len());
            let (line, at) = (&rest[..end], number);
            number += usize::from(rest.get(end) == Some(&b'\n'));
            rest = rest.get(end + 1..).unwrap_or_default();
            if !line.trim_ascii().is_empty() {
                return Some((at, line));
            }
        }
        None
    })
}

/// The endpoint that `url` names in a file or in the request for a batch. Azure leaves out the
/// version.
pub fn endpoint(url: &str) -> Option<ApiOperation> {
    let path = url.strip_prefix("/v1").unwrap_or(url);
    let mut known = ENDPOINTS.into_iter();
    known.find(|endpoint| endpoint.upstream_path("", false) == path)
}

/// Reads a batch object.
pub fn state(batch: &[u8]) -> BatchState {
    let mut state = BatchState::default();
    for (name, value) in view::fields(batch) {
        match name {
            b"id" => state.id = view::owned_text(value),
            b"status" => {
                let ends = [&b"completed"[..], b"failed", b"expired", b"cancelled"];
                state.has_ended = view::text(value).is_some_and(|status| ends.contains(&status));
                state.has_failed = value == b"\"failed\"";
            }
            b"endpoint" => {
                state.endpoint = view::owned_text(value).and_then(|url| endpoint(&url));
            }
            b"output_file_id" => state.output_file = view::owned_text(value),
            b"error_file_id" => state.error_file = view::owned_text(value),
            b"usage" => state.usage = usage(value),
            _ => {}
        }
    }
    state
}

/// The tokens of all requests. Batches without any report zeros before they end.
fn usage(value: &[u8]) -> Option<Usage> {
    super::usage(value).filter(|usage| !usage.is_zero())
}

/// The response in a line of a result file; `None` for a request that failed.
pub fn response_of(line: &[u8]) -> Option<&[u8]> {
    let response = view::field(line, b"response")?;
    view::field(response, b"body").filter(|body| view::is_set(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_at_any_line_break() {
        for (file, expected) in [
            ("", &[][..]),
            ("a", &[(1, "a")]),
            ("\u{feff}a\nb\n", &[(1, "a"), (2, "b")]),
            ("a\r\n\r\n \n b\r\n", &[(1, "a"), (4, " b")]),
            ("a\rb\nc", &[(1, "a"), (1, "b"), (2, "c")]),
        ] {
            let read: Vec<(usize, &str)> = lines(file.as_bytes())
                .map(|(number, line)| (number, std::str::from_utf8(line).unwrap()))
                .collect();
            assert_eq!(read, expected, "{file:?}");
        }
    }

    #[test]
    fn urls_name_endpoints() {
        for (url, expected) in [
            ("/v1/chat/completions", Some(ApiOperation::ChatCompletions)),
            ("/chat/completions", Some(ApiOperation::ChatCompletions)),
            ("/v1/responses", Some(ApiOperation::Responses)),
            ("/v1/images/edits", Some(ApiOperation::ImageEdits)),
            ("/v1/audio/speech", None),
            ("/v1/messages", None),
            ("https://other/v1/responses", None),
            ("", None),
        ] {
            assert_eq!(endpoint(url), expected, "{url}");
        }
    }

    #[test]
    fn a_batch_tells_its_state() {
        let running = br#"{"id":"batch_1","status":"in_progress","output_file_id":null,
            "usage":{"input_tokens":0,"output_tokens":0,"total_tokens":0}}"#;
        let expected = BatchState {
            id: Some("batch_1".to_owned()),
            ..BatchState::default()
        };
        assert_eq!(state(running), expected);
        let ended = br#"{"id":"batch_1","status":"expired","endpoint":"/v1/embeddings",
            "output_file_id":"file-1","error_file_id":"file-2",
            "request_counts":{"total":3,"completed":2,"failed":1},
            "usage":{"input_tokens":9,"input_tokens_details":{"cached_tokens":4},
            "output_tokens":5,"output_tokens_details":{"reasoning_tokens":2},"total_tokens":14}}"#;
        let state = state(ended);
        assert!(state.has_ended);
        assert_eq!(state.files().collect::<Vec<_>>(), ["file-1", "file-2"]);
        assert_eq!(state.endpoint, Some(ApiOperation::Embeddings));
        let usage = Usage {
            input: 5,
            cache_read: 4,
            output: 3,
            reasoning: 2,
            ..Usage::default()
        };
        assert_eq!(state.usage, Some(usage));
    }

    #[test]
    fn result_lines_have_a_response_or_an_error() {
        for (line, expected) in [
            (
                r#"{"custom_id":"1","response":{"status_code":200,"body":{"id":"c"}},"error":null}"#,
                Some(r#"{"id":"c"}"#),
            ),
            (
                r#"{"custom_id":"1","response":null,"error":{"code":"x"}}"#,
                None,
            ),
            (r#"{"response":{"body":null}}"#, None),
            ("", None),
        ] {
            assert_eq!(response_of(line.as_bytes()), expected.map(str::as_bytes));
        }
    }
}
