//! Joins a node to its cluster.
//!
//! Usage of earlier boots of this node and of other nodes reaches the core per origin and counts
//! once, from the store or, while that is unreachable, from the local copy. The driver never waits
//! for the store.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::config::ClusterConfig;
use cluster_core::origin::Origin;
use cluster_store::{EntityChangeNotifier, Store};
use policy::{Clock, CounterTable};
use tokio::sync::mpsc;

use super::startup::LocalCells;
use crate::driver::{
    ClusterClock, ClusterHandle, LeaseDriver, Mesh, MeshParts, StoreWorker, StoreWorkerConfig,
    keys_of,
};
use crate::entity_log::EntityLog;
use crate::error::StartError;
use crate::status::NodeStatus;

/// Capacity of the queue of store responses for the driver.
const STORE_REPLY_QUEUE: usize = 64;

#[derive(Debug)]
pub(super) struct ClusterJoin {
    pub(super) config: ClusterConfig,
    pub(super) counters: Arc<CounterTable>,
}

/// The parts of the node that the cluster uses.
#[derive(Debug)]
pub(super) struct ClusterJoinContext {
    pub(super) me: Origin,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) store: Arc<dyn Store>,
    pub(super) entities: EntityLog,
    pub(super) data_dir: PathBuf,
    /// The previous process, if it was still using `data_dir` when this one started.
    pub(super) predecessor: Option<Origin>,
    pub(super) status: Arc<NodeStatus>,
    /// The local copy of the cells, if the store is unreachable.
    pub(super) local_cells: LocalCells,
    /// True if the store is unreachable and there is no data of an earlier run.
    pub(super) empty: bool,
}

impl ClusterJoin {
    /// Prepares the connection to the cluster. Communication begins when the driver runs.
    pub(super) fn join(
        self,
        context: ClusterJoinContext,
    ) -> Result<(Mesh, ClusterHandle), StartError> {
        let ClusterJoinContext {
            me,
            clock,
            store,
            entities,
            data_dir,
            predecessor,
            status,
            local_cells,
            empty,
        } = context;
        let starts_empty = empty || matches!(local_cells, LocalCells::Nothing);
        let (ahead_of_store, least_offset_ms) = match local_cells {
            LocalCells::Loaded(_) => compare_clocks(&*clock, &*store),
            _ => (Duration::ZERO, None),
        };
        let clock = Arc::new(ClusterClock::new(clock));
        let (replies, answers) = mpsc::channel(STORE_REPLY_QUEUE);
        let keys = keys_of(&self.config)?;
        let store_worker = StoreWorkerConfig {
            store: Arc::clone(&store),
            entities: entities.clone(),
            status: Arc::clone(&status),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            me,
            name: self.config.node_id.clone(),
            region: self.config.region.clone(),
            address: self
                .config
                .brokers
                .is_none()
                .then_some(self.config.gossip_advertise),
            keys: keys.clone(),
            local_cells: local_cells.cells(),
            fatal: self.config.fatal,
        };
        let (leases, lease_client) = LeaseDriver::start(
            store.clone(),
            clock.clone(),
            &data_dir,
            self.config.leases.timeout,
            me,
            &self.counters,
        )?;
        let (mesh, handle) = Mesh::open(MeshParts {
            leases,
            lease_client,
            config: self.config,
            me,
            keys,
            counters: self.counters,
            clock,
            entities: entities.clone(),
            data_dir,
            status,
            store_worker: StoreWorker::start(store_worker, replies)?,
            replies: answers,
            predecessor,
            starts_empty,
            ahead_of_store,
            least_offset_ms,
        })?;
        connect(&handle, &*store, &entities);
        Ok((mesh, handle))
    }
}

/// Registers callbacks that pass changed entities and stored revocations to the cluster, and sends
/// it the pending revocations.
fn connect(handle: &ClusterHandle, store: &dyn Store, entities: &EntityLog) {
    let cluster = handle.clone();
    store.listen(EntityChangeNotifier::new(move || {
        cluster.notify_entities_changed()
    }));
    let cluster = handle.clone();
    entities.on_revocation_stored(move |hash| cluster.revocation_persisted(hash));
    // Peers must learn the revocations that an earlier run left pending. This node enforces them
    // once its entities are loaded.
    for (hash, change) in entities.pending_revocations() {
        handle.revoke(&hash, &change);
    }
}

/// Compares the machine's clock with the store's clock and the time of the newest usage record. Returns how
/// far it is ahead of the later of these, and the offset in milliseconds that moves it to the earlier one.
fn compare_clocks(clock: &dyn Clock, store: &dyn Store) -> (Duration, Option<i64>) {
    let own = clock.now().0;
    let Ok(Some(theirs)) = store.server_time() else {
        return (Duration::ZERO, None);
    };
    let latest = theirs.clock.max(theirs.newest_record.unwrap_or_default());
    let earliest = theirs.newest_record.map(|record| record.min(theirs.clock));
    (
        Duration::from_millis(own.saturating_sub(latest.0)),
        earliest.and_then(|earliest| earliest.0.checked_signed_diff(own)),
    )
}
