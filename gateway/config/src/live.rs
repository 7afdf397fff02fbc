//! The configuration that the request path reads: an immutable [`LiveConfig`], replaced as a whole.
//!
//! Only `gateway_entities` replaces it, one change at a time. A request loads it once and keeps it
//! until it ends, so a reload never changes a request in flight.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use gateway_mcp::{McpConfig, ToolRedaction};
use gateway_net::upstream::{Secret, Upstream};
use gateway_protocol::vendor::Profile;
use http::{HeaderValue, Uri};
use policy::{
    CounterTable, KeyHash, Model, ModelId, Price, PriceMultiplier, ProviderId, Snapshot, Timestamp,
};
use rpds::RedBlackTreeMapSync;
use serde_json::{Map, Value};

use crate::encryption::DerivedKey;
use crate::file::{AlertKind, McpApproval};
use crate::index::EntityKind;
use crate::permissions::{Permissions, ScopedPermissions};
use crate::prices::{ListedModel, PriceQuery, Pricing, is_same_model};
use crate::prompts::PromptLibrary;
use crate::sso::Issuer;
use crate::users::{JwksCache, UserResolver, WorkloadResolver};
use crate::{DanglingReferences, EntityIndex, MemoryGrant, MemoryPool, MemoryUse, RedactedFile};

/// Everything a request needs, resolved from one revision of the configuration.
/// A clone shares all parts.
#[derive(Clone, Debug)]
pub struct LiveConfig {
    /// The keys, permissions, limits, routing rules and prices that decide each request.
    pub policy: Snapshot,
    /// How to reach each provider; the index is `ProviderId.0`.
    pub upstreams: Arc<[Arc<Upstream>]>,
    /// What each model accepts at its provider; the index is `ModelId.0`.
    pub profiles: Arc<[Profile]>,
    /// The counters of all limits.
    pub counters: Arc<CounterTable>,
    /// Limits on what a client may send.
    pub bounds: RequestBounds,
    /// The HTTP status for an exhausted budget. `None` uses the default of the client's protocol.
    pub budget_status: Option<u16>,
    /// The fraction of successful requests that the access log records, from 0 to 1.
    pub access_log_sample: f64,
    /// How many teams may have their own metrics, or `None` if team metrics are disabled.
    pub max_teams_in_metrics: Option<usize>,
    /// The origins of web pages that may read responses.
    pub cors: Arc<[HeaderValue]>,
    /// Finds the end user of a request.
    pub users: Arc<UserResolver>,
    /// Maps the tokens of workloads to virtual keys.
    pub workloads: Arc<WorkloadResolver>,
    /// The price list, for models whose price the configuration does not set.
    pub pricing: Pricing,
    /// The models that the operator's own servers have reported.
    pub discovered: Arc<DiscoveredModels>,
    /// The prompts that requests may use.
    pub prompts: Arc<PromptLibrary>,
    /// Who may use the admin API.
    pub admin: Arc<AdminAccess>,
    /// Webhooks that receive alerts.
    pub alerts: Arc<[AlertChannel]>,
    /// The edge sites of the cluster. The `Arc` is replaced whenever the configuration is rebuilt, unless
    /// only virtual keys change.
    pub sites: Arc<cluster::hub::Sites>,
    /// Site tokens that a rotation has replaced, each valid until its expiry.
    pub former_site_tokens: Arc<cluster::hub::FormerTokens>,
    /// The MCP servers, and selections of their tools.
    pub mcp: Arc<McpConfig>,
    /// Guardrails, and the parameter and header changes of each model.
    pub content: Arc<crate::content::ContentConfig>,
    /// What is redacted from the arguments and results of MCP tools.
    pub tool_redaction: Arc<ToolRedaction>,
    /// The configuration file as `GET /api/config` shows it, secrets masked.
    pub redacted: Arc<RedactedFile>,
    /// The pool from which large tasks reserve memory before they allocate; see [`LiveConfig::memory_grant`].
    pub memory: Arc<MemoryPool>,
    /// The unresolved entities of the file and the store, as the admin API reads and writes them.
    pub entries: EntityIndex,
    /// Virtual keys that name entities unknown to this node, and why. In `policy`
    /// they are inactive.
    pub unresolved: RedBlackTreeMapSync<Arc<str>, Arc<str>>,
    /// The names that stored entities refer to but this node does not have, such as a removed provider.
    pub dangling: DanglingReferences,
    /// Why this node cannot use the entities, other than virtual keys, that another process has stored. They
    /// may conflict with its own file, for example. `None` if all are in use.
    pub entity_conflict: Option<Arc<str>>,
}

/// By provider and model: the number of tokens at which the server cuts a prompt, if that is known.
pub type DiscoveredModels = BTreeMap<Arc<str>, BTreeMap<String, Option<u64>>>;

/// Everything needed to send a request to one model: its provider's connections, its capabilities, and the
/// configured changes to parameters and headers.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    pub model: &'a Model,
    pub upstream: &'a Upstream,
    pub profile: &'a Profile,
    pub changes: Option<&'a Arc<crate::content::RequestChanges>>,
}

impl LiveConfig {
    /// Returns an empty reservation of memory. Work that needs much memory must grow it before it allocates.
    pub fn memory_grant(&self, usage: MemoryUse) -> MemoryGrant {
        self.memory.grant(usage, self.bounds.max_memory)
    }

    pub fn destination(&self, id: ModelId) -> Destination<'_> {
        let model = self.policy.model(id);
        Destination {
            model,
            upstream: &self.upstreams[usize::from(model.provider.0)],
            profile: &self.profiles[id.0 as usize],
            changes: self.content.changes(id),
        }
    }

    /// Returns the keys that verify the tokens of users and workloads, for each issuer.
    pub fn token_keys(&self) -> Vec<Arc<JwksCache>> {
        self.workloads.keys().chain(self.users.keys()).collect()
    }

    /// Returns true if every stored entity is in effect as it was written.
    pub fn has_all_entities(&self) -> bool {
        self.entity_conflict.is_none()
            && self.unresolved.is_empty()
            && self.dangling.is_empty()
            && !self.entries.bundle().is_rejected()
    }

    /// Decides at random whether the access log records a request. Failed requests are always recorded.
    pub fn logs_request(&self, is_success: bool) -> bool {
        let sample = self.access_log_sample;
        !is_success || sample >= 1.0 || rand::random::<f64>() < sample
    }

    /// Models whose price is not known, as `provider/model`; they are not served.
    pub fn unpriced(&self) -> impl Iterator<Item = String> {
        let models = self.policy.models().iter();
        let unpriced = models.filter(|model| !model.price.is_known());
        unpriced.map(|model| {
            let provider = &self.policy.provider(model.provider).name;
            format!("{provider}/{}", model.name)
        })
    }

    /// Returns true if the admin API has an approval for a call. `tool` is written as `server/tool`.
    pub fn approves(
        &self,
        key: &str,
        tool: &str,
        arguments: Option<&Map<String, Value>>,
        now: Timestamp,
    ) -> bool {
        // The key was removed or replaced, but the store has not deleted its approvals yet.
        if !self.entries.unsaved_key_events(key).is_empty() {
            return false;
        }
        let approvals = self.entries.all_stored(EntityKind::McpApproval);
        let approvals =
            approvals.map(|(_, stored)| serde_json::from_str::<McpApproval>(&stored.body));
        approvals
            .flatten()
            .any(|approval| approval.covers(key, tool, arguments, now))
    }

    /// Returns the models of a provider that have an entry in `models`. They come first in the
    /// snapshot, so the search stops before the thousands of models from the price list.
    pub fn entries_of(&self, provider: ProviderId) -> impl Iterator<Item = &Model> + Clone {
        let models = self.policy.models().iter();
        let entries = models.take_while(|model| !model.is_implicit);
        entries.filter(move |model| model.provider == provider)
    }

    /// Returns the price of the model with this upstream name: from the configuration, else from the
    /// price list.
    pub fn price_of(&self, provider: ProviderId, upstream_name: &str) -> Option<Cow<'_, Price>> {
        let models = self
            .entries_of(provider)
            .filter(|model| model.price.is_known());
        let exact = models
            .clone()
            .find(|model| *model.upstream_name == *upstream_name);
        let configured = exact.or_else(|| {
            let mut models = models;
            models.find(|model| is_same_model(&model.upstream_name, upstream_name))
        });
        if let Some(model) = configured {
            return Some(Cow::Borrowed(&model.price));
        }
        let listed = self
            .listed(provider, upstream_name)?
            .price_at(self.pricing.applied_at);
        Some(match self.price_multiplier(provider) {
            Some(multiplier) => Cow::Owned(listed.times(multiplier)),
            None => Cow::Borrowed(listed),
        })
    }

    /// Returns the provider's `price_multiplier`. The model prices in `policy` already include it.
    pub fn price_multiplier(&self, provider: ProviderId) -> Option<PriceMultiplier> {
        *self.pricing.multipliers.get(usize::from(provider.0))?
    }

    /// Returns true if the price list has this name, or has a model of this name for any provider.
    pub fn is_listed(&self, name: &str) -> bool {
        let mut providers = (0..=u16::MAX).take(self.policy.providers().len());
        self.pricing.list.entry(name).is_some()
            || providers.any(|id| self.listed(ProviderId(id), name).is_some())
    }

    /// The name of a provider's vendor in price lists, if it is known.
    fn vendor(&self, provider: ProviderId) -> Option<&'static str> {
        *self.pricing.vendors.get(usize::from(provider.0))?
    }

    /// What the price list says about a model that a provider knows by this name.
    fn listed(&self, provider: ProviderId, upstream_name: &str) -> Option<&ListedModel> {
        let vendor = self.vendor(provider);
        let provider = self.policy.provider(provider);
        let wanted = PriceQuery {
            catalogue_name: None,
            vendor,
            provider: &provider.name,
            dialect: provider.dialect,
            upstream_name,
        };
        let hub_list = self.entries.bundle().price_list(&provider.name);
        let hub_list = hub_list.filter(|_| self.pricing.source.is_none());
        hub_list.unwrap_or(&self.pricing.list).find(&wanted)
    }

    /// Returns the models in use that have a retirement date. A model is in use if it has an entry, or
    /// if `had_requests` returns true for its provider and name.
    pub fn retiring(
        &self,
        had_requests: impl Fn(&str, &str) -> bool,
    ) -> impl Iterator<Item = Retirement<'_>> {
        let models = self.policy.models().iter();
        models.filter_map(move |model| {
            let day = model.retires.as_deref()?;
            let provider = &*self.policy.provider(model.provider).name;
            let is_used = !model.is_implicit || had_requests(provider, &model.name);
            let listed = self.listed(model.provider, &model.base_model);
            is_used.then(|| Retirement {
                provider,
                model: &model.name,
                day,
                successor: listed.and_then(|listed| listed.facts.successor.as_deref()),
            })
        })
    }
}

/// A vendor's announcement that it will retire a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retirement<'a> {
    pub provider: &'a str,
    pub model: &'a str,
    /// The first day on which requests may fail, as `2027-01-14`.
    pub day: &'a str,
    /// The model that the vendor recommends instead.
    pub successor: Option<&'a str>,
}

impl fmt::Display for Retirement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} on {}", self.provider, self.model, self.day)?;
        match self.successor {
            Some(successor) => write!(f, " (successor: {successor})"),
            None => Ok(()),
        }
    }
}

/// Limits on one request, from `server`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestBounds {
    /// Largest decoded body in bytes.
    pub max_body: u64,
    /// Maximum total size of the request bodies in memory, in bytes.
    pub max_held_bodies: u64,
    /// Maximum number of concurrent requests.
    pub max_requests: u64,
    /// How long new requests may wait for a thread before that thread sheds load.
    pub max_thread_delay: std::time::Duration,
    /// New requests are refused while the process uses more memory than this, in bytes.
    pub max_memory: u64,
    /// Slowest accepted upload in bytes per second, checked after ten seconds.
    pub body_min_rate: u64,
    /// Deepest nesting of a JSON body.
    pub max_json_depth: usize,
    /// Maximum number of values in a JSON body that is parsed into a tree, where each takes hundreds of
    /// bytes.
    pub max_json_values: usize,
    /// A client that reads nothing for this long is disconnected.
    pub write_stall: std::time::Duration,
    /// Silence on a stream after which a keep-alive comment is sent.
    pub keep_alive: std::time::Duration,
}

/// A webhook that receives alerts.
#[derive(Clone, Debug)]
pub struct AlertChannel {
    /// The webhook's name in logs.
    pub name: Arc<str>,
    /// The URL to which alerts are posted.
    pub url: Uri,
    /// The key that signs messages. Without it, they are unsigned.
    pub secret: Option<Secret>,
    pub format: crate::file::AlertFormat,
    /// If set, the webhook receives only the alerts about these teams.
    pub teams: Option<Vec<String>>,
    /// The kinds of alerts that the webhook receives.
    pub on: BTreeSet<AlertKind>,
    /// True if the URL may resolve to a loopback or private address.
    pub allow_private: bool,
}

/// Access to the admin API. Default: none.
#[derive(Clone, Default)]
pub struct AdminAccess {
    /// The admin tokens from both the file and the store.
    pub tokens: Vec<AdminToken>,
    /// The OpenID Connect issuers with which people sign in.
    pub issuers: Vec<Arc<Issuer>>,
    /// The URL of the admin port for browsers, if it differs from the address.
    pub public_url: Option<String>,
    /// The key with which all nodes sign session cookies. `None` without `encryption.keys`.
    pub session_key: Option<DerivedKey>,
}

impl AdminAccess {
    pub fn token(&self, name: &str) -> Option<&AdminToken> {
        self.tokens.iter().find(|token| *token.name == *name)
    }

    pub fn issuer(&self, name: &str) -> Option<&Arc<Issuer>> {
        self.issuers.iter().find(|issuer| *issuer.name == *name)
    }
}

/// A bearer token of the admin API, with its resolved permissions.
#[derive(Clone, Debug)]
pub struct AdminToken {
    /// The name in the audit log.
    pub name: Arc<str>,
    /// The name of the token's role.
    pub role: Arc<str>,
    /// What the bearer may do: the role's permissions, capped by the token's `ceiling` list.
    pub rights: Permissions,
    /// The permissions of a role that is limited to teams or customers. `rights` is then empty.
    pub scoped: Option<ScopedPermissions>,
    /// SHA-256 of the token; the token itself is not kept.
    pub hash: KeyHash,
    /// The `owner` from the file. For a stored token, [`LiveConfig::token_holders`] finds the owner.
    pub owner: Option<String>,
    /// The token is refused from this time on. `None` if it never expires.
    pub expires_at: Option<Timestamp>,
}

impl fmt::Debug for AdminAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.tokens.iter().map(|token| &token.name))
            .finish()
    }
}
