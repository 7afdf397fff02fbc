//! `GET /api/cluster`, `POST /api/cluster/diagnose`, and how many nodes apply a write.
//!
//! The view is that of this node and comes from memory. A diagnosis is streamed
//! while it runs. A node without a cluster reports itself as the only member.

mod forget;
mod propagation;
mod response;
mod rollout;
mod sites;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use cluster::view::AppliedOn;
use cluster::{ClusterHandle, ClusterView, Diagnosis, ForgottenLeases};
use cluster_store::StoreError;
pub use forget::ForgetResponse;
pub(crate) use forget::forget;
use futures_util::stream;
pub(crate) use propagation::{AppliedCount, PropagatedChange, WAITERS};
pub(crate) use response::cluster_response;
pub use response::{
    ClusterResponse, DegradedResponse, DiagnosisLine, Finding, LimitRightsResponse, MemberResponse,
};
use serde_json::json;
use tokio::sync::mpsc;

pub(crate) use self::rollout::rollout;
pub use self::rollout::{Rollout, RolloutMember, RolloutState};
pub use self::sites::{
    InstallationResponse, SiteDetailsResponse, SiteResponse, report_conditions_to_hub,
};
pub(crate) use self::sites::{site_details, sites};
use crate::AdminContext;
use crate::display::number;
use crate::response::{ApiError, json_lines};
use gateway_entities::current_limit;
use gateway_proxy::limit_status::amount;

/// Maximum duration of a diagnosis. Each check also has its own deadline.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(30);

/// Lines of a diagnosis that are buffered for a slow reader.
const BUFFERED_LINES: usize = 64;

/// The operations on the cluster that the admin API needs.
pub trait ClusterBackend: Send + Sync {
    /// The cluster as this node sees it.
    fn view(&self) -> Arc<ClusterView>;
    /// Returns how many nodes have applied all changes up to `revision`. Blocks until all nodes have, or
    /// for `at_most`.
    fn wait_applied(&self, revision: u64, at_most: Duration) -> AppliedOn;
    /// Returns how many nodes refuse the key with this hash. Blocks like `wait_applied`.
    fn wait_revoked(&self, hash: &str, at_most: Duration) -> AppliedOn;
    /// Tests the connections to every member.
    fn diagnose(&self) -> Receiver<Diagnosis>;
    /// Releases the parts of strict limits that a failed node still holds (its stranded leases). Blocks.
    ///
    /// # Errors
    /// The store is unavailable.
    fn forget(&self, node: &str) -> Result<ForgottenLeases, StoreError>;
    /// Announces to the other nodes that this one is draining.
    fn drain(&self);
    /// Returns true if the cluster thread does not respond. The cluster view is then out of date.
    fn is_stalled(&self) -> bool;
}

impl ClusterBackend for ClusterHandle {
    fn view(&self) -> Arc<ClusterView> {
        ClusterHandle::view(self)
    }

    fn wait_applied(&self, revision: u64, at_most: Duration) -> AppliedOn {
        ClusterHandle::wait_applied(self, revision, at_most)
    }

    fn wait_revoked(&self, hash: &str, at_most: Duration) -> AppliedOn {
        ClusterHandle::wait_revoked(self, hash, at_most)
    }

    fn diagnose(&self) -> Receiver<Diagnosis> {
        ClusterHandle::diagnose(self)
    }

    fn forget(&self, node: &str) -> Result<ForgottenLeases, StoreError> {
        self.leases().forget(node)
    }

    fn drain(&self) {
        ClusterHandle::drain(self);
    }

    fn is_stalled(&self) -> bool {
        ClusterHandle::is_stalled(self)
    }
}

/// The cluster as this node sees it.
pub(crate) async fn show(State(shared): State<AdminContext>) -> Json<ClusterResponse> {
    let mut cluster = shared.health();
    let (live, now) = (shared.state.live.load(), shared.state.clock.now());
    // The cluster thread sees a limit's new amount only at the limit's next request, so read it from the
    // configuration.
    for shown in &mut cluster.limits {
        let id = shown.id.parse().ok();
        if let Some(limit) = id.and_then(|id| current_limit(&live.policy, &id, now)) {
            shown.limit = amount(limit.id.unit, limit.amount_at(now));
        }
    }
    let fill = |it: &response::ClusterLimitResponse| {
        number(&it.total) as f64 / number(&it.limit).max(1) as f64
    };
    cluster.limits.sort_by(|a, b| fill(b).total_cmp(&fill(a)));
    Json(cluster)
}

/// Streams one line of JSON for each finding. The last line says if all checks were made.
pub(crate) async fn diagnose(State(shared): State<AdminContext>) -> Result<Response, ApiError> {
    // Each running diagnosis occupies a thread, so only one may run.
    let turn = Arc::clone(&shared.diagnosis_permit).try_acquire_owned();
    let busy = |_| {
        ApiError::conflict(
            "busy",
            "a diagnosis is running; try again when it has ended",
        )
    };
    let turn = turn.map_err(busy)?;
    let (sender, lines) = mpsc::channel(BUFFERED_LINES);
    let cluster = shared.state.cluster.clone();
    match cluster {
        Some(cluster) => {
            tokio::task::spawn_blocking(move || {
                let until = gateway_net::clock::monotonic() + DIAGNOSIS_TIMEOUT;
                stream_findings(&cluster.diagnose(), &sender, until);
                drop(turn);
            });
        }
        // The channel is empty, so this send cannot fail.
        None => drop(sender.try_send(line(&DiagnosisLine::end(true, 0)))),
    }
    let body = stream::unfold(lines, async |mut lines| {
        let line = lines.recv().await?;
        Some((line, lines))
    });
    Ok(json_lines(body))
}

/// Forwards findings to `lines` until the diagnosis ends or `until` passes. Blocks. Ends early if the
/// caller disconnects or stops reading.
pub(crate) fn stream_findings(
    findings: &Receiver<Diagnosis>,
    lines: &mpsc::Sender<Bytes>,
    until: Instant,
) {
    let runtime = tokio::runtime::Handle::current();
    let send = |content| {
        let sending = tokio::time::timeout_at(until.into(), lines.send(content));
        matches!(runtime.block_on(sending), Ok(Ok(())))
    };
    let mut failed = 0_u64;
    let is_complete = loop {
        let left = until.saturating_duration_since(gateway_net::clock::monotonic());
        match findings.recv_timeout(left) {
            Ok(finding) => {
                failed += u64::from(!finding.ok);
                if !send(line(&DiagnosisLine::Found(finding.into()))) {
                    return;
                }
            }
            Err(RecvTimeoutError::Disconnected) => break true,
            Err(RecvTimeoutError::Timeout) => break false,
        }
    };
    // The last line is sent even after the deadline, if the buffer has room.
    send(line(&DiagnosisLine::end(is_complete, failed)));
}

fn line(content: &DiagnosisLine) -> Bytes {
    Bytes::from(format!("{}\n", json!(content)))
}
