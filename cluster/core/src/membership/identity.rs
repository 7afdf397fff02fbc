//! The identity of a member, as gossip carries it.
//!
//! If two identities claim one address, all nodes keep the same one. An identity whose strings are
//! too long is rejected when it is decoded, so that three identities always fit into a packet.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::origin::{NodeKey, Origin};

/// Longest name in bytes: enough for the DNS name of a pod.
pub(crate) const NAME_BYTES: usize = 128;
/// Longest region and zone in bytes.
pub(crate) const PLACE_BYTES: usize = 64;

/// A member's identity. While a process lives only `bump` changes: the member raises it when other
/// nodes declared it dead, or when its capabilities change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Its gossip address.
    pub(crate) addr: SocketAddr,
    pub(crate) bump: u64,
    #[serde(with = "node_key")]
    pub(crate) node: NodeKey,
    pub(crate) boot: u64,
    pub(crate) name: String,
    /// The port for links, at the IP address of `addr`.
    pub(crate) grpc_port: u16,
    pub(crate) proto_min: u8,
    pub(crate) proto_max: u8,
    pub(crate) caps: u64,
    /// Empty if there is none.
    pub(crate) region: String,
    /// Empty if there is none.
    pub(crate) zone: String,
}

impl Identity {
    /// A placeholder for the node at `addr` until its identity is known.
    pub(crate) fn unknown_at(addr: SocketAddr) -> Self {
        Self {
            addr,
            bump: 0,
            node: NodeKey(0),
            boot: 0,
            name: String::new(),
            grpc_port: 0,
            proto_min: 0,
            proto_max: 0,
            caps: 0,
            region: String::new(),
            zone: String::new(),
        }
    }

    /// The process that has this identity.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            node: self.node,
            boot: self.boot,
        }
    }

    /// The address that accepts links.
    pub(crate) fn link_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr.ip(), self.grpc_port)
    }

    /// Returns true if its strings are within their bounds.
    pub(crate) fn fits(&self) -> bool {
        self.name.len() <= NAME_BYTES
            && self.region.len() <= PLACE_BYTES
            && self.zone.len() <= PLACE_BYTES
    }

    /// Returns false for a placeholder made by [`Self::unknown_at`].
    pub(crate) fn is_known(&self) -> bool {
        self.node != NodeKey(0)
    }
}

impl foca::Identity for Identity {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Self {
            bump: self.bump.checked_add(1)?,
            ..self.clone()
        })
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The later process wins, then its later identity. The rest only makes the order total.
    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.boot, self.bump, self.node)
            .cmp(&(other.boot, other.bump, other.node))
            .then_with(|| self.cmp(other))
            .is_gt()
    }
}

/// Serialises a node key as 16 big-endian bytes.
mod node_key {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::origin::NodeKey;

    pub(super) fn serialize<S: Serializer>(key: &NodeKey, to: S) -> Result<S::Ok, S::Error> {
        key.0.to_be_bytes().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<NodeKey, D::Error> {
        <[u8; 16]>::deserialize(from).map(|bytes| NodeKey(u128::from_be_bytes(bytes)))
    }
}
