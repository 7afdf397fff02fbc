//! The cells of one origin, indexed by counter and by version.

use std::collections::BTreeMap;
use std::ops::Bound;

use policy::Timestamp;

use super::packed::{PackedCells, can_pack};
use super::{Amounts, CellKey, Slot, is_expired};

/// Cells are packed once this many have changed, or a sixteenth of the packed ones if that is more.
const PACK_FROM: usize = if cfg!(test) { 8 } else { 1_024 };

const FIRST_KEY: CellKey = (Slot::FIRST, i64::MIN);
const LAST_KEY: CellKey = (Slot::LAST, i64::MAX);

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

/// The cells of one origin. Each is either in `cells`, if it has changed lately, or in `packed`.
#[derive(Debug, Default)]
pub(crate) struct OriginCells {
    cells: BTreeMap<CellKey, CellState>,
    /// Those with a version.
    by_ver: BTreeMap<u64, CellKey>,
    packed: PackedCells,
    /// The number of cells that the last packing left in `cells`, because they had reservations.
    unpackable: usize,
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

    pub(crate) fn len(&self) -> usize {
        self.cells.len() + self.packed.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn state(&self, key: CellKey) -> Option<CellState> {
        let recent = self.cells.get(&key).copied();
        recent.or_else(|| self.packed.get(key))
    }

    fn range(&self, first: CellKey, last: CellKey) -> impl Iterator<Item = (CellKey, CellState)> {
        let recent = self.cells.range(first..=last);
        let recent = recent.map(|(key, state)| (*key, *state));
        interleave(recent, self.packed.range(first, last), |cell| cell.0)
    }

    fn after(&self, after: Option<CellKey>) -> impl Iterator<Item = (CellKey, CellState)> {
        self.range(after.unwrap_or(FIRST_KEY), LAST_KEY)
            .skip_while(move |(key, _)| Some(*key) == after)
    }

    /// All cells, by counter and epoch.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CellKey, CellState)> {
        self.after(None)
    }

    /// The cells of one counter, by epoch.
    pub(crate) fn of(&self, slot: Slot) -> impl Iterator<Item = (i64, CellState)> {
        self.range((slot, i64::MIN), (slot, i64::MAX))
            .map(|((_, epoch), state)| (epoch, state))
    }

    /// The cells with a version above `after`, in order of version.
    pub(crate) fn newer(&self, after: u64) -> impl Iterator<Item = (CellKey, CellState)> {
        let recent = self
            .by_ver
            .range((Bound::Excluded(after), Bound::Unbounded))
            .filter_map(|(_, key)| Some((*key, self.state(*key)?)));
        interleave(recent, self.packed.newer(after), |cell| cell.1.ver)
    }

    /// Returns at most `most` cells after `after`, ordered by counter and epoch. Without `all` only
    /// those without a version.
    pub(crate) fn page(
        &self,
        after: Option<CellKey>,
        most: usize,
        all: bool,
    ) -> Vec<(CellKey, CellState)> {
        if !all && self.by_ver.len() == self.cells.len() && !self.packed.may_have_unversioned() {
            return Vec::new();
        }
        self.after(after)
            .filter(|(_, state)| all || state.ver == 0)
            .take(most)
            .collect()
    }

    /// Merges a state. Returns the states before and after.
    pub(super) fn merge(
        &mut self,
        key: CellKey,
        state: CellState,
    ) -> (Option<CellState>, CellState) {
        let before = self.state(key);
        let after = before.map_or(state, |before| before.merged_with(state));
        if before == Some(after) {
            return (before, after);
        }
        match self.cells.insert(key, after) {
            Some(old) => self.remove_version(old.ver, key),
            None if before.is_some() => drop(self.packed.remove(key)),
            None => {}
        }
        if after.ver > 0 {
            self.by_ver.insert(after.ver, key);
        }
        if self.cells.len() >= 2 * self.unpackable + PACK_FROM.max(self.packed.len() / 16) {
            self.pack();
        }
        (before, after)
    }

    fn remove_version(&mut self, ver: u64, key: CellKey) {
        if self.by_ver.get(&ver) == Some(&key) {
            self.by_ver.remove(&ver);
        }
    }

    pub(super) fn remove(&mut self, key: CellKey) -> Option<CellState> {
        if let Some(state) = self.cells.remove(&key) {
            self.remove_version(state.ver, key);
            return Some(state);
        }
        let state = self.packed.remove(key);
        if self.packed.is_sparse() {
            self.pack();
        }
        state
    }

    /// Moves all cells without reservations into a new `packed`.
    fn pack(&mut self) {
        let packable = self.iter().filter(|(_, state)| can_pack(*state));
        self.packed = PackedCells::new(packable, self.len());
        self.cells.retain(|_, state| !can_pack(*state));
        self.by_ver.retain(|_, key| self.cells.contains_key(key));
        self.unpackable = self.cells.len();
    }

    /// Removes the expired cells among the next `most` ones.
    pub(super) fn sweep(
        &mut self,
        after: Option<CellKey>,
        most: usize,
        now: Timestamp,
        mut removed: impl FnMut(CellKey, Amounts),
    ) -> Swept {
        let mut swept = Swept::default();
        let mut gone = Vec::new();
        let mut last = None;
        for (key, state) in self.after(after).take(most) {
            swept.looked += 1;
            last = Some(key);
            if is_expired(state.expires_at, now) {
                gone.push((key, state));
            }
        }
        swept.stopped = last.filter(|_| swept.looked == most);
        swept.removed = gone.len();
        for (key, state) in gone {
            self.remove(key);
            removed(key, state.amounts());
        }
        swept
    }
}

/// Merges two iterators that are sorted by `key` into one.
fn interleave<T, K: Ord>(
    left: impl Iterator<Item = T>,
    right: impl Iterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> impl Iterator<Item = T> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    std::iter::from_fn(move || match (left.peek(), right.peek()) {
        (Some(one), Some(other)) if key(other) < key(one) => right.next(),
        (Some(_), _) => left.next(),
        (None, _) => right.next(),
    })
}
