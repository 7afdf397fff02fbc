//! Restores the SQLite store of a stopped node.
//!
//! Later changes of entities are read from the replaced database and from the last-good file, so
//! either may be lost. Pending revocations and usage files stay in `data_dir` for the next start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cluster_core::entity::{Change, Entity, EntityWrite, Expect};
use cluster_store::audit::AuditKey;
use cluster_store::{ContentStore, RestoreSummary, SqliteRestore, StoreError};

use crate::data_dir::exclude_nodes;
use crate::entity_log::{Entities, LastGoodContents, LastGoodFile, kept_writes};
use crate::error::{RestoreError, StartError};
use crate::user_erasure::UserErasure;

/// The paths and the audit information for restoring a SQLite store from a backup.
#[derive(Debug)]
pub struct Restore<'a> {
    pub backup: &'a Path,
    pub database: &'a Path,
    pub data_dir: &'a Path,
    /// The audit row of the restore.
    pub change: Change,
    pub audit_key: AuditKey,
    /// Returns true for the kinds of entities that an edge site receives from its hub.
    pub is_from_hub: fn(&str) -> bool,
}

impl Restore<'_> {
    /// Replaces the database. For each entity that has changed since the backup, `keep` gets its
    /// body in the backup and its latest state, and returns what to write over the backup.
    pub fn run(
        &self,
        keep: impl Fn(Option<&str>, &Entity) -> Option<EntityWrite>,
    ) -> Result<RestoreSummary, RestoreError> {
        let _locks = exclude_nodes(self.data_dir).map_err(|error| match error {
            StartError::Locked { path } => RestoreError::NodeRunning(path),
            other => other.into(),
        })?;
        let restore = SqliteRestore::prepare(self.backup, self.database)?;
        let restored = latest(restore.restored_entities()?);
        let last_good = self.last_good()?;
        let pending = last_good.as_ref().map_or(0, |file| file.pending.len());
        let replaced = restore.replaced_entities();
        let at_site = restore.is_of_site().then(|| replaced.clone());
        // The last-good file is listed last so that it wins a tie against the database, because its
        // lines have checksums.
        let sources = [
            replaced,
            last_good.map(|file| file.entities.into_values().collect()),
        ];
        let has_source = sources.iter().any(Option::is_some);
        let mut writes = kept_writes(
            &restored,
            &latest(sources.into_iter().flatten().flatten()),
            keep,
        );
        // Without a readable database, `finish` refuses to restore a site.
        if let Some(present) = at_site.flatten() {
            writes.retain(|write| !(self.is_from_hub)(&write.kind));
            writes.extend(self.bundle_writes(&restored, &latest(present)));
        }
        let mut summary = restore.finish(&writes, &self.change, &self.audit_key)?;
        summary.kept_changes = has_source.then_some(writes.len() + pending);
        let erasures = writes
            .iter()
            .filter(|write| write.kind == UserErasure::KIND);
        let erasures = erasures.filter_map(|write| serde_json::from_str(write.body.as_ref()?).ok());
        if let Err(error) =
            self.repeat_erasures(&Vec::from_iter(erasures), &mut summary.undone_erasures)
        {
            tracing::warn!(%error, "cannot repeat the erasures made after the backup: run them again");
        }
        Ok(summary)
    }

    /// Returns the writes that give a site's backup the `present` bundle. The hub owns these entities, so a
    /// restore undoes none of their changes. Their times do not count, because a site's clock may be wrong.
    fn bundle_writes(&self, restored: &Entities, present: &Entities) -> Vec<EntityWrite> {
        let ids = BTreeSet::from_iter(restored.keys().chain(present.keys()));
        let of_hub = ids.into_iter().filter(|(kind, _)| (self.is_from_hub)(kind));
        let changed = of_hub.filter_map(|id @ (kind, name)| {
            let [earlier, body] = [restored, present].map(|all| all.get(id)?.body.as_ref());
            (earlier != body).then(|| EntityWrite {
                kind: kind.clone(),
                name: name.clone(),
                expect: Expect::Any,
                body: body.map(ToString::to_string),
                changed_at: None,
            })
        });
        changed.collect()
    }

    /// Repeats the erasures that were made after the backup, and removes them from `undone`, the list of
    /// erasures that the restore has reverted. Erasures of end users may stay there, because earlier releases
    /// recorded them only if there were edge sites.
    fn repeat_erasures(
        &self,
        of_users: &[UserErasure],
        undone: &mut Vec<String>,
    ) -> Result<(), StoreError> {
        if of_users.is_empty() && undone.is_empty() {
            return Ok(());
        }
        let content = ContentStore::of_file(self.database)?;
        for key in undone
            .iter()
            .filter_map(|subject| subject.strip_prefix("key/"))
        {
            content.erase_key(key)?;
        }
        UserErasure::repeat(of_users, &content)?;
        undone.retain(|subject| !subject.starts_with("key/"));
        undone.truncate(undone.len().saturating_sub(of_users.len()));
        Ok(())
    }

    fn last_good(&self) -> Result<Option<LastGoodContents>, StoreError> {
        if !LastGoodFile::file(self.data_dir).exists() {
            return Ok(None);
        }
        let contents = LastGoodFile::new(self.data_dir)
            .read()
            .map_err(|error| StoreError::failed("read the local copy of the entities", error))?;
        Ok(Some(contents))
    }
}

/// Returns the latest state of each entity. The time decides, because revisions repeat after a restore.
fn latest(entities: impl IntoIterator<Item = Entity>) -> Entities {
    let mut entities = Vec::from_iter(entities);
    entities.sort_by_key(|entity| entity.changed_at);
    let mut latest = BTreeMap::new();
    for entity in entities {
        latest.insert((entity.kind.clone(), entity.name.clone()), entity);
    }
    latest
}
