//! The open links. If a node has two links, the core decides which one stays.

use std::collections::{BTreeMap, BTreeSet};

use cluster_core::message::Frame;
use cluster_core::origin::NodeKey;
use cluster_net::transport::grpc::{EstablishedLink, LinkSender};
use cluster_net::transport::traffic::TrafficCounters;

/// Links by number, and the nodes that are being dialled.
#[derive(Debug)]
pub(super) struct OpenLinks {
    links: BTreeMap<u64, OpenLink>,
    dialling: BTreeSet<NodeKey>,
    traffic: TrafficCounters,
}

#[derive(Debug)]
struct OpenLink {
    node: NodeKey,
    out: LinkSender,
}

/// A link that is no longer up.
pub(super) type ClosedLink = (u64, NodeKey);

impl OpenLinks {
    pub(super) fn new(traffic: TrafficCounters) -> Self {
        Self {
            links: BTreeMap::new(),
            dialling: BTreeSet::new(),
            traffic,
        }
    }

    /// Returns true if `node` may be dialled, and false if a dial is in progress.
    pub(super) fn begin_dial(&mut self, node: NodeKey) -> bool {
        self.dialling.insert(node)
    }

    pub(super) fn dial_ended(&mut self, node: NodeKey) {
        self.dialling.remove(&node);
    }

    /// Adds a link.
    pub(super) fn open(&mut self, up: EstablishedLink) {
        let node = up.hello.origin.node;
        self.dialling.remove(&node);
        let out = up.out;
        self.links.insert(up.link, OpenLink { node, out });
    }

    pub(super) fn is_open(&self, link: u64) -> bool {
        self.links.contains_key(&link)
    }

    /// Closes a link. Returns `None` if it is closed already.
    pub(super) fn close(&mut self, link: u64) -> Option<ClosedLink> {
        let OpenLink { node, .. } = self.links.remove(&link)?;
        Some((link, node))
    }

    /// Sends a frame. If the link cannot accept it, the link is closed and returned; the next link
    /// resends what was missed.
    pub(super) fn send(&mut self, link: u64, frame: Frame) -> Option<ClosedLink> {
        let open = self.links.get_mut(&link)?;
        if open.out.send(frame).is_ok() {
            return None;
        }
        self.traffic.frame_dropped();
        tracing::warn!(link, node = %open.node, "closing a link: it is too slow or has failed");
        self.close(link)
    }
}
