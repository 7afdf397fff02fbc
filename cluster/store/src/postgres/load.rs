//! Reads all counter cells from Postgres.
//!
//! A load sees one moment (`REPEATABLE READ`) and acquires no lock. Rows are read in pages.

use std::time::Duration;

use cluster_core::fold::{Folded, TOTALS};
use cluster_core::origin::Origin;
use policy::{Cell, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::query::{Client, QueryResult, Transaction, begin_snapshot, node_of, signed, unsigned};
use crate::{ALL_ORIGINS, CellLoadOptions, LoadedCells, RecordPosition, UNKNOWN_NODE, origin_id};

/// The time limit for reading the stored usage of all limits.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// The number of cells that are fetched from the database at once.
const PAGE: i32 = 20_000;

const PATIENCE: &str = "SET LOCAL statement_timeout = '60s'";

const SELECT_POSITION: &str =
    "SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM usage_record_seq_seq";

// Selects the position of one process's newest record. The records of a process are numbered in commit order.
const SELECT_POSITION_OF: &str = "
    SELECT coalesce(max(seq), 0) FROM usage_record
    WHERE boot = $1 AND node IN ($2::text::uuid, $3::text::uuid)";

const SELECT_CELLS: &str = "
    SELECT counter, epoch, CASE WHEN cell.boot = $2 THEN amount ELSE greatest(amount, live) END,
        expires_at_ms, cell.boot, node::text, origin.boot
    FROM counter_cells AS cell LEFT JOIN origin ON number = cell.boot
    WHERE expires_at_ms > $1";

const SELECT_SUMS: &str = "
    SELECT counter, epoch,
        least(sum(greatest(amount, live)), 9223372036854775807)::bigint, max(expires_at_ms)
    FROM counter_cells WHERE expires_at_ms > $1 GROUP BY counter, epoch";

type ReadRow = fn(&Row) -> QueryResult<(Origin, Cell)>;

/// Reads all cells (the stored usage of limits) that have not expired, and the position of the last usage
/// record that they include.
pub(super) async fn load(
    client: &mut Client,
    loading: CellLoadOptions,
) -> QueryResult<LoadedCells> {
    let transaction = begin_snapshot(client, PATIENCE).await?;
    let position = position(&transaction, loading.tailed_origin).await?;
    let (now, tailed) = (
        signed(loading.now.0),
        loading.tailed_origin.map(origin_id::derive),
    );
    let parameters: [&(dyn ToSql + Sync); 2] = [&now, &tailed];
    let (select, parameters, read): (_, _, ReadRow) = if loading.per_origin {
        (SELECT_CELLS, &parameters[..], |row| {
            Ok((origin(row)?, cell(row)?))
        })
    } else {
        (SELECT_SUMS, &parameters[..1], |row| {
            Ok((ALL_ORIGINS, cell(row)?))
        })
    };
    let select = transaction.prepare_cached(select).await?;
    let portal = transaction.bind(&select, parameters).await?;
    let mut by_origin = Vec::new();
    loop {
        let rows = transaction.query_portal(&portal, PAGE).await?;
        for row in &rows {
            by_origin.push(read(row)?);
        }
        if rows.len() < PAGE as usize {
            break;
        }
    }
    if loading.per_origin {
        let folded = super::fold::read(&transaction).await?;
        let has_totals = by_origin.iter().any(|(origin, _)| *origin == TOTALS);
        let markers = folded
            .markers()
            .filter(|_| has_totals || folded != Folded::default());
        by_origin.extend(markers.map(|(entry, marker)| {
            let counter = marker.counter.to_string();
            (
                entry,
                Cell {
                    counter,
                    epoch: marker.epoch,
                    amount: 0,
                    expires_at: marker.expires_at,
                },
            )
        }));
    }
    transaction.commit().await?;
    Ok(LoadedCells {
        by_origin,
        position,
    })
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
