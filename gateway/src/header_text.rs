//! Text beyond ASCII in header values, for which HTTP defines no encoding.

use std::borrow::Cow;

/// Decodes a value as UTF-8, else as ISO 8859-1, which Node's `fetch` and Python's `http.client` send.
pub(crate) fn decode(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => value.iter().copied().map(char::from).collect(),
    }
}
