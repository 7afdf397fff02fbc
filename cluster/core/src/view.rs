//! The cluster as one node sees it, as plain values for the admin API, metrics and readiness.
//!
//! A view is a snapshot of one moment. It has at most [`VIEW_LIMITS`] limits and 512 members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use policy::{CounterId, LimitMode};

use crate::bound::Bound;
use crate::key_id::KeyId;
use crate::origin::NodeKey;
pub use crate::reachability::MemberState;

/// The most limits in a view, which lists the limits closest to exhaustion.
pub const VIEW_LIMITS: usize = 200;

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// The cluster's name.
    pub cluster: String,
    /// This node's name.
    pub node: String,
    /// All members including this node, sorted by name.
    pub members: Vec<MemberView>,
    /// True once this node has merged the state of its peers and may serve.
    pub caught_up: bool,
    /// Current problems; empty if there are none.
    pub degraded: Vec<DegradedReason>,
    /// Features that are off because live members lack them.
    pub waiting: Vec<WaitingFeature>,
    /// The version of the protocol between the nodes.
    pub protocol: u8,
    /// Number of nodes that share strict limits. `None`: this node cannot get leases.
    pub divided_among: Option<u64>,
    /// Leases of failed processes. The list has at most 10,000, with the longest windows first.
    pub stranded: Arc<[StrandedLease]>,
    pub leaders: LeadersView,
    /// Terms that this node holds for leader tasks.
    pub terms: Vec<TermView>,
    /// The limits closest to exhaustion, fullest first. The list has at most [`VIEW_LIMITS`].
    pub limits: Vec<LimitView>,
    /// Milliseconds that are added to this node's wall clock to get cluster time.
    pub clock_offset_ms: i64,
    /// On how many live members each of the newest 4,096 revocations is in force, by hash.
    pub revocations: BTreeMap<String, AppliedOn>,
    pub figures: ClusterStats,
}

#[derive(Clone, Debug, PartialEq)]
pub struct MemberView {
    /// The member's node name.
    pub node: String,
    pub key: NodeKey,
    pub boot: u64,
    pub state: MemberState,
    pub region: String,
    pub zone: String,
    /// The member's build version; empty until its first link.
    pub version: String,
    /// The newest protocol version that the member supports.
    pub protocol: u8,
    pub capabilities: u64,
    /// The member's gossip address.
    pub address: SocketAddr,
    /// True if the member is the leader of the cluster.
    pub leader: bool,
    /// True if the member is the leader of its region.
    pub regional_leader: bool,
    pub is_self: bool,
    pub link_up: bool,
    /// Fastest of the last 8 round trips over the link.
    pub rtt: Option<Duration>,
    /// The longest recent time that the member took to acknowledge cells.
    pub lag: Option<Duration>,
    /// The number of versions of this node's cells that the member has not acknowledged.
    pub unacked: u64,
    /// The member's wall clock minus this node's, in milliseconds.
    pub clock_offset_ms: Option<i64>,
    pub configuration_hash: Option<[u8; 32]>,
    pub configuration_revision: Option<u64>,
    /// The revision of the entities that the member has applied.
    pub applied_revision: Option<u64>,
    /// The time since data last arrived from the member; `None` if it never had a link.
    pub silent_for: Option<Duration>,
}

/// The state of one limit in the whole cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct LimitView {
    pub counter: CounterId,
    /// The limit's amount. All amounts here are in the limit's unit, which is nano-dollars for money.
    pub limit: u64,
    /// Usage of all nodes, reservations included.
    pub total: u64,
    /// Usage of this node.
    pub own: u64,
    pub mode: LimitMode,
    /// Usage of all nodes per second.
    pub rate: f64,
    /// Maximum overshoot, from measured rates and delays.
    pub overshoot_bound: Option<u64>,
    /// Largest overshoot that this node has seen.
    pub overshoot_observed: u64,
    /// The leases of a strict limit. Other nodes' leases are as of this node's last refill.
    pub leases: Vec<LeaseView>,
}

/// A lease of a failed process. It counts as used, because the process may have used it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrandedLease {
    pub node: String,
    pub counter: CounterId,
    /// The stranded amount, in the limit's unit.
    pub amount: u64,
}

/// How many leases of a failed node were released, and how many were kept, when an operator had the cluster
/// forget it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForgottenLeases {
    pub released: u64,
    /// The number of leases that were kept, because they were renewed so recently that they may be in use.
    pub active: u64,
}

/// Counters of leases since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseStats {
    /// How often requests have waited for a lease.
    pub waits: u64,
    /// Waits that ended because neither the store nor the peers responded.
    pub failures: u64,
    /// Transactions in the store, including those for peers.
    pub calls: u64,
}

/// The lease of one node on a strict limit.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseView {
    pub node: String,
    pub is_self: bool,
    /// The unused amount of the lease.
    pub free: u64,
    /// The node's usage of the limit per second.
    pub rate: f64,
    /// False if this node cannot recall the lease now.
    pub reachable: bool,
}

impl LeaseView {
    /// Returns how long the lease lasts at the present rate; `None` if the node does not use the
    /// limit.
    #[must_use]
    pub fn runway(&self) -> Option<Duration> {
        let seconds = self.free as f64 / self.rate;
        (self.rate > 0.0).then(|| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
    }
}

/// A problem of the cluster or of this node's membership.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DegradedReason {
    /// Other nodes are expected, but none is reachable or none has sent its state.
    Peers,
    /// The last request to the store failed.
    Store,
    /// A member responds to gossip, but no link to it can be opened.
    StreamsBlocked { node: String },
    /// Another live member has this node's name.
    NameTaken { by: NodeKey },
    /// Another live process that started earlier has this node's key: its `data_dir` was copied.
    KeyTaken { at: SocketAddr },
    /// Another live process that started later has this node's key, because a `data_dir` was copied.
    KeyShared { at: SocketAddr },
    /// A member has a different configuration; `parts` names the differences, if they are known.
    ConfigurationMismatch { node: String, parts: Vec<String> },
    /// Nodes became unreachable without announcing it: limits apply as `PartitionPolicy` says.
    Partition { missing: Vec<String> },
    /// This node reaches neither a majority nor the store, so other nodes may have taken over its quotas.
    Isolated,
    /// Nodes without the secret of this cluster use its store. Their heartbeats are ignored.
    ForeignHeartbeats { nodes: Vec<String> },
    /// Members run a version before 0.5, so links to them are refused.
    OutdatedNodes { nodes: Vec<String> },
    /// Nodes with this cluster's secret use another database, so they are refused as members.
    OtherDatabase { nodes: Vec<String> },
    /// This node keeps admitting requests before all peers have confirmed them.
    UnconfirmedAdmissions,
    /// A clock is off by more than 100 ms.
    ClockSkew { node: String, ms: i64 },
    /// This node has half of the cells that it can keep. Once it `is_full`, further usage of other nodes
    /// counts late, because it arrives only as sums from the store.
    TooManyCells { capacity: usize, is_full: bool },
    /// This node has reached these size limits, and ignores data beyond them.
    BoundReached { bounds: Vec<Bound> },
    /// Discovery returns no node of this cluster, not even this one.
    Discovery,
}

/// A feature that is off because a live member lacks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingFeature {
    pub feature: String,
    /// The names of the members that lack the feature.
    pub nodes: Vec<String>,
}

/// The names of the leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeadersView {
    pub cluster: Option<String>,
    /// The name of each region's leader, by region.
    pub regions: BTreeMap<String, String>,
}

/// A term that this node holds: the right to run a leader task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TermView {
    pub task: String,
    pub scope: String,
    pub term: u64,
}

/// The number of nodes on which a change, such as a revocation, is in force.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedOn {
    pub on: usize,
    /// The number of nodes that should apply the change, including this node.
    pub of: usize,
}

/// Counters since the process started, and gauges, for metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterStats {
    pub leases: LeaseStats,
    /// Claims that requests of this node have waited for.
    pub claims: u64,
    /// Claims that were decided without the replies of all linked peers, or ignored because there were too many.
    pub claims_unconfirmed: u64,
    pub cells_sent: u64,
    pub cells_received: u64,
    /// Cells rejected because this node keeps too many.
    pub cells_refused: u64,
    /// Cells rejected because their window begins more than a minute ahead: a clock is wrong.
    pub cells_ahead: u64,
    /// Batches of cells that arrived while an earlier batch was missing.
    pub gaps: u64,
    /// Entity changes that were not sent to peers because they are too large for a link.
    pub revisions_too_large: u64,
    /// Outcomes of leader tasks that were dropped because their term was smaller than the known one.
    pub outcomes_stale: u64,
    /// Outcomes that do not match their hash, or whose term the store never granted.
    pub outcomes_refused: u64,
    /// The number of failed attempts to discover nodes.
    pub discovery_failures: u64,
    pub discovery_ignored: u64,
    pub links_up: u64,
    pub links_down: u64,
    pub leader_changes: u64,
    /// How often a member came up.
    pub members_up: u64,
    pub members_down: u64,
    pub members_left: u64,
    /// Cells that this node keeps, of all origins.
    pub cells: u64,
    pub origins: u64,
    /// Cells that this node still has to write to the store.
    pub unflushed: u64,
    /// The age of the oldest change that this node has not written to the store yet.
    pub flush_lag: Duration,
    /// Longest measured time until an admission is known to all nodes.
    pub sync_lag: Duration,
    /// Members that UDP does not reach, so that gossip uses TCP.
    pub peers_over_tcp: u64,
    /// The number of direct gossip probes that got a reply.
    pub probes_answered: u64,
    pub probes_lost: u64,
    /// Exchanges of member lists that failed.
    pub exchanges_failed: u64,
    /// How often other nodes declared this process dead and it rejoined.
    pub rejoins: u64,
    /// Bytes sent for gossip. The driver fills in this and the following traffic counters.
    pub gossip_bytes_sent: u64,
    pub gossip_bytes_received: u64,
    pub gossip_packets_sent: u64,
    pub gossip_packets_received: u64,
    pub gossip_packets_refused: u64,
    pub link_bytes_sent: u64,
    pub link_bytes_received: u64,
    pub link_frames_dropped: u64,
    /// The secret that this node encrypts with.
    pub secret: Option<KeyId>,
    /// Number of other nodes that encrypt with each secret, of those heard within a minute.
    pub secrets_in_use: Vec<(KeyId, usize)>,
}

impl DegradedReason {
    /// Returns the names of the affected members; empty if the reason concerns this node or the whole
    /// cluster.
    #[must_use]
    pub fn nodes(&self) -> &[String] {
        match self {
            Self::StreamsBlocked { node }
            | Self::ConfigurationMismatch { node, .. }
            | Self::ClockSkew { node, .. } => std::slice::from_ref(node),
            Self::Partition { missing } => missing,
            Self::ForeignHeartbeats { nodes }
            | Self::OutdatedNodes { nodes }
            | Self::OtherDatabase { nodes } => nodes,
            Self::Peers
            | Self::Store
            | Self::NameTaken { .. }
            | Self::KeyTaken { .. }
            | Self::KeyShared { .. }
            | Self::Isolated
            | Self::UnconfirmedAdmissions
            | Self::Discovery
            | Self::BoundReached { .. }
            | Self::TooManyCells { .. } => &[],
        }
    }

    /// Returns the value used in `degraded` and as a metric label.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Peers => "peers",
            Self::Store => "store",
            Self::StreamsBlocked { .. } => "streams_blocked",
            Self::NameTaken { .. } => "name_taken",
            Self::KeyTaken { .. } => "key_taken",
            Self::KeyShared { .. } => "key_shared",
            Self::ConfigurationMismatch { .. } => "configuration_mismatch",
            Self::Partition { .. } => "partition",
            Self::UnconfirmedAdmissions => "unconfirmed_admissions",
            Self::Isolated => "isolated",
            Self::ForeignHeartbeats { .. } => "foreign_heartbeats",
            Self::OutdatedNodes { .. } => "outdated_nodes",
            Self::OtherDatabase { .. } => "other_database",
            Self::ClockSkew { .. } => "clock_skew",
            Self::TooManyCells { .. } => "too_many_cells",
            Self::BoundReached { .. } => "bound_reached",
            Self::Discovery => "discovery",
        }
    }
}
