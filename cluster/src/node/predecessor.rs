//! The usage that the old process settles while it drains.
//!
//! Both processes write to the same store, each as its own origin, so nothing is lost or counts
//! twice there. Their counters in memory are separate; this is how the new process receives the
//! usage of the old one. Requests that it has admitted but not settled are not visible here.

use std::sync::Arc;

use cluster_core::origin::Origin;
use cluster_store::{RecordPosition, Store, StoreError};
use policy::Cell;

use crate::counter_log::CounterLog;
use crate::status::NodeStatus;

/// Number of records per page, and of pages per call.
const PAGE: u32 = 1_024;
const PAGES: u32 = 64;

/// The old process and the position up to which its usage was read.
#[derive(Debug)]
pub struct Predecessor {
    origin: Origin,
    position: RecordPosition,
    store: Arc<dyn Store>,
    status: Arc<NodeStatus>,
    counter_log: Option<Arc<CounterLog>>,
    ended: bool,
}

impl Predecessor {
    pub(crate) fn new(
        origin: Origin,
        position: RecordPosition,
        store: Arc<dyn Store>,
        status: Arc<NodeStatus>,
        counter_log: Option<Arc<CounterLog>>,
    ) -> Self {
        Self {
            origin,
            position,
            store,
            status,
            counter_log,
            ended: false,
        }
    }

    /// Returns the usage that the old process has settled since the last call, or since the node's
    /// own cells were loaded, as amounts to add. Reads at most 65,536 records; the next call
    /// continues. Blocks on the store.
    pub fn new_usage(&mut self) -> Result<Vec<Cell>, StoreError> {
        let mut cells = Vec::new();
        // Read before the store: once the old process has exited, it adds nothing.
        let gone = !self.status.taking_over();
        for _ in 0..PAGES {
            let added = match self.store.added_cells(self.origin, self.position, PAGE) {
                Ok(added) => added,
                // Returns what was read. The next call continues, or returns the error.
                Err(_) if !cells.is_empty() => return Ok(cells),
                Err(error) => return Err(error),
            };
            self.position = added.position;
            if let Some(counter_log) = &self.counter_log {
                counter_log.append_cells(self.origin, &added.cells);
            }
            cells.extend(added.cells);
            if added.complete {
                self.ended = gone;
                break;
            }
        }
        Ok(cells)
    }

    /// Returns the boot number of the old process.
    pub fn boot(&self) -> u64 {
        self.origin.boot
    }

    /// Returns true if the process has exited and all of its usage was returned.
    pub fn has_ended(&self) -> bool {
        self.ended
    }
}
