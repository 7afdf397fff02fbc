//! The time range of a page.
//!
//! All pages read it from the same parameters: `from` and `to`, or else `range`, the name of a
//! preset. Days and times without an offset are in the reader's time zone. The admin API gets only
//! the resulting instants, so no endpoint can interpret a range in its own way.
//!
//! A preset consists of whole bars of its charts, the last of which is still running.

use std::time::Duration;

use http::StatusCode;
use maud::{Markup, html};
use policy::CalendarUnit::{Day, Month, Week};
use policy::{CalendarUnit, Period, TimeZone, Timestamp};

use super::api::{Api, ApiRefusal};
use crate::client::url;
use crate::display;
use crate::usage_report::{self, ReportError};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The parameters of a page that define its range.
pub(super) const PARAMETERS: [&str; 4] = ["range", "from", "to", "timezone"];

#[derive(Clone, Copy)]
enum Preset {
    /// The last `count` steps of `minutes` each, including the current step.
    Steps {
        count: u64,
        minutes: u64,
    },
    /// This number of days, ending with today.
    Days(i64),
    Current(CalendarUnit),
    Previous(CalendarUnit),
}

/// The presets, each with its value of the `range` parameter and its label.
const PRESETS: [(&str, &str, Preset); 9] = [
    (
        "hour",
        "Last hour",
        Preset::Steps {
            count: 12,
            minutes: 5,
        },
    ),
    (
        "day",
        "24 hours",
        Preset::Steps {
            count: 24,
            minutes: 60,
        },
    ),
    ("week", "7 days", Preset::Days(7)),
    ("month", "30 days", Preset::Days(30)),
    ("today", "Today", Preset::Current(Day)),
    ("this-week", "This week", Preset::Current(Week)),
    ("last-week", "Last week", Preset::Previous(Week)),
    ("this-month", "This month", Preset::Current(Month)),
    ("last-month", "Last month", Preset::Previous(Month)),
];

impl Preset {
    fn bounds(self, zone: TimeZone, now: Timestamp) -> [Timestamp; 2] {
        let (unit, offsets) = match self {
            Self::Steps { count, minutes } => {
                let end = Period::Fixed(Duration::from_secs(minutes * 60)).end_in(zone, now);
                return [
                    Timestamp(end.0.saturating_sub(count * minutes * 60_000)),
                    end,
                ];
            }
            Self::Days(count) => (Day, [1 - count, 1]),
            Self::Current(unit) => (unit, [0, 1]),
            Self::Previous(unit) => (unit, [-1, 0]),
        };
        let period = Period::Calendar(unit, zone);
        offsets.map(|offset| period.start(period.epoch(now) + offset))
    }
}

/// The time range of a page. `from` and `to` are in RFC 3339 with the offset of `zone`, or empty if
/// unbounded.
pub(super) struct TimeRange {
    pub(super) from: String,
    pub(super) to: String,
    zone: TimeZone,
    /// The time that one bar of a chart covers, written as the parameter `every` of a report.
    pub(super) every: &'static str,
    preset: Option<&'static str>,
    /// Why the parameters are not a valid range. The other fields then describe the default range.
    problem: Option<String>,
}

impl TimeRange {
    /// Reads the range of a page. `default` names a preset; if it is empty, the default is all time.
    pub(super) fn of_page(api: &Api, default: &str) -> Self {
        let zone = api.zone();
        let (mut bounds, problem) = match Self::entered_bounds(api) {
            Ok(bounds) => (bounds, None),
            Err(error) => ([None; 2], Some(error.to_string())),
        };
        let named = |wanted: &str| PRESETS.iter().find(|(name, ..)| *name == wanted);
        let preset = named(api.parameter("range"))
            .or(named(default))
            .filter(|_| bounds == [None; 2]);
        if let Some((.., preset)) = preset {
            bounds = preset.bounds(zone, api.now).map(Some);
        }
        let [from, to] = bounds;
        let hours = from.map(|from| to.unwrap_or(api.now).0.saturating_sub(from.0) / HOUR_MS);
        let text =
            |bound: Option<Timestamp>| bound.map(|at| zone.to_rfc3339(at)).unwrap_or_default();
        Self {
            problem,
            from: text(from),
            to: text(to),
            zone,
            every: match hours {
                Some(..=3) => "5m",
                Some(4..=25) => "1h",
                Some(26..=2_400) | None => "1d",
                Some(_) => "1M",
            },
            preset: preset.map(|(name, ..)| *name),
        }
    }

    fn entered_bounds(api: &Api) -> Result<[Option<Timestamp>; 2], ReportError> {
        let zone = match api.parameter("timezone") {
            "" => api.zone(),
            name => name.parse().map_err(ReportError::Zone)?,
        };
        let bound = |name| match parse_local(api.parameter(name), zone) {
            None => usage_report::time(api.now, name, Some(api.parameter(name)), zone),
            local => Ok(local),
        };
        Ok([bound("from")?, bound("to")?])
    }

    /// Returns 400 if the reader has entered an invalid range. The page shows the error below its form.
    pub(super) fn check(&self, api: &Api) -> Result<(), ApiRefusal> {
        match &self.problem {
            Some(problem) => Err(api.refusal(StatusCode::BAD_REQUEST, vec![problem.clone()])),
            None => Ok(()),
        }
    }

    /// Returns the path of a report on this range.
    pub(super) fn report_url(&self, path: &str, more: &[(&str, &str)]) -> String {
        let range = [
            ("from", &*self.from),
            ("to", &*self.to),
            ("timezone", self.zone.name()),
        ];
        url(path, range.into_iter().chain(more.iter().copied()))
    }

    /// Renders a link to the page at `path` for each preset. The links keep the page's filters.
    pub(super) fn tabs(&self, api: &Api, path: &str) -> Markup {
        let filters = api
            .query
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .filter(|(name, _)| !matches!(*name, "range" | "from" | "to" | "after" | "before"));
        html! {
            nav.tabs aria-label="Time range" data-timezone=(self.zone.name()) {
                @for (name, label, _) in PRESETS {
                    a href=(url(path, filters.clone().chain([("range", name)])))
                        aria-current=[(self.preset == Some(name)).then_some("page")] { (label) }
                }
            }
        }
    }

    /// Renders the form fields of the range. A preset stays in effect until the reader enters a time.
    pub(super) fn fields(&self, api: &Api) -> Markup {
        html! {
            @if let Some(preset) = self.preset { input type="hidden" name="range" value=(preset); }
            @for (label, name, time) in [("From", "from", &self.from), ("Before", "to", &self.to)] {
                @let time = if self.problem.is_some() { Some(api.parameter(name)) } else { time.get(..16).filter(|_| self.preset.is_none()) };
                label { (label) input type="datetime-local" name=(name) value=[time]; }
            }
            label { "Time zone" input name="timezone" value=(api.parameter("timezone")) placeholder=(self.zone.name()); }
        }
    }
}

/// Describes a range, such as `From 2026-11-30 until 2026-11-30 18:00 (Europe/Berlin)`.
pub(super) fn describe(api: &Api, from: &str, to: &str) -> String {
    let zone = api.zone();
    let local = |time: &str, open: &str| {
        Timestamp::from_rfc3339(time)
            .map_or_else(|| open.to_owned(), |at| day_or_time(&zone.to_rfc3339(at)))
    };
    format!(
        "From {} until {} ({})",
        local(from, "the beginning"),
        local(to, "now"),
        zone.name()
    )
}

/// Shortens an RFC 3339 time to its minute or its day, if the rest is zero.
pub(super) fn day_or_time(rfc3339: &str) -> String {
    let time = display::time(rfc3339);
    time.strip_suffix(" 00:00:00")
        .or(time.strip_suffix(":00"))
        .unwrap_or(&time)
        .to_owned()
}

/// A time in the reader's zone.
pub(super) fn local_time(api: &Api, at: Timestamp) -> Markup {
    let zone = api.zone();
    let text = zone.to_rfc3339(at);
    html! { time datetime=(text) title=(zone.name()) { (display::time(&text)) } }
}

/// Renders an RFC 3339 time in the reader's zone, or nothing if the text is not a time.
pub(super) fn local_time_of(api: &Api, rfc3339: &str) -> Markup {
    html! { @if let Some(at) = Timestamp::from_rfc3339(rfc3339) { (local_time(api, at)) } }
}

/// Parses the value of a `datetime-local` field, such as `2026-11-30T18:00`. A time that a daylight saving
/// change repeats or skips gets the offset from before the change.
pub(super) fn parse_local(text: &str, zone: TimeZone) -> Option<Timestamp> {
    let seconds = if text.len() == 16 { ":00" } else { "" };
    let as_utc = Timestamp::from_rfc3339(&format!("{text}{seconds}Z"))?;
    let with_offset_at = |millis: u64| {
        let nearby = zone.to_rfc3339(Timestamp(millis));
        Timestamp::from_rfc3339(&format!("{text}{seconds}{}", nearby.get(19..)?))
    };
    let candidates = [as_utc.0.saturating_sub(DAY_MS), as_utc.0 + DAY_MS].map(with_offset_at);
    candidates
        .into_iter()
        .flatten()
        .find(|at| zone.to_rfc3339(*at).starts_with(text))
        .or(candidates[0])
}
