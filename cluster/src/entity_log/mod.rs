//! Reads and writes the entities, for the node and its admin API.
//!
//! Writes go to the store first and to the last-good file afterwards, so that the file never has
//! more than the store. Revocations are the exception, because they must persist while the store is
//! unreachable. Changes that peers send are used if no earlier change is missing.
//!
//! A write that the store refused changed nothing. A last-good file that cannot be written is only
//! logged, because it is just the fallback of the next start.

mod last_good;
mod restored;
mod revocation;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_core::entity::{Change, Entity, EntityWrite, keep_newest};
use cluster_core::peer_entity_changes::{self, PEER_BYTES, PEER_PAGE, PeerEntityChanges};
use cluster_store::audit::{AuditKey, AuditRow, Verified, VerifyError};
use cluster_store::{Archive, Store, StoreError, WriteError, WrittenEntities};
use parking_lot::Mutex;

use self::last_good::LastGoodLine;
pub(crate) use self::last_good::{LastGoodContents, LastGoodFile};
pub use self::restored::{ACCEPTED_DUMP_KIND, KeepAfterRestore};
pub(crate) use self::restored::{Entities, accept_dump, kept_writes};
pub use self::revocation::Persisted;
use self::revocation::{RevocationListener, Revocations};
use crate::error::{StartError, file_error};

/// Number of entities per read from the store.
const PAGE: u32 = 4_096;

/// The entities of a node. Cheap to clone. Calls block on disk and store: do not use them on
/// threads that serve requests.
#[derive(Clone, Debug)]
pub struct EntityLog {
    shared: Arc<EntityLogShared>,
}

/// The state that all clones of an `EntityLog` share. Each update is one assignment, insertion or
/// removal, so a panic leaves it valid.
#[derive(Debug)]
struct EntityLogShared {
    store: Arc<dyn Store>,
    last_good: LastGoodFile,
    key: Mutex<AuditKey>,
    /// Selects the changes that survive an accepted dump.
    keep: KeepAfterRestore,
    loaded: Mutex<Vec<Entity>>,
    /// The kinds and names of the entities that were already deleted when the node started.
    deleted: BTreeSet<(String, String)>,
    /// How far this node has read. It stays locked during each write and poll of the store, so that
    /// a poll recognizes the writes of this node.
    seen: Mutex<EntityReadProgress>,
    /// A copy of the revision in `seen`, for readers that must not block.
    revision: AtomicU64,
    /// Changes that peers have sent. This lock is held only briefly, as is the lock of `revocations`.
    peer_changes: Mutex<PeerEntityChanges>,
    revocations: Mutex<Revocations>,
    /// Called for each revocation that the store has accepted.
    listener: OnceLock<RevocationListener>,
}

/// Which revisions of the entities this node has read or written.
#[derive(Debug, Default)]
struct EntityReadProgress {
    revision: u64,
    /// Revisions after `revision` that this node wrote.
    own: BTreeSet<u64>,
    /// True if the last-good file is incomplete, so that it must not claim to have all revisions.
    gap: bool,
    /// True if the store was restored to an earlier state, and its entities still have to be
    /// compared with the last-good file.
    needs_resync: bool,
    /// Changes that the comparison after a restore has found in the store. The next poll returns them.
    news: Vec<Entity>,
}

impl EntityLog {
    /// Reads all entities from the store and writes them to the last-good file in `data_dir`. Before that, it
    /// writes back what Postgres has lost. Keeps revocations that are pending in the file.
    pub(crate) fn open(
        store: Arc<dyn Store>,
        key: AuditKey,
        keep: KeepAfterRestore,
        data_dir: &Path,
    ) -> Result<Self, StartError> {
        let last_good = LastGoodFile::new(data_dir);
        // For SQLite, `tyr restore` has already decided which changes stay.
        if store.postgres().is_some() {
            restored::repair_at_start(&store, &key, &last_good, keep).map_err(StartError::Store)?;
        }
        let loaded = read_entities(&*store).map_err(StartError::Store)?;
        let mut seen = EntityReadProgress {
            revision: loaded.last().map_or(0, |last| last.revision),
            ..EntityReadProgress::default()
        };
        last_good
            .requeue_lost_revocations(&loaded)
            .map_err(unreadable(data_dir))?;
        let pending = last_good.pending().map_err(unreadable(data_dir))?;
        if let Err(error) = last_good.replace(&loaded, seen.revision) {
            tracing::warn!(%error, "cannot write the local copy of the entities");
            seen.gap = true;
        }
        let revocations = Revocations::new(pending);
        Ok(Self::new(
            store,
            last_good,
            key,
            keep,
            loaded,
            seen,
            revocations,
        ))
    }

    /// Reads the last-good file in `data_dir`, for a start without the store. Once the store is
    /// reachable, [`EntityLog::poll`] returns the changes since then.
    pub(crate) fn open_last_good(
        store: Arc<dyn Store>,
        key: AuditKey,
        keep: KeepAfterRestore,
        data_dir: &Path,
    ) -> Result<Self, StartError> {
        let last_good = LastGoodFile::new(data_dir);
        let contents = last_good.read().map_err(unreadable(data_dir))?;
        let seen = EntityReadProgress {
            revision: contents.seen,
            ..EntityReadProgress::default()
        };
        let loaded = contents.entities.into_values().collect();
        let revocations = Revocations::new(contents.pending);
        Ok(Self::new(
            store,
            last_good,
            key,
            keep,
            loaded,
            seen,
            revocations,
        ))
    }

    fn new(
        store: Arc<dyn Store>,
        last_good: LastGoodFile,
        key: AuditKey,
        keep: KeepAfterRestore,
        mut loaded: Vec<Entity>,
        seen: EntityReadProgress,
        revocations: Revocations,
    ) -> Self {
        let deleted = loaded.extract_if(.., |entity| entity.body.is_none());
        let deleted = deleted.map(|entity| (entity.kind, entity.name)).collect();
        loaded.extend(revocations.entities());
        Self {
            shared: Arc::new(EntityLogShared {
                store,
                last_good,
                key: Mutex::new(key),
                keep,
                loaded: Mutex::new(loaded),
                deleted,
                revision: AtomicU64::new(seen.revision),
                seen: Mutex::new(seen),
                peer_changes: Mutex::default(),
                revocations: Mutex::new(revocations),
                listener: OnceLock::new(),
            }),
        }
    }

    /// Takes the entities that existed when the node started. Pending revocations have revision 0.
    /// Later calls return nothing, so that a large list is not kept in memory.
    pub fn loaded(&self) -> Vec<Entity> {
        std::mem::take(&mut *self.shared.loaded.lock())
    }

    /// Returns true if this entity had existed and was deleted when the node started.
    pub fn was_deleted_at_start(&self, kind: &str, name: &str) -> bool {
        self.shared
            .deleted
            .contains(&(kind.to_owned(), name.to_owned()))
    }

    /// Writes all entities and the audit row of the change, or nothing. Returns the entities in the
    /// same order, all with the same new revision; [`EntityLog::poll`] does not repeat them. After
    /// a store error they may have been written; `poll` returns them in that case.
    pub fn write(
        &self,
        writes: &[EntityWrite],
        change: &Change,
    ) -> Result<Vec<Entity>, WriteError> {
        let mut seen = self.shared.seen.lock();
        self.resync_if_rolled_back(&mut seen)?;
        let written = self.commit(writes, change)?;
        let before = seen.revision;
        if let Some(entity) = written.entities.first() {
            seen.own.insert(entity.revision);
            seen.pass_own();
            self.publish(&seen);
        }
        // The last-good file must not claim a revision that it lacks, because peers get changes
        // from it while the store is unreachable.
        let up_to = (seen.revision != before).then_some(seen.revision);
        self.note(&mut seen, &written.entities, up_to);
        Ok(written.entities)
    }

    /// Stores the audit row of a change that wrote no entities.
    pub fn record(&self, change: &Change) -> Result<(), StoreError> {
        let key = self.key();
        log_audit_row(&self.shared.store.record_change(change, &key)?);
        Ok(())
    }

    /// Returns the changes of other nodes since the last call or the start, including tombstones.
    /// Each change is returned once and whole. Call it until it returns nothing. Changes that peers
    /// have sent come first and need no store; the store is then checked for more.
    pub fn poll(&self) -> Result<Vec<Entity>, StoreError> {
        let mut seen = self.shared.seen.lock();
        loop {
            let offered = self.shared.peer_changes.lock().take(seen.revision);
            let is_offered = offered.is_some();
            let mut page = match offered {
                Some(page) => page,
                None => {
                    let stored = self.resync_if_rolled_back(&mut seen)?;
                    if !seen.news.is_empty() {
                        let mut news = std::mem::take(&mut seen.news);
                        self.shared.revocations.lock().strip_own(&mut news);
                        return Ok(news);
                    }
                    if stored == Some(seen.revision) {
                        return Ok(Vec::new());
                    }
                    self.read_to_end(seen.revision)?
                }
            };
            let Some(last) = page.last() else {
                return Ok(page);
            };
            let last = last.revision;
            if is_offered {
                self.check_offer(&mut seen, &mut page)?;
            }
            seen.revision = last;
            page.retain(|entity| !seen.own.contains(&entity.revision));
            let after = seen.revision + 1;
            seen.own = seen.own.split_off(&after);
            seen.pass_own();
            self.publish(&seen);
            // The writes of this node were removed from `page`, and are already in the last-good file.
            let revision = seen.revision;
            self.note(&mut seen, &page, Some(revision));
            self.shared.revocations.lock().strip_own(&mut page);
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Reads all changes after a revision. The store has only the newest version of each entity, so
    /// one page may lack the part of a change that was overwritten later.
    fn read_to_end(&self, after: u64) -> Result<Vec<Entity>, StoreError> {
        let mut changes: Vec<Entity> = Vec::new();
        loop {
            let after = changes.last().map_or(after, |last| last.revision);
            let page = self.shared.store.entities_since(after, PAGE)?;
            let is_last = page.len() < PAGE as usize;
            changes.extend(page);
            if is_last {
                keep_newest(&mut changes);
                return Ok(changes);
            }
        }
    }

    /// Accepts changes from a peer: all revisions after `after` up to the last of `entities`,
    /// complete and in order. The next poll uses them if this node has everything up to `after`.
    /// Returns true if a poll is worthwhile. Does not block.
    pub fn offer(&self, after: u64, entities: Vec<Entity>) -> bool {
        self.shared
            .peer_changes
            .lock()
            .put(self.revision(), after, entities)
    }

    /// Returns changes after a revision for a peer, from the store or, while that is unreachable,
    /// from the last-good file. Returns about 512 entities or 2 MiB and never splits a revision;
    /// the next call continues after the last one.
    pub fn since(&self, after: u64) -> Result<Vec<Entity>, StoreError> {
        let mut page = match self.shared.store.entities_since(after, PEER_PAGE) {
            Ok(page) => page,
            Err(error) => self.known_since(after).map_err(|_| error)?,
        };
        let mut bytes = 0;
        let cut = page.windows(2).position(|pair| {
            bytes += peer_entity_changes::bytes_of(&pair[0]);
            bytes > PEER_BYTES && pair[0].revision != pair[1].revision
        });
        if let Some(cut) = cut {
            page.truncate(cut + 1);
        }
        Ok(page)
    }

    /// Returns the revision up to which this node has all changes, from [`EntityLog::poll`] or its
    /// own writes. Does not block.
    pub fn revision(&self) -> u64 {
        self.shared.revision.load(Ordering::Acquire)
    }

    /// Reads the changes after a revision from the last-good file, as far as that file is complete.
    fn known_since(&self, after: u64) -> io::Result<Vec<Entity>> {
        let contents = self.shared.last_good.read()?;
        let seen = contents.seen;
        let mut known: Vec<Entity> = contents.entities.into_values().collect();
        known.retain(|entity| entity.revision > after && entity.revision <= seen);
        known.sort_by_key(|entity| entity.revision);
        if let Some(last) = known.get(PEER_PAGE as usize - 1) {
            let last = last.revision;
            known.retain(|entity| entity.revision <= last);
        }
        Ok(known)
    }

    fn publish(&self, seen: &EntityReadProgress) {
        self.shared.revision.store(seen.revision, Ordering::Release);
    }

    /// Reads up to `limit` rows of the audit log that follow row `after_seq`, in order. 0 starts at
    /// the beginning.
    pub fn audit(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        self.shared.store.audit_rows(after_seq, limit)
    }

    /// Returns the sequence number of the newest row of the audit log, or 0 if the log is empty.
    pub fn last_audit_seq(&self) -> Result<u64, StoreError> {
        let head = self.shared.store.audit_head()?;
        Ok(head.map_or(0, |head| head.seq))
    }

    /// Removes some old rows of the audit log; see [`Store::purge_audit`].
    pub(crate) fn purge_audit(
        &self,
        kept: Duration,
        archive: Option<&Archive>,
    ) -> Result<u64, StoreError> {
        self.shared.store.purge_audit(kept, &self.key(), archive)
    }

    /// Verifies the complete audit log. `keys` are all keys that it was ever signed with.
    pub fn verify_audit(&self, keys: &[AuditKey]) -> Result<Verified, VerifyError> {
        cluster_store::verify_store(&*self.shared.store, keys)
    }

    /// Sets the key for new audit rows, after a change of the configuration.
    pub fn use_audit_key(&self, key: AuditKey) {
        *self.shared.key.lock() = key;
    }

    fn commit(
        &self,
        writes: &[EntityWrite],
        change: &Change,
    ) -> Result<WrittenEntities, WriteError> {
        let key = self.key();
        let written = self.shared.store.write_entities(writes, change, &key)?;
        log_audit_row(&written.row);
        Ok(written)
    }

    /// Appends stored changes to the last-good file. With `up_to`, also marks the file as complete
    /// up to that revision.
    fn note(&self, seen: &mut EntityReadProgress, entities: &[Entity], up_to: Option<u64>) {
        let entities = entities.iter().cloned().map(LastGoodLine::Entity);
        // Until the comparison after a restore is done, the file must show that its knowledge is older.
        let up_to = up_to
            .filter(|_| !seen.gap && !seen.needs_resync)
            .map(|revision| LastGoodLine::Seen { revision });
        let mut lines = vec![LastGoodLine::Begin {}];
        lines.extend(entities.chain([LastGoodLine::Commit {}]).chain(up_to));
        if let Err(error) = self.shared.last_good.append(&lines) {
            tracing::warn!(%error, "cannot update the local copy of the entities");
            seen.gap = true;
        }
    }

    fn key(&self) -> AuditKey {
        self.shared.key.lock().clone()
    }
}

impl EntityReadProgress {
    /// Advances `revision` past the directly following revisions that this node wrote itself.
    fn pass_own(&mut self) {
        while self.own.remove(&(self.revision + 1)) {
            self.revision += 1;
        }
    }
}

/// Reads the newest state of all entities, including tombstones, in the order of their revisions.
pub(crate) fn read_entities(store: &dyn Store) -> Result<Vec<Entity>, StoreError> {
    let (mut after, mut all) = (0, Vec::new());
    loop {
        let page = store.entities_since(after, PAGE)?;
        let Some(last) = page.last() else {
            keep_newest(&mut all);
            return Ok(all);
        };
        after = last.revision;
        all.extend(page);
    }
}

/// Logs the audit row, as evidence outside of the database.
pub(crate) fn log_audit_row(row: &AuditRow) {
    tracing::info!(
        target: "tyr::audit",
        seq = row.seq,
        hash = hex::encode(row.hash),
        revision = row.revision,
        actor = row.change.actor,
        peer = row.change.peer,
        action = row.change.action,
        kind = row.change.kind,
        name = row.change.name,
        "audit row written"
    );
}

fn unreadable(data_dir: &Path) -> impl FnOnce(io::Error) -> StartError {
    let path = LastGoodFile::file(data_dir);
    move |source| file_error("read", &path)(source)
}

#[cfg(test)]
mod tests;
