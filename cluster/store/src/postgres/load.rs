//! Reads all counter cells from Postgres.
//!
//! A load sees one moment (`REPEATABLE READ`) and acquires no lock. Rows are read in pages. If the
//! table is large, the database adds up the cells of processes, so that a node reads one row per counter.

use std::time::Duration;

use cluster_core::fold::{Folded, TOTALS};
use cluster_core::origin::Origin;
use cluster_core::sums::{LoadBound, MAX_UNSUMMED_ORIGINS, SUMS, is_process, marker};
use policy::{Cell, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::query::{Client, QueryResult, Transaction, begin_snapshot, node_of, signed, unsigned};
use crate::{ALL_ORIGINS, CellLoadOptions, LoadedCells, RecordPosition, UNKNOWN_NODE, origin_id};

/// The time limit for reading the stored usage of all limits.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// The number of cells that are fetched from the database at once.
const PAGE: i32 = 20_000;

const PATIENCE: &str = "SET LOCAL statement_timeout = '60s'; SET LOCAL jit = off";

const SELECT_POSITION: &str =
    "SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM usage_record_seq_seq";

// Selects the position of one process's newest record. The records of a process are numbered in commit order.
const SELECT_POSITION_OF: &str = "
    SELECT coalesce(max(seq), 0) FROM usage_record
    WHERE boot = $1 AND node IN ($2::text::uuid, $3::text::uuid)";

// `$3` has the numbers of the origins to omit.
const SELECT_CELLS: &str = "
    SELECT counter, epoch, CASE WHEN cell.boot = $2 THEN amount ELSE greatest(amount, live) END,
        expires_at_ms, cell.boot, node::text, origin.boot
    FROM counter_cells AS cell LEFT JOIN origin ON number = cell.boot
    WHERE expires_at_ms > $1 AND cell.boot <> ALL ($3)";

// `$2` has the numbers of the origins to add up, or is null for all.
const SELECT_SUMS: &str = "
    SELECT counter, epoch,
        least(sum(greatest(amount, live)), 9223372036854775807)::bigint, max(expires_at_ms)
    FROM counter_cells WHERE expires_at_ms > $1 AND ($2::bigint[] IS NULL OR boot = ANY ($2))
    GROUP BY counter, epoch";

// Counts the cells, but no more than `$2`, and their origins.
const COUNT_CELLS: &str = "
    SELECT coalesce(sum(cells), 0)::bigint, count(*) FROM (
        SELECT count(*) AS cells
        FROM (SELECT boot FROM counter_cells WHERE expires_at_ms > $1 LIMIT $2) AS counted GROUP BY boot
    ) AS by_origin";

const SELECT_ORIGINS: &str = "SELECT node::text, boot, number FROM origin";

type ReadRow = fn(&Row) -> QueryResult<(Origin, Cell)>;

/// Reads all cells (the stored usage of limits) that have not expired, and the position of the last usage
/// record that they include. Beyond `bound`, the cells of processes are returned as sums.
pub(super) async fn load(
    client: &mut Client,
    loading: CellLoadOptions,
    bound: Option<&LoadBound>,
) -> QueryResult<LoadedCells> {
    let transaction = begin_snapshot(client, PATIENCE).await?;
    let position = position(&transaction, loading.tailed_origin).await?;
    let by_origin = if loading.per_origin {
        per_origin(&transaction, loading, bound).await?
    } else {
        let (now, all) = (signed(loading.now.0), None::<Vec<i64>>);
        let read: ReadRow = |row| Ok((ALL_ORIGINS, cell(row)?));
        read_pages(&transaction, SELECT_SUMS, &[&now, &all], read).await?
    };
    transaction.commit().await?;
    Ok(LoadedCells {
        by_origin,
        position,
    })
}

async fn per_origin(
    transaction: &Transaction<'_>,
    loading: CellLoadOptions,
    bound: Option<&LoadBound>,
) -> QueryResult<Vec<(Origin, Cell)>> {
    let now = signed(loading.now.0);
    let (mut cells, mut markers, mut omitted) = (Vec::new(), Vec::new(), Vec::new());
    if let Some(bound) = bound
        && is_exceeded(transaction, now, bound).await?
    {
        let mut summed = vec![origin_id::MERGED];
        for row in transaction.query_typed(SELECT_ORIGINS, &[]).await? {
            let (node, boot) = (node_of(row.try_get(0)?)?, unsigned(row.try_get(1)?));
            let (process, number): (_, i64) = (Origin { node, boot }, row.try_get(2)?);
            if bound.linked.contains(&process) {
                omitted.push(number);
            } else if is_process(process) && Some(process) != loading.tailed_origin {
                summed.push(number);
                markers.push(marker(process));
            }
        }
        let read: ReadRow = |row| Ok((SUMS, cell(row)?));
        cells = read_pages(transaction, SELECT_SUMS, &[&now, &summed], read).await?;
        omitted.extend(summed);
    }
    let tailed = loading.tailed_origin.map(origin_id::derive);
    let read: ReadRow = |row| Ok((origin(row)?, cell(row)?));
    cells.extend(read_pages(transaction, SELECT_CELLS, &[&now, &tailed, &omitted], read).await?);
    let folded = super::fold::read(transaction).await?;
    if folded != Folded::default() || cells.iter().any(|(origin, _)| *origin == TOTALS) {
        markers.extend(folded.markers());
    }
    cells.extend(markers.into_iter().map(|(entry, marker)| {
        let marker = Cell {
            counter: marker.counter.to_string(),
            epoch: marker.epoch,
            amount: 0,
            expires_at: marker.expires_at,
        };
        (entry, marker)
    }));
    Ok(cells)
}

async fn is_exceeded(
    transaction: &Transaction<'_>,
    now: i64,
    bound: &LoadBound,
) -> QueryResult<bool> {
    let max_cells = bound.max_cells as u64;
    let enough = signed(max_cells.saturating_add(1));
    let row = transaction.query_one(COUNT_CELLS, &[&now, &enough]).await?;
    let (cells, origins) = (unsigned(row.try_get(0)?), unsigned(row.try_get(1)?));
    Ok(cells > max_cells || origins > MAX_UNSUMMED_ORIGINS as u64)
}

/// The statement is prepared anew, because its best plan depends on the lists of origins.
async fn read_pages(
    transaction: &Transaction<'_>,
    select: &str,
    parameters: &[&(dyn ToSql + Sync)],
    read: ReadRow,
) -> QueryResult<Vec<(Origin, Cell)>> {
    let portal = transaction.bind(select, parameters).await?;
    let mut cells = Vec::new();
    loop {
        let rows = transaction.query_portal(&portal, PAGE).await?;
        for row in &rows {
            cells.push(read(row)?);
        }
        if rows.len() < PAGE as usize {
            return Ok(cells);
        }
    }
}

async fn position(
    transaction: &Transaction<'_>,
    of: Option<Origin>,
) -> QueryResult<RecordPosition> {
    let row = match of {
        None => transaction.query_one(SELECT_POSITION, &[]).await?,
        Some(of) => {
            let (node, nobody) = (of.node.to_string(), UNKNOWN_NODE.to_string());
            let process: [&(dyn ToSql + Sync); 3] = [&signed(of.boot), &node, &nobody];
            transaction.query_one(SELECT_POSITION_OF, &process).await?
        }
    };
    Ok(RecordPosition(row.try_get(0)?))
}

fn cell(row: &Row) -> QueryResult<Cell> {
    Ok(Cell {
        counter: row.try_get(0)?,
        epoch: row.try_get(1)?,
        amount: unsigned(row.try_get(2)?),
        expires_at: Timestamp(unsigned(row.try_get(3)?)),
    })
}

fn origin(row: &Row) -> QueryResult<Origin> {
    match row.try_get::<_, Option<&str>>(5)? {
        Some(node) => Ok(Origin {
            node: node_of(node)?,
            boot: unsigned(row.try_get(6)?),
        }),
        None => Ok(origin_id::legacy_origin(row.try_get(4)?)),
    }
}
