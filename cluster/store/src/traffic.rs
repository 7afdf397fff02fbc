//! How the requests of a short period have ended, by key. The watch of an apply compares two periods.
//!
//! Admitted requests come from their usage records. They count at their end, because a failure is
//! recorded sooner than a long response that began with it: by their start, the latest seconds would
//! always look worse than they are.
//!
//! Refusals come from the rows of `refusal_summary` that cover one second. An edge site sends these
//! rows to its hub, so both kinds of count include the sites.

use std::ops::Range;

use cluster_core::origin::NodeKey;
use policy::Timestamp;
use proto::site::RefusalTotal;

use super::first_request_id;
use super::statement::{SqlStore, Statement, json_rows};
use crate::error::StoreError;
use crate::record::RequestOutcome;

const ACTION: &str = "count recent requests";
/// Requests that began this long before a period are not read.
const LOOKBACK_MS: u64 = 120_000;
/// The maximum number of usage records that one read counts. With more records, the period is shortened.
const RECORDS_MAX: u64 = 200_000;
/// The maximum number of rows of refusal counts that one statement reads.
const REFUSAL_ROWS_MAX: u64 = 50_000;

/// The requests that ended in a period.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    /// The period that the rows cover. If the requested period has too many requests, this is only
    /// its latest part.
    pub period: Range<Timestamp>,
    pub rows: Vec<TrafficRow>,
}

/// The number of requests with the same key, model, provider, rule and result. A missing value is
/// an empty string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrafficRow {
    pub key: String,
    /// The requested model. Refusals have none.
    pub model: String,
    /// The provider of the last attempt.
    pub provider: String,
    /// The model of the last attempt.
    pub served_model: String,
    /// The routing rule that selected the target.
    pub rule: String,
    pub result: TrafficResult,
    pub requests: u64,
}

/// Whether a request was served, failed or was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrafficResult {
    Served,
    /// The request failed with this HTTP status for the client.
    Failed(u16),
    /// The request was refused with this cause, as in `tyr_refusals_total`. The cause begins with
    /// `own_` if a limit of the key itself refused it.
    Refused(String),
}

/// Returns the cause for [`TrafficResult::Refused`]. It gets the prefix `own_` if `limit`, the id of the
/// refusing limit, belongs to the virtual key itself.
pub(crate) fn cause_at(cause: &'static str, limit: Option<&str>) -> &'static str {
    // The prefix `virtual_key` also matches the limits that a key has per provider.
    if !limit.is_some_and(|limit| limit.starts_with("virtual_key")) {
        return cause;
    }
    match cause {
        "rate_limit" => "own_rate_limit",
        "budget" => "own_budget",
        "larger_than_limit" => "own_larger_than_limit",
        other => other,
    }
}

pub(crate) fn read(store: &dyn SqlStore, period: &Range<Timestamp>) -> Result<Traffic, StoreError> {
    let mut period = period.clone();
    let earliest = Timestamp(period.start.0.saturating_sub(LOOKBACK_MS));
    let mut ids = first_request_id(earliest)..first_request_id(period.end);
    let mut oldest = Statement::new("SELECT CAST(started_at_ms AS TEXT) FROM usage_record");
    oldest
        .push_ids(&ids)
        .push(" ORDER BY request_id DESC LIMIT 1 OFFSET ")
        .push_number(RECORDS_MAX);
    if let Some(oldest_ms) = store.number(&oldest)? {
        ids.start = first_request_id(Timestamp(oldest_ms));
        // Only the second half of the time that was read counts. The first half is read for
        // requests that end in the second.
        let middle = Timestamp(oldest_ms.midpoint(period.end.0));
        period.start = period.start.max(middle);
    }
    let mut rows = admitted(store, &ids, &period)?;
    rows.extend(refused(store, &period)?);
    Ok(Traffic { period, rows })
}

fn admitted(
    store: &dyn SqlStore,
    ids: &Range<String>,
    period: &Range<Timestamp>,
) -> Result<Vec<TrafficRow>, StoreError> {
    let mut select = select_array(store);
    select
        .push("(virtual_key, model_requested, coalesce(provider, ''), coalesce(model_served, ''),")
        .push(" coalesce(rule, ''), outcome, status, count(*)) AS TEXT) FROM (SELECT *, ")
        .push(RequestOutcome::sql())
        .push(" AS outcome FROM usage_record) AS judged")
        .push_ids(ids)
        .push(" AND ")
        .push_range(
            "started_at_ms + duration_ms",
            &(period.start.0..period.end.0),
        );
    select
        // An id with a dot is not a request, but an abandoned attempt or the later result of a batch or
        // background response.
        .push(" AND request_id NOT LIKE '%.%'")
        // Requests that a provider rejected count as failures here, because a change of the
        // configuration can cause them.
        .push(" AND outcome NOT IN ('refused', 'cancelled') AND end_reason <> 'shutdown'")
        .push(" GROUP BY virtual_key, model_requested, provider, model_served, rule, outcome, status");
    let rows: Vec<(_, _, _, _, _, String, u16, _)> = json_rows(store, &select, ACTION)?;
    let rows = rows.into_iter().map(
        |(key, model, provider, served_model, rule, outcome, status, requests)| TrafficRow {
            key,
            model,
            provider,
            served_model,
            rule,
            result: if outcome == RequestOutcome::Succeeded.as_str() {
                TrafficResult::Served
            } else {
                TrafficResult::Failed(status)
            },
            requests,
        },
    );
    Ok(rows.collect())
}

/// Counts the refusals in a period by key and cause. Only seconds that lie wholly in the period
/// count, so that a refusal after a change is never counted before it.
fn refused(store: &dyn SqlStore, period: &Range<Timestamp>) -> Result<Vec<TrafficRow>, StoreError> {
    let mut select = select_array(store);
    select
        .push("(virtual_key, cause, sum(requests)) AS TEXT) FROM refusal_summary WHERE by_key = 2 AND ")
        .push_range("began_ms", &(period.start.0..period.end.0.saturating_sub(999)));
    select
        .push(" GROUP BY virtual_key, cause ORDER BY sum(requests) DESC LIMIT ")
        .push_number(REFUSAL_ROWS_MAX);
    let rows = json_rows(store, &select, ACTION)?
        .into_iter()
        .map(|(key, cause, requests)| TrafficRow {
            key,
            model: String::new(),
            provider: String::new(),
            served_model: String::new(),
            rule: String::new(),
            result: TrafficResult::Refused(cause),
            requests,
        });
    Ok(rows.collect())
}

/// At a site: returns the refusals of each second from `since` on, the newest first.
pub(crate) fn refusal_totals(
    store: &dyn SqlStore,
    since: Timestamp,
) -> Result<Vec<RefusalTotal>, StoreError> {
    let mut select = select_array(store);
    select
        .push("(began_ms, virtual_key, cause, sum(requests)) AS TEXT) FROM refusal_summary")
        .push(" WHERE by_key = 2 AND began_ms >= ")
        .push_number(since.0)
        .push(" GROUP BY began_ms, virtual_key, cause ORDER BY began_ms DESC LIMIT ")
        .push_number(REFUSAL_ROWS_MAX);
    let rows = json_rows(store, &select, ACTION)?;
    let totals = rows
        .into_iter()
        .map(|(began_ms, key, cause, requests)| RefusalTotal {
            began_ms,
            key,
            cause,
            requests,
        });
    Ok(totals.collect())
}

/// Stores at the hub the per-second refusal counts that an edge site has sent. `totals` must not repeat a
/// second, key and cause. A count that is sent again in a later call counts once.
pub fn store_refusal_totals(
    store: &dyn SqlStore,
    installation: NodeKey,
    totals: &[RefusalTotal],
) -> Result<(), StoreError> {
    if totals.is_empty() {
        return Ok(());
    }
    let writer = ((installation.0 >> 64) ^ installation.0) as u64 >> 1;
    let mut insert = Statement::new("INSERT INTO refusal_summary VALUES ");
    for (index, total) in totals.iter().enumerate() {
        insert.push(if index == 0 { "(2, " } else { ", (2, " });
        insert.push_number(total.began_ms).push(", ");
        insert.push_text(&total.key).push(", '', '', ");
        insert.push_text(&total.cause).push(", ");
        insert.push_number(writer).push(", 0, ");
        insert.push_number(total.requests).push(", 0)");
    }
    store.execute(insert.push(
        " ON CONFLICT (by_key, began_ms, virtual_key, team, customer, cause, writer)
        DO UPDATE SET requests = excluded.requests WHERE refusal_summary.requests < excluded.requests",
    ))
}

fn select_array(store: &dyn SqlStore) -> Statement {
    let mut select = Statement::new("SELECT CAST(");
    select.push(store.dialect().json_array);
    select
}
