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

/// Reads from the store which objects, such as responses or batches, providers keep for virtual keys. Calls
/// block, so they must not run on threads that serve requests.
#[derive(Clone, Debug)]
pub struct StoredObjects {
    store: Arc<dyn Store>,
    node: NodeKey,
}

impl StoredObjects {
    /// How often a node must call `claim_jobs` to keep watching its jobs, such as batches at a provider. It
    /// is shorter than the time after which another node may take a job over.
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

    /// Reads one page of the objects that providers keep for a virtual key. Only objects that are stored with
    /// a body are listed.
    pub fn list(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        self.store.list_objects(query)
    }

    /// Assigns to this node the pending jobs, such as batches at a provider, that no live node watches.
    /// Returns at most `limit` jobs, beginning with the ones that it already watches.
    pub fn claim_jobs(&self, limit: u32) -> Result<Vec<StoredObject>, StoreError> {
        self.store.claim_jobs(self.node, JOB_LEASE, limit)
    }
}
