//! `providers[].retries`.

use std::fmt;

use schemars::JsonSchema;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::text::DurationText;

/// Retries at one provider before Tyr fails over to the next choice.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retries {
    /// Attempts after the first.
    #[schemars(range(min = 0, max = 10))]
    pub max: u32,
    /// Delay before the first retry. It doubles with each further one.
    pub backoff_min: DurationText,
    /// Longest delay between two attempts. A provider whose `retry-after` is longer is not retried.
    pub backoff_max: DurationText,
    /// If true, a request that was sent but got no response in time is retried. The
    /// provider may bill each attempt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub after_timeout: bool,
    /// Rules for failed attempts. The first match decides. If none matches, the type of failure does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub rules: Vec<RetryRule>,
    /// Caps the retries of all requests together. It does not limit failover.
    #[serde(skip_serializing_if = "super::is_default")]
    pub budget: RetryBudget,
}

/// The retries that each node may send to a provider.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RetryBudget {
    /// If false, each request may use all its retries, even in an outage.
    pub enabled: bool,
    /// Retries allowed per request, measured over about ten seconds.
    #[schemars(range(min = 0, max = 10))]
    pub ratio: f64,
    /// Retries per second that are always allowed, except in a lasting outage.
    #[schemars(range(min = 0, max = 100_000))]
    pub min_per_second: u32,
}

impl Default for RetryBudget {
    fn default() -> Self {
        RetryBudget {
            enabled: true,
            ratio: 0.2,
            min_per_second: 1,
        }
    }
}

impl Default for Retries {
    fn default() -> Self {
        Retries {
            max: 2,
            backoff_min: DurationText::millis(100),
            backoff_max: DurationText::seconds(2),
            after_timeout: false,
            rules: Vec::new(),
            budget: RetryBudget::default(),
        }
    }
}

/// A rule for failed attempts. All its conditions must match.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryRule {
    /// Statuses of the error response, such as `429` or `5xx`; one or a list.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub status: Texts,
    /// Types or codes in the error response, such as `overloaded_error`; one or a
    /// list.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub code: Texts,
    /// The type of failure: `connect`, `closed`, `invalid_response`, `timeout`, `credential`,
    /// `rate_limit`, `server_error`, `redirect` or `request`; one or a list.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub fault: Texts,
    /// What Tyr does.
    pub action: RetryAction,
}

/// What Tyr does after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum RetryAction {
    /// The provider is tried again, after a delay if it has no other key.
    Retry,
    /// Another key of the provider is tried at once.
    NextKey,
    /// The next choice is tried.
    NextChoice,
    /// The client receives the error.
    Stop,
}

/// One text or number, or a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Texts(pub Vec<String>);

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMore;

        impl<'de> Visitor<'de> for OneOrMore {
            type Value = Texts;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text or a list of them")
            }

            fn visit_str<E>(self, text: &str) -> Result<Texts, E> {
                Ok(Texts(vec![text.to_owned()]))
            }

            fn visit_u64<E>(self, number: u64) -> Result<Texts, E> {
                Ok(Texts(vec![number.to_string()]))
            }

            fn visit_i64<E>(self, number: i64) -> Result<Texts, E> {
                Ok(Texts(vec![number.to_string()]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Texts, A::Error> {
                let mut all = Vec::new();
                while let Some(Texts(item)) = items.next_element()? {
                    all.extend(item);
                }
                Ok(Texts(all))
            }
        }

        deserializer.deserialize_any(OneOrMore)
    }
}

impl Serialize for Texts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [only] => only.serialize(serializer),
            all => all.serialize(serializer),
        }
    }
}

super::text::inline_schema!(Texts, {
    "type": ["string", "integer", "array"],
    "minLength": 1,
    "items": {"type": ["string", "integer"], "minLength": 1},
});
