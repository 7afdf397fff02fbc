//! Sends a report as a CSV file.
//!
//! A large report is read a page at a time, as the client receives it, so a slow client holds no
//! connection to the store. If a page fails, the response breaks off without its last chunk, which
//! HTTP clients report as an error.

use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use cluster_store::{SummaryOrder, SummaryQuery};
use futures_util::stream;
use http::header;
use policy::TimeZone;

use super::{stored_coverage, summarise};
use crate::AdminContext;
use crate::response::ApiError;
use crate::usage_report::{COMPLETE_HEADER, GAPS_HEADER, Report, ReportCoverage};

/// The position of a download.
struct Pages {
    shared: AdminContext,
    query: SummaryQuery,
    zone: TimeZone,
    /// True if the head of the response has promised a complete file.
    is_complete: bool,
    /// The index of the period of the next page.
    period: usize,
    /// The group of the last row that was sent of this period.
    after: Option<Vec<Option<String>>>,
}

/// Sends the rows that a report has.
pub(super) fn of_report(mut report: Report) -> Result<Response, ApiError> {
    if report.has_more {
        report
            .coverage
            .add_gap("limit", "there are more rows than `limit`");
    }
    Ok(file_response(&report, encode(&report, true)?.into()))
}

/// Sends all rows of a report that has too many for one read, by period and group.
pub(super) fn in_pages(
    shared: AdminContext,
    query: SummaryQuery,
    zone: TimeZone,
    report: &Report,
) -> Response {
    let pages = Pages {
        shared,
        query,
        zone,
        is_complete: report.complete,
        period: 0,
        after: None,
    };
    let chunks = stream::try_unfold(pages, |mut pages| async move {
        match pages.read_next().await {
            Ok(chunk) => Ok(chunk.map(|chunk| (chunk, pages))),
            Err(error) => {
                tracing::warn!(?error, "a CSV download was aborted");
                Err(io::Error::other("cannot read the rest of the report"))
            }
        }
    });
    file_response(report, Body::from_stream(chunks))
}

impl Pages {
    async fn read_next(&mut self) -> Result<Option<Vec<u8>>, ApiError> {
        let Some(period) = self.query.periods.get(self.period) else {
            let coverage =
                stored_coverage(&self.shared, self.query.clone(), false, self.zone).await?;
            // Retention may have overtaken the download.
            return match coverage.explanation() {
                Some(gaps) if self.is_complete => Err(ApiError::unavailable(gaps)),
                _ => Ok(None),
            };
        };
        let is_first = self.period == 0 && self.after.is_none();
        let query = SummaryQuery {
            periods: vec![period.clone()],
            order: SummaryOrder::Group {
                after: self.after.take(),
            },
            ..self.query.clone()
        };
        let summary = summarise(&self.shared, query).await?;
        match summary.rows.last() {
            Some(last) if summary.has_more => self.after = Some(last.group.clone()),
            _ => self.period += 1,
        }
        let page = Report::new(&self.query, self.zone, summary, ReportCoverage::default());
        encode(&page, is_first).map(Some)
    }
}

fn encode(report: &Report, with_header: bool) -> Result<Vec<u8>, ApiError> {
    report.to_csv(with_header).map_err(|error| {
        tracing::error!(%error, "cannot write a report as CSV");
        ApiError::internal()
    })
}

fn file_response(report: &Report, body: Body) -> Response {
    let gaps = report.coverage.explanation();
    // Unlike a header, the name stays with the file.
    let mark = if gaps.is_some() { "-incomplete" } else { "" };
    let name = format!(
        "attachment; filename=\"usage-{}{mark}.csv\"",
        &report.from[..10]
    );
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, name),
    ];
    let complete = [(COMPLETE_HEADER, gaps.is_none().to_string())];
    (
        headers,
        complete,
        gaps.map(|gaps| [(GAPS_HEADER, gaps)]),
        body,
    )
        .into_response()
}
