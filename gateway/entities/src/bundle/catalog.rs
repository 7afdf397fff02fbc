//! Prepares everything that edge sites may receive from the hub, once for all sites.
//!
//! Entities of the file and of the API get the same form here, with their secrets in plain text. The
//! catalog is rebuilt when the base changes. Keys change far more often and may number a million, so
//! only the changed ones are converted again: an unchanged key has the same `Arc` in the old and the
//! new index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::site::BundleEntity;
use serde::Deserialize;
use serde_json::{Value, json};

use super::PRICE_SETTINGS;
use crate::EntityKind;
use crate::active_config::ActiveConfigState;
use crate::body::{reference_fields, remove_field};
use gateway_config::file::{self, ConfigFile};
use gateway_config::index::{HubPrices, HubSettings, LoginRecord, RecordKind};
use gateway_config::live::LiveConfig;
use gateway_config::reference::{Environment, TextSource, text_source};
use gateway_config::resolve::price_vendors;
use gateway_config::tree::{ConfigNode, Value as Tree};

pub(super) struct Catalog {
    /// The configuration from which the catalog was last updated.
    pub(super) live: Arc<LiveConfig>,
    pub(super) base: Vec<BaseEntity>,
    pub(super) governance: Arc<BundleEntity>,
    /// The settings that are the same for all sites.
    pub(super) settings: HubSettings,
    /// The record of prices for each set of providers that a site has.
    pub(super) prices: BTreeMap<BTreeSet<String>, Arc<BundleEntity>>,
    /// The keys of the teams that sites serve, by team and name.
    pub(super) keys: BTreeMap<String, BTreeMap<Arc<str>, CatalogKey>>,
}

pub(super) struct BaseEntity {
    pub(super) kind: EntityKind,
    pub(super) name: Arc<str>,
    /// The entity's body at the hub, including the fields that sites do not receive.
    pub(super) body: Value,
    pub(super) for_sites: Arc<BundleEntity>,
}

pub(super) struct CatalogKey {
    pub(super) entity: Arc<BundleEntity>,
    /// True if an administrator has locked the key's `guardrails`. That counts as approval to send their
    /// secrets to sites, even for guardrails that a team's lead chose.
    pub(super) has_locked_guardrails: bool,
    /// For a personal key: the person's access profile, and the record that makes a site count limits
    /// per person.
    pub(super) person: Option<(Arc<str>, Arc<BundleEntity>)>,
}

pub(super) fn bundle_entity(
    kind: impl Into<RecordKind>,
    name: &str,
    body: &str,
) -> Arc<BundleEntity> {
    BundleEntity::new(kind.into().store_word(), name, body)
}

impl Catalog {
    pub(super) fn read(
        state: &ActiveConfigState,
        live: &Arc<LiveConfig>,
        environment: &Environment,
    ) -> Self {
        // Use the secret values of the last reload, so that a deleted secret file does not remove an
        // entity from sites.
        let environment = environment.with_files(state.file_values.clone());
        let file = &state.document.file;
        let (governance, settings) = governance_and_settings(file, live, &environment);
        let mut catalog = Self {
            live: Arc::clone(live),
            base: read_base(state, live, &environment),
            governance,
            settings,
            prices: BTreeMap::new(),
            keys: BTreeMap::new(),
        };
        for site in live.sites.0.values() {
            catalog.add_prices(&site.providers);
            for team in &site.teams {
                catalog.keys.entry(team.clone()).or_default();
            }
        }
        for key in &file.virtual_keys {
            if live
                .entries
                .replaces_file(EntityKind::VirtualKey, &key.name)
            {
                continue;
            }
            let resolved = live.policy.seen_key(&key.name);
            let body = json!(file::VirtualKey {
                value: None,
                sha256: resolved.map(|key| hex::encode(key.hash.0)),
                ..key.clone()
            });
            catalog.add_key(&key.name, &body.to_string());
        }
        catalog
    }

    fn add_prices(&mut self, providers: &BTreeSet<String>) {
        if self.prices.contains_key(providers) {
            return;
        }
        let mut vendors = BTreeSet::new();
        let mut entries = BTreeSet::new();
        for BaseEntity {
            kind, name, body, ..
        } in &self.base
        {
            if *kind == EntityKind::Provider && providers.contains(&**name) {
                vendors.extend(
                    file::Provider::deserialize(body)
                        .iter()
                        .flat_map(price_vendors),
                );
            } else if body["provider"]
                .as_str()
                .is_some_and(|name| providers.contains(name))
            {
                entries.extend(body["catalogue_name"].as_str());
            }
        }
        let prices = HubPrices {
            providers: providers.clone(),
            list: Arc::new(self.live.pricing.list.excerpt(&vendors, &entries)),
        };
        let record = bundle_entity(RecordKind::HubSettings, PRICE_SETTINGS, &prices.to_body());
        self.prices.insert(providers.clone(), record);
    }

    fn add_key(&mut self, name: &str, body: &str) {
        let key = self.live.policy.seen_key(name);
        let Some(keys) = key
            .as_ref()
            .and_then(|key| self.keys.get_mut(key.team.as_deref()?))
        else {
            return;
        };
        let (completed, member) = self.live.entries.completed_key(name, body).unzip();
        let mut body = completed.unwrap_or_else(|| serde_json::from_str(body).unwrap_or_default());
        if member.as_ref().is_some_and(|it| it.assignment.is_none()) {
            body["active"] = false.into();
        }
        let person = member.and_then(|member| {
            let profile = member
                .assignment
                .as_ref()?
                .access_profile
                .as_deref()?
                .into();
            let record = LoginRecord {
                member: Some(member),
                ..LoginRecord::default()
            };
            Some((
                profile,
                bundle_entity(RecordKind::Login, name, &json!(record).to_string()),
            ))
        });
        // Sites do not need `locked`, because nobody can edit keys there.
        let locked = remove_field(&mut body, "locked");
        let key = CatalogKey {
            person,
            entity: bundle_entity(EntityKind::VirtualKey, name, &body.to_string()),
            has_locked_guardrails: locked
                .as_array()
                .is_some_and(|fields| fields.contains(&json!("guardrails"))),
        };
        keys.insert(name.into(), key);
    }

    /// Updates the catalog with the stored keys that differ between `before` and `live`.
    pub(super) fn update_keys(&mut self, before: Option<&LiveConfig>, live: &Arc<LiveConfig>) {
        self.live = Arc::clone(live);
        if self.keys.is_empty() {
            return;
        }
        let mut old_keys = before
            .iter()
            .flat_map(|before| before.entries.all_stored(EntityKind::VirtualKey))
            .peekable();
        let mut outdated = BTreeSet::new();
        let mut added = Vec::new();
        for (name, stored) in live.entries.all_stored(EntityKind::VirtualKey) {
            while let Some((old_name, _)) =
                old_keys.next_if(|(old_name, old)| !Arc::ptr_eq(old, stored) && *old_name <= name)
            {
                outdated.insert(old_name);
            }
            if old_keys
                .next_if(|(_, old)| Arc::ptr_eq(old, stored))
                .is_none()
            {
                added.push((name, stored));
            }
        }
        outdated.extend(old_keys.map(|(name, _)| name));
        // A person's keys must also be converted again when the person's groups change.
        let has_changed = |name: &str, stored| {
            before.is_some_and(|it| {
                it.entries
                    .stored(RecordKind::Person, name)
                    .is_none_or(|old| !Arc::ptr_eq(old, stored))
            })
        };
        let people = live
            .entries
            .all_stored(RecordKind::Person)
            .filter(|(name, stored)| has_changed(name, *stored));
        let of_people =
            Vec::from_iter(people.flat_map(|(name, _)| live.entries.keys_named_after(name)));
        outdated.extend(&of_people);
        added.extend(
            of_people.iter().filter_map(|name| {
                Some((name, live.entries.stored(EntityKind::VirtualKey, name)?))
            }),
        );
        for keys in self.keys.values_mut() {
            keys.retain(|name, _| !outdated.contains(name));
        }
        for (name, stored) in added {
            self.add_key(name, &stored.body);
        }
    }
}

impl BaseEntity {
    fn new(kind: EntityKind, body: Value) -> Self {
        let name = kind.name_of(&body);
        let mut sent = body.clone();
        for field in ["site_local", "members", "leads"] {
            remove_field(&mut sent, field);
        }
        if let (EntityKind::RoutingRule, Some(user)) = (kind, body["subject"].as_str())
            && body["scope"] == "user"
        {
            sent["subject"] = policy::hashed_user(user).into();
        }
        Self {
            kind,
            for_sites: bundle_entity(kind.kind_in_bundle(), &name, &sent.to_string()),
            name: name.into(),
            body,
        }
    }
}

fn read_base(
    state: &ActiveConfigState,
    live: &LiveConfig,
    environment: &Environment,
) -> Vec<BaseEntity> {
    let document = &state.document;
    let mut base = Vec::new();
    let kinds = EntityKind::ALL.into_iter();
    for kind in kinds.filter(|kind| kind.is_base() && kind.is_sent_to_sites()) {
        let of_file = kind
            .bodies(&document.file)
            .into_iter()
            .zip(document.items(kind.section().unwrap_or_default()))
            .filter(|(body, _)| !live.entries.replaces_file(kind, &kind.name_of(body)))
            .map(|(body, node)| with_secrets(kind, body, node, environment));
        let of_api = live.entries.all_stored(kind).map(|(name, stored)| {
            let mut body = stored.value();
            let opened = state.ring.open_body(kind.store_word(), name, &mut body);
            opened.map(|()| body).map_err(|error| error.to_string())
        });
        for body in of_file.chain(of_api) {
            match body {
                Ok(body) => base.push(BaseEntity::new(kind, body)),
                Err(error) => tracing::error!(error, "cannot read an entity for sites"),
            }
        }
    }
    base
}

/// Replaces each `***` and each `env.` or `file.` reference in an entity of the file by its real value.
fn with_secrets(
    kind: EntityKind,
    mut body: Value,
    node: &ConfigNode,
    environment: &Environment,
) -> Result<Value, String> {
    for pointer in reference_fields(kind, &body) {
        let mut steps = pointer.split('/').skip(1);
        let written = steps.try_fold(node, |node, step| match &node.value {
            Tree::List(items) => items.get(step.parse::<usize>().ok()?),
            _ => Some(&node.entry(step)?.node),
        });
        if let Some(Value::String(text)) = body.pointer_mut(&pointer)
            && let Some(written) = written.and_then(ConfigNode::text)
        {
            *text = environment.secret(&written)?;
        }
    }
    Ok(body)
}

fn with_stored_parts(mut governance: file::Governance, live: &LiveConfig) -> file::Governance {
    let entries = &live.entries;
    let global = entries.record(EntityKind::GlobalLimits.into(), file::GlobalLimits::NAME);
    governance.global = global.map_or(governance.global, file::GlobalLimits::into);
    let users = entries.record(EntityKind::EndUsers.into(), file::GlobalLimits::NAME);
    governance.users = users.map_or(governance.users, file::EndUsers::into);
    add_stored(
        &mut governance.models,
        live,
        EntityKind::ModelLimits,
        |it| &it.name,
    );
    add_stored(
        &mut governance.issuers,
        live,
        EntityKind::TokenIssuer,
        |it| &it.name,
    );
    governance
}

/// Adds the stored entities of a kind to those of the file, which they may replace.
fn add_stored<T: serde::de::DeserializeOwned>(
    list: &mut Vec<T>,
    live: &LiveConfig,
    kind: EntityKind,
    name: fn(&T) -> &str,
) {
    let entries = &live.entries;
    list.retain(|entity| !entries.replaces_file(kind, name(entity)));
    list.extend(
        entries
            .all_stored(kind)
            .filter_map(|(name, _)| entries.record(kind.into(), name)),
    );
}

fn governance_and_settings(
    file: &ConfigFile,
    live: &LiveConfig,
    environment: &Environment,
) -> (Arc<BundleEntity>, HubSettings) {
    let mut settings = HubSettings {
        expected_providers: file
            .hub
            .iter()
            .flat_map(|hub| hub.local_providers.clone())
            .collect(),
        pauses: live.entries.pauses(),
        team_tag_names: live.entries.names().team_tags.names.clone(),
        ..HubSettings::default()
    };
    let mut governance = with_stored_parts(file.governance.clone(), live);
    settings.issuers = std::mem::take(&mut governance.issuers);
    for issuer in &mut settings.issuers {
        issuer.jwks.0 = environment.secret(&issuer.jwks.0).unwrap_or_default();
    }
    if let Some(users) = &mut governance.users
        && let Some(mut jwt) = users.jwt.take()
    {
        let is_file = matches!(text_source(&jwt.jwks.0), Ok(TextSource::FilePath(_)))
            || jwt.jwks.0.trim_start().starts_with('{');
        // This read is not expected to fail, because the running configuration has read the same value.
        jwt.jwks.0 = environment.secret(&jwt.jwks.0).unwrap_or_default();
        if is_file {
            settings.jwt = Some(jwt);
        } else {
            users.jwt = Some(jwt);
        }
    }
    let body = json!(governance).to_string();
    (
        bundle_entity(RecordKind::HubGovernance, "limits", &body),
        settings,
    )
}
