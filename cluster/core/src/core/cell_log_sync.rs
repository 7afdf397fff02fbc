//! Writes cells to the local cell log, one batch at a time.
//!
//! A node restores its counters from this log if neither the store nor a peer is reachable when it starts.

use std::collections::BTreeSet;
use std::time::Duration;

use policy::CounterId;

use super::{Core, CounterSync, Effect, LocalNode, Now};
use crate::cell::CellKey;
use crate::fold::Folded;
use crate::lease_message::Claim;
use crate::message::WireCell;
use crate::origin::Origin;

/// The delay before a failed write to the cell log is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How often the usage of other nodes is written to the cell log.
const REMOTE_EVERY: Duration = Duration::from_secs(2);

/// Tracks the changed cells that are not written yet to the cell log, a file that this node reads at a
/// restart.
#[derive(Debug, Default)]
pub(super) struct CellLogSync {
    /// The cells of this process that changed since the last write.
    dirty: BTreeSet<CellKey>,
    is_writing: bool,
    /// When the last write failed. `None` if it succeeded.
    failed_at: Option<Duration>,
    next_remote: Duration,
    /// The set of ended processes whose usage is folded into totals, as last written to the log.
    folded: Folded,
}

impl CellLogSync {
    pub(super) fn mark_dirty(&mut self, key: CellKey) {
        self.dirty.insert(key);
    }

    pub(super) fn on_written(&mut self, ok: bool, now: Duration) {
        self.is_writing = false;
        self.failed_at = (!ok).then_some(now);
    }
}

impl Core {
    /// Adds what earlier processes of this node left in the cell log.
    pub fn restore_cells(&mut self, cells: Vec<(Origin, WireCell)>, now: Now) {
        let claims = claims_of_killed_old_processes(&cells, &self.local.config.name, now);
        self.leases.learn(claims, now);
        self.store_sync.keep(cells);
    }
}

impl CellLogSync {
    pub(super) fn poll_cell_log(
        &mut self,
        now: Now,
        counter_sync: &mut CounterSync,
        local: &mut LocalNode,
    ) {
        let has_news =
            !self.dirty.is_empty() || now.mono >= self.next_remote && counter_sync.has_unlogged();
        if !self.is_writing
            && self
                .failed_at
                .map_or(has_news, |at| now.mono >= at + RETRY_AFTER)
        {
            self.write_cell_log(now, counter_sync, local);
        }
    }

    pub(super) fn write_cell_log(
        &mut self,
        now: Now,
        counter_sync: &mut CounterSync,
        local: &mut LocalNode,
    ) {
        let mut cells = counter_sync.take_unlogged();
        let own = std::mem::take(&mut self.dirty).into_iter();
        cells.extend(own.filter_map(|key| Some((local.config.me, counter_sync.own_cell(key)?))));
        if self.folded != *counter_sync.folded() {
            self.folded.clone_from(counter_sync.folded());
            cells.extend(self.folded.markers());
        }
        local.effects.push(Effect::LogCells(cells));
        (self.is_writing, self.next_remote) = (true, now.mono + REMOTE_EVERY);
    }
}

/// Reads the cell log format of version 0.2, in which a process logged how much it might use of a budget or
/// fixed window. If that process was killed, the amount becomes a stranded lease.
fn claims_of_killed_old_processes(
    cells: &[(Origin, WireCell)],
    node: &str,
    now: Now,
) -> Vec<Claim> {
    let ends = cells
        .iter()
        .filter(|(_, it)| *it.counter == *"rights/ended");
    let ended: BTreeSet<Origin> = ends.map(|(process, _)| *process).collect();
    let claim = |(holder, cell): &(Origin, WireCell)| {
        let counter = cell.counter.strip_prefix("rights/announced/")?;
        let id: CounterId = counter.parse().ok()?;
        let expires_at = id.expires_at(cell.epoch).filter(|end| now.wall < *end)?;
        (!id.slides() && !ended.contains(holder)).then(|| Claim {
            counter: counter.into(),
            holder: *holder,
            node: node.into(),
            version: 1,
            period: cell.epoch,
            settled: Vec::new(),
            leased: cell.held,
            held: 0,
            last_epoch: cell.epoch,
            expires_at,
            ttl: None,
        })
    };
    cells.iter().filter_map(claim).collect()
}

#[cfg(test)]
mod tests {
    use policy::Timestamp;

    use super::*;
    use crate::testing::origin;

    #[test]
    fn what_a_killed_process_of_the_last_version_has_announced_stays_taken() {
        const BUDGET: &str = "team/a/usd/1M/calendar";
        let (mono, wall) = (Duration::ZERO, Timestamp(1_800_000_000_000));
        let epoch = BUDGET.parse::<CounterId>().unwrap().epoch(wall);
        let cell = |boot, name: &str, epoch| {
            let (counter, expires_at) = (name.into(), Timestamp::NEVER);
            (
                origin(1, boot),
                WireCell {
                    counter,
                    epoch,
                    ver: 1,
                    used: 0,
                    held: 40,
                    expires_at,
                },
            )
        };
        let announced = format!("rights/announced/{BUDGET}");
        let cells = [
            cell(1, &announced, epoch),
            cell(1, "rights/ended", 0),
            cell(2, &announced, epoch - 1),
            cell(2, &announced, epoch),
        ];
        let claims = claims_of_killed_old_processes(&cells, "n", Now { mono, wall });
        let claims: Vec<_> = claims
            .iter()
            .map(|it| (&*it.counter, it.holder.boot, it.leased))
            .collect();
        assert_eq!(claims, [(BUDGET, 2, 40)]);
    }
}
