//! Repairs a store that was restored to an earlier state while nodes run, by a failover that lost
//! writes or from a backup.
//!
//! Each node compares the revision of the store with what it has seen, before each write and with
//! each poll. The first node that has seen more raises the revision of the store by a large step,
//! which the others notice. Each node then compares all entities once: it writes lost changes back
//! from its last-good file and reads the others. An interrupted comparison is repeated with the
//! next poll.
//!
//! That first node may have missed changes, and what it writes back gets a new revision but keeps its
//! time. So between revisions on both sides of a step, the time of the change decides.
//!
//! A node that starts takes the store as it is, so that a backup can undo changes while no node runs.
//! It only writes back the changes that have ended access, such as a rotation or a deletion of a key.
//!
//! For example, a node has seen revision 120, and the store is restored to revision 100. The node raises the
//! store's revision to at least 120 + 1,048,576 (`REVISION_GAP`), and writes back the entities that changed
//! in revisions 101 to 120. A node that had seen only revision 110 notices the jump and compares too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cluster_core::entity::{Change, Entity, EntityWrite, Expect};
use cluster_store::audit::AuditKey;
use cluster_store::{REVISION_GAP, Store, StoreError, WriteError};
use policy::Timestamp;

use crate::entity_log::{
    EntityLog, EntityReadProgress, LastGoodFile, log_audit_row, read_entities,
};

/// Number of entities per transaction.
const WRITE_AT_ONCE: usize = 500;

/// The maximum number of comparisons with the store. A node compares again when another node has
/// written the same entities back first, and each such round leaves less to write.
const COMPARISONS_MAX: usize = 16;

/// Entities by kind and name.
pub(crate) type Entities = BTreeMap<(String, String), Entity>;

/// Decides whether a change survives a restore. It gets the body of an entity in the backup and the
/// entity's later state, and returns what to write over the backup, if anything.
pub type KeepAfterRestore = fn(Option<&str>, &Entity) -> Option<EntityWrite>;

/// Runs at a start. If the store was restored since the last-good file was written, writes back the
/// changes that `keep` selects. It also raises the store's revision, so that nodes which start
/// later notice the restore.
pub(crate) fn keep_ended_access(
    store: &dyn Store,
    key: &AuditKey,
    data_dir: &Path,
    keep: KeepAfterRestore,
) -> Result<(), StoreError> {
    let last_good = LastGoodFile::new(data_dir);
    let unreadable = |error| StoreError::failed("read the local copy of the entities", error);
    let seen = last_good.seen().map_err(unreadable)?;
    if seen == 0 {
        return Ok(());
    }
    let (revision, is_raised) = store.ensure_revision(seen)?;
    if !is_raised && !is_across_restore(seen, revision) {
        return Ok(());
    }
    let known = last_good.read().map_err(unreadable)?.entities;
    let select = |stored: &Entities| kept_writes(stored, known.clone(), keep);
    let (_, writes) = write_back(store, key, &known, select)?;
    tracing::warn!(
        kept = writes.len(),
        "the store was restored: later changes are undone, except those that ended access"
    );
    Ok(())
}

/// Writes what `select` finds missing in the store. Returns the stored entities and the writes. Several nodes
/// notice a restore at once, so a node whose write conflicts reads the store and selects again.
fn write_back(
    store: &dyn Store,
    key: &AuditKey,
    known: &Entities,
    select: impl Fn(&Entities) -> Vec<EntityWrite>,
) -> Result<(Entities, Vec<EntityWrite>), StoreError> {
    // The audit rows get the time of the newest change, because lost entities may be older than the
    // audit log's retention.
    let newest = known.values().map(|entity| entity.changed_at).max();
    for _ in 0..COMPARISONS_MAX {
        let stored = stored(store)?;
        let writes = select(&stored);
        let written = writes.chunks(WRITE_AT_ONCE).try_for_each(|some| {
            let change = restore_change(some, newest.unwrap_or_default());
            log_audit_row(&store.write_entities(some, &change, key)?.row);
            Ok(())
        });
        match written {
            Ok(()) => return Ok((stored, writes)),
            Err(WriteError::Stale { .. }) => {}
            Err(WriteError::Store(error)) => return Err(error),
        }
    }
    let cause = "other nodes keep changing them";
    Err(StoreError::failed("write lost entities back", cause))
}

/// Returns the changes since a backup that a restore must not undo.
pub(crate) fn kept_writes(
    restored: &Entities,
    later: Entities,
    keep: impl Fn(Option<&str>, &Entity) -> Option<EntityWrite>,
) -> Vec<EntityWrite> {
    let mut writes = Vec::new();
    for (id, later) in later {
        let earlier = restored.get(&id);
        let body = earlier.and_then(|earlier| earlier.body.as_deref());
        if body != later.body.as_deref()
            && earlier.is_none_or(|earlier| earlier.changed_at <= later.changed_at)
        {
            writes.extend(keep(body, &later));
        }
    }
    writes
}

impl EntityLog {
    /// Checks whether the store has lost a change that this node has seen. If so, compares all entities with
    /// the store and returns `None`. Otherwise returns the store's revision, or `None` for SQLite, which does
    /// not report one.
    pub(super) fn resync_if_rolled_back(
        &self,
        seen: &mut EntityReadProgress,
    ) -> Result<Option<u64>, StoreError> {
        let most = seen.own.last().copied().unwrap_or(0).max(seen.revision);
        let (revision, raised) = self.shared.store.ensure_revision(most)?;
        if raised {
            tracing::error!(
                seen = most,
                "the store was restored to an earlier state; writing lost changes back"
            );
            seen.needs_resync = true;
        }
        if !seen.needs_resync && !is_across_restore(most, revision) {
            return Ok(self.shared.store.postgres().map(|_| revision));
        }
        seen.needs_resync = true;
        let known = self.known()?;
        let select = |stored: &Entities| lost(&known, stored);
        let (stored, lost) = write_back(&*self.shared.store, &self.key(), &known, select)?;
        let places: BTreeSet<_> = lost
            .iter()
            .map(|write| (&write.kind, &write.name))
            .collect();
        let mut news: Vec<Entity> = stored
            .into_iter()
            .filter(|(place, entity)| {
                known.get(place) != Some(entity) && !places.contains(&(&place.0, &place.1))
            })
            .map(|(_, entity)| entity)
            .collect();
        news.sort_by_key(|entity| entity.revision);
        if !lost.is_empty() {
            tracing::warn!(
                entities = lost.len(),
                "lost changes were written back to the store"
            );
        }
        // The entities that were written back have later revisions, so the next poll reads them
        // like any other change.
        seen.revision = revision;
        seen.own.clear();
        seen.needs_resync = false;
        self.publish(seen);
        self.note(seen, &news, Some(revision));
        seen.news.extend(news);
        Ok(None)
    }

    /// Checks the changes that a peer has sent. If their revisions show that the store was restored, drops
    /// the ones that would undo a later local change, and schedules a full comparison.
    pub(super) fn check_offer(
        &self,
        seen: &mut EntityReadProgress,
        page: &mut Vec<Entity>,
    ) -> Result<(), StoreError> {
        let last = page.last().map_or(0, |entity| entity.revision);
        seen.needs_resync |= is_across_restore(seen.revision, last);
        if seen.needs_resync {
            let known = self.known()?;
            page.retain(|offered| {
                let known = known.get(&(offered.kind.clone(), offered.name.clone()));
                known.is_none_or(|known| !is_later(known, offered))
            });
        }
        Ok(())
    }

    fn known(&self) -> Result<Entities, StoreError> {
        let contents = self.shared.last_good.read();
        let contents = contents.map_err(|error| StoreError::failed("read the local copy", error));
        Ok(contents?.entities)
    }
}

fn stored(store: &dyn Store) -> Result<Entities, StoreError> {
    let with_place = |entity: Entity| ((entity.kind.clone(), entity.name.clone()), entity);
    Ok(read_entities(store)?.into_iter().map(with_place).collect())
}

fn restore_change(lost: &[EntityWrite], at: Timestamp) -> Change {
    Change {
        at,
        actor: "tyr".to_owned(),
        peer: String::new(),
        action: "restore".to_owned(),
        kind: "entities".to_owned(),
        name: lost.len().to_string(),
        before: None,
        after: None,
    }
}

/// Returns true if a restore lies between two revisions, as shown by a jump of at least half `REVISION_GAP`.
/// The jump can be less than the whole gap, because the node that raised the revision may have seen less.
fn is_across_restore(before: u64, after: u64) -> bool {
    after.saturating_sub(before) >= REVISION_GAP / 2
}

/// Returns true if `known` is a later state of the entity than `other`.
fn is_later(known: &Entity, other: &Entity) -> bool {
    if is_across_restore(known.revision, other.revision) {
        known.changed_at > other.changed_at && known.body != other.body
    } else {
        known.revision > other.revision
    }
}

/// Returns a write for each entity whose local state is newer than the stored one. A deletion is
/// written even if the store lacks the entity, because a node that was cut off may still have it.
fn lost(known: &Entities, stored: &Entities) -> Vec<EntityWrite> {
    let write = |(place, entity): (&(String, String), &Entity)| {
        let found = stored.get(place);
        if found.is_some_and(|found| !is_later(entity, found)) {
            return None;
        }
        let live = found.filter(|found| found.body.is_some());
        Some(EntityWrite {
            kind: entity.kind.clone(),
            name: entity.name.clone(),
            expect: live.map_or(Expect::Absent, |found| Expect::Revision(found.revision)),
            body: entity.body.as_deref().map(str::to_owned),
            changed_at: Some(entity.changed_at),
        })
    };
    known.iter().filter_map(write).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use cluster_store::testing::{change, entity_write};

    use super::*;
    use crate::testing::FlakyStore;

    #[test]
    fn a_node_that_another_one_overtakes_finds_nothing_left_to_write() {
        let (store, key) = (FlakyStore::default(), AuditKey::keyless());
        let missing = || vec![entity_write("lost", Expect::Absent, Some("{}"))];
        let comparisons = Cell::new(0);
        let select = |stored: &Entities| {
            comparisons.set(comparisons.get() + 1);
            if !stored.is_empty() {
                return Vec::new();
            }
            let by_other_node = store.write_entities(&missing(), &change("lost"), &key);
            by_other_node.unwrap();
            missing()
        };
        let (stored, writes) = write_back(&store, &key, &Entities::new(), select).unwrap();
        assert_eq!((comparisons.get(), stored.len(), writes.len()), (2, 1, 0));
    }
}
