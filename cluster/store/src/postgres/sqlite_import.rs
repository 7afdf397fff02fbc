//! Imports all data of a SQLite store.
//!
//! The import is atomic and requires a database without data of Tyr. Keys, counters and the audit
//! log are unchanged afterwards.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::SinkExt;

use super::query::{Client, QueryError, QueryResult, Transaction};
use crate::StoreCopySummary;
use crate::error::StoreError;
use crate::record::columns;
use crate::sqlite::{SqliteSnapshot, TableRows};

/// Time limit for the complete import.
pub(super) const LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// The number of bytes that are collected before they are sent to Postgres with `COPY`.
const CHUNK_BYTES: usize = 256 * 1024;

/// Lifts the statement timeout, and blocks other writers of entities until the import ends.
const BEGIN: &str = "
    SET LOCAL statement_timeout = 0;
    SET LOCAL lock_timeout = '60s';
    LOCK TABLE entity_revision IN ACCESS EXCLUSIVE MODE";

const HAS_DATA: &str = "
    SELECT EXISTS (SELECT 1 FROM usage_record) OR EXISTS (SELECT 1 FROM counter_cells)
        OR EXISTS (SELECT 1 FROM entity) OR EXISTS (SELECT 1 FROM audit_log)
        OR EXISTS (SELECT 1 FROM usage_summary)";

/// Removes the rows that a store without data may still have: the initial ones of migrations, and
/// leader leases and results.
const CLEAR: &str = "
    DELETE FROM entity_revision; DELETE FROM leader_term; DELETE FROM leader_outcome;
    DELETE FROM usage_coverage; DELETE FROM usage_export; DELETE FROM usage_export_day;
    DELETE FROM usage_export_erasure; DELETE FROM usage_delivered; DELETE FROM usage_gap";

/// Removes the sums that triggers have computed from the copied records. The sums of the SQLite
/// file replace them, because these also cover records that retention has removed. `usage_coverage`
/// must be empty for this.
const CLEAR_SUMS: &str = "
    DELETE FROM usage_summary; DELETE FROM cache_summary; DELETE FROM estimate_summary;
    DELETE FROM rejection_summary";

/// Lets new records follow the copied ones, which keep their numbers because an export refers to them.
const CONTINUE_SEQUENCE: &str =
    "SELECT setval(pg_get_serial_sequence('usage_record', 'seq'), max(seq)) FROM usage_record";

/// The tables after `usage_record`, in the order in which every transaction locks them. Heartbeats are not copied,
/// because they are useless in another store.
const TABLES: [(&str, &str); 25] = [
    (
        "usage_summary",
        "length_ms, began_ms, node, group_hash, virtual_key, team, customer, user_name, model, \
         provider, tags, requests, failed, input_tokens, cache_read_tokens, cache_write_tokens, \
         output_tokens, cost_nano_usd, duration_ms, answered, first_byte_ms",
    ),
    (
        "cache_summary",
        "length_ms, began_ms, node, group_hash, virtual_key, team, customer, user_name, model, \
         provider, tags, cache_hits, saved_nano_usd",
    ),
    (
        "estimate_summary",
        "length_ms, began_ms, node, group_hash, virtual_key, team, customer, user_name, model, \
         provider, tags, estimated_nano_usd",
    ),
    (
        "rejection_summary",
        "length_ms, began_ms, detail, node, group_hash, virtual_key, team, customer, user_name, \
         model, provider, tags, credential, model_requested, rejected",
    ),
    (
        "usage_histogram",
        "length_ms, began_ms, node, measure, provider, model, counts",
    ),
    (
        "usage_coverage",
        "one, records_from_ms, sums_from_ms, refusals_from_ms, histograms_from_ms",
    ),
    (
        "usage_export",
        "url, next_file, last_seq, began_at_ms, records_from_ms, round, exporter, busy_until_ms, \
         checked_at_ms, synced_at_ms, error",
    ),
    (
        "usage_export_day",
        "url, day_ms, records, cost_nano_usd, first_file, last_file, revision, manifest",
    ),
    ("usage_export_erasure", "url, name, body"),
    ("usage_delivered", "url, request_id"),
    ("usage_gap", "from_ms, until_ms"),
    (
        "refusal_summary",
        "by_key, began_ms, virtual_key, team, customer, cause, writer, batch, requests, admitted",
    ),
    ("origin", "number, node, boot"),
    (
        "counter_cells",
        "counter, epoch, boot, expires_at_ms, amount, live",
    ),
    ("entity_revision", "one, revision"),
    ("entity", "kind, name, revision, body, changed_at_ms"),
    (
        "audit_log",
        "seq, revision, at_ms, actor, peer, action, kind, name, before, after, key_id, previous, \
         hash",
    ),
    ("audit_head", "one, seq, hash, key_id, mac"),
    ("audit_start", "one, seq, hash, keyless, key_id, mac"),
    ("leader_term", "scope, task, term, node, boot, lease_until"),
    ("leader_outcome", "scope, task, term, hash, at_ms, body"),
    ("usage_sealed", "counter, epoch, amount, ended_ms, term"),
    ("usage_late", "counter, epoch, amount, term"),
    (
        "stored_object",
        "id, owner, kind, provider, credential, endpoint, created_at_ms, expires_at_ms, body, job, \
         job_node, job_until_ms",
    ),
    (
        "content_blob",
        "id, virtual_key, user_name, kept_from_ms, body",
    ),
];

/// Copies every table. The inner error means that the database or the file is unsuitable; nothing
/// was done.
pub(super) async fn import(
    client: &mut Client,
    from: SqliteSnapshot,
) -> QueryResult<Result<StoreCopySummary, StoreError>> {
    let transaction = client.transaction().await?;
    transaction.batch_execute(BEGIN).await?;
    if transaction.query_one(HAS_DATA, &[]).await?.try_get(0)? {
        transaction.rollback().await?;
        return Ok(Err(StoreError::NotEmpty));
    }
    transaction.batch_execute(CLEAR).await?;
    let columns = format!("seq, node, boot, {}", columns::names());
    let mut moved = StoreCopySummary {
        usage_records: copy(&transaction, &from, "usage_record", &columns).await?,
        ..StoreCopySummary::default()
    };
    transaction.batch_execute(CONTINUE_SEQUENCE).await?;
    transaction.batch_execute(CLEAR_SUMS).await?;
    for (table, columns) in TABLES {
        let rows = copy(&transaction, &from, table, columns).await?;
        match table {
            "counter_cells" => moved.counters = rows,
            "entity" => moved.entities = rows,
            "audit_log" => moved.audit_rows = rows,
            _ => {}
        }
    }
    transaction.commit().await?;
    Ok(Ok(moved))
}

async fn copy(
    transaction: &Transaction<'_>,
    from: &SqliteSnapshot,
    table: &str,
    columns: &str,
) -> QueryResult<u64> {
    let read: Vec<&str> = columns
        .split(", ")
        .map(|column| expression(table, column))
        .collect();
    let select = format!("SELECT {} FROM {table}", read.join(", "));
    let mut statement = from.prepare(&select).map_err(QueryError::content)?;
    let mut rows = TableRows::of(&mut statement).map_err(QueryError::content)?;
    let into = format!("COPY {table} ({columns}) FROM STDIN");
    let mut sink = pin!(transaction.copy_in::<_, Bytes>(&into).await?);
    let mut chunk = Vec::with_capacity(2 * CHUNK_BYTES);
    loop {
        let more = rows.append_next(&mut chunk).map_err(QueryError::content)?;
        if chunk.len() >= CHUNK_BYTES || (!more && !chunk.is_empty()) {
            sink.send(std::mem::take(&mut chunk).into()).await?;
        }
        if !more {
            return Ok(sink.as_mut().finish().await?);
        }
    }
}

/// Returns the SQLite expression for the value of a Postgres column.
fn expression<'a>(table: &str, column: &'a str) -> &'a str {
    match column {
        // `node` and `group_hash` only keep rows of sums unique in Postgres. SQLite has neither, so
        // any value serves.
        "node" if table.ends_with("_summary") || table == "usage_histogram" => "hex(zeroblob(16))",
        "seq" if table == "usage_record" => "rowid",
        "group_hash" => "randomblob(16)",
        "node" => "hex(node)",
        "job_node" => "hex(job_node)",
        // Copied leases are expired, because the node that held them has stopped.
        "lease_until" => "'-infinity'",
        same => same,
    }
}
