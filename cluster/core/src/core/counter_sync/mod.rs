//! Synchronizes counters: publishes this node's usage as cells, and merges the cells of others.

mod attribution;
pub(super) mod cell_expiry;
pub(super) mod quota_usage;
pub(super) mod state;
pub(super) mod tracked_counter;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cell::{MOST_CELLS, Merged, Slot};
use crate::core::limits::limit_state::LimitState;
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Effect, Now};
use crate::enforcement;
use crate::message::{CellBatch, Frame, WireCell};
use crate::origin::{NodeKey, Origin};

/// How long after its last change a node sends empty batches, so that the others do not mistake its
/// silence for unreported usage.
const STILL_SAYING: Duration = Duration::from_millis(1_500);

/// A process that was heard this recently over its own link reports its cells itself.
const SPEAKING: Duration = Duration::from_secs(2);

// === impl Core ===

impl Core {
    /// Publishes and sends the counters that are due.
    pub(super) fn sync_cells(&mut self, now: Now) {
        self.counter_sync.collect(now.wall);
        let urgent = self.counter_sync.table.take_urgent();
        let due = now.mono >= self.counter_sync.next_sync;
        let first = std::mem::take(&mut self.counter_sync.first);
        if due || urgent || first {
            self.publish_due(due, now);
        }
        if due {
            self.counter_sync.next_sync = now.mono + self.config.sync_interval;
            let live = self.live_origins();
            self.counter_sync.sweep(self.config.me, &live, now.wall);
        }
        self.pump(now);
        self.send_keepalives(now);
    }

    /// Publishes and sends all counters that changed.
    pub(super) fn publish_all(&mut self, now: Now) {
        self.counter_sync.collect(now.wall);
        let dirty: Vec<Slot> = self.counter_sync.dirty.iter().copied().collect();
        for slot in dirty {
            let (keys, _) = self.counter_sync.publish(self.config.me, slot, now);
            self.store_sync.mark_dirty(self.config.me, &keys, now.mono);
            self.record_quota_usage(&keys);
        }
        self.pump(now);
    }

    fn publish_due(&mut self, on_time: bool, now: Now) {
        let nodes = self.timing(now.mono).nodes;
        let dirty: Vec<Slot> = self.counter_sync.dirty.iter().copied().collect();
        for slot in dirty {
            if self.is_due(slot, on_time, nodes, now) {
                let (keys, grown) = self.counter_sync.publish(self.config.me, slot, now);
                if !keys.is_empty() {
                    self.counter_sync.last_published = Some(now.mono);
                }
                if let Some(tracked) = self.counter_sync.counters.at_mut(slot)
                    && let Some(limited) = tracked.limited()
                {
                    limited.add_own(grown, now.mono);
                }
                self.counter_sync.stale.insert(slot);
                self.store_sync.mark_dirty(self.config.me, &keys, now.mono);
                self.record_quota_usage(&keys);
            }
        }
    }

    fn is_due(&self, slot: Slot, on_time: bool, nodes: u64, now: Now) -> bool {
        let Some(tracked) = self.counter_sync.counters.at(slot) else {
            return true;
        };
        let Some(counter) = &tracked.counter else {
            return true;
        };
        let Some(published_at) = tracked.published_at else {
            return true;
        };
        if tracked.frees_last_slot(now.wall) {
            return true;
        }
        let limit = tracked.limit_state().map(LimitState::limit);
        let total = counter.total(now.wall);
        let base = self.config.sync_interval;
        let interval = enforcement::publish_interval(base, total, limit, nodes);
        // Rounds are not exact to the millisecond.
        if on_time && now.mono + base / 2 >= published_at + interval {
            return true;
        }
        let unsent = counter
            .own_total(now.wall)
            .saturating_sub(tracked.published);
        limit.is_some_and(|limit| unsent >= enforcement::trigger(limit, total, nodes))
    }

    /// Sends as many cells as each link accepts.
    pub(super) fn pump(&mut self, now: Now) {
        let knows =
            self.ready.is_caught_up() || !self.ready.has_no_counts() && !self.is_locked_out();
        for peer in self.peers.values_mut() {
            let Some(link) = peer.link_mut() else {
                continue;
            };
            link.sync.resend_overdue(now.mono);
            let batches = link.sync.pump(
                &self.counter_sync.store,
                &self.counter_sync.counters,
                now.mono,
            );
            if !batches.is_empty() {
                link.note_sent();
            }
            for mut batch in batches {
                if link.protocol() < 2 {
                    batch.cells.iter_mut().for_each(|cell| cell.held = 0);
                }
                self.figures.batches_sent += 1;
                self.figures.cells_sent += batch.cells.len() as u64;
                self.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::Cells(batch),
                });
            }
            // A node without counts of its own has nothing complete to offer.
            if knows && link.sync.take_caught_up() {
                self.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::CaughtUp,
                });
            }
            let acks = link.sync.take_acks(&self.counter_sync.store);
            if !acks.is_empty() {
                self.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::Ack(acks),
                });
            }
        }
    }

    /// Sends empty batches for some time after the last change.
    fn send_keepalives(&mut self, now: Now) {
        let counter_sync = &mut self.counter_sync;
        let Some(last) = counter_sync.last_published else {
            return;
        };
        let quiet = now.mono.saturating_sub(last);
        if now.mono < counter_sync.next_nothing
            || quiet < self.config.sync_interval
            || quiet > STILL_SAYING
        {
            return;
        }
        counter_sync.next_nothing = now.mono + self.config.sync_interval;
        let links = self.peers.values_mut().filter_map(Peer::link_mut);
        for link in links {
            if let Some(batch) = link
                .sync
                .empty_batch(&counter_sync.store)
                .filter(|_| link.sync.is_open())
            {
                link.note_sent();
                self.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::Cells(batch),
                });
            }
        }
    }

    /// Merges a batch from the node `from`.
    pub(super) fn on_cells(&mut self, from: NodeKey, batch: &CellBatch, now: Now) {
        self.figures.batches_received += 1;
        self.figures.cells_received += batch.cells.len() as u64;
        let origin = batch.origin;
        if origin == self.config.me {
            // Only this process knows its own cells.
            return;
        }
        if origin.node != from && self.reports_directly(origin, now) {
            // The batch is acknowledged, so that it is not sent again, but not merged.
            if let Some(link) = self.link_mut(from) {
                link.sync.declined(batch);
            }
            return;
        }
        let first_hand = self
            .link(from)
            .is_some_and(|link| link.origin() == origin && link.is_caught_up());
        for cell in &batch.cells {
            match self.counter_sync.merge(origin, cell, now.wall) {
                Ok(Some((slot, grown))) if first_hand && grown > 0 => {
                    if let Some(tracked) = self.counter_sync.counters.at_mut(slot)
                        && let Some(limited) = tracked.limited()
                    {
                        limited.add_other(from, grown, now.mono);
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(Merged::Expired) => self.figures.cells_stale += 1,
                Err(refused) => self.cell_refused(refused),
            }
        }
        let seen = self.counter_sync.store.seen(origin);
        let Some(link) = self.peers.get_mut(&from).and_then(Peer::link_mut) else {
            return;
        };
        let received = link.sync.received(batch, seen);
        self.figures.gaps += u64::from(received.gap);
        if let Some(seen) = received.seen {
            self.counter_sync.store.advance(origin, seen);
        }
        self.mark_adopted_cells(origin, &batch.cells, now);
    }

    /// Merges cells with which those of an earlier process are complete up to a version.
    pub(super) fn merge_cells_up_to(
        &mut self,
        origin: Origin,
        cells: &[WireCell],
        version: u64,
        now: Now,
    ) {
        let mut is_complete = true;
        for cell in cells {
            if let Err(refused @ (Merged::Refused | Merged::Ahead)) =
                self.counter_sync.merge(origin, cell, now.wall)
            {
                is_complete = false;
                self.cell_refused(refused);
            }
        }
        if is_complete {
            self.counter_sync.store.advance(origin, version);
        }
    }

    /// Returns true if a process reports its cells itself, so that those from other nodes are
    /// ignored.
    pub(super) fn reports_directly(&self, origin: Origin, now: Now) -> bool {
        self.link(origin.node)
            .is_some_and(|link| link.origin() == origin && link.silent_for(now.mono) < SPEAKING)
    }

    /// Merges the cells of the store.
    pub(super) fn on_stored_cells(&mut self, cells: &[(Origin, WireCell)], now: Now) {
        let me = self.config.me;
        let mut grown = BTreeSet::new();
        for (origin, cell) in cells.iter().filter(|(origin, _)| *origin != me) {
            match self.counter_sync.merge(*origin, cell, now.wall) {
                Err(refused @ (Merged::Refused | Merged::Ahead)) => self.cell_refused(refused),
                Ok(Some(_)) if origin.node == me.node => drop(grown.insert(*origin)),
                _ => {}
            }
        }
        let links = self.peers.values_mut();
        for link in links.filter_map(Peer::link_mut) {
            for origin in &grown {
                link.sync
                    .on_predecessor_updated(*origin, &self.counter_sync.store);
            }
        }
    }

    fn cell_refused(&mut self, why: Merged) {
        if why == Merged::Ahead {
            self.figures.cells_ahead += 1;
            return;
        }
        self.figures.cells_refused += 1;
        if !std::mem::replace(&mut self.counter_sync.refused, true) {
            tracing::error!(
                most = MOST_CELLS,
                "too many counters from other nodes: new ones are ignored; use fewer limits"
            );
        }
    }
}
