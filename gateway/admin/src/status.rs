//! The health of a node, for `/readyz`, `GET /api/cluster` and `GET /api/status`, which the console shows.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use cluster::UsageRecord;
use cluster::site_overview::SiteHealth;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_proxy::limit_status::LimitStanding;
use policy::{CounterId, Limit, Snapshot, Timestamp, Unit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::cluster::{ClusterResponse, DegradedResponse, cluster_response};
use crate::scope::AccessScope;
use crate::{AdminContext, Degraded, provider_health, usage};

/// The budgets of further keys show once they have refused a request.
const KEYS_CHECKED: usize = 10_000;
const REFUSALS_FOR_MS: u64 = 3_600_000;
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// What needs attention. A part is empty if the caller may not read it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Status {
    /// False while reports, searches and changes are unavailable.
    pub(crate) has_store: bool,
    /// The `detail` and the `warnings` of `GET /api/cluster`.
    pub(crate) nodes: Vec<DegradedResponse>,
    /// The edge sites whose health is `degraded` or `rejected`.
    pub(crate) sites: Vec<String>,
    /// By provider: what is wrong with its endpoints and credentials.
    pub(crate) providers: BTreeMap<String, Vec<String>>,
    /// The budgets that are spent, or have too little left for a request of the last hour.
    pub(crate) refusing_budgets: Vec<LimitStanding>,
    /// True if so many budgets have refused requests that `refusing_budgets` may omit some.
    #[serde(default)]
    pub(crate) has_unchecked_budgets: bool,
    /// Models that the price list has dropped, which are served at their last known price.
    pub(crate) delisted_models: Vec<String>,
}

impl AdminContext {
    /// Returns the cluster with every problem of this node and of the others. Reads only memory.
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
                Degraded::UsageFile,
                "the disk of data_dir accepts no usage records",
            ),
            (
                Degraded::Configuration,
                "the last edit of the file was refused; the previous one stays in use",
            ),
            (
                Degraded::Entities,
                "a stored entity does not fit this node's file; the log names it",
            ),
            (
                Degraded::Hub,
                "this site has no connection to its hub; the log has the cause",
            ),
            (
                Degraded::Jwks,
                "user tokens are refused: their issuer's keys are missing; the log has the cause",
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
                "node_down",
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
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Json<Status> {
    let (live, now, health) = (
        shared.state.live.load_full(),
        shared.state.clock.now(),
        shared.health(),
    );
    let readable = |resource| {
        caller
            .scope(&live.policy, resource, AdminOperation::Read)
            .ok()
    };
    let mut status = Status {
        has_store: !shared.state.readiness.is_degraded(Degraded::Store),
        ..Status::default()
    };
    if readable(AdminResource::Cluster).is_some() {
        status.nodes = [health.detail, health.warnings].concat();
        let sites = shared.state.hub.iter().flat_map(|hub| hub.overview());
        status.sites = sites
            .filter(|site| site.health() >= SiteHealth::Degraded)
            .map(|site| site.terms.name)
            .collect();
    }
    if readable(AdminResource::Providers).is_some() {
        for (provider, problem) in provider_health::problems(&live, now) {
            status.providers.entry(provider).or_default().push(problem);
        }
    }
    if readable(AdminResource::Models).is_some_and(|scope| scope.is_all) {
        status.delisted_models = live.pricing.delisted.to_vec();
    }
    if let Some(scope) = readable(AdminResource::Limits) {
        let mut refusals = shared
            .state
            .services
            .as_ref()
            .map(|it| it.refusals.pending())
            .unwrap_or_default();
        if status.has_store {
            let since = Timestamp(now.0.saturating_sub(REFUSALS_FOR_MS));
            match tokio::time::timeout(
                STORE_TIMEOUT,
                usage::read(&shared, move |it| it.budget_refusals(since)),
            )
            .await
            {
                Ok(Ok(stored)) => {
                    status.has_unchecked_budgets =
                        stored.len() >= ::cluster::UsageLog::BUDGET_REFUSALS_MAX;
                    refusals.extend(stored);
                }
                Ok(Err(_)) => status.has_store = false,
                // Slow reports may hold all readers.
                Err(_) => {}
            }
        }
        status.refusing_budgets = refusing_budgets(&live.policy, &scope, &refusals, now);
    }
    Json(status)
}

/// A budget refuses before it is spent: as soon as the reservation of a request does not fit.
fn refusing_budgets(
    policy: &Snapshot,
    scope: &AccessScope,
    refusals: &[UsageRecord],
    now: Timestamp,
) -> Vec<LimitStanding> {
    let mut found = BTreeMap::new();
    let mut check = |limit: &Limit, needed: u64| {
        if limit.id.unit == Unit::Usd && !limit.shadow && scope.has_limit(policy, &limit.id) {
            let standing = limit.standing(now);
            if standing.limit.saturating_sub(standing.used) < needed {
                found.insert(standing.id_text(), LimitStanding::from(&standing));
            }
        }
    };
    let keys: Vec<_> = policy.keys().take(KEYS_CHECKED).collect();
    for owner in policy
        .base_scopes()
        .chain(keys.iter().flat_map(|key| key.scopes()))
    {
        owner.limits.iter().for_each(|limit| check(limit, 1));
    }
    for refusal in refusals.iter().filter_map(UsageRecord::refusing_limit) {
        let Ok(id) = refusal.id.parse::<CounterId>() else {
            continue;
        };
        let owner = policy.scope(id.scope, &id.entity, now);
        let limits = owner.iter().flat_map(|it| &it.limits);
        limits
            .filter(|it| it.id.without_generation() == id.without_generation())
            .for_each(|limit| check(limit, refusal.needed));
    }
    found.into_values().collect()
}
