//! The configuration of a cluster member.

mod discovery;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub use self::discovery::{
    BrokerAccess, ConsulConfig, DiscoveryConfig, DiscoveryMethod, EtcdConfig, KubernetesConfig,
    KubernetesResource,
};

#[derive(Clone)]
pub struct ClusterConfig {
    /// The cluster's name. Nodes with another cluster name are rejected.
    pub name: String,
    /// This node's name, unique in the cluster.
    pub node_id: String,
    /// This node's region; empty if none is configured.
    pub region: String,
    /// This node's availability zone; empty if none is configured.
    pub zone: String,
    /// The cluster secrets. The first one encrypts, and all of them decrypt. The list may be empty only if
    /// every address is a loopback address.
    pub secrets: Vec<Vec<u8>>,
    /// The address on which this node listens for gossip, over UDP and TCP.
    pub gossip_bind: SocketAddr,
    /// The address at which other nodes reach `gossip_bind`; must not be unspecified.
    pub gossip_advertise: SocketAddr,
    /// The address on which this node listens for gRPC links.
    pub grpc_bind: SocketAddr,
    /// The port for links that other nodes dial, at the advertised address.
    pub grpc_port: u16,
    /// Gossip addresses of other nodes, as `host:port`. The node's own address is ignored.
    pub peers: Vec<String>,
    /// How to discover nodes besides `peers`; `None` disables discovery.
    pub discovery: Option<DiscoveryConfig>,
    /// Connects the nodes through brokers instead of by their addresses.
    pub brokers: Option<BrokerAccess>,
    /// How long a silent member stays suspect before it is declared down. Default 10 s.
    pub suspicion: Duration,
    /// Number of failed probes after which a member is suspected. Default 3.
    pub failure_threshold: u32,
    /// Timeout for opening a link. Default 10 s.
    pub dial_timeout: Duration,
    /// Longest time until a change of a counter near its limit is sent. Default 100 ms.
    pub sync_interval: Duration,
    /// How limits apply while nodes are unreachable.
    pub partition: PartitionPolicy,
    pub leases: LeaseConfig,
    /// How long a member may be missing before it is declared dead and its quotas are reassigned. Default 10
    /// min.
    pub forget_after: Duration,
    /// The most counter cells that this node keeps; see [`crate::cell::capacity_for`].
    pub max_cells: usize,
    /// The operator's own certificates. `None`: certificates derived from the secret.
    pub tls: Option<TlsFiles>,
    /// Version of this build, for display.
    pub build: String,
    /// The periodic tasks that only a leader runs.
    pub tasks: Vec<Task>,
    /// Ends the process with the given reason. Called when a thread of the cluster has ended,
    /// because the node must not continue as if it were a member. Each thread calls it at most
    /// once.
    pub fatal: fn(&str),
}

/// How limits apply while nodes are unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PartitionPolicy {
    /// Each node gets a quota: its part of what was left of the limit. The limit is not exceeded.
    Share,
    /// Each side of the partition may use all that was left of the limit, so the limit can be exceeded.
    #[default]
    Available,
}

/// Settings of the leases of strict limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseConfig {
    /// Longest wait of a request for its leases.
    pub timeout: Duration,
    pub fallback: StrictFallback,
}

/// What strict limits do on a node that cannot get leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StrictFallback {
    /// Requests are refused once the node's current leases are used up. The limit is not exceeded.
    #[default]
    Refuse,
    /// Requests are admitted based on the known usage, as on an eventual limit. The limit can be exceeded.
    Eventual,
}

/// PEM files, read again when they change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// A task that one node runs for the cluster or for its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub name: String,
    pub every: Duration,
    pub scope: TaskScope,
    /// True if running the task twice does no harm. Such a task also runs while the store is unreachable.
    pub idempotent: bool,
}

/// Whether a task runs once per cluster or once per region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskScope {
    Cluster,
    /// The task runs once in each region.
    Region,
}

impl Default for LeaseConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(1),
            fallback: StrictFallback::default(),
        }
    }
}

impl ClusterConfig {
    /// Returns true if discovery or brokers can add nodes that the configuration does not list.
    pub fn discovers(&self) -> bool {
        self.discovery.is_some() || self.brokers.is_some()
    }
}

/// Formats the settings without the secrets.
impl std::fmt::Debug for ClusterConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterConfig")
            .field("name", &self.name)
            .field("node_id", &self.node_id)
            .field("region", &self.region)
            .field("zone", &self.zone)
            .field("gossip_bind", &self.gossip_bind)
            .field("gossip_advertise", &self.gossip_advertise)
            .field("grpc_bind", &self.grpc_bind)
            .field("grpc_port", &self.grpc_port)
            .field("peers", &self.peers)
            .field("discovery", &self.discovery)
            .field("brokers", &self.brokers)
            .finish_non_exhaustive()
    }
}
