//! Keeps the quotas of a node across a restart during a partition.
//!
//! A new process knows neither which nodes were unreachable nor what was left then. So each process
//! records how many nodes there are and what it uses of its quotas. The next one takes its part of what
//! is left without that usage, and subtracts the usage. That is the rest of the first quota if the
//! process knows the same usage of other nodes, and less if it knows more.

use std::time::Duration;

use policy::Timestamp;

use crate::cell::{CellKey, Slot};
use crate::config::PartitionPolicy;
use crate::core::counter_sync::quota_usage::QuotaRecord;
use crate::core::peer_links::peer::Peer;
use crate::core::{Core, Now};

/// Quotas that a process has had since it began to serve.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuotasAtStart {
    pub(super) since: Duration,
    /// Among how many nodes they are divided at least.
    pub(super) nodes: u64,
    /// `None` if the process before had no quotas.
    record: Option<QuotaRecord>,
}

impl Core {
    /// Continues the quotas of the process before, and records when quotas begin and end.
    pub(in crate::core) fn maintain_quota_record(&mut self, now: Now) {
        if self.config.partition != PartitionPolicy::Share || !self.ready.is_caught_up() {
            return;
        }
        if !std::mem::replace(&mut self.partition.has_started, true) {
            self.on_stored_cells(&self.counter_sync.earlier_quota_cells(), now);
            self.partition.at_start = self.quotas_at_start(now.mono);
            self.evaluate_all_limits = true;
        }
        let at_start = self.partition.at_start;
        if at_start.is_some_and(|quotas| self.accounts_for(quotas.nodes, now.mono)) {
            self.partition.at_start = None;
            self.evaluate_all_limits = true;
        }
        let has_quotas = self.has_quotas();
        if has_quotas != self.counter_sync.quota_record().is_some() {
            let nodes = if has_quotas { self.quota_nodes() } else { 0 };
            let key = self.counter_sync.publish_quota_record(nodes, now.wall);
            self.cell_log.mark_dirty(key);
        }
    }

    fn quotas_at_start(&self, now: Duration) -> Option<QuotasAtStart> {
        let record = self.counter_sync.quota_record();
        // Without heartbeats, a configured node that does not respond may be serving.
        let configured = (!self.heartbeats.were_read()).then_some(self.config.configured_nodes);
        let nodes = record.map(|record| record.nodes).max(configured)?;
        Some(QuotasAtStart {
            since: now,
            nodes,
            record,
        })
    }

    /// Returns true if each of so many nodes is reachable or known to be gone.
    fn accounts_for(&self, nodes: u64, now: Duration) -> bool {
        let links = self.peers.values().filter_map(Peer::link);
        let linked = links.filter(|link| link.is_caught_up()).count() as u64;
        let are_gone = self.heartbeats.were_read()
            && self
                .non_members()
                .all(|(node, it)| self.heartbeats.is_stale(it.origin(node)))
            && self.live_peers().count() as u64 <= linked;
        let are_forgotten = self.ready.runs_for(now) >= self.config.forget_after;
        self.partition.unreachable.is_empty() && (linked + 1 >= nodes || are_gone || are_forgotten)
    }

    /// Records the usage of quotas in the cells that this process has published.
    pub(in crate::core) fn record_quota_usage(&mut self, changed: &[CellKey]) {
        if self.has_quotas() {
            for key in self.counter_sync.publish_quota_usage(changed) {
                self.cell_log.mark_dirty(key);
            }
        }
    }

    /// Looks a limit up before the first request, which would otherwise find a whole quota.
    pub(in crate::core) fn load_limit_of_used_quota(&self, slot: Slot, now: Timestamp) {
        if self.earlier_quota_usage(slot, now) > 0
            && let Some(counter) = self.counter_sync.counter(slot).and_then(|it| it.counter())
        {
            self.counter_sync.table().load_limit(counter, now);
        }
    }

    /// Returns what earlier processes of this node have used of its quota of a counter.
    pub(super) fn earlier_quota_usage(&self, slot: Slot, now: Timestamp) -> u64 {
        let record = self.partition.at_start.and_then(|quotas| quotas.record);
        record.map_or(0, |record| {
            self.counter_sync.earlier_quota_usage(slot, record, now)
        })
    }
}
