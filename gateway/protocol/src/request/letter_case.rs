//! Finds fields that the gateway reads, under a name in another letter case.
//!
//! Servers written in Go, such as Ollama, match names without regard to case and take the last
//! value. With `"Model"` beside `"model"` they would run a model that the gateway has not seen.

use super::KNOWN;
use crate::json_view;

/// Top-level fields besides [`KNOWN`] that name models or decide what a request costs.
const OTHERS: [&str; 8] = [
    "models",
    "fallbacks",
    "input",
    "size",
    "resolution",
    "quality",
    "documents",
    "stream_format",
];

/// The field that a top-level name spells in another case. `quoted` is the name as a JSON string.
pub(super) fn miscased_field(quoted: &[u8]) -> Option<&'static str> {
    let is_plain = |byte: &u8| matches!(byte, b'a'..=b'z' | b'_' | b'"');
    if quoted.iter().all(is_plain) {
        return None;
    }
    let name: String = serde_json::from_slice(quoted).ok()?;
    let mut fields = KNOWN.iter().copied().chain(OTHERS);
    fields.find(|field| is_miscased(&name, field))
}

/// The first of `fields` that a JSON object has in another letter case.
pub fn miscased_in(object: &str, fields: &[&'static str]) -> Option<&'static str> {
    json_view::fields(object.as_bytes()).find_map(|(written, _)| {
        // Each letter takes one byte at least, and six as an escape.
        let fits = |field: &&str| (field.len()..=6 * field.len()).contains(&written.len());
        fields.iter().copied().find(fits)?;
        let name: String = serde_json::from_slice(&[b"\"", written, b"\""].concat()).ok()?;
        fields
            .iter()
            .copied()
            .find(|field| is_miscased(&name, field))
    })
}

fn is_miscased(name: &str, field: &str) -> bool {
    // Unicode folds two more letters to ASCII: the long s and the Kelvin sign.
    let fold = |letter| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        letter => char::to_ascii_lowercase(&letter),
    };
    name != field && name.chars().map(fold).eq(field.chars())
}
