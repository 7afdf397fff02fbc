//! The number of refused requests, by five minutes, key and cause.
//!
//! Most refusals have no usage record, so nodes count them in memory and add the counts in batches.
//! Each process has its own rows, so nodes never wait for each other's locks. A row remembers its
//! last batch, which makes it safe to repeat a write whose result is unknown.
//!
//! A client chooses the model, user and tags of a request, so counts by these would be unbounded.
//! The sum of all keys has rows of its own, which keeps the overview fast with many keys.
//!
//! The column `by_key` is 0 for these sums and 1 for the rows of keys. Rows with 2 count the same
//! refusals by the second, for `traffic`, and expire much sooner.
//!
//! For example, a process adds 3 refusals in its batch 7, and the response is lost. It writes batch
//! 7 again, which the row ignores. Batch 8 with 2 refusals then makes the count 5.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use policy::Timestamp;

use super::resolution::INTERVALS_KEPT_MS;
use super::statement::{SqlStore, Statement, json_rows};
use super::summary::{SummaryQuery, UsageGroup};
use super::{coverage, expiry};
use crate::error::StoreError;

pub(crate) const INTERVAL_MS: u64 = 5 * 60_000;
/// How long the per-second refusal counts are kept. It covers the longest `tyr apply --watch`, and the period
/// before the apply that the watch compares with.
const SECONDS_KEPT_MS: u64 = 80 * 60_000;
/// Keeps a statement within the number of parameters that both databases accept.
const ROWS_PER_INSERT: usize = 1_000;
const GROUPS_MAX: usize = 100;

/// The virtual key, team and customer of a refused request. All are `None` if the request had no valid key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RefusedCaller {
    pub key: Option<Arc<str>>,
    pub team: Option<Arc<str>>,
    pub customer: Option<Arc<str>>,
}

/// Identifies one of this process's rows in `refusal_summary`: an interval, a cause and a caller.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RefusalSeries {
    pub(crate) began_ms: u64,
    /// True if the row covers one second instead of five minutes.
    pub(crate) is_second: bool,
    pub(crate) cause: &'static str,
    /// Whose refusals the row counts. `None` for the sum of all callers.
    pub(crate) caller: Option<RefusedCaller>,
}

/// A number of refused requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusalCount {
    pub requests: u64,
    /// How many of `requests` were refused after their admission, and so also have a usage record.
    pub admitted: u64,
}

/// A numbered batch of refusal counts. The store adds it only once, however often it is written.
#[derive(Debug, Default)]
pub(crate) struct RefusalBatch {
    pub(crate) writer: u64,
    /// The sequence number of the batch, which grows with each batch of the same writer.
    pub(crate) number: u64,
    pub(crate) counts: HashMap<RefusalSeries, RefusalCount>,
}

/// The number of refusals with one cause, in one period and group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalRow {
    pub period: Range<Timestamp>,
    /// The values of the groups that the query asks for. A missing value is an empty string.
    pub group: Vec<String>,
    pub cause: String,
    pub count: RefusalCount,
}

/// The counts of refused requests for a usage report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusalSummary {
    /// The store has no counts from before this time.
    pub counted_from: Timestamp,
    /// The counts of refusals by period and cause.
    pub periods: Vec<RefusalRow>,
    /// The largest counts over the whole range, by cause and by key, team or customer, as far as
    /// the query groups by these.
    pub groups: Vec<RefusalRow>,
    pub has_more_groups: bool,
}

pub(crate) fn add(store: &dyn SqlStore, batch: &RefusalBatch) -> Result<(), StoreError> {
    for rows in Vec::from_iter(&batch.counts).chunks(ROWS_PER_INSERT) {
        let mut insert = Statement::new("INSERT INTO refusal_summary VALUES ");
        for (index, (series, count)) in rows.iter().enumerate() {
            insert.push(if index == 0 { "(" } else { ", (" });
            insert.push_number(if series.is_second {
                2
            } else {
                series.caller.is_some().into()
            });
            insert.push(", ").push_number(series.began_ms);
            let caller = series.caller.clone().unwrap_or_default();
            for name in [caller.key, caller.team, caller.customer] {
                insert
                    .push(", ")
                    .push_text(name.as_deref().unwrap_or_default());
            }
            insert.push(", ").push_text(series.cause);
            for number in [batch.writer, batch.number, count.requests, count.admitted] {
                insert.push(", ").push_number(number);
            }
            insert.push(")");
        }
        store.execute(insert.push(
            " ON CONFLICT (by_key, began_ms, virtual_key, team, customer, cause, writer)
            DO UPDATE SET batch = excluded.batch,
                requests = refusal_summary.requests + excluded.requests,
                admitted = refusal_summary.admitted + excluded.admitted
            WHERE refusal_summary.batch < excluded.batch",
        ))?;
    }
    Ok(())
}

/// Removes expired refusal counts. The counts per five minutes are kept as long as the usage sums
/// of that length.
pub(crate) fn prune(store: &dyn SqlStore) -> Result<(), StoreError> {
    let mut delete =
        Statement::new("DELETE FROM refusal_summary WHERE by_key IN (0, 1) AND began_ms < ");
    delete.push(store.dialect().now_ms).push(" - ");
    delete.push_number(INTERVALS_KEPT_MS);
    delete.push(" OR by_key = 2 AND began_ms < ");
    delete.push(store.dialect().now_ms).push(" - ");
    store.execute(delete.push_number(SECONDS_KEPT_MS))
}

/// Reads the refusal counts for a report. Returns `None` if the query filters by something other
/// than key, team or customer, because refusals are not counted by that.
pub(crate) fn read(
    store: &dyn SqlStore,
    query: &SummaryQuery,
) -> Result<Option<RefusalSummary>, StoreError> {
    let (Some(first), Some(last)) = (query.periods.first(), query.periods.last()) else {
        return Ok(None);
    };
    if query.is_of_sessions() || !query.only.iter().all(|(group, _)| group.is_owner()) {
        return Ok(None);
    }
    let expired = expiry::cutoff(store, Duration::from_millis(INTERVALS_KEPT_MS))?;
    let upgraded = coverage::kept_from(store, "refusals_from_ms")?;
    let mut summary = RefusalSummary {
        counted_from: expired.max(upgraded.unwrap_or_default()),
        ..RefusalSummary::default()
    };
    let kept = query
        .periods
        .partition_point(|period| period.end <= expired);
    summary.periods = rows(store, query, &query.periods[kept..], &[])?;
    let owners = Vec::from_iter(query.group_by.iter().filter(|group| group.is_owner()));
    if !owners.is_empty() && !summary.periods.is_empty() {
        summary.groups = rows(store, query, &[first.start..last.end], &owners)?;
        summary.has_more_groups = summary.groups.len() > GROUPS_MAX;
        summary.groups.truncate(GROUPS_MAX);
    }
    Ok(Some(summary))
}

/// Adds up the intervals that overlap each period. Returns the largest counts of a period first.
fn rows(
    store: &dyn SqlStore,
    query: &SummaryQuery,
    periods: &[Range<Timestamp>],
    groups: &[&UsageGroup],
) -> Result<Vec<RefusalRow>, StoreError> {
    if periods.is_empty() {
        return Ok(Vec::new());
    }
    let dialect = store.dialect();
    let needs_keys = !groups.is_empty() || !query.only.is_empty() || query.any_of.is_some();
    let mut select = Statement::new("SELECT CAST(");
    select
        .push(dialect.json_array)
        .push("(period, cause, sum(requests), sum(admitted), ");
    select.push(dialect.json_array).push("(");
    for (index, group) in groups.iter().enumerate() {
        select
            .push(if index == 0 { "" } else { ", " })
            .push_group(group, dialect);
    }
    select.push(")) AS TEXT) FROM (");
    let overlapping =
        |period: &Range<Timestamp>| period.start.0 - period.start.0 % INTERVAL_MS..period.end.0;
    let ranges = Vec::from_iter(periods.iter().map(overlapping).enumerate());
    let source = format!(
        "SELECT * FROM refusal_summary WHERE by_key = {}",
        u8::from(needs_keys)
    );
    select.push_periods(&ranges, &source, Some(query), dialect);
    select.push(") AS counts GROUP BY period, cause");
    for group in groups {
        select.push(", ").push_group(group, dialect);
    }
    select
        .push(" ORDER BY period, sum(requests) DESC, 1 LIMIT ")
        .push_number((periods.len() * (GROUPS_MAX + 1)) as u64);
    let rows = json_rows(store, &select, "read the counts of refusals")?;
    let row = |(period, cause, requests, admitted, group): (usize, _, _, _, _)| RefusalRow {
        period: periods[period].clone(),
        group,
        cause,
        count: RefusalCount { requests, admitted },
    };
    Ok(rows.into_iter().map(row).collect())
}
