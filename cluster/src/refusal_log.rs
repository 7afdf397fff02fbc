//! Keeps a bounded sample of refused requests, for the search of requests.
//!
//! Unlike a usage record, a refusal may be lost. A flood of them must cost neither memory nor many
//! writes, and must not hide the refusals of other keys. Metrics and the access log have all of them.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_core::origin::NodeKey;
use policy::{Clock, Timestamp};

use crate::UsageLog;
use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::store::refusals;

const FLUSH_EVERY: Duration = Duration::from_secs(1);
/// Most refusals between two flushes: of one key, and of all keys.
const PER_KEY: u32 = 10;
const PER_NODE: u32 = 100;
/// Keys share this many counts, by their hash.
const BUCKETS: usize = 256;
/// Most refusals that wait for the store.
const PENDING_MAX: usize = 1_000;
const STORED_MAX: u64 = 100_000;
const KEPT_FOR: Duration = Duration::from_secs(7 * 86_400);
const FLUSHES_PER_PRUNE: u64 = 300;

#[derive(Debug)]
pub struct RefusalLog {
    hasher: RandomState,
    by_key: [AtomicU32; BUCKETS],
    total: AtomicU32,
    pending: Mutex<VecDeque<UsageRecord>>,
}

impl Default for RefusalLog {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            by_key: [const { AtomicU32::new(0) }; BUCKETS],
            total: AtomicU32::new(0),
            pending: Mutex::default(),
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
            while let Some(log) = weak.upgrade() {
                let mut result = log.flush(&usage, &name);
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

    /// Adds a refusal, unless the key or the node has had its share.
    pub fn record(&self, key: &str, record: impl FnOnce() -> UsageRecord) {
        let of_key = &self.by_key[(self.hasher.hash_one(key) % BUCKETS as u64) as usize];
        if of_key.fetch_add(1, Relaxed) < PER_KEY && self.total.fetch_add(1, Relaxed) < PER_NODE {
            let record = record().bounded();
            let mut pending = self.lock();
            pending.truncate(PENDING_MAX - 1);
            pending.push_front(record);
        }
    }

    /// Returns the refusals that the store does not have yet, the newest first.
    pub fn pending(&self) -> Vec<UsageRecord> {
        self.lock().clone().into()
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
            let mut pending = self.lock();
            let newer = pending
                .iter()
                .take_while(|it| it.request_id != newest.request_id)
                .count();
            pending.truncate(newer);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<UsageRecord>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn maintain(usage: &UsageLog, node: NodeKey, name: &str, now: Timestamp) -> Result<(), StoreError> {
    refusals::name_node(usage.sql()?, node, name)?;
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
        (0..5_000).for_each(|number| log.record("noisy", || record(number)));
        assert_eq!(log.pending().len(), PER_KEY as usize);
        (0..5_000).for_each(|number| log.record(&number.to_string(), || record(number)));
        assert_eq!(log.pending().len(), PER_NODE as usize);
    }
}
