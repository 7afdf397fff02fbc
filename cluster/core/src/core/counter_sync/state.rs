//! The cells of all nodes and the counters that they belong to.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterId, CounterTable, Enforcement, Timestamp};

use crate::bound::COUNTER_BYTES;
use crate::cell::{Amounts, CellKey, CellState, CellStore, Merged, Slot, Slots, in_turn};
use crate::core::Now;
use crate::core::counter_sync::cell_expiry::{ENDED_KEPT_MS, is_ahead, kept_until};
use crate::core::counter_sync::confirmation::Unacknowledged;
use crate::core::counter_sync::tracked_counter::TrackedCounter;
use crate::core::limits::limit_state::LimitState;
use crate::core::partition::usage::Baseline;
use crate::fold::Folded;
use crate::message::WireCell;
use crate::origin::Origin;
use crate::replication::CellEncoder;
use crate::sums::{SUMS, is_process};

/// The most changed counters that are taken from the `CounterTable` in one batch.
const COLLECT_BATCH: usize = 4_096;

const MAX_COLLECTED_PER_TICK: usize = 65_536;

/// The number of cells that one call of `sweep` checks for expiry.
const SWEEP_BATCH: usize = 2_000;

/// Usage that expires sooner than this is not written to the cell log, because a restart would gain little.
pub(super) const LOGGED_FROM: Duration = Duration::from_secs(70);

/// The replicated cells of all nodes, and the counters that they add up to.
#[derive(Debug)]
pub(crate) struct CounterSync {
    pub(super) me: Origin,
    pub(super) table: Arc<CounterTable>,
    pub(super) store: CellStore,
    pub(super) counters: Slots<TrackedCounter>,
    /// The ended processes whose cells were replaced by one sum per counter and epoch.
    pub(super) folded: Folded,
    pub(in crate::core) summed: Summed,
    /// Counters that changed on this node and are not published yet.
    pub(super) dirty: BTreeSet<Slot>,
    /// Counters whose limit must be evaluated again.
    pub(super) stale: BTreeSet<Slot>,
    /// Processes whose reservations no longer count.
    pub(super) gone: BTreeSet<Origin>,
    /// Earlier processes with this node's name and another key, from before its disk was lost.
    pub(super) predecessors: BTreeSet<Origin>,
    /// Cells of other processes whose usage is not in the cell log yet.
    pub(super) unlogged: BTreeSet<(Origin, CellKey)>,
    /// Counters of strict limits that changed on this node, so that their leases may need resizing.
    changed_strict: Vec<Arc<Counter>>,
    /// Counters whose standing claims may have changed on this node.
    pub(super) changed_queues: Vec<Arc<Counter>>,
    pub(super) next_sync: Duration,
    pub(super) unacknowledged: Unacknowledged,
    pub(super) refused: bool,
    /// True once this node has used a counter whose name the store cannot keep.
    pub(in crate::core) has_long_name: bool,
    /// True if a counter is due at once: it has never been published, or it frees a full `concurrent` limit.
    pub(super) is_due_now: bool,
}

/// The processes whose usage this node keeps in sums.
#[derive(Debug, Default)]
pub(in crate::core) struct Summed {
    pub(in crate::core) processes: BTreeSet<Origin>,
    /// True if usage may be missing that the next load from the store brings.
    pub(in crate::core) needs_load: bool,
    /// True from the return of a summed process until the load that follows it.
    pub(in crate::core) awaits_load: bool,
    /// The processes for which the cell log has a marker.
    pub(super) logged: BTreeSet<Origin>,
}

impl CounterSync {
    pub(crate) fn new(
        me: Origin,
        table: Arc<CounterTable>,
        max_cells: usize,
        now: Duration,
    ) -> Self {
        Self {
            me,
            table,
            store: CellStore::new(max_cells),
            counters: Slots::new(),
            folded: Folded::default(),
            summed: Summed::default(),
            dirty: BTreeSet::new(),
            stale: BTreeSet::new(),
            gone: BTreeSet::new(),
            predecessors: BTreeSet::new(),
            unlogged: BTreeSet::new(),
            changed_strict: Vec::new(),
            changed_queues: Vec::new(),
            next_sync: now,
            unacknowledged: Unacknowledged::default(),
            refused: false,
            has_long_name: false,
            is_due_now: false,
        }
    }

    pub(crate) fn table(&self) -> &CounterTable {
        &self.table
    }

    pub(crate) fn cells(&self) -> &CellStore {
        &self.store
    }

    /// Returns the origins whose usage this node has, in cells or in sums.
    pub(crate) fn known_origins(&self) -> impl Iterator<Item = Origin> {
        let origins = self.store.origins().map(|(origin, _)| origin);
        origins.chain(self.summed.processes.iter().copied())
    }

    pub(crate) fn counter(&self, slot: Slot) -> Option<&TrackedCounter> {
        self.counters.at(slot)
    }

    pub(crate) fn counter_mut(&mut self, slot: Slot) -> Option<&mut TrackedCounter> {
        self.counters.at_mut(slot)
    }

    /// Returns the state of a counter whose limit is known.
    pub(crate) fn limit_mut(&mut self, slot: Slot) -> Option<&mut LimitState> {
        self.counters.at_mut(slot)?.limited()
    }

    /// Returns the key of a cell from another node or from the store.
    pub(crate) fn key_of(&self, cell: &WireCell) -> Option<CellKey> {
        Some((self.counters.find(&cell.counter)?, cell.epoch))
    }

    /// Returns a cell as the store keeps it: without reservations. `None` if it has expired or has
    /// no usage.
    pub(crate) fn stored_form(&self, origin: Origin, key: CellKey) -> Option<WireCell> {
        let state = self.store.origin(origin)?.state(key)?;
        (state.used > 0).then(|| self.counters.encode(key, state))?
    }

    /// Returns a cell of this process. `None` if it has expired.
    pub(crate) fn own_cell(&self, key: CellKey) -> Option<WireCell> {
        let state = self.store.origin(self.me)?.state(key)?;
        self.counters.encode(key, state)
    }

    /// Returns the version of this process's newest cell.
    pub(crate) fn published_version(&self) -> u64 {
        self.store.seen(self.me)
    }

    pub(crate) fn take_changed_strict(&mut self) -> Vec<Arc<Counter>> {
        std::mem::take(&mut self.changed_strict)
    }

    pub(crate) fn has_unlogged(&self) -> bool {
        !self.unlogged.is_empty()
    }

    /// Takes the cells of other processes that are not in the cell log yet, without versions and
    /// reservations. A node that uses sums logs these instead, so that the log stays small too.
    pub(crate) fn take_unlogged(&mut self) -> Vec<(Origin, WireCell)> {
        let unlogged = std::mem::take(&mut self.unlogged).into_iter();
        let (summed, single): (Vec<_>, Vec<_>) =
            unlogged.partition(|(origin, _)| self.logged_as(*origin) == SUMS);
        let sums = self.sums_to_log(&summed.into_iter().map(|(_, key)| key).collect());
        let cells = single.into_iter().filter_map(|(origin, key)| {
            let (cell, ver, held) = (self.stored_form(origin, key)?, 0, 0);
            Some((origin, WireCell { ver, held, ..cell }))
        });
        cells.chain(sums).collect()
    }

    /// Returns the origin under which the cell log gets the usage of `origin`.
    fn logged_as(&self, origin: Origin) -> Origin {
        if is_process(origin) && self.uses_sums() {
            SUMS
        } else {
            origin
        }
    }

    /// Returns up to `most` counters starting at `first`, and the slot at which to continue.
    pub(crate) fn some_from(&self, first: Slot, most: usize) -> (Vec<Slot>, Option<Slot>) {
        self.counters.some_from(first, most)
    }

    /// Takes up to `most` counters that changed since their last evaluation.
    pub(crate) fn take_stale(&mut self, next: &mut Slot, most: usize) -> BTreeSet<Slot> {
        let due = in_turn(&self.stale, next, most);
        // `retain` would visit all stale counters at each tick, and there may be many more of them than are
        // due.
        for slot in &due {
            self.stale.remove(slot);
        }
        due
    }

    /// Marks the cells of all other processes as incomplete, so that new links request them again.
    pub(crate) fn mark_incomplete(&mut self) {
        self.store.mark_incomplete(self.me);
    }

    /// Updates a counter's baseline, the usage from which its quota during a partition is computed. Every
    /// member has been heard from since the time `heard`.
    pub(crate) fn update_baseline(&mut self, slot: Slot, heard: Duration, now: Duration) {
        let Some(tracked) = self.counters.at_mut(slot) else {
            return;
        };
        if !tracked.baseline.is_due(heard) {
            return;
        }
        let amount = |state: CellState| state.used.saturating_add(state.held);
        let cells = self.store.origin(self.me).into_iter();
        let own = cells
            .flat_map(|cells| cells.of(slot))
            .map(|(epoch, state)| (epoch, amount(state)));
        tracked.note_baseline(now, own);
    }

    /// Sets a counter's baseline to the usage of all other processes. It does so only once after `since`.
    pub(crate) fn set_first_baseline(&mut self, slot: Slot, since: Duration, now: Duration) {
        if let Some(tracked) = self.counters.at_mut(slot)
            && tracked.baseline.is_due(since)
        {
            tracked.baseline = Baseline::default();
            tracked.note_baseline(now, std::iter::empty());
        }
    }

    /// Returns true if cells of other nodes were rejected because there are too many.
    pub(crate) fn is_full(&self) -> bool {
        self.refused
    }

    /// Returns true if the table has at least half of the cells that it can keep.
    pub(crate) fn is_half_full(&self) -> bool {
        self.store.len() >= self.store.capacity() / 2
    }

    pub(super) fn slot(&mut self, text: &Arc<str>) -> Slot {
        let table = &self.table;
        self.counters.find_or_insert(text, || {
            let id = text.parse::<CounterId>().ok();
            TrackedCounter::new(id.map(|id| table.counter(&id)))
        })
    }

    fn slot_of(&mut self, counter: &Arc<Counter>) -> Slot {
        self.counters.find_or_insert(counter.text(), || {
            self.has_long_name |= counter.text().len() > COUNTER_BYTES;
            TrackedCounter::new(Some(Arc::clone(counter)))
        })
    }

    /// Checks the window of a received cell, and returns the cell as the table would keep it.
    pub(super) fn accept(
        &mut self,
        cell: &WireCell,
        now: Timestamp,
    ) -> Result<(CellKey, CellState), Merged> {
        if crate::cell::is_expired(cell.expires_at, now) {
            return Err(Merged::Expired);
        }
        let slot = self.slot(&cell.counter);
        let id = self.counters.at(slot).and_then(TrackedCounter::counter_id);
        if id.is_some_and(|id| is_ahead(id, cell.epoch, now)) {
            return Err(Merged::Ahead);
        }
        let state = CellState {
            ver: cell.ver,
            used: cell.used,
            held: cell.held,
            // A peer cannot keep a cell for longer than its window.
            expires_at: kept_until(id, cell.epoch, now).min(cell.expires_at),
        };
        Ok(((slot, cell.epoch), state))
    }

    /// Merges one cell of another origin. Returns its counter, and by how much the total grew.
    pub(crate) fn merge(
        &mut self,
        origin: Origin,
        cell: &WireCell,
        now: Timestamp,
    ) -> Result<Option<(Slot, u64)>, Merged> {
        if self.folded.contains(origin) {
            return Err(Merged::Expired);
        }
        let (key @ (slot, _), state) = self.accept(cell, now)?;
        let cells = self.store.len();
        match self.store.merge(origin, key, state, now) {
            Merged::Changed { before, after } => {
                let added = self.store.len() - cells;
                let counts = self.holds_count(origin);
                let (mut from, to) = (before.counted(counts), after.counted(counts));
                from.used += self.take_from_remainder(origin, key, to.used - from.used, now);
                let logged_as = self.logged_as(origin);
                if let Some(tracked) = self.counters.at_mut(slot) {
                    tracked.cells += added;
                    tracked.replace_remote(cell.epoch, from, to, now);
                    let lasts = state.expires_at.since(now) >= LOGGED_FROM;
                    if lasts && to.used > before.used && tracked.counter.is_some() {
                        self.unlogged.insert((logged_as, key));
                    }
                    self.stale.insert(slot);
                    return Ok(Some((slot, to.total().saturating_sub(from.total()))));
                }
                Ok(None)
            }
            Merged::Known => Ok(None),
            refused => {
                self.stale.insert(slot);
                Err(refused)
            }
        }
    }

    /// Removes expired cells. Each call checks about `SWEEP_BATCH` cells, and continues where the last one
    /// ended.
    pub(crate) fn sweep(&mut self, me: Origin, live: &BTreeSet<Origin>, now: Timestamp) {
        let mut removed = Vec::new();
        self.store.sweep(
            SWEEP_BATCH,
            now,
            |origin| origin == me || live.contains(&origin),
            |cell| removed.push(cell),
        );
        for cell in removed {
            let counts = self.holds_count(cell.origin);
            let (slot, epoch) = cell.key;
            let Some(tracked) = self.counters.at_mut(slot) else {
                continue;
            };
            tracked.cells = tracked.cells.saturating_sub(1);
            if cell.origin != me {
                tracked.replace_remote(
                    epoch,
                    cell.amounts.counted(counts),
                    Amounts::default(),
                    now,
                );
            }
        }
    }

    /// Collects the counters that changed on this node.
    pub(crate) fn collect(&mut self, now: Timestamp) {
        let mut left = MAX_COLLECTED_PER_TICK;
        while left > 0 {
            let changed = self.table.take_changed(COLLECT_BATCH);
            let last = changed.len() < COLLECT_BATCH;
            left -= changed.len().min(left);
            for counter in &changed {
                let slot = self.slot_of(counter);
                let Some(tracked) = self.counters.at_mut(slot) else {
                    continue;
                };
                tracked.dirty = true;
                // A counter's first change is sent at once, because the amount of usage that triggers an
                // early send is not computed yet.
                self.is_due_now |= tracked.published_at.is_none() || tracked.frees_last_slot(now);
                self.dirty.insert(slot);
                if tracked.limited.is_none() {
                    self.stale.insert(slot);
                }
                if matches!(counter.last_limit(), Some((_, Enforcement::Strict))) {
                    self.changed_strict.push(Arc::clone(counter));
                }
                if counter.own_standing_claims().is_some() {
                    self.changed_queues.push(Arc::clone(counter));
                }
            }
            if last {
                return;
            }
        }
    }

    /// Updates the cells of a counter with this node's usage. Returns the changed cells, and by how
    /// much the total grew.
    pub(crate) fn publish(&mut self, me: Origin, slot: Slot, now: Now) -> (Vec<CellKey>, u64) {
        let (mut keys, mut grown) = (Vec::new(), 0_u64);
        self.dirty.remove(&slot);
        let Some(tracked) = self.counters.at_mut(slot) else {
            return (keys, grown);
        };
        tracked.dirty = false;
        tracked.published_at = Some(now.mono);
        let Some(counter) = tracked.counter.clone() else {
            return (keys, grown);
        };
        // Begin the publication before reading the cells, so that a concurrent change is at worst published
        // twice.
        let mark = counter.begin_publication();
        let mut live_epochs = BTreeSet::new();
        let store = &mut self.store;
        let mut cells = store.len();
        counter.visit_own_cells(now.wall, |cell| {
            live_epochs.insert(cell.epoch);
            let amounts = Amounts {
                used: cell.used,
                held: cell.held,
            };
            let key = (slot, cell.epoch);
            if let Some(before) = store.publish(me, key, amounts, cell.expires_at) {
                let growth = amounts.total().saturating_sub(before.total());
                grown = grown.saturating_add(growth);
                keys.push(key);
            }
        });
        let over: Vec<(i64, CellState)> = store.origin(me).map_or_else(Vec::new, |cells| {
            let held =
                |(epoch, state): &(i64, CellState)| state.held > 0 && !live_epochs.contains(epoch);
            cells.of(slot).filter(held).collect()
        });
        let kept_until = Timestamp(now.wall.0.saturating_add(ENDED_KEPT_MS));
        for (epoch, state) in over {
            let amounts = Amounts {
                used: state.used,
                held: 0,
            };
            let expires_at = state.expires_at.min(kept_until);
            let expires_at = counter.id().expires_at(epoch).unwrap_or(expires_at);
            store.publish(me, (slot, epoch), amounts, expires_at);
            keys.push((slot, epoch));
        }
        cells = store.len() - cells;
        tracked.cells += cells;
        tracked.published = counter.own_total(now.wall);
        if let Some(mark) = mark {
            self.unacknowledged.add(slot, store.seen(me), mark);
        }
        (keys, grown)
    }

    /// Stops tracking a counter that has no cells, claims or unacknowledged changes. Returns true if it did.
    pub(crate) fn remove_if_idle(&mut self, slot: Slot) -> bool {
        let idle = self.counters.at(slot).is_some_and(TrackedCounter::is_idle)
            && !self.unacknowledged.contains(slot);
        if idle {
            if let Some(tracked) = self.counters.at(slot) {
                tracked.reset_quota();
            }
            self.counters.free(slot);
            self.stale.remove(&slot);
        }
        idle
    }
}

/// Accessors and setup for tests.
#[cfg(test)]
impl CounterSync {
    pub(crate) fn find(&self, text: &str) -> Option<Slot> {
        self.counters.find(text)
    }

    /// Returns the settled usage of a cell; 0 if there is none.
    pub(crate) fn settled_in(&self, origin: Origin, counter: &str, epoch: i64) -> u64 {
        let cell = self.store.origin(origin).zip(self.find(counter));
        let state = cell.and_then(|(cells, slot)| cells.state((slot, epoch)));
        state.map_or(0, |state| state.used)
    }

    pub(crate) fn name_of(&self, slot: Slot) -> String {
        let text = self.counters.text(slot);
        text.map(ToString::to_string).unwrap_or_default()
    }

    /// Sets a cell of this node, as if it had been published.
    pub(crate) fn set_own(
        &mut self,
        counter: &Arc<Counter>,
        epoch: i64,
        amounts: Amounts,
        expires_at: Timestamp,
    ) -> CellKey {
        let key = (self.slot_of(counter), epoch);
        self.store.publish(self.me, key, amounts, expires_at);
        key
    }

    pub(crate) fn mark_changed(&mut self, slot: Slot) {
        self.dirty.insert(slot);
    }

    pub(crate) fn sweep_all(&mut self, now: Timestamp) {
        self.store.sweep(usize::MAX, now, |_| true, drop);
    }
}

impl CellEncoder for Slots<TrackedCounter> {
    fn encode(&self, (slot, epoch): CellKey, state: CellState) -> Option<WireCell> {
        Some(WireCell {
            counter: Arc::clone(self.text(slot)?),
            epoch,
            ver: state.ver,
            used: state.used,
            held: state.held,
            expires_at: state.expires_at,
        })
    }
}
