//! The parts of Tyr's configuration that a source determines. `write` writes the
//! file, `limits` converts rate limits and budgets, `price_lookup` finds prices.

mod access;
mod limits;
mod price_lookup;
mod write;

use super::cloud::CloudAuth;
use super::mcp::McpServer;
use super::price::Prices;
use super::source::{Notes, SourcePosition};
use super::yaml::{Block, YamlValue, plain};
pub(super) use limits::{BudgetNode, Limits};
pub(super) use price_lookup::{find_listed, listed_mode, listed_models, listed_part, vendor_of};

/// The settings to write. Absent settings have Tyr's defaults.
#[derive(Debug, Default)]
pub(super) struct ImportPlan {
    /// Comment lines at the top of the file.
    pub(super) head: Vec<String>,
    pub(super) server: Block,
    pub(super) store: Block,
    pub(super) retention: Block,
    pub(super) catalogue: Block,
    /// `admin` without its tokens.
    pub(super) admin: Block,
    /// `telemetry.otlp`.
    pub(super) otlp: Block,
    pub(super) alerts: Vec<YamlValue>,
    pub(super) mcp_servers: Vec<McpServer>,
    /// Name and secret reference of each token.
    pub(super) admin_tokens: Vec<(String, String)>,
    /// Secret references. The first key encrypts.
    pub(super) encryption_keys: Vec<String>,
    pub(super) providers: Vec<Provider>,
    pub(super) models: Vec<Model>,
    /// Name and choices of each alias.
    pub(super) aliases: Vec<(String, Vec<String>)>,
    pub(super) customers: Vec<Owner>,
    pub(super) teams: Vec<Owner>,
    pub(super) keys: Vec<VirtualKey>,
    pub(super) rules: Vec<(SourcePosition, Rule)>,
    pub(super) global: Limits,
    pub(super) users: Option<Users>,
    /// By model name without provider.
    pub(super) model_limits: Vec<(String, Limits)>,
    pub(super) cluster: Option<Block>,
}

impl ImportPlan {
    /// Uses the source's Postgres, in a schema that keeps Tyr's tables apart. Returns `store`.
    pub(super) fn share_postgres(&mut self, notes: &mut Notes, at: &SourcePosition) -> &mut Block {
        let why = "Tyr creates its tables in the schema `tyr` of this database and reads no others; \
                   remove `store` to use SQLite instead";
        notes.at(at, why);
        self.store
            .put("type", plain("postgres"))
            .put("schema", plain("tyr"))
    }
}

#[derive(Debug, Default)]
pub(super) struct Provider {
    pub(super) name: String,
    pub(super) kind: &'static str,
    /// Empty if it follows from the region in `auth`.
    pub(super) base_url: String,
    pub(super) comment: String,
    /// Allows a private address.
    pub(super) private: bool,
    /// With `auth`, there is one, which has the name of the cloud and is not written.
    pub(super) keys: Vec<Credential>,
    pub(super) auth: Option<CloudAuth>,
    /// Models that need no entry: names, or patterns with `*`.
    pub(super) models: Vec<String>,
    pub(super) network: Network,
    pub(super) limits: Limits,
}

/// Connection settings of a provider.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Network {
    /// Timeout for the first byte of the response.
    pub(super) first_byte: Option<String>,
    /// The same for streams, if it differs.
    pub(super) stream_first_byte: Option<String>,
    pub(super) idle: Option<String>,
    pub(super) retries: Option<u64>,
    /// In milliseconds.
    pub(super) backoff_min: Option<u64>,
    pub(super) backoff_max: Option<u64>,
    /// CA certificates in PEM, or a reference to them.
    pub(super) ca: Option<String>,
    pub(super) retry_rules: Vec<YamlValue>,
    /// Further fields of the provider whose values are words, such as `http2`.
    pub(super) options: Vec<(&'static str, &'static str)>,
}

#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) weight: u64,
    /// `None` allows all models.
    pub(super) models: Option<Vec<String>>,
    pub(super) comment: String,
}

// === impl Credential ===

impl Credential {
    /// What Tyr calls the credential of a provider with `auth`.
    pub(super) fn of_cloud(auth: &CloudAuth) -> Self {
        Credential {
            name: auth.kind.to_owned(),
            value: String::new(),
            weight: 1,
            models: None,
            comment: String::new(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Model {
    /// Position at which the source first names the model.
    pub(super) at: SourcePosition,
    pub(super) name: String,
    pub(super) provider: String,
    /// The provider's name for the model, if it differs.
    pub(super) upstream: Option<String>,
    /// The model behind a deployment or profile, if `listed` does not say it to Tyr.
    pub(super) base: Option<String>,
    /// `None` uses the price list.
    pub(super) price: Option<Price>,
    /// The name in the price list, if Tyr does not find it automatically.
    pub(super) listed: Option<String>,
    /// Why it has this price, if the source does not say it.
    pub(super) comment: &'static str,
    pub(super) max_output_tokens: Option<u64>,
    pub(super) limits: Limits,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Price {
    Free,
    Table(Prices),
}

/// Limits that apply to each end user.
#[derive(Debug, Default)]
pub(super) struct Users {
    /// The headers with the user's name, in order of precedence.
    pub(super) headers: Vec<String>,
    pub(super) required: bool,
    pub(super) limits: Limits,
}

/// A customer or a team.
#[derive(Debug, Default)]
pub(super) struct Owner {
    pub(super) name: String,
    pub(super) comment: String,
    pub(super) customer: Option<String>,
    pub(super) limits: Limits,
}

#[derive(Debug, Default)]
pub(super) struct VirtualKey {
    pub(super) name: String,
    pub(super) comment: String,
    pub(super) value: String,
    pub(super) team: Option<String>,
    pub(super) customer: Option<String>,
    pub(super) active: bool,
    pub(super) expires_at: Option<String>,
    pub(super) grants: Vec<Grant>,
    /// `server/tool` or `server/*`.
    pub(super) tools: Vec<String>,
    /// Set if Tyr runs the tools in requests to models.
    pub(super) tool_rounds: Option<u64>,
    pub(super) limits: Limits,
}

#[derive(Debug)]
pub(super) struct Grant {
    pub(super) provider: String,
    /// `None` allows all models.
    pub(super) models: Option<Vec<String>>,
    pub(super) weight: u64,
    pub(super) limits: Limits,
}

#[derive(Debug, Default)]
pub(super) struct Rule {
    pub(super) name: String,
    pub(super) comment: String,
    pub(super) scope: &'static str,
    pub(super) subject: Option<String>,
    pub(super) priority: u64,
    pub(super) when: String,
    pub(super) targets: Vec<Target>,
    pub(super) fallbacks: Vec<String>,
    pub(super) chain: bool,
    pub(super) disabled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Target {
    pub(super) provider: Option<String>,
    pub(super) model: Option<String>,
    pub(super) key: Option<String>,
    pub(super) weight: u64,
}
