//! The form of a placeholder that can be restored, such as `[EMAIL_5f0c21aa90b7d3e4]`.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;
use ring::hmac;

use super::compiled;
use super::value::MaskedValue;

/// The bytes of the HMAC that a placeholder shows. With only 4, one in 100 requests with 10,000 masked
/// values would have a collision.
const TAG_BYTES: usize = 8;
/// More than the length of any placeholder.
pub(super) const LENGTH_MAX: usize = 72;
/// A masked value counts as a secret if the name of its kind, such as `API_KEY`, has one of these words.
const SECRET_WORDS: [&str; 5] = ["CREDENTIAL", "KEY", "PASSWORD", "SECRET", "TOKEN"];

static EXACT: LazyLock<Regex> = LazyLock::new(|| compiled(r"\[[A-Z0-9_-]{1,40}_[0-9a-f]{16}\]"));
/// Matches Tyr's placeholders and external services' ones, such as `<EMAIL_ADDRESS>`, `{NAME}` and
/// `[REDACTED]`.
static ANY_FORM: LazyLock<Regex> =
    LazyLock::new(|| compiled(r"[<\[{][A-Z0-9_][A-Za-z0-9_ :-]{1,68}[>\]}]"));
/// Matches the hexadecimal tag of a placeholder, even if a model has shortened it or changed its case.
static TAG: LazyLock<Regex> = LazyLock::new(|| compiled("_[0-9a-fA-F]{6,}"));

/// Returns the placeholder for a value. Equal values get equal placeholders under one HMAC key, and nobody
/// without the key can confirm a guessed value.
pub(super) fn new(key: &hmac::Key, kind: &str, value: &MaskedValue) -> String {
    let mut context = hmac::Context::with_key(key);
    context.update(value.plain.as_bytes());
    // 0xff separates the fields, because it never occurs in UTF-8.
    context.update(&[0xff, u8::from(value.is_number)]);
    context.update(value.quoted.as_bytes());
    format!(
        "[{kind}_{}]",
        hex::encode(&context.sign().as_ref()[..TAG_BYTES])
    )
}

pub(super) fn is_secret(kind: &str) -> bool {
    SECRET_WORDS.iter().any(|word| kind.contains(word))
}

/// Returns true if a text contains a restorable placeholder, such as `[EMAIL_5f0c21aa90b7d3e4]`.
pub fn has_placeholder(text: &str) -> bool {
    EXACT.is_match(text)
}

/// Returns everything in a text that any guardrail may have written as a placeholder.
pub(super) fn of_any_form(text: &str) -> impl Iterator<Item = &str> {
    ANY_FORM.find_iter(text).map(|found| found.as_str())
}

/// Returns the ranges of the tags in a text. A tag is the end of a placeholder's name, an underscore and
/// hexadecimal digits, such as `_5f0c21aa90b7d3e4`.
pub(super) fn tags(text: &str, within: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let start = within.start;
    TAG.find_iter(&text[within])
        .map(move |tag| start + tag.start()..start + tag.end())
}

/// Returns the placeholders that share a byte with `range`.
pub(super) fn overlapping(text: &str, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let start = text.floor_char_boundary(range.start.saturating_sub(LENGTH_MAX));
    let end = text.ceil_char_boundary(range.end + LENGTH_MAX);
    EXACT
        .find_iter(&text[start..end])
        .map(move |found| start + found.start()..start + found.end())
        .filter(move |found| found.start < range.end && range.start < found.end)
}

/// Returns the parts of a finding that lie outside placeholders. Without this, a later check would take
/// `password: [SECRET_…]` for another secret.
pub(crate) fn unmasked_parts(text: &str, finding: Range<usize>) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    let mut start = finding.start;
    for placeholder in overlapping(text, finding.clone()) {
        parts.push(start..placeholder.start.max(start));
        start = placeholder.end.min(finding.end);
    }
    parts.push(start..finding.end);
    if parts.len() > 1 {
        parts.retain(|part| text[part.clone()].contains(char::is_alphanumeric));
    }
    parts
}
