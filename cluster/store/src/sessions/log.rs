//! Reads what reports do not have about sessions: their times, their turns and their single misses.

use std::time::{Duration, Instant};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::run_round;
use crate::resolution::Resolution;
use crate::statement::{Statement, json_rows};
use crate::summary::MISSES;
use crate::{StoreError, SummaryQuery, UsageGroup, UsageLog, UsagePage};

/// For how long a reader starts new rounds, so that it sees the latest records.
const CATCH_UP_FOR: Duration = Duration::from_millis(200);

/// A busy fleet queues this many records between two rounds. More are a backlog.
const USUAL_QUEUE: u64 = 5_000;

/// Reads the sessions of agents. Calls block.
#[derive(Debug)]
pub struct SessionLog(UsageLog);

/// When and for whom a session has worked.
#[derive(Clone, Debug, Deserialize)]
pub struct SessionExtent {
    pub session: String,
    pub key: String,
    /// The starts of its first and its last request.
    pub first_ms: u64,
    pub last_ms: u64,
    /// One of its teams, and one of its end users; empty if it has none.
    pub team: String,
    pub user: String,
    pub subagents: u64,
}

/// The misses of one session that have one cause.
#[derive(Clone, Debug, Deserialize)]
pub struct MissTotals {
    pub session: String,
    pub key: String,
    pub cause: String,
    pub misses: u64,
    pub tokens: u64,
    pub cost_nano_usd: u64,
}

/// The cache miss of one request.
#[derive(Clone, Debug, Deserialize)]
pub struct StoredMiss {
    pub request_id: String,
    pub cause: String,
    pub tokens: u64,
    pub cost_nano_usd: u64,
    /// The id of the request that had cached the tokens.
    pub predecessor: String,
}

impl SessionLog {
    pub fn new(log: UsageLog) -> Self {
        Self(log)
    }

    /// Processes queued records for a short time. Returns false if a backlog is left.
    pub fn catch_up(&self) -> Result<bool, StoreError> {
        let (store, deadline) = (self.0.sql()?, Instant::now() + CATCH_UP_FOR);
        while Instant::now() < deadline {
            if run_round(store)? == Some(false) {
                return Ok(true);
            }
        }
        let mut select = Statement::new("SELECT request_id FROM session_queue LIMIT 1 OFFSET ");
        Ok(store.texts(select.push_number(USUAL_QUEUE))?.is_empty())
    }

    /// Reads the extents of these sessions, within the range and the filters of a report.
    pub fn extents(
        &self,
        query: &SummaryQuery,
        sessions: &[&str],
    ) -> Result<Vec<SessionExtent>, StoreError> {
        let columns =
            "(session, virtual_key, min(first_ms), max(last_ms), max(team), max(user_name),
            count(DISTINCT nullif(agent, ''))) AS TEXT) FROM session_summary WHERE true";
        self.grouped([columns, "", ""], Resolution::SESSIONS, query, sessions)
    }

    /// Adds up the misses of these sessions, within the range and the filters of a report.
    pub fn miss_totals(
        &self,
        query: &SummaryQuery,
        sessions: &[&str],
    ) -> Result<Vec<MissTotals>, StoreError> {
        let columns = "(session, virtual_key, cause, count(*), sum(tokens), sum(miss_nano_usd)) AS TEXT) FROM ";
        self.grouped(
            [columns, MISSES, ", cause"],
            Resolution::MISSES,
            query,
            sessions,
        )
    }

    fn grouped<T: DeserializeOwned>(
        &self,
        [columns, source, more_groups]: [&'static str; 3],
        rows: Resolution,
        query: &SummaryQuery,
        sessions: &[&str],
    ) -> Result<Vec<T>, StoreError> {
        let (Some(first), Some(last), [_, ..]) =
            (query.periods.first(), query.periods.last(), sessions)
        else {
            return Ok(Vec::new());
        };
        let store = self.0.sql()?;
        let mut select = Statement::new("SELECT CAST(");
        select
            .push(store.dialect().json_array)
            .push(columns)
            .push(source);
        select
            .push(" AND session IN ")
            .push_list(sessions.iter().copied());
        // The plus sign keeps the database from searching by time, which has far more rows than these sessions.
        let start = first.start.0 / rows.length_ms * rows.length_ms;
        select
            .push(" AND ")
            .push_range("+began_ms", &(start..last.end.0));
        select.push_filters(query, store.dialect());
        select
            .push(" GROUP BY session, virtual_key")
            .push(more_groups);
        json_rows(store, &select, "read the sessions")
    }

    /// Reads a page of the records of a session, oldest first, and their misses. If `any_of` is set, a record must
    /// match one of its groups.
    pub fn turns(
        &self,
        [session, key]: [&str; 2],
        any_of: Option<&[(UsageGroup, String)]>,
        after: &str,
        limit: u32,
    ) -> Result<(UsagePage, Vec<StoredMiss>), StoreError> {
        let store = self.0.sql()?;
        let mut select = Statement::new("SELECT * FROM usage_record WHERE session = ");
        select
            .push_text(session)
            .push(" AND virtual_key = ")
            .push_text(key);
        select.push(" AND request_id > ").push_text(after);
        if let Some(groups) = any_of {
            select.push_any_of(groups, store.dialect());
        }
        select
            .push(" ORDER BY request_id LIMIT ")
            .push_number(u64::from(limit) + 1);
        let page = UsagePage::new(store.records(&select)?, limit, None);
        let ids = Vec::from_iter(page.records.iter().map(|it| &it.request_id));
        let mut select = Statement::new("SELECT CAST(");
        select.push(store.dialect().json_array);
        select.push("(request_id, cause, tokens, miss_nano_usd, predecessor) AS TEXT) FROM ");
        select
            .push(MISSES)
            .push(" AND ")
            .push_requests(&ids, store.dialect());
        let misses = json_rows(store, &select, "read the cache misses")?;
        Ok((page, misses))
    }
}
