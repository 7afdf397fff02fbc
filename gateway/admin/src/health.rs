//! `/livez`, `/readyz`, `/metrics` and `POST /api/drain`.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster::ClusterView;
use gateway_telemetry::readiness::Degraded;
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use crate::auth::AdminCaller;
use crate::{AdminContext, mcp_health, provider_health};

/// The state of a draining node.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Draining")]
pub(crate) struct DrainResponse {
    draining: bool,
    /// Requests in flight.
    in_flight: u64,
}

/// Responds as long as the process and this thread run. Dependencies are not checked, because their failure
/// must not restart the process.
pub(crate) async fn livez() -> &'static str {
    "ok"
}

/// Returns 200 while the node accepts traffic, even if it is degraded.
pub(crate) async fn readyz(State(shared): State<AdminContext>) -> Response {
    let readiness = &shared.state.readiness;
    let health = shared.health();
    let reasons = readiness.reasons();
    let status = if reasons.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let degraded: Vec<_> = Degraded::ALL
        .into_iter()
        .filter(|part| readiness.is_degraded(*part))
        .map(Degraded::as_str)
        .collect();
    let mut body = json!({
        "ready": reasons.is_empty(),
        "draining": readiness.is_draining(),
        "reasons": reasons,
        "degraded": degraded,
    });
    if let Some(cluster) = &shared.state.cluster {
        body["members"] = json!(concerned(&cluster.view()));
        for warning in health.warnings.iter().filter(|it| !it.nodes.is_empty()) {
            body["members"][&warning.reason] = warning.nodes.len().into();
        }
    }
    // `/readyz` needs no token, so it reports only counts of conditions, and no names.
    let mut counts = BTreeMap::<String, usize>::new();
    for condition in shared.conditions(&health) {
        *counts.entry(condition.reason).or_default() += 1;
    }
    if !counts.is_empty() {
        body["conditions"] = json!(counts);
    }
    (status, Json(body)).into_response()
}

/// Counts the members that each degraded reason affects. `/readyz` needs no token, so their names are only
/// in `GET /api/cluster`.
fn concerned(view: &ClusterView) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for reason in &view.degraded {
        let members = reason.nodes().len();
        if members > 0 {
            *counts.entry(reason.as_str()).or_default() += members;
        }
    }
    counts
}

/// Renders all metrics after an update from the store and the cluster.
pub(crate) async fn metrics(State(shared): State<AdminContext>) -> Response {
    let readiness = &shared.state.readiness;
    let conditions = shared.conditions(&shared.health());
    let observed = shared.state.cluster.as_ref().map(|cluster| cluster.view());
    if let Some(view) = observed {
        shared.state.metrics.observe_cluster(&view);
    }
    let parts = Degraded::ALL.map(|part| (part.as_str(), readiness.is_degraded(part)));
    let metrics = &shared.state.metrics;
    let (live, now) = (shared.state.live.load_full(), shared.state.clock.now());
    metrics.observe_budgets(
        &live.policy,
        &live.counters,
        now,
        live.max_teams_in_metrics.is_some(),
    );
    let had_requests = |provider: &str, model: &str| metrics.series(provider, model).has_requests();
    let retirements = live.retiring(had_requests).filter_map(|it| {
        let day = policy::Timestamp::from_date(it.day)?;
        Some(([it.provider, it.model], day))
    });
    metrics.prices().set_delisted(live.pricing.delisted.len());
    metrics.prices().set_retirements(retirements);
    metrics.sites().observe(&shared.site_overviews());
    if let Some(site) = shared.site() {
        metrics
            .sites()
            .observe_own_site(&site.status(), site.unsent_records());
    }
    let providers = provider_health::all(&live, now);
    metrics.observe_upstreams(
        provider_health::avoided(&providers),
        provider_health::loads(&providers),
    );
    let servers = shared.state.mcp.status();
    metrics.observe_mcp_servers(servers.iter().map(mcp_health::sample));
    metrics.observe_readiness(readiness.wants_traffic(), parts);
    metrics.observe_conditions(conditions.iter().map(|condition| {
        let provider = condition.provider().unwrap_or_default();
        [condition.kind.as_str(), condition.reason.as_str(), provider]
    }));
    let content_type = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], metrics.render()).into_response()
}

/// Makes `/readyz` fail, so that load balancers stop sending traffic. The node
/// still serves requests; the caller waits until `in_flight` is zero and then
/// ends the process.
pub(crate) async fn drain(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Json<DrainResponse> {
    shared.state.readiness.start_draining();
    if let Some(cluster) = &shared.state.cluster {
        cluster.drain();
    }
    shared.note("drain", &caller).await;
    Json(DrainResponse {
        draining: true,
        in_flight: shared.state.metrics.in_flight_now(),
    })
}

impl AdminContext {
    /// Updates metrics and readiness from the store, the cluster and the configuration.
    pub(crate) fn refresh(&self) {
        let status = (self.state.store_status)();
        self.state.metrics.observe_usage(status);
        let readiness = &self.state.readiness;
        readiness.set_degraded(Degraded::Store, !status.store_ok);
        readiness.set_degraded(Degraded::StoreDamaged, status.store_damaged);
        readiness.set_degraded(Degraded::UsageFile, !status.journal_ok);
        readiness.set_degraded(Degraded::DiskLow, status.is_disk_low);
        if let Some(cluster) = &self.state.cluster {
            let view = cluster.view();
            let stalled = cluster.is_stalled();
            if stalled && !readiness.is_degraded(Degraded::ClusterStalled) {
                tracing::error!("thread tyr-cluster does not respond: the node is not ready");
            }
            readiness.set_degraded(Degraded::ClusterStalled, stalled);
            readiness.set_catching_up(!view.caught_up);
            let holds = |part: Degraded| {
                let mut reasons = view.degraded.iter();
                reasons.any(|reason| reason.as_str() == part.as_str())
            };
            for part in Degraded::OF_CLUSTER {
                readiness.set_degraded(part, holds(part));
            }
            if holds(Degraded::Store) {
                readiness.set_degraded(Degraded::Store, true);
            }
        }
        readiness.set_degraded(
            Degraded::Hub,
            self.site().is_some_and(|site| !site.status().is_connected),
        );
        let has_all_entities = self.state.live.load().has_all_entities();
        readiness.set_degraded(Degraded::Entities, !has_all_entities);
        let issuer_keys = self.state.live.load().token_keys();
        readiness.set_degraded(
            Degraded::Jwks,
            issuer_keys.iter().any(|keys| keys.is_empty()),
        );
    }
}
