//! The base of a snapshot: the configuration without virtual keys, and its indexes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::{Pause, ReservedModels};
use crate::model::{Model, ModelId, Provider, ProviderId};
use crate::name_pattern::undated;
use crate::route::Nearness;
use crate::rule::RuleSet;
use crate::scope::{Customer, Scope, Team};
use crate::tools::{ToolPattern, ToolServer};
use crate::user_limits::UserLimits;

/// Everything in a snapshot except virtual keys. IDs are indexes into these
/// lists; names are unique within each list.
#[derive(Debug, Default)]
pub struct BaseConfig {
    /// Providers, by `ProviderId`.
    pub providers: Vec<Provider>,
    /// The names of the providers that no key may use on this node.
    pub closed_providers: Vec<Arc<str>>,
    /// Providers and models that get no requests for a time.
    pub pauses: Vec<Pause>,
    /// Models that only some teams may use.
    pub reserved: Vec<ReservedModels>,
    /// Models, by `ModelId`.
    pub models: Vec<Model>,
    /// Aliases, each with its models in order.
    pub aliases: Vec<(Arc<str>, Vec<ModelId>)>,
    /// Limits that apply to a bare model name across all providers.
    pub model_scopes: Vec<Arc<Scope>>,
    pub teams: Vec<Team>,
    pub customers: Vec<Customer>,
    /// Limits of each end user.
    pub users: Option<UserLimits>,
    /// Limits of the whole gateway.
    pub global: Option<Arc<Scope>>,
    pub rules: RuleSet,
    /// Groups of tools by name.
    pub tool_groups: Vec<(Arc<str>, Vec<ToolPattern>)>,
    pub tool_servers: Vec<ToolServer>,
    /// The node's region; `None` = not configured.
    pub region: Option<Arc<str>>,
}

/// A `BaseConfig` with the indexes that lookups by name need.
#[derive(Debug, Default)]
pub(super) struct IndexedBase {
    pub(super) providers: Vec<Provider>,
    pub(super) closed_providers: Vec<Arc<str>>,
    pub(super) pauses: Vec<Pause>,
    pub(super) reserved: Vec<ReservedModels>,
    pub(super) models: Vec<Model>,
    pub(super) provider_names: HashMap<Arc<str>, ProviderId>,
    pub(super) names: BTreeMap<Arc<str>, Vec<ModelId>>,
    pub(super) qualified: HashMap<Box<str>, ModelId>,
    pub(super) aliases: BTreeMap<Arc<str>, Vec<ModelId>>,
    pub(super) model_scopes: HashMap<Arc<str>, Arc<Scope>>,
    /// The entries of `model_scopes` that apply to each model, by `ModelId`; empty if there are none.
    pub(super) scopes_by_model: Vec<Vec<Arc<Scope>>>,
    pub(super) teams: HashMap<Arc<str>, Team>,
    pub(super) customers: HashMap<Arc<str>, Customer>,
    pub(super) users: Option<UserLimits>,
    pub(super) global: Option<Arc<Scope>>,
    pub(super) rules: RuleSet,
    pub(super) tool_groups: HashMap<Arc<str>, Vec<ToolPattern>>,
    pub(super) tool_servers: BTreeMap<Arc<str>, ToolServer>,
    pub(super) region: Option<Arc<str>>,
    /// Whether each provider is in the node's region, by `ProviderId`; empty if regions do not affect the
    /// order.
    pub(super) nearness: Vec<Nearness>,
}

impl IndexedBase {
    pub(super) fn new(parts: BaseConfig) -> Self {
        let qualified = qualified_names(&parts);
        let aliases: BTreeMap<Arc<str>, Vec<ModelId>> = parts.aliases.into_iter().collect();
        let names = bare_names(&parts.models, &qualified, &aliases);
        let provider_names = (0..=u16::MAX)
            .zip(&parts.providers)
            .map(|(index, provider)| (Arc::clone(&provider.name), ProviderId(index)))
            .collect();
        Self {
            scopes_by_model: scopes_by_model(&parts.models, &parts.model_scopes),
            nearness: nearness(parts.region.as_ref(), &parts.providers),
            region: parts.region,
            closed_providers: parts.closed_providers,
            pauses: parts.pauses,
            reserved: parts.reserved,
            provider_names,
            names,
            qualified,
            aliases,
            model_scopes: by_name(parts.model_scopes, |scope| &scope.entity),
            teams: by_name(parts.teams, |team| &team.name),
            customers: by_name(parts.customers, |customer| &customer.name),
            providers: parts.providers,
            models: parts.models,
            users: parts.users,
            global: parts.global,
            rules: parts.rules,
            tool_groups: parts.tool_groups.into_iter().collect(),
            tool_servers: by_name(parts.tool_servers, |server| &server.name),
        }
    }
}

fn by_name<T, M: FromIterator<(Arc<str>, T)>>(entities: Vec<T>, name: fn(&T) -> &Arc<str>) -> M {
    let entry = |entity: T| (Arc::clone(name(&entity)), entity);
    entities.into_iter().map(entry).collect()
}

fn ids(models: &[Model]) -> impl Iterator<Item = (ModelId, &Model)> {
    (0..=u32::MAX).map(ModelId).zip(models)
}

/// All models by `provider/name`.
fn qualified_names(parts: &BaseConfig) -> HashMap<Box<str>, ModelId> {
    let models = ids(&parts.models).map(|(id, model)| {
        let provider = &parts.providers[usize::from(model.provider.0)].name;
        (format!("{provider}/{}", model.name).into_boxed_str(), id)
    });
    models.collect()
}

/// Indexes the models by their bare names. An implicit model gets its bare name only if no alias, full model
/// name or entry for a different model uses that name. So a second provider of a model joins the first, but
/// an entry that redirects a name keeps that name.
fn bare_names(
    models: &[Model],
    qualified: &HashMap<Box<str>, ModelId>,
    aliases: &BTreeMap<Arc<str>, Vec<ModelId>>,
) -> BTreeMap<Arc<str>, Vec<ModelId>> {
    let mut names: BTreeMap<Arc<str>, Vec<ModelId>> = BTreeMap::new();
    for (id, model) in ids(models).filter(|(_, model)| !model.is_implicit) {
        names.entry(Arc::clone(&model.name)).or_default().push(id);
    }
    for (id, model) in ids(models).filter(|(_, model)| model.is_implicit) {
        let name = &model.name;
        let is_redirect = |id: &ModelId| {
            let other = &models[id.0 as usize];
            !other.is_implicit && undated(&other.identity) != undated(&model.identity)
        };
        let is_taken = names
            .get(name)
            .is_some_and(|ids| ids.iter().any(is_redirect))
            || aliases.contains_key(name)
            || qualified.contains_key(&**name);
        if !is_taken {
            names.entry(Arc::clone(name)).or_default().push(id);
        }
    }
    names
}

fn scopes_by_model(models: &[Model], scopes: &[Arc<Scope>]) -> Vec<Vec<Arc<Scope>>> {
    let of_model = |model: &Model| {
        let names = [&*model.name, &*model.identity, undated(&model.identity)];
        let named = scopes
            .iter()
            .filter(|scope| names.contains(&&*scope.entity));
        named.cloned().collect()
    };
    if scopes.is_empty() {
        Vec::new()
    } else {
        models.iter().map(of_model).collect()
    }
}

fn nearness(region: Option<&Arc<str>>, providers: &[Provider]) -> Vec<Nearness> {
    let of = |provider: &Provider| Nearness::between(region, provider.region.as_ref());
    let all: Vec<Nearness> = providers.iter().map(of).collect();
    if all.iter().all(|one| *one == Nearness::Anywhere) {
        Vec::new()
    } else {
        all
    }
}
