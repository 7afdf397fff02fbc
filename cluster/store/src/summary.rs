//! Reports: usage by period and group.
//!
//! The stores keep sums of their usage records. A report reads the longest sums that lie entirely
//! within a period, and the records of the rest. The statement is the same for every database.

use super::statement::{SqlDialect, SqlValue, Statement};
use std::fmt::Write;
use std::ops::Range;

use policy::Timestamp;

use crate::record::RequestOutcome;

/// A report groups usage by these.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum UsageGroup {
    /// The virtual key.
    Key,
    Team,
    Customer,
    User,
    /// The model that responded.
    Model,
    Provider,
    /// The name of the provider's credential. Only records have it, and sums do not.
    Credential,
    /// The person in the name of a key of `tyr login`.
    Person,
    /// The name that the client has asked for. Only records have it.
    RequestedModel,
    /// The value of a tag.
    Tag(String),
}

impl UsageGroup {
    /// Returns true for the key and its owners, whose names come from the configuration.
    #[must_use]
    pub fn is_owner(&self) -> bool {
        matches!(self, Self::Key | Self::Team | Self::Customer)
    }
}

/// The intervals for which sums are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SummaryResolution {
    /// UTC days.
    Day,
    /// By [`UsageGroup::Model`] and [`UsageGroup::Provider`] only, for 35 days.
    FiveMinutes,
}

/// What a report shows.
#[derive(Clone, Debug)]
pub struct SummaryQuery {
    /// Decides which sums still exist.
    pub now: Timestamp,
    /// In order, without gaps.
    pub periods: Vec<Range<Timestamp>>,
    pub group_by: Vec<UsageGroup>,
    /// Only usage with these values.
    pub only: Vec<(UsageGroup, String)>,
    /// Only usage with at least one of these values.
    pub any_of: Option<Vec<(UsageGroup, String)>>,
    /// Maximum number of rows.
    pub limit: u32,
    pub order: SummaryOrder,
}

/// The order of the rows within a period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SummaryOrder {
    HighestCost,
    /// By the values of the groups. New usage does not change this order, so it suits pages.
    Group {
        /// The group of the last row of the previous page.
        after: Option<Vec<Option<String>>>,
    },
}

/// The usage of some periods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageSummary {
    /// By period, then by [`SummaryQuery::order`].
    pub rows: Vec<SummaryRow>,
    /// The sum of everything, with [`SummaryOrder::HighestCost`] also of rows beyond the limit.
    pub total: UsageTotals,
    /// True if there are more rows than the limit.
    pub has_more: bool,
    /// True if the store still adds records that a version without reports has written.
    pub is_incomplete: bool,
}

/// The usage of one group in one period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SummaryRow {
    pub period: Range<Timestamp>,
    /// In the order of [`SummaryQuery::group_by`]; `None`: the requests have no such value.
    pub group: Vec<Option<String>>,
    pub totals: UsageTotals,
}

/// Sums over requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageTotals {
    pub requests: u64,
    /// Failed by a fault of the provider or the gateway.
    pub failed: u64,
    /// Tokens of prompts, without those of the next two.
    pub input_tokens: u64,
    pub cache_read_tokens: u64,
    pub cache_write_tokens: u64,
    pub output_tokens: u64,
    pub cost_nano_usd: u64,
    /// The time of all requests together.
    pub duration_ms: u64,
    /// Requests whose response began, and the time until then of all of them together.
    pub answered: u64,
    pub first_byte_ms: u64,
    /// Responses from the gateway's cache, and what their originals have cost.
    pub cache_hits: u64,
    pub saved_nano_usd: u64,
    /// The part of the cost that is in records with an estimate.
    pub estimated_nano_usd: u64,
}

/// A part of a period, and where its usage is read.
#[derive(Debug, PartialEq, Eq)]
struct Segment {
    /// `None`: in the records.
    sums: Option<SummaryResolution>,
    millis: Range<u64>,
}

/// Larger amounts of a record are cut, so that a sum always fits.
pub(super) const MOST: u64 = 1_000_000_000_000;
/// The same for costs in nano-dollars.
pub(super) const MOST_COST: u64 = MOST * 1_000;

/// How long [`SummaryResolution::FiveMinutes`] is kept, in milliseconds.
pub(super) const INTERVALS_KEPT_MS: i64 = 35 * 24 * 3_600_000;

pub(super) const SUMMARY_TABLES: [&str; 3] = ["usage_summary", "cache_summary", "estimate_summary"];

/// The part of [`SUMS`] that each of those tables has.
pub(super) const TABLE_SUMS: [Range<usize>; 3] = [0..10, 10..12, 12..13];

/// The values of the groups, and the sums.
pub(super) type SummaryColumns = (Vec<String>, UsageTotals);

/// The columns of [`UsageTotals`].
const SUMS: [&str; UsageTotals::COLUMNS] = [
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
];

impl SummaryResolution {
    /// The length of the periods for which usage is kept.
    pub(super) fn length_ms(self) -> u64 {
        match self {
            Self::Day => 24 * 3_600_000,
            Self::FiveMinutes => 5 * 60_000,
        }
    }
}

impl SummaryQuery {
    /// Returns the statement for the next period, after the `known` rows.
    pub(super) fn rows_of(
        &self,
        period: &Range<Timestamp>,
        known: &UsageSummary,
        dialect: SqlDialect,
    ) -> Statement {
        let mut statement = Statement::new("SELECT ");
        for group in &self.group_by {
            statement.push_group(group, dialect);
            statement.text.push_str(", ");
        }
        statement.push_sums(self, period, dialect);
        if !self.group_by.is_empty() {
            let columns: Vec<String> = (1..=self.group_by.len()).map(|at| at.to_string()).collect();
            let columns = columns.join(", ");
            if let SummaryOrder::Group { after: Some(last) } = &self.order {
                statement.push_after(&self.group_by, last, dialect);
            }
            let first_order = match self.order {
                SummaryOrder::HighestCost => "sum(cost_nano_usd) DESC, sum(requests) DESC, ",
                SummaryOrder::Group { .. } => "",
            };
            // Reports omit groups without usage, so these must not count against the limit.
            let has_usage = SUMS.map(|column| format!("sum({column}) > 0")).join(" OR ");
            let _ = write!(
                statement.text,
                " GROUP BY {columns} HAVING {has_usage} ORDER BY {first_order}{columns}"
            );
        }
        statement.text.push_str(" LIMIT ");
        // One more, to detect further ones.
        let left = i64::from(self.limit) + 1 - known.rows.len() as i64;
        statement.push_verbatim(SqlValue::Number(left));
        statement
    }

    /// Returns the statement for the sum of all periods.
    pub(super) fn total(&self, dialect: SqlDialect) -> Statement {
        let mut statement = Statement::new("SELECT ");
        let begin = self
            .periods
            .first()
            .map_or(Timestamp(0), |first| first.start);
        let end = self.periods.last().map_or(begin, |last| last.end);
        statement.push_sums(self, &(begin..end), dialect);
        statement
    }

    /// Returns the times, in milliseconds, for which the report reads single records.
    pub fn record_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.periods
            .iter()
            .flat_map(|period| {
                segments(period.start.0..period.end.0, self.resolutions(period.start))
            })
            .filter(|segment| segment.sums.is_none())
            .map(|segment| segment.millis)
    }

    /// Returns true if no sums have the groups of this query.
    #[must_use]
    pub fn reads_only_records(&self) -> bool {
        self.used_groups()
            .any(|group| matches!(group, UsageGroup::Credential | UsageGroup::RequestedModel))
    }

    fn used_groups(&self) -> impl Iterator<Item = &UsageGroup> {
        let filters = self
            .only
            .iter()
            .chain(self.any_of.iter().flatten())
            .map(|(group, _)| group);
        self.group_by.iter().chain(filters)
    }

    /// Returns the sums that have the groups of this query from `start` on, the longest first.
    fn resolutions(&self, start: Timestamp) -> &'static [SummaryResolution] {
        if self.reads_only_records() {
            return &[];
        }
        let mut groups = self.used_groups();
        let has_groups = groups.all(|it| matches!(it, UsageGroup::Model | UsageGroup::Provider));
        // Sums expire by the store's clock, which may be ahead.
        let kept_ms = INTERVALS_KEPT_MS.unsigned_abs() - SummaryResolution::Day.length_ms();
        match has_groups && self.now.0.saturating_sub(start.0) < kept_ms {
            true => &[SummaryResolution::Day, SummaryResolution::FiveMinutes],
            false => &[SummaryResolution::Day],
        }
    }
}

/// Divides a range into the whole intervals of the first resolution, and the segments of the rest.
fn segments(millis: Range<u64>, resolutions: &[SummaryResolution]) -> Vec<Segment> {
    let Some((resolution, shorter)) = resolutions.split_first() else {
        return vec![Segment { sums: None, millis }];
    };
    let length = resolution.length_ms();
    let whole = millis.start.div_ceil(length).saturating_mul(length)..millis.end / length * length;
    if whole.is_empty() {
        return segments(millis, shorter);
    }
    let rest = [millis.start..whole.start, whole.end..millis.end];
    let rest = rest.into_iter().filter(|rest| !rest.is_empty());
    let whole = Segment {
        sums: Some(*resolution),
        millis: whole,
    };
    rest.flat_map(|rest| segments(rest, shorter))
        .chain([whole])
        .collect()
}

/// Selects usage records with the columns of `usage_summary`, as its trigger computes them.
fn select_records(dialect: SqlDialect) -> String {
    let least = dialect.least;
    let sum = |columns: &[&str]| {
        let cut = |column: &&str| format!("{least}(coalesce({column}, 0), {MOST})");
        columns.iter().map(cut).collect::<Vec<_>>().join(" + ")
    };
    format!(
        "SELECT virtual_key, coalesce(team, '') AS team, coalesce(customer, '') AS customer,
            coalesce(user_name, '') AS user_name, coalesce(model_served, model_requested) AS model,
            coalesce(provider, '') AS provider, tags, coalesce(credential, '') AS credential, model_requested,
            CAST(request_id NOT LIKE '%.%' AS INTEGER) AS requests,
            CAST(request_id NOT LIKE '%.%' AND {outcome} = 'failed' AS INTEGER) AS failed,
            {input} AS input_tokens, {cache_read} AS cache_read_tokens,
            {cache_write} AS cache_write_tokens, {output} AS output_tokens,
            {least}(cost_nano_usd, {MOST_COST}) AS cost_nano_usd, {duration} AS duration_ms,
            CAST(first_byte_ms IS NOT NULL AS INTEGER) AS answered, {first_byte} AS first_byte_ms,
            CASE WHEN {is_hit} THEN 1 ELSE 0 END AS cache_hits,
            CASE WHEN {is_hit} THEN {saved} ELSE 0 END AS saved_nano_usd,
            CASE WHEN basis = 'partial_estimate' THEN {least}(cost_nano_usd, {MOST_COST}) ELSE 0 END
                AS estimated_nano_usd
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

impl UsageSummary {
    /// Adds the rows of a period, unless there are more than the limit. With `has_more`, the caller
    /// has to read the total.
    pub(super) fn add_rows(
        &mut self,
        query: &SummaryQuery,
        period: &Range<Timestamp>,
        found: Vec<SummaryColumns>,
    ) {
        for (group, totals) in found {
            if totals == UsageTotals::default() {
                continue;
            }
            if self.rows.len() >= query.limit as usize {
                self.has_more = true;
                return;
            }
            let value = |text: String| Some(text).filter(|text| !text.is_empty());
            self.total = self.total.plus(&totals);
            self.rows.push(SummaryRow {
                period: period.clone(),
                group: group.into_iter().map(value).collect(),
                totals,
            });
        }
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
            UsageGroup::Tag(tag) => {
                let cast = dialect.json_cast;
                let _ = write!(self.text, "coalesce(nullif(tags, ''){cast} ->> CAST(");
                self.push_text(tag);
                " AS TEXT), '')"
            }
        };
        self.text.push_str(column);
    }

    fn push_segment(&mut self, segment: &Segment, dialect: SqlDialect) {
        let Some(resolution) = segment.sums else {
            self.text.push_str(&select_records(dialect));
            return self
                .push(" WHERE ")
                .push_range("started_at_ms", &segment.millis);
        };
        for (table, own) in SUMMARY_TABLES.into_iter().zip(TABLE_SUMS) {
            let before = if own.start == 0 { "" } else { " UNION ALL " };
            let own = &SUMS[own];
            let sums = SUMS.map(|it| {
                if own.contains(&it) {
                    it.to_owned()
                } else {
                    format!("CAST(0 AS BIGINT) AS {it}")
                }
            });
            let _ = write!(
                self.text,
                "{before}SELECT virtual_key, team, customer, user_name, model, provider, tags,
                    CAST('' AS TEXT) AS credential, CAST('' AS TEXT) AS model_requested, {}
                FROM {table} WHERE length_ms = {} AND ",
                sums.join(", "),
                resolution.length_ms()
            );
            self.push_range("began_ms", &segment.millis);
        }
    }

    pub(super) fn push_range(&mut self, column: &'static str, range: &Range<u64>) {
        self.push(column).push(" >= ").push_number(range.start);
        self.push(" AND ")
            .push(column)
            .push(" < ")
            .push_number(range.end);
    }

    fn push_sums(&mut self, query: &SummaryQuery, period: &Range<Timestamp>, dialect: SqlDialect) {
        let sums = SUMS.map(|column| format!("CAST(coalesce(sum({column}), 0) AS BIGINT)"));
        self.text.push_str(&sums.join(", "));
        let resolutions = query.resolutions(period.start);
        let mut before = " FROM (";
        for segment in segments(period.start.0..period.end.0, resolutions) {
            self.text.push_str(before);
            self.push_segment(&segment, dialect);
            before = " UNION ALL ";
        }
        self.text.push_str(") AS segments WHERE true");
        self.push_filters(query, dialect);
    }

    /// Adds the condition that the groups sort after these values.
    fn push_after(
        &mut self,
        groups: &[UsageGroup],
        values: &[Option<String>],
        dialect: SqlDialect,
    ) {
        for (index, group) in groups.iter().enumerate() {
            self.push(if index == 0 { " AND (" } else { ", " });
            self.push_group(group, dialect);
        }
        for (index, value) in values.iter().enumerate() {
            self.push(if index == 0 { ") > (" } else { ", " });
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

    /// Adds the condition that one of the groups has its value.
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
    pub(super) const COLUMNS: usize = 13;

    /// Reads the columns by their index in [`SUMS`].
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
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SummaryResolution::{Day, FiveMinutes};
    use super::*;

    #[test]
    fn records_are_read_only_where_no_sum_fits() {
        let (day, five) = (Day.length_ms(), FiveMinutes.length_ms());
        let expected = [
            (None, 1..five),
            (Some(FiveMinutes), five..day),
            (Some(Day), day..9 * day),
        ];
        let expected = expected.map(|(sums, millis)| Segment { sums, millis });
        assert_eq!(segments(1..9 * day, &[Day, FiveMinutes]), expected);
    }
}
