//! The names by which entities refer to each other.
//!
//! They are collected once per base and kept with it, so that a virtual key can be
//! validated later without reading the base again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gateway_protocol::vendor::model_identity;
use policy::{ModelId, ModelSelector, ProviderId};

use super::Checks;
use super::served::ModelPatterns;
use crate::file::{ConfigFile, ModelEntry};
use crate::index::EntityKind;
use crate::problem::FieldPath;

/// The names of all entities except virtual keys. A field that names another entity is checked against them.
#[derive(Debug, Default)]
pub struct EntityNames {
    providers: BTreeMap<Arc<str>, ProviderNames>,
    /// The model ids by provider and model name. An unknown provider can appear here too.
    models: BTreeMap<Arc<str>, BTreeMap<Arc<str>, ModelId>>,
    aliases: BTreeSet<Arc<str>>,
    /// Pairs of a provider and the `upstream_name` or `base_model` of one of its entries in `models`.
    upstream_names: Vec<(Arc<str>, Arc<str>)>,
    /// The providers in `hub.local_providers`, which only edge sites define.
    pub(super) local_providers: BTreeSet<String>,
    pub(crate) is_site: bool,
    /// True if these are the names of a site's file together with those of its hub.
    pub(super) has_bundle: bool,
    pub(super) can_encrypt: bool,
    pub(super) issuers: BTreeSet<Arc<str>>,
    pub(super) guardrails: BTreeSet<Arc<str>>,
    pub(super) exposures: super::exposure::Exposures,
    pub(super) access_profiles: BTreeMap<Arc<str>, crate::file::AccessProfile>,
    pub memberships: super::membership::Memberships,
    pub team_tags: gateway_telemetry::tags::TeamTags,
    pub(super) teams: BTreeSet<Arc<str>>,
    pub(super) customers: BTreeSet<Arc<str>>,
    pub(super) mcp_servers: BTreeSet<Arc<str>>,
    pub(super) mcp_tool_groups: BTreeSet<Arc<str>>,
    /// The positions in `models` of all entries that are models, in order of their id.
    pub(super) entries: Vec<usize>,
    /// The number of models that only `providers[].models` names. Their ids follow those of the entries in
    /// `models`.
    implicit: u32,
    /// The models that only `providers[].models` names, and that the price list lacks.
    unlisted: BTreeSet<ModelId>,
    /// The patterns in `providers[].models`, by provider.
    patterns: BTreeMap<Arc<str>, ModelPatterns>,
}

#[derive(Debug)]
struct ProviderNames {
    id: ProviderId,
    credentials: BTreeSet<Arc<str>>,
}

impl EntityNames {
    pub(super) fn provider(&self, name: &str) -> Option<ProviderId> {
        self.providers.get(name).map(|provider| provider.id)
    }

    pub(crate) fn has_provider(&self, name: &str) -> bool {
        self.providers.contains_key(name)
    }

    pub(super) fn provider_names(&self) -> impl Iterator<Item = &str> {
        self.providers.keys().map(|name| &**name)
    }

    pub(super) fn has_credential(&self, provider: &str, name: &str) -> bool {
        let provider = self.providers.get(provider);
        provider.is_some_and(|provider| provider.credentials.contains(name))
    }

    pub(super) fn credentials_of(&self, provider: &str) -> impl Iterator<Item = &str> {
        let provider = self.providers.get(provider).into_iter();
        provider.flat_map(|provider| provider.credentials.iter().map(|name| &**name))
    }

    /// Returns true if other entities may refer to this model: the provider has it, or a pattern in its
    /// `models` matches the name, so that it may serve it with another price list.
    pub(crate) fn has(&self, provider: &str, model: &str) -> bool {
        let patterns = self.patterns.get(provider);
        self.model(provider, model).is_some() || patterns.is_some_and(|it| it.cover(model))
    }

    /// Returns true if a provider may serve the model, but the price list lacks it.
    pub(super) fn is_unlisted(&self, provider: &str, model: &str) -> bool {
        let patterns = self.patterns.get(provider).filter(|it| it.is_list_known);
        patterns.is_some_and(|patterns| match self.model(provider, model) {
            Some(id) => self.unlisted.contains(&id),
            None => model != "*" && patterns.cover(model),
        })
    }

    /// Records a provider's `models` patterns, which let it serve models that have no entry of their own.
    pub(super) fn cover(&mut self, provider: &str, patterns: ModelPatterns) {
        self.patterns.insert(text(provider), patterns);
    }

    /// Adds a model that only `providers[].models` names, and returns its name. Returns `None` if the
    /// provider already has that model.
    pub(super) fn add(&mut self, provider: &str, model: &str, is_listed: bool) -> Option<Arc<str>> {
        if self.model(provider, model).is_some() {
            return None;
        }
        let entries = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        let id = ModelId(entries.saturating_add(self.implicit));
        self.implicit += 1;
        if !is_listed {
            self.unlisted.insert(id);
        }
        let name = text(model);
        let models = self.models.entry(text(provider)).or_default();
        models.insert(Arc::clone(&name), id);
        Some(name)
    }

    pub(super) fn models_of(&self, provider: &str) -> impl Iterator<Item = &str> {
        let models = self.models.get(provider).into_iter();
        models.flat_map(|models| models.keys().map(|name| &**name))
    }

    /// All (provider, model) pairs.
    pub(crate) fn models(&self) -> impl Iterator<Item = (&str, &str)> {
        self.models
            .iter()
            .flat_map(|(provider, models)| models.keys().map(|model| (&**provider, &**model)))
    }

    pub(super) fn model(&self, provider: &str, model: &str) -> Option<ModelId> {
        self.models.get(provider)?.get(model).copied()
    }

    /// Looks up a `provider/model` name. It is split at the first slash, because the
    /// names of models may contain more.
    pub(super) fn qualified(&self, name: &str) -> Option<ModelId> {
        let (provider, model) = name.split_once('/')?;
        self.model(provider, model)
    }

    /// Returns true if other entities may refer to this `provider/model`.
    pub(super) fn has_qualified(&self, name: &str) -> bool {
        let parts = name.split_once('/');
        parts.is_some_and(|(provider, model)| self.has(provider, model))
    }

    /// Returns true if any provider has a model of this name.
    pub(super) fn has_bare(&self, model: &str) -> bool {
        let mut providers = self.models.keys().chain(self.patterns.keys());
        providers.any(|provider| self.has(provider, model))
    }

    /// Returns true if a pattern in the `models` of a limit may cover any model.
    pub(super) fn has_match(&self, pattern: &str) -> bool {
        let may_serve = |provider: &str, model: &str| {
            self.has(provider, model) && !self.is_unlisted(provider, model)
        };
        self.has_alias(pattern)
            || self
                .provider_names()
                .any(|provider| may_serve(provider, pattern))
            || pattern
                .split_once('/')
                .is_some_and(|(provider, model)| may_serve(provider, model))
            || self
                .all_names()
                .any(|(provider, model)| ModelSelector::matches(pattern, provider, model))
            || self.all_names().any(|(provider, model)| {
                ModelSelector::matches(pattern, provider, &model_identity(model))
            })
    }

    /// Returns true if `name` is the provider-independent name (`model_identity`) of any model, with or
    /// without its release date.
    pub(super) fn has_identity(&self, name: &str) -> bool {
        let mut identities = self.all_names().map(|(_, model)| model_identity(model));
        identities.any(|identity| identity == name || policy::undated(&identity) == name)
    }

    /// Each provider with the names of its models, in Tyr and upstream.
    fn all_names(&self) -> impl Iterator<Item = (&str, &str)> {
        let upstream = self.upstream_names.iter();
        upstream
            .map(|(provider, name)| (&**provider, &**name))
            .chain(self.models())
    }

    /// Returns true if an entry of `models` has this bare or full name, so that no alias or other entry
    /// may use it.
    pub(super) fn is_of_entry(&self, name: &str) -> bool {
        let is_entry = |id: &ModelId| (id.0 as usize) < self.entries.len();
        let mut bare = self.models.values().filter_map(|models| models.get(name));
        bare.any(is_entry) || self.is_full_name_of_entry(name)
    }

    pub(super) fn is_full_name_of_entry(&self, name: &str) -> bool {
        let entries = self.entries.len();
        self.qualified(name)
            .is_some_and(|id| (id.0 as usize) < entries)
    }

    pub(super) fn bare_names(&self) -> impl Iterator<Item = &str> {
        self.models().map(|(_, model)| model)
    }

    pub(super) fn has_alias(&self, name: &str) -> bool {
        self.aliases.contains(name)
    }

    pub(super) fn alias_names(&self) -> impl Iterator<Item = &str> {
        self.aliases.iter().map(|name| &**name)
    }

    pub(crate) fn has_team(&self, name: &str) -> bool {
        self.teams.contains(name)
    }

    pub(crate) fn has_customer(&self, name: &str) -> bool {
        self.customers.contains(name)
    }
}

/// Collects the names. Reports duplicate models, and entries that are neither model
/// nor alias.
pub(super) fn names(checks: &mut Checks<'_>, file: &ConfigFile) -> EntityNames {
    let mut names = EntityNames {
        customers: file
            .customers
            .iter()
            .map(|customer| text(&customer.name))
            .collect(),
        mcp_servers: file.mcp_servers.iter().map(|it| text(&it.name)).collect(),
        mcp_tool_groups: file
            .mcp_tool_groups
            .iter()
            .map(|group| text(&group.name))
            .collect(),
        local_providers: file
            .hub
            .iter()
            .flat_map(|hub| hub.local_providers.clone())
            .collect(),
        is_site: file.site.is_some(),
        can_encrypt: file.site.is_some() || !file.encryption.keys.is_empty(),
        issuers: file
            .governance
            .issuers
            .iter()
            .map(|issuer| text(&issuer.name))
            .collect(),
        guardrails: file.guardrails.iter().map(|it| text(&it.name)).collect(),
        exposures: super::exposure::Exposures::new(file),
        access_profiles: file
            .access_profiles
            .iter()
            .map(|it| (text(&it.name), it.clone()))
            .collect(),
        ..EntityNames::default()
    };
    add_teams(checks, &mut names, file);
    for (index, provider) in file.providers.iter().enumerate() {
        let id = ProviderId(u16::try_from(index).unwrap_or(u16::MAX));
        let credentials = provider.credential_names().map(text).collect();
        let provider = names.providers.entry(text(&provider.name));
        provider.or_insert(ProviderNames { id, credentials });
    }
    for (index, entry) in file.models.iter().enumerate() {
        let Some(provider) = provider_of_model(checks, index, entry) else {
            if entry.choices.is_some() && entry.provider.is_none() {
                names.aliases.insert(text(&entry.name));
            }
            continue;
        };
        let at = FieldPath::root().key("models").index(index);
        if !names.has_provider(provider) {
            let at = at.key("provider");
            if checks.missing_name(&at, EntityKind::Provider, provider, names.provider_names()) {
                continue;
            }
        }
        if let Some(twin) = names.model(provider, &entry.name) {
            let first = names.entries[twin.0 as usize];
            let first = checks.place(&FieldPath::root().key("models").index(first));
            let name = &entry.name;
            let message =
                format!("model '{name}' of provider '{provider}' is already defined at {first}");
            checks.problem(&at.key("name"), message);
            continue;
        }
        let id = ModelId(u32::try_from(names.entries.len()).unwrap_or(u32::MAX));
        let models = names.models.entry(text(provider)).or_default();
        models.insert(text(&entry.name), id);
        names.entries.push(index);
        for name in entry.upstream_name.iter().chain(&entry.base_model) {
            names.upstream_names.push((text(provider), text(name)));
        }
    }
    names
}

/// Leaves out a stored team whose customer is missing, because its keys would escape that customer's limits.
fn add_teams(checks: &mut Checks<'_>, names: &mut EntityNames, file: &ConfigFile) {
    for (index, team) in file.teams.iter().enumerate() {
        if let Some(customer) = team.customer.as_deref()
            && !names.has_customer(customer)
        {
            let at = FieldPath::root().key("teams").index(index).key("customer");
            if checks.missing_name(&at, EntityKind::Customer, customer, names.customers.iter()) {
                continue;
            }
        }
        names.teams.insert(text(&team.name));
    }
}

fn text(name: &str) -> Arc<str> {
    name.into()
}

/// Returns the provider of an entry that is a model. Reports an entry that is neither
/// model nor alias.
fn provider_of_model<'a>(
    checks: &mut Checks<'_>,
    index: usize,
    entry: &'a ModelEntry,
) -> Option<&'a str> {
    let at = FieldPath::root().key("models").index(index);
    match (&entry.provider, &entry.choices) {
        (Some(provider), None) => Some(provider),
        (None, Some(_)) => None,
        (Some(_), Some(_)) => {
            let message =
                "has both `provider` and `choices`: a model has a provider, an alias has choices";
            checks.problem(&at, message);
            None
        }
        (None, None) => {
            checks.problem(&at, "needs `provider` (a model) or `choices` (an alias)");
            None
        }
    }
}
