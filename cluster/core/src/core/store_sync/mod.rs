//! Synchronizes cells with the store.
//!
//! A cell that the store does not have stays queued until it is written or its window has ended,
//! however long the store is unreachable. One surviving node writes the cells of a dead process.
//!
//! For example, 5,000 cells change at once. They are written in batches of 2,000, 2,000 and 1,000, about 400
//! ms apart. If a write fails, its cells return to the queue. A cell holds a total, so writing it twice is
//! harmless.

pub(super) mod state;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cell::CellKey;
use crate::core::{Core, CounterSync, LocalNode, Now, StoreReply, StoreRequest, StoreSync};
use crate::enforcement::rendezvous;
use crate::fold::TOTALS;
use crate::message::{BATCH_CELLS, Frame, WireCell};
use crate::origin::Origin;

/// How often changed cells are written.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// Interval between writes while more cells are queued: at most 5,000 cells a second.
const NEXT_PART: Duration = Duration::from_millis(400);

/// The delay before a failed load of cells or task outcomes is retried.
const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// How long a summed process that has returned stays in the sums. A sum from the store can be this much newer
/// than the cells on the link, and the difference would otherwise count twice.
const SETTLE_FOR: Duration = Duration::from_secs(1);

/// The delay between the death of a process and a reload, because its last usage reaches the store late.
pub(super) const RELOAD_AFTER_DEATH: Duration = Duration::from_secs(5);

impl Core {
    /// Sends the store requests that are due.
    pub(super) fn poll_store(&mut self, now: Now) {
        // The driver replies to every request eventually, so repeating one would only slow the store down.
        let mono = now.mono;
        self.poll_load(mono);
        self.heartbeats
            .refresh_heartbeats(mono, &mut self.trust, &mut self.local);
        if self
            .store_sync
            .next_outcomes
            .take_if(|at| mono >= *at)
            .is_some()
        {
            self.local.request_store(StoreRequest::LoadOutcomes);
        }
        if mono >= self.store_sync.next_flush && !self.store_sync.flushing {
            self.store_sync.next_flush = mono + FLUSH_EVERY;
            self.store_sync
                .adopt_orphaned_cells(mono, &self.counter_sync, &self.local);
            self.sum_ended_processes(now);
            self.store_sync
                .flush_some(mono, &self.counter_sync, &mut self.local);
        }
    }

    /// Requests a load of the stored cells if one is due.
    fn poll_load(&mut self, now: Duration) {
        if !self.ready.knows_clock() || self.store_sync.asked_load.is_some() {
            return;
        }
        // Silent nodes may still reach the store, so reload it regularly to learn their usage.
        let is_uninformed =
            self.partition.has_silent_nodes() || self.counter_sync.summed.needs_load;
        let is_rested = now >= self.store_sync.next_refresh;
        if is_uninformed && self.store_sync.ok && is_rested {
            self.store_sync.reload_at(now);
        }
        let has_returned = self.counter_sync.has_returned_process(&self.local);
        if has_returned
            && self
                .store_sync
                .next_load
                .is_none_or(|at| at > now + SETTLE_FOR)
        {
            self.store_sync.reload_at(now + SETTLE_FOR);
        }
        // Summing a large table takes the store seconds, and each node that leaves makes all others reload.
        let must_rest = self.counter_sync.uses_sums() && !is_rested && !has_returned;
        if !must_rest && self.store_sync.next_load.is_some_and(|at| now >= at) {
            self.store_sync.asked_load = Some(now);
            if !self.ready.has_loaded() {
                // Read the heartbeats first, to recognize the cells of this node's earlier processes.
                self.local.request_store(StoreRequest::ReadHeartbeats);
            }
            let bound = self.counter_sync.begin_load(&self.local);
            self.local.request_store(StoreRequest::LoadCells(bound));
        }
    }

    /// Lets the table sum up the ended processes. Their cells can no longer be written to the store then, so
    /// a process waits until they are, unless the table is running out of room.
    fn sum_ended_processes(&mut self, now: Now) {
        let live = self.local.live_origins();
        let is_urgent = !self.counter_sync.cells().has_spare_room();
        let may_sum = |process: Origin| {
            let is_stored = self.store_sync.ok && !self.store_sync.has_dirty(process);
            let may_run = live.contains(&process) || self.local.link_to(process).is_some();
            !may_run && (is_urgent || is_stored && !self.partition.is_unreachable(process.node))
        };
        self.counter_sync.sum_ended(may_sum, now.wall);
    }

    pub(super) fn on_store_reply(&mut self, reply: StoreReply, now: Now) {
        if let StoreReply::KeptCells(cells) = reply {
            if self.ready.knows_clock() {
                self.merge_snapshot(&cells, now);
            } else {
                self.store_sync.keep(cells);
            }
            return;
        }
        let is_reconnect = matches!(reply, StoreReply::Reconnected);
        if is_reconnect || self.store_sync.ok && !reply.is_ok() {
            self.store_sync
                .write_cells_again(now.mono, &self.counter_sync, &self.local);
        }
        // Queue loaded cells only when the store is back: a node that starts during an outage learns them
        // later.
        if is_reconnect || !self.store_sync.ok && reply.is_ok() {
            self.store_sync
                .write_loaded_cells_again(now.mono, &self.counter_sync, &self.local);
        }
        self.store_sync.ok = reply.is_ok();
        match reply {
            StoreReply::RenewHeartbeat(result) => {
                self.heartbeats.on_renewal_reply(result.is_ok());
                if result.is_ok() && self.heartbeats.was_just_renewed(now.mono) {
                    self.local.send_all(&Frame::HeartbeatRenewed, None);
                }
            }
            StoreReply::ReadHeartbeats(result) => {
                self.heartbeats.finish_read();
                let Ok(rows) = result else { return };
                let rows = self.heartbeats.authentic_rows(rows, &self.local);
                self.counter_sync.watch_predecessors(&rows, &self.local);
                self.heartbeats
                    .update_rows(self.local.config.me.node, &rows, now.mono);
                self.judge_peers(&rows, now);
            }
            StoreReply::LoadCells(result) => self.cells_loaded(result.as_deref(), now),
            StoreReply::FlushCells { cells, result } => {
                self.store_sync
                    .flushed(&cells, result.is_ok(), now, &self.counter_sync)
            }
            StoreReply::Fold(result) => self.on_fold_reply(result, now),
            StoreReply::TakeTerm {
                scope,
                task,
                result,
            } => self
                .leader_tasks
                .term_answered(&scope, &task, result, now, &mut self.local),
            StoreReply::SaveOutcome {
                task,
                scope,
                term,
                result,
            } => self.leader_tasks.outcome_saved(&task, &scope, term, result),
            StoreReply::ReadTerm {
                scope,
                task,
                result,
            } => self
                .leader_tasks
                .term_read(scope, task, result, now, &mut self.local),
            StoreReply::LoadOutcomes(Ok(outcomes)) => {
                self.leader_tasks.outcomes_loaded(outcomes, &mut self.local)
            }
            StoreReply::LoadOutcomes(Err(())) => {
                self.store_sync.next_outcomes = Some(now.mono + RELOAD_EVERY);
            }
            StoreReply::EntitiesSince { after, result } => {
                self.entity_sync
                    .entities_found(after, result, &mut self.local)
            }
            StoreReply::SealWindows { term, result } => {
                self.leader_tasks.windows_sealed(term, result.is_ok(), now);
            }
            StoreReply::KeptCells(_) | StoreReply::Reconnected | StoreReply::ReleaseTerm(_) => {}
        }
    }

    fn cells_loaded(&mut self, result: Result<&[(Origin, WireCell)], &()>, now: Now) {
        if result.is_ok() && !self.ready.knows_clock() {
            // These cells arrived unrequested. They are loaded again once cluster time is known.
            return;
        }
        match result {
            Ok(cells) => {
                self.counter_sync.summed.awaits_load = false;
                self.store_sync.loaded(now.mono);
                self.merge_load(cells, now);
                if self.ready.note_load(true) {
                    self.store_sync.next_outcomes = Some(now.mono);
                }
            }
            Err(()) => {
                self.ready.note_load(false);
                self.store_sync.asked_load = None;
                self.store_sync.next_load = Some(now.mono + RELOAD_EVERY);
                self.store_sync.last_load =
                    self.store_sync.last_load.max(self.store_sync.next_load);
            }
        }
    }
}

impl StoreSync {
    fn flush_some(&mut self, now: Duration, counter_sync: &CounterSync, local: &mut LocalNode) {
        let (mut cells, before) = (Vec::new(), self.written);
        while cells.len() < BATCH_CELLS {
            let Some((origin, key)) = self.next_dirty() else {
                break;
            };
            if let Some(cell) = counter_sync.stored_form(origin, key) {
                cells.push((origin, cell));
            }
        }
        if cells.is_empty() {
            self.dirty_since = None;
            return;
        }
        if self.dirty.is_empty() {
            (self.next_dirty_since, self.round) = (Some(now), now);
        } else if self.written < before {
            // The pass over the queue has wrapped around to the first cell.
            (self.next_dirty_since, self.round) = (Some(self.round), now);
        } else {
            self.next_dirty_since = self.dirty_since;
        }
        if !self.dirty.is_empty() {
            self.next_flush = now + NEXT_PART;
        }
        if cells.iter().any(|(origin, _)| *origin == TOTALS) {
            cells.extend(counter_sync.folded().markers());
        }
        self.flushing = true;
        local.request_store(StoreRequest::FlushCells(cells));
    }

    /// Writes all queued cells at once, because this node leaves.
    pub(super) fn flush_last(
        &mut self,
        now: Duration,
        counter_sync: &CounterSync,
        local: &mut LocalNode,
    ) {
        while !self.dirty.is_empty() {
            self.flush_some(now, counter_sync, local);
        }
    }

    /// Writes all own and adopted cells again before this node leaves. The store may have lost some in an
    /// unnoticed failover, and they may exist nowhere else afterwards.
    pub(super) fn flush_all_again(
        &mut self,
        now: Duration,
        counter_sync: &CounterSync,
        local: &mut LocalNode,
    ) {
        if !self.ok {
            return;
        }
        for origin in self.adopted.clone() {
            self.queue_cells_of(origin, now, counter_sync);
        }
        self.queue_cells_of(local.config.me, now, counter_sync);
        self.flush_last(now, counter_sync, local);
    }

    fn flushed(
        &mut self,
        cells: &[(Origin, WireCell)],
        ok: bool,
        now: Now,
        counter_sync: &CounterSync,
    ) {
        self.flushing = false;
        if ok {
            let left = !self.dirty.is_empty();
            self.dirty_since = self.next_dirty_since.filter(|_| left);
            return;
        }
        self.round = self.dirty_since.unwrap_or(now.mono);
        for (origin, cell) in cells {
            if let Some(key) = counter_sync.key_of(cell) {
                self.mark_dirty(*origin, &[key], now.mono);
            }
        }
    }

    /// Queues this process's cells again, and later those that it writes for dead processes, because an
    /// unavailable store may come back with older data.
    fn write_cells_again(&mut self, now: Duration, counter_sync: &CounterSync, local: &LocalNode) {
        self.queue_cells_of(local.config.me, now, counter_sync);
        // The cells of dead processes are adopted again before the next write.
        self.adopted.clear();
    }

    /// Queues the cells that were loaded from the store or a local copy, for the processes that are assigned
    /// to this node. After a restart of the whole cluster, all cells are such loaded ones. They have no
    /// version, so `adopt_orphaned_cells` does not pick them up.
    fn write_loaded_cells_again(
        &mut self,
        now: Duration,
        counter_sync: &CounterSync,
        local: &LocalNode,
    ) {
        let live = local.live_origins();
        for (origin, cells) in counter_sync.cells().origins() {
            if is_chosen_for(origin, &live, local) {
                let loaded = cells.iter().filter(|(_, state)| state.ver == 0);
                let keys: Vec<CellKey> = loaded.map(|(key, _)| key).collect();
                self.mark_dirty(origin, &keys, now);
            }
        }
    }

    fn queue_cells_of(&mut self, origin: Origin, now: Duration, counter_sync: &CounterSync) {
        if let Some(cells) = counter_sync.cells().origin(origin) {
            let keys: Vec<CellKey> = cells.newer(0).map(|(key, _)| key).collect();
            self.mark_dirty(origin, &keys, now);
        }
    }

    /// Queues the cells of the dead processes that rendezvous hashing assigns to this node.
    fn adopt_orphaned_cells(
        &mut self,
        now: Duration,
        counter_sync: &CounterSync,
        local: &LocalNode,
    ) {
        let live = local.live_origins();
        let me = local.config.me;
        let dead: Vec<Origin> = counter_sync
            .cells()
            .origins()
            .filter(|(origin, cells)| {
                *origin != me && !live.contains(origin) && cells.newer(0).next().is_some()
            })
            .map(|(origin, _)| origin)
            .collect();
        let mut adopted = BTreeSet::new();
        for origin in dead {
            if !is_chosen_for(origin, &live, local) {
                continue;
            }
            if !self.adopted.contains(&origin) {
                self.queue_cells_of(origin, now, counter_sync);
            }
            adopted.insert(origin);
        }
        self.adopted = adopted;
    }

    /// Queues newly received cells of a dead process, if this node has adopted that process.
    pub(super) fn mark_adopted_cells(
        &mut self,
        origin: Origin,
        cells: &[WireCell],
        now: Now,
        counter_sync: &CounterSync,
    ) {
        if !self.adopted.contains(&origin) {
            return;
        }
        for cell in cells {
            if let Some(key) = counter_sync.key_of(cell) {
                self.mark_dirty(origin, &[key], now.mono);
            }
        }
    }
}

/// Returns true if this node is the one that writes the cells of another process.
fn is_chosen_for(origin: Origin, live: &BTreeSet<Origin>, local: &LocalNode) -> bool {
    let me = local.config.me.node;
    let nodes = live.iter().map(|origin| origin.node).chain([me]);
    rendezvous::chosen(&origin.to_string(), nodes) == Some(me)
}

impl StoreReply {
    fn is_ok(&self) -> bool {
        match self {
            Self::RenewHeartbeat(result) | Self::ReleaseTerm(result) => result.is_ok(),
            Self::FlushCells { result, .. } => result.is_ok(),
            Self::ReadHeartbeats(result) => result.is_ok(),
            Self::LoadCells(result) => result.is_ok(),
            Self::Fold(result) => result.is_ok(),
            Self::TakeTerm { result, .. } | Self::ReadTerm { result, .. } => result.is_ok(),
            Self::SaveOutcome { result, .. } => result.is_ok(),
            Self::LoadOutcomes(result) => result.is_ok(),
            Self::EntitiesSince { result, .. } => result.is_ok(),
            Self::SealWindows { result, .. } => result.is_ok(),
            Self::Reconnected => true,
            // These cells come from the local disk, so they do not show that the store is reachable.
            Self::KeptCells(_) => false,
        }
    }
}
