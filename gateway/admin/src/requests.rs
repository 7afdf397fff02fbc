//! `GET /api/requests`, `GET /api/usage` and `GET /api/usage/latency`: the search of single requests.

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::{EndReason, RequestFilter};
use policy::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::display::outcome;
use crate::input::ApiQuery;
use crate::paging::page_size;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{self, ReportQuery};
use crate::{AdminContext, usage};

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
    cause: Option<String>,
    model: Option<String>,
    min_duration_ms: Option<u64>,
    min_attempts: Option<u64>,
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

/// Reads a cause as the API or the console spells it: `rate_limit` or `Rate limit`.
fn cause(text: &str) -> Result<String, ApiError> {
    let cause = text.trim().to_lowercase().replace([' ', '-'], "_");
    if cause
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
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
    let is_wanted = |end: &EndReason| {
        query
            .outcome
            .as_ref()
            .is_some_and(|it| it.eq_ignore_ascii_case(outcome(*end)))
    };
    let filter = RequestFilter {
        ends: EndReason::ALL.into_iter().filter(is_wanted).collect(),
        id: query.id.map(|id| id.trim().to_owned()),
        from: time("from", query.from)?,
        to: time("to", query.to)?,
        key: query.key,
        team: query.team,
        user: query.user,
        customer: query.customer,
        provider: query.provider,
        tags: usage_report::tag_filters(query.tag.as_deref(), query.site.as_deref())?,
        cause: query.cause.as_deref().map(cause).transpose()?,
        model: query.model,
        min_duration_ms: query.min_duration_ms,
        min_attempts: query.min_attempts,
        any_of: scope.usage_filter(),
        has_refusals,
        older_than: query.after,
    };
    if query.outcome.is_some() && filter.ends.is_empty() {
        return Err(ApiError::invalid(
            "outcome must be succeeded, failed, refused or cancelled",
        ));
    }
    let found = usage::read(shared, move |reader| reader.recent(&filter, limit)).await?;
    Ok(Json(json!({"data": found.records, "next": found.next})))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LatencyQuery {
    from: Option<String>,
    to: Option<String>,
    every: Option<String>,
    timezone: Option<String>,
}

/// The latency of successful requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LatencyReport {
    /// One entry for each period, in their order.
    pub(crate) data: Vec<PeriodLatency>,
}

/// The 50th, 95th and 99th percentiles; null without requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PeriodLatency {
    from: String,
    /// The size of the sample, at most 1,000.
    samples: usize,
    pub(crate) first_byte_ms: Option<[u64; 3]>,
    /// Until the first generated output, for the streams in the sample.
    pub(crate) first_token_ms: Option<[u64; 3]>,
    pub(crate) duration_ms: Option<[u64; 3]>,
}

pub(crate) async fn latency(
    State(shared): State<AdminContext>,
    ApiQuery(query): ApiQuery<LatencyQuery>,
) -> Result<Json<LatencyReport>, ApiError> {
    let LatencyQuery {
        from,
        to,
        every,
        timezone,
    } = query;
    let query = ReportQuery {
        from,
        to,
        every,
        timezone,
        ..ReportQuery::default()
    };
    let mut data = Vec::new();
    for period in query.resolve(shared.state.clock.now())?.periods {
        let from = period.start.to_rfc3339();
        let sample = usage::read(&shared, move |reader| reader.latencies(&period)).await?;
        data.push(PeriodLatency {
            from,
            samples: sample.len(),
            first_byte_ms: percentiles(sample.iter().map(|it| it.first_byte_ms).collect()),
            first_token_ms: percentiles(
                sample
                    .iter()
                    .filter_map(|times| times.first_token_ms)
                    .collect(),
            ),
            duration_ms: percentiles(sample.iter().map(|it| it.duration_ms).collect()),
        });
    }
    Ok(Json(LatencyReport { data }))
}

/// By the nearest rank.
fn percentiles(mut values: Vec<u64>) -> Option<[u64; 3]> {
    values.sort_unstable();
    (!values.is_empty())
        .then(|| [50, 95, 99].map(|percent| values[(values.len() * percent).div_ceil(100) - 1]))
}

#[cfg(test)]
mod tests {
    #[test]
    fn percentiles_are_values_of_the_sample() {
        for (count, expected) in [(0, None), (1, Some([1; 3])), (200, Some([100, 190, 198]))] {
            assert_eq!(super::percentiles((1..=count).rev().collect()), expected);
        }
    }
}
