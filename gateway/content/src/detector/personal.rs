//! Confirms e-mail addresses, account numbers and IP addresses.
//!
//! A checksum alone is not enough in source code: one in ten long numbers passes that of cards, and a
//! version can be a valid IP address. The text before a candidate decides such cases.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use super::pattern::Candidate;
use super::words::{has_digit, has_word, last_word_is};

/// The countries by the length of their IBANs (ISO 13616).
const IBAN_LENGTHS: [(usize, &str); 18] = [
    (15, "NO"),
    (16, "BE"),
    (18, "DK FI FK FO GL NL SD"),
    (19, "MK SI"),
    (20, "AT BA EE KZ LT LU MN XK"),
    (21, "CH HR LI LV"),
    (22, "BG BH CR DE GB GE IE ME RS VA"),
    (23, "AE GI IL IQ OM SO TL"),
    (24, "AD CZ ES MD PK RO SA SE SK TN VG"),
    (25, "LY PT ST"),
    (26, "IS TR"),
    (27, "BI DJ FR GR IT MC MR SM"),
    (28, "AL AZ BY CY DO GT HN HU LB NI PL SV"),
    (29, "BR EG PS QA UA"),
    (30, "JO KW MU YE"),
    (31, "MT SC"),
    (32, "LC"),
    (33, "RU"),
];

#[rustfmt::skip]
pub(super) const CARD_LABELS: &[&str] = &[
    "card", "cards", "creditcard", "cardnumber", "cc", "pan", "credit", "debit", "visa", "mastercard", "maestro", "amex", "payment",
];

const VERSION_LABELS: &[&str] = &[
    "version", "ver", "release", "section", "sec", "chapter", "clause", "rfc", "oid", "spec",
];

pub(super) fn email(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let Candidate { before, value, .. } = candidate;
    let is_image = [".png", ".jpg", ".svg", ".gif", ".webp"]
        .iter()
        .any(|end| value.ends_with(end));
    let is_code = ["git@", "+@", "-@"]
        .iter()
        .any(|start| value.starts_with(start));
    let is_password_and_host = before.rsplit_once("://").is_some_and(|(_, user)| {
        user.contains(':')
            && !user.contains(['/', '?', ',', ';', '"'])
            && !user.contains(char::is_whitespace)
    });
    candidate.whole_if(!is_image && !is_code && !is_password_and_host)
}

/// The last groups of a candidate may be the expiry date or the security code.
pub(super) fn card(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let Candidate { before, value, .. } = candidate;
    let is_labelled = has_word(before, CARD_LABELS);
    if candidate.is_joined_by(b'.') || !is_labelled && is_in_code(candidate) {
        return None;
    }
    // Any length is plausible in a sentence. Elsewhere, only the common ones are.
    let is_in_sentence = matches!(before.as_bytes(), [.., b'a'..=b'z', b' '] | []);
    let ends = value
        .match_indices(|next: char| !next.is_ascii_digit())
        .map(|(at, _)| at);
    let end = ends.chain([value.len()]).find(|end| {
        let digits = Vec::from_iter(value[..*end].chars().filter_map(|next| next.to_digit(10)));
        let is_issued = match (&digits[..], digits.len()) {
            (_, ..=13) if digits.len() < *end => false,
            (
                [2, 2..=7, ..] | [3, 5, ..] | [4, ..] | [5, 1..=5, ..] | [6, 0 | 2 | 4 | 5, ..],
                16,
            )
            | ([3, 4 | 7, ..], 15)
            | ([3, 0 | 6 | 8, ..], 14) => true,
            ([1, 8, 0, 0, ..] | [2, 1, 3, 1, ..], 15)
            | ([3, ..], 14..=16)
            | ([4, ..], 13 | 19)
            | ([5, 0 | 6..=8, ..] | [6, ..], 12..=19) => is_labelled || is_in_sentence,
            _ => false,
        };
        is_issued && has_luhn_checksum(&digits)
    })?;
    Some(0..end)
}

/// Returns true for an operand, a fraction or a part of a UUID.
fn is_in_code(candidate: Candidate<'_>) -> bool {
    matches!(candidate.before.as_bytes(), [.., b' ' | b'(' | b'[', b'-' | b'.'] | [.., b'0'..=b'9' | b'a'..=b'f', b'-'])
}

fn has_luhn_checksum(digits: &[u32]) -> bool {
    let weighted = digits
        .iter()
        .rev()
        .zip([1, 2].iter().cycle())
        .map(|(digit, weight)| digit * weight);
    weighted
        .map(|product| product / 10 + product % 10)
        .sum::<u32>()
        .is_multiple_of(10)
}

pub(super) fn iban(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let country = candidate.value[..2].to_ascii_uppercase();
    let (length, _) = IBAN_LENGTHS
        .iter()
        .find(|(_, countries)| countries.contains(&country))?;
    let (last, _) = candidate
        .value
        .char_indices()
        .filter(|(_, next)| !next.is_whitespace())
        .nth(length - 1)?;
    let (number, rest) = candidate.value.split_at(last + 1);
    let digits = number[4..]
        .chars()
        .chain(number[..4].chars())
        .filter_map(|next| next.to_digit(36));
    let remainder = digits.fold(0, |sum, digit| {
        (sum * if digit < 10 { 10 } else { 100 } + digit) % 97
    });
    (remainder == 1 && !rest.starts_with(char::is_alphanumeric)).then_some(0..number.len())
}

pub(super) fn ssn(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let is_unassigned = candidate.value.starts_with("666")
        || candidate
            .value
            .split('-')
            .any(|group| group.bytes().all(|digit| digit == b'0'));
    candidate.whole_if(!is_unassigned && !candidate.is_joined_by(b'-'))
}

/// Loopback addresses, multicast addresses and netmasks identify no host.
pub(super) fn ipv4(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let [first, ..] = candidate.value.parse::<Ipv4Addr>().ok()?.octets();
    let before = candidate.before;
    let line = before.rsplit_once('\n').map_or(before, |(_, line)| line);
    // As in `numpy==1.2.3.4`, `tool-1.2.3.4` and `Chrome/120.0.0.0`.
    let is_version = last_word_is(line, VERSION_LABELS)
        || line.trim_end().ends_with('§')
        || matches!(before.as_bytes(), [.., b'=' | b'>' | b'<' | b'~', b'='])
        || matches!(before.as_bytes(), [.., b'a'..=b'z', b'-' | b'/'])
            && (first < 10 || candidate.value.ends_with(".0.0.0"));
    candidate
        .whole_if(!is_version && !matches!(first, 0 | 127 | 224..) && !candidate.is_joined_by(b'.'))
}

pub(super) fn ipv6(candidate: Candidate<'_>) -> Option<Range<usize>> {
    candidate.whole_if(
        candidate.value.parse::<Ipv6Addr>().ok()?.segments()[0] >= 0x2000
            && has_digit(candidate.value),
    )
}
