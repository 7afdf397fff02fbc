//! Searches usage records, with a bounded amount of work for each page.
//!
//! One condition of a search uses an index. The other conditions are tested on one window of that
//! index's rows after the other, newest first, until the page is full or the time is over.
//!
//! For example, a search for one key and a slow duration tests the key's newest 10,000 records, then the next
//! 10,000. If 400 ms have passed with only 3 matches, the page has these 3 and a cursor to continue.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Instant;

use policy::Timestamp;

use super::statement::{SqlDialect, SqlStore, Statement};
use super::{UsageGroup, UsagePage, first_request_id, refusals};
use crate::error::StoreError;
use crate::record::{RequestOutcome, UsageRecord};

/// The conditions of a search for requests. A request must meet all that are set.
#[derive(Clone, Debug, Default)]
pub struct RequestFilter {
    /// An id that Tyr, the client or the provider has given the request.
    pub id: Option<String>,
    pub from: Option<Timestamp>,
    /// Only requests that began before this time match.
    pub to: Option<Timestamp>,
    pub outcome: Option<RequestOutcome>,
    pub key: Option<String>,
    pub team: Option<String>,
    pub user: Option<String>,
    pub customer: Option<String>,
    /// The id of an agent's session. Requests that were refused before admission never match.
    pub session: Option<String>,
    /// Matches a request if any of its attempts went to this provider.
    pub provider: Option<String>,
    /// The names and values of tags that a request must have. Requests that were refused before
    /// admission never match.
    pub tags: Vec<(String, String)>,
    /// Matches the `reason` of the record, or the outcome or an error code of one of its attempts.
    pub cause: Option<String>,
    /// The model that was requested or served.
    pub model: Option<String>,
    pub min_duration_ms: Option<u64>,
    pub min_attempts: Option<u64>,
    /// If set, a request must belong to at least one of these keys, teams and customers.
    pub any_of: Option<Vec<(UsageGroup, String)>>,
    /// True if the search also finds requests that were refused before their admission.
    pub has_refusals: bool,
    /// True if the page has the slowest of the admitted requests that were searched, instead of the newest.
    pub is_slowest_first: bool,
    /// The cursor for paging: the `next` of the previous page.
    pub older_than: Option<String>,
}

/// Who assigned the request id that a search looks for. Tyr, the client and the provider each have their own
/// id for a request.
#[derive(Clone, Copy, PartialEq)]
enum IdSource {
    Tyr,
    Client,
    Provider,
}

/// One run of a search for requests, which produces one page of results.
pub(crate) struct Search<'a> {
    pub(crate) store: &'a dyn SqlStore,
    pub(crate) filter: &'a RequestFilter,
    pub(crate) limit: u32,
    /// The number of usage records that one statement examines.
    pub(crate) window: u64,
    /// After this time, the search starts no further window and returns what it has found.
    pub(crate) deadline: Instant,
}

impl Search<'_> {
    pub(crate) fn run(&self) -> Result<UsagePage, StoreError> {
        if self.filter.is_slowest_first && self.filter.id.is_none() {
            return self.slowest();
        }
        let mut refused = refusals::find(self.store, self.filter, self.limit + 1)?;
        let mut page = self.admitted(IdSource::Tyr)?;
        if self.filter.id.is_some() {
            if page.records.is_empty() {
                page = self.admitted(IdSource::Client)?;
            }
            if page.records.is_empty() && refused.is_empty() {
                page = self.admitted(IdSource::Provider)?;
            }
            for record in &mut page.records {
                let timeline = record.timeline();
                let details = record.details.get_or_insert_default();
                details.node = node_of(self.store, &record.request_id)?;
                details.timeline = timeline;
            }
        }
        refused.retain(|it| page.next.as_ref().is_none_or(|next| it.request_id >= *next));
        page.records.append(&mut refused);
        page.records.sort_by(|a, b| b.request_id.cmp(&a.request_id));
        Ok(UsagePage::new(page.records, self.limit, page.next))
    }

    fn admitted(&self, source: IdSource) -> Result<UsagePage, StoreError> {
        let (mut rest, mut records) = (self.filter.ids(), Vec::new());
        loop {
            let missing = u64::from(self.limit) + 1 - records.len() as u64;
            let mut window = self.window(source, &rest, "request_id DESC", missing)?;
            records.append(&mut window.records);
            match window.next {
                Some(end) if records.len() <= self.limit as usize && self.has_time() => {
                    rest.end = end;
                }
                searched_to => return Ok(UsagePage::new(records, self.limit, searched_to)),
            }
        }
    }

    fn slowest(&self) -> Result<UsagePage, StoreError> {
        let (mut rest, mut records) = (self.filter.ids(), Vec::new());
        loop {
            let order = "duration_ms DESC";
            let mut window = self.window(IdSource::Tyr, &rest, order, self.limit.into())?;
            records.append(&mut window.records);
            records.sort_by_key(|record| Reverse(record.duration_ms));
            records.truncate(self.limit as usize);
            match window.next {
                Some(end) if self.has_time() => rest.end = end,
                next => return Ok(UsagePage { records, next }),
            }
        }
    }

    fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Searches the newest `self.window` records in the range `ids`. The page's `next` is the
    /// oldest id of that window.
    fn window(
        &self,
        source: IdSource,
        ids: &Range<String>,
        order: &'static str,
        limit: u64,
    ) -> Result<UsagePage, StoreError> {
        let mut last = self.select("SELECT request_id", source, ids);
        last.push(" ORDER BY request_id DESC LIMIT 1 OFFSET ")
            .push_number(self.window - 1);
        let next = self.store.texts(&last)?.pop();

        let window = next.as_ref().unwrap_or(&ids.start).clone()..ids.end.clone();
        // The `LIMIT` in the subquery keeps the database from choosing another index for the outer
        // conditions.
        let mut found = self.select("SELECT * FROM (SELECT *", source, &window);
        found
            .push(" ORDER BY request_id DESC LIMIT ")
            .push_number(2 * self.window)
            .push(") AS candidate WHERE true");
        self.push_conditions(&mut found, source);
        found.push(" ORDER BY ").push(order);
        found.push(" LIMIT ").push_number(limit);
        let records = self.store.records(&found)?;
        Ok(UsagePage { records, next })
    }

    /// Builds a `SELECT` with only one condition of the filter: the indexed one that is likely to
    /// match the fewest rows.
    fn select(&self, columns: &'static str, source: IdSource, ids: &Range<String>) -> Statement {
        let (filter, dialect) = (self.filter, self.store.dialect());
        let mut select = Statement::new(columns);
        select.push(" FROM usage_record").push_ids(ids);
        let mut owners = filter.owners();
        match (&filter.id, source) {
            (Some(id), IdSource::Tyr) => {
                select.push(" AND request_id = ").push_text(id);
            }
            (Some(id), IdSource::Client) => {
                select
                    .push(r#" AND details LIKE '%"client_request_id"%' AND "#)
                    .push(dialect.client_request_id)
                    .push(" = ")
                    .push_text(id);
            }
            _ if filter
                .outcome
                .is_some_and(|it| it != RequestOutcome::Succeeded) =>
            {
                select.push(" AND end_reason <> 'success'");
            }
            _ => {
                if let Some([only @ (UsageGroup::Key | UsageGroup::Team, _)]) =
                    filter.any_of.as_deref()
                {
                    owners.push(only.clone());
                }
                if let Some(first) = owners.get(..1) {
                    select.push_any_of(first, dialect);
                }
            }
        }
        select
    }

    fn push_conditions(&self, select: &mut Statement, source: IdSource) {
        let filter = self.filter;
        filter.push_owners(select, self.store.dialect());
        if let (Some(id), IdSource::Provider) = (&filter.id, source) {
            select.push(" AND upstream_request_id = ").push_text(id);
        }
        if let Some(outcome) = filter.outcome {
            select.push(" AND ").push(RequestOutcome::sql());
            select.push(" = ").push_text(outcome.as_str());
        }
        if let Some(model) = &filter.model {
            select
                .push(" AND ")
                .push_text(model)
                .push(" IN (model_requested, model_served, provider || '/' || model_served)");
        }
        if let Some(provider) = &filter.provider {
            let attempt = format!(
                r#"{{"provider":{},"#,
                serde_json::Value::from(provider.as_str())
            );
            select.push(" AND (provider = ").push_text(provider);
            select
                .push(" OR attempts > 1 AND replace(details, ")
                .push_text(&attempt);
            select.push(", '') <> details)");
        }
        for (name, value) in filter.tags.clone() {
            select.push_any_of(&[(UsageGroup::Tag(name), value)], self.store.dialect());
        }
        if let Some(session) = &filter.session {
            select.push(" AND session = ").push_text(session);
        }
        filter.push_cause(select, "details");
        if let Some(least) = filter.min_attempts {
            select.push(" AND attempts >= ").push_number(least);
        }
        if let Some(least) = filter.min_duration_ms {
            select.push(" AND duration_ms >= ").push_number(least);
        }
    }
}

impl RequestFilter {
    /// Returns the range of request ids for the filter's times and cursor. Ids begin with their
    /// time, and `~` sorts after all of them.
    pub(super) fn ids(&self) -> Range<String> {
        let ends = self
            .to
            .map(first_request_id)
            .into_iter()
            .chain(self.older_than.clone());
        self.from.map(first_request_id).unwrap_or_default()
            ..ends.min().unwrap_or_else(|| "~".to_owned())
    }

    fn owners(&self) -> Vec<(UsageGroup, String)> {
        let all = [
            (UsageGroup::User, &self.user),
            (UsageGroup::Key, &self.key),
            (UsageGroup::Team, &self.team),
        ];
        all.into_iter()
            .filter_map(|(group, name)| Some((group, name.clone()?)))
            .collect()
    }

    pub(super) fn push_owners(&self, select: &mut Statement, dialect: SqlDialect) {
        for owners in self.owners().chunks(1).chain(self.any_of.as_deref()) {
            select.push_any_of(owners, dialect);
        }
        if let Some(customer) = &self.customer {
            select.push(" AND customer = ").push_text(customer);
        }
    }

    /// Appends the condition for `cause`. It matches the JSON column as text, because Postgres
    /// cannot parse JSON with an escaped NUL.
    pub(super) fn push_cause(&self, select: &mut Statement, column: &'static str) {
        if let Some(cause) = &self.cause {
            select.push(" AND (false");
            for pattern in [
                format!(r#"%"reason":"{cause}"%"#),
                format!(r#"%"outcome":"{cause}"%"#),
                // The codes of an error follow its status, with a space before each.
                format!(r#"%"error":"% {cause}"%"#),
                format!(r#"%"error":"% {cause} %"#),
            ] {
                select
                    .push(" OR ")
                    .push(column)
                    .push(" LIKE ")
                    .push_text(&pattern);
            }
            select.push(")");
        }
    }
}

impl Statement {
    pub(super) fn push_ids(&mut self, ids: &Range<String>) -> &mut Self {
        self.push(" WHERE request_id >= ")
            .push_text(&ids.start)
            .push(" AND request_id < ")
            .push_text(&ids.end)
    }
}

fn node_of(store: &dyn SqlStore, request_id: &str) -> Result<Option<String>, StoreError> {
    let mut select = Statement::new("SELECT name FROM node_name WHERE node = (SELECT ");
    select
        .push(store.dialect().node_digits)
        .push(" FROM usage_record WHERE request_id = ")
        .push_text(request_id)
        .push(")");
    Ok(store.texts(&select)?.pop())
}

/// Returns up to `limit` records whose ids lie strictly between `after` and `before`, oldest first.
pub(crate) fn oldest(
    store: &dyn SqlStore,
    after: &str,
    before: &str,
    limit: u64,
) -> Result<Vec<UsageRecord>, StoreError> {
    let mut select = Statement::new("SELECT * FROM usage_record WHERE request_id > ");
    select
        .push_text(after)
        .push(" AND request_id < ")
        .push_text(before)
        .push(" ORDER BY request_id LIMIT ")
        .push_number(limit);
    store.records(&select)
}
