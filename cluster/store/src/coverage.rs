//! Finds out whether retention has removed usage that a report needs.
//!
//! The table `usage_coverage` records what was actually removed, so the result does not depend on
//! the settings of any node. Coverage only shrinks: read it after the usage that it vouches for.

use policy::Timestamp;

use super::resolution::{DAY_MS, Resolution};
use super::statement::{SqlStore, Statement, json_rows};
use super::summary::SummaryQuery;
use crate::error::StoreError;

/// How much of the usage of a report the store still has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageCoverage {
    /// The store has every usage record from this time on; `None` if none was removed.
    pub records_from: Option<Timestamp>,
    /// The store has every daily sum from this time on; `None` if none was removed.
    pub sums_from: Option<Timestamp>,
    /// From this time on, the rollups (usage that is summed up per interval) are complete, and reports can
    /// read them instead of the records.
    pub rollups_from: Timestamp,
    /// True if the report covers only part of a UTC day whose usage records were removed, so its
    /// daily sum cannot be used.
    pub lacks_records: bool,
    /// True if the report begins before `sums_from`.
    pub lacks_sums: bool,
}

/// Returns the time from which the store has every usage record; `None` if none was removed.
pub(crate) fn records_from(store: &dyn SqlStore) -> Result<Option<Timestamp>, StoreError> {
    kept_from(store, "records_from_ms")
}

pub(crate) fn of_report(
    store: &dyn SqlStore,
    query: &SummaryQuery,
) -> Result<UsageCoverage, StoreError> {
    let mut select = Statement::new("SELECT CAST(");
    select.push(store.dialect().json_array);
    select.push("(records_from_ms, sums_from_ms, rollups_from_ms) AS TEXT) FROM usage_coverage");
    let times: Option<[u64; 3]> = json_rows(store, &select, "read the coverage")?.pop();
    let [records_from, sums_from, rollups_from] = times
        .unwrap_or_default()
        .map(|millis| (millis > 0).then_some(Timestamp(millis)));
    let first_period = query.periods.first();
    Ok(UsageCoverage {
        records_from,
        sums_from,
        rollups_from: rollups_from.max(records_from).unwrap_or_default(),
        lacks_records: lacks_records(store, query, records_from.unwrap_or_default())?,
        lacks_sums: first_period.is_some_and(|period| period.start < sums_from.unwrap_or_default()),
    })
}

pub(super) fn kept_from(
    store: &dyn SqlStore,
    column: &'static str,
) -> Result<Option<Timestamp>, StoreError> {
    let mut select = Statement::new("SELECT CAST(");
    let millis = store.number(select.push(column).push(" AS TEXT) FROM usage_coverage"))?;
    Ok(millis.filter(|millis| *millis > 0).map(Timestamp))
}

/// Returns true if the report needs usage records that retention has removed. The daily sums show
/// whether such a day had any records that the report selects.
fn lacks_records(
    store: &dyn SqlStore,
    query: &SummaryQuery,
    records_from: Timestamp,
) -> Result<bool, StoreError> {
    // Rollups are ignored (`Timestamp::NEVER`), because they are removed together with their records.
    let periods = query.periods.iter();
    let mut days: Vec<u64> = periods
        .flat_map(|period| query.segments(period, Timestamp::NEVER))
        // The sums of sessions are removed with their records.
        .filter_map(|it| (it.sums.is_none() || query.is_of_sessions()).then_some(it.millis))
        .filter(|range| range.start < records_from.0)
        .flat_map(|range| range.start / DAY_MS..range.end.min(records_from.0).div_ceil(DAY_MS))
        .collect();
    days.dedup();
    if days.is_empty() {
        return Ok(false);
    }
    let mut select = Statement::new("SELECT model FROM usage_summary WHERE length_ms = ");
    select.push_number(DAY_MS).push(" AND began_ms IN ");
    for (index, day) in days.into_iter().enumerate() {
        select
            .push(if index == 0 { "(" } else { ", " })
            .push_number(day * DAY_MS);
    }
    // Daily sums lack some attributes. Their filters are dropped, so that any daily sum counts as a possible match.
    let mut query = query.clone();
    query.only.retain(|(group, _)| Resolution::DAYS.has(group));
    select.push(")").push_filters(&query, store.dialect());
    Ok(!store.texts(select.push(" LIMIT 1"))?.is_empty())
}
