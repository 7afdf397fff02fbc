//! Replicates cells over one link by anti-entropy with version vectors.
//!
//! - A peer never acknowledges a version before it has all cells up to it.
//! - Lost cells are sent again, starting from the last acknowledgement.
//! - A slow peer gets fewer and newer cells instead of a backlog.
//! - A batch after a gap is merged but not acknowledged, which makes the sender go back.
//!
//! For example, a sender has batches for the versions 0 to 10, 10 to 20 and 20 to 30, and the second is lost.
//! The receiver merges the third but acknowledges only 10, so the sender resends the cells after version 10.

mod lag;
mod send_progress;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) use self::lag::WindowMax;
use self::send_progress::SendProgress;
use crate::cell::{CellKey, CellState, CellStore};
use crate::fold::{Folded, TOTALS};
use crate::message::{BATCH_CELLS, CellBatch, WireCell};
use crate::origin::Origin;
use crate::sums::SUMS;

/// Most unacknowledged batches of one origin.
const MAX_UNACKNOWLEDGED_BATCHES: usize = 8;

/// The most batches that advance no version which one call of `pump` sends per origin. They are never
/// acknowledged, so [`MAX_UNACKNOWLEDGED_BATCHES`] does not bound them.
const UNCLAIMED_BATCHES: usize = 1;

/// The most origins whose cells are relayed over one link.
pub(crate) const MAX_RELAYED_ORIGINS: usize = 8;
const RELAYED_FOR: Duration = Duration::from_secs(2);

/// Converts a cell to its form on the wire.
pub(crate) trait CellEncoder {
    /// Returns `None` if the cell's counter was removed meanwhile.
    fn encode(&self, key: CellKey, state: CellState) -> Option<WireCell>;
}

/// The effect of a received batch on the sequence of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchReceipt {
    /// True if an earlier batch of this origin is missing.
    pub(crate) gap: bool,
    /// The version up to which all cells of the origin have arrived, if this batch completed it.
    pub(crate) seen: Option<u64>,
}

/// The replication state of one link, in both directions.
#[derive(Debug)]
pub(crate) struct LinkSync {
    me: Origin,
    peer: Origin,
    out: BTreeMap<Origin, SendProgress>,
    /// For each origin, the version up to which batches arrived without a gap. It may be ahead of the
    /// `CellStore`.
    chained: BTreeMap<Origin, u64>,
    /// Versions of batches that were acknowledged but not merged, so that they are not sent again.
    declined: BTreeMap<Origin, u64>,
    to_ack: BTreeSet<Origin>,
    /// True once the peer's first digest has arrived. Nothing is sent before.
    asked: bool,
    /// Origins that the first digest requested and that are not completely sent yet.
    first: BTreeSet<Origin>,
    /// Origins to which the peer has no link. Their cells are forwarded until `relayed_until`.
    relayed: Vec<Origin>,
    relayed_until: Duration,
    has_sent_caught_up: bool,
    lag: WindowMax,
    /// The processes whose usage the peer's next sums include.
    pub(crate) summed: Option<BTreeSet<Origin>>,
}

impl LinkSync {
    pub(crate) fn new(me: Origin, peer: Origin) -> Self {
        Self {
            me,
            peer,
            out: BTreeMap::new(),
            chained: BTreeMap::new(),
            declined: BTreeMap::new(),
            to_ack: BTreeSet::new(),
            asked: false,
            first: BTreeSet::new(),
            relayed: Vec::new(),
            relayed_until: Duration::ZERO,
            has_sent_caught_up: false,
            lag: WindowMax::default(),
            summed: None,
        }
    }

    /// Handles the peer's digest: schedules the cells that it lacks.
    pub(crate) fn digest(&mut self, has: &[(Origin, u64)], store: &CellStore) {
        let mut has: BTreeMap<Origin, u64> = has.iter().copied().collect();
        if has
            .get(&self.me)
            .is_some_and(|ver| *ver > store.seen(self.me))
        {
            // The peer reports a version that this process has not published, so ignore it and send all own
            // cells.
            has.remove(&self.me);
        }
        let first = !std::mem::replace(&mut self.asked, true);
        for (origin, cells) in store.origins() {
            // Skip the peer's own cells, and origins without cells, which the peer may have removed already.
            if origin == self.peer || origin != self.me && cells.is_empty() {
                continue;
            }
            let known = has.get(&origin).copied();
            if origin == self.me && !first {
                // Own cells are sent continuously, and the digest is older than the batches in
                // flight.
                continue;
            }
            let versioned = cells.seen() > known.unwrap_or(0);
            let unversioned = known.is_none() && !cells.page(None, 1, false).is_empty();
            // Totals, sums and the cells of this node's earlier processes can grow without a new version, so
            // send them all.
            let grows = self.is_predecessor(origin) || origin == TOTALS || origin == SUMS;
            let past = first && grows && !cells.is_empty();
            if !versioned && !unversioned && !past {
                continue;
            }
            let out = self.out.entry(origin).or_default();
            let goal = if origin == self.me {
                u64::MAX
            } else {
                cells.seen()
            };
            out.restart(known.unwrap_or(0), goal, unversioned);
            if past {
                out.send_whole();
            }
            if first {
                self.first.insert(origin);
            }
        }
        if first {
            let known = has.get(&self.me).copied().unwrap_or(0);
            self.out
                .entry(self.me)
                .or_insert_with(|| SendProgress::between(known, u64::MAX));
        }
    }

    /// Handles the peer's request to forward the cells of origins from these versions on.
    pub(crate) fn relay(&mut self, wanted: &[(Origin, u64)], now: Duration) {
        self.relayed.clear();
        self.relayed_until = now + RELAYED_FOR;
        for (origin, known) in wanted.iter().take(MAX_RELAYED_ORIGINS) {
            if self.asked && ![self.me, self.peer].contains(origin) {
                self.relayed.push(*origin);
                let out = self.out.entry(*origin);
                out.or_insert_with(|| SendProgress::between(*known, *known));
            }
        }
    }

    /// Sends the cells from version `known` to `head` of an earlier process of this node, which has no links.
    pub(crate) fn forward(&mut self, origin: Origin, known: u64, head: u64) {
        if self.asked {
            let out = self.out.entry(origin);
            out.or_insert_with(|| SendProgress::between(known, known))
                .extend_to(head);
        }
    }

    /// Sends all cells of an ended process again, because this node has found larger ones in its own
    /// files. Such cells change without a new version.
    pub(crate) fn send_again(&mut self, origin: Origin, store: &CellStore) {
        if self.asked
            && ![self.me, self.peer].contains(&origin)
            && let Some(cells) = store.origin(origin)
        {
            let out = self.out.entry(origin);
            out.or_insert_with(|| SendProgress::between(cells.seen(), cells.seen()))
                .send_whole();
        }
    }

    /// Forgets which versions have arrived from ended processes whose usage is now folded into totals.
    pub(crate) fn forget(&mut self, folded: &Folded) {
        self.chained.retain(|origin, _| !folded.contains(*origin));
    }

    fn is_predecessor(&self, origin: Origin) -> bool {
        origin.node == self.me.node && origin != self.me
    }

    /// Returns the batches of cells to send now. Those with this node's own cells come last.
    pub(crate) fn pump(
        &mut self,
        store: &CellStore,
        encoder: &impl CellEncoder,
        now: Duration,
    ) -> Vec<CellBatch> {
        let mut batches = Vec::new();
        if now >= self.relayed_until {
            self.relayed.clear();
        }
        for (origin, out) in &mut self.out {
            let Some(cells) = store.origin(*origin) else {
                continue;
            };
            if self.relayed.contains(origin) {
                out.extend_to(cells.seen());
            }
            for _ in 0..UNCLAIMED_BATCHES {
                let some = out.next_unversioned(cells, BATCH_CELLS);
                if some.is_empty() {
                    break;
                }
                let some = encode_cells(encoder, some);
                batches.push(out.batch_without_claim(*origin, cells.seen(), some));
            }
            let mut unclaimed = 0;
            while out.has_more(cells)
                && out.in_flight() < MAX_UNACKNOWLEDGED_BATCHES
                && unclaimed < UNCLAIMED_BATCHES
            {
                let next = out.next(cells, BATCH_CELLS);
                let cells = encode_cells(encoder, next.cells);
                batches.push(CellBatch {
                    origin: *origin,
                    from_ver: next.from,
                    to_ver: next.to,
                    head: next.head,
                    cells,
                });
                if next.to > next.from {
                    out.note_sent(next.to, now);
                } else {
                    unclaimed += 1;
                }
            }
            if !out.has_more(cells) && out.unversioned_done() {
                self.first.remove(origin);
            }
        }
        let me = self.me;
        batches.sort_by_key(|batch| batch.origin == me);
        self.out.retain(|origin, out| {
            *origin == me || self.relayed.contains(origin) || out.is_wanted(store.origin(*origin))
        });
        // Stop waiting for origins whose cells have all expired in the meantime.
        let out = &self.out;
        self.first.retain(|origin| out.contains_key(origin));
        batches
    }

    /// Returns true once, when everything that the peer's first digest requested has been sent.
    pub(crate) fn take_caught_up(&mut self) -> bool {
        let now = self.asked && self.first.is_empty() && !self.has_sent_caught_up;
        self.has_sent_caught_up |= now;
        now
    }

    /// Records the versions of a received batch. Its cells are merged even after a gap.
    pub(crate) fn received(&mut self, batch: &CellBatch, seen: u64) -> BatchReceipt {
        let chained = self.chained.get(&batch.origin).copied().unwrap_or(0);
        let have = chained.max(seen);
        let gap = batch.from_ver > have;
        let claims = batch.to_ver > batch.from_ver;
        if claims {
            self.to_ack.insert(batch.origin);
        }
        if gap {
            return BatchReceipt { gap, seen: None };
        }
        let have = have.max(batch.to_ver);
        if claims {
            self.chained.insert(batch.origin, have);
        }
        let complete = have >= batch.head && batch.head > seen;
        BatchReceipt {
            gap,
            seen: complete.then_some(batch.head),
        }
    }

    /// Acknowledges a batch whose cells are not merged, because another link delivers them. A later
    /// transfer of that origin has to start from the beginning.
    pub(crate) fn declined(&mut self, batch: &CellBatch) {
        if batch.to_ver > batch.from_ver {
            self.declined.insert(batch.origin, batch.to_ver);
            self.to_ack.insert(batch.origin);
        }
    }

    /// Returns the pending acknowledgements.
    pub(crate) fn take_acks(&mut self, store: &CellStore) -> Vec<(Origin, u64)> {
        let declined = std::mem::take(&mut self.declined);
        std::mem::take(&mut self.to_ack)
            .into_iter()
            .map(|origin| {
                let of = |known: &BTreeMap<Origin, u64>| known.get(&origin).copied().unwrap_or(0);
                let known = of(&self.chained).max(of(&declined));
                (origin, known.max(store.seen(origin)))
            })
            .collect()
    }

    pub(crate) fn acked(&mut self, origin: Origin, ver: u64, now: Duration) {
        if let Some(out) = self.out.get_mut(&origin)
            && let Some(took) = out.acked(ver, now)
        {
            self.lag.add(took, now);
        }
    }

    /// Rewinds to the last acknowledged version of each origin whose next acknowledgement is overdue.
    pub(crate) fn resend_overdue(&mut self, now: Duration) {
        let patience = Duration::from_secs(1).max(self.lag.largest(now) * 2);
        for out in self.out.values_mut() {
            if let Some(late) = out.give_up_waiting(patience, now) {
                self.lag.add(late, now);
            }
        }
    }

    /// Returns the longest recent time from sending a batch to its acknowledgement. A batch in flight counts
    /// once it has taken longer than that.
    pub(crate) fn lag(&self, now: Duration) -> Option<Duration> {
        let waiting = self.out.get(&self.me).and_then(|out| out.waiting(now));
        match self.lag.known(now) {
            None => waiting,
            Some(lag) => Some(lag.max(waiting.unwrap_or_default())),
        }
    }

    /// Like [`Self::lag`], but without batches in flight. Zero if none was ever acknowledged.
    pub(crate) fn usual_lag(&self, now: Duration) -> Duration {
        self.lag.largest(now)
    }

    /// Returns the version up to which this process's cells were sent; `None` before the peer's first digest.
    pub(crate) fn sent_version(&self) -> Option<u64> {
        self.out.get(&self.me).map(SendProgress::cursor)
    }

    /// Number of versions of this process's cells that the peer has not acknowledged.
    pub(crate) fn unacked(&self, head: u64) -> u64 {
        let acked = self.out.get(&self.me).map_or(0, SendProgress::acked_to);
        head.saturating_sub(acked)
    }
}

fn encode_cells(encoder: &impl CellEncoder, cells: Vec<(CellKey, CellState)>) -> Vec<WireCell> {
    cells
        .into_iter()
        .filter_map(|(key, state)| encoder.encode(key, state))
        .collect()
}
