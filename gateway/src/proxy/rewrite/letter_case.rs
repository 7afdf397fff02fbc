//! Finds fields that the gateway reads, under a name in another letter case.
//!
//! Servers written in Go, such as Ollama, match names without regard to case and take the last
//! value. With `"Model"` beside `"model"` they would run a model that the gateway has not seen.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;

use super::KNOWN;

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
    let mut fields = KNOWN.into_iter().chain(OTHERS);
    fields.find(|field| is_miscased(&name, field))
}

/// Returns true if a JSON object has `field` in another letter case.
pub(super) fn has_miscased(object: &str, field: &str) -> bool {
    let fields = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(object);
    fields.is_ok_and(|fields| fields.keys().any(|name| is_miscased(name, field)))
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
