//! Decides how the cells of a process count. Reservations of a process that is gone do not count.
//! Usage of earlier processes of this node also counts against its own part of strict limits.
//!
//! A node is identified by its name. If it loses its disk, it returns with a new key, but its
//! earlier usage remains its own: otherwise each loss would give it a fresh part.

use std::collections::BTreeSet;

use policy::Timestamp;

use crate::cell::Slot;
use crate::core::counter_sync::state::{CounterSync, counted};
use crate::core::{Core, Now};
use crate::heartbeat::HeartbeatRow;
use crate::membership::Member;
use crate::message::WireCell;
use crate::origin::{NodeKey, Origin};
use crate::replication::CellEncoder;

impl CounterSync {
    /// Returns true if the process was an earlier run of this node.
    pub(in crate::core) fn is_past(&self, origin: Origin) -> bool {
        let is_earlier = |last: &Origin| last.node == origin.node && last.boot >= origin.boot;
        origin.node == self.me.node || self.predecessors.iter().any(is_earlier)
    }

    /// Records the last runs of this node with other keys, and counts the usage of all runs with these
    /// keys as its own.
    pub(in crate::core) fn add_predecessors(
        &mut self,
        origins: impl Iterator<Item = Origin>,
        now: Timestamp,
    ) {
        for origin in origins {
            if origin == self.me || self.is_past(origin) {
                continue;
            }
            let runs = self.store.origins().map(|(run, _)| run);
            let runs = runs.filter(|run| run.node == origin.node && run.boot <= origin.boot);
            let runs: Vec<Origin> = runs.filter(|run| !self.is_past(*run)).collect();
            self.predecessors.insert(origin);
            for run in runs {
                self.attribute(run, true, now);
            }
        }
    }

    /// Stops counting the runs with this key as this node's own.
    fn remove_predecessor(&mut self, key: NodeKey, now: Timestamp) {
        let runs = self.store.origins().map(|(run, _)| run);
        let runs: Vec<Origin> = runs
            .filter(|run| run.node == key && self.is_past(*run))
            .collect();
        self.predecessors.retain(|run| run.node != key);
        for run in runs {
            self.attribute(run, false, now);
        }
    }

    /// Moves the usage of a run from the other nodes to this one, or back.
    fn attribute(&mut self, origin: Origin, is_own: bool, now: Timestamp) {
        let counts = self.holds_count(origin);
        let Some(cells) = self.store.origin(origin) else {
            return;
        };
        let mut slots = BTreeSet::new();
        for ((slot, epoch), state) in cells.iter() {
            slots.insert(slot);
            let amount = counted(state.amounts(), counts);
            if let Some(tracked) = self.counters.at_mut(slot) {
                tracked.update_remote(!is_own, epoch, amount, 0, now);
                tracked.update_remote(is_own, epoch, 0, amount, now);
                self.stale.insert(slot);
            }
        }
        self.block_given_rights(&slots, now);
    }

    /// Returns true if this node has lost a data folder.
    pub(in crate::core) fn had_other_keys(&self) -> bool {
        self.predecessors.iter().any(|run| run.node != self.me.node)
    }

    /// Returns the earlier run of this node that started last.
    pub(in crate::core) fn last_earlier_run(&self) -> Option<Origin> {
        let runs = self.store.origins().map(|(run, _)| run);
        let earlier = runs.filter(|run| *run != self.me && self.is_past(*run));
        earlier.max_by_key(|run| run.boot)
    }

    /// Returns the cells of all runs of this node that belong in its rights log.
    pub(in crate::core) fn cells_to_log(&self) -> impl Iterator<Item = (Origin, WireCell)> {
        let runs = self.store.origins().filter(|(run, _)| self.is_past(*run));
        runs.flat_map(move |(run, cells)| {
            cells.iter().filter_map(move |(key, state)| {
                let about = self.counters.at(key.0)?.about.as_ref();
                about.filter(|about| about.kind.is_logged())?;
                Some((run, self.counters.encode(key, state)?))
            })
        })
    }

    /// Returns the usage of these nodes, in the epochs for which `counts` is true.
    pub(in crate::core) fn of_nodes(
        &self,
        nodes: &BTreeSet<NodeKey>,
        slot: Slot,
        counts: impl Fn(i64) -> bool,
    ) -> u64 {
        let origins = self.store.origins();
        let theirs = origins.filter(|(origin, _)| nodes.contains(&origin.node));
        let amounts = theirs.flat_map(|(origin, cells)| {
            let holds = self.holds_count(origin);
            let live = cells.of(slot).filter(|(epoch, _)| counts(*epoch));
            live.map(move |(_, state)| counted(state.amounts(), holds))
        });
        amounts.fold(0, u64::saturating_add)
    }

    pub(in crate::core) fn holds_count(&self, origin: Origin) -> bool {
        self.holds && !self.gone.contains(&origin)
    }

    /// Includes or excludes the reservations of a process.
    fn switch_holds(&mut self, origin: Origin, on: bool, now: Timestamp) {
        let past = self.is_past(origin);
        let Some(cells) = self.store.origin(origin) else {
            return;
        };
        for ((slot, epoch), state) in cells.iter().filter(|(_, state)| state.held > 0) {
            let Some(tracked) = self.counters.at_mut(slot) else {
                continue;
            };
            let (with, without) = (counted(state.amounts(), true), state.used);
            let (from, to) = if on { (without, with) } else { (with, without) };
            tracked.update_remote(past, epoch, from, to, now);
            let (from, to) = if on { (0, state.held) } else { (state.held, 0) };
            tracked.update_remote_held(from, to);
            self.stale.insert(slot);
        }
    }

    /// Sets which processes are gone, so that their reservations no longer count.
    pub(in crate::core) fn set_gone(&mut self, gone: BTreeSet<Origin>, now: Timestamp) {
        if gone == self.gone {
            return;
        }
        let before = std::mem::replace(&mut self.gone, gone);
        if !self.holds {
            return;
        }
        let after = self.gone.clone();
        for origin in after.difference(&before) {
            self.switch_holds(*origin, false, now);
        }
        for origin in before.difference(&after) {
            self.switch_holds(*origin, true, now);
        }
    }

    /// Includes or excludes the reservations of all other nodes.
    pub(in crate::core) fn set_holds(&mut self, on: bool, me: Origin, now: Timestamp) {
        if on == self.holds {
            return;
        }
        self.holds = on;
        let others: Vec<Origin> = self
            .store
            .origins()
            .map(|(origin, _)| origin)
            .filter(|origin| *origin != me && !self.gone.contains(origin))
            .collect();
        for origin in others {
            self.switch_holds(origin, on, now);
        }
    }
}

impl Core {
    /// Finds earlier runs of this node in the member list and in the heartbeats.
    pub(in crate::core) fn watch_predecessors(&mut self, rows: &[HeartbeatRow], now: Now) {
        let name = &self.config.name;
        let rows = rows.iter().filter(|row| row.name == *name);
        let members = self.membership.members();
        let members = members.filter(|member| member.identity.name == *name && !member.is_live());
        let origins: BTreeSet<Origin> = rows
            .map(|row| row.origin)
            .chain(members.map(Member::origin))
            .filter(|run| !self.is_key_of_other(run.node))
            .collect();
        self.counter_sync
            .add_predecessors(origins.into_iter(), now.wall);
        for key in self.counter_sync.own_keys() {
            if self.is_key_of_other(key) {
                self.counter_sync.remove_predecessor(key, now.wall);
            }
        }
    }
}
