//! Ends the server on a signal.
//!
//! SIGTERM and SIGINT let open requests end first, SIGQUIT sends the listening sockets
//! to a new process. A request that does not end within the grace period is cut, and
//! gets an error.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use cluster::ClusterHandle;
use gateway_net::clock;
use gateway_net::edge::{ConnectionLimiter, ListeningSockets, Liveness, PortError};
use gateway_proxy::Services;
use gateway_telemetry::Metrics;
use gateway_telemetry::readiness::Readiness;
use pingora_core::server::{ShutdownSignal, ShutdownSignalWatch};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::hot_upgrade::{ReservationWriter, is_socket};

/// From the closing of the old admin port to the draining of the old process.
const LAST_CALLS: Duration = Duration::from_secs(1);

/// How often a drain checks if requests are still in flight.
const DRAIN_LOOK: Duration = Duration::from_millis(20);

/// How often it is checked if requests that were cut have ended.
const SETTLE_LOOK: Duration = Duration::from_millis(10);

/// Maximum wait for requests that were cut.
const SETTLE_WAIT: Duration = Duration::from_secs(5);

/// Maximum wait for a new process at the upgrade socket.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(30);

/// From the sending of the sockets to the closing of the admin port. A new
/// process checks for the sockets once a second, and opens its own admin port
/// then. On a busy machine that takes seconds.
const ADMIN_OVERLAP: Duration = Duration::from_secs(5);

/// How long connections move to the new process with their next response. After
/// that, the remaining ones are closed.
const MOVE: Duration = Duration::from_secs(2);

/// Maximum wait for idle connections to close by themselves.
const LINGER: Duration = Duration::from_secs(1);

/// Time for requests that are cut to send an error to their clients.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Waits until requests that were cut have settled. Threads of the data port drop
/// their tasks, and nothing else waits for these.
pub(crate) fn wait_until_settled(metrics: &Metrics) {
    let start = clock::monotonic();
    while metrics.in_flight_now() > 0 {
        if start.elapsed() > SETTLE_WAIT {
            let left = metrics.in_flight_now();
            tracing::error!(left, "requests that were cut did not end in time");
            return;
        }
        thread::sleep(SETTLE_LOOK);
    }
}

/// Lets SIGTERM and SIGINT end the process at once while the returned value is true,
/// that is until it serves. The system does so by default, except for the first
/// process of a container.
pub(crate) fn exit_while_starting() -> io::Result<Arc<AtomicBool>> {
    let starting = Arc::new(AtomicBool::new(true));
    for signal in [SIGTERM, SIGINT] {
        register_conditional_shutdown(signal, 0, Arc::clone(&starting))?;
    }
    Ok(starting)
}

/// Ends the server.
#[derive(Debug)]
pub(crate) struct GracefulShutdown {
    /// See [`exit_while_starting`].
    pub(crate) starting: Arc<AtomicBool>,
    /// Fails first.
    pub(crate) readiness: Arc<Readiness>,
    /// Knows how many requests are in flight.
    pub(crate) metrics: Arc<Metrics>,
    /// Has the pending jobs, which a new process takes over.
    pub(crate) services: Arc<Services>,
    /// The data port's connections.
    pub(crate) connections: Arc<ConnectionLimiter>,
    /// Ends with the last of them, once the data port is closed.
    pub(crate) data_port: Liveness,
    /// The data port's sockets.
    pub(crate) sockets: ListeningSockets,
    /// Receives the error if the data port cannot be opened, which stops the node.
    pub(crate) port_failure: watch::Receiver<Option<Arc<PortError>>>,
    /// Where a new process waits for the sockets.
    pub(crate) upgrade_socket: PathBuf,
    /// Time for load balancers to see that readiness fails.
    pub(crate) shutdown_delay: Duration,
    /// Maximum time for requests to end.
    pub(crate) grace: Duration,
    /// Closes the data port: it accepts nothing new, and open requests continue.
    pub(crate) leave: watch::Sender<bool>,
    /// Cuts the requests that are left.
    pub(crate) cut: watch::Sender<bool>,
    /// Closes the admin port of the old process after a hot upgrade: from then on
    /// the new one answers for the node.
    pub(crate) close_admin: watch::Sender<bool>,
    /// The other nodes, which learn that this one leaves.
    pub(crate) cluster: Option<ClusterHandle>,
    /// Without a cluster: passes the reservations of strict limits to a new process.
    pub(crate) reservations: Option<ReservationWriter>,
}

/// How the process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShutdownKind {
    /// It stops, after this delay.
    Stop(Duration),
    /// A new process has its sockets.
    HandedOver,
}

#[async_trait]
impl ShutdownSignalWatch for GracefulShutdown {
    async fn recv(&self) -> ShutdownSignal {
        let signals = (
            signal(SignalKind::terminate()),
            signal(SignalKind::interrupt()),
            signal(SignalKind::quit()),
        );
        let (Ok(mut terminate), Ok(mut interrupt), Ok(mut quit)) = signals else {
            tracing::error!("cannot receive signals: the server stops");
            return ShutdownSignal::FastShutdown;
        };
        self.starting.store(false, Ordering::Release);
        let mut look = interval(DRAIN_LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut quit_at = None;
        let mut port_failure = self.port_failure.clone();
        let farewell = loop {
            tokio::select! {
                _ = terminate.recv() => break ShutdownKind::Stop(self.shutdown_delay),
                // Someone at a terminal does not wait for a load balancer.
                _ = interrupt.recv() => break ShutdownKind::Stop(Duration::ZERO),
                Ok(()) = port_failure.changed() => break ShutdownKind::Stop(Duration::ZERO),
                _ = quit.recv() => quit_at = Some(clock::monotonic()),
                _ = look.tick(), if quit_at.is_some() => {
                    if is_socket(&self.upgrade_socket) {
                        if self.hand_over().await {
                            break ShutdownKind::HandedOver;
                        }
                        quit_at = None;
                    } else if quit_at.is_some_and(|at| at.elapsed() > SUCCESSOR_WAIT) {
                        tracing::error!(socket = %self.upgrade_socket.display(),
                            "SIGQUIT is ignored: no new process waits for the sockets");
                        quit_at = None;
                    }
                }
            }
        };
        tokio::select! {
            () = self.part(farewell) => {}
            _ = interrupt.recv() => tracing::warn!("interrupted again: requests are cut"),
        }
        self.end().await;
        // Nothing is in flight, or its time is over: no further grace.
        ShutdownSignal::FastShutdown
    }
}

impl GracefulShutdown {
    /// Sends the listening sockets to the new process. Returns false if that
    /// failed; then nothing has changed.
    async fn hand_over(&self) -> bool {
        tracing::info!("SIGQUIT: sending the listening sockets to the new process");
        let (sockets, path) = (self.sockets.clone(), self.upgrade_socket.clone());
        let reservations = self.reservations.clone();
        let send = move || {
            reservations.iter().for_each(ReservationWriter::announce);
            sockets.hand_over(&path)
        };
        let problem = match tokio::task::spawn_blocking(send).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::error!(
            problem,
            "cannot send the listening sockets: this process continues"
        );
        false
    }

    /// Serves everything until the delay is over. Then accepts nothing new, and
    /// waits for open requests within the grace period.
    async fn part(&self, farewell: ShutdownKind) {
        match farewell {
            ShutdownKind::Stop(notice) => {
                self.readiness.start_draining();
                if let Some(cluster) = &self.cluster {
                    cluster.drain();
                }
                tracing::info!(in_flight = self.unfinished(), "draining");
                tokio::time::sleep(notice).await;
                self.leave.send_replace(true);
                self.finished(clock::monotonic()).await;
            }
            ShutdownKind::HandedOver => {
                self.services.jobs.hand_over();
                self.services.recorder.stop_pacing();
                // The new process takes the place of this one in the cluster.
                if let Some(cluster) = &self.cluster {
                    cluster.leave();
                }
                // The new process answers for the node from here on.
                tokio::time::sleep(ADMIN_OVERLAP).await;
                self.close_admin.send_replace(true);
                // The last calls to the admin port must not see a draining node.
                tokio::time::sleep(LAST_CALLS).await;
                // Connections move to the new process with their next response.
                self.readiness.start_draining();
                tokio::time::sleep(MOVE).await;
                self.leave.send_replace(true);
                tracing::info!(
                    in_flight = self.unfinished(),
                    "handed over: open requests continue"
                );
                let writer = self
                    .reservations
                    .clone()
                    .map(|writer| tokio::spawn(writer.run()));
                self.finished(clock::monotonic()).await;
                // The new process accepts no connection before the first file, so an idle process waits for it.
                if let Some(mut writer) = writer {
                    let _ = tokio::time::timeout(LINGER, &mut writer).await;
                    writer.abort();
                }
            }
        }
    }

    /// Waits until no request is open, or the grace period since `start` is over.
    async fn finished(&self, start: Instant) {
        let mut look = interval(DRAIN_LOOK);
        let mut quiet = None;
        loop {
            look.tick().await;
            if self.unfinished() == 0 {
                // Over HTTP/2, the last bytes of a response leave after its
                // request has ended. The connection's end shows that they have
                // left.
                let since = *quiet.get_or_insert_with(clock::monotonic);
                if self.data_port.has_ended() || since.elapsed() >= LINGER {
                    return;
                }
                continue;
            }
            quiet = None;
            if start.elapsed() >= self.grace {
                return;
            }
        }
    }

    /// Cuts the requests that are left, and gives them time to send an error.
    async fn end(&self) {
        self.leave.send_replace(true);
        let cut = self.unfinished();
        if cut == 0 {
            return;
        }
        tracing::warn!(cut, "the grace period is over: requests are cut");
        self.cut.send_replace(true);
        let start = clock::monotonic();
        let mut look = interval(DRAIN_LOOK);
        while start.elapsed() < LAST_WORDS {
            look.tick().await;
            if self.unfinished() == 0 && self.data_port.has_ended() {
                return;
            }
        }
    }

    /// Open requests, including those whose head is incomplete and those whose
    /// response is not sent yet.
    fn unfinished(&self) -> u64 {
        let exchanges = u64::try_from(self.connections.exchanges()).unwrap_or(u64::MAX);
        self.metrics.in_flight_now().max(exchanges)
    }
}
