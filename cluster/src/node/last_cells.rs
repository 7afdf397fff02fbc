//! What a process of a cluster stores when it exits.
//!
//! After a handover it serves without being a member. Its usage records do not replace these cells,
//! because a store that was restored lacks some of them.

use std::time::{Duration, Instant};

use cluster_core::message::{BATCH_CELLS, WireCell};
use cluster_core::origin::Origin;
use cluster_store::{Store, StoreError};
use policy::{CounterTable, Timestamp};

/// No further batch is begun after this time.
const STORED_WITHIN: Duration = Duration::from_secs(5);

/// Writes the usage of this process.
pub(super) fn store(
    store: &dyn Store,
    me: Origin,
    counters: &CounterTable,
    now: Timestamp,
) -> Result<(), StoreError> {
    let began = Instant::now();
    let cells = cluster_core::own_usage(counters, now).into_iter();
    let cells: Vec<(Origin, WireCell)> = cells.map(|cell| (me, cell)).collect();
    let batches = cells.chunks(BATCH_CELLS);
    batches
        .take_while(|_| began.elapsed() < STORED_WITHIN)
        .try_for_each(|batch| store.flush_cells(batch))
}
