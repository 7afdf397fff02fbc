//! Finds API keys and tokens in text that Tyr writes to logs, traces and the audit of tools.
//! Guardrails use the same formats, with stricter checks.
//!
//! A secret is recognized by its format (`secret_formats.txt`) or by a label in front of it. The keys of
//! some providers look like any hash or id, so only their label reveals them.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Stands for what was removed.
pub const REDACTED: &str = "[redacted]";

/// The start of a word. In JSON and URLs, the character before it may be written as an escape.
const WORD_START: &str = r"\b|\\[nrt]|\\u[[:xdigit:]]{4}|%[[:xdigit:]]{2}";

/// The name of a field, header or environment variable that holds a secret. `key` and `token` alone are
/// not enough: Tyr's own log has the names of virtual keys and admin tokens in such fields.
const LABEL: &str = concat!(
    r"(?i:(?:api|secret|access|subscription)[-_ ]?key|(?:api|access|auth|refresh|session)[-_]?token",
    r"|client[-_]?secret|password)|_(?:KEY|TOKEN|SECRET)",
);

/// A private key in PEM, whose line breaks may be escaped. Its last line may be cut off.
const PRIVATE_KEY: &str =
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----(?:[[:alnum:]+/= ]|\\+[nr]|\s+[[:alnum:]+/=])+";

/// The expression for all known formats.
pub(crate) fn formats() -> String {
    let lines = include_str!("secret_formats.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    Vec::from_iter(lines.filter_map(|line| line.split_whitespace().nth(1))).join("|")
}

/// The expression for a label and its secret, which is the only group.
fn labelled() -> String {
    format!(r#"(?:(?:{LABEL})(?:\\*["'])? *[:=] *(?:\\*["'])?|[Bb]earer +)([\w.~+/=|-]{{20,}})"#)
}

/// Each alternative has one group, which is the secret.
static SECRETS: LazyLock<Regex> = LazyLock::new(|| {
    let (by_format, by_label) = (format!("(?:{WORD_START})({})", formats()), labelled());
    Regex::new(&format!("(?-u){by_format}|{by_label}|({PRIVATE_KEY})"))
        .expect("the expressions are constants, and a test compiles them")
});

/// Returns the text with `REDACTED` in place of each secret.
pub fn redact(text: &str) -> Cow<'_, str> {
    // Nearly no text has a secret, and this search needs no allocation.
    if !SECRETS.is_match(text) {
        return Cow::Borrowed(text);
    }
    SECRETS.replace_all(text, |found: &Captures<'_>| {
        let whole = found.get_match();
        let start = found.iter().flatten().last().unwrap_or(whole).start();
        // After an unpaired backslash, the first letter belongs to an escape.
        let backslashes = text[..start]
            .bytes()
            .rev()
            .take_while(|byte| *byte == b'\\');
        let kept = &text[whole.start()..start + backslashes.count() % 2];
        format!("{kept}{REDACTED}")
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn made_up(length: usize) -> String {
        "Zq7Lm2Xw9Rb4Tn6V".chars().cycle().take(length).collect()
    }

    #[test]
    fn keys_are_found_by_their_format() {
        for (prefix, length) in [
            ("sk-proj-", 48),
            ("sk-ant-api03-", 95),
            ("sk-tyr-", 38),
            ("tyr-admin-", 38),
            ("AIza", 35),
            ("ASIA", 16),
            ("ABSK", 128),
            ("gsk_", 52),
            ("xai-", 80),
            ("csk-", 48),
            ("pplx-", 48),
            ("nvapi-", 64),
            ("hf_", 34),
            ("github_pat_", 82),
            ("fw_", 24),
            ("tgp_v1_", 43),
            ("pa-", 43),
            ("jina_", 60),
            ("LLM|123|", 27),
            ("eyJhbGciOiJ9.eyJzdWIiOiJ9.", 43),
            ("-----BEGIN PRIVATE KEY-----\nMIIE\n", 64),
        ] {
            let key = format!("{prefix}{}", made_up(length));
            for before in ["", "use ", "é", r"line\n", r"\u003d", "?k%3D"] {
                assert_eq!(
                    redact(&format!("{before}{key}, ok")),
                    format!("{before}[redacted], ok"),
                    "{key}"
                );
            }
        }
    }

    #[test]
    fn keys_without_a_format_are_found_by_their_label() {
        for text in [
            "MISTRAL_API_KEY=@",
            "export COMETAPI_KEY='@'",
            "aws_secret_access_key = @",
            "api-key: @",
            "Authorization: Bearer @",
            r#"{"apiKey": "@"}"#,
            r#""{\"api_key\":\"@\"}""#,
        ] {
            assert_eq!(
                redact(&text.replace('@', &made_up(32))),
                text.replace('@', REDACTED)
            );
        }
    }

    #[test]
    fn names_and_ids_stay() {
        for text in [
            "xai-grok-4-fast-non-reasoning-latest-eu",
            "helpdesk-assistant-for-production",
            "skipped_because_of_the_deadline",
            r#"{"key":"customer-support-production","token":"deployment-pipeline-eu"}"#,
            "019b7a3c-52f1-7c3e-9a41-0d2f6b8e4c11 4bf92f3577b34da6a3ce929d0e0e4736",
            "the environment variable OPENAI_API_KEY is not set",
        ] {
            assert_eq!(redact(text), text);
        }
    }

    proptest! {
        #[test]
        fn json_stays_valid(text in r#"(\r|\n|\\|"|=|k_|sk-|api_key|-----BEGIN PRIVATE KEY-----|[a-z]{20}){0,12}"#) {
            let line = json!({"text": text, "n": 1}).to_string();
            let redacted: Value = serde_json::from_str(&redact(&line)).expect("JSON");
            prop_assert_eq!(&redacted["n"], 1);
        }
    }
}
