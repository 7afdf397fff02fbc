//! Reports from the usage records in Postgres and their sums.

use tokio_postgres::Row;

use super::query::{Client, QueryResult, Transaction, begin_snapshot, unsigned};
use super::statement::{DIALECT, parameters};
use crate::statement::Statement;
use crate::summary::{
    INTERVALS_KEPT_MS, SUMMARY_TABLES, SummaryColumns, SummaryResolution, UsageTotals,
};
use crate::{SummaryOrder, SummaryQuery, UsageSummary};

const PATIENCE: &str = "SET LOCAL statement_timeout = '30s'";

/// Number of earlier records that are added at once.
const EARLIER: i32 = 20_000;

const HAS_EARLIER: &str = "SELECT EXISTS (SELECT 1 FROM usage_summary_backlog)";

const ADD_EARLIER: &str = "SELECT summarise_earlier_usage($1)";

// By the clock of the server, so that a node with a wrong clock removes nothing early.
const EXPIRED: &str =
    "WHERE length_ms = $1 AND began_ms < (extract(epoch FROM now()) * 1000)::bigint - $2";

pub(super) async fn read(client: &mut Client, query: &SummaryQuery) -> QueryResult<UsageSummary> {
    // One moment for all statements.
    let transaction = begin_snapshot(client, PATIENCE).await?;
    let mut summary = UsageSummary::default();
    for period in &query.periods {
        let statement = query.rows_of(period, &summary, DIALECT);
        let found = rows(&transaction, &statement).await?;
        summary.add_rows(query, period, found);
        if summary.has_more {
            if query.order == SummaryOrder::HighestCost {
                let total = rows(&transaction, &query.total(DIALECT)).await?;
                summary.total = total.first().map(|(_, total)| *total).unwrap_or_default();
            }
            break;
        }
    }
    summary.is_incomplete = transaction.query_one(HAS_EARLIER, &[]).await?.try_get(0)?;
    transaction.commit().await?;
    Ok(summary)
}

async fn rows(
    transaction: &Transaction<'_>,
    statement: &Statement,
) -> QueryResult<Vec<SummaryColumns>> {
    let select = transaction.prepare_cached(&statement.text).await?;
    let rows = transaction.query(&select, &parameters(statement)).await?;
    rows.iter().map(columns).collect()
}

fn columns(row: &Row) -> QueryResult<SummaryColumns> {
    let groups = row.len() - UsageTotals::COLUMNS;
    let group = (0..groups).map(|column| Ok(row.try_get(column)?));
    let totals = UsageTotals::from_columns(|at| row.try_get(groups + at).map(unsigned))?;
    Ok((group.collect::<QueryResult<_>>()?, totals))
}

/// Removes sums of short periods, and adds some records of a version without reports. Returns true
/// if there are more of these.
pub(super) async fn maintain(client: &mut Client) -> QueryResult<bool> {
    let length = i64::try_from(SummaryResolution::FiveMinutes.length_ms()).unwrap_or(i64::MAX);
    for table in SUMMARY_TABLES {
        client
            .execute(
                &format!("DELETE FROM {table} {EXPIRED}"),
                &[&length, &INTERVALS_KEPT_MS],
            )
            .await?;
    }
    Ok(client
        .query_one(ADD_EARLIER, &[&EARLIER])
        .await?
        .try_get(0)?)
}
