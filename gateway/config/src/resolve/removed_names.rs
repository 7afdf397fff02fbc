//! Finds virtual keys of the API that refer to entities which a new base removes.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::key_problem;
use super::names::EntityNames;
use super::unknown_name::model_cause;
use crate::index::{EntityIndex, EntityKind};
use crate::live::LiveConfig;
use crate::problem::{Finding, Problem};

/// Maximum number of keys that are reported individually.
const REPORTED_KEYS_MAX: usize = 20;

/// The names of the entities, other than virtual keys, that a change of the configuration removes.
#[derive(Default)]
struct RemovedNames {
    teams: BTreeSet<Arc<str>>,
    customers: BTreeSet<Arc<str>>,
    providers: Vec<Arc<str>>,
    /// (provider, model) pairs of providers that remain.
    models: Vec<(Arc<str>, Arc<str>)>,
    issuers: BTreeSet<Arc<str>>,
    guardrails: BTreeSet<Arc<str>>,
    access_profiles: BTreeSet<Arc<str>>,
    mcp_servers: BTreeSet<Arc<str>>,
    mcp_tool_groups: BTreeSet<Arc<str>>,
}

/// Reports each key of the API that would refer to a removed entity.
pub(super) fn problems(
    previous: Option<&LiveConfig>,
    names: &EntityNames,
    entries: &EntityIndex,
) -> Vec<Problem> {
    let keys = previous.into_iter().filter(|_| !names.is_site);
    let mut keys = keys.flat_map(|previous| keys_losing_a_reference(previous, names, entries));
    let mut problems: Vec<Problem> = keys
        .by_ref()
        .take(REPORTED_KEYS_MAX)
        .map(|(_, problem)| problem)
        .collect();
    let more = keys.count();
    if more > 0
        && let Some(last) = problems.last_mut()
    {
        last.message
            .push_str(&format!("; so would {more} more virtual keys"));
    }
    problems
}

/// Returns each stored key that refers to a name which `names` no longer has, with its problem. It
/// scans the keys only if some name was removed.
pub fn keys_losing_a_reference<'a>(
    previous: &'a LiveConfig,
    names: &EntityNames,
    entries: &'a EntityIndex,
) -> impl Iterator<Item = (Arc<str>, Problem)> + use<'a> {
    let lost = RemovedNames::between(previous.entries.names(), names);
    let keys = (!lost.is_empty()).then(|| previous.policy.keys());
    keys.into_iter().flatten().filter_map(move |key| {
        lost.named_by(&key)?;
        // Skip a key that already names something unknown. The snapshot has an outdated version of it, which
        // is rebuilt with the new configuration.
        if previous.unresolved.contains_key(&key.name) {
            return None;
        }
        // Check only the key's own fields. Its access profile is checked separately, and fields that
        // come from its person adapt to the change.
        let body = &entries.stored(EntityKind::VirtualKey, &key.name)?.body;
        let written: crate::file::VirtualKey = serde_json::from_str(body).ok()?;
        let mut own = policy::VirtualKey::clone(&key);
        own.grants.retain(|grant| {
            written
                .providers
                .iter()
                .any(|it| *it.name == *grant.provider)
        });
        own.team.take_if(|_| written.team.is_none());
        own.customer.take_if(|_| written.customer.is_none());
        if let Some(options) = &mut own.options
            && written.access_profile.is_none()
        {
            Arc::make_mut(options).access_profile = None;
        }
        own.tools.take_if(|_| written.mcp.is_none());
        let (pointer, finding) = lost.named_by(&own)?;
        let problem = key_problem(&key.name, pointer, finding);
        Some((Arc::clone(&key.name), problem))
    })
}

impl RemovedNames {
    fn between(before: &EntityNames, after: &EntityNames) -> Self {
        let own = |name: &str| -> Arc<str> { name.into() };
        let mut lost = RemovedNames {
            teams: &before.teams - &after.teams,
            customers: &before.customers - &after.customers,
            providers: before
                .provider_names()
                .filter(|name| !after.has_provider(name))
                .map(own)
                .collect(),
            models: Vec::new(),
            issuers: &before.issuers - &after.issuers,
            guardrails: &before.guardrails - &after.guardrails,
            access_profiles: before
                .access_profiles
                .keys()
                .filter(|name| !after.access_profiles.contains_key(*name))
                .cloned()
                .collect(),
            mcp_servers: &before.mcp_servers - &after.mcp_servers,
            mcp_tool_groups: &before.mcp_tool_groups - &after.mcp_tool_groups,
        };
        for (provider, model) in before.models() {
            if after.has_provider(provider) && !after.has(provider, model) {
                lost.models.push((own(provider), own(model)));
            }
        }
        lost
    }

    fn is_empty(&self) -> bool {
        self.teams.is_empty()
            && self.customers.is_empty()
            && self.providers.is_empty()
            && self.models.is_empty()
            && self.guardrails.is_empty()
            && self.issuers.is_empty()
            && self.access_profiles.is_empty()
            && self.mcp_servers.is_empty()
            && self.mcp_tool_groups.is_empty()
    }

    /// Returns where a key refers to a removed name, and the problem.
    fn named_by(&self, key: &policy::VirtualKey) -> Option<(&'static str, Finding)> {
        let lost = |pointer, kind: EntityKind, name: &str| {
            let message = format!("would lose its {} '{name}'", kind.words());
            Some((pointer, Finding::unknown_name(kind.named(name), message)))
        };
        if let Some(team) = key.team.as_ref().filter(|team| self.teams.contains(*team)) {
            return lost("/team", EntityKind::Team, team);
        }
        let customer = key.customer.as_ref();
        if let Some(name) = customer.filter(|name| self.customers.contains(*name)) {
            return lost("/customer", EntityKind::Customer, name);
        }
        let profile = key.access_profile();
        if let Some(name) = profile.filter(|name| self.access_profiles.contains(*name)) {
            return lost("/access_profile", EntityKind::AccessProfile, name);
        }
        let mut guardrails = key.options.iter().flat_map(|it| &it.content.guardrails);
        if let Some(name) = guardrails.find(|name| self.guardrails.contains(*name)) {
            return lost("/guardrails", EntityKind::Guardrail, name);
        }
        let mut issuers = key.identities().iter().map(|identity| &identity.issuer);
        if let Some(name) = issuers.find(|name| self.issuers.contains(*name)) {
            return lost("/identities", EntityKind::TokenIssuer, name);
        }
        for grant in &key.grants {
            if self.providers.contains(&grant.provider) {
                return lost("/providers", EntityKind::Provider, &grant.provider);
            }
            let model = self
                .models
                .iter()
                .find(|(provider, model)| *provider == grant.provider && grant.models.names(model));
            if let Some((provider, model)) = model {
                let message = format!("would lose its model '{model}' of provider '{provider}'");
                return Some((
                    "/providers",
                    model_cause(provider, model).with_message(message),
                ));
            }
        }
        let tools = key.tools.as_ref()?;
        let mut servers = tools.tools.iter().filter_map(policy::ToolPattern::server);
        if let Some(server) = servers.find(|name| self.mcp_servers.contains(*name)) {
            return lost("/mcp/tools", EntityKind::McpServer, server);
        }
        let mut groups = tools.groups.iter().map(|name| &**name);
        let group = groups.find(|name| self.mcp_tool_groups.contains(*name))?;
        lost("/mcp/groups", EntityKind::McpToolGroup, group)
    }
}
