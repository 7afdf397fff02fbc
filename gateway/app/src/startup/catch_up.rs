//! Delays service until the node knows the counts of the other nodes.
//!
//! A node that starts opens its data port only then. In a hot upgrade the port is
//! open already; the new process accepts no connection on it until then, because
//! no request may fail.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ::cluster::ClusterHandle;
use gateway_admin::AdminServer;
use gateway_config::StartupConfig;
use gateway_entities::EntityService;
use gateway_net::clock;
use gateway_proxy::FreezeDetector;
use gateway_telemetry::readiness::Readiness;
use tokio::sync::watch;

use super::NodeComponents;
use super::admin::AdminListeners;

/// Polling interval.
const LOOK: Duration = Duration::from_millis(10);

/// Time after which a warning is logged. No rule of readiness waits longer if the
/// other nodes or the store are reachable, or have been before.
const SLOW_CATCH_UP: Duration = Duration::from_secs(12);

/// Maximum time without an admin port in a hot upgrade. The old process closes
/// its own five seconds after it has sent the sockets, and up to one second has
/// passed when they arrive.
const ADMIN_PORT_DELAY: Duration = Duration::from_millis(800);

/// Maximum time in a hot upgrade in which the new process accepts no connections.
/// The old one accepts during the first eight seconds; after that, connections
/// wait in the kernel.
const MAX_ACCEPT_DELAY: Duration = Duration::from_secs(30);

/// The same without a cluster, where the new process waits only for a file of the old one.
const MAX_RESERVATIONS_DELAY: Duration = Duration::from_secs(15);

/// How often the new process reads that file and the old process's records meanwhile.
const RESERVATIONS_INTERVAL: Duration = Duration::from_millis(50);

/// Opens the data port once the node has caught up. Returns `None` without a cluster.
pub(super) fn serve_when_caught_up(
    parts: &NodeComponents,
    open: watch::Sender<bool>,
    stopped: watch::Receiver<bool>,
) -> io::Result<Option<JoinHandle<()>>> {
    let Some(cluster) = parts.cluster.clone() else {
        return Ok(None);
    };
    let readiness = parts.readiness.clone();
    let wait = move || {
        if watch_cluster(&cluster, &readiness, &stopped) {
            open.send_replace(true);
        }
    };
    let thread = thread::Builder::new().name("tyr-catch-up".to_owned());
    thread.spawn(wait).map(Some)
}

/// Returns false if the node stops before it has caught up.
fn watch_cluster(
    cluster: &ClusterHandle,
    readiness: &Readiness,
    stopped: &watch::Receiver<bool>,
) -> bool {
    let (start, mut told) = (clock::monotonic(), false);
    while !cluster.is_caught_up() {
        if *stopped.borrow() {
            return false;
        }
        if !told && start.elapsed() > SLOW_CATCH_UP {
            told = true;
            tracing::warn!(
                "the counts of the cluster are not known yet: the data port opens once the store \
                 or another node is reachable"
            );
        }
        thread::sleep(LOOK);
    }
    readiness.set_catching_up(false);
    true
}

/// Opens the admin port of the new process in a hot upgrade. Returns when its
/// data port may accept connections.
pub(super) fn take_over(
    parts: &NodeComponents,
    ports: AdminListeners,
    closed: watch::Receiver<bool>,
) -> anyhow::Result<Vec<AdminServer>> {
    wait_until_caught_up(parts, ADMIN_PORT_DELAY);
    let admin = super::admin::serve(parts, ports, closed)?;
    if wait_until_caught_up(parts, MAX_ACCEPT_DELAY) {
        parts.readiness.set_catching_up(false);
    } else {
        tracing::error!("not caught up with the cluster: the old process may still use its ports");
    }
    await_reservations(parts);
    Ok(admin)
}

/// Without a cluster, waits until the old process admits nothing on strict limits, and its usage is counted.
fn await_reservations(parts: &NodeComponents) {
    let Some(usage) = &parts.predecessor_usage else {
        return;
    };
    let start = clock::monotonic();
    loop {
        let mut usage = usage.lock();
        usage.update();
        if !usage.may_admit() {
            return;
        }
        if start.elapsed() >= MAX_RESERVATIONS_DELAY {
            return tracing::error!(
                "the reservations of the old process are unknown: strict limits can be exceeded"
            );
        }
        drop(usage);
        thread::sleep(RESERVATIONS_INTERVAL);
    }
}

/// Joins the threads of the start.
pub(super) fn join(threads: impl IntoIterator<Item = JoinHandle<()>>) {
    for thread in threads {
        if thread.join().is_err() {
            tracing::error!("a startup thread panicked");
        }
    }
}

fn wait_until_caught_up(parts: &NodeComponents, at_most: Duration) -> bool {
    let start = clock::monotonic();
    let caught_up = || {
        parts
            .cluster
            .as_ref()
            .is_none_or(ClusterHandle::is_caught_up)
    };
    while !caught_up() {
        if start.elapsed() >= at_most {
            return false;
        }
        thread::sleep(LOOK);
    }
    true
}

/// Starts to watch for freezes, in broker mode.
pub(super) fn freeze_detector(
    startup: &StartupConfig,
    entities: &EntityService,
) -> io::Result<Option<Arc<FreezeDetector>>> {
    let brokers = startup.cluster.as_ref().and_then(|it| it.brokers.as_ref());
    brokers
        .map(|_| FreezeDetector::start(entities.news()))
        .transpose()
}
