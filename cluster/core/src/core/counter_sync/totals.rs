//! Replaces the cells of folded processes by their totals. `crate::fold` explains the scheme.

use std::collections::BTreeMap;

use policy::Timestamp;

use super::state::{CounterSync, LOGGED_FROM};
use crate::cell::{Amounts, CellKey, CellState, Merged};
use crate::core::LocalNode;
use crate::fold::{Folded, TOTALS};
use crate::message::WireCell;
use crate::origin::Origin;
use crate::sums::SUMS;

impl CounterSync {
    pub(in crate::core) fn folded(&self) -> &Folded {
        &self.folded
    }

    /// Moves the cells of the processes in `more` into the totals. The sum of each counter does not change,
    /// so admission is unaffected.
    pub(in crate::core) fn fold(&mut self, more: &Folded, now: Timestamp) {
        self.folded = self.folded.union(more);
        for processes in [&mut self.summed.processes, &mut self.summed.logged] {
            processes.retain(|process| !self.folded.contains(*process));
        }
        self.predecessors
            .retain(|origin| !self.folded.contains(*origin));
        let origins = self.store.origins().map(|(origin, _)| origin);
        let ended: Vec<Origin> = origins
            .filter(|it| *it != self.me && self.folded.contains(*it))
            .collect();
        for origin in ended {
            let holds = self.holds_count(origin);
            for (key, state) in self.store.remove(origin).iter() {
                let total = self
                    .store
                    .origin(TOTALS)
                    .and_then(|totals| totals.state(key));
                let used = total
                    .map_or(0, |total| total.used)
                    .saturating_add(state.used);
                let sum = CellState {
                    ver: 0,
                    used,
                    held: 0,
                    ..state
                };
                let merged = self.store.merge(TOTALS, key, sum, now);
                let Some(tracked) = self.counters.at_mut(key.0) else {
                    continue;
                };
                let mut moved = Amounts::default();
                if let Merged::Changed { before, after } = merged {
                    moved.used = after.used - before.used;
                    tracked.cells += usize::from(total.is_none());
                    if tracked.counter.is_some() && state.expires_at.since(now) >= LOGGED_FROM {
                        self.unlogged.insert((TOTALS, key));
                    }
                }
                tracked.cells = tracked.cells.saturating_sub(1);
                tracked.replace_remote(key.1, state.amounts().counted(holds), moved, now);
            }
        }
    }

    /// Gives the cells of live processes priority over those of ended ones.
    pub(in crate::core) fn note_live(&mut self, local: &LocalNode) {
        self.store.set_live(local.live_origins());
    }

    /// Returns true, once, if cells were refused earlier and there is room for them again.
    pub(in crate::core) fn take_room_for_refused(&mut self) -> bool {
        let has_room = self.refused && self.store.has_spare_room();
        self.refused &= !has_room;
        has_room
    }

    /// Returns the cells that this node knows, but that are missing or smaller in the `loaded` cells of the
    /// store.
    pub(in crate::core) fn lacking_in(
        &self,
        loaded: &[(Origin, WireCell)],
    ) -> Vec<(Origin, CellKey)> {
        let stored = loaded
            .iter()
            .filter_map(|(origin, cell)| Some(((*origin, self.key_of(cell)?), cell.used)));
        let stored: BTreeMap<_, _> = stored.collect();
        // Cells with a version are skipped: their origin writes them, or the node that has adopted them.
        // So are summed processes, because a load of sums does not show what the store has of them.
        let origins = self.store.origins();
        let origins = origins.filter(|(it, _)| *it != SUMS && !self.summed.processes.contains(it));
        let known = origins.flat_map(|(origin, cells)| {
            let unversioned = cells.iter().filter(|(_, state)| state.ver == 0);
            unversioned.map(move |(key, state)| ((origin, key), state.used))
        });
        let lacking = known.filter(|(cell, used)| *used > stored.get(cell).copied().unwrap_or(0));
        lacking.map(|(cell, _)| cell).collect()
    }
}
