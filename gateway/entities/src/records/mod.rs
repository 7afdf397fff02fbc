//! Records that Tyr keeps for itself beside the entities.
//!
//! They are stored, replicated and restored like entities, but a change of most resolves nothing.
//! Nodes of earlier versions skip a record of an unknown kind, whereas they refuse an entity with an
//! unknown field. A deleted record leaves a tombstone, so each is named after something lasting,
//! such as an account, and never after an event.

mod cache_purges;
mod file_keys;
mod holders;
mod key_generations;
mod key_limits;
mod lead_choices;
mod lockouts;
mod logins;
mod mcp_grants;
mod sessions;
mod user_erasures;

use cluster::{Change, EntityWrite, Expect};
use cluster_store::WriteError;
pub(crate) use file_keys::FileKeys;
use gateway_config::index::{
    EntityIndex, EntityKind, KeyCounters, RebuildScope, RecordKind, StoredEntity, holders_record,
};
pub(crate) use lead_choices::is_chosen_by_lead;
pub(crate) use logins::without_assigned_fields;
pub use logins::{KeyRequest, changed_person};
use serde::Serialize;
use serde_json::json;
pub use sessions::has_session_ended;

use super::limits::rebuild_key;
use super::write::{PendingChange, refused};
use super::{Actor, EntityService, EntityWriteError};
use crate::active_config::ActiveConfigState;
use gateway_config::live::LiveConfig;

/// How often a write of records is tried if other nodes keep changing them.
const ATTEMPTS: usize = 8;

/// The new state of one record or entity.
#[derive(Clone)]
pub(super) struct RecordWrite {
    pub(super) class: RecordKind,
    pub(super) name: String,
    /// The new JSON body. `None` deletes the record.
    pub(super) body: Option<String>,
}

impl RecordWrite {
    pub(super) fn put(class: RecordKind, name: &str, body: &impl Serialize) -> Self {
        RecordWrite {
            class,
            name: name.to_owned(),
            body: Some(json!(body).to_string()),
        }
    }

    pub(super) fn delete(class: RecordKind, name: &str) -> Self {
        RecordWrite {
            class,
            name: name.to_owned(),
            body: None,
        }
    }

    /// Returns a write that succeeds only if this record in the store is still as `entries` has it.
    fn over(&self, entries: &EntityIndex) -> EntityWrite {
        let stored = entries.stored(self.class, &self.name);
        EntityWrite {
            kind: self.class.store_word().to_owned(),
            name: self.name.clone(),
            expect: stored.map_or(Expect::Absent, |it| Expect::Revision(it.revision)),
            body: self.body.clone(),
            changed_at: None,
        }
    }

    pub(super) fn apply(&self, entries: &mut EntityIndex, revision: u64) {
        match self.body.as_deref().map(Box::from) {
            Some(body) => entries.put(self.class, &*self.name, StoredEntity { revision, body }),
            None => entries.remove(self.class, &self.name),
        }
    }
}

/// Returns the kind, name and body of the records that are deleted with an entity.
pub(super) fn records_about(
    entries: &EntityIndex,
    kind: EntityKind,
    name: &str,
) -> Vec<[String; 3]> {
    let mut records = vec![(RecordKind::Holders, holders_record(kind, name))];
    if kind == EntityKind::VirtualKey {
        records.extend(
            [RecordKind::LeadChoices, RecordKind::Login].map(|class| (class, name.to_owned())),
        );
    }
    let stored = records.into_iter().filter_map(|(class, name)| {
        let body = entries.stored(class, &name)?.body.to_string();
        Some([class.store_word().to_owned(), name, body])
    });
    stored.collect()
}

impl EntityService {
    /// Returns the records that change in one transaction with an entity.
    pub(super) fn records_of(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        next: &LiveConfig,
        step: &PendingChange<'_>,
    ) -> Result<Vec<RecordWrite>, EntityWriteError> {
        let mut writes = Vec::from_iter(holders::after(live, next, step)?);
        if step.class == EntityKind::VirtualKey.into() {
            let now = self.running.parts.clock.now();
            if let Some(event) = self.running.key_event(state, live, next, step.name) {
                let removed = live
                    .policy
                    .seen_key(step.name)
                    .map(|key| KeyCounters::of(&key));
                writes.extend(key_generations::after(
                    next,
                    step.name,
                    &[event],
                    removed,
                    now,
                ));
            }
            writes.extend(lead_choices::after(live, next, step));
            if matches!(step.action, "replace" | "delete") {
                writes.extend(logins::after_edit(live, next, step.name));
            }
            if step.body.is_none() {
                writes.extend(sessions::after_key(live, step.name, now));
            }
        }
        Ok(writes)
    }

    /// Returns `next` with the records of the entity `name` applied. If they adjust a key's limits, the
    /// key is rebuilt.
    pub(super) fn with_records(
        &self,
        state: &ActiveConfigState,
        mut next: LiveConfig,
        name: &str,
        records: &[RecordWrite],
    ) -> Result<LiveConfig, EntityWriteError> {
        for record in records {
            record.apply(&mut next.entries, 0);
        }
        let adjusts_limit =
            |record: &RecordWrite| record.class.storage().rebuilds == RebuildScope::Limit;
        if !records.iter().any(adjusts_limit) {
            return Ok(next);
        }
        rebuild_key(&self.running, state, &next, next.entries.clone(), name)
            .map_err(|problems| refused(EntityKind::VirtualKey.into(), name, problems))
    }

    /// Stores `writes` with their audit row, on condition that the store still matches `live`. Then
    /// activates `next` with them, and notifies the other nodes. Returns their revision.
    pub(super) fn store(
        &self,
        state: &mut ActiveConfigState,
        live: &LiveConfig,
        mut next: LiveConfig,
        writes: &[RecordWrite],
        change: &Change,
    ) -> Result<u64, EntityWriteError> {
        let entity_store = self.running.entity_store.get();
        let entity_store =
            entity_store.ok_or_else(|| EntityWriteError::Store("store not open yet".to_owned()))?;
        let conditional: Vec<_> = writes.iter().map(|it| it.over(&live.entries)).collect();
        let written = entity_store.write(&conditional, change);
        let written = written.map_err(|error| match error {
            WriteError::Stale { found } => EntityWriteError::Stale { found },
            WriteError::Store(error) => EntityWriteError::Store(error.to_string()),
        })?;
        let revision = written.first().map_or(0, |entity| entity.revision);
        let mut effects = Vec::new();
        for write in writes {
            write.apply(&mut next.entries, revision);
            effects.extend_from_slice(write.class.storage().effects);
            if write.body.is_none() {
                state.tombstones.note(write.class, &write.name, revision);
            }
        }
        self.running.swap_written(state, next, &effects);
        if let Some(notifier) = self.running.notifier.get() {
            notifier.announce(written);
            self.running.announce_applied();
            // Trigger a poll, because other nodes may have written earlier revisions that this node
            // lacks.
            self.running.news.notify_one();
        }
        Ok(revision)
    }

    /// Stores the records that `plan` returns. If another node has changed one of them first, reads
    /// that change and calls `plan` again. Returns the revision; 0 if there was nothing to write.
    pub(super) fn update_records<E: From<EntityWriteError>>(
        &self,
        change: &Change,
        mut plan: impl FnMut(&ActiveConfigState, &LiveConfig) -> Result<Vec<RecordWrite>, E>,
    ) -> Result<u64, E> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut state = self.running.lock();
            let live = self.running.live.load_full();
            let writes = plan(&state, &live)?;
            if writes.is_empty() {
                return Ok(0);
            }
            match self.store(&mut state, &live, LiveConfig::clone(&live), &writes, change) {
                Err(EntityWriteError::Stale { .. }) if attempts < ATTEMPTS => {}
                stored => return Ok(stored?),
            }
            drop(state);
            self.poll();
        }
    }

    /// Returns an audit row without bodies.
    pub(super) fn audit_row(
        &self,
        actor: &Actor,
        action: &str,
        class: RecordKind,
        name: &str,
    ) -> Change {
        Change {
            at: self.running.parts.clock.now(),
            actor: actor.name.clone(),
            peer: actor.peer.clone(),
            action: action.to_owned(),
            kind: class.store_word().to_owned(),
            name: name.to_owned(),
            before: None,
            after: None,
        }
    }
}
