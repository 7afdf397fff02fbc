//! Splits a long text into overlapping parts, and joins what a service has changed in them.
//!
//! Services limit the length of a text, or read only its beginning. A value that one part cuts off
//! is whole in the next, as long as it is no longer than the overlap.

use std::cmp::Reverse;
use std::ops::Range;

use crate::difference;

pub(super) const PART_BYTES: usize = 16_000;
pub(super) const OVERLAP_BYTES: usize = 2_000;
/// How far a cut moves back to find the beginning of a line or word.
const CUT_SEARCH_BYTES: usize = 500;

pub(super) fn ranges(text: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut start = 0;
    while text.len() - start > PART_BYTES {
        let end = cut_before(text, start + PART_BYTES);
        ranges.push(start..end);
        start = cut_before(text, end - OVERLAP_BYTES);
    }
    ranges.push(start..text.len());
    ranges
}

pub(super) fn split(text: &str) -> impl Iterator<Item = &str> {
    ranges(text).into_iter().map(|range| &text[range])
}

/// Avoids a cut within a word, because half a word can look like a value.
fn cut_before(text: &str, offset: usize) -> usize {
    let end = text.floor_char_boundary(offset);
    let start = text.floor_char_boundary(end - CUT_SEARCH_BYTES);
    let window = &text[start..end];
    let separator = window.rfind('\n').or_else(|| window.rfind([' ', ',']));
    separator.map_or(end, |index| start + index + 1)
}

/// Returns the text with the changes of all its parts; `None` if there are none. A value that two
/// parts have in common is replaced once.
pub(super) fn join<'a>(
    text: &str,
    mut changed_part: impl FnMut(&str) -> Option<&'a str>,
) -> Option<String> {
    let mut spans = Vec::new();
    for range in ranges(text) {
        let part = &text[range.clone()];
        let Some(changed) = changed_part(part) else {
            continue;
        };
        for (old, new) in difference::replacements(part, changed) {
            spans.push(narrowed(
                text,
                range.start + old.start..range.start + old.end,
                new,
            ));
        }
    }
    if spans.is_empty() {
        return None;
    }
    spans.sort_by_key(|(span, _)| (span.start, Reverse(span.end)));
    spans.dedup();
    let mut joined = String::with_capacity(text.len());
    let mut copied = 0;
    for (span, replacement) in spans {
        if span.start >= copied || span.end > copied {
            joined.extend([&text[copied..span.start.max(copied)], replacement]);
            copied = span.end;
        }
    }
    Some(joined + &text[copied..])
}

/// Spans consist of whole words. Two parts see different pieces of a word that is long enough to be
/// cut, so they agree only on the characters that have changed.
fn narrowed<'a>(text: &str, span: Range<usize>, new: &'a str) -> (Range<usize>, &'a str) {
    if span.len() < CUT_SEARCH_BYTES {
        return (span, new);
    }
    let old = &text[span.clone()];
    let prefix = equal_bytes(old.chars().zip(new.chars()));
    let suffix = equal_bytes(old[prefix..].chars().rev().zip(new[prefix..].chars().rev()));
    (
        span.start + prefix..span.end - suffix,
        &new[prefix..new.len() - suffix],
    )
}

fn equal_bytes(pairs: impl Iterator<Item = (char, char)>) -> usize {
    pairs
        .take_while(|(old, new)| old == new)
        .map(|(old, _)| old.len_utf8())
        .sum()
}
