//! A handover: a new process takes the place of one that finishes its requests.
//!
//! The old process leaves the cluster, but keeps publishing its cells. They reach the new process
//! through a file, and the other nodes through the new one. Each process has its own leases.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::Counter;

use crate::cell::Slot;
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, CounterSync, LocalNode, Now, StoreSync};
use crate::lease::LeaseInput;
use crate::message::HandoverBatch;
use crate::origin::Origin;

/// What the new process knows of the old one.
#[derive(Debug, Default)]
pub(super) struct HandoverState {
    /// The old process, until it has ended.
    predecessor: Option<Origin>,
    /// True until the logs of earlier processes were read for the first time.
    awaits_log: bool,
    /// The requests in flight of the old process, as the counters have them.
    in_flight: BTreeMap<Slot, (Arc<Counter>, u64)>,
}

impl HandoverState {
    pub(super) fn awaits_log(&self) -> bool {
        self.awaits_log
    }
}

impl Core {
    /// Continues in the old process after its links are closed. It cannot learn that a request has ended
    /// on another node, so counting that request would keep a `concurrent` limit full until the exit.
    pub fn begin_handover(&mut self, now: Now) {
        self.local.peers.clear();
        self.counter_sync.forget_remote_requests(now.wall);
    }

    /// Returns the cells of this process that have changed after a version.
    pub fn cells_for_successor(&mut self, after: u64, now: Now) -> HandoverBatch {
        self.publish_all(now);
        let origin = self.local.config.me;
        let own = self.counter_sync.cells().origin(origin).into_iter();
        let changed = own.flat_map(|cells| cells.newer(after));
        let cells = changed.filter_map(|(key, _)| self.counter_sync.own_cell(key));
        HandoverBatch {
            origin,
            cells: cells.collect(),
            version: self.counter_sync.published_version(),
        }
    }

    /// Publishes and stores that the last request has ended.
    pub fn end_after_handover(&mut self, now: Now) {
        self.publish_all(now);
        self.tick_leases(now);
        self.on_lease_input(LeaseInput::Close, now);
        self.store_sync
            .flush_last(now.mono, &self.counter_sync, &mut self.local);
    }

    /// Keeps this process from serving before the first [`super::Input::HandoverLog`].
    /// `predecessor`: the process that still runs, if any.
    pub fn expect_handover_log(&mut self, predecessor: Option<Origin>) {
        self.handover.awaits_log = true;
        self.handover.predecessor = predecessor;
    }

    /// Returns true once cells can be merged.
    pub fn knows_clock(&self) -> bool {
        self.ready.knows_clock()
    }
}

impl HandoverState {
    pub(super) fn on_handover_log(
        &mut self,
        batches: &[HandoverBatch],
        is_last: bool,
        now: Now,
        store_sync: &mut StoreSync,
        counter_sync: &mut CounterSync,
        local: &mut LocalNode,
    ) {
        for batch in batches {
            let origin = batch.origin;
            let known = counter_sync.cells().seen(origin);
            counter_sync.merge_cells_up_to(origin, &batch.cells, batch.version, now, local);
            store_sync.mark_adopted_cells(origin, &batch.cells, now, counter_sync);
            for link in local.peers.values_mut().filter_map(Peer::link_mut) {
                link.sync.forward(origin, known, batch.version);
            }
        }
        let has_ended = self.predecessor.take_if(|_| is_last).is_some();
        let is_first = std::mem::take(&mut self.awaits_log);
        if is_first || has_ended || !batches.is_empty() {
            self.count_requests_of_predecessor(now, counter_sync);
        }
    }

    /// The reservations of a process that has left would otherwise count nowhere.
    fn count_requests_of_predecessor(&mut self, now: Now, counter_sync: &CounterSync) {
        let predecessor = self.predecessor.into_iter();
        let open = predecessor.flat_map(|process| counter_sync.requests_in_flight(process));
        let open: BTreeMap<_, _> = open.collect();
        let mut before = std::mem::replace(&mut self.in_flight, open);
        for (slot, (counter, amount)) in &self.in_flight {
            let counted = before.remove(slot).map_or(0, |(_, counted)| counted);
            counter.change_remote(0, counted, *amount, now.wall);
        }
        for (counter, counted) in before.into_values() {
            counter.change_remote(0, counted, 0, now.wall);
        }
    }
}
