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
    /// `server.outbound_proxy`.
    pub(crate) outbound_proxy: Block,
    pub(crate) store: Block,
    pub(crate) retention: Block,
    pub(crate) catalogue: Block,
    /// `admin` without its tokens.
    pub(crate) admin: Block,
    /// `telemetry.otlp`.
    pub(crate) otlp: Block,
    pub(crate) alerts: Vec<YamlValue>,
    pub(crate) mcp_servers: Vec<McpServer>,
    /// Name and secret reference of each token.
    pub(crate) admin_tokens: Vec<(String, String)>,
    /// Secret references. The first key encrypts.
    pub(crate) encryption_keys: Vec<String>,
    pub(crate) providers: Vec<Provider>,
    pub(crate) models: Vec<Model>,
    /// Name and choices of each alias.
    pub(crate) aliases: Vec<(String, Vec<String>)>,
    pub(crate) customers: Vec<Owner>,
    pub(crate) teams: Vec<Owner>,
    pub(crate) guardrails: Vec<YamlValue>,
    /// The provider of each guardrail that has one, and its name unless it is global.
    pub(crate) guardrail_providers: Vec<(String, Option<String>)>,
    pub(crate) access_profiles: Vec<YamlValue>,
    pub(crate) keys: Vec<VirtualKey>,
    pub(crate) rules: Vec<(SourcePosition, Rule)>,
    pub(crate) global: Limits,
    pub(crate) users: Option<Users>,
    /// By model name without provider.
    pub(crate) model_limits: Vec<(String, Limits)>,
    pub(crate) cluster: Option<Block>,
    /// The names and patterns of models that the source's clients request. They are not written.
    pub(crate) requested: Vec<(SourcePosition, String)>,
}

impl ImportPlan {
    /// Uses the source's Postgres, in a schema that keeps Tyr's tables apart. Returns `store`.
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
    /// Empty if it follows from the region in `auth`.
    pub(crate) base_url: String,
    pub(crate) comment: String,
    /// Allows a private address.
    pub(crate) private: bool,
    /// With `auth`, there is one, which has the name of the cloud and is not written.
    pub(crate) keys: Vec<Credential>,
    pub(crate) auth: Option<CloudAuth>,
    /// Models that need no entry: names, or patterns with `*`.
    pub(crate) models: Vec<String>,
    pub(crate) network: Network,
    pub(crate) limits: Limits,
}

/// Connection settings of a provider.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Network {
    /// Timeout for the first byte of the response.
    pub(crate) first_byte: Option<String>,
    /// The same for streams, if it differs.
    pub(crate) stream_first_byte: Option<String>,
    pub(crate) idle: Option<String>,
    pub(crate) retries: Option<u64>,
    /// In milliseconds.
    pub(crate) backoff_min: Option<u64>,
    pub(crate) backoff_max: Option<u64>,
    /// CA certificates in PEM, or a reference to them.
    pub(crate) ca: Option<String>,
    /// A reference to a client certificate with its key.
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
    /// `None` allows all models.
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

    /// What Tyr calls the credential of a provider with `auth`.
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
    /// The model behind a deployment or profile, if `listed` does not say it to Tyr.
    pub(crate) base: Option<String>,
    /// `None` uses the price list.
    pub(crate) price: Option<Price>,
    /// The name in the price list, if Tyr does not find it automatically.
    pub(crate) listed: Option<String>,
    /// Why it has this price, if the source does not say it.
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
    /// What its keys may use at most; `None` allows everything.
    pub(crate) providers: Option<Vec<Grant>>,
    pub(crate) guardrails: Vec<String>,
    pub(crate) limits: Limits,
}

#[derive(Debug, Default)]
pub(crate) struct VirtualKey {
    pub(crate) name: String,
    pub(crate) comment: String,
    pub(crate) value: String,
    /// Replaces `value` if the source has only the hash.
    pub(crate) sha256: Option<String>,
    pub(crate) guardrails: Vec<String>,
    pub(crate) team: Option<String>,
    pub(crate) customer: Option<String>,
    pub(crate) active: bool,
    pub(crate) expires_at: Option<String>,
    pub(crate) grants: Vec<Grant>,
    /// `server/tool` or `server/*`.
    pub(crate) tools: Vec<String>,
    /// Set if Tyr runs the tools in requests to models.
    pub(crate) tool_rounds: Option<u64>,
    pub(crate) access_profile: Option<String>,
    pub(crate) cache_ttl: Option<String>,
    pub(crate) log_content: bool,
    pub(crate) limits: Limits,
}

#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) provider: String,
    /// `None` allows all models.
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
