//! `GET /api/usage/summary`: who used and spent what.

mod csv_download;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_store::{SummaryQuery, UsageSummary};
use policy::TimeZone;

pub(crate) use self::csv_download::DOWNLOADS_MAX;
use crate::input::ApiQuery;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{Report, ReportCoverage, ReportQuery, ReportRefusals};
use crate::{AdminContext, usage};

/// A report with `utc_fallback` uses UTC periods if its range has more requests than this.
const LOCAL_RECORDS_MAX: u64 = 200_000;

/// Reads a usage report, and notes in its `coverage` which usage it may lack.
pub(crate) async fn read(
    shared: &AdminContext,
    query: &SummaryQuery,
    zone: TimeZone,
) -> Result<Report, ApiError> {
    let completeness = usage::read(shared, |reader| reader.completeness()).await?;
    let is_current = !query.is_of_sessions()
        || usage::read(shared, |reader| Ok(reader.sessions()?.catch_up()?)).await?;
    let summary = summarise(shared, query.clone()).await?;
    let mut coverage = stored_coverage(shared, query.clone(), summary.is_incomplete, zone).await?;
    if !is_current {
        coverage.add_gap("backfill", "records of sessions are still being added");
    }
    if let Some((first, last)) = query.periods.first().zip(query.periods.last()) {
        // A reader with a scope may not be allowed to see the names of nodes, sites and other teams' jobs.
        let shows_names = query.any_of.is_none();
        coverage.add_sources(
            &completeness,
            &(first.start..last.end),
            query.now,
            zone,
            shows_names,
        );
    }
    Ok(Report::new(query, zone, summary, coverage))
}

async fn summarise(shared: &AdminContext, query: SummaryQuery) -> Result<UsageSummary, ApiError> {
    usage::read(shared, move |reader| {
        let mut rows = Vec::new();
        let summary = reader.summarise_into(&query, &mut |row| rows.push(row))?;
        Ok(UsageSummary { rows, ..summary })
    })
    .await
}

async fn stored_coverage(
    shared: &AdminContext,
    query: SummaryQuery,
    is_backfilling: bool,
    zone: TimeZone,
) -> Result<ReportCoverage, ApiError> {
    let needs_records = query.needs_records();
    let stored = usage::read(shared, move |reader| reader.coverage(&query)).await?;
    Ok(ReportCoverage::new(
        stored,
        needs_records,
        is_backfilling,
        zone,
    ))
}

async fn refusals(
    shared: &AdminContext,
    query: &SummaryQuery,
    zone: TimeZone,
) -> Result<Option<ReportRefusals>, ApiError> {
    let store_query = query.clone();
    let Some(summary) = usage::read(shared, move |reader| reader.refusals(&store_query)).await?
    else {
        return Ok(None);
    };
    let mut refusals = ReportRefusals::new(query, zone, summary);
    if shared.state.hub.as_ref().is_some_and(|hub| hub.has_port()) {
        refusals.gaps.push("at edge sites".to_owned());
    }
    Ok(Some(refusals))
}

/// Switches the periods of a query to UTC if local periods would be slow or need removed records. The range
/// is unchanged.
///
/// The store has one sum per group for each UTC day. A day in another time zone is added up from shorter
/// sums, or from single records.
async fn with_fast_periods(
    shared: &AdminContext,
    scope: &AccessScope,
    query: ReportQuery,
) -> Result<ReportQuery, ApiError> {
    if query.zone()? == TimeZone::UTC {
        return Ok(query);
    }
    let now = shared.state.clock.now();
    let resolve = |query: &ReportQuery| {
        let any_of = scope.usage_filter();
        query.resolve(now).map(|it| SummaryQuery { any_of, ..it })
    };
    let local = resolve(&query)?;
    let everything = ReportQuery {
        from: local.periods.first().map(|first| first.start.to_rfc3339()),
        to: local.periods.last().map(|last| last.end.to_rfc3339()),
        ..ReportQuery::default()
    };
    let in_utc = ReportQuery {
        from: everything.from.clone(),
        to: everything.to.clone(),
        timezone: None,
        ..query.clone()
    };
    let covered = local.clone();
    let coverage = usage::read(shared, move |reader| reader.coverage(&covered)).await?;
    if resolve(&in_utc)?.effort(coverage.rollups_from) >= local.effort(coverage.rollups_from) {
        return Ok(query);
    }
    if coverage.lacks_records {
        return Ok(in_utc);
    }
    let records = summarise(shared, everything.resolve(now)?)
        .await?
        .total
        .requests;
    Ok(if records > LOCAL_RECORDS_MAX {
        in_utc
    } else {
        query
    })
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(mut query): ApiQuery<ReportQuery>,
) -> Result<Response, ApiError> {
    if query.utc_fallback {
        query = with_fast_periods(&shared, &scope, query).await?;
    }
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
        let refusals = refusals(&shared, &query, zone).await?;
        Ok(Json(Report { refusals, ..report }).into_response())
    } else if report.has_more && wants_all_rows {
        csv_download::in_pages(shared, query, zone, &report).await
    } else {
        csv_download::of_report(report)
    }
}
