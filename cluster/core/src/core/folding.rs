//! Decides when ended processes are folded, and distributes that decision. `crate::fold` explains folding.
//!
//! The leader proposes a set of processes to the store. Nodes learn the set from the store or from a peer,
//! never from the proposal, because the store must ignore a process's cells before any node's totals include
//! them.
//!
//! For example, a node restarts at 09:00. Its previous process may be folded from 15:00 on, and the leader
//! looks for such processes every 10 minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::peer_links::peer::Peer;
use super::{Core, Effect, Now, StoreRequest};
use crate::fold::{Folded, OTHER_NODES, TOTALS};
use crate::heartbeat::HEARTBEAT_KEPT;
use crate::message::{CAP_FOLDS, Frame, WireCell};
use crate::origin::{FIRST_BOOT, NodeKey, Origin};
use crate::sums::{self, SUMS};

/// How long after a process shut down, or its node restarted, its usage is folded into the totals. That
/// leaves time for a long drain, and for an operator to inspect its leases. A process that only went silent
/// may still run, so it is folded when its heartbeat is removed.
const FOLD_AFTER: Duration = Duration::from_hours(6);

/// The interval between folds. Each fold makes all nodes read the store, so processes are folded in batches.
const FOLD_EVERY: Duration = Duration::from_mins(10);

/// The pause between two steps of a large fold, and after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Folding {
    /// When the leader next looks for ended processes; `Duration::MAX` while a fold is running in the store.
    next: Duration,
    /// True if the store has cells of folded processes left, as after an interrupted fold.
    is_unfinished: bool,
}

impl Core {
    /// On the leader: asks the store to fold the processes that have ended.
    pub(super) fn propose_fold(&mut self, now: Now) {
        if now.mono < self.folding.next || !self.may_fold(now) {
            return;
        }
        self.folding.next = now.mono + FOLD_EVERY;
        let proposal = self.ended_processes(now).union(self.counter_sync.folded());
        let is_ended = |origin| proposal.contains(origin);
        if self.folding.is_unfinished || self.counter_sync.known_origins().any(is_ended) {
            self.folding.next = Duration::MAX;
            self.local.request_store(StoreRequest::Fold(proposal));
        }
    }

    /// Returns true if this node leads and folding is safe. Version 0.5 would count both a total and its
    /// parts, so every node that may be running must be a reachable member that supports folding.
    fn may_fold(&self, now: Now) -> bool {
        self.leader_tasks.leaders.current().cluster.as_ref() == Some(&self.local.config.name)
            && self.ready.has_loaded()
            && self.heartbeats.has_only_members(now.mono)
            && !self.partition.has_silent_nodes()
            && self.local.lacking(CAP_FOLDS).is_empty()
    }

    pub(super) fn ended_processes(&self, now: Now) -> Folded {
        let before = |time: u64, age: Duration| time.saturating_sub(age.as_secs() * 1_000);
        let live = self
            .local
            .live_origins()
            .into_iter()
            .chain([self.local.config.me]);
        let latest = self
            .heartbeats
            .processes(FOLD_AFTER)
            .chain(live.map(|it| (it, false)));
        let latest: BTreeMap<NodeKey, (u64, bool)> = latest
            .map(|(it, has_ended)| (it.node, (it.boot, has_ended)))
            .collect();
        // Cap the time by the newest boot number, which is a start time, in case all clocks have jumped
        // ahead.
        let newest = latest.values().map(|(boot, _)| *boot).max().unwrap_or(0);
        let mut last =
            BTreeMap::from([(OTHER_NODES, before(now.wall.0.min(newest), HEARTBEAT_KEPT))]);
        // A start that is old enough shows that all earlier processes of its node have ended.
        let known = self
            .counter_sync
            .known_origins()
            .map(|it| (it.node, it.boot));
        let starts = known.chain(latest.iter().map(|(node, (boot, _))| (*node, *boot)));
        for (node, boot) in
            starts.filter(|(_, boot)| (FIRST_BOOT..=before(now.wall.0, FOLD_AFTER)).contains(boot))
        {
            if let Some((latest, has_ended)) = latest.get(&node) {
                let ended = if *has_ended {
                    *latest
                } else {
                    boot.min(*latest) - 1
                };
                last.entry(node)
                    .and_modify(|it| *it = ended.max(*it))
                    .or_insert(ended);
            }
        }
        Folded::from_entries(last.into_iter().map(|(node, boot)| Origin { node, boot }))
    }

    /// Handles the store's reply to a fold. `Ok(true)` means that more cells remain to be folded.
    pub(super) fn on_fold_reply(&mut self, result: Result<bool, ()>, now: Now) {
        self.folding.is_unfinished = result != Ok(false);
        self.folding.next = now.mono
            + if self.folding.is_unfinished {
                RETRY_AFTER
            } else {
                FOLD_EVERY
            };
        if !self.folding.is_unfinished {
            self.store_sync.reload_at(now.mono);
        }
    }

    /// Replaces this node's cells of the ended processes in `folded` by totals, and sends the enlarged set of
    /// folded processes to all peers.
    pub(super) fn adopt_folded(&mut self, folded: &Folded, now: Now) {
        if self.counter_sync.folded().includes(folded) {
            return;
        }
        if folded.contains(self.local.config.me) {
            self.local.effects.push(Effect::Fatal(
                "the cluster has folded this process as ended, because it was cut off for days or started \
                 with a wrong clock: its usage would not count",
            ));
        }
        self.counter_sync.fold(folded, now.wall);
        let folded = self.counter_sync.folded();
        let links = self.local.peers.values_mut().filter_map(Peer::link_mut);
        links.for_each(|link| link.sync.forget(folded));
        self.local.send_all(&Frame::Folded(folded.clone()), None);
    }

    pub(super) fn on_peer_folded(&mut self, folded: &Folded, now: Now) {
        if !self.counter_sync.folded().includes(folded) {
            self.adopt_folded(folded, now);
            // The store's totals may include usage that this node has never seen.
            self.store_sync.reload_at(now.mono);
        }
    }

    /// Merges all cells that the store or a local file had at one moment. Returns these cells with the folded
    /// processes collapsed into totals, and without sums.
    pub(super) fn merge_snapshot(
        &mut self,
        snapshot: &[(Origin, WireCell)],
        now: Now,
    ) -> Vec<(Origin, WireCell)> {
        let folded = Folded::of(snapshot);
        if let Some(folded) = &folded {
            self.adopt_folded(folded, now);
        }
        let mut cells = self.counter_sync.folded().collapse(snapshot);
        // Version 0.5 writes totals without saying which processes they include.
        cells.retain(|(origin, _)| *origin != TOTALS || folded.is_some());
        self.counter_sync.note_live(&self.local);
        self.counter_sync
            .on_stored_cells(&cells, now, &mut self.local);
        let sums = snapshot.iter().filter(|(origin, _)| *origin == SUMS);
        let (processes, sums) = (sums::processes_of(snapshot), sums.map(|(_, sum)| sum));
        self.counter_sync.merge_sums(&processes, sums, now.wall);
        cells
    }

    /// Merges a load from the store. On the first load, it also queues known cells that the store lacks.
    pub(super) fn merge_load(&mut self, cells: &[(Origin, WireCell)], now: Now) {
        // The load's own cells call for no further load, unless there was no room for them.
        let needs_load = self.counter_sync.summed.needs_load;
        let counted = self.merge_snapshot(cells, now);
        self.counter_sync.summed.needs_load = needs_load || self.counter_sync.is_full();
        let folded = self.counter_sync.folded();
        self.folding.is_unfinished |= cells.iter().any(|(origin, cell)| {
            (cell.used > 0 || sums::is_sum_or_marker(*origin, cell)) && folded.contains(*origin)
        });
        if !self.ready.has_loaded() {
            // If this node's files have more usage than the store, the store was restored while the node was
            // stopped.
            let mut origins = BTreeSet::new();
            for (origin, key) in self.counter_sync.lacking_in(&counted) {
                self.store_sync.mark_dirty(origin, &[key], now.mono);
                origins.insert(origin);
            }
            for link in self.local.peers.values_mut().filter_map(Peer::link_mut) {
                for origin in &origins {
                    link.sync.send_again(*origin, self.counter_sync.cells());
                }
            }
        }
    }
}
