//! One node: its data directory, store and threads, started and stopped in the right order.

mod joining;
mod last_cells;
mod liveness;
mod marks;
mod open_store;
mod owner;
mod predecessor;
mod startup;
mod task_lock;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use cluster_core::config::ClusterConfig;
use cluster_core::origin::{NodeKey, Origin};
use cluster_store::audit::AuditKey;
use cluster_store::{CellLoadOptions, PostgresConfig, Retention, Store, StoredObjects, UsageLog};
use policy::{Cell, Clock, CounterTable, Timestamp};

use self::joining::{ClusterJoin, ClusterJoinContext};
pub use self::marks::Marks;
pub use self::open_store::{StandaloneStore, copy_store, open_store};
use self::owner::Owner;
pub use self::predecessor::Predecessor;
use self::startup::{InitialCells, OpenedStore};
pub use self::task_lock::TaskLock;
use crate::data_dir::{DataDir, LockMode, has_had_node};
use crate::driver::ClusterHandle;
use crate::driver::Driver;
use crate::entity_log::{EntityLog, KeepAfterRestore};
use crate::error::StartError;
use crate::journal::{Journal, JournalLimits, Recorder, StoreRecovery};
use crate::retention::Purger;
use crate::status::NodeStatus;
use crate::worker::Worker;

#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The data directory of this node. It is created if needed, and each running node needs its own.
    pub data_dir: PathBuf,
    /// Takes over from a process that still uses `data_dir` and is about to exit. If false, such a
    /// process makes the start fail.
    pub take_over: bool,
    pub store: StoreConfig,
    /// The key that signs the rows of the audit log.
    pub audit: AuditKey,
    /// Selects the entity changes that are written back even after an operator has accepted a dump of Postgres.
    pub keep_after_restore: KeepAfterRestore,
    /// The cluster to join; needs Postgres.
    pub cluster: Option<ClusterConfig>,
    /// The counters for the limits of this process; the cluster adds the usage of other nodes. In a
    /// cluster they must track their changes (`CounterTable::tracking`).
    pub counters: Arc<CounterTable>,
}

/// The database for settled usage.
#[derive(Clone, Debug)]
pub enum StoreConfig {
    /// One SQLite file. Its directory is created if needed.
    Sqlite { path: PathBuf },
    /// One Postgres database, for any number of nodes.
    Postgres(Box<PostgresConfig>),
}

/// A running node, which owns its store and its background threads. End it with [`Node::stop`].
#[derive(Debug)]
pub struct Node {
    node_key: NodeKey,
    boot: u64,
    pub(crate) data_dir: PathBuf,
    cells: Vec<Cell>,
    predecessor: Option<Predecessor>,
    status: Arc<NodeStatus>,
    pub(crate) store: Arc<dyn Store>,
    entities: EntityLog,
    recovery: Arc<StoreRecovery>,
    retention: Arc<OnceLock<Retention>>,
    purger: Worker,
    sessions: Worker,
    journal: Journal,
    driver: Driver,
    cluster: Option<ClusterHandle>,
    /// The counters of this process, which are saved to the store at the stop. `None` without a cluster.
    counters: Option<Arc<CounterTable>>,
}

/// Starts a node. Locks `data_dir` (or joins the process that has it, for a takeover), opens and
/// migrates the store, writes usage files of earlier runs to it, loads the settled cells, and
/// starts the threads. Blocks until done.
///
/// If Postgres is unreachable for some seconds, a node that has run before starts with the local
/// copies of the entities and the cells ([`Node::degraded`]). In a cluster, a node that has not run
/// before starts empty and waits for data from another node. A takeover needs the store.
pub fn start(config: NodeConfig, clock: Arc<dyn Clock>) -> Result<Node, StartError> {
    let counters = Arc::clone(&config.counters);
    let joining = config
        .cluster
        .map(|config| ClusterJoin { config, counters });
    if joining.is_some() && matches!(config.store, StoreConfig::Sqlite { .. }) {
        return Err(StartError::ClusterNeedsPostgres);
    }
    let lock_mode = if config.take_over {
        LockMode::TakeOver
    } else {
        LockMode::Exclusive
    };
    let is_new = !has_had_node(&config.data_dir);
    let mut data_dir = DataDir::open(&config.data_dir, clock.now(), lock_mode)?;
    let opened = config.store.open_for(&data_dir, joining.is_some())?;
    let cluster = joining.as_ref().map(|joining| &joining.config);
    let owner = (!opened.is_local())
        .then(|| Owner::check(&data_dir, &opened, cluster, is_new))
        .transpose()?;
    if joining.is_some() {
        follow_known_runs(&mut data_dir, &*opened.store)?;
    }
    if let Some(owner) = owner {
        owner.save(&data_dir);
    }
    start_with(
        data_dir,
        opened,
        config.audit,
        config.keep_after_restore,
        config.counters,
        clock,
        joining,
    )
}

fn start_with(
    data_dir: DataDir,
    opened: OpenedStore,
    audit: AuditKey,
    keep: KeepAfterRestore,
    counters: Arc<CounterTable>,
    clock: Arc<dyn Clock>,
    joining: Option<ClusterJoin>,
) -> Result<Node, StartError> {
    let (me, predecessor) = (data_dir.origin(), data_dir.predecessor());
    let beside = predecessor.is_some();
    let status = Arc::new(NodeStatus::of_node(counters, opened.is_local()));
    status.set_taking_over(beside);
    status.note_store(opened.outage.as_ref());
    let entities = opened.entities(audit, keep, data_dir.path())?;
    let tasks = opened.maintenance(&entities, joining.is_some());
    let recovery = tasks.recovery.clone();
    let (store, counter_log, empty) = (opened.store, opened.counter_log, opened.empty);
    let (stored, shared) = (Arc::clone(&store), Arc::clone(&status));
    let folder = data_dir.path().to_owned();
    let (journal, own) = Journal::start(data_dir, stored, tasks, shared, JournalLimits::default())?;
    let empty = empty || (own.is_some() && counter_log.as_ref().is_some_and(|log| !log.exists()));
    // A cluster loads expired cells too, because the cluster's time decides what has ended, and is
    // not known yet.
    let now = joining
        .as_ref()
        .map_or_else(|| clock.now(), |_| Timestamp(0));
    let tailed_origin = predecessor.map(|boot| Origin { boot, ..me });
    let loading = CellLoadOptions::new(now, joining.is_some(), tailed_origin);
    let mut known = InitialCells::load(own, &*store, counter_log.as_deref(), loading)?;
    let counters = joining.as_ref().map(|it| Arc::clone(&it.counters));
    let joined = joining.map(|joining| {
        joining.join(ClusterJoinContext {
            me,
            clock: Arc::clone(&clock),
            store: Arc::clone(&store),
            entities: entities.clone(),
            data_dir: folder.clone(),
            predecessor: tailed_origin,
            status: Arc::clone(&status),
            empty,
            local_cells: known.take_local_cells(),
        })
    });
    let (mesh, cluster) = joined.transpose()?.unzip();
    // A cluster needs no `Predecessor`: it counts the old process's usage like the usage of any other node.
    let predecessor = predecessor.filter(|_| cluster.is_none()).map(|boot| {
        let (store, status) = (Arc::clone(&store), Arc::clone(&status));
        let origin = Origin { boot, ..me };
        Predecessor::new(origin, known.position, store, status, counter_log)
    });
    let clock = cluster.as_ref().map_or(clock, ClusterHandle::clock);
    let retention = Arc::default();
    let purger = Purger::new(Arc::clone(&store), entities.clone(), Arc::clone(&status)).start(
        Arc::clone(&retention),
        Arc::clone(&clock),
        cluster.is_some(),
    )?;
    let sessions = crate::sessions::start(Arc::clone(&store), Arc::clone(&status))?;
    let (recorder, recovering) = (journal.recorder(), Arc::clone(&recovery));
    let driver = Driver::start(clock, recorder, entities.clone(), recovering, mesh)?;
    let cells = known.into_cells(now);
    tracing::info!(node_key = %me.node, boot = me.boot, cells = cells.len(), beside, "node started");
    Ok(Node {
        node_key: me.node,
        boot: me.boot,
        data_dir: folder,
        cells,
        predecessor,
        status,
        store,
        entities,
        recovery,
        retention,
        purger,
        sessions,
        journal,
        driver,
        cluster,
        counters,
    })
}

/// Raises the boot number above every boot that the store knows. Other nodes refuse a process that
/// seems older than the previous one at its address.
fn follow_known_runs(data_dir: &mut DataDir, store: &dyn Store) -> Result<(), StartError> {
    let Ok(rows) = store.heartbeats() else {
        // The store is unreachable, so the boot number stays. Other nodes replace the earlier run in their
        // member lists once gossip reports this process.
        return Ok(());
    };
    let newest = rows.iter().map(|row| row.origin.boot).max();
    newest.map_or(Ok(()), |boot| data_dir.start_after(boot))
}

impl Node {
    /// Returns the unexpired settled cells as of the start. They come from the store or, if it was
    /// unreachable, from the local copy and the usage files. Empty in a cluster, which counts them
    /// as usage of other origins.
    pub fn cells(&self) -> Vec<Cell> {
        self.cells.clone()
    }

    /// Sets how long stored data is kept. Nothing is removed from the store before this call.
    pub fn set_retention(&self, retention: Retention) {
        // The retention can be set only once, so later calls are ignored.
        let _ = self.retention.set(retention);
    }

    /// Returns true if the node started without the store and has not read it since.
    pub fn degraded(&self) -> bool {
        self.recovery.is_pending()
    }

    /// After a start without the store, returns the store's cells once all usage of this node is
    /// stored. The caller raises the node's counters to them. They are returned once, and may lack
    /// usage that is settled at that moment. Always `None` in a cluster.
    pub fn take_recovered(&self) -> Option<Vec<Cell>> {
        let recovered = self.recovery.take();
        recovered.filter(|_| self.cluster.is_none())
    }

    /// Takes the reader of the old process's usage, if that process was still alive at the start.
    /// Always `None` in a cluster, which receives that usage by itself.
    pub fn predecessor(&mut self) -> Option<Predecessor> {
        self.predecessor.take()
    }

    /// Returns the recorder for settled requests.
    pub fn recorder(&self) -> Recorder {
        self.journal.recorder()
    }

    /// Returns the node's health flags and journal counters, which keep being updated.
    pub fn status(&self) -> Arc<NodeStatus> {
        Arc::clone(&self.status)
    }

    /// Returns the stored usage, for reports.
    pub fn usage_log(&self) -> UsageLog {
        UsageLog::new(Arc::clone(&self.store), Arc::clone(&self.retention))
    }

    /// Returns the reader of the objects that providers keep for virtual keys, such as files and responses.
    pub fn stored_objects(&self) -> StoredObjects {
        StoredObjects::new(Arc::clone(&self.store), self.node_key)
    }

    /// Returns the handle to the cluster, if the node is part of one.
    pub fn cluster(&self) -> Option<ClusterHandle> {
        self.cluster.clone()
    }

    /// Returns the entities created through the API.
    pub fn entities(&self) -> EntityLog {
        self.entities.clone()
    }

    /// Returns the 128-bit id of the node, generated once per `data_dir`.
    pub fn node_key(&self) -> NodeKey {
        self.node_key
    }

    /// Returns the boot number: the time of this start in Unix milliseconds, raised if needed above
    /// every earlier boot.
    pub fn boot(&self) -> u64 {
        self.boot
    }

    /// Writes and stores all recorded usage and joins the threads. Blocks. Usage that the store
    /// does not accept stays in its files for the next start. `data_dir` stays locked until the
    /// last [`Recorder`] is dropped.
    pub fn stop(self) {
        self.driver.stop();
        // Save the cells before the journal releases the data directory, because a successor then
        // loads them for the last time.
        if let Some((cluster, counters)) = self.cluster.zip(self.counters)
            && self.status.store_ok()
        {
            let (node, boot, now) = (self.node_key, self.boot, cluster.clock().now());
            if let Err(error) =
                last_cells::store(&*self.store, Origin { node, boot }, &counters, now)
            {
                tracing::warn!(%error, "cannot reach the store to save the final counters of this node");
            }
        }
        self.journal.stop();
        self.purger.stop();
        // SQLite must be idle to close. A round at Postgres may hang, and loses nothing if it is cut off.
        if !self.store.is_shared() {
            self.sessions.stop();
        }
        self.store.close();
        let status = self.status.snapshot();
        if status.records_held > 0 {
            tracing::error!(
                lost = status.records_held,
                "usage records lost: the node stopped while disk and store were unavailable"
            );
        }
        if status.waiting_bytes > 0 {
            tracing::warn!(
                waiting_bytes = status.waiting_bytes,
                "the store lacks usage records; keep server.data_dir for the next start"
            );
        }
        tracing::info!(
            stored = status.records_stored,
            waiting_bytes = status.waiting_bytes,
            "node stopped"
        );
    }
}

#[cfg(test)]
mod tests;
