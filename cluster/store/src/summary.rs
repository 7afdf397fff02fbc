//! Reports: usage by period and group.
//!
//! The stores keep sums of their usage records. A report reads the longest sums that lie entirely
//! within a period, and the records of the rest. `resolution` selects them. The statement is the same
//! for every database, and covers any number of periods.

use super::statement::{SqlDialect, SqlValue, Statement};
use std::fmt::Write;
use std::ops::Range;

use policy::Timestamp;

use crate::record::RequestOutcome;
use crate::resolution::Resolution;

/// An attribute of requests by which a report can group or filter usage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum UsageGroup {
    /// Groups by the name of the virtual key.
    Key,
    Team,
    Customer,
    User,
    /// The model that responded.
    Model,
    Provider,
    /// The name of the provider's credential. Daily sums do not have it.
    Credential,
    /// The person in the name of a key of `tyr login`.
    Person,
    /// The name that the client has asked for. Daily sums do not have it.
    RequestedModel,
    /// Groups by the value of the tag with this name.
    Tag(String),
    /// The id of an agent's session.
    Session,
    /// The id of a subagent.
    Agent,
    /// The cause of a cache miss.
    CacheMiss,
}

impl UsageGroup {
    /// Returns true for key, team and customer, the groups whose values come from the configuration
    /// and not from clients.
    #[must_use]
    pub fn is_owner(&self) -> bool {
        matches!(self, Self::Key | Self::Team | Self::Customer)
    }
}

/// The periods, groups, filters and order of a usage report.
#[derive(Clone, Debug)]
pub struct SummaryQuery {
    /// The current time. It decides which precomputed sums can be read, because all but the daily ones expire
    /// early.
    pub now: Timestamp,
    /// The periods of the report, in ascending order and without gaps.
    pub periods: Vec<Range<Timestamp>>,
    pub group_by: Vec<UsageGroup>,
    /// Usage counts only if it matches all of these pairs of group and value.
    pub only: Vec<(UsageGroup, String)>,
    /// If set, usage counts only if it matches at least one of these pairs of group and value.
    pub any_of: Option<Vec<(UsageGroup, String)>>,
    /// The maximum number of rows of the report, over all periods.
    pub limit: u32,
    pub order: SummaryOrder,
}

/// The order of the rows within a period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SummaryOrder {
    HighestCost,
    /// Sorts by the values of the groups. New usage does not change this order, so it suits paging.
    Group {
        /// The cursor for paging: the group of the previous page's last row. It applies to the first period.
        after: Option<Vec<Option<String>>>,
    },
}

/// The rows and the total that a [`SummaryQuery`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageSummary {
    /// The rows of the report, sorted by period and then by [`SummaryQuery::order`].
    pub rows: Vec<SummaryRow>,
    /// The sum of all rows. With [`SummaryOrder::HighestCost`], it also includes the rows beyond the limit.
    pub total: UsageTotals,
    /// True if there are more rows than the limit.
    pub has_more: bool,
    /// True while the store is still adding old records, from a version without reports, to its sums.
    pub is_incomplete: bool,
}

/// The usage of one group in one period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SummaryRow {
    pub period: Range<Timestamp>,
    /// The values of the row's groups, in the order of [`SummaryQuery::group_by`]. `None` if the
    /// requests have no such value.
    pub group: Vec<Option<String>>,
    pub totals: UsageTotals,
}

/// The counts, tokens, cost and times of a set of requests, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageTotals {
    pub requests: u64,
    /// The number of requests that failed by a fault of the provider or the gateway.
    pub failed: u64,
    /// The tokens of prompts, without those that were read from or written to the provider's cache.
    pub input_tokens: u64,
    pub cache_read_tokens: u64,
    pub cache_write_tokens: u64,
    pub output_tokens: u64,
    pub cost_nano_usd: u64,
    /// The sum of the durations of all requests.
    pub duration_ms: u64,
    /// The number of requests whose response began. `first_byte_ms` is the sum of their times to
    /// the first byte.
    pub answered: u64,
    pub first_byte_ms: u64,
    /// The number of responses from the gateway's cache. `saved_nano_usd` is what their originals cost.
    pub cache_hits: u64,
    pub saved_nano_usd: u64,
    /// The part of the cost that is in records with an estimate.
    pub estimated_nano_usd: u64,
    /// The number of requests that a provider has rejected, for example as invalid.
    pub rejected: u64,
}

/// Receives the rows of a report as they are read.
pub type RowSink<'a> = &'a mut (dyn FnMut(SummaryRow) + Send);

/// Passes rows to a sink up to the limit of their query, and adds them up.
pub(super) struct RowCounter<'a> {
    query: &'a SummaryQuery,
    sink: RowSink<'a>,
    left: u32,
    /// The total and the flags of the report. Its `rows` stay empty, because they go to the sink.
    pub(super) summary: UsageSummary,
}

/// The cap on each token count and duration of a record in the sums, so that a sum cannot overflow.
pub(super) const MAX_AMOUNT: u64 = 1_000_000_000_000;
/// The cap on the cost of a record in the sums, in nano-dollars, so that a sum cannot overflow.
pub(super) const MAX_COST: u64 = MAX_AMOUNT * 1_000;

pub(super) const SUMMARY_TABLES: [&str; 3] = ["usage_summary", "cache_summary", "estimate_summary"];

/// For each of `SUMMARY_TABLES`, the range of the columns in [`SUMS`] that it has.
pub(super) const TABLE_SUMS: [Range<usize>; 3] = [0..10, 10..12, 12..13];

/// The columns of `usage_rollup`, and that of `rejection_summary`, which has rows of every resolution.
pub(super) const ROLLUP_SUMS: Range<usize> = 0..13;
pub(super) const REJECTION_SUMS: Range<usize> = 13..14;

/// One row of a report as the database returns it: the index of the period, the values of the
/// groups, and the sums.
pub(super) type SummaryColumns = (usize, Vec<String>, UsageTotals);

/// Selects the time from which the sums in `usage_rollup` match the usage records exactly. Before it, the
/// sums were not kept yet or retention has removed records.
pub(super) const SELECT_ROLLUPS_FROM: &str = "
    SELECT CASE WHEN records_from_ms > rollups_from_ms THEN records_from_ms ELSE rollups_from_ms END
    FROM usage_coverage";

/// The columns of [`UsageTotals`].
pub(super) const SUMS: [&str; UsageTotals::COLUMNS] = [
    "requests",
    "failed",
    "input_tokens",
    "cache_read_tokens",
    "cache_write_tokens",
    "output_tokens",
    "cost_nano_usd",
    "duration_ms",
    "answered",
    "first_byte_ms",
    "cache_hits",
    "saved_nano_usd",
    "estimated_nano_usd",
    "rejected",
];

impl SummaryQuery {
    /// Returns the statement that selects the rows of the periods with these indexes. It selects
    /// one row more than `limit`, to detect whether more exist.
    pub(super) fn rows_of(
        &self,
        periods: Range<usize>,
        limit: u32,
        rollups_from: Timestamp,
        dialect: SqlDialect,
    ) -> Statement {
        let mut statement = Statement::new("SELECT period, ");
        for group in &self.group_by {
            statement.push_group(group, dialect);
            statement.push(", ");
        }
        let periods = periods.clone().zip(&self.periods[periods]);
        statement.push_sums(self, periods, rollups_from, dialect);
        if let SummaryOrder::Group { after: Some(last) } = &self.order {
            statement.push_after(&self.group_by, last, dialect);
        }
        let groups: String = (0..self.group_by.len())
            .map(|index| format!(", {}", index + 2))
            .collect();
        let first_order = match self.order {
            SummaryOrder::HighestCost => ", sum(cost_nano_usd) DESC, sum(requests) DESC",
            SummaryOrder::Group { .. } => "",
        };
        // Groups without usage are filtered in SQL, so that they do not count against the limit.
        let has_usage = SUMS.map(|column| format!("sum({column}) > 0")).join(" OR ");
        let _ = write!(
            statement.text,
            " GROUP BY 1{groups} HAVING {has_usage} ORDER BY 1{first_order}{groups} LIMIT "
        );
        statement.push_number(u64::from(limit) + 1);
        statement
    }

    /// Returns the statement for the sum of all periods.
    pub(super) fn total(&self, rollups_from: Timestamp, dialect: SqlDialect) -> Statement {
        let mut statement = Statement::new("SELECT 0, ");
        let begin = self
            .periods
            .first()
            .map_or(Timestamp(0), |first| first.start);
        let all = begin..self.periods.last().map_or(begin, |last| last.end);
        let mut query = self.clone();
        // From `rollups_from` on, all kinds of sums agree. Without groups, the total can then use
        // the kind with the fewest rows.
        if begin >= rollups_from && !self.is_of_sessions() {
            query.group_by.clear();
        }
        statement.push_sums(&query, [(0, &all)].into_iter(), rollups_from, dialect);
        statement
    }
}

/// Returns the `SELECT`s that read one kind of sums, or the usage records if `sums` is `None`. All
/// have the same columns.
fn select_usage(
    sums: Option<Resolution>,
    query: &SummaryQuery,
    dialect: SqlDialect,
) -> Vec<String> {
    if query.is_of_sessions() {
        return vec![select_session_usage(sums, dialect)];
    }
    let Some(sums) = sums else {
        return vec![select_records("", dialect)];
    };
    let names = "began_ms, virtual_key, team, customer, user_name, model, provider, tags";
    let (length_ms, detail) = (sums.length_ms, sums.detail as u8);
    let select = |table: &str, own: Range<usize>, more_names: &str, condition: &str| {
        let columns = SUMS.map(|it| {
            if SUMS[own.clone()].contains(&it) {
                it.to_owned()
            } else {
                format!("CAST(0 AS BIGINT) AS {it}")
            }
        });
        let columns = columns.join(", ");
        format!(
            "SELECT {names}, {more_names}, {columns} FROM {table} WHERE length_ms = {length_ms}{condition}"
        )
    };
    let of_detail = |table, own| {
        let condition = format!(" AND detail = {detail}");
        select(table, own, "credential, model_requested", &condition)
    };
    let mut selects = vec![of_detail("rejection_summary", REJECTION_SUMS)];
    if sums.is_rollup {
        selects.push(of_detail("usage_rollup", ROLLUP_SUMS));
    } else {
        let unknown = "CAST('' AS TEXT) AS credential, CAST('' AS TEXT) AS model_requested";
        let tables = SUMMARY_TABLES.into_iter().zip(TABLE_SUMS);
        selects.extend(tables.map(|(table, own)| select(table, own, unknown, "")));
    }
    selects
}

/// The columns by which the usage of sessions is grouped, besides its time.
pub(super) const SESSION_GROUPS: &str = "virtual_key, team, customer, user_name, model, provider, tags, credential, model_requested, session, agent";

/// Selects the misses of caches that are known to exist.
pub(super) const MISSES: &str =
    "cache_miss WHERE cache_provider IN (SELECT provider FROM caching_provider)";

/// Returns the `SELECT` that reads the sums of sessions, their cache misses, or their records if `sums` is `None`.
fn select_session_usage(sums: Option<Resolution>, dialect: SqlDialect) -> String {
    let (columns, source) = match sums {
        Some(Resolution::MISSES) => {
            let columns = SUMS.map(|it| match it {
                "requests" => "CAST(1 AS BIGINT) AS requests".to_owned(),
                "input_tokens" => "tokens AS input_tokens".to_owned(),
                "cost_nano_usd" => "miss_nano_usd AS cost_nano_usd".to_owned(),
                _ => format!("CAST(0 AS BIGINT) AS {it}"),
            });
            (columns.join(", ") + ", cause", MISSES.to_owned())
        }
        Some(_) => (SUMS.join(", "), "session_summary".to_owned()),
        None => (
            SUMS.join(", "),
            format!("({}) AS record", select_session_records(dialect)),
        ),
    };
    format!("SELECT began_ms, {SESSION_GROUPS}, {columns} FROM {source}")
}

/// Selects the usage records of sessions with their ids, their groups and their sums.
pub(super) fn select_session_records(dialect: SqlDialect) -> String {
    let columns = "request_id, session, coalesce(agent, '') AS agent,";
    select_records(columns, dialect) + " WHERE session IS NOT NULL"
}

/// Selects usage records with `more_columns`, and with those of `usage_rollup` as its trigger computes them.
fn select_records(more_columns: &str, dialect: SqlDialect) -> String {
    let least = dialect.least;
    let sum = |columns: &[&str]| {
        let cut = |column: &&str| format!("{least}(coalesce({column}, 0), {MAX_AMOUNT})");
        columns.iter().map(cut).collect::<Vec<_>>().join(" + ")
    };
    format!(
        "SELECT {more_columns} started_at_ms AS began_ms, virtual_key,
            coalesce(team, '') AS team, coalesce(customer, '') AS customer,
            coalesce(user_name, '') AS user_name, coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider, tags, coalesce(credential, '') AS credential, model_requested,
            CAST(request_id NOT LIKE '%.%' AS INTEGER) AS requests,
            CAST(request_id NOT LIKE '%.%' AND {outcome} = 'failed' AS INTEGER) AS failed,
            {input} AS input_tokens, {cache_read} AS cache_read_tokens,
            {cache_write} AS cache_write_tokens, {output} AS output_tokens,
            {least}(cost_nano_usd, {MAX_COST}) AS cost_nano_usd, {duration} AS duration_ms,
            CAST(first_byte_ms IS NOT NULL AS INTEGER) AS answered, {first_byte} AS first_byte_ms,
            CASE WHEN {is_hit} THEN 1 ELSE 0 END AS cache_hits,
            CASE WHEN {is_hit} THEN {saved} ELSE 0 END AS saved_nano_usd,
            CASE WHEN basis = 'partial_estimate' THEN {least}(cost_nano_usd, {MAX_COST}) ELSE 0 END
                AS estimated_nano_usd,
            CAST(request_id NOT LIKE '%.%' AND {outcome} = 'rejected' AS INTEGER) AS rejected
        FROM usage_record",
        outcome = RequestOutcome::sql(),
        is_hit = r#"details LIKE '{"saved_nano_usd":%'"#,
        saved = dialect.saved,
        input = sum(&["input_tokens", "more_input_tokens"]),
        cache_read = sum(&["cache_read_tokens"]),
        cache_write = sum(&["cache_write_tokens", "cache_write_1h_tokens"]),
        output = sum(&["output_tokens", "reasoning_tokens", "more_output_tokens"]),
        duration = sum(&["duration_ms"]),
        first_byte = sum(&["first_byte_ms"]),
    )
}

impl<'a> RowCounter<'a> {
    pub(super) fn new(query: &'a SummaryQuery, sink: RowSink<'a>) -> Self {
        Self {
            query,
            sink,
            left: query.limit,
            summary: UsageSummary::default(),
        }
    }

    /// Returns how many more rows the report can have.
    pub(super) fn left(&self) -> u32 {
        self.left
    }

    pub(super) fn add(&mut self, (period, group, totals): SummaryColumns) {
        let Some(left) = self.left.checked_sub(1) else {
            self.summary.has_more = true;
            return;
        };
        self.left = left;
        self.summary.total = self.summary.total.plus(&totals);
        let value = |text: String| Some(text).filter(|text| !text.is_empty());
        (self.sink)(SummaryRow {
            period: self.query.periods[period].clone(),
            group: group.into_iter().map(value).collect(),
            totals,
        });
    }

    /// Returns true if the total has to be read, because it includes rows beyond the limit.
    pub(super) fn lacks_total(&self) -> bool {
        self.summary.has_more && self.query.order == SummaryOrder::HighestCost
    }
}

impl Statement {
    pub(super) fn push_group(&mut self, group: &UsageGroup, dialect: SqlDialect) {
        let column = match group {
            UsageGroup::Key => "virtual_key",
            UsageGroup::Team => "team",
            UsageGroup::Customer => "customer",
            UsageGroup::User => "user_name",
            UsageGroup::Model => "model",
            UsageGroup::Provider => "provider",
            UsageGroup::Credential => "credential",
            UsageGroup::Person => dialect.person,
            UsageGroup::RequestedModel => "model_requested",
            UsageGroup::Session => "session",
            UsageGroup::Agent => "agent",
            UsageGroup::CacheMiss => "cause",
            UsageGroup::Tag(tag) => {
                let cast = dialect.json_cast;
                let _ = write!(self.text, "coalesce(nullif(tags, ''){cast} ->> CAST(");
                self.push_text(tag);
                " AS TEXT), '')"
            }
        };
        self.text.push_str(column);
    }

    /// Selects the rows of `source` whose `began_ms` is in one of these ranges, and that pass the
    /// filters of `query`. The column `period` has the number of their range.
    pub(super) fn push_periods(
        &mut self,
        ranges: &[(usize, Range<u64>)],
        source: &str,
        query: Option<&SummaryQuery>,
        dialect: SqlDialect,
    ) {
        // The ranges are written as literals, because there can be more of them than a statement
        // may have parameters.
        let row = |(period, range): &(usize, Range<u64>)| {
            let [start, end] = [range.start, range.end].map(super::signed);
            format!("({period}, {start}, {end})")
        };
        let [before, after] = dialect.for_each_row;
        let _ = write!(
            self.text,
            "SELECT column1 AS period, found.* FROM (VALUES {}) AS ranges
            CROSS JOIN {before}({source}) AS found WHERE began_ms >= column2 AND began_ms < column3",
            Vec::from_iter(ranges.iter().map(row)).join(", ")
        );
        if let Some(query) = query {
            self.push_filters(query, dialect);
        }
        self.push(after);
    }

    pub(super) fn push_range(&mut self, column: &'static str, range: &Range<u64>) {
        self.push(column).push(" >= ").push_number(range.start);
        self.push(" AND ")
            .push(column)
            .push(" < ")
            .push_number(range.end);
    }

    fn push_sums<'a>(
        &mut self,
        query: &SummaryQuery,
        periods: impl Iterator<Item = (usize, &'a Range<Timestamp>)>,
        rollups_from: Timestamp,
        dialect: SqlDialect,
    ) {
        let sums = SUMS.map(|column| format!("CAST(coalesce(sum({column}), 0) AS BIGINT)"));
        self.text.push_str(&sums.join(", "));
        let segments = Vec::from_iter(periods.flat_map(|(index, period)| {
            let segments = query.segments(period, rollups_from);
            segments.into_iter().map(move |segment| (index, segment))
        }));
        let mut before = " FROM (";
        let of_sessions = [Some(Resolution::SESSIONS), Some(Resolution::MISSES), None];
        for sums in Resolution::ALL.map(Some).into_iter().chain(of_sessions) {
            let own = segments.iter().filter(|(_, segment)| segment.sums == sums);
            let ranges = Vec::from_iter(own.map(|(index, it)| (*index, it.millis.clone())));
            if ranges.is_empty() {
                continue;
            }
            // Filters go into the subquery only for usage records and sessions, because the other sums have
            // no index that a filter can use.
            let filters = (sums.is_none() || query.is_of_sessions()).then_some(query);
            for source in select_usage(sums, query, dialect) {
                self.push(before)
                    .push_periods(&ranges, &source, filters, dialect);
                before = " UNION ALL ";
            }
        }
        self.push(") AS segments WHERE true")
            .push_filters(query, dialect);
    }

    /// Appends the condition for paging: a row must be in a later period than the first, or its group must
    /// sort after `values`.
    fn push_after(
        &mut self,
        groups: &[UsageGroup],
        values: &[Option<String>],
        dialect: SqlDialect,
    ) {
        self.push(" AND (period");
        for group in groups {
            self.push(", ").push_group(group, dialect);
        }
        self.push(") > (0");
        for value in values {
            self.push(", ");
            self.push_verbatim(SqlValue::Text(value.clone().unwrap_or_default()));
        }
        self.push(")");
    }

    pub(super) fn push_filters(&mut self, query: &SummaryQuery, dialect: SqlDialect) {
        for filter in &query.only {
            self.push_any_of(std::slice::from_ref(filter), dialect);
        }
        if let Some(filters) = &query.any_of {
            self.push_any_of(filters, dialect);
        }
    }

    /// Appends the condition that a row matches at least one of these pairs of group and value.
    pub(super) fn push_any_of(&mut self, filters: &[(UsageGroup, String)], dialect: SqlDialect) {
        self.push(" AND (");
        // One list for each group, because SQLite limits the depth of an expression.
        for (index, same) in filters.chunk_by(|a, b| a.0 == b.0).enumerate() {
            self.push(if index == 0 { "" } else { " OR " });
            self.push_group(&same[0].0, dialect);
            self.push(" IN ")
                .push_list(same.iter().map(|(_, value)| value.as_str()));
        }
        self.push(if filters.is_empty() { "false)" } else { ")" });
    }
}

impl UsageTotals {
    pub(super) const COLUMNS: usize = 14;

    /// Builds the totals from a function that reads a column by its index in [`SUMS`].
    pub(super) fn from_columns<E>(column: impl Fn(usize) -> Result<u64, E>) -> Result<Self, E> {
        Ok(Self {
            requests: column(0)?,
            failed: column(1)?,
            input_tokens: column(2)?,
            cache_read_tokens: column(3)?,
            cache_write_tokens: column(4)?,
            output_tokens: column(5)?,
            cost_nano_usd: column(6)?,
            duration_ms: column(7)?,
            answered: column(8)?,
            first_byte_ms: column(9)?,
            cache_hits: column(10)?,
            saved_nano_usd: column(11)?,
            estimated_nano_usd: column(12)?,
            rejected: column(13)?,
        })
    }

    pub(super) fn plus(&self, other: &Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            failed: self.failed.saturating_add(other.failed),
            input_tokens: self.input_tokens.saturating_add(other.input_tokens),
            cache_read_tokens: self
                .cache_read_tokens
                .saturating_add(other.cache_read_tokens),
            cache_write_tokens: self
                .cache_write_tokens
                .saturating_add(other.cache_write_tokens),
            output_tokens: self.output_tokens.saturating_add(other.output_tokens),
            cost_nano_usd: self.cost_nano_usd.saturating_add(other.cost_nano_usd),
            duration_ms: self.duration_ms.saturating_add(other.duration_ms),
            answered: self.answered.saturating_add(other.answered),
            first_byte_ms: self.first_byte_ms.saturating_add(other.first_byte_ms),
            cache_hits: self.cache_hits.saturating_add(other.cache_hits),
            saved_nano_usd: self.saved_nano_usd.saturating_add(other.saved_nano_usd),
            estimated_nano_usd: self
                .estimated_nano_usd
                .saturating_add(other.estimated_nano_usd),
            rejected: self.rejected.saturating_add(other.rejected),
        }
    }
}
