//! Warns of edge sites that cannot follow a change, because they are offline or too old for it.

use std::collections::{BTreeMap, BTreeSet};

use cluster::hub::SiteScope;
use cluster_store::site_overview::SiteOverview;
use policy::{CounterId, ScopeKind};
use serde_json::Value;

use super::new_fields::RELEASES;
use super::{EntityKind, shown};
use gateway_config::live::LiveConfig;

/// A warning counts the sites beyond these.
const NAMED_MAX: usize = 10;

/// A change of the configuration at a hub.
#[derive(Clone, Copy, Debug)]
pub struct SiteChange<'a> {
    pub before: &'a LiveConfig,
    pub after: &'a LiveConfig,
    /// The only entity that it changes. Without it, all are compared.
    pub entity: Option<(EntityKind, &'a str)>,
}

impl<'a> SiteChange<'a> {
    /// A change of any entities. Its warnings take seconds if there are millions.
    pub fn between(before: &'a LiveConfig, after: &'a LiveConfig) -> Self {
        Self {
            before,
            after,
            entity: None,
        }
    }

    /// Returns a warning for the sites that are offline, and one for each release that sites lack.
    pub fn warnings(&self, sites: &[SiteOverview], shows_names: bool) -> Vec<String> {
        let scopes = self.before.sites.0.values();
        let scopes = BTreeMap::from_iter(scopes.map(|scope| (&scope.terms.name, scope)));
        let latest = RELEASES.last().map(|release| version(release.version));
        // Its latest installation speaks for a site, because a replaced one stays in the list.
        let behind = Vec::from_iter(sites.iter().filter_map(|site| {
            let status = &site.installations.first()?.status;
            let is_behind = !status.is_connected || Some(version(&status.version)) < latest;
            is_behind.then_some((status, scopes.get(&status.name)?))
        }));
        if behind.is_empty() {
            return Vec::new();
        }
        let (mut offline, mut outdated) = (BTreeSet::new(), BTreeMap::new());
        for (kind, name) in self.entities() {
            let states = [self.before, self.after].map(|live| (live, body_of(live, kind, &name)));
            let body = &states[1].1;
            let mut releases = RELEASES.iter().rev();
            // Sites of every release know these limits, as a part of `governance`.
            let sent_as = if kind.is_governance() {
                EntityKind::Provider
            } else {
                kind
            };
            let needs =
                releases.find_map(|it| Some((it.version, it.first_new_field(sent_as, body)?)));
            for (status, site) in &behind {
                if !states
                    .iter()
                    .any(|(live, body)| reaches(site, live, kind, &name, body))
                {
                    continue;
                }
                if !status.is_connected {
                    offline.insert(&*status.name);
                }
                if let Some((release, field)) = &needs
                    && version(&status.version) < version(release)
                {
                    let example = || (format!("{}/{name}{field}", kind.path()), BTreeSet::new());
                    let (_, names) = outdated.entry(*release).or_insert_with(example);
                    names.insert(&*status.name);
                }
            }
        }
        let offline = (!offline.is_empty()).then(|| {
            let sites = list(&offline, shows_names);
            format!("offline sites do not apply this change until they connect again: {sites}")
        });
        let outdated = outdated.iter().map(|(release, (field, names))| {
            let sites = list(names, shows_names);
            format!("sites before version {release} cannot apply {field}; upgrade them: {sites}")
        });
        offline.into_iter().chain(outdated).collect()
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

/// Null if there is no such entity.
fn body_of(live: &LiveConfig, kind: EntityKind, name: &str) -> Value {
    // Without the defaults, which include the fields of the latest release.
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
        EntityKind::GlobalLimits | EntityKind::ModelLimits => true,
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
        | EntityKind::Role
        | EntityKind::McpApproval
        | EntityKind::McpServer
        | EntityKind::McpToolGroup => false,
    }
}

/// The major and minor number. A site that has reported none is older than all.
fn version(text: &str) -> Vec<u64> {
    text.split('.').take(2).flat_map(str::parse).collect()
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
