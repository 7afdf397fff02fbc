//! Access to the store for commands that run beside a node or without one.
//!
//! Running nodes see changes with their next poll.

use std::path::Path;
use std::sync::Arc;

use cluster_core::entity::{Change, Entity, EntityWrite};
use cluster_store::audit::{AuditKey, AuditRow, Verified, VerifyError};
use cluster_store::{
    PostgresConfig, PostgresStore, SqliteSnapshot, Store, StoreCopySummary, StoreError, WriteError,
};

use super::{StoreConfig, liveness};
use crate::entity_log::{accept_dump, log_audit_row, read_entities};
use crate::error::StartError;

/// A store that is open without a running node. Its methods block.
#[derive(Clone, Debug)]
pub struct StandaloneStore {
    store: Arc<dyn Store>,
}

/// Opens the store, creates it if needed, and migrates its schema. Locks no `data_dir` and starts
/// no node.
pub fn open_store(config: &StoreConfig) -> Result<StandaloneStore, StartError> {
    let store = config.open()?;
    Ok(StandaloneStore { store })
}

/// Copies all data of the SQLite store at `from` into an empty Postgres database. The file is not
/// changed; no node may use it meanwhile.
pub fn copy_store(from: &Path, to: &PostgresConfig) -> Result<StoreCopySummary, StoreError> {
    let to = PostgresStore::open(to)?;
    let summary = to.import(SqliteSnapshot::take(from)?)?;
    let marker = super::startup::moved_marker(from);
    // The copy is complete, so a failure to write the marker, as in a read-only directory, is only a warning.
    if let Err(error) = std::fs::write(&marker, "Tyr has moved this database to Postgres.\n") {
        tracing::warn!(%error, path = %marker.display(), "cannot mark the SQLite database as moved");
    }
    Ok(summary)
}

impl StandaloneStore {
    /// Returns all entities except deleted ones, in the order of their last changes.
    pub fn entities(&self) -> Result<Vec<Entity>, StoreError> {
        let mut all = read_entities(&*self.store)?;
        all.retain(|entity| entity.body.is_some());
        Ok(all)
    }

    /// Writes all entities and the audit row of the change, or nothing. Returns the entities in the
    /// same order, all with the same new revision.
    pub fn write(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<Vec<Entity>, WriteError> {
        let written = self.store.write_entities(writes, change, key)?;
        log_audit_row(&written.row);
        Ok(written.entities)
    }

    /// Returns true if a node runs on this Postgres database. Blocks for some seconds if one has run lately.
    pub fn has_running_node(&self) -> Result<bool, StoreError> {
        liveness::is_any_running(&*self.store, |_| true, liveness::RENEWED_WITHIN)
    }

    /// Marks the state of a restored Postgres database as wanted. Nodes then write back only the later changes
    /// that have ended access, and their usage.
    pub fn accept_dump(&self, change: &Change, key: &AuditKey) -> Result<(), WriteError> {
        accept_dump(&*self.store, change, key)
    }

    /// Stores the audit row of a change that wrote no entities.
    pub fn record(&self, change: &Change, key: &AuditKey) -> Result<(), StoreError> {
        log_audit_row(&self.store.record_change(change, key)?);
        Ok(())
    }

    /// Reads up to `limit` rows of the audit log that follow row `after_seq`, in order. 0 starts at
    /// the beginning.
    pub fn audit(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        self.store.audit_rows(after_seq, limit)
    }

    /// Verifies the complete audit log. `keys` are all keys that it was ever signed with.
    pub fn verify_audit(&self, keys: &[AuditKey]) -> Result<Verified, VerifyError> {
        cluster_store::verify_store(&*self.store, keys)
    }
}
