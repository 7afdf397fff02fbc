//! Notices that Postgres has lost usage, as in a failover or restore, and writes back what this node has.
//!
//! The node remembers the last record of each batch that it has stored. A database loses everything after
//! some moment, so if any usage of this node is lost, one of these records is missing. The node then sends the
//! records in its files again. If the loss reaches back further, reports are marked as incomplete. But the local
//! copy of the counters has the amounts, so spent budgets stay spent.
//!
//! For example, the node's files have records 10 to 20, and Postgres is restored to a state after record 7. The
//! next check misses record 20, so 10 to 20 are sent again. Record 9 is still missing, which shows a gap. If the
//! local copy has $90 for a budget and Postgres now $80, the node raises the stored total to $90.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_core::fold::{Folded, TOTALS};
use cluster_core::message::{BATCH_CELLS, WireCell};
use cluster_core::origin::{NodeKey, Origin};
use cluster_store::{ClusterStore, ContentStore, PostgresStore, StoreError, UsageLog, UsageRecord};
use policy::Timestamp;

use super::backlog::Backlog;
use super::batch;
use super::segment::{SegmentDir, SegmentId};
use super::stored_segments::{KEPT_BYTES, KEPT_FOR, StoredSegments, last_record};
use crate::cell_log::wire;
use crate::counter_log::CounterLog;
use crate::user_erasure::UserErasure;

/// The file in which the witnesses are saved for the next process, one in each line. The first is the horizon.
const FILE: &str = "last-stored.json";

/// The maximum number of stored usage records that are remembered until the next check that the store still
/// has them. A further one replaces the newest.
const MAX_WITNESSES: usize = 1_024;

/// The id and the start of a stored record.
type Witness = (String, Timestamp);

#[derive(Debug)]
pub(super) struct LossDetector {
    file: PathBuf,
    node: NodeKey,
    active: Arc<SegmentDir>,
    stored: StoredSegments,
    counter_log: Arc<CounterLog>,
    log: UsageLog,
    /// The newest stored record that is in no file any more.
    horizon: Option<Witness>,
    /// The last record of the last check and of each batch since, oldest first.
    witnesses: Vec<Witness>,
    is_saved: bool,
}

fn witness(record: &UsageRecord) -> Witness {
    (record.request_id.clone(), record.started_at)
}

impl LossDetector {
    pub(super) fn open(
        active: Arc<SegmentDir>,
        node: NodeKey,
        counter_log: Arc<CounterLog>,
        log: UsageLog,
    ) -> Self {
        let file = active.path().join(FILE);
        let bytes = std::fs::read(&file).unwrap_or_default();
        let lines =
            serde_json::Deserializer::from_slice(&bytes).into_iter::<Option<(String, u64)>>();
        let mut saved = lines
            .map_while(Result::ok)
            .map(|it| it.map(|(id, at)| (id, Timestamp(at))));
        Self {
            file,
            node,
            stored: StoredSegments::beside(&active),
            active,
            counter_log,
            log,
            horizon: saved.next().flatten(),
            witnesses: Vec::from_iter(saved.flatten()),
            is_saved: true,
        }
    }

    pub(super) fn note_stored(&mut self, record: &UsageRecord) {
        self.witnesses.truncate(MAX_WITNESSES - 1);
        self.witnesses.push(witness(record));
        self.is_saved = false;
    }

    /// Remembers the last record of the process that this one has replaced. That process may have stored its
    /// records in another database.
    pub(super) fn watch_predecessor(&mut self, boot: u64) {
        let segments = self.stored.list().into_iter();
        let last = segments.filter(|(id, _)| id.boot == boot).max();
        if let Some(record) = last.and_then(|(id, len)| last_record(&self.stored.dir, id, len)) {
            self.note_stored(&record);
        }
    }

    pub(super) fn last_stored(&self) -> Option<&Witness> {
        self.witnesses.last()
    }

    /// Keeps a segment whose records are all stored. If that fails, as on a full disk, it is removed.
    pub(super) fn keep(&mut self, id: SegmentId) -> io::Result<()> {
        // The next process no longer replays this segment, so it needs the witnesses.
        self.save();
        if self.stored.keep(&self.active, id).is_err() {
            let len = self.active.file(id).metadata()?.len();
            self.raise_horizon(last_record(&self.active, id, len));
            self.active.remove(id)?;
        }
        self.trim(false);
        Ok(())
    }

    /// Removes old segments, or all of them if the disk is short of space.
    pub(super) fn trim(&mut self, needs_room: bool) {
        let removed = self.stored.trim(if needs_room { 0 } else { KEPT_BYTES });
        self.raise_horizon(removed);
    }

    fn raise_horizon(&mut self, removed: Option<UsageRecord>) {
        if let Some(record) = removed {
            (self.horizon, self.is_saved) = (Some(witness(&record)), false);
        }
    }

    /// Reads the erasures that may concern the files of this node.
    pub(super) fn read_erasures(&mut self, now: Timestamp) -> Result<(), StoreError> {
        // A file that an erasure has rewritten is kept for another day.
        let since = Timestamp(now.0.saturating_sub(3 * KEPT_FOR.as_secs() * 1_000));
        let bodies =
            ContentStore::new(self.log.clone()).entities_written(UserErasure::KIND, since)?;
        let erasures = bodies.iter().flat_map(|body| serde_json::from_str(body));
        self.stored.learn(erasures.collect(), since.0);
        Ok(())
    }

    pub(super) fn apply_erasures(&mut self) {
        if let Err(error) = self.stored.erase_in_next_file() {
            tracing::warn!(%error, "cannot erase an end user in the stored usage files, so they are removed");
            self.trim(true);
        }
    }

    /// Checks that the store still has the remembered records, and repairs it if it does not. After a repair,
    /// returns the number of records that were written back. Fails if the store is unreachable.
    pub(super) fn check(
        &mut self,
        store: &PostgresStore,
        backlog: &Backlog,
        in_cluster: bool,
    ) -> Result<Option<u64>, StoreError> {
        let all = Vec::from_iter(self.horizon.iter().chain(&self.witnesses).cloned());
        let lost = store.lost_records(&all)?;
        let repaired = if lost.is_empty() {
            self.witnesses
                .drain(..self.witnesses.len().saturating_sub(1));
            None
        } else {
            // The records go first, because the counters are raised by what is missing after them.
            let records = self.send_all_again(store, backlog)?;
            write_back(store, &self.counter_log, in_cluster)?;
            let gone = store.lost_records(&all)?;
            if let Some(request_id) = gone.first() {
                store.note_lost_record(request_id)?;
                tracing::error!(
                    records,
                    request_id,
                    "the store has lost usage, as in a restore: recent records and all counters are written back; reports are incomplete"
                );
            } else {
                tracing::warn!(
                    records,
                    "the store had lost usage records, as in a failover: they are stored again"
                );
            }
            // The records that were sent again are now the latest ones that this node has stored.
            self.witnesses
                .retain(|(id, _)| lost.contains(id) && !gone.contains(id));
            self.horizon.take_if(|(id, _)| gone.contains(id));
            self.is_saved = false;
            Some(records)
        };
        self.save();
        Ok(repaired)
    }

    /// Sends all records that were stored before. Returns how many the store lacked.
    fn send_all_again(
        &mut self,
        store: &PostgresStore,
        backlog: &Backlog,
    ) -> Result<u64, StoreError> {
        let now = store.server_time()?.map(|time| time.clock);
        self.read_erasures(now.unwrap_or_default())?;
        let mut fresh = 0;
        for (id, len) in self.stored.list() {
            fresh += self.send_again(store, &self.stored.dir, id, len)?;
        }
        let mut parts = self.stored_parts();
        let offsets = backlog.offsets().into_iter();
        parts.extend(offsets.map(|it| {
            (
                SegmentId {
                    boot: it.boot,
                    number: it.number,
                },
                it.to,
            )
        }));
        for (id, to) in parts {
            fresh += self.send_again(store, &self.active, id, to)?;
        }
        Ok(fresh)
    }

    /// Returns how far the local copy of the counters knows each unfinished segment to be stored.
    fn stored_parts(&self) -> BTreeMap<SegmentId, u64> {
        let contents = self.counter_log.read().unwrap_or_default();
        let segments = self.active.segments().unwrap_or_default().into_iter();
        BTreeMap::from_iter(
            segments.map(|(id, len)| (id, len.min(contents.offset(id.boot, id.number)))),
        )
    }

    /// Sends the parts of a crashed process's segments that it had stored, and notes them as done in `backlog`.
    pub(super) fn replay_stored_parts(
        &mut self,
        store: &PostgresStore,
        backlog: &Backlog,
    ) -> Result<(), StoreError> {
        for (id, to) in self.stored_parts() {
            if backlog.knows(id.boot) {
                self.send_again(store, &self.active, id, to)?;
                backlog.stored(id, to, 0);
                // The crashed process may not have saved this witness, and a later loss would go unnoticed.
                if let Some(last) = last_record(&self.active, id, to) {
                    self.note_stored(&last);
                }
            }
        }
        Ok(())
    }

    /// Sends the start of a segment, whose records were stored before. Returns how many the store lacked.
    fn send_again(
        &self,
        store: &PostgresStore,
        dir: &SegmentDir,
        id: SegmentId,
        to: u64,
    ) -> Result<u64, StoreError> {
        let (node, boot) = (self.node, id.boot);
        // The store cannot recognize a record that retention has removed, and would charge it again.
        let records_from = self.log.records_from()?.unwrap_or_default();
        let (mut from, mut fresh) = (0, 0);
        while from < to {
            let mut chunk = match dir.read(id, from, to) {
                Ok(chunk) => chunk,
                Err(error) => {
                    tracing::warn!(segment = %id, %error, "cannot read a usage file to send it again");
                    break;
                }
            };
            chunk.records.retain(|it| it.started_at >= records_from);
            self.stored.erase_in(&mut chunk.records);
            fresh += batch::insert(store, Origin { node, boot }, &chunk.records)?.0;
            from = chunk.next;
        }
        Ok(fresh)
    }

    pub(super) fn save(&mut self) {
        if std::mem::replace(&mut self.is_saved, true) {
            return;
        }
        let lines = [self.horizon.as_ref()]
            .into_iter()
            .chain(self.witnesses.iter().map(Some));
        let line =
            |it: Option<&Witness>| serde_json::json!(it.map(|(id, at)| (id, at.0))).to_string();
        // The file is not synced. After a power cut, the check also works with older records, or with none.
        if let Err(error) = std::fs::write(&self.file, Vec::from_iter(lines.map(line)).join("\n")) {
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
