//! Reports from the usage records in Postgres and their sums.

use std::pin::pin;

use futures_util::TryStreamExt;
use policy::Timestamp;
use tokio_postgres::Row;

use super::query::{Client, QueryResult, Transaction, begin_snapshot, unsigned};
use super::statement::{DIALECT, parameters};
use crate::statement::Statement;
use crate::summary::{RowCounter, RowSink, SELECT_ROLLUPS_FROM, SummaryColumns, UsageTotals};
use crate::{SummaryQuery, UsageSummary};

// JIT is off, because compiling a statement with many periods takes longer than running it. Sorting
// is off, because Postgres expects few rows per period, and would sort them all to group them.
const SETTINGS: &str =
    "SET LOCAL statement_timeout = '30s'; SET LOCAL jit = off; SET LOCAL enable_sort = off";

/// How many old usage records, from a version without reports, one call adds to the sums.
const EARLIER: i32 = 20_000;

const HAS_EARLIER: &str = "EXISTS (SELECT 1 FROM usage_summary_backlog)";

const ADD_EARLIER: &str = "SELECT summarise_earlier_usage($1)";

/// Passes the rows of a report to `sink`. The number of round trips does not depend on the number of periods.
pub(super) async fn read(
    client: &mut Client,
    query: &SummaryQuery,
    sink: RowSink<'_>,
) -> QueryResult<UsageSummary> {
    // All statements read one snapshot, so that the rows and the total agree.
    let transaction = begin_snapshot(client, SETTINGS).await?;
    let select = format!("SELECT ({SELECT_ROLLUPS_FROM}), {HAS_EARLIER}");
    let state = transaction.query_typed_one(&select, &[]).await?;
    let rollups_from = Timestamp(unsigned(state.try_get(0)?));
    let mut counter = RowCounter::new(query, sink);
    counter.summary.is_incomplete = state.try_get(1)?;
    if !query.periods.is_empty() {
        let periods = 0..query.periods.len();
        let select = query.rows_of(periods, counter.left(), rollups_from, DIALECT);
        each_row(&transaction, &select, |row| counter.add(row)).await?;
    }
    if counter.lacks_total() {
        let select = query.total(rollups_from, DIALECT);
        each_row(&transaction, &select, |row| counter.summary.total = row.2).await?;
    }
    transaction.commit().await?;
    Ok(counter.summary)
}

async fn each_row(
    transaction: &Transaction<'_>,
    select: &Statement,
    mut add: impl FnMut(SummaryColumns),
) -> QueryResult<()> {
    let rows = transaction.query_typed_raw(&select.text, parameters(select));
    let mut rows = pin!(rows.await?);
    while let Some(row) = rows.try_next().await? {
        add(columns(&row)?);
    }
    Ok(())
}

fn columns(row: &Row) -> QueryResult<SummaryColumns> {
    let first_sum = row.len() - UsageTotals::COLUMNS;
    let period = row.try_get::<_, i32>(0)? as usize;
    let group = (1..first_sum).map(|column| Ok(row.try_get(column)?));
    let totals = UsageTotals::from_columns(|at| row.try_get(first_sum + at).map(unsigned))?;
    Ok((period, group.collect::<QueryResult<_>>()?, totals))
}

/// Adds a batch of old usage records, from a version of Tyr without reports, to the sums. Returns
/// true if more are left.
pub(super) async fn maintain(client: &mut Client) -> QueryResult<bool> {
    Ok(client
        .query_one(ADD_EARLIER, &[&EARLIER])
        .await?
        .try_get(0)?)
}
