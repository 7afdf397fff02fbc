//! Counters of the cluster's network traffic since the process started.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_core::view::ClusterStats;

/// Traffic counters of one node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct TrafficCounters {
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    gossip_bytes_sent: AtomicU64,
    gossip_bytes_received: AtomicU64,
    gossip_packets_sent: AtomicU64,
    gossip_packets_received: AtomicU64,
    gossip_packets_refused: AtomicU64,
    link_bytes_sent: AtomicU64,
    link_bytes_received: AtomicU64,
    link_frames_dropped: AtomicU64,
    discovery_failures: AtomicU64,
    discovery_ignored: AtomicU64,
}

impl TrafficCounters {
    /// Counts a datagram, or one direction of an exchange.
    pub fn gossip_sent(&self, bytes: usize) {
        add(&self.counts.gossip_packets_sent, 1);
        add(&self.counts.gossip_bytes_sent, bytes);
    }

    pub fn gossip_received(&self, bytes: usize) {
        add(&self.counts.gossip_packets_received, 1);
        add(&self.counts.gossip_bytes_received, bytes);
    }

    /// Counts a received message that was rejected.
    pub fn gossip_refused(&self) {
        add(&self.counts.gossip_packets_refused, 1);
    }

    /// Counts bytes on the wire, including encryption.
    pub fn link_sent(&self, bytes: usize) {
        add(&self.counts.link_bytes_sent, bytes);
    }

    pub fn link_received(&self, bytes: usize) {
        add(&self.counts.link_bytes_received, bytes);
    }

    /// Counts a frame that could not be queued because its link is too slow or closed.
    pub fn frame_dropped(&self) {
        add(&self.counts.link_frames_dropped, 1);
    }

    /// Counts a failed attempt to discover nodes.
    pub fn discovery_failed(&self) {
        add(&self.counts.discovery_failures, 1);
    }

    /// Counts discovered addresses that are not used.
    pub fn discovery_ignored(&self, addresses: usize) {
        add(&self.counts.discovery_ignored, addresses);
    }

    /// Writes the counters into `figures`.
    pub fn fill(&self, figures: &mut ClusterStats) {
        let counts = &*self.counts;
        figures.gossip_bytes_sent = read(&counts.gossip_bytes_sent);
        figures.gossip_bytes_received = read(&counts.gossip_bytes_received);
        figures.gossip_packets_sent = read(&counts.gossip_packets_sent);
        figures.gossip_packets_received = read(&counts.gossip_packets_received);
        figures.gossip_packets_refused = read(&counts.gossip_packets_refused);
        figures.link_bytes_sent = read(&counts.link_bytes_sent);
        figures.link_bytes_received = read(&counts.link_bytes_received);
        figures.link_frames_dropped = read(&counts.link_frames_dropped);
        figures.discovery_failures = read(&counts.discovery_failures);
        figures.discovery_ignored = read(&counts.discovery_ignored);
    }
}

fn add(count: &AtomicU64, amount: usize) {
    count.fetch_add(amount as u64, Ordering::Relaxed);
}

fn read(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}
