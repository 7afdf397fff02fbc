//! Secrets that their form or position reveals, and what a secret value looks like.
//!
//! Logs are redacted with the same formats, but generously (see [`crate::secret_detector`]). In content,
//! a false alarm refuses a request or hides code from the model. Names, references to variables and
//! the dummies of documentation therefore pass.

use std::ops::Range;

use super::pattern::Candidate;
use super::prefilter::may_be_key;
use super::words::{
    count_digits, has_both_cases, has_digit, has_letter, has_part, has_word, is_random,
};

/// Parts of the values that documentation and tests use in place of a password.
#[rustfmt::skip]
const DUMMY_WORDS: &[&str] = &[
    "pass", "pwd", "secret", "token", "key", "example", "sample", "test", "dummy", "fake", "change", "your",
    "placeholder", "redacted",
];

/// Returns true for a reference, a template, a constant or a value that is already hidden.
fn is_stand_in(value: &str) -> bool {
    let is_variable = value.strip_prefix(['$', '%']).is_some_and(|name| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_%".contains(&byte))
            && !(has_both_cases(name) && is_random(name))
    });
    let is_number = value.starts_with("0x") && value.len() < 24;
    is_variable
        || is_number
        || matches!(
            value.as_bytes(),
            [b'<', .., b'>'] | [b'{', .., b'}'] | [b'$' | b'%', b'(', ..]
        )
        || value.starts_with('[')
            && value
                .rsplit_once('_')
                .is_some_and(|(kind, _)| !kind.contains(char::is_lowercase))
        || has_part(
            value,
            &[
                "${", "#{", "{{", "{}", "(?", "://", "...", "***", "xxxxx", "[SECRET_",
            ],
        )
}

/// Names with many abbreviations look random too, but they have short parts or a known word.
pub(super) fn is_generated(value: &str) -> bool {
    let is_generated_part = |part: &str| {
        part.len() >= (value.len() / 2).min(7)
            && is_random(part)
            && (count_digits(part) > 4 || !has_word(part, DUMMY_WORDS))
    };
    is_random(value)
        && has_letter(value)
        && (has_digit(value) || value.len() >= 12)
        && value.split(['_', '.']).any(is_generated_part)
        && !is_stand_in(value)
}

/// Returns true for a value such as `Summer2026`, which satisfies the usual rules for passwords.
pub(super) fn is_chosen_password(value: &str) -> bool {
    let is_name = || value.contains(['/', ':', '=', '<', '\\']) || has_part(value, DUMMY_WORDS);
    has_digit(value)
        && has_letter(value)
        && (value.contains(['!', '@', '#', '$']) || !is_name())
        && !is_stand_in(value)
}

/// Accepts plain words, so it suits only places where no name of a variable can stand.
pub(super) fn is_passphrase(value: &str) -> bool {
    value.len() >= 12
        && !value.contains(['/', '(', '[', '.'])
        && !has_part(value, DUMMY_WORDS)
        && !is_stand_in(value)
}

fn is_password(value: &str) -> bool {
    value.len() >= 6 && (is_generated(value) || is_chosen_password(value) || is_passphrase(value))
}

/// A known prefix also begins names, such as `pk_invoice_lines_2026` and `sk_X509_CRL_new_null`.
pub(super) fn formatted(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let value = candidate.value;
    let has_long_part = value
        .split(['_', '-'])
        .any(|part| part.len() >= 16 && (has_digit(part) || is_random(part)));
    // Each part of a name in snake case has only one case.
    let has_mixed_part = value
        .split('_')
        .any(|part| has_both_cases(part) || part.contains('-'));
    candidate.whole_if(
        may_be_key(value.as_bytes())
            && (has_long_part && !is_stand_in(value) || has_mixed_part && is_generated(value)),
    )
}

/// A password that the syntax of a command or file identifies.
pub(super) fn positional(candidate: Candidate<'_>) -> Option<Range<usize>> {
    candidate.whole_if(is_password(candidate.value))
}

pub(super) fn generated(candidate: Candidate<'_>) -> Option<Range<usize>> {
    candidate.whole_if(is_generated(candidate.value))
}

/// The candidate is `user:password@` or `token@`, perhaps with the beginning of an address.
pub(super) fn user_info(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let (info, _) = candidate.value.rsplit_once('@')?;
    let (user, password) = info.split_once(':').unwrap_or((info, ""));
    let is_port = password
        .split_once(['/', '?', ','])
        .is_some_and(|(port, _)| port.parse::<u16>().is_ok());
    let is_token = user.len() >= 20 && !user.contains('.') && is_generated(user);
    match (is_token, !is_port && is_password(password)) {
        (true, true) => Some(0..info.len()),
        (true, false) => Some(0..user.len()),
        (false, true) => Some(user.len() + 1..info.len()),
        (false, false) => None,
    }
}

/// The expression for a private key in PEM. Its lines may have numbers, quotes or other text around
/// them. Without a footer, the match ends a few lines after the base64, so that a stream can go on.
pub(super) fn private_key_expression() -> String {
    let title = "[A-Z\\d ]{0,20}PRIVATE KEY(?: BLOCK)?-----";
    let text = r"(?u:-{0,4}[^\n-])*";
    let line = format!(r"(?:{text}-{{0,4}}\n)");
    let encoded_line = format!("{text}-?[[:alnum:]+/]{{32}}{line}");
    format!(
        "-----BEGIN {title}{line}{{0,6}}(?:{line}?{encoded_line})*{line}{{0,4}}{text}(?:-{{5,6}}END {title})?"
    )
}

/// Code that reads keys has the header too, but no key after it.
pub(super) fn private_key(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let is_base64 = |next: char| next.is_ascii_alphanumeric() || matches!(next, '+' | '/' | '=');
    let mut offset = 0;
    let mut end = None;
    for piece in candidate.value.split_inclusive(|next| !is_base64(next)) {
        let run = piece.trim_end_matches(|next| !is_base64(next));
        // `MII` begins any long structure in DER.
        let is_key =
            run.len() >= 32 && is_random(run) || run.starts_with("MII") && !piece.ends_with('.');
        let is_last_line = end.is_some_and(|end| offset <= end + 2) && is_random(run);
        if is_key || is_last_line {
            end = Some(offset + run.len());
        }
        offset += piece.len();
    }
    let end = end?;
    candidate
        .whole_if(candidate.value.ends_with("-----"))
        .or(Some(0..end))
}
