//! `GET /api/sessions`: what the sessions of agents cost, and why their caches missed.
//!
//! A session is the requests of one virtual key that have the same id. Its sums are those of a report, so the same
//! filters and scopes apply.

use std::cmp::Reverse;
use std::collections::HashMap;

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::sessions::{MissTotals, SessionExtent, StoredMiss};
use cluster_store::{SummaryQuery, UsageGroup, UsageRecord};
use policy::{TimeZone, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::input::{ApiQuery, PathName};
use crate::paging::page_size;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::usage_report::{Report, ReportCoverage, ReportQuery, ReportRow, ReportTotals};
use crate::{AdminContext, reports, usage};

/// The most subagents that the details of a session list, and the most keys that an error names.
const NAMED_MAX: u32 = 100;

/// A session is reported as incomplete if records are missing within this time before or after it.
const MARGIN_MS: u64 = 3_600_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    limit: Option<usize>,
    from: Option<String>,
    to: Option<String>,
    timezone: Option<String>,
    key: Option<String>,
    team: Option<String>,
    customer: Option<String>,
    person: Option<String>,
    user: Option<String>,
    model: Option<String>,
    site: Option<String>,
    session: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DetailsQuery {
    limit: Option<usize>,
    after: Option<String>,
    key: Option<String>,
}

/// The sessions of a time range. Only their requests within the range and the filters count.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionList {
    /// The sessions, highest cost first.
    pub data: Vec<SessionView>,
    /// True if there are more sessions than `limit`. `total` includes them.
    pub has_more: bool,
    pub total: ReportTotals,
    pub coverage: ReportCoverage,
}

/// The requests of one virtual key that have the same session id.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionView {
    pub id: String,
    pub key: String,
    /// The owner of a key of `tyr login`.
    pub person: Option<String>,
    pub team: Option<String>,
    /// The end user, or one of several.
    pub user: Option<String>,
    /// When its first request began.
    pub first_at: Option<String>,
    /// When its last request began.
    pub last_at: Option<String>,
    /// The number of its subagents.
    pub subagents: u64,
    #[serde(flatten)]
    pub totals: ReportTotals,
    /// Its cache misses by cause, highest cost first.
    pub cache_misses: Vec<CauseTotals>,
}

/// The cache misses that have one cause.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CauseTotals {
    /// `model`, `account`, `tools`, `system`, `history`, `idle`, `provider` or `unknown`.
    pub cause: String,
    pub misses: u64,
    /// The tokens that had been cached, and were paid in full again.
    pub tokens: u64,
    /// How much less these tokens would have cost from the cache.
    pub cost_nano_usd: u64,
}

/// One session with a page of its requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionDetails {
    pub session: SessionView,
    /// The usage of its agents, highest cost first; at most 100.
    pub agents: Vec<AgentTotals>,
    /// Its requests, oldest first.
    pub data: Vec<SessionTurn>,
    /// The `after` of the next page; null on the last one.
    pub next: Option<String>,
    pub coverage: ReportCoverage,
}

/// The usage of one agent of a session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AgentTotals {
    /// The id of the subagent; null for the main agent.
    pub agent: Option<String>,
    #[serde(flatten)]
    pub totals: ReportTotals,
}

/// One request of a session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionTurn {
    #[serde(flatten)]
    pub record: UsageRecord,
    pub cache_miss: Option<TurnMiss>,
}

/// What one request has missed of a provider's cache.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TurnMiss {
    pub cause: String,
    pub tokens: u64,
    pub cost_nano_usd: u64,
    /// The id of the request that had cached the tokens.
    pub cached_by: String,
}

impl SessionView {
    /// Returns the cost of all its cache misses.
    pub fn miss_nano_usd(&self) -> u64 {
        let costs = self.cache_misses.iter().map(|it| it.cost_nano_usd);
        costs.fold(0, u64::saturating_add)
    }

    /// Returns the causes of its cache misses, such as `idle, tools`.
    pub fn causes(&self) -> String {
        Vec::from_iter(self.cache_misses.iter().map(|it| &*it.cause)).join(", ")
    }
}

impl SessionTurn {
    /// Returns the cause of its cache miss, and says if a failover has brought that about.
    pub fn miss_cause(&self) -> Option<String> {
        let cause = &self.cache_miss.as_ref()?.cause;
        let has_skipped = self
            .record
            .details
            .as_ref()
            .is_some_and(|it| !it.skipped.is_empty());
        let is_failover =
            matches!(&**cause, "model" | "account") && (self.record.attempts > 1 || has_skipped);
        Some(if is_failover {
            format!("{cause} (failover)")
        } else {
            cause.clone()
        })
    }
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<ListQuery>,
) -> Result<Json<SessionList>, ApiError> {
    let query = ReportQuery {
        limit: u32::try_from(page_size(query.limit)?).ok(),
        from: query.from,
        to: query.to,
        timezone: query.timezone,
        key: query.key,
        team: query.team,
        customer: query.customer,
        person: query.person,
        user: query.user,
        model: query.model,
        site: query.site,
        session: query.session,
        ..ReportQuery::default()
    };
    let summary = by_session(&shared, &scope, &query)?;
    Ok(Json(read_list(&shared, summary, query.zone()?).await?))
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    PathName(id): PathName,
    ApiQuery(query): ApiQuery<DetailsQuery>,
) -> Result<Json<SessionDetails>, ApiError> {
    let limit = u32::try_from(page_size(query.limit)?).unwrap_or(1);
    let all_time = ReportQuery {
        limit: Some(NAMED_MAX),
        from: Some(Timestamp(0).to_rfc3339()),
        session: Some(id),
        key: query.key,
        ..ReportQuery::default()
    };
    let summary = by_session(&shared, &scope, &all_time)?;
    let session = only_session(read_list(&shared, summary.clone(), TimeZone::UTC).await?)?;
    let first = session
        .first_at
        .as_deref()
        .and_then(Timestamp::from_rfc3339);
    let last = session.last_at.as_deref().and_then(Timestamp::from_rfc3339);
    let [first, last] = [first, last].map(|it| it.unwrap_or_default().0);
    let by_agent = SummaryQuery {
        periods: vec![Timestamp(first.saturating_sub(MARGIN_MS))..Timestamp(last + MARGIN_MS)],
        group_by: vec![UsageGroup::Agent],
        ..summary
    };
    let Report {
        data: agents,
        coverage,
        ..
    } = reports::read(&shared, &by_agent, TimeZone::UTC).await?;
    let (id, key) = (session.id.clone(), session.key.clone());
    let (page, misses) = usage::read(&shared, move |reader| {
        let after = query.after.unwrap_or_default();
        Ok(reader
            .sessions()?
            .turns([&id, &key], by_agent.any_of.as_deref(), &after, limit)?)
    })
    .await?;
    let mut misses: HashMap<_, _> = misses.into_iter().map(turn_miss).collect();
    let turn = |record: UsageRecord| SessionTurn {
        cache_miss: misses.remove(&record.request_id),
        record: record.public(),
    };
    let agent = |mut row: ReportRow| AgentTotals {
        agent: row.group.remove("agent").flatten(),
        totals: row.totals,
    };
    Ok(Json(SessionDetails {
        session,
        agents: agents.into_iter().map(agent).collect(),
        data: page.records.into_iter().map(turn).collect(),
        next: page.next,
        coverage,
    }))
}

fn by_session(
    shared: &AdminContext,
    scope: &AccessScope,
    query: &ReportQuery,
) -> Result<SummaryQuery, ApiError> {
    Ok(SummaryQuery {
        group_by: vec![UsageGroup::Session, UsageGroup::Key],
        any_of: scope.usage_filter(),
        ..query.resolve(shared.state.clock.now())?
    })
}

/// Clients choose the ids, so two keys may have used the same one.
fn only_session(list: SessionList) -> Result<SessionView, ApiError> {
    let mut sessions = list.data;
    if sessions.len() > 1 {
        let keys = Vec::from_iter(sessions.iter().map(|it| format!("'{}'", it.key))).join(", ");
        let message =
            format!("several keys have a session with this id; choose one as `key`: {keys}");
        return Err(ApiError::conflict("conflict", message));
    }
    sessions.pop().ok_or_else(|| {
        let gaps = list
            .coverage
            .explanation()
            .map(|gaps| format!(", but {gaps}"));
        ApiError::not_found(format!(
            "no session has this id{}",
            gaps.unwrap_or_default()
        ))
    })
}

async fn read_list(
    shared: &AdminContext,
    query: SummaryQuery,
    zone: TimeZone,
) -> Result<SessionList, ApiError> {
    let report = reports::read(shared, &query, zone).await?;
    let ids = Vec::from_iter(
        report
            .data
            .iter()
            .map(|row| row.value_of("session").to_owned()),
    );
    let (extents, mut misses) = usage::read(shared, move |reader| {
        let (log, ids) = (
            reader.sessions()?,
            Vec::from_iter(ids.iter().map(String::as_str)),
        );
        Ok((log.extents(&query, &ids)?, log.miss_totals(&query, &ids)?))
    })
    .await?;
    misses.sort_by_key(|it| Reverse(it.cost_nano_usd));
    Ok(SessionList {
        data: report
            .data
            .iter()
            .map(|row| view(row, &extents, &misses, zone))
            .collect(),
        has_more: report.has_more,
        total: report.total,
        coverage: report.coverage,
    })
}

fn view(
    row: &ReportRow,
    extents: &[SessionExtent],
    misses: &[MissTotals],
    zone: TimeZone,
) -> SessionView {
    let (id, key) = (row.value_of("session"), row.value_of("key"));
    let extent = extents.iter().find(|it| it.session == id && it.key == key);
    let name = |name: &String| Some(name.clone()).filter(|name| !name.is_empty());
    let misses = misses.iter().filter(|it| it.session == id && it.key == key);
    let cache_misses = misses.map(|it| CauseTotals {
        cause: it.cause.clone(),
        misses: it.misses,
        tokens: it.tokens,
        cost_nano_usd: it.cost_nano_usd,
    });
    SessionView {
        id: id.to_owned(),
        key: key.to_owned(),
        person: policy::person_of_key(key).map(str::to_owned),
        team: extent.and_then(|it| name(&it.team)),
        user: extent.and_then(|it| name(&it.user)),
        first_at: extent.map(|it| zone.to_rfc3339(Timestamp(it.first_ms))),
        last_at: extent.map(|it| zone.to_rfc3339(Timestamp(it.last_ms))),
        subagents: extent.map_or(0, |it| it.subagents),
        totals: row.totals,
        cache_misses: cache_misses.collect(),
    }
}

fn turn_miss(miss: StoredMiss) -> (String, TurnMiss) {
    let shown = TurnMiss {
        cause: miss.cause,
        tokens: miss.tokens,
        cost_nano_usd: miss.cost_nano_usd,
        cached_by: miss.predecessor,
    };
    (miss.request_id, shown)
}
