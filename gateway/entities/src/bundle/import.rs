//! At a site: validates, stores and activates what the hub sends.
//!
//! Revocations apply first, without waiting for anything. The other changes are resolved with the site's
//! file, stored in one transaction with their revision, and activated.
//!
//! If an entity is invalid, the bundle is rejected, and its other changes still apply. The entity keeps
//! its last good version, unless the new one may restrict more. It is then stored but excluded, so that
//! the keys under it stay refused after a restart.
//!
//! If the store fails, the bundle is rejected too, but takes effect from memory. The next attempt stores
//! all that is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::site::{
    BearerToken, BundleStatus, BundleUpdate, RevisionMismatch, SiteConfig, SiteLimits, wire,
};
use cluster::{Entity, EntityWrite, Expect};
use policy::ScopeKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::status;
use crate::active_config::ActiveConfigState;
use crate::body::parse_hash;
use crate::remote_changes::{AffectedConfig, update_index};
use crate::{Actor, EntityKind, EntityService};
use gateway_config::encryption::{KeyRing, key_ids};
use gateway_config::index::{
    DeferredEntity, EntityIndex, HUB_KINDS, RecordId, RecordKind, SideEffect, StoredEntity,
};
use gateway_config::live::LiveConfig;
use gateway_config::problem::Problem;

/// The name of the only record of the kind `BundleRevision`.
const APPLIED: &str = "applied";

/// The fields of providers, models, rules and prompts that limit what a key may do or spend.
const RESTRICTING_FIELDS: [&str; 7] = [
    "budgets",
    "rate_limits",
    "price",
    "models",
    "choices",
    "max_output_tokens",
    "teams",
];

/// New bodies as they are stored; `None` removes a record.
type Changes = BTreeMap<RecordId, Option<Box<str>>>;

/// The last bundle that the site has accepted.
#[derive(Default, Deserialize, Serialize)]
struct RevisionRecord {
    revision: u64,
    /// A hash of its stored entities. A rejected bundle, a restore or a rollback may change them later.
    fingerprint: String,
}

impl EntityService {
    /// Activates the stored entities when a site starts.
    pub(crate) fn open_at_site(
        &self,
        state: &mut ActiveConfigState,
        mut loaded: Vec<Entity>,
    ) -> Result<(), Vec<Problem>> {
        // Validation deals with the hub's entities, and the hub sends them again.
        loaded
            .retain(|entity| hub_kind(&entity.kind).is_some() || is_readable(entity, &state.ring));
        let live = self.running.live.load_full();
        let mut entries = live.entries.clone();
        let affected = update_index(&mut state.tombstones, &mut entries, loaded);
        let effects = affected.effects.clone();
        let mut next = self.resolve_bundle(state, &live, entries, affected)?;
        let record = next.entries.stored(RecordKind::BundleRevision, APPLIED);
        let record: RevisionRecord = record
            .and_then(|stored| serde_json::from_str(&stored.body).ok())
            .unwrap_or_default();
        let is_intact = is_valid(&next) && record.fingerprint == fingerprint(&next.entries);
        let bundle = next.entries.bundle_mut();
        bundle.applied_revision = record.revision;
        bundle.received_revision = if is_intact { record.revision } else { 0 };
        self.running.swap_written(state, next, &effects);
        Ok(())
    }

    fn apply_revocations(&self, entities: &mut Vec<wire::Entity>) {
        let live = self.running.live.load_full();
        let hashes = entities
            .extract_if(.., |entity| {
                entity.kind == RecordKind::Revocation.store_word()
            })
            .filter(|entity| entity.body.is_some())
            .filter_map(|entity| parse_hash(&entity.name));
        for hash in hashes.filter(|hash| !live.is_revoked(hash)) {
            let name = live.policy.key(&hash).map_or("", |key| &key.name);
            let change = self.audit_row(
                &Actor::of_node("hub"),
                "revoke",
                EntityKind::VirtualKey.into(),
                name,
            );
            self.revoke_without_store(&[hash], &change);
        }
    }

    /// Validates, stores and activates the changes to `live`.
    fn apply_changes(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        mut changes: Changes,
    ) {
        let (mut next, mut effects) = self.resolve_changes(state, live, &changes);
        let deferred = deferrable_entities(&live.entries, &next.entries);
        changes.retain(|id, _| !deferred.contains_key(id));
        if !deferred.is_empty() {
            (next, effects) = self.resolve_changes(state, live, &changes);
        }
        let bundle = next.entries.bundle_mut();
        bundle.deferred = deferred;
        for (kind, name) in changes.into_keys() {
            let is_in_store = live.entries.stored(kind, &name).is_some();
            bundle.unsaved.entry((kind, name)).or_insert(is_in_store);
        }
        self.store_bundle(&mut next);
        self.running.swap_written(state, next, &effects);
    }

    fn resolve_changes(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        changes: &Changes,
    ) -> (LiveConfig, Vec<SideEffect>) {
        let store_revision = self
            .running
            .entity_store
            .get()
            .map_or(0, |store| store.revision());
        let mut entries = live.entries.clone();
        let mut affected = AffectedConfig::default();
        for ((kind, name), body) in changes {
            affected.note(*kind, name, body.is_some());
            // A purge of the cache works by a new revision, even if the store fails.
            let earlier = entries
                .stored(*kind, name)
                .map_or(0, |stored| stored.revision);
            let revision = store_revision.max(earlier) + 1;
            match body.clone() {
                Some(body) => entries.put(*kind, Arc::clone(name), StoredEntity { revision, body }),
                None => entries.remove(*kind, name),
            }
        }
        if live.entries.bundle().has_invalid_entities() {
            affected.base = true;
        }
        if affected.base {
            // Prices and exclusions add and remove models and providers, too.
            affected.effects = vec![SideEffect::Labels, SideEffect::Connections];
        }
        let effects = affected.effects.clone();
        let resolved = self.resolve_bundle(state, live, entries.clone(), affected.clone());
        let next = resolved.unwrap_or_else(|problems| {
            let mut next = self.keys_only(state, live, entries, affected);
            next.entries.bundle_mut().refusal = problems.first().map(ToString::to_string);
            next
        });
        (next, effects)
    }

    /// Writes the unsaved records, and the revision of a valid bundle. Notes the result in `live`.
    fn store_bundle(&self, live: &mut LiveConfig) {
        let Some(store) = self.running.entity_store.get() else {
            return;
        };
        let write = |kind: RecordKind, name: &str, body| EntityWrite {
            kind: kind.store_word().to_owned(),
            name: name.to_owned(),
            expect: Expect::Any,
            body,
            changed_at: None,
        };
        let bundle = live.entries.bundle();
        let mut writes = Vec::new();
        for ((kind, name), is_in_store) in &bundle.unsaved {
            let body = live
                .entries
                .stored(*kind, name)
                .map(|stored| stored.body.to_string());
            if body.is_some() || *is_in_store {
                writes.push(write(*kind, name, body));
            }
        }
        let mut revision = bundle.applied_revision;
        if is_valid(live) {
            revision = bundle.received_revision;
            let fingerprint = fingerprint(&live.entries);
            let record = json!(RevisionRecord {
                revision,
                fingerprint
            });
            writes.push(write(
                RecordKind::BundleRevision,
                APPLIED,
                Some(record.to_string()),
            ));
        }
        let change = self.audit_row(
            &Actor::of_node("hub"),
            "replace",
            EntityKind::Site.into(),
            "",
        );
        let bundle = live.entries.bundle_mut();
        if !writes.is_empty()
            && let Err(error) = store.write(&writes, &change)
        {
            bundle.store_error = Some(error.to_string());
            return;
        }
        bundle.store_error = None;
        bundle.unsaved.clear();
        bundle.applied_revision = revision;
    }
}

impl SiteConfig for EntityService {
    fn apply(&self, mut update: BundleUpdate) -> Result<(), RevisionMismatch> {
        self.apply_revocations(&mut update.entities);
        let mut state = self.running.lock();
        let before = self.running.live.load_full();
        let known = before.entries.bundle();
        let mut live = LiveConfig::clone(&before);
        let bundle = live.entries.bundle_mut();
        bundle.received_revision = update.revision;
        let mut changes = match update.base_revision {
            Some(base) if base != known.received_revision => return Err(RevisionMismatch),
            Some(_) => deferred_changes(&before.entries),
            None => {
                bundle.unknown.clear();
                hub_records(&before.entries)
                    .map(|(id, _)| (id, None))
                    .collect()
            }
        };
        for wire::Entity { kind, name, body } in update.entities {
            if let Some(kind) = hub_kind(&kind) {
                let stored = before.entries.stored(kind, &name).map(Arc::as_ref);
                let body = body.map(|body| sealed_body(&state.ring, kind, &name, &body, stored));
                changes.insert((kind, name.into()), body);
            } else if body.is_some() {
                bundle.unknown.insert((kind, name));
            } else {
                bundle.unknown.remove(&(kind, name));
            }
        }
        changes.retain(|(kind, name), body| {
            body.as_ref()
                != before
                    .entries
                    .stored(*kind, name)
                    .map(|stored| &stored.body)
        });
        if !changes.is_empty() || update.revision != known.received_revision || known.is_rejected()
        {
            self.apply_changes(&mut state, &live, changes);
        }
        Ok(())
    }

    fn retry_bundle(&self) {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let bundle = live.entries.bundle();
        if bundle.has_invalid_entities() && bundle.validated_at != state.revision {
            self.apply_changes(&mut state, &live, deferred_changes(&live.entries));
        } else if bundle.store_error.is_some() {
            let mut next = LiveConfig::clone(&live);
            self.store_bundle(&mut next);
            self.running.swap_written(&mut state, next, &[]);
        }
    }

    fn bundle_status(&self, report: &dyn Fn(&BundleStatus)) {
        let state = self.running.lock();
        report(&status::bundle_status(
            &self.running.live.load(),
            &state.document.file,
        ));
    }

    fn received_revision(&self) -> u64 {
        self.running.live.load().entries.bundle().received_revision
    }

    fn erasures(&self) -> Vec<wire::Entity> {
        let live = self.running.live.load();
        let erasures = live.entries.all_stored(RecordKind::UserErasure);
        erasures
            .map(|(slot, stored)| wire::Entity {
                kind: RecordKind::UserErasure.store_word().to_owned(),
                name: slot.to_string(),
                body: Some(stored.body.to_string()),
            })
            .collect()
    }

    fn revision(&self) -> u64 {
        self.running.live.load().policy.revision()
    }

    fn reloaded_token(&self) -> Option<BearerToken> {
        self.running.site_token.load().as_deref().cloned()
    }

    fn limits(&self) -> SiteLimits {
        let live = self.running.live.load();
        let of_file = |kind, scope| {
            live.entries
                .file_entities(kind)
                .map(move |(name, _)| (scope, Arc::clone(name)))
        };
        let servers = live
            .policy
            .tool_servers()
            .map(|server| (ScopeKind::McpServer, Arc::clone(&server.name)));
        SiteLimits {
            policy: live.policy.clone(),
            local: of_file(EntityKind::Provider, ScopeKind::Provider)
                .chain(of_file(EntityKind::Model, ScopeKind::Model))
                .chain(servers)
                .collect(),
        }
    }
}

/// Returns true if a site stores its bundle in records of this kind.
pub fn is_from_hub(store_word: &str) -> bool {
    hub_kind(store_word).is_some() || store_word == RecordKind::BundleRevision.store_word()
}

fn hub_kind(store_word: &str) -> Option<RecordKind> {
    HUB_KINDS
        .into_iter()
        .find(|kind| kind.store_word() == store_word)
}

fn hub_records(entries: &EntityIndex) -> impl Iterator<Item = (RecordId, &StoredEntity)> {
    HUB_KINDS.into_iter().flat_map(|kind| {
        let records = entries.all_stored(kind);
        records.map(move |(name, stored)| ((kind, Arc::clone(name)), &**stored))
    })
}

fn fingerprint(entries: &EntityIndex) -> String {
    let mut digest = Sha256::new();
    for ((kind, name), stored) in hub_records(entries) {
        for piece in [kind.store_word(), "\0", &name, "\0", &stored.body, "\0"] {
            digest.update(piece);
        }
    }
    hex::encode(digest.finalize())
}

fn is_valid(live: &LiveConfig) -> bool {
    !live.entries.bundle().has_invalid_entities() && live.unresolved.is_empty()
}

/// Returns false if a secret of the entity was encrypted with a token that the site no longer has.
fn is_readable(entity: &Entity, ring: &KeyRing) -> bool {
    let body = entity
        .body
        .as_deref()
        .and_then(|body| serde_json::from_str::<Value>(body).ok());
    body.is_none_or(|body| key_ids(&entity.kind, &body).iter().all(|id| ring.has(id)))
}

/// Returns a received body as it is stored. If it cannot be encrypted, the reason takes its place, and
/// makes the entity invalid.
fn sealed_body(
    ring: &KeyRing,
    kind: RecordKind,
    name: &str,
    received: &str,
    stored: Option<&StoredEntity>,
) -> Box<str> {
    let kind = kind.store_word();
    let mut body: Value = serde_json::from_str(received).unwrap_or_default();
    if let Some(stored) = stored {
        // Each encryption gives another text, which would look like a change.
        let mut opened = stored.value();
        if ring.open_body(kind, name, &mut opened).is_ok() && opened == body {
            return stored.body.clone();
        }
    }
    if let Err(error) = ring.seal_body(kind, name, &mut body) {
        body = error.to_string().into();
    }
    body.to_string().into()
}

fn deferred_changes(entries: &EntityIndex) -> Changes {
    let deferred = entries.bundle().deferred.iter();
    deferred
        .map(|(id, entity)| (id.clone(), Some(entity.received.body.clone())))
        .collect()
}

/// Returns the entities that `after` excludes, and whose version in `before` may stay in effect.
fn deferrable_entities(
    before: &EntityIndex,
    after: &EntityIndex,
) -> BTreeMap<RecordId, DeferredEntity> {
    let excluded = after.bundle().excluded.iter();
    let deferrable = excluded.filter_map(|(id @ (kind, name), reason)| {
        let last_good = before.stored(*kind, name)?.value();
        let received = Arc::clone(after.stored(*kind, name)?);
        let body = received.value();
        let may_lag = matches!(
            kind,
            RecordKind::Entity(EntityKind::Provider | EntityKind::Model | EntityKind::RoutingRule)
                | RecordKind::HubPrompt
                | RecordKind::HubPromptDeployment
        );
        let is_deferrable = may_lag
            && !before.bundle().excludes(*kind, name)
            && RESTRICTING_FIELDS
                .iter()
                .all(|field| body[field] == last_good[field]);
        let reason = reason.clone();
        is_deferrable.then(|| (id.clone(), DeferredEntity { received, reason }))
    });
    deferrable.collect()
}
