//! Extends erasures and retention to the copies that Tyr leaves beside a SQLite database.
//!
//! A snapshot from before a migration is what a rollback needs, so it is changed and not deleted, unless
//! its schema is too old for that.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::{
    ContentStore, RetainedData, Retention, SqlStore, SqliteStore, StoreError, UsageLog, content,
    damage,
};

impl ContentStore {
    /// Opens a SQLite file that no node uses, without migrating it.
    pub fn of_file(path: &Path) -> Result<Self, StoreError> {
        let store = SqliteStore::open_unmigrated(path)?;
        Ok(Self::new(UsageLog::new(Arc::new(store), Arc::default())))
    }

    /// Repeats an erasure in each copy that a migration or a restore has left beside the database. A copy in
    /// which that fails is removed.
    pub(crate) fn erase_in_copies(
        &self,
        erase: impl Fn(&Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for path in self.0.sql()?.copies() {
            if let Err(error) = damage::in_copy(|| erase(&Self::of_file(&path)?)) {
                tracing::warn!(%error, path = %path.display(), "cannot erase in a copy of the database; removing the copy");
                remove(&path)?;
            }
        }
        Ok(())
    }
}

/// Removes expired content from the copies of a database, and each copy whose newest usage records or
/// audit rows have expired.
pub fn purge(store: &dyn SqlStore, retention: &Retention) -> Result<(), StoreError> {
    let shortest = [RetainedData::Usage, RetainedData::Audit]
        .into_iter()
        .filter_map(|it| retention.of(it))
        .min();
    for path in store.copies() {
        let created = path
            .metadata()
            .and_then(|it| it.created().or_else(|_| it.modified()));
        let age = created
            .ok()
            .and_then(|at| at.elapsed().ok())
            .unwrap_or(Duration::ZERO);
        if shortest.is_some_and(|kept| age > kept) {
            remove(&path)?;
        } else if let Some(kept) = retention.of(RetainedData::Content) {
            match damage::in_copy(|| purge_content(&path, kept)) {
                // A restore keeps a damaged database for salvage. It is skipped here, and removed
                // once it is old enough.
                Ok(()) | Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn purge_content(path: &Path, kept: Duration) -> Result<(), StoreError> {
    let copy = SqliteStore::open_unmigrated(path)?;
    while copy.has_table("content_blob")? && content::purge(&copy, kept)? > 0 {}
    Ok(())
}

fn remove(path: &Path) -> Result<(), StoreError> {
    let side_files = ["-wal", "-shm"].map(|suffix| format!("{}{suffix}", path.display()));
    // Errors are ignored, because most copies have no `-wal` or `-shm` file.
    let _ = side_files.map(std::fs::remove_file);
    std::fs::remove_file(path)
        .map_err(|error| StoreError::failed("remove a copy of the database", error))?;
    tracing::info!(path = %path.display(), "removed a copy of the database with expired or erased data");
    Ok(())
}
