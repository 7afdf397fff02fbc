//! `GET /api/requests` and `GET /api/usage`: the search of single requests.

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::sessions::bounded_id;
use cluster_store::{RequestFilter, RequestOutcome};
use policy::TimeZone;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::input::ApiQuery;
use crate::paging::page_size;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, usage, usage_report};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestQuery {
    limit: Option<usize>,
    after: Option<String>,
    id: Option<String>,
    from: Option<String>,
    to: Option<String>,
    outcome: Option<String>,
    key: Option<String>,
    team: Option<String>,
    user: Option<String>,
    customer: Option<String>,
    provider: Option<String>,
    tag: Option<String>,
    site: Option<String>,
    session: Option<String>,
    cause: Option<String>,
    model: Option<String>,
    min_duration_ms: Option<u64>,
    min_attempts: Option<u64>,
    #[serde(default)]
    order: Order,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    #[default]
    Newest,
    Slowest,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<RequestQuery>,
) -> Result<Json<Value>, ApiError> {
    search(&shared, &scope, query, true).await
}

pub(crate) async fn list_admitted(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<RequestQuery>,
) -> Result<Json<Value>, ApiError> {
    search(&shared, &scope, query, false).await
}

fn outcome(text: &str) -> Result<RequestOutcome, ApiError> {
    let mut all = RequestOutcome::ALL.into_iter();
    all.find(|it| it.as_str().eq_ignore_ascii_case(text))
        .ok_or_else(|| {
            ApiError::invalid("outcome must be succeeded, failed, rejected, refused or cancelled")
        })
}

/// Reads a cause as the API or the console spells it: `rate_limit` or `Rate limit`.
fn cause(text: &str) -> Result<String, ApiError> {
    let cause = text.trim().to_lowercase().replace([' ', '-'], "_");
    if cause
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'))
    {
        Ok(cause)
    } else {
        Err(ApiError::invalid(
            "cause must be a reason such as rate_limit, budget or guardrail_blocked",
        ))
    }
}

async fn search(
    shared: &AdminContext,
    scope: &AccessScope,
    query: RequestQuery,
    has_refusals: bool,
) -> Result<Json<Value>, ApiError> {
    let limit = u32::try_from(page_size(query.limit)?).unwrap_or(1);
    let time = |field, text: Option<String>| {
        usage_report::time(
            shared.state.clock.now(),
            field,
            text.as_deref(),
            TimeZone::UTC,
        )
    };
    let filter = RequestFilter {
        outcome: query.outcome.as_deref().map(outcome).transpose()?,
        id: query.id.map(|id| id.trim().to_owned()),
        from: time("from", query.from)?,
        to: time("to", query.to)?,
        key: query.key,
        team: query.team,
        user: query.user,
        customer: query.customer,
        provider: query.provider,
        session: query.session.map(|id| bounded_id(id.as_bytes())),
        tags: usage_report::tag_filters(query.tag.as_deref(), query.site.as_deref())?,
        cause: query.cause.as_deref().map(cause).transpose()?,
        model: query.model,
        min_duration_ms: query.min_duration_ms,
        min_attempts: query.min_attempts,
        any_of: scope.usage_filter(),
        has_refusals,
        is_slowest_first: query.order == Order::Slowest,
        older_than: query.after,
    };
    let found = usage::read(shared, move |reader| reader.recent(&filter, limit)).await?;
    Ok(Json(json!({"data": found.records, "next": found.next})))
}
