//! Who used and spent what.

use maud::{Markup, html};
use policy::{CalendarUnit, Period, TimeZone};

use super::api::{Api, ApiRefusal};
use super::chart;
use super::page::{Page, title};
use super::widgets::{empty, filter, link, or_problems, select, table};
use crate::client::url;
use crate::display::{self, count, money};
use crate::status::Status;
use crate::usage_report::{Report, ReportRow, ReportTotals};

/// Most rows of the table.
const ROWS_MAX: usize = 1_000;

const GROUPS: [&str; 6] = ["team", "customer", "key", "user", "model", "provider"];
const FILTERS: [&str; 8] = [
    "timezone", "team", "customer", "key", "user", "model", "provider", "tag",
];
const PERIODS: [(&str, &str); 4] = [
    ("", "One sum"),
    ("1d", "Days"),
    ("1w", "Weeks"),
    ("1M", "Months"),
];

/// Each with its unit, and how many of these it lies in the past.
const PRESETS: [(&str, CalendarUnit, i64); 5] = [
    ("Today", CalendarUnit::Day, 0),
    ("This week", CalendarUnit::Week, 0),
    ("Last week", CalendarUnit::Week, 1),
    ("This month", CalendarUnit::Month, 0),
    ("Last month", CalendarUnit::Month, 1),
];

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let groups = api
        .query
        .iter()
        .filter(|it| it.0 == "group_by")
        .flat_map(|it| it.1.split(','))
        .map(str::to_owned);
    let tag = Some(api.parameter("group_tag")).filter(|it| !it.is_empty());
    let mut groups = Vec::from_iter(groups.chain(tag.map(|it| format!("tag:{it}"))));
    if groups.is_empty() {
        groups.push(
            if api.me.may_everywhere("usage:read") {
                "team"
            } else {
                "key"
            }
            .to_owned(),
        );
    }
    let zone = api.parameter("timezone").parse().unwrap_or(TimeZone::UTC);
    let presets = html! {
        nav.tabs aria-label="Time range" {
            @for (name, unit, back) in PRESETS {
                @let period = Period::Calendar(unit, zone);
                @let [from, to] = [0, 1].map(|it| zone.to_rfc3339(period.start(period.epoch(api.now) - back + it)));
                @let range = [("from", &from[..10]), ("to", &to[..10])];
                @let is_current = range.iter().all(|(name, day)| api.parameter(name) == *day);
                a href=(api.url_with("/usage", &FILTERS, &[range[0], range[1], ("group_by", &groups.join(","))]))
                    aria-current=[is_current.then_some("page")] { (name) }
            }
        }
    };
    let result = match report(&api, &groups).await {
        Err(refusal) if refusal.status == http::StatusCode::FORBIDDEN => return Err(refusal),
        result => or_problems(result),
    };
    Ok(api
        .page("Usage", html! { (form(&api, &groups)) (result) })
        .with_actions(presets))
}

async fn report(api: &Api, groups: &[String]) -> Result<Markup, ApiRefusal> {
    let path = |groups: &[String], every: &str| {
        let more = [
            ("group_by", &*groups.join(",")),
            ("every", every),
            ("from", api.parameter("from")),
            ("to", api.parameter("to")),
        ];
        api.url_with("/usage/summary", &FILTERS, &more)
    };
    let every = api.parameter("every");
    let report: Report = api.get(&path(groups, every)).await?;
    let bars = if every.is_empty() { "1d" } else { every };
    // A chart with missing rows would show too little.
    let series = api
        .get::<Report>(&path(&groups[..1], bars))
        .await
        .ok()
        .filter(|series| !series.has_more && series.coverage.gaps == report.coverage.gaps);
    Ok(html! {
        (gaps(&report))
        @if report.has_more || report.data.len() > ROWS_MAX { p.problems { "Only the first rows are shown. The sum and the CSV file include all." } }
        p {
            "From " (day_or_time(&report.from)) " until " (day_or_time(&report.to)) " (" (report.timezone) "): "
            strong { (money(report.total.cost_nano_usd)) } " for " (display::counted(report.total.requests, "request")) ". "
            @if let Some(savings) = report.total.savings() { (savings) " " }
            a href={ "/api" (path(groups, every)) "&format=csv" } { "Download as CSV" }
        }
        @if report.data.is_empty() { @if report.complete { (empty("There was no usage. Choose a longer time range, or remove a filter.")) } }
        @else if let Some(series) = &series { (chart::cost(&format!("Cost by {}", groups[0]), series, &chart::periods(series, bars))) }
        (rows(api, &report, !every.is_empty()))
    })
}

/// The totals and daily cost of one key, team, customer or provider.
pub(super) async fn last_month(
    api: &Api,
    status: &Status,
    group: &str,
    name: &str,
) -> Result<Markup, ApiRefusal> {
    let path = url(
        "/usage/summary",
        [(group, name), ("every", "1d"), ("group_by", "model")],
    );
    let report: Report = api.read_stored(status, &path).await?;
    Ok(html! {
        (gaps(&report))
        @if report.data.is_empty() { p.quiet { "No requests in the last 30 days." } }
        @else { (tiles(&report.total)) (chart::cost("Cost in the last 30 days", &report, &chart::periods(&report, "1d"))) }
    })
}

/// Says what a report lacks, if anything.
pub(super) fn gaps(report: &Report) -> Markup {
    html! { @if let Some(gaps) = report.coverage.explanation() { p.notice { strong { "These figures are incomplete" } ": " (gaps) "." } } }
}

pub(super) fn tiles(total: &ReportTotals) -> Markup {
    let tiles = [
        ("Requests", count(total.requests)),
        (
            "Failed",
            format!(
                "{:.2} %",
                total.failed as f64 * 100.0 / total.requests.max(1) as f64
            ),
        ),
        ("Cost", money(total.cost_nano_usd)),
        (
            "Tokens",
            count(
                total.input_tokens
                    + total.cache_read_tokens
                    + total.cache_write_tokens
                    + total.output_tokens,
            ),
        ),
        (
            "Mean first byte",
            total
                .mean_first_byte_ms
                .map_or_else(|| "–".to_owned(), display::duration),
        ),
    ];
    html! { dl.tiles { @for (name, value) in tiles { div.card { dt { (name) } dd { (value) } } } } }
}

/// Shortens an RFC 3339 time to its day if it is midnight.
fn day_or_time(time: &str) -> &str {
    match time.split_once("T00:00:00") {
        Some((day, rest)) if !rest.starts_with('.') => day,
        _ => time,
    }
}

fn form(api: &Api, groups: &[String]) -> Markup {
    html! {
        form.card {
            div.filters {
                (filter(api, "From", "from", "date")) (filter(api, "Before", "to", "date"))
                label { "Time zone" input name="timezone" value=(api.parameter("timezone")) placeholder="UTC"; }
                @for name in GROUPS {
                    @if matches!(name, "team" | "key") || !api.parameter(name).is_empty() { (filter(api, &format!("Only {name}"), name, "text")) }
                }
                label { "Only tag" input name="tag" value=(api.parameter("tag")) placeholder="project=search"; }
            }
            div.filters {
                fieldset {
                    legend { "Group by" }
                    @for group in GROUPS {
                        label.check { input type="checkbox" name="group_by" value=(group) checked[groups.iter().any(|it| it == group)]; (title(group)) }
                    }
                }
                label { "Group by tag" input name="group_tag" value=[groups.iter().find_map(|it| it.strip_prefix("tag:"))] placeholder="project"; }
                label { "Rows" (select("every", api.parameter("every"), PERIODS)) }
                button.primary { "Show" }
            }
        }
    }
}

fn rows(api: &Api, report: &Report, has_periods: bool) -> Markup {
    let groups = Vec::from_iter(report.group_by.iter().map(|it| title(it)));
    let mut columns = Vec::from_iter(
        has_periods
            .then_some("From")
            .into_iter()
            .chain(groups.iter().map(String::as_str)),
    );
    columns.extend([
        "#Requests",
        "#Failed",
        "#Input tokens",
        "#Cached",
        "#Output tokens",
        "#Cost",
    ]);
    let cells =
        |ReportRow {
             from,
             group,
             totals,
             ..
         }: &ReportRow| {
            let mut cells = if has_periods {
                row![day_or_time(from)]
            } else {
                Vec::new()
            };
            cells.extend(report.group_by.iter().map(|name| {
                match (name.as_str(), group.get(name)) {
                    ("key", Some(Some(value))) => link(api, "virtual-keys", value),
                    ("team" | "customer" | "provider", Some(Some(value))) => {
                        link(api, &format!("{name}s"), value)
                    }
                    (_, Some(Some(value))) => html! { (value) },
                    _ => html! { span.quiet { "none" } },
                }
            }));
            cells.extend(row![
                count(totals.requests),
                count(totals.failed),
                count(totals.input_tokens + totals.cache_write_tokens),
                count(totals.cache_read_tokens),
                count(totals.output_tokens),
                money(totals.cost_nano_usd)
            ]);
            cells
        };
    table(
        "Highest cost first",
        &columns,
        report.data.iter().take(ROWS_MAX).map(cells),
    )
}
