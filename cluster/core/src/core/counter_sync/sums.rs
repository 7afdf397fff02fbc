//! Replaces the cells of ended processes by sums, and merges sums. `crate::sums` explains the scheme.
//!
//! The cell of [`SUMS`] is the *remainder* of a sum: the usage of the summed processes and of the totals
//! that their cells in this node's table do not show. Every step here keeps it a lower bound for that. When
//! such a cell grows, the node cannot tell whether the remainder included the growth. It assumes so, and
//! loads the store's sums again, which restores the remainder if the usage was new.

use std::collections::BTreeSet;

use policy::Timestamp;

use super::state::{CounterSync, LOGGED_FROM};
use crate::cell::{CellKey, CellState, Merged};
use crate::core::LocalNode;
use crate::core::peer_links::peer::{Peer, PeerLink};
use crate::fold::TOTALS;
use crate::message::{CAP_VERSION_0_7, CellBatch, Frame, WireCell};
use crate::origin::Origin;
use crate::sums::{LoadBound, MAX_UNSUMMED_CELLS, MAX_UNSUMMED_ORIGINS, SUMS, is_process, marker};

/// No further process is summed in one call once this many cells were visited, to keep the tick short.
const MAX_SUMMED_AT_ONCE: usize = 50_000;

impl CounterSync {
    /// Returns true if this node has so many cells that it uses sums.
    pub(in crate::core) fn uses_sums(&self) -> bool {
        !self.summed.processes.is_empty() || self.has_too_many()
    }

    fn max_unsummed(&self) -> usize {
        MAX_UNSUMMED_CELLS.min(self.store.capacity() / 4)
    }

    fn has_too_many(&self) -> bool {
        self.store.len() > self.max_unsummed() || self.store.origin_count() > MAX_UNSUMMED_ORIGINS
    }

    fn used_by(&self, origin: Origin, key: CellKey) -> u64 {
        let state = self.store.origin(origin).and_then(|cells| cells.state(key));
        state.map_or(0, |state| state.used)
    }

    /// Sets the remainder of a sum, and returns its amounts before and after. The caller updates the counter.
    fn set_remainder(
        &mut self,
        key: CellKey,
        used: u64,
        expires_at: Timestamp,
        now: Timestamp,
    ) -> (u64, u64) {
        let before = self.store.remove_cell(SUMS, key);
        let state = CellState {
            ver: 0,
            used,
            held: 0,
            expires_at: before.map_or(expires_at, |it| it.expires_at.max(expires_at)),
        };
        let after = match (used > 0).then(|| self.store.merge(SUMS, key, state, now)) {
            Some(Merged::Changed { after, .. }) => after.used,
            _ => 0,
        };
        if let Some(tracked) = self.counters.at_mut(key.0) {
            let cells = tracked.cells + usize::from(after > 0);
            tracked.cells = cells.saturating_sub(usize::from(before.is_some()));
        }
        (before.map_or(0, |state| state.used), after)
    }

    /// Lowers the remainder by the growth of a cell that the sum may include. Returns by how much.
    pub(super) fn take_from_remainder(
        &mut self,
        origin: Origin,
        key: CellKey,
        grown: u64,
        now: Timestamp,
    ) -> u64 {
        if grown == 0 || origin != TOTALS && !self.summed.processes.contains(&origin) {
            return 0;
        }
        let remainder = self.used_by(SUMS, key);
        if remainder == 0 {
            return 0;
        }
        self.summed.needs_load = true;
        let left = remainder.saturating_sub(grown);
        let (before, after) = self.set_remainder(key, left, Timestamp(0), now);
        before - after
    }

    /// Merges sums that include the usage of `processes` and the totals.
    pub(in crate::core) fn merge_sums<'a>(
        &mut self,
        processes: &BTreeSet<Origin>,
        sums: impl Iterator<Item = &'a WireCell>,
        now: Timestamp,
    ) {
        let others = processes.iter().filter(|it| **it != self.me);
        let unfolded = others.filter(|it| is_process(**it) && !self.folded.contains(**it));
        self.summed.processes.extend(unfolded);
        let origins = self.store.origins().map(|(origin, _)| origin);
        let included: Vec<Origin> = origins
            .filter(|it| *it == TOTALS || processes.contains(it))
            .collect();
        for sum in sums {
            let Ok((key, state)) = self.accept(sum, now) else {
                continue;
            };
            self.stale.insert(key.0);
            let shown = included.iter().map(|origin| self.used_by(*origin, key));
            let remainder = sum.used.saturating_sub(shown.fold(0, u64::saturating_add));
            if remainder > self.used_by(SUMS, key) {
                let (before, after) = self.set_remainder(key, remainder, state.expires_at, now);
                if let Some(tracked) = self.counters.at_mut(key.0) {
                    tracked.update_remote(key.1, before, after, now);
                }
                if state.expires_at.since(now) >= LOGGED_FROM {
                    self.unlogged.insert((SUMS, key));
                }
            }
        }
    }

    /// If the table is large, moves the cells of the processes for which `may_sum` is true into the sums. No
    /// counter changes.
    pub(in crate::core) fn sum_ended(&mut self, may_sum: impl Fn(Origin) -> bool, now: Timestamp) {
        if !self.has_too_many() {
            return;
        }
        let origins = self.store.origins().map(|(origin, _)| origin);
        let ended: Vec<Origin> = origins
            .filter(|it| is_process(*it) && *it != self.me && may_sum(*it))
            .collect();
        let mut visited = 0;
        for process in ended {
            if visited > MAX_SUMMED_AT_ONCE {
                return;
            }
            self.summed.processes.insert(process);
            // Cells with reservations stay, and so do those that belong to no counter, such as quota records.
            let counters = &self.counters;
            let cells = self.store.take_cells(process, |(slot, _), state| {
                state.held == 0 && counters.at(slot).is_some_and(|it| it.counter.is_some())
            });
            visited += cells.len();
            for (key, state) in cells {
                let sum = self.used_by(SUMS, key).saturating_add(state.used);
                let (before, after) = self.set_remainder(key, sum, state.expires_at, now);
                if let Some(tracked) = self.counters.at_mut(key.0) {
                    tracked.cells = tracked.cells.saturating_sub(1);
                    tracked.update_remote(key.1, before.saturating_add(state.used), after, now);
                }
            }
        }
    }

    /// Returns true if a summed process has sent all its cells over its own link.
    pub(in crate::core) fn has_returned_process(&self, local: &LocalNode) -> bool {
        let is_back = |it: &Origin| local.link_to(*it).is_some_and(PeerLink::is_caught_up);
        !self.refused && self.summed.processes.iter().any(is_back)
    }

    /// Returns true if cells of running processes have lowered the remainders, and no load has followed yet.
    pub(in crate::core) fn awaits_load(&self, local: &LocalNode) -> bool {
        self.summed.awaits_load || self.has_returned_process(local)
    }

    /// Returns the bound for the next load. Processes that have returned leave the sums, because the
    /// remainders have nothing of them any more.
    pub(in crate::core) fn begin_load(&mut self, local: &LocalNode) -> LoadBound {
        self.summed.needs_load = false;
        if self.refused {
            // The table has no room for what the links deliver, so that usage has to come as sums too.
            return LoadBound {
                max_cells: 0,
                linked: BTreeSet::from([self.me]),
            };
        }
        self.summed.awaits_load |= self.has_returned_process(local);
        let is_back = |it: &Origin| local.link_to(*it).is_some_and(PeerLink::is_caught_up);
        self.summed.processes.retain(|process| !is_back(process));
        let links = local.peers.values().filter_map(Peer::link);
        LoadBound {
            max_cells: self.max_unsummed(),
            linked: links.map(PeerLink::origin).chain([self.me]).collect(),
        }
    }

    /// Returns the frames that give a batch of remainders to a peer with these capabilities. Version 0.6
    /// gets none, because it would count a sum beside the cells that it includes.
    pub(super) fn frames_of_sums(&self, mut batch: CellBatch, caps: u64) -> Vec<Frame> {
        if caps & CAP_VERSION_0_7 == 0 {
            return Vec::new();
        }
        for cell in &mut batch.cells {
            let total = self.key_of(cell).map_or(0, |key| self.used_by(TOTALS, key));
            cell.used = cell.used.saturating_add(total);
        }
        vec![
            Frame::Summed(self.summed.processes.clone()),
            Frame::Cells(batch),
        ]
    }

    /// Returns the usage of all other processes on these keys as sums for the cell log, after the markers
    /// that the log is missing.
    pub(super) fn sums_to_log(&mut self, keys: &BTreeSet<CellKey>) -> Vec<(Origin, WireCell)> {
        if keys.is_empty() {
            return Vec::new();
        }
        let is_included =
            |it: Origin| it != self.me && (is_process(it) || it == TOTALS || it == SUMS);
        let included: Vec<_> = self
            .store
            .origins()
            .filter(|it| is_included(it.0))
            .collect();
        let origins = included.iter().map(|(origin, _)| *origin);
        let processes = origins.chain(self.summed.processes.iter().copied());
        let unmarked = processes.filter(|it| is_process(*it) && self.summed.logged.insert(*it));
        let mut cells: Vec<_> = unmarked.map(marker).collect();
        for key in keys {
            let states = included.iter().filter_map(|(_, cells)| cells.state(*key));
            let (mut used, mut expires_at) = (0_u64, Timestamp(0));
            for state in states {
                used = used.saturating_add(state.used);
                expires_at = expires_at.max(state.expires_at);
            }
            let counter = self.counters.text(key.0).filter(|_| used > 0);
            cells.extend(counter.map(|counter| {
                let sum = WireCell {
                    counter: counter.clone(),
                    epoch: key.1,
                    ver: 0,
                    used,
                    held: 0,
                    expires_at,
                };
                (SUMS, sum)
            }));
        }
        cells
    }
}
