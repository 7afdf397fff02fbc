//! The built-in kinds of sensitive values: expressions for candidates, and the checks that confirm them.

use std::sync::OnceLock;

use regex_automata::meta::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pattern::{Pattern, Validate};
use super::prefilter::{self, Prefilter};
use super::{assignments, personal, phones, secrets};
use crate::secret_detector;

/// A kind of sensitive value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Kind {
    /// API keys, tokens, passwords and private keys.
    Secret,
    /// E-mail addresses.
    Email,
    /// Numbers of payment cards.
    Card,
    /// International bank account numbers.
    Iban,
    /// US social security numbers.
    Ssn,
    /// IPv4 and IPv6 addresses.
    Ip,
    /// Phone numbers.
    Phone,
}

impl Kind {
    pub const ALL: [Kind; 7] = [
        Kind::Secret,
        Kind::Email,
        Kind::Card,
        Kind::Iban,
        Kind::Ssn,
        Kind::Ip,
        Kind::Phone,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Secret => "secret",
            Kind::Email => "email",
            Kind::Card => "card",
            Kind::Iban => "iban",
            Kind::Ssn => "ssn",
            Kind::Ip => "ip",
            Kind::Phone => "phone",
        }
    }
}

/// A space, which may be a non-breaking or a thin one.
const SPACE: &str = r"(?u:[ \u{a0}\u{2009}\u{202f}])";

/// What precedes a password in curl, MySQL's client, SQL and `.pgpass`.
const BEFORE_PASSWORD: &str = concat!(
    r#"(?:-u|--user) ["']?[\w.@-]{1,64}:"#,
    r#"|mysql[a-z]{0,8}(?: -[\w.=-]{1,64}(?: \w[\w.-]{0,64})?){0,4}? -p["']?"#,
    r#"|(?:IDENTIFIED|identified)(?i: with \w+)? (?i:by) ["']"#,
    r"|:5432:[\w*-]+:[\w*-]+:",
);

/// What precedes the secret part of a signed URL or a webhook.
const BEFORE_URL_TOKEN: &str =
    r"&sig=|-Signature=|hooks\.slack\.com/services/\w+/\w+/|/api/webhooks/\d+/";

impl Kind {
    /// Compiles the patterns when a guardrail first uses this kind.
    pub(super) fn patterns(self) -> &'static [Pattern] {
        static COMPILED: [OnceLock<Vec<Pattern>>; Kind::ALL.len()] = [const { OnceLock::new() }; _];
        COMPILED[self as usize].get_or_init(|| match self {
            Kind::Secret => secret_patterns(),
            Kind::Email => {
                let user = r"(?u:[[:word:]À-ɏ.%+-]+)";
                let domain = r"(?u:[[:alnum:]À-ɏ-]+\.)+[[:alpha:]]{2,}\b";
                [
                    ("@", Prefilter::AtSign),
                    ("%40", prefilter::ENCODED_AT_SIGN),
                ]
                .map(|(at_sign, prefilter)| {
                    self.pattern(
                        &[user, at_sign, domain].concat(),
                        prefilter,
                        personal::email,
                    )
                })
                .into()
            }
            Kind::Card => {
                let card = format!(r"\b\d{{4}}(?:\d{{8,15}}|(?:(?:{SPACE}|-)\d{{3,6}}){{2,4}})\b");
                vec![self.pattern(&card, prefilter::CARD, personal::card)]
            }
            Kind::Iban => {
                let iban = format!(r"\b[[:alpha:]]{{2}}\d{{2}}(?:{SPACE}?[[:alnum:]]){{11,29}}\b");
                vec![self.pattern(&iban, prefilter::IBAN, personal::iban)]
            }
            Kind::Ssn => {
                vec![self.pattern(r"\b\d{3}-\d{2}-\d{4}\b", prefilter::SSN, personal::ssn)]
            }
            Kind::Ip => {
                let ipv4 = r"\b\d{1,3}(?:\.\d{1,3}){3}\b";
                let ipv6 = r"\b[[:xdigit:]]{1,4}(?:::?[[:xdigit:]]{1,4}){2,7}\b";
                vec![
                    self.pattern(ipv4, prefilter::IPV4, personal::ipv4),
                    self.pattern(ipv6, prefilter::IPV6, personal::ipv6),
                ]
            }
            Kind::Phone => {
                vec![self.pattern(phones::EXPRESSION, prefilter::PHONE, phones::validate)]
            }
        })
    }

    fn pattern(self, value: &str, prefilter: Prefilter, validate: Validate) -> Pattern {
        Pattern {
            name: self.as_str().into(),
            expression: format!("(?-u:{value})"),
            label: None,
            value: compile(value),
            prefilter: Some(prefilter),
            validate,
            may_overlap: matches!(self, Kind::Card | Kind::Iban | Kind::Phone),
        }
    }
}

fn secret_patterns() -> Vec<Pattern> {
    use Prefilter::{AtSign, Keywords, LongWord};

    let pattern = |value: &str, prefilter, validate: Validate| {
        Kind::Secret.pattern(value, prefilter, validate)
    };
    let formats = format!(r"\b(?:{})", secret_detector::formats());
    let pem = secrets::private_key_expression();
    let user_info = r#"[[!-~]--[/"'`<>]]+@|[\w.-]*:[\w+/=]+@"#;
    let go_data_source = r#":[[!-~]--[:"'`]]+@(?:tcp|unix)\("#;
    let names = Keywords(assignments::KEYWORDS);
    let commands = Keywords(&[
        "-u ",
        "--user ",
        "mysql",
        "IDENTIFIED",
        "identified",
        ":5432:",
    ]);
    let urls = Keywords(&["&sig=", "-Signature=", "hooks.slack", "/api/webhooks"]);
    vec![
        pattern(&formats, LongWord, secrets::formatted),
        pattern(&pem, Keywords(&["-----BEGIN"]), secrets::private_key),
        pattern(assignments::VALUE, names, assignments::validate).after(&assignments::label()),
        pattern(user_info, Keywords(&["://"]), secrets::user_info).after("://"),
        pattern(go_data_source, AtSign, secrets::user_info),
        pattern(r#"[[!-~]--["'`]]+"#, commands, secrets::positional).after(BEFORE_PASSWORD),
        pattern(r"[\w%+/=-]{20,}", urls, secrets::generated).after(BEFORE_URL_TOKEN),
    ]
}

impl Pattern {
    fn after(self, label: &str) -> Self {
        Self {
            expression: format!("(?-u:{label}){}", self.expression),
            label: Some(compile(label)),
            may_overlap: true,
            ..self
        }
    }
}

fn compile(expression: &str) -> Regex {
    Regex::builder()
        .configure(Regex::config().auto_prefilter(false).onepass(false))
        .build(&format!("(?-u:{expression})"))
        .expect("a constant that the tests compile")
}
