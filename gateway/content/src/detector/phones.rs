//! Phone numbers.
//!
//! They have no checksum, and source code is full of numbers of the same length. A number counts if
//! its notation is distinctive, such as `+49 30 901820` or `(415) 555-2671`, or if the words beside it
//! call it a phone number.

use std::ops::Range;

use super::pattern::Candidate;
use super::words::{has_word, is_among, last_word_is, words};

/// The number may have an extension, and a label after it as in a signature.
pub(super) const EXPRESSION: &str = concat!(
    r"(?:[+(]|\b)\d(?:(?:[ .()/-]{1,2}|(?u:[\u{a0}\u{202f}\u{2011}]))?\d){6,16}",
    r"(?:x\d{1,5})?(?:[ -]\(?(?i:office|mobile|fax))?\b",
);

#[rustfmt::skip]
pub(super) const LABELS: &[&str] = &[
    "phone", "phones", "telephone", "tel", "telefon", "mobile", "cellphone", "fax", "desk", "office", "whatsapp", "msisdn",
];

/// These need a preposition, as in "call me at".
#[rustfmt::skip]
const VERBS: &[&str] = &["call", "called", "reach", "reached", "contact", "text", "sms", "message", "messages", "answer", "answering"];

/// The last groups of a candidate may belong to the next number.
pub(super) fn validate(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let Candidate { before, value, .. } = candidate;
    let is_operand = before.ends_with(|last: char| last.is_ascii_alphanumeric())
        && value.starts_with('+')
        || before.ends_with(['+', '(']) && !value.starts_with(['+', '(']);
    if is_operand
        || matches!(
            before.as_bytes(),
            [.., b'0'..=b'9', b'.' | b'-' | b'/' | b':']
        )
    {
        return None;
    }
    let is_in_row = matches!(before.as_bytes(), [.., b'0'..=b'9', b' ']);
    let is_labelled = has_word(value, LABELS)
        || !is_in_row
            && (words(before)
                .rev()
                .take(3)
                .any(|word| is_among(word, LABELS))
                || last_word_is(before, &["at", "on", "to"]) && has_word(before, VERBS));
    let value = value.trim_end_matches(|last: char| !last.is_ascii_digit());
    let start = usize::from(value.starts_with('(') && !value.contains(')'));
    let shorter_ends = value.rmatch_indices(' ').map(|(at, _)| at);
    [value.len()]
        .into_iter()
        .chain(shorter_ends)
        .map(|end| start..end)
        .find(|range| {
            let stands_alone = !is_in_row && range.end == value.len();
            is_number(&value[range.clone()], is_labelled, stands_alone)
        })
}

fn is_number(number: &str, is_labelled: bool, stands_alone: bool) -> bool {
    let number = number.split_once('x').map_or(number, |(number, _)| number);
    let groups = number
        .split(|next: char| !next.is_ascii_digit())
        .map(str::len);
    let groups = Vec::from_iter(groups.filter(|length| *length > 0));
    let digits: usize = groups.iter().sum();
    let has_dots = number.contains('.');
    let has_spaces = number.contains(char::is_whitespace);
    match groups[..] {
        _ if !(7..=15).contains(&digits) => false,
        // Dates, fractions and IP addresses.
        [4, 2, 2, ..] if number.trim_start_matches('+').starts_with(['1', '2']) => false,
        [1 | 2, 1 | 2, 4] => false,
        [year, 2, ..] if year > 4 && number.starts_with('+') && number.contains('-') => false,
        [_, _] | [..=3, ..=3, ..=3, ..=3] if has_dots => false,
        _ if has_dots && has_spaces && !number.starts_with(['+', '(']) => false,
        _ if is_labelled => true,
        [_] => number.starts_with('+') && !number.starts_with("+0") && (11..=13).contains(&digits),
        [first, ..] if number.starts_with('+') => {
            first <= 7 && digits >= 9 && !number.starts_with("+0")
        }
        // North America.
        [3, 3, 4] | [1, 3, 3, 4] if !has_spaces || number.contains(')') => true,
        // A trunk prefix and an area code.
        [area, _, ..] if (3..=5).contains(&area) => {
            matches!(
                number.trim_start_matches('(').as_bytes(),
                [b'0', b'1'..=b'9', ..]
            ) && (10..=11).contains(&digits)
                && has_spaces
                && stands_alone
        }
        _ => false,
    }
}
