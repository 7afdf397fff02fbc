//! `GET /api/usage` and `GET /api/usage/{request_id}`.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::sessions::SessionLog;
use cluster_store::{
    Completeness, DailyUsage, Latencies, ReconciliationQuery, RefusalSummary, RequestFilter,
    RowSink, StoreError, StoredUsage, SummaryQuery, UsageCoverage, UsageRecord, UsageSummary,
};
use policy::Timestamp;
use schemars::JsonSchema;
use serde_json::Value;

use crate::input::PathName;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, ReadKind};

/// The store is unreachable or failed. The caller may retry.
#[derive(Debug, thiserror::Error)]
#[error("cannot read usage records: {reason}")]
pub struct UsageUnavailable {
    /// The cause, for the log and the caller. Contains no secret.
    pub reason: String,
}

impl From<StoreError> for UsageUnavailable {
    fn from(error: StoreError) -> Self {
        Self {
            reason: error.to_string(),
        }
    }
}

/// One page of usage records as JSON, with the cursor for the next page.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsagePage {
    /// The records, newest first. There may be fewer than `limit` even if `next` is set.
    pub records: Vec<Value>,
    /// The `after` of the next page; `None` on the last one.
    pub next: Option<String>,
}

/// Reads usage records as JSON objects that hold a `request_id`. Called on a
/// thread that may block.
pub trait UsageReader: Send + Sync {
    /// The spend or the last use of keys, by name. Keys without usage are absent.
    fn key_usage(
        &self,
        query: cluster_store::KeyUsageQuery<'_>,
    ) -> Result<HashMap<String, u64>, UsageUnavailable>;
    /// The record of one request.
    fn record(&self, request_id: &str) -> Result<Option<Value>, UsageUnavailable>;
    /// The sessions of agents.
    fn sessions(&self) -> Result<SessionLog, UsageUnavailable>;
    /// Returns the newest records that pass the filter, at most `limit`.
    fn recent(&self, filter: &RequestFilter, limit: u32) -> Result<UsagePage, UsageUnavailable>;

    /// Returns the next page of a period's records after the request id `after`, oldest first. The page is
    /// empty at the end.
    fn oldest(
        &self,
        period: &Range<Timestamp>,
        after: Option<&str>,
    ) -> Result<Vec<UsageRecord>, UsageUnavailable>;

    /// The latencies of each period, and the attempts of all of them.
    fn latencies(
        &self,
        periods: &[Range<Timestamp>],
        now: Timestamp,
    ) -> Result<Latencies, UsageUnavailable>;

    /// Up to when all processes and sites have stored their records. Call it before reading these.
    fn completeness(&self) -> Result<Completeness, UsageUnavailable>;
    /// Gives up the records that the node or `site/NAME` has not stored. Returns false if it is not behind.
    fn forget(&self, name: &str) -> Result<bool, UsageUnavailable>;

    /// The requests that ended in a recent period, by key and result.
    fn traffic(
        &self,
        period: &Range<Timestamp>,
    ) -> Result<cluster_store::Traffic, UsageUnavailable>;

    /// The latest refusal of each budget.
    fn budget_refusals(&self, since: Timestamp) -> Result<Vec<UsageRecord>, UsageUnavailable>;
    /// The usage records and totals of limits. Takes seconds if there are many.
    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, UsageUnavailable>;
    /// Returns the usage of the UTC day that begins at `day`. Takes seconds if there are many records.
    fn day(&self, day: Timestamp) -> Result<DailyUsage, UsageUnavailable>;
    /// Sums usage by period and group. The rows go to `sink`, and the returned summary has only the totals.
    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, UsageUnavailable>;
    /// Returns the refusals of a report; `None` if it has a filter by which refusals are not counted.
    fn refusals(&self, query: &SummaryQuery) -> Result<Option<RefusalSummary>, UsageUnavailable>;
    /// Returns which parts of a report's range retention has removed.
    fn coverage(&self, query: &SummaryQuery) -> Result<UsageCoverage, UsageUnavailable>;
    /// The time from which the store has every record; `None` if none was removed.
    fn records_from(&self) -> Result<Option<Timestamp>, UsageUnavailable>;
    /// How long usage records are kept; `None` if forever.
    fn kept_for(&self) -> Option<Duration>;
}

/// A page of usage records.
#[derive(Debug, JsonSchema)]
#[allow(dead_code, reason = "only its schema is used: records come as JSON")]
#[schemars(rename = "RecordPage")]
pub(crate) struct UsagePageSchema {
    /// With a filter, a page may be short or empty before the last one.
    data: Vec<UsageRecord>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    PathName(request_id): PathName,
) -> Result<Json<Value>, ApiError> {
    let record = read_as(&shared, ReadKind::Lookup, move |reader| {
        reader.record(&request_id)
    })
    .await?;
    record
        .filter(|it| scope.has_record(it))
        .map(Json)
        .ok_or_else(|| ApiError::not_found("no usage record has this request id"))
}

/// Runs a possibly slow query of usage on a thread that may block. It shares the permits of reports, so it
/// cannot delay lookups.
pub(crate) async fn read<T: Send + 'static>(
    shared: &AdminContext,
    query_store: impl FnOnce(&dyn UsageReader) -> Result<T, UsageUnavailable> + Send + 'static,
) -> Result<T, ApiError> {
    read_as(shared, ReadKind::Report, query_store).await
}

pub(crate) async fn read_as<T: Send + 'static>(
    shared: &AdminContext,
    kind: ReadKind,
    query_store: impl FnOnce(&dyn UsageReader) -> Result<T, UsageUnavailable> + Send + 'static,
) -> Result<T, ApiError> {
    let reader = shared.state.usage.as_ref().map(Arc::clone);
    let reader =
        reader.ok_or_else(|| ApiError::unavailable("usage records cannot be read on this node"))?;
    shared
        .read_as(kind, move || query_store(reader.as_ref()))
        .await?
        .map_err(|error| {
            tracing::warn!(%error, "the admin API cannot read usage records");
            ApiError::unavailable(error.to_string())
        })
}
