//! Builds the state and the services of a node, and defines the order in which
//! they start and stop. Nothing else wires them.
//!
//! Start: configuration, store with its counters, cluster, data port, admin port.
//! In a hot upgrade, the new process does everything that can fail before it
//! waits for the sockets of the old one. It opens its admin port once it has
//! them, and in a cluster accepts connections once it knows the counts.
//!
//! Stop: readiness fails, the data port closes, requests end, the admin port
//! closes, the last records are committed.

mod admin;
mod catch_up;
mod certificates;
mod cluster;
mod data_port;
mod fair_shares;
mod huge_pages;
mod listening;
mod mcp;
mod monitoring;
mod open_files;
mod recording;
mod sites;
mod store;
mod upstreams;
mod users;
mod working_directory;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use ::cluster::{ClusterHandle, Node, NodeConfig};
use anyhow::Context;
use arc_swap::ArcSwap;
use certificates::Certificates;
use gateway_admin::budget_count::BudgetCounter;
use gateway_admin::conditions::ConditionBoard;
use gateway_config::live::LiveConfig;
use gateway_config::{Environment, Problem, StartupConfig};
use gateway_entities::ClusterNotifier;
pub(crate) use gateway_entities::audit_key;
use gateway_entities::cluster_events::{
    ClusterEventHandler, ClusterEventListener, NoticeSubscriber, TaskChannel,
};
use gateway_entities::price_schedule::PriceSchedule;
use gateway_entities::price_sync::PriceSync;
use gateway_entities::{
    ConfigEvent, ConfigEventHandler, EntityService, InitialConfig, Reloader, ReloaderParts,
};
use gateway_mcp::McpServerPool;
use gateway_net::clock::{NodeClock, ShiftedClock, SystemClock};
use gateway_net::edge::TrustedProxies;
use gateway_net::upstream::ClientPool;
use gateway_proxy::object_directory::ObjectDirectory;
use gateway_proxy::{Overload, PendingJobs, Services, TokenCounter, WaitQueues, watch_jobs};
use gateway_telemetry::metrics::OTHER;
use gateway_telemetry::otlp::OtlpExport;
use gateway_telemetry::readiness::{Degraded, Readiness};
use gateway_telemetry::{LogFormat, Metrics};
use parking_lot::Mutex;
use pingora_core::server::RunArgs;
use policy::{Clock, CounterTable, UsagePredictor};
pub(crate) use store::{check_store, store_config};
use tokio::sync::watch;

use self::cluster::{ClusterHandleNotifier, LiveLimits, cluster_config};
use self::data_port::{BoundPorts, DataPort};
use self::recording::{content_log, refusal_log, start_otlp, tool_audit, usage_export};
use crate::config_watcher::{ConfigWatcher, StoreRecovery, WatchTargets};
use crate::hot_upgrade::{PredecessorUsage, ReservationWriter};
use crate::shutdown::GracefulShutdown;

/// Runs a node until a signal ends it.
pub(crate) fn serve(conf: &Path, upgrade: bool) -> ExitCode {
    match run(conf, upgrade) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tyr: {}", gateway_net::upstream::Causes(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

/// The parts of a node that live as long as the process.
struct NodeComponents {
    live: Arc<ArcSwap<LiveConfig>>,
    services: Arc<Services>,
    metrics: Arc<Metrics>,
    readiness: Arc<Readiness>,
    conditions: Arc<ConditionBoard>,
    clock: Arc<dyn Clock>,
    reloader: Arc<Reloader>,
    entity_service: Arc<EntityService>,
    startup: StartupConfig,
    node: Arc<Node>,
    node_id: Arc<str>,
    /// `None` if the node runs without a cluster.
    cluster: Option<ClusterHandle>,
    counters: Arc<CounterTable>,
    prices: PriceSync,
    budgets: Arc<BudgetCounter>,
    export: Option<Arc<gateway_export::Export>>,
    /// True if the store was unreachable at the start and has not been read since.
    store_pending: Arc<AtomicBool>,
    /// The bound sockets, until the data plane and the admin port take them.
    ports: BoundPorts,
    /// The usage of the old process after a hot upgrade without a cluster.
    predecessor_usage: Option<Arc<Mutex<PredecessorUsage>>>,
    tls: Certificates,
    sites: sites::SiteRole,
    /// Exports traces and metrics, if a collector is configured.
    otlp: Option<OtlpExport>,
    /// Set to `true` when the drain has timed out, which aborts the running requests.
    abort_requests: watch::Sender<bool>,
    /// Set to `true` to close the data port.
    close_data_port: watch::Sender<bool>,
}

impl NodeComponents {
    /// Returns what the config watcher checks.
    fn watched(&self) -> WatchTargets {
        WatchTargets {
            reloader: self.reloader.clone(),
            entity_service: self.entity_service.clone(),
            freezes: self.services.freezes.clone(),
            live: self.live.clone(),
            budgets: self.budgets.clone(),
            tls: self.tls.all(),
            predecessor_usage: self.predecessor_usage.clone(),
            recovery: StoreRecovery {
                node: self.node.clone(),
                counters: self.cluster.is_none().then(|| self.counters.clone()),
                pending: self.store_pending.clone(),
                readiness: self.readiness.clone(),
            },
        }
    }

    /// Returns one future that runs all background tasks, and the channels through which the cluster sends
    /// them commands and notices.
    fn background_tasks(
        &self,
    ) -> (
        impl Future<Output = ()> + Send + 'static,
        Vec<TaskChannel>,
        Vec<NoticeSubscriber>,
    ) {
        let users = users::maintain_users(
            self.live.clone(),
            self.counters.clone(),
            self.clock.clone(),
            self.startup.data_dir.clone(),
        );
        let channel = |task| {
            self.cluster
                .clone()
                .map(|it| TaskChannel::new(task, it))
                .unzip()
        };
        let (price_task, price_commands) = channel(gateway_entities::price_sync::TASK);
        let (alert_task, alert_commands) = channel(crate::alerts::TASK);
        let tasks = price_task.into_iter().chain(alert_task).collect();
        let (alerts, subscribers) = monitoring::tasks(self, alert_commands);
        let prices = self.prices.clone().run(price_commands);
        let upstreams = upstreams::maintain_upstreams(self.services.clone(), self.cluster.clone());
        let fair_shares = fair_shares::balance_fair_limits(
            self.counters.clone(),
            self.clock.clone(),
            self.cluster.is_some(),
        );
        let price_schedule = PriceSchedule {
            live: self.live.clone(),
            reloader: self.reloader.clone(),
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
        };
        let price_schedule = price_schedule.run();
        let jobs = watch_jobs(self.services.clone());
        let mcp = mcp::follow_config(self.live.clone(), self.services.mcp.clone());
        let expiry = self
            .tls
            .report_expiry(self.metrics.clone(), self.clock.clone());
        let models = crate::model_discovery::follow(self.live.clone(), self.reloader.clone());
        let site_health = gateway_admin::report_conditions_to_hub(admin::state(self));
        let budgets = self.budgets.clone().run();
        let all = async {
            tokio::join!(
                budgets,
                mcp,
                models,
                users,
                upstreams,
                fair_shares,
                prices,
                alerts,
                price_schedule,
                jobs,
                site_health,
                expiry
            );
        };
        (all, tasks, subscribers)
    }
}

fn run(conf: &Path, upgrade: bool) -> anyhow::Result<()> {
    let huge_pages = huge_pages::disable();
    // Register signals early, because a container's first process ignores signals that have no handler.
    let starting = crate::shutdown::exit_while_starting().context("signals")?;
    // This guard is dropped last, because dropping it flushes the queued log lines.
    let _lines = gateway_telemetry::init(None, LogFormat::of_stdout()).context("logging")?;
    upstreams::trust_private_cas();
    open_files::raise_limit();
    // The process uses one crypto provider for all TLS. This fails only if it is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut parts = build(conf, upgrade)?;
    let (stop, stopped) = watch::channel(false);
    let (close_admin, admin_closed) = watch::channel(false);
    let (background_tasks, tasks, subscribers) = parts.background_tasks();
    let huge_pages = huge_pages.restore_when_busy(parts.startup.memory.total);
    let background_tasks = async {
        tokio::join!(background_tasks, huge_pages);
    };
    let watcher = ConfigWatcher::start(parts.watched(), background_tasks, stopped)?;
    upstreams::await_credentials(&parts.live);
    let peers = start_cluster_listener(&parts, tasks, subscribers, stop.subscribe())?;
    let (open, may_open) = watch::channel(false);
    let caught_up = catch_up::serve_when_caught_up(&parts, open.clone(), stop.subscribe())?;
    let (mut server, data, admin_ports) = data_port::prepare(&mut parts, may_open.clone())?;
    let port_failure = data.failure.clone();
    let drain = drain(&parts, data, close_admin.clone(), starting);
    server.bootstrap();
    // After a hot upgrade the node is ready at once, because the inherited sockets are already listening.
    parts.readiness.set_ready(upgrade);
    let admin = if upgrade {
        catch_up::take_over(&parts, admin_ports, admin_closed)?
    } else {
        self::admin::serve(&parts, admin_ports, admin_closed)?
    };
    if upgrade || parts.cluster.is_none() {
        open.send_replace(true);
    }
    let readiness = parts.readiness.clone();
    let ready = listening::announce_when_listening(&parts.startup.listen, readiness, may_open)?;
    let exporter = parts.export.clone().map(|it| it.start()).transpose()?;
    let listen = parts.startup.listen.iter().map(ToString::to_string);
    let listen = listen.collect::<Vec<_>>().join(", ");
    tracing::info!(listen, admin = %parts.startup.admin_listen,
        version = env!("CARGO_PKG_VERSION"), "tyr is starting");
    if !env!("TYR_BUILD_NOTE").is_empty() {
        tracing::warn!(
            "this build is unoptimized: use a release build for production and benchmarks"
        );
    }
    server.run(RunArgs {
        shutdown_signal: Box::new(drain),
    });
    crate::shutdown::wait_until_settled(&parts.metrics);
    stop.send_replace(true);
    // Dropping the sender ends the thread `tyr-ready`, if that still waits for the port to open.
    drop(open);
    close_admin.send_replace(true);
    catch_up::join(caught_up.into_iter().chain([ready]));
    watcher.join();
    if let Some(peers) = peers {
        peers.join();
    }
    admin.into_iter().for_each(gateway_admin::AdminServer::join);
    parts.budgets.stop();
    parts.services.mcp.stop();
    parts.services.tool_audit.stop();
    parts.services.content_log.flush();
    if let Some(otlp) = parts.otlp {
        otlp.stop();
    }
    parts.sites.stop();
    exporter.into_iter().for_each(::cluster::Worker::stop);
    let status = parts.node.status();
    match Arc::into_inner(parts.node) {
        Some(node) => node.stop(),
        None => {
            tracing::error!("cannot stop cleanly: the next start stores queued usage records")
        }
    }
    tracing::info!("tyr has stopped");
    let lost = status.snapshot().records_held;
    anyhow::ensure!(
        lost == 0,
        "{lost} usage records are lost: neither the disk nor the store accepted them"
    );
    let port_failure = port_failure.borrow().clone();
    port_failure.map_or(Ok(()), Err).context("server.listen")
}

/// Collects the handles that a graceful shutdown needs. It does not start the shutdown.
fn drain(
    parts: &NodeComponents,
    data: DataPort,
    close_admin: watch::Sender<bool>,
    starting: Arc<AtomicBool>,
) -> GracefulShutdown {
    GracefulShutdown {
        starting,
        readiness: parts.readiness.clone(),
        metrics: parts.metrics.clone(),
        services: parts.services.clone(),
        connections: data.connections,
        data_port: data.liveness,
        sockets: data.sockets,
        port_failure: data.failure,
        upgrade_socket: upgrade_socket(&parts.startup),
        shutdown_delay: parts.startup.shutdown_delay,
        grace: parts.startup.drain_grace,
        leave: parts.close_data_port.clone(),
        cut: parts.abort_requests.clone(),
        close_admin,
        cluster: parts.cluster.clone(),
        reservations: parts.cluster.is_none().then(|| ReservationWriter {
            data_dir: parts.startup.data_dir.clone(),
            boot: parts.node.boot(),
            counters: parts.counters.clone(),
            recorder: parts.services.recorder.clone(),
            clock: parts.clock.clone(),
        }),
    }
}

/// The configuration at startup, with the clock, metrics and counters that were created to load it.
struct LoadedConfig {
    started: InitialConfig,
    time: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    counters: Arc<CounterTable>,
    readiness: Arc<Readiness>,
}

fn load_config(conf: &Path) -> anyhow::Result<LoadedConfig> {
    let time = Arc::new(NodeClock::new(wall_clock()?));
    let clock: Arc<dyn Clock> = time.clone();
    let metrics = Arc::new(Metrics::new());
    gateway_telemetry::count_panics(metrics.clone());
    let counters = Arc::new(gateway_config::counter_table(conf));
    let readiness = Arc::new(Readiness::default());
    let started = gateway_entities::start(ReloaderParts {
        path: conf.to_owned(),
        environment: Environment::of_process(),
        counters: counters.clone(),
        clients: Arc::new(ClientPool::with_clock(time.clone())),
        clock: clock.clone(),
        on_reload: on_reload(metrics.clone(), readiness.clone(), clock.clone()),
    });
    let started = started.map_err(invalid_configuration)?;
    upstreams::install_proxy(started.startup.outbound_proxy.clone());
    for warning in &started.warnings {
        tracing::warn!(problem = %warning, "configuration warning");
    }
    Ok(LoadedConfig {
        started,
        time,
        metrics,
        counters,
        readiness,
    })
}

/// Returns the usage of the old process after a hot upgrade. Returns `None` in a cluster, which counts the
/// old process like any other node.
fn predecessor_usage(
    node: &mut Node,
    startup: &StartupConfig,
    counters: &Arc<CounterTable>,
    clock: Arc<dyn Clock>,
) -> Option<Arc<Mutex<PredecessorUsage>>> {
    let usage = PredecessorUsage::new(
        node.predecessor()?,
        &startup.data_dir,
        counters.clone(),
        clock,
    );
    Some(Arc::new(Mutex::new(usage)))
}

fn build(conf: &Path, upgrade: bool) -> anyhow::Result<NodeComponents> {
    let LoadedConfig {
        started,
        time,
        metrics,
        counters,
        readiness,
    } = load_config(conf)?;
    working_directory::check(conf, &started.startup)?;
    let mut ports = BoundPorts::bind(&started.startup, upgrade)?;
    let is_new = !::cluster::has_had_node(&started.startup.data_dir);
    let mut node = start_node(&started, upgrade, &counters, &time)?;
    let clock: Arc<dyn Clock> = time.clone();
    // Set the readiness flags before the admin port opens, so that `/readyz` never reports too early.
    readiness.set_catching_up(node.cluster().is_some());
    readiness.set_degraded(Degraded::DatabaseInUse, node.status().is_database_in_use());
    let tls = Certificates::load(&started.startup)?;
    let startup = started.startup;
    if startup.site.is_some() {
        started.ring.save_site_keys(&startup.data_dir);
    }
    crate::hot_upgrade::clear_upgrade_socket(&upgrade_socket(&startup));
    let reloader = Arc::new(started.reloader);
    let prices = PriceSync::load(
        &startup.data_dir,
        &started.live,
        &reloader,
        &clock,
        &metrics,
    );
    // Start sites after loading the prices, so that a site never receives the built-in price list instead
    // of the hub's.
    let entities = &started.entity_service;
    let sites = sites::start(
        &node,
        &startup,
        entities,
        &tls,
        ports.hub.take(),
        &counters,
        &time,
    )?;
    let [(abort_requests, is_cut), (close_data_port, leaving)] = [false, false].map(watch::channel);
    let (exporter, otlp) = start_otlp(&startup, &metrics)?.unzip();
    let services = Arc::new(Services {
        live: started.live.clone(),
        clock: clock.clone(),
        recorder: node.recorder(),
        refusals: refusal_log(&node, &startup, &clock).context("log of refusals")?,
        metrics: metrics.clone(),
        readiness: readiness.clone(),
        freezes: catch_up::freeze_detector(&startup, entities)?,
        conversations: gateway_proxy::ConversationRates::default(),
        predictor: Arc::new(UsagePredictor::default()),
        tokens: TokenCounter::start().context("cannot start the token counter")?,
        held_bytes: AtomicU64::new(0),
        leases: sites.leases(&node),
        claims: node.cluster().map(|cluster| cluster.claims()),
        site: sites.site.clone(),
        queues: WaitQueues::default(),
        objects: ObjectDirectory::start(&node.stored_objects()).context("stored objects")?,
        jobs: PendingJobs::default(),
        mcp: McpServerPool::new(Some(started.entity_service.clone())),
        tool_audit: tool_audit(&started.entity_service).context("audit of tools")?,
        cache: gateway_proxy::ResponseCache::new(startup.cache_size),
        verdicts: gateway_proxy::VerdictCache::new(startup.memory.verdicts()),
        clean_messages: Default::default(),
        refused_parameters: Default::default(),
        content_log: content_log(&node, &startup, &metrics).context("content log")?,
        overload: Overload::default(),
        trusted_proxies: TrustedProxies::new(&startup.trusted_proxies),
        exporter,
        cut: is_cut,
        leaving,
    });
    let data_dir = &startup.data_dir;
    Ok(NodeComponents {
        live: started.live,
        budgets: BudgetCounter::start(services.clone(), &node, entities, data_dir, is_new),
        export: usage_export(&node, &startup, &clock)?,
        services,
        conditions: Arc::default(),
        metrics,
        readiness,
        clock,
        reloader,
        prices,
        entity_service: started.entity_service,
        node_id: startup.node_id.as_str().into(),
        predecessor_usage: predecessor_usage(&mut node, &startup, &counters, time),
        cluster: node.cluster(),
        counters,
        store_pending: Arc::new(AtomicBool::new(node.degraded())),
        tls,
        sites,
        startup,
        node: Arc::new(node),
        ports,
        otlp,
        abort_requests,
        close_data_port,
    })
}

/// Starts the node and applies the entities of its store, before the data port opens.
fn start_node(
    started: &InitialConfig,
    upgrade: bool,
    counters: &Arc<CounterTable>,
    time: &NodeClock,
) -> anyhow::Result<Node> {
    let startup = &started.startup;
    let settings = startup.cluster.as_ref();
    let live = started.live.load_full();
    let prices = live.pricing.source.as_ref();
    let prices = prices.map(|prices| gateway_entities::price_sync::task(prices));
    // Register the alert task even without webhooks, because an apply can add one at any time.
    let tasks: Vec<_> = prices.into_iter().chain([crate::alerts::task()]).collect();
    let cells = startup.memory.counter_cells();
    let cluster = settings.map(|it| cluster_config(it, &startup.node_id, cells, tasks));
    let node = ::cluster::start(
        NodeConfig {
            data_dir: startup.data_dir.clone(),
            take_over: upgrade,
            audit: audit_key(&started.ring),
            keep_after_restore: |earlier, later| {
                gateway_entities::kept_after_restore(earlier, later, false)
            },
            store: store_config(&startup.store, &Environment::of_process())?,
            cluster: cluster.transpose()?,
            counters: counters.clone(),
        },
        time.wall(),
    )
    .context("cannot start the node")?;
    node.set_retention(startup.retention.clone());
    counters.restore(&node.cells());
    let fleet = node.cluster().map(|handle| -> Arc<dyn ClusterNotifier> {
        time.follow(handle.clock());
        let secrets = settings.map(|settings| settings.secrets.clone());
        Arc::new(ClusterHandleNotifier::new(
            handle,
            secrets.unwrap_or_default(),
        ))
    });
    let entities = node.entities();
    let loaded = entities.loaded();
    let opened = started
        .entity_service
        .open(Arc::new(entities), loaded, fleet);
    opened.map_err(invalid_configuration)?;
    started.entity_service.follow_file_keys();
    for keys in started.live.load().token_keys() {
        keys.load_last_good(&startup.data_dir);
    }
    counters.set_limit_source(Box::new(LiveLimits(Arc::downgrade(&started.live))));
    Ok(node)
}

/// Returns the machine's clock. `TYR_CLOCK_OFFSET_MS` shifts it, to test nodes with a wrong clock.
fn wall_clock() -> anyhow::Result<Arc<dyn Clock>> {
    let Ok(text) = std::env::var("TYR_CLOCK_OFFSET_MS") else {
        return Ok(Arc::new(SystemClock));
    };
    let by = text
        .parse()
        .context("TYR_CLOCK_OFFSET_MS is not a number of milliseconds")?;
    tracing::warn!(
        by,
        "the clock of this node is shifted by TYR_CLOCK_OFFSET_MS"
    );
    Ok(Arc::new(ShiftedClock { by }))
}

/// Handles the events of the other nodes, if there is a cluster.
fn start_cluster_listener(
    parts: &NodeComponents,
    tasks: Vec<TaskChannel>,
    subscribers: Vec<NoticeSubscriber>,
    stopped: watch::Receiver<bool>,
) -> anyhow::Result<Option<ClusterEventListener>> {
    let Some(handle) = parts.cluster.as_ref() else {
        return Ok(None);
    };
    let incoming = handle.incoming().context("cluster events are in use")?;
    let parts = ClusterEventHandler {
        incoming,
        entity_service: parts.entity_service.clone(),
        live: parts.live.clone(),
        tasks,
        subscribers,
    };
    Ok(Some(ClusterEventListener::start(parts, stopped)?))
}

/// Returns the handler that updates metrics and readiness before each new configuration takes effect.
fn on_reload(
    metrics: Arc<Metrics>,
    readiness: Arc<Readiness>,
    clock: Arc<dyn Clock>,
) -> ConfigEventHandler {
    Box::new(move |event| {
        if let ConfigEvent::Reloaded(live) | ConfigEvent::EntityChanged(live) = event {
            let rules = live.policy.rules().iter();
            let rules = rules.map(|rule| &*rule.spec().name);
            metrics.governance().configure_rules(rules);
            let models = live.policy.models().iter();
            let unpriced = models.clone().filter(|model| !model.price.is_known());
            metrics.prices().configure(unpriced.count());
            metrics.configure(models.map(|model| {
                let provider = live.policy.provider(model.provider);
                (provider.name.as_ref(), model.name.as_ref())
            }));
            let servers = live.policy.tool_servers();
            metrics.configure(servers.map(|server| (&*server.name, OTHER)));
        }
        let revision = match event {
            ConfigEvent::Reloaded(live) => Ok(live.policy.revision()),
            ConfigEvent::Refused => Err(()),
            // A change of stored entities is not a reload of the file.
            ConfigEvent::EntityChanged(_) => return,
        };
        readiness.set_degraded(Degraded::Configuration, revision.is_err());
        metrics.reload(revision, clock.now());
    })
}

fn invalid_configuration(problems: Vec<Problem>) -> anyhow::Error {
    let lines: Vec<String> = problems.iter().map(Problem::to_string).collect();
    anyhow::anyhow!("the configuration is invalid:\n{}", lines.join("\n"))
}

fn upgrade_socket(startup: &StartupConfig) -> PathBuf {
    match &startup.upgrade_socket {
        Some(path) => path.clone(),
        None => startup.data_dir.join("upgrade.sock"),
    }
}
