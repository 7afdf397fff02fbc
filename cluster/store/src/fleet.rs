//! The shared state of a cluster in the store: cells by origin, heartbeats, leader leases, results
//! of leader tasks, sealed windows, and notifications of changes.
//!
//! Every call is idempotent, and late or reordered calls leave the same rows. A cell is a total
//! that only grows. A lease has a term, which serves as a fencing token: it belongs to one process
//! at a time, and the larger of two terms is valid. All times are those of the database, so no
//! node's clock decides about a lease or ends a window early.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::fold::Folded;
pub(super) use cluster_core::heartbeat::HEARTBEAT_KEPT;
use cluster_core::heartbeat::HeartbeatRow;
use cluster_core::lease_message::{LeaseCall, LeaseGrants, LedgerCursor, LedgerUpdate};
use cluster_core::message::{Outcome, WireCell};
use cluster_core::origin::Origin;
use cluster_core::sums::LoadBound;
use cluster_core::view::ForgottenLeases;
use policy::{Cell, Timestamp};

use crate::error::StoreError;

/// The name of the leader task that seals windows, which means storing the final total of a limit's ended
/// calendar period. Only the holder of this task's lease may do so.
pub const SEAL_TASK: &str = "seal";

/// The scope of tasks that one node performs for the whole cluster.
pub const CLUSTER_SCOPE: &str = "cluster";

/// The time from the end of a limit's window until it is sealed, in milliseconds. Sealing makes the window's
/// total final, so usage that arrives after it is recorded separately as late.
pub const SEAL_AFTER_MS: u64 = 5 * 60 * 1_000;

/// Retention of sealed windows after their end, in milliseconds: a year and a month.
pub const SEALED_KEPT_MS: u64 = 400 * 24 * 3_600 * 1_000;
/// How long the cells (each process's counts) of a limit's window are kept after its end, in milliseconds. It
/// exceeds the clock differences between nodes.
pub(super) const ENDED_KEPT_MS: u64 = 10 * 60 * 1_000;

fn needs_postgres(action: &'static str) -> StoreError {
    StoreError::failed(action, "this needs Postgres")
}

/// The part of a store that clusters use. A cluster needs Postgres, so SQLite keeps most default
/// methods. Calls block; none is made on a request's path.
pub trait ClusterStore {
    /// Reads the cells that have not expired at `now`. A cell is the settled usage of one process (its
    /// origin) on one limit in one period. Each has the larger of the total that the process reported and the
    /// sum of its usage records.
    fn cells_by_origin(&self, now: Timestamp) -> Result<Vec<(Origin, Cell)>, StoreError>;

    /// Like [`Self::cells_by_origin`], but returns sums and their markers if there are too many cells
    /// (`cluster_core::sums`).
    fn cells_or_sums(
        &self,
        now: Timestamp,
        _bound: &LoadBound,
    ) -> Result<Vec<(Origin, Cell)>, StoreError> {
        self.cells_by_origin(now)
    }

    /// Stores the usage totals that processes report: each stored cell is raised to `used`, if that is
    /// larger. The usage records behind a total may arrive later, and do not count twice.
    fn flush_cells(&self, cells: &[(Origin, WireCell)]) -> Result<(), StoreError>;

    /// Folds these ended processes, which means merging their cells and leases into totals that all ended
    /// processes share. One call moves only some rows, and returns true if more are left.
    /// [`Self::cells_by_origin`] returns the set of folded processes as marker cells, which carry no usage,
    /// and [`Self::flush_cells`] accepts it in that form.
    fn fold(&self, _ended: &Folded) -> Result<bool, StoreError> {
        Err(needs_postgres("fold ended processes"))
    }

    /// Removes the cells of windows that ended at least ten minutes ago, both by `now` and by the
    /// database's clock. Cells that still have to be sealed stay. Both clocks must agree, because
    /// the cells belong to all nodes.
    fn expire_windows(&self, _now: Timestamp) -> Result<u64, StoreError> {
        Err(needs_postgres("remove expired counters"))
    }

    /// Renews the heartbeat of a node, unless a later process of the same node has written one. `tag`
    /// authenticates the heartbeat.
    fn heartbeat(
        &self,
        _origin: Origin,
        _name: &str,
        _region: &str,
        _address: Option<SocketAddr>,
        _tag: &[u8],
    ) -> Result<(), StoreError> {
        Err(needs_postgres("store a heartbeat"))
    }

    /// Reads which process holds the lease of a task, and for how long. Returns `None` if it has expired.
    fn lease_holder(
        &self,
        _scope: &str,
        _task: &str,
    ) -> Result<Option<(Origin, Duration)>, StoreError> {
        Ok(None)
    }

    /// Stores what nodes report about their leases, and decides their requests for leases, in one
    /// transaction. A lease is the part of a strict limit that one node may use.
    fn lease_limits(&self, _call: &LeaseCall) -> Result<LeaseGrants, StoreError> {
        Err(needs_postgres("lease strict limits"))
    }

    /// Reads the ledger: the leases of strict limits that count at `now` and are held by failed nodes or edge
    /// sites. Nodes cannot ask such holders directly.
    fn read_ledger(
        &self,
        _since: Option<&LedgerCursor>,
        _now: Timestamp,
    ) -> Result<LedgerUpdate, StoreError> {
        Ok(LedgerUpdate::default())
    }

    /// Releases the stranded leases of all processes of the node with this name. A lease of a strict limit is
    /// stranded once its holder has stopped renewing it.
    fn forget_leases(&self, _node: &str, _now: Timestamp) -> Result<ForgottenLeases, StoreError> {
        Ok(ForgottenLeases::default())
    }

    /// Reads the database server's clock and the start of its newest usage record. Returns `None` if the
    /// database runs in this process.
    fn server_time(&self) -> Result<Option<ServerTime>, StoreError> {
        Ok(None)
    }

    /// Returns how often a lost connection was replaced since [`ClusterStore::listen`]. After a reconnect, the
    /// database may be another one, as after a failover, although no call has failed.
    fn reconnects(&self) -> u64 {
        0
    }

    /// Reads the latest heartbeat of each node, ordered by node. A stopped node stays listed for some days.
    fn heartbeats(&self) -> Result<Vec<HeartbeatRow>, StoreError> {
        Err(needs_postgres("read heartbeats"))
    }

    /// Acquires the lease of a task, or renews it, for `lease` from now. Returns `None` if another
    /// node holds it. A renewed lease keeps its term; a new one has a larger term than ever before.
    fn acquire_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        lease: Duration,
    ) -> Result<Option<u64>, StoreError>;

    /// Releases the lease of a task, if `me` still holds it with this term.
    fn release_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        term: u64,
    ) -> Result<(), StoreError>;

    /// Returns the latest term of a leader task, a number that grows with each new lease of the task. Returns
    /// `None` if no node has ever held the lease.
    fn current_term(&self, scope: &str, task: &str) -> Result<Option<u64>, StoreError>;

    /// Stores the result of a leader task. Returns false and changes nothing if a larger term is
    /// known.
    fn save_outcome(&self, _outcome: &Outcome) -> Result<bool, StoreError> {
        Err(needs_postgres("store a task result"))
    }

    /// Reads the stored results, one per scope and task.
    fn outcomes(&self) -> Result<Vec<Outcome>, StoreError> {
        Err(needs_postgres("read task results"))
    }

    /// Seals the calendar windows of limits that have ended, which means storing their final totals.
    /// [`WindowSealRequest`] selects the windows. Other kinds of windows are not affected.
    fn seal_windows(&self, _sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        Err(needs_postgres("seal windows"))
    }

    /// Removes sealed windows that ended up to `sealing.before`, together with their late usage,
    /// under the same lease. The oldest are removed first.
    fn purge_sealed(&self, _sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        Err(needs_postgres("remove sealed windows"))
    }

    /// Calls `notifier` soon after another process has written entities, and whenever a
    /// notification may have been missed. A store without notifications never calls it.
    fn listen(&self, notifier: EntityChangeNotifier) {
        let _ = notifier;
    }
}

/// Two independent indications of the current time from the database. Either can be wrong.
#[derive(Clone, Copy, Debug)]
pub struct ServerTime {
    pub clock: Timestamp,
    /// When the newest usage record began, by the time of its node.
    pub newest_record: Option<Timestamp>,
}

/// A request to seal ended windows of limits (store their final totals), or to remove sealed ones.
#[derive(Clone, Copy, Debug)]
pub struct WindowSealRequest {
    /// The process that holds the lease of [`SEAL_TASK`] for the whole cluster.
    pub me: Origin,
    pub term: u64,
    /// Only windows that ended up to this time are affected. They must also have ended at least
    /// [`SEAL_AFTER_MS`] ago by the database's clock.
    pub before: Timestamp,
    /// The maximum number of windows that one call seals or removes.
    pub limit: u32,
}

/// What one call of `seal_windows` or `purge_sealed` has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowSealResult {
    /// Number of windows sealed or removed.
    pub windows: u64,
    /// When sealing, the number of already sealed windows that received late usage. When purging,
    /// the number of removed entries of late usage.
    pub late: u64,
    /// True if the lease is not held any more. Nothing was done.
    pub stale: bool,
    /// True if there may be more windows.
    pub more: bool,
}

/// A callback for changes of entities. It must not block.
#[derive(Clone)]
pub struct EntityChangeNotifier(Arc<dyn Fn() + Send + Sync>);

/// Converts a duration to milliseconds as an `i64`, the integer type of the databases. It saturates.
pub(super) fn millis(length: Duration) -> i64 {
    i64::try_from(length.as_millis()).unwrap_or(i64::MAX)
}

impl EntityChangeNotifier {
    pub fn new(notify: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Arc::new(notify))
    }

    pub(super) fn notify(&self) {
        (self.0)();
    }
}

impl fmt::Debug for EntityChangeNotifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EntityChangeNotifier")
    }
}
