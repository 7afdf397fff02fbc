//! The cells of one origin, indexed by counter and by version.

use std::collections::BTreeMap;
use std::ops::Bound;

use policy::Timestamp;

use super::{Amounts, CellKey, Slot, is_expired};

/// The newest state of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CellState {
    /// The origin's version of this state. 0 if it was read from the store, which keeps no
    /// versions.
    pub(crate) ver: u64,
    pub(crate) used: u64,
    pub(crate) held: u64,
    pub(crate) expires_at: Timestamp,
}

/// Cells of one origin.
#[derive(Debug, Default)]
pub(crate) struct OriginCells {
    cells: BTreeMap<CellKey, CellState>,
    /// Those with a version.
    by_ver: BTreeMap<u64, CellKey>,
    seen: u64,
}

/// The result of one sweep step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Swept {
    pub(super) looked: usize,
    pub(super) removed: usize,
    /// Where to continue. `None` at the end.
    pub(super) stopped: Option<CellKey>,
}

impl Amounts {
    pub(crate) fn total(self) -> u64 {
        self.used.saturating_add(self.held)
    }

    /// Leaves the reservations out unless `holds` is true.
    pub(crate) fn counted(self, holds: bool) -> Self {
        let held = if holds { self.held } else { 0 };
        Self { held, ..self }
    }
}

impl CellState {
    pub(crate) fn amounts(self) -> Amounts {
        Amounts {
            used: self.used,
            held: self.held,
        }
    }

    /// Merges two states: the newer version determines reservations and expiry, and the larger
    /// settled total is used.
    pub(crate) fn merged_with(self, other: Self) -> Self {
        let newer = |state: Self| (state.ver, state.held, state.expires_at);
        let newer = newer(self).max(newer(other));
        Self {
            ver: newer.0,
            held: newer.1,
            used: self.used.max(other.used),
            expires_at: newer.2,
        }
    }
}

impl OriginCells {
    /// The version up to which all cells are here.
    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    /// Marks the cells as possibly incomplete.
    pub(super) fn mark_incomplete(&mut self) {
        self.seen = 0;
    }

    pub(super) fn advance(&mut self, ver: u64) {
        self.seen = self.seen.max(ver);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    pub(crate) fn state(&self, key: CellKey) -> Option<CellState> {
        self.cells.get(&key).copied()
    }

    /// All cells, by counter and epoch.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CellKey, CellState)> {
        self.cells.iter().map(|(key, state)| (*key, *state))
    }

    /// The cells of one counter, by epoch.
    pub(crate) fn of(&self, slot: Slot) -> impl Iterator<Item = (i64, CellState)> {
        self.cells
            .range((slot, i64::MIN)..=(slot, i64::MAX))
            .map(|((_, epoch), state)| (*epoch, *state))
    }

    /// The cells with a version above `after`, in order of version.
    pub(crate) fn newer(&self, after: u64) -> impl Iterator<Item = (CellKey, CellState)> {
        self.by_ver
            .range((Bound::Excluded(after), Bound::Unbounded))
            .filter_map(|(_, key)| Some((*key, self.state(*key)?)))
    }

    /// Returns at most `most` cells after `after`, ordered by counter and epoch. Without `all` only
    /// those without a version.
    pub(crate) fn page(
        &self,
        after: Option<CellKey>,
        most: usize,
        all: bool,
    ) -> Vec<(CellKey, CellState)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.cells
            .range((from, Bound::Unbounded))
            .filter(|(_, state)| all || state.ver == 0)
            .take(most)
            .map(|(key, state)| (*key, *state))
            .collect()
    }

    /// Merges a state. Returns the states before and after.
    pub(super) fn merge(
        &mut self,
        key: CellKey,
        state: CellState,
    ) -> (Option<CellState>, CellState) {
        let before = self.cells.get(&key).copied();
        let after = before.map_or(state, |before| before.merged_with(state));
        if before == Some(after) {
            return (before, after);
        }
        self.cells.insert(key, after);
        let old = before.map_or(0, |before| before.ver);
        if old != after.ver {
            if self.by_ver.get(&old) == Some(&key) {
                self.by_ver.remove(&old);
            }
            self.by_ver.insert(after.ver, key);
        }
        (before, after)
    }

    /// Removes the expired cells among the next `most` ones.
    pub(super) fn sweep(
        &mut self,
        after: Option<CellKey>,
        most: usize,
        now: Timestamp,
        mut removed: impl FnMut(CellKey, Amounts),
    ) -> Swept {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut swept = Swept::default();
        let mut gone = Vec::new();
        let mut last = None;
        for (key, state) in self.cells.range((from, Bound::Unbounded)).take(most) {
            swept.looked += 1;
            last = Some(*key);
            if is_expired(state.expires_at, now) {
                gone.push((*key, *state));
            }
        }
        swept.stopped = last.filter(|_| swept.looked == most);
        swept.removed = gone.len();
        for (key, state) in gone {
            self.cells.remove(&key);
            if self.by_ver.get(&state.ver) == Some(&key) {
                self.by_ver.remove(&state.ver);
            }
            removed(key, state.amounts());
        }
        swept
    }
}
