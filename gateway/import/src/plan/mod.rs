//! The parts of Tyr's configuration that a source determines. `write` writes the
//! file, `limits` converts rate limits and budgets, `price_lookup` finds prices.

mod access;
mod content;
mod limits;
mod price_lookup;
mod write;

pub(crate) use limits::{BudgetNode, Limits};
pub(crate) use price_lookup::{find_listed, listed_mode, listed_models, listed_part};

use crate::cloud::CloudAuth;
use crate::mcp::McpServer;
use crate::price::Prices;
use crate::source::{Notes, SourcePosition};
use crate::yaml::{Block, YamlValue, plain};

/// The settings to write. Absent settings have Tyr's defaults.
#[derive(Debug, Default)]
pub(crate) struct ImportPlan {
    /// Comment lines at the top of the file.
    pub(crate) head: Vec<String>,
    pub(crate) server: Block,
    /// The settings that are written as `server.outbound_proxy`.
    pub(crate) outbound_proxy: Block,
    pub(crate) store: Block,
    pub(crate) retention: Block,
    pub(crate) catalogue: Block,
    /// The settings of the `admin` section, except its tokens.
    pub(crate) admin: Block,
    /// The settings that are written as `telemetry.otlp`.
    pub(crate) otlp: Block,
    pub(crate) alerts: Vec<YamlValue>,
    pub(crate) mcp_servers: Vec<McpServer>,
    /// Name and secret reference of each token.
    pub(crate) admin_tokens: Vec<(String, String)>,
    /// The `env.` or `file.` references to the encryption keys. The first key encrypts, and all keys decrypt.
    pub(crate) encryption_keys: Vec<String>,
    pub(crate) providers: Vec<Provider>,
    pub(crate) models: Vec<Model>,
    /// The name of each alias, and the models that may serve it, in order.
    pub(crate) aliases: Vec<(String, Vec<String>)>,
    pub(crate) customers: Vec<Owner>,
    pub(crate) teams: Vec<Owner>,
    pub(crate) guardrails: Vec<YamlValue>,
    /// For each guardrail that calls a provider: the provider, and the guardrail's name unless it is global.
    pub(crate) guardrail_providers: Vec<(String, Option<String>)>,
    pub(crate) access_profiles: Vec<YamlValue>,
    pub(crate) keys: Vec<VirtualKey>,
    pub(crate) rules: Vec<(SourcePosition, Rule)>,
    pub(crate) global: Limits,
    pub(crate) users: Option<Users>,
    /// Limits that apply to a model at all providers, by the model's name.
    pub(crate) model_limits: Vec<(String, Limits)>,
    pub(crate) cluster: Option<Block>,
    /// The model names and patterns that the source's clients request. They are only checked, not written.
    pub(crate) requested: Vec<(SourcePosition, String)>,
}

impl ImportPlan {
    /// Configures the source's Postgres as Tyr's store, in a separate schema. Returns the `store` block.
    pub(crate) fn share_postgres(&mut self, notes: &mut Notes, at: &SourcePosition) -> &mut Block {
        let why = "Tyr creates its tables in the schema `tyr` of this database and reads no others; \
                   remove `store` to use SQLite instead";
        notes.at(at, why);
        self.store
            .put("type", plain("postgres"))
            .put("schema", plain("tyr"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Provider {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    /// The provider's URL, or empty if the URL follows from the region in `auth`.
    pub(crate) base_url: String,
    pub(crate) comment: String,
    /// True if the provider may have a private IP address.
    pub(crate) private: bool,
    /// The provider's credentials. With `auth`, this is one placeholder named after the cloud, which is not
    /// written.
    pub(crate) keys: Vec<Credential>,
    pub(crate) auth: Option<CloudAuth>,
    /// The models that the provider serves without an entry in `models`: names, or patterns with `*`.
    pub(crate) models: Vec<String>,
    pub(crate) network: Network,
    pub(crate) limits: Limits,
}

/// Connection settings of a provider.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Network {
    /// Timeout for the first byte of the response.
    pub(crate) first_byte: Option<String>,
    /// The timeout for the first byte of a stream, if it differs from `first_byte`.
    pub(crate) stream_first_byte: Option<String>,
    pub(crate) idle: Option<String>,
    pub(crate) retries: Option<u64>,
    /// The delay before the first retry, in milliseconds.
    pub(crate) backoff_min: Option<u64>,
    pub(crate) backoff_max: Option<u64>,
    /// CA certificates in PEM, or an `env.` or `file.` reference to them.
    pub(crate) ca: Option<String>,
    /// An `env.` or `file.` reference to a client certificate with its key.
    pub(crate) identity: Option<String>,
    pub(crate) proxy: Option<String>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) parameters: Block,
    pub(crate) retry_rules: Vec<YamlValue>,
    /// Further fields of the provider whose values are words, such as `http2`.
    pub(crate) options: Vec<(&'static str, &'static str)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Credential {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) weight: u64,
    /// The models that the credential may be used for, or `None` for all models.
    pub(crate) models: Option<Vec<String>>,
    pub(crate) comment: String,
}

impl Credential {
    /// A credential for all models, with weight 1.
    pub(crate) fn new(name: &str, value: &str, comment: &str) -> Self {
        Credential {
            name: name.to_owned(),
            value: value.to_owned(),
            weight: 1,
            models: None,
            comment: comment.to_owned(),
        }
    }

    /// Returns the placeholder credential of a provider with `auth`, which is named after the cloud.
    pub(crate) fn of_cloud(auth: &CloudAuth) -> Self {
        Self::new(auth.kind, "", "")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    /// Position at which the source first names the model.
    pub(crate) at: SourcePosition,
    pub(crate) name: String,
    pub(crate) provider: String,
    /// The provider's name for the model, if it differs.
    pub(crate) upstream: Option<String>,
    /// The `base_model` behind a deployment or inference profile, if Tyr cannot derive it from `listed`.
    pub(crate) base: Option<String>,
    /// The model's own price, or `None` to use the price list.
    pub(crate) price: Option<Price>,
    /// The name in the price list, if Tyr does not find it automatically.
    pub(crate) listed: Option<String>,
    /// A YAML comment that explains a price which the source has not stated.
    pub(crate) comment: &'static str,
    pub(crate) max_output_tokens: Option<u64>,
    pub(crate) parameters: Block,
    pub(crate) limits: Limits,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Price {
    Free,
    Table(Prices),
}

/// Limits that apply to each end user.
#[derive(Debug, Default)]
pub(crate) struct Users {
    /// The headers with the user's name, in order of precedence.
    pub(crate) headers: Vec<String>,
    pub(crate) required: bool,
    pub(crate) limits: Limits,
}

/// A customer or a team.
#[derive(Debug, Default)]
pub(crate) struct Owner {
    pub(crate) name: String,
    pub(crate) comment: String,
    pub(crate) customer: Option<String>,
    /// The providers that the owner's keys may use at most, or `None` for no restriction.
    pub(crate) providers: Option<Vec<Grant>>,
    pub(crate) guardrails: Vec<String>,
    pub(crate) limits: Limits,
}

#[derive(Debug, Default)]
pub(crate) struct VirtualKey {
    pub(crate) name: String,
    pub(crate) comment: String,
    pub(crate) value: String,
    /// The hash of the key, which is written instead of `value` if the source stores only the hash.
    pub(crate) sha256: Option<String>,
    pub(crate) guardrails: Vec<String>,
    pub(crate) team: Option<String>,
    pub(crate) customer: Option<String>,
    pub(crate) active: bool,
    pub(crate) expires_at: Option<String>,
    pub(crate) grants: Vec<Grant>,
    /// The MCP tools that the key may call, as `server/tool` or `server/*`.
    pub(crate) tools: Vec<String>,
    /// The maximum rounds of tool calls, if Tyr itself runs the key's MCP tools in model requests.
    pub(crate) tool_rounds: Option<u64>,
    pub(crate) access_profile: Option<String>,
    pub(crate) cache_ttl: Option<String>,
    pub(crate) log_content: bool,
    pub(crate) limits: Limits,
}

#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) provider: String,
    /// The provider's models that the grant allows, or `None` for all models.
    pub(crate) models: Option<Vec<String>>,
    pub(crate) weight: u64,
    pub(crate) limits: Limits,
}

impl Grant {
    /// Allows all models of a provider, with weight 1 and without limits.
    pub(crate) fn new(provider: &str) -> Self {
        Grant {
            provider: provider.to_owned(),
            models: None,
            weight: 1,
            limits: Limits::default(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Rule {
    pub(crate) name: String,
    pub(crate) comment: String,
    pub(crate) scope: &'static str,
    pub(crate) subject: Option<String>,
    pub(crate) priority: u64,
    pub(crate) when: String,
    pub(crate) targets: Vec<Target>,
    pub(crate) fallbacks: Vec<String>,
    pub(crate) chain: bool,
    pub(crate) disabled: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Target {
    pub provider: Option<String>,
    pub model: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) weight: u64,
}
