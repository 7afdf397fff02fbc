//! Writes the segments of the journal to the store, on the thread `tyr-store`.
//!
//! A segment is put away only after the store has committed all of its records. New records are
//! taken from memory. After a start or a failure, and if memory had no room for them, they are read
//! from the file, so memory use stays bounded however long the store is unreachable. Failed calls
//! are retried with exponential backoff.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_core::entity::Change;
use cluster_core::origin::{NodeKey, Origin};
use cluster_store::{
    CellCursor, CellLoadOptions, LoadedCells, Store, StoreError, UsageLog, UsageRecord, WriteError,
};
use policy::{Backoff, Timestamp};

use super::backlog::{Backlog, PendingWork, RecordSource, SegmentDisposal};
use super::lost_usage::LossDetector;
use super::own_mark::MarkPublisher;
use super::segment::{CHUNK_RECORDS, SegmentDir, SegmentId};
use super::sole_user::SoleUser;
use super::takeover::DataDirTakeover;
use super::{StoreMaintenance, batch};
use crate::counter_log::SegmentOffset;
use crate::disk_reserve::DiskSpace;
use crate::error::{FlushError, StartError};
use crate::log_throttle::LogThrottle;
use crate::status::NodeStatus;

const BACKOFF: Backoff = Backoff::from_millis(100, 1_000);

/// How long one call of `merge` may spend on merging the cells of ended processes. Usage records wait
/// meanwhile.
const MERGE_FOR: Duration = Duration::from_secs(1);

/// The minimum time between two health checks of a cluster's store while it looks healthy.
/// Heartbeats and the other periodic work of a cluster notice an outage sooner.
const CLUSTER_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// The maximum number of passes in which this thread tries to store all waiting records before it reloads the
/// counters from the store. If records remain, the reload is postponed.
const CATCH_UP_PASSES: u32 = 16;

/// Uploads segments and removes them afterwards.
#[derive(Debug)]
pub(super) struct SegmentUploader {
    node: NodeKey,
    segment_dir: Arc<SegmentDir>,
    backlog: Arc<Backlog>,
    store: Arc<dyn Store>,
    status: Arc<NodeStatus>,
    takeover: Option<DataDirTakeover>,
    maintenance: StoreMaintenance,
    /// Repairs what a failover or restore has lost. `None` for SQLite.
    loss_detector: Option<LossDetector>,
    mark: MarkPublisher,
    /// Where the merging of the stored cells of ended processes continues; `None` once it is complete.
    merging: Option<CellCursor>,
    /// The lease that keeps other nodes from using this Postgres database. `None` in a cluster, and
    /// on SQLite.
    sole_user: Option<SoleUser>,
    /// The time of the last health check, and the store's number of reconnects at that time.
    last_check: Option<(Instant, u64)>,
    complaints: LogThrottle,
}

/// Why the thread `tyr-store` could not complete its pending work.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("{0}")]
    Store(#[source] StoreError),
    #[error("cannot read {segment}: {source}")]
    File {
        segment: SegmentId,
        #[source]
        source: io::Error,
    },
    #[error("a revocation is not in the store yet: {0}")]
    Revocation(#[source] WriteError),
    #[error("cannot take over from the old process: {0}")]
    DataDirTakeover(#[source] StartError),
}

impl SegmentUploader {
    pub(super) fn new(
        segment_dir: Arc<SegmentDir>,
        backlog: Arc<Backlog>,
        store: Arc<dyn Store>,
        status: Arc<NodeStatus>,
        takeover: Option<DataDirTakeover>,
        node: NodeKey,
        maintenance: StoreMaintenance,
    ) -> Self {
        let is_alone = store.postgres().is_some() && !maintenance.in_cluster;
        let counter_log = maintenance.counter_log.clone();
        let loss_detector = store.postgres().and(counter_log).map(|counter_log| {
            let log = UsageLog::new(Arc::clone(&store), Arc::default());
            LossDetector::open(Arc::clone(&segment_dir), node, counter_log, log)
        });
        let me = Origin {
            node,
            boot: segment_dir.boot(),
        };
        Self {
            loss_detector,
            mark: MarkPublisher::new(me, Arc::clone(&backlog), Arc::clone(&status)),
            sole_user: is_alone.then(SoleUser::default),
            node,
            segment_dir,
            backlog,
            store,
            status,
            takeover,
            maintenance,
            merging: Some(CellCursor::default()),
            last_check: None,
            complaints: LogThrottle::default(),
        }
    }

    /// Runs until the backlog is closed.
    pub(super) fn run(mut self) {
        let mut not_before = None;
        let mut backoff = BACKOFF.min;
        loop {
            let mut pending_work = self.backlog.wait_for_work(not_before);
            let waiters = std::mem::take(&mut pending_work.waiters);
            let outcome = self.run_once(&pending_work);
            if outcome.is_ok() {
                not_before = None;
                backoff = BACKOFF.min;
            } else {
                not_before = Some(Instant::now() + backoff);
                backoff = BACKOFF.next(backoff);
            }
            for waiter in waiters {
                // The channel has room for the result, so the send fails only if the caller has
                // stopped waiting.
                let _ = waiter.try_send(outcome.clone());
            }
            if pending_work.closing {
                self.withdraw_mark();
                self.loss_detector.iter_mut().for_each(LossDetector::save);
                self.release_database();
                self.backlog.closed();
                return;
            }
        }
    }

    /// Stores the waiting records, and runs the maintenance tasks that are due. Records that fail
    /// stay in the backlog.
    pub(super) fn run_once(&mut self, pending_work: &PendingWork) -> Result<(), FlushError> {
        let outcome = self
            .repair_after_outage(pending_work)
            .and_then(|()| self.segments(&pending_work.segments))
            .and_then(|()| self.held());
        if let Err(sync_error) = &outcome {
            self.log_sync_error(sync_error);
        }
        if let Some(now) = pending_work.tasks.prune {
            self.prune(now);
            self.compact_counter_log(now);
        }
        if pending_work.tasks.check {
            self.tidy_stored_segments();
        }
        if pending_work.tasks.check && outcome.is_ok() {
            self.mark.update();
            if self.needs_check() {
                self.check();
            }
        }
        if let Some(now) = pending_work.tasks.recover {
            self.recover(now);
        }
        if pending_work.tasks.sync_revocations || pending_work.closing {
            self.sync_revocations();
        }
        if pending_work.tasks.check_takeover {
            self.check_takeover();
        }
        outcome.map_err(|sync_error| FlushError::NotStored {
            reason: sync_error.to_string(),
        })
    }

    /// Sends lost records before new ones if the store has failed, as it does during a failover. Records change
    /// stored objects, so their order matters.
    fn repair_after_outage(&mut self, work: &PendingWork) -> Result<(), SyncError> {
        if self.status.store_ok() || work.segments.is_empty() || self.loss_detector.is_none() {
            return Ok(());
        }
        self.check_for_loss().map_err(SyncError::Store)
    }

    /// Sends the records that crashed processes had already stored, in case the store has lost them since.
    pub(super) fn replay_stored_parts(&mut self) -> Result<(), FlushError> {
        let Some((detector, store)) = self.loss_detector.as_mut().zip(self.store.postgres()) else {
            return Ok(());
        };
        let replayed = detector.replay_stored_parts(store, &self.backlog);
        replayed.map_err(|error| {
            self.status.note_store(Some(&error));
            FlushError::NotStored {
                reason: error.to_string(),
            }
        })
    }

    fn tidy_stored_segments(&mut self) {
        if let Some(detector) = &mut self.loss_detector {
            if self.status.disk() >= DiskSpace::Tight {
                detector.trim(true);
            }
            detector.apply_erasures();
        }
    }

    /// Tells the store that no further record comes from this process, if it has them all.
    fn withdraw_mark(&mut self) {
        if !self.status.store_ok() || !self.backlog.is_drained() {
            return;
        }
        let checked = self.check_for_loss();
        if let Some(store) = self.store.postgres()
            && let Err(error) = checked.and_then(|()| self.mark.withdraw(store))
        {
            tracing::warn!(%error, "cannot note that all usage is stored: reports are incomplete until this node starts again or is forgotten");
        }
    }

    fn segments(&mut self, segments: &[(SegmentId, Range<u64>)]) -> Result<(), SyncError> {
        let mut unreadable = Ok(());
        for (id, range) in segments {
            match self.segment(*id, range.clone()) {
                Ok(()) => {}
                Err(sync_error @ SyncError::Store(_)) => return Err(sync_error),
                // An unreadable file does not keep the other segments from being stored.
                Err(sync_error) => unreadable = Err(sync_error),
            }
        }
        unreadable
    }

    fn segment(&mut self, id: SegmentId, mut rest: Range<u64>) -> Result<(), SyncError> {
        while rest.start < rest.end {
            rest.start = match self.backlog.source(id, &rest) {
                // The batch has left memory, so if the store fails, the next attempt reads these
                // records from the file.
                RecordSource::Memory(batch) => {
                    let rejected = self.store(id.boot, &batch.records)?;
                    self.append_to_counter_log(id, batch.bytes.end, &batch.records);
                    self.backlog.stored(id, batch.bytes.end, rejected);
                    batch.bytes.end
                }
                RecordSource::File { to } => match self.chunk(id, rest.start..to)? {
                    Some(next) => next,
                    None => return Ok(()),
                },
            };
        }
        if let Some(finished) = self.backlog.finish(id) {
            self.discard(id, finished);
        }
        Ok(())
    }

    /// Stores a part of a file. Returns the offset of its end, or `None` if the file is gone.
    fn chunk(&mut self, id: SegmentId, bytes: Range<u64>) -> Result<Option<u64>, SyncError> {
        let chunk = match self.segment_dir.read(id, bytes.start, bytes.end) {
            Ok(chunk) => chunk,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::error!(segment = %id, "usage file was deleted before it was stored");
                self.backlog.forget(id);
                return Ok(None);
            }
            Err(source) => {
                return Err(SyncError::File {
                    segment: id,
                    source,
                });
            }
        };
        let rejected = self.store(id.boot, &chunk.records)?;
        self.append_to_counter_log(id, chunk.next, &chunk.records);
        if chunk.damaged > 0 {
            self.status.add(&self.status.damaged, chunk.damaged);
            tracing::warn!(segment = %id, lines = chunk.damaged, "damaged lines in a usage file");
        }
        self.backlog
            .stored(id, chunk.next, chunk.damaged + rejected);
        Ok(Some(chunk.next))
    }

    fn held(&mut self) -> Result<(), SyncError> {
        loop {
            let held = self.backlog.take_held(CHUNK_RECORDS);
            if held.is_empty() {
                return Ok(());
            }
            if let Err(sync_error) = self.store(self.segment_dir.boot(), &held) {
                self.backlog.hold_in_memory(held);
                return Err(sync_error);
            }
            if let Some(counter_log) = &self.maintenance.counter_log {
                let origin = self.origin(self.segment_dir.boot());
                counter_log.append(origin, None, held.iter().map(|record| &*record.charges));
            }
        }
    }

    /// Stores the records. Returns the number of records that the store rejects; their file is
    /// kept.
    fn store(&mut self, boot: u64, records: &[UsageRecord]) -> Result<u64, SyncError> {
        if records.is_empty() {
            return Ok(0);
        }
        let (fresh, rejected) =
            batch::insert(&*self.store, self.origin(boot), records).map_err(|error| {
                self.status.note_store(Some(&error));
                SyncError::Store(error)
            })?;
        self.status.add(&self.status.stored, fresh);
        if let (Some(detector), Some(last), 0) = (&mut self.loss_detector, records.last(), rejected)
        {
            detector.note_stored(last);
        }
        if self.status.note_store(None::<&StoreError>) {
            tracing::info!("the store accepts usage records again");
        }
        Ok(rejected)
    }

    /// Returns the origin of a process of this node.
    fn origin(&self, boot: u64) -> Origin {
        let node = self.node;
        Origin { node, boot }
    }

    /// Adds the charges of stored records to the local copy of the counters. Skips the records of
    /// the old process during a takeover, because [`crate::Predecessor`] adds them.
    fn append_to_counter_log(&self, id: SegmentId, to: u64, records: &[UsageRecord]) {
        let is_followed = |takeover: &DataDirTakeover| takeover.predecessor() == id.boot;
        if self.takeover.as_ref().is_some_and(is_followed) {
            return;
        }
        if let Some(counter_log) = &self.maintenance.counter_log {
            let offset = SegmentOffset {
                boot: id.boot,
                number: id.number,
                to,
            };
            let charges = records.iter().map(|record| &*record.charges);
            counter_log.append(self.origin(id.boot), Some(offset), charges);
        }
    }

    fn discard(&mut self, id: SegmentId, finished: SegmentDisposal) {
        if let Some(counter_log) = &self.maintenance.counter_log {
            counter_log.sync();
        }
        // A file that cannot be removed is read again at the next start. Its records count once.
        match finished {
            SegmentDisposal::Remove => {
                let removed = match &mut self.loss_detector {
                    Some(detector) => detector.keep(id),
                    None => self.segment_dir.remove(id),
                };
                if let Err(error) = removed {
                    tracing::warn!(segment = %id, %error, "cannot remove a stored usage file");
                }
            }
            SegmentDisposal::SetAside => match self.segment_dir.set_aside(id) {
                Ok(path) => {
                    tracing::warn!(
                        path = %path.display(),
                        "kept a usage file with damaged or rejected lines"
                    );
                }
                Err(error) => {
                    tracing::warn!(segment = %id, %error, "cannot rename a damaged usage file");
                }
            },
        }
    }

    fn prune(&mut self, now: Timestamp) {
        let expired = if self.maintenance.in_cluster {
            self.store.expire_windows(now)
        } else {
            self.store.expire_cells(now)
        };
        let mut expired = expired.and_then(|removed| self.merge().map(|()| removed));
        if let Some(detector) = &mut self.loss_detector {
            detector.trim(false);
            expired = expired.and_then(|removed| detector.read_erasures(now).map(|()| removed));
        }
        match expired {
            Ok(removed) => self.status.add(&self.status.expired_cells, removed),
            // The driver schedules pruning again later. Expired cells that stay until then change no total.
            Err(error) => {
                self.status.note_store(Some(&error));
                self.log_sync_error(&SyncError::Store(error));
            }
        }
    }

    /// Merges cells of earlier processes for about [`MERGE_FOR`]; the next call continues. Does
    /// nothing in a cluster, whose nodes count per origin.
    fn merge(&mut self) -> Result<(), StoreError> {
        if self.maintenance.in_cluster {
            return Ok(());
        }
        let (me, begun) = (self.origin(self.segment_dir.boot()), Instant::now());
        while let Some(place) = &self.merging {
            self.merging = self.store.merge_cells(me, place)?;
            if begun.elapsed() > MERGE_FOR {
                break;
            }
        }
        Ok(())
    }

    /// Reads all cells from the store for the local copy: per origin in a cluster, otherwise as sums.
    fn load(&self, now: Timestamp) -> Result<LoadedCells, StoreError> {
        self.store.load(CellLoadOptions {
            now,
            per_origin: self.maintenance.in_cluster,
            // The records of this process are added to the local copy as they are stored. So the load leaves
            // out usage that it has reported ahead of its records, which would count twice.
            tailed_origin: Some(self.origin(self.segment_dir.boot())),
        })
    }

    /// Compacts the local copy of the cells, or rewrites it if it is incomplete.
    fn compact_counter_log(&self, now: Timestamp) {
        let Some(counter_log) = &self.maintenance.counter_log else {
            return;
        };
        // The rewrite waits for the end of a takeover, because the stored cells would include usage
        // that `Predecessor` adds later. It also waits for a recovery, which first stores the
        // records of earlier runs.
        let waits = self.takeover.is_some() || self.maintenance.recovery.is_pending();
        if counter_log.is_broken() && !waits {
            if let Ok(loaded) = self.load(now) {
                counter_log.replace(&loaded.by_origin, &self.backlog.offsets());
            }
            return;
        }
        let is_on_disk = |boot, number| self.segment_dir.has(SegmentId { boot, number });
        counter_log.compact(now, is_on_disk);
    }

    /// Reads the cells of the store once all records of this node are in it.
    fn recover(&mut self, now: Timestamp) {
        if !self.maintenance.recovery.is_pending() {
            return;
        }
        // Under load new records arrive during each pass, but fewer each time.
        let mut passes = CATCH_UP_PASSES;
        while !self.backlog.is_drained() {
            passes -= 1;
            if passes == 0 || self.segments(&self.backlog.waiting()).is_err() {
                return;
            }
        }
        match self.check_for_loss().and_then(|()| self.load(now)) {
            Ok(loaded) => {
                if let Some(counter_log) = &self.maintenance.counter_log {
                    counter_log.replace(&loaded.by_origin, &self.backlog.offsets());
                }
                let cells = loaded.cells();
                tracing::info!(cells = cells.len(), "the node has caught up with the store");
                self.status.note_store(None::<&StoreError>);
                self.maintenance.recovery.fulfil(cells);
            }
            // The recovery stays pending, so the driver schedules it again soon.
            Err(error) => {
                self.status.note_store(Some(&error));
                self.log_sync_error(&SyncError::Store(error));
            }
        }
    }

    fn needs_check(&self) -> bool {
        let is_healthy = self.status.store_ok()
            && self
                .store
                .postgres()
                .is_some_and(|it| it.outage().is_none());
        let is_recent = self.last_check.is_some_and(|(at, reconnects)| {
            at.elapsed() < CLUSTER_CHECK_PAUSE && reconnects == self.store.reconnects()
        });
        !(self.maintenance.in_cluster && is_healthy && is_recent && self.mark.is_stored())
    }

    /// Checks if the store is reachable, also while there is nothing to store.
    pub(super) fn check(&mut self) {
        self.last_check = Some((Instant::now(), self.store.reconnects()));
        let checked = self
            .check_for_loss()
            .and_then(|()| self.store_mark())
            .and_then(|()| self.check_sole_user());
        if self.status.note_store(checked.as_ref().err()) {
            match checked {
                Ok(()) => tracing::info!("the store accepts usage records again"),
                Err(error) => tracing::warn!(%error, "cannot reach the store"),
            }
        }
    }

    /// Checks whether the store has lost usage, and writes it back. This must succeed before the
    /// store's cells replace the local copy.
    fn check_for_loss(&mut self) -> Result<(), StoreError> {
        match (&mut self.loss_detector, self.store.postgres()) {
            (Some(detector), Some(store)) => {
                let repaired = detector.check(store, &self.backlog, self.maintenance.in_cluster)?;
                if let Some(records) = repaired
                    && let Err(error) = self.audit_repair(records)
                {
                    tracing::warn!(%error, "cannot note in the audit log that usage was written back");
                }
                Ok(())
            }
            _ => self.store.check(),
        }
    }

    fn audit_repair(&self, records: u64) -> Result<(), StoreError> {
        let Some((entities, now)) = self
            .maintenance
            .entities
            .as_ref()
            .zip(self.store.server_time()?)
        else {
            return Ok(());
        };
        let written = serde_json::json!({"records": records, "node_key": self.node.to_string()});
        entities.record(&Change {
            at: now.clock,
            actor: "tyr".to_owned(),
            peer: String::new(),
            action: "restore".to_owned(),
            kind: "usage".to_owned(),
            name: records.to_string(),
            before: None,
            after: Some(written.to_string()),
        })
    }

    fn store_mark(&mut self) -> Result<(), StoreError> {
        match (&self.loss_detector, self.store.postgres()) {
            (Some(detector), Some(store)) => self.mark.store(store, detector.last_stored()),
            _ => Ok(()),
        }
    }

    fn check_sole_user(&mut self) -> Result<(), StoreError> {
        let me = self.origin(self.segment_dir.boot());
        let Some(sole_user) = &mut self.sole_user else {
            return Ok(());
        };
        let is_sole_user = sole_user.check(&*self.store, me, self.backlog.is_idle())?;
        if is_sole_user && self.status.is_database_in_use() {
            // Reload the counters first, because the usage of the node that has left must count
            // before this node serves.
            self.maintenance.recovery.begin();
            tracing::info!("the other node has stopped using the database; this node takes over");
        } else if !is_sole_user && !self.status.is_database_in_use() {
            tracing::error!(
                "another node uses this database, so this one serves no requests: set cluster.enabled on \
                 all of them, or give each a database of its own"
            );
        }
        self.status.set_database_in_use(!is_sole_user);
        Ok(())
    }

    fn release_database(&mut self) {
        let me = self.origin(self.segment_dir.boot());
        if let Some(sole_user) = self.sole_user.as_mut().filter(|_| self.status.store_ok())
            && let Err(error) = sole_user.release(&*self.store, me)
        {
            tracing::warn!(%error, "cannot release the lease on the database: the next node waits up to 15 s");
        }
    }

    fn sync_revocations(&mut self) {
        let Some(entities) = &self.maintenance.entities else {
            return;
        };
        // After a failure, the driver schedules this again each second while revocations are pending.
        if let Err(error) = entities.sync_revocations() {
            self.log_sync_error(&SyncError::Revocation(error));
        }
    }

    fn check_takeover(&mut self) {
        let Some(takeover) = &mut self.takeover else {
            return;
        };
        match takeover.advance(&self.segment_dir, &self.backlog) {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!("the old process has exited and its usage is in the store");
                if let Some(detector) = &mut self.loss_detector {
                    detector.watch_predecessor(takeover.predecessor());
                }
                self.takeover = None;
                // In a cluster nothing has added the old process's usage to the local copy, so the
                // copy is rewritten from the store.
                if let Some(counter_log) = &self.maintenance.counter_log
                    && self.maintenance.in_cluster
                {
                    counter_log.renew();
                }
                self.status.set_taking_over(false);
            }
            // The driver schedules the next check of the takeover soon.
            Err(error) => self.log_sync_error(&SyncError::DataDirTakeover(error)),
        }
    }

    fn log_sync_error(&mut self, sync_error: &SyncError) {
        if let Some(silent) = self.complaints.allow(Instant::now()) {
            tracing::error!(error = %sync_error, silent, "cannot synchronize with the store");
        }
    }
}
