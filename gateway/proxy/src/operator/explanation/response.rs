//! The response of `POST /api/explain`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operator::limit_status::{Amount, LimitStanding};
use crate::operator::share_status::LimitShares;

/// The decision about a request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Explanation")]
pub struct ExplainResponse {
    /// `admit` or `refuse`.
    pub verdict: String,
    /// True if limits, rules and provider settings outside the caller's teams are left out. They
    /// still count for the verdict.
    #[serde(default)]
    pub partial: bool,
    /// The virtual key.
    pub key: ExplainedKey,
    /// The end user, if one is named.
    pub user: Option<String>,
    /// The endpoint's name.
    pub endpoint: String,
    /// The requested model.
    pub model: String,
    /// The guardrails, in the order in which they run.
    #[serde(default)]
    pub guardrails: Vec<ExplainedGuardrail>,
    /// For how many seconds responses are cached; null without a cache.
    pub cache_ttl_seconds: Option<u64>,
    /// True if prompts and responses are stored.
    #[serde(default)]
    pub log_content: bool,
    /// The routing rules that were evaluated, in order.
    pub rules: Vec<ExplainedRule>,
    /// The rule that chose the destination; null if none did, or if it is left out.
    pub decided_by: Option<String>,
    /// The region of this node, if it and the providers have one. Choices in this
    /// region come first.
    #[serde(default)]
    pub region: Option<String>,
    /// Possible destinations, in order.
    pub choices: Vec<ExplainedChoice>,
    /// What follows a failed attempt at each provider of `choices`.
    #[serde(default)]
    pub retries: Vec<ExplainedRetries>,
    /// Destinations that were ruled out, and why.
    pub skipped: Vec<ExplainedSkip>,
    /// The first destination, as `provider/model`.
    pub chosen: Option<String>,
    /// Why it goes to that choice, and to which of its credentials and endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// Limits that apply to every destination.
    pub limits: Vec<ExplainedLimit>,
    /// The part of the key or its team in each fair limit on which it has recent demand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<LimitShares>,
    /// The maximum length of the response that limits would set, in tokens.
    pub clamped_to: Option<u64>,
    /// The error that the client would get.
    pub refusal: Option<ExplainedRefusal>,
}

/// The current state of a virtual key.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyShown")]
pub struct ExplainedKey {
    /// Its name.
    pub name: String,
    /// `active`, `unknown`, `revoked`, `inactive`, `not_yet_valid`, `expired`
    /// or `unresolved`.
    pub state: String,
    /// Since when or until when it is in this state, or why.
    pub says: Option<String>,
    /// The team that it belongs to.
    pub team: Option<String>,
    /// The customer that it or its team belongs to.
    pub customer: Option<String>,
    /// Its access profile.
    pub access_profile: Option<String>,
}

/// A guardrail that applies.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedGuardrail {
    pub name: String,
    /// What it does, such as `masks findings in requests`.
    pub says: String,
}

/// A routing rule that was evaluated.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RuleShown")]
pub struct ExplainedRule {
    /// Its name.
    pub rule: String,
    /// `matched`, `shadowed`, `not_matched`, `failed` or `depth_exceeded`.
    pub outcome: String,
    /// Why it failed.
    pub says: Option<String>,
}

/// A possible destination.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ChoiceShown")]
pub struct ExplainedChoice {
    /// `provider/model`.
    pub model: String,
    /// The provider's credential that a rule names; null if any may be used.
    pub credential: Option<String>,
    /// The vendor profile that requests are written for; null for a server of open models.
    #[serde(default)]
    pub profile: Option<String>,
    /// The region of the provider; null if it has none.
    #[serde(default)]
    pub region: Option<String>,
    /// `here`: in the region of this node; `anywhere`: the provider or this node
    /// has no region; `elsewhere`.
    #[serde(default)]
    pub nearness: String,
    /// How its `parameters` and `headers` change the request, and the guardrails that it skips.
    #[serde(default)]
    pub changes: Vec<String>,
    /// What the request would reserve there.
    pub demand: ExplainedDemand,
    /// Limits that apply only to this destination.
    pub limits: Vec<ExplainedLimit>,
    /// True if each of these limits has room.
    pub fits: bool,
}

/// What follows failed attempts at a provider.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RetriesShown")]
pub struct ExplainedRetries {
    /// The provider.
    pub provider: String,
    /// Attempts after the first, for each choice.
    pub max: u32,
    /// The configured rules, then the defaults. The first one that matches decides.
    pub rules: Vec<ExplainedRetryRule>,
}

/// What follows some failures.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RetryRuleShown")]
pub struct ExplainedRetryRule {
    /// The failures, such as `status 429, code insufficient_quota`.
    pub when: String,
    /// `retry`, `next_key`, `next_choice` or `stop`.
    pub action: String,
}

/// What a request reserves before its actual usage is known.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DemandShown")]
pub struct ExplainedDemand {
    /// Expected tokens, which `eventual` limits reserve.
    pub tokens: u64,
    /// Expected cost in US dollars.
    pub cost_usd: String,
    /// Maximum tokens, which `strict` limits reserve.
    pub strict_tokens: u64,
    /// Maximum cost in US dollars.
    pub strict_cost_usd: String,
}

/// A limit, and what the request would reserve of it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JudgedLimit")]
pub struct ExplainedLimit {
    /// The state of the limit.
    pub standing: LimitStanding,
    /// What the request would reserve, in the unit of the limit.
    pub asked: Amount,
    /// True if the limit would admit it.
    pub fits: bool,
}

/// A destination that was ruled out.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SkippedShown")]
pub struct ExplainedSkip {
    /// `provider/model`, or the name in the rule.
    pub model: String,
    /// The reason.
    pub why: String,
}

/// The error response that the client would get.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RefusalShown")]
pub struct ExplainedRefusal {
    /// The HTTP status.
    pub status: u16,
    /// Its headers, such as `retry-after`.
    pub headers: BTreeMap<String, String>,
    /// Its body, in the format of the endpoint.
    pub body: serde_json::Value,
}
