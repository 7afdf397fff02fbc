//! `customers`, `teams`, `virtual_keys` and the limits on them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::mcp_access::McpAccess;
use super::text::{
    DurationText, LimitPeriod, Money, NAME, PROVIDER_NAME, SHA256, SecretText, TimestampText,
};
use super::{everything, one, yes};

/// A customer. Its limits apply to all its teams and keys together.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Customer {
    /// Its name in logs, metrics and limits.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The providers and models that its keys may use at most; default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub providers: Option<Vec<AllowedProvider>>,
    /// The tools of MCP servers that its keys may use at most; default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mcp: Option<McpAccess>,
    /// Limits on requests, tokens or concurrency.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    #[serde(default)]
    pub budgets: Vec<Budget>,
    /// The guardrails of its requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guardrails: Vec<String>,
}

/// A team. Its limits apply to all its keys together.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Team {
    /// Its name in logs, metrics and limits.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The customer it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub customer: Option<String>,
    /// The people who get a key of this team from `tyr login`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Members>,
    /// The people who manage its keys and prompts, and see its usage and limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leads: Option<Leads>,
    /// Labels of its requests in usage records and reports, such as a cost centre. They replace those
    /// of its keys. No client of any team can set a tag with one of these names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Its share of limits with `fair`, relative to other teams; default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub weight: Option<u32>,
    /// The providers and models that its keys may use at most; default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub providers: Option<Vec<AllowedProvider>>,
    /// The tools of MCP servers that its keys may use at most; default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mcp: Option<McpAccess>,
    /// Limits on requests, tokens or concurrency.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    #[serde(default)]
    pub budgets: Vec<Budget>,
    /// The guardrails of its requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guardrails: Vec<String>,
    /// If true, its prompts and responses are stored. Needs `encryption.keys`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_content: bool,
}

/// The members of a team. Someone who matches several teams belongs to the first by name.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Members {
    /// Their groups at the issuer.
    pub groups: Vec<String>,
    /// One of `admin.oidc`. Required if there are several.
    pub issuer: Option<String>,
    /// What they may use. Its limits count per person, across all their machines. Default: all models
    /// of the issuer's `providers`, within the limits of the team.
    pub access_profile: Option<String>,
}

/// The leads of a team.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Leads {
    /// Their groups at the issuer.
    pub groups: Vec<String>,
    /// One of `admin.oidc`. Required if there are several.
    pub issuer: Option<String>,
}

/// A provider that the keys of a team or customer may use.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AllowedProvider {
    /// The provider's name.
    #[schemars(regex(pattern = PROVIDER_NAME))]
    pub name: String,
    /// Its allowed models, by `name` or a pattern such as `gpt-5*`: `["*"]` is all, `[]` none.
    #[serde(default = "everything")]
    pub models: Vec<String>,
}

/// A key that clients authenticate with.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VirtualKey {
    /// Its name in logs, metrics and limits.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The key: 16 or more printable characters. Set either this or `sha256`. A key with `identities`
    /// needs neither.
    pub value: Option<SecretText>,
    /// SHA-256 of the key, hexadecimal. Set either this or `value`.
    #[schemars(regex(pattern = SHA256))]
    pub sha256: Option<String>,
    /// Former values that stay valid until a given time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retiring: Vec<Retiring>,
    /// The workloads whose tokens authenticate as this key. Roles of teams or customers cannot change
    /// this list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub identities: Vec<Identity>,
    /// The team it belongs to. Set either this or `customer`.
    pub team: Option<String>,
    /// The customer it belongs to. Set either this or `team`.
    pub customer: Option<String>,
    /// Labels of its requests in usage records and reports, by name. They replace those of the
    /// same name that a client sends.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// If false, requests with this key get 403.
    #[serde(default = "yes")]
    pub active: bool,
    /// Before this time, requests with this key get 403; default: immediately.
    pub not_before: Option<TimestampText>,
    /// From this time on, requests with this key get 401; default: never.
    pub expires_at: Option<TimestampText>,
    /// The providers that this key may use; none if absent or `[]`.
    #[serde(default)]
    pub providers: Vec<Grant>,
    /// The tools of MCP servers that this key may use; none if absent.
    pub mcp: Option<McpAccess>,
    /// Limits on requests, tokens or concurrency.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    #[serde(default)]
    pub budgets: Vec<Budget>,
    /// The access profile whose settings it has in addition to its own.
    pub access_profile: Option<String>,
    /// The guardrails of its requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guardrails: Vec<String>,
    /// Serves identical requests from memory; default: off.
    pub cache: Option<super::Cache>,
    /// If true, its prompts and responses are stored. Needs `encryption.keys`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_content: bool,
    /// The fields that roles of teams or customers cannot change. These roles also cannot change this
    /// list, or delete a key that has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locked: Vec<LockedField>,
}

/// The tokens that authenticate as a virtual key. A token that matches several keys gets 401.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyIdentity")]
pub struct Identity {
    /// The `name` of an entry of `governance.issuers`.
    pub issuer: String,
    /// The exact values that a token must have, by the name of the claim. A list must contain the value.
    /// A name that begins with `/` is a JSON pointer, such as `/kubernetes.io/namespace`.
    pub claims: BTreeMap<String, String>,
}

/// A field of a virtual key.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum LockedField {
    Team,
    Customer,
    Tags,
    Active,
    NotBefore,
    ExpiresAt,
    Providers,
    Mcp,
    RateLimits,
    Budgets,
    AccessProfile,
    Guardrails,
    Cache,
    LogContent,
}

/// Settings for all keys that name this profile. Each key has its own count of the limits, and so has each
/// member of a team that names it.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AccessProfile {
    /// Its name in virtual keys.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The providers that its keys may use.
    #[serde(default)]
    pub providers: Vec<Grant>,
    /// The tools of MCP servers that its keys may use.
    pub mcp: Option<McpAccess>,
    /// Limits on requests, tokens or concurrency of each key.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending of each key.
    #[serde(default)]
    pub budgets: Vec<Budget>,
    /// The guardrails of its requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guardrails: Vec<String>,
    /// Serves identical requests from memory; default: off.
    pub cache: Option<super::Cache>,
    /// If true, its prompts and responses are stored. Needs `encryption.keys`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_content: bool,
}

/// A former value of a virtual key, or a former token of a site.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Retiring {
    /// SHA-256 of the former value, hexadecimal.
    #[schemars(regex(pattern = SHA256))]
    pub sha256: String,
    /// End of validity, RFC 3339.
    pub until: TimestampText,
}

/// Where a virtual key's secret comes from.
#[derive(Clone, Copy, Debug)]
pub enum KeyMaterial<'a> {
    /// Its value, or a reference to it.
    Value(&'a SecretText),
    /// Its SHA-256, hexadecimal.
    Sha256(&'a str),
}

impl VirtualKey {
    /// Returns the value or the hash; `None` if both or neither are set.
    pub(crate) fn material(&self) -> Option<KeyMaterial<'_>> {
        match (&self.value, &self.sha256) {
            (Some(value), None) => Some(KeyMaterial::Value(value)),
            (None, Some(hash)) => Some(KeyMaterial::Sha256(hash)),
            _ => None,
        }
    }
}

/// A provider that a virtual key may use.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The provider's name.
    #[schemars(regex(pattern = PROVIDER_NAME))]
    pub name: String,
    /// The models that the key may use, by `name`: `["*"]` is all, `[]` none.
    #[serde(default = "everything")]
    pub models: Vec<String>,
    /// Relative share of requests if several providers have the model.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub weight: u32,
    /// Limits on requests, tokens or concurrency of this key at this provider.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending of this key at this provider.
    #[serde(default)]
    pub budgets: Vec<Budget>,
}

/// A limit on exactly one of `requests`, `tokens` and `concurrent`.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    /// Requests per `every`.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub requests: Option<u64>,
    /// Tokens per `every`. Without `count`: input, cache writes and output; not cache reads.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub tokens: Option<u64>,
    /// With `tokens`: which tokens count. A change starts a new counter.
    pub count: Option<TokenCount>,
    /// Concurrent requests; without `every`.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub concurrent: Option<u64>,
    /// Length of the window: a number with `s`, `m`, `h`, `d` or `w`, at most 366 days.
    pub every: Option<LimitPeriod>,
    /// The kind of window; default: `sliding`.
    pub window: Option<Window>,
    /// Counts only requests that these models serve, whichever alias or rule chose them: names,
    /// `provider/name` or patterns with `*`. Not for limits of models, end users or MCP servers.
    /// Absent or empty: all requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// How much of the limit a request reserves while it runs.
    #[serde(default)]
    pub enforcement: Enforcement,
    /// With `tokens` and `strict`: what happens to a request that could exceed
    /// the limit; default: `refuse`.
    pub on_tight: Option<OnTight>,
    /// How requests wait for room. Default: `5s` with `tokens`; otherwise they are refused at once.
    pub queue: Option<Queue>,
    /// If true, teams share the limit by their `weight`, and borrow what others leave. A team's own
    /// limit is shared equally among its keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fair: bool,
    /// If true, the limit reports what it would refuse, but refuses nothing.
    #[serde(default)]
    pub shadow: bool,
    /// Distinguishes limits with the same unit, `every` and `window`; default: its `models`.
    #[schemars(regex(pattern = NAME))]
    pub name: Option<String>,
}

/// How requests wait for a limit. Teams take turns by their `weight`.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    /// Maximum number of waiting requests on one node. In a full queue, the newest request of the
    /// team and key with the most waiting gets 429. Default: 200.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max: Option<u32>,
    /// How long a request may wait before it gets 429. If it passes several queues, the timeout of
    /// the first one covers all of them. In a limit, `0s` refuses at once.
    pub timeout: DurationText,
}

/// Which tokens a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum TokenCount {
    /// What the vendor deducts from its quota. Only for limits of providers and their models.
    Provider,
    /// Input and cache writes; not cache reads.
    Input,
    /// Output, including reasoning.
    Output,
    /// Input, cache reads, cache writes and output.
    All,
}

/// The kind of window that a rate limit counts in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Window {
    /// Every interval of this length stays within the limit.
    Sliding,
    /// Like `sliding`, with the oldest part interpolated.
    Smooth,
    /// Consecutive windows, aligned to the Unix epoch.
    Fixed,
}

/// How much of a limit a request reserves while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Enforcement {
    /// A request reserves its worst case less a discount. A budget can be exceeded by a tenth or by
    /// one request, and a limit on tokens by a quarter.
    #[default]
    Eventual,
    /// A request reserves the most it can use, so the limit is a hard cap.
    Strict,
}

/// What happens to a request that could exceed a strict limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum OnTight {
    /// It is refused.
    #[default]
    Refuse,
    /// Its maximum output is reduced to what is left.
    Clamp,
}

/// A limit on spending.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    /// US dollars per `every`.
    pub limit_usd: Money,
    /// `1d`, `1w` (from Monday), `1M`, `1Q` and `1Y` are calendar periods. A number with `s`, `m`
    /// or `h` is a fixed period, aligned to the Unix epoch. `never` is for prepaid credit, which
    /// does not reset.
    pub every: LimitPeriod,
    /// With a calendar period: the IANA time zone in which days begin, such as `Europe/Berlin`.
    /// Periods follow daylight saving time, from a database that is built into Tyr. Default: UTC.
    pub timezone: Option<String>,
    /// With `1Q` and `1Y`: the month in which the year starts; default: 1.
    #[schemars(range(min = 1, max = 12))]
    pub fiscal_start: Option<u8>,
    /// Counts only requests that these models serve, whichever alias or rule chose them: names,
    /// `provider/name` or patterns with `*`. Not for limits of models, end users or MCP servers.
    /// Absent or empty: all requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// How much of the limit a request reserves while it runs.
    #[serde(default)]
    pub enforcement: Enforcement,
    /// With `strict`: what happens to a request that could exceed the budget;
    /// default: `refuse`.
    pub on_tight: Option<OnTight>,
    /// How requests wait while only the reservations of running requests fill the budget; default: `5s`.
    pub queue: Option<Queue>,
    /// If true, the limit reports what it would refuse, but refuses nothing.
    #[serde(default)]
    pub shadow: bool,
    /// Distinguishes budgets with the same `every`; default: its `models`.
    #[schemars(regex(pattern = NAME))]
    pub name: Option<String>,
}
