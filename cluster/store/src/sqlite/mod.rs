//! The store of a single node: one SQLite file. Its SQL is in this directory and in `migrations/`.
//!
//! The file uses a write-ahead log (WAL), so that a report never blocks a commit; readers have
//! their own connection. `synchronous = FULL` is required because a usage file is deleted once its
//! records are committed: with `NORMAL`, a power cut can revert commits since the last checkpoint.
//! This costs one more sync per transaction, about ten a second, outside of any request's path.
//!
//! Numbers are stored as signed 64-bit integers. Values above `i64::MAX` (nine billion dollars in
//! nano-dollars) are stored as `i64::MAX`, so that they do not fail their batch.

mod backup;
mod cells;
mod entities;
mod fleet;
mod integrity;
mod later_usage;
mod objects;
mod reconciliation;
mod report_readers;
mod restore;
mod retention;
mod snapshot;
mod statement;
mod summary;
mod usage_sums;

use std::fs::OpenOptions;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{io, thread};

use cluster_core::entity::{Change, Entity, EntityWrite};
use cluster_core::origin::{NodeKey, Origin};
use parking_lot::Mutex;
use policy::Timestamp;
use rusqlite::config::DbConfig;
use rusqlite::types::{FromSqlError, Null, ToSqlOutput, ValueRef};
use rusqlite::{
    Connection, ErrorCode, OpenFlags, OptionalExtension, Row, Statement, ToSql, Transaction,
    TransactionBehavior,
};

use crate::SqlStore;

pub use self::backup::back_up_sqlite;
use self::cells::ChargeSums;
use self::integrity::IntegrityMonitor;
use self::report_readers::ReportReaders;
pub use self::restore::{RestoreSummary, SqliteRestore};
pub use self::snapshot::SqliteSnapshot;
pub(crate) use self::snapshot::TableRows;
use super::{
    AddedCells, CellCursor, CellLoadOptions, LoadedCells, ObjectQuery, ReconciliationQuery,
    RecordPosition, RowSink, Store, StoredUsage, SummaryQuery, UsagePage, UsageQuery, UsageSummary,
    WrittenEntities,
};
use crate::archive::Archive;
use crate::audit::{AuditHead, AuditKey, AuditRow, AuditStart};
use crate::error::{StoreError, WriteError};
use crate::record::columns::{self, COLUMNS, ColumnValue};
use crate::record::{StoredObject, UsageRecord};
use crate::yielding::yielding;
use crate::{damage, signed, unsigned};

/// Migrations in order, never edited after a release. `user_version` counts those that were applied.
///
/// While a new process takes over from an old one, the old process continues with its own statements. If a
/// migration makes them fail, its records stay in its usage files until the new process stores them.
const MIGRATIONS: [&str; 21] = [
    include_str!("../migrations/0001_usage_and_cells.sql"),
    include_str!("../migrations/0002_boots.sql"),
    include_str!("../migrations/0003_entities.sql"),
    include_str!("../migrations/0004_fleet.sql"),
    include_str!("../migrations/0005_sealed_by_end.sql"),
    include_str!("../migrations/0006_usage_details.sql"),
    include_str!("../migrations/0007_audit_start.sql"),
    include_str!("../migrations/0008_usage_summary.sql"),
    include_str!("../migrations/0009_stored_object.sql"),
    include_str!("../migrations/0010_usage_by_start.sql"),
    include_str!("../migrations/0011_request_search.sql"),
    include_str!("../migrations/0012_site.sql"),
    include_str!("../migrations/0013_content.sql"),
    include_str!("../migrations/0014_usage_coverage.sql"),
    include_str!("../migrations/0015_refusal_summary.sql"),
    include_str!("../migrations/0016_estimate_summary.sql"),
    include_str!("../migrations/0017_usage_rollup.sql"),
    include_str!("../migrations/0018_exact_figures.sql"),
    include_str!("../migrations/0019_usage_export.sql"),
    restore::CREATE_GAPS,
    include_str!("../migrations/0021_sessions.sql"),
];

/// Longest wait for another process that has locked the file: a successor, a backup, a shell.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between retries of an operation for which SQLite's busy timeout does not apply.
const BUSY_AGAIN: Duration = Duration::from_millis(5);

/// Size to which the WAL is truncated after a checkpoint, in bytes.
const WAL_LIMIT_BYTES: i64 = 16 * 1024 * 1024;

/// Page size of a new file; an existing file keeps its own. Each page costs separate calls to write
/// it to the WAL and to copy it to the file.
const PAGE_BYTES: i64 = 16 * 1024;

/// The number of pages in the WAL that triggers a checkpoint. It is large because each checkpoint
/// costs two syncs, and a page that many batches have changed is copied only once.
const CHECKPOINT_PAGES: i64 = WAL_LIMIT_BYTES / PAGE_BYTES;

/// Size of the page cache. It holds all pages that a full batch changes.
const CACHE_KIB: i64 = 8 * 1024;

static INSERT_USAGE: LazyLock<String> = LazyLock::new(|| {
    let (names, values) = (columns::names(), ", ?".repeat(COLUMNS.len()));
    format!("INSERT OR IGNORE INTO usage_record (node, boot, {names}) VALUES (?, ?{values})")
});

const SELECT_USAGE: &str = "SELECT * FROM usage_record WHERE request_id = ?1";

// This statement needs no `LIMIT`: the caller reads rows only until its page is full.
const SELECT_RECENT: &str =
    "SELECT * FROM usage_record WHERE request_id < ?1 ORDER BY request_id DESC";

const SELECT_FREE_BYTES: &str =
    "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size";

const COUNT_USAGE: &str = "SELECT count(*) FROM usage_record";

/// A store in one SQLite file (with its `-wal` and `-shm` beside it).
#[derive(Debug)]
pub struct SqliteStore {
    /// The only connection that writes. After a panic its transaction is rolled back, and it is still usable.
    writer: Mutex<Connection>,
    /// The connection for short lookups, some of which requests wait for. Long reads use `reports`.
    reader: Mutex<Connection>,
    reports: ReportReaders,
    integrity: Mutex<IntegrityMonitor>,
    path: PathBuf,
}

/// Creates the file so that only its owner can read it; SQLite gives the files beside it the same
/// permissions. An existing file keeps its own.
fn create_private(path: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    match options.write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Opens a file without creating or migrating it.
fn open_existing(path: &Path) -> Result<Connection, StoreError> {
    // The file is opened for writing, because a read-only connection would leave `-wal` and `-shm`
    // files behind.
    Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE)
        .and_then(|connection| connection.busy_timeout(BUSY_TIMEOUT).map(|()| connection))
        .map_err(failed("open the SQLite file"))
}

fn open_reader(path: &Path) -> rusqlite::Result<Connection> {
    let reader = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    reader.busy_timeout(BUSY_TIMEOUT)?;
    Ok(reader)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

impl SqliteStore {
    /// Opens or creates the file and brings its tables up to date.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        create_private(path)
            .map_err(|source| StoreError::failed("create the SQLite file", source))?;
        let mut writer = Connection::open(path).map_err(failed("open the SQLite file"))?;
        prepare(&writer).map_err(failed("configure the SQLite file"))?;
        migrate(&mut writer, |version| {
            backup::before_migration(path, version)
        })?;
        Self::with_writer(path, writer)
    }

    /// Opens a snapshot or a restored backup without migrating it, so that the release that wrote
    /// it can still read it.
    pub fn open_unmigrated(path: &Path) -> Result<Self, StoreError> {
        let writer = open_existing(path)?;
        writer
            .pragma_update(None, "secure_delete", true)
            .map_err(failed("configure the SQLite file"))?;
        Self::with_writer(path, writer)
    }

    fn with_writer(path: &Path, writer: Connection) -> Result<Self, StoreError> {
        writer
            .set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)
            .map_err(failed("configure the SQLite file"))?;
        let unreadable = failed("open the SQLite file for reading");
        let reader = open_reader(path).map_err(unreadable)?;
        let reports = ReportReaders::new(path).map_err(unreadable)?;
        let integrity = IntegrityMonitor::new(path)
            .map_err(|source| StoreError::failed("open the SQLite file", source))?;
        Ok(Self {
            writer: Mutex::new(writer),
            reader: Mutex::new(reader),
            reports,
            integrity: Mutex::new(integrity),
            path: path.to_owned(),
        })
    }

    /// Returns a setting of the write connection, as text.
    #[cfg(test)]
    pub(crate) fn setting(&self, name: &str) -> String {
        let read = |row: &Row<'_>| row.get::<_, rusqlite::types::Value>(0);
        match self.writer.lock().pragma_query_value(None, name, read) {
            Ok(rusqlite::types::Value::Text(text)) => text,
            Ok(rusqlite::types::Value::Integer(number)) => number.to_string(),
            other => panic!("{name}: {other:?}"),
        }
    }
}

impl Store for SqliteStore {
    fn record_usage(&self, origin: Origin, batch: &[UsageRecord]) -> Result<u64, StoreError> {
        let mut writer = self.writer.lock();
        let transaction = begin(&mut writer).map_err(failed("begin a transaction"))?;
        let (fresh, additions) = insert(&transaction, origin, batch)?;
        cells::add(&transaction, origin, additions).map_err(failed("add charges"))?;
        usage_sums::add(&transaction, &fresh).map_err(failed("add up usage records"))?;
        objects::write(&transaction, origin.node, fresh.iter().copied())
            .map_err(failed("write objects"))?;
        transaction
            .commit()
            .map_err(failed("commit a transaction"))?;
        Ok(fresh.len() as u64)
    }

    fn load(&self, loading: CellLoadOptions) -> Result<LoadedCells, StoreError> {
        cells::load(&mut self.reader.lock(), loading).map_err(failed("read counters"))
    }

    fn purge_usage(&self, began: Range<Timestamp>, last_seq: u64) -> Result<u64, StoreError> {
        retention::usage(&mut self.writer.lock(), began, last_seq)
    }

    fn purge_audit(
        &self,
        kept: Duration,
        key: &AuditKey,
        archive: Option<&Archive>,
    ) -> Result<u64, StoreError> {
        retention::audit(&mut self.writer.lock(), kept, key, archive)
    }

    fn audit_start(&self) -> Result<Option<AuditStart>, StoreError> {
        retention::start(&self.reader.lock()).map_err(failed("read the audit log"))
    }

    fn check(&self) -> Result<(), StoreError> {
        self.integrity.lock().poll();
        Ok(())
    }

    fn reusable_bytes(&self) -> Result<Option<u64>, StoreError> {
        let writer = self.writer.lock();
        // On a full disk the checkpoint may fail, and the WAL then keeps its pages.
        let _ = writer.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |_| Ok(()));
        writer
            .query_row(SELECT_FREE_BYTES, [], |row| row.get(0))
            .map(|bytes| Some(unsigned(bytes)))
            .map_err(failed("count free pages"))
    }

    fn close(&self) {
        self.integrity.lock().stop();
        self.reports.close();
        // Close the writer last. The last connection copies the WAL into the file and removes it,
        // which needs write access.
        for connection in [&self.reader, &self.writer] {
            match Connection::open_in_memory() {
                Ok(nothing) => *connection.lock() = nothing,
                Err(error) => tracing::warn!(%error, "cannot close the SQLite file"),
            }
        }
    }

    fn merge_cells(
        &self,
        me: Origin,
        after: &CellCursor,
    ) -> Result<Option<CellCursor>, StoreError> {
        cells::merge(&mut self.writer.lock(), me, after).map_err(failed("merge counters"))
    }

    fn added_cells(
        &self,
        origin: Origin,
        after: RecordPosition,
        limit: u32,
    ) -> Result<AddedCells, StoreError> {
        cells::added(&self.reader.lock(), origin, after, limit)
            .map_err(failed("read new usage records"))
    }

    fn expire_cells(&self, now: Timestamp) -> Result<u64, StoreError> {
        cells::expire(&self.writer.lock(), now).map_err(failed("remove expired counters"))
    }

    fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError> {
        let reader = self.reader.lock();
        reader
            .prepare_cached(SELECT_USAGE)
            .and_then(|mut statement| statement.query_row([request_id], read_row).optional())
            .map_err(failed("read a usage record"))
    }

    fn sql(&self) -> Option<&dyn SqlStore> {
        Some(self)
    }

    fn recent_usage(&self, query: UsageQuery<'_>) -> Result<UsagePage, StoreError> {
        self.reports
            .read(|reader| recent(reader, query))
            .map_err(failed("read usage records"))
    }

    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError> {
        self.reports
            .read(|reader| reconciliation::read(reader, query))
            .map_err(failed("reconcile usage"))
    }

    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, StoreError> {
        self.reports
            .read(|reader| summary::read(reader, query, sink))
            .map_err(failed("add up usage"))
    }

    fn objects(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        objects::find(&self.reader.lock(), ids, owner).map_err(failed("read an object"))
    }

    fn list_objects(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        objects::list(&self.reader.lock(), query).map_err(failed("list objects"))
    }

    fn claim_jobs(
        &self,
        node: NodeKey,
        lease: Duration,
        limit: u32,
    ) -> Result<Vec<StoredObject>, StoreError> {
        objects::claim_jobs(&self.writer.lock(), node, lease, limit).map_err(failed("claim jobs"))
    }

    fn expire_objects(&self) -> Result<u64, StoreError> {
        objects::expire(&self.writer.lock()).map_err(failed("remove expired objects"))
    }

    fn usage_count(&self) -> Result<u64, StoreError> {
        self.reports
            .read(|reader| reader.query_row(COUNT_USAGE, [], |row| row.get::<_, i64>(0)))
            .map(unsigned)
            .map_err(failed("count usage records"))
    }

    fn write_entities(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<WrittenEntities, WriteError> {
        let mut writer = self.writer.lock();
        let transaction = begin(&mut writer).map_err(failed("begin a transaction"))?;
        let written = entities::write(&transaction, writes, change, key)?;
        transaction
            .commit()
            .map_err(failed("commit a transaction"))?;
        Ok(written)
    }

    fn entities_since(&self, after: u64, limit: u32) -> Result<Vec<Entity>, StoreError> {
        entities::since(&self.reader.lock(), after, limit).map_err(failed("read entities"))
    }

    fn audit_rows(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        entities::rows(&self.reader.lock(), after_seq, limit).map_err(failed("read the audit log"))
    }

    fn audit_head(&self) -> Result<Option<AuditHead>, StoreError> {
        entities::head(&self.reader.lock()).map_err(failed("read the audit head"))
    }
}

/// Begins a transaction that has the write lock of the file.
fn begin(writer: &mut Connection) -> rusqlite::Result<Transaction<'_>> {
    writer.transaction_with_behavior(TransactionBehavior::Immediate)
}

fn prepare(writer: &Connection) -> rusqlite::Result<()> {
    writer.busy_timeout(BUSY_TIMEOUT)?;
    writer.pragma_update(None, "page_size", PAGE_BYTES)?;
    use_wal(writer)?;
    writer.pragma_update(None, "synchronous", "FULL")?;
    writer.pragma_update(None, "journal_size_limit", WAL_LIMIT_BYTES)?;
    writer.pragma_update(None, "wal_autocheckpoint", CHECKPOINT_PAGES)?;
    writer.pragma_update(None, "cache_size", -CACHE_KIB)
}

/// Switches the file to WAL mode, and retries while it is busy. If two processes do this to a new
/// file at once, SQLite fails at once instead of waiting, because they would wait for each other.
fn use_wal(writer: &Connection) -> rusqlite::Result<()> {
    let begun = Instant::now();
    loop {
        match writer.pragma_update(None, "journal_mode", "WAL") {
            Err(error)
                if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
                    && begun.elapsed() < BUSY_TIMEOUT =>
            {
                thread::sleep(BUSY_AGAIN);
            }
            done => return done,
        }
    }
}

/// Returns the number of applied migrations; an error if this program does not know all of them.
fn schema_version(connection: &Connection) -> Result<i64, StoreError> {
    let known = MIGRATIONS.len() as i64;
    let found = connection
        .pragma_query_value(None, "user_version", |row| row.get(0))
        .map_err(failed("read the schema version"))?;
    if found > known {
        return Err(StoreError::SchemaTooNew { found, known });
    }
    Ok(found)
}

/// Applies all missing migrations, or none. Unless the file is new, first calls `save` with its
/// version, while no other process can write.
fn migrate(
    writer: &mut Connection,
    save: impl FnOnce(i64) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let version = MIGRATIONS.len() as i64;
    // The version is read under the write lock, because another process may be migrating the same file.
    let transaction = begin(writer).map_err(failed("begin a transaction"))?;
    let done = schema_version(&transaction)?;
    if done == version {
        return Ok(());
    }
    if done > 0 {
        save(done)?;
    }
    MIGRATIONS[usize::try_from(done).unwrap_or(0)..]
        .iter()
        .try_for_each(|migration| transaction.execute_batch(migration))
        .and_then(|()| transaction.pragma_update(None, "user_version", version))
        .and_then(|()| transaction.commit())
        .map_err(failed("migrate the schema"))?;
    tracing::info!(version, "store schema migrated");
    Ok(())
}

/// Inserts the new records. Returns them and the sums of their charges.
fn insert<'a>(
    transaction: &Transaction<'_>,
    origin: Origin,
    batch: &'a [UsageRecord],
) -> Result<(Vec<&'a UsageRecord>, ChargeSums<'a>), StoreError> {
    let mut statement = transaction
        .prepare_cached(&INSERT_USAGE)
        .map_err(failed("prepare to insert usage records"))?;
    let (mut fresh, mut additions) = (Vec::new(), ChargeSums::default());
    for record in yielding(batch) {
        let inserted =
            insert_one(&mut statement, origin, record).map_err(failed("insert a usage record"))?;
        if inserted {
            additions.add(&record.charges);
            fresh.push(record);
        }
    }
    queue_for_hub(transaction, &fresh).map_err(failed("queue usage records for the hub"))?;
    queue_for_sessions(transaction, &fresh).map_err(failed("queue the records of sessions"))?;
    Ok((fresh, additions))
}

/// Does the work of the trigger `usage_record_of_session`, because a node's connection has triggers off.
fn queue_for_sessions(connection: &Connection, records: &[&UsageRecord]) -> rusqlite::Result<()> {
    let mut insert =
        connection.prepare_cached("INSERT OR IGNORE INTO session_queue VALUES (?1)")?;
    let mut of_sessions = records.iter().filter(|record| record.session.is_some());
    of_sessions.try_for_each(|record| insert.execute([&record.request_id]).map(drop))
}

/// Adds the records to the outbox that an edge site sends to its hub. Does nothing in the store of
/// any other node.
fn queue_for_hub(connection: &Connection, records: &[&UsageRecord]) -> rusqlite::Result<()> {
    if connection
        .prepare_cached("SELECT 1 FROM site_state")?
        .exists([])?
    {
        let mut insert =
            connection.prepare_cached("INSERT OR IGNORE INTO site_outbox VALUES (?1)")?;
        for record in records {
            insert.execute([&record.request_id])?;
        }
    }
    Ok(())
}

fn insert_one(
    statement: &mut Statement<'_>,
    origin: Origin,
    record: &UsageRecord,
) -> rusqlite::Result<bool> {
    // Parameters are bound by position, because looking them up by name costs more than the insert itself.
    statement.raw_bind_parameter(1, bytes(origin.node))?;
    statement.raw_bind_parameter(2, signed(origin.boot))?;
    for (column, position) in COLUMNS.iter().zip(3_usize..) {
        statement.raw_bind_parameter(position, (column.value)(record))?;
    }
    Ok(statement.raw_execute()? == 1)
}

fn recent(reader: &Connection, query: UsageQuery<'_>) -> rusqlite::Result<UsagePage> {
    let mut statement = reader.prepare_cached(SELECT_RECENT)?;
    let rows = statement.query_map([query.upper()], read_row)?;
    Ok(query.page(rows.take(query.wanted()).collect::<Result<_, _>>()?))
}

fn read_row(row: &Row<'_>) -> rusqlite::Result<UsageRecord> {
    let value_of = |name: &str| {
        Ok(match row.get_ref(name)? {
            ValueRef::Null => ColumnValue::Null,
            ValueRef::Integer(number) => ColumnValue::Number(number),
            text => ColumnValue::Text(text.as_str()?.into()),
        })
    };
    columns::read(value_of, |error| FromSqlError::other(error).into())
}

impl ToSql for ColumnValue<'_> {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        Ok(match self {
            Self::Null => Null.into(),
            Self::Number(number) => (*number).into(),
            Self::Text(text) => (&**text).into(),
        })
    }
}

/// Parses the text of a column. The index of the column is for the error.
fn parsed<T, E>(
    column: usize,
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> rusqlite::Result<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    parse(text).map_err(|source| {
        rusqlite::Error::FromSqlConversionFailure(
            column,
            rusqlite::types::Type::Text,
            Box::new(source),
        )
    })
}

/// Returns the key of a node as the tables store it.
fn bytes(node: NodeKey) -> [u8; 16] {
    node.0.to_be_bytes()
}

/// Returns a function that converts a SQLite error during `action` to a `StoreError`: damaged,
/// rejected or failed.
fn failed(action: &'static str) -> impl Fn(rusqlite::Error) -> StoreError + Copy {
    use ErrorCode::{ConstraintViolation, DatabaseCorrupt, NotADatabase, TooBig, TypeMismatch};
    move |source| match source.sqlite_error_code() {
        Some(DatabaseCorrupt | NotADatabase) => damage::report(source),
        Some(ConstraintViolation | TooBig | TypeMismatch) => StoreError::Rejected {
            action,
            source: source.into(),
        },
        _ => StoreError::failed(action, source),
    }
}
