//! Keeps two nodes without a cluster from serving from one Postgres database.
//!
//! Such nodes do not see each other's usage, so each would grant the whole of every limit. Only the
//! holder of a lease in the database serves. Any process of the same node can take that lease, so a
//! restart or a hot upgrade does not wait. While the database is unreachable, nothing changes.

use std::time::Duration;

use cluster_core::heartbeat::DEPARTED_NAME;
use cluster_core::origin::Origin;
use cluster_store::{CLUSTER_SCOPE, Store, StoreError};

const TASK: &str = "standalone";

/// The duration of the lease on the database. A node that has been silent for this long counts as gone.
const LEASE: Duration = Duration::from_secs(15);

/// For how many checks, two seconds apart, a serving node continues after a cluster has appeared in
/// its database. A rollout that enables the cluster then has time to move the traffic.
const CHECKS_BESIDE_CLUSTER: u32 = 15;

#[derive(Debug, Default)]
pub(super) struct SoleUser {
    /// The term of the lease, if this process held it at the last check.
    term: Option<u64>,
    checks_beside_cluster: u32,
}

impl SoleUser {
    /// Takes or renews the lease. Returns false if another node uses the database.
    pub(super) fn check(&mut self, store: &dyn Store, me: Origin) -> Result<bool, StoreError> {
        let rows = store.heartbeats()?;
        let has_cluster = rows.iter().any(|row| {
            row.origin.node != me.node && row.name != DEPARTED_NAME && row.stale_for < LEASE
        });
        self.checks_beside_cluster = if has_cluster {
            self.checks_beside_cluster.saturating_add(1)
        } else {
            0
        };
        let yields = has_cluster
            && (self.term.is_none() || self.checks_beside_cluster > CHECKS_BESIDE_CLUSTER);
        self.term = if yields {
            None
        } else {
            store.acquire_lease(CLUSTER_SCOPE, TASK, me, LEASE)?
        };
        Ok(self.term.is_some())
    }

    /// Releases the lease on the database, so that the next node can serve without waiting for it to expire.
    pub(super) fn release(&mut self, store: &dyn Store, me: Origin) -> Result<(), StoreError> {
        self.term.take().map_or(Ok(()), |term| {
            store.release_lease(CLUSTER_SCOPE, TASK, me, term)
        })
    }
}
