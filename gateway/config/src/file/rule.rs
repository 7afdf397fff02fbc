//! `routing_rules`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{MODEL_NAME, NAME, PROVIDER_NAME};
use super::{one, yes};

/// A rule that chooses the provider and model of requests.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoutingRule {
    /// Rule name in explanations, metrics and usage records.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// Whose requests the rule applies to. Scopes are evaluated in this order: virtual key, user, team,
    /// customer, global.
    #[serde(default)]
    pub scope: RuleScope,
    /// The name of the virtual key, user, team or customer; not with `global`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAME))]
    pub subject: Option<String>,
    /// Order within a scope: lower values first.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub priority: u32,
    /// The condition, a CEL expression; default: always.
    #[serde(default = "always")]
    pub when: String,
    /// Where the request is sent: one of the targets, chosen by weight.
    #[schemars(length(min = 1))]
    pub targets: Vec<RuleTarget>,
    /// `provider/model` names to try after the targets, in order.
    #[serde(default)]
    pub fallbacks: Vec<String>,
    /// If true, rules are evaluated again with the new provider and model, ten times at most.
    #[serde(default)]
    pub chain: bool,
    /// If false, the rule is ignored.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// If true, the rule reports what it would choose, but has no effect.
    #[serde(default)]
    pub shadow: bool,
}

/// Whose requests a rule applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum RuleScope {
    /// All requests.
    #[default]
    Global,
    /// Requests of one customer.
    Customer,
    /// Requests of one team.
    Team,
    /// Requests with one virtual key.
    VirtualKey,
    /// Requests of one end user.
    User,
}

/// Where a rule sends a request.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleTarget {
    /// The provider; default: any that has the model.
    #[schemars(regex(pattern = PROVIDER_NAME))]
    pub provider: Option<String>,
    /// The model; default: the requested one.
    #[schemars(regex(pattern = MODEL_NAME))]
    pub model: Option<String>,
    /// The name of one of the provider's keys; default: any.
    #[schemars(regex(pattern = NAME))]
    pub key: Option<String>,
    /// Relative share of requests among the targets.
    #[serde(default = "one")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub weight: u32,
}

fn always() -> String {
    "true".to_owned()
}
