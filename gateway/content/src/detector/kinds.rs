//! The built-in kinds of sensitive values: expressions for candidates, and the checks that confirm them.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use regex::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Pattern, prefilter};
use crate::secret_detector;

/// A kind of sensitive value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Kind {
    /// API keys, tokens and private keys.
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
}

/// A match of an expression, with the text around it. Streams guarantee two bytes on each side.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) before: &'a [u8],
    pub(super) value: &'a str,
    pub(super) after: &'a [u8],
}

/// Returns the length of the valid value with which a candidate begins.
pub(super) type Validate = fn(Candidate<'_>) -> Option<usize>;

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

pub(super) static PATTERNS: LazyLock<Vec<(Kind, Pattern)>> = LazyLock::new(|| {
    // The expressions without a prefilter have a literal, which the regex engine finds quickly.
    let all: [(Kind, &str, Validate, _); 9] = [
        (
            Kind::Secret,
            &format!(r"\b(?:{})", secret_detector::formats()),
            formatted_secret,
            Some(prefilter::FORMATTED_SECRET),
        ),
        (
            Kind::Secret,
            &secret_detector::labelled(),
            labelled_secret,
            Some(prefilter::LABELLED_SECRET),
        ),
        (Kind::Secret, secret_detector::PRIVATE_KEY, any, None),
        (
            Kind::Email,
            r"(?u:[[:word:]À-ɏ.%+-]+)@(?u:[[:alnum:]À-ɏ-]+\.)+[[:alpha:]]{2,}\b",
            email,
            None,
        ),
        (
            Kind::Card,
            r"\b\d{4}(?:\d{8,15}|(?:[ -]\d{3,6}){2,4})\b",
            card,
            Some(prefilter::CARD),
        ),
        (
            Kind::Iban,
            r"\b[[:alpha:]]{2}\d{2}(?: ?[[:alnum:]]){11,29}\b",
            iban,
            Some(prefilter::IBAN),
        ),
        (
            Kind::Ssn,
            r"\b\d{3}-\d{2}-\d{4}\b",
            ssn,
            Some(prefilter::SSN),
        ),
        (
            Kind::Ip,
            r"\b\d{1,3}(?:\.\d{1,3}){3}\b",
            ipv4,
            Some(prefilter::IPV4),
        ),
        (
            Kind::Ip,
            r"\b[[:xdigit:]]{1,4}(?:::?[[:xdigit:]]{1,4}){2,7}\b",
            ipv6,
            Some(prefilter::IPV6),
        ),
    ];
    let compile = |(kind, expression, validate, prefilter): (Kind, &str, Validate, _)| {
        let regex =
            Regex::new(&format!("(?-u){expression}")).expect("a constant that the tests compile");
        let group = regex.captures_len() - 1;
        let may_overlap = matches!(kind, Kind::Card | Kind::Iban);
        (
            kind,
            Pattern {
                name: kind.as_str().into(),
                regex,
                prefilter,
                group,
                validate,
                may_overlap,
            },
        )
    };
    all.map(compile).into()
});

impl Kind {
    pub const ALL: [Kind; 6] = [
        Kind::Secret,
        Kind::Email,
        Kind::Card,
        Kind::Iban,
        Kind::Ssn,
        Kind::Ip,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Secret => "secret",
            Kind::Email => "email",
            Kind::Card => "card",
            Kind::Iban => "iban",
            Kind::Ssn => "ssn",
            Kind::Ip => "ip",
        }
    }
}

impl Candidate<'_> {
    fn whole_if(self, is_valid: bool) -> Option<usize> {
        is_valid.then_some(self.value.len())
    }

    /// Returns true for a part of a longer number, such as a fraction or a version.
    fn is_joined_by(self, separator: u8) -> bool {
        matches!(self.before, [.., b'0'..=b'9', last] if *last == separator)
            || matches!(self.after, [first, b'0'..=b'9', ..] if *first == separator)
    }
}

pub(super) fn any(it: Candidate<'_>) -> Option<usize> {
    it.whole_if(!it.value.is_empty())
}

/// Leaves out names such as `pk_order_line_identifier`.
fn formatted_secret(it: Candidate<'_>) -> Option<usize> {
    let is_name = it
        .value
        .split(['_', '-'])
        .all(|word| word.len() < 16 && word.bytes().all(|it| it.is_ascii_lowercase()));
    it.whole_if(!is_name)
}

/// In source code, a label is usually followed by the name of a variable.
fn labelled_secret(it: Candidate<'_>) -> Option<usize> {
    it.whole_if(it.value.bytes().any(|it| it.is_ascii_digit()) && !it.after.starts_with(b"("))
}

fn email(it: Candidate<'_>) -> Option<usize> {
    let is_image = [".png", ".jpg", ".svg", ".gif", ".webp"]
        .iter()
        .any(|end| it.value.ends_with(end));
    it.whole_if(
        !is_image
            && !it.value.starts_with("git@")
            && !it.value.starts_with("+@")
            && !it.value.starts_with("-@"),
    )
}

/// The last groups of a candidate may be the expiry date or the security code.
fn card(it: Candidate<'_>) -> Option<usize> {
    let ends = it
        .value
        .match_indices([' ', '-'])
        .map(|(at, _)| at)
        .chain([it.value.len()]);
    ends.filter(|_| !it.is_joined_by(b'.')).find(|end| {
        let digits = Vec::from_iter(it.value[..*end].chars().filter_map(|it| it.to_digit(10)));
        let is_issued = match (&digits[..], digits.len()) {
            (_, ..=13) if digits.len() < *end => false,
            ([1, 8, 0, 0, ..] | [2, 1, 3, 1, ..], 15) | ([2, 2..=7, ..] | [5, 1..=5, ..], 16) => {
                true
            }
            ([3, ..], 14..=16)
            | ([4, ..], 13 | 16 | 19)
            | ([5, 0 | 6..=8, ..] | [6, ..], 12..=19) => true,
            _ => false,
        };
        // Luhn's checksum doubles every second digit.
        let weighted = digits
            .iter()
            .rev()
            .zip([1, 2].iter().cycle())
            .map(|(digit, weight)| digit * weight);
        is_issued
            && weighted
                .map(|it| it / 10 + it % 10)
                .sum::<u32>()
                .is_multiple_of(10)
    })
}

fn iban(it: Candidate<'_>) -> Option<usize> {
    let country = it.value[..2].to_ascii_uppercase();
    let (length, _) = IBAN_LENGTHS
        .iter()
        .find(|(_, countries)| countries.contains(&country))?;
    let (last, _) = it
        .value
        .char_indices()
        .filter(|(_, it)| *it != ' ')
        .nth(length - 1)?;
    let (number, rest) = it.value.split_at(last + 1);
    let digits = number[4..]
        .chars()
        .chain(number[..4].chars())
        .filter_map(|it| it.to_digit(36));
    let remainder = digits.fold(0, |sum, digit| {
        (sum * if digit < 10 { 10 } else { 100 } + digit) % 97
    });
    (remainder == 1 && !rest.starts_with(char::is_alphanumeric)).then_some(number.len())
}

fn ssn(it: Candidate<'_>) -> Option<usize> {
    let is_unassigned = it.value.starts_with("666")
        || it
            .value
            .split('-')
            .any(|group| group.bytes().all(|it| it == b'0'));
    it.whole_if(!is_unassigned && !it.is_joined_by(b'-'))
}

/// Loopback addresses, multicast addresses and netmasks identify no host.
fn ipv4(it: Candidate<'_>) -> Option<usize> {
    let [first, ..] = it.value.parse::<Ipv4Addr>().ok()?.octets();
    it.whole_if(!matches!(first, 0 | 127 | 224..) && !it.is_joined_by(b'.'))
}

fn ipv6(it: Candidate<'_>) -> Option<usize> {
    it.whole_if(it.value.parse::<Ipv6Addr>().ok()?.segments()[0] >= 0x2000)
}
