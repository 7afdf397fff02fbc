//! Charts as SVG. Horizontal positions are percentages, so that text keeps its size on any screen.
//!
//! Each period links to its requests, and each part of a bar to those of its series.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};

use super::api::Api;
use super::time_range::day_or_time;
use crate::usage_report::{Report, ReportQuery, ReportRow};

/// The height of the plot in pixels.
pub(super) const HEIGHT: f64 = 160.0;
/// The style sheet has a color for each of this many series.
pub(super) const SERIES_MAX: usize = 6;
pub(super) const LABELS_MAX: usize = 6;

pub(super) struct Series {
    pub(super) name: String,
    /// One value for each period. `None` leaves a gap in the chart.
    pub(super) values: Vec<Option<u64>>,
    /// The query parameter that limits the request list to this series.
    pub(super) filter: Option<(String, String)>,
}

pub(super) struct Chart<'a> {
    pub(super) title: &'a str,
    pub(super) axis: &'a TimeAxis<'a>,
    pub(super) series: Vec<Series>,
    pub(super) format: fn(u64) -> String,
    /// If true, the chart has stacked bars instead of lines.
    pub(super) is_stacked: bool,
}

/// The periods of a report, including those without rows, and the links to their requests.
#[derive(Clone)]
pub(super) struct TimeAxis<'a> {
    api: &'a Api,
    zone: &'a str,
    /// `hours` or `days`. The caption shows it if the periods are not in the reader's time zone.
    unit: &'static str,
    /// The start and end of each period, in RFC 3339.
    pub(super) periods: Vec<Range<String>>,
    /// The filters of the report, as parameters of the request list.
    pub(super) filters: Vec<(&'a str, &'a str)>,
}

impl<'a> TimeAxis<'a> {
    pub(super) fn new(
        api: &'a Api,
        report: &'a Report,
        every: &str,
        filters: &[(&'a str, &'a str)],
    ) -> Self {
        let query = ReportQuery {
            from: Some(report.from.clone()),
            to: Some(report.to.clone()),
            every: Some(every.to_owned()),
            timezone: Some(report.timezone.clone()),
            ..ReportQuery::default()
        };
        let zone = query.zone().unwrap_or_default();
        let periods = query
            .resolve(api.now)
            .into_iter()
            .flat_map(|resolved| resolved.periods);
        Self {
            api,
            zone: &report.timezone,
            unit: if every == "1h" { "hours" } else { "days" },
            periods: periods
                .map(|period| zone.to_rfc3339(period.start)..zone.to_rfc3339(period.end))
                .collect(),
            filters: filters.to_vec(),
        }
    }

    /// Returns the URL that lists the requests of the whole report, narrowed by `filters`.
    pub(super) fn requests_url(&self, filters: &[(&str, &str)]) -> String {
        let from = self.periods.first().map_or("", |first| &first.start);
        let to = self.periods.last().map_or("", |last| &last.end);
        let parameters = [&[("from", from), ("to", to)][..], &self.filters, filters].concat();
        // Of two parameters with the same name, the later one wins.
        let parameters = Vec::from_iter(BTreeMap::from_iter(parameters));
        self.api.url_with("/requests", &["timezone"], &parameters)
    }

    fn period_url(&self, period: usize, filter: Option<&(String, String)>) -> String {
        let Range { start, end } = &self.periods[period];
        let mut filters = vec![("from", start.as_str()), ("to", end.as_str())];
        filters.extend(filter.map(|(name, value)| (name.as_str(), value.as_str())));
        self.requests_url(&filters)
    }
}

impl Series {
    /// Adds up amounts by the start of their period. `amounts` must be sorted by period.
    pub(super) fn sum<'a>(
        name: &str,
        axis: &TimeAxis<'_>,
        amounts: impl Iterator<Item = (&'a String, u64)>,
    ) -> Self {
        let mut amounts = amounts.peekable();
        let sums = axis.periods.iter().map(|period| {
            let of_period =
                std::iter::from_fn(|| amounts.next_if(|(from, _)| **from == period.start));
            Some(of_period.map(|(_, amount)| amount).sum())
        });
        Series {
            name: name.to_owned(),
            values: sums.collect(),
            filter: None,
        }
    }

    pub(super) fn with_filter(self, name: &str, value: &str) -> Self {
        Series {
            filter: Some((name.to_owned(), value.to_owned())),
            ..self
        }
    }
}

/// Renders a chart of the cost of a report's largest groups, with one more series for the remaining groups.
pub(super) fn cost(title: &str, report: &Report, axis: &TimeAxis<'_>) -> Markup {
    fn value<'a>(row: &'a ReportRow, name: &str) -> Option<&'a str> {
        row.group.get(name)?.as_deref()
    }
    let grouped_by = report.group_by.first().map_or("", String::as_str);
    if report.total.cost_nano_usd == 0 {
        return html! {};
    }
    let mut totals = BTreeMap::<Option<&str>, u64>::new();
    for row in &report.data {
        *totals.entry(value(row, grouped_by)).or_default() += row.totals.cost_nano_usd;
    }
    let mut names = Vec::from_iter(totals.keys().copied());
    names.sort_by_key(|name| Reverse(totals[name]));
    names.truncate(SERIES_MAX - 1);
    let sum = |name: &str, includes: &dyn Fn(&ReportRow) -> bool| {
        let rows = report.data.iter().filter(|row| includes(row));
        Series::sum(
            name,
            axis,
            rows.map(|row| (&row.from, row.totals.cost_nano_usd)),
        )
    };
    let mut series = Vec::from_iter(names.iter().map(|name| {
        let series = sum(name.unwrap_or("none"), &|row| {
            value(row, grouped_by) == *name
        });
        match (name, grouped_by.strip_prefix("tag:")) {
            (None, _) => series,
            // The list of requests has no filters for these groups.
            _ if matches!(grouped_by, "agent" | "cache_miss") => series,
            (Some(value), Some(tag)) => series.with_filter("tag", &format!("{tag}={value}")),
            (Some(value), None) => series.with_filter(grouped_by, value),
        }
    }));
    if totals.len() > names.len() {
        series.push(sum("others", &|row| {
            !names.contains(&value(row, grouped_by))
        }));
    }
    Chart {
        title,
        axis,
        series,
        format: crate::display::money,
        is_stacked: true,
    }
    .render()
}

impl Chart<'_> {
    pub(super) fn render(&self) -> Markup {
        let periods = &self.axis.periods;
        let points = (0..self.series.len())
            .flat_map(|series| (0..periods.len()).map(move |it| self.top(series, it)));
        let scale = Scale::new(points.max().unwrap_or(0));
        let y = |value: u64| scale.y(value);
        let percent = |period: f64| format!("{:.2}%", 100.0 * period / periods.len() as f64);
        html! {
            figure.card {
                figcaption { (self.title) @if self.axis.zone != self.axis.api.zone().name() { " (" (self.axis.zone) " " (self.axis.unit) ")" } }
                div.plot { svg role="group" aria-label=(self.title) width="100%" height=(HEIGHT) {
                    (scale.grid(self.format))
                    @for (period, times) in periods.iter().enumerate() {
                        @let at = period as f64;
                        @let tooltip = self.tooltip(period);
                        @let is_empty = self.series.iter().all(|series| series.at(period).unwrap_or(0) == 0);
                        @if period.is_multiple_of(periods.len().div_ceil(LABELS_MAX)) {
                            text x=(percent(at + 0.5)) y=(HEIGHT + 18.0) text-anchor="middle" { (self.label(&times.start)) }
                        }
                        a href=(self.axis.period_url(period, None)) aria-label=(tooltip) tabindex=[is_empty.then_some(-1)] {
                            rect.hover x=(percent(at)) width=(percent(1.0)) height=(HEIGHT) data-tooltip=(tooltip) {}
                        }
                        @for (index, series) in self.series.iter().enumerate() {
                            @if let Some(value) = series.at(period).filter(|value| *value > 0 || !self.is_stacked) {
                                @let top = self.top(index, period);
                                g class=(series.color(index)) {
                                    @if self.is_stacked {
                                        a href=(self.axis.period_url(period, series.filter.as_ref())) aria-label=(series.name) tabindex="-1" {
                                            rect x=(percent(at + 0.12)) width=(percent(0.76)) y=(y(top))
                                                height=((y(top - value) - y(top)).max(1.0)) data-tooltip=(tooltip) {}
                                        }
                                    } @else {
                                        circle cx=(percent(at + 0.5)) cy=(y(value)) r="2" {}
                                        @if let Some(next) = series.at(period + 1) {
                                            line x1=(percent(at + 0.5)) y1=(y(value)) x2=(percent(at + 1.5)) y2=(y(next)) {}
                                        }
                                    }
                                }
                            }
                        }
                    }
                } }
                ul.legend { @for (index, series) in self.series.iter().enumerate() { li class=(series.color(index)) { (series.name) } } }
            }
        }
    }

    fn top(&self, series: usize, period: usize) -> u64 {
        let first = if self.is_stacked { 0 } else { series };
        self.series[first..=series]
            .iter()
            .filter_map(|it| it.at(period))
            .sum()
    }

    /// Returns the axis label of a period: its time of day if the chart spans at most two dates, else its
    /// month and day.
    fn label<'a>(&self, start: &'a str) -> &'a str {
        let days = self
            .axis
            .periods
            .chunk_by(|a, b| a.start.get(..10) == b.start.get(..10))
            .count();
        start
            .get(if days <= 2 && self.axis.periods.len() > days {
                11..16
            } else {
                5..10
            })
            .unwrap_or(start)
    }

    fn tooltip(&self, period: usize) -> String {
        let lines = self
            .series
            .iter()
            .filter_map(|it| Some(format!("\n{}: {}", it.name, (self.format)(it.at(period)?))));
        day_or_time(&self.axis.periods[period].start) + &lines.collect::<String>()
    }
}

impl Series {
    fn at(&self, period: usize) -> Option<u64> {
        *self.values.get(period)?
    }

    fn color(&self, index: usize) -> String {
        match self.name.as_str() {
            "failed" => "failures".to_owned(),
            _ => format!("series-{index}"),
        }
    }
}

/// The vertical axis of a chart.
pub(super) struct Scale {
    step: u64,
    steps: u64,
}

impl Scale {
    pub(super) fn new(highest: u64) -> Self {
        let step = round_step(highest.max(1));
        Self {
            step,
            steps: highest.max(1).div_ceil(step),
        }
    }

    /// Returns the distance of a value from the top of the plot, in pixels.
    pub(super) fn y(&self, value: u64) -> f64 {
        (HEIGHT * (1.0 - value as f64 / (self.steps * self.step) as f64)).round()
    }

    pub(super) fn grid(&self, format: fn(u64) -> String) -> Markup {
        html! {
            @for tick in (0..=self.steps).map(|it| it * self.step) {
                line.grid x2="100%" y1=(self.y(tick)) y2=(self.y(tick)) {}
                text x="-8" y=(self.y(tick) + 4.0) text-anchor="end" { (format(tick)) }
            }
        }
    }
}

/// Returns the smallest axis step among 1, 2, 5, 10 and so on that reaches `highest` in four steps.
fn round_step(highest: u64) -> u64 {
    let mut steps = (0..19).flat_map(|power| [1, 2, 5].map(|it| it * 10_u64.pow(power)));
    steps
        .find(|step| highest.div_ceil(*step) <= 4)
        .unwrap_or(highest)
}
