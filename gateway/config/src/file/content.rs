//! `guardrails`, and the settings for parameters and the cache.

use gateway_content::body::Unchecked;
use gateway_content::checker::Direction;
use gateway_content::detector::Kind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::text::NAME;
use super::{AddressText, DurationText, SecretText};

/// Changes to the parameters of requests.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Parameters {
    /// Values for the fields that the client leaves out.
    pub defaults: Map<String, Value>,
    /// Values that replace the client's.
    pub overrides: Map<String, Value>,
    /// The highest values: numbers, or a word for `reasoning_effort`. A higher value is lowered.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub ceilings: Map<String, Value>,
    /// Fields to remove. A dot separates the names of nested fields.
    pub remove: Vec<String>,
    /// If true, a request is sent again without a sampling or reasoning parameter that the provider
    /// refuses. Translated requests always are. Default: the provider's setting, else false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_refused: Option<bool>,
}

/// Serves identical requests from memory.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cache {
    /// How long a response is kept; `0s` turns the cache off.
    pub ttl: DurationText,
}

/// A check of what requests or responses contain.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Guardrail {
    /// Its name in keys, logs and metrics.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The kind of check.
    #[serde(rename = "type")]
    pub kind: GuardrailType,
    /// If true, it applies to all keys. Otherwise keys, access profiles, teams and customers name it.
    #[serde(default)]
    pub global: bool,
    /// What it checks.
    #[serde(default = "requests")]
    #[schemars(length(min = 1))]
    pub check: Vec<Direction>,
    /// What happens after a finding.
    #[serde(default)]
    pub action: GuardrailAction,
    /// `action: mask`: if true, the client gets the real values in place of the placeholders in a
    /// response. Default: false.
    pub restore: Option<bool>,
    /// `restore`: the tools whose arguments get secrets back; `*` stands for any text. `SERVER/TOOL` covers
    /// a tool of an MCP server under all its names. Only such a tool can be called with masked values.
    #[schemars(length(max = 100))]
    pub trusted_tools: Option<Vec<String>>,
    /// The share of requests that it checks, from 0 to 1; default: all.
    #[schemars(range(min = 0, max = 1))]
    pub sample: Option<f64>,
    /// The providers to which it does not apply, such as your own servers. Tyr decides for each attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_providers: Vec<String>,
    /// What may pass although it cannot be checked.
    #[serde(default)]
    pub allow_unchecked: Vec<Unchecked>,
    /// `builtin`: the kinds of values to find.
    pub detect: Option<Vec<Kind>>,
    /// `builtin`: patterns of your own.
    #[schemars(length(max = 100))]
    pub patterns: Option<Vec<GuardrailPattern>>,
    /// `builtin`: values that are not findings. Each entry is a value, or a regular expression for
    /// whole values.
    #[schemars(length(max = 100))]
    pub allow: Option<Vec<String>>,
    /// `generic`: the base URL of the service.
    pub url: Option<AddressText>,
    /// `generic`: sent in the header `x-api-key`.
    pub api_key: Option<SecretText>,
    /// `generic`: sent as `additional_provider_specific_params`.
    pub parameters: Option<Map<String, Value>>,
    /// `generic`: if true, the service may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
    /// `openai_moderation` and `bedrock`: the provider whose address and credentials are used.
    pub provider: Option<String>,
    /// `openai_moderation`: default: `omni-moderation-latest`.
    pub model: Option<String>,
    /// `bedrock`: the id or ARN of the guardrail.
    pub id: Option<AddressText>,
    /// `bedrock`: its version, in quotes; default: `DRAFT`.
    pub version: Option<String>,
    /// The deadline of each call to a service, with its retries; default: `5s`.
    pub timeout: Option<DurationText>,
    /// If true, content passes unchecked while the service fails.
    #[serde(default)]
    pub fail_open: bool,
}

/// A regular expression for sensitive values.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GuardrailPattern {
    /// Its name in placeholders and logs: letters, digits, `_` and `-`.
    pub name: String,
    /// In the syntax of RE2.
    #[schemars(length(min = 1, max = 10_000))]
    pub regex: String,
}

/// The kind of check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum GuardrailType {
    /// Tyr itself.
    Builtin,
    /// A service with LiteLLM's generic guardrail API.
    Generic,
    /// OpenAI's moderation endpoint.
    OpenaiModeration,
    /// ApplyGuardrail of Amazon Bedrock.
    Bedrock,
}

/// What happens after a finding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum GuardrailAction {
    /// The client gets an error.
    #[default]
    Block,
    /// The value is replaced.
    Mask,
    /// It is only reported.
    Log,
}

fn requests() -> Vec<Direction> {
    vec![Direction::Request]
}
