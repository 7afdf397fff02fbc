//! Periods of budgets and rate limits.

/// A period in Tyr's syntax, with a note if it differs from the source.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConvertedPeriod {
    pub(crate) text: String,
    pub(crate) note: Option<String>,
}

/// The kind of limit that a period belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitKind {
    Budget(PeriodStart),
    RateLimit,
}

/// When the source starts a budget's period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeriodStart {
    /// At the first request.
    FirstUse,
    /// At calendar boundaries: midnight, Monday, the first day of a month.
    Calendar,
    /// Like `Calendar`, but 7 days are a week and 30 days a month.
    LiteLlm,
}

/// Longest period of a rate limit or budget that is written as a duration, in
/// seconds.
const LONGEST: u64 = 366 * DAY;

const DAY: u64 = 86_400;

/// A count of calendar units (`d`, `w`, `M`, `Q`, `Y`), or of seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParsedPeriod {
    Calendar(u64, char),
    Seconds(u64),
}

/// Converts a period such as `1M`, `1mo`, `monthly`, `30d` or `1h30m`; `None` if the
/// text is not a period.
pub(crate) fn every(text: &str, usage: LimitKind) -> Option<ConvertedPeriod> {
    let (count, unit) = match parse(text)? {
        ParsedPeriod::Seconds(seconds) => return Some(length(text, seconds, usage)),
        ParsedPeriod::Calendar(count, unit) => (count, unit),
    };
    let (count, unit) = match (usage, count, unit) {
        (LimitKind::Budget(PeriodStart::LiteLlm), 7, 'd') => (1, 'w'),
        (LimitKind::Budget(PeriodStart::LiteLlm), 30, 'd') => (1, 'M'),
        other => (other.1, other.2),
    };
    let days = days_of(unit);
    let seconds = count.saturating_mul(days * DAY);
    let exact = |note| ConvertedPeriod {
        text: format!("{count}{unit}"),
        note,
    };
    match usage {
        LimitKind::Budget(start) if count == 1 => {
            let begins = match unit {
                'd' => "every day at 00:00 UTC",
                'w' => "every Monday at 00:00 UTC",
                'M' => "on the first day of the month at 00:00 UTC",
                _ => "on the first day of the period at 00:00 UTC",
            };
            let hours = days * 24;
            let note = format!(
                "the source resets the budget {hours} hours after the first request; Tyr resets it \
                 {begins}"
            );
            Some(exact((start == PeriodStart::FirstUse).then_some(note)))
        }
        LimitKind::RateLimit if matches!(unit, 'd' | 'w') && seconds <= LONGEST => {
            Some(exact(None))
        }
        _ => {
            let mut every = length(text, seconds, usage);
            let hours = seconds / 3_600;
            let note = format!("`{}` is converted to {hours} hours", text.trim());
            every.note.get_or_insert(note);
            Some(every)
        }
    }
}

/// Converts a period to days, rounded up.
pub(crate) fn days(text: &str) -> Option<u64> {
    Some(match parse(text)? {
        ParsedPeriod::Seconds(seconds) => seconds.div_ceil(DAY),
        ParsedPeriod::Calendar(count, unit) => count.saturating_mul(days_of(unit)),
    })
}

fn days_of(unit: char) -> u64 {
    match unit {
        'd' => 1,
        'w' => 7,
        'M' => 30,
        'Q' => 90,
        _ => 365,
    }
}

/// Writes seconds in the largest unit that divides them. A period that is too long
/// becomes the longest that Tyr allows, so that the limit is not lost.
fn length(text: &str, seconds: u64, usage: LimitKind) -> ConvertedPeriod {
    if seconds > LONGEST {
        let (longest, name) = match usage {
            LimitKind::Budget(_) => ("1Y".to_owned(), "a year"),
            LimitKind::RateLimit => (format!("{}h", LONGEST / 3_600), "366 days"),
        };
        let note = format!(
            "Tyr's longest period is {name}: the limit resets more often than every `{}`",
            text.trim()
        );
        return ConvertedPeriod {
            text: longest,
            note: Some(note),
        };
    }
    let text = match (seconds % 3_600, seconds % 60) {
        (0, _) => format!("{}h", seconds / 3_600),
        (_, 0) => format!("{}m", seconds / 60),
        _ => format!("{seconds}s"),
    };
    ConvertedPeriod { text, note: None }
}

fn parse(text: &str) -> Option<ParsedPeriod> {
    let text: String = text.chars().filter(|c| !c.is_whitespace()).collect();
    let word = match text.to_ascii_lowercase().as_str() {
        "hourly" => ParsedPeriod::Seconds(3_600),
        "daily" => ParsedPeriod::Calendar(1, 'd'),
        "weekly" => ParsedPeriod::Calendar(1, 'w'),
        "monthly" => ParsedPeriod::Calendar(1, 'M'),
        "quarterly" => ParsedPeriod::Calendar(1, 'Q'),
        "yearly" | "annually" => ParsedPeriod::Calendar(1, 'Y'),
        _ => return parts(&text),
    };
    Some(word)
}

/// Parses one calendar unit or a sum of shorter units: `90m`, `1h30m`, `3mo`, `30`.
fn parts(text: &str) -> Option<ParsedPeriod> {
    let mut seconds = 0_u64;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let count: u64 = rest.get(..digits)?.parse().ok()?;
        rest = rest.get(digits..)?;
        let letters = rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        let unit = rest.get(..letters)?;
        rest = rest.get(letters..)?;
        let each = match seconds_of(unit) {
            Some(each) => each,
            None if seconds == 0 && rest.is_empty() && count > 0 => {
                return calendar_unit(unit).map(|unit| ParsedPeriod::Calendar(count, unit));
            }
            None => return None,
        };
        seconds = seconds.checked_add(count.checked_mul(each)?)?;
    }
    (seconds > 0).then_some(ParsedPeriod::Seconds(seconds))
}

fn seconds_of(unit: &str) -> Option<u64> {
    match unit {
        // The only case-sensitive unit: `M` is a month.
        "M" => None,
        unit => match unit.to_ascii_lowercase().as_str() {
            "" | "s" | "sec" | "second" | "seconds" => Some(1),
            "m" | "min" | "minute" | "minutes" => Some(60),
            "h" | "hr" | "hour" | "hours" => Some(3_600),
            _ => None,
        },
    }
}

fn calendar_unit(unit: &str) -> Option<char> {
    match unit.to_ascii_lowercase().as_str() {
        "d" | "day" | "days" => Some('d'),
        "w" | "week" | "weeks" => Some('w'),
        "m" | "mo" | "month" | "months" => Some('M'),
        "q" | "quarter" | "quarters" => Some('Q'),
        "y" | "year" | "years" => Some('Y'),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods() {
        use PeriodStart::{Calendar, FirstUse, LiteLlm};
        let budget = |text, start| every(text, LimitKind::Budget(start)).map(|every| every.text);
        let rate = |text| every(text, LimitKind::RateLimit).map(|every| every.text);
        // The text, then as a budget of Bifrost, a budget of LiteLLM and a rate limit.
        for (text, bifrost, litellm, limit) in [
            ("1h", Some("1h"), Some("1h"), Some("1h")),
            ("60s", Some("1m"), Some("1m"), Some("1m")),
            ("1h30m", Some("90m"), Some("90m"), Some("90m")),
            ("90s", Some("90s"), Some("90s"), Some("90s")),
            ("30", Some("30s"), Some("30s"), Some("30s")),
            ("1d", Some("1d"), Some("1d"), Some("1d")),
            ("24h", Some("24h"), Some("24h"), Some("24h")),
            ("7d", Some("168h"), Some("1w"), Some("7d")),
            ("30d", Some("720h"), Some("1M"), Some("30d")),
            ("1mo", Some("1M"), Some("1M"), Some("720h")),
            ("1M", Some("1M"), Some("1M"), Some("720h")),
            ("2mo", Some("1440h"), Some("1440h"), Some("1440h")),
            ("hourly", Some("1h"), Some("1h"), Some("1h")),
            ("daily", Some("1d"), Some("1d"), Some("1d")),
            ("Weekly", Some("1w"), Some("1w"), Some("1w")),
            (" monthly ", Some("1M"), Some("1M"), Some("720h")),
            ("1 month", Some("1M"), Some("1M"), Some("720h")),
            ("3M", Some("2160h"), Some("2160h"), Some("2160h")),
            ("1Q", Some("1Q"), Some("1Q"), Some("2160h")),
            ("2Y", Some("1Y"), Some("1Y"), Some("8784h")),
            ("0d", None, None, None),
            ("500ms", None, None, None),
            ("soon", None, None, None),
            ("", None, None, None),
        ] {
            assert_eq!(budget(text, Calendar).as_deref(), bifrost, "{text}");
            assert_eq!(budget(text, LiteLlm).as_deref(), litellm, "{text}");
            assert_eq!(rate(text).as_deref(), limit, "{text}");
        }
        let noted =
            |text, start| every(text, LimitKind::Budget(start)).is_some_and(|e| e.note.is_some());
        assert!(noted("1M", FirstUse) && noted("2Y", Calendar) && noted("3M", Calendar));
        assert!(!noted("1M", Calendar) && !noted("30d", LiteLlm) && !noted("1h", FirstUse));
    }
}
