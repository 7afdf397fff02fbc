//! Pending reads from the store and writes to it.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use crate::cell::{CellKey, Slot};
use crate::message::WireCell;
use crate::origin::Origin;
use crate::sums::SUMS;

/// The shortest interval between two loads that fetch the usage of silent nodes from the store.
const REFRESH_EVERY: Duration = Duration::from_secs(1);

/// Loads for silent nodes pause for at least this many times the duration of one load, to spare the store.
const REFRESH_FACTOR: u32 = 20;

/// The state of the synchronization with the store.
#[derive(Debug, Default)]
pub(crate) struct StoreSync {
    pub(super) dirty: BTreeSet<(Origin, CellKey)>,
    /// The last cell that was written. The next write continues after it, so that no cell starves.
    pub(super) written: Option<(Origin, CellKey)>,
    /// When the oldest cell that the store does not have was counted.
    pub(super) dirty_since: Option<Duration>,
    /// When the current pass over the queue began. Cells that remain for the next pass changed after this
    /// time.
    pub(super) round: Duration,
    /// The next value of `dirty_since`, once the pending write succeeds.
    pub(super) next_dirty_since: Option<Duration>,
    /// True while cells are being written.
    pub(super) flushing: bool,
    pub(super) next_flush: Duration,
    /// Dead processes whose cells this node writes.
    pub(super) adopted: BTreeSet<Origin>,
    pub(super) next_load: Option<Duration>,
    /// The latest time for which a load is scheduled. It follows the load at `next_load` if it is later.
    pub(super) last_load: Option<Duration>,
    pub(super) asked_load: Option<Duration>,
    /// The earliest time of the next load that fetches the usage of silent nodes.
    pub(super) next_refresh: Duration,
    /// When this process continued after its last pause.
    resumed_at: Option<Duration>,
    pub(super) next_outcomes: Option<Duration>,
    /// The cells from each local file, which are merged once cluster time is known.
    kept: Vec<Vec<(Origin, WireCell)>>,
    /// True if the last request to the store succeeded.
    pub(super) ok: bool,
}

impl StoreSync {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            next_load: Some(now),
            ok: true,
            ..Self::default()
        }
    }

    /// Queues changed cells of `origin` for the next write to the store.
    pub(crate) fn mark_dirty(&mut self, origin: Origin, keys: &[CellKey], now: Duration) {
        if !keys.is_empty() && origin != SUMS {
            self.dirty_since.get_or_insert(now);
            self.dirty.extend(keys.iter().map(|key| (origin, *key)));
        }
    }

    /// Returns true if cells of `origin` are queued.
    pub(crate) fn has_dirty(&self, origin: Origin) -> bool {
        let next = self.dirty.range((origin, (Slot::FIRST, i64::MIN))..).next();
        next.is_some_and(|(queued, _)| *queued == origin)
    }

    /// Removes the next cell to write from the queue.
    pub(crate) fn next_dirty(&mut self) -> Option<(Origin, CellKey)> {
        let after = self.written.map_or(Bound::Unbounded, Bound::Excluded);
        let mut next = self.dirty.range((after, Bound::Unbounded));
        let next = *next.next().or_else(|| self.dirty.first())?;
        self.dirty.remove(&next);
        self.written = Some(next);
        Some(next)
    }

    /// Schedules a load of the stored cells. Loads that are scheduled for other times remain.
    pub(crate) fn reload_at(&mut self, at: Duration) {
        self.next_load = Some(self.next_load.map_or(at, |next| next.min(at)));
        self.last_load = self.last_load.max(Some(at));
    }

    /// Records that this process was paused, and schedules a load of the usage that it has missed.
    pub(crate) fn note_pause(&mut self, now: Duration) {
        self.resumed_at = Some(now);
        // If a load caused the pause, wait for `next_refresh`, or loads would follow each other without end.
        self.reload_at(now.max(self.next_refresh));
    }

    /// Returns true if this process has just continued after a pause, so that its counts may be old.
    pub(crate) fn is_resuming(&self, now: Duration) -> bool {
        self.resumed_at.is_some_and(|at| now < at + REFRESH_EVERY)
    }

    /// Records a successful load. Loads that were scheduled for a time after it was requested stay scheduled.
    pub(crate) fn loaded(&mut self, now: Duration) {
        let asked = self.asked_load.take();
        let took = now.saturating_sub(
            asked
                .max(self.resumed_at)
                .filter(|_| asked.is_some())
                .unwrap_or(now),
        );
        self.next_refresh = now + REFRESH_EVERY.max(took * REFRESH_FACTOR);
        let is_open = |at: &Duration| asked.is_none_or(|asked| *at > asked);
        self.last_load = self.last_load.filter(is_open);
        self.next_load = self.next_load.filter(is_open).or(self.last_load);
    }

    /// Returns true if the last request to the store succeeded.
    pub(crate) fn is_ok(&self) -> bool {
        self.ok
    }

    /// Keeps cells from this node's disk until cluster time is known.
    pub(crate) fn keep(&mut self, cells: Vec<(Origin, WireCell)>) {
        self.kept.push(cells);
    }

    /// Takes the cells from local files that were waiting for cluster time to be known.
    pub(crate) fn take_kept(&mut self) -> Vec<Vec<(Origin, WireCell)>> {
        std::mem::take(&mut self.kept)
    }

    pub(crate) fn unflushed(&self) -> u64 {
        self.dirty.len() as u64
    }

    pub(crate) fn lag(&self, now: Duration) -> Duration {
        self.dirty_since
            .map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}
