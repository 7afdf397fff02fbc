//! Secrets that only their name reveals, such as `DB_PASSWORD=…` or `apiKey := "…"`.
//!
//! Texts arrive as fragments, diffs and numbered listings, so no parser of a format would accept them.
//! One expression covers the ways to give a name a value instead. Most of its matches are harmless code,
//! and two things decide: how clearly the name means a secret, and whether the value is a literal.
//! Any such name may have a generated value. Only a password may have a value that a person chose.

use std::ops::Range;

use super::pattern::Candidate;
use super::secrets::{is_chosen_password, is_generated, is_passphrase};
use super::words::{
    count_digits, has_both_cases, has_digit, has_word, is_among, is_random, last_word_is, words,
};

#[rustfmt::skip]
pub(super) const KEYWORDS: &[&str] = &[
    "key", "Key", "KEY", "token", "Token", "TOKEN", "pass", "Pass", "PASS", "auth", "Auth", "AUTH",
    "secret", "Secret", "SECRET", "pwd", "Pwd", "PWD", "_pw", "_PW", "psk", "PSK", "SALT",
    "credential", "Credential", "CREDENTIAL", "bearer", "Bearer",
];

const PASSWORDS: &[&str] = &[
    "pass",
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "pw",
    "psk",
    "secret",
];

/// Before `key` or `token`, these words name something that is not secret.
#[rustfmt::skip]
const PUBLIC_PREFIXES: &[&str] = &[
    "public", "pub", "publishable", "site", "host", "gpg", "cache", "idempotency", "partition", "sort",
    "row", "object", "foreign", "page", "next", "continuation", "pagination", "request", "socket", "websocket",
];

/// After a keyword, these words name a property of the secret.
#[rustfmt::skip]
const PROPERTIES: &[&str] = &[
    "id", "ids", "name", "file", "path", "dir", "url", "uri", "arn", "ref", "type", "hash", "sha", "md",
    "digest", "fingerprint", "algorithm", "version", "pattern", "regex", "re", "chars", "prefix", "marker",
];

/// After a keyword, these words leave its meaning as it is.
const QUALIFIERS: &[&str] = &[
    "prod",
    "production",
    "staging",
    "dev",
    "live",
    "old",
    "new",
    "key",
];

/// What can stand between a name and its value. The first that matches is used.
const SEPARATORS: [&str; 5] = [
    // The value has a field of its own, as in Kubernetes, Terraform and XML.
    r#"["']?[ ,{]*(?:</\w+>)?(?:\r?\n(?:[ \t\d:|+-]|→)*)?["'<]?(?:(?:Parameter)?[Vv]alue|default|string)["']? *[:=>] *"#,
    // A block scalar of YAML.
    r": *[>|]-?\r?\n(?: *\d+(?:[\t:|]|→))? +",
    // A declaration with a type.
    r"(?:: ?(?:&(?:'static )?)?[\w\[\]]{1,40}|\[\]) = ",
    // An assignment, a default, an argument or an element of XML.
    r#"["'`*]{0,2}[\])]?[ \t]*(?::=|=>|\?=|<-|:-|\|\||\?\?|or |:\*\* |[:=>(,])[ \t]*(?:["']?Basic )?"#,
    // A directive, an option or a sentence.
    r"[ \t]+(?:is:? )?",
];

/// A string up to its closing quote, perhaps in a conversion such as `[]byte(…)`; or a bare word.
pub(super) const VALUE: &str = concat!(
    r#"(?:[bru@]|[\w\[\]:.]{1,20}\()?(?:"[[!-~]--["]]{8,}|'[[!-~]--[']]{8,}|`[[!-~]--[`]]{8,})"#,
    r#"|[[!-~]--["'`]]{8,}"#,
);

const QUOTES: [char; 3] = ['"', '\'', '`'];
const SHORTEST_PASSWORD: usize = 8;
const SHORTEST_TOKEN: usize = 16;

/// The expression for a name, from its keyword on, and the separator.
pub(super) fn label() -> String {
    format!(
        r"(?:{})(?:word|wd|phrase|orization)?s?(?:[A-Z\d_-][\w-]{{0,24}})?(?:{})",
        KEYWORDS.join("|"),
        SEPARATORS.join("|")
    )
}

/// What a name says about its value.
#[derive(Clone, Copy, PartialEq)]
enum Meaning {
    Password,
    Token,
    /// A plain `key`, which usually belongs to a map.
    Unclear,
}

fn meaning(before: &str, name: &str) -> Option<Meaning> {
    let prefix = &before[before.trim_end_matches(is_in_name).len()..];
    let mut parts = words(name);
    let keyword = parts.next()?;
    if has_word(name, PROPERTIES) {
        None
    } else if is_among(keyword, PASSWORDS) && parts.all(|word| is_among(word, QUALIFIERS)) {
        Some(Meaning::Password)
    } else if last_word_is(prefix, PUBLIC_PREFIXES)
        || has_word(prefix, &["public"]) && name.starts_with("Token")
    {
        None
    } else if prefix.is_empty()
        && is_among(keyword, &["key", "keys"])
        && !before.ends_with(['?', '&'])
        && !last_word_is(
            before,
            &["api", "secret", "access", "subscription", "private"],
        )
    {
        Some(Meaning::Unclear)
    } else {
        Some(Meaning::Token)
    }
}

fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-')
}

fn is_in_token(character: char) -> bool {
    is_in_name(character) || matches!(character, '.' | '~' | '+' | '/' | '=' | '|' | ':' | '%')
}

pub(super) fn validate(candidate: Candidate<'_>) -> Option<Range<usize>> {
    let (name, separator) = candidate
        .label
        .split_at(candidate.label.find(|next| !is_in_name(next))?);
    let operator = separator.trim_matches([' ', '\t', '"', '\'', ']', ')']);
    let is_argument = matches!(operator, "," | "(" | "or" | "||" | "??");
    let start = candidate.value.find(QUOTES).map_or(0, |quote| quote + 1);
    let is_quoted = start > 0;
    let is_declaration = separator.starts_with(':') && separator.ends_with(" = ");
    // Most names before a space are types, as in `KeyPtr load()`.
    let is_type = operator.is_empty() && words(name).nth(1).is_some();
    if !is_quoted && (is_argument || is_declaration || is_type || candidate.value.starts_with(':'))
    {
        return None;
    }
    let value = if is_quoted {
        &candidate.value[start..]
    } else {
        bare_value(candidate.value)
    };
    let is_variable = separator == "=" && !name.bytes().any(|byte| byte.is_ascii_lowercase());
    if !is_variable && !has_digit(value) && !is_random(value) {
        return None;
    }
    let meaning = meaning(candidate.before, name)?;
    let is_literal = is_variable || is_quoted && !candidate.after.starts_with(b" ");
    // Code has as many symbols as a password, but rarely all three other classes beside them.
    let is_mixed = has_digit(value) && has_both_cases(value);
    let is_secret = match meaning {
        _ if !is_literal && is_expression(value) => false,
        Meaning::Password => {
            let is_setting = !operator.is_empty()
                || candidate.before.ends_with("--")
                || candidate.before.ends_with("require");
            let is_assigned = (is_literal || is_setting && !may_be_code(value))
                && !candidate.value[..start].contains('(');
            value.len() >= SHORTEST_PASSWORD
                && (is_generated(value)
                    && (is_assigned
                        || is_mixed
                        || is_setting && value.chars().all(char::is_alphanumeric)
                        || value.len() >= SHORTEST_TOKEN)
                    || is_assigned && is_chosen_password(value)
                    || is_variable && is_passphrase(value))
        }
        Meaning::Token => {
            (value.len() >= SHORTEST_TOKEN || separator.ends_with("Basic "))
                && (is_mixed || value.chars().all(is_in_token))
                && is_generated(value)
        }
        Meaning::Unclear => {
            value.len() >= 20 && is_mixed && value.chars().all(is_in_token) && is_generated(value)
        }
    };
    is_secret.then_some(start..start + value.len())
}

/// Returns true if a word without quotes could be a variable or a type, such as `Uint8Array`.
fn may_be_code(word: &str) -> bool {
    let is_name = word.chars().all(is_in_name);
    let stem = word.trim_end_matches(|last: char| last.is_ascii_digit());
    let has_width = matches!(
        &word[stem.len()..],
        "16" | "32" | "64" | "128" | "256" | "512"
    );
    word.contains(['.', '(', '[', '<'])
        || is_name && (word.contains('_') || count_digits(word) < 2 || has_width)
}

/// Removes what follows a value without quotes: a closing tag, the next parameter, or punctuation.
fn bare_value(word: &str) -> &str {
    let is_end = |(at, delimiter): &(usize, &str)| {
        let rest = &word[at + 1..];
        match *delimiter {
            "<" => rest.starts_with('/'),
            _ => *at >= 4 && rest.trim_start_matches(is_in_name).starts_with('='),
        }
    };
    let end = word.match_indices(['<', '&', ';', ',']).find(is_end);
    word[..end.map_or(word.len(), |(at, _)| at)]
        .trim_end_matches([',', ';', ':', '.', ')', ']', '}', '\\'])
}

/// Returns true for a call, an index, a path or a member, such as `b64decode(x)` or `cfg.db2.pw`.
fn is_expression(value: &str) -> bool {
    let value = value.trim_start_matches(['&', '*', '!', '(', '[', '{', '$']);
    let rest = value.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || next == '_');
    let is_continued = rest.starts_with(['(', '[', '<', '.', ',', ';', ')'])
        || rest.starts_with("::")
        || rest.starts_with("->");
    let has_generated_part = || {
        value
            .split(['(', ')', '[', ']', '<', '>', '.', ',', ';', ':', '_', '='])
            .any(|part| {
                (part.len() >= SHORTEST_TOKEN
                    || part.len() >= SHORTEST_PASSWORD && has_both_cases(part))
                    && is_generated(part)
            })
    };
    is_continued && !has_generated_part()
}
