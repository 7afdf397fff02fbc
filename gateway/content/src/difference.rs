//! Finds the spans that an external service has replaced in a text.
//!
//! A service returns only the changed text, in which all people are `<PERSON>`. If each change is such
//! a marker, the changed text is a template, and the values are the gaps between its literal parts. A
//! general diff would do worse here: it matches the space within `Anna Berg`. Other changes, such as
//! hashes or invented names, end where the words of both texts agree again.
//!
//! Either way, everything outside the spans is also in the changed text, so a wrong guess masks too much
//! and never too little. Both methods take linear time.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::restore::compiled;

/// The kind of a value that the service does not name.
const UNNAMED: &str = "MASKED";
/// This many equal tokens end a change, such as a word between two spaces.
const ANCHOR: usize = 3;

static MARKER: LazyLock<Regex> = LazyLock::new(|| {
    let name = "[A-Z][A-Z0-9_-]{1,39}";
    compiled(&format!(r"<{name}>|\[{name}\]|\{{{name}\}}"))
});
/// Chinese and Japanese have no spaces, so each of their characters is a token.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| compiled(r"[0-9A-Za-z\u{c0}-\u{1fff}]+|(?s:.)"));

/// Returns the replaced spans of `original` in order, each with its replacement.
pub(crate) fn replacements<'a>(original: &str, changed: &'a str) -> Vec<(Range<usize>, &'a str)> {
    by_template(original, changed).unwrap_or_else(|| by_tokens(original, changed))
}

/// Returns the replaced spans of `original` in order, each with the kind of its value.
pub(crate) fn spans<'a>(original: &str, changed: &'a str) -> Vec<(Range<usize>, &'a str)> {
    replacements(original, changed)
        .into_iter()
        .filter(|(range, _)| !range.is_empty())
        .map(|(range, replacement)| (range, kind_of(replacement)))
        .collect()
}

/// Leaves out the number of `<PERSON_2>`, which depends on the other values of the text.
fn kind_of(replacement: &str) -> &str {
    let marker = MARKER
        .find(replacement)
        .map_or(UNNAMED, |marker| marker.as_str());
    marker.trim_matches(|character: char| !character.is_ascii_alphabetic())
}

fn by_template<'a>(original: &str, changed: &'a str) -> Option<Vec<(Range<usize>, &'a str)>> {
    let mut markers = MARKER.find_iter(changed).peekable();
    let mut rest = original.strip_prefix(&changed[..markers.peek()?.start()])?;
    let mut spans = Vec::new();
    while let Some(marker) = markers.next() {
        let literal_end = markers.peek().map_or(changed.len(), |next| next.start());
        if let Some(after) = rest.strip_prefix(&changed[marker.start()..literal_end]) {
            rest = after;
            continue;
        }
        // Nothing shows the border between adjacent values, so they become one.
        let mut marker_end = marker.end();
        while let Some(next) =
            markers.next_if(|next| matches!(&changed[marker_end..next.start()], "" | " "))
        {
            marker_end = next.end();
        }
        let (length, literal) = match markers.peek() {
            Some(next) => {
                let literal = &changed[marker_end..next.start()];
                let first = rest.chars().next()?.len_utf8();
                (first + rest[first..].find(literal)?, literal)
            }
            None => {
                let literal = &changed[marker_end..];
                (rest.strip_suffix(literal)?.len(), literal)
            }
        };
        let start = original.len() - rest.len();
        spans.push((start..start + length, &changed[marker.start()..marker_end]));
        rest = &rest[length + literal.len()..];
    }
    rest.is_empty().then_some(spans)
}

fn by_tokens<'a>(original: &str, changed: &'a str) -> Vec<(Range<usize>, &'a str)> {
    let mut spans = Vec::new();
    let mut old = original;
    let mut new = changed;
    while !old.is_empty() || !new.is_empty() {
        let same = tokens(old)
            .zip(tokens(new))
            .take_while(|(one, other)| one == other);
        let same: usize = same.map(|(token, _)| token.len()).sum();
        old = &old[same..];
        new = &new[same..];
        let (removed, added) = change_lengths(old, new);
        let start = original.len() - old.len();
        if removed + added > 0 {
            spans.push((start..start + removed, &new[..added]));
        }
        old = &old[removed..];
        new = &new[added..];
    }
    spans
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    TOKEN.find_iter(text).map(|token| token.as_str())
}

/// Returns the offsets at which two texts that begin differently agree again.
fn change_lengths(old: &str, new: &str) -> (usize, usize) {
    let texts = [old, new];
    let mut seen = [HashMap::new(), HashMap::new()];
    let mut offsets = [0, 0];
    // At the latest, the empty anchors at both ends are equal.
    loop {
        for side in [0, 1] {
            let rest = &texts[side][offsets[side]..];
            let anchor = &rest[..tokens(rest).take(ANCHOR).map(str::len).sum()];
            if let Some(other) = seen[1 - side].get(anchor) {
                offsets[1 - side] = *other;
                return offsets.into();
            }
            seen[side].entry(anchor).or_insert(offsets[side]);
            offsets[side] += tokens(rest).next().map_or(0, str::len);
        }
    }
}
