//! How many nodes apply a write.
//!
//! The response to a write waits at most two seconds for the other nodes, and
//! never delays the next write. The number of waiting writes is bounded; beyond
//! that, the response has the number of nodes at that moment.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::view::AppliedOn;
use http::{HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use super::ClusterBackend;
use crate::AdminContext;

/// Maximum wait for the other nodes.
const PATIENCE: Duration = Duration::from_secs(2);

/// Maximum number of writes that wait for the other nodes: each holds a thread.
pub(crate) const WAITERS: usize = 3;

/// A change that the other nodes have to apply.
#[derive(Clone, Debug)]
pub(crate) enum PropagatedChange {
    /// Everything up to this revision.
    Revision(u64),
    /// The refusal of the keys with these hashes.
    Revoked(Vec<String>),
}

/// How many of the nodes apply a change, as `2/3`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "String", inline)]
pub(crate) struct AppliedCount(AppliedOn);

impl AppliedCount {
    /// This node, without a cluster.
    const HERE: AppliedCount = AppliedCount(AppliedOn { on: 1, of: 1 });
}

/// The same value for responses without a body.
const HEADER: HeaderName = HeaderName::from_static("x-tyr-applied-on");

impl AppliedCount {
    /// The value as a header of the response.
    pub(crate) fn header(self) -> [(HeaderName, HeaderValue); 1] {
        let text = HeaderValue::from_str(&self.to_string());
        let text = text.unwrap_or(HeaderValue::from_static(""));
        [(HEADER, text)]
    }
}

impl fmt::Display for AppliedCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.on, self.0.of)
    }
}

impl Serialize for AppliedCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl PropagatedChange {
    /// Blocks until all nodes apply the change, or for `at_most`.
    fn wait(&self, cluster: &dyn ClusterBackend, at_most: Duration) -> AppliedOn {
        match self {
            PropagatedChange::Revision(revision) => cluster.wait_applied(*revision, at_most),
            PropagatedChange::Revoked(hashes) => {
                let until = gateway_net::clock::monotonic() + at_most;
                let reached = hashes.iter().map(|hash| {
                    let left = until.saturating_duration_since(gateway_net::clock::monotonic());
                    cluster.wait_revoked(hash, left)
                });
                reached.min_by_key(|reached| reached.on).unwrap_or_default()
            }
        }
    }
}

impl AdminContext {
    /// Returns how many nodes apply a write of this node. Waits until all do, or
    /// for `PATIENCE`.
    pub(crate) async fn wait_applied(&self, revision: u64) -> AppliedCount {
        let spread = PropagatedChange::Revision(revision);
        self.wait_applied_since(gateway_net::clock::monotonic(), spread)
            .await
    }

    /// The same for any change that has waited since `begun`.
    pub(crate) async fn wait_applied_since(
        &self,
        begun: Instant,
        spread: PropagatedChange,
    ) -> AppliedCount {
        let Some(cluster) = self.state.cluster.clone() else {
            return AppliedCount::HERE;
        };
        let turn = Arc::clone(&self.propagation_permits).acquire_owned();
        let turn = tokio::time::timeout_at((begun + PATIENCE).into(), turn).await;
        let Ok(Ok(turn)) = turn else {
            return AppliedCount(spread.wait(cluster.as_ref(), Duration::ZERO));
        };
        let wait = move || {
            let left = PATIENCE.saturating_sub(begun.elapsed());
            let reached = spread.wait(cluster.as_ref(), left);
            drop(turn);
            reached
        };
        let reached = tokio::task::spawn_blocking(wait).await;
        AppliedCount(reached.unwrap_or_default())
    }
}
