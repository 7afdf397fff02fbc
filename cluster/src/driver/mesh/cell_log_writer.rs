//! Reads and writes the cell log on a blocking thread, so that the event loop does not wait for
//! the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_core::message::WireCell;
use cluster_core::origin::Origin;
use parking_lot::Mutex;
use policy::Timestamp;

use crate::cell_log::CellLog;

/// The cell log, shared with the tasks that use it.
#[derive(Debug)]
pub(super) struct CellLogWriter {
    /// After a panic the next write replaces the file.
    log: Mutex<CellLog>,
    is_failing: AtomicBool,
}

impl CellLogWriter {
    /// Returns the writer, and the cells of earlier processes.
    pub(super) async fn open(log: CellLog) -> (Arc<Self>, Vec<(Origin, WireCell)>) {
        let writer = Arc::new(Self {
            log: Mutex::new(log),
            is_failing: AtomicBool::new(false),
        });
        let reader = Arc::clone(&writer);
        let loaded = tokio::task::spawn_blocking(move || reader.log.lock().load()).await;
        let cells = loaded.unwrap_or_else(|error| Err(error.into()));
        let cells = cells.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the local copy of the cluster's counters");
            Vec::new()
        });
        (writer, cells)
    }

    /// Returns true once the cells are on disk. Blocks.
    pub(super) fn append(&self, cells: &[(Origin, WireCell)], now: Timestamp) -> bool {
        let written = self.log.lock().append(cells, now);
        let was_failing = self.is_failing.swap(written.is_err(), Ordering::Relaxed);
        match (&written, was_failing) {
            (Err(error), false) => {
                tracing::error!(%error, "cannot write the local copy of the cluster's counters")
            }
            (Ok(()), true) => {
                tracing::info!("the local copy of the cluster's counters is writable again")
            }
            _ => {}
        }
        written.is_ok()
    }
}
