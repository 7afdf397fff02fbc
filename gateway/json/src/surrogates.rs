//! Halves of UTF-16 surrogate pairs in JSON.
//!
//! JavaScript writes one when it cuts a text inside an emoji. That is valid JSON but no Unicode.

use std::borrow::Cow;

/// The length of an escape such as `\ufffd`.
const ESCAPE: usize = 6;

/// Replaces each escape of half a pair with that of U+FFFD, the replacement character.
pub fn replace_unpaired(json: &[u8]) -> Cow<'_, [u8]> {
    let mut replaced = Cow::Borrowed(json);
    let mut at = 0;
    while let Some(next) = json.get(at..).and_then(|rest| memchr::memchr(b'\\', rest)) {
        at += next;
        at += match (code_unit(json, at), code_unit(json, at + ESCAPE)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => 2 * ESCAPE,
            (Some(0xD800..=0xDFFF), _) => {
                replaced.to_mut()[at..at + ESCAPE].copy_from_slice(br"\ufffd");
                ESCAPE
            }
            _ => 2,
        };
    }
    replaced
}

/// Like [`String::from_utf8_lossy`], but many times faster for a large body that is valid.
pub fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    simdutf8::basic::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Also replaces bytes that are not UTF-8, so that a strict parser accepts the strings.
pub fn to_unicode(json: &[u8]) -> Cow<'_, [u8]> {
    match lossy_text(json) {
        Cow::Borrowed(_) => replace_unpaired(json),
        Cow::Owned(text) => replace_unpaired(text.as_bytes()).into_owned().into(),
    }
}

fn code_unit(json: &[u8], at: usize) -> Option<u16> {
    let digits = json.get(at..at + ESCAPE)?.strip_prefix(br"\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view;

    #[test]
    fn only_halves_are_replaced() {
        for (json, expected) in [
            (r"a\ud83e", r"a\ufffd"),
            (r"\uDD8Ab", r"\ufffdb"),
            (r"\ud83e\ud83e\udd8a\udd8a", r"\ufffd\ud83e\udd8a\ufffd"),
            (r"\\ud83e \u00e9\n", r"\\ud83e \u00e9\n"),
            (r"\ud8", r"\ud8"),
            (r"\", r"\"),
        ] {
            assert_eq!(replace_unpaired(json.as_bytes()), expected.as_bytes());
        }
    }

    #[test]
    fn the_text_around_a_half_is_read() {
        let response = view::owned_text(br#""cut \ud83e""#);
        assert_eq!(response.as_deref(), Some("cut \u{fffd}"));
    }
}
