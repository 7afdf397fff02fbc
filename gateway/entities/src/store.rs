//! Where entities of the API are kept.

use std::fmt::Debug;

use cluster::{Change, Entity, EntityLog, EntityWrite, Persisted};
use cluster_store::audit::AuditKey;
use cluster_store::{StoreError, WriteError};

use gateway_config::encryption::{DerivedKey, KeyRing};

/// Stores entities of the API. Methods may block.
pub trait EntityStore: Send + Sync + Debug {
    /// Writes all of them and the change's audit row, or nothing.
    fn write(&self, writes: &[EntityWrite], change: &Change) -> Result<Vec<Entity>, WriteError>;

    /// Returns changes of other processes since the last call; empty if there
    /// are no more.
    fn poll(&self) -> Result<Vec<Entity>, StoreError>;

    /// Persists the revocation of the key with this hash (hexadecimal), even
    /// while the store is unavailable.
    fn revoke(&self, hash: &str, change: &Change) -> Result<Persisted, WriteError>;

    /// Persists a revocation that a peer sent: on this node immediately, in the
    /// store later.
    fn adopt_revocation(&self, hash: &str, change: &Change);

    /// The revision up to which `poll` has returned all changes. Those that
    /// this node wrote count as returned.
    fn revision(&self) -> u64;

    /// Returns true if the store had a tombstone of this entity when the node started.
    fn was_deleted_at_start(&self, kind: &str, name: &str) -> bool;

    /// Keeps the audit row of a change that wrote no entities.
    fn record(&self, change: &Change) -> Result<(), StoreError>;

    /// The key for audit rows from now on.
    fn use_audit_key(&self, key: AuditKey);
}

impl EntityStore for EntityLog {
    fn write(&self, writes: &[EntityWrite], change: &Change) -> Result<Vec<Entity>, WriteError> {
        EntityLog::write(self, writes, change)
    }

    fn poll(&self) -> Result<Vec<Entity>, StoreError> {
        EntityLog::poll(self)
    }

    fn revoke(&self, hash: &str, change: &Change) -> Result<Persisted, WriteError> {
        EntityLog::revoke(self, hash, change)
    }

    fn adopt_revocation(&self, hash: &str, change: &Change) {
        if !EntityLog::adopt_revocation(self, hash, change) {
            tracing::error!(hash, "revocation of a peer not saved, lost on restart");
        }
    }

    fn was_deleted_at_start(&self, kind: &str, name: &str) -> bool {
        EntityLog::was_deleted_at_start(self, kind, name)
    }

    fn revision(&self) -> u64 {
        EntityLog::revision(self)
    }

    fn record(&self, change: &Change) -> Result<(), StoreError> {
        EntityLog::record(self, change)
    }

    fn use_audit_key(&self, key: AuditKey) {
        EntityLog::use_audit_key(self, key);
    }
}

/// The key that rows of the audit log are made with.
pub fn audit_key(ring: &KeyRing) -> AuditKey {
    let key = |key: &DerivedKey| AuditKey::from_secret(key.id(), key.expose());
    match ring.audit_key() {
        Some(current) => key(current).with_former(ring.audit_keys().iter().map(key)),
        None => AuditKey::keyless(),
    }
}
