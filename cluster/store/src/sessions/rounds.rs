//! Processes the queue of the sessions' records, exactly once for each record.
//!
//! A round reads the round number and a batch of the queue, and computes the misses. One transaction then raises
//! the number, stores the results and removes the batch. If another node or an erasure has raised the number
//! first, it stores nothing.

use std::fmt::Write;

use super::misses;
use crate::StoreError;
use crate::resolution::Resolution;
use crate::statement::{SqlDialect, SqlStore, Statement};
use crate::summary::{SESSION_GROUPS, SUMS, select_session_records};

/// The most records of one round.
const BATCH: u64 = 500;

pub(crate) const NEXT_ROUND: &str = "UPDATE session_round SET round = round + 1";

/// Runs one round. Returns `Some(true)` if more records may be queued, and `None` if another node was faster.
pub fn run_round(store: &dyn SqlStore) -> Result<Option<bool>, StoreError> {
    // The number must be older than the batch, so one statement reads both.
    let mut select = Statement::new(
        "SELECT round || ' ' || request_id FROM session_round,
        (SELECT request_id FROM session_queue ORDER BY request_id LIMIT ",
    );
    let rows = store.texts(select.push_number(BATCH).push(") AS batch"))?;
    let (rounds, ids): (Vec<&str>, Vec<&str>) =
        rows.iter().filter_map(|row| row.split_once(' ')).unzip();
    let Some(round) = rounds.first().and_then(|round| round.parse::<u64>().ok()) else {
        return Ok(Some(false));
    };
    let dialect = store.dialect();
    let mut statements = misses::updates(store, &ids)?;
    statements.extend(add_to_sums(&ids, round, dialect));
    let mut providers = Statement::new(
        "INSERT INTO caching_provider SELECT DISTINCT provider FROM usage_record WHERE provider IS NOT NULL
        AND (cache_read_tokens > 0 OR cache_write_tokens > 0 OR cache_write_1h_tokens > 0) AND ",
    );
    providers
        .push_requests(&ids, dialect)
        .push(" ON CONFLICT DO NOTHING");
    let mut dequeue = Statement::new("DELETE FROM session_queue WHERE ");
    dequeue.push_requests(&ids, dialect);
    statements.extend([providers, dequeue]);
    let mut guard = Statement::new(NEXT_ROUND);
    guard.push(" WHERE round = ").push_number(round);
    let is_stored = store.execute_if(&guard, &statements)?;
    Ok(is_stored.then_some(ids.len() as u64 == BATCH))
}

/// Returns the statements that add records to `session_summary`. The first merges them with the rows of their
/// sessions and intervals into new rows, and the second removes the old ones.
fn add_to_sums(ids: &[&str], round: u64, dialect: SqlDialect) -> [Statement; 2] {
    let length = Resolution::SESSIONS.length_ms;
    let (sums, records) = (SUMS.join(", "), select_session_records(dialect));
    let added = SUMS.map(|column| format!("sum({column})")).join(", ");
    let push_changed = |statement: &mut Statement| {
        let _ = write!(
            statement.text,
            "(session, virtual_key, began_ms) IN (SELECT session, virtual_key, started_at_ms / {length} * {length}
            FROM usage_record WHERE "
        );
        statement.push_requests(ids, dialect).push(")");
    };
    let mut insert = Statement::new("");
    let _ = write!(
        insert.text,
        "INSERT INTO session_summary (began_ms, {SESSION_GROUPS}, {sums}, first_ms, last_ms, round, part)
        SELECT began_ms, {SESSION_GROUPS}, {added}, min(first_ms), max(last_ms), {round}, row_number() OVER () FROM (
            SELECT began_ms, {SESSION_GROUPS}, {sums}, first_ms, last_ms FROM session_summary WHERE "
    );
    push_changed(&mut insert);
    let groups = SESSION_GROUPS.replace("tags", "coalesce(tags, '')");
    let _ = write!(
        insert.text,
        " UNION ALL SELECT began_ms / {length} * {length}, {groups}, {sums}, began_ms, began_ms
        FROM ({records}) AS record WHERE "
    );
    insert.push_requests(ids, dialect);
    insert
        .push(") AS parts GROUP BY began_ms, ")
        .push(SESSION_GROUPS);
    let mut delete = Statement::new("DELETE FROM session_summary WHERE round < ");
    push_changed(delete.push_number(round).push(" AND "));
    [insert, delete]
}
