//! Parses RFC 3339 timestamps and dates.

use jiff::civil::Date;
use jiff::tz::Offset;

use crate::time::Timestamp;

impl Timestamp {
    /// Parses `2027-01-31T18:00:00+01:00`; `None` if it is not a valid time or is before 1970.
    #[must_use]
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        from_jiff(text.parse().ok()?)
    }

    /// Parses a day, `2027-01-31`, as its first moment in UTC.
    #[must_use]
    pub fn from_date(text: &str) -> Option<Self> {
        let midnight = Date::strptime("%F", text).ok()?.into();
        from_jiff(Offset::UTC.to_timestamp(midnight).ok()?)
    }

    /// Parses either of the two.
    #[must_use]
    pub fn from_time_or_date(text: &str) -> Option<Self> {
        Self::from_rfc3339(text).or_else(|| Self::from_date(text))
    }

    /// The day in UTC, `2027-01-31`.
    #[must_use]
    pub fn to_date(self) -> String {
        let mut text = self.to_rfc3339();
        text.truncate(text.find('T').unwrap_or(text.len()));
        text
    }
}

fn from_jiff(at: jiff::Timestamp) -> Option<Timestamp> {
    u64::try_from(at.as_millisecond()).ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let cases = [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1970-01-01T00:00:00.5Z", Some(500)),
            ("1970-01-01T00:00:00.123456789Z", Some(123)),
            ("2000-02-29 12:00:00z", Some(951_825_600_000)),
            ("2027-01-31T18:00:00+01:00", Some(1_801_414_800_000)),
            ("2026-12-31T23:59:60Z", Some(1_798_761_599_000)),
            ("2027-02-29T00:00:00Z", None),
            ("2027-13-01T00:00:00Z", None),
            ("2027-00-01T00:00:00Z", None),
            ("2027-01-01T24:00:00Z", None),
            ("2027-01-01T00:00:00", None),
            ("2027-01-01", None),
            ("1969-12-31T23:59:59Z", None),
            ("", None),
            ("2027-01-01T00:00:00.Z", None),
            ("2027-01-01T00:00:00+1:00", None),
        ];
        for (text, millis) in cases {
            assert_eq!(
                Timestamp::from_rfc3339(text).map(|at| at.0),
                millis,
                "{text}"
            );
        }
    }

    #[test]
    fn what_is_shown_reads_back() {
        for millis in [0, 1, 951_782_399_999, 951_782_400_000, 4_102_444_800_000] {
            let at = Timestamp(millis);
            assert_eq!(Timestamp::from_rfc3339(&at.to_rfc3339()), Some(at));
            let midnight = Timestamp(millis - millis % 86_400_000);
            assert_eq!(Timestamp::from_time_or_date(&at.to_date()), Some(midnight));
        }
    }
}
