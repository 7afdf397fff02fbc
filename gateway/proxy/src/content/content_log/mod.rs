//! The content log: stores what was said, on a thread and with a queue of its own.
//!
//! Unlike usage, content is dropped and counted if memory is short or the store fails.

mod format;
mod writer;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use cluster_store::{ContentStore, UsageLog, UsageRecord};
pub use format::{ContentError, LoggedContent, read};
use gateway_config::content::ContentConfig;
use gateway_protocol::ApiOperation;
use gateway_telemetry::Metrics;
use gateway_telemetry::otlp::Content;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::state::services::Services;

const QUEUE_REQUESTS: usize = 4_096;
/// The most requests that are written together.
const BATCH: usize = 100;
/// After a batch, requests collect for this long, so that a busy node has few transactions.
const BATCH_DELAY: Duration = Duration::from_millis(10);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct ContentLog {
    pub store: ContentStore,
    queue: SyncSender<Job>,
    free_bytes: Arc<Semaphore>,
}

enum Job {
    Store(Box<Exchange>),
    /// Dropped when all earlier jobs are done.
    Flush {
        _done: SyncSender<()>,
    },
}

/// A request and its response.
struct Exchange {
    record: UsageRecord,
    endpoint: ApiOperation,
    content: Content,
    config: Arc<ContentConfig>,
    _bytes: OwnedSemaphorePermit,
}

impl ContentLog {
    /// Starts the thread, which ends with the log.
    pub fn start(
        usage: UsageLog,
        queue_bytes: u64,
        metrics: Arc<Metrics>,
    ) -> std::io::Result<Self> {
        let (queue, jobs) = sync_channel(QUEUE_REQUESTS);
        let store = ContentStore::new(usage);
        let log = Self {
            store: store.clone(),
            queue,
            free_bytes: Arc::new(Semaphore::new(queue_bytes as usize)),
        };
        std::thread::Builder::new()
            .name("tyr-content".to_owned())
            .spawn(move || write_all(&jobs, &store, &metrics))?;
        Ok(log)
    }

    /// Never waits. Returns false if the queue is full.
    pub(crate) fn add(
        &self,
        services: &Services,
        record: UsageRecord,
        endpoint: ApiOperation,
        content: &Content,
    ) -> bool {
        let bytes = self
            .free_bytes
            .clone()
            .try_acquire_many_owned(crate::content::cache::weight(content.size()));
        let is_queued = bytes.is_ok_and(|bytes| {
            let exchange = Exchange {
                record,
                endpoint,
                content: content.clone(),
                config: services.live.load().content.clone(),
                _bytes: bytes,
            };
            self.queue.try_send(Job::Store(exchange.into())).is_ok()
        });
        if !is_queued {
            services.metrics.content().content_logged(false, 1);
        }
        is_queued
    }

    /// Blocks for a few seconds at most, until the queue is written.
    pub fn flush(&self) {
        let (done, finished) = sync_channel(0);
        let _ = self.queue.try_send(Job::Flush { _done: done });
        let _ = finished.recv_timeout(FLUSH_TIMEOUT);
    }
}

fn write_all(jobs: &Receiver<Job>, store: &ContentStore, metrics: &Metrics) {
    let mut writer = writer::Writer::default();
    let mut is_failing = false;
    while let Ok(first) = jobs.recv() {
        let mut batch = Vec::from_iter(std::iter::once(first).chain(jobs.try_iter()).take(BATCH));
        let exchanges = Vec::from_iter(batch.iter_mut().filter_map(|job| match job {
            Job::Store(exchange) => {
                exchange.content = exchange.content.masked();
                Some(&**exchange)
            }
            Job::Flush { .. } => None,
        }));
        let written = writer.write(store, &exchanges);
        metrics
            .content()
            .content_logged(written.is_ok(), exchanges.len());
        if let (Err(error), false) = (&written, is_failing) {
            tracing::warn!(%error, "the content log drops requests");
        }
        is_failing = written.is_err();
        if batch.len() < BATCH {
            drop(batch);
            std::thread::sleep(BATCH_DELAY);
        }
    }
}
