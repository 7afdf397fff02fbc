//! Charts as SVG. Horizontal positions are percentages, so that text keeps its size on any screen.

use maud::{Markup, html};

use crate::usage_report::{Report, ReportQuery, ReportRow};

/// The height of the plot in pixels.
const HEIGHT: f64 = 160.0;
/// The style sheet has a colour for each.
const SERIES_MAX: usize = 6;
const LABELS_MAX: usize = 6;

pub(super) struct Series {
    pub(super) name: String,
    /// One for each period.
    pub(super) values: Vec<Option<u64>>,
}

pub(super) struct Chart<'a> {
    pub(super) title: &'a str,
    /// The start of each period, in RFC 3339.
    pub(super) periods: &'a [String],
    pub(super) series: Vec<Series>,
    pub(super) format: fn(u64) -> String,
    /// Stacked bars instead of lines.
    pub(super) is_stacked: bool,
}

/// All periods of a report, including those without rows.
pub(super) fn periods(report: &Report, every: &str) -> Vec<String> {
    let query = ReportQuery {
        from: Some(report.from.clone()),
        to: Some(report.to.clone()),
        every: Some(every.to_owned()),
        timezone: Some(report.timezone.clone()),
        ..ReportQuery::default()
    };
    let (Ok(zone), Ok(resolved)) = (query.zone(), query.resolve(policy::Timestamp(0))) else {
        return Vec::new();
    };
    resolved
        .periods
        .iter()
        .map(|it| zone.to_rfc3339(it.start))
        .collect()
}

impl Series {
    /// Adds up a value of a report's rows for each period.
    pub(super) fn sum(
        name: &str,
        report: &Report,
        periods: &[String],
        value: impl Fn(&ReportRow) -> u64,
    ) -> Self {
        let mut rows = report.data.iter().peekable();
        let sums = periods.iter().map(|start| {
            Some(
                std::iter::from_fn(|| rows.next_if(|it| it.from == *start))
                    .map(&value)
                    .sum(),
            )
        });
        Series {
            name: name.to_owned(),
            values: sums.collect(),
        }
    }
}

/// The cost of the largest groups of a report, and that of all others.
pub(super) fn cost(title: &str, report: &Report, periods: &[String]) -> Markup {
    let group = |row: &ReportRow| {
        row.group
            .values()
            .flatten()
            .next()
            .map_or("none", String::as_str)
            .to_owned()
    };
    let mut totals = std::collections::BTreeMap::<String, u64>::new();
    for row in &report.data {
        *totals.entry(group(row)).or_default() += row.totals.cost_nano_usd;
    }
    let mut names = Vec::from_iter(totals.keys());
    names.sort_by_key(|name| std::cmp::Reverse(totals[*name]));
    names.truncate(SERIES_MAX - 1);
    let of = |name: &str, has: &dyn Fn(String) -> bool| {
        Series::sum(name, report, periods, |row| {
            u64::from(has(group(row))) * row.totals.cost_nano_usd
        })
    };
    let mut series = Vec::from_iter(names.iter().map(|name| of(name, &|it| it == **name)));
    series.extend((totals.len() > names.len()).then(|| of("others", &|it| !names.contains(&&it))));
    Chart {
        title,
        periods,
        series,
        format: crate::display::money,
        is_stacked: true,
    }
    .render()
}

impl Chart<'_> {
    pub(super) fn render(&self) -> Markup {
        let points = (0..self.series.len())
            .flat_map(|series| (0..self.periods.len()).map(move |it| self.top(series, it)));
        let highest = points.max().unwrap_or(0).max(1);
        let step = round_step(highest);
        let steps = highest.div_ceil(step);
        let y = |value: u64| (HEIGHT * (1.0 - value as f64 / (steps * step) as f64)).round();
        let percent = |period: f64| format!("{:.2}%", 100.0 * period / self.periods.len() as f64);
        html! {
            figure.card {
                figcaption { (self.title) }
                div.plot { svg role="img" aria-label=(self.title) width="100%" height=(HEIGHT) {
                    @for tick in (0..=steps).map(|it| it * step) {
                        line.grid x2="100%" y1=(y(tick)) y2=(y(tick)) {}
                        text x="-8" y=(y(tick) + 4.0) text-anchor="end" { ((self.format)(tick)) }
                    }
                    @for (period, start) in self.periods.iter().enumerate() {
                        @let at = period as f64;
                        @if period.is_multiple_of(self.periods.len().div_ceil(LABELS_MAX)) {
                            text x=(percent(at + 0.5)) y=(HEIGHT + 18.0) text-anchor="middle" { (self.label(start)) }
                        }
                        @for (index, series) in self.series.iter().enumerate() {
                            @if let Some(value) = series.at(period) {
                                @let top = self.top(index, period);
                                g class=(series.color(index)) {
                                    @if self.is_stacked {
                                        rect x=(percent(at + 0.12)) width=(percent(0.76)) y=(y(top)) height=(y(top - value) - y(top)) {}
                                    } @else {
                                        circle cx=(percent(at + 0.5)) cy=(y(value)) r="2" {}
                                        @if let Some(next) = series.at(period + 1) {
                                            line x1=(percent(at + 0.5)) y1=(y(value)) x2=(percent(at + 1.5)) y2=(y(next)) {}
                                        }
                                    }
                                }
                            }
                        }
                        rect.hover x=(percent(at)) width=(percent(1.0)) height=(HEIGHT) data-tooltip=(self.tooltip(period)) {}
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

    /// The time of day if the chart shows at most a day, and otherwise the month and day.
    fn label<'a>(&self, start: &'a str) -> &'a str {
        let days = self
            .periods
            .chunk_by(|a, b| a.get(..10) == b.get(..10))
            .count();
        start
            .get(if days <= 2 && self.periods.len() > 2 {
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
        crate::display::time(&self.periods[period]) + &lines.collect::<String>()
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

/// The smallest of 1, 2, 5, 10 and so on that reaches `highest` in four steps.
fn round_step(highest: u64) -> u64 {
    let mut steps = (0..19).flat_map(|power| [1, 2, 5].map(|it| it * 10_u64.pow(power)));
    steps
        .find(|step| highest.div_ceil(*step) <= 4)
        .unwrap_or(highest)
}
