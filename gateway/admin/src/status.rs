//! `GET /api/status`: the conditions that the caller may see. The console and `tyr status` show it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::UsageRecord;
use cluster_store::site_overview::SiteHealth;
use gateway_config::file::AlertKind;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_proxy::limit_status::LimitStanding;
use policy::{Limit, Snapshot, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::cluster::DegradedResponse;
use crate::conditions::{Condition, ResolvedCondition, budgets};
use crate::limit_status::StrandedAmounts;
use crate::{AdminContext, Degraded, ReadKind, provider_health, usage};

/// Maximum number of keys whose budgets are checked. Budgets of further keys appear once they refuse a
/// request.
const KEYS_CHECKED: usize = 10_000;
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// The problems that need attention. A field is empty if the caller may not read it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Status {
    /// The conditions of all nodes, as webhooks and metrics report them.
    #[serde(default)]
    pub(crate) conditions: Vec<Condition>,
    /// The latest 20 conditions that have ended within a day, since this node's start.
    #[serde(default)]
    pub(crate) resolved: Vec<ResolvedCondition>,
    /// False while reports, searches and changes are unavailable.
    pub(crate) has_store: bool,
    /// The `detail` and the `warnings` of `GET /api/cluster`.
    pub(crate) nodes: Vec<DegradedResponse>,
    /// The edge sites whose health is `degraded` or `rejected`.
    pub(crate) sites: Vec<String>,
    /// By provider: what is wrong with its endpoints and credentials.
    pub(crate) providers: BTreeMap<String, Vec<String>>,
    /// The providers that show no problem, but have not yet served a request of this node.
    #[serde(default)]
    pub(crate) unreached_providers: Vec<String>,
    /// The budgets that are spent, or have too little left for a request of the last hour.
    pub(crate) refusing_budgets: Vec<LimitStanding>,
    /// True if so many budgets have refused requests that `refusing_budgets` may omit some.
    #[serde(default)]
    pub(crate) has_unchecked_budgets: bool,
    /// Models that the price list has dropped, which are served at their last known price.
    pub(crate) delisted_models: Vec<String>,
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
    let keys = readable(AdminResource::VirtualKeys);
    let sees_providers = readable(AdminResource::Providers).is_some();
    let sees_cluster = readable(AdminResource::Cluster).is_some();
    let sees_budgets = readable(AdminResource::Limits).is_some_and(|scope| scope.is_all);
    let sees = |condition: &Condition| match condition.kind {
        AlertKind::Budget => sees_budgets,
        AlertKind::Key => keys
            .as_ref()
            .is_some_and(|scope| scope.has_key_named(&live.policy, &condition.subject)),
        AlertKind::Provider => sees_providers,
        AlertKind::Node | AlertKind::Store | AlertKind::Certificate | AlertKind::Site => {
            sees_cluster
        }
    };
    let mut conditions = shared.conditions(&health);
    // Budgets are evaluated again below, so that a raise shows at once.
    conditions.retain(|condition| condition.kind != AlertKind::Budget && sees(condition));
    let history = &shared.state.conditions.history;
    let resolved = Vec::from_iter(history.lock().resolved().filter(|it| sees(&it.condition)));
    let mut status = Status {
        conditions,
        resolved,
        has_store: !shared.state.readiness.is_degraded(Degraded::Store),
        ..Status::default()
    };
    if sees_cluster {
        status.nodes = [health.detail, health.warnings].concat();
        let sites = shared.state.hub.iter().flat_map(|hub| hub.overview());
        status.sites = sites
            .filter(|site| site.health() >= SiteHealth::Degraded)
            .map(|site| site.terms.name)
            .collect();
    }
    if sees_providers {
        status.unreached_providers = provider_health::unreached(&live, now);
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
            let since = Timestamp(
                now.0
                    .saturating_sub(budgets::REFUSAL_WINDOW.as_secs() * 1_000),
            );
            match tokio::time::timeout(
                STORE_TIMEOUT,
                usage::read_as(&shared, ReadKind::Status, move |it| {
                    it.budget_refusals(since)
                }),
            )
            .await
            {
                Ok(Ok(stored)) => {
                    status.has_unchecked_budgets =
                        stored.len() >= cluster_store::UsageLog::BUDGET_REFUSALS_MAX;
                    refusals.extend(stored);
                }
                Ok(Err(_)) => status.has_store = false,
                // A timeout does not prove that the store is down, so `has_store` stays true.
                Err(_) => {}
            }
        }
        for limit in refusing_budgets(&live.policy, &refusals, now) {
            if scope.has_limit(&live.policy, &limit.id) {
                status.conditions.push(budgets::refusing(&limit, now));
                status
                    .refusing_budgets
                    .push(LimitStanding::from(&limit.standing(now)));
            }
        }
        if status.has_unchecked_budgets {
            status
                .conditions
                .push(Condition::overflow(AlertKind::Budget));
        }
    }
    StrandedAmounts::new(&shared).add_to(&mut status.refusing_budgets);
    history.lock().date(&mut status.conditions, now);
    Json(status)
}

fn refusing_budgets(policy: &Snapshot, refusals: &[UsageRecord], now: Timestamp) -> Vec<Limit> {
    let keys: Vec<_> = policy.keys().take(KEYS_CHECKED).collect();
    let owners = policy
        .base_scopes()
        .chain(keys.iter().flat_map(|key| key.scopes()));
    let refusals = refusals.iter().filter_map(UsageRecord::refusing_limit);
    budgets::find_refusing(
        policy,
        owners.flat_map(|owner| &owner.limits),
        refusals.map(|limit| (&*limit.id, limit.needed)),
        now,
    )
}
