//! Consistent copies of a SQLite store: backups, and the snapshot before a migration.
//!
//! A copy is one file without a WAL, in the schema of its source. It gets its name only when it is
//! complete and on disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rusqlite::Connection;

use super::{create_private, failed, integrity, open_existing, with_suffix};
use crate::error::StoreError;

/// The endings of the files that SQLite keeps beside a database.
pub(super) const SIDE_FILES: [&str; 3] = ["-wal", "-shm", "-journal"];

/// A database under a temporary name, which only its owner can read. Removed on drop.
#[derive(Debug)]
pub(super) struct TemporaryDatabase {
    pub(super) path: PathBuf,
}

/// Checks the store at `database` and copies it to `target`. A node may use it meanwhile.
pub fn back_up_sqlite(database: &Path, target: &Path) -> Result<(), StoreError> {
    let source = open_existing(database)?;
    integrity::verify(&source)?;
    TemporaryDatabase::copy_of(&source, target)?.persist(target)
}

/// Saves a snapshot of the database before it is migrated from `version`. A rollback needs it,
/// because the previous release cannot open a newer schema.
pub(super) fn before_migration(database: &Path, version: i64) -> Result<(), StoreError> {
    let target = database.with_extension(format!("schema-{version}.db"));
    TemporaryDatabase::copy_of(&open_existing(database)?, &target)
        .and_then(|copy| copy.persist(&target))
        .map_err(|source| StoreError::failed("save a snapshot before the migration", source))?;
    tracing::info!(path = %target.display(), "saved a snapshot before the migration");
    Ok(())
}

/// Returns the snapshots from before migrations, and the databases that restores have replaced.
pub(super) fn copies_of(database: &Path) -> Vec<PathBuf> {
    let database = std::path::absolute(database).unwrap_or_default();
    let is_copy = |path: &PathBuf| {
        let label = path.with_extension("");
        let label = label
            .extension()
            .and_then(|it| it.to_str())
            .unwrap_or_default();
        (label.starts_with("schema-") || label.starts_with("replaced-"))
            && *path == database.with_extension(format!("{label}.db"))
    };
    let entries = database
        .parent()
        .and_then(|directory| directory.read_dir().ok());
    entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
        .filter(is_copy)
        .collect()
}

impl TemporaryDatabase {
    /// Creates an empty temporary file beside `target`. It replaces a temporary file that a crash has left.
    pub(super) fn beside(target: &Path) -> io::Result<Self> {
        let temporary = Self {
            path: std::path::absolute(with_suffix(target, ".partial"))?,
        };
        temporary.remove()?;
        create_private(&temporary.path)?;
        Ok(temporary)
    }

    /// Copies a database as of one moment, beside `target`.
    pub(super) fn copy_of(source: &Connection, target: &Path) -> Result<Self, StoreError> {
        let copy =
            Self::beside(target).map_err(|error| StoreError::failed("create the copy", error))?;
        let name = copy.path.as_os_str().as_encoded_bytes();
        source
            .execute("VACUUM INTO CAST(?1 AS TEXT)", [name])
            .map_err(failed("copy the SQLite file"))?;
        Ok(copy)
    }

    /// Atomically replaces `target` with this copy. No connection to either file may be open.
    pub(super) fn persist(self, target: &Path) -> Result<(), StoreError> {
        let replace = || {
            File::open(&self.path)?.sync_all()?;
            // The WAL of the replaced database must go first, or SQLite would apply it to the new file.
            remove_side_files(target)?;
            fs::rename(&self.path, target)?;
            self.path.parent().map_or(Ok(()), durable_file::sync_dir)
        };
        replace().map_err(|error| StoreError::failed("move the copy into place", error))
    }

    fn remove(&self) -> io::Result<()> {
        ignore_missing(fs::remove_file(&self.path))?;
        remove_side_files(&self.path)
    }
}

impl Drop for TemporaryDatabase {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove the temporary copy");
        }
    }
}

fn remove_side_files(database: &Path) -> io::Result<()> {
    SIDE_FILES
        .iter()
        .try_for_each(|suffix| ignore_missing(fs::remove_file(with_suffix(database, suffix))))
}

pub(super) fn ignore_missing<T>(result: io::Result<T>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
