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
    /// How often a node must claim its jobs again. It is shorter than the lease of a job.
    pub const CLAIM_EVERY: Duration = crate::record::CLAIM_JOBS_EVERY;

    pub fn new(store: Arc<dyn Store>, node: NodeKey) -> Self {
        Self { store, node }
    }

    /// Returns true if other nodes may use the same store. Their new objects are in it within about
    /// a second.
    pub fn is_shared(&self) -> bool {
        self.store.is_shared()
    }

    /// Reads at most one stored object for each id. It prefers the object of `owner` to one of
    /// another virtual key.
    pub fn find(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.store.objects(ids, owner)
    }

    /// Reads one page of the listed objects of a virtual key.
    pub fn list(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        self.store.list_objects(query)
    }

    /// Assigns the pending jobs that no live node watches to this node. Returns at most `limit`
    /// jobs, beginning with the ones that it already watches.
    pub fn claim_jobs(&self, limit: u32) -> Result<Vec<StoredObject>, StoreError> {
        self.store.claim_jobs(self.node, JOB_LEASE, limit)
    }
}
