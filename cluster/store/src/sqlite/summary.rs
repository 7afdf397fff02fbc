//! Reports from the usage records in SQLite and their sums.

use parking_lot::Mutex;
use rusqlite::{Connection, params_from_iter};

use super::fleet::now;
use super::statement::DIALECT;
use super::unsigned;
use crate::statement::Statement;
use crate::summary::{
    INTERVALS_KEPT_MS, SUMMARY_TABLES, SummaryColumns, SummaryResolution, UsageTotals,
};
use crate::{SummaryOrder, SummaryQuery, UsageSummary};

const EXPIRED: &str = concat!("WHERE length_ms = ?1 AND began_ms < ", now!(), " - ?2");

/// Releases the connection after each period, because lookups of stored objects share it.
pub(super) fn read(
    reader: &Mutex<Connection>,
    query: &SummaryQuery,
) -> rusqlite::Result<UsageSummary> {
    let mut summary = UsageSummary::default();
    for period in &query.periods {
        let statement = query.rows_of(period, &summary, DIALECT);
        let found = rows(&reader.lock(), &statement)?;
        summary.add_rows(query, period, found);
        if summary.has_more {
            if query.order == SummaryOrder::HighestCost {
                let total = rows(&reader.lock(), &query.total(DIALECT))?;
                summary.total = total.first().map(|(_, total)| *total).unwrap_or_default();
            }
            break;
        }
    }
    Ok(summary)
}

fn rows(reader: &Connection, statement: &Statement) -> rusqlite::Result<Vec<SummaryColumns>> {
    let mut select = reader.prepare_cached(&statement.text)?;
    let groups = select.column_count() - UsageTotals::COLUMNS;
    let rows = select.query_map(params_from_iter(&statement.values), |row| {
        let group = (0..groups).map(|column| row.get(column));
        let totals = UsageTotals::from_columns(|at| row.get(groups + at).map(unsigned))?;
        Ok((group.collect::<rusqlite::Result<_>>()?, totals))
    })?;
    rows.collect()
}

/// Removes sums of short periods.
pub(super) fn expire(writer: &Connection) -> rusqlite::Result<()> {
    let length = SummaryResolution::FiveMinutes.length_ms() as i64;
    for table in SUMMARY_TABLES {
        writer.execute(
            &format!("DELETE FROM {table} {EXPIRED}"),
            [length, INTERVALS_KEPT_MS],
        )?;
    }
    Ok(())
}
