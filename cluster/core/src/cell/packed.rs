//! Cells that have not changed lately, in sorted arrays.
//!
//! Most cells are budgets of end users, which rarely change and have no reservations. A packed cell takes 28
//! bytes, a fifth of what it takes in the trees of `OriginCells`.

use std::collections::BTreeMap;

use policy::Timestamp;

use super::{CellKey, CellState, Slot};

/// The `used` of a removed entry. Merged amounts are far smaller.
const REMOVED: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
struct Entry {
    slot: Slot,
    /// An index into `PackedCells::windows`.
    window: u32,
    ver: u64,
    used: u64,
}

/// A set of cells from which single ones can be removed, but to which none can be added.
#[derive(Debug, Default)]
pub(super) struct PackedCells {
    /// Sorted by counter and epoch.
    entries: Vec<Entry>,
    /// The indexes of the entries that have a version, sorted by it.
    by_ver: Vec<u32>,
    /// Each combination of an epoch and an expiry. Many cells share one.
    windows: Vec<(i64, Timestamp)>,
    removed: usize,
}

/// Returns true if packing loses nothing of this state.
pub(super) fn can_pack(state: CellState) -> bool {
    state.held == 0 && state.used != REMOVED
}

impl PackedCells {
    /// Packs about `count` cells, which must be sorted by key and pass [`can_pack`].
    pub(super) fn new(cells: impl Iterator<Item = (CellKey, CellState)>, count: usize) -> Self {
        let mut packed = Self {
            entries: Vec::with_capacity(count),
            ..Self::default()
        };
        let mut indexes = BTreeMap::new();
        // The casts are lossless, because a node has far fewer than 2^32 cells.
        for ((slot, epoch), state) in cells {
            let window = *indexes.entry((epoch, state.expires_at)).or_insert_with(|| {
                packed.windows.push((epoch, state.expires_at));
                packed.windows.len() as u32 - 1
            });
            packed.entries.push(Entry {
                slot,
                window,
                ver: state.ver,
                used: state.used,
            });
        }
        let entries = packed.entries.iter().zip(0..);
        let versioned = entries.filter(|(entry, _)| entry.ver > 0);
        let mut by_ver: Vec<(u64, u32)> = versioned.map(|(entry, at)| (entry.ver, at)).collect();
        by_ver.sort_unstable();
        packed.by_ver = by_ver.iter().map(|(_, at)| *at).collect();
        packed
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.removed
    }

    /// Returns true if most of the memory belongs to removed cells.
    pub(super) fn is_sparse(&self) -> bool {
        self.removed > self.len()
    }

    /// Returns false if all cells are known to have a version.
    pub(super) fn may_have_unversioned(&self) -> bool {
        self.by_ver.len() < self.entries.len()
    }

    fn key(&self, entry: &Entry) -> CellKey {
        (entry.slot, self.windows[entry.window as usize].0)
    }

    fn cell(&self, entry: &Entry) -> Option<(CellKey, CellState)> {
        let state = CellState {
            ver: entry.ver,
            used: entry.used,
            held: 0,
            expires_at: self.windows[entry.window as usize].1,
        };
        (entry.used != REMOVED).then(|| (self.key(entry), state))
    }

    fn find(&self, key: CellKey) -> Option<usize> {
        let found = self.entries.binary_search_by_key(&key, |it| self.key(it));
        found.ok()
    }

    pub(super) fn get(&self, key: CellKey) -> Option<CellState> {
        Some(self.cell(&self.entries[self.find(key)?])?.1)
    }

    pub(super) fn remove(&mut self, key: CellKey) -> Option<CellState> {
        let at = self.find(key)?;
        let (_, state) = self.cell(&self.entries[at])?;
        self.entries[at].used = REMOVED;
        self.removed += 1;
        Some(state)
    }

    /// Returns the cells from `first` to `last`, by counter and epoch.
    pub(super) fn range(
        &self,
        first: CellKey,
        last: CellKey,
    ) -> impl Iterator<Item = (CellKey, CellState)> {
        let start = self.entries.partition_point(|it| self.key(it) < first);
        let entries = self.entries[start..].iter();
        entries
            .take_while(move |it| self.key(it) <= last)
            .filter_map(|it| self.cell(it))
    }

    /// Returns the cells with a version above `after`, in order of version.
    pub(super) fn newer(&self, after: u64) -> impl Iterator<Item = (CellKey, CellState)> {
        let entry = |at: &u32| &self.entries[*at as usize];
        let start = self.by_ver.partition_point(|at| entry(at).ver <= after);
        let indexes = self.by_ver[start..].iter();
        indexes.filter_map(move |at| self.cell(entry(at)))
    }
}
