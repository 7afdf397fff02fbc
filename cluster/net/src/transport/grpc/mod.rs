//! Links: one bidirectional gRPC stream per pair of nodes, over mutual TLS.
//!
//! A link is up once both sides have sent a hello that matches their certificate, names this
//! cluster and allows a common protocol. Frames arrive in order. A link closes if:
//!
//! - either side closes it;
//! - the peer is silent for `SILENCE` (HTTP/2 pings are sent every `PING`);
//! - a frame is invalid or larger than [`FRAME_BYTES`];
//! - more than `MOST_QUEUED` bytes are queued, which means that the peer is too slow. The next
//!   link sends what it missed;
//! - this node no longer trusts the peer's certificate.
//!
//! Reading applies backpressure: each node has its own budget of received bytes that the driver has
//! not handled yet ([`ReceiveBudget`]), so that a flood slows down only its sender.

mod client;
mod io;
mod link;
mod receive_budget;
mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_core::codec::FRAME_BYTES;
use cluster_core::message::{Frame, Hello};
use cluster_core::origin::NodeKey;
use tokio::sync::mpsc;

pub use self::client::{dial, is_node_at, probe};
pub use self::link::{EstablishedLink, LinkSender};
pub use self::receive_budget::{FRAMES, ReceiveBudget, ReceivePermit};
pub use self::server::serve;
use super::network::Network;
use super::tls::TlsCredentials;
use super::traffic::TrafficCounters;

/// Interval of the HTTP/2 keepalive pings.
const PING: Duration = Duration::from_secs(1);

/// Timeout of a keepalive ping.
const SILENCE: Duration = Duration::from_secs(3);

/// Timeout of the TLS handshake, and of the peer's hello.
const GREETING: Duration = Duration::from_secs(5);

/// Most bytes in the send queue of one link: two frames of the largest size.
const MOST_QUEUED: usize = 2 * FRAME_BYTES;

/// Most frames in the send queue of one link.
const QUEUED_FRAMES: usize = 8_192;

/// HTTP/2 flow control windows, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 2 << 20;

/// An event of a link, for the driver.
#[derive(Debug)]
pub enum LinkEvent {
    Up(EstablishedLink),
    Frame {
        link: u64,
        node: NodeKey,
        frame: Frame,
        /// Dropped once the frame was handled, which frees its receive budget.
        permit: ReceivePermit,
    },
    Down {
        link: u64,
        node: NodeKey,
    },
    /// A dial failed.
    Failed {
        node: NodeKey,
        refused: bool,
    },
}

/// The context that all links of this node share.
#[derive(Clone, Debug)]
pub struct LinkContext {
    pub credentials: TlsCredentials,
    /// The first frame that this node sends.
    pub hello: Hello,
    pub network: Network,
    pub dial_timeout: Duration,
    pub link_events: mpsc::Sender<LinkEvent>,
    /// Bounds the frames that are queued in `link_events`.
    pub receive_budget: ReceiveBudget,
    pub traffic: TrafficCounters,
    /// The last link number. Numbers are never reused.
    pub numbers: Arc<AtomicU64>,
}

impl LinkContext {
    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }
}

#[cfg(test)]
mod tests;
