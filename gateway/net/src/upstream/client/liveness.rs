//! Detects a peer that has vanished without closing its TCP connection, as after a power loss.
//!
//! The kernel does most of the work. Keepalive probes make a silent peer acknowledge something, and
//! `TCP_USER_TIMEOUT` fails the connection when data or probes stay unacknowledged. A slow server is
//! safe, because its kernel acknowledges both.
//!
//! Linux also applies that timeout to a live peer whose receive window stays closed, such as a busy
//! model server that has not begun to read a long prompt. [`watch_window`] therefore suspends the
//! timeout while the window is closed, and judges the peer by its responses to window probes.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::time::Duration;

use pingora_core::protocols::l4::ext::get_tcp_info;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::socket::WeakSocket;

/// One unanswered window probe may be ordinary packet loss.
const LOST_PROBES_MAX: u8 = 2;

/// Makes the connection fail within `detection_time` if its peer stops responding.
pub(super) fn configure(tcp: &TcpStream, detection_time: Duration) -> io::Result<()> {
    // The kernel takes whole seconds, and refuses zero.
    let fraction = |divisor: u32| (detection_time / divisor).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new()
        .with_time(fraction(3))
        .with_interval(fraction(10));
    let socket = SockRef::from(tcp);
    socket.set_tcp_keepalive(&keepalive)?;
    set_user_timeout(tcp, Some(silence_limit(detection_time)))
}

/// Runs until the socket is dropped. Before Linux 6.2, Pingora cannot read `TCP_INFO`, so this ends
/// early and the kernel's timeout applies to a closed window too.
pub(super) async fn watch_window(socket: WeakSocket, detection_time: Duration) {
    let limit = silence_limit(detection_time);
    loop {
        sleep(detection_time / 6).await;
        let Some(Ok(())) = socket.with(|tcp| check_window(tcp, limit)) else {
            return;
        };
    }
}

/// Leaves a fifth of the time for the timer that notices the silence.
fn silence_limit(detection_time: Duration) -> Duration {
    detection_time * 4 / 5
}

fn check_window(tcp: &TcpStream, limit: Duration) -> io::Result<()> {
    let info = get_tcp_info(tcp.as_raw_fd())?;
    let socket = SockRef::from(tcp);
    // The kernel also waits for a window that is open, but too small for a segment.
    let is_blocked = if info.tcpi_unacked == 0 {
        info.tcpi_notsent_bytes > 0
    } else {
        info.tcpi_snd_wnd == 0
    };
    let silence = Duration::from_millis(info.tcpi_last_ack_recv.into());
    if is_blocked && info.tcpi_probes >= LOST_PROBES_MAX && silence >= limit {
        // Without this, the kernel would still deliver the request if the peer came back.
        socket.set_linger(Some(Duration::ZERO))?;
        return socket.shutdown(Shutdown::Both);
    }
    set_user_timeout(tcp, (!is_blocked).then_some(limit))
}

#[cfg(target_os = "linux")]
fn set_user_timeout(tcp: &TcpStream, timeout: Option<Duration>) -> io::Result<()> {
    SockRef::from(tcp).set_tcp_user_timeout(timeout)
}

#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &TcpStream, _: Option<Duration>) -> io::Result<()> {
    Ok(())
}
