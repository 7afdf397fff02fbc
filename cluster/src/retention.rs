//! The thread `tyr-retention`, which removes expired rows from the store.
//!
//! It works in passes. Within a pass, the kinds of rows take turns, one short transaction each, so
//! that neither a backlog nor a failure of one kind holds up the others.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cluster_store::site::SiteStore;
use cluster_store::{
    RetainedData, Retention, SqlStore, Store, StoreError, content, expiry, export, sessions,
};
use policy::{Clock, Timestamp};
use tokio::time::sleep;

use crate::disk_reserve::DiskSpace;
use crate::entity_log::EntityLog;
use crate::error::StartError;
use crate::status::NodeStatus;
use crate::worker::Worker;

/// The interval at which retention passes start, which is also the time limit of a pass.
const PASS_INTERVAL: Duration = Duration::from_secs(30);

/// In a cluster, the first pass waits this long, so that the nodes have compared their clocks.
const CLUSTER_START_DELAY: Duration = Duration::from_secs(60);

/// The pause after a long batch. It matches how often another process retries SQLite's write lock.
const BATCH_PAUSE: Duration = Duration::from_millis(100);

/// How often a starting node checks whether its retention is set.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Retention pauses if a clock is more than this far ahead. After a jump it pauses this long, so
/// that an operator can correct the clock.
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// While the disk is short of space, a site keeps this many bytes free inside its database, and
/// checks that every `ROOM_INTERVAL`. That suffices for thousands of requests a second.
const SPARE_BYTES: u64 = 8 << 20;
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// Pauses the retention while a clock may be far ahead, because removed rows do not come back.
#[derive(Debug, Default)]
struct RetentionGuard {
    /// The monotonic time and the node's wall-clock time at the last check.
    last: Option<(Instant, Timestamp)>,
    jumped_at: Option<Instant>,
}

/// Why retention is paused and removes no rows.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum RetentionPause {
    #[error("the clock of the store ({store}) is more than a day ahead of this node ({node})")]
    StoreAhead { store: Timestamp, node: Timestamp },
    #[error("the time of this node jumped ahead by more than a day, less than a day ago")]
    Jumped,
}

impl RetentionGuard {
    /// Fails if the node's time has jumped ahead of the monotonic clock, or the store's clock is
    /// far ahead of the node.
    fn check(
        &mut self,
        at: Instant,
        node: Timestamp,
        store: Option<Timestamp>,
    ) -> Result<(), RetentionPause> {
        if let Some((then, before)) = self.last.replace((at, node))
            && node > before.plus(at.duration_since(then) + DAY)
        {
            self.jumped_at = Some(at);
        }
        if let Some(store) = store.filter(|store| *store > node.plus(DAY)) {
            return Err(RetentionPause::StoreAhead { store, node });
        }
        if self.jumped_at.is_some_and(|jump| at < jump + DAY) {
            Err(RetentionPause::Jumped)
        } else {
            Ok(())
        }
    }
}

/// Removes the rows that have outlived their retention from the store.
#[derive(Debug)]
pub(crate) struct Purger {
    store: Arc<dyn Store>,
    entities: EntityLog,
    status: Arc<NodeStatus>,
    guard: RetentionGuard,
}

/// The progress of one retention pass for one kind of data.
#[derive(Debug)]
struct Sweep {
    data: RetainedData,
    kept: Duration,
    /// The range of times in which expired rows are left to remove. Its start advances, because Postgres
    /// would otherwise skip over all deleted index entries for each batch, until the next vacuum.
    expired: Range<Timestamp>,
    removed: u64,
}

/// Does one batch of work, and returns true if there may be more.
type Step<'a> = Box<dyn FnMut() -> Result<bool, StoreError> + 'a>;

impl Purger {
    pub(crate) fn new(store: Arc<dyn Store>, entities: EntityLog, status: Arc<NodeStatus>) -> Self {
        Self {
            store,
            entities,
            status,
            guard: RetentionGuard::default(),
        }
    }

    pub(crate) fn start(
        mut self,
        retention: Arc<OnceLock<Retention>>,
        clock: Arc<dyn Clock>,
        in_cluster: bool,
    ) -> Result<Worker, StartError> {
        Worker::start("tyr-retention", async move |stopped| {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = self.run(&retention, &*clock, in_cluster) => {}
            }
        })
    }

    async fn run(&mut self, retention: &OnceLock<Retention>, clock: &dyn Clock, in_cluster: bool) {
        if in_cluster {
            sleep(CLUSTER_START_DELAY).await;
        }
        loop {
            let Some(retention) = retention.get() else {
                sleep(SETTINGS_POLL_INTERVAL).await;
                continue;
            };
            let next_pass = Instant::now() + PASS_INTERVAL;
            if let Err(error) = self.pass(retention, clock.now()).await {
                log_failure(&error);
            }
            while Instant::now() < next_pass {
                if let Err(error) = self.make_room().await {
                    tracing::debug!(%error, "cannot remove old rows from the store");
                }
                sleep(ROOM_INTERVAL).await;
            }
        }
    }

    /// Keeps the SQLite files of a site from growing while the disk is short of space. To free
    /// pages, it removes the oldest usage records that the hub has already received.
    async fn make_room(&self) -> Result<(), StoreError> {
        let mut records = 0;
        while self.status.disk() >= DiskSpace::Tight
            && self
                .store
                .reusable_bytes()?
                .is_some_and(|it| it < SPARE_BYTES)
            && SiteStore(Arc::clone(&self.store)).is_of_site()?
        {
            let (begun, all) = (Instant::now(), Timestamp(0)..Timestamp::NEVER);
            match self.store.purge_usage(all, u64::MAX)? {
                0 => break,
                removed => records += removed,
            }
            yield_to_writers(begun.elapsed(), &self.status).await;
        }
        if records > 0 {
            tracing::info!(
                records,
                "removed usage records that the hub has received, to free disk space"
            );
        }
        Ok(())
    }

    /// Removes what has expired by now, for at most [`PASS_INTERVAL`]. Blocks its thread for each batch.
    pub(crate) async fn pass(
        &mut self,
        retention: &Retention,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let Some(sql) = self.store.sql() else {
            return Ok(());
        };
        let mut sweeps = Vec::new();
        for data in RetainedData::ALL {
            if let Some(kept) = retention.of(data) {
                let expired = Timestamp(0)..expiry::cutoff(sql, kept)?;
                let mut sweep = Sweep {
                    data,
                    kept,
                    expired,
                    removed: 0,
                };
                self.advance(sql, &mut sweep)?;
                sweeps.push(sweep);
            }
        }
        let store_clock = self.store.server_time()?.map(|time| time.clock);
        if let Err(reason) = self.guard.check(Instant::now(), now, store_clock) {
            tracing::warn!(%reason, "old rows are not removed from the store: check the clocks");
            return Ok(());
        }
        if let Err(error) = cluster_store::copies::purge(sql, retention) {
            tracing::warn!(%error, "cannot apply the retention to a copy of the database");
        }
        let purger = &*self;
        let mut steps: Vec<Step<'_>> = vec![
            Box::new(|| purger.store.maintain_summary()),
            Box::new(|| expiry::purge_intervals(sql)),
            Box::new(|| sessions::purge(sql)),
            Box::new(|| Ok(purger.store.expire_objects()? > 0)),
        ];
        if let Some(store) = purger.store.postgres() {
            steps.push(Box::new(|| store.forget_gone_sources().map(|()| false)));
        }
        for sweep in sweeps.iter_mut().filter(|sweep| !sweep.expired.is_empty()) {
            steps.push(Box::new(move || purger.remove_batch(sql, sweep, retention)));
        }
        take_turns(steps, &purger.status).await;
        sweeps.iter().for_each(Sweep::log);
        Ok(())
    }

    /// Advances a sweep to the oldest expired row that is left, and publishes how far retention is behind.
    fn advance(&self, sql: &dyn SqlStore, sweep: &mut Sweep) -> Result<(), StoreError> {
        let expired = &mut sweep.expired;
        expired.start = expiry::oldest(sql, sweep.data, expired)?.unwrap_or(expired.end);
        let lag = expired.end.since(expired.start).as_secs();
        self.status.retention_lag_seconds[sweep.data as usize].store(lag, Ordering::Relaxed);
        Ok(())
    }

    /// Removes one batch of expired rows. Returns false if none are left, or if another node is
    /// removing them.
    fn remove_batch(
        &self,
        sql: &dyn SqlStore,
        sweep: &mut Sweep,
        retention: &Retention,
    ) -> Result<bool, StoreError> {
        let removed = match sweep.data {
            RetainedData::Usage => {
                let exported = export::exported_until(sql, retention.export.as_deref())?;
                Some(self.store.purge_usage(sweep.expired.clone(), exported)?)
            }
            RetainedData::Audit => {
                let archive = retention.archive.as_ref();
                Some(self.entities.purge_audit(sweep.kept, archive)?)
            }
            RetainedData::Content => Some(content::purge(sql, sweep.kept)?),
            RetainedData::DailySums => {
                expiry::purge_sums(sql, sweep.expired.start)?;
                None
            }
        };
        sweep.removed += removed.unwrap_or(0);
        self.advance(sql, sweep)?;
        Ok(removed != Some(0) && !sweep.expired.is_empty())
    }
}

impl Sweep {
    fn log(&self) {
        match (self.data, self.removed) {
            (RetainedData::Usage, records @ 1..) => {
                tracing::info!(records, "old usage records were removed")
            }
            (RetainedData::Audit, rows @ 1..) => {
                tracing::info!(rows, "old rows of the audit log were removed")
            }
            _ => {}
        }
    }
}

/// Repeats each step until it is done or fails, or until the next pass is due.
async fn take_turns(steps: Vec<Step<'_>>, status: &NodeStatus) {
    let mut steps = VecDeque::from(steps);
    let deadline = Instant::now() + PASS_INTERVAL;
    while let Some(mut step) = steps.pop_front().filter(|_| Instant::now() < deadline) {
        let begun = Instant::now();
        match step() {
            Ok(true) => steps.push_back(step),
            Ok(false) => {}
            Err(error) => log_failure(&error),
        }
        yield_to_writers(begun.elapsed(), status).await;
    }
}

/// Pauses after a batch, because SQLite has one writer and its lock is not fair. While new usage
/// records wait, they get up to as much time as the batch took.
pub(crate) async fn yield_to_writers(batch_time: Duration, status: &NodeStatus) {
    let deadline = Instant::now() + batch_time;
    loop {
        sleep(BATCH_PAUSE.min(batch_time / 2)).await;
        if status.waiting_bytes.load(Ordering::Relaxed) == 0 || Instant::now() >= deadline {
            return;
        }
    }
}

fn log_failure(error: &StoreError) {
    tracing::warn!(%error, "cannot remove old rows from the store");
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn retention_pauses_while_a_clock_may_be_far_ahead() {
        let (start, mut guard) = (Instant::now(), RetentionGuard::default());
        let time = |hours| Timestamp(1_800_000_000_000).plus(HOUR * hours);
        // Each row has the hours that passed on the monotonic clock, the node's clock and the store's clock.
        for (passed, node, store, removes) in [
            (0, 0, Some(23), true),
            (1, 1, Some(26), false),
            (2, 2, Some(0), true),
            (50, 50, None, true),
            (51, 100, Some(100), false),
            (74, 123, None, false),
            (75, 124, Some(124), true),
        ] {
            let checked = guard.check(start + HOUR * passed, time(node), store.map(time));
            assert_eq!(checked.is_ok(), removes, "after {passed} h: {checked:?}");
        }
    }
}
