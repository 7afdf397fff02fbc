//! `GET /api/audit`.
//!
//! The audit log is indexed only by row number. A filtered list therefore scans consecutive windows of rows
//! until the page is full or 400 ms have passed. A page can thus be short or empty. Its `next` cursor never
//! skips a row.
//!
//! For example, with `limit=50` the first window has 50 rows, of which 3 match. The next has 500 rows, of
//! which 60 match. The page gets the first 50 matches, and `next` is the number of the 50th.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use gateway_config::EntityKind;
use gateway_config::difference::FURTHER_CHANGES;
use gateway_config::file::GlobalLimits;
use gateway_config::index::RecordKind;
use gateway_net::clock;
use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::AdminContext;
use crate::input::ApiQuery;
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::usage_report::{ReportError, ReportQuery, time};

/// The number of audit rows that a search reads at once. Only its first read is as long as the requested
/// page.
const WINDOW_ROWS: usize = 500;
/// A search that has run this long returns what it has found.
const SEARCH_TIME: Duration = Duration::from_millis(400);

/// The store is unreachable or failed. The caller may retry.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the audit log: {reason}")]
pub struct AuditUnavailable {
    /// The cause, for the log and the caller. Contains no secret.
    pub reason: String,
}

/// Reads the audit log. Called on a thread that may block.
pub trait AuditReader: Send + Sync {
    /// Returns at most `most` changes with a number above `after`, oldest first.
    fn after(&self, after: u64, most: usize) -> Result<Vec<AuditedChange>, AuditUnavailable>;
    /// Returns the row number of the newest change, or 0 if the log is empty.
    fn last(&self) -> Result<u64, AuditUnavailable>;
}

/// One row of the audit log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedChange {
    /// The row number. Numbers have no gaps.
    pub seq: u64,
    /// When the change was made, RFC 3339.
    pub at: String,
    /// The admin token that made the change, or the virtual key that called a tool.
    pub actor: String,
    /// The caller's IP address.
    pub peer: String,
    /// The action, such as `create`, `rotate` or `call`.
    pub action: String,
    /// The kind of the entity.
    pub kind: String,
    /// The name of the entity.
    pub name: String,
    /// The entity before the change, secrets masked; null if there was none.
    pub before: Option<Value>,
    /// The entity after the change, secrets masked; null if there is none.
    pub after: Option<Value>,
    /// The revision of the entity after the change; null if no entity was written.
    pub revision: Option<u64>,
    /// A hash over this row and the one before, hexadecimal; `tyr audit verify`
    /// checks the chain.
    pub hash: String,
    /// The encryption key that signed the hash; null if none did.
    pub key_id: Option<String>,
}

impl AuditedChange {
    /// Returns the entities that an apply, a rollback, a reload or a restore has changed. The audit row of a
    /// restore lists them like `team/search`. The others list changed fields by paths such as
    /// `teams[search].budgets[0].limit_usd`.
    pub fn entities(&self) -> impl Iterator<Item = (EntityKind, &str)> {
        let fields = self
            .after
            .as_ref()
            .and_then(Value::as_object)
            .filter(|_| matches!(&*self.action, "apply" | "rollback" | "reload" | "restore"));
        let further = fields
            .and_then(|it| it.get(FURTHER_CHANGES)?.as_array())
            .into_iter()
            .flatten();
        let paths = fields
            .into_iter()
            .flat_map(|it| it.keys().map(String::as_str));
        paths
            .chain(further.filter_map(Value::as_str))
            .filter_map(|path| entity_at(path).or_else(|| restored_entity(path)))
    }
}

fn restored_entity(path: &str) -> Option<(EntityKind, &str)> {
    let (kind, name) = path.split_once('/')?;
    match RecordKind::from_store_word(kind)? {
        RecordKind::Entity(kind) => Some((kind, name)),
        _ => None,
    }
}

fn entity_at(path: &str) -> Option<(EntityKind, &str)> {
    EntityKind::ALL.into_iter().find_map(|kind| {
        let mut section = kind.section()?.iter();
        let rest = section.try_fold(path, |rest, field| {
            rest.trim_start_matches('.').strip_prefix(field)
        })?;
        if kind.is_single() {
            return Some((kind, GlobalLimits::NAME));
        }
        let rest = rest.strip_prefix('[')?;
        Some((
            kind,
            rest.split_once("].")
                .map_or_else(|| rest.strip_suffix(']'), |(name, _)| Some(name))?,
        ))
    })
}

/// A page of the audit log.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct AuditPage {
    data: Vec<AuditedChange>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AuditListQuery {
    limit: Option<usize>,
    after: Option<u64>,
    order: Option<AuditOrder>,
    before: Option<u64>,
    actor: Option<String>,
    action: Option<String>,
    kind: Option<String>,
    search: Option<String>,
    from: Option<String>,
    to: Option<String>,
    timezone: Option<String>,
}

impl AuditListQuery {
    fn period(&self, now: Timestamp) -> Result<Range<Timestamp>, ReportError> {
        let zone = ReportQuery {
            timezone: self.timezone.clone(),
            ..ReportQuery::default()
        }
        .zone()?;
        let from = time(now, "from", self.from.as_deref(), zone)?.unwrap_or(Timestamp(0));
        let to = time(now, "to", self.to.as_deref(), zone)?.unwrap_or(Timestamp(u64::MAX));
        (from < to).then_some(from..to).ok_or(ReportError::Empty)
    }

    fn matches(&self, change: &AuditedChange, period: &Range<Timestamp>) -> bool {
        let contains = |text: &str, part: Option<&str>| {
            part.is_none_or(|part| text.to_lowercase().contains(&part.trim().to_lowercase()))
        };
        // People also write a kind as in a URL or a menu: `virtual-keys`, `Virtual key`.
        let stem = |word: &str| {
            word.trim()
                .to_lowercase()
                .trim_end_matches('s')
                .replace([' ', '-'], "_")
        };
        let equals = |word: &str, wanted: Option<&str>| {
            wanted.is_none_or(|wanted| stem(word) == stem(wanted))
        };
        let is_sought = |kind: &str, name: &str| {
            contains(name, self.search.as_deref()) && equals(kind, self.kind.as_deref())
        };
        contains(&change.actor, self.actor.as_deref())
            && (is_sought(&change.kind, &change.name)
                || change
                    .entities()
                    .any(|(kind, name)| is_sought(kind.store_word(), name)))
            && equals(&change.action, self.action.as_deref())
            && Timestamp::from_rfc3339(&change.at).is_none_or(|at| period.contains(&at))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AuditOrder {
    #[default]
    Oldest,
    Newest,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    ApiQuery(query): ApiQuery<AuditListQuery>,
) -> Result<Json<AuditPage>, ApiError> {
    let limit = page_size(query.limit)?;
    let period = query.period(shared.state.clock.now())?;
    let reader = Arc::clone(&shared.state.audit);
    let read = move || search(&*reader, &query, &period, limit);
    Ok(Json(shared.read(read).await?.map_err(unavailable)?))
}

fn search(
    reader: &dyn AuditReader,
    query: &AuditListQuery,
    period: &Range<Timestamp>,
    limit: usize,
) -> Result<AuditPage, AuditUnavailable> {
    let deadline = clock::monotonic() + SEARCH_TIME;
    let is_newest_first = query.order == Some(AuditOrder::Newest);
    let read_window = if is_newest_first { newest } else { oldest };
    let mut cursor = if is_newest_first {
        query.before
    } else {
        query.after
    };
    let mut data = Vec::new();
    let mut window_rows = limit;
    loop {
        let (changes, next) = read_window(reader, cursor, window_rows)?;
        data.extend(
            changes
                .into_iter()
                .filter(|change| query.matches(change, period)),
        );
        cursor = next;
        if data.len() > limit {
            data.truncate(limit);
            cursor = data.last().map(|change| change.seq);
        }
        if cursor.is_none() || data.len() == limit || clock::monotonic() >= deadline {
            let next = cursor.map(|seq| seq.to_string());
            return Ok(AuditPage { data, next });
        }
        window_rows = WINDOW_ROWS;
    }
}

/// Consecutive audit rows, and the cursor for the next read if more rows follow.
type AuditWindow = (Vec<AuditedChange>, Option<u64>);

/// Reads up to `limit` audit rows whose numbers are above `after`, oldest first.
fn oldest(
    reader: &dyn AuditReader,
    after: Option<u64>,
    limit: usize,
) -> Result<AuditWindow, AuditUnavailable> {
    let changes = reader.after(after.unwrap_or(0), limit + 1)?;
    Ok(take_page(changes, limit, |change| change.seq))
}

/// Reads up to `limit` audit rows whose numbers are below `before`, newest first.
fn newest(
    reader: &dyn AuditReader,
    before: Option<u64>,
    limit: usize,
) -> Result<AuditWindow, AuditUnavailable> {
    let end = match before {
        Some(before) => before,
        None => reader.last()? + 1,
    };
    let after = end.saturating_sub(limit as u64 + 1);
    let mut data = reader.after(after, limit)?;
    data.retain(|change| change.seq < end);
    data.reverse();
    // Retention may have removed the oldest rows, so the log need not begin at row 1.
    let oldest = data.last().map(|change| change.seq);
    let next = oldest.filter(|oldest| after > 0 && *oldest > 1);
    Ok((data, next))
}

fn unavailable(error: AuditUnavailable) -> ApiError {
    tracing::warn!(%error, "the admin API cannot read the audit log");
    ApiError::unavailable(error.to_string())
}
