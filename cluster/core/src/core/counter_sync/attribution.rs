//! Decides how the cells of a process count. Reservations of a process that is gone do not count.
//! Usage of earlier processes of this node also counts against its quotas.
//!
//! A node is identified by its name. If it loses its disk, it returns with a new key, but its
//! earlier usage remains its own: otherwise each loss would give it a fresh quota.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use policy::{Counter, Timestamp, Unit};

use crate::cell::{Amounts, Slot};
use crate::core::LocalNode;
use crate::core::counter_sync::state::CounterSync;
use crate::heartbeat::HeartbeatRow;
use crate::lease::KnownUsage;
use crate::membership::Member;
use crate::origin::{NodeKey, Origin};

impl CounterSync {
    /// Returns true if the process was an earlier run of this node.
    pub(in crate::core) fn is_past(&self, origin: Origin) -> bool {
        let is_earlier = |last: &Origin| last.node == origin.node && last.boot >= origin.boot;
        origin.node == self.me.node || self.predecessors.iter().any(is_earlier)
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
            live.map(move |(_, state)| state.amounts().counted(holds).total())
        });
        amounts.fold(0, u64::saturating_add)
    }

    /// Returns the `concurrent` limits on which a process has requests in flight, and their number.
    pub(in crate::core) fn requests_in_flight(
        &self,
        process: Origin,
    ) -> impl Iterator<Item = (Slot, (Arc<Counter>, u64))> {
        let cells = self.store.origin(process).into_iter();
        let held = cells.flat_map(|cells| cells.iter().filter(|(_, state)| state.held > 0));
        held.filter_map(|((slot, _), state)| {
            let counter = self.counters.at(slot)?.counter()?;
            let is_concurrent = counter.id().unit == Unit::Concurrent;
            is_concurrent.then(|| (slot, (Arc::clone(counter), state.held)))
        })
    }

    /// Stops counting the requests that other processes have in flight on `concurrent` limits.
    pub(in crate::core) fn forget_remote_requests(&mut self, now: Timestamp) {
        let origins = self.store.origins().map(|(origin, _)| origin);
        let requests: Vec<(Slot, u64)> = origins
            .filter(|origin| *origin != self.me && self.holds_count(*origin))
            .flat_map(|origin| self.requests_in_flight(origin))
            .map(|(slot, (_, held))| (slot, held))
            .collect();
        for (slot, held) in requests {
            if let Some(tracked) = self.counters.at_mut(slot) {
                tracked.replace_remote(0, Amounts { used: 0, held }, Amounts::default(), now);
            }
        }
    }

    pub(in crate::core) fn holds_count(&self, origin: Origin) -> bool {
        !self.gone.contains(&origin)
    }

    /// Adds the reservations of a process to the counters if `on` is true, or removes them.
    fn switch_holds(&mut self, origin: Origin, on: bool, now: Timestamp) {
        let Some(cells) = self.store.origin(origin) else {
            return;
        };
        for ((slot, epoch), state) in cells.iter().filter(|(_, state)| state.held > 0) {
            let Some(tracked) = self.counters.at_mut(slot) else {
                continue;
            };
            let (from, to) = (state.amounts().counted(!on), state.amounts().counted(on));
            tracked.replace_remote(epoch, from, to, now);
            self.stale.insert(slot);
        }
    }

    /// Sets which processes are gone, so that their reservations no longer count.
    pub(in crate::core) fn set_gone(&mut self, gone: BTreeSet<Origin>, now: Timestamp) {
        if gone == self.gone {
            return;
        }
        let before = std::mem::replace(&mut self.gone, gone);
        let after = self.gone.clone();
        for origin in after.difference(&before) {
            self.switch_holds(*origin, false, now);
        }
        for origin in before.difference(&after) {
            self.switch_holds(*origin, true, now);
        }
    }
}

impl KnownUsage for CounterSync {
    fn by_process(&self, counter: &str, epochs: &RangeInclusive<i64>) -> Vec<(Origin, Amounts)> {
        let Some(slot) = self.counters.find(counter) else {
            return Vec::new();
        };
        let totals = self.store.origins().map(|(origin, cells)| {
            let counted = cells.of(slot).filter(|(epoch, _)| epochs.contains(epoch));
            let total = counted.fold(Amounts::default(), |sum, (_, state)| Amounts {
                used: sum.used.saturating_add(state.used),
                held: sum.held.saturating_add(state.held),
            });
            (origin, total.counted(self.holds_count(origin)))
        });
        totals.filter(|(_, amounts)| amounts.total() > 0).collect()
    }
}

impl CounterSync {
    /// Finds earlier runs of this node in the member list and in the heartbeats.
    pub(in crate::core) fn watch_predecessors(&mut self, rows: &[HeartbeatRow], local: &LocalNode) {
        let name = &local.config.name;
        let rows = rows.iter().filter(|row| row.name == *name);
        let members = local.membership.members();
        let members = members.filter(|member| member.identity.name == *name && !member.is_live());
        let origins = rows
            .map(|row| row.origin)
            .chain(members.map(Member::origin));
        self.predecessors.extend(origins);
    }
}
