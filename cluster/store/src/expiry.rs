//! Finds the rows that have outlived their retention, and removes expired sums.

use std::ops::Range;
use std::time::Duration;

use policy::Timestamp;

use super::PURGE_BATCH;
use super::statement::{SqlStore, Statement};
use super::summary::{SUMMARY_TABLES, SummaryResolution};
use crate::error::StoreError;

/// The kinds of rows that have a retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedData {
    Usage,
    DailySums,
    Audit,
    Content,
}

impl RetainedData {
    /// In the order of the discriminants.
    pub const ALL: [Self; 4] = [Self::Usage, Self::DailySums, Self::Audit, Self::Content];

    /// The name of its field in `retention`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::DailySums => "daily_sums",
            Self::Audit => "audit",
            Self::Content => "content",
        }
    }
}

/// Returns the time before which rows have expired. It uses the clock of the database, so that a node
/// with a wrong clock removes nothing early.
pub fn cutoff(store: &dyn SqlStore, kept: Duration) -> Result<Timestamp, StoreError> {
    let mut select = Statement::new("SELECT CAST(");
    let now = store.number(select.push(store.dialect().now_ms).push(" AS TEXT)"))?;
    Ok(Timestamp(
        now.unwrap_or(0)
            .saturating_sub(kept.as_secs().saturating_mul(1_000)),
    ))
}

/// Returns the time of the oldest removable row in a range. For sums, that is the end of their day.
pub fn oldest(
    store: &dyn SqlStore,
    data: RetainedData,
    range: &Range<Timestamp>,
) -> Result<Option<Timestamp>, StoreError> {
    let mut select = Statement::new("SELECT CAST(at_ms AS TEXT) AS oldest FROM (");
    match data {
        RetainedData::Usage => select
            .push("SELECT started_at_ms AS at_ms FROM usage_record WHERE ")
            .push(store.dialect().is_removable_record),
        RetainedData::DailySums => select.push(
            "SELECT min(began_ms) + 86400000 AS at_ms FROM usage_summary WHERE length_ms = 86400000
            UNION ALL SELECT min(began_ms) + 86400000 FROM cache_summary WHERE length_ms = 86400000
            UNION ALL SELECT min(began_ms) + 86400000 FROM estimate_summary WHERE length_ms = 86400000",
        ),
        // The log is removed in its order, and keeps its last row.
        RetainedData::Audit => select.push(
            "SELECT at_ms FROM audit_log WHERE seq < (SELECT max(seq) FROM audit_log) ORDER BY seq LIMIT 1",
        ),
        RetainedData::Content => select.push("SELECT kept_from_ms AS at_ms FROM content_blob"),
    };
    select
        .push(") AS kept WHERE ")
        .push_range("at_ms", &(range.start.0..range.end.0));
    Ok(store
        .number(select.push(" ORDER BY at_ms LIMIT 1"))?
        .map(Timestamp))
}

/// Removes a batch of the daily sums before `end`.
pub fn purge_sums(store: &dyn SqlStore, end: Timestamp) -> Result<(), StoreError> {
    // The coverage shrinks first, so that no report takes a part of a day for all of it.
    let mut update = Statement::new("UPDATE usage_coverage SET sums_from_ms = ");
    store.execute(
        update
            .push_number(end.0)
            .push(" WHERE sums_from_ms < ")
            .push_number(end.0),
    )?;
    let key = store.dialect().summary_key;
    for table in SUMMARY_TABLES {
        let mut delete = Statement::new("DELETE FROM ");
        delete.push(table).push(" WHERE (").push(key);
        delete.push(") IN (SELECT ").push(key).push(" FROM ");
        delete.push(table).push(" WHERE length_ms = ");
        delete.push_number(SummaryResolution::Day.length_ms());
        delete.push(" AND began_ms < ").push_number(end.0);
        delete.push(" LIMIT ").push_number(PURGE_BATCH.into());
        store.execute(delete.push(")"))?;
    }
    Ok(())
}
