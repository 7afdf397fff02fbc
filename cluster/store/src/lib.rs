//! The store of usage records, counter cells and entities, in SQLite or Postgres. All SQL is here.
//!
//! - [`Store::record_usage`] is atomic, and a record counts once however often it is passed in.
//! - Settled cells are exactly the sum of the charges of the stored records.
//! - Entities are written together with the audit row of their change, or not at all.
//! - Every call may fail and can be repeated as it is. After an error the transaction may have been
//!   committed; the caller need not know.
//!
//! [`Store`] has what every node needs, and [`ClusterStore`] what the nodes of a cluster share.
//! `postgres` implements both, and `sqlite` what a single node needs. Reports and searches build one
//! [`Statement`] for either database, and other crates reach them through [`UsageLog`].
//!
//! The crate `cluster` has the threads that call the store: `tyr-store` writes usage, and the admin
//! API writes entities.

mod archive;
pub mod audit;
mod audit_log;
mod completeness;
pub mod content;
pub mod copies;
mod counter_totals;
mod coverage;
pub mod damage;
mod erasure;
mod error;
pub mod expiry;
pub mod export;
mod fleet;
mod key_usage;
mod latency;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod objects;
mod origin_id;
mod postgres;
mod reconciliation;
mod record;
mod refusal_log;
mod refusal_summary;
mod refusals;
mod resolution;
mod retention;
mod search;
pub mod sessions;
pub mod site;
pub mod site_contact;
pub mod site_overview;
mod sqlite;
mod statement;
mod stored_objects;
mod summary;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod traffic;
mod usage_log;
mod yielding;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use cluster_core::entity::{Change, Entity, EntityWrite, Expect};
use cluster_core::origin::{NodeKey, Origin};
use policy::{Cell, Charge, Timestamp};

pub use self::archive::Archive;
use self::audit::{AuditHead, AuditKey, AuditRow, AuditStart};
pub use self::audit_log::verify_store;
pub use self::completeness::{Completeness, Mark, SourceState, UsageSource};
pub use self::content::{ContentBlob, ContentStore};
pub use self::coverage::UsageCoverage;
pub use self::erasure::{ErasedUser, ErasureScope, new_pseudonym};
pub use self::error::{BackupError, StoreError, WriteError};
pub use self::expiry::RetainedData;
pub use self::fleet::{
    CLUSTER_SCOPE, ClusterStore, EntityChangeNotifier, SEAL_AFTER_MS, SEAL_TASK, SEALED_KEPT_MS,
    ServerTime, WindowSealRequest, WindowSealResult,
};
pub use self::key_usage::{KeyMeasure, KeyUsageQuery};
pub use self::latency::{Histogram, Latencies, Measure};
#[cfg(any(test, feature = "testing"))]
pub use self::memory::MemoryStore;
pub use self::objects::ObjectQuery;
use self::origin_id::UNKNOWN_NODE;
pub use self::postgres::{
    BEHIND_AFTER, BudgetDigests, ConfigSource, PostgresConfig, PostgresStore, PostgresUrlError,
    TlsMode,
};
use self::reconciliation::first_request_id;
pub use self::reconciliation::time_of_request_id;
pub use self::reconciliation::{
    CounterFilter, CounterPeriod, CounterUsage, ReconciliationQuery, StoredUsage,
};
pub use self::record::{
    AttemptDetails, AttemptLabel, Basis, ClampedOutput, Concern, EndReason, ModelUsage,
    OBJECT_TEXT_BYTES, Phase, RefusingLimit, RequestOutcome, SkippedChoice, StoredObject,
    TimelineStep, UnknownWord, UsageDetails, UsageRecord, append_json,
};
pub use self::refusal_log::RefusalLog;
pub use self::refusal_summary::{RefusalCount, RefusalRow, RefusalSummary, RefusedCaller};
pub use self::retention::Retention;
pub use self::search::RequestFilter;
pub use self::sqlite::{
    RestoreSummary, SqliteRestore, SqliteSnapshot, SqliteStore, back_up_sqlite,
};
pub use self::statement::{SqlDialect, SqlStore, Statement};
pub use self::stored_objects::StoredObjects;
pub use self::summary::{
    RowSink, SummaryOrder, SummaryQuery, SummaryRow, UsageGroup, UsageSummary, UsageTotals,
};
pub use self::traffic::{Traffic, TrafficResult, TrafficRow};
pub use self::usage_log::{DailyTotals, DailyUsage, PricedUsage, RecordedTerms, UsageLog};
pub use self::yielding::yielding;

/// A position in the order in which a store accepted the usage records of one origin (one run of a node).
/// Positions of different origins are not comparable with each other, only with the position in
/// [`LoadedCells`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordPosition(pub i64);

/// The placeholder origin of a cell that holds the summed usage of all processes instead of one.
pub const ALL_ORIGINS: Origin = Origin {
    node: UNKNOWN_NODE,
    boot: 0,
};

/// The stored usage of all limits at one moment, without reservations. Each cell is what one process (its
/// origin) has counted on one limit in one period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedCells {
    /// Cells per origin, or sums of [`ALL_ORIGINS`].
    pub by_origin: Vec<(Origin, Cell)>,
    /// The cells include every record up to here and none after.
    pub position: RecordPosition,
}

/// Maximum number of old records or rows removed in one transaction.
pub(crate) const PURGE_BATCH: u32 = 1_000;

/// The maximum number of old usage records that one transaction removes. A batch rewrites an index
/// page for each virtual key in it, so larger batches cost less per record.
const USAGE_PURGE_BATCH: u32 = 10_000;

/// The minimum jump of the store's revision after a restore, above the revision that a node has
/// seen. It is so large that every node notices it, and no revision is used twice.
pub const REVISION_GAP: u64 = 1 << 20;

/// Options for [`Store::load`], which reads the stored usage of all limits.
#[derive(Clone, Copy, Debug)]
pub struct CellLoadOptions {
    /// Cells that expire up to this time are omitted.
    pub now: Timestamp,
    /// Returns cells per origin. Otherwise the database sums them up, so that a start reads one row
    /// per counter regardless of the number of earlier processes. If there are too many, Postgres returns
    /// sums and their markers for all processes but `tailed_origin` (`cluster_core::sums`).
    pub per_origin: bool,
    /// The process whose later records the caller will read from [`LoadedCells::position`] on. Other
    /// processes may write at the same time, so the position is exact only for this process. With
    /// `per_origin`, Postgres leaves out the totals that this process has reported ahead of its records.
    pub tailed_origin: Option<Origin>,
}

/// A position among all stored cells, for paging. It consists of the counter's name, the epoch (the number of
/// a period) and the number that identifies the process.
pub type CellCursor = (String, i64, i64);

/// The usage that one process's records have added to limits between two [`RecordPosition`]s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedCells {
    /// Sums of the charges, sorted by counter and epoch.
    pub cells: Vec<Cell>,
    /// The position at which the next call of `added_cells` continues.
    pub position: RecordPosition,
    /// True if there are no more records.
    pub complete: bool,
}

/// A query for one page of usage records, newest first.
#[derive(Clone, Copy, Debug)]
pub struct UsageQuery<'a> {
    /// Maximum number of records of the page.
    pub limit: u32,
    /// If set, only records with a smaller request id are read. Pass the `next` of the previous page.
    pub older_than: Option<&'a str>,
}

/// One page of usage records, with the cursor for the next page.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsagePage {
    /// The records of the page, newest first. There may be fewer than requested, or none, even if
    /// `next` is set.
    pub records: Vec<UsageRecord>,
    /// The request id before which the next page begins; `None` if there are no more.
    pub next: Option<String>,
}

/// The database of a node. Calls block; none is made on a request's path. Several processes may use
/// it at the same time, each with its own origin.
pub trait Store: ClusterStore + Send + Sync + Debug {
    /// Stores the records, adds the charges of new ones to the cells of `origin` and applies their
    /// changes of stored objects, in one transaction. Returns the number of new records.
    fn record_usage(&self, origin: Origin, batch: &[UsageRecord]) -> Result<u64, StoreError>;

    /// Reads the settled cells that have not expired, as of one moment. Does not block writers.
    fn load(&self, loading: CellLoadOptions) -> Result<LoadedCells, StoreError>;

    /// Like [`Store::load`], but always keeps the usage of each process separate.
    #[cfg(any(test, feature = "testing"))]
    fn load_cells(&self, now: Timestamp) -> Result<LoadedCells, StoreError> {
        self.load(CellLoadOptions {
            now,
            per_origin: true,
            tailed_origin: None,
        })
    }

    /// Merges the cells (the stored usage of limits) of processes that started before `me`, because each
    /// start adds a row per counter. Handles a few thousand cells after the cursor, and returns the next
    /// cursor, or `None` at the end. Does nothing while a cluster uses the store, because its nodes count per
    /// process.
    fn merge_cells(&self, me: Origin, after: &CellCursor)
    -> Result<Option<CellCursor>, StoreError>;

    /// Returns what the next `limit` usage records of the process `origin` after `after` have added to
    /// limits. Earlier versions stored no node in a record, so their records are selected by the process's
    /// boot number alone.
    fn added_cells(
        &self,
        origin: Origin,
        after: RecordPosition,
        limit: u32,
    ) -> Result<AddedCells, StoreError>;

    /// Removes the cells (the stored usage of limits) that have expired at `now`. Returns their number.
    fn expire_cells(&self, now: Timestamp) -> Result<u64, StoreError>;

    /// Reads one record by its request id.
    fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError>;

    /// Reads records, newest first. Successive pages contain every record that existed at the first
    /// page exactly once.
    fn recent_usage(&self, query: UsageQuery<'_>) -> Result<UsagePage, StoreError>;

    /// Returns the interface that runs SQL statements; `None` for the in-memory store of tests.
    fn sql(&self) -> Option<&dyn SqlStore> {
        None
    }

    /// Returns this store as a `PostgresStore`; `None` if it uses another database.
    fn postgres(&self) -> Option<&PostgresStore> {
        None
    }

    /// Reads the stored totals of limits together with their usage records, as of one moment, so that the
    /// caller can compare the two. Does not block writers.
    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError>;

    /// Adds up usage for a report, as of one moment. Does not block writers.
    fn summarise(&self, query: &SummaryQuery) -> Result<UsageSummary, StoreError> {
        let mut rows = Vec::new();
        let summary = self.summarise_into(query, &mut |row| rows.push(row))?;
        Ok(UsageSummary { rows, ..summary })
    }

    /// Like [`Store::summarise`], but passes the rows to `sink` and keeps none in memory. The sink must
    /// not wait for long, because it holds up a connection.
    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, StoreError>;

    /// Adds a batch of old usage records, from a version of Tyr without reports, to the sums.
    /// Returns true if more are left.
    fn maintain_summary(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// Returns true if other nodes may use the same store.
    fn is_shared(&self) -> bool {
        false
    }

    /// Reads at most one stored object for each id. It prefers the object of `owner` to one of
    /// another virtual key.
    fn objects(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError>;

    /// Reads one page of the objects that providers keep for a virtual key. Only objects that are stored with
    /// a body are listed.
    fn list_objects(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError>;

    /// Assigns pending jobs, such as batches at a provider, to `node` for the duration `lease`, unless
    /// another node watches them. Returns these jobs together with the ones that the node already watches.
    fn claim_jobs(
        &self,
        node: NodeKey,
        lease: Duration,
        limit: u32,
    ) -> Result<Vec<StoredObject>, StoreError>;

    /// Removes some of the objects that have expired. Returns their number.
    fn expire_objects(&self) -> Result<u64, StoreError>;

    /// Returns the number of usage records in the store.
    fn usage_count(&self) -> Result<u64, StoreError>;

    /// Writes the entities in order, and the audit row of the change, in one transaction. All get
    /// the same new revision. Without writes only the row is stored and the revision stays. Bodies
    /// and the texts of the change are stored byte for byte.
    fn write_entities(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<WrittenEntities, WriteError>;

    /// Reads entities that changed after revision `after`, including tombstones, ordered by
    /// revision, kind and name (as bytes). Returns about `limit`, and at least one if there is any.
    /// A revision is never split, so the next call continues after the last one.
    fn entities_since(&self, after: u64, limit: u32) -> Result<Vec<Entity>, StoreError>;

    /// Returns the store's revision, and true if it was below `seen`. That means that the store was restored
    /// to an earlier state, and the revision is then raised to at least [`REVISION_GAP`] above `seen`.
    fn ensure_revision(&self, seen: u64) -> Result<(u64, bool), StoreError> {
        Ok((seen, false))
    }

    /// Reads up to `limit` rows of the audit log that follow row `after_seq`, in order.
    fn audit_rows(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError>;

    /// Reads the audit log's head, the separately stored number and hash of its last row. Returns `None` if
    /// the log is empty.
    fn audit_head(&self) -> Result<Option<AuditHead>, StoreError>;

    /// Removes a batch of the usage records that began in a range and whose sequence numbers are at most
    /// `last_seq`, oldest first. Counters and sums stay. Returns how many were removed: 0 if none are left, or
    /// while another process is removing some.
    fn purge_usage(&self, began: Range<Timestamp>, last_seq: u64) -> Result<u64, StoreError> {
        let _ = (began, last_seq);
        Ok(0)
    }

    /// Removes a batch of the audit rows that are older than `kept`, after writing them to
    /// `archive`. The last row stays, and the log remains verifiable from [`Store::audit_start`]
    /// on. Fails if a row was altered.
    fn purge_audit(
        &self,
        kept: Duration,
        key: &AuditKey,
        archive: Option<&Archive>,
    ) -> Result<u64, StoreError> {
        let _ = (kept, key, archive);
        Ok(0)
    }

    /// Reads the last removed row of the audit log; `None` if none was removed.
    fn audit_start(&self) -> Result<Option<AuditStart>, StoreError> {
        Ok(None)
    }

    /// Returns an error if the store is unreachable.
    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Checkpoints SQLite's WAL so that it can be reused, and returns the bytes in free pages.
    /// `None` for other stores.
    fn reusable_bytes(&self) -> Result<Option<u64>, StoreError> {
        Ok(None)
    }

    /// Closes the store; every later call fails. A SQLite store is then one file without a WAL,
    /// unless another process uses it too.
    fn close(&self) {}

    /// Stores the audit row of a change that wrote no entities.
    fn record_change(&self, change: &Change, key: &AuditKey) -> Result<AuditRow, StoreError> {
        match self.write_entities(&[], change, key) {
            Ok(written) => Ok(written.row),
            Err(WriteError::Store(error)) => Err(error),
            Err(WriteError::Stale { .. }) => unreachable!("nothing was expected of any entity"),
        }
    }
}

/// Number of rows copied from one store into another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCopySummary {
    /// Virtual keys and all other entities created through the API, including deleted ones.
    pub entities: u64,
    pub usage_records: u64,
    /// Counters of limits and budgets, one for each window.
    pub counters: u64,
    /// Rows of the audit log.
    pub audit_rows: u64,
}

/// The entities and the audit row that one call of `write_entities` has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenEntities {
    /// The stored entities, in the order of the writes.
    pub entities: Vec<Entity>,
    pub row: AuditRow,
}

/// Fails with `Stale` unless the write expects the entity's stored state. `found` is its revision,
/// or `None` if it does not exist.
fn check_expectation(write: &EntityWrite, found: Option<u64>) -> Result<(), WriteError> {
    let as_expected = match write.expect {
        Expect::Any => write.body.is_some() || found.is_some(),
        Expect::Absent => found.is_none(),
        Expect::Revision(revision) => found == Some(revision),
    };
    if as_expected {
        Ok(())
    } else {
        Err(WriteError::Stale { found })
    }
}

/// Returns the entity that a write stores. `at` is its time of change, unless the write has its own.
fn entity_after(write: &EntityWrite, revision: u64, at: Timestamp) -> Entity {
    Entity {
        kind: write.kind.clone(),
        name: write.name.clone(),
        revision,
        body: write.body.as_deref().map(Into::into),
        changed_at: write.changed_at.unwrap_or(at),
    }
}

/// Adds up the usage that all processes have counted. Returns one cell for each counter and epoch (the number
/// of a period), in that order.
pub fn sums(by_origin: &[(Origin, Cell)]) -> Vec<Cell> {
    let mut sums = CellSums::default();
    for (_, cell) in by_origin {
        sums.add(cell.clone());
    }
    sums.cells()
}

impl CellLoadOptions {
    pub fn new(now: Timestamp, per_origin: bool, tailed_origin: Option<Origin>) -> Self {
        Self {
            now,
            per_origin,
            tailed_origin,
        }
    }
}

impl LoadedCells {
    /// Returns the sums over all origins, sorted by counter and epoch.
    pub fn cells(&self) -> Vec<Cell> {
        sums(&self.by_origin)
    }
}

impl UsageQuery<'_> {
    /// The highest Unicode character, which sorts after every request id.
    const END: &'static str = "\u{10ffff}";

    /// Returns the request id that all records of the page sort before.
    fn upper(&self) -> &str {
        self.older_than.unwrap_or(Self::END)
    }

    /// Returns how many records to read, one more than the page has, to detect further ones.
    fn wanted(&self) -> usize {
        self.limit as usize + 1
    }

    /// Makes a page of up to [`Self::wanted`] records.
    fn page(&self, records: Vec<UsageRecord>) -> UsagePage {
        UsagePage::new(records, self.limit, None)
    }
}

impl UsagePage {
    /// Builds a page of at most `limit` records. `searched_to` is the request id at which a search
    /// stopped early, if it did.
    fn new(mut records: Vec<UsageRecord>, limit: u32, searched_to: Option<String>) -> Self {
        let has_more = records.len() > limit as usize;
        records.truncate(limit as usize);
        let last = records.last().map(|record| record.request_id.clone());
        UsagePage {
            next: if has_more { last } else { searched_to },
            records,
        }
    }
}

/// Adds up amounts by counter and epoch, and keeps them sorted. Sums saturate at `i64::MAX`, the
/// largest value that a store can hold.
#[derive(Debug, Default)]
pub struct CellSums(BTreeMap<(String, i64), (u64, Timestamp)>);

impl CellSums {
    pub fn add(&mut self, cell: Cell) {
        let sum = self.0.entry((cell.counter, cell.epoch));
        let (amount, expires_at) = sum.or_insert((0, cell.expires_at));
        *amount = amount.saturating_add(cell.amount).min(i64::MAX as u64);
        *expires_at = cell.expires_at.max(*expires_at);
    }

    pub fn add_charges(&mut self, charges: &[Charge]) {
        for charge in charges {
            self.add(Cell {
                counter: charge.counter.to_string(),
                epoch: charge.epoch,
                amount: charge.amount,
                expires_at: charge.expires_at,
            });
        }
    }

    pub fn cells(self) -> Vec<Cell> {
        let sums = self.0.into_iter();
        sums.map(|((counter, epoch), (amount, expires_at))| Cell {
            counter,
            epoch,
            amount,
            expires_at,
        })
        .collect()
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn unsigned(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
