//! The progress of sending one origin's cells to one peer.

use std::collections::VecDeque;
use std::time::Duration;

use crate::cell::{CellKey, CellState, OriginCells};
use crate::message::{CellBatch, WireCell};
use crate::origin::Origin;

/// The shortest interval between two rewinds, which resend all cells after the last acknowledged version.
const REWIND_EVERY: Duration = Duration::from_millis(200);

/// How far one origin's cells were sent to one peer.
#[derive(Debug, Default)]
pub(super) struct SendProgress {
    acked: u64,
    /// The version that the peer reaches once all sent batches have arrived.
    claimed: u64,
    /// The version of the last cell sent. It can be ahead of `claimed` until the origin's newest version is
    /// sent.
    cursor: u64,
    /// For each unacknowledged batch: the version that it reaches, and when it was sent.
    unacked_batches: VecDeque<(u64, Duration)>,
    rewound: Option<Duration>,
    /// The version at which sending ends: `u64::MAX` for own cells, and otherwise the newest version when the
    /// peer requested them.
    goal: u64,
    unversioned: Unversioned,
    /// True if the transfer of unversioned cells also includes the versioned ones, which may have grown
    /// since.
    whole: bool,
}

/// The progress of sending the cells without a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Unversioned {
    #[default]
    Done,
    After(Option<CellKey>),
}

#[derive(Debug)]
pub(super) struct NextBatch {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) head: u64,
    pub(super) cells: Vec<(CellKey, CellState)>,
}

impl SendProgress {
    /// Starts at `known`, the version that the peer has reached, and ends at `goal`.
    pub(super) fn between(known: u64, goal: u64) -> Self {
        Self {
            acked: known,
            claimed: known,
            cursor: known,
            goal,
            ..Self::default()
        }
    }

    /// Starts again from `known`, unless batches are in flight.
    pub(super) fn restart(&mut self, known: u64, goal: u64, unversioned: bool) {
        if self.unacked_batches.is_empty() {
            *self = Self {
                unversioned: self.unversioned,
                whole: self.whole,
                ..Self::between(known, goal)
            };
        }
        if unversioned && self.unversioned == Unversioned::Done {
            self.unversioned = Unversioned::After(None);
        }
    }

    /// Raises the version at which sending ends to at least `goal`.
    pub(super) fn extend_to(&mut self, goal: u64) {
        self.goal = self.goal.max(goal);
    }

    /// Schedules all cells to be sent in batches that advance no version.
    pub(super) fn send_whole(&mut self) {
        self.unversioned = Unversioned::After(None);
        self.whole = true;
    }

    pub(super) fn acked_to(&self) -> u64 {
        self.acked
    }

    pub(super) fn cursor(&self) -> u64 {
        self.cursor
    }

    pub(super) fn in_flight(&self) -> usize {
        self.unacked_batches.len()
    }

    pub(super) fn has_more(&self, cells: &OriginCells) -> bool {
        self.claimed < cells.seen().min(self.goal)
    }

    pub(super) fn unversioned_done(&self) -> bool {
        self.unversioned == Unversioned::Done
    }

    /// Returns true if there is anything left to send or to be acknowledged.
    pub(super) fn is_wanted(&self, cells: Option<&OriginCells>) -> bool {
        cells.is_some_and(|cells| {
            self.has_more(cells) || !self.unacked_batches.is_empty() || !self.unversioned_done()
        })
    }

    /// Returns the next batch. Its `to` reaches `head`, the version up to which this node has all cells, only
    /// once all newer cells were sent. A cell with a version beyond `head` may have replaced one below it.
    pub(super) fn next(&mut self, cells: &OriginCells, most: usize) -> NextBatch {
        let head = cells.seen();
        let from = self.claimed;
        let mut some: Vec<_> = cells.newer(self.cursor).take(most + 1).collect();
        let more = some.len() > most;
        some.truncate(most);
        let last = some.last().map_or(self.cursor, |(_, state)| state.ver);
        let to = if more { last.min(head - 1) } else { head };
        self.cursor = if more { last } else { head };
        self.claimed = to.max(from);
        NextBatch {
            from,
            to: self.claimed,
            head,
            cells: some,
        }
    }

    pub(super) fn note_sent(&mut self, to: u64, now: Duration) {
        self.unacked_batches.push_back((to, now));
    }

    /// Returns the next cells without a version. Empty once all were sent.
    pub(super) fn next_unversioned(
        &mut self,
        cells: &OriginCells,
        most: usize,
    ) -> Vec<(CellKey, CellState)> {
        let Unversioned::After(after) = self.unversioned else {
            return Vec::new();
        };
        let some = cells.page(after, most, self.whole);
        self.unversioned = match some.last() {
            Some((key, _)) if some.len() == most => Unversioned::After(Some(*key)),
            _ => Unversioned::Done,
        };
        some
    }

    /// Creates a batch that advances no version. `head` is the version that the sender has reached.
    pub(super) fn batch_without_claim(
        &self,
        origin: Origin,
        head: u64,
        cells: Vec<WireCell>,
    ) -> CellBatch {
        CellBatch {
            origin,
            from_ver: self.claimed,
            to_ver: self.claimed,
            head,
            cells,
        }
    }

    /// Handles the acknowledgement of all versions up to `ver`, and returns the longest time that an
    /// acknowledged batch took. An acknowledgement without progress means that the peer noticed a gap, so the
    /// sender rewinds to `ver`, even if that is below the previous acknowledgement.
    pub(super) fn acked(&mut self, ver: u64, now: Duration) -> Option<Duration> {
        if ver <= self.acked {
            if !self.unacked_batches.is_empty() {
                self.acked = ver;
                self.rewind(now);
            }
            return None;
        }
        self.acked = ver;
        let mut took = None;
        while let Some((to, sent)) = self.unacked_batches.front().copied() {
            if to > ver {
                break;
            }
            self.unacked_batches.pop_front();
            took = took.max(Some(now.saturating_sub(sent)));
        }
        if self.claimed < ver {
            self.claimed = ver;
            self.cursor = self.cursor.max(ver);
        }
        took
    }

    /// How long the oldest unacknowledged batch has been in flight.
    pub(super) fn waiting(&self, now: Duration) -> Option<Duration> {
        let (_, sent) = self.unacked_batches.front()?;
        Some(now.saturating_sub(*sent))
    }

    /// Rewinds if the oldest batch has been in flight for `patience` or longer, and then returns its age.
    pub(super) fn give_up_waiting(
        &mut self,
        patience: Duration,
        now: Duration,
    ) -> Option<Duration> {
        let waited = self.waiting(now)?;
        if waited < patience {
            return None;
        }
        self.rewind(now);
        Some(waited)
    }

    fn rewind(&mut self, now: Duration) {
        if self
            .rewound
            .is_some_and(|last| now.saturating_sub(last) < REWIND_EVERY)
        {
            return;
        }
        self.rewound = Some(now);
        self.unacked_batches.clear();
        self.claimed = self.acked;
        self.cursor = self.acked;
    }
}
