//! Metrics of the cluster, read from one [`ClusterView`] at each scrape.
//!
//! Series are bounded: a view contains at most 512 members and 200 limits, and
//! those that are no longer in the view disappear with the next scrape. Counters
//! never fall. Requests do not use these metrics.

use std::time::Duration;

use cluster_core::view::{
    ClusterStats, ClusterView, DegradedReason, LimitView, MemberState, MemberView,
};
use policy::{CounterId, ScopeKind};
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};

use crate::factory::{MetricFactory, advance_to, saturating_i64};

const STATES: [MemberState; 5] = [
    MemberState::Up,
    MemberState::Degraded,
    MemberState::Suspect,
    MemberState::Down,
    MemberState::Left,
];

/// Reads one metric's value from the cluster's statistics.
type Figure = fn(&ClusterStats) -> u64;

/// The name, value and help text of each counter without labels.
#[rustfmt::skip] // one metric a line: this is the table of names
const COUNTERS: [(&str, Figure, &str); 15] = [
    ("tyr_cluster_leader_changes_total", |figures| figures.leader_changes, "Changes of a leader seen by this node."),
    ("tyr_cluster_packets_refused_total", |figures| figures.gossip_packets_refused, "Gossip datagrams refused because they are not of this cluster, use an unknown secret, or were repeated."),
    ("tyr_cluster_exchanges_failed_total", |figures| figures.exchanges_failed, "Exchanges of member lists over TCP that failed."),
    ("tyr_cluster_rejoins_total", |figures| figures.rejoins, "Times that other nodes declared this live node dead."),
    ("tyr_cluster_frames_dropped_total", |figures| figures.link_frames_dropped, "Messages that did not fit into a connection's queue. The connection is renewed and the content sent again."),
    ("tyr_cluster_discovery_failures_total", |figures| figures.discovery_failures, "Failed attempts to discover nodes."),
    ("tyr_cluster_discovery_ignored_total", |figures| figures.discovery_ignored, "Discovered addresses outside of allowed_address_space or beyond 1000."),
    ("tyr_cluster_outcomes_refused_total", |figures| figures.outcomes_refused, "Results of leaders refused because they were damaged or sent under an unknown term."),
    ("tyr_cluster_gaps_total", |figures| figures.gaps, "Gaps in the messages of other nodes. The lost messages are requested again."),
    ("tyr_cluster_revisions_too_large_total", |figures| figures.revisions_too_large, "Changes of entities that are too large for a connection. Other nodes read them from the store."),
    ("tyr_cluster_claims_total", |figures| figures.claims, "Times that a request has waited for other nodes to confirm its claim to an eventual limit."),
    ("tyr_cluster_claims_unconfirmed_total", |figures| figures.claims_unconfirmed, "Claims that were decided without the reply of a connected peer, because it was too slow or too many were open. The node used the usage it knew."),
    ("tyr_cluster_lease_waits_total", |figures| figures.leases.waits, "Times that a request has waited for a lease."),
    ("tyr_cluster_lease_failures_total", |figures| figures.leases.failures, "Waits for a lease that ended without a response from the store or the other nodes."),
    ("tyr_cluster_lease_transactions_total", |figures| figures.leases.calls, "Transactions in the store that take, renew or return leases."),
];

/// The name, value and help text of each gauge without labels.
#[rustfmt::skip] // one metric a line: this is the table of names
const GAUGES: [(&str, Figure, &str); 4] = [
    ("tyr_cluster_peers_over_tcp", |figures| figures.peers_over_tcp, "Nodes reached by gossip over TCP because datagrams do not arrive."),
    ("tyr_cluster_cells", |figures| figures.cells, "Counter values of all nodes in memory."),
    ("tyr_cluster_origins", |figures| figures.origins, "Processes whose counter values are in memory."),
    ("tyr_cluster_unflushed_cells", |figures| figures.unflushed, "Counter values of this node that are not in the store yet."),
];

/// The state of the cluster as this node sees it.
#[derive(Debug)]
pub(crate) struct ClusterMetrics {
    counters: [(IntCounter, Figure); COUNTERS.len()],
    gauges: [(IntGauge, Figure); GAUGES.len()],
    members: IntGaugeVec,
    member_changes: IntCounterVec,
    link_changes: IntCounterVec,
    caught_up: IntGauge,
    leader: IntGaugeVec,
    term: IntGaugeVec,
    peer_up: IntGaugeVec,
    peer_rtt: GaugeVec,
    peer_lag: GaugeVec,
    peer_clock_offset: GaugeVec,
    peer_unacked: IntGaugeVec,
    config_mismatch: IntGauge,
    clock_correction: Gauge,
    bytes: IntCounterVec,
    packets: IntCounterVec,
    probes: IntCounterVec,
    cells_moved: IntCounterVec,
    cells_refused: IntCounterVec,
    flush_lag: Gauge,
    sync_lag: Gauge,
    overshoot_bound: GaugeVec,
    overshoot_observed: GaugeVec,
    free_rights: GaugeVec,
    runway: GaugeVec,
    stranded: GaugeVec,
}

impl ClusterMetrics {
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub(crate) fn new(make: &MetricFactory) -> Self {
        ClusterMetrics {
            counters: COUNTERS.map(|(name, figure, help)| (make.counter(name, help), figure)),
            gauges: GAUGES.map(|(name, figure, help)| (make.gauge(name, help), figure)),
            members: make.gauges("tyr_cluster_members", "Nodes of the cluster as this node sees them, itself included. `state` is `up`, `degraded` (it responds, but its gRPC port cannot be reached), `suspect`, `down` or `left`.", &["state"]),
            member_changes: make.counters("tyr_cluster_member_changes_total", "Other nodes that came up, were found dead, or left.", &["to"]),
            link_changes: make.counters("tyr_cluster_link_changes_total", "Connections to other nodes that came up or went down.", &["to"]),
            caught_up: make.gauge("tyr_cluster_caught_up", "1 when this node knows the counters of the others. Until then it is not ready."),
            leader: make.gauges("tyr_cluster_leader", "1 while this node leads the `cluster` or its `region`.", &["scope"]),
            term: make.gauges("tyr_cluster_term", "Term of the lease under which this node leads a task; absent if it does not lead it.", &["task", "scope"]),
            peer_up: make.gauges("tyr_cluster_peer_up", "1 while there is a connection to the node. At most 512 nodes are listed.", &["peer"]),
            peer_rtt: make.real_gauges("tyr_cluster_peer_rtt_seconds", "Round-trip time to the node, lowest of the last eight measurements.", &["peer"]),
            peer_lag: make.real_gauges("tyr_cluster_peer_lag_seconds", "Time from sending counters to the node to its acknowledgement, highest recent value.", &["peer"]),
            peer_clock_offset: make.real_gauges("tyr_cluster_clock_offset_seconds", "The node's clock minus this node's clock.", &["peer"]),
            peer_unacked: make.gauges("tyr_cluster_peer_unacked", "Counter changes that the node has not acknowledged.", &["peer"]),
            config_mismatch: make.gauge("tyr_cluster_config_mismatch", "1 while another node's configuration file differs from this node's, else 0."),
            clock_correction: make.real_gauge("tyr_cluster_clock_correction_seconds", "Correction from this node's clock to cluster time."),
            bytes: make.counters("tyr_cluster_bytes_total", "Bytes exchanged with other nodes. `channel` is `gossip` or `link`, `direction` `sent` or `received`.", &["channel", "direction"]),
            packets: make.counters("tyr_cluster_packets_total", "Gossip datagrams.", &["direction"]),
            probes: make.counters("tyr_cluster_probes_total", "Direct gossip probes of other nodes, `answered` or `lost`; beyond 5 % lost, suspicions take 2.5 times as long.", &["outcome"]),
            cells_moved: make.counters("tyr_cluster_cells_total", "Counter values sent to and received from other nodes.", &["direction"]),
            cells_refused: make.counters("tyr_cluster_cells_refused_total", "Counter values of other nodes that this node refused: there are too many (`full`), or their window begins more than a minute ahead (`ahead`), so a clock is wrong.", &["reason"]),
            flush_lag: make.real_gauge("tyr_cluster_flush_lag_seconds", "Age of the oldest counter value that is not in the store yet."),
            sync_lag: make.real_gauge("tyr_cluster_sync_lag_seconds", "Time until all nodes know of an admission, highest measured value."),
            overshoot_bound: make.real_gauges("tyr_cluster_overshoot_bound", "Maximum overshoot of each of the 200 fullest limits except those of end users, in its unit; nano-dollars for budgets.", &["limit"]),
            overshoot_observed: make.real_gauges("tyr_cluster_overshoot_observed", "Observed overshoot of a limit in its current window.", &["limit"]),
            free_rights: make.real_gauges("tyr_cluster_free_rights", "What this node has left of its lease of a strict limit, in the limit's unit; nano-dollars for budgets.", &["limit"]),
            runway: make.real_gauges("tyr_cluster_rights_runway_seconds", "How long the lease of this node lasts at the present rate. Absent while the node does not use the limit.", &["limit"]),
            stranded: make.real_gauges("tyr_cluster_stranded_leases", "Amount of a strict limit that counts as used because failed nodes had leased it, for up to 200 limits; `user` is the sum of end users. All nodes report the same.", &["limit"]),
        }
    }

    /// Updates all metrics from a view. Call it before a scrape, not concurrently.
    pub(crate) fn observe(&self, view: &ClusterView) {
        for state in STATES {
            let many = view.members.iter().filter(|member| member.state == state);
            let gauge = self.members.with_label_values(&[state_word(state)]);
            gauge.set(i64::try_from(many.count()).unwrap_or(i64::MAX));
        }
        self.caught_up.set(i64::from(view.caught_up));
        let leads = |of: fn(&MemberView) -> bool| view.members.iter().any(|m| m.is_self && of(m));
        let cluster = self.leader.with_label_values(&["cluster"]);
        cluster.set(i64::from(leads(|member| member.leader)));
        let region = self.leader.with_label_values(&["region"]);
        region.set(i64::from(leads(|member| member.regional_leader)));
        self.term.reset();
        for term in &view.terms {
            let gauge = self.term.with_label_values(&[&term.task, &term.scope]);
            gauge.set(saturating_i64(term.term));
        }
        self.observe_peers(view);
        self.observe_limits(&view.limits);
        self.observe_stranded(view);
        let differs = |reason: &DegradedReason| {
            matches!(reason, DegradedReason::ConfigurationMismatch { .. })
        };
        let differs = view.degraded.iter().any(differs);
        self.config_mismatch.set(i64::from(differs));
        self.clock_correction.set(seconds_of(view.clock_offset_ms));
        self.observe_figures(&view.figures);
    }

    fn observe_peers(&self, view: &ClusterView) {
        self.peer_up.reset();
        self.peer_rtt.reset();
        self.peer_lag.reset();
        self.peer_clock_offset.reset();
        self.peer_unacked.reset();
        for member in view.members.iter().filter(|member| !member.is_self) {
            let label = [member.node.as_str()];
            let set = |gauges: &GaugeVec, value: Option<f64>| {
                if let Some(value) = value {
                    gauges.with_label_values(&label).set(value);
                }
            };
            let up = self.peer_up.with_label_values(&label);
            up.set(i64::from(member.link_up));
            let unacked = self.peer_unacked.with_label_values(&label);
            unacked.set(saturating_i64(member.unacked));
            set(&self.peer_rtt, member.rtt.map(|rtt| rtt.as_secs_f64()));
            set(&self.peer_lag, member.lag.map(|lag| lag.as_secs_f64()));
            set(
                &self.peer_clock_offset,
                member.clock_offset_ms.map(seconds_of),
            );
        }
    }

    fn observe_limits(&self, limits: &[LimitView]) {
        self.overshoot_bound.reset();
        self.overshoot_observed.reset();
        self.free_rights.reset();
        self.runway.reset();
        for limit in limits {
            let Some(name) = label_of(&limit.counter) else {
                continue;
            };
            let label = [name.as_str()];
            if let Some(bound) = limit.overshoot_bound {
                let gauge = self.overshoot_bound.with_label_values(&label);
                gauge.set(bound as f64);
            }
            let observed = self.overshoot_observed.with_label_values(&label);
            observed.set(limit.overshoot_observed as f64);
            if let Some(own) = limit.leases.iter().find(|lease| lease.is_self) {
                let free = self.free_rights.with_label_values(&label);
                free.set(own.free as f64);
                if let Some(runway) = own.runway() {
                    let gauge = self.runway.with_label_values(&label);
                    gauge.set(runway.as_secs_f64());
                }
            }
        }
    }

    fn observe_stranded(&self, view: &ClusterView) {
        self.stranded.reset();
        let of_limits = view
            .stranded
            .chunk_by(|one, other| one.counter == other.counter);
        for lease in of_limits.take(cluster_core::view::VIEW_LIMITS).flatten() {
            // A lease is stranded if the node that holds it has failed. The stranded leases of all end users
            // form one series, which hides their names and still triggers alerts.
            let name = label_of(&lease.counter).unwrap_or_else(|| "user".to_owned());
            self.stranded
                .with_label_values(&[name])
                .add(lease.amount as f64);
        }
    }

    fn observe_figures(&self, figures: &ClusterStats) {
        for (counter, figure) in &self.counters {
            advance_to(counter, figure(figures));
        }
        for (gauge, figure) in &self.gauges {
            gauge.set(saturating_i64(figure(figures)));
        }
        let moved = [
            ("gossip", "sent", figures.gossip_bytes_sent),
            ("gossip", "received", figures.gossip_bytes_received),
            ("link", "sent", figures.link_bytes_sent),
            ("link", "received", figures.link_bytes_received),
        ];
        for (channel, direction, total) in moved {
            let labels = [channel, direction];
            advance_to(&self.bytes.with_label_values(&labels), total);
        }
        let directions = [
            ("sent", figures.gossip_packets_sent, figures.cells_sent),
            (
                "received",
                figures.gossip_packets_received,
                figures.cells_received,
            ),
        ];
        for (direction, packets, cells) in directions {
            advance_to(&self.packets.with_label_values(&[direction]), packets);
            advance_to(&self.cells_moved.with_label_values(&[direction]), cells);
        }
        let refused = [
            ("full", figures.cells_refused),
            ("ahead", figures.cells_ahead),
        ];
        for (reason, total) in refused {
            advance_to(&self.cells_refused.with_label_values(&[reason]), total);
        }
        let probes = [
            ("answered", figures.probes_answered),
            ("lost", figures.probes_lost),
        ];
        for (outcome, total) in probes {
            advance_to(&self.probes.with_label_values(&[outcome]), total);
        }
        let changes = [
            ("up", figures.members_up),
            ("down", figures.members_down),
            ("left", figures.members_left),
        ];
        for (to, total) in changes {
            advance_to(&self.member_changes.with_label_values(&[to]), total);
        }
        for (to, total) in [("up", figures.links_up), ("down", figures.links_down)] {
            advance_to(&self.link_changes.with_label_values(&[to]), total);
        }
        self.flush_lag.set(figures.flush_lag.as_secs_f64());
        self.sync_lag.set(figures.sync_lag.as_secs_f64());
    }
}

fn seconds_of(millis: i64) -> f64 {
    let length = Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
    if millis < 0 { -length } else { length }
}

/// Returns the `limit` label of a counter; `None` for the limit of an end user, because anybody may read
/// the metrics.
fn label_of(counter: &CounterId) -> Option<String> {
    (!matches!(counter.scope, ScopeKind::User | ScopeKind::Person))
        .then(|| counter.without_generation().to_string())
}

/// Returns the name of a member state, as in the label `state`.
pub fn state_word(state: MemberState) -> &'static str {
    match state {
        MemberState::Up => "up",
        MemberState::Degraded => "degraded",
        MemberState::Suspect => "suspect",
        MemberState::Down => "down",
        MemberState::Left => "left",
    }
}
