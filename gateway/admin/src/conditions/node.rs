//! The conditions of this node, and of the other nodes as it sees them.

use std::collections::BTreeSet;
use std::fmt;

use cluster::MemberView;
use cluster::view::MemberState;
use gateway_config::file::AlertKind;

use super::Condition;
use crate::cluster::{ClusterResponse, DegradedResponse, cluster_response};
use crate::display::capitalized;
use crate::{AdminContext, AdminState, Degraded};

/// The `Condition::reason` of a node that stopped responding without announcing a shutdown.
pub const NODE_DOWN: &str = "node_down";

/// The `Condition::reason` for parts of strict limits (leases) that a failed node still holds.
pub const LEASES_STRANDED: &str = "leases_stranded";

/// A webhook's failure is forgotten after this time unless it repeats. The alert may be over, or another
/// node may have sent it.
const WEBHOOK_FAILURE_KEPT: std::time::Duration = std::time::Duration::from_secs(600);

/// How long `too_many_users` lasts after the last end user that did not fit. New end users may arrive
/// rarely.
const USER_OVERFLOW_KEPT: std::time::Duration = std::time::Duration::from_secs(300);

/// The causes of a degraded node that are sent to webhooks, each with its kind of alert. Most other causes
/// only accompany `node_down` or a rollout.
const ALERTED: [(Degraded, AlertKind); 7] = [
    (Degraded::Store, AlertKind::Store),
    (Degraded::StoreDamaged, AlertKind::Store),
    (Degraded::UsageFile, AlertKind::Store),
    (Degraded::DiskLow, AlertKind::Store),
    (Degraded::Configuration, AlertKind::Node),
    (Degraded::Entities, AlertKind::Node),
    (Degraded::Jwks, AlertKind::Node),
];

/// Lets background tasks read the conditions of this node and its peers.
#[derive(Clone)]
pub struct NodeConditions(AdminContext);

impl NodeConditions {
    pub fn new(state: AdminState) -> Self {
        NodeConditions(AdminContext::new(state))
    }

    /// Returns the conditions that hold now. Reads only memory.
    pub fn current(&self) -> Vec<Condition> {
        self.0.node_conditions(&self.0.health())
    }

    /// Updates the history with the conditions of all kinds that have begun or ended since the last call.
    pub fn update_history(&self) {
        let (current, state) = (self.0.conditions(&self.0.health()), &self.0.state);
        let now = state.clock.now();
        state.conditions.history.lock().update(current, now);
    }
}

impl fmt::Debug for NodeConditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeConditions").finish_non_exhaustive()
    }
}

impl AdminContext {
    /// Returns the cluster view with the problems of this node and its peers. Reads only memory.
    pub(crate) fn health(&self) -> ClusterResponse {
        self.refresh();
        let mut health = match &self.state.cluster {
            Some(cluster) => cluster_response(&cluster.view()),
            None => ClusterResponse::alone(&self.state.node),
        };
        let problem = |reason: &str, nodes, message: &str| DegradedResponse {
            reason: reason.to_owned(),
            nodes,
            message: message.to_owned(),
        };
        let readiness = &self.state.readiness;
        for (reason, message) in [
            (
                Degraded::Store,
                "the store is unreachable or fails; the log has the cause",
            ),
            (
                Degraded::StoreDamaged,
                "the database is damaged; restore a backup",
            ),
            (
                Degraded::DatabaseInUse,
                "another node uses this database; set cluster.enabled on all of them, or give each its own",
            ),
            (
                Degraded::UsageFile,
                "the disk of data_dir is full or accepts no usage records",
            ),
            (
                Degraded::DiskLow,
                "the disk of data_dir has little room left",
            ),
            (
                Degraded::Configuration,
                "the last edit of the file was refused; the previous one stays in use",
            ),
            (
                Degraded::Entities,
                "a stored entity is unsafe or does not fit this node's file; the log names it",
            ),
            (
                Degraded::Hub,
                "this site has no connection to its hub; the log has the cause",
            ),
            (
                Degraded::Jwks,
                "workload or user tokens are refused: their issuer's keys are missing; the log has the cause",
            ),
            (
                Degraded::ClusterStalled,
                "the cluster thread does not respond: this view is out of date",
            ),
        ] {
            if readiness.is_degraded(reason)
                && !health.degraded.iter().any(|it| it == reason.as_str())
            {
                health.degraded.push(reason.as_str().to_owned());
                health
                    .detail
                    .push(problem(reason.as_str(), Vec::new(), message));
            }
        }
        let down = health.members.iter().filter(|it| it.state == "down");
        let down: Vec<String> = down.map(|it| it.node.clone()).collect();
        if !down.is_empty() {
            health.warnings.push(problem(
                NODE_DOWN,
                down,
                "no response, and no shutdown was announced",
            ));
        }
        for reason in readiness.reasons() {
            if !health.degraded.iter().any(|it| it == reason) {
                health.warnings.push(problem(
                    reason,
                    Vec::new(),
                    "this node is not ready for traffic",
                ));
            }
        }
        health
    }

    fn webhook_conditions(&self) -> Vec<Condition> {
        let (live, now) = (self.state.live.load(), self.state.clock.now());
        let mut failing = self.state.conditions.failing_webhooks.lock();
        failing.retain(|name, it| {
            now < it.retry_at.plus(WEBHOOK_FAILURE_KEPT)
                && live.alerts.iter().any(|channel| *channel.name == **name)
        });
        let conditions = failing.iter().map(|(name, failure)| {
            let text = format!("Alerts do not reach '{name}': {}.", failure.error);
            Condition::new(
                AlertKind::Node,
                "webhook_failing",
                name,
                format!("webhook {name}"),
                text,
            )
        });
        conditions.collect()
    }

    fn user_overflow(&self, node: &str) -> Option<Condition> {
        let latest = self.state.live.load().counters.users_overflowed_at()?;
        let text = format!(
            "Node {node} cannot count more end users, so new ones share the limits of one. Raise server.max_memory or governance.users.max_tracked."
        );
        (self.state.clock.now() < latest.plus(USER_OVERFLOW_KEPT)).then(|| Condition {
            nodes: vec![node.to_owned()],
            ..Condition::new(
                AlertKind::Node,
                "too_many_users",
                node,
                format!("users {node}"),
                text,
            )
        })
    }

    pub(super) fn node_conditions(&self, health: &ClusterResponse) -> Vec<Condition> {
        let problems = health.detail.iter().chain(&health.warnings);
        let mut conditions: Vec<_> = problems
            .filter(|problem| problem.reason != NODE_DOWN)
            .map(|problem| degraded(problem, &health.node))
            .collect();
        let mut holders: BTreeSet<&str> =
            health.stranded.iter().map(|lease| &*lease.node).collect();
        // Leases of a node that is no longer a member raise no condition. The cluster status still lists
        // them.
        holders.retain(|node| {
            node.starts_with("site/") || health.members.iter().any(|it| it.node == *node)
        });
        conditions.extend(holders.into_iter().map(stranded_leases));
        conditions.extend(self.webhook_conditions());
        conditions.extend(self.user_overflow(&health.node));
        if let Some(cluster) = &self.state.cluster {
            let view = cluster.view();
            let down = view
                .members
                .iter()
                .filter(|member| member.state == MemberState::Down);
            conditions.extend(down.map(node_down));
        }
        conditions
    }
}

fn degraded(problem: &DegradedResponse, own_name: &str) -> Condition {
    let DegradedResponse {
        reason,
        nodes,
        message,
    } = problem;
    let alerted = ALERTED
        .iter()
        .find(|(degraded, _)| degraded.as_str() == reason);
    let kind = alerted.map_or(AlertKind::Node, |(_, kind)| *kind);
    let id = format!("degraded {reason} {}", nodes.join(","));
    let text = capitalized(format!("{message}."));
    Condition {
        nodes: if nodes.is_empty() {
            vec![own_name.to_owned()]
        } else {
            nodes.clone()
        },
        is_silent: alerted.is_none(),
        ..Condition::new(kind, reason, "", id.trim_end().to_owned(), text)
    }
}

fn node_down(member: &MemberView) -> Condition {
    let node = &member.node;
    let id = format!("node {node} {}", member.boot);
    let text = format!("Node {node} at {} does not respond.", member.address);
    Condition {
        nodes: vec![node.clone()],
        ..Condition::new(AlertKind::Node, NODE_DOWN, node, id, text)
    }
}

fn stranded_leases(node: &str) -> Condition {
    let text =
        format!("Node {node} has left stranded leases, which count as used in strict limits.");
    Condition::new(
        AlertKind::Node,
        LEASES_STRANDED,
        node,
        format!("leases {node}"),
        text,
    )
}
