//! Counter cells in SQLite.

use std::collections::HashMap;

use cluster_core::message::WireCell;
use cluster_core::origin::{NodeKey, Origin};
use policy::{Cell, Charge, Timestamp};
use rusqlite::{Connection, Row, Transaction, params};

use super::{begin, bytes, parsed, signed, unsigned};
use crate::record::charges_from_json;
use crate::{
    ALL_ORIGINS, AddedCells, CellCursor, CellLoadOptions, CellSums, LoadedCells, RecordPosition,
    UNKNOWN_NODE, origin_id,
};

const KNOW_ORIGIN: &str = "INSERT OR IGNORE INTO origin (number, node, boot) VALUES (?1, ?2, ?3)";

// SQLite converts an overflowing integer sum to a float, hence the comparison. Changes nothing if
// the new expiry is later: writing the expiry, even an equal one, would update its index with every
// addition.
const ADD_CHARGE: &str = "
    INSERT INTO counter_cells (counter, epoch, boot, expires_at_ms, amount)
    VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (counter, epoch, boot) DO UPDATE SET
        amount = CASE
            WHEN amount > 9223372036854775807 - excluded.amount THEN 9223372036854775807
            ELSE amount + excluded.amount
        END
    WHERE expires_at_ms >= excluded.expires_at_ms";

const PROLONG_CELL: &str = "
    UPDATE counter_cells SET expires_at_ms = ?4
    WHERE counter = ?1 AND epoch = ?2 AND boot = ?3";

const RAISE_CELL: &str = "
    INSERT INTO counter_cells (counter, epoch, boot, expires_at_ms, amount, live)
    VALUES (?1, ?2, ?3, ?4, 0, ?5)
    ON CONFLICT (counter, epoch, boot) DO UPDATE SET
        live = excluded.live,
        expires_at_ms = max(expires_at_ms, excluded.expires_at_ms)
    WHERE live < excluded.live";

const SELECT_CELLS: &str = "
    SELECT counter, epoch, max(amount, live), expires_at_ms, counter_cells.boot, node, origin.boot
    FROM counter_cells LEFT JOIN origin ON number = counter_cells.boot
    WHERE expires_at_ms > ?1";

// In the order of the table, so that SQLite does not sort.
const SELECT_ORDERED: &str = "
    SELECT counter, epoch, max(amount, live), expires_at_ms FROM counter_cells
    WHERE expires_at_ms > ?1 ORDER BY counter, epoch, boot";

const SELECT_PAGE: &str = "
    SELECT counter, epoch, boot, expires_at_ms, amount, live FROM counter_cells
    WHERE (counter, epoch, boot) > (?1, ?2, ?3) ORDER BY counter, epoch, boot LIMIT ?4";

const DELETE_CELL: &str =
    "DELETE FROM counter_cells WHERE counter = ?1 AND epoch = ?2 AND boot = ?3";

/// Number of rows per transaction.
const MERGE_AT_ONCE: usize = 5_000;

// Rows are numbered in the order of their commits, because there is only one writer.
const SELECT_POSITION: &str = "SELECT coalesce(max(rowid), 0) FROM usage_record";

// Rows of other origins count towards the limit, which bounds the work.
const SELECT_ADDED: &str = "
    SELECT rowid, CASE WHEN boot = ?1 AND node IN (?2, ?3) THEN charges END FROM usage_record
    WHERE rowid > ?4 ORDER BY rowid LIMIT ?5";

const EXPIRE_CELLS: &str = "DELETE FROM counter_cells WHERE expires_at_ms <= ?1";

/// The sums that a batch adds to each cell.
#[derive(Debug, Default)]
pub(super) struct ChargeSums<'a>(HashMap<(&'a str, i64), (u64, Timestamp)>);

impl<'a> ChargeSums<'a> {
    pub(super) fn add(&mut self, charges: &'a [Charge]) {
        for charge in charges {
            let key = (&*charge.counter, charge.epoch);
            let (amount, expires_at) = self.0.entry(key).or_default();
            *amount = amount.saturating_add(charge.amount);
            *expires_at = charge.expires_at.max(*expires_at);
        }
    }
}

pub(super) fn add(
    transaction: &Transaction<'_>,
    origin: Origin,
    additions: ChargeSums<'_>,
) -> rusqlite::Result<()> {
    let mut sums: Vec<_> = additions.0.into_iter().collect();
    // In the order of the table, so that each page is visited once.
    sums.sort_unstable_by_key(|(cell, _)| *cell);
    if !sums.is_empty() {
        know(transaction, origin)?;
    }
    let number = origin_id::derive(origin);
    for ((counter, epoch), (amount, expires_at)) in sums {
        add_one(
            transaction,
            counter,
            epoch,
            number,
            signed(expires_at.0),
            signed(amount),
        )?;
    }
    Ok(())
}

fn add_one(
    transaction: &Transaction<'_>,
    counter: &str,
    epoch: i64,
    number: i64,
    expires_at: i64,
    amount: i64,
) -> rusqlite::Result<()> {
    let mut statement = transaction.prepare_cached(ADD_CHARGE)?;
    let addition = params![counter, epoch, number, expires_at, amount];
    if statement.execute(addition)? == 0 {
        transaction
            .prepare_cached(PROLONG_CELL)?
            .execute(params![counter, epoch, number, expires_at])?;
        statement.execute(addition)?;
    }
    Ok(())
}

/// Merges the cells of all processes except `me`. A process that is still alive continues with a
/// new row.
pub(super) fn merge(
    writer: &mut Connection,
    me: Origin,
    after: &CellCursor,
) -> rusqlite::Result<Option<CellCursor>> {
    let transaction = begin(writer)?;
    let page = transaction
        .prepare_cached(SELECT_PAGE)?
        .query_map(
            params![after.0, after.1, after.2, MERGE_AT_ONCE as i64],
            |row| {
                Ok((
                    (row.get(0)?, row.get(1)?, row.get(2)?),
                    row.get(3)?,
                    row.get(4)?,
                    row.get(5)?,
                ))
            },
        )?
        .collect::<rusqlite::Result<Vec<(CellCursor, i64, i64, i64)>>>()?;
    let kept = [origin_id::derive(me), origin_id::MERGED];
    for ((counter, epoch, number), expires_at, amount, live) in &page {
        if !kept.contains(number) && live <= amount {
            let mut delete = transaction.prepare_cached(DELETE_CELL)?;
            delete.execute(params![counter, epoch, number])?;
            add_one(
                &transaction,
                counter,
                *epoch,
                origin_id::MERGED,
                *expires_at,
                *amount,
            )?;
        }
    }
    transaction.commit()?;
    let is_full = page.len() == MERGE_AT_ONCE;
    Ok(page
        .into_iter()
        .last()
        .filter(|_| is_full)
        .map(|(place, ..)| place))
}

/// Raises the total of each counter to that in another database.
pub(super) fn raise_totals(
    transaction: &Transaction<'_>,
    other: &Connection,
) -> rusqlite::Result<()> {
    let own: HashMap<_, _> = summed(transaction, Timestamp(0))?
        .into_iter()
        .map(|(_, cell)| ((cell.counter, cell.epoch), cell.amount))
        .collect();
    for (_, cell) in summed(other, Timestamp(0))? {
        let counted = own.get(&(cell.counter.clone(), cell.epoch));
        let missing = cell.amount.saturating_sub(counted.copied().unwrap_or(0));
        if missing > 0 {
            add_one(
                transaction,
                &cell.counter,
                cell.epoch,
                origin_id::MERGED,
                signed(cell.expires_at.0),
                signed(missing),
            )?;
        }
    }
    Ok(())
}

pub(super) fn raise(
    transaction: &Transaction<'_>,
    cells: &[(Origin, WireCell)],
) -> rusqlite::Result<()> {
    let mut statement = transaction.prepare_cached(RAISE_CELL)?;
    for (origin, cell) in cells {
        know(transaction, *origin)?;
        statement.execute(params![
            &*cell.counter,
            cell.epoch,
            origin_id::derive(*origin),
            signed(cell.expires_at.0),
            signed(cell.used),
        ])?;
    }
    Ok(())
}

/// Stores the node and boot of a number.
fn know(transaction: &Transaction<'_>, origin: Origin) -> rusqlite::Result<()> {
    if origin.node != UNKNOWN_NODE {
        let number = origin_id::derive(origin);
        let boot = signed(origin.boot);
        transaction.prepare_cached(KNOW_ORIGIN)?.execute(params![
            number,
            bytes(origin.node),
            boot
        ])?;
    }
    Ok(())
}

pub(super) fn load(
    reader: &mut Connection,
    loading: CellLoadOptions,
) -> rusqlite::Result<LoadedCells> {
    // Both reads see the same state.
    let transaction = reader.transaction()?;
    let position = transaction.query_row(SELECT_POSITION, [], |row| row.get(0))?;
    Ok(LoadedCells {
        by_origin: if loading.per_origin {
            by_origin(&transaction, loading.now)?
        } else {
            summed(&transaction, loading.now)?
        },
        position: RecordPosition(position),
    })
}

pub(super) fn by_origin(
    reader: &Connection,
    now: Timestamp,
) -> rusqlite::Result<Vec<(Origin, Cell)>> {
    reader
        .prepare_cached(SELECT_CELLS)?
        .query_map([signed(now.0)], |row| Ok((origin(row)?, cell(row)?)))?
        .collect()
}

/// Returns sums over all origins. Summed here, because an overflow in SQLite is an error.
fn summed(reader: &Connection, now: Timestamp) -> rusqlite::Result<Vec<(Origin, Cell)>> {
    let mut select = reader.prepare_cached(SELECT_ORDERED)?;
    let mut rows = select.query([signed(now.0)])?;
    let mut sums: Vec<(Origin, Cell)> = Vec::new();
    while let Some(row) = rows.next()? {
        let next = cell(row)?;
        match sums.last_mut() {
            Some((_, sum)) if (&sum.counter, sum.epoch) == (&next.counter, next.epoch) => {
                sum.amount = sum.amount.saturating_add(next.amount).min(i64::MAX as u64);
                sum.expires_at = next.expires_at.max(sum.expires_at);
            }
            _ => sums.push((ALL_ORIGINS, next)),
        }
    }
    Ok(sums)
}

fn cell(row: &Row<'_>) -> rusqlite::Result<Cell> {
    Ok(Cell {
        counter: row.get(0)?,
        epoch: row.get(1)?,
        amount: unsigned(row.get(2)?),
        expires_at: Timestamp(unsigned(row.get(3)?)),
    })
}

fn origin(row: &Row<'_>) -> rusqlite::Result<Origin> {
    match row.get::<_, Option<[u8; 16]>>(5)? {
        Some(node) => Ok(Origin {
            node: NodeKey(u128::from_be_bytes(node)),
            boot: unsigned(row.get(6)?),
        }),
        None => Ok(origin_id::legacy_origin(row.get(4)?)),
    }
}

pub(super) fn added(
    reader: &Connection,
    origin: Origin,
    after: RecordPosition,
    limit: u32,
) -> rusqlite::Result<AddedCells> {
    let mut statement = reader.prepare_cached(SELECT_ADDED)?;
    let (node, nobody) = (bytes(origin.node), bytes(UNKNOWN_NODE));
    let mut rows = statement.query(params![signed(origin.boot), node, nobody, after.0, limit])?;
    let (mut sums, mut position, mut seen) = (CellSums::default(), after, 0);
    while let Some(row) = rows.next()? {
        seen += 1;
        position = RecordPosition(row.get(0)?);
        if let Some(text) = row.get::<_, Option<String>>(1)? {
            sums.add_charges(&parsed(1, &text, charges_from_json)?);
        }
    }
    Ok(AddedCells {
        cells: sums.cells(),
        position,
        complete: seen < limit,
    })
}

pub(super) fn expire(writer: &Connection, now: Timestamp) -> rusqlite::Result<u64> {
    let removed = writer.execute(EXPIRE_CELLS, params![signed(now.0)])?;
    Ok(removed as u64)
}
