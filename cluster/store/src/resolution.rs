//! The sums that the stores keep of their usage records, and which of them a report reads.
//!
//! Daily sums have every group and outlive their records. Rollups serve the periods that divide a
//! UTC day, as those of most time zones do. The more groups a rollup has, the more rows it needs,
//! so those with much detail have longer intervals.
//!
//! A report takes the whole intervals of the first resolution that has its groups, and divides the rest among
//! the next ones. What no sum covers is read from the records, so each record counts exactly once. For
//! example, a report by model from Monday 23:52 to Wednesday 00:00 UTC reads Tuesday from a daily sum, 23:55
//! to 24:00 from a five-minute sum, and only three minutes of records.

use std::ops::Range;

use policy::Timestamp;

use crate::{SummaryQuery, UsageGroup};

const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// How long all sums except the daily ones are kept, in milliseconds.
pub(crate) const INTERVALS_KEPT_MS: u64 = 35 * DAY_MS;

/// An estimate of how many usage records are summed up in one row of `usage_rollup` that is grouped by key.
/// `effort` uses it to compare the work of reading sums and records.
const RECORDS_PER_ROW: u64 = 10;

/// By which attributes of requests a kind of precomputed usage sums is grouped. Each level also has the
/// attributes of the lower levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    Models = 0,
    Teams = 1,
    Keys = 2,
    Everything = 3,
    /// Only the usage of sessions has this level, and only its cache misses have the next.
    Sessions = 4,
    Misses = 5,
}

/// One kind of precomputed usage sums: the length of their intervals, and how finely they are grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resolution {
    pub(crate) length_ms: u64,
    pub(crate) detail: Detail,
    /// True if the sums are in `usage_rollup`. The other tables of sums have neither credentials
    /// nor requested models.
    pub(crate) is_rollup: bool,
}

/// A part of a report's period, and the source from which its usage is read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The sums that cover this segment. `None` if its usage is read from the records.
    pub(crate) sums: Option<Resolution>,
    pub(crate) millis: Range<u64>,
}

impl Resolution {
    pub(crate) const DAYS: Self = Self::summary(DAY_MS, Detail::Everything);
    pub(crate) const FIVE_MINUTES: Self = Self::summary(5 * MINUTE_MS, Detail::Models);

    /// The rows of `session_summary`.
    pub(crate) const SESSIONS: Self = Self::rollup(5 * MINUTE_MS, Detail::Sessions);
    /// The rows of `cache_miss`, each of which has one request.
    pub(crate) const MISSES: Self = Self::rollup(1, Detail::Misses);

    /// The resolutions of `usage_histogram`, longest first.
    pub(crate) const HISTOGRAMS: [Self; 3] = [
        Self::summary(DAY_MS, Detail::Models),
        Self::summary(HOUR_MS, Detail::Models),
        Self::FIVE_MINUTES,
    ];

    /// All resolutions, in the order in which a report prefers them. The triggers of both databases
    /// must list the same ones.
    pub(crate) const ALL: [Self; 8] = [
        Self::rollup(DAY_MS, Detail::Teams),
        Self::DAYS,
        Self::FIVE_MINUTES,
        Self::rollup(HOUR_MS, Detail::Teams),
        Self::rollup(5 * MINUTE_MS, Detail::Teams),
        Self::rollup(2 * HOUR_MS, Detail::Keys),
        // The UTC offset of every time zone is a multiple of 15 minutes.
        Self::rollup(15 * MINUTE_MS, Detail::Keys),
        Self::rollup(HOUR_MS, Detail::Everything),
    ];

    const fn summary(length_ms: u64, detail: Detail) -> Self {
        Self {
            length_ms,
            detail,
            is_rollup: false,
        }
    }

    const fn rollup(length_ms: u64, detail: Detail) -> Self {
        Self {
            length_ms,
            detail,
            is_rollup: true,
        }
    }

    pub(crate) fn has(self, group: &UsageGroup) -> bool {
        use UsageGroup::*;
        let needed = match group {
            Credential | RequestedModel if !self.is_rollup => return false,
            Model | Provider => Detail::Models,
            Team | Customer | RequestedModel => Detail::Teams,
            Key | Person => Detail::Keys,
            User | Tag(_) | Credential => Detail::Everything,
            Session | Agent => Detail::Sessions,
            CacheMiss => Detail::Misses,
        };
        self.detail >= needed
    }
}

impl SummaryQuery {
    /// Returns true if the query groups or filters by an attribute that the daily sums lack. The report then
    /// reaches back only as far as the usage records.
    #[must_use]
    pub fn needs_records(&self) -> bool {
        !self.can_read(Resolution::DAYS)
    }

    /// Returns true if the query groups or filters by session, subagent or cache miss. The report then has only
    /// the usage of sessions.
    #[must_use]
    pub fn is_of_sessions(&self) -> bool {
        !self.can_read(Resolution::rollup(HOUR_MS, Detail::Everything))
    }

    /// Returns true if the query groups or filters by cache miss. The report then counts misses as requests,
    /// missed tokens as input, and what these cost more than cached ones as the cost.
    #[must_use]
    pub fn is_of_misses(&self) -> bool {
        !self.can_read(Resolution::SESSIONS)
    }

    /// Estimates the work of reading this report beyond its daily sums, in arbitrary units. Callers use it to
    /// compare two ways to divide one range into periods. Rollups without keys count as free.
    #[must_use]
    pub fn effort(&self, rollups_from: Timestamp) -> u64 {
        let effort = |segment: Segment| {
            let length_ms = segment.millis.end.saturating_sub(segment.millis.start);
            match segment.sums {
                None => length_ms,
                Some(sums) if sums.is_rollup && sums.detail >= Detail::Keys => {
                    length_ms / RECORDS_PER_ROW
                }
                Some(_) => 0,
            }
        };
        let periods = self.periods.iter();
        let segments = periods.flat_map(|period| self.segments(period, rollups_from));
        segments.map(effort).fold(0, u64::saturating_add)
    }

    /// Divides a period among the sums that have the groups of this query, and the records.
    pub(crate) fn segments(
        &self,
        period: &Range<Timestamp>,
        rollups_from: Timestamp,
    ) -> Vec<Segment> {
        if self.is_of_sessions() {
            let sums = if self.is_of_misses() {
                Resolution::MISSES
            } else {
                Resolution::SESSIONS
            };
            return divide(period.start.0..period.end.0, &[(sums, 0)]);
        }
        // Avoid the oldest day of the sums that expire early, which are all but the daily ones. They expire
        // by the store's clock, which may be ahead.
        let kept_from = self.now.0.saturating_sub(INTERVALS_KEPT_MS - DAY_MS);
        let usable = Resolution::ALL.into_iter().filter(|it| self.can_read(*it));
        let usable = usable.map(|sums| match sums {
            Resolution::DAYS => (sums, 0),
            Resolution::FIVE_MINUTES => (sums, kept_from),
            _ => (sums, kept_from.max(rollups_from.0)),
        });
        divide(period.start.0..period.end.0, &Vec::from_iter(usable))
    }

    fn can_read(&self, sums: Resolution) -> bool {
        let filters = self.only.iter().chain(self.any_of.iter().flatten());
        let mut groups = self.group_by.iter().chain(filters.map(|(group, _)| group));
        groups.all(|group| sums.has(group))
    }
}

/// Covers a range with whole intervals of the first resolution, and divides the rest among the
/// remaining resolutions. Each resolution comes with the time from which its sums exist.
pub(crate) fn divide(millis: Range<u64>, resolutions: &[(Resolution, u64)]) -> Vec<Segment> {
    let Some((&(resolution, from_ms), others)) = resolutions.split_first() else {
        return vec![Segment { sums: None, millis }];
    };
    let length = resolution.length_ms;
    let first = millis.start.max(from_ms).div_ceil(length);
    let whole = first.saturating_mul(length)..millis.end / length * length;
    if whole.is_empty() {
        return divide(millis, others);
    }
    let rest = [millis.start..whole.start, whole.end..millis.end];
    let rest = rest.into_iter().filter(|rest| !rest.is_empty());
    let whole = Segment {
        sums: Some(resolution),
        millis: whole,
    };
    rest.flat_map(|rest| divide(rest, others))
        .chain([whole])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::suite::summary::all;

    #[test]
    fn records_are_read_only_where_no_sum_fits() {
        let (days, minutes) = (Resolution::DAYS, Resolution::FIVE_MINUTES);
        let (day, five) = (days.length_ms, minutes.length_ms);
        let expected = [
            (None, 1..five),
            (Some(minutes), five..day),
            (Some(days), day..9 * day),
        ];
        let expected = expected.map(|(sums, millis)| Segment { sums, millis });
        assert_eq!(divide(1..9 * day, &[(days, 0), (minutes, 0)]), expected);
    }

    #[test]
    fn a_day_in_any_time_zone_needs_at_most_an_hour_of_records() {
        for (group, most_ms) in [
            (UsageGroup::Model, 0),
            (UsageGroup::Team, 0),
            (UsageGroup::RequestedModel, 0),
            (UsageGroup::Person, 0),
            (UsageGroup::User, HOUR_MS),
            (UsageGroup::Credential, HOUR_MS),
        ] {
            let query = all(&[group]);
            for quarter in 0..96 {
                let start = query.periods[0].start.0 + quarter * 15 * MINUTE_MS;
                let day = Timestamp(start)..Timestamp(start + DAY_MS);
                let segments = query.segments(&day, Timestamp(0)).into_iter();
                let records = segments.filter(|it| it.sums.is_none());
                let read_ms: u64 = records.map(|it| it.millis.end - it.millis.start).sum();
                assert!(read_ms <= most_ms, "{:?} at {quarter}", query.group_by);
            }
        }
    }
}
