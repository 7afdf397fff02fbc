//! The cells that matter while two processes of one node run.

use std::sync::Arc;

use policy::{Counter, Timestamp, Unit};

use super::cell_expiry::ENDED_KEPT_MS;
use super::state::CounterSync;
use crate::cell::{Amounts, Slot};
use crate::origin::Origin;

/// The name of a cell whose `held` is 1 while the process before its origin still runs. So the store
/// does not have it.
const HANDOVER: &str = "rights/handover";

impl CounterSync {
    /// Publishes if the process before this one still runs.
    pub(in crate::core) fn publish_handover(&mut self, is_running: bool, now: Timestamp) {
        if is_running != self.is_taking_over(self.me) {
            let held = u64::from(is_running);
            let expires_at = Timestamp(now.0.saturating_add(ENDED_KEPT_MS));
            self.publish_cell(HANDOVER, 0, Amounts { used: 0, held }, expires_at);
        }
    }

    /// Returns true if a process says that the one before it still runs.
    pub(in crate::core) fn is_taking_over(&self, process: Origin) -> bool {
        let slot = self.counters.find(HANDOVER);
        let state = slot.and_then(|slot| self.store.origin(process)?.state((slot, 0)));
        state.is_some_and(|state| state.held > 0)
    }

    /// Returns the `concurrent` limits on which a process has requests in flight, and their number.
    pub(in crate::core) fn requests_in_flight(
        &self,
        process: Origin,
    ) -> impl Iterator<Item = (Slot, (Arc<Counter>, u64))> {
        let cells = self.store.origin(process).into_iter();
        let held = cells.flat_map(|cells| cells.iter().filter(|(_, state)| state.held > 0));
        held.filter_map(|((slot, _), state)| {
            let counter = self.counters.at(slot)?.counter()?;
            let is_concurrent = counter.id().unit == Unit::Concurrent;
            is_concurrent.then(|| (slot, (Arc::clone(counter), state.held)))
        })
    }
}
