//! The usage record of one finished request.
//!
//! A [`UsageRecord`] is created once, when a request is settled. The journal writes it to a file
//! and the store keeps it; it is never changed. Its `request_id` identifies it: a record that is
//! passed in twice counts once.

mod attempt_label;
pub(crate) mod columns;
mod details;
mod json;
mod object;
mod outcome;
mod timeline;
mod wire;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

pub(crate) use cluster_core::lease::{CLAIM_JOBS_EVERY, JOB_LEASE};
use policy::{Charge, NanoUsd, Timestamp, Usage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::attempt_label::AttemptLabel;
pub use self::details::{
    AttemptDetails, ClampedOutput, ModelUsage, RefusingLimit, SkippedChoice, UsageDetails,
};
pub use self::json::append as append_json;
pub(crate) use self::json::append_charges;
pub use self::object::{OBJECT_TEXT_BYTES, StoredObject};
pub use self::outcome::{Concern, RequestOutcome};
pub use self::timeline::{Phase, TimelineStep};

/// Maximum length of a free text, in bytes. Some fields repeat client input, which may be megabytes
/// long. The queue limits the number of records, so each one must be small.
const FIELD_BYTES: usize = 512;

/// The record of one finished request: who sent it, which provider and model it went to, what it used, and
/// what it adds to limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Record")]
pub struct UsageRecord {
    /// A unique id that sorts by time. Further records of a request have a suffix: `.1` for a failed attempt
    /// that was billed, and `.result` for the cost of a batch or background response.
    pub request_id: String,
    /// Name of the virtual key, never its value.
    pub key: String,
    /// The key's team at the time of the request.
    pub team: Option<String>,
    /// The customer of the key or its team at that time.
    pub customer: Option<String>,
    /// The end user, as named by the client or its token.
    pub user: Option<String>,
    /// Name of the routing rule that selected the target, if any.
    pub rule: Option<String>,
    /// The model's name as the client wrote it.
    pub model_requested: String,
    /// The model that responded, if any.
    pub model_served: Option<String>,
    /// The provider or MCP server of the last attempt.
    pub provider: Option<String>,
    /// Name of the provider credential, never its value.
    pub credential: Option<String>,
    /// The operation that the client has called, such as `chat_completions`.
    pub endpoint: String,
    /// True if the client has asked for a stream.
    pub stream: bool,
    /// The tokens and other billed units by kind, such as input or cache read. No token counts in two kinds.
    #[serde(with = "wire::Buckets")]
    pub usage: Usage,
    /// The cost of the request, in nano-dollars.
    #[serde(with = "wire::Cost", rename = "cost_nano_usd")]
    #[schemars(with = "u64")]
    pub cost: NanoUsd,
    /// Whether the provider has reported `usage`, or Tyr has estimated it.
    pub basis: Basis,
    /// HTTP status that the client received.
    pub status: u16,
    /// When the request began, in milliseconds since 1970. It decides the day to which the record belongs.
    #[serde(with = "wire::Millis", rename = "started_at_ms")]
    #[schemars(with = "u64")]
    pub started_at: Timestamp,
    /// Milliseconds from the start to the first byte for the client; absent if none was sent.
    pub first_byte_ms: Option<u64>,
    /// Milliseconds from the start to the end.
    pub duration_ms: u64,
    /// The number of attempts that were sent to providers.
    pub attempts: u32,
    pub end: EndReason,
    /// The id that the provider gave the request, which its support asks for.
    pub upstream_request_id: Option<String>,
    /// Labels of the request, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The id of the agent's session to which the request belongs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The id of the subagent that has sent the request; absent for the main agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The stored form of [`policy::CacheFacts`]. It has digests of the prompt, so neither the admin API nor the
    /// export shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub cache_facts: Option<String>,
    /// The fields that only some requests have, such as failed attempts or a service tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<UsageDetails>>,
    /// The new state of the objects that the request created, changed or deleted at the provider.
    /// The store keeps them in their own table, so records that are read have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub objects: Vec<StoredObject>,
    /// The amounts that this request adds to the counters of limits and budgets. The store adds them exactly
    /// once, in the same transaction as the record.
    #[serde(with = "wire::charges")]
    #[schemars(with = "Vec<wire::ChargeJson<'static>>")]
    pub charges: Vec<Charge>,
}

/// Whether the usage in a record was reported by the provider or estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Basis {
    /// The provider reported the usage.
    Reported,
    /// Partly estimated: the response ended early, or the price list has no price for the service
    /// tier, speed or region that the provider reported.
    PartialEstimate,
    /// The request used nothing that is billed.
    #[default]
    None,
}

/// How a request ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// The client received the complete response.
    #[default]
    Success,
    /// Refused by policy or as malformed. Nothing was sent upstream.
    Refused,
    /// The upstream failed or returned an error.
    UpstreamError,
    /// The client disconnected before the end.
    ClientGone,
    /// The request ended because one of its timeouts expired.
    Timeout,
    /// Aborted because the node shut down.
    Shutdown,
    /// The request ended with an internal error of Tyr.
    Panic,
}

impl UsageRecord {
    /// The suffix of the id of a record that settles a batch or background response after it has finished.
    /// The part before it is the id of the request, which has its own record without usage.
    pub const RESULT: &str = ".result";

    /// Returns true if this is the record of an attempt that was followed by another one. Its id
    /// ends with the number of the attempt, and its charges are in the record of the request.
    pub fn is_of_earlier_attempt(&self) -> bool {
        let suffix = self.request_id.split_once('.');
        suffix.is_some_and(|(_, number)| number.parse::<u32>().is_ok())
    }

    /// Returns the attempts before the last one. Their cost is in records of their own.
    pub fn earlier_attempts(&self) -> impl Iterator<Item = &AttemptDetails> {
        let attempts = self.details.iter().flat_map(|details| &details.attempts);
        attempts.take(self.attempts.saturating_sub(1) as usize)
    }

    pub fn refusing_limit(&self) -> Option<&RefusingLimit> {
        self.details.as_ref()?.limit.as_ref()
    }

    /// Returns false for the further records of a request, which reports do not count as requests.
    pub fn is_request(&self) -> bool {
        !self.request_id.contains('.')
    }

    /// Returns the audio, image and video tokens of the prompt and of the response, each `None` if
    /// zero. They are the values of the columns `more_input_tokens` and `more_output_tokens`.
    pub(crate) fn more_tokens(&self) -> [Option<u64>; 2] {
        let usage = &self.usage;
        let input = usage.media_input().saturating_add(usage.image_cache_read);
        let output = usage.media_output();
        [input, output].map(|tokens| Some(tokens).filter(|tokens| *tokens > 0))
    }

    /// Returns the record as the admin API and the export show it.
    #[must_use]
    pub fn public(self) -> Self {
        Self {
            cache_facts: None,
            ..self
        }
    }

    /// Truncates free text, so that a full queue has a bounded size.
    pub fn bounded(mut self) -> Self {
        for field in [
            &mut self.request_id,
            &mut self.key,
            &mut self.model_requested,
            &mut self.endpoint,
        ] {
            cut(field);
        }
        let optional = [
            &mut self.team,
            &mut self.customer,
            &mut self.user,
            &mut self.rule,
            &mut self.model_served,
            &mut self.provider,
            &mut self.credential,
            &mut self.upstream_request_id,
            &mut self.session,
            &mut self.agent,
            &mut self.cache_facts,
        ];
        optional.into_iter().flatten().for_each(cut);
        if let Some(details) = &mut self.details {
            details.texts().for_each(cut);
        }
        self.objects.retain(StoredObject::fits);
        self
    }
}

fn cut(text: &mut String) {
    if text.len() > FIELD_BYTES {
        text.truncate(text.floor_char_boundary(FIELD_BYTES));
        text.shrink_to_fit();
    }
}

/// Parses the output of [`append_charges`].
pub(crate) fn charges_from_json(text: &str) -> Result<Vec<Charge>, serde_json::Error> {
    wire::charges::deserialize(&mut serde_json::Deserializer::from_str(text))
}

/// The error for a stored `basis` or `end_reason` that this version does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{word}' is not a known {kind}")]
pub struct UnknownWord {
    kind: &'static str,
    word: String,
}

impl Basis {
    /// Returns the name of the basis in files, tables and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reported => "reported",
            Self::PartialEstimate => "partial_estimate",
            Self::None => "none",
        }
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Basis {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        [Self::Reported, Self::PartialEstimate, Self::None]
            .into_iter()
            .find(|basis| basis.as_str() == word)
            .ok_or_else(|| UnknownWord {
                kind: "basis",
                word: word.to_owned(),
            })
    }
}

impl EndReason {
    /// Every variant, for tables of metrics and for parsing.
    pub const ALL: [Self; 7] = [
        Self::Success,
        Self::Refused,
        Self::UpstreamError,
        Self::ClientGone,
        Self::Timeout,
        Self::Shutdown,
        Self::Panic,
    ];

    /// Returns the name of the end reason in files, tables and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Refused => "refused",
            Self::UpstreamError => "upstream_error",
            Self::ClientGone => "client_gone",
            Self::Timeout => "timeout",
            Self::Shutdown => "shutdown",
            Self::Panic => "panic",
        }
    }
}

impl fmt::Display for EndReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for EndReason {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        Self::ALL
            .into_iter()
            .find(|end| end.as_str() == word)
            .ok_or_else(|| UnknownWord {
                kind: "end reason",
                word: word.to_owned(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_match_the_json_form() {
        for end in EndReason::ALL {
            let json = serde_json::to_string(&end).unwrap();
            assert_eq!(json, format!("\"{end}\""));
            assert_eq!(end.as_str().parse(), Ok(end));
        }
        for basis in [Basis::Reported, Basis::PartialEstimate, Basis::None] {
            let json = serde_json::to_string(&basis).unwrap();
            assert_eq!(json, format!("\"{basis}\""));
            assert_eq!(basis.as_str().parse(), Ok(basis));
        }
        assert!("later".parse::<Basis>().is_err());
    }

    #[test]
    fn free_text_is_cut_at_a_character() {
        let mut record = crate::testing::record(1);
        record.model_requested = "é".repeat(FIELD_BYTES);
        record.team = Some("x".repeat(FIELD_BYTES + 1));
        let record = record.bounded();
        assert_eq!(record.model_requested.len(), FIELD_BYTES);
        assert_eq!(record.team.map(|team| team.len()), Some(FIELD_BYTES));
    }

    #[test]
    fn a_record_survives_its_json_form() {
        let record = crate::testing::record(7);
        let json = serde_json::to_string(&record).unwrap();
        assert_eq!(
            serde_json::from_str::<UsageRecord>(&json).unwrap(),
            record,
            "{json}"
        );
        let mut charges = Vec::new();
        append_charges(&record.charges, &mut charges);
        let charges = String::from_utf8(charges).unwrap();
        assert_eq!(charges_from_json(&charges).unwrap(), record.charges);
    }
}
