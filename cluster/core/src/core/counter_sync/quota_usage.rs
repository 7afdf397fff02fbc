//! Cells that record how much of its quotas a process has used, so that the next process of the node
//! gets only the rest.
//!
//! Their amounts are in `held`, which the store does not keep. They reach the next process through the
//! cell log or another node.

use policy::Timestamp;

use super::state::CounterSync;
use crate::cell::{Amounts, CellKey, OriginCells, Slot};
use crate::message::WireCell;
use crate::origin::Origin;

/// The name of the cell with the number of nodes among which quotas are divided; 0 once they have
/// ended.
const NODE_COUNT_CELL: &str = "quota/nodes";

/// The prefix of the cells with the usage of a quota. The counter's name follows.
const QUOTA_USAGE_PREFIX: &str = "quota/used/";

/// How long a `quota/nodes` cell lasts at least, in milliseconds. Its epoch is that time.
const RECORD_MS: u64 = 30 * 24 * 3_600 * 1_000;

/// The newest `quota/nodes` cell of any process of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core) struct QuotaRecord {
    /// Boot and version. Usage that was recorded before belongs to an earlier partition.
    position: (u64, u64),
    pub(in crate::core) nodes: u64,
}

impl CounterSync {
    /// Returns the record of the quotas that this node has. `None` if they have ended.
    pub(in crate::core) fn quota_record(&self) -> Option<QuotaRecord> {
        let slot = self.counters.find(NODE_COUNT_CELL)?;
        let runs = self.store.origins().filter(|(run, _)| self.is_past(*run));
        let records = runs.flat_map(|(run, cells)| {
            cells.of(slot).map(move |(_, state)| QuotaRecord {
                position: (run.boot, state.ver),
                nodes: state.held,
            })
        });
        records.max().filter(|record| record.nodes > 0)
    }

    /// Publishes that quotas begin among so many nodes, or with 0 that they end.
    pub(in crate::core) fn publish_quota_record(&mut self, nodes: u64, now: Timestamp) -> CellKey {
        let epoch = now.0 / RECORD_MS;
        let expires_at = Timestamp((epoch + 2) * RECORD_MS);
        // A cell without amounts is not published, and the end may be this process's first record.
        let amounts = Amounts {
            used: 1,
            held: nodes,
        };
        self.publish_cell(NODE_COUNT_CELL, epoch.cast_signed(), amounts, expires_at)
    }

    fn publish_cell(
        &mut self,
        name: &str,
        epoch: i64,
        amounts: Amounts,
        expires_at: Timestamp,
    ) -> CellKey {
        let key = (self.slot(&name.into()), epoch);
        let cells = self.store.len();
        self.store.publish(self.me, key, amounts, expires_at);
        if let Some(tracked) = self.counters.at_mut(key.0) {
            tracked.cells += self.store.len() - cells;
        }
        key
    }

    /// Publishes what this process has used beyond the baseline in the cells that changed.
    pub(in crate::core) fn publish_quota_usage(&mut self, changed: &[CellKey]) -> Vec<CellKey> {
        let usage = |&(slot, epoch): &CellKey| {
            let tracked = self.counters.at(slot)?;
            let counter = tracked.counter()?;
            let state = self.store.origin(self.me)?.state((slot, epoch))?;
            let before = tracked.baseline().live(|other| other == epoch).own;
            let held = state.used.checked_sub(before).filter(|used| *used > 0)?;
            let name = format!("{QUOTA_USAGE_PREFIX}{}", counter.text());
            Some((name, epoch, held, counter.id().expires_at(epoch)?))
        };
        let cells: Vec<_> = changed.iter().filter_map(usage).collect();
        let publish = |(name, epoch, held, expires_at): (String, _, _, _)| {
            self.publish_cell(&name, epoch, Amounts { used: 0, held }, expires_at)
        };
        cells.into_iter().map(publish).collect()
    }

    /// Returns the usage of quotas by earlier processes of this node as cells of their counters. After
    /// a crash, a node without the store and other nodes may know of no other usage.
    pub(in crate::core) fn earlier_quota_cells(&self) -> Vec<(Origin, WireCell)> {
        let cells = self.earlier_runs().flat_map(|(run, cells)| {
            cells.iter().filter_map(move |((slot, epoch), state)| {
                let cell = WireCell {
                    counter: self
                        .counters
                        .text(slot)?
                        .strip_prefix(QUOTA_USAGE_PREFIX)?
                        .into(),
                    epoch,
                    ver: 0,
                    used: state.held,
                    held: 0,
                    expires_at: state.expires_at,
                };
                Some((run, cell))
            })
        });
        cells.collect()
    }

    fn earlier_runs(&self) -> impl Iterator<Item = (Origin, &OriginCells)> {
        let runs = self.store.origins();
        runs.filter(|(run, _)| *run != self.me && self.is_past(*run))
    }

    /// Returns what earlier processes of this node have used of a quota since `record`.
    pub(in crate::core) fn earlier_quota_usage(
        &self,
        slot: Slot,
        record: QuotaRecord,
        now: Timestamp,
    ) -> u64 {
        let name = self
            .counters
            .text(slot)
            .map(|text| format!("{QUOTA_USAGE_PREFIX}{text}"));
        let Some(slot) = name.and_then(|name| self.counters.find(&name)) else {
            return 0;
        };
        let earlier = self.earlier_runs();
        let states = earlier.flat_map(|(run, cells)| cells.of(slot).map(move |it| (run, it.1)));
        states
            .filter(|(run, state)| (run.boot, state.ver) > record.position)
            .filter(|(_, state)| state.expires_at > now)
            .fold(0, |sum, (_, state)| sum.saturating_add(state.held))
    }
}
