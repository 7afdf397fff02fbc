//! The replicated counters: a state-based CRDT with one grow-only cell per origin, counter and
//! epoch.
//!
//! Merging is commutative, associative and idempotent, and a cell's settled total never decreases.
//! Cells may therefore arrive twice, late, out of order or over any path. `CellStore` holds the
//! cells of all origins, including this process. It is bounded: the cells of ended processes become
//! [sums](crate::sums) early, and a full store rejects new cells of all processes, whose usage then arrives as
//! sums too. Totals, sums and sites have as much room again.
//!
//! For example, node A publishes a cell with 3 used in version 1, and then with 7 used in version 2. A peer
//! counts 7 for A, in whichever order and however often the two arrive.

mod origin_cells;
mod packed;
mod slots;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use policy::Timestamp;

pub(crate) use self::origin_cells::{CellState, OriginCells};
pub(crate) use self::slots::{Slot, Slots, in_turn};
use crate::fold::TOTALS;
use crate::origin::Origin;
use crate::sums::{SUMS, is_process};

/// The most cells that a node keeps, however much memory it has. A cell is what one process has counted on one
/// counter in one epoch.
pub const MAX_CELLS: usize = 16_000_000;

/// The memory of a cell in bytes, on average over packed and recently changed ones.
const CELL_BYTES: u64 = 40;

/// Returns how many cells a node keeps if they may take this much memory.
pub fn capacity_for(bytes: u64) -> usize {
    usize::try_from(bytes / CELL_BYTES).map_or(MAX_CELLS, |cells| cells.min(MAX_CELLS))
}

/// The most origins (runs of a node) whose cells a node keeps. Ended runs count until they are summed
/// or folded. Live processes, totals and sites are accepted up to twice this number.
pub const MAX_ORIGINS: usize = 4_096;

/// The largest amount that is accepted in a cell. With larger ones, the sum over all processes could overflow
/// a `u64`.
const MAX_AMOUNT: u64 = 1 << 56;

/// The largest amount that is accepted in a cell of the totals, which sum up the usage of ended processes. In
/// nano-dollars, this is over four billion dollars.
const MAX_TOTAL: u64 = 1 << 62;

/// How long an expired cell is kept, in milliseconds, for nodes whose clock is behind.
pub const GRACE_MS: u64 = 5_000;

/// The key of a cell within its origin: the counter and the epoch.
pub(crate) type CellKey = (Slot, i64);

/// What a cell adds to its counter: `used` is settled usage, and `held` is reserved by requests in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) used: u64,
    pub(crate) held: u64,
}

/// The result of merging a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    /// The cell was new or newer. Its amounts may be equal before and after.
    Changed { before: Amounts, after: Amounts },
    /// The cell contained nothing new.
    Known,
    /// The cell's window has ended.
    Expired,
    /// The cell's window begins too far in the future.
    Ahead,
    /// The cell was rejected because the `CellStore` is full.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Removed {
    pub(crate) origin: Origin,
    pub(crate) key: CellKey,
    pub(crate) amounts: Amounts,
}

/// This node's in-memory copy of the cells of all processes, including its own.
#[derive(Debug)]
pub(crate) struct CellStore {
    origins: BTreeMap<Origin, OriginCells>,
    count: usize,
    most: usize,
    live: BTreeSet<Origin>,
    /// The position from which the next sweep for expired cells continues.
    cursor: Option<(Origin, CellKey)>,
}

impl CellStore {
    pub(crate) fn new(most: usize) -> Self {
        Self {
            origins: BTreeMap::new(),
            count: 0,
            most,
            live: BTreeSet::new(),
            cursor: None,
        }
    }

    /// Number of cells of all origins.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn origin(&self, origin: Origin) -> Option<&OriginCells> {
        self.origins.get(&origin)
    }

    pub(crate) fn origins(&self) -> impl Iterator<Item = (Origin, &OriginCells)> {
        self.origins.iter().map(|(origin, cells)| (*origin, cells))
    }

    /// The version up to which this node has all cells of an origin.
    pub(crate) fn seen(&self, origin: Origin) -> u64 {
        self.origins.get(&origin).map_or(0, OriginCells::seen)
    }

    /// Marks the cells of all other origins as incomplete, so that they are requested again.
    pub(crate) fn mark_incomplete(&mut self, me: Origin) {
        let others = self.origins.iter_mut().filter(|(origin, _)| **origin != me);
        others.for_each(|(_, cells)| cells.mark_incomplete());
    }

    /// Records that all cells of `origin` up to `ver` have arrived.
    pub(crate) fn advance(&mut self, origin: Origin, ver: u64) {
        if self.has_room_for(origin) {
            self.origins.entry(origin).or_default().advance(ver);
        }
    }

    pub(crate) fn merge(
        &mut self,
        origin: Origin,
        key: CellKey,
        mut state: CellState,
        now: Timestamp,
    ) -> Merged {
        if is_expired(state.expires_at, now) {
            return Merged::Expired;
        }
        if !self.has_room_for(origin) {
            return Merged::Refused;
        }
        let is_full = self.count >= self.most * if is_process(origin) { 1 } else { 2 };
        let cells = self.origins.entry(origin).or_default();
        if is_full && cells.state(key).is_none() {
            return Merged::Refused;
        }
        state.used = state.used.min(if origin == TOTALS || origin == SUMS {
            MAX_TOTAL
        } else {
            MAX_AMOUNT
        });
        state.held = state.held.min(MAX_AMOUNT);
        let (before, after) = cells.merge(key, state);
        if before.is_none() {
            self.count += 1;
        }
        if before == Some(after) {
            return Merged::Known;
        }
        Merged::Changed {
            before: before.map(CellState::amounts).unwrap_or_default(),
            after: after.amounts(),
        }
    }

    /// Publishes a cell of this process under the next version and returns its previous amounts.
    /// Returns `None` if they are unchanged. Own cells are always kept, even if the store is full.
    pub(crate) fn publish(
        &mut self,
        me: Origin,
        key: CellKey,
        amounts: Amounts,
        expires_at: Timestamp,
    ) -> Option<Amounts> {
        let cells = self.origins.entry(me).or_default();
        let before = cells.state(key);
        let known = before.map(CellState::amounts).unwrap_or_default();
        if known == amounts {
            return None;
        }
        let ver = cells.seen() + 1;
        cells.merge(
            key,
            CellState {
                ver,
                used: amounts.used,
                held: amounts.held,
                expires_at,
            },
        );
        cells.advance(ver);
        if before.is_none() {
            self.count += 1;
        }
        Some(known)
    }

    /// Checks about `most` cells and removes the expired ones. An origin without cells is removed
    /// too, unless `keep_empty` returns true.
    pub(crate) fn sweep(
        &mut self,
        most: usize,
        now: Timestamp,
        keep_empty: impl Fn(Origin) -> bool,
        mut removed: impl FnMut(Removed),
    ) {
        let mut left = most;
        let mut cursor = self.cursor.take();
        let from = cursor.map_or(Bound::Unbounded, |(origin, _)| Bound::Included(origin));
        let due: Vec<Origin> = self
            .origins
            .range((from, Bound::Unbounded))
            .map(|(origin, _)| *origin)
            .take(64)
            .collect();
        let all = due.len() < 64;
        for origin in due {
            let Some(cells) = self.origins.get_mut(&origin) else {
                continue;
            };
            let after = cursor.take().filter(|(at, _)| *at == origin);
            let step = cells.sweep(after.map(|(_, key)| key), left, now, |key, amounts| {
                removed(Removed {
                    origin,
                    key,
                    amounts,
                });
            });
            self.count -= step.removed;
            left = left.saturating_sub(step.looked);
            if let Some(key) = step.stopped {
                self.cursor = Some((origin, key));
                return;
            }
            if cells.is_empty() && !keep_empty(origin) {
                self.origins.remove(&origin);
            }
            self.cursor = Some((origin, (Slot::LAST, i64::MAX)));
            if left == 0 {
                return;
            }
        }
        if all {
            self.cursor = None;
        }
    }

    /// Sets the live processes, which are still accepted when there are too many ended ones.
    pub(crate) fn set_live(&mut self, live: BTreeSet<Origin>) {
        self.live = live;
    }

    /// Removes an origin, and returns its cells.
    pub(crate) fn remove(&mut self, origin: Origin) -> OriginCells {
        let cells = self.origins.remove(&origin).unwrap_or_default();
        self.count -= cells.len();
        cells
    }

    pub(crate) fn remove_cell(&mut self, origin: Origin, key: CellKey) -> Option<CellState> {
        let state = self.origins.get_mut(&origin)?.remove(key)?;
        self.count -= 1;
        Some(state)
    }

    /// Removes and returns the cells of an origin for which `is_taken` is true. The others count as
    /// incomplete from then on.
    pub(crate) fn take_cells(
        &mut self,
        origin: Origin,
        is_taken: impl Fn(CellKey, CellState) -> bool,
    ) -> Vec<(CellKey, CellState)> {
        let cells = self.origins.remove(&origin).unwrap_or_default();
        let (taken, kept): (Vec<_>, Vec<_>) = cells
            .iter()
            .partition(|(key, state)| is_taken(*key, *state));
        self.count -= taken.len();
        if taken.is_empty() && !kept.is_empty() {
            self.origins.insert(origin, cells);
            return taken;
        }
        for (key, state) in kept {
            self.origins.entry(origin).or_default().merge(key, state);
        }
        taken
    }

    /// Returns the number of cells beyond which new ones of processes are rejected.
    pub(crate) fn capacity(&self) -> usize {
        self.most
    }

    pub(crate) fn origin_count(&self) -> usize {
        self.origins.len()
    }

    /// Returns true if more than a tenth of the capacity for cells and for origins is free.
    pub(crate) fn has_spare_room(&self) -> bool {
        self.count < self.most - self.most / 10
            && self.origins.len() < MAX_ORIGINS - MAX_ORIGINS / 10
    }

    fn has_room_for(&self, origin: Origin) -> bool {
        let has_priority = !is_process(origin) || self.live.contains(&origin);
        self.origins.contains_key(&origin)
            || self.origins.len() < MAX_ORIGINS * if has_priority { 2 } else { 1 }
    }
}

/// Returns true if a cell is expired for all nodes whose clocks differ by less than [`GRACE_MS`].
pub fn is_expired(expires_at: Timestamp, now: Timestamp) -> bool {
    expires_at.0.saturating_add(GRACE_MS) <= now.0
}
