//! Keeps two nodes without a cluster from serving from one Postgres database.
//!
//! Such nodes do not see each other's usage, so each would grant the whole of every limit. Only the
//! holder of a lease in the database serves. Any process of the same node can take that lease, so a
//! restart or a hot upgrade does not wait. While the database is unreachable, nothing changes.
//!
//! A cluster leaves the strict limits to the holder of that lease. So a node that yields to a cluster keeps the
//! lease until its last request is in the database.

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

/// For how many checks in a row a node that has stopped serving must be idle before it releases the lease. A
/// request that was just being admitted or recorded shows at the next check.
const IDLE_CHECKS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct SoleUser {
    /// The term of the lease, if this process held it at the last check.
    term: Option<u64>,
    checks_beside_cluster: u32,
    idle_checks: u32,
}

/// Returns the process that holds the lease on the database, and the time since its last renewal.
pub(crate) fn standalone_process(
    store: &dyn Store,
) -> Result<Option<(Origin, Duration)>, StoreError> {
    let holder = store.lease_holder(CLUSTER_SCOPE, TASK)?;
    Ok(holder.map(|(process, left)| (process, LEASE.saturating_sub(left))))
}

fn has_cluster(store: &dyn Store, me: Origin) -> Result<bool, StoreError> {
    Ok(store.heartbeats()?.iter().any(|row| {
        row.origin.node != me.node && row.name != DEPARTED_NAME && row.stale_for < LEASE
    }))
}

impl SoleUser {
    /// Takes or renews the lease. Returns false if another node uses the database. `is_idle` is true if no
    /// request runs and all records are stored.
    pub(super) fn check(
        &mut self,
        store: &dyn Store,
        me: Origin,
        is_idle: bool,
    ) -> Result<bool, StoreError> {
        self.checks_beside_cluster = if has_cluster(store, me)? {
            self.checks_beside_cluster.saturating_add(1)
        } else {
            0
        };
        let is_stopped = self.checks_beside_cluster > CHECKS_BESIDE_CLUSTER;
        self.idle_checks = if is_stopped && is_idle {
            self.idle_checks.saturating_add(1)
        } else {
            0
        };
        if self.checks_beside_cluster > 0 && (self.term.is_none() || self.idle_checks > IDLE_CHECKS)
        {
            return self.release(store, me).map(|()| false);
        }
        let term = store.acquire_lease(CLUSTER_SCOPE, TASK, me, LEASE)?;
        let is_new = std::mem::replace(&mut self.term, term) != term;
        // A member writes its heartbeat before it reads the lease. Without this second look, one that starts
        // or returns at this moment and this node could miss each other.
        if is_new && term.is_some() && self.checks_beside_cluster == 0 && has_cluster(store, me)? {
            return self.release(store, me).map(|()| false);
        }
        Ok(self.term.is_some() && !is_stopped)
    }

    /// Releases the lease on the database, so that the next node can serve without waiting for it to expire.
    pub(super) fn release(&mut self, store: &dyn Store, me: Origin) -> Result<(), StoreError> {
        self.term.take().map_or(Ok(()), |term| {
            store.release_lease(CLUSTER_SCOPE, TASK, me, term)
        })
    }
}
