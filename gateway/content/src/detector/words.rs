//! Distinguishes what people name from what machines generate.
//!
//! Shannon entropy cannot do that for short texts: `OAUTH2_CLIENT_SECRET` repeats as few characters as a
//! key does. Neighbouring characters can. A name consists of pairs of letters that are common in English,
//! while a generated value has rare pairs and keeps changing between digits and the two cases.

/// For each letter, the letters that commonly follow it in English and in identifiers.
const FOLLOWERS: [&str; 26] = [
    "bcdgiklmnprstuvxy",
    "aeilorsuy",
    "acehiklortu",
    "abdeiorsu",
    "acdefglmnpqrstvwxy",
    "aefilortu",
    "aehilnorsu",
    "aeiot",
    "abcdefglmnoprstvxz",
    "eos",
    "aeis",
    "adeilostuy",
    "abeimopu",
    "acdefgiknopstuvy",
    "bcdfgiklmnoprstuvw",
    "aehiloprstu",
    "u",
    "acdegikmnorstuvy",
    "acehiklopstuwy",
    "acehiloprstuy",
    "abceilmnprst",
    "aei",
    "aehior",
    "ept",
    "nops",
    "e",
];

/// About halfway between the mean surprise of names and that of hexadecimal or base64 values.
const RANDOM_PERCENT: usize = 36;

/// Returns true if a value looks generated.
pub(super) fn is_random(value: &str) -> bool {
    let bytes = value.as_bytes();
    // A capital before two small letters begins a word in camel case.
    let begins_word = |at: &usize| {
        matches!(
            bytes[at - 1..],
            [b'a'..=b'z', b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', ..]
        )
    };
    let pairs = 1..bytes.len();
    let threshold = pairs.len() * RANDOM_PERCENT;
    pairs
        .filter(|at| !begins_word(at))
        .map(|at| surprise(bytes[at - 1], bytes[at]))
        .sum::<usize>()
        > threshold
}

/// How unusual two neighbours are in a name, in percent.
fn surprise(first: u8, second: u8) -> usize {
    match (first, second) {
        _ if first == second => 0,
        (b'_' | b'-' | b'.' | b'/' | b':', _) | (_, b'_' | b'-' | b'.' | b'/' | b':') => 0,
        (b'a'..=b'z', b'A'..=b'Z') => 80,
        (b'0'..=b'9', b'0'..=b'9') => 50,
        _ if first.is_ascii_alphabetic() && second.is_ascii_alphabetic() => {
            let followers = FOLLOWERS[usize::from(first.to_ascii_lowercase() - b'a')];
            if followers.as_bytes().contains(&second.to_ascii_lowercase()) {
                0
            } else {
                100
            }
        }
        _ if first.is_ascii_alphanumeric() && second.is_ascii_alphanumeric() => 100,
        _ => 50,
    }
}

/// The words of prose, or of names in snake case or camel case.
pub(super) fn words(text: &str) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.as_bytes()
        .split(|byte| !byte.is_ascii_alphabetic())
        .flat_map(|letters| {
            letters
                .chunk_by(|first, second| first.is_ascii_uppercase() || second.is_ascii_lowercase())
        })
}

/// Ignores the case, like the functions below.
pub(super) fn is_among(word: &[u8], list: &[&str]) -> bool {
    list.iter()
        .any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

pub(super) fn has_word(text: &str, list: &[&str]) -> bool {
    words(text).any(|word| is_among(word, list))
}

pub(super) fn last_word_is(text: &str, list: &[&str]) -> bool {
    words(text)
        .next_back()
        .is_some_and(|word| is_among(word, list))
}

/// Unlike [`has_word`], this also looks inside words.
pub(super) fn has_part(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| {
        text.as_bytes()
            .windows(part.len())
            .any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
    })
}

pub(super) fn has_digit(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_digit())
}

pub(super) fn count_digits(text: &str) -> usize {
    text.bytes().filter(u8::is_ascii_digit).count()
}

pub(super) fn has_letter(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_alphabetic())
}

pub(super) fn has_both_cases(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_lowercase())
        && text.bytes().any(|byte| byte.is_ascii_uppercase())
}
