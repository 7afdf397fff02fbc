//! Scalar values with a text format of their own: durations, sizes, periods,
//! money, secrets, addresses.
//!
//! Durations, sizes and periods have a pattern in the schema, so every document
//! that the schema accepts parses. All values are shown as written, except secrets.

use std::fmt;
use std::time::Duration;

use policy::Timestamp;
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::reference::{TAKES_REFERENCES, is_reference};

pub(crate) const DURATION: &str = "^[0-9]{1,9}(ms|s|m|h|d)$";
pub(crate) const SIZE: &str = "^[0-9]{1,9}(B|KiB|MiB|GiB)?$";
pub(crate) const EVERY: &str = "^([1-9][0-9]{0,7}(s|m|h|d|w|M|Q|Y)|never)$";
pub(crate) const ASCII_NAME: &str = "^[!-~]([ -~]{0,126}[!-~])?$";
pub(crate) const IDENTIFIER: &str = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$";
pub(crate) const PROMPT_LABEL: &str = "^[A-Za-z][A-Za-z0-9._-]{0,62}$";
pub const MCP_NAME: &str = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$";
pub(crate) const SHA256: &str = "^[0-9a-fA-F]{64}$";
pub(crate) const HEADER: &str = "^[A-Za-z0-9!#$%&'*+.^_`|~-]{1,64}$";
pub(crate) const MOMENT: &str = "^[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}:[0-9]{2}(\\.[0-9]{1,9})?([Zz]|[+-][0-9]{2}:[0-9]{2})$";

/// A pattern for names that match `$ascii`, or have up to `$inner` + 2 characters of any script.
///
/// The latter have none of `$refused`, no space at either end, and no characters that hide or reorder
/// text. They are shorter so that three of them fit the 1,024 bytes of a stored counter's id.
macro_rules! name_pattern {
    ($ascii:literal, $inner:literal, $refused:literal) => {
        concat!(
            "^(", $ascii, "|", name_pattern!(@end $refused),
            "([^", name_pattern!(@hidden), $refused, "]{0,", $inner, "}",
            name_pattern!(@end $refused), ")?)$"
        )
    };
    (@end $refused:literal) => {
        concat!(r"[^ \u00a0\u2000-\u200a\u202f\u3000", name_pattern!(@hidden), $refused, "]")
    };
    (@hidden) => {
        r"\u0000-\u001f\u007f-\u009f\u200b\u2028-\u202e\u2060-\u2069\ufeff"
    };
}

pub const NAME: &str = name_pattern!("[!-~][ -~]{0,126}[!-~]", 78, "");
pub const MODEL_NAME: &str = name_pattern!("[!-~][ -~]{0,198}[!-~]", 78, "");
// Other ASCII punctuation separates a provider from a model or a virtual key.
pub const PROVIDER_NAME: &str =
    name_pattern!("[A-Za-z0-9]", 61, r"!-'*-,/:-@\u005b-\u005e`\u007b-~");

/// The type name under which money is deserialized. A format that keeps the text
/// of numbers passes that text for this name, so no digit is lost.
pub(crate) const MONEY: &str = "Money";

/// Describes the expected text for one of the patterns above.
pub(crate) fn expectation(pattern: &str) -> Option<&'static str> {
    Some(match pattern {
        DURATION => "a duration such as `250ms`, `30s`, `5m` or `1h`",
        SIZE => "a size such as `512KiB` or `32MiB`",
        EVERY => "a period such as `30s`, `1m`, `1h`, `1d`, `1w`, `1M`, `1Q`, `1Y` or `never`",
        ASCII_NAME => "1 to 128 printable ASCII characters without a space at either end",
        NAME => "1 to 80 printable characters (128 in ASCII) without a space at either end",
        MODEL_NAME => "1 to 80 printable characters (200 in ASCII) without a space at either end",
        PROVIDER_NAME => "1 to 63 letters, digits, inner spaces, parentheses, `.`, `_` or `-`",
        IDENTIFIER => "1 to 63 letters, digits, `.`, `_` or `-`, starting with a letter or digit",
        PROMPT_LABEL => "1 to 63 letters, digits, `.`, `_` or `-`, starting with a letter",
        MCP_NAME => "1 to 32 letters, digits, `_` or `-`, starting with a letter or digit",
        SHA256 => "the SHA-256 of the key as 64 hexadecimal digits",
        HEADER => "the name of an HTTP header",
        MOMENT => "a time such as `2027-01-31T18:00:00Z`",
        _ => return None,
    })
}

/// Splits `30s` into number and unit.
fn split(text: &str) -> Option<(u64, &str)> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    Some((number.parse().ok()?, unit))
}

/// A duration: `250ms`, `30s`, `5m`, `1h`, `2d`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurationText {
    text: String,
    value: Duration,
}

impl DurationText {
    /// Parses `30s`; `None` if the text is not a duration.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, unit) = split(text)?;
        let value = match unit {
            "ms" => Duration::from_millis(number),
            "s" => Duration::from_secs(number),
            "m" => Duration::from_secs(number.checked_mul(60)?),
            "h" => Duration::from_secs(number.checked_mul(3_600)?),
            "d" => Duration::from_secs(number.checked_mul(86_400)?),
            _ => return None,
        };
        Some(DurationText {
            text: text.to_owned(),
            value,
        })
    }

    /// The parsed duration.
    pub fn get(&self) -> Duration {
        self.value
    }

    pub(super) fn seconds(seconds: u64) -> Self {
        DurationText {
            text: format!("{seconds}s"),
            value: Duration::from_secs(seconds),
        }
    }

    pub(super) fn millis(millis: u64) -> Self {
        DurationText {
            text: format!("{millis}ms"),
            value: Duration::from_millis(millis),
        }
    }
}

impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A number of bytes: `32MiB`, `512KiB`, `1000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ByteSize {
    text: String,
    bytes: u64,
}

impl ByteSize {
    /// Parses `32MiB`; `None` if the text is not a size.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, unit) = split(text)?;
        let scale = match unit {
            "" | "B" => 1,
            "KiB" => 1 << 10,
            "MiB" => 1 << 20,
            "GiB" => 1 << 30,
            _ => return None,
        };
        Some(ByteSize {
            text: text.to_owned(),
            bytes: number.checked_mul(scale)?,
        })
    }

    /// The size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn kib(kib: u64) -> Self {
        ByteSize {
            text: format!("{kib}KiB"),
            bytes: kib << 10,
        }
    }

    pub(super) fn mib(mib: u64) -> Self {
        ByteSize {
            text: format!("{mib}MiB"),
            bytes: mib << 20,
        }
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The unit of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodUnit {
    /// `s`
    Second,
    /// `m`
    Minute,
    /// `h`
    Hour,
    /// `d`
    Day,
    /// `w`
    Week,
    /// `M`
    Month,
    /// `Q`
    Quarter,
    /// `Y`
    Year,
    /// `never`, without a number
    Never,
}

/// The period of a limit: `1m`, `1d`, `1M`, `never`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitPeriod {
    text: String,
    /// The number of units, at least 1.
    pub count: u64,
    /// The unit.
    pub unit: PeriodUnit,
}

impl LimitPeriod {
    /// Parses `1m`; `None` if the text is not a period.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "never" {
            return Some(LimitPeriod {
                text: text.to_owned(),
                count: 1,
                unit: PeriodUnit::Never,
            });
        }
        let (count, unit) = split(text)?;
        let unit = match unit {
            "s" => PeriodUnit::Second,
            "m" => PeriodUnit::Minute,
            "h" => PeriodUnit::Hour,
            "d" => PeriodUnit::Day,
            "w" => PeriodUnit::Week,
            "M" => PeriodUnit::Month,
            "Q" => PeriodUnit::Quarter,
            "Y" => PeriodUnit::Year,
            _ => return None,
        };
        (count > 0).then(|| LimitPeriod {
            text: text.to_owned(),
            count,
            unit,
        })
    }

    /// Returns the period as a duration; `None` for months, quarters, years and `never`.
    pub fn length(&self) -> Option<Duration> {
        let seconds = match self.unit {
            PeriodUnit::Second => 1,
            PeriodUnit::Minute => 60,
            PeriodUnit::Hour => 3_600,
            PeriodUnit::Day => 86_400,
            PeriodUnit::Week => 604_800,
            PeriodUnit::Month | PeriodUnit::Quarter | PeriodUnit::Year | PeriodUnit::Never => {
                return None;
            }
        };
        self.count.checked_mul(seconds).map(Duration::from_secs)
    }
}

impl fmt::Display for LimitPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A point in time as it was written: `2027-01-31T18:00:00Z`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct TimestampText(pub String);

impl TimestampText {
    /// Formats a time as RFC 3339.
    pub fn from_timestamp(at: Timestamp) -> Self {
        TimestampText(at.to_rfc3339())
    }

    /// Parses the time; `None` if it is not a valid time or is before 1970. A leap
    /// second counts as the first second of the next minute. Digits below a
    /// millisecond are dropped.
    pub fn at(&self) -> Option<Timestamp> {
        Timestamp::from_rfc3339(&self.0)
    }
}

/// US dollars as written, as a number or text. `resolve` parses them exactly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Money(pub String);

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A secret, or a reference to one (`env.NAME`, `file.PATH`). A secret is shown as
/// `***`, a reference as written.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct SecretText(pub String);

impl SecretText {
    fn shown(&self) -> &str {
        if is_reference(&self.0) {
            &self.0
        } else {
            "***"
        }
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.shown())
    }
}

impl Serialize for SecretText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.shown())
    }
}

/// An address, URL or path, or a reference to one (`env.NAME`, `file.PATH`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct AddressText(pub String);

impl AddressText {
    /// Returns true if there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The label of a revision, text or number.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct RevisionLabel(pub String);

impl RevisionLabel {
    /// Returns the label as a number, which can be compared; `None` for text.
    pub fn number(&self) -> Option<u64> {
        self.0.parse().ok()
    }
}

// === serde and JSON Schema ===

macro_rules! parsed_text {
    ($type:ident, $expected:literal) => {
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                $type::parse(&text)
                    .ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&text), &$expected))
            }
        }

        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.text)
            }
        }
    };
}

macro_rules! inline_schema {
    ($type:ident, $schema:tt) => {
        impl schemars::JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!($schema)
            }
        }
    };
}

pub(super) use inline_schema;

parsed_text!(DurationText, "a duration");
parsed_text!(ByteSize, "a size");
parsed_text!(LimitPeriod, "a period");

impl<'de> Deserialize<'de> for Money {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// A text, or a number if the format does not keep its text.
        struct Scalar;

        impl<'de> Visitor<'de> for Scalar {
            type Value = Money;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an amount of US dollars")
            }

            fn visit_newtype_struct<D: Deserializer<'de>>(
                self,
                scalar: D,
            ) -> Result<Money, D::Error> {
                scalar.deserialize_any(self)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Money, E> {
                Ok(Money(text.to_owned()))
            }

            fn visit_u64<E: Error>(self, whole: u64) -> Result<Money, E> {
                Ok(Money(whole.to_string()))
            }

            fn visit_i64<E: Error>(self, whole: i64) -> Result<Money, E> {
                Ok(Money(whole.to_string()))
            }

            /// A number in a JSON body. Its shortest text equals what was written for
            /// up to 15 digits; longer amounts must be sent as text.
            fn visit_f64<E: Error>(self, number: f64) -> Result<Money, E> {
                Ok(Money(number.to_string()))
            }
        }

        deserializer.deserialize_newtype_struct(MONEY, Scalar)
    }
}

inline_schema!(DurationText, {"type": "string", "pattern": DURATION});
inline_schema!(ByteSize, {"type": ["string", "integer"], "pattern": SIZE, "minimum": 0, "maximum": 999_999_999_u64});
inline_schema!(LimitPeriod, {"type": "string", "pattern": EVERY});
inline_schema!(TimestampText, {"type": "string", "pattern": MOMENT});
inline_schema!(Money, {"type": ["string", "number"]});
inline_schema!(SecretText, {"type": "string", "minLength": 1, "$comment": TAKES_REFERENCES});
inline_schema!(AddressText, {"type": "string", "minLength": 1, "$comment": TAKES_REFERENCES});
inline_schema!(RevisionLabel, {"type": ["string", "integer"], "minLength": 1, "minimum": 0});
