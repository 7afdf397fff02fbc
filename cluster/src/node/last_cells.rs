//! What a process of a cluster stores when it exits.
//!
//! After a handover it serves without being a member. Its usage records do not replace these cells,
//! because a store that was restored lacks some of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use policy::{CounterTable, Timestamp};

use crate::error::StoreError;
use crate::message::{BATCH_CELLS, WireCell};
use crate::origin::Origin;
use crate::store::Store;

/// No further batch is begun after this time.
const STORED_WITHIN: Duration = Duration::from_secs(5);

/// Returns the usage of this process.
pub(crate) fn collect(counters: &CounterTable, now: Timestamp) -> Vec<WireCell> {
    let mut cells = Vec::new();
    for (_, counter) in counters.counters() {
        counter.visit_own_cells(now, |cell| {
            cells.extend((cell.used > 0).then(|| WireCell {
                counter: Arc::clone(counter.text()),
                epoch: cell.epoch,
                ver: 0,
                used: cell.used,
                held: 0,
                expires_at: cell.expires_at,
            }));
        });
    }
    cells
}

/// Writes these cells.
pub(super) fn store(
    store: &dyn Store,
    me: Origin,
    counters: &CounterTable,
    now: Timestamp,
) -> Result<(), StoreError> {
    let began = Instant::now();
    let cells = collect(counters, now).into_iter();
    let cells: Vec<(Origin, WireCell)> = cells.map(|cell| (me, cell)).collect();
    let batches = cells.chunks(BATCH_CELLS);
    batches
        .take_while(|_| began.elapsed() < STORED_WITHIN)
        .try_for_each(|batch| store.flush_cells(batch))
}
