//! Fetches the price list periodically.
//!
//! A single node fetches the list once per interval, and waits `PAUSE` after a
//! failure. In a cluster, a leader task lets one node fetch it for all; the others
//! receive the list as the task's outcome and never fetch it themselves, so that all
//! nodes charge by the same list.
//!
//! Nothing here runs on a thread that serves requests. File access and waiting for the
//! configuration lock happen on blocking threads.

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::{Outcome, Task, TaskScope};
use gateway_net::file_version::FileVersion;
use gateway_telemetry::Metrics;
use policy::{Clock, Timestamp};
use tokio::time::MissedTickBehavior;

use crate::Reloader;
use crate::cluster_events::{TaskCommand, TaskCommands, TaskReporter};
use gateway_config::live::LiveConfig;
use gateway_config::prices::{
    FetchError, Fetched, PriceList, PriceSource, PriceStatusPublisher, cache,
};

/// The task's name in a cluster.
pub const TASK: &str = "catalogue";

/// How often a single node checks if a fetch is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time between two attempts with the same source, unless its interval is
/// shorter.
const PAUSE: Duration = Duration::from_secs(60);

/// Maximum number of models in one log line.
const NAMED_MAX: usize = 20;

/// The description of the task for the cluster. It is idempotent: fetching a list twice
/// is harmless.
pub fn task(source: &PriceSource) -> Task {
    Task {
        name: TASK.to_owned(),
        every: source.every,
        scope: TaskScope::Cluster,
        idempotent: true,
    }
}

/// Keeps the price list up to date. Clones share their state.
#[derive(Clone)]
pub struct PriceSync {
    /// The running configuration, which names the source of the list.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// Applies new lists to the configuration.
    pub reloader: Arc<Reloader>,
    /// Timestamps fetches.
    pub clock: Arc<dyn Clock>,
    /// Counts fetches.
    pub metrics: Arc<Metrics>,
    /// Publishes the state of the list.
    pub board: Arc<PriceStatusPublisher>,
    /// The directory in which the last good list is saved.
    pub data_dir: PathBuf,
}

/// The last fetch attempt of this node.
#[derive(Default)]
pub(crate) struct FetchAttempts {
    /// The source of the last attempt, and its time.
    last: Option<([u8; 32], Timestamp)>,
    /// The version of the file at the last attempt.
    stamp: FileVersion,
}

impl PriceSync {
    /// Creates the task at startup and applies a list from disk. Blocks on files.
    pub fn load(
        data_dir: &Path,
        live: &Arc<ArcSwap<LiveConfig>>,
        reloader: &Arc<Reloader>,
        clock: &Arc<dyn Clock>,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let sync = Self {
            live: Arc::clone(live),
            reloader: Arc::clone(reloader),
            clock: Arc::clone(clock),
            metrics: Arc::clone(metrics),
            board: Arc::default(),
            data_dir: data_dir.to_owned(),
        };
        sync.apply_known_list();
        sync
    }

    /// Applies the last good list, or else the list in a file source, without network
    /// access. Blocks on files.
    pub(crate) fn apply_known_list(&self) {
        let source = self.live.load().pricing.source.clone();
        let Some(source) = source else { return };
        let list = cache::load_last_good(&self.data_dir).or_else(|| {
            let raw = source.is_file().then(|| source.read_file())?;
            let list = raw.and_then(|raw| {
                let now = self.clock.now();
                let list = PriceList::published(&raw, *source.name(), None, now);
                list.map_err(FetchError::List)
            });
            list.inspect_err(|error| self.report_failure(error)).ok()
        });
        if let Some(list) = list {
            apply_price_list(&self.reloader, &self.board, &self.metrics, list);
            self.warn_unpriced();
        }
    }

    /// Keeps the list up to date until the future is dropped. Without `orders`, the node
    /// fetches on its own schedule. Must not run on a thread that serves requests.
    pub async fn run(self, mut orders: Option<TaskCommands>) {
        let mut tries = FetchAttempts::default();
        if let Some((reporter, orders)) = &mut orders {
            while let Some(order) = orders.recv().await {
                self.handle_command(&mut tries, &**reporter, order).await;
            }
            // The cluster has stopped; the process is shutting down.
            return std::future::pending().await;
        }
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.fetch_if_due(&mut tries).await;
        }
    }

    /// Fetches and installs the list if a fetch is due. For single nodes.
    pub(crate) async fn fetch_if_due(&self, tries: &mut FetchAttempts) {
        let source = self.live.load().pricing.source.clone();
        let Some(source) = source else { return };
        if !tries.is_due(&source, &self.known(), self.clock.now()) {
            return;
        }
        if let Ok(list) = self.fetch(tries, &source).await {
            self.install(list).await;
        }
    }

    /// Executes a command of the cluster.
    pub(crate) async fn handle_command(
        &self,
        tries: &mut FetchAttempts,
        reporter: &dyn TaskReporter,
        order: TaskCommand,
    ) {
        match order {
            TaskCommand::Run { scope, term } => {
                let source = self.live.load().pricing.source.clone();
                match source {
                    Some(source) => {
                        self.fetch_for_cluster(tries, reporter, &source, scope, term)
                            .await
                    }
                    None => reporter.failed(TASK, term),
                }
            }
            TaskCommand::Outcome(outcome) => match PriceList::from_bytes(&outcome.body) {
                Ok(list) => self.install(list).await,
                Err(error) => self.report_failure(&FetchError::List(error)),
            },
        }
    }

    /// Fetches the list and sends it to all nodes.
    async fn fetch_for_cluster(
        &self,
        tries: &mut FetchAttempts,
        reporter: &dyn TaskReporter,
        source: &PriceSource,
        scope: String,
        term: u64,
    ) {
        let Ok(list) = self.fetch(tries, source).await else {
            return reporter.failed(TASK, term);
        };
        let body = list.to_bytes();
        self.install(list).await;
        reporter.done(Outcome {
            task: TASK.to_owned(),
            scope,
            term,
            hash: Outcome::hash_of(&body),
            at: self.clock.now(),
            body: body.into(),
        });
    }

    /// Fetches the list once. Reports failures itself.
    async fn fetch(
        &self,
        tries: &mut FetchAttempts,
        source: &PriceSource,
    ) -> Result<PriceList, FetchError> {
        let now = self.clock.now();
        self.board.record_attempt(now);
        tries.last = Some((*source.name(), now));
        // Taken before reading, so that the next check notices a change meanwhile.
        tries.stamp = source.stamp();
        let known = self.known();
        let asked = match source.fetch(known.etag_of(source.name())).await {
            Ok(Fetched::Unchanged) => Ok((known.seen_again(now), "unchanged")),
            Ok(Fetched::List { raw, etag }) => {
                let name = *source.name();
                let earlier = Arc::clone(&known);
                let read = move || {
                    PriceList::published(&raw, name, etag, now)
                        .map(|list| list.with_delisted_of(&earlier))
                };
                match tokio::task::spawn_blocking(read).await {
                    Ok(list) => list.map(|list| (list, "fetched")).map_err(FetchError::List),
                    Err(_) => Err(FetchError::Lost),
                }
            }
            Err(error) => Err(error),
        };
        match asked {
            Ok((list, outcome)) => {
                self.metrics.prices().fetch(outcome);
                tracing::info!(models = list.len(), outcome, %source, "fetched the price list");
                Ok(list)
            }
            Err(error) => {
                self.report_failure(&error);
                Err(error)
            }
        }
    }

    /// Applies a list and saves it for the next start.
    async fn install(&self, list: PriceList) {
        let known = self.known();
        if known.is_newer_than(&list) {
            return;
        }
        let (reloader, board) = (Arc::clone(&self.reloader), Arc::clone(&self.board));
        let (metrics, data_dir) = (Arc::clone(&self.metrics), self.data_dir.clone());
        let kept = tokio::task::spawn_blocking(move || {
            // The node that fetched the list may be new, or of a version that keeps no dropped models.
            let list = list.with_delisted_of(&known);
            if let Err(error) = cache::save(&data_dir, &list.to_bytes()) {
                tracing::warn!(%error, "cannot save the price list for the next start");
            }
            apply_price_list(&reloader, &board, &metrics, list);
        });
        if let Err(error) = kept.await {
            tracing::error!(%error, "cannot apply the price list");
        }
        self.warn_unpriced();
    }

    /// Logs the configured models that have no price, or only their last known one.
    fn warn_unpriced(&self) {
        let live = self.live.load();
        let unpriced: Vec<String> = live.unpriced().take(NAMED_MAX).collect();
        if !unpriced.is_empty() {
            tracing::warn!(
                models = unpriced.join(", "),
                "models without a price are not served"
            );
        }
        let delisted = &live.pricing.delisted;
        if !delisted.is_empty() {
            tracing::warn!(
                models = delisted[..delisted.len().min(NAMED_MAX)].join(", "),
                count = delisted.len(),
                "the price list has dropped models; they keep their last known price"
            );
        }
    }

    fn known(&self) -> Arc<PriceList> {
        Arc::clone(&self.live.load().pricing.list)
    }

    fn report_failure(&self, error: &FetchError) {
        self.metrics.prices().fetch("failed");
        self.board.record_failure(&error.to_string());
        let known = self.known().len();
        tracing::warn!(%error, known, "cannot update the price list; the last one stays in use");
    }
}

/// Applies a list to the running configuration. Blocks.
fn apply_price_list(
    reloader: &Reloader,
    board: &PriceStatusPublisher,
    metrics: &Metrics,
    list: PriceList,
) {
    let list = Arc::new(list);
    let used = reloader.use_prices(Arc::clone(&list));
    // Published last: readers of the state may look at the running configuration.
    board.record_list(&list);
    metrics.prices().set_list(list.len(), list.fetched_at());
    match used {
        Ok(Some(revision)) => tracing::info!(revision, "prices changed"),
        Ok(None) => {}
        Err(problems) => {
            let first = problems.first().map(ToString::to_string);
            let first = first.unwrap_or_default();
            tracing::error!(problem = %first, "cannot apply new prices");
            board.record_failure(&format!("cannot apply new prices: {first}"));
        }
    }
}

impl fmt::Debug for PriceSync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PriceSync")
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

impl FetchAttempts {
    /// Returns true if a single node should fetch now.
    fn is_due(&self, source: &PriceSource, list: &PriceList, now: Timestamp) -> bool {
        let old = now.since(list.fetched_at()) >= source.every;
        let wanted = old || !list.is_of(source.name());
        // A changed file is read immediately.
        source.stamp() != self.stamp || (wanted && self.retry_delay_elapsed(source, now))
    }

    fn retry_delay_elapsed(&self, source: &PriceSource, now: Timestamp) -> bool {
        match self.last {
            Some((name, at)) if name == *source.name() => now.since(at) >= PAUSE.min(source.every),
            _ => true,
        }
    }
}
