//! The transport for each peer: UDP, or TCP where UDP fails.
//!
//! A peer that is reachable over TCP receives all probes and gossip, even if no datagram reaches
//! it. UDP is retried every minute. This module also measures the probe loss.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Consecutive direct probes without an answer after which a peer's packets go over TCP.
const TCP_FALLBACK_MISSES: u32 = 3;
/// How often UDP is retried while TCP is used.
const UDP_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Most pending exchanges with one peer.
const MAX_PENDING_EXCHANGES: usize = 4;
/// An exchange that is pending for this long counts as lost.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of latest probes over which the loss is measured.
const LOSS_WINDOW_PROBES: u32 = 64;
/// Fewest probes from which the loss can be derived.
const MIN_LOSS_PROBES: u32 = 16;

/// The state of the transport to one peer.
#[derive(Debug, Default)]
struct PeerTransport {
    missed: u32,
    /// Misses that count as loss once the peer proves to be alive.
    unexplained: u32,
    /// When UDP is retried. `None` while the peer's packets go by UDP.
    wrapped_until: Option<Duration>,
    outstanding: Vec<Duration>,
}

/// The transport for one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketTransport {
    Udp,
    Tcp,
    Both,
}

#[derive(Debug, Default)]
pub(super) struct PeerTransports {
    by_addr: BTreeMap<SocketAddr, PeerTransport>,
    /// The last probes, one bit each, newest in the lowest bit. A set bit is a lost probe.
    lost: u64,
    probes: u32,
}

impl PeerTransports {
    pub(super) fn transport(
        &mut self,
        to: SocketAddr,
        is_probe: bool,
        now: Duration,
    ) -> PacketTransport {
        match self
            .by_addr
            .get_mut(&to)
            .map(|path| &mut path.wrapped_until)
        {
            Some(Some(until)) if is_probe && now >= *until => {
                *until = now + UDP_RETRY_INTERVAL;
                PacketTransport::Both
            }
            Some(Some(_)) => PacketTransport::Tcp,
            _ => PacketTransport::Udp,
        }
    }

    /// Returns true if one more exchange with `to` is allowed, and counts it as pending.
    pub(super) fn begin_exchange(&mut self, to: SocketAddr, now: Duration) -> bool {
        let outstanding = &mut self.by_addr.entry(to).or_default().outstanding;
        outstanding.retain(|since| now < *since + EXCHANGE_TIMEOUT);
        let free = outstanding.len() < MAX_PENDING_EXCHANGES;
        if free {
            outstanding.push(now);
        }
        free
    }

    /// Records that an exchange has ended. If it failed, the peer's packets go by UDP again.
    pub(super) fn end_exchange(&mut self, to: SocketAddr, failed: bool) {
        let Some(path) = self.by_addr.get_mut(&to) else {
            return;
        };
        if !path.outstanding.is_empty() {
            path.outstanding.remove(0);
        }
        if failed {
            path.wrapped_until = None;
        }
    }

    /// Records that a direct probe by UDP was not answered in time.
    pub(super) fn missed(&mut self, to: SocketAddr) {
        let path = self.by_addr.entry(to).or_default();
        path.missed = path.missed.saturating_add(1);
        path.unexplained = path.unexplained.saturating_add(1);
    }

    /// Records that a direct probe by UDP was answered by UDP.
    pub(super) fn answered(&mut self, from: SocketAddr) {
        let path = self.by_addr.entry(from).or_default();
        path.missed = 0;
        path.wrapped_until = None;
        self.record(false);
    }

    /// Records that the peer is alive, so that the probes it did not answer were lost. Returns
    /// their number.
    pub(super) fn heard(&mut self, from: SocketAddr, by_tcp: bool, now: Duration) -> u32 {
        let Some(path) = self.by_addr.get_mut(&from) else {
            return 0;
        };
        let lost = std::mem::take(&mut path.unexplained);
        if path.wrapped_until.is_some() {
            return 0;
        }
        if by_tcp && path.missed >= TCP_FALLBACK_MISSES {
            path.wrapped_until = Some(now + UDP_RETRY_INTERVAL);
        }
        for _ in 0..lost {
            self.record(true);
        }
        lost
    }

    fn record(&mut self, lost: bool) {
        self.lost = self.lost << 1 | u64::from(lost);
        self.probes = (self.probes + 1).min(LOSS_WINDOW_PROBES);
    }

    /// Returns true if more than 5 % of the probes are lost, or if there are too few to tell.
    pub(super) fn lossy(&self) -> bool {
        self.probes < MIN_LOSS_PROBES || self.lost.count_ones() * 20 > self.probes
    }

    pub(super) fn wrapped(&self) -> usize {
        self.by_addr
            .values()
            .filter(|path| path.wrapped_until.is_some())
            .count()
    }

    pub(super) fn len(&self) -> usize {
        self.by_addr.len()
    }

    /// Removes addresses that are not in use.
    pub(super) fn keep(&mut self, used: impl Fn(SocketAddr) -> bool, now: Duration) {
        self.by_addr.retain(|addr, path| {
            path.outstanding
                .retain(|since| now < *since + EXCHANGE_TIMEOUT);
            used(*addr) || !path.outstanding.is_empty()
        });
    }
}
