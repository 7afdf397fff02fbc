//! Sends a report as a CSV file.
//!
//! A large report is added up once and written to a temporary file, from which the client receives it. So a
//! download needs little memory, and a slow client holds no connection to the store.
//!
//! A file has at most [`PAGE_ROWS`] rows. For example, a report of 1,200,000 rows is read in pages of
//! 500,000, 500,000 and 200,000, each after the previous page was sent. If a page fails, the response ends
//! without its last chunk, which HTTP clients report as an error. So a truncated file never looks complete.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use cluster_store::{SummaryOrder, SummaryQuery, SummaryRow, UsageSummary};
use futures_util::stream;
use http::header;
use policy::TimeZone;
use tokio::sync::OwnedSemaphorePermit;

use super::stored_coverage;
use crate::response::ApiError;
use crate::usage::{self, UsageReader, UsageUnavailable};
use crate::usage_report::{COMPLETE_HEADER, GAPS_HEADER, Report, ReportCoverage};
use crate::{AdminContext, run_blocking};

/// Maximum number of rows in a temporary file, which then has about 60 MB.
const PAGE_ROWS: u32 = 500_000;
/// Maximum number of concurrent downloads with a temporary file. Further downloads wait.
pub(crate) const DOWNLOADS_MAX: usize = 4;
/// The number of rows that are encoded at once.
const BATCH_ROWS: usize = 1_000;
const CHUNK_BYTES: u64 = 128 * 1024;

/// The state of a download that is sent page by page.
struct Pages {
    shared: AdminContext,
    /// The query of the whole report.
    query: SummaryQuery,
    zone: TimeZone,
    /// True if the response headers have promised a complete file.
    is_complete: bool,
    /// The unsent part of the current page.
    file: Option<File>,
    /// The query of the next page.
    next: Option<SummaryQuery>,
    _turn: OwnedSemaphorePermit,
}

/// Returns the CSV response for a report that is already in memory.
pub(super) fn of_report(mut report: Report) -> Result<Response, ApiError> {
    if report.has_more {
        report
            .coverage
            .add_gap("limit", "there are more rows than `limit`");
    }
    let rows = report.to_csv(true).map_err(|error| {
        tracing::error!(%error, "cannot write a report as CSV");
        ApiError::internal()
    })?;
    Ok(file_response(&report, rows.into()))
}

/// Streams a report that is too large for one read, ordered by period and group.
pub(super) async fn in_pages(
    shared: AdminContext,
    query: SummaryQuery,
    zone: TimeZone,
    report: &Report,
) -> Result<Response, ApiError> {
    let turn = shared.download_permits.clone().acquire_owned().await;
    let first = SummaryQuery {
        limit: PAGE_ROWS,
        order: SummaryOrder::Group { after: None },
        ..query.clone()
    };
    let mut pages = Pages {
        shared,
        query,
        zone,
        is_complete: report.complete,
        file: None,
        next: None,
        _turn: turn.map_err(|_| ApiError::internal())?,
    };
    pages.load(first).await?;
    let chunks = stream::try_unfold(pages, |mut pages| async move {
        match pages.next_chunk().await {
            Ok(chunk) => Ok(chunk.map(|chunk| (chunk, pages))),
            Err(error) => {
                tracing::warn!(?error, "a CSV download was aborted");
                Err(io::Error::other("cannot read the rest of the report"))
            }
        }
    });
    Ok(file_response(report, Body::from_stream(chunks)))
}

impl Pages {
    async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, ApiError> {
        while let Some(file) = self.file.take() {
            let read = move || {
                let mut chunk = Vec::new();
                (&file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
                Ok((chunk, file))
            };
            let (chunk, file) = run_blocking(read).await?.map_err(file_error)?;
            if !chunk.is_empty() {
                self.file = Some(file);
                return Ok(Some(chunk));
            }
            drop(file);
            if let Some(next) = self.next.take() {
                self.load(next).await?;
            }
        }
        let coverage = stored_coverage(&self.shared, self.query.clone(), false, self.zone).await?;
        // Retention may have removed rows during the download.
        match coverage.explanation() {
            Some(gaps) if self.is_complete => Err(ApiError::unavailable(gaps)),
            _ => Ok(None),
        }
    }

    async fn load(&mut self, query: SummaryQuery) -> Result<(), ApiError> {
        let (directory, zone) = (self.shared.state.data_dir.clone(), self.zone);
        let file = run_blocking(move || temporary_file(&directory)).await?;
        let file = file.map_err(file_error)?;
        let write = move |reader: &dyn UsageReader| write_page(reader, query, zone, file);
        let (file, next) = usage::read(&self.shared, write)
            .await?
            .map_err(file_error)?;
        (self.file, self.next) = (Some(file), next);
        Ok(())
    }
}

/// Writes one page of a report. Returns the rewound file, and the query of the next page if there is one.
fn write_page(
    reader: &dyn UsageReader,
    mut query: SummaryQuery,
    zone: TimeZone,
    mut file: File,
) -> Result<io::Result<(File, Option<SummaryQuery>)>, UsageUnavailable> {
    let mut needs_header = query.order == SummaryOrder::Group { after: None };
    let mut write = |rows: Vec<SummaryRow>| {
        let summary = UsageSummary {
            rows,
            ..UsageSummary::default()
        };
        let batch = Report::new(&query, zone, summary, ReportCoverage::default());
        file.write_all(&batch.to_csv(std::mem::take(&mut needs_header))?)
    };
    let (mut batch, mut written) = (Vec::new(), Ok(()));
    let summary = reader.summarise_into(&query, &mut |row| {
        if batch.len() == BATCH_ROWS {
            let full = std::mem::take(&mut batch);
            if written.is_ok() {
                written = write(full);
            }
        }
        batch.push(row);
    })?;
    let last = batch.last().filter(|_| summary.has_more).cloned();
    let written = written
        .and_then(|()| write(batch))
        .and_then(|()| file.rewind());
    let next = last.map(|last| {
        query
            .periods
            .retain(|period| period.start >= last.period.start);
        let after = Some(last.group);
        query.order = SummaryOrder::Group { after };
        query
    });
    Ok(written.map(|()| (file, next)))
}

/// Creates a file and unlinks it at once, so that it never outlives its download.
fn temporary_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("download-{:016x}", rand::random::<u64>()));
    let mut options = File::options();
    let file = options
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}

fn file_error(error: io::Error) -> ApiError {
    ApiError::unavailable(format!(
        "cannot keep the report in a temporary file in `server.data_dir`: {error}"
    ))
}

fn file_response(report: &Report, body: Body) -> Response {
    let gaps = report.coverage.explanation();
    // The file name shows that the report is incomplete, because headers are lost once the file is saved.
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
