//! The spend and the last use of virtual keys, by which lists of keys are sorted.
//!
//! Neither needs a write on the request path. Spend comes from the daily sums, and the last use
//! from one lookup per key in the index `usage_record_by_key`.

use std::collections::HashMap;

use policy::Timestamp;

use super::UsageGroup;
use super::resolution::DAY_MS;
use super::statement::{SqlStore, Statement};
use crate::error::StoreError;

/// The maximum number of keys whose last use one statement reads.
const BATCH_KEYS: usize = 250;

/// The maximum number of key names by which the daily usage sums are filtered. It is enough for a full page
/// of the list of people, who have one key for each of their machines.
const FILTER_KEYS: usize = 5_000;

/// Which number to read for each virtual key.
#[derive(Clone, Copy, Debug)]
pub enum KeyMeasure {
    /// The cost in nano-dollars, on the UTC days that begin at this time or later.
    SpendSince(Timestamp),
    /// The start of the newest recorded request, in Unix milliseconds.
    LastUse,
}

/// A query for the spend or the last use of some virtual keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyUsageQuery<'a> {
    pub measure: KeyMeasure,
    pub keys: &'a [String],
    /// If set, only usage that matches at least one of these pairs of group and value counts.
    pub any_of: Option<&'a [(UsageGroup, String)]>,
}

/// Returns the measure by the name of the key. The result may include other keys.
pub(crate) fn read(
    store: &dyn SqlStore,
    query: KeyUsageQuery<'_>,
) -> Result<HashMap<String, u64>, StoreError> {
    let statements = match query.measure {
        _ if query.keys.is_empty() => Vec::new(),
        KeyMeasure::SpendSince(since) => vec![spend(query.keys, since)],
        KeyMeasure::LastUse => query.keys.chunks(BATCH_KEYS).map(last_use).collect(),
    };
    let mut measures = HashMap::new();
    for mut statement in statements {
        if let Some(filters) = query.any_of {
            statement.push_any_of(filters, store.dialect());
        }
        let rows = store.texts(statement.push(" GROUP BY virtual_key"))?;
        measures.extend(rows.iter().filter_map(|row| {
            let (number, key) = row.split_once(' ')?;
            Some((key.to_owned(), number.parse::<u64>().ok()?))
        }));
    }
    Ok(measures)
}

fn spend(keys: &[String], since: Timestamp) -> Statement {
    let mut select =
        Statement::new("SELECT sum(cost_nano_usd) || ' ' || virtual_key FROM usage_summary");
    select
        .push(" WHERE length_ms = ")
        .push_number(DAY_MS)
        .push(" AND began_ms >= ")
        .push_number(since.0);
    // With more keys, the sums of all keys are read once. They have no index by key, so each batch
    // of keys would scan them again.
    if keys.len() <= FILTER_KEYS {
        select
            .push(" AND virtual_key IN ")
            .push_list(keys.iter().map(String::as_str));
    }
    select
}

fn last_use(keys: &[String]) -> Statement {
    // The key is matched with `BETWEEN` on purpose. With `=`, Postgres may scan the primary key's index
    // instead, and would read all of it for a virtual key that has no records.
    let mut select = Statement::new(
        "SELECT max(started_at_ms) || ' ' || virtual_key FROM usage_record WHERE request_id IN (
            SELECT (SELECT request_id FROM usage_record
                WHERE virtual_key BETWEEN wanted.column1 AND wanted.column1
                ORDER BY virtual_key DESC, request_id DESC LIMIT 1)
            FROM (VALUES ",
    );
    for (index, key) in keys.iter().enumerate() {
        select
            .push(if index == 0 { "(CAST(" } else { ", (CAST(" })
            .push_text(key)
            .push(" AS TEXT))");
    }
    select.push(") AS wanted)");
    select
}
