//! `governance`: limits that belong to no entity, and the status of refusals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{Budget, RateLimit};
use super::text::{AddressText, HEADER, MODEL_NAME, NAME};

/// Limits on all requests, on models and on end users.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Governance {
    /// HTTP status when a budget is exhausted; default: 429 for the OpenAI API,
    /// 402 for the Anthropic API.
    #[schemars(range(min = 400, max = 499))]
    pub budget_status: Option<u16>,
    /// Limits on all requests together.
    pub global: Limits,
    /// Limits on a model across all its providers.
    pub models: Vec<ModelLimits>,
    /// How end users are identified, and the limits of each user.
    pub users: Option<Users>,
    /// The issuers whose tokens workloads may present in place of a virtual key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub issuers: Vec<TokenIssuer>,
}

/// An issuer of JSON Web Tokens for workloads, such as a Kubernetes cluster.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenIssuer {
    /// The name that a virtual key's `identities` refer to.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The required value of the `iss` claim.
    #[schemars(length(min = 1))]
    pub issuer: String,
    /// The value that the `aud` claim must contain. Choose one that no other service accepts.
    #[schemars(length(min = 1))]
    pub audience: String,
    /// The URL or `file.PATH` of the JWKS that verifies tokens. A URL is fetched every five minutes.
    pub jwks: AddressText,
    /// If true, the URL may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
}

/// Limits on all requests together.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Limits on requests, tokens or concurrency.
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    pub budgets: Vec<Budget>,
}

impl Limits {
    pub fn is_empty(&self) -> bool {
        self.rate_limits.is_empty() && self.budgets.is_empty()
    }
}

/// `governance.global` as an entity.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GlobalLimits {
    /// Always `all`, because there is only one such entity.
    #[schemars(extend("const" = GlobalLimits::NAME))]
    pub name: String,
    /// Limits on requests, tokens or concurrency.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    #[serde(default)]
    pub budgets: Vec<Budget>,
}

impl GlobalLimits {
    /// The fixed name of this entity. It also appears in the ids of global limits.
    pub const NAME: &str = "all";

    /// Returns the section `governance.global` as an entity, or `None` if it has no limits.
    pub(crate) fn of(limits: &Limits) -> Option<Self> {
        (!limits.is_empty()).then(|| Self {
            name: Self::NAME.to_owned(),
            rate_limits: limits.rate_limits.clone(),
            budgets: limits.budgets.clone(),
        })
    }
}

impl From<GlobalLimits> for Limits {
    fn from(entity: GlobalLimits) -> Self {
        Self {
            rate_limits: entity.rate_limits,
            budgets: entity.budgets,
        }
    }
}

/// `governance.users` as an entity.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EndUsers {
    /// Always `all`, because there is only one such entity.
    #[schemars(extend("const" = GlobalLimits::NAME))]
    pub name: String,
    #[serde(flatten)]
    pub settings: Users,
}

impl EndUsers {
    /// Returns the section `governance.users` as an entity, or `None` if the file has no such section.
    pub(crate) fn of(users: &Option<Users>) -> Option<Self> {
        Some(Self {
            name: GlobalLimits::NAME.to_owned(),
            settings: users.clone()?,
        })
    }
}

impl From<EndUsers> for Option<Users> {
    fn from(entity: EndUsers) -> Self {
        Some(entity.settings)
    }
}

/// Limits on a model across all its providers.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ModelLimits {
    /// The model's name in Tyr or at its vendor, without a provider prefix. An entry without limits may
    /// use a pattern such as `claude-opus-*`.
    #[schemars(regex(pattern = MODEL_NAME))]
    pub name: String,
    /// Restricts the model to these teams, even through aliases, rules and failover. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_teams: Option<Vec<String>>,
    /// Limits on requests, tokens or concurrency.
    #[serde(default)]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending.
    #[serde(default)]
    pub budgets: Vec<Budget>,
}

/// How end users are identified, and the limits of each user.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Users {
    /// The header that names the user, in UTF-8 or ISO 8859-1.
    #[schemars(regex(pattern = HEADER))]
    pub header: String,
    /// Headers to try, in order, if `header` is absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = HEADER)))]
    pub additional_headers: Vec<String>,
    /// If true, a request body may name the user in `user`, `litellm_metadata.user`, `metadata.user_id`
    /// or `safety_identifier`, in this order. The field stays in the body. Names over 128 characters
    /// are shortened with a hash. Batches, realtime sessions and `/mcp` still need a header or token.
    /// Default: true if users have limits and are not `required`, so that no request avoids the limits.
    pub from_body: Option<bool>,
    /// Networks in CIDR form whose clients may name the user: `["*"]` is all, `[]`
    /// none.
    pub trusted_from: Vec<String>,
    /// If true, requests without a user get 401. With `from_body`, model lists, `/v1/usage`, files and
    /// stored objects are exempt.
    pub required: bool,
    /// Maximum number of users with their own counters. Further users share the counter
    /// `user/(others)`. Tyr tracks fewer if the counters would exceed a third of `server.max_memory`.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_tracked: u32,
    /// JSON Web Tokens that name the user.
    pub jwt: Option<Jwt>,
    /// Limits on requests, tokens or concurrency, per user.
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending, per user.
    pub budgets: Vec<Budget>,
}

impl Users {
    /// Returns these settings with `required`, the rate limits and the budgets taken from `other`.
    pub(crate) fn with_limits_of(self, other: Users) -> Self {
        Users {
            required: other.required,
            rate_limits: other.rate_limits,
            budgets: other.budgets,
            ..self
        }
    }
}

impl Default for Users {
    fn default() -> Self {
        Users {
            header: "x-tyr-user".to_owned(),
            additional_headers: Vec::new(),
            from_body: None,
            trusted_from: Vec::new(),
            required: false,
            max_tracked: 100_000,
            jwt: None,
            rate_limits: Vec::new(),
            budgets: Vec::new(),
        }
    }
}

/// JSON Web Tokens that name the user. RSA, `ES256`, `ES384` and `EdDSA` are supported. An invalid
/// token gets 401.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Jwt {
    /// The URL or `file.PATH` of the JWKS that verifies tokens. A URL is fetched every five minutes.
    pub jwks: AddressText,
    /// If true, the URL may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
    /// The required value of the `iss` claim.
    pub issuer: String,
    /// The value that the `aud` claim must contain.
    pub audience: String,
    /// The claim that names the user.
    #[serde(default = "subject")]
    pub claim: String,
    /// The header that carries the token.
    #[serde(default = "user_token")]
    #[schemars(regex(pattern = HEADER))]
    pub header: String,
}

fn subject() -> String {
    "sub".to_owned()
}

fn user_token() -> String {
    "x-tyr-user-token".to_owned()
}
