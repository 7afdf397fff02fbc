//! The thread `tyr-config`: reloads the configuration when files change or a SIGHUP
//! arrives, and applies what other processes write to the store.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::Node;
use gateway_admin::budget_count::{BudgetCounter, ChangedPart};
use gateway_config::live::LiveConfig;
use gateway_entities::Actor;
use gateway_entities::{EntityService, FileCheck, Reloader};
use gateway_net::edge::TlsIdentity;
use gateway_proxy::FreezeDetector;
use gateway_telemetry::readiness::{Degraded, Readiness};
use parking_lot::Mutex;
use policy::CounterTable;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::hot_upgrade::PredecessorUsage;

/// How often files are checked.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// How often a node of a cluster polls a working store for changes. Postgres and the peers both announce
/// each change at once, so the poll only finds changes for which both notifications were lost.
const CLUSTER_POLL_EVERY: Duration = Duration::from_secs(5);

/// Loads the usage counts of limits once the store becomes reachable, if it was unreachable at startup.
#[derive(Debug)]
pub(crate) struct StoreRecovery {
    /// The node, which reports when the store is reachable again.
    pub(crate) node: Arc<Node>,
    /// The counters that receive the recovered counts; `None` in a cluster, which reads the counts itself.
    pub(crate) counters: Option<Arc<CounterTable>>,
    /// True until the store's counts are loaded. `/readyz` reports the store as degraded meanwhile.
    pub(crate) pending: Arc<AtomicBool>,
    pub(crate) readiness: Arc<Readiness>,
}

/// What the watcher checks each second.
pub(crate) struct WatchTargets {
    /// Reloads the files when they change.
    pub(crate) reloader: Arc<Reloader>,
    /// Applies the entities that other processes write to the store.
    pub(crate) entity_service: Arc<EntityService>,
    /// Detects that the process was paused and may have missed changes. Polls of the store go through it, so
    /// that it knows when the node has caught up.
    pub(crate) freezes: Option<Arc<FreezeDetector>>,
    pub(crate) live: Arc<ArcSwap<LiveConfig>>,
    /// When a reload adds a budget, this counts the spend from earlier in the budget's period.
    pub(crate) budgets: Arc<BudgetCounter>,
    /// The node's certificates, which are reloaded when their files change.
    pub(crate) tls: Vec<Arc<TlsIdentity>>,
    /// Without a cluster: the usage of the process that this one replaced in a hot upgrade.
    pub(crate) predecessor_usage: Option<Arc<Mutex<PredecessorUsage>>>,
    /// Loads the stored counts if the node started without the store.
    pub(crate) recovery: StoreRecovery,
}

/// The thread `tyr-config`, which applies changes of the files, the certificates and the stored entities.
#[derive(Debug)]
pub(crate) struct ConfigWatcher {
    thread: JoinHandle<()>,
}

impl ConfigWatcher {
    /// Watches until `stopped` is true. `background_tasks` run on the
    /// same thread.
    pub(crate) fn start(
        watched: WatchTargets,
        background_tasks: impl Future<Output = ()> + Send + 'static,
        stopped: watch::Receiver<bool>,
    ) -> io::Result<Self> {
        let runtime = cluster::control_plane_runtime().build()?;
        // Register the handler before the thread starts, so that no SIGHUP after this call ends the
        // process.
        let hangup = {
            let _inside = runtime.enter();
            signal(SignalKind::hangup())?
        };
        let thread = thread::Builder::new()
            .name("tyr-config".to_owned())
            .spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        () = watch_all(watched, hangup, stopped) => {}
                        () = background_tasks => {}
                    }
                });
            })?;
        Ok(ConfigWatcher { thread })
    }

    pub(crate) fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the thread tyr-config panicked");
        }
    }
}

async fn watch_all(watched: WatchTargets, mut hangup: Signal, mut stopped: watch::Receiver<bool>) {
    let mut tick = interval(WATCH_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let news = watched.entity_service.news();
    let mut next_poll = Instant::now();
    loop {
        tokio::select! {
            _ = stopped.wait_for(|stop| *stop) => return,
            () = news.notified() => next_poll = watched.poll_entities(),
            _ = hangup.recv() => {
                let before = watched.live.load_full();
                // The reloader itself logs and counts the outcome.
                if watched.reloader.reload().is_ok() {
                    watched.note_reload("SIGHUP");
                    watched.count_budgets_since(before);
                }
                reload_tls(&watched.tls);
            }
            _ = tick.tick() => watched.poll(&mut next_poll),
        }
    }
}

impl WatchTargets {
    /// Checks files, certificates and the store, once a second. Blocks on the disk and on the store.
    fn poll(&self, next_poll: &mut Instant) {
        if let Some(usage) = &self.predecessor_usage {
            usage.lock().update();
        }
        let before = self.live.load_full();
        if matches!(self.reloader.check_now(), FileCheck::Reloaded(_)) {
            reload_tls(&self.tls);
            self.note_reload("file change");
            self.count_budgets_since(before);
        }
        self.tls.iter().for_each(|tls| tls.reload_if_changed());
        if Instant::now() >= *next_poll {
            *next_poll = self.poll_entities();
        }
        self.recovery.poll();
    }

    /// Counts the spend that new budgets have had earlier in their period. This runs on another thread, so
    /// that a slow store does not delay further changes.
    fn count_budgets_since(&self, before: Arc<LiveConfig>) {
        let budgets = Arc::clone(&self.budgets);
        tokio::task::spawn_blocking(move || {
            // The returned warning is ignored, because the budget counter logs the problem itself.
            budgets.count_since(&before, &ChangedPart::All);
            budgets.save();
        });
    }

    /// Applies the store's changes, and returns when the next poll is due if no change is announced.
    fn poll_entities(&self) -> Instant {
        let (began, in_cluster) = (Instant::now(), self.recovery.counters.is_none());
        if let Some(freezes) = &self.freezes {
            freezes.catch_up(|| self.entity_service.poll());
        } else if self.entity_service.poll() && in_cluster {
            return began + CLUSTER_POLL_EVERY;
        }
        began
    }

    fn note_reload(&self, actor: &str) {
        let actor = Actor::of_node(actor);
        if let Err(error) = self.entity_service.note("reload", &actor) {
            tracing::warn!(%error, "cannot write a reload to the audit log");
        }
    }
}

impl StoreRecovery {
    fn poll(&self) {
        // Without a cluster, a node waits while another node uses its database. Read that state before the
        // counts, so that this node serves again only after it has loaded the other node's counts.
        let is_in_use = self.node.status().is_database_in_use();
        let awaits_counts =
            self.readiness.is_degraded(Degraded::DatabaseInUse) && self.node.degraded();
        if let Some(cells) = self.node.take_recovered()
            && let Some(counters) = &self.counters
        {
            let cells_read = cells.len();
            counters.raise(&cells);
            tracing::info!(cells_read, "the store is back: limits include its counts");
        }
        self.readiness
            .set_degraded(Degraded::DatabaseInUse, is_in_use || awaits_counts);
        self.pending.store(self.node.degraded(), Ordering::Release);
    }
}

/// Reloads all certificates. A certificate that fails to load keeps its previous version.
pub(crate) fn reload_tls(certificates: &[Arc<TlsIdentity>]) {
    for error in certificates.iter().filter_map(|it| it.reload().err()) {
        tracing::error!(%error, "cannot reload the certificate; the old one stays in use");
    }
}
