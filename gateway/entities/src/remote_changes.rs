//! Applies entities that this process did not write: those in the store at
//! startup, later changes of other processes, and revocations from peers.
//!
//! Changes from the store wait for the lock of all changes. A revocation does
//! not wait; it takes effect immediately.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::{Change, Entity};
use cluster_store::StoreError;
use gateway_telemetry::tags::Tags;
use policy::{KeyHash, VirtualKey};
use tokio::sync::Notify;

use super::body::parse_hash;
use super::many_keys::add_many_keys;
use super::write::{duplicate_key, with_key_tolerating};
use super::{
    Actor, ClusterNotifier, EntityService, EntityStore, EntityTombstones, EntityWriteError, limits,
};
use crate::active_config::ActiveConfigState;
use gateway_config::index::{
    EntityIndex, EntityKind, RebuildScope, RecordKind, SideEffect, StoredEntity,
};
use gateway_config::live::LiveConfig;
use gateway_config::problem::Problem;
use gateway_config::resolve::{self, Tolerate};

/// The parts of the configuration that a batch of changed entities affects.
#[derive(Clone, Default)]
pub(super) struct AffectedConfig {
    pub(super) base: bool,
    pub(super) keys: BTreeSet<Arc<str>>,
    /// The people whose personal keys must all be resolved again.
    people: BTreeSet<String>,
    revoked: Vec<(KeyHash, bool)>,
    pub(super) effects: Vec<SideEffect>,
    /// The number of changes in the batch that this node did not have yet.
    new_changes: usize,
}

impl EntityService {
    /// Applies the entities of the store and reports later changes to
    /// `notifier`. Fails if they conflict with the file. A reference to something
    /// that this node lacks is no conflict: see `LiveConfig::dangling`.
    pub fn open(
        &self,
        entity_store: Arc<dyn EntityStore>,
        loaded: Vec<Entity>,
        notifier: Option<Arc<dyn ClusterNotifier>>,
    ) -> Result<(), Vec<Problem>> {
        let mut state = self.running.lock();
        let entity_store = self.running.entity_store.get_or_init(|| entity_store);
        if state.startup.site.is_some() {
            self.open_at_site(&mut state, loaded)?;
        } else if !loaded.is_empty() {
            let live = self.running.live.load_full();
            let mut entries = live.entries.clone();
            let affected = update_index(&mut state.tombstones, &mut entries, loaded);
            let twice = in_both(&entries);
            if !twice.is_empty() {
                return Err(twice);
            }
            let effects = affected.effects.clone();
            let next = self.resolve_entities(&state, &live, entries, affected)?;
            self.running.swap_written(&mut state, next, &effects);
        }
        if let Some(notifier) = notifier {
            let notifier = self.running.notifier.get_or_init(|| notifier);
            notifier.set_configuration(self.running.file_hashes(&state));
            notifier.applied(entity_store.revision());
        }
        Ok(())
    }

    /// Returns the signal that fires when `poll` should run immediately.
    pub fn news(&self) -> Arc<Notify> {
        Arc::clone(&self.running.news)
    }

    /// Applies the changes that other processes have stored since the last call. Changes that cannot be
    /// read now are left for the next call. Returns true if none is left.
    pub fn poll(&self) -> bool {
        self.keep_refusing();
        let Some(entity_store) = self.running.entity_store.get() else {
            return true;
        };
        let is_all = self
            .running
            .polling(|| self.apply_all_changes(&**entity_store));
        if !is_all && entity_store.revision() == 0 {
            // The store has never been read, so there is no applied revision to report.
            return false;
        }
        // Take the lock, so that a write of this node is reported as applied only once it is active. Report
        // even if the store is unavailable, because changes from peers are applied without it.
        let mut state = self.running.lock();
        self.running.announce_applied();
        if is_all {
            self.store_key_events(&mut state);
        }
        is_all
    }

    /// Applies all new changes. Returns false if the store failed before the
    /// end.
    fn apply_all_changes(&self, entity_store: &dyn EntityStore) -> bool {
        loop {
            // Do not hold the lock here: the store may block.
            match entity_store.poll() {
                Ok(entities) if entities.is_empty() => return true,
                Ok(entities) => self.apply_remote_entities(entities),
                Err(error) => {
                    tracing::debug!(%error, "cannot read changes of other processes");
                    return false;
                }
            }
        }
    }

    /// Refuses a key that a peer revoked, without waiting for the store or for
    /// a write that holds the lock.
    pub(crate) fn apply_peer_revocation(&self, hash: &str, change: &Change) {
        let Some(key) = parse_hash(hash) else {
            tracing::warn!(hash, "ignored a revocation without a valid key hash");
            return;
        };
        self.running.refuse(&[key]);
        if let Some(notifier) = self.running.notifier.get() {
            notifier.revocation_applied(hash);
        }
        if let Some(entity_store) = self.running.entity_store.get() {
            entity_store.adopt_revocation(hash, change);
        }
        self.running.news.notify_one();
    }

    /// Makes the revocations that bypassed the lock through `refuse` a lasting part of the configuration.
    fn keep_refusing(&self) {
        if self.running.refused().is_empty() {
            return;
        }
        let mut state = self.running.lock();
        let refused = self.running.refused();
        let live = self.running.live.load_full();
        let next = live.with_refused(state.revision + 1, &refused);
        self.running.swap_written(&mut state, next, &[]);
        self.running.clear_refused(&refused);
    }

    pub(super) fn apply_remote_entities(&self, entities: Vec<Entity>) {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let mut entries = live.entries.clone();
        let mut applied_keys = applied_keys(&entities);
        let mut affected = update_index(&mut state.tombstones, &mut entries, entities);
        let (new_changes, effects) = (affected.new_changes, affected.effects.clone());
        if new_changes == 0 {
            return;
        }
        match self.resolve_entities(&state, &live, entries.clone(), affected.clone()) {
            Ok(next) => self.running.swap_written(&mut state, next, &effects),
            Err(problems) => {
                for problem in &problems {
                    tracing::error!(%problem, "cannot apply an entity of another process");
                }
                // The keys of an apply wait for its other entities, so that no node serves half of it.
                applied_keys.retain(|name| affected.keys.remove(name));
                let mut next = self.keys_only(&state, &live, entries, affected);
                for name in applied_keys {
                    next.unresolved.insert_mut(
                        name,
                        "this node has rejected the apply that changes it".into(),
                    );
                }
                next.entity_conflict = problems.first().map(|first| first.to_string().into());
                self.running.swap_written(&mut state, next, &[]);
            }
        }
        tracing::info!(entities = new_changes, "applied changes of other processes");
    }

    /// Writes an audit row for an action on the node itself, such as a reload.
    pub fn note(&self, action: &str, actor: &Actor) -> Result<(), EntityWriteError> {
        let changes = match action {
            "reload" => std::mem::take(&mut *self.running.unaudited()),
            _ => Vec::new(),
        };
        let [before, after] = gateway_config::difference::for_audit(&changes);
        let change = Change {
            at: self.running.parts.clock.now(),
            actor: actor.name.clone(),
            peer: actor.peer.clone(),
            action: action.to_owned(),
            kind: "node".to_owned(),
            name: String::new(),
            before,
            after,
        };
        self.record(&change).map_err(|error| {
            // Put the changes back, so that the audit row of the next reload includes them.
            self.running.unaudited().splice(..0, changes);
            EntityWriteError::Store(error.to_string())
        })
    }

    /// Writes an audit row for an access to the content log.
    pub fn note_content(
        &self,
        action: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<(), EntityWriteError> {
        let change = Change {
            kind: "content".to_owned(),
            ..self.audit_row(actor, action, RecordKind::CachePurge, name)
        };
        self.record(&change)
            .map_err(|error| EntityWriteError::Store(error.to_string()))
    }

    /// Writes an audit row for an action that changed no entity. May block.
    pub fn record(&self, change: &Change) -> Result<(), StoreError> {
        match self.running.entity_store.get() {
            Some(entity_store) => entity_store.record(change),
            None => Err(StoreError::Unavailable {
                reason: "it is not open yet".to_owned(),
            }),
        }
    }

    /// Resolves the configuration with `entries`, of which `affected` have
    /// changed.
    fn resolve_entities(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        entries: EntityIndex,
        mut affected: AffectedConfig,
    ) -> Result<LiveConfig, Vec<Problem>> {
        if !affected.base {
            return Ok(self.keys_only(state, live, entries, affected));
        }
        let into = self.running.resolve_with(state, Some(live));
        let (document, ring) = (&state.document, &state.ring);
        let mut next =
            resolve::base_tolerating(Tolerate::All, document, live, &entries, ring, &into)?;
        let losing = resolve::keys_losing_a_reference(live, next.entries.names(), &entries);
        affected.keys.extend(losing.map(|(name, _)| name));
        self.take_keys(state, &mut next, affected);
        Ok(next)
    }

    /// Like `resolve_entities`, but applies only virtual keys and revocations, and keeps the rest of the
    /// running configuration. Other changes wait until the configuration accepts them.
    pub(super) fn keys_only(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        entries: EntityIndex,
        affected: AffectedConfig,
    ) -> LiveConfig {
        let mut next = LiveConfig {
            entries,
            ..live.clone()
        };
        self.take_keys(state, &mut next, affected);
        next
    }

    pub(super) fn take_keys(
        &self,
        state: &ActiveConfigState,
        next: &mut LiveConfig,
        mut affected: AffectedConfig,
    ) {
        let revision = state.revision + 1;
        affected.keys.extend(
            affected
                .people
                .iter()
                .flat_map(|person| next.entries.keys_named_after(person)),
        );
        // Remove all affected keys first, because a value may move between them, as when an apply
        // renames a key.
        if affected.keys.len() > 1 {
            for name in &affected.keys {
                resolve::withdraw_stored_key(next, name, revision);
            }
        }
        for name in add_many_keys(&self.running, state, next, affected.keys) {
            match self.plan_stored_key(state, next, &name) {
                Ok(resolved) => *next = resolved,
                Err(problems) => refuse_key(next, &name, revision, &problems),
            }
        }
        for (hash, revoked) in affected.revoked {
            next.policy = if revoked {
                next.policy.with_revoked(revision, hash)
            } else {
                next.policy.without_revoked(revision, &hash)
            };
        }
        if next.policy.revision() != revision {
            // Readers compare revisions, so every change needs a new one. Removing the key "" only sets it.
            next.policy = next.policy.without_key(revision, "");
        }
    }

    /// Resolves a key that another process has written or deleted, or whose limit it has adjusted.
    fn plan_stored_key(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        name: &str,
    ) -> Result<LiveConfig, Vec<Problem>> {
        let entries = live.entries.clone();
        let stored = entries.stored(EntityKind::VirtualKey, name).is_some();
        match entries.file_entity(EntityKind::VirtualKey, name) {
            Some(_) if entries.replaces_file(EntityKind::VirtualKey, name) => {
                with_key_tolerating(Tolerate::All, &self.running, state, live, entries, name)
            }
            Some(file_entity) if stored => Err(vec![also_in_file(name, &file_entity.place)]),
            Some(_) => limits::rebuild_key(&self.running, state, live, entries, name),
            None => with_key_tolerating(Tolerate::All, &self.running, state, live, entries, name),
        }
    }
}

/// Returns a problem for each virtual key that both the file and the store define.
fn in_both(entries: &EntityIndex) -> Vec<Problem> {
    let kind = EntityKind::VirtualKey;
    entries
        .file_entities(kind)
        .filter(|(name, _)| {
            entries.stored(kind, name).is_some() && !entries.replaces_file(kind, name)
        })
        .map(|(name, file_entity)| also_in_file(name, &file_entity.place))
        .collect()
}

/// Returns the keys that an apply among these entities has changed.
fn applied_keys(entities: &[Entity]) -> BTreeSet<Arc<str>> {
    let of_kind = |class: RecordKind| {
        entities
            .iter()
            .filter(move |entity| entity.kind == class.store_word())
    };
    let revisions: BTreeSet<u64> = of_kind(RecordKind::ApplyUndo)
        .map(|undo| undo.revision)
        .collect();
    of_kind(EntityKind::VirtualKey.into())
        .filter(|key| revisions.contains(&key.revision))
        .map(|key| key.name.as_str().into())
        .collect()
}

fn also_in_file(name: &str, place: &str) -> Problem {
    let message = format!("virtual key '{name}' is already defined at {place}");
    resolve::key_problem(name, "/name", message)
}

/// Writes the entities into the index and returns what must be resolved again.
/// Ignores changes that are known or outdated.
pub(super) fn update_index(
    tombstones: &mut EntityTombstones,
    entries: &mut EntityIndex,
    entities: Vec<Entity>,
) -> AffectedConfig {
    let mut affected = AffectedConfig::default();
    for entity in entities {
        let kind = entity.kind.as_str();
        let name: Arc<str> = entity.name.into();
        let Some(class) = RecordKind::from_store_word(kind) else {
            tracing::warn!(kind, name = &*name, "ignored an entity of an unknown kind");
            continue;
        };
        let newest = entries.stored(class, &name).map(|stored| stored.revision);
        // A revocation that is not in the store yet has revision 0 and may
        // repeat.
        let known = entity.revision > 0 && newest >= Some(entity.revision);
        if known || tombstones.is_after(class, &name, entity.revision) {
            continue;
        }
        affected.note(class, &name, entity.body.is_some());
        match entity.body {
            Some(body) => {
                let stored = StoredEntity {
                    revision: entity.revision,
                    body,
                };
                entries.put(class, name, stored);
            }
            None => {
                tombstones.note(class, &name, entity.revision);
                entries.remove(class, &name);
            }
        }
    }
    affected
}

impl AffectedConfig {
    /// Adds the parts that a change of this entity affects.
    pub(super) fn note(&mut self, class: RecordKind, name: &Arc<str>, exists: bool) {
        self.new_changes += 1;
        let storage = class.storage();
        self.effects.extend(storage.effects);
        match storage.rebuilds {
            RebuildScope::Base => self.base = true,
            RebuildScope::Key => {
                self.keys.insert(Arc::clone(name));
            }
            RebuildScope::Person => {
                self.people.insert(name.to_string());
            }
            RebuildScope::Limit => {
                let (key, person) = (limits::key_of_limit(name), limits::person_of_limit(name));
                self.base |= key.is_none() && person.is_none();
                self.keys.extend(key.map(Arc::from));
                self.people.extend(person);
            }
            RebuildScope::Nothing => {}
            RebuildScope::Refusal => {
                if let Some(hash) = parse_hash(name) {
                    self.revoked.push((hash, exists));
                }
            }
        }
    }
}

/// Replaces a key that cannot be resolved with an inactive one, so that its requests are refused.
fn refuse_key(live: &mut LiveConfig, name: &Arc<str>, revision: u64, problems: &[Problem]) {
    let why = problems
        .first()
        .map(ToString::to_string)
        .unwrap_or_default();
    tracing::error!(key = %name, problem = why, "a virtual key cannot be used on this node");
    let stored = live.entries.stored(EntityKind::VirtualKey, name);
    // Read only the hash, because the body may have a field of a later release. The key's previous
    // version must not stay in use.
    let hash = stored.and_then(|stored| parse_hash(stored.value()["sha256"].as_str()?));
    live.dangling.set_key(name, &[]);
    live.unresolved.insert_mut(Arc::clone(name), why.into());
    let Some(hash) = hash else { return };
    if live
        .entries
        .file_entity(EntityKind::VirtualKey, name)
        .is_some()
        || duplicate_key(live, name, std::iter::once(hash)).is_some()
    {
        // Keep the key of the file, or the key that has this value already.
        return;
    }
    let key = VirtualKey {
        name: Arc::clone(name),
        hash,
        retiring: Vec::new(),
        team: None,
        customer: None,
        grants: Vec::new(),
        tools: None,
        scope: None,
        tags: Tags::new(),
        active: false,
        not_before: None,
        person_scope: None,
        options: None,
        expires_at: None,
    };
    live.policy.put_key(revision, key);
}
