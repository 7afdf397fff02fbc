//! The usage journal, a write-ahead log: every settled request is on disk within one commit
//! interval.
//!
//! Two threads keep this independent of the store. `tyr-journal` only appends to files and syncs
//! them, at most every [`COMMIT_INTERVAL`]. `tyr-store` writes durable records to the store, from
//! memory or, after a start or a failure, from those files. It may hang or fail for hours without
//! extending what a crash can lose.
//!
//! While the store is unreachable, the files grow by about 0.7 KB per request (42 MB a
//! minute at 1,000 requests per second), and memory use stays constant. Afterwards Postgres accepts
//! about 15,000 records per second.
//!
//! A crash loses records younger than one commit interval, and leaves the checkpoints of long
//! requests. Otherwise records are lost only if disk
//! and store both fail for long:
//! - If the queue is full, the caller appends its own line to a file.
//! - If the disk is full, records that cost money go into the space of its reserve. Others wait in a
//!   bounded backlog in memory, and go to the store from there or into the reserve at the stop.
//! - If that backlog is full too, records are dropped, counted and logged.

mod backlog;
mod batch;
mod checkpoints;
mod committer;
#[cfg(fuzzing)]
#[path = "../../../fuzz/private/journal.rs"]
pub(crate) mod fuzzing;
mod line;
mod lost_usage;
mod own_mark;
mod pacer;
mod recorder;
mod recovery;
mod segment;
mod sole_user;
mod stored_segments;
mod takeover;
mod unsettled;
mod uploader;
mod waker;
mod writer;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use std::time::Instant;

use cluster_core::origin::Origin;
use cluster_store::{CellLoadOptions, Store};
use policy::Timestamp;

use self::backlog::Backlog;
pub use self::committer::COMMIT_INTERVAL;
use self::committer::Committer;
use self::pacer::Pacer;
use self::recorder::JournalShared;
pub(crate) use self::recorder::ReadPositions;
pub use self::recorder::Recorder;
pub(crate) use self::recovery::StoreRecovery;
use self::segment::SegmentDir;
pub(crate) use self::sole_user::standalone_process;
use self::takeover::DataDirTakeover;
pub use self::unsettled::UnsettledRequest;
use self::uploader::SegmentUploader;
use self::writer::BatchWriter;
use crate::counter_log::{CounterLog, CounterLogContents};
use crate::data_dir::DataDir;
use crate::disk_reserve::{DiskSpace, Purpose};
use crate::entity_log::EntityLog;
use crate::error::{StartError, file_error};
use crate::status::NodeStatus;
use crate::worker::spawn_thread;

const JOURNAL_THREAD: &str = "tyr-journal";
const STORE_THREAD: &str = "tyr-store";

/// The size limits of the journal's queues and files. Tests use smaller ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalLimits {
    /// Maximum number of records that wait for the journal thread, and of one batch.
    pub(crate) queue: usize,
    /// Maximum number of records in memory while the disk fails.
    pub(crate) held: usize,
    /// Maximum number of durable records that also wait in memory, so that the store thread need
    /// not read them back.
    pub(crate) handed: usize,
    /// Size at which a segment is closed, in bytes.
    pub(crate) segment_bytes: u64,
}

/// The two threads of the journal. If it is dropped without [`Journal::stop`], they end with the
/// last recorder.
#[derive(Debug)]
pub(crate) struct Journal {
    recorder: Recorder,
    threads: [JoinHandle<()>; 2],
}

/// What the thread `tyr-store` needs for its tasks other than storing usage records.
#[derive(Debug, Default)]
pub(crate) struct StoreMaintenance {
    /// The entity log, whose pending revocations the thread writes to the store.
    pub(crate) entities: Option<EntityLog>,
    /// The local copy of the settled cells.
    pub(crate) counter_log: Option<Arc<CounterLog>>,
    /// The reload of the counters from the store. It is pending if the store was unreachable or accepted no
    /// records at the start.
    pub(crate) recovery: Arc<StoreRecovery>,
    /// True if the node is part of a cluster, whose leader then closes the calendar windows that have ended.
    pub(crate) in_cluster: bool,
    /// True if the store is a SQLite file, whose writes are paced.
    pub(crate) is_local: bool,
}

/// The parts of a journal before its threads run.
struct JournalParts {
    recorder: Recorder,
    committer: Committer,
    uploader: SegmentUploader,
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self {
            queue: 8_192,
            held: 16_384,
            handed: 16_384,
            segment_bytes: 16 * 1024 * 1024,
        }
    }
}

impl Journal {
    /// Writes the usage files of earlier runs to the store, except the files of a process that is still
    /// alive, and starts both threads. If the store does not accept the records, the files stay. The second
    /// result then has the counters to start with: the local copy plus the usage in these files.
    pub(crate) fn start(
        data_dir: DataDir,
        store: Arc<dyn Store>,
        maintenance: StoreMaintenance,
        status: Arc<NodeStatus>,
        sizes: JournalLimits,
    ) -> Result<(Self, Option<CounterLogContents>), StartError> {
        let (parts, own) = JournalParts::assemble(data_dir, store, maintenance, status, sizes)?;
        Ok((Self::spawn(parts)?, own))
    }

    fn spawn(parts: JournalParts) -> Result<Self, StartError> {
        let JournalParts {
            recorder,
            committer,
            uploader,
        } = parts;
        let journal = spawn_thread(JOURNAL_THREAD, move || committer.run())?;
        recorder.shared.waker.register(journal.thread().clone());
        let store = spawn_thread(STORE_THREAD, move || uploader.run())?;
        let threads = [journal, store];
        Ok(Self { recorder, threads })
    }

    pub(crate) fn recorder(&self) -> Recorder {
        self.recorder.clone()
    }

    /// Writes queued records, tries the store once more and ends both threads. Records that the
    /// store does not accept stay in their files for the next start.
    pub(crate) fn stop(self) {
        self.recorder.end();
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a thread of the usage journal panicked");
            }
        }
        // Records that are still in memory go into the disk reserve only now, because the store
        // thread may have held them.
        let shared = &self.recorder.shared;
        let mut writer = BatchWriter::new(
            Arc::clone(&shared.segment_dir),
            Arc::clone(&shared.backlog),
            Arc::clone(&shared.status),
            u64::MAX,
        );
        writer.commit_from(&shared.data_dir.reserve, Purpose::LastFlush);
    }
}

impl JournalParts {
    /// Replays the usage files of earlier runs, and creates the parts of the journal for this run.
    fn assemble(
        data_dir: DataDir,
        store: Arc<dyn Store>,
        maintenance: StoreMaintenance,
        status: Arc<NodeStatus>,
        sizes: JournalLimits,
    ) -> Result<(Self, Option<CounterLogContents>), StartError> {
        let data_dir = Arc::new(data_dir);
        let segment_dir = Arc::new(SegmentDir::new(data_dir.path(), data_dir.boot()));
        checkpoints::recover(&segment_dir, |boot| Some(boot) != data_dir.predecessor());
        let backlog = Arc::new(Backlog::new(Arc::clone(&status), sizes.held, sizes.handed));
        let recovery = Arc::clone(&maintenance.recovery);
        let (counter_log, in_cluster) = (maintenance.counter_log.clone(), maintenance.in_cluster);
        let is_local = maintenance.is_local;
        let mut uploader = SegmentUploader::new(
            Arc::clone(&segment_dir),
            Arc::clone(&backlog),
            Arc::clone(&store),
            Arc::clone(&status),
            DataDirTakeover::from_data_dir(&data_dir),
            data_dir.node_key(),
            maintenance,
        );
        backlog.set_pacer(Some(Pacer::new(is_local, in_cluster, Instant::now())));
        // If the disk was full at the start, the reserve has released only enough space to start,
        // so it is not refilled yet.
        let is_full = data_dir.reserve.is_disk_full();
        status.note_disk(if is_full {
            DiskSpace::Full
        } else {
            data_dir.reserve.refill()
        });
        let mut own = None;
        if !recovery.is_pending() {
            // Check for lost usage before the replay, which may add charges that the local copy already has.
            uploader.check();
            // A store may be reachable and still accept no records, as with a full disk.
            let has_copy = counter_log.as_ref().is_some_and(|log| log.exists());
            // A cluster counts usage per origin, so it can start without a local copy and still
            // count each record once.
            let can_wait = (has_copy || in_cluster) && data_dir.predecessor().is_none();
            match replay(&data_dir, &segment_dir, &backlog, &mut uploader) {
                Err(StartError::Replay(reason)) if can_wait => {
                    if has_copy {
                        tracing::warn!(%reason, "starting from the local copy of the counters")
                    } else {
                        tracing::warn!(%reason, "starting before all usage records are stored")
                    }
                    recovery.begin();
                }
                Err(StartError::Replay(reason))
                    if is_local
                        && data_dir.reserve.is_disk_full()
                        && data_dir.predecessor().is_none() =>
                {
                    tracing::warn!(%reason, "starting before all usage records are stored");
                    own = Some(with_unstored(&data_dir, &segment_dir, &*store)?);
                }
                replayed => replayed?,
            }
        }
        if let Some(log) = counter_log.filter(|_| recovery.is_pending()) {
            own = Some(resume(&data_dir, &segment_dir, &backlog, &log)?);
        }

        let (queue, entries) = sync_channel(sizes.queue);
        let writer = BatchWriter::new(
            Arc::clone(&segment_dir),
            Arc::clone(&backlog),
            Arc::clone(&status),
            sizes.segment_bytes,
        );
        let shared = Arc::new(JournalShared::new(
            segment_dir,
            backlog,
            status,
            data_dir,
            sizes.queue,
        ));
        let committer = Committer::new(entries, Arc::clone(&shared), writer, sizes.queue);
        let parts = Self {
            recorder: Recorder::new(queue, shared),
            committer,
            uploader,
        };
        Ok((parts, own))
    }
}

/// Queues the usage files of earlier runs for the store thread, for a start without the store.
/// Returns the local copy of the counters plus the usage in these files.
fn resume(
    data_dir: &DataDir,
    segment_dir: &SegmentDir,
    backlog: &Backlog,
    counter_log: &CounterLog,
) -> Result<CounterLogContents, StartError> {
    let failed = unreadable(data_dir);
    // A missing copy stays missing until the store was read: an empty one would be mistaken for a
    // complete one.
    let mut contents = if counter_log.exists() {
        counter_log.load().map_err(failed)?
    } else {
        CounterLogContents::default()
    };
    for (id, len) in segment_dir.segments().map_err(failed)? {
        let origin = Origin {
            node: data_dir.node_key(),
            boot: id.boot,
        };
        let mut from = contents.offset(id.boot, id.number).min(len);
        backlog.add_segment(id, len);
        backlog.stored(id, from, 0);
        while from < len {
            let chunk = segment_dir.read(id, from, len).map_err(failed)?;
            for record in &chunk.records {
                contents.add(origin, &record.charges);
            }
            from = chunk.next;
        }
    }
    Ok(contents)
}

/// Returns the cells of the store, and the usage of the records that only the files have.
fn with_unstored(
    data_dir: &DataDir,
    segment_dir: &SegmentDir,
    store: &dyn Store,
) -> Result<CounterLogContents, StartError> {
    let loaded = store.load(CellLoadOptions::new(Timestamp(0), false, None));
    let mut contents = CounterLogContents::of(loaded.map_err(StartError::Store)?.by_origin);
    for (id, len) in segment_dir.segments().map_err(unreadable(data_dir))? {
        let mut from = 0;
        while from < len {
            let chunk = segment_dir.read(id, from, len);
            let chunk = chunk.map_err(unreadable(data_dir))?;
            for record in &chunk.records {
                let stored = store.usage(&record.request_id);
                if stored.map_err(StartError::Store)?.is_none() {
                    contents.add(data_dir.origin(), &record.charges);
                }
            }
            from = chunk.next;
        }
    }
    Ok(contents)
}

fn unreadable(data_dir: &DataDir) -> impl Fn(io::Error) -> StartError + Copy {
    file_error("read the usage files in", data_dir.path())
}

fn replay(
    data_dir: &DataDir,
    segment_dir: &SegmentDir,
    backlog: &Backlog,
    uploader: &mut SegmentUploader,
) -> Result<(), StartError> {
    let mut segments = segment_dir
        .segments()
        .map_err(file_error("list", data_dir.path()))?;
    segments.retain(|(id, _)| Some(id.boot) != data_dir.predecessor());
    for (id, len) in &segments {
        backlog.add_segment(*id, *len);
    }
    if !segments.is_empty() {
        tracing::info!(
            segments = segments.len(),
            "replaying usage files of an earlier run"
        );
        uploader.replay_stored_parts().map_err(StartError::Replay)?;
    }
    uploader
        .run_once(&backlog.pending_work())
        .map_err(StartError::Replay)
}
