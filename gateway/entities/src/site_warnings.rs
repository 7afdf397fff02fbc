//! Warns of edge sites that cannot follow a change, because they are offline.

use std::collections::{BTreeMap, BTreeSet};

use cluster::hub::SiteScope;
use cluster_store::site_overview::SiteOverview;
use policy::{CounterId, ScopeKind};
use serde_json::Value;

use super::{EntityKind, shown};
use gateway_config::live::LiveConfig;

/// Maximum number of sites that a warning names. Further sites are only counted.
const NAMED_MAX: usize = 10;

/// A change of the configuration at a hub.
#[derive(Clone, Copy, Debug)]
pub struct SiteChange<'a> {
    pub before: &'a LiveConfig,
    pub after: &'a LiveConfig,
    /// The only entity that changed. If `None`, all entities are compared.
    pub entity: Option<(EntityKind, &'a str)>,
}

impl<'a> SiteChange<'a> {
    /// Describes a change that may affect any entity. With millions of entities, its warnings take
    /// seconds.
    pub fn between(before: &'a LiveConfig, after: &'a LiveConfig) -> Self {
        Self {
            before,
            after,
            entity: None,
        }
    }

    /// Returns a warning if the change concerns sites that are offline.
    pub fn warnings(&self, sites: &[SiteOverview], shows_names: bool) -> Vec<String> {
        let scopes = self.before.sites.0.values();
        let scopes = BTreeMap::from_iter(scopes.map(|scope| (&scope.terms.name, scope)));
        // Use only a site's latest installation, because replaced ones stay in the list.
        let offline = Vec::from_iter(sites.iter().filter_map(|site| {
            let status = &site.installations.first()?.status;
            scopes.get(&status.name).filter(|_| !status.is_connected)
        }));
        if offline.is_empty() {
            return Vec::new();
        }
        let mut concerned = BTreeSet::new();
        for (kind, name) in self.entities() {
            for live in [self.before, self.after] {
                let body = body_of(live, kind, &name);
                let reached = offline
                    .iter()
                    .filter(|site| reaches(site, live, kind, &name, &body));
                concerned.extend(reached.map(|site| &*site.terms.name));
            }
        }
        Vec::from_iter((!concerned.is_empty()).then(|| {
            let sites = list(&concerned, shows_names);
            format!("offline sites do not apply this change until they connect again: {sites}")
        }))
    }

    fn entities(&self) -> Vec<(EntityKind, String)> {
        if let Some((kind, name)) = self.entity {
            return vec![(kind, name.to_owned())];
        }
        let mut changed = Vec::new();
        for kind in EntityKind::ALL {
            let names = [self.before, self.after]
                .map(|live| live.entries.names_after(kind, None, usize::MAX));
            for name in BTreeSet::from_iter(names.iter().flatten()) {
                let stored = [self.before, self.after].map(|live| live.entries.stored(kind, name));
                let has_changed = match stored {
                    [Some(before), Some(after)] => before.body != after.body,
                    _ => body_of(self.before, kind, name) != body_of(self.after, kind, name),
                };
                changed.extend(has_changed.then(|| (kind, name.to_string())));
            }
        }
        changed
    }
}

/// Returns an entity's body, or null if the entity does not exist.
fn body_of(live: &LiveConfig, kind: EntityKind, name: &str) -> Value {
    match live.entries.stored(kind, name) {
        Some(stored) => stored.value(),
        None => shown(live, kind, name).map_or(Value::Null, |view| view.body),
    }
}

/// Returns true if an entity may be in the bundle of a site.
fn reaches(
    site: &SiteScope,
    live: &LiveConfig,
    kind: EntityKind,
    name: &str,
    body: &Value,
) -> bool {
    let covers = |scope, name: &str| site.covers(&live.policy, scope, name);
    match kind {
        EntityKind::VirtualKey => covers(ScopeKind::VirtualKey, name),
        EntityKind::Team => covers(ScopeKind::Team, name),
        EntityKind::Customer => covers(ScopeKind::Customer, name),
        EntityKind::Provider => covers(ScopeKind::Provider, name),
        EntityKind::Site => site.terms.name == name,
        EntityKind::LimitOverride => name
            .parse::<CounterId>()
            .is_ok_and(|id| covers(id.scope, &id.entity)),
        EntityKind::ProviderPause => {
            covers(ScopeKind::Provider, name.split('/').next().unwrap_or(name))
        }
        EntityKind::GlobalLimits
        | EntityKind::ModelLimits
        | EntityKind::EndUsers
        | EntityKind::TokenIssuer => true,
        _ if body.is_null() => false,
        EntityKind::Model => body["provider"]
            .as_str()
            .is_none_or(|provider| covers(ScopeKind::Provider, provider)),
        EntityKind::RoutingRule => match (body["scope"].as_str(), body["subject"].as_str()) {
            (Some("virtual_key"), Some(key)) => covers(ScopeKind::VirtualKey, key),
            (Some("team"), Some(team)) => covers(ScopeKind::Team, team),
            (Some("customer"), Some(customer)) => covers(ScopeKind::Customer, customer),
            _ => true,
        },
        EntityKind::AccessProfile
        | EntityKind::Guardrail
        | EntityKind::Prompt
        | EntityKind::PromptDeployment => true,
        EntityKind::AdminToken
        | EntityKind::Alert
        | EntityKind::Role
        | EntityKind::McpApproval
        | EntityKind::McpServer
        | EntityKind::McpToolGroup => false,
    }
}

fn list(names: &BTreeSet<&str>, shows_names: bool) -> String {
    if !shows_names {
        return format!("{} in all", names.len());
    }
    let named = Vec::from_iter(names.iter().copied().take(NAMED_MAX)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
