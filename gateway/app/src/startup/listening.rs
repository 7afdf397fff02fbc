//! Sets the node ready once its data port accepts connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use gateway_net::clock;
use gateway_telemetry::readiness::Readiness;
use sd_notify::NotifyState;
use tokio::sync::watch;

/// Maximum wait for the data port to open, and the polling interval.
const LISTEN_WAIT: Duration = Duration::from_secs(30);

const LISTEN_LOOK: Duration = Duration::from_millis(10);

/// Sets the node ready once its data port accepts connections, which it does some
/// time after `may_open` is true.
pub(super) fn announce_when_listening(
    listen: &[SocketAddr],
    readiness: Arc<Readiness>,
    may_open: watch::Receiver<bool>,
) -> io::Result<JoinHandle<()>> {
    let targets: Vec<SocketAddr> = listen.iter().map(|address| reachable(*address)).collect();
    thread::Builder::new()
        .name("tyr-ready".to_owned())
        .spawn(move || {
            while !*may_open.borrow() {
                // The node stops before it serves.
                if may_open.has_changed().is_err() {
                    return;
                }
                thread::sleep(LISTEN_LOOK);
            }
            let start = clock::monotonic();
            for target in targets {
                while TcpStream::connect_timeout(&target, LISTEN_WAIT).is_err() {
                    if may_open.has_changed().is_err() {
                        return;
                    }
                    if start.elapsed() > LISTEN_WAIT {
                        tracing::error!(%target, "the data port does not open");
                        return;
                    }
                    thread::sleep(LISTEN_LOOK);
                }
            }
            readiness.set_ready(true);
            tracing::info!(pid = std::process::id(), "ready");
            // Without systemd this does nothing.
            if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
                tracing::warn!(%error, "cannot notify systemd that the node is ready");
            }
        })
}

/// An address that reaches a listener on `address` from this machine.
fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}
