//! The part of `ClusterStore` that SQLite has: cells and the leases of tasks.
//!
//! A cluster needs Postgres, so heartbeats, results of leader tasks and sealing are not implemented here.

use std::time::Duration;

use cluster_core::message::WireCell;
use cluster_core::origin::Origin;
use policy::{Cell, Timestamp};
use rusqlite::{OptionalExtension, Transaction, params};

use super::{SqliteStore, begin, bytes, cells, failed, signed, unsigned};
use crate::ClusterStore;
use crate::error::StoreError;
use crate::fleet::millis;

/// The SQL expression for the current time in Unix milliseconds, by the machine's clock.
macro_rules! now {
    () => {
        "CAST(unixepoch('subsec') * 1000 AS INTEGER)"
    };
}
pub(super) use now;

// Acquires or renews the lease of a leader task. A renewal keeps the term (the lease's fencing number), and a
// new holder gets a larger one.
const TAKE_TERM: &str = concat!(
    "INSERT INTO leader_term (scope, task, term, node, boot, lease_until_ms)
    VALUES (?1, ?2, 1, ?3, ?4, ",
    now!(),
    " + ?5) ON CONFLICT (scope, task) DO UPDATE SET
        term = term + (node <> excluded.node OR boot <> excluded.boot OR lease_until_ms <= ",
    now!(),
    "), node = excluded.node, boot = excluded.boot, lease_until_ms = excluded.lease_until_ms
    WHERE lease_until_ms <= ",
    now!(),
    " OR node = excluded.node RETURNING term"
);

const RELEASE_TERM: &str = concat!(
    "UPDATE leader_term SET lease_until_ms = ",
    now!(),
    " WHERE scope = ?1 AND task = ?2 AND node = ?3 AND boot = ?4 AND term = ?5"
);

const SELECT_TERM: &str = "SELECT term FROM leader_term WHERE scope = ?1 AND task = ?2";

impl ClusterStore for SqliteStore {
    fn cells_by_origin(&self, now: Timestamp) -> Result<Vec<(Origin, Cell)>, StoreError> {
        cells::by_origin(&self.reader.lock(), now).map_err(failed("read counters"))
    }

    fn flush_cells(&self, cells: &[(Origin, WireCell)]) -> Result<(), StoreError> {
        self.write("store counters", |transaction| {
            cells::raise(transaction, cells)
        })
    }

    fn acquire_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        lease: Duration,
    ) -> Result<Option<u64>, StoreError> {
        self.write("acquire a lease", |transaction| {
            let (node, boot) = (bytes(me.node), signed(me.boot));
            let taken = params![scope, task, node, boot, millis(lease)];
            let term = transaction.query_row(TAKE_TERM, taken, |row| row.get(0));
            Ok(term.optional()?.map(unsigned))
        })
    }

    fn release_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        term: u64,
    ) -> Result<(), StoreError> {
        self.write("release a lease", |transaction| {
            let held = params![scope, task, bytes(me.node), signed(me.boot), signed(term)];
            transaction.execute(RELEASE_TERM, held).map(drop)
        })
    }

    fn current_term(&self, scope: &str, task: &str) -> Result<Option<u64>, StoreError> {
        let reader = self.reader.lock();
        let term = reader.query_row(SELECT_TERM, [scope, task], |row| row.get(0));
        let term = term.optional();
        term.map(|term| term.map(unsigned))
            .map_err(failed("read a lease"))
    }
}

impl SqliteStore {
    /// Runs `work` in one transaction with the write lock.
    fn write<T>(
        &self,
        action: &'static str,
        work: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, StoreError> {
        let mut writer = self.writer.lock();
        let write = || {
            let transaction = begin(&mut writer)?;
            let done = work(&transaction)?;
            transaction.commit()?;
            Ok(done)
        };
        write().map_err(failed(action))
    }
}
