//! Events of a stream, as the specification of server-sent events defines them.

use serde::Serialize;

/// An event that was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The field `event`; empty if it is absent.
    pub name: &'a str,
    /// The field `data`.
    pub data: &'a str,
}

/// Appends an event to `out`. `name`: the field `event`, if the protocol has names.
pub(crate) fn write_event(out: &mut String, name: Option<&str>, data: &impl Serialize) {
    if let Some(name) = name {
        out.push_str("event: ");
        out.push_str(name);
        out.push('\n');
    }
    out.push_str("data: ");
    write_json(out, data);
    out.push_str("\n\n");
}

/// Appends a value to a line of data.
fn write_json(out: &mut String, value: &impl Serialize) {
    // Maps have text keys only, so that this cannot fail.
    write_on_one_line(out, &serde_json::to_string(value).unwrap_or_default());
}

/// The same for a text. Most are a word or two, which need no escapes.
pub(crate) fn write_text(out: &mut String, text: &str) {
    let is_plain = |byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
    if !text.bytes().all(is_plain) {
        return write_json(out, &text);
    }
    out.push('"');
    out.push_str(text);
    out.push('"');
}

/// Appends JSON as one line of data, and ends the event.
pub(super) fn write_data(out: &mut String, json: &str) {
    out.push_str("data: ");
    write_on_one_line(out, json);
    out.push_str("\n\n");
}

/// Google's SDK parses each line by itself, and also ends a line at the separators of Unicode.
fn write_on_one_line(out: &mut String, json: &str) {
    if json.is_ascii() && memchr::memchr2(b'\n', b'\r', json.as_bytes()).is_none() {
        return out.push_str(json);
    }
    let mut written = 0;
    for (at, found) in json.match_indices(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}']) {
        out.push_str(&json[written..at]);
        // JSON has the separators only inside strings, and line breaks only outside.
        out.push_str(match found {
            "\u{85}" => r"\u0085",
            "\u{2028}" => r"\u2028",
            "\u{2029}" => r"\u2029",
            _ => " ",
        });
        written = at + found.len();
    }
    out.push_str(&json[written..]);
}
