//! Health and counters of one node, readable without a lock on the request path.
//!
//! The node's threads and recorders write them; the admin API and metrics read them at any time.
//! The values are independent of each other: a reader may see one updated before the other.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use cluster_store::RetainedData;
use parking_lot::Mutex;
use policy::{CounterTable, StrictPause, Timestamp};

use crate::disk_reserve::DiskSpace;

/// Live status of one node, shared by `Arc`.
#[derive(Debug, Default)]
pub struct NodeStatus {
    store_ok: AtomicBool,
    journal_ok: AtomicBool,
    taking_over: AtomicBool,
    is_database_in_use: AtomicBool,
    /// The newest failure of the store or the journal. The lock is held only to assign or clone it.
    last_error: Mutex<Option<String>>,
    disk: Mutex<DiskSpace>,
    /// The node's counters. Their strict budgets admit no requests while usage cannot be recorded.
    counters: Arc<CounterTable>,
    /// True for SQLite. A store on another machine can still accept records while the local disk is full.
    is_store_local: bool,
    /// The node's name, under which its mark is published.
    pub(crate) name: OnceLock<String>,
    /// The start of the oldest request that ran or was not stored, and when that was found.
    stored_until: Mutex<Option<(Timestamp, Instant)>>,
    pub(crate) queue_depth: AtomicU64,
    pub(crate) written: AtomicU64,
    pub(crate) stored: AtomicU64,
    pub(crate) overflowed: AtomicU64,
    pub(crate) lost: AtomicU64,
    pub(crate) damaged: AtomicU64,
    pub(crate) held: AtomicU64,
    pub(crate) waiting_segments: AtomicU64,
    pub(crate) waiting_bytes: AtomicU64,
    pub(crate) expired_cells: AtomicU64,
    pub(crate) retention_lag_seconds: [AtomicU64; RetainedData::ALL.len()],
}

/// A snapshot of [`NodeStatus`]. Counters start with the process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusSnapshot {
    /// True if the last request to the store succeeded.
    pub store_ok: bool,
    /// True if the database has shown corruption since the start.
    pub store_damaged: bool,
    /// True if the last write to the write-ahead log succeeded, and its disk is not full.
    pub journal_ok: bool,
    /// True if the disk of `data_dir` is nearly full, or full.
    pub is_disk_low: bool,
    /// True while the previous process runs, or has usage that is not stored yet.
    pub taking_over: bool,
    /// The message of the newest failure of the store or the journal. It stays after they have recovered.
    pub last_error: Option<String>,
    /// Records that are queued for the write-ahead log.
    pub queue_depth: u64,
    /// Records that are durable in the write-ahead log.
    pub records_written: u64,
    /// Records written to the store, including those of earlier runs.
    pub records_stored: u64,
    /// Records that the recording thread wrote itself, because the queue was full.
    pub records_overflowed: u64,
    /// Records lost because neither the disk nor the store accepted them and memory was full.
    pub records_lost: u64,
    /// Lines of the write-ahead log that are unreadable and were set aside.
    pub damaged_lines: u64,
    /// Records kept in memory because the disk rejected them.
    pub records_held: u64,
    /// The number of segments of the write-ahead log that have records which are not stored yet.
    pub waiting_segments: u64,
    pub waiting_bytes: u64,
    /// The number of cells that were removed from the store after their window had ended.
    pub expired_cells: u64,
    /// For each of [`RetainedData::ALL`]: how long its oldest row has outlived the retention.
    pub retention_lag_seconds: [u64; RetainedData::ALL.len()],
}

impl NodeStatus {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::of_node(Arc::default(), true)
    }

    pub(crate) fn of_node(counters: Arc<CounterTable>, is_store_local: bool) -> Self {
        Self {
            counters,
            is_store_local,
            store_ok: AtomicBool::new(true),
            journal_ok: AtomicBool::new(true),
            ..Self::default()
        }
    }

    /// Returns true if the last request to the store succeeded.
    pub fn store_ok(&self) -> bool {
        self.store_ok.load(Ordering::Relaxed)
    }

    /// Returns true if the last write to the write-ahead log succeeded.
    pub fn journal_ok(&self) -> bool {
        self.journal_ok.load(Ordering::Relaxed)
    }

    /// Returns true while the previous process runs, or has usage that is not stored yet.
    pub fn taking_over(&self) -> bool {
        self.taking_over.load(Ordering::Acquire)
    }

    /// Sets whether a takeover is in progress. Pass `false` only after the store has all usage of
    /// the previous process, because readers rely on that.
    pub(crate) fn set_taking_over(&self, taking_over: bool) {
        self.taking_over.store(taking_over, Ordering::Release);
    }

    /// Returns true if this node has no cluster, and another node serves from its database.
    pub fn is_database_in_use(&self) -> bool {
        self.is_database_in_use.load(Ordering::Acquire)
    }

    /// Sets whether another node serves from this database. Pass `false` only after the recovery of
    /// the counters has begun, so that the node does not serve without the other node's usage.
    pub(crate) fn set_database_in_use(&self, is_in_use: bool) {
        self.is_database_in_use.store(is_in_use, Ordering::Release);
    }

    /// Sets whether a standalone node serves from the database of this node's cluster. Strict limits are left to
    /// it meanwhile, because it takes no leases.
    pub(crate) fn set_beside_standalone(&self, is_beside: bool) {
        let has_changed = self
            .counters
            .pause_strict_limits(StrictPause::StandaloneNode, is_beside);
        if has_changed && is_beside {
            tracing::warn!(
                "a node without cluster.enabled uses this database: strict limits refuse requests here until it has stopped"
            );
        } else if has_changed {
            tracing::info!("the standalone node has stopped: strict limits are served again");
        }
    }

    /// Returns a copy of the current health flags and counters.
    pub fn snapshot(&self) -> StatusSnapshot {
        let read = |figure: &AtomicU64| figure.load(Ordering::Relaxed);
        StatusSnapshot {
            store_ok: self.store_ok(),
            store_damaged: cluster_store::damage::is_damaged(),
            journal_ok: self.journal_ok() && self.disk() != DiskSpace::Full,
            is_disk_low: self.disk() >= DiskSpace::Low,
            taking_over: self.taking_over(),
            last_error: self.last_error.lock().clone(),
            queue_depth: read(&self.queue_depth),
            records_written: read(&self.written),
            records_stored: read(&self.stored),
            records_overflowed: read(&self.overflowed),
            records_lost: read(&self.lost),
            damaged_lines: read(&self.damaged),
            records_held: read(&self.held),
            waiting_segments: read(&self.waiting_segments),
            waiting_bytes: read(&self.waiting_bytes),
            expired_cells: read(&self.expired_cells),
            retention_lag_seconds: self.retention_lag_seconds.each_ref().map(read),
        }
    }

    /// Records the result of a request to the store. Returns true if the health changed.
    pub(crate) fn note_store<E: ToString>(&self, failure: Option<&E>) -> bool {
        self.note(&self.store_ok, failure)
    }

    /// Records the result of a write to the write-ahead log. Returns true if the health changed.
    pub(crate) fn note_journal<E: ToString>(&self, failure: Option<&E>) -> bool {
        self.note(&self.journal_ok, failure)
    }

    pub(crate) fn stored_until(&self) -> Option<(Timestamp, Instant)> {
        *self.stored_until.lock()
    }

    pub(crate) fn note_stored_until(&self, until: Timestamp) {
        *self.stored_until.lock() = Some((until, Instant::now()));
    }

    pub(crate) fn disk(&self) -> DiskSpace {
        *self.disk.lock()
    }

    /// Records how much space the disk has, and logs when it becomes nearly full, full, or free again.
    pub(crate) fn note_disk(&self, space: DiskSpace) {
        let mut disk = self.disk.lock();
        let before = std::mem::replace(&mut *disk, space);
        drop(disk);
        self.guard_strict_budgets();
        match space {
            _ if space == before => {}
            DiskSpace::Full => tracing::error!("the disk of data_dir is full"),
            DiskSpace::Low => tracing::warn!("the disk of data_dir is nearly full"),
            _ if before >= DiskSpace::Low => tracing::info!("the disk of data_dir has room again"),
            _ => {}
        }
    }

    fn guard_strict_budgets(&self) {
        // The lock is held until the flag is set, so that an older result cannot overwrite a newer one.
        let disk = self.disk.lock();
        let has_disk = self.journal_ok() && *disk != DiskSpace::Full;
        let has_other_place = !self.is_store_local && self.store_ok();
        self.counters.set_disk_full(!has_disk && !has_other_place);
    }

    pub(crate) fn add(&self, figure: &AtomicU64, amount: u64) {
        figure.fetch_add(amount, Ordering::Relaxed);
    }

    fn note<E: ToString>(&self, flag: &AtomicBool, failure: Option<&E>) -> bool {
        if let Some(failure) = failure {
            *self.last_error.lock() = Some(failure.to_string());
        }
        let has_changed = flag.swap(failure.is_none(), Ordering::Relaxed) != failure.is_none();
        if has_changed {
            self.guard_strict_budgets();
        }
        has_changed
    }
}
