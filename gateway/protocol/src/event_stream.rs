//! Detects whether a response is a stream of server-sent events.
//!
//! The content type `text/event-stream` marks a stream. Some servers label a stream as plain text, bytes or
//! JSON, or not at all. The first bytes of the body decide then.

use http::{HeaderMap, header};

/// The UTF-8 byte order mark, which is allowed only at the very start of a stream.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The fields that an event may begin with (WHATWG HTML, section 9.2.6).
const FIELDS: [&[u8]; 4] = [b"data", b"event", b"id", b"retry"];
/// The name of a stream's first field must end within this many bytes.
const BLANK_MAX: usize = 1024;

/// Returns true if the content type is `text/event-stream`.
pub fn is_labelled(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|value| {
        let name = b"text/event-stream";
        let bytes = value.as_bytes();
        bytes.len() >= name.len() && bytes[..name.len()].eq_ignore_ascii_case(name)
    })
}

/// Returns true if the content type is `application/json`.
pub fn is_labelled_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"))
}

/// Returns true if a body that begins with `bytes` is an event stream, and
/// `None` if more bytes are needed to decide.
pub fn begins_with(bytes: &[u8]) -> Option<bool> {
    let text = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    let blank = |byte: &&u8| matches!(**byte, b'\n' | b'\r');
    let line = &text[text.iter().take_while(blank).count()..];
    let Some(end) = line.iter().position(|b| matches!(b, b':' | b'\n' | b'\r')) else {
        let may_go_on = BYTE_ORDER_MARK.starts_with(bytes)
            || FIELDS.iter().any(|field| field.starts_with(line));
        return if may_go_on && bytes.len() < BLANK_MAX {
            None
        } else {
            Some(false)
        };
    };
    // A line without a name is a comment.
    Some(end == 0 || FIELDS.contains(&&line[..end]))
}

/// Returns true if a part of a body has only blank lines, comments and ping events. Anything else may
/// be output, even if the meter does not know its kind.
pub fn is_keep_alive(data: &[u8]) -> bool {
    const PINGS: [&[u8]; 5] = [
        b"event: ping",
        b"event: keepalive",
        br#"data: {"type":"keepalive""#,
        br#"data: {"type": "ping""#,
        br#"data: {"type":"ping""#,
    ];
    // Only the first bytes of a line are compared, so a long line of output is not scanned to its end.
    let mut rest = data.trim_ascii_start();
    while rest.starts_with(b":") || PINGS.iter().any(|ping| rest.starts_with(ping)) {
        let end = rest.iter().position(|byte| *byte == b'\n');
        rest = rest[end.unwrap_or(rest.len())..].trim_ascii_start();
    }
    rest.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_pings_and_white_space_are_keep_alives() {
        for (data, expected) in [
            (": OPENROUTER PROCESSING\r\n\r\n", true),
            (" \n", true),
            ("event: ping\ndata: {\"type\": \"ping\"}\n\n", true),
            (": ping\n\ndata: {\"delta\":{\"audio\":{}}}\n\n", false),
            ("{\"choices\":[", false),
        ] {
            assert_eq!(is_keep_alive(data.as_bytes()), expected, "{data}");
        }
    }

    #[test]
    fn the_first_line_tells() {
        for (bytes, expected) in [
            ("data: {}\n\n", Some(true)),
            ("data\n\n", Some(true)),
            ("event: message_start\r\n", Some(true)),
            ("id:1\rdata:", Some(true)),
            ("retry: 3000\n", Some(true)),
            (": waiting\n\n", Some(true)),
            ("\r\n\r\ndata:", Some(true)),
            ("\u{feff}data:", Some(true)),
            ("", None),
            ("\n", None),
            ("\u{feff}", None),
            ("d", None),
            ("event", None),
            ("{", Some(false)),
            ("  \n{\"error\":{}}", Some(false)),
            ("\n{\"data\": 1}", Some(false)),
            ("[1]", Some(false)),
            ("database: down", Some(false)),
            ("dates", Some(false)),
            ("<html>", Some(false)),
            ("Internal error: x", Some(false)),
        ] {
            assert_eq!(begins_with(bytes.as_bytes()), expected, "{bytes:?}");
        }
        assert_eq!(begins_with(&[0xef, 0xbb]), None);
        assert_eq!(begins_with(&[b'\n'; BLANK_MAX]), Some(false));
    }

    #[test]
    fn labels() {
        let labelled = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, value.parse().unwrap());
            is_labelled(&headers)
        };
        assert!(labelled("text/event-stream") && labelled("Text/Event-Stream; charset=utf-8"));
        assert!(!labelled("") && !labelled("text/plain") && !labelled("application/json"));
        assert!(!is_labelled(&HeaderMap::new()));
    }
}
