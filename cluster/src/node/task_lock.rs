//! Lets one node at a time do a short task, by a lease in the database.

use std::sync::Arc;
use std::time::Duration;

use cluster_core::origin::Origin;
use cluster_store::{CLUSTER_SCOPE, Store, StoreError};

use super::Node;

/// The duration of the lock, and so how long other nodes wait if its holder fails during the task.
const LEASE: Duration = Duration::from_secs(120);

/// A lock that lets one node at a time do a task. It does not exclude other threads of the same node.
#[derive(Clone, Debug)]
pub struct TaskLock {
    store: Arc<dyn Store>,
    me: Origin,
    task: &'static str,
}

impl Node {
    /// Returns the lock for the named task, which all nodes of the database share.
    pub fn task_lock(&self, task: &'static str) -> TaskLock {
        let (node, boot) = (self.node_key, self.boot);
        TaskLock {
            store: Arc::clone(&self.store),
            me: Origin { node, boot },
            task,
        }
    }
}

impl TaskLock {
    /// Does the work, or returns `None` if another node has the lock. After a failure the lock is kept
    /// until its lease ends, because the work may still take effect.
    pub fn try_with<T, E: From<StoreError>>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let Self { store, me, task } = self;
        let Some(term) = store.acquire_lease(CLUSTER_SCOPE, task, *me, LEASE)? else {
            return Ok(None);
        };
        let result = work()?;
        store.release_lease(CLUSTER_SCOPE, task, *me, term)?;
        Ok(Some(result))
    }
}
