//! The recovery of a node that started without the store.
//!
//! Until the store has everything that this node settled, the node counts with its local copy of
//! the cells. Then the thread `tyr-store` provides the cells of the store, once. The thread
//! `tyr-cluster` requests that repeatedly.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use policy::Cell;

/// The state of the recovery, and its result.
#[derive(Debug, Default)]
pub(crate) struct StoreRecovery {
    pending: AtomicBool,
    /// Each change is one assignment.
    cells: Mutex<Option<Vec<Cell>>>,
}

impl StoreRecovery {
    pub(crate) fn new(pending: bool) -> Self {
        Self {
            pending: AtomicBool::new(pending),
            cells: Mutex::default(),
        }
    }

    pub(super) fn begin(&self) {
        self.pending.store(true, Ordering::Release);
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.pending.load(Ordering::Acquire)
    }

    /// Completes the recovery with the cells of the store.
    pub(super) fn fulfil(&self, cells: Vec<Cell>) {
        *self.cells.lock() = Some(cells);
        self.pending.store(false, Ordering::Release);
    }

    /// Removes and returns the cells of the store.
    pub(crate) fn take(&self) -> Option<Vec<Cell>> {
        self.cells.lock().take()
    }
}
