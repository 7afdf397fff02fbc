//! The records that are not in the store yet, shared by the journal thread and the store thread.
//!
//! One mutex protects the state. It is held briefly, and never during disk or store access.
//! Positions only grow: `stored <= durable <= file length`, and all three are at the start of a
//! line. So after a crash between any two steps the store may receive a record again, but never
//! misses one.

use std::cmp::Ordering::{Equal, Greater, Less};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use cluster_store::UsageRecord;
use parking_lot::{Condvar, Mutex};
use policy::Timestamp;

use super::pacer::Pacer;
use super::segment::{CHUNK_RECORDS, SegmentId};
use super::unsettled::UnsettledRequests;
use crate::counter_log::SegmentOffset;
use crate::error::FlushError;
use crate::log_throttle::LogThrottle;
use crate::status::NodeStatus;

/// The channel for the result of one flush.
pub(super) type FlushReply = SyncSender<Result<(), FlushError>>;

/// The segments with their progress, and the records that only memory has.
#[derive(Debug)]
pub(super) struct Backlog {
    /// Each change is a few assignments; a panic between them leaves valid positions.
    state: Mutex<BacklogState>,
    changed: Condvar,
    /// The requests whose records are yet to come.
    pub(super) unsettled: Arc<UnsettledRequests>,
    status: Arc<NodeStatus>,
    /// Maximum number of records in memory that no file has.
    hold_limit: usize,
    /// Maximum number of records in memory that a file also has.
    hand_limit: usize,
}

#[derive(Debug, Default)]
struct BacklogState {
    segments: BTreeMap<SegmentId, Progress>,
    held: VecDeque<UsageRecord>,
    /// Copies of durable records, in the order of writing. Any may be missing.
    handed: VecDeque<DurableBatch>,
    handed_records: usize,
    waiters: Vec<FlushReply>,
    tasks: StoreTasks,
    closing: bool,
    closed: bool,
    losses: LogThrottle,
    /// `None` if records go to the store at once.
    pacer: Option<Pacer>,
    /// The requests that began before this time have their records here or in the store.
    settled_until: Option<Timestamp>,
}

/// The progress of one segment, in bytes.
#[derive(Debug, Default)]
struct Progress {
    durable: u64,
    stored: u64,
    /// True if nothing will be appended any more.
    sealed: bool,
    damaged: bool,
}

/// Durable records that are still in memory.
#[derive(Debug)]
pub(super) struct DurableBatch {
    pub(super) segment: SegmentId,
    /// Their lines in the segment.
    pub(super) bytes: Range<u64>,
    pub(super) records: Vec<UsageRecord>,
}

/// The place to read the next records of a segment from.
#[derive(Debug)]
pub(super) enum RecordSource {
    Memory(DurableBatch),
    /// In the file, up to this offset.
    File {
        to: u64,
    },
}

/// The work of one pass of the store thread.
#[derive(Debug, Default)]
pub(super) struct PendingWork {
    /// Bytes to read per segment; empty for one that only waits to be removed.
    pub(super) segments: Vec<(SegmentId, Range<u64>)>,
    pub(super) waiters: Vec<FlushReply>,
    pub(super) tasks: StoreTasks,
    /// This is the last round.
    pub(super) closing: bool,
}

/// What the store thread is asked to do besides storing records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreTasks {
    /// Remove cells that have expired at this time.
    pub(crate) prune: Option<Timestamp>,
    /// Check if the predecessor has exited.
    pub(crate) check_takeover: bool,
    /// Write pending revocations to the store.
    pub(crate) sync_revocations: bool,
    /// Check if the store is reachable.
    pub(crate) check: bool,
    /// Read the cells of the store as of this time, if it is reachable again.
    pub(crate) recover: Option<Timestamp>,
}

/// What to do with a file that is fully in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SegmentDisposal {
    Remove,
    SetAside,
}

impl Backlog {
    pub(super) fn new(status: Arc<NodeStatus>, hold_limit: usize, hand_limit: usize) -> Self {
        Self {
            state: Mutex::default(),
            changed: Condvar::new(),
            unsettled: Arc::default(),
            status,
            hold_limit,
            hand_limit,
        }
    }

    /// Adds a complete segment: one of an earlier run, or a finished overflow file.
    pub(super) fn add_segment(&self, id: SegmentId, len: u64) {
        self.change(|state| {
            let progress = state.segments.entry(id).or_default();
            progress.durable = len;
            progress.sealed = true;
        });
    }

    /// Adds a new, empty segment.
    pub(super) fn opened(&self, id: SegmentId) {
        self.change(|state| state.segments.entry(id).or_default().durable = 0);
    }

    /// Marks the segment as durable up to the end of the batch. Keeps the records in memory for the
    /// store thread if there is room; otherwise it reads the file.
    pub(super) fn wrote(&self, batch: DurableBatch) {
        let mut spare = None;
        self.change(|state| {
            let progress = state.segments.entry(batch.segment).or_default();
            progress.durable = batch.bytes.end;
            let records = state.handed_records + batch.records.len();
            if records <= self.hand_limit {
                state.handed_records = records;
                state.handed.push_back(batch);
            } else {
                // Dropped after the lock.
                spare = Some(batch)
            }
        });
    }

    /// Returns where to read the records in `bytes` from: from memory if a batch starts there, else
    /// from the file up to the next batch in memory.
    ///
    /// Adjacent batches are joined. With a transaction for each, a store that needs longer than a
    /// commit interval for one would fall behind at any rate of requests.
    pub(super) fn source(&self, id: SegmentId, bytes: &Range<u64>) -> RecordSource {
        let mut passed = Vec::new();
        let mut state = self.state.lock();
        loop {
            let Some(first) = state.handed.front() else {
                return RecordSource::File { to: bytes.end };
            };
            match (first.segment, first.bytes.start).cmp(&(id, bytes.start)) {
                // These were read from the file, or will be.
                Less => passed.extend(state.take_handed()),
                Equal => break,
                Greater if first.segment == id => {
                    let to = first.bytes.start.min(bytes.end);
                    return RecordSource::File { to };
                }
                Greater => return RecordSource::File { to: bytes.end },
            }
        }
        let batches = state.take_adjacent(id, bytes);
        drop(state);
        let joined = batches.into_iter().reduce(|mut joined, next| {
            joined.bytes.end = next.bytes.end;
            joined.records.extend(next.records);
            joined
        });
        joined.map_or(RecordSource::File { to: bytes.end }, RecordSource::Memory)
    }

    /// Marks the segment as complete.
    pub(super) fn seal(&self, id: SegmentId) {
        self.change(|state| state.segments.entry(id).or_default().sealed = true);
    }

    /// Keeps records in memory that could not be written. Drops and counts those beyond the limit.
    pub(super) fn hold_in_memory(&self, records: impl IntoIterator<Item = UsageRecord>) {
        let mut lost = 0_u64;
        let mut complaint = None;
        self.change(|state| {
            for record in records {
                // Free requests must not crowd out those that cost money.
                let is_paid = record.cost.0 > 0;
                if state.held.len() < self.hold_limit / if is_paid { 1 } else { 2 } {
                    state.held.push_back(record);
                } else {
                    lost += 1;
                }
            }
            if lost > 0 {
                complaint = state.losses.allow(Instant::now());
            }
        });
        self.status.add(&self.status.lost, lost);
        if let Some(silent) = complaint {
            let total = self.status.lost.load(Ordering::Relaxed);
            tracing::error!(
                lost,
                total,
                silent,
                "usage records lost: disk and store are unavailable and memory is full"
            );
        }
    }

    /// Removes and returns up to `most` of the records that only memory has.
    pub(super) fn take_held(&self, most: usize) -> Vec<UsageRecord> {
        let mut state = self.state.lock();
        let count = state.held.len().min(most);
        let taken = state.held.drain(..count).collect();
        self.publish(&state);
        taken
    }

    /// Returns copies of up to `most` of the records in memory.
    pub(super) fn in_memory(
        &self,
        most: usize,
        is_wanted: impl Fn(&UsageRecord) -> bool,
    ) -> Vec<UsageRecord> {
        let state = self.state.lock();
        let handed = state.handed.iter().flat_map(|batch| &batch.records);
        let wanted = handed.chain(&state.held).filter(|record| is_wanted(record));
        wanted.take(most).cloned().collect()
    }

    pub(super) fn count_in_memory(&self) -> usize {
        let state = self.state.lock();
        state.handed_records + state.held.len()
    }

    pub(super) fn set_pacer(&self, pacer: Option<Pacer>) {
        self.change(|state| state.pacer = pacer);
    }

    pub(super) fn is_paced(&self) -> bool {
        self.state.lock().pacer.is_some()
    }

    /// Returns true if records wait in memory for the disk.
    pub(super) fn has_held_records(&self) -> bool {
        !self.state.lock().held.is_empty()
    }

    /// Sends a result to `reply` after the next round. Drops `reply` if the store thread has ended.
    pub(super) fn request(&self, reply: FlushReply) {
        self.change(|state| {
            if !state.closed {
                state.waiters.push(reply);
            }
        });
    }

    /// Adds to the tasks of the next round.
    pub(super) fn schedule(&self, add: impl FnOnce(&mut StoreTasks)) {
        self.change(|state| add(&mut state.tasks));
    }

    /// The segments with work, and their bytes to read.
    pub(super) fn waiting(&self) -> Vec<(SegmentId, Range<u64>)> {
        self.state.lock().waiting()
    }

    /// Returns how far each remaining segment is in the store.
    pub(super) fn offsets(&self) -> Vec<SegmentOffset> {
        let state = self.state.lock();
        let begun = state.segments.iter().filter(|(_, one)| one.stored > 0);
        begun
            .map(|(id, progress)| SegmentOffset {
                boot: id.boot,
                number: id.number,
                to: progress.stored,
            })
            .collect()
    }

    /// Returns true if all records are in the store.
    pub(super) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        let waits = |progress: &Progress| progress.stored < progress.durable;
        state.held.is_empty() && !state.segments.values().any(waits)
    }

    /// Returns true if no request runs, and all records are in the store.
    pub(super) fn is_idle(&self) -> bool {
        self.unsettled.is_empty() && self.is_drained()
    }

    pub(super) fn note_settled(&self, until: Timestamp) {
        self.state.lock().settled_until = Some(until);
    }

    /// Returns the start of the oldest request that runs or is not stored. Returns `None` while records wait
    /// in files, as after a start or a failure.
    pub(super) fn stored_until(&self) -> Option<Timestamp> {
        let state = self.state.lock();
        let waiting = state
            .segments
            .values()
            .map(|it| it.durable.saturating_sub(it.stored));
        let is_waiting = |batch: &&DurableBatch| {
            let progress = state.segments.get(&batch.segment);
            progress.is_some_and(|it| it.stored <= batch.bytes.start)
        };
        let batches = state.handed.iter().filter(is_waiting);
        let in_memory = batches.clone().map(|it| it.bytes.end - it.bytes.start);
        if waiting.sum::<u64>() != in_memory.sum::<u64>() {
            return None;
        }
        let records = batches.flat_map(|batch| &batch.records).chain(&state.held);
        Some(
            records
                .map(|it| it.started_at)
                .fold(state.settled_until?, Timestamp::min),
        )
    }

    /// Returns true if there is a segment of a process before this boot.
    pub(super) fn has_earlier(&self, boot: u64) -> bool {
        self.state.lock().segments.keys().any(|id| id.boot < boot)
    }

    /// Returns true if there is a segment of this boot.
    pub(super) fn knows(&self, boot: u64) -> bool {
        self.state.lock().segments.keys().any(|id| id.boot == boot)
    }

    /// Requests the last round.
    pub(super) fn close(&self) {
        self.change(|state| state.closing = true);
    }

    /// Marks the store thread as ended and drops all waiting flushes.
    pub(super) fn closed(&self) {
        self.change(|state| {
            state.closed = true;
            state.waiters.clear();
        });
    }

    /// Waits for work. Before `not_before`, only a flush or the last round ends the wait.
    pub(super) fn wait_for_work(&self, not_before: Option<Instant>) -> PendingWork {
        let mut state = self.state.lock();
        loop {
            let now = Instant::now();
            let pause = not_before
                .map(|at| at.saturating_duration_since(now))
                .filter(|pause| !pause.is_zero());
            let urgent = state.closing || !state.waiters.is_empty();
            let delay = if urgent { None } else { state.delay(now) };
            let has_records = delay.is_none() && state.has_records();
            if urgent || (pause.is_none() && (has_records || state.has_tasks())) {
                let mut work = state.pending_work();
                if delay.is_some() {
                    work.segments.clear();
                } else if let Some(pacer) = state.pacer.as_mut().filter(|_| has_records) {
                    pacer.on_write(now);
                }
                return work;
            }
            match pause.or(delay) {
                None => self.changed.wait(&mut state),
                Some(pause) => _ = self.changed.wait_for(&mut state, pause),
            }
        }
    }

    /// Returns all present work, without waiting.
    pub(super) fn pending_work(&self) -> PendingWork {
        self.state.lock().pending_work()
    }

    /// Marks the segment as stored up to `next`.
    pub(super) fn stored(&self, id: SegmentId, next: u64, damaged: u64) {
        let mut state = self.state.lock();
        if let Some(progress) = state.segments.get_mut(&id) {
            progress.stored = next;
            progress.damaged |= damaged > 0;
        }
        self.publish(&state);
    }

    /// Removes the segment from the list if it is complete and stored.
    pub(super) fn finish(&self, id: SegmentId) -> Option<SegmentDisposal> {
        let mut state = self.state.lock();
        let progress = state.segments.get(&id)?;
        if !progress.sealed || progress.stored < progress.durable {
            return None;
        }
        let finished = if progress.damaged {
            SegmentDisposal::SetAside
        } else {
            SegmentDisposal::Remove
        };
        state.segments.remove(&id);
        self.publish(&state);
        Some(finished)
    }

    /// Removes a segment whose file is gone.
    pub(super) fn forget(&self, id: SegmentId) {
        let mut state = self.state.lock();
        state.segments.remove(&id);
        self.publish(&state);
    }

    fn change(&self, change: impl FnOnce(&mut BacklogState)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.publish(&state);
        drop(state);
        self.changed.notify_all();
    }

    fn publish(&self, state: &BacklogState) {
        let waiting = |progress: &&Progress| progress.stored < progress.durable;
        let segments = state.segments.values().filter(waiting).count();
        let bytes: u64 = state
            .segments
            .values()
            .map(|progress| progress.durable.saturating_sub(progress.stored))
            .sum();
        let status = &self.status;
        status
            .held
            .store(state.held.len() as u64, Ordering::Relaxed);
        status
            .waiting_segments
            .store(segments as u64, Ordering::Relaxed);
        status.waiting_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl BacklogState {
    fn take_handed(&mut self) -> Option<DurableBatch> {
        let batch = self.handed.pop_front()?;
        self.handed_records -= batch.records.len();
        Some(batch)
    }

    /// Takes the batches that follow each other from the start of `bytes`, until they have
    /// [`CHUNK_RECORDS`] records.
    fn take_adjacent(&mut self, id: SegmentId, bytes: &Range<u64>) -> Vec<DurableBatch> {
        let (mut batches, mut end, mut records) = (Vec::new(), bytes.start, 0);
        while end < bytes.end
            && records < CHUNK_RECORDS
            && let Some(next) = self.handed.front()
            && (next.segment, next.bytes.start) == (id, end)
        {
            (end, records) = (next.bytes.end, records + next.records.len());
            batches.extend(self.take_handed());
        }
        batches
    }

    fn has_tasks(&self) -> bool {
        self.tasks != StoreTasks::default()
    }

    fn has_records(&self) -> bool {
        !self.held.is_empty() || self.segments.values().any(Progress::has_work)
    }

    /// Returns how long the records may wait for more. They do so only in memory: after a
    /// start or a failure they are in files. Later requests look up the objects of a record.
    fn delay(&self, now: Instant) -> Option<Duration> {
        let delay = self.pacer.as_ref()?.delay(now, self.handed_records);
        let first = self.handed.front()?;
        let is_next = |(id, progress): (&SegmentId, &Progress)| {
            (*id, progress.stored) == (first.segment, first.bytes.start) && !progress.sealed
        };
        let mut records = self.handed.iter().flat_map(|batch| &batch.records);
        let may_wait = self.held.is_empty()
            && self.segments.iter().all(is_next)
            && records.all(|record| record.objects.is_empty());
        (may_wait && !delay.is_zero()).then_some(delay)
    }

    fn waiting(&self) -> Vec<(SegmentId, Range<u64>)> {
        self.segments
            .iter()
            .filter(|(_, progress)| progress.has_work())
            .map(|(id, progress)| (*id, progress.stored..progress.durable))
            .collect()
    }

    fn pending_work(&mut self) -> PendingWork {
        PendingWork {
            segments: self.waiting(),
            waiters: std::mem::take(&mut self.waiters),
            tasks: std::mem::take(&mut self.tasks),
            closing: self.closing,
        }
    }
}

impl Progress {
    fn has_work(&self) -> bool {
        self.sealed || self.stored < self.durable
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_store::testing::record;

    const FIRST: SegmentId = SegmentId { boot: 1, number: 1 };
    const SECOND: SegmentId = SegmentId { boot: 1, number: 2 };

    /// Adds a batch of two records that counts as ten bytes.
    fn write(backlog: &Backlog, segment: SegmentId, start: u64) {
        backlog.wrote(DurableBatch {
            segment,
            bytes: start..start + 10,
            records: vec![record(start), record(start + 1)],
        });
    }

    /// Returns where the source ends, and true if it is memory.
    fn source(backlog: &Backlog, id: SegmentId, bytes: Range<u64>) -> (u64, bool) {
        match backlog.source(id, &bytes) {
            RecordSource::Memory(batch) => {
                assert_eq!((batch.segment, batch.bytes.start), (id, bytes.start));
                (batch.bytes.end, true)
            }
            RecordSource::File { to } => (to, false),
        }
    }

    #[test]
    fn what_memory_had_no_room_for_is_in_the_file() {
        let backlog = Backlog::new(Arc::new(NodeStatus::new()), 0, 4);
        for start in [0, 10, 20] {
            write(&backlog, FIRST, start);
        }
        assert_eq!(source(&backlog, FIRST, 0..10), (10, true));
        write(&backlog, FIRST, 30);
        assert_eq!(source(&backlog, FIRST, 10..40), (20, true));
        assert_eq!(source(&backlog, FIRST, 20..40), (30, false));
        assert_eq!(source(&backlog, FIRST, 30..40), (40, true));
        assert_eq!(source(&backlog, FIRST, 40..50), (50, false));
    }

    #[test]
    fn batches_that_wait_are_stored_together() {
        let backlog = Backlog::new(Arc::new(NodeStatus::new()), 0, 2 * CHUNK_RECORDS);
        // Each batch has ten bytes and two records.
        let full = CHUNK_RECORDS as u64 * 5;
        for start in (0..full + 30).step_by(10) {
            write(&backlog, FIRST, start);
        }
        let RecordSource::Memory(joined) = backlog.source(FIRST, &(0..full + 30)) else {
            panic!("memory has them");
        };
        assert_eq!(
            (joined.bytes, joined.records.len()),
            (0..full, CHUNK_RECORDS)
        );
        assert_eq!(source(&backlog, FIRST, full..full + 20), (full + 20, true));
        assert_eq!(backlog.state.lock().handed_records, 2);
    }

    #[test]
    fn a_batch_that_was_passed_is_dropped_and_one_of_a_later_segment_kept() {
        let backlog = Backlog::new(Arc::new(NodeStatus::new()), 0, 100);
        write(&backlog, FIRST, 0);
        write(&backlog, FIRST, 10);
        write(&backlog, SECOND, 0);
        // The store refused the first batch, so it is read from the file.
        assert_eq!(source(&backlog, FIRST, 0..10), (10, true));
        assert_eq!(source(&backlog, FIRST, 0..20), (10, false));
        assert_eq!(source(&backlog, FIRST, 15..20), (20, false));
        assert_eq!(source(&backlog, SECOND, 0..10), (10, true));
        assert_eq!(backlog.state.lock().handed_records, 0);
    }
}
