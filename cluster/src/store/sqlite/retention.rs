//! Removes old usage records and audit rows from SQLite, a few in each transaction.

use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};

use super::fleet::now;
use super::{entities, failed, signed, unsigned};
use crate::archive::Archive;
use crate::audit::{self, AuditKey, AuditStart};
use crate::error::StoreError;
use crate::store::PURGE_BATCH;
use crate::store::fleet::millis;

// The newest row stays, because later rows get larger numbers than it.
const DELETE_USAGE: &str = concat!(
    "DELETE FROM usage_record WHERE request_id IN (
        SELECT request_id FROM usage_record ORDER BY request_id LIMIT ?2
    ) AND started_at_ms < ",
    now!(),
    " - ?1 AND rowid < (SELECT max(rowid) FROM usage_record)
      AND request_id NOT IN (SELECT request_id FROM site_outbox)"
);

// The same records as those that are deleted without an archive.
const SELECT_USAGE: &str = concat!(
    "SELECT * FROM usage_record WHERE request_id IN (
        SELECT request_id FROM usage_record ORDER BY request_id LIMIT ?2
    ) AND started_at_ms < ",
    now!(),
    " - ?1 AND rowid < (SELECT max(rowid) FROM usage_record)
      AND request_id NOT IN (SELECT request_id FROM site_outbox) ORDER BY request_id"
);

const DELETE_ONE: &str = "DELETE FROM usage_record WHERE request_id = ?1";

// Days of which no record is left.
const DELETE_SUMMARY: &str = concat!(
    "DELETE FROM usage_summary WHERE began_ms + length_ms <= ",
    now!(),
    " - ?1"
);

const SELECT_LATEST: &str = concat!("SELECT ", now!(), " - ?1");

const SELECT_START: &str = "SELECT seq, hash, keyless, key_id, mac FROM audit_start";

const WRITE_START: &str = "
    INSERT OR REPLACE INTO audit_start (one, seq, hash, keyless, key_id, mac)
    VALUES (1, ?1, ?2, ?3, ?4, ?5)";

const DELETE_AUDIT: &str = "DELETE FROM audit_log WHERE seq <= ?1";

pub(super) fn usage(writer: &Connection, kept: Duration) -> rusqlite::Result<u64> {
    let removed = writer.execute(DELETE_USAGE, params![millis(kept), PURGE_BATCH])?;
    if removed == 0 {
        writer.execute(DELETE_SUMMARY, params![millis(kept)])?;
    }
    Ok(removed as u64)
}

/// Does the same, and writes the records to an archive before.
pub(super) fn archive_usage(
    writer: &mut Connection,
    kept: Duration,
    archive: &Archive,
) -> Result<u64, StoreError> {
    let broken = |source| failed("remove old usage records", source);
    let transaction = writer
        .transaction_with_behavior(TransactionBehavior::Immediate)
        .map_err(broken)?;
    let old = || {
        let mut select = transaction.prepare_cached(SELECT_USAGE)?;
        let rows = select.query_map(params![millis(kept), PURGE_BATCH], super::read_row)?;
        rows.collect::<rusqlite::Result<Vec<_>>>()
    };
    let old = old().map_err(broken)?;
    archive.add_usage(&old)?;
    let remove = || {
        let mut delete = transaction.prepare_cached(DELETE_ONE)?;
        for record in &old {
            delete.execute([&record.request_id])?;
        }
        if old.is_empty() {
            transaction.execute(DELETE_SUMMARY, params![millis(kept)])?;
        }
        Ok(())
    };
    remove().map_err(broken)?;
    transaction.commit().map_err(broken)?;
    Ok(old.len() as u64)
}

pub(super) fn audit(
    writer: &mut Connection,
    kept: Duration,
    key: &AuditKey,
    archive: Option<&Archive>,
) -> Result<u64, StoreError> {
    let broken = |source| failed("remove old audit rows", source);
    let transaction = writer
        .transaction_with_behavior(TransactionBehavior::Immediate)
        .map_err(broken)?;
    let start = start(&transaction).map_err(broken)?;
    let after = start.as_ref().map_or(0, |start| start.seq);
    let rows = entities::rows(&transaction, after, PURGE_BATCH + 1).map_err(broken)?;
    let before: i64 = transaction
        .query_row(SELECT_LATEST, [millis(kept)], |row| row.get(0))
        .map_err(broken)?;
    let Some((start, removed)) = audit::purge(start.as_ref(), &rows, unsigned(before), key)? else {
        return Ok(0);
    };
    if let Some(archive) = archive {
        archive.add_audit(rows.iter().filter(|row| row.seq <= start.seq))?;
    }
    let row = params![
        signed(start.seq),
        start.hash,
        signed(start.keyless),
        start.key_id,
        start.mac
    ];
    transaction
        .execute(WRITE_START, row)
        .and_then(|_| transaction.execute(DELETE_AUDIT, [signed(start.seq)]))
        .and_then(|_| transaction.commit())
        .map_err(broken)?;
    Ok(removed)
}

pub(super) fn start(connection: &Connection) -> rusqlite::Result<Option<AuditStart>> {
    let read = |row: &rusqlite::Row<'_>| {
        Ok(AuditStart {
            seq: unsigned(row.get(0)?),
            hash: row.get(1)?,
            keyless: unsigned(row.get(2)?),
            key_id: row.get(3)?,
            mac: row.get(4)?,
        })
    };
    connection.query_row(SELECT_START, [], read).optional()
}
