//! Names and ids in the form that all providers accept: letters, digits, `_` and `-`.

use std::borrow::Cow;

/// Returns true for a character that all providers accept.
pub(crate) fn is_plain_char(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-')
}

/// Returns true for 1 to `max` such characters.
pub(crate) fn is_plain(name: &str, max: usize) -> bool {
    (1..=max).contains(&name.len()) && name.chars().all(is_plain_char)
}

/// Returns the first `max` characters, with `_` for each that is not accepted.
pub(crate) fn sanitized(name: &str, max: usize) -> Cow<'_, str> {
    if is_plain(name, max) {
        return name.into();
    }
    let letters = name.chars().take(max);
    letters
        .map(|it| if is_plain_char(it) { it } else { '_' })
        .collect()
}

/// The 64-bit FNV-1a hash. It is the same in each process and version, so that ids made of it keep
/// matching a provider's prompt cache.
pub(crate) fn fingerprint(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
