//! Opens the store of a node, and loads the local copies if it is unreachable.

use std::path::Path;
use std::sync::Arc;

use cluster_core::is_ahead;
use cluster_core::origin::Origin;
use cluster_core::sums::SUMS;
use cluster_store::audit::AuditKey;
use cluster_store::{
    CellLoadOptions, PostgresStore, RecordPosition, SqliteStore, Store, StoreError, sums,
};
use policy::{Cell, CounterId, Timestamp};

use super::StoreConfig;
use crate::counter_log::{CounterLog, CounterLogContents};
use crate::data_dir::DataDir;
use crate::entity_log::{EntityLog, KeepAfterRestore, LastGoodFile};
use crate::error::{StartError, file_error};
use crate::journal::{StoreMaintenance, StoreRecovery};

/// A store and the local copy of its data.
#[derive(Debug)]
pub(super) struct OpenedStore {
    pub(super) store: Arc<dyn Store>,
    /// The copy of the settled cells; `None` for a SQLite store, which is always reachable.
    pub(super) counter_log: Option<Arc<CounterLog>>,
    /// Why the store is unreachable, if the node starts without it. That needs local copies, or a
    /// cluster whose other nodes may have the data.
    pub(super) outage: Option<String>,
    /// True if the store is unreachable and there is no local copy.
    pub(super) empty: bool,
}

impl OpenedStore {
    /// Wraps a store that needs no local copy.
    pub(super) fn local(store: Arc<dyn Store>) -> Self {
        Self {
            store,
            counter_log: None,
            outage: None,
            empty: false,
        }
    }

    /// Wraps a store with a local copy in `data_dir`. An unreachable store is an error unless the
    /// node can start without it. That requires local copies of an earlier run, or a cluster, whose
    /// other nodes may have the data. A takeover is not possible without the store.
    pub(super) fn remote(
        store: Arc<dyn Store>,
        outage: Option<String>,
        data_dir: &DataDir,
        in_cluster: bool,
    ) -> Result<Self, StartError> {
        let counter_log = CounterLog::new(data_dir.path());
        if outage.is_none() && data_dir.predecessor().is_none() {
            // Open the counter log before the replay removes usage files, so that an interrupted
            // start loses none of their charges.
            counter_log.reopen();
        }
        let mut empty = false;
        if let Some(reason) = &outage {
            if data_dir.predecessor().is_some() {
                let reason = reason.clone();
                return Err(StartError::Store(StoreError::Unavailable { reason }));
            }
            empty = !counter_log.exists() || !LastGoodFile::file(data_dir.path()).exists();
            if empty && !in_cluster {
                return Err(StartError::NoLocalCopy {
                    path: data_dir.path().to_owned(),
                    reason: reason.clone(),
                });
            }
        }
        Ok(Self {
            store,
            counter_log: Some(Arc::new(counter_log)),
            outage,
            empty,
        })
    }

    /// Returns what the thread `tyr-store` needs for its maintenance tasks.
    pub(super) fn maintenance(&self, entities: &EntityLog, in_cluster: bool) -> StoreMaintenance {
        StoreMaintenance {
            entities: Some(entities.clone()),
            counter_log: self.counter_log.clone(),
            recovery: Arc::new(StoreRecovery::new(self.outage.is_some())),
            in_cluster,
            is_local: self.is_local(),
        }
    }

    pub(super) fn is_local(&self) -> bool {
        self.counter_log.is_none()
    }

    /// Loads the entities from the store, or from the local copy.
    pub(super) fn entities(
        &self,
        key: AuditKey,
        keep: KeepAfterRestore,
        data_dir: &Path,
    ) -> Result<EntityLog, StartError> {
        let store = Arc::clone(&self.store);
        match &self.outage {
            None => EntityLog::open(store, key, keep, data_dir),
            Some(reason) if self.empty => {
                tracing::warn!(
                    reason,
                    "starting without the store and without data of an earlier run; \
                     the node is not ready until another node sends its data"
                );
                EntityLog::open_last_good(store, key, keep, data_dir)
            }
            Some(reason) => {
                tracing::warn!(
                    reason,
                    "starting without the store, from the local copies in data_dir"
                );
                EntityLog::open_last_good(store, key, keep, data_dir)
            }
        }
    }
}

/// The settled usage that a starting node has loaded from the store or from its local copy.
#[derive(Debug)]
pub(super) struct InitialCells {
    /// The settled cells, summed over all origins.
    pub(super) cells: Vec<Cell>,
    /// The position in the store's usage records up to which `cells` includes them.
    pub(super) position: RecordPosition,
    /// The cells per origin, if they come from the local copy. The flag is true if some of them
    /// have no origin.
    local_cells: Option<(Vec<(Origin, Cell)>, bool)>,
    /// What the store has returned for a cluster, if that has sums.
    sums: Option<Vec<(Origin, Cell)>>,
}

impl InitialCells {
    /// Returns the cells from `own`, the local copy, if there is one. Otherwise reads them from the
    /// store, and rewrites the counter log with them. Call it after the replay, so that the usage
    /// of the last run is included.
    pub(super) fn load(
        own: Option<CounterLogContents>,
        store: &dyn Store,
        counter_log: Option<&CounterLog>,
        loading: CellLoadOptions,
    ) -> Result<Self, StartError> {
        if let Some(contents) = own {
            return Ok(Self::from_local_copy(contents, loading.now));
        }
        let loaded = store.load(loading).map_err(StartError::Store)?;
        if let Some(counter_log) = counter_log {
            counter_log.replace(&loaded.by_origin, &[]);
        }
        let has_sums = loaded.by_origin.iter().any(|(origin, _)| *origin == SUMS);
        Ok(Self {
            cells: loaded.cells(),
            position: loaded.position,
            local_cells: None,
            sums: has_sums.then_some(loaded.by_origin),
        })
    }

    /// Returns the cells of the local copy and its usage files.
    pub(super) fn from_local_copy(contents: CounterLogContents, now: Timestamp) -> Self {
        let is_mixed = contents.is_mixed();
        let by_origin = contents.by_origin(now);
        Self {
            cells: sums(&by_origin),
            position: RecordPosition::default(),
            local_cells: Some((by_origin, is_mixed)),
            sums: None,
        }
    }

    /// Returns the cells, except those of short windows that begin in the future. A clock that was
    /// ahead wrote such cells, and they would block their limits until that time. Cells of long
    /// windows stay, because the clock may instead be behind now.
    pub(super) fn into_cells(self, now: Timestamp) -> Vec<Cell> {
        let mut cells = self.cells;
        cells.retain(|cell| match cell.counter.parse::<CounterId>() {
            Ok(id) => id.is_long() || !is_ahead(&id, cell.epoch, now),
            Err(_) => true,
        });
        cells
    }

    /// Clears the summed cells, because a cluster counts usage itself, and returns the local copy for it. A
    /// copy with cells that have no origin is dropped: they would count twice once the store is reachable.
    pub(super) fn take_local_cells(&mut self) -> LocalCells {
        self.cells = Vec::new();
        match self.local_cells.take() {
            None => LocalCells::Loaded(self.sums.take()),
            Some((_, true)) => LocalCells::Nothing,
            Some((cells, false)) => LocalCells::Cells(cells),
        }
    }
}

/// The usage from this node's disk that the cluster starts with if the store is unreachable.
#[derive(Debug)]
pub(super) enum LocalCells {
    /// The store is reachable, so the cluster loads the cells from it. With a large table, that may take
    /// longer than a starting node waits, so it begins with the sums that were just read.
    Loaded(Option<Vec<(Origin, Cell)>>),
    Nothing,
    Cells(Vec<(Origin, Cell)>),
}

impl LocalCells {
    pub(super) fn cells(self) -> Option<Vec<(Origin, Cell)>> {
        match self {
            Self::Cells(cells) => Some(cells),
            Self::Loaded(sums) => sums,
            Self::Nothing => None,
        }
    }
}

impl StoreConfig {
    /// Returns an error if the configuration can never work. Opens no connection.
    pub fn check(&self) -> Result<(), StoreError> {
        match self {
            Self::Sqlite { .. } => Ok(()),
            Self::Postgres(config) => PostgresStore::check(config),
        }
    }

    /// Opens the store and migrates its schema.
    pub(super) fn open(&self) -> Result<Arc<dyn Store>, StartError> {
        match self {
            Self::Sqlite { path } => open_sqlite(path),
            Self::Postgres(config) => {
                let store = PostgresStore::open(config).map_err(StartError::Store)?;
                Ok(Arc::new(store))
            }
        }
    }

    /// Like [`StoreConfig::open`], but an unreachable store is no error if `data_dir` permits that.
    pub(super) fn open_for(
        &self,
        data_dir: &DataDir,
        in_cluster: bool,
    ) -> Result<OpenedStore, StartError> {
        match self {
            Self::Sqlite { .. } => Ok(OpenedStore::local(self.open()?)),
            Self::Postgres(config) => {
                let store = PostgresStore::open_or_wait(config).map_err(StartError::Store)?;
                let outage = store.outage();
                OpenedStore::remote(Arc::new(store), outage, data_dir, in_cluster)
            }
        }
    }
}

/// The file that shows that `tyr migrate` has copied a SQLite database to Postgres.
pub(super) fn moved_marker(database: &Path) -> std::path::PathBuf {
    database.with_added_extension("moved")
}

fn open_sqlite(path: &Path) -> Result<Arc<dyn Store>, StartError> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(file_error("create", folder))?;
    }
    let marker = moved_marker(path);
    if marker.exists() {
        let reason = format!(
            "it was moved to Postgres, and lacks later spend and revocations: start with the new `store`, or delete {} to use it anyway",
            marker.display()
        );
        return Err(StartError::Store(StoreError::failed(
            "use the SQLite database",
            reason,
        )));
    }
    let store = SqliteStore::open(path).map_err(StartError::Store)?;
    Ok(Arc::new(store))
}
