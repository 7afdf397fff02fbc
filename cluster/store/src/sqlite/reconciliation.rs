//! Reads the totals of counters and the usage records that they are made of, as of one moment.

use cluster_core::origin::NodeKey;
use policy::Timestamp;
use rusqlite::{Connection, OptionalExtension, Row, Transaction, params};

use super::{parsed, signed, unsigned};
use crate::reconciliation::{CellRow, RECORD_PAGE, RecordRow};
use crate::{ReconciliationQuery, StoredUsage, UNKNOWN_NODE};

const SELECT_CELLS: &str = "
    SELECT counter, epoch, node, amount, live
    FROM counter_cells LEFT JOIN origin ON number = counter_cells.boot
    WHERE expires_at_ms > ?1 AND instr(counter, ?2) > 0";

const SELECT_SEALED: &str = "
    SELECT counter, epoch, amount FROM usage_sealed WHERE ended_ms > ?1
    UNION ALL
    SELECT late.counter, late.epoch, late.amount
    FROM usage_late AS late JOIN usage_sealed USING (counter, epoch) WHERE ended_ms > ?1";

const SELECT_RECORDS: &str = "
    SELECT started_at_ms, node, basis, CASE WHEN instr(charges, ?3) > 0 THEN charges END
    FROM usage_record WHERE request_id >= ?1 AND request_id < ?2
    ORDER BY request_id DESC";

const SELECT_OLDEST: &str = "SELECT started_at_ms FROM usage_record ORDER BY request_id LIMIT 1";

pub(super) fn read(
    connection: &mut Connection,
    query: &ReconciliationQuery,
) -> rusqlite::Result<StoredUsage> {
    let transaction = connection.transaction()?;
    let mut usage = StoredUsage::new(query);
    let (counters, charges) = usage.needles();
    let at = signed(query.at.0);
    let mut select = transaction.prepare(SELECT_CELLS)?;
    let mut rows = select.query(params![at, counters])?;
    while let Some(row) = rows.next()? {
        usage.add_cell(CellRow {
            counter: row.get_ref(0)?.as_str()?,
            epoch: row.get(1)?,
            node: node(row, 2)?,
            amount: unsigned(row.get(3)?),
            live: unsigned(row.get(4)?),
        });
    }
    let mut select = transaction.prepare(SELECT_SEALED)?;
    let mut rows = select.query([at])?;
    while let Some(row) = rows.next()? {
        let counter = row.get_ref(0)?.as_str()?;
        usage.add_sealed(counter, row.get(1)?, unsigned(row.get(2)?));
    }
    read_records(&transaction, &mut usage, &charges)?;
    let oldest = transaction.query_row(SELECT_OLDEST, [], |row| row.get(0));
    usage.oldest_record = oldest.optional()?.map(|at| Timestamp(unsigned(at)));
    Ok(usage.finish())
}

fn read_records(
    transaction: &Transaction<'_>,
    usage: &mut StoredUsage,
    charges: &str,
) -> rusqlite::Result<()> {
    let (first, last) = usage.request_ids();
    let mut select = transaction.prepare(SELECT_RECORDS)?;
    let mut rows = select.query(params![first, last, charges])?;
    let mut read = 0;
    while let Some(row) = rows.next()? {
        let record = RecordRow {
            node: node(row, 1)?,
            basis: row.get_ref(2)?.as_str()?,
            charges: row.get_ref(3)?.as_str_or_null()?,
        };
        parsed(3, "", |_| usage.add_record(record))?;
        read += 1;
        let at = Timestamp(unsigned(row.get(0)?));
        if read % RECORD_PAGE == 0 && !usage.may_read_on(at) {
            return Ok(());
        }
    }
    Ok(())
}

fn node(row: &Row<'_>, column: usize) -> rusqlite::Result<NodeKey> {
    let node: Option<[u8; 16]> = row.get(column)?;
    Ok(node.map_or(UNKNOWN_NODE, |node| NodeKey(u128::from_be_bytes(node))))
}
