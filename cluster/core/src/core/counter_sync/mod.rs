//! Synchronizes counters: publishes this node's usage as cells, and merges the cells of others.
//!
//! Requests only change atomics. Each tick collects the changed counters, and writes those that are due to
//! this process's cells under a new version. A counter is due after the sync interval, or at once when it has
//! grown by its trigger. A peer's cell changes the local counter by its difference from the previous version,
//! so usage counts once however often it arrives.
//!
//! For example, 3 nodes have 30,000 tokens left, so the trigger is 30,000 / 100 / 3 = 100 tokens. A request
//! of 40 tokens waits for the interval, and one of 150 is sent in the next tick.

mod attribution;
pub(super) mod cell_expiry;
mod confirmation;
pub(super) mod quota_usage;
pub(super) mod state;
mod sums;
mod totals;
pub(super) mod tracked_counter;

use crate::cell::CellKey;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::cell::{MAX_ORIGINS, Merged, Slot};
use crate::core::limits::timing;
use crate::core::peer_links::peer::Peer;
use crate::core::{
    Core, CounterSync, Effect, HeartbeatTable, LocalNode, Now, StartupState, StoreSync,
};
use crate::enforcement;
use crate::fold::TOTALS;
use crate::message::{CAP_FOLDS, CellBatch, Frame, WireCell};
use crate::origin::{NodeKey, Origin};
use crate::sums::SUMS;

/// If a process sent data over its own link within this time, copies of its cells from other nodes are
/// ignored.
const DIRECT_REPORT_WINDOW: Duration = Duration::from_secs(2);

impl Core {
    /// Publishes and sends the counters that are due.
    pub(super) fn sync_cells(&mut self, now: Now) {
        self.counter_sync.collect(now.wall);
        let urgent = self.counter_sync.table.take_urgent();
        let due = now.mono >= self.counter_sync.next_sync;
        let is_due_now = std::mem::take(&mut self.counter_sync.is_due_now);
        if due || urgent || is_due_now {
            self.publish_due(due, now);
        }
        if due {
            self.counter_sync.next_sync = now.mono + self.local.config.sync_interval;
            self.counter_sync.note_live(&self.local);
            if self.counter_sync.take_room_for_refused() {
                self.resync_all(now);
            }
            let live = self.local.live_origins();
            self.counter_sync
                .sweep(self.local.config.me, &live, now.wall);
        }
        self.counter_sync
            .pump(now, &self.ready, &self.heartbeats, &mut self.local);
    }

    /// Publishes and sends all counters that changed.
    pub(super) fn publish_all(&mut self, now: Now) {
        self.counter_sync.collect(now.wall);
        let dirty: Vec<Slot> = self.counter_sync.dirty.iter().copied().collect();
        for slot in dirty {
            let (keys, _) = self.counter_sync.publish(self.local.config.me, slot, now);
            self.persist(&keys, now);
        }
        self.counter_sync
            .pump(now, &self.ready, &self.heartbeats, &mut self.local);
    }

    /// Queues cells that were just published for the store and for the local log.
    fn persist(&mut self, keys: &[CellKey], now: Now) {
        let local = &self.local;
        self.store_sync.mark_dirty(local.config.me, keys, now.mono);
        self.partition
            .record_quota_usage(keys, &mut self.cell_log, &mut self.counter_sync, local);
    }

    fn publish_due(&mut self, on_time: bool, now: Now) {
        let nodes = timing(now.mono, &self.clock, &self.local).nodes;
        let dirty: Vec<Slot> = self.counter_sync.dirty.iter().copied().collect();
        for slot in dirty {
            if self
                .counter_sync
                .is_due(slot, on_time, nodes, now, &self.local)
            {
                self.publish_counter(slot, now);
            }
        }
    }

    /// Publishes and sends these counters, whether or not they are due.
    pub(super) fn publish_now(&mut self, slots: &BTreeSet<Slot>, now: Now) {
        let before = self.counter_sync.published_version();
        for slot in slots {
            self.publish_counter(*slot, now);
        }
        if self.counter_sync.published_version() > before {
            self.counter_sync
                .pump(now, &self.ready, &self.heartbeats, &mut self.local);
        }
    }

    fn publish_counter(&mut self, slot: Slot, now: Now) {
        let (keys, grown) = self.counter_sync.publish(self.local.config.me, slot, now);
        if let Some(limited) = self.counter_sync.limit_mut(slot) {
            limited.add_own(grown, now.mono);
        }
        self.counter_sync.stale.insert(slot);
        self.persist(&keys, now);
    }
}

impl CounterSync {
    fn is_due(&self, slot: Slot, on_time: bool, nodes: u64, now: Now, local: &LocalNode) -> bool {
        let Some(tracked) = self.counters.at(slot) else {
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
        let limit = tracked.limit();
        let total = counter.total(now.wall);
        let base = local.config.sync_interval;
        let interval = enforcement::publish_interval(base, total, limit, nodes);
        // Allow half an interval of slack, because sync rounds do not run at exact times.
        if on_time && now.mono + base / 2 >= published_at + interval {
            return true;
        }
        let unsent = counter.unpublished();
        limit.is_some_and(|limit| unsent >= enforcement::trigger(limit, total, nodes))
    }

    /// Sends as many cells as each link accepts.
    pub(super) fn pump(
        &self,
        now: Now,
        ready: &StartupState,
        heartbeats: &HeartbeatTable,
        local: &mut LocalNode,
    ) {
        let knows =
            ready.is_caught_up() || !ready.has_no_counts() && !heartbeats.is_locked_out(ready);
        for peer in local.peers.values_mut() {
            let Some(link) = peer.link_mut() else {
                continue;
            };
            link.sync.resend_overdue(now.mono);
            let batches = link.sync.pump(&self.store, &self.counters, now.mono);
            if !batches.is_empty() {
                link.note_sent();
            }
            for batch in batches {
                local.figures.cells_sent += batch.cells.len() as u64;
                let send = |frame| Effect::Frame {
                    link: link.id(),
                    frame,
                };
                if batch.origin == SUMS {
                    let frames = self.frames_of_sums(batch, link.hello().caps);
                    local.effects.extend(frames.into_iter().map(send));
                } else {
                    local.effects.push(send(Frame::Cells(batch)));
                }
            }
            // Send `CaughtUp` only if this node has loaded counts itself. Otherwise the peer would serve
            // without them.
            if knows && link.sync.take_caught_up() {
                local.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::CaughtUp,
                });
            }
            let acks = link.sync.take_acks(&self.store);
            if !acks.is_empty() {
                local.effects.push(Effect::Frame {
                    link: link.id(),
                    frame: Frame::Ack(acks),
                });
            }
        }
    }

    /// Merges a batch from the node `from`.
    pub(super) fn on_cells(
        &mut self,
        from: NodeKey,
        batch: &CellBatch,
        now: Now,
        store_sync: &mut StoreSync,
        local: &mut LocalNode,
    ) {
        local.figures.cells_received += batch.cells.len() as u64;
        let origin = batch.origin;
        if origin == local.config.me {
            // Ignore copies of this process's own cells, because it alone is their authority.
            return;
        }
        if origin == SUMS {
            if let Some(processes) = local.link(from).and_then(|link| link.sync.summed.as_ref()) {
                self.merge_sums(processes, batch.cells.iter(), now.wall);
            }
            return;
        }
        // Version 0.5 forwards totals without saying which processes they include.
        let has_set = local
            .link(from)
            .is_some_and(|link| link.hello().caps & CAP_FOLDS != 0);
        if origin.node != from && local.reports_directly(origin, now)
            || self.folded.contains(origin)
            || origin == TOTALS && !has_set
        {
            // The batch is acknowledged, so that it is not sent again, but not merged.
            if let Some(link) = local.link_mut(from) {
                link.sync.declined(batch);
            }
            return;
        }
        let first_hand = local
            .link(from)
            .is_some_and(|link| link.origin() == origin && link.is_caught_up());
        for cell in &batch.cells {
            match self.merge(origin, cell, now.wall) {
                Ok(Some((slot, grown))) if first_hand && grown > 0 => {
                    if let Some(tracked) = self.counters.at_mut(slot)
                        && let Some(limited) = tracked.limited()
                    {
                        limited.add_other(from, grown, now.mono);
                    }
                }
                Ok(_) | Err(Merged::Expired) => {}
                Err(refused) => self.cell_refused(refused, local),
            }
        }
        let seen = self.store.seen(origin);
        let Some(link) = local.link_mut(from) else {
            return;
        };
        let received = link.sync.received(batch, seen);
        local.figures.gaps += u64::from(received.gap);
        if let Some(seen) = received.seen {
            self.store.advance(origin, seen);
        }
        store_sync.mark_adopted_cells(origin, &batch.cells, now, self);
    }

    /// Merges cells of an earlier process of this node. If none is rejected, they are complete up to
    /// `version`.
    pub(super) fn merge_cells_up_to(
        &mut self,
        origin: Origin,
        cells: &[WireCell],
        version: u64,
        now: Now,
        local: &mut LocalNode,
    ) {
        let mut is_complete = true;
        for cell in cells {
            if let Err(refused @ (Merged::Refused | Merged::Ahead)) =
                self.merge(origin, cell, now.wall)
            {
                is_complete = false;
                self.cell_refused(refused, local);
            }
        }
        if is_complete {
            self.store.advance(origin, version);
        }
    }

    /// Merges cells that were read from the store or from a local file.
    pub(super) fn on_stored_cells(
        &mut self,
        cells: &[(Origin, WireCell)],
        now: Now,
        local: &mut LocalNode,
    ) {
        let me = local.config.me;
        let mut grown = BTreeSet::new();
        for (origin, cell) in cells.iter().filter(|(origin, _)| *origin != me) {
            match self.merge(*origin, cell, now.wall) {
                Err(refused @ (Merged::Refused | Merged::Ahead)) => {
                    self.cell_refused(refused, local)
                }
                Ok(Some(_)) if origin.node == me.node => drop(grown.insert(*origin)),
                _ => {}
            }
        }
        let links = local.peers.values_mut();
        for link in links.filter_map(Peer::link_mut) {
            for origin in &grown {
                link.sync.send_again(*origin, &self.store);
            }
        }
    }

    fn cell_refused(&mut self, why: Merged, local: &mut LocalNode) {
        if why == Merged::Ahead {
            local.figures.cells_ahead += 1;
            return;
        }
        local.figures.cells_refused += 1;
        self.summed.needs_load = true;
        if !std::mem::replace(&mut self.refused, true) {
            tracing::error!(
                max_cells = self.store.capacity(),
                max_processes = MAX_ORIGINS,
                "the counter table is full: further usage of other nodes counts late, through the store"
            );
        }
    }
}

impl LocalNode {
    /// Returns true if a process sends its cells over its own link, so that copies from other nodes are
    /// ignored.
    pub(super) fn reports_directly(&self, origin: Origin, now: Now) -> bool {
        self.link_to(origin)
            .is_some_and(|link| link.silent_for(now.mono) < DIRECT_REPORT_WINDOW)
    }
}
