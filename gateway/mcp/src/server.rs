//! One MCP server: the gateway's own connection to it, its lists and its state.
//!
//! One task keeps the connection open, and reads the lists after each reported change and at least every 5
//! minutes. Clients read the last good lists, and never wait for this task. A lost connection is retried with
//! backoff.
//!
//! For example, a server with 12 tools goes down. It is `Stale`, and its 12 tools are still offered. At the
//! first failed attempt after 10 minutes it becomes `Unavailable`, and its lists are emptied.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use gateway_net::clock::SystemClock;
use parking_lot::Mutex;
use policy::{Backoff, Clock, Timestamp};
use rand::RngExt;
use rmcp::model::Tool;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::config::{McpConnection, McpServerConfig, McpSignIn};
use crate::connection::{Connection, ServerSignals};
use crate::error::McpError;
use crate::http::HttpClient;
use crate::listing::{self, Listing};
use crate::lists::ServerLists;
use crate::status::{McpServerState, McpServerStatus};
use crate::subscription;

/// The lists are read again after this time, whether the server reports a change or not.
const REFRESH_EVERY: Duration = Duration::from_secs(300);
/// Time between two checks of a silent connection.
const PING_EVERY: Duration = Duration::from_secs(20);
/// The interval at which the gateway checks whether its connection to the server has closed.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Shortest time between two readings of the lists, for servers that report changes all the time.
const MIN_REFRESH_PAUSE: Duration = Duration::from_secs(1);
/// How long publishing a new tool list waits for the lists of resources and prompts, so that clients are
/// usually notified only once.
const OTHERS_WAIT: Duration = Duration::from_secs(2);
/// Shortest and longest pause before another attempt to connect.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// How long the last lists of an unreachable server are still offered.
const STALE_TIME: Duration = Duration::from_secs(600);
/// The maximum number of tools that one warning names.
const NAMED_MAX: usize = 5;

/// The runtime state of one MCP server: its settings, its health and the lists of what it offers.
#[derive(Debug)]
pub(crate) struct Server {
    /// A number that is unique in this process, even if a reload replaces a server of the same name.
    pub(crate) id: u64,
    config: ArcSwap<McpServerConfig>,
    /// The server's HTTP client, or `None` if the server is a local program.
    pub(crate) http: Option<HttpClient>,
    pub(crate) signals: ServerSignals,
    lists: ArcSwap<ServerLists>,
    health: Mutex<Health>,
    /// Notified when the lists should be read again.
    refresh: Notify,
    /// A counter, shared by all servers, that grows with every change of a list.
    revision: watch::Sender<u64>,
}

#[derive(Clone, Debug)]
struct Health {
    state: McpServerState,
    since: Timestamp,
    last_error: Option<Arc<str>>,
    protocol_version: Option<Arc<str>>,
    software: Option<Arc<str>>,
    warnings: Vec<Arc<str>>,
    /// A warning about the latest change to the descriptions or schemas of existing tools.
    changed: Option<Arc<str>>,
}

impl Server {
    /// Creates an unconnected server. `lists` are offered to clients until the server is connected.
    pub(crate) fn new(
        config: Arc<McpServerConfig>,
        http: Option<HttpClient>,
        lists: Arc<ServerLists>,
        revision: watch::Sender<u64>,
    ) -> Self {
        let state = if config.signs_in_callers() {
            McpServerState::PerCaller
        } else {
            McpServerState::Connecting
        };
        static SERVERS: AtomicU64 = AtomicU64::new(0);
        Server {
            id: SERVERS.fetch_add(1, Ordering::Relaxed),
            config: ArcSwap::new(config),
            http,
            signals: ServerSignals::default(),
            lists: ArcSwap::new(lists),
            health: Mutex::new(Health {
                state,
                since: SystemClock.now(),
                last_error: None,
                protocol_version: None,
                software: None,
                warnings: Vec::new(),
                changed: None,
            }),
            refresh: Notify::new(),
            revision,
        }
    }

    pub(crate) fn config(&self) -> Arc<McpServerConfig> {
        self.config.load_full()
    }

    pub(crate) fn lists(&self) -> Arc<ServerLists> {
        self.lists.load_full()
    }

    /// Replaces the server's settings and reads its lists again, without reconnecting.
    pub(crate) fn reconfigure(&self, config: Arc<McpServerConfig>) {
        if **self.config.load() == *config {
            return;
        }
        self.config.store(config);
        self.refresh();
    }

    /// Makes the server's task read the lists again as soon as possible.
    pub(crate) fn refresh(&self) {
        self.refresh.notify_one();
    }

    /// Returns the server's status. The caller fills in the number of sessions.
    pub(crate) fn status(&self) -> McpServerStatus {
        let (health, lists) = (self.health.lock().clone(), self.lists());
        McpServerStatus {
            name: Arc::clone(&self.config().name),
            state: health.state,
            since: health.since,
            last_error: health.last_error,
            protocol_version: health.protocol_version,
            software: health.software,
            tools: lists.tools.len(),
            resources: lists.resources.len() + lists.resource_templates.len(),
            prompts: lists.prompts.len(),
            sessions: 0,
            warnings: health.warnings.into_iter().chain(health.changed).collect(),
        }
    }

    /// Keeps the gateway's own connection open and the lists current, until the task is aborted.
    pub(crate) async fn maintain(self: Arc<Self>) {
        if self.config().signs_in_callers() {
            return;
        }
        let mut failures = 0;
        loop {
            let opened = Connection::open(&self.config(), self.http.clone(), &self.signals).await;
            let error = match opened {
                Ok(connection) => Box::pin(self.watch(&connection, &mut failures)).await,
                Err(error) => error,
            };
            self.lost(&error);
            let pause = BACKOFF.after(failures);
            failures += 1;
            // Jitter keeps nodes that lost a server together from reconnecting at the same moment.
            let jitter = rand::rng().random_range(0.75..=1.0);
            tokio::select! {
                () = sleep(pause.mul_f64(jitter)) => {}
                () = self.refresh.notified() => {}
            }
        }
    }

    /// Reads the lists whenever they may have changed. Returns why the connection is lost.
    async fn watch(&self, connection: &Connection, failures: &mut u32) -> McpError {
        // Subscribe before reading the lists, so that no later change is missed.
        let subscribed = subscription::open(connection).await;
        let changed = &self.signals.lists_changed;
        let others_due = Notify::new();
        let (publisher, others) = watch::channel(Listing {
            lists: (*self.lists()).clone(),
            warnings: Vec::new(),
        });
        tokio::select! {
            Err(error) = self.watch_tools(connection, &others_due, others, failures) => error,
            never = self.watch_others(connection, &others_due, publisher) => match never {},
            never = subscription::follow(connection, subscribed, changed) => match never {},
        }
    }

    /// Reads the tools, and publishes them with the latest resources and prompts from `others`, until the
    /// connection is lost.
    async fn watch_tools(
        &self,
        connection: &Connection,
        others_due: &Notify,
        mut others: watch::Receiver<Listing>,
        failures: &mut u32,
    ) -> Result<Infallible, McpError> {
        loop {
            let began = Instant::now();
            let tools = listing::read_tools(connection, &self.config()).await?;
            let rest = rest_after(began).max(MIN_REFRESH_PAUSE);
            *failures = 0;
            others_due.notify_one();
            let _ = timeout(OTHERS_WAIT, others.changed()).await;
            let jitter = rand::rng().random_range(0.75..=1.0);
            let mut change = pin!(async {
                sleep(rest).await;
                let due = began + REFRESH_EVERY.mul_f64(jitter);
                self.wait_for_change(connection, due).await
            });
            loop {
                self.publish(&tools, &others.borrow_and_update(), connection);
                tokio::select! {
                    changed = &mut change => break changed?,
                    Ok(()) = others.changed() => {}
                }
            }
        }
    }

    /// Reads the resources and prompts whenever they are `due`.
    async fn watch_others(
        &self,
        connection: &Connection,
        due: &Notify,
        publisher: watch::Sender<Listing>,
    ) -> Infallible {
        loop {
            due.notified().await;
            let began = Instant::now();
            let others = listing::read_others(connection, &self.config(), &self.lists()).await;
            publisher.send_replace(others);
            sleep(rest_after(began)).await;
        }
    }

    /// Waits until the lists may have changed. Returns an error if the connection is lost.
    async fn wait_for_change(&self, connection: &Connection, due: Instant) -> Result<(), McpError> {
        let mut ping = Instant::now() + PING_EVERY;
        loop {
            tokio::select! {
                () = self.signals.lists_changed.notified() => return Ok(()),
                () = self.refresh.notified() => return Ok(()),
                () = sleep_until(due) => return Ok(()),
                () = sleep_until(ping) => {
                    connection.ping(self.config().timeout).await?;
                    ping = Instant::now() + PING_EVERY;
                }
                () = sleep(LOOK_EVERY) => {}
            }
            if connection.is_closed() {
                return Err(McpError::Closed);
            }
        }
    }

    fn publish(&self, tools: &Listing, others: &Listing, connection: &Connection) {
        let lists = tools.lists.with_others(&others.lists);
        let warnings = [&*tools.warnings, &*others.warnings].concat();
        let before = self.lists();
        let name = Arc::clone(&self.config().name);
        let changed = changed_tools(&before.tools, &lists.tools);
        if !changed.is_empty() {
            tracing::warn!(server = %name, tools = %changed, "tools of an MCP server have changed");
            let at = SystemClock.now().to_rfc3339();
            let text = format!("tool descriptions or schemas changed at {at}: {changed}");
            self.health.lock().changed = Some(text.into());
        }
        for warning in warnings
            .iter()
            .filter(|it| !self.health.lock().warnings.contains(it))
        {
            tracing::warn!(server = %name, %warning, "an MCP server lists an invalid or suspect entry");
        }
        let server = connection.server();
        let software = server
            .as_ref()
            .and_then(|server| server.server_info.as_ref());
        let software = software.map(|it| {
            let text = format!("{} {}", it.name, it.version);
            let shown = text.chars().filter(|letter| !letter.is_control());
            shown.take(100).collect::<String>()
        });
        let mut health = self.health.lock();
        health.software = software.map(Arc::from);
        health.protocol_version = server.map(|it| it.protocol_version.as_str().into());
        health.warnings = warnings;
        if health.enter(McpServerState::Connected) {
            let (tools, version) = (lists.tools.len(), health.protocol_version.as_deref());
            tracing::info!(server = %name, tools, version, "connected to an MCP server");
        }
        drop(health);
        if *before != lists {
            self.lists.store(Arc::new(lists));
            self.revision.send_modify(|revision| *revision += 1);
        }
    }

    fn lost(&self, error: &McpError) {
        let has_lists = *self.lists() != ServerLists::default();
        let mut health = self.health.lock();
        let millis_in_state = SystemClock.now().0.saturating_sub(health.since.0);
        let is_forgotten = health.state == McpServerState::Unavailable
            || health.state == McpServerState::Stale
                && u128::from(millis_in_state) > STALE_TIME.as_millis();
        let state = if has_lists && !is_forgotten {
            McpServerState::Stale
        } else {
            McpServerState::Unavailable
        };
        health.last_error = Some(error.to_string().into());
        let is_new = health.enter(state);
        drop(health);
        if is_new {
            let server = &self.config().name;
            tracing::warn!(%server, %error, state = state.as_str(), "an MCP server is unavailable");
        }
        if state == McpServerState::Unavailable && has_lists {
            self.lists.store(Arc::default());
            self.revision.send_modify(|revision| *revision += 1);
        }
    }
}

impl Health {
    /// Sets the server's state. Returns true if the state has changed.
    fn enter(&mut self, state: McpServerState) -> bool {
        let is_new = self.state != state;
        if is_new {
            (self.state, self.since) = (state, SystemClock.now());
        }
        is_new
    }
}

impl McpServerConfig {
    /// Returns true if the server accepts only tokens of callers.
    pub(crate) fn signs_in_callers(&self) -> bool {
        let McpConnection::Http { sign_in, .. } = &self.connection else {
            return false;
        };
        *sign_in == McpSignIn::Caller
    }
}

/// Returns the pause after reading the lists: ten times as long as the reading took, up to `PING_EVERY`. A
/// server that changes all the time thus causes little load.
fn rest_after(began: Instant) -> Duration {
    (began.elapsed() * 10).min(PING_EVERY)
}

/// Returns the names of the tools whose description or schema differs between the two lists.
fn changed_tools(before: &[Tool], after: &[Tool]) -> String {
    let is_other = |old: &Tool, new: &Tool| {
        old.description != new.description || old.input_schema != new.input_schema
    };
    let changed = after.iter().filter(|new| {
        let old = before.iter().find(|old| old.name == new.name);
        old.is_some_and(|old| is_other(old, new))
    });
    let names: Vec<&str> = changed.map(|tool| &*tool.name).collect();
    let more = names.len().saturating_sub(NAMED_MAX);
    let shown = names
        .iter()
        .take(NAMED_MAX)
        .copied()
        .collect::<Vec<_>>()
        .join(", ");
    match more {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
