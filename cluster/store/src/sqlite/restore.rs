//! Replaces a SQLite store by a backup.
//!
//! All changes go to a copy of the backup, which takes the place of the database in the last step.
//! The copy is not migrated, so the release that wrote the backup can open it. The replaced database
//! may be missing or damaged; it is read as far as possible, and kept under another name.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use cluster_core::entity::{Change, Entity, EntityWrite};
use rusqlite::types::Value;
use rusqlite::{Connection, Transaction};

use super::backup::{SIDE_FILES, TemporaryDatabase, ignore_missing};
use super::later_usage::{self, CopyError};
use super::{
    cells, entities, failed, integrity, open_existing, schema_version, snapshot, with_suffix,
};
use crate::audit::AuditKey;
use crate::error::{BackupError, StoreError};

const SELECT_LAST_CHANGE: &str = "SELECT coalesce(max(at_ms), 0) FROM audit_log";
const SELECT_ERASURES: &str = "SELECT name FROM audit_log WHERE action = 'erase' AND at_ms > ?1";

pub(super) const CREATE_GAPS: &str = include_str!("../migrations/0020_usage_gap.sql");

// The backup is at least as new as its last record or change. A request that began up to an hour before that
// may still have been running.
const SELECT_GAP_START: &str = "
    SELECT max(0, coalesce(max(at_ms), 0) - 3600000) FROM (
        SELECT max(started_at_ms) AS at_ms FROM usage_record UNION ALL SELECT max(at_ms) FROM audit_log)";
const INSERT_GAP: &str = "INSERT OR IGNORE INTO usage_gap VALUES (?1, ?2)";

/// What the restore of a backup has kept from the replaced database, and what it has undone.
#[derive(Debug, Default)]
pub struct RestoreSummary {
    /// The new name of the replaced database, if there was one.
    pub replaced: Option<PathBuf>,
    /// How many changes of entities from after the backup were kept. `None` if neither the replaced database
    /// nor the last-good file (the node's own copy of the entities) could be read.
    pub kept_changes: Option<usize>,
    /// How many usage records from after the backup were copied from the replaced database.
    pub kept_records: u64,
    /// True if the replaced database was intact and continued the backup without a gap, so that no
    /// usage is lost.
    pub is_complete: bool,
    /// The subjects of the later erasures that the restore has undone: `key/NAME` or `user/PSEUDONYM`.
    pub undone_erasures: Vec<String>,
}

/// A restore that has not replaced the database yet.
#[derive(Debug)]
pub struct SqliteRestore {
    database: PathBuf,
    replaced: Option<Connection>,
    restored: Connection,
    copy: TemporaryDatabase,
}

impl SqliteRestore {
    /// Copies and checks the backup. Fails if another process has the database open.
    pub fn prepare(backup: &Path, database: &Path) -> Result<Self, BackupError> {
        // If the database path is a symbolic link, the link stays and its target is replaced.
        let database = fs::canonicalize(database).unwrap_or_else(|_| database.to_owned());
        let copy = copy_backup(backup, &database)
            .map_err(|error| StoreError::failed("copy the backup", error))?;
        let restored = open_existing(&copy.path)?;
        match integrity::verify(&restored) {
            Err(StoreError::Damaged { finding }) => {
                return Err(BackupError::InvalidBackup(finding));
            }
            verified => verified?,
        }
        if !has_rows(&restored, "entity_revision") {
            return Err(BackupError::InvalidBackup(
                "it has no tables of Tyr".to_owned(),
            ));
        }
        schema_version(&restored)?;
        // As a side effect, this check moves a WAL that came with the backup into the database file.
        snapshot::unused(&restored)?;
        let replaced = database
            .exists()
            .then(|| open_existing(&database))
            .transpose()?;
        match replaced.as_ref().map_or(Ok(()), snapshot::unused) {
            Ok(()) | Err(StoreError::Damaged { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Self {
            database,
            replaced,
            restored,
            copy,
        })
    }

    /// Returns the entities of the backup, including tombstones.
    pub fn restored_entities(&self) -> Result<Vec<Entity>, StoreError> {
        entities::since(&self.restored, 0, u32::MAX).map_err(failed("read the backup"))
    }

    /// Returns true if the backup is that of an edge site.
    pub fn is_of_site(&self) -> bool {
        has_rows(&self.restored, "site_state")
    }

    /// Returns the entities of the replaced database, if they are readable.
    pub fn replaced_entities(&self) -> Option<Vec<Entity>> {
        entities::since(self.replaced.as_ref()?, 0, u32::MAX).ok()
    }

    /// Adds the later usage, `writes` and the audit row to the backup, and makes it the database.
    pub fn finish(
        mut self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<RestoreSummary, BackupError> {
        let unwritable = failed("write the restored database");
        let mut summary = RestoreSummary::default();
        let transaction = self.restored.transaction().map_err(unwritable)?;
        transaction.execute_batch(CREATE_GAPS).map_err(unwritable)?;
        let gap_start = transaction.query_row(SELECT_GAP_START, [], |row| row.get(0));
        let gap = [gap_start.map_err(unwritable)?, crate::signed(change.at.0)];
        let intact = self.replaced.as_ref().filter(|replaced| {
            integrity::verify(replaced).is_ok() && has_rows(replaced, "entity_revision")
        });
        if let Some(replaced) = &self.replaced {
            summary.is_complete =
                intact.is_some() && continues(replaced, &transaction).unwrap_or(false);
            summary.undone_erasures = later_erasures(replaced, &transaction).unwrap_or_default();
            // Stored objects are copied too, because they include the batches whose cost is not settled yet.
            let copied =
                later_usage::copy_records(replaced, &transaction, &mut summary.kept_records)
                    .and_then(|()| {
                        later_usage::copy_table(replaced, &transaction, "stored_object")
                    });
            match copied {
                Ok(()) => {}
                Err(CopyError::Read(_)) => summary.is_complete = false,
                Err(CopyError::Write(error)) => return Err(unwritable(error).into()),
            }
        }
        if let Some(replaced) = intact {
            // The counters of the replaced database also include usage whose records retention has removed.
            cells::raise_totals(&transaction, replaced).map_err(unwritable)?;
            // No trigger adds the copied records to the histograms, and erasures may wait for an export.
            for table in ["usage_histogram", "usage_export_erasure", "usage_gap"] {
                later_usage::copy_table(replaced, &transaction, table).map_err(
                    |(CopyError::Read(error) | CopyError::Write(error))| unwritable(error),
                )?;
            }
        }
        if !summary.is_complete {
            transaction.execute(INSERT_GAP, gap).map_err(unwritable)?;
        }
        if has_rows(&transaction, "site_state") {
            let site = intact.filter(|replaced| has_rows(replaced, "site_state"));
            keep_site_state(site.ok_or(BackupError::SiteStateLost)?, &transaction)?;
        }
        entities::write(&transaction, writes, change, key)?;
        transaction.commit().map_err(unwritable)?;
        drop(self.restored);
        if self.replaced.take().is_some() {
            let aside = self
                .database
                .with_extension(format!("replaced-{}.db", change.at.0));
            link_database(&self.database, &aside)
                .map_err(|error| StoreError::failed("keep the replaced database", error))?;
            summary.replaced = Some(aside);
        }
        self.copy.persist(&self.database)?;
        Ok(summary)
    }
}

/// Copies the backup to a temporary file beside the database. It copies bytes instead of using
/// SQLite, which may write to a file that it opens.
fn copy_backup(backup: &Path, database: &Path) -> io::Result<TemporaryDatabase> {
    let mut source = File::open(backup)?;
    let database = std::path::absolute(database)?;
    let directory = database.parent().unwrap_or(&database);
    fs::create_dir_all(directory)?;
    let copy = TemporaryDatabase::beside(&database)?;
    io::copy(&mut source, &mut File::create(&copy.path)?)?;
    // Copy the backup's WAL too, if any: a snapshot of a volume has its latest commits there.
    ignore_missing(fs::copy(
        with_suffix(backup, "-wal"),
        with_suffix(&copy.path, "-wal"),
    ))?;
    // After `sudo tyr restore`, the user of the node must still own the file.
    if fs::metadata(&copy.path)?.uid() == 0 {
        let owner = fs::metadata(&database).or_else(|_| fs::metadata(directory))?;
        chown(&copy.path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(copy)
}

/// Keeps the database under a second name, by a hard link or else a copy. With a rename, a crash
/// before the restore ends would let the node start with an empty database.
fn link_database(database: &Path, target: &Path) -> io::Result<()> {
    for suffix in [""].into_iter().chain(SIDE_FILES) {
        let from = with_suffix(database, suffix);
        let to = with_suffix(target, suffix);
        if fs::hard_link(&from, &to).is_err() {
            ignore_missing(fs::copy(&from, &to))?;
        }
    }
    Ok(())
}

/// Copies a site's current leases and unsent records into the restored database. With the state
/// from the backup, the site would spend its allowance again.
fn keep_site_state(from: &Connection, to: &Transaction<'_>) -> Result<(), StoreError> {
    let not_kept = failed("keep the state of the site");
    for table in ["site_state", "site_outbox"] {
        to.execute(&format!("DELETE FROM {table}"), [])
            .map_err(not_kept)?;
        later_usage::copy_table(from, to, table)
            .map_err(|(CopyError::Read(error) | CopyError::Write(error))| not_kept(error))?;
    }
    Ok(())
}

/// Returns true if `replaced` has the last usage record and audit row of the backup. Otherwise it was
/// created later, or retention has left a gap between the two.
fn continues(replaced: &Connection, restored: &Connection) -> rusqlite::Result<bool> {
    for (table, column) in [("usage_record", "request_id"), ("audit_log", "at_ms")] {
        let last: Value =
            restored.query_row(&format!("SELECT max({column}) FROM {table}"), [], |row| {
                row.get(0)
            })?;
        let mut find = replaced.prepare(&format!("SELECT 1 FROM {table} WHERE {column} = ?1"))?;
        if last != Value::Null && !find.exists([last])? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn later_erasures(replaced: &Connection, restored: &Connection) -> rusqlite::Result<Vec<String>> {
    let last_change: i64 = restored.query_row(SELECT_LAST_CHANGE, [], |row| row.get(0))?;
    let mut select = replaced.prepare(SELECT_ERASURES)?;
    select.query_map([last_change], |row| row.get(0))?.collect()
}

/// Returns false if the table is empty, missing or unreadable.
fn has_rows(connection: &Connection, table: &str) -> bool {
    connection
        .query_row(&format!("SELECT 1 FROM {table}"), [], |_| Ok(()))
        .is_ok()
}
