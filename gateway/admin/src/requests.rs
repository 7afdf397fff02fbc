//! `GET /api/requests`, `GET /api/usage` and `GET /api/usage/latency`: the search of single requests.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::{AttemptDetails, RequestFilter, RequestOutcome, UsageRecord};
use policy::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::input::ApiQuery;
use crate::paging::page_size;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{self, ReportQuery};
use crate::{AdminContext, display, usage};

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
    /// The attempts of the samples of all periods, including those of failed requests.
    #[serde(default)]
    pub(crate) models: Vec<ModelAttempts>,
}

/// The attempts sent to one model, even if another model finally served the request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ModelAttempts {
    pub(crate) provider: String,
    pub(crate) model: String,
    pub(crate) attempts: u64,
    /// The attempts that failed through no fault of the request.
    pub(crate) failed: u64,
    /// Percentiles of the time to the first token or whole response, for attempts that did not fail.
    pub(crate) response_ms: Option<[u64; 3]>,
}

/// For each provider and model: the number of failed attempts, and the durations of the other attempts.
#[derive(Default)]
struct AttemptTimes(BTreeMap<(String, String), (u64, Vec<u64>)>);

impl AttemptTimes {
    fn add(&mut self, record: &UsageRecord) {
        let steps = display::steps(record).into_iter();
        let mut attempts = steps.filter_map(|it| Some((it.attempt?, it.ms))).peekable();
        while let Some((attempt, ms)) = attempts.next() {
            let has_failed = match attempts.peek() {
                Some(_) => attempt.outcome != AttemptDetails::ANSWERED,
                None => record.outcome() == RequestOutcome::Failed,
            };
            let model = attempt.model_served.unwrap_or(attempt.model);
            let (failed, times) = self.0.entry((attempt.provider, model)).or_default();
            if has_failed {
                *failed += 1;
            } else {
                times.push(ms);
            }
        }
    }

    fn into_models(self) -> Vec<ModelAttempts> {
        let models = self.0.into_iter();
        Vec::from_iter(
            models.map(|((provider, model), (failed, times))| ModelAttempts {
                provider,
                model,
                attempts: failed + times.len() as u64,
                failed,
                response_ms: percentiles(times),
            }),
        )
    }
}

/// The 50th, 95th and 99th percentiles; null without requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PeriodLatency {
    from: String,
    /// The size of the sample, at most 1,000.
    samples: usize,
    pub(crate) first_byte_ms: Option<[u64; 3]>,
    /// The time to the first generated output, for the streams in the sample.
    pub(crate) first_token_ms: Option<[u64; 3]>,
    pub(crate) duration_ms: Option<[u64; 3]>,
}

pub(crate) async fn latency(
    State(shared): State<AdminContext>,
    ApiQuery(query): ApiQuery<LatencyQuery>,
) -> Result<Json<LatencyReport>, ApiError> {
    let query = ReportQuery {
        from: query.from,
        to: query.to,
        every: query.every,
        timezone: query.timezone,
        ..ReportQuery::default()
    };
    let (mut data, mut attempts) = (Vec::new(), AttemptTimes::default());
    let periods = query.resolve(shared.state.clock.now())?.periods;
    let wanted = periods.clone();
    let samples = usage::read(&shared, move |reader| reader.sample(&wanted)).await?;
    for (period, mut sample) in periods.into_iter().zip(samples) {
        let from = period.start.to_rfc3339();
        sample.iter().for_each(|record| attempts.add(record));
        sample.retain(|it| it.outcome() == RequestOutcome::Succeeded && it.first_byte_ms.is_some());
        data.push(PeriodLatency {
            from,
            samples: sample.len(),
            first_byte_ms: percentiles(sample.iter().filter_map(|it| it.first_byte_ms).collect()),
            first_token_ms: percentiles(
                sample
                    .iter()
                    .filter_map(|it| it.details.as_ref()?.first_token_ms)
                    .collect(),
            ),
            duration_ms: percentiles(sample.iter().map(|it| it.duration_ms).collect()),
        });
    }
    let models = attempts.into_models();
    Ok(Json(LatencyReport { data, models }))
}

/// Returns the 50th, 95th and 99th percentiles by the nearest-rank method.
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
