//! The store of a cluster: one Postgres database. All of its SQL is here and in
//! `migrations/postgres/`: static statements with bound parameters, prepared once per connection.
//!
//! A runtime with one thread, `tyr-postgres`, serves the connections. Calls block their caller,
//! which is never a thread that serves requests.
//!
//! Numbers are stored as signed 64-bit integers. Values above `i64::MAX` are stored as `i64::MAX`,
//! so that they do not fail their batch.

mod budget_list;
mod cells;
mod config;
mod connect;
mod entities;
mod fleet;
mod fold;
mod foreign_tables;
mod leases;
mod link;
mod listener;
mod load;
mod login;
mod lost_usage;
mod objects;
mod pooler;
mod query;
mod reconciliation;
mod retention;
mod schema;
mod seal;
mod session_index;
mod shared_database;
mod site_holdings;
mod site_leases;
mod site_recalls;
mod site_usage;
mod sites;
mod sqlite_import;
mod statement;
mod stranded_leases;
mod summary;
mod tls;
mod url_parameters;
mod usage;
mod writers;

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::Duration;

use cluster_core::entity::{Change, Entity, EntityWrite};
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::sums::LoadBound;
use policy::Timestamp;
use tokio::runtime::{Handle, Runtime};

pub use self::budget_list::BudgetDigests;
use self::cells::ExpiryScope;
pub use self::config::{ConfigSource, PostgresConfig, PostgresUrlError, TlsMode};
use self::link::{CALL_TIMEOUT, PostgresPool};
use self::query::{Client, QueryResult};
pub use self::writers::BEHIND_AFTER;
use super::sqlite::SqliteSnapshot;
use super::{
    AddedCells, CellCursor, CellLoadOptions, LoadedCells, ObjectQuery, ReconciliationQuery,
    RecordPosition, RowSink, Store, StoreCopySummary, StoredUsage, SummaryQuery, UsagePage,
    UsageQuery, UsageSummary, WrittenEntities,
};
use crate::SqlStore;
use crate::archive::Archive;
use crate::audit::{AuditHead, AuditKey, AuditRow, AuditStart};
use crate::error::{StoreError, WriteError};
use crate::record::{StoredObject, UsageRecord};

const THREAD: &str = "tyr-postgres";

type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A store in one Postgres database.
#[derive(Debug)]
pub struct PostgresStore {
    link: Arc<PostgresPool>,
    reconnects: Arc<AtomicU64>,
    /// The runtime that drives the connections. `None` only while the store is being dropped.
    runtime: Option<Runtime>,
}

impl PostgresStore {
    /// Connects, retrying for some seconds, and migrates the schema.
    pub fn open(config: &PostgresConfig) -> Result<Self, StoreError> {
        let store = Self::open_or_wait(config)?;
        match store.outage() {
            None => Ok(store),
            Some(reason) => Err(StoreError::Unavailable { reason }),
        }
    }

    /// Like [`PostgresStore::open`], but an unreachable database is no error. The store keeps
    /// reconnecting, and every call fails until the database is reachable and its schema is valid.
    pub fn open_or_wait(config: &PostgresConfig) -> Result<Self, StoreError> {
        let link = Arc::new(PostgresPool::new(config)?);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(2)
            .thread_name(THREAD)
            .enable_all()
            .build()
            .map_err(|source| StoreError::failed("start the thread for Postgres", source))?;
        runtime.spawn(Arc::clone(&link).reconnect_loop());
        let store = Self {
            link,
            reconnects: Arc::default(),
            runtime: Some(runtime),
        };
        store.block(async |link| link.connect_at_start().await)?;
        Ok(store)
    }

    /// Checks the configuration without connecting, for example that its certificates can be read.
    pub fn check(config: &PostgresConfig) -> Result<(), StoreError> {
        PostgresPool::new(config).map(drop)
    }

    /// Imports all data of a SQLite store. Fails unless this store is empty.
    pub fn import(&self, from: SqliteSnapshot) -> Result<StoreCopySummary, StoreError> {
        self.call_for(
            sqlite_import::LIMIT,
            "import the SQLite store",
            async move |client| sqlite_import::import(client, from).await,
        )?
    }

    /// Returns the reason why the database is unreachable, if it is.
    pub fn outage(&self) -> Option<String> {
        self.link.outage()
    }

    fn load_within(
        &self,
        loading: CellLoadOptions,
        bound: Option<&LoadBound>,
    ) -> Result<LoadedCells, StoreError> {
        self.call_for(load::LIMIT, "read counters", async |client| {
            load::load(client, loading, bound).await
        })
    }

    /// Runs `work` on a connection of the pool and blocks until it is complete.
    fn call<T, W>(&self, action: &'static str, work: W) -> Result<T, StoreError>
    where
        T: Send,
        W: AsyncFnOnce(&mut Client) -> QueryResult<T> + Send,
    {
        self.call_for(CALL_TIMEOUT, action, work)
    }

    /// Like [`PostgresStore::call`], with a longer time limit.
    fn call_for<T, W>(
        &self,
        limit: Duration,
        action: &'static str,
        work: W,
    ) -> Result<T, StoreError>
    where
        T: Send,
        W: AsyncFnOnce(&mut Client) -> QueryResult<T> + Send,
    {
        self.block(async move |link| link.run(limit, action, work).await)
    }

    /// Like [`PostgresStore::call`], for a report that may keep its connection for a long time.
    fn report<T, W>(&self, action: &'static str, work: W) -> Result<T, StoreError>
    where
        T: Send,
        W: AsyncFnOnce(&mut Client) -> QueryResult<T> + Send,
    {
        self.block(async move |link| {
            let _turn = link.report_turn().await;
            link.run(load::LIMIT, action, work).await
        })
    }

    fn block<T, W>(&self, work: W) -> T
    where
        T: Send,
        W: AsyncFnOnce(&PostgresPool) -> T + Send,
    {
        let mut output = None;
        let (slot, link) = (&mut output, &*self.link);
        self.block_on_task(Box::new(move || {
            Box::pin(async move { *slot = Some(work(link).await) })
        }));
        output.expect("the task has run to its end")
    }

    /// Runs a task on the store's runtime, and blocks until it ends. It is not generic, so that the
    /// binary has only one copy of this code.
    fn block_on_task<'a>(&self, task: Box<dyn FnOnce() -> Task<'a> + Send + 'a>) {
        let runtime = self
            .runtime
            .as_ref()
            .expect("the runtime exists until the drop");
        let run = || runtime.block_on(task());
        if Handle::try_current().is_err() {
            return run();
        }
        // Tokio forbids `block_on` on a thread that is inside a runtime, so a helper thread does the call.
        let done = thread::scope(|scope| scope.spawn(run).join());
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for PostgresStore {
    fn drop(&mut self) {
        // Does not block, so that the store can be dropped anywhere. Closes the connections.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Store for PostgresStore {
    fn record_usage(&self, origin: Origin, batch: &[UsageRecord]) -> Result<u64, StoreError> {
        if batch.is_empty() {
            return Ok(0);
        }
        self.call("store usage records", async |client| {
            usage::record(client, origin, batch).await
        })
    }

    fn load(&self, loading: CellLoadOptions) -> Result<LoadedCells, StoreError> {
        self.load_within(loading, Some(&LoadBound::default()))
    }

    fn purge_usage(&self, began: Range<Timestamp>, last_seq: u64) -> Result<u64, StoreError> {
        self.call("remove old usage records", async |client| {
            retention::usage(client, began, last_seq).await
        })
    }

    fn purge_audit(
        &self,
        kept: Duration,
        key: &AuditKey,
        archive: Option<&Archive>,
    ) -> Result<u64, StoreError> {
        self.call("remove old audit rows", async |client| {
            retention::audit(client, kept, key, archive).await
        })?
    }

    fn audit_start(&self) -> Result<Option<AuditStart>, StoreError> {
        self.call("read the audit log", retention::start)
    }

    fn check(&self) -> Result<(), StoreError> {
        self.call("query the store", async |client| {
            Ok(client.batch_execute("").await?)
        })
    }

    fn merge_cells(
        &self,
        me: Origin,
        after: &CellCursor,
    ) -> Result<Option<CellCursor>, StoreError> {
        let has_more = self.call_for(load::LIMIT, "fold ended processes", async |client| {
            fold::step_alone(client, me).await
        })?;
        // Postgres needs no cursor, because each step finds the remaining rows itself. `Some` only
        // means that more are left.
        Ok(has_more.then(|| after.clone()))
    }

    fn added_cells(
        &self,
        origin: Origin,
        after: RecordPosition,
        limit: u32,
    ) -> Result<AddedCells, StoreError> {
        self.call("read new usage records", async |client| {
            cells::added(client, origin, after, limit).await
        })
    }

    fn expire_cells(&self, now: Timestamp) -> Result<u64, StoreError> {
        self.call("remove expired counters", async |client| {
            cells::expire(client, now, ExpiryScope::All).await
        })
    }

    fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError> {
        self.call("read a usage record", async |client| {
            usage::one(client, request_id).await
        })
    }

    fn postgres(&self) -> Option<&PostgresStore> {
        Some(self)
    }

    fn sql(&self) -> Option<&dyn SqlStore> {
        Some(self)
    }

    fn recent_usage(&self, query: UsageQuery<'_>) -> Result<UsagePage, StoreError> {
        self.call("read usage records", async |client| {
            usage::recent(client, query).await
        })
    }

    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError> {
        self.report("reconcile usage", async |client| {
            reconciliation::read(client, query).await
        })
    }

    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, StoreError> {
        self.report("add up usage", async |client| {
            summary::read(client, query, sink).await
        })
    }

    fn maintain_summary(&self) -> Result<bool, StoreError> {
        self.call_for(load::LIMIT, "maintain the sums of usage", summary::maintain)
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn objects(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.call("read an object", async |client| {
            objects::find(client, ids, owner).await
        })
    }

    fn list_objects(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        self.call("list objects", async |client| {
            objects::list(client, query).await
        })
    }

    fn claim_jobs(
        &self,
        node: NodeKey,
        lease: Duration,
        limit: u32,
    ) -> Result<Vec<StoredObject>, StoreError> {
        self.call("claim jobs", async |client| {
            objects::claim_jobs(client, node, lease, limit).await
        })
    }

    fn expire_objects(&self) -> Result<u64, StoreError> {
        self.call("remove expired objects", objects::expire)
    }

    fn usage_count(&self) -> Result<u64, StoreError> {
        self.call("count usage records", usage::count)
    }

    fn write_entities(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<WrittenEntities, WriteError> {
        self.call("write entities", async |client| {
            entities::write(client, writes, change, key).await
        })?
    }

    fn entities_since(&self, after: u64, limit: u32) -> Result<Vec<Entity>, StoreError> {
        self.call("read entities", async |client| {
            entities::since(client, after, limit).await
        })
    }

    fn ensure_revision(&self, seen: u64) -> Result<(u64, bool), StoreError> {
        self.call("compare revisions", async |client| {
            entities::ensure_revision(client, seen).await
        })
    }

    fn audit_rows(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        self.call("read the audit log", async |client| {
            entities::audit_rows(client, after_seq, limit).await
        })
    }

    fn audit_head(&self) -> Result<Option<AuditHead>, StoreError> {
        self.call("read the audit head", entities::audit_head)
    }
}
