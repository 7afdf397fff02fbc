//! Copies the usage since a backup from the replaced database into the restored one, so that a
//! restore grants no budget twice.
//!
//! The two may have different schema versions. Rows are copied by the columns that both have, and the
//! trigger of the restored schema adds the records to its reports.

use cluster_core::origin::{NodeKey, Origin};
use rusqlite::types::Value;
use rusqlite::{Connection, Row, Transaction, params_from_iter};

use self::CopyError::{Read, Write};
use super::cells::{self, ChargeSums};
use super::{parsed, unsigned};
use crate::record::charges_from_json;

/// The side on which a copy has failed. The rows before the failure were copied.
#[derive(Debug)]
pub(super) enum CopyError {
    Read(rusqlite::Error),
    Write(rusqlite::Error),
}

/// Copies the records that `to` lacks, charges them to its counters, and counts them in `copied`.
pub(super) fn copy_records(
    from: &Connection,
    to: &Transaction<'_>,
    copied: &mut u64,
) -> Result<(), CopyError> {
    // Retention has removed older records, but the counters still include them.
    let oldest: String = to
        .query_row(
            "SELECT coalesce(min(request_id), '') FROM usage_record",
            [],
            |row| row.get(0),
        )
        .map_err(Write)?;
    let columns = shared_columns(from, to, "usage_record")?;
    // Newest first, because damage ends the scan.
    let select = format!(
        "SELECT {} FROM usage_record NOT INDEXED WHERE request_id > ?1 ORDER BY rowid DESC",
        columns.join(", ")
    );
    let mut select = from.prepare(&select).map_err(Read)?;
    let mut insert = to
        .prepare(&insert_statement("IGNORE", "usage_record", &columns))
        .map_err(Write)?;
    let mut rows = select.query([oldest]).map_err(Read)?;
    while let Some(row) = rows.next().map_err(Read)? {
        let charges: String = row.get("charges").map_err(Read)?;
        let charges = parsed(0, &charges, charges_from_json).map_err(Read)?;
        let origin = Origin {
            node: NodeKey(u128::from_be_bytes(row.get("node").map_err(Read)?)),
            boot: unsigned(row.get("boot").map_err(Read)?),
        };
        if insert
            .execute(params_from_iter(values(row)?))
            .map_err(insert_error)?
            == 1
        {
            let mut sums = ChargeSums::default();
            sums.add(&charges);
            cells::add(to, origin, sums).map_err(Write)?;
            *copied += 1;
        }
    }
    Ok(())
}

/// Copies all rows of a table over those with the same key. Skips a table that either schema lacks.
pub(super) fn copy_table(from: &Connection, to: &Connection, table: &str) -> Result<(), CopyError> {
    let columns = shared_columns(from, to, table)?;
    if columns.is_empty() {
        return Ok(());
    }
    let mut insert = to
        .prepare(&insert_statement("REPLACE", table, &columns))
        .map_err(Write)?;
    let mut select = from
        .prepare(&format!("SELECT {} FROM {table}", columns.join(", ")))
        .map_err(Read)?;
    let mut rows = select.query([]).map_err(Read)?;
    while let Some(row) = rows.next().map_err(Read)? {
        insert
            .execute(params_from_iter(values(row)?))
            .map_err(insert_error)?;
    }
    Ok(())
}

/// Returns the quoted names of a table's columns; none if there is no such table.
fn columns(connection: &Connection, table: &str) -> rusqlite::Result<Vec<String>> {
    connection
        .prepare(r#"SELECT format('"%w"', name) FROM pragma_table_info(?1)"#)?
        .query_map([table], |row| row.get(0))?
        .collect()
}

fn shared_columns(
    from: &Connection,
    to: &Connection,
    table: &str,
) -> Result<Vec<String>, CopyError> {
    let available = columns(from, table).map_err(Read)?;
    let mut shared = columns(to, table).map_err(Write)?;
    shared.retain(|column| available.contains(column));
    Ok(shared)
}

fn insert_statement(on_conflict: &str, table: &str, columns: &[String]) -> String {
    let parameters = vec!["?"; columns.len()].join(", ");
    let columns = columns.join(", ");
    format!("INSERT OR {on_conflict} INTO {table} ({columns}) VALUES ({parameters})")
}

fn values(row: &Row<'_>) -> Result<Vec<Value>, CopyError> {
    (0..row.as_ref().column_count())
        .map(|column| row.get(column).map_err(Read))
        .collect()
}

/// A row that violates a constraint comes from a damaged page.
fn insert_error(error: rusqlite::Error) -> CopyError {
    match error.sqlite_error_code() {
        Some(rusqlite::ErrorCode::ConstraintViolation) => Read(error),
        _ => Write(error),
    }
}
