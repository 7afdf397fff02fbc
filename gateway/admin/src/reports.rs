//! `GET /api/usage/summary`: who used and spent what.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http::header;

use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{Report, ReportQuery};
use crate::{AdminContext, usage};

async fn read(
    shared: &AdminContext,
    scope: &AccessScope,
    query: &ReportQuery,
) -> Result<Report, ApiError> {
    let now = shared.state.clock.now();
    let zone = query.zone()?;
    let mut query = query.resolve(now)?;
    query.any_of = scope.usage_filter();
    let asked = query.clone();
    let summary = usage::read(shared, move |reader| reader.summarise(&asked)).await?;
    Ok(Report::new(&query, zone, summary))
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
    let report = read(&shared, &scope, &query).await?;
    if !is_csv {
        return Ok(Json(report).into_response());
    }
    let body = report.to_csv().map_err(|error| {
        tracing::error!(%error, "cannot write a report as CSV");
        ApiError::internal()
    })?;
    let name = format!("attachment; filename=\"usage-{}.csv\"", &report.from[..10]);
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, name),
    ];
    Ok((headers, body).into_response())
}
