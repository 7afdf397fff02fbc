//! The part of the journal that the request path uses.
//!
//! Recording costs one allocation and one push to a bounded queue, and wakes the journal thread
//! only after an idle period. If the queue is full, the caller writes one line to a file that all
//! callers share. Recording never waits for the store, and drops no record as long as disk or
//! memory has room.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};

use cluster_store::UsageRecord;
use parking_lot::Mutex;
use policy::{Clock, Timestamp};

use super::backlog::{Backlog, FlushReply, StoreTasks};
use super::checkpoints::Checkpoint;
use super::line;
use super::segment::{SegmentDir, SegmentId, SegmentWriter};
use super::unsettled::{UnsettledRequest, UnsettledRequests};
use super::waker::ThreadWaker;
use crate::data_dir::DataDir;
use crate::error::FlushError;
use crate::status::NodeStatus;

/// Records settled requests. Cheap to clone; usable from any thread.
#[derive(Clone, Debug)]
pub struct Recorder {
    inlet: Arc<RecordQueueSender>,
    pub(super) shared: Arc<JournalShared>,
}

/// The byte offset up to which a reader has read each usage file.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadPositions(BTreeMap<SegmentId, u64>);

/// The sender of the queue. The fields are dropped in this order, so that the queue is closed
/// before the journal thread wakes.
#[derive(Debug)]
struct RecordQueueSender {
    queue: SyncSender<Box<UsageRecord>>,
    _parting: WakeOnDrop,
}

/// Wakes the journal thread when the last recorder is dropped.
#[derive(Debug)]
struct WakeOnDrop(Arc<JournalShared>);

/// State that recorders share with the journal thread.
#[derive(Debug)]
pub(super) struct JournalShared {
    pub(super) segment_dir: Arc<SegmentDir>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) status: Arc<NodeStatus>,
    pub(super) unsettled: Arc<UnsettledRequests>,
    /// The clock from which requests take their start. Without it, the process publishes no mark.
    pub(super) clock: OnceLock<Arc<dyn Clock>>,
    /// Wakes the journal thread.
    pub(super) waker: ThreadWaker,
    /// The number of queued records at which the journal thread is woken before its commit is due.
    crowd: u64,
    /// Pending requests to flush or stop. Each update is one assignment or push, so a panic leaves
    /// them valid.
    requests: Mutex<JournalRequests>,
    /// The checkpoints that are not written yet, by request id. Only the latest one of a request is kept, so
    /// the map has at most the requests in flight and those that ended while the disk was busy.
    checkpoints: Mutex<HashMap<String, Vec<UsageRecord>>>,
    /// The segments that callers write themselves when the queue is full. The lock is held for the
    /// write of one line. Only the last segment grows; a failed write can start a new one. The
    /// length of a segment counts only complete lines, even after a panic.
    overflow: Mutex<Vec<Overflow>>,
    /// True once the journal thread has begun its last pass over the queue.
    pub(super) stopped: AtomicBool,
    /// Keeps the data directory locked as long as a usage file can be written.
    pub(super) data_dir: Arc<DataDir>,
}

/// A segment that recorders wrote because the queue was full. The journal thread has yet to sync it.
#[derive(Debug)]
pub(super) struct Overflow {
    pub(super) writer: SegmentWriter,
    pub(super) records: u64,
}

/// Requests to the journal thread to flush or to stop.
#[derive(Debug, Default)]
pub(super) struct JournalRequests {
    /// One reply channel for each thread that waits for a flush.
    pub(super) flushes: Vec<FlushReply>,
    pub(super) stop: bool,
    /// True if the journal thread accepts no more requests.
    refused: bool,
}

impl Recorder {
    pub(super) fn new(queue: SyncSender<Box<UsageRecord>>, shared: Arc<JournalShared>) -> Self {
        let inlet = Arc::new(RecordQueueSender {
            queue,
            _parting: WakeOnDrop(Arc::clone(&shared)),
        });
        Self { inlet, shared }
    }

    /// Notes a request whose records are yet to come, so that its day does not count as complete.
    pub fn begin(&self, started_at: Timestamp) -> UnsettledRequest {
        self.shared.unsettled.begin(started_at)
    }

    /// Begins to publish up to when this process has stored its records. Blocks until the store knows of the
    /// process, unless it is unreachable.
    pub fn publish_marks(&self, node_name: &str, clock: Arc<dyn Clock>) {
        // Both can be set only once, so later calls are ignored.
        let _ = self.shared.clock.set(clock);
        let _ = self.shared.status.name.set(node_name.to_owned());
        // The first flush makes the journal thread look up the time, which the check then publishes. A failure
        // shows in the node's status.
        if self.shared.status.store_ok() && self.flush().is_ok() {
            self.schedule(|tasks| tasks.check = true);
            let _ = self.flush();
        }
    }

    /// Records a settled request. Never waits for the store. Waits for the disk only if 8,192
    /// records are queued already; then the caller appends its own line. Free text over 512 bytes
    /// is truncated.
    pub fn record(&self, record: UsageRecord) {
        let record = Box::new(record.bounded());
        let shared = &*self.shared;
        let depth = &shared.status.queue_depth;
        // The depth is raised before `stopped` is read. The journal thread's last pass waits until
        // the depth is zero, so it cannot miss this record.
        let waiting = depth.fetch_add(1, Ordering::SeqCst) + 1;
        if shared.stopped.load(Ordering::SeqCst) {
            depth.fetch_sub(1, Ordering::SeqCst);
            shared.write_overflow(record, true);
            return;
        }
        match self.inlet.queue.try_send(record) {
            // Only the record that reaches the threshold forces an early commit. Others wake the
            // thread only if it is idle.
            Ok(()) if waiting == shared.crowd => shared.waker.wake(),
            Ok(()) => shared.waker.wake_if_asleep(),
            Err(TrySendError::Full(record)) => {
                depth.fetch_sub(1, Ordering::SeqCst);
                shared.write_overflow(record, false);
                shared.waker.wake();
            }
            Err(TrySendError::Disconnected(record)) => {
                depth.fetch_sub(1, Ordering::SeqCst);
                shared.write_overflow(record, true);
            }
        }
    }

    /// Saves the estimated records of a running request for the case of a crash, replacing its earlier
    /// checkpoint. Call it with no records after the request's final record. Never waits for the disk.
    pub fn checkpoint(&self, request_id: &str, records: Vec<UsageRecord>) {
        let records = records.into_iter().map(UsageRecord::bounded).collect();
        let shared = &self.shared;
        shared
            .checkpoints
            .lock()
            .insert(request_id.to_owned(), records);
        shared.waker.wake_if_asleep();
    }

    /// Waits until all earlier records are in the store, or the store has failed to accept them.
    /// Blocks on disk and store: do not call it from threads that serve requests.
    pub fn flush(&self) -> Result<(), FlushError> {
        let (reply, answer) = sync_channel(1);
        {
            let mut requests = self.shared.requests.lock();
            if requests.refused {
                return Err(FlushError::Stopped);
            }
            requests.flushes.push(reply);
        }
        self.shared.waker.wake();
        answer.recv().unwrap_or(Err(FlushError::Stopped))
    }

    /// Flushes if records are waiting only because writes to the store are rate-limited. Call it before
    /// reading usage records. Errors are ignored, because that read reports a failing store.
    pub fn flush_paced(&self) {
        let status = &self.shared.status;
        if self.shared.backlog.is_paced()
            && status.store_ok()
            && status.waiting_bytes.load(Ordering::Relaxed) > 0
        {
            let _ = self.flush();
        }
    }

    /// Turns pacing off, so that a process which takes over sees this node's usage in the store
    /// without delay.
    pub fn stop_pacing(&self) {
        self.shared.backlog.set_pacer(None);
    }

    /// Returns copies of up to `most` records that wait in memory for the store.
    pub(crate) fn unstored(
        &self,
        most: usize,
        is_wanted: impl Fn(&UsageRecord) -> bool,
    ) -> Vec<UsageRecord> {
        self.shared.backlog.in_memory(most, is_wanted)
    }

    /// While the store fails, returns the next records that wait for it in files, and the positions
    /// after them. Blocks on the disk.
    pub(crate) fn read_refused(
        &self,
        from: &ReadPositions,
    ) -> io::Result<Option<(Vec<UsageRecord>, ReadPositions)>> {
        if self.shared.status.store_ok() {
            return Ok(None);
        }
        let mut waiting = self.shared.backlog.waiting();
        for (id, bytes) in &mut waiting {
            bytes.start = bytes.start.max(from.0.get(id).copied().unwrap_or(0));
        }
        let Some((id, bytes)) = waiting.iter().find(|(_, bytes)| !bytes.is_empty()) else {
            return Ok(None);
        };
        let chunk = self.shared.segment_dir.read(*id, bytes.start, bytes.end)?;
        let mut after = BTreeMap::from_iter(waiting.iter().map(|(id, bytes)| (*id, bytes.start)));
        after.insert(*id, chunk.next);
        Ok((chunk.next > bytes.start).then_some((chunk.records, ReadPositions(after))))
    }

    pub(crate) fn unstored_count(&self) -> u64 {
        self.shared.backlog.count_in_memory() as u64
    }

    /// Requests that the journal thread ends after it has written the queue.
    pub(super) fn end(&self) {
        self.shared.requests.lock().stop = true;
        self.shared.waker.wake();
    }

    /// Lets `add` mark tasks for the thread `tyr-store`, and returns without waiting for them.
    pub(crate) fn schedule(&self, add: impl FnOnce(&mut StoreTasks)) {
        self.shared.backlog.schedule(add);
    }

    pub(crate) fn status(&self) -> &Arc<NodeStatus> {
        &self.shared.status
    }
}

impl JournalShared {
    pub(super) fn new(
        segment_dir: Arc<SegmentDir>,
        backlog: Arc<Backlog>,
        status: Arc<NodeStatus>,
        data_dir: Arc<DataDir>,
        queue: usize,
    ) -> Self {
        Self {
            segment_dir,
            unsettled: Arc::clone(&backlog.unsettled),
            backlog,
            status,
            clock: OnceLock::new(),
            waker: ThreadWaker::default(),
            crowd: (queue as u64 * 3 / 4).max(1),
            requests: Mutex::default(),
            checkpoints: Mutex::default(),
            overflow: Mutex::default(),
            stopped: AtomicBool::new(false),
            data_dir,
        }
    }

    /// Returns true if `depth` queued records are enough for an early commit.
    pub(super) fn is_crowded(&self, depth: u64) -> bool {
        depth >= self.crowd
    }

    pub(super) fn has_requests(&self) -> bool {
        let requests = self.requests.lock();
        requests.stop || !requests.flushes.is_empty()
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        !self.checkpoints.lock().is_empty()
    }

    pub(super) fn take_checkpoints(&self) -> Vec<Checkpoint> {
        let taken = std::mem::take(&mut *self.checkpoints.lock()).into_iter();
        taken
            .map(|(id, records)| Checkpoint { id, records })
            .collect()
    }

    /// Takes the pending requests to flush or stop.
    pub(super) fn take_requests(&self) -> JournalRequests {
        std::mem::take(&mut *self.requests.lock())
    }

    /// Rejects all further requests and fails the waiting ones.
    pub(super) fn reject_requests(&self) {
        let mut requests = self.requests.lock();
        requests.refused = true;
        requests.flushes.clear();
    }

    /// Removes and returns the segments that callers have written.
    pub(super) fn take_overflow(&self) -> Vec<Overflow> {
        std::mem::take(&mut *self.overflow.lock())
    }

    /// Appends the record to a usage file on the caller's thread. `last` means that the journal
    /// thread has ended: the file is then synced at once, and the next start stores the record.
    fn write_overflow(&self, record: Box<UsageRecord>, last: bool) {
        let mut lines = Vec::with_capacity(1_024);
        line::encode(&record, &mut lines);
        let mut overflow = self.overflow.lock();
        if let Err(error) = self.append(&mut overflow, &lines, last) {
            drop(overflow);
            self.status.note_journal(Some(&error));
            self.backlog.hold_in_memory([*record]);
            return;
        }
        self.status.add(&self.status.overflowed, 1);
    }

    fn append(&self, overflow: &mut Vec<Overflow>, lines: &[u8], sync: bool) -> io::Result<()> {
        if overflow.last().is_none_or(|last| last.writer.is_spoilt()) {
            overflow.push(Overflow {
                writer: self.segment_dir.create()?,
                records: 0,
            });
        }
        let current = overflow
            .last_mut()
            .expect("one was pushed if there was none");
        current.writer.append(&self.segment_dir, lines)?;
        current.records += 1;
        if sync {
            current.writer.sync()?;
            self.segment_dir.sync()?;
        }
        Ok(())
    }
}

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.waker.wake();
    }
}
