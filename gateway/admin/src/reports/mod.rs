//! `GET /api/usage/summary`: who used and spent what.

mod csv_download;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster::{SummaryQuery, UsageSummary};
use policy::TimeZone;

use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{Report, ReportCoverage, ReportQuery};
use crate::{AdminContext, usage};

/// Reads a report with its coverage.
pub(crate) async fn read(
    shared: &AdminContext,
    query: &SummaryQuery,
    zone: TimeZone,
) -> Result<Report, ApiError> {
    let summary = summarise(shared, query.clone()).await?;
    let mut coverage = stored_coverage(shared, query.clone(), summary.is_incomplete, zone).await?;
    add_pending_usage(shared, query, &mut coverage);
    Ok(Report::new(query, zone, summary, coverage))
}

async fn summarise(shared: &AdminContext, query: SummaryQuery) -> Result<UsageSummary, ApiError> {
    usage::read(shared, move |reader| reader.summarise(&query)).await
}

async fn stored_coverage(
    shared: &AdminContext,
    query: SummaryQuery,
    is_backfilling: bool,
    zone: TimeZone,
) -> Result<ReportCoverage, ApiError> {
    let stored = usage::read(shared, move |reader| reader.coverage(&query)).await?;
    Ok(ReportCoverage::new(stored, is_backfilling, zone))
}

/// Adds gaps for usage that cannot reach the store at present.
fn add_pending_usage(shared: &AdminContext, query: &SummaryQuery, coverage: &mut ReportCoverage) {
    let status = (shared.state.store_status)();
    if !status.store_ok && status.waiting_bytes > 0 {
        coverage.add_gap(
            "not_stored",
            "this node has usage records that the store has not accepted yet",
        );
    }
    let end = query.periods.last().map_or(query.now, |period| period.end);
    let mut sites = shared.state.hub.iter().flat_map(|hub| hub.overview());
    let has_offline_site = sites.any(|site| {
        site.installations
            .iter()
            .enumerate()
            .any(|(index, installation)| {
                let is_replaced = index > 0 && installation.is_expired;
                !is_replaced
                    && !installation.status.is_connected
                    && installation.status.last_contact < end
            })
    });
    if has_offline_site {
        // Without its name, which the reader of a report may not be allowed to see.
        coverage.add_gap(
            "site_offline",
            "an edge site is offline and sends its usage when it reconnects",
        );
    }
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    query: Result<Query<ReportQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let Query(query) = query?;
    let is_csv = match query.format.as_deref() {
        None | Some("json") => false,
        Some("csv") => true,
        Some(_) => return Err(ApiError::invalid("format must be json or csv")),
    };
    let zone = query.zone()?;
    let wants_all_rows = query.limit.is_none();
    let mut query = query.resolve(shared.state.clock.now())?;
    query.any_of = scope.usage_filter();
    let report = read(&shared, &query, zone).await?;
    if !is_csv {
        Ok(Json(report).into_response())
    } else if report.has_more && wants_all_rows {
        Ok(csv_download::in_pages(shared, query, zone, &report))
    } else {
        csv_download::of_report(report)
    }
}
