//! Readiness of the node, and the reasons why it is degraded.
//!
//! Atomics only: start-up, drain and the admin API write them, `/readyz` reads
//! them. A degraded node stays ready, unless another node has its name or its
//! key, or its cluster thread does not respond.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// A reason why the node is degraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Degraded {
    /// The store accepts no writes; usage records wait in `data_dir`.
    Store,
    /// The files of the database are corrupt.
    StoreDamaged,
    /// The disk accepts no usage records; they go to the store or wait.
    UsageFile,
    /// The last change of the configuration was refused; the previous one is in use.
    Configuration,
    /// A configuration item in the store refers to something that this node does not have, or conflicts with
    /// the node's configuration file.
    Entities,
    /// No other node of the cluster is reachable.
    Peers,
    /// Another node responds, but its gRPC port is unreachable.
    StreamsBlocked,
    /// Another live node has this node's name.
    NameTaken,
    /// This node's `data_dir` was copied, and a live process that started earlier uses the same node key.
    KeyTaken,
    /// This node's `data_dir` was copied, and a live process that started later uses the same node key.
    KeyShared,
    /// Another node has a different configuration file.
    ConfigurationMismatch,
    /// Nodes are unreachable: `cluster.partition` decides how limits apply.
    Partition,
    /// Most other nodes and the store are unreachable. The others may have
    /// reassigned this node's quotas.
    Isolated,
    /// Nodes that do not have the cluster's secret use the cluster's store.
    ForeignHeartbeats,
    /// Other nodes run a version before 0.5.
    OutdatedNodes,
    /// Nodes with the secret of the cluster use another database, and are refused.
    OtherDatabase,
    /// This node has no cluster, and another node serves from its database.
    DatabaseInUse,
    /// The cluster has reached a built-in size limit, and ignores what exceeds it.
    BoundReached,
    /// This node keeps admitting requests that a slow peer has not confirmed.
    UnconfirmedAdmissions,
    /// The clock of a node is off.
    ClockSkew,
    /// The other nodes have more counters than this node can keep.
    TooManyCells,
    /// Discovery returns no node of this cluster, not even this one.
    Discovery,
    /// The thread that talks to the other nodes does not respond.
    ClusterStalled,
    /// This edge site has no connection to its hub.
    Hub,
    /// The node has no keys of the issuer of user tokens, so it refuses every token.
    Jwks,
    /// The disk of `data_dir` is nearly full.
    DiskLow,
}

impl Degraded {
    /// All reasons, in the order in which they are listed.
    pub const ALL: [Degraded; 26] = [
        Degraded::Store,
        Degraded::StoreDamaged,
        Degraded::UsageFile,
        Degraded::Configuration,
        Degraded::Entities,
        Degraded::Peers,
        Degraded::StreamsBlocked,
        Degraded::NameTaken,
        Degraded::KeyTaken,
        Degraded::KeyShared,
        Degraded::ConfigurationMismatch,
        Degraded::Partition,
        Degraded::Isolated,
        Degraded::ForeignHeartbeats,
        Degraded::OutdatedNodes,
        Degraded::OtherDatabase,
        Degraded::DatabaseInUse,
        Degraded::BoundReached,
        Degraded::UnconfirmedAdmissions,
        Degraded::ClockSkew,
        Degraded::TooManyCells,
        Degraded::Discovery,
        Degraded::ClusterStalled,
        Degraded::Hub,
        Degraded::Jwks,
        Degraded::DiskLow,
    ];

    /// The reasons that are derived from the cluster's view, and not set by the node itself.
    pub const OF_CLUSTER: [Degraded; 16] = [
        Degraded::Peers,
        Degraded::StreamsBlocked,
        Degraded::NameTaken,
        Degraded::KeyTaken,
        Degraded::KeyShared,
        Degraded::ConfigurationMismatch,
        Degraded::Partition,
        Degraded::Isolated,
        Degraded::ForeignHeartbeats,
        Degraded::OutdatedNodes,
        Degraded::OtherDatabase,
        Degraded::BoundReached,
        Degraded::UnconfirmedAdmissions,
        Degraded::ClockSkew,
        Degraded::TooManyCells,
        Degraded::Discovery,
    ];

    /// The name in `/readyz` and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Degraded::Store => "store",
            Degraded::StoreDamaged => "store_damaged",
            Degraded::UsageFile => "usage_file",
            Degraded::Configuration => "configuration",
            Degraded::Entities => "entities",
            Degraded::Peers => "peers",
            Degraded::StreamsBlocked => "streams_blocked",
            Degraded::NameTaken => "name_taken",
            Degraded::KeyTaken => "key_taken",
            Degraded::KeyShared => "key_shared",
            Degraded::ConfigurationMismatch => "configuration_mismatch",
            Degraded::Partition => "partition",
            Degraded::Isolated => "isolated",
            Degraded::ForeignHeartbeats => "foreign_heartbeats",
            Degraded::OutdatedNodes => "outdated_nodes",
            Degraded::OtherDatabase => "other_database",
            Degraded::DatabaseInUse => "database_in_use",
            Degraded::BoundReached => "bound_reached",
            Degraded::UnconfirmedAdmissions => "unconfirmed_admissions",
            Degraded::ClockSkew => "clock_skew",
            Degraded::TooManyCells => "too_many_cells",
            Degraded::Discovery => "discovery",
            Degraded::ClusterStalled => "cluster_stalled",
            Degraded::Hub => "hub",
            Degraded::Jwks => "jwks",
            Degraded::DiskLow => "disk_low",
        }
    }

    fn bit(self) -> u32 {
        1 << self as u8
    }
}

/// Whether the node is ready, draining or degraded. By default it is none of these.
#[derive(Debug, Default)]
pub struct Readiness {
    ready: AtomicBool,
    draining: AtomicBool,
    /// True until the node knows the counts of the other nodes.
    catching_up: AtomicBool,
    degraded: AtomicU32,
}

impl Readiness {
    /// Sets whether the configuration is loaded and the listeners are open.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }

    /// Sets whether the node still has to learn the counts of the other nodes.
    /// Until it has, the data port serves no request.
    pub fn set_catching_up(&self, catching_up: bool) {
        self.catching_up.store(catching_up, Ordering::Release);
    }

    /// Returns true until the node knows the counts of the other nodes. Each
    /// request calls this; a relaxed load is enough, as the counts are atomics of
    /// their own.
    pub fn is_catching_up(&self) -> bool {
        self.catching_up.load(Ordering::Relaxed)
    }

    /// Marks the node as draining. This cannot be undone.
    pub fn start_draining(&self) {
        self.draining.store(true, Ordering::Release);
    }

    /// Returns true if the node is draining.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    /// Returns true if the node is ready for traffic.
    pub fn wants_traffic(&self) -> bool {
        self.reasons().is_empty()
    }

    /// Sets or clears one reason for being degraded.
    pub fn set_degraded(&self, reason: Degraded, is_active: bool) {
        if is_active {
            self.degraded.fetch_or(reason.bit(), Ordering::AcqRel);
        } else {
            self.degraded.fetch_and(!reason.bit(), Ordering::AcqRel);
        }
    }

    /// Returns true if this reason applies.
    pub fn is_degraded(&self, reason: Degraded) -> bool {
        self.degraded.load(Ordering::Acquire) & reason.bit() != 0
    }

    /// Reasons why the node is not ready; empty if it is.
    pub fn reasons(&self) -> Vec<&'static str> {
        let starting = !self.ready.load(Ordering::Acquire);
        let reasons = [
            (starting, "starting"),
            (self.is_catching_up(), "catching_up"),
            // Two nodes with one name cannot be distinguished; the later one waits.
            (self.is_degraded(Degraded::NameTaken), "name_taken"),
            (self.is_degraded(Degraded::KeyTaken), "key_taken"),
            (
                self.is_degraded(Degraded::DatabaseInUse),
                Degraded::DatabaseInUse.as_str(),
            ),
            // A node whose cluster thread is stalled exchanges no usage with the other nodes, so it cannot
            // enforce limits.
            (
                self.is_degraded(Degraded::ClusterStalled),
                Degraded::ClusterStalled.as_str(),
            ),
            (self.is_draining(), "draining"),
        ];
        reasons
            .into_iter()
            .filter_map(|(holds, reason)| holds.then_some(reason))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runbook_has_every_reason() {
        let runbook = include_str!("../../../docs/runbook.md");
        let parts = Degraded::ALL.map(Degraded::as_str);
        for reason in parts.iter().chain(&["starting", "catching_up", "draining"]) {
            let entry = |line: &str| line.starts_with('#') && line.contains(&format!("`{reason}`"));
            assert!(runbook.lines().any(entry), "{reason}");
        }
    }

    #[test]
    fn what_keeps_a_node_from_traffic() {
        let readiness = Readiness::default();
        assert_eq!(readiness.reasons(), ["starting"]);
        readiness.set_ready(true);
        assert!(readiness.wants_traffic());
        for reason in Degraded::ALL {
            readiness.set_degraded(reason, true);
            let keeps = [
                Degraded::NameTaken,
                Degraded::KeyTaken,
                Degraded::DatabaseInUse,
                Degraded::ClusterStalled,
            ];
            let keeps = keeps.contains(&reason);
            assert_eq!(readiness.wants_traffic(), !keeps, "{}", reason.as_str());
            readiness.set_degraded(reason, false);
        }
        readiness.set_catching_up(true);
        readiness.start_draining();
        assert_eq!(readiness.reasons(), ["catching_up", "draining"]);
    }
}
