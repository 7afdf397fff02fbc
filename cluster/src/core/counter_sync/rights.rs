//! Cells about the rights of strict limits, kept with the counters that they are about.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use policy::{CounterId, Timestamp};

use super::state::{CounterSync, counted};
use super::tracked_counter::TrackedCounter;
use crate::cell::{Amounts, CellKey, GRACE_MS, Slot};
use crate::core::limit_rights::cell_name::{RightsCell, RightsCellKind};
use crate::core::limit_rights::state::{CounterRights, Unreported};
use crate::core::limit_rights::term::{Term, latest_time};
use crate::message::WireCell;
use crate::origin::{NodeKey, Origin};

/// The name of the cells by which nodes confirm assignments of shares. `used` is the generation.
const CONFIRMED: &str = "rights/confirmed";

/// The name of the cells by which processes say that they have ended, and not been killed.
pub(in crate::core) const ENDED: &str = "rights/ended";

/// `used` of such a cell if the process has published all of its usage before. Earlier versions
/// publish it afterwards, and have 1.
const AFTER_USAGE: u64 = 2;

/// How long one such cell lasts at least, in milliseconds. Its epoch is that time.
const CONFIRMED_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// Returns the epoch and the expiry of a cell that states a fact about a process.
pub(in crate::core) fn fact_epoch(now: Timestamp) -> (i64, Timestamp) {
    let epoch = now.0 / CONFIRMED_MS;
    (epoch.cast_signed(), Timestamp((epoch + 2) * CONFIRMED_MS))
}

/// A process uses no more than its share of an assignment.
#[derive(Clone, Copy, Debug)]
pub(in crate::core) struct Confirmation {
    pub(in crate::core) process: Origin,
    pub(in crate::core) generation: u64,
    /// True if all that the process had used and reserved before is known. It is not if the
    /// confirmation comes from the store, which keeps neither reservations nor the order of cells.
    pub(in crate::core) is_complete: bool,
}

impl CounterSync {
    /// Publishes that this node uses its share of an assignment.
    pub(in crate::core) fn confirm_generation(
        &mut self,
        generation: u64,
        now: Timestamp,
    ) -> CellKey {
        self.publish_fact(CONFIRMED, generation, now)
    }

    /// Publishes that this process uses no more than it has announced last. Its usage must be
    /// published already.
    pub(in crate::core) fn note_end(&mut self, now: Timestamp) -> CellKey {
        self.publish_fact(ENDED, AFTER_USAGE, now)
    }

    /// Returns true if a process uses nothing any more, and was not killed.
    pub(super) fn has_ended(&self, process: Origin) -> bool {
        self.settled.contains(&process) || self.has_shut_down(process)
    }

    pub(in crate::core) fn has_shut_down(&self, process: Origin) -> bool {
        let slot = self.counters.find(ENDED);
        let cells = self.store.origin(process);
        slot.zip(cells)
            .is_some_and(|(slot, cells)| cells.of(slot).next().is_some())
    }

    /// Returns true if a process has ended and none of its cells is missing. The store cannot show
    /// that, because it does not keep their order.
    fn is_fully_known(&self, process: Origin) -> bool {
        let (Some(slot), Some(cells)) = (self.counters.find(ENDED), self.store.origin(process))
        else {
            return false;
        };
        let mut ends = cells.of(slot);
        ends.any(|(_, end)| end.used >= AFTER_USAGE && (1..=cells.seen()).contains(&end.ver))
    }

    /// Returns true unless the last process with this key is known to have shut down.
    pub(in crate::core) fn may_be_killed(&self, node: NodeKey) -> bool {
        self.last_run(node)
            .is_none_or(|last| !self.has_shut_down(last))
    }

    fn last_run(&self, node: NodeKey) -> Option<Origin> {
        let origins = self.store.origins().map(|(origin, _)| origin);
        origins.filter(|origin| origin.node == node).max()
    }

    fn publish_fact(&mut self, name: &str, used: u64, now: Timestamp) -> CellKey {
        let (epoch, expires_at) = fact_epoch(now);
        self.publish_cell(name, epoch, Amounts { used, held: 0 }, expires_at)
    }

    /// Publishes a cell that belongs to no counter.
    pub(super) fn publish_cell(
        &mut self,
        name: &str,
        epoch: i64,
        amounts: Amounts,
        expires_at: Timestamp,
    ) -> CellKey {
        let key = (self.slot(&name.into()), epoch);
        let cells = self.store.len();
        self.store.publish(self.me, key, amounts, expires_at);
        let new = self.store.len() - cells;
        if let Some(tracked) = self.counters.at_mut(key.0) {
            tracked.cells += new;
        }
        key
    }

    /// Returns the confirmations of all processes.
    pub(in crate::core) fn confirmations(&self) -> impl Iterator<Item = Confirmation> {
        let slot = self.counters.find(CONFIRMED);
        self.store.origins().flat_map(move |(process, cells)| {
            let states = slot.into_iter().flat_map(|slot| cells.of(slot));
            states.map(move |(_, state)| Confirmation {
                process,
                generation: state.used,
                is_complete: (1..=cells.seen()).contains(&state.ver),
            })
        })
    }

    /// Returns the rights of a counter that is tracked.
    pub(in crate::core) fn rights(&mut self, slot: Slot) -> &mut CounterRights {
        let tracked = self.counters.at_mut(slot).expect("the counter is tracked");
        tracked.rights.get_or_insert_default()
    }

    /// Applies a changed cell of `origin`. `new`: there was none before.
    pub(super) fn rights_changed(
        &mut self,
        cell: &RightsCell,
        origin: Origin,
        term: i64,
        new: bool,
        (before, after): (Amounts, Amounts),
        now: Timestamp,
    ) {
        let slot = self.slot(&cell.counter);
        let me = self.own_keys();
        let Some(tracked) = self.counters.at_mut(slot) else {
            return;
        };
        // Keeps the counter as long as there are cells about it.
        tracked.cells += usize::from(new);
        let rights = tracked.rights.get_or_insert_default();
        rights.change(cell.kind, origin, term, before, after);
        self.stale.insert(slot);
        // An earlier run of this node gave them, so they are not to be used until they return.
        if me.contains(&origin.node)
            && matches!(cell.kind, RightsCellKind::Given(_))
            && let Some(counter) = &tracked.counter
        {
            counter.set_given_rights(rights.blocked(&me, counter.id(), now), now);
        }
    }

    /// Returns this node's key, and the keys that it had before its disk was lost.
    pub(in crate::core) fn own_keys(&self) -> Vec<NodeKey> {
        let mut keys: Vec<NodeKey> = self.predecessors.iter().map(|origin| origin.node).collect();
        keys.push(self.me.node);
        keys.dedup();
        keys
    }

    /// Blocks the rights that earlier runs of this node have given to others.
    pub(super) fn block_given_rights(&mut self, slots: &BTreeSet<Slot>, now: Timestamp) {
        let me = self.own_keys();
        for slot in slots {
            let about = self
                .counters
                .at(*slot)
                .and_then(|tracked| tracked.about.as_ref());
            let Some(main) = about.and_then(|about| self.counters.find(&about.counter)) else {
                continue;
            };
            if let Some(tracked) = self.counters.at(main)
                && let (Some(counter), Some(rights)) = (&tracked.counter, &tracked.rights)
            {
                counter.set_given_rights(rights.blocked(&me, counter.id(), now), now);
            }
        }
    }

    /// Removes an expired cell of `origin`.
    pub(super) fn rights_expired(
        &mut self,
        cell: &RightsCell,
        origin: Origin,
        term: i64,
        amounts: Amounts,
    ) {
        let slot = self.slot(&cell.counter);
        if let Some(tracked) = self.counters.at_mut(slot) {
            tracked.cells = tracked.cells.saturating_sub(1);
            let rights = tracked.rights.get_or_insert_default();
            rights.change(cell.kind, origin, term, amounts, Amounts::default());
            self.stale.insert(slot);
        }
    }

    /// Changes a cell of this node. Returns its key if the amounts changed.
    pub(in crate::core) fn publish_rights(
        &mut self,
        name: &RightsCell,
        term: i64,
        change: impl FnOnce(Amounts) -> Amounts,
        expires_at: Timestamp,
        now: Timestamp,
    ) -> Option<CellKey> {
        let text: Arc<str> = name.to_string().into();
        let known = self.counters.find(&text);
        let own = self.store.origin(self.me);
        let state = known.and_then(|slot| own?.state((slot, term)));
        let before = state.map(|state| state.amounts()).unwrap_or_default();
        let after = change(before);
        if before == after {
            return None;
        }
        let key = (self.slot(&text), term);
        self.store.publish(self.me, key, after, expires_at);
        let new = state.is_none();
        if let Some(tracked) = self.counters.at_mut(key.0) {
            tracked.cells += usize::from(new);
        }
        self.rights_changed(name, self.me, term, new, (before, after), now);
        Some(key)
    }

    /// Returns true if there are cells of earlier runs of this node, or if it had another key. Such a
    /// run may have received rights without leaving a cell.
    pub(in crate::core) fn has_earlier_runs(&self) -> bool {
        let mut origins = self.store.origins();
        !self.predecessors.is_empty()
            || origins.any(|(origin, _)| origin != self.me && self.is_past(origin))
    }

    /// Returns what each earlier run of this node may have used without a record, because it was
    /// killed. Its requests in flight are a part of it. `unannounced`: what a run may have used
    /// before its first announcement.
    pub(in crate::core) fn unreported(
        &self,
        slot: Slot,
        id: &CounterId,
        unannounced: Option<u64>,
        now: Timestamp,
    ) -> BTreeMap<Origin, Unreported> {
        if !self.has_earlier_runs() {
            return BTreeMap::new();
        }
        let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > now);
        let is_earlier = |run: &Origin| *run != self.me && self.is_past(*run);
        let rights = self.counters.at(slot).and_then(TrackedCounter::rights);
        let announced = rights.into_iter().flat_map(CounterRights::announced);
        let mut used_by: BTreeMap<Origin, u64> = announced
            .filter(|(run, _)| is_earlier(run))
            .map(|(run, announced)| (run, self.most_used(run, slot, announced, counts)))
            .collect();
        if let Some(unannounced) = unannounced {
            for run in self.killed_runs(|until| counts(id.epoch(until))) {
                let most = used_by.entry(run).or_default();
                *most = unannounced.max(*most);
            }
        }
        let unreported = |(run, most): (Origin, u64)| {
            let at = match self.has_ended(run) {
                true => now,
                false => latest_time(id, now),
            };
            let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > at);
            let unreported = Unreported {
                most,
                amount: most.saturating_sub(self.settled_by(run, slot, counts)),
                until: id.expires_at(id.epoch(at)).unwrap_or(Timestamp::NEVER),
            };
            (run, unreported)
        };
        used_by.into_iter().map(unreported).collect()
    }

    /// Copies the announcements of this node's killed runs into `used`, which the store keeps.
    /// Otherwise only disks and running nodes know them. Returns the cells to write.
    pub(in crate::core) fn record_killed_runs(
        &mut self,
        slot: Slot,
        counter: &Arc<str>,
        term: Term,
        now: Timestamp,
    ) -> Vec<(Origin, CellKey)> {
        let name = RightsCell {
            kind: RightsCellKind::Announced,
            counter: Arc::clone(counter),
        };
        let mut runs = self.rights(slot).most_of_unreported(now);
        runs.retain(|(run, _)| *run != self.me && !self.has_ended(*run));
        let record = |(run, most)| {
            let cell = WireCell {
                counter: name.to_string().into(),
                epoch: term.index,
                ver: 0,
                used: most,
                held: 0,
                expires_at: term.returns_at,
            };
            self.merge(run, &cell, now).ok()?;
            Some((run, self.key_of(&cell)?))
        };
        runs.into_iter().filter_map(record).collect()
    }

    /// Returns the part of [`Self::unreported`] that other nodes cannot derive from the cells.
    pub(in crate::core) fn withheld(&self, slot: Slot, id: &CounterId, now: Timestamp) -> u64 {
        let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > now);
        let rights = self.counters.at(slot).and_then(TrackedCounter::rights);
        let runs = rights.into_iter().flat_map(|it| it.unreported_by_run(now));
        let withheld = runs
            .filter(|(run, _)| *run != self.me)
            .map(|(run, amount)| {
                let blocked = amount.saturating_add(self.settled_by(run, slot, counts));
                blocked.saturating_sub(self.usage_by(run, slot, counts))
            });
        withheld.fold(0, u64::saturating_add)
    }

    fn settled_by(&self, run: Origin, slot: Slot, counts: impl Fn(i64) -> bool) -> u64 {
        let cells = self.store.origin(run).into_iter();
        let states = cells.flat_map(|cells| cells.of(slot));
        let states = states.filter(|(epoch, _)| counts(*epoch));
        states.fold(0, |sum, (_, state)| sum.saturating_add(state.used))
    }

    /// Returns what the last process of a node may have used beyond its records of a long window.
    /// `unannounced`: what it may have used without announcing anything.
    pub(in crate::core) fn unrecorded_by(
        &self,
        slot: Slot,
        node: NodeKey,
        id: &CounterId,
        unannounced: u64,
        now: Timestamp,
    ) -> u64 {
        let Some(last) = self.last_run(node) else {
            return unannounced;
        };
        let rights = self.counters.at(slot).and_then(TrackedCounter::rights);
        let announced = rights.and_then(|rights| rights.stored_announcement(last, id, now));
        let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > now);
        let used = self.usage_by(last, slot, counts);
        announced.unwrap_or(unannounced).saturating_sub(used)
    }

    /// Records that the store has a cell of this process.
    pub(in crate::core) fn note_stored(&mut self, cell: &WireCell) {
        let slot = self.counters.find(&cell.counter);
        let about = slot.and_then(|slot| self.counters.at(slot)?.about.as_ref());
        let about = about.filter(|about| about.kind == RightsCellKind::Announced);
        if let Some(slot) = about.and_then(|about| self.counters.find(&about.counter)) {
            self.rights(slot).note_stored(cell.epoch, cell.used);
        }
    }

    /// Returns the version of this node's last change.
    pub(in crate::core) fn published_version(&self) -> u64 {
        self.store.seen(self.me)
    }

    /// Returns what each node has used and reserved, in the epochs for which `counts` is true.
    /// `is_replaced`: the node with this key has a newer one, so its process was killed. This can be
    /// known before the process counts as gone.
    pub(in crate::core) fn usage_by_node(
        &self,
        slot: Slot,
        counts: impl Fn(i64) -> bool,
        is_replaced: impl Fn(NodeKey) -> bool,
    ) -> BTreeMap<NodeKey, u64> {
        let mut usage: BTreeMap<NodeKey, u64> = BTreeMap::new();
        for (origin, _) in self.store.origins() {
            let mut used = self.usage_by(origin, slot, &counts);
            if used > 0 {
                if is_replaced(origin.node) {
                    used = used.max(self.announced_by(origin, slot, &counts));
                }
                let sum = usage.entry(origin.node).or_default();
                *sum = sum.saturating_add(used);
            }
        }
        usage
    }

    fn usage_by(&self, origin: Origin, slot: Slot, counts: impl Fn(i64) -> bool) -> u64 {
        let holds = self.holds_count(origin);
        let cells = self.store.origin(origin).into_iter();
        let states = cells.flat_map(|cells| cells.of(slot));
        let (mut used, mut has_reserved) = (0_u64, false);
        for (_, state) in states.filter(|(epoch, _)| counts(*epoch)) {
            used = used.saturating_add(counted(state.amounts(), holds));
            has_reserved |= state.held > 0;
        }
        let may_count = || used > 0 || has_reserved || self.ran_in(origin, slot, &counts);
        match self.is_gone(origin) && may_count() {
            true => used.max(self.announced_by(origin, slot, &counts)),
            false => used,
        }
    }

    /// The cells of a successor can arrive before the member list has changed.
    fn is_gone(&self, process: Origin) -> bool {
        self.gone.contains(&process) || self.store.next_run(process).is_some()
    }

    /// Returns what counts as the usage of killed processes although it has no record.
    pub(in crate::core) fn unrecorded_by_killed(
        &self,
        slot: Slot,
        counts: impl Fn(i64) -> bool,
    ) -> u64 {
        let runs = self.store.origins().map(|(run, _)| run);
        let killed = runs.filter(|run| self.is_gone(*run) && !self.has_ended(*run));
        let unrecorded = killed.map(|run| {
            let recorded = self.settled_by(run, slot, &counts);
            self.usage_by(run, slot, &counts).saturating_sub(recorded)
        });
        unrecorded.fold(0, u64::saturating_add)
    }

    /// Returns true if the next process of the node started in an epoch for which `counts` is true.
    fn ran_in(&self, process: Origin, slot: Slot, counts: impl Fn(i64) -> bool) -> bool {
        let next = self.store.next_run(process);
        let ended = next.map(|next| Timestamp(next.boot.saturating_add(GRACE_MS)));
        let id = self.counters.at(slot).and_then(TrackedCounter::counter_id);
        id.zip(ended).is_some_and(|(id, at)| counts(id.epoch(at)))
    }

    /// Returns the most that a process can have used that is gone.
    fn announced_by(&self, process: Origin, slot: Slot, counts: impl Fn(i64) -> bool) -> u64 {
        let rights = self.counters.at(slot).and_then(TrackedCounter::rights);
        let announced = rights.and_then(|rights| rights.announced().remove(&process));
        self.most_used(process, slot, announced.unwrap_or_default(), counts)
    }

    /// Returns the most that a process can have used after it has announced so much. A killed one may
    /// have announced its last usage to the store only.
    fn most_used(
        &self,
        process: Origin,
        slot: Slot,
        announced: Amounts,
        counts: impl Fn(i64) -> bool,
    ) -> u64 {
        // Unlike an announcement, cells leave a sliding window.
        if self.settled.contains(&process) {
            return self.settled_by(process, slot, counts);
        }
        if self.is_fully_known(process) {
            let cells = self.store.origin(process).into_iter();
            let states = cells.flat_map(|cells| cells.of(slot));
            let states = states.filter(|(epoch, state)| counts(*epoch) || state.held > 0);
            let amounts = states.map(|(_, state)| counted(state.amounts(), true));
            // Earlier versions end at a handover too, and then settle beside their reservations.
            return amounts.fold(0, u64::saturating_add).min(announced.held);
        }
        match self.has_ended(process) {
            true => announced.held,
            false => announced.held.max(announced.used),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use policy::CounterTable;

    use super::*;
    use crate::core::settled_cell;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const COUNTER: &str = "team/a/requests/1h/fixed";

    #[test]
    fn what_is_settled_after_a_handover_counts_once() {
        let run = |boot| Origin {
            node: NodeKey(1),
            boot,
        };
        let table = Arc::new(CounterTable::tracking());
        let mut sync = CounterSync::new(run(2), table, Duration::ZERO);
        let id: CounterId = COUNTER.parse().unwrap();
        let announced = format!("rights/announced/{COUNTER}");
        // The last one comes from the store: all streams have ended, with 25 of 30.
        for (name, ver, used, held) in [
            (COUNTER, 1, 10, 30),
            (&announced, 2, 0, 40),
            (ENDED, 3, AFTER_USAGE, 0),
            (COUNTER, 0, 35, 0),
        ] {
            let cell = WireCell {
                counter: name.into(),
                epoch: id.epoch(NOW),
                ver,
                used,
                held,
                expires_at: NOW.plus(Duration::from_secs(60)),
            };
            sync.merge(run(1), &cell, NOW).unwrap();
        }
        sync.store.advance(run(1), 3);
        assert!(sync.is_fully_known(run(1)));
        let blocked = |sync: &CounterSync| {
            sync.unreported(sync.find(COUNTER).unwrap(), &id, None, NOW)[&run(1)].amount
        };
        assert_eq!(blocked(&sync), 5);

        let settled = settled_cell(NOW);
        sync.merge(run(1), &settled, NOW).unwrap();
        assert_eq!(blocked(&sync), 5, "a peer may lack the usage");
        sync.note_settled(&[(run(1), settled)]);
        assert_eq!(blocked(&sync), 0);
    }
}
