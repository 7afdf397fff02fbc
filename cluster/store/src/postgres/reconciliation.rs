//! Reads the totals of counters and the usage records that they are made of, as of one moment.
//!
//! The transaction acquires no lock. It reads usage records in pages, newest first.

use cluster_core::origin::NodeKey;
use policy::Timestamp;
use tokio_postgres::Row;

use super::query::{
    Client, QueryError, QueryResult, Transaction, begin_snapshot, node_of, signed, unsigned,
};
use crate::reconciliation::{CellRow, RECORD_PAGE, RecordRow};
use crate::{ReconciliationQuery, StoredUsage, UNKNOWN_NODE};

const PATIENCE: &str = "SET LOCAL statement_timeout = '30s'";

const SELECT_CELLS: &str = "
    SELECT counter, epoch, node::text, amount, live
    FROM counter_cells AS cell LEFT JOIN origin ON number = cell.boot
    WHERE expires_at_ms > $1 AND strpos(counter, $2) > 0";

const SELECT_SEALED: &str = "
    SELECT counter, epoch, least(amount, 9223372036854775807)::bigint FROM usage_sealed
    WHERE ended_ms > $1 AND strpos(counter, $2) > 0
    UNION ALL
    SELECT late.counter, late.epoch, least(late.amount, 9223372036854775807)::bigint
    FROM usage_late AS late JOIN usage_sealed AS sealed USING (counter, epoch)
    WHERE ended_ms > $1 AND strpos(late.counter, $2) > 0";

// Returns rows of other counters too, so that each page has a bounded size.
const SELECT_RECORDS: &str = "
    SELECT started_at_ms, node::text, basis, CASE WHEN strpos(charges, $3) > 0 THEN charges END
    FROM usage_record WHERE request_id >= $1 AND request_id < $2
    ORDER BY request_id DESC";

const SELECT_OLDEST: &str = "SELECT started_at_ms FROM usage_record ORDER BY request_id LIMIT 1";

pub(super) async fn read(
    client: &mut Client,
    query: &ReconciliationQuery,
) -> QueryResult<StoredUsage> {
    let transaction = begin_snapshot(client, PATIENCE).await?;
    let mut usage = StoredUsage::new(query);
    let (counters, charges) = usage.needles();
    let at = signed(query.at.0);
    for row in transaction.query(SELECT_CELLS, &[&at, &counters]).await? {
        usage.add_cell(CellRow {
            counter: row.try_get(0)?,
            epoch: row.try_get(1)?,
            node: node(&row, 2)?,
            amount: unsigned(row.try_get(3)?),
            live: unsigned(row.try_get(4)?),
        });
    }
    for row in transaction.query(SELECT_SEALED, &[&at, &counters]).await? {
        usage.add_sealed(row.try_get(0)?, row.try_get(1)?, unsigned(row.try_get(2)?));
    }
    read_records(&transaction, &mut usage, &charges).await?;
    let oldest = transaction.query_opt(SELECT_OLDEST, &[]).await?;
    let oldest = oldest.map(|row| row.try_get(0)).transpose()?;
    usage.oldest_record = oldest.map(|at| Timestamp(unsigned(at)));
    transaction.commit().await?;
    Ok(usage.finish())
}

async fn read_records(
    transaction: &Transaction<'_>,
    usage: &mut StoredUsage,
    charges: &str,
) -> QueryResult<()> {
    let (first, last) = usage.request_ids();
    let select = transaction.prepare_cached(SELECT_RECORDS).await?;
    let portal = transaction
        .bind(&select, &[&first, &last, &charges])
        .await?;
    loop {
        let rows = transaction.query_portal(&portal, RECORD_PAGE).await?;
        for row in &rows {
            let record = RecordRow {
                node: node(row, 1)?,
                basis: row.try_get(2)?,
                charges: row.try_get(3)?,
            };
            usage.add_record(record).map_err(QueryError::content)?;
        }
        let Some(oldest) = rows.last().filter(|_| rows.len() >= RECORD_PAGE as usize) else {
            return Ok(());
        };
        if !usage.may_read_on(Timestamp(unsigned(oldest.try_get(0)?))) {
            return Ok(());
        }
    }
}

fn node(row: &Row, column: usize) -> QueryResult<NodeKey> {
    let node: Option<&str> = row.try_get(column)?;
    node.map_or(Ok(UNKNOWN_NODE), node_of)
}
