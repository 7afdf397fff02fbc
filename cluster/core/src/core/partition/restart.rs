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
use crate::core::{
    CellLogSync, Core, CounterSync, HeartbeatTable, LocalNode, Now, PartitionState, StartupState,
};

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
        if self.local.config.partition != PartitionPolicy::Share || !self.ready.is_caught_up() {
            return;
        }
        if !std::mem::replace(&mut self.partition.has_started, true) {
            self.counter_sync.on_stored_cells(
                &self.counter_sync.earlier_quota_cells(),
                now,
                &mut self.local,
            );
            self.partition.at_start =
                quotas_at_start(now.mono, &self.heartbeats, &self.counter_sync, &self.local);
            self.local.evaluate_all_limits = true;
        }
        let at_start = self.partition.at_start;
        if at_start.is_some_and(|quotas| {
            self.partition.accounts_for(
                quotas.nodes,
                now.mono,
                &self.ready,
                &self.heartbeats,
                &self.local,
            )
        }) {
            self.partition.at_start = None;
            self.local.evaluate_all_limits = true;
        }
        let has_quotas = self.partition.has_quotas(&self.local);
        if has_quotas != self.counter_sync.quota_record().is_some() {
            let nodes = if has_quotas {
                self.partition.quota_nodes(&self.local)
            } else {
                0
            };
            let key = self.counter_sync.publish_quota_record(nodes, now.wall);
            self.cell_log.mark_dirty(key);
        }
    }
}

impl PartitionState {
    /// Returns true if each of so many nodes is reachable or known to be gone.
    fn accounts_for(
        &self,
        nodes: u64,
        now: Duration,
        ready: &StartupState,
        heartbeats: &HeartbeatTable,
        local: &LocalNode,
    ) -> bool {
        let links = local.peers.values().filter_map(Peer::link);
        let linked = links.filter(|link| link.is_caught_up()).count() as u64;
        let are_gone = heartbeats.were_read()
            && heartbeats
                .non_members()
                .all(|(node, it)| heartbeats.is_stale(it.origin(node)))
            && local.live_peers().count() as u64 <= linked;
        let are_forgotten = ready.runs_for(now) >= local.config.forget_after;
        self.unreachable.is_empty() && (linked + 1 >= nodes || are_gone || are_forgotten)
    }

    /// Records the usage of quotas in the cells that this process has published.
    pub(in crate::core) fn record_quota_usage(
        &self,
        changed: &[CellKey],
        cell_log: &mut CellLogSync,
        counter_sync: &mut CounterSync,
        local: &LocalNode,
    ) {
        if self.has_quotas(local) {
            for key in counter_sync.publish_quota_usage(changed) {
                cell_log.mark_dirty(key);
            }
        }
    }

    /// Looks a limit up before the first request, which would otherwise find a whole quota.
    pub(in crate::core) fn load_limit_of_used_quota(
        &self,
        slot: Slot,
        now: Timestamp,
        counter_sync: &CounterSync,
    ) {
        if self.earlier_quota_usage(slot, now, counter_sync) > 0
            && let Some(counter) = counter_sync.counter(slot).and_then(|it| it.counter())
        {
            counter_sync.table().load_limit(counter, now);
        }
    }

    /// Returns what earlier processes of this node have used of its quota of a counter.
    pub(super) fn earlier_quota_usage(
        &self,
        slot: Slot,
        now: Timestamp,
        counter_sync: &CounterSync,
    ) -> u64 {
        let record = self.at_start.and_then(|quotas| quotas.record);
        record.map_or(0, |record| {
            counter_sync.earlier_quota_usage(slot, record, now)
        })
    }
}

fn quotas_at_start(
    now: Duration,
    heartbeats: &HeartbeatTable,
    counter_sync: &CounterSync,
    local: &LocalNode,
) -> Option<QuotasAtStart> {
    let record = counter_sync.quota_record();
    // Without heartbeats, a configured node that does not respond may be serving.
    let configured = (!heartbeats.were_read()).then_some(local.config.configured_nodes);
    let nodes = record.map(|record| record.nodes).max(configured)?;
    Some(QuotasAtStart {
        since: now,
        nodes,
        record,
    })
}
