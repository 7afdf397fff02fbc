//! Reads all counter cells from Postgres, and merges those of ended processes.
//!
//! A load sees one moment (`REPEATABLE READ`) and acquires no lock. Rows are read in pages.
//!
//! Each process leaves one row per counter that it charged. After its end these rows are merged
//! into rows of the origin [`MERGED`]. A process that is still alive continues with a new row, so
//! the sum stays right.

use std::time::Duration;

use cluster_core::origin::Origin;
use policy::{Cell, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::query::{Client, QueryResult, Transaction, begin_snapshot, node_of, signed, unsigned};
use crate::origin_id::MERGED;
use crate::{
    ALL_ORIGINS, CellCursor, CellLoadOptions, LoadedCells, RecordPosition, UNKNOWN_NODE, origin_id,
};

/// Time limit for a complete load.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// Number of rows per page.
const PAGE: i32 = 20_000;

/// Number of rows that one merge reads.
const MERGE_AT_ONCE: i64 = 10_000;

const PATIENCE: &str = "SET LOCAL statement_timeout = '60s'";

const SELECT_POSITION: &str =
    "SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM usage_record_seq_seq";

// Records of one process are numbered in the order of their commits.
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

// Merges by one process at a time, and not while a cluster uses the store, because its nodes count
// per origin. Skips cells that are being written, cells with a reported total above the sum of their
// records, and cells about the rights of strict limits, which belong to one node.
const MERGE: &str = "
    WITH page AS MATERIALIZED (
        SELECT counter, epoch, boot FROM counter_cells
        WHERE (counter, epoch, boot) > ($1, $2, $3)
        ORDER BY counter, epoch, boot LIMIT $4
    ), ended AS MATERIALIZED (
        SELECT counter, epoch, boot FROM counter_cells AS cell JOIN page USING (counter, epoch, boot)
        WHERE cell.boot NOT IN ($5, $6) AND cell.live <= cell.amount
            AND counter NOT LIKE 'rights/%'
            AND NOT EXISTS (SELECT 1 FROM node_heartbeat WHERE beat_at > now() - interval '1 day')
        FOR UPDATE OF cell SKIP LOCKED
    ), taken AS (
        DELETE FROM counter_cells WHERE (counter, epoch, boot) IN (SELECT * FROM ended)
        RETURNING counter, epoch, amount, expires_at_ms
    ), merged AS (
        INSERT INTO counter_cells AS cell (counter, epoch, boot, expires_at_ms, amount)
        SELECT counter, epoch, $6, max(expires_at_ms),
            least(sum(amount), 9223372036854775807)::bigint
        FROM taken GROUP BY counter, epoch ORDER BY counter, epoch
        ON CONFLICT (counter, epoch, boot) DO UPDATE SET
            amount = CASE
                WHEN cell.amount > 9223372036854775807 - excluded.amount THEN 9223372036854775807
                ELSE cell.amount + excluded.amount
            END,
            expires_at_ms = greatest(cell.expires_at_ms, excluded.expires_at_ms)
    )
    SELECT counter, epoch, boot, (SELECT count(*) FROM page) FROM page
    ORDER BY counter DESC, epoch DESC, boot DESC LIMIT 1";

const TRY_MERGE: &str = "SELECT pg_try_advisory_xact_lock(8391747294018459)";

type ReadRow = fn(&Row) -> QueryResult<(Origin, Cell)>;

/// Reads all cells that have not expired, and the position up to which they include records.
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
    let (select, parameters, read): (_, _, ReadRow) = match loading.per_origin {
        true => (SELECT_CELLS, &parameters[..], |row| {
            Ok((origin(row)?, cell(row)?))
        }),
        false => (SELECT_SUMS, &parameters[..1], |row| {
            Ok((ALL_ORIGINS, cell(row)?))
        }),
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

/// Merges cells in the next page after a position. Returns the next position.
pub(super) async fn merge(
    client: &mut Client,
    me: Origin,
    after: &CellCursor,
) -> QueryResult<Option<CellCursor>> {
    let transaction = client.transaction().await?;
    let is_alone = transaction.query_one(TRY_MERGE, &[]).await?;
    if !is_alone.try_get::<_, bool>(0)? {
        return Ok(None);
    }
    let merge = transaction.prepare_cached(MERGE).await?;
    let own = origin_id::derive(me);
    let parameters: [&(dyn ToSql + Sync); 6] =
        [&after.0, &after.1, &after.2, &MERGE_AT_ONCE, &own, &MERGED];
    let last = transaction.query_opt(&merge, &parameters).await?;
    transaction.commit().await?;
    let Some(last) = last else {
        return Ok(None);
    };
    match last.try_get::<_, i64>(3)? < MERGE_AT_ONCE {
        true => Ok(None),
        false => Ok(Some((last.try_get(0)?, last.try_get(1)?, last.try_get(2)?))),
    }
}
