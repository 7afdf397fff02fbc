//! The response of `GET /api/cluster`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::view::{LeadersView, LimitView};
use cluster::{ClusterView, DegradedReason, Diagnosis, MemberView, StrandedLease};
use gateway_proxy::limit_status::{Amount, amount};
use gateway_telemetry::state_word;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterShown")]
pub struct ClusterResponse {
    /// True if the node is part of a cluster. Otherwise it is the only member.
    pub enabled: bool,
    /// The name of this node.
    pub node: String,
    /// The cluster's name; null without a cluster.
    pub cluster: Option<String>,
    /// True if this node has the other nodes' counts and can serve.
    pub caught_up: bool,
    /// All members by name, including this node.
    pub members: Vec<MemberResponse>,
    /// The leaders of the cluster and its regions.
    pub leaders: LeadersResponse,
    /// The tasks that this node leads.
    pub terms: Vec<LeaseResponse>,
    /// The reasons why the cluster is degraded, as in the runbook.
    pub degraded: Vec<String>,
    /// Each reason in `degraded`, with the affected nodes.
    pub detail: Vec<DegradedResponse>,
    /// Problems that do not degrade this node, such as `node_down`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<DegradedResponse>,
    /// Features that are off until all live nodes support them.
    pub waiting: Vec<PendingFeatureResponse>,
    /// The protocol version that all live members use.
    pub protocol: u8,
    /// The number of nodes that share strict limits. Null if this node is the
    /// only one, or cannot get leases.
    #[serde(default)]
    pub divided_among: Option<u64>,
    /// The correction that this node adds to its clock.
    pub clock_offset_ms: i64,
    /// The measured time until all nodes know of an admission.
    pub sync_lag_ms: f64,
    /// The age of the oldest count that is not in the store yet.
    pub flush_lag_ms: f64,
    /// The fullest limits, at most 200.
    pub limits: Vec<ClusterLimitResponse>,
    /// The leases of failed nodes, at most 10,000.
    #[serde(default)]
    pub stranded: Vec<StrandedLeaseResponse>,
}

/// A part of a strict limit that counts as used, because a failed node may have used it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StrandedLease")]
pub struct StrandedLeaseResponse {
    /// The failed node.
    pub node: String,
    /// The limit's id.
    pub id: String,
    /// The amount that forgetting the node would release.
    pub amount: Amount,
}

/// One node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MemberShown")]
pub struct MemberResponse {
    /// The node's name.
    pub node: String,
    /// The start of the node's process, in Unix milliseconds.
    #[serde(default)]
    pub boot: u64,
    /// `up`, `degraded` (responds to gossip, but has no gRPC connection), `suspect`, `down` or `left`.
    pub state: String,
    /// True for the node that sent this response.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// The node's region.
    pub region: String,
    /// The node's zone.
    pub zone: String,
    /// The node's Tyr version; empty until the first connection.
    pub version: String,
    /// True for the cluster's leader.
    pub leader: bool,
    /// True for the leader of a region.
    pub regional_leader: bool,
    /// The node's gossip address.
    pub address: String,
    /// The newest protocol version that the node supports.
    pub protocol: u8,
    /// True if a gRPC connection to the node is open.
    pub linked: bool,
    /// The lowest of the last eight round-trip times.
    pub rtt_ms: Option<f64>,
    /// The longest recent time from sending counts to their acknowledgement.
    pub lag_ms: Option<f64>,
    /// The number of changes that the node has not acknowledged.
    pub unacked: u64,
    /// The member's clock minus the clock of this node.
    pub clock_offset_ms: Option<i64>,
    /// Time since the last message on the connection.
    pub silent_ms: Option<f64>,
    /// The hash of the node's configuration file, hexadecimal.
    pub configuration: Option<String>,
    /// The `revision` in the node's configuration file, if numeric.
    pub configuration_revision: Option<u64>,
    /// True if the nodes' files differ and this member has the newest.
    pub configuration_newest: bool,
    /// The latest revision of stored entities that the node has applied.
    pub applied_revision: Option<u64>,
}

/// The leaders of the cluster and its regions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeadersShown")]
pub struct LeadersResponse {
    /// The leader of the cluster.
    pub cluster: Option<String>,
    /// The leader of each region.
    pub regions: BTreeMap<String, String>,
}

/// A task that this node leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TermShown")]
pub struct LeaseResponse {
    /// The task's name.
    pub task: String,
    /// `cluster`, or the name of a region.
    pub scope: String,
    /// The fencing token of the lease. The largest one wins.
    pub term: u64,
}

/// A reason why the cluster is degraded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DegradedShown")]
pub struct DegradedResponse {
    /// The reason, as in the runbook.
    pub reason: String,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// The cause and its remedy.
    pub message: String,
}

/// A feature that is off because a live node does not support it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WaitingShown")]
pub struct PendingFeatureResponse {
    /// The feature's name.
    pub feature: String,
    /// The nodes that lack the feature.
    pub nodes: Vec<String>,
}

/// A limit across all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FleetLimit")]
pub struct ClusterLimitResponse {
    /// The limit's id, as in resets and overrides.
    pub id: String,
    /// What the limit counts, such as `usd`.
    pub unit: String,
    /// The amount that may be used.
    pub limit: Amount,
    /// Usage of all nodes, including reservations.
    pub total: Amount,
    /// Usage of this node.
    pub own: Amount,
    /// `live`, `share` or `divided`.
    pub mode: String,
    /// Usage of all nodes per second.
    pub rate: f64,
    /// The maximum overshoot; null if it is not known yet.
    pub overshoot_bound: Option<Amount>,
    /// The largest overshoot that this node has seen.
    pub overshoot_observed: Amount,
    /// The leases of a strict limit. Other nodes' leases are as of this node's last refill.
    #[serde(default)]
    pub rights: Vec<LimitRightsResponse>,
}

/// The lease of one node on a strict limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LimitRights")]
pub struct LimitRightsResponse {
    /// The node that holds the lease.
    pub node: String,
    /// The unused amount of the lease.
    pub free: Amount,
    /// Seconds until the lease runs out at the current rate; null if the node does not use the limit.
    pub runway_s: Option<f64>,
    /// False if this node cannot recall the lease now.
    pub reachable: bool,
}

/// One line of a diagnosis.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum DiagnosisLine {
    /// The result of one check.
    Found(Finding),
    /// The last line.
    End {
        /// True if every check was made.
        done: bool,
        /// The number of checks that failed.
        failed: u64,
    },
}

impl DiagnosisLine {
    pub(super) fn end(done: bool, failed: u64) -> Self {
        DiagnosisLine::End { done, failed }
    }
}

/// One finding of a diagnosis.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The node that was checked.
    pub node: String,
    /// What was checked.
    pub check: String,
    /// True if the check passed.
    pub ok: bool,
    /// A description of the result.
    pub detail: String,
    /// How long the check took, if that was measured.
    pub took_ms: Option<f64>,
}

impl From<Diagnosis> for Finding {
    fn from(finding: Diagnosis) -> Self {
        Finding {
            node: finding.node,
            check: finding.check.to_owned(),
            ok: finding.ok,
            detail: finding.detail,
            took_ms: finding.took.map(millis),
        }
    }
}

impl ClusterResponse {
    /// Describes a node that is not part of a cluster.
    pub(crate) fn alone(node: &str) -> Self {
        ClusterResponse {
            node: node.to_owned(),
            caught_up: true,
            members: vec![MemberResponse {
                node: node.to_owned(),
                state: "up".to_owned(),
                is_self: true,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ..MemberResponse::default()
            }],
            ..ClusterResponse::default()
        }
    }
}

/// Converts the cluster view to the response of `GET /api/cluster`.
pub(crate) fn cluster_response(view: &ClusterView) -> ClusterResponse {
    let newest = newest(view);
    let members = view.members.iter();
    let mut degraded: Vec<String> = Vec::new();
    for reason in &view.degraded {
        if !degraded.iter().any(|word| word == reason.as_str()) {
            degraded.push(reason.as_str().to_owned());
        }
    }
    let LeadersView { cluster, regions } = view.leaders.clone();
    ClusterResponse {
        enabled: true,
        node: view.node.clone(),
        cluster: Some(view.cluster.clone()),
        caught_up: view.caught_up,
        members: members.map(|member| of_member(member, newest)).collect(),
        leaders: LeadersResponse { cluster, regions },
        terms: terms(view),
        degraded,
        warnings: Vec::new(),
        detail: view.degraded.iter().map(of_reason).collect(),
        waiting: view
            .waiting
            .iter()
            .map(|waiting| PendingFeatureResponse {
                feature: waiting.feature.clone(),
                nodes: waiting.nodes.clone(),
            })
            .collect(),
        protocol: view.protocol,
        divided_among: view.divided_among.filter(|nodes| *nodes > 1),
        clock_offset_ms: view.clock_offset_ms,
        sync_lag_ms: millis(view.figures.sync_lag),
        flush_lag_ms: millis(view.figures.flush_lag),
        limits: view.limits.iter().map(of_limit).collect(),
        stranded: view.stranded.iter().map(of_stranded).collect(),
    }
}

/// Returns the highest `revision` among the members' configuration files, or `None` if all files are equal.
fn newest(view: &ClusterView) -> Option<u64> {
    let mut hashes = view.members.iter().filter_map(|m| m.configuration_hash);
    let first = hashes.next()?;
    if hashes.all(|hash| hash == first) {
        return None;
    }
    view.members
        .iter()
        .filter_map(|member| member.configuration_revision)
        .max()
}

fn terms(view: &ClusterView) -> Vec<LeaseResponse> {
    let terms = view.terms.iter().map(|term| LeaseResponse {
        task: term.task.clone(),
        scope: term.scope.clone(),
        term: term.term,
    });
    terms.collect()
}

fn of_member(member: &MemberView, newest: Option<u64>) -> MemberResponse {
    MemberResponse {
        node: member.node.clone(),
        boot: member.boot,
        state: state_word(member.state).to_owned(),
        is_self: member.is_self,
        region: member.region.clone(),
        zone: member.zone.clone(),
        version: member.version.clone(),
        leader: member.leader,
        regional_leader: member.regional_leader,
        address: member.address.to_string(),
        protocol: member.protocol,
        linked: member.link_up,
        rtt_ms: member.rtt.map(millis),
        lag_ms: member.lag.map(millis),
        unacked: member.unacked,
        clock_offset_ms: member.clock_offset_ms,
        silent_ms: member.silent_for.map(millis),
        configuration: member.configuration_hash.map(hex::encode),
        configuration_revision: member.configuration_revision,
        configuration_newest: newest.is_some() && member.configuration_revision == newest,
        applied_revision: member.applied_revision,
    }
}

fn of_limit(limit: &LimitView) -> ClusterLimitResponse {
    let unit = limit.counter.unit;
    ClusterLimitResponse {
        id: limit.counter.without_generation().to_string(),
        unit: unit.as_str().to_owned(),
        limit: amount(unit, limit.limit),
        total: amount(unit, limit.total),
        own: amount(unit, limit.own),
        mode: limit.mode.as_str().to_owned(),
        rate: limit.rate,
        overshoot_bound: limit.overshoot_bound.map(|bound| amount(unit, bound)),
        overshoot_observed: amount(unit, limit.overshoot_observed),
        rights: limit
            .leases
            .iter()
            .map(|rights| LimitRightsResponse {
                node: rights.node.clone(),
                free: amount(unit, rights.free),
                runway_s: rights.runway().map(|runway| runway.as_secs_f64()),
                reachable: rights.reachable,
            })
            .collect(),
    }
}

fn of_stranded(lease: &StrandedLease) -> StrandedLeaseResponse {
    StrandedLeaseResponse {
        node: lease.node.clone(),
        id: lease.counter.without_generation().to_string(),
        amount: amount(lease.counter.unit, lease.amount),
    }
}

/// Adds the affected nodes and a message for operators to a degraded reason.
fn of_reason(reason: &DegradedReason) -> DegradedResponse {
    let message = match reason {
        DegradedReason::Peers => {
            "no other node is reachable: check the network and cluster.peers".to_owned()
        }
        DegradedReason::Store => {
            "the store is unreachable or fails; the log has the cause".to_owned()
        }
        DegradedReason::StreamsBlocked { .. } => {
            "it responds to gossip, but not on its gRPC port: check the firewall and cluster.tls"
                .to_owned()
        }
        DegradedReason::NameTaken { by } => {
            format!("another live node (key {by}) has the same cluster.node_id: change one")
        }
        DegradedReason::KeyTaken { at } => format!(
            "the process at {at} started earlier with the same key: data_dir was copied; when \
             tyr_usage_waiting_bytes is near 0, stop this node and empty its data_dir"
        ),
        DegradedReason::KeyShared { at } => {
            format!("the process at {at} started later with the same key: data_dir was copied")
        }
        DegradedReason::ConfigurationMismatch { parts, .. } if parts.is_empty() => {
            "its configuration file differs".to_owned()
        }
        DegradedReason::ConfigurationMismatch { parts, .. } => {
            format!("its configuration file differs in {}", parts.join(", "))
        }
        DegradedReason::Partition { .. } => {
            "no response, and no shutdown was announced: until all nodes are back, limits \
             apply as `cluster.partition` says"
                .to_owned()
        }
        DegradedReason::Isolated => {
            "most other nodes and the store are unreachable: the others may have reassigned \
             the quotas of this node, so limits can be exceeded by that much"
                .to_owned()
        }
        DegradedReason::ForeignHeartbeats { .. } => {
            "the same database is used without the secret of this cluster, or with another \
             `cluster.type`: correct that, or use a separate database"
                .to_owned()
        }
        DegradedReason::OutdatedNodes { .. } => {
            "a version before 0.5, or one with `cluster.protocol_max`, shares no limits \
             with this node: upgrade all nodes to 0.5 first, without that field"
                .to_owned()
        }
        DegradedReason::OtherDatabase { .. } => {
            "a node with this cluster's secret but another database is refused: correct its \
             `store`, or give it a `cluster.name` and secret of its own"
                .to_owned()
        }
        DegradedReason::BoundReached { bounds } => {
            Vec::from_iter(bounds.iter().map(|bound| bound.description())).join("; ")
        }
        DegradedReason::UnconfirmedAdmissions => {
            "this node admits requests that a peer does not confirm in time, so eventual limits can \
             be exceeded: look for a slow link or an overloaded node"
                .to_owned()
        }
        DegradedReason::ClockSkew { ms, .. } => format!("its clock is off by {ms} ms"),
        DegradedReason::Discovery => {
            "discovery does not return even this node: check cluster.discovery".to_owned()
        }
        DegradedReason::TooManyCells { capacity, is_full } => {
            let state = if *is_full {
                "is full, so usage on other nodes counts late"
            } else {
                "is half full"
            };
            format!(
                "this node's table of {capacity} counter cells {state}: raise server.max_memory"
            )
        }
    };
    DegradedResponse {
        reason: reason.as_str().to_owned(),
        nodes: reason.nodes().to_vec(),
        message,
    }
}

fn millis(length: Duration) -> f64 {
    // Microseconds are precise enough.
    (length.as_secs_f64() * 1e6).round() / 1e3
}
