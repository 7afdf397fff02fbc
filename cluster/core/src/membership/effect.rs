//! Configuration, effects, counters and errors of membership.

use std::net::SocketAddr;
use std::time::Duration;

use crate::origin::{NodeKey, Origin};

/// Configuration of membership.
#[derive(Clone, Debug)]
pub(crate) struct MembershipConfig {
    /// How long a silent member stays suspect before it is declared down. 10 s.
    pub(crate) suspicion: Duration,
    /// Number of failed probes after which a member is suspected. 3.
    pub(crate) failure_threshold: u32,
    /// Addresses of the nodes to join.
    pub(crate) seeds: Vec<SocketAddr>,
    /// The cluster's name. Nodes with another cluster name are rejected.
    pub(crate) cluster: String,
}

/// An action that the caller performs, or a change that it learns of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipEffect {
    /// Send `bytes` by UDP. At most [`super::DATAGRAM_BYTES`].
    Datagram { to: SocketAddr, bytes: Vec<u8> },
    /// Send `bytes` over TCP and pass the response to `on_exchange_response`. They hold member
    /// lists, or datagrams that UDP does not deliver to this peer.
    Exchange { to: SocketAddr, bytes: Vec<u8> },
    /// Try to connect to `addr` and pass the outcome to `on_link_probed`.
    ProbeLink { node: NodeKey, addr: SocketAddr },
    /// Ask all live peers over their links if the process is gone; pass each answer to
    /// `on_peer_verdict`.
    AskOthers { about: Origin },
    /// The process is a live member now, with or without a link.
    Up(Origin),
    /// The process is no longer a live member: it is down, replaced by a later process of its node,
    /// or `left`.
    Down { origin: Origin, left: bool },
    /// Something else about a member changed: its state, its link or what it announced.
    Changed(Origin),
    /// Another live node has this node's name and started earlier.
    NameTaken { by: Origin, name: String },
    /// A member answered a ping of `Membership::ping`.
    Answered(Ping),
    /// Another live process has this node's key. `None`: no longer.
    KeyTaken(Option<super::DuplicateIdentity>),
}

/// A ping that is independent of gossip's probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ping {
    pub(crate) to: NodeKey,
    pub(crate) by_tcp: bool,
    /// From `Membership::ping_numbers`.
    pub(crate) number: u8,
}

/// Counters since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GossipStats {
    /// Datagrams and exchanges that could not be decoded.
    pub(crate) malformed: u64,
    pub(crate) exchanges_failed: u64,
    /// Direct probes that were answered.
    pub(crate) probes_answered: u64,
    /// Direct probes without an answer, of members that turned out to live.
    pub(crate) probes_lost: u64,
    /// How often other nodes declared this process dead and it rejoined.
    pub(crate) rejoins: u64,
    /// Down members that were removed from the list because there were too many.
    pub(crate) forgotten: u64,
}

/// An exchange was rejected. The member list is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MembershipError {
    /// It cannot be decoded or exceeds a bound. Dropped and counted.
    #[error("the message is malformed")]
    Malformed,
    /// The sender belongs to a cluster with another name. One of the two has a wrong seed address.
    #[error("the peer belongs to another cluster; check the seed addresses")]
    OtherCluster,
    /// The sender has this node's key: it is this process under another of its addresses, or a
    /// duplicate of it.
    #[error("the peer is this node itself, or runs on a copy of its data_dir")]
    Ourselves,
    /// This node has left.
    #[error("this node has left the cluster")]
    Left,
}
