//! Finds the objects that providers keep for virtual keys.
//!
//! Objects are created, changed and deleted by usage records: put their new state into
//! [`UsageRecord::objects`](crate::UsageRecord::objects).

use std::sync::Arc;
use std::time::Duration;

use cluster_core::origin::NodeKey;

use crate::error::StoreError;
use crate::record::{JOB_LEASE, StoredObject};
use crate::{ObjectQuery, Store};

/// Reads objects from the store. Calls block: not for threads that serve requests.
#[derive(Clone, Debug)]
pub struct StoredObjects {
    store: Arc<dyn Store>,
    node: NodeKey,
}

impl StoredObjects {
    /// Nodes claim their jobs again after this time, before the lease of the jobs ends.
    pub const CLAIM_EVERY: Duration = crate::record::CLAIM_JOBS_EVERY;

    pub fn new(store: Arc<dyn Store>, node: NodeKey) -> Self {
        Self { store, node }
    }

    /// Returns true if other nodes may use the same store. Their new objects are in it within about
    /// a second.
    pub fn is_shared(&self) -> bool {
        self.store.is_shared()
    }

    /// Reads at most one object for each id: the owner's, or else any other virtual key's.
    pub fn find(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.store.objects(ids, owner)
    }

    /// Reads one page of the listed objects of a virtual key.
    pub fn list(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        self.store.list_objects(query)
    }

    /// Makes this node watch the pending jobs that no living node watches. Returns at most `limit`
    /// jobs, those that it watches already first.
    pub fn claim_jobs(&self, limit: u32) -> Result<Vec<StoredObject>, StoreError> {
        self.store.claim_jobs(self.node, JOB_LEASE, limit)
    }
}
