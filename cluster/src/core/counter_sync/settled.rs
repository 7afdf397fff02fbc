//! Processes whose usage is complete in the store.
//!
//! A process can leave the cluster with open requests, and the store does not keep the order of
//! cells. So neither shows that nothing is missing. The process states that itself, with its last
//! write before it exits.

use policy::Timestamp;

use super::rights::fact_epoch;
use super::state::CounterSync;
use crate::message::WireCell;
use crate::origin::Origin;

/// The name of the cells with this statement.
pub(super) const SETTLED: &str = "rights/settled";

/// Returns the cell that a process stores once it has no reservation and all of its usage is stored.
pub(crate) fn settled_cell(now: Timestamp) -> WireCell {
    let (epoch, expires_at) = fact_epoch(now);
    WireCell {
        counter: SETTLED.into(),
        epoch,
        ver: 0,
        used: 1,
        held: 0,
        expires_at,
    }
}

impl CounterSync {
    /// Records the settled processes among the cells of one load. A peer's copy of the statement
    /// does not count, because it can arrive without the usage.
    pub(super) fn note_settled(&mut self, loaded: &[(Origin, WireCell)]) {
        for (process, _) in loaded.iter().filter(|(_, cell)| *cell.counter == *SETTLED) {
            if let Some(cells) = self.store.origin(*process)
                && self.settled.insert(*process)
            {
                self.stale.extend(cells.iter().map(|((slot, _), _)| slot));
            }
        }
        let store = &self.store;
        self.settled.retain(|run| store.origin(*run).is_some());
    }
}
