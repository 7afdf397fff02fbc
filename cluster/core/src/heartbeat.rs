//! The row that each node renews in Postgres to show that it is alive.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::origin::{NodeKey, Origin};

/// The name in the row of a process that has shut down. No node has an empty name.
pub const DEPARTED_NAME: &str = "";

/// How long the row of a node that has stopped is kept.
pub const HEARTBEAT_KEPT: Duration = Duration::from_hours(7 * 24);

/// One row of the table of heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatRow {
    pub origin: Origin,
    pub name: String,
    pub region: String,
    /// The node's gossip address; `None` if it connects through brokers or runs version 0.5.
    pub address: Option<SocketAddr>,
    /// Time since the last renewal, by the database's clock.
    pub stale_for: Duration,
    /// Authenticates the row with the cluster secret. Empty if the node's build is too old for it.
    pub tag: Vec<u8>,
    /// True if `tag` is valid. The store cannot verify it, so it always returns false.
    pub is_authentic: bool,
}

/// The other nodes that have a heartbeat in this node's database, with the gossip address of each running
/// one. A node saves them to disk, so that it can find and trust them while the database is down.
pub type KnownNodes = BTreeMap<NodeKey, Option<SocketAddr>>;
