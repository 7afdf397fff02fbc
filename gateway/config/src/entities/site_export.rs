//! At the hub: selects the entities that each edge site receives. Whatever is not selected here
//! never leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use cluster::hub::{HubSource, SiteExports, SiteScope, Sites};
use cluster::site::SiteEntities;
use policy::{CounterId, ScopeKind, Snapshot};
use serde_json::{Value, json};

use super::body::reference_fields;
use super::{EntityKind, EntityService, RecordKind, keys};
use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::live::LiveConfig;
use crate::tree::{ConfigNode, Value as Tree};

const BASE_KINDS: [EntityKind; 7] = [
    EntityKind::AccessProfile,
    EntityKind::Guardrail,
    EntityKind::Customer,
    EntityKind::Team,
    EntityKind::Provider,
    EntityKind::Model,
    EntityKind::RoutingRule,
];

/// Gives the hub the running configuration.
pub struct SiteExporter {
    running: Arc<ActiveConfig>,
    catalog: Mutex<Catalog>,
}

/// Everything that sites may receive of one configuration.
#[derive(Default)]
struct Catalog {
    of: Option<Arc<LiveConfig>>,
    base: Vec<BaseEntity>,
    governance: Arc<str>,
    /// The slot and body of each erasure of an end user.
    erasures: Vec<(Arc<str>, Arc<str>)>,
    /// The bodies of the keys that belong to the team of any site, by team and name.
    keys: BTreeMap<String, BTreeMap<Arc<str>, Arc<str>>>,
}

struct BaseEntity {
    kind: EntityKind,
    name: Arc<str>,
    body: Value,
    text: Arc<str>,
}

impl SiteExporter {
    pub fn new(entities: &EntityService) -> Self {
        Self {
            running: Arc::clone(&entities.running),
            catalog: Mutex::default(),
        }
    }

    /// Reads all entities but the keys of the API, with their secrets in plain text.
    fn read_base(&self, state: &ActiveConfigState, live: &LiveConfig) -> Catalog {
        let (document, mut catalog) = (&state.document, Catalog::default());
        for kind in BASE_KINDS {
            let of_file = kind
                .bodies(&document.file)
                .into_iter()
                .zip(document.items(kind.section().unwrap_or_default()));
            let of_file = of_file.map(|(body, node)| self.with_secrets(kind, body, node));
            let stored = live.entries.all_stored(kind).map(|(name, stored)| {
                let mut body = stored.value();
                state
                    .ring
                    .open_body(kind.store_word(), name, &mut body)
                    .map(|()| body)
                    .map_err(|error| error.to_string())
            });
            for body in of_file.chain(stored) {
                match body {
                    Ok(body) => catalog.base.push(BaseEntity {
                        kind,
                        name: kind.name_of(&body).into(),
                        text: body.to_string().into(),
                        body,
                    }),
                    Err(error) => tracing::error!(error, "cannot read an entity for sites"),
                }
            }
        }
        let mut governance = document.file.governance.clone();
        // Who may name an end user depends on the network of each site.
        governance.users = governance
            .users
            .map(|users| crate::file::Users::default().with_limits_of(users));
        catalog.governance = json!(governance).to_string().into();
        catalog.keys = live
            .sites
            .0
            .values()
            .flat_map(|site| &site.teams)
            .map(|team| (team.clone(), BTreeMap::new()))
            .collect();
        for key in &document.file.virtual_keys {
            let sha256 = live
                .policy
                .seen_key(&key.name)
                .map(|it| hex::encode(it.hash.0));
            catalog.add_key(
                live,
                &key.name.as_str().into(),
                &json!(crate::file::VirtualKey {
                    value: None,
                    sha256,
                    ..key.clone()
                })
                .to_string(),
            );
        }
        catalog
    }

    /// Replaces the masks and references in an entity of the file by their values.
    fn with_secrets(
        &self,
        kind: EntityKind,
        mut body: Value,
        node: &ConfigNode,
    ) -> Result<Value, String> {
        for pointer in reference_fields(kind, &body) {
            let written =
                pointer
                    .split('/')
                    .skip(1)
                    .try_fold(node, |node, step| match &node.value {
                        Tree::List(items) => items.get(step.parse::<usize>().ok()?),
                        _ => Some(&node.entry(step)?.node),
                    });
            if let (Some(Value::String(text)), Some(written)) = (
                body.pointer_mut(&pointer),
                written.and_then(ConfigNode::text),
            ) {
                *text = self.running.parts.environment.secret(&written)?;
            }
        }
        Ok(body)
    }
}

impl HubSource for SiteExporter {
    fn policy(&self) -> Snapshot {
        self.running.live.load().policy.clone()
    }

    fn former_tokens(&self) -> Arc<cluster::hub::FormerTokens> {
        Arc::clone(&self.running.live.load().former_site_tokens)
    }

    fn sites(&self) -> Arc<Sites> {
        Arc::clone(&self.running.live.load().sites)
    }

    fn export(&self) -> Option<SiteExports> {
        let mut catalog = self.catalog.lock().unwrap_or_else(PoisonError::into_inner);
        let mut live = self.running.live.load_full();
        match &catalog.of {
            Some(before) if Arc::ptr_eq(before, &live) => return None,
            // The base is the same. A revocation must not wait for the lock, which a write may hold.
            Some(before) if Arc::ptr_eq(&before.sites, &live.sites) => {}
            _ => {
                let state = self.running.lock();
                live = self.running.live.load_full();
                *catalog = self.read_base(&state, &live);
            }
        }
        catalog.update_keys(&live);
        let erasures = live.entries.all_stored(RecordKind::UserErasure);
        catalog.erasures = erasures
            .map(|(slot, it)| (Arc::clone(slot), (*it.body).into()))
            .collect();
        // Many sites usually have the same scope.
        let mut by_scope = BTreeMap::new();
        let exports = live.sites.0.values().map(|site| {
            let entities = by_scope
                .entry((&site.teams, &site.providers))
                .or_insert_with(|| Arc::new(catalog.select(site, &live)));
            (site.terms.name.clone(), Arc::clone(entities))
        });
        Some(exports.collect())
    }
}

impl Catalog {
    fn add_key(&mut self, live: &LiveConfig, name: &Arc<str>, body: &str) {
        if let Some(keys) = live
            .policy
            .seen_key(name)
            .and_then(|key| self.keys.get_mut(key.team.as_deref()?))
        {
            keys.insert(Arc::clone(name), without_locks(body));
        }
    }

    /// Follows the keys of the API. There may be a million, so only changed ones are looked at.
    fn update_keys(&mut self, live: &Arc<LiveConfig>) {
        let before = self.of.replace(Arc::clone(live));
        if self.keys.is_empty() {
            return;
        }
        let mut old = before
            .iter()
            .flat_map(|it| it.entries.all_stored(EntityKind::VirtualKey))
            .peekable();
        let (mut outdated, mut added) = (BTreeSet::new(), Vec::new());
        for (name, stored) in live.entries.all_stored(EntityKind::VirtualKey) {
            while let Some((gone, _)) = old.next_if(|it| !Arc::ptr_eq(it.1, stored) && it.0 <= name)
            {
                outdated.insert(gone);
            }
            if old.next_if(|it| Arc::ptr_eq(it.1, stored)).is_none() {
                added.push((name, stored));
            }
        }
        outdated.extend(old.map(|(name, _)| name));
        for keys in self.keys.values_mut() {
            keys.retain(|name, _| !outdated.contains(name));
        }
        for (name, stored) in added {
            self.add_key(live, name, &stored.body);
        }
    }

    fn select(&self, site: &SiteScope, live: &LiveConfig) -> SiteEntities {
        let mut selected = SiteEntities::default();
        let mut add = |class: RecordKind, name: &Arc<str>, body: Arc<str>| {
            selected
                .0
                .insert((class.store_word(), Arc::clone(name)), body)
        };
        add(
            RecordKind::HubGovernance,
            &"limits".into(),
            Arc::clone(&self.governance),
        );
        for (slot, body) in &self.erasures {
            add(RecordKind::UserErasure, slot, Arc::clone(body));
        }
        let keys = site
            .teams
            .iter()
            .filter_map(|team| self.keys.get(team))
            .flat_map(BTreeMap::keys);
        let mut used = BTreeSet::new();
        for key in keys.clone().filter_map(|name| live.policy.seen_key(name)) {
            used.extend(
                key.access_profile()
                    .map(|name| (EntityKind::AccessProfile, name.into())),
            );
            let guardrails = live.content_settings(&key).unwrap_or_default().guardrails;
            used.extend(
                guardrails
                    .into_iter()
                    .map(|name| (EntityKind::Guardrail, name)),
            );
        }
        for name in keys
            .map(|key| Some(&**key))
            .chain([None])
            .map(super::records::purge_name)
        {
            if let Some(stored) = live.entries.stored(RecordKind::CachePurge, &name) {
                add(RecordKind::CachePurge, &name.into(), (*stored.body).into());
            }
        }
        for entity in self.base.iter().filter(|it| {
            it.is_for(site, &live.policy) || used.contains(&(it.kind, it.name.clone()))
        }) {
            add(entity.kind.into(), &entity.name, Arc::clone(&entity.text));
        }
        for (name, body) in site
            .teams
            .iter()
            .filter_map(|team| self.keys.get(team))
            .flatten()
        {
            add(EntityKind::VirtualKey.into(), name, Arc::clone(body));
            if let Some(stored) = live.entries.stored(RecordKind::KeyGenerations, name) {
                add(RecordKind::KeyGenerations, name, (*stored.body).into());
            }
            for hash in keys::values(live, name)
                .iter()
                .filter(|hash| live.policy.is_revoked(hash))
            {
                add(
                    RecordKind::Revocation,
                    &hex::encode(hash.0).into(),
                    "{}".into(),
                );
            }
        }
        for class in [EntityKind::LimitOverride.into(), RecordKind::LimitReset] {
            for (name, stored) in live.entries.all_stored(class) {
                if name
                    .parse()
                    .is_ok_and(|id: CounterId| site.covers(&live.policy, id.scope, &id.entity))
                {
                    add(class, name, (*stored.body).into());
                }
            }
        }
        selected
    }
}

/// Nobody edits keys at a site, and one of version 0.3 would refuse a key with `locked`.
fn without_locks(key: &str) -> Arc<str> {
    if key.contains(r#""locked""#)
        && let Ok(Value::Object(mut fields)) = serde_json::from_str(key)
    {
        fields.remove("locked");
        return Value::Object(fields).to_string().into();
    }
    key.into()
}

impl BaseEntity {
    fn is_for(&self, site: &SiteScope, policy: &Snapshot) -> bool {
        let text = |field: &str| self.body[field].as_str();
        let is_usable = |choice: &Value| {
            let provider = choice
                .as_str()
                .and_then(|it| it.split_once('/'))
                .map(|(provider, _)| provider);
            provider.is_some_and(|it| {
                site.providers.contains(it) || policy.provider_named(it).is_none()
            })
        };
        match (self.kind, text("provider")) {
            (EntityKind::Customer, _) => site.covers(policy, ScopeKind::Customer, &self.name),
            (EntityKind::Team, _) => site.teams.contains(&*self.name),
            (EntityKind::Provider, _) => site.providers.contains(&*self.name),
            (EntityKind::Model, Some(provider)) => site.providers.contains(provider),
            (EntityKind::Model, None) => self.body["choices"]
                .as_array()
                .is_some_and(|all| all.iter().any(is_usable)),
            (EntityKind::RoutingRule, _) => ScopeKind::parse(text("scope").unwrap_or("global"))
                .is_some_and(|kind| site.covers(policy, kind, text("subject").unwrap_or_default())),
            _ => false,
        }
    }
}

/// The catalog has credentials.
impl fmt::Debug for SiteExporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SiteExporter").finish_non_exhaustive()
    }
}
