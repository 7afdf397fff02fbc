//! Notices that Postgres has lost usage, as in a restore, and writes back what this node knows.
//!
//! The node remembers the last record of each batch that it has stored. A restore loses everything after
//! some moment, so if any usage of this node is lost, one of these records is missing. The records
//! themselves cannot be written again, so reports are marked as incomplete. But the local copy of the
//! counters has their amounts, so spent budgets stay spent.
//!
//! For example, the node has stored records 7, 12 and 20 as the ends of three batches, and Postgres
//! is restored to a state after record 12. The next check misses record 20. If the local copy has
//! $90 for a budget and Postgres $60, the node raises the stored total to $90.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_core::fold::{Folded, TOTALS};
use cluster_core::message::{BATCH_CELLS, WireCell};
use cluster_core::origin::Origin;
use cluster_store::{ClusterStore, PostgresStore, StoreError, UsageRecord};
use policy::Timestamp;

use crate::cell_log::wire;
use crate::counter_log::CounterLog;

/// The file in which the id of the last stored record is saved for the next process.
const FILE: &str = "last-stored.json";

/// The maximum number of stored usage records that are remembered until the next check that the store still
/// has them. A further one replaces the newest.
const MAX_WITNESSES: usize = 1_024;

#[derive(Debug)]
pub(crate) struct LossDetector {
    file: PathBuf,
    /// The ids and start times of stored records, oldest first.
    witnesses: Vec<(String, Timestamp)>,
    is_saved: bool,
}

impl LossDetector {
    pub(crate) fn open(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let saved = std::fs::read(&file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let witnesses = Vec::from_iter(saved.map(|(id, at)| (id, Timestamp(at))));
        Self {
            file,
            witnesses,
            is_saved: true,
        }
    }

    pub(super) fn note_stored(&mut self, record: &UsageRecord) {
        self.witnesses.truncate(MAX_WITNESSES - 1);
        self.witnesses
            .push((record.request_id.clone(), record.started_at));
        self.is_saved = false;
    }

    /// Checks that the store still has the remembered records, and writes the counters back if it
    /// does not. Fails if the store is unreachable.
    pub(super) fn check(
        &mut self,
        store: &PostgresStore,
        log: &CounterLog,
        in_cluster: bool,
    ) -> Result<(), StoreError> {
        if let Some(lost) = store.first_lost_record(&self.witnesses)? {
            tracing::error!(
                request_id = lost,
                "the store has lost usage records, as in a restore: writing the counters back; reports are incomplete"
            );
            write_back(store, log, in_cluster)?;
            store.note_lost_record(&lost)?;
            self.witnesses.clear();
            self.is_saved = false;
        }
        self.witnesses
            .drain(..self.witnesses.len().saturating_sub(1));
        self.save();
        Ok(())
    }

    pub(super) fn save(&mut self) {
        if std::mem::replace(&mut self.is_saved, true) {
            return;
        }
        let last = self.witnesses.last().map(|(id, at)| (id, at.0));
        // The file is not synced. After a power cut, the check also works with an older record, or with none.
        if let Err(error) = std::fs::write(&self.file, serde_json::json!(last).to_string()) {
            tracing::debug!(%error, file = FILE, "cannot remember the last stored record");
        }
    }
}

fn write_back(store: &PostgresStore, log: &CounterLog, in_cluster: bool) -> Result<(), StoreError> {
    let known = match log.read() {
        Ok(contents) => wire(contents.by_origin(Timestamp(0))),
        Err(error) => {
            tracing::error!(%error, "cannot read the local copy of the counters: lost usage does not count");
            return Ok(());
        }
    };
    let (folded, cells) = if in_cluster {
        let folded = Folded::of(&known);
        let cells = folded.clone().unwrap_or_default().collapse(&known);
        (folded, cells)
    } else {
        let stored = wire(store.cells_by_origin(Timestamp(0))?);
        let folded = Folded::of(&stored).unwrap_or_default();
        let cells = totals_for(&known, &folded.collapse(&stored));
        (Some(folded), cells)
    };
    for batch in cells.chunks(BATCH_CELLS) {
        let markers = folded.iter().flat_map(Folded::markers);
        store.flush_cells(&Vec::from_iter(batch.iter().cloned().chain(markers)))?;
    }
    Ok(())
}

/// Returns the cells to store under the origin `TOTALS`, so that the stored cells add up to the sums in
/// `known`. A node without a cluster needs this, because its local copy has only sums.
fn totals_for(
    known: &[(Origin, WireCell)],
    stored: &[(Origin, WireCell)],
) -> Vec<(Origin, WireCell)> {
    let mut totals = BTreeMap::new();
    for (_, cell) in known {
        let total = totals
            .entry((&cell.counter, cell.epoch))
            .or_insert_with(|| WireCell {
                used: 0,
                ..cell.clone()
            });
        total.used = total.used.saturating_add(cell.used);
    }
    for (_, cell) in stored.iter().filter(|(origin, _)| *origin != TOTALS) {
        if let Some(total) = totals.get_mut(&(&cell.counter, cell.epoch)) {
            total.used = total.used.saturating_sub(cell.used);
        }
    }
    totals
        .into_values()
        .filter(|total| total.used > 0)
        .map(|total| (TOTALS, total))
        .collect()
}
