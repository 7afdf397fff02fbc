//! Periods of time as pure arithmetic. An epoch is the index of a period.
//!
//! Invariant: `start(epoch(t)) <= t < end(epoch(t))`, and `epoch` never
//! decreases as `t` grows.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::calendar::{DAY_MS, month_of, month_start};
use crate::time::Timestamp;
use crate::time_zone::TimeZone;

/// The length of a limit's window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Period {
    /// Whole seconds, at least one; aligned to 1970-01-01T00:00:00Z.
    Fixed(Duration),
    /// Whole days of a time zone.
    Calendar(CalendarUnit, TimeZone),
    /// One period for all time, as for prepaid credit.
    Never,
}

/// A period of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CalendarUnit {
    /// From midnight.
    Day,
    /// From Monday, midnight.
    Week,
    /// From the first.
    Month,
    /// Three months, counted from the first of month `fiscal_start` (1-12).
    Quarter {
        /// First month of the fiscal year, 1 to 12.
        fiscal_start: u8,
    },
    /// Twelve months, counted from the first of month `fiscal_start` (1-12).
    Year {
        /// First month of the fiscal year, 1 to 12.
        fiscal_start: u8,
    },
}

/// How a window moves over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WindowKind {
    /// The current and the 30 previous sub-windows count in full.
    Sliding,
    /// Like sliding, but the oldest sub-window counts only in proportion to the
    /// part that is still in the window.
    Smooth,
    /// Whole windows aligned to the Unix epoch.
    Fixed,
    /// Whole calendar periods.
    Calendar,
}

/// Why a text is not a period.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeriodError {
    /// Not a number and one of the units s, m, h, d, w, M, Q, Y.
    #[error("'{0}' is not a period such as 30s, 1m, 12h, 1d, 1w, 1M, 1Q or 1Y")]
    Unreadable(String),
    /// Zero, or beyond a thousand years.
    #[error("period '{0}' is out of range: use one second to a thousand years")]
    OutOfRange(String),
    /// Days and longer units have no multiples.
    #[error("'{0}' must be 1: days, weeks, months, quarters and years have no multiples")]
    Multiple(String),
}

/// A thousand years in seconds: longer windows are a typing mistake.
const LONGEST_SECONDS: u64 = 1_000 * 366 * 86_400;

/// The length of [`Period::Never`], which ends at 9999-12-31T00:00:00Z. With an end, its counters are
/// stored and replicated like all others.
const ALL_TIME: Duration = Duration::from_secs(253_402_214_400);

impl Period {
    /// A day in UTC.
    pub const DAY: Self = Self::utc(CalendarUnit::Day);

    /// A calendar period in UTC.
    #[must_use]
    pub const fn utc(unit: CalendarUnit) -> Self {
        Self::Calendar(unit, TimeZone::UTC)
    }

    /// The index of the period that `now` is in.
    #[must_use]
    pub fn epoch(&self, now: Timestamp) -> i64 {
        match *self {
            Self::Calendar(unit, zone) => unit.epoch(zone.day_of(now)),
            Self::Fixed(_) | Self::Never => signed(now.0 / millis(self.longest())),
        }
    }

    /// When the period `epoch` starts, not before 1970.
    #[must_use]
    pub fn start(&self, epoch: i64) -> Timestamp {
        match *self {
            Self::Calendar(unit, zone) => zone.day_start(unit.first_day(epoch)),
            Self::Fixed(_) | Self::Never => {
                let index = u64::try_from(epoch).unwrap_or(0);
                Timestamp(index.saturating_mul(millis(self.longest())))
            }
        }
    }

    /// When the period `epoch` ends: the first instant no longer in it.
    #[must_use]
    pub fn end(&self, epoch: i64) -> Timestamp {
        self.start(epoch.saturating_add(1))
    }

    /// When the period of `at` ends if periods follow the clocks of `zone`.
    #[must_use]
    pub fn end_in(&self, zone: TimeZone, at: Timestamp) -> Timestamp {
        let period = match *self {
            Self::Fixed(length) => return zone.next_multiple(millis(length), at),
            Self::Calendar(unit, _) => Self::Calendar(unit, zone),
            Self::Never => Self::Never,
        };
        period.end(period.epoch(at))
    }

    /// The length of a sliding window of this period. Calendar units use their
    /// longest form (a month has 31 days), so that the window covers every real
    /// one in UTC.
    #[must_use]
    pub fn longest(&self) -> Duration {
        match *self {
            Self::Fixed(length) => length,
            Self::Calendar(unit, _) => Duration::from_millis(unit.most_days() * DAY_MS),
            Self::Never => ALL_TIME,
        }
    }

    /// Like `Display`, followed by a fiscal start other than January and a zone other than UTC:
    /// `1Y@4~Europe:Berlin`. Two periods have the same text only if they are equal.
    pub(crate) fn key_text(&self) -> String {
        let mut text = self.to_string();
        let Self::Calendar(unit, zone) = *self else {
            return text;
        };
        if let CalendarUnit::Quarter { fiscal_start } | CalendarUnit::Year { fiscal_start } = unit
            && fiscal_start != 1
        {
            text = format!("{text}@{fiscal_start}");
        }
        if !zone.is_utc() {
            // Slashes separate the parts of a counter's name.
            text = format!("{text}~{}", zone.name().replace('/', ":"));
        }
        text
    }
}

/// As written in the configuration: `30s`, `1m`, `12h`, `1d`, `1M`.
impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Fixed(length) => {
                let seconds = length.as_secs();
                if seconds % 3_600 == 0 {
                    write!(f, "{}h", seconds / 3_600)
                } else if seconds % 60 == 0 {
                    write!(f, "{}m", seconds / 60)
                } else {
                    write!(f, "{seconds}s")
                }
            }
            Self::Calendar(unit, _) => f.write_str(match unit {
                CalendarUnit::Day => "1d",
                CalendarUnit::Week => "1w",
                CalendarUnit::Month => "1M",
                CalendarUnit::Quarter { .. } => "1Q",
                CalendarUnit::Year { .. } => "1Y",
            }),
            Self::Never => f.write_str("never"),
        }
    }
}

/// Reads what `Display` writes; quarter and year start in January unless
/// `@month` follows, and days are those of UTC unless `~zone` follows.
impl FromStr for Period {
    type Err = PeriodError;

    fn from_str(text: &str) -> Result<Self, PeriodError> {
        let unreadable = || PeriodError::Unreadable(text.to_owned());
        if text == "never" {
            return Ok(Self::Never);
        }
        if let Some((period, zone)) = text.split_once('~') {
            return match (period.parse::<Self>()?, zone.replace(':', "/").parse()) {
                (Self::Calendar(unit, _), Ok(zone)) => Ok(Self::Calendar(unit, zone)),
                _ => Err(unreadable()),
            };
        }
        let (length, fiscal_start) = match text.split_once('@') {
            None => (text, 1),
            Some((length, month)) => {
                let month = month.parse::<u8>().map_err(|_| unreadable())?;
                if !length.ends_with(['Q', 'Y']) || !(1..=12).contains(&month) {
                    return Err(unreadable());
                }
                (length, month)
            }
        };
        let unit = length.chars().next_back().ok_or_else(unreadable)?;
        let digits = &length[..length.len() - unit.len_utf8()];
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(unreadable());
        }
        let count = digits.parse::<u64>().unwrap_or(u64::MAX);
        let fixed = |seconds: u64| match count.saturating_mul(seconds) {
            total @ 1..=LONGEST_SECONDS => Ok(Self::Fixed(Duration::from_secs(total))),
            _ => Err(PeriodError::OutOfRange(text.to_owned())),
        };
        let unit = match unit {
            's' => return fixed(1),
            'm' => return fixed(60),
            'h' => return fixed(3_600),
            'd' => CalendarUnit::Day,
            'w' => CalendarUnit::Week,
            'M' => CalendarUnit::Month,
            'Q' => CalendarUnit::Quarter { fiscal_start },
            'Y' => CalendarUnit::Year { fiscal_start },
            _ => return Err(unreadable()),
        };
        if count == 1 {
            Ok(Self::utc(unit))
        } else {
            Err(PeriodError::Multiple(digits.to_owned()))
        }
    }
}

impl CalendarUnit {
    /// The index of the period that contains a day.
    fn epoch(self, day: i64) -> i64 {
        match self {
            Self::Day => day,
            // 1970-01-01 was a Thursday, the fourth day of week 0.
            Self::Week => (day + 3).div_euclid(7),
            Self::Month => month_of(day),
            Self::Quarter { fiscal_start } => (month_of(day) - offset(fiscal_start)).div_euclid(3),
            Self::Year { fiscal_start } => (month_of(day) - offset(fiscal_start)).div_euclid(12),
        }
    }

    fn first_day(self, epoch: i64) -> i64 {
        match self {
            Self::Day => epoch,
            Self::Week => epoch.saturating_mul(7).saturating_sub(3),
            Self::Month => month_start(bounded(epoch)),
            Self::Quarter { fiscal_start } => {
                month_start(bounded(epoch) * 3 + offset(fiscal_start))
            }
            Self::Year { fiscal_start } => month_start(bounded(epoch) * 12 + offset(fiscal_start)),
        }
    }

    fn most_days(self) -> u64 {
        match self {
            Self::Day => 1,
            Self::Week => 7,
            Self::Month => 31,
            Self::Quarter { .. } => 92,
            Self::Year { .. } => 366,
        }
    }
}

impl WindowKind {
    /// The word used in configuration and counter names.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sliding => "sliding",
            Self::Smooth => "smooth",
            Self::Fixed => "fixed",
            Self::Calendar => "calendar",
        }
    }

    /// Reads `as_str` back.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Sliding, Self::Smooth, Self::Fixed, Self::Calendar]
            .into_iter()
            .find(|kind| kind.as_str() == text)
    }
}

impl fmt::Display for WindowKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A length in milliseconds, at least one, so that dividing by it is safe.
fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX).max(1)
}

/// An index as a signed number; saturates for windows of one millisecond.
fn signed(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

/// Months to the start of a fiscal year; months outside 1 to 12 are January.
fn offset(fiscal_start: u8) -> i64 {
    match fiscal_start {
        1..=12 => i64::from(fiscal_start) - 1,
        _ => 0,
    }
}

/// An epoch small enough that its months and days do not overflow; the bound
/// lies beyond the last `Timestamp`.
fn bounded(epoch: i64) -> i64 {
    epoch.clamp(-1_000_000_000_000, 1_000_000_000_000)
}

#[cfg(test)]
mod tests;
