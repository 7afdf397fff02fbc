//! Reports from the usage records in SQLite and their sums.

use policy::Timestamp;
use rusqlite::{Connection, params_from_iter};

use super::statement::DIALECT;
use super::unsigned;
use crate::statement::Statement;
use crate::summary::{RowCounter, RowSink, SELECT_ROLLUPS_FROM, SummaryColumns, UsageTotals};
use crate::{SummaryQuery, UsageSummary};

/// Passes the rows of a report to `sink`. It runs one statement per period, because SQLite sorts
/// all rows of a statement to group them.
pub(super) fn read(
    reader: &mut Connection,
    query: &SummaryQuery,
    sink: RowSink<'_>,
) -> rusqlite::Result<UsageSummary> {
    // All statements read one snapshot, so that the rows and the total agree.
    let snapshot = reader.transaction()?;
    let rollups_from = snapshot.query_row(SELECT_ROLLUPS_FROM, [], |row| row.get(0))?;
    let rollups_from = Timestamp(unsigned(rollups_from));
    let mut counter = RowCounter::new(query, sink);
    for index in 0..query.periods.len() {
        let select = query.rows_of(index..index + 1, counter.left(), rollups_from, DIALECT);
        each_row(&snapshot, &select, |row| counter.add(row))?;
        if counter.summary.has_more {
            break;
        }
    }
    if counter.lacks_total() {
        let select = query.total(rollups_from, DIALECT);
        each_row(&snapshot, &select, |row| counter.summary.total = row.2)?;
    }
    Ok(counter.summary)
}

fn each_row(
    reader: &Connection,
    statement: &Statement,
    mut add: impl FnMut(SummaryColumns),
) -> rusqlite::Result<()> {
    let mut select = reader.prepare(&statement.text)?;
    let first_sum = select.column_count() - UsageTotals::COLUMNS;
    let mut rows = select.query(params_from_iter(&statement.values))?;
    while let Some(row) = rows.next()? {
        let period = row.get::<_, u32>(0)? as usize;
        let group = (1..first_sum).map(|column| row.get(column));
        let totals = UsageTotals::from_columns(|at| row.get(first_sum + at).map(unsigned))?;
        add((period, group.collect::<rusqlite::Result<_>>()?, totals));
    }
    Ok(())
}
