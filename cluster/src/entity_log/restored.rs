//! Repairs a store that was restored to an earlier state, by a failover that lost writes or from a backup.
//!
//! Each node compares the revision of the store with what it has seen: at its start, before each write and
//! with each poll. The first node that has seen more raises the revision of the store by a large step,
//! which the others notice. Each node then compares all entities once: it writes lost changes back
//! from its last-good file and reads the others. An interrupted comparison is repeated with the
//! next poll.
//!
//! That first node may have missed changes, and what it writes back gets a new revision but keeps its
//! time. So between revisions on both sides of a step, the time of the change decides.
//!
//! An operator undoes changes by accepting the restored state ([`accept_dump`]). A node whose knowledge is
//! older than that writes back only the changes that have ended access, such as the rotation of a key.
//!
//! For example, a node has seen revision 120, and the store is restored to revision 100. The node raises the
//! store's revision to at least 120 + 1,048,576 (`REVISION_GAP`), and writes back the entities that changed
//! in revisions 101 to 120. A node that had seen only revision 110 notices the jump and compares too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_core::entity::{Change, Entity, EntityWrite, Expect, REVOCATION_KIND};
use cluster_store::audit::AuditKey;
use cluster_store::{ContentStore, REVISION_GAP, Store, StoreError, UsageLog, WriteError};
use policy::Timestamp;

use crate::entity_log::{
    EntityLog, EntityReadProgress, LastGoodContents, LastGoodFile, log_audit_row, read_entities,
};
use crate::user_erasure::UserErasure;

/// The kind of the entity that marks the last accepted dump. Its body is the revision of that moment. As an
/// entity, it is itself written back after a later restore.
pub const ACCEPTED_DUMP_KIND: &str = "accepted_dump";
const ACCEPTED_DUMP_NAME: &str = "latest";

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

/// Marks the store's present state as wanted, so that nodes do not write back the changes that it lacks.
pub(crate) fn accept_dump(
    store: &dyn Store,
    change: &Change,
    key: &AuditKey,
) -> Result<(), WriteError> {
    let write = EntityWrite {
        kind: ACCEPTED_DUMP_KIND.to_owned(),
        name: ACCEPTED_DUMP_NAME.to_owned(),
        expect: Expect::Any,
        body: Some(raise_revision(store)?.to_string()),
        changed_at: None,
    };
    log_audit_row(&store.write_entities(&[write], change, key)?.row);
    Ok(())
}

/// Raises the store's revision above all that nodes have seen, and returns it.
fn raise_revision(store: &dyn Store) -> Result<u64, StoreError> {
    let (revision, _) = store.ensure_revision(0)?;
    Ok(store.ensure_revision(revision + REVISION_GAP)?.0)
}

/// Writes back what the store has lost since the last-good file was written. It also raises the store's
/// revision, so that the other nodes notice the restore.
pub(super) fn repair_at_start(
    store: &Arc<dyn Store>,
    key: &AuditKey,
    last_good: &LastGoodFile,
    keep: KeepAfterRestore,
) -> Result<(), StoreError> {
    let seen = last_good.seen().map_err(unreadable)?;
    if seen == 0 {
        return Ok(());
    }
    let (revision, is_raised) = store.ensure_revision(seen)?;
    let is_noticed = is_raised || is_across_restore(seen, revision);
    // A node with an empty data directory cannot notice a restore, and its writes use the lost revisions
    // again. The store has the same history only if it still has the last change that this node has seen.
    if !is_noticed {
        let last = last_good.changed_in(seen).map_err(unreadable)?;
        let stored = store.entities_since(seen - 1, 1)?;
        if stored.first().is_some_and(|entity| last.contains(entity)) {
            return Ok(());
        }
    }
    let known = last_good.read().map_err(unreadable)?;
    if !is_noticed {
        if !has_lost_changes(&known.entities, &stored(&**store)?) {
            return Ok(());
        }
        raise_revision(&**store)?;
    }
    write_back(store, key, |stored| repairs(&known, stored, keep)).map(drop)
}

/// Returns true if the store cannot have reached its state from the known one.
fn has_lost_changes(known: &Entities, stored: &Entities) -> bool {
    known.iter().any(|(place, known)| {
        stored
            .get(place)
            .is_none_or(|found| found.revision <= known.revision && found.body != known.body)
    })
}

fn unreadable(error: std::io::Error) -> StoreError {
    StoreError::failed("read the local copy of the entities", error)
}

/// Writes what `select` finds missing in the store. Returns the stored entities and the writes. Several nodes
/// notice a restore at once, so a node whose write conflicts reads the store and selects again.
fn write_back(
    store: &Arc<dyn Store>,
    key: &AuditKey,
    select: impl Fn(&Entities) -> Vec<EntityWrite>,
) -> Result<(Entities, Vec<EntityWrite>), StoreError> {
    let now = store.server_time()?.map(|time| time.clock);
    for _ in 0..COMPARISONS_MAX {
        let stored = stored(&**store)?;
        let writes = select(&stored);
        // This comes first, so that an erasure is still missing, and is tried again, if it fails.
        repeat_erasures(store, &writes)?;
        let written = writes.chunks(WRITE_AT_ONCE).try_for_each(|some| {
            let change = restore_change(some, now.unwrap_or_default());
            log_audit_row(&store.write_entities(some, &change, key)?.row);
            Ok(())
        });
        match written {
            Ok(()) => {
                if !writes.is_empty() {
                    tracing::warn!(
                        entities = writes.len(),
                        "the store was restored; the audit log lists what was written back"
                    );
                }
                return Ok((stored, writes));
            }
            Err(WriteError::Stale { .. }) => {}
            Err(WriteError::Store(error)) => return Err(error),
        }
    }
    let cause = "other nodes keep changing them";
    Err(StoreError::failed("write lost entities back", cause))
}

/// Erases the end users whose erasures the store has lost, because its records have their names again.
fn repeat_erasures(store: &Arc<dyn Store>, lost: &[EntityWrite]) -> Result<(), StoreError> {
    let erasures = lost.iter().filter(|write| write.kind == UserErasure::KIND);
    let erasures: Vec<UserErasure> = erasures
        .filter_map(|write| serde_json::from_str(write.body.as_deref()?).ok())
        .collect();
    if erasures.is_empty() {
        return Ok(());
    }
    let content = ContentStore::new(UsageLog::new(Arc::clone(store), Arc::default()));
    UserErasure::repeat(&erasures, &content)
}

/// Returns the changes since a backup that a restore must not undo.
pub(crate) fn kept_writes(
    restored: &Entities,
    later: &Entities,
    keep: impl Fn(Option<&str>, &Entity) -> Option<EntityWrite>,
) -> Vec<EntityWrite> {
    let kept = |(place, later)| kept_write(restored.get(place), later, &keep);
    later.iter().filter_map(kept).collect()
}

fn kept_write(
    earlier: Option<&Entity>,
    later: &Entity,
    keep: impl Fn(Option<&str>, &Entity) -> Option<EntityWrite>,
) -> Option<EntityWrite> {
    let body = earlier.and_then(|earlier| earlier.body.as_deref());
    let is_changed = body != later.body.as_deref()
        && earlier.is_none_or(|earlier| earlier.changed_at <= later.changed_at);
    is_changed.then(|| keep(body, later)).flatten()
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
        let known = self.shared.last_good.read().map_err(unreadable)?;
        let select = |stored: &Entities| repairs(&known, stored, self.shared.keep);
        let (stored, lost) = write_back(&self.shared.store, &self.key(), select)?;
        let known = known.entities;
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
            let known = self.shared.last_good.read().map_err(unreadable)?.entities;
            page.retain(|offered| {
                let known = known.get(&(offered.kind.clone(), offered.name.clone()));
                known.is_none_or(|known| !is_later(known, offered))
            });
        }
        Ok(())
    }
}

fn stored(store: &dyn Store) -> Result<Entities, StoreError> {
    let with_place = |entity: Entity| ((entity.kind.clone(), entity.name.clone()), entity);
    Ok(read_entities(store)?.into_iter().map(with_place).collect())
}

/// Returns the audit row that lists these writes, such as `{"virtual_key/shop": "deleted"}`.
fn restore_change(lost: &[EntityWrite], at: Timestamp) -> Change {
    let listed = lost.iter().enumerate().map(|(number, write)| {
        // A revocation is named by the hash of a key, which readers of the audit log must not get.
        let place = match &*write.kind {
            REVOCATION_KIND => format!("{REVOCATION_KIND}/{number}"),
            kind => format!("{kind}/{}", write.name),
        };
        (place, write.body.as_ref().map_or("deleted", |_| "written"))
    });
    Change {
        at,
        actor: "tyr".to_owned(),
        peer: String::new(),
        action: "restore".to_owned(),
        kind: "entities".to_owned(),
        name: lost.len().to_string(),
        before: None,
        after: Some(serde_json::Value::from_iter(listed).to_string()),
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
        // The time matters if the store has used lost revisions again before a node noticed the restore.
        known.revision > other.revision && known.changed_at >= other.changed_at
    }
}

/// Returns the writes after which the store and a node that knows `known` agree.
fn repairs(
    known: &LastGoodContents,
    stored: &Entities,
    keep: KeepAfterRestore,
) -> Vec<EntityWrite> {
    let accepted = stored.get(&(ACCEPTED_DUMP_KIND.to_owned(), ACCEPTED_DUMP_NAME.to_owned()));
    let accepted_at = accepted.and_then(|marker| marker.body.as_deref()?.parse::<u64>().ok());
    let is_undone = accepted_at.is_some_and(|revision| known.seen < revision);
    let write = |(place, entity): (&(String, String), &Entity)| {
        let found = stored.get(place);
        let lost = if is_undone {
            kept_write(found, entity, keep).map(|write| write.body)
        } else {
            // A deletion is written even if the store lacks the entity, because a node that was cut off
            // may still have it.
            let is_lost = found.is_none_or(|found| is_later(entity, found));
            is_lost.then(|| entity.body.as_deref().map(str::to_owned))
        };
        let (body, changed_at) = match lost {
            Some(body) => (body, entity.changed_at),
            None => reissued(entity, found)?,
        };
        let live = found.filter(|found| found.body.is_some());
        Some(EntityWrite {
            kind: entity.kind.clone(),
            name: entity.name.clone(),
            expect: live.map_or(Expect::Absent, |found| Expect::Revision(found.revision)),
            body,
            changed_at: Some(changed_at),
        })
    };
    known.entities.iter().filter_map(write).collect()
}

/// Returns the body and the time of the stored state, if it needs a new revision to replace the known state.
/// Running nodes ignore a revision that is not above the one that they have.
fn reissued(known: &Entity, found: Option<&Entity>) -> Option<(Option<String>, Timestamp)> {
    let body = found.and_then(|found| found.body.as_deref());
    let is_ignored =
        body != known.body.as_deref() && found.is_none_or(|found| found.revision <= known.revision);
    is_ignored.then(|| (body.map(str::to_owned), found.unwrap_or(known).changed_at))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use cluster_store::testing::{change, entity_write};

    use super::*;
    use crate::testing::FlakyStore;

    #[test]
    fn a_node_that_another_one_overtakes_finds_nothing_left_to_write() {
        let store: Arc<dyn Store> = Arc::new(FlakyStore::default());
        let key = AuditKey::keyless();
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
        let (stored, writes) = write_back(&store, &key, select).unwrap();
        assert_eq!((comparisons.get(), stored.len(), writes.len()), (2, 1, 0));
    }
}
