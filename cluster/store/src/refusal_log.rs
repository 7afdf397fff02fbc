//! Counts refused requests for reports, and keeps a bounded sample of them for the search.
//!
//! A flood of refusals must cost neither memory nor many writes, and must not hide those of other
//! keys or causes. So both the counts and the sample stay in memory, and a thread stores them once a
//! second. Unlike usage records, those that are not stored yet are lost when the process ends.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use cluster_core::origin::NodeKey;
use parking_lot::Mutex;
use policy::{Clock, Timestamp};

use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::refusal_summary::{
    self, INTERVAL_MS, RefusalBatch, RefusalCount, RefusalSeries, RefusedCaller,
};
use crate::{UsageLog, refusals, traffic};

const FLUSH_EVERY: Duration = Duration::from_secs(1);
/// Most refusals between two flushes: of one key with one cause, and of all keys.
const PER_KEY: u32 = 10;
const PER_NODE: u32 = 100;
/// Keys share this many counts, by their hash.
const BUCKETS: usize = 256;
/// Most refusals that wait for the store.
const PENDING_MAX: usize = 1_000;
/// Most counts that wait for the store. The sums of all callers may use as many again.
const SERIES_MAX: usize = 50_000;
const STORED_MAX: u64 = 100_000;
const KEPT_FOR: Duration = Duration::from_secs(7 * 86_400);
const FLUSHES_PER_PRUNE: u64 = 300;

#[derive(Debug)]
pub struct RefusalLog {
    hasher: RandomState,
    by_key: [AtomicU32; BUCKETS],
    total: AtomicU32,
    pending: Mutex<VecDeque<UsageRecord>>,
    counts: Mutex<HashMap<RefusalSeries, RefusalCount>>,
    /// The store has all counts from before this time.
    stored_until_ms: AtomicU64,
    /// When a refusal last found no room among the counts of seconds.
    dropped_at_ms: AtomicU64,
}

impl Default for RefusalLog {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            by_key: [const { AtomicU32::new(0) }; BUCKETS],
            total: AtomicU32::new(0),
            pending: Mutex::default(),
            counts: Mutex::default(),
            stored_until_ms: AtomicU64::new(0),
            dropped_at_ms: AtomicU64::new(0),
        }
    }
}

impl RefusalLog {
    /// Starts the thread that stores the refusals and the name of this node. It ends with the log.
    pub fn start(
        usage: UsageLog,
        node: NodeKey,
        name: &str,
        clock: Arc<dyn Clock>,
    ) -> std::io::Result<Arc<Self>> {
        let log = Arc::new(Self::default());
        let (weak, name) = (Arc::downgrade(&log), name.to_owned());
        let work = move || {
            let mut flushes = 0_u64;
            let mut batch = RefusalBatch {
                writer: rand::random::<u64>() >> 1,
                ..RefusalBatch::default()
            };
            while let Some(log) = weak.upgrade() {
                let mut result =
                    log.flush(&usage, &name)
                        .and(log.flush_counts(&usage, &mut batch, clock.now()));
                if flushes.is_multiple_of(FLUSHES_PER_PRUNE) {
                    result = result.and_then(|()| maintain(&usage, node, &name, clock.now()));
                }
                match result {
                    Ok(()) => flushes += 1,
                    Err(error) => tracing::debug!(%error, "cannot store refused requests"),
                }
                drop(log);
                std::thread::park_timeout(FLUSH_EVERY);
            }
        };
        std::thread::Builder::new()
            .name("tyr-refusals".to_owned())
            .spawn(work)?;
        Ok(log)
    }

    /// Returns true if the store has this process's counts of each second of a period.
    pub fn has_stored(&self, period: &Range<Timestamp>) -> bool {
        self.stored_until_ms.load(Relaxed) >= period.end.0
            && self.dropped_at_ms.load(Relaxed) < period.start.0
    }

    /// Counts a refusal of a request that began at `started_at`. `limit` is the refusing one, as in
    /// `x-tyr-limit`.
    pub fn count(
        &self,
        started_at: Timestamp,
        caller: RefusedCaller,
        cause: &'static str,
        limit: Option<&str>,
        is_admitted: bool,
    ) {
        let mut counts = self.counts.lock();
        // While the store is unavailable, the counts of seconds must leave room for those of reports.
        for (caller, is_second, capacity) in [
            (Some(caller.clone()), false, SERIES_MAX),
            (None, false, 2 * SERIES_MAX),
            (Some(caller), true, SERIES_MAX / 5),
        ] {
            let length_ms = if is_second { 1_000 } else { INTERVAL_MS };
            let series = RefusalSeries {
                began_ms: started_at.0 - started_at.0 % length_ms,
                is_second,
                cause: if is_second {
                    traffic::cause_at(cause, limit)
                } else {
                    cause
                },
                caller,
            };
            if counts.len() < capacity || counts.contains_key(&series) {
                let count = counts.entry(series).or_default();
                count.requests += 1;
                count.admitted += u64::from(is_admitted);
            } else if is_second {
                self.dropped_at_ms.fetch_max(started_at.0, Relaxed);
            }
        }
    }

    /// Adds a refusal to the sample, unless the key or the node has had its share.
    pub fn record(&self, key: &str, cause: &str, record: impl FnOnce() -> UsageRecord) {
        let of_key = &self.by_key[(self.hasher.hash_one((key, cause)) % BUCKETS as u64) as usize];
        if of_key.fetch_add(1, Relaxed) < PER_KEY && self.total.fetch_add(1, Relaxed) < PER_NODE {
            let record = record().bounded();
            let mut pending = self.pending.lock();
            pending.truncate(PENDING_MAX - 1);
            pending.push_front(record);
        }
    }

    /// Returns the refusals that the store does not have yet, the newest first.
    pub fn pending(&self) -> Vec<UsageRecord> {
        self.pending.lock().clone().into()
    }

    fn flush(&self, usage: &UsageLog, node: &str) -> Result<(), StoreError> {
        self.by_key
            .iter()
            .chain([&self.total])
            .for_each(|count| count.store(0, Relaxed));
        let mut batch = self.pending();
        for record in &mut batch {
            record.details.get_or_insert_default().node = Some(node.to_owned());
        }
        if let Some(newest) = batch.first() {
            refusals::insert(usage.sql()?, &batch)?;
            let mut pending = self.pending.lock();
            let newer = pending
                .iter()
                .take_while(|it| it.request_id != newest.request_id)
                .count();
            pending.truncate(newer);
        }
        Ok(())
    }

    /// A batch that has failed is repeated unchanged, because the store may have a part of it.
    fn flush_counts(
        &self,
        usage: &UsageLog,
        batch: &mut RefusalBatch,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let is_new = batch.counts.is_empty();
        if is_new {
            let mut counts = self.counts.lock();
            batch.counts = std::mem::take(&mut *counts);
            batch.number += 1;
        }
        refusal_summary::add(usage.sql()?, batch)?;
        batch.counts.clear();
        if is_new {
            self.stored_until_ms.store(now.0, Relaxed);
        }
        Ok(())
    }
}

fn maintain(usage: &UsageLog, node: NodeKey, name: &str, now: Timestamp) -> Result<(), StoreError> {
    refusals::name_node(usage.sql()?, node, name)?;
    refusal_summary::prune(usage.sql()?)?;
    let kept_for = usage.kept_for().map_or(KEPT_FOR, |it| it.min(KEPT_FOR));
    refusals::prune(
        usage.sql()?,
        STORED_MAX,
        Timestamp(now.0.saturating_sub(kept_for.as_secs() * 1_000)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::record;

    #[test]
    fn a_flood_of_one_key_leaves_room_for_others() {
        let log = RefusalLog::default();
        (0..5_000).for_each(|number| log.record("noisy", "budget", || record(number)));
        assert_eq!(log.pending().len(), PER_KEY as usize);
        (0..5_000).for_each(|number| log.record(&number.to_string(), "budget", || record(number)));
        assert_eq!(log.pending().len(), PER_NODE as usize);
    }
}
