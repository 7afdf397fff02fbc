//! The query of a report: its time range, periods, groups and filters.

use std::ops::Range;

use cluster_store::sessions::bounded_id;
use cluster_store::{SummaryOrder, SummaryQuery, UsageGroup};
use gateway_config::file::DurationText;
use policy::{CalendarUnit, Period, TimeZone, Timestamp, UnknownTimeZone};
use serde::Deserialize;

use crate::response::ApiError;

/// The length of a period must be a multiple of this many milliseconds.
const STEP_MS: u64 = 5 * 60_000;

/// The length of the default range, which ends today.
const DEFAULT_DAYS: i64 = 30;

/// The name of the group that has the cause of a cache miss.
pub(super) const CACHE_MISS: &str = "cache_miss";

/// Maximum number of periods.
const MOST_PERIODS: usize = 1_000;

/// Maximum number of rows, and the default.
pub(crate) const MOST_ROWS: u32 = 10_000;

/// The query string of `GET /api/usage/summary`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReportQuery {
    /// The attributes to group by, separated by commas, such as `team,model`.
    pub group_by: Option<String>,
    /// The length of each period. Without it, the whole range is one period.
    pub every: Option<String>,
    /// The start of the range: a day, a time, or a duration before now.
    pub from: Option<String>,
    /// The exclusive end of the range.
    pub to: Option<String>,
    /// The IANA time zone of days and periods.
    pub timezone: Option<String>,
    /// Allows periods in UTC if those in `timezone` would be slow or incomplete.
    #[serde(default)]
    pub utc_fallback: bool,
    /// Maximum number of rows.
    pub limit: Option<u32>,
    /// `json` or `csv`.
    pub format: Option<String>,
    /// Filters: this field and the following ones each limit the report to one name.
    pub key: Option<String>,
    pub team: Option<String>,
    pub customer: Option<String>,
    pub user: Option<String>,
    pub model: Option<String>,
    pub requested_model: Option<String>,
    pub person: Option<String>,
    pub provider: Option<String>,
    /// A filter by tag, as `name=value`.
    pub tag: Option<String>,
    pub site: Option<String>,
    pub session: Option<String>,
}

/// Why the query string of a usage report is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReportError {
    #[error(
        "group_by has '{0}'; use key, person, team, customer, user, model, requested-model, provider, credential, session, agent, cache-miss or tag:NAME, separated by commas"
    )]
    Group(String),
    #[error(
        "{0} must be a day such as 2026-11-30, a duration such as 7d or a time such as 2026-11-30T18:00:00Z; write the + of an offset as %2B"
    )]
    Time(&'static str),
    #[error("`from` must be earlier than `to`, which is exclusive")]
    Empty,
    #[error("every must be a period such as 1h, 1d, 1w or 1M: {0}")]
    Every(String),
    #[error("timezone is {0}")]
    Zone(#[from] UnknownTimeZone),
    #[error(
        "the report has more than {MOST_PERIODS} periods of {0}; use a longer `every` or a shorter range"
    )]
    Periods(String),
    #[error("limit must be between 1 and {MOST_ROWS}")]
    Limit,
    #[error("tag must be name=value")]
    Tag,
}

impl From<ReportError> for ApiError {
    fn from(error: ReportError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl ReportQuery {
    /// Returns the query for the store.
    pub(crate) fn resolve(&self, now: Timestamp) -> Result<SummaryQuery, ReportError> {
        let group_by = self.groups()?;
        let only = self.filters()?;
        let every = self.every.as_deref().map(str::parse::<Period>).transpose();
        let every = every.map_err(|error| ReportError::Every(error.to_string()))?;
        let limit = self.limit.unwrap_or(MOST_ROWS);
        if !(1..=MOST_ROWS).contains(&limit) {
            return Err(ReportError::Limit);
        }
        Ok(SummaryQuery {
            now,
            periods: self.periods(every, now)?,
            group_by,
            only,
            any_of: None,
            limit,
            order: SummaryOrder::HighestCost,
        })
    }

    /// Returns the time zone of the report.
    pub(crate) fn zone(&self) -> Result<TimeZone, ReportError> {
        let name = self.timezone.as_deref().filter(|name| !name.is_empty());
        Ok(name.map_or(Ok(TimeZone::UTC), str::parse)?)
    }

    fn groups(&self) -> Result<Vec<UsageGroup>, ReportError> {
        let text = self.group_by.as_deref().unwrap_or_default();
        let names = text.split(',').map(str::trim);
        names.filter(|name| !name.is_empty()).map(group).collect()
    }

    fn filters(&self) -> Result<Vec<(UsageGroup, String)>, ReportError> {
        let tags = tag_filters(self.tag.as_deref(), self.site.as_deref())?.into_iter();
        let tags = tags.map(|(name, value)| (UsageGroup::Tag(name), value));
        let session = self.session.as_ref().map(|id| bounded_id(id.as_bytes()));
        let fields = [
            (UsageGroup::Session, &session),
            (UsageGroup::Key, &self.key),
            (UsageGroup::Team, &self.team),
            (UsageGroup::Customer, &self.customer),
            (UsageGroup::User, &self.user),
            (UsageGroup::Model, &self.model),
            (UsageGroup::RequestedModel, &self.requested_model),
            (UsageGroup::Person, &self.person),
            (UsageGroup::Provider, &self.provider),
        ];
        let fields = fields
            .into_iter()
            .filter_map(|(group, value)| Some((group, value.clone()?)));
        Ok(fields.chain(tags).collect())
    }

    /// Returns `from..to`. The default ends with today, or with the current step if periods are
    /// shorter than a day.
    fn range(
        &self,
        every: Option<Period>,
        now: Timestamp,
    ) -> Result<Range<Timestamp>, ReportError> {
        let zone = self.zone()?;
        let days = Period::Calendar(CalendarUnit::Day, zone);
        let to = match time(now, "to", self.to.as_deref(), zone)? {
            Some(to) => to,
            None if every.is_some_and(|every| every.longest() < days.longest()) => {
                Timestamp(now.0.next_multiple_of(STEP_MS))
            }
            None => days.end(days.epoch(now)),
        };
        let last_day = days.epoch(Timestamp(to.0.saturating_sub(1)));
        let from = time(now, "from", self.from.as_deref(), zone)?;
        let from = from.unwrap_or_else(|| days.end(last_day - DEFAULT_DAYS));
        (from < to).then_some(from..to).ok_or(ReportError::Empty)
    }

    /// Divides the range into periods. The first and the last one may be partial.
    fn periods(
        &self,
        every: Option<Period>,
        now: Timestamp,
    ) -> Result<Vec<Range<Timestamp>>, ReportError> {
        let (mut rest, zone) = (self.range(every, now)?, self.zone()?);
        let Some(every) = every else {
            return Ok(vec![rest]);
        };
        if every.longest().as_millis() % u128::from(STEP_MS) != 0 {
            return Err(ReportError::Every("use a multiple of 5m".to_owned()));
        }
        let mut periods = Vec::new();
        while !rest.is_empty() {
            if periods.len() == MOST_PERIODS {
                return Err(ReportError::Periods(every.to_string()));
            }
            let end = every.end_in(zone, rest.start).min(rest.end);
            periods.push(rest.start..end);
            rest.start = end;
        }
        Ok(periods)
    }
}

/// Converts the parameters `tag` and `site` to tag filters. The hub tags each record of a site with
/// `site=NAME`.
pub(crate) fn tag_filters(
    tag: Option<&str>,
    site: Option<&str>,
) -> Result<Vec<(String, String)>, ReportError> {
    let site = site.map(|name| Ok(("site".to_owned(), name.to_owned())));
    tag.map(tag_filter).into_iter().chain(site).collect()
}

/// Parses `name=value`. Tag names are stored in lower case.
fn tag_filter(text: &str) -> Result<(String, String), ReportError> {
    let (name, value) = text.split_once('=').ok_or(ReportError::Tag)?;
    Ok((name.to_lowercase(), value.to_owned()))
}

fn group(name: &str) -> Result<UsageGroup, ReportError> {
    Ok(match name {
        "key" => UsageGroup::Key,
        "team" => UsageGroup::Team,
        "customer" => UsageGroup::Customer,
        "user" => UsageGroup::User,
        "model" => UsageGroup::Model,
        "provider" => UsageGroup::Provider,
        "credential" => UsageGroup::Credential,
        "person" => UsageGroup::Person,
        "session" => UsageGroup::Session,
        "agent" => UsageGroup::Agent,
        "cache-miss" | "cache_miss" => UsageGroup::CacheMiss,
        "requested-model" | "requested_model" => UsageGroup::RequestedModel,
        _ => match name.strip_prefix("tag:") {
            Some(tag) if gateway_telemetry::tags::checked(tag, "x").is_ok() => {
                UsageGroup::Tag(tag.to_lowercase())
            }
            _ => return Err(ReportError::Group(name.chars().take(40).collect())),
        },
    })
}

/// Returns the name of a group in a query.
pub(super) fn group_name(group: &UsageGroup) -> String {
    match group {
        UsageGroup::Key => "key".to_owned(),
        UsageGroup::Team => "team".to_owned(),
        UsageGroup::Customer => "customer".to_owned(),
        UsageGroup::User => "user".to_owned(),
        UsageGroup::Model => "model".to_owned(),
        UsageGroup::Provider => "provider".to_owned(),
        UsageGroup::Credential => "credential".to_owned(),
        UsageGroup::Person => "person".to_owned(),
        UsageGroup::RequestedModel => "requested_model".to_owned(),
        UsageGroup::Session => "session".to_owned(),
        UsageGroup::Agent => "agent".to_owned(),
        UsageGroup::CacheMiss => CACHE_MISS.to_owned(),
        UsageGroup::Tag(tag) => format!("tag:{tag}"),
    }
}

/// Reads a day, a time, or a duration before `now`.
pub(crate) fn time(
    now: Timestamp,
    field: &'static str,
    text: Option<&str>,
    zone: TimeZone,
) -> Result<Option<Timestamp>, ReportError> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let at = Timestamp::from_rfc3339(text).or_else(|| zone.parse_date(text));
    let ago = || {
        let millis = DurationText::parse(text)?
            .get()
            .as_millis()
            .try_into()
            .ok()?;
        Some(Timestamp(now.0.saturating_sub(millis)))
    };
    at.or_else(ago).map(Some).ok_or(ReportError::Time(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-22T10:07:00Z, a Tuesday.
    const NOW: Timestamp = Timestamp(1_797_934_020_000);

    fn resolve(query: &str) -> Result<SummaryQuery, ReportError> {
        let uri = format!("/?{query}").parse().expect("a URI");
        let query = axum::extract::Query::<ReportQuery>::try_from_uri(&uri);
        query.expect("a query string").0.resolve(NOW)
    }

    fn periods(query: &str) -> Vec<String> {
        let resolved = resolve(query).expect(query);
        let text = |period: Range<Timestamp>| format!("{}/{}", period.start, period.end);
        resolved.periods.into_iter().map(text).collect()
    }

    #[test]
    fn periods_are_those_of_the_calendar() {
        assert_eq!(periods(""), ["2026-11-23T00:00:00Z/2026-12-23T00:00:00Z"]);
        assert_eq!(
            periods("from=2026-12-13&to=2026-12-21&every=1w"),
            [
                "2026-12-13T00:00:00Z/2026-12-14T00:00:00Z",
                "2026-12-14T00:00:00Z/2026-12-21T00:00:00Z"
            ]
        );
        let hours = periods("from=2026-12-22T08:59:00Z&every=1h&group_by=model");
        assert_eq!(hours.len(), 3);
        assert_eq!(hours[0], "2026-12-22T08:59:00Z/2026-12-22T09:00:00Z");
        assert_eq!(hours[2], "2026-12-22T10:00:00Z/2026-12-22T10:10:00Z");
        assert_eq!(periods("from=2016-01-01&to=2026-01-01&every=1M").len(), 120);
    }

    #[test]
    fn periods_follow_the_time_zone() {
        for (query, expected) in [
            (
                "timezone=Asia/Kolkata",
                &["2026-11-22T18:30:00Z/2026-12-22T18:30:00Z"][..],
            ),
            (
                "timezone=Europe/Berlin&from=2026-10-25&to=2026-10-26T05:00:00.001Z&every=1d",
                &[
                    "2026-10-24T22:00:00Z/2026-10-25T23:00:00Z",
                    "2026-10-25T23:00:00Z/2026-10-26T05:00:00.001Z",
                ],
            ),
            (
                "timezone=Asia/Kolkata&from=2026-12-22&every=12h&group_by=team",
                &[
                    "2026-12-21T18:30:00Z/2026-12-22T06:30:00Z",
                    "2026-12-22T06:30:00Z/2026-12-22T10:10:00Z",
                ],
            ),
        ] {
            assert_eq!(periods(query), expected, "{query}");
        }
    }

    #[test]
    fn what_cannot_be_reported_is_refused_with_the_reason() {
        for (query, reason) in [
            ("group_by=teams", "'teams'"),
            ("group_by=tag:", "'tag:'"),
            ("from=yesterday", "from must be"),
            ("from=2026-12-01&to=2026-11-01", "earlier"),
            ("every=2d", "every must be"),
            ("every=7m", "multiple of 5m"),
            ("timezone=Berlin", "timezone is not an IANA time zone"),
            ("from=2026-12-01T00:00:00+01:00", "%2B"),
            ("from=2016-01-01&every=1d", "more than 1000 periods of 1d"),
            ("limit=0", "limit"),
            ("tag=x", "name=value"),
        ] {
            let error = resolve(query).expect_err(query).to_string();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }
}
