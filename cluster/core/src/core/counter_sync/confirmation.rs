//! The counter operations for claims: it sets the claimed amounts, sends cells without delay, and tracks how
//! much of this node's usage all peers have acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use policy::{Counter, GrowthMark, Timestamp};

use crate::cell::Slot;
use crate::core::counter_sync::tracked_counter::TrackedCounter;
use crate::core::{CounterSync, LocalNode};
use crate::message::{BATCH_CELLS, CellBatch, Frame, WireCell};
use crate::origin::NodeKey;
use crate::replication::CellEncoder;

/// The most unacknowledged publications that are tracked per counter. Further ones are merged, which only
/// delays their confirmation.
const MAX_PUBLICATIONS: usize = 8;

/// For each counter, the updates that this node has published and some peer has not acknowledged. Each has
/// its version and a `GrowthMark`, the running total of what requests had added and released by then.
#[derive(Debug, Default)]
pub(super) struct Unacknowledged(BTreeMap<Slot, VecDeque<(u64, GrowthMark)>>);

impl Unacknowledged {
    pub(super) fn add(&mut self, slot: Slot, version: u64, mark: GrowthMark) {
        let publications = self.0.entry(slot).or_default();
        if publications.len() == MAX_PUBLICATIONS
            && let Some((later, other)) = publications.pop_back()
            && let Some(last) = publications.back_mut()
        {
            *last = (later, last.1.lower(other));
        }
        publications.push_back((version, mark));
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0.contains_key(&slot)
    }
}

impl CounterSync {
    /// Records that all peers have this node's cells up to `version`.
    pub(in crate::core) fn confirm_up_to(&mut self, version: u64) {
        self.unacknowledged.0.retain(|slot, publications| {
            let known = publications.partition_point(|(of, _)| *of <= version);
            let counter = self.counters.at(*slot).and_then(TrackedCounter::counter);
            // Use the lowest `GrowthMark`. Some peers may already have a later update, whose mark is lower if
            // reservations were released.
            let marks = publications.iter().skip(known.saturating_sub(1));
            let lowest = marks.map(|(_, mark)| *mark).reduce(GrowthMark::lower);
            if let Some((counter, lowest)) = counter.zip(lowest).filter(|_| known > 0) {
                counter.confirm(lowest);
            }
            publications.drain(..known);
            !publications.is_empty()
        });
    }

    /// Adds `amount` to the claimed sum of a counter. The returned slot stays valid until the claim is
    /// removed.
    pub(in crate::core) fn add_claim(&mut self, counter: &Arc<str>, amount: u64) -> Slot {
        let slot = self.slot(counter);
        if let Some(tracked) = self.counters.at_mut(slot) {
            tracked.change_claimed(0, amount.max(1));
        }
        slot
    }

    pub(in crate::core) fn remove_claim(&mut self, slot: Slot, amount: u64) {
        if let Some(tracked) = self.counters.at_mut(slot) {
            tracked.change_claimed(amount.max(1), 0);
        }
    }

    /// Returns the counters whose standing claims may have changed since the last call.
    pub(in crate::core) fn take_changed_queues(&mut self) -> Vec<Arc<Counter>> {
        std::mem::take(&mut self.changed_queues)
    }

    pub(in crate::core) fn text(&self, slot: Slot) -> Option<Arc<str>> {
        self.counters.text(slot).cloned()
    }

    /// Returns the known usage of a counter on all nodes, including reservations.
    pub(in crate::core) fn total(&self, slot: Slot, now: Timestamp) -> u64 {
        let counter = self.counters.at(slot).and_then(TrackedCounter::counter);
        counter.map_or(0, |counter| counter.total(now))
    }

    /// Sends this node's cells of these counters at once, bypassing the link's flow control. The batch
    /// advances no version, so normal replication sends the cells again.
    pub(in crate::core) fn send_ahead(
        &self,
        slots: &BTreeSet<Slot>,
        to: NodeKey,
        local: &mut LocalNode,
    ) {
        let sent = local.link(to).and_then(|link| link.sync.sent_version());
        let sent = sent.filter(|sent| *sent < self.published_version());
        let Some((sent, own)) = sent.zip(self.store.origin(self.me)) else {
            return;
        };
        let cells = slots.iter().flat_map(|slot| {
            let unsent = own.of(*slot).filter(|(_, state)| state.ver > sent);
            unsent.filter_map(|(epoch, state)| self.counters.encode((*slot, epoch), state))
        });
        let mut cells: Vec<WireCell> = cells.collect();
        cells.sort_unstable_by_key(|cell| cell.ver);
        for cells in cells.chunks(BATCH_CELLS) {
            let batch = CellBatch {
                origin: self.me,
                from_ver: 0,
                to_ver: 0,
                head: 0,
                cells: cells.to_vec(),
            };
            local.figures.cells_sent += cells.len() as u64;
            local.send(to, Frame::Cells(batch));
        }
    }
}
