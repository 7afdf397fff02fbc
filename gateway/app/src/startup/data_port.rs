//! The data port: its sockets, and the server that accepts on them.

use std::collections::HashMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use gateway_config::StartupConfig;
use gateway_net::clock;
use gateway_net::edge::{
    ConnectionLimiter, DataPorts, DataService, EdgeApp, EdgeBounds, EdgeObserver, ListeningSockets,
    Liveness, NO_PROXY_HEADER, PortError, bind_shareable,
};
use gateway_proxy::delays_accept;
use gateway_telemetry::Metrics;
use parking_lot::Mutex;
use pingora_core::listeners::{L4BufferSettings, ListenerConfig};
use pingora_core::server::Server;
use pingora_core::server::configuration::ServerConf;
use tokio::sync::watch;

use super::admin::AdminListeners;
use super::{NodeComponents, upgrade_socket};

/// Maximum wait of a new process for the sockets of the old one.
const PREDECESSOR_WAIT: Duration = Duration::from_secs(30);

/// Bytes of a connection's write buffer.
const SHORT_RESPONSE: usize = 4096;

/// Ports that are bound before anything else, so that a port in use ends the start at once.
#[derive(Default)]
pub(super) struct BoundPorts {
    /// `None` in a hot upgrade: the old process sends its sockets.
    pub(super) data: Option<DataPorts>,
    pub(super) admin: Option<TcpListener>,
    /// Serves only health and metrics.
    pub(super) health: Option<TcpListener>,
    pub(super) hub: Option<TcpListener>,
}

impl BoundPorts {
    pub(super) fn bind(startup: &StartupConfig, upgrade: bool) -> anyhow::Result<Self> {
        anyhow::ensure!(
            !upgrade || startup.site.is_none(),
            "a site cannot use --upgrade, because two processes would spend the same allowance: restart it"
        );
        let hub = startup
            .hub
            .as_ref()
            .map(|hub| bind_shareable(hub.listen, upgrade));
        let data = if upgrade {
            None
        } else {
            Some(DataPorts::reserve(&startup.listen).context("server.listen")?)
        };
        let admin = bind_shareable(startup.admin_listen, upgrade).context("server.admin_listen")?;
        let health = startup
            .health_listen
            .map(|address| bind_shareable(address, upgrade));
        Ok(Self {
            data,
            admin: Some(admin),
            hub: hub.transpose().context("hub.listen")?,
            health: health.transpose().context("server.health_listen")?,
        })
    }
}

/// The parts of the data port that its shutdown needs.
pub(super) struct DataPort {
    pub(super) connections: Arc<ConnectionLimiter>,
    pub(super) liveness: Liveness,
    pub(super) sockets: ListeningSockets,
    pub(super) failure: watch::Receiver<Option<Arc<PortError>>>,
}

/// Waits for the sockets of the old process, which may still need its SIGQUIT.
fn take_over_ports(startup: &StartupConfig) -> anyhow::Result<DataPorts> {
    let socket = upgrade_socket(startup);
    let seconds = PREDECESSOR_WAIT.as_secs();
    tracing::info!(socket = %socket.display(), seconds,
        "waiting for the listening sockets: send SIGQUIT to the old process now");
    let ports = DataPorts::take_over(&socket, PREDECESSOR_WAIT)?;
    ports
        .reserve_missing(&startup.listen)
        .context("server.listen")
}

/// Builds the server of the data port, which opens it on `may_open`, and returns
/// the ports of the admin API. In a hot upgrade this waits for the old process.
pub(super) fn prepare(
    parts: &mut NodeComponents,
    may_open: watch::Receiver<bool>,
) -> anyhow::Result<(Server, DataPort, AdminListeners)> {
    let ports = std::mem::take(&mut parts.ports);
    let admin = ports.admin.context("the admin port is not bound")?;
    let health = ports.health;
    let data = match ports.data {
        Some(ports) => ports,
        None => take_over_ports(&parts.startup)?,
    };
    let (server, data) = data_port(parts, data, may_open)?;
    Ok((server, data, AdminListeners { admin, health }))
}

fn data_port(
    parts: &NodeComponents,
    ports: DataPorts,
    may_open: watch::Receiver<bool>,
) -> anyhow::Result<(Server, DataPort)> {
    let startup = &parts.startup;
    let conf = ServerConf {
        threads: startup.threads.unwrap_or_else(cores),
        // One runtime a thread: cheaper for each request than stealing tasks,
        // and a large body on one thread does not slow the others.
        work_stealing: false,
        // [`crate::shutdown::GracefulShutdown`] does all the waiting.
        grace_period_seconds: Some(0),
        graceful_shutdown_timeout_seconds: Some(0),
        ..ServerConf::default()
    };
    let mut server = Server::new_with_opt_and_conf(None, conf);
    let bounds = bounds(startup);
    let proxy = gateway_proxy::proxy_service(
        parts.services.clone(),
        &bounds,
        server.configuration.threads,
    );
    let observer = Arc::new(Observer {
        metrics: parts.metrics.clone(),
        logged: Mutex::default(),
    });
    let mut app = EdgeApp::new(proxy, bounds, observer);
    let connections = app.connections();
    let counted = connections.clone();
    parts.metrics.watch_connections(move || counted.open());
    if let Some(tls) = &parts.tls.data {
        app = app.with_tls(tls.server_config().context("server.tls")?);
    }
    if startup.proxy_protocol {
        app = app.with_proxy_protocol(parts.services.trusted_proxies.clone());
    }
    let liveness = app.liveness();
    let mut service = DataService::new(app, parts.close_data_port.subscribe());
    service.open_later(ports, may_open);
    let counted = connections.clone();
    service.throttle_accepts(move || delays_accept(counted.open()));
    for address in &startup.listen {
        // Room for a head and a short body, so that both leave in one packet.
        let buffer = L4BufferSettings {
            // TLS reads small pieces, for which the usual buffer saves system calls. Without TLS,
            // each reader brings its own.
            read: parts.tls.data.is_none().then_some(0),
            write: Some(SHORT_RESPONSE),
        };
        service.add_listener(ListenerConfig::tcp(address.to_string()).l4_buffer(buffer));
    }
    let data = DataPort {
        connections,
        liveness,
        sockets: service.sockets(),
        failure: service.failure(),
    };
    gateway_proxy::add_data_service(&mut server, service);
    Ok((server, data))
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn bounds(startup: &StartupConfig) -> EdgeBounds {
    EdgeBounds {
        header_timeout: startup.header_timeout,
        idle_timeout: startup.idle_timeout,
        max_connections: startup.max_connections,
        max_connections_per_address: startup.max_connections_per_address,
        ..EdgeBounds::default()
    }
}

struct Observer {
    metrics: Arc<Metrics>,
    /// When refusals were last logged, and how many came since then, by reason.
    logged: Mutex<HashMap<&'static str, (Option<Instant>, u64)>>,
}

/// Minimum time between two log lines about refused connections.
const REFUSALS_LOGGED_EVERY: Duration = Duration::from_secs(10);

impl EdgeObserver for Observer {
    fn refused(&self, reason: &'static str) {
        self.metrics.connection_refused(reason);
        let message = match reason {
            NO_PROXY_HEADER => "connections are refused: a trusted proxy sends no PROXY header",
            _ if reason.starts_with("max_connections") => {
                "connections are refused: a limit is reached"
            }
            _ => return,
        };
        let mut logged = self.logged.lock();
        let (last, count) = logged.entry(reason).or_default();
        *count += 1;
        if last.is_none_or(|last| last.elapsed() >= REFUSALS_LOGGED_EVERY) {
            tracing::warn!(limit = reason, refused = *count, "{message}");
            (*last, *count) = (Some(clock::monotonic()), 0);
        }
    }
}
