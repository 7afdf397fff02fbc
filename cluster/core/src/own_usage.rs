//! The cells that a process stores when it exits.

use std::sync::Arc;

use policy::{CounterTable, Timestamp};

use crate::message::WireCell;

/// Returns the usage of this process.
pub fn own_usage(counters: &CounterTable, now: Timestamp) -> Vec<WireCell> {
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
