//! `POST /api/limits/opening-balance`.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::file::Money;
use gateway_config::live::LiveConfig;
use gateway_proxy::limit_status::LimitStanding;
use policy::{NanoUsd, TimeZone};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::budget_count::{
    ChangedPart, SERVED_MODEL, book_opening_balance, covers_record, spend_query,
};
use crate::cluster::AppliedCount;
use crate::input::parse;
use crate::response::ApiError;
use crate::{AdminContext, display, limit_status, limits, reports, run_blocking};

/// Spend that a budget should count in its current period, besides what Tyr has recorded.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OpeningBalanceRequest {
    /// The `id` of the budget in `GET /api/limits`.
    limit: String,
    /// US dollars. Replaces an earlier opening balance of this period. Default: the recorded spend of
    /// the period that the budget has not counted.
    amount_usd: Option<Money>,
}

/// A budget with its new opening balance.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct OpeningBalanceResponse {
    /// The budget's `id`.
    limit: String,
    /// The opening balance in US dollars.
    amount_usd: String,
    /// How many of the live nodes apply the change, such as `2/3`.
    applied_on: AppliedCount,
    /// The state of the budget on this node. `used` includes the opening balance.
    standing: Vec<LimitStanding>,
}

pub(crate) async fn set(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Json<OpeningBalanceResponse>, ApiError> {
    let OpeningBalanceRequest { limit, amount_usd } = parse(&body)?;
    let services = shared.state.services.clone();
    let services = services.ok_or_else(|| ApiError::unavailable("this node records no usage"))?;
    let amount = match amount_usd {
        Some(Money(text)) => NanoUsd::from_decimal(text.trim().trim_start_matches('$'))
            .map_err(|error| ApiError::invalid(format!("amount_usd: {error}")))?,
        None => uncounted_spend(&shared, &limit).await?,
    };
    let id = limit.clone();
    let revision = shared.change(move |entities| {
        let stored = entities
            .service()?
            .set_opening_balance(&id, amount, &caller.actor());
        let (revision, charge) = stored.map_err(limits::refusal)?;
        book_opening_balance(&services, charge);
        Ok::<_, ApiError>(revision)
    });
    let revision = revision.await??;
    // Other nodes compute leases of strict budgets from the store, so the balance must be there.
    flush_records(&shared).await?;
    let applied_on = shared.wait_applied(revision).await;
    let live = shared.state.live.load();
    Ok(Json(OpeningBalanceResponse {
        standing: limit_status::find(&live.policy, &limit, shared.state.clock.now()),
        amount_usd: amount.to_decimal(),
        limit,
        applied_on,
    }))
}

/// Returns the recorded spend of a budget's period, minus the requests that the budget has already counted.
async fn uncounted_spend(shared: &AdminContext, id: &str) -> Result<NanoUsd, ApiError> {
    let live = shared.state.live.load_full();
    let now = shared.state.clock.now();
    // Read the counter before the records, so that a request that ends in between counts twice rather than
    // never.
    let budget = gateway_entities::budget_balance(&live, id, now).map_err(limits::refusal)?;
    flush_records(shared).await?;
    let mut query = spend_query(&live.policy, &budget.counter, budget.period, now);
    let models = live
        .policy
        .limit(&budget.counter, now)
        .and_then(|limit| limit.models);
    if models.is_some() {
        query.group_by = SERVED_MODEL.to_vec();
    }
    let report = reports::read(shared, &query, TimeZone::UTC).await?;
    let recorded = models.map_or(report.total.cost_nano_usd, |models| {
        let covered = report.data.iter().filter(|row| {
            let (provider, model) = (row.value_of("provider"), row.value_of("model"));
            covers_record(&live.policy, &models, provider, model)
        });
        covered.map(|row| row.totals.cost_nano_usd).sum()
    });
    let uncounted = recorded.saturating_sub(budget.of_requests.0);
    if let Some(gaps) = report.coverage.explanation() {
        let message = format!(
            "give an amount: the earlier spend is at least {}, but {gaps}",
            display::money(uncounted)
        );
        return Err(ApiError::conflict("incomplete", message));
    }
    Ok(NanoUsd(uncounted))
}

/// Waits until the store has the usage records of this node.
pub(crate) async fn flush_records(shared: &AdminContext) -> Result<(), ApiError> {
    let Some(services) = shared.state.services.clone() else {
        return Ok(());
    };
    let flushed = shared.read(move || services.recorder.flush()).await?;
    flushed.map_err(|error| ApiError::unavailable(error.to_string()))
}

/// Charges the budgets that are new since `before` with what their owners have already spent. Returns a
/// warning if the count is late or incomplete.
pub(crate) async fn count_new_budgets(
    shared: &AdminContext,
    before: Arc<LiveConfig>,
    part: ChangedPart,
) -> Option<String> {
    let counter = shared.state.budgets.clone()?;
    let counted = run_blocking(move || counter.count_since(&before, &part));
    counted.await.ok()?
}
