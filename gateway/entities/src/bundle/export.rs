//! At the hub: selects the bundle of each site. Whatever is not selected here never leaves the cluster.
//!
//! The selection starts at a site's teams and providers and follows their references: from teams to
//! customers, keys and prompts, from keys to access profiles and guardrails, and from guardrails to the
//! providers that they call. A guardrail that only the lead of a team has chosen brings no secret along.
//! End users belong to no team, so their rules and overrides go to all sites, under hashes of their names.
//!
//! A bundle has one part that all sites share, one for each of its teams, and one for its combination
//! of teams and providers. Each part is built once, however many sites have it. The prices are a part of
//! their own: they are large and rarely change, and the earlier revisions that the hub keeps share them.
//!
//! For example, 500 sites serve the same two teams and providers, so they share one bundle of five
//! parts. A new key in one team changes only that team's part.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Weak};

use cluster::hub::{FormerTokens, HubSource, SiteExports, SiteScope, Sites};
use cluster::site::{BundleEntity, BundlePart, SiteEntities};
use parking_lot::Mutex;
use policy::{CounterId, ScopeKind, Snapshot};
use serde_json::{Value, json};

use super::GENERAL_SETTINGS;
use super::catalog::{BaseEntity, Catalog, CatalogKey, bundle_entity};
use crate::active_config::ActiveConfig;
use crate::body::remove_field;
use crate::{EntityKind, EntityService};
use gateway_config::content::side_call_filter;
use gateway_config::index::{RecordKind, purge_name};
use gateway_config::live::LiveConfig;

/// Builds the bundles, which are the configuration that a hub sends to each of its edge sites.
pub struct SiteExporter {
    running: Arc<ActiveConfig>,
    last: Mutex<LastExport>,
}

#[derive(Default)]
struct LastExport {
    catalog: Option<Catalog>,
    exports: SiteExports,
    parts: PartPool,
}

/// The bundle parts in use, by digest. A rebuilt part with the same content reuses the existing
/// allocation.
#[derive(Default)]
struct PartPool(HashMap<[u8; 32], Weak<BundlePart>>);

type Selection = Vec<Arc<BundleEntity>>;

/// The overrides and resets of all limits that do not belong to end users.
#[derive(Default)]
struct LimitAdjustments {
    by_key: HashMap<String, Vec<Arc<BundleEntity>>>,
    of_base: Vec<(CounterId, Arc<BundleEntity>)>,
}

/// A team's virtual keys and their internal records, ready for a bundle, and the entities that they refer to.
struct TeamExport {
    part: Arc<BundlePart>,
    references: BTreeSet<(EntityKind, Arc<str>)>,
    /// The guardrails for which a site may receive the credentials of the provider that they call.
    approved_guardrails: BTreeSet<Arc<str>>,
}

impl SiteExporter {
    pub fn new(entities: &EntityService) -> Self {
        Self {
            running: Arc::clone(&entities.running),
            last: Mutex::default(),
        }
    }

    fn updated_catalog(&self, catalog: Option<Catalog>, live: &Arc<LiveConfig>) -> Catalog {
        // If only virtual keys have changed, avoid the configuration lock, because a write may hold it, and a
        // revocation must not wait.
        if let Some(mut catalog) = catalog
            && Arc::ptr_eq(&catalog.live.sites, &live.sites)
            && Arc::ptr_eq(&catalog.live.pricing.list, &live.pricing.list)
        {
            let before = Arc::clone(&catalog.live);
            catalog.update_keys(Some(&before), live);
            return catalog;
        }
        let state = self.running.lock();
        let live = self.running.live.load_full();
        let mut catalog = Catalog::read(&state, &live, &self.running.parts.environment);
        drop(state);
        catalog.update_keys(None, &live);
        catalog
    }
}

impl HubSource for SiteExporter {
    fn policy(&self) -> Snapshot {
        self.running.live.load().policy.clone()
    }

    fn former_tokens(&self) -> Arc<FormerTokens> {
        Arc::clone(&self.running.live.load().former_site_tokens)
    }

    fn sites(&self) -> Arc<Sites> {
        Arc::clone(&self.running.live.load().sites)
    }

    fn export(&self) -> Option<SiteExports> {
        let mut last = self.last.lock();
        let live = self.running.live.load_full();
        if last
            .catalog
            .as_ref()
            .is_some_and(|catalog| Arc::ptr_eq(&catalog.live, &live))
        {
            return None;
        }
        let catalog = self.updated_catalog(last.catalog.take(), &live);
        last.build_bundles(&catalog);
        last.catalog = Some(catalog);
        Some(last.exports.clone())
    }
}

impl LastExport {
    fn build_bundles(&mut self, catalog: &Catalog) {
        let Self { exports, parts, .. } = self;
        let live = &*catalog.live;
        let (shared, adjustments) = select_for_all_sites(catalog);
        let shared = parts.intern(shared);
        let teams: BTreeMap<_, _> = catalog
            .keys
            .iter()
            .map(|(team, keys)| (team, select_for_team(live, keys, &adjustments, parts)))
            .collect();
        let mut by_scope = BTreeMap::new();
        let mut earlier = std::mem::take(exports);
        for site in live.sites.0.values() {
            let scope = by_scope.entry((&site.teams, &site.providers));
            let bundle = scope.or_insert_with(|| {
                let teams: Vec<_> = site
                    .teams
                    .iter()
                    .filter_map(|team| teams.get(team))
                    .collect();
                let own = select_for_site(catalog, site, &teams, &adjustments);
                let prices = Vec::from_iter(catalog.prices.get(&site.providers).cloned());
                let mut bundle = vec![Arc::clone(&shared), parts.intern(own), parts.intern(prices)];
                bundle.extend(teams.iter().map(|team| Arc::clone(&team.part)));
                Arc::new(SiteEntities::new(bundle))
            });
            let mut export = earlier.remove(&site.terms.name).unwrap_or_default();
            export.advance(Arc::clone(bundle));
            exports.insert(site.terms.name.clone(), export);
        }
        parts.0.retain(|_, part| part.strong_count() > 0);
    }
}

impl PartPool {
    fn intern(&mut self, entities: Vec<Arc<BundleEntity>>) -> Arc<BundlePart> {
        let part = BundlePart::new(entities);
        let known = self.0.entry(part.digest()).or_default();
        let part = known.upgrade().unwrap_or_else(|| Arc::new(part));
        *known = Arc::downgrade(&part);
        part
    }
}

fn stored_record(live: &LiveConfig, kind: RecordKind, name: &str) -> Option<Arc<BundleEntity>> {
    Some(bundle_entity(
        kind,
        name,
        &live.entries.stored(kind, name)?.body,
    ))
}

/// Selects the records that all sites receive. Also returns the limit adjustments that only some sites
/// receive.
fn select_for_all_sites(catalog: &Catalog) -> (Selection, LimitAdjustments) {
    let live = &*catalog.live;
    let mut shared = Selection::default();
    shared.push(Arc::clone(&catalog.governance));
    if let Some(purge) = stored_record(live, RecordKind::CachePurge, &purge_name(None)) {
        shared.push(purge);
    }
    for (slot, stored) in live.entries.all_stored(RecordKind::UserErasure) {
        shared.push(bundle_entity(RecordKind::UserErasure, slot, &stored.body));
    }
    let mut adjustments = LimitAdjustments::default();
    for kind in [EntityKind::LimitOverride.into(), RecordKind::LimitReset] {
        for (name, stored) in live.entries.all_stored(kind) {
            let Ok(mut id) = name.parse::<CounterId>() else {
                continue;
            };
            let entity = bundle_entity(kind, name, &stored.body);
            if let Some(key) = id.virtual_key() {
                adjustments
                    .by_key
                    .entry(key.to_owned())
                    .or_default()
                    .push(entity);
            } else if id.scope == ScopeKind::User {
                id.entity = policy::hashed_user(&id.entity).into();
                let mut body = stored.value();
                if let Some(limit) = body.get_mut("limit") {
                    *limit = id.to_string().into();
                }
                shared.push(bundle_entity(kind, &id.to_string(), &body.to_string()));
            } else {
                adjustments.of_base.push((id, entity));
            }
        }
    }
    (shared, adjustments)
}

fn select_for_team(
    live: &LiveConfig,
    keys: &BTreeMap<Arc<str>, CatalogKey>,
    adjustments: &LimitAdjustments,
    parts: &mut PartPool,
) -> TeamExport {
    let mut entities = Vec::with_capacity(keys.len());
    let mut references = BTreeSet::new();
    let mut approved_guardrails = BTreeSet::new();
    for (name, listed) in keys {
        let Some(key) = live.policy.seen_key(name) else {
            continue;
        };
        entities.push(Arc::clone(&listed.entity));
        entities.extend(stored_record(live, RecordKind::KeyGenerations, name));
        entities.extend(stored_record(
            live,
            RecordKind::CachePurge,
            &purge_name(Some(name)),
        ));
        entities.extend(
            adjustments
                .by_key
                .get(&**name)
                .into_iter()
                .flatten()
                .cloned(),
        );
        let hashes = key.retiring.iter().map(|(hash, _)| hash).chain([&key.hash]);
        for hash in hashes.filter(|hash| live.policy.is_revoked(hash)) {
            entities.push(bundle_entity(
                RecordKind::Revocation,
                &hex::encode(hash.0),
                "{}",
            ));
        }
        if let Some((profile, record)) = &listed.person {
            references.insert((EntityKind::AccessProfile, Arc::clone(profile)));
            entities.push(Arc::clone(record));
        }
        if let Some(profile) = key.access_profile() {
            references.insert((EntityKind::AccessProfile, profile.into()));
        }
        for guardrail in live.content_settings(&key).unwrap_or_default().guardrails {
            let provider = live.content.guardrail_provider(&guardrail);
            let has_secret = provider.is_some() || live.content.has_api_key(&guardrail);
            if !has_secret
                || listed.has_locked_guardrails
                || !crate::records::is_chosen_by_lead(live, &key, &guardrail)
            {
                approved_guardrails.insert(Arc::clone(&guardrail));
            } else if provider.is_none() {
                // A team's lead chose this guardrail without approval, and it contains an API key, so
                // withhold it. The site then refuses the virtual key and reports why.
                continue;
            }
            references.insert((EntityKind::Guardrail, guardrail));
        }
    }
    TeamExport {
        part: parts.intern(entities),
        references,
        approved_guardrails,
    }
}

fn select_for_site(
    catalog: &Catalog,
    site: &SiteScope,
    teams: &[&TeamExport],
    adjustments: &LimitAdjustments,
) -> Selection {
    let live = &*catalog.live;
    let mut selection = Selection::default();
    let mut settings = catalog.settings.clone();
    settings.pauses.retain(|pause| {
        pause
            .resolve()
            .is_some_and(|it| site.providers.contains(&*it.provider))
    });
    for entity in &catalog.base {
        let id = (entity.kind, Arc::clone(&entity.name));
        if is_in_scope(entity, site, live) || teams.iter().any(|team| team.references.contains(&id))
        {
            selection.push(without_other_teams(entity, site));
            if entity.body["site_local"] == true {
                settings
                    .site_local_providers
                    .insert(entity.name.to_string());
            }
        } else if entity.kind == EntityKind::Provider
            && let Some(provider) = provider_for_guardrails(live, entity, teams)
        {
            selection.push(provider);
            settings.guardrail_providers.insert(entity.name.to_string());
        }
    }
    for (id, entity) in &adjustments.of_base {
        if site.covers(&live.policy, id.scope, &id.entity) {
            selection.push(Arc::clone(entity));
        }
    }
    let settings = json!(settings).to_string();
    selection.push(bundle_entity(
        RecordKind::HubSettings,
        GENERAL_SETTINGS,
        &settings,
    ));
    selection
}

fn is_in_scope(entity: &BaseEntity, site: &SiteScope, live: &LiveConfig) -> bool {
    let BaseEntity {
        kind, name, body, ..
    } = entity;
    let policy = &live.policy;
    let text = |field: &str| body[field].as_str();
    // A provider that the hub lacks is defined in the site's own file, so it counts as usable.
    let is_usable = |choice: &Value| {
        let parts = choice.as_str().and_then(|choice| choice.split_once('/'));
        parts.is_some_and(|(provider, _)| {
            site.providers.contains(provider) || policy.provider_named(provider).is_none()
        })
    };
    match (kind, text("provider")) {
        (EntityKind::Customer, _) => site.covers(policy, ScopeKind::Customer, name),
        (EntityKind::Team, _) => site.teams.contains(&**name),
        (EntityKind::Provider, _) => site.providers.contains(&**name),
        (EntityKind::Model, Some(provider)) => site.providers.contains(provider),
        (EntityKind::Model, None) => body["choices"]
            .as_array()
            .is_some_and(|choices| choices.iter().any(is_usable)),
        (EntityKind::RoutingRule, _) => ScopeKind::parse(text("scope").unwrap_or("global"))
            .is_some_and(|scope| site.covers(policy, scope, text("subject").unwrap_or_default())),
        (EntityKind::Prompt, _) => body["teams"]
            .as_array()
            .is_none_or(|teams| teams.iter().any(|team| site.has_team(team.as_str()))),
        (EntityKind::PromptDeployment, _) => live
            .prompts
            .teams_of(text("prompt").unwrap_or_default())
            .iter()
            .any(|teams| {
                teams.is_none_or(|teams| teams.iter().any(|team| site.teams.contains(team)))
            }),
        _ => false,
    }
}

/// Returns an entity for a site, with the teams that the site does not serve removed from its `teams`.
fn without_other_teams(entity: &BaseEntity, site: &SiteScope) -> Arc<BundleEntity> {
    let teams = entity.body["teams"].as_array().into_iter().flatten();
    let (own, others): (Vec<_>, Vec<_>) = teams.partition(|team| site.has_team(team.as_str()));
    if others.is_empty() {
        return Arc::clone(&entity.for_sites);
    }
    let mut body = entity.body.clone();
    body["teams"] = json!(own);
    bundle_entity(
        entity.kind.kind_in_bundle(),
        &entity.name,
        &body.to_string(),
    )
}

/// Reduces a provider to what the guardrails of these teams use: its connection, and the credentials
/// among which their checks fail over. Returns `None` if none of them calls it.
fn provider_for_guardrails(
    live: &LiveConfig,
    provider: &BaseEntity,
    teams: &[&TeamExport],
) -> Option<Arc<BundleEntity>> {
    let resolved = live
        .policy
        .provider(live.policy.provider_named(&provider.name)?);
    let filters: Vec<_> = teams
        .iter()
        .flat_map(|team| &team.approved_guardrails)
        .filter(|guardrail| live.content.guardrail_provider(guardrail) == Some(&*provider.name))
        .filter_map(|guardrail| live.content.guardrail_model(guardrail))
        .map(|model| side_call_filter(resolved, model))
        .collect();
    if filters.is_empty() {
        return None;
    }
    let mut body = provider.body.clone();
    for field in [
        "models",
        "budgets",
        "rate_limits",
        "site_local",
        "price_multiplier",
    ] {
        remove_field(&mut body, field);
    }
    if let Some(Value::Array(keys)) = body.get_mut("keys") {
        // `keys` and the resolved credentials are in the same order, so they can be matched by
        // position.
        let mut credentials = resolved.credentials.iter();
        keys.retain(|_| {
            credentials
                .next()
                .is_some_and(|credential| filters.iter().any(|is_used| is_used(credential)))
        });
        // Drop each key's `models`, because the site does not receive those models.
        for key in keys {
            remove_field(key, "models");
        }
    }
    Some(bundle_entity(
        provider.kind,
        &provider.name,
        &body.to_string(),
    ))
}

/// Omits the catalog, which has credentials in plain text.
impl fmt::Debug for SiteExporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SiteExporter").finish_non_exhaustive()
    }
}
