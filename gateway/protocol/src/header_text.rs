//! Text beyond ASCII in header values, for which HTTP defines no encoding.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, utf8_percent_encode};

/// Decodes a value as UTF-8, else as ISO 8859-1, which Node's `fetch` and Python's `http.client` send.
pub fn decode(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => value.iter().copied().map(char::from).collect(),
    }
}

/// Percent-encodes the bytes beyond ASCII, which clients would decode in different ways.
pub fn encode(text: String) -> String {
    if text.is_ascii() {
        text
    } else {
        utf8_percent_encode(&text, &AsciiSet::EMPTY).collect()
    }
}
