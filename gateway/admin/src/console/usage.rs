//! Who used and spent what.

use std::collections::HashMap;

use gateway_protocol::percent_encoded;
use http::{Method, StatusCode};
use maud::{Markup, html};

use super::api::{Api, ApiRefusal};
use super::chart::{self, TimeAxis};
use super::page::{Page, title};
use super::time_range::{self, TimeRange, day_or_time};
use super::traffic;
use super::widgets::{empty, filter, link, or_problems, select, table};
use crate::client::url;
use crate::display::{self, count, money};
use crate::status::Status;
use crate::usage_report::{MOST_ROWS, Report, ReportCoverage, ReportRow};

/// The table shows at most this many rows. The CSV file has all.
const ROWS_MAX: usize = 1_000;

const GROUPS: [&str; 8] = [
    "team",
    "customer",
    "person",
    "key",
    "user",
    "model",
    "requested_model",
    "provider",
];
const FILTERS: [&str; 11] = [
    "team",
    "customer",
    "person",
    "key",
    "user",
    "model",
    "requested_model",
    "provider",
    "tag",
    "site",
    "session",
];
const PERIODS: [(&str, &str); 4] = [
    ("", "One sum"),
    ("1d", "Days"),
    ("1w", "Weeks"),
    ("1M", "Months"),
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
    let range = TimeRange::of_page(&api, "month");
    let result = match report(&api, &range, &groups).await {
        Err(refusal) if refusal.status == StatusCode::FORBIDDEN => return Err(refusal),
        result => or_problems(result),
    };
    Ok(api
        .page("Usage", html! { (form(&api, &range, &groups)) (result) })
        .with_actions(range.tabs(&api, "/usage")))
}

async fn report(api: &Api, range: &TimeRange, groups: &[String]) -> Result<Markup, ApiRefusal> {
    range.check(api)?;
    let filters = FILTERS.map(|name| (name, api.parameter(name)));
    let path = |groups: &[String], every: &str| {
        let groups = groups.join(",");
        let layout = [("group_by", groups.as_str()), ("every", every)];
        range.report_url("/usage/summary", &[&layout[..], &filters].concat())
    };
    let every = api.parameter("every");
    let report: Report = api.get(&path(groups, every)).await?;
    if traffic::is_empty(&report) {
        check_names(api).await?;
    }
    let bars = if every.is_empty() { range.every } else { every };
    let axis = &TimeAxis::new(api, &report, bars, &filters);
    let charted = chart_group(&report, axis.periods.len());
    let series = api
        .get::<Report>(&(path(&charted_groups(&report, charted), bars) + "&utc_fallback=true"))
        .await;
    let charts = series.map(|series| {
        let axis = &TimeAxis::new(api, &series, bars, &filters);
        // Omit the cost chart if its report lacks rows, because it would show too little.
        let has_all_rows = !series.has_more && series.coverage.gaps == report.coverage.gaps;
        html! {
            @if has_all_rows { (chart::cost(&format!("Cost by {charted}"), &series, axis)) }
            @if !report.is_of_misses() { (traffic::cause_chart(&series, axis)) }
        }
    });
    Ok(html! {
        (gaps(&report))
        @if report.has_more || report.data.len() > ROWS_MAX { p.problems { "Only the first rows are shown. The sum and the CSV file include all." } }
        p {
            span #range { (time_range::describe(api, &report.from, &report.to)) } ": "
            strong { (money(report.total.cost_nano_usd)) } " for " (display::counted(report.total.requests, if report.is_of_misses() { "missed turn" } else { "request" })) ". "
            @for remark in report.total.remarks() { (remark) " " }
            (traffic::causes(&report, axis))
            a href={ "/api" (path(groups, every)) "&format=csv" } { "Download as CSV" }
        }
        @if report.data.is_empty() { @if report.complete { (empty("There was no usage. Choose a longer time range, or remove a filter.")) } }
        div.charts { (charts.unwrap_or_default()) }
        (rows(api, &report, !every.is_empty()))
        (super::sessions::remedies(report.miss_causes()))
        (traffic::refused_groups(&report, axis))
    })
}

/// Returns the groups of the chart's report. It keeps those that limit the report to sessions or their misses.
fn charted_groups(report: &Report, charted: &str) -> Vec<String> {
    let limiting = ["cache_miss", "agent", "session"].into_iter();
    let limiting = limiting
        .filter(|it| report.group_by.iter().any(|group| group == it))
        .take(1);
    let groups = [charted]
        .into_iter()
        .chain(limiting.filter(|it| *it != charted));
    groups.map(str::to_owned).collect()
}

/// Returns the group for the cost chart: the report's first group, or `model` if that group has too many
/// values for one report.
fn chart_group(report: &Report, bars: usize) -> &str {
    let first = report.group_by.first().map_or("model", String::as_str);
    let mut requests = HashMap::<&str, u64>::new();
    for row in &report.data {
        *requests.entry(row.value_of(first)).or_default() += row.totals.requests;
    }
    let rows: u64 = requests.values().map(|it| (bars as u64).min(*it)).sum();
    if rows < MOST_ROWS.into() {
        first
    } else {
        "model"
    }
}

/// Returns 404 if a filter names an unknown entity. Otherwise a misspelled team would appear to have spent
/// $0.00.
async fn check_names(api: &Api) -> Result<(), ApiRefusal> {
    for (filter, kind) in [
        ("team", "teams"),
        ("customer", "customers"),
        ("key", "virtual-keys"),
        ("provider", "providers"),
    ] {
        let name = api.parameter(filter);
        if name.is_empty() {
            continue;
        }
        let path = format!("/{kind}/{}", percent_encoded(name));
        let found = api.send(Method::GET, &path, None).await;
        if found.is_err_and(|refusal| refusal.status == StatusCode::NOT_FOUND) {
            return Err(api.not_found(&format!(
                "No {filter} is named '{name}', and none with this name has usage in this range."
            )));
        }
    }
    Ok(())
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
        [
            (group, name),
            ("every", "1d"),
            ("group_by", "model"),
            ("timezone", api.zone().name()),
            ("utc_fallback", "true"),
        ],
    );
    let report: Report = api.read_stored(status, &path).await?;
    let axis = &TimeAxis::new(api, &report, "1d", &[(group, name)]);
    Ok(html! {
        (gaps(&report))
        @if traffic::is_empty(&report) { p.quiet { "No requests in the last 30 days." } }
        @else {
            h2 { "Last 30 days" }
            (traffic::tiles(&report))
            p { (traffic::causes(&report, axis)) }
            div.charts { (chart::cost("Cost by model", &report, axis)) (traffic::cause_chart(&report, axis)) }
        }
    })
}

/// Renders a notice if the report lacks some usage.
pub(super) fn gaps(report: &Report) -> Markup {
    coverage(&report.coverage)
}

pub(super) fn coverage(coverage: &ReportCoverage) -> Markup {
    html! { @if let Some(gaps) = coverage.explanation() { p.notice { strong { "These figures are incomplete" } ": " (gaps) "." } } @if let Some(jobs) = coverage.pending_jobs() { p.quiet { (jobs) } } }
}

fn form(api: &Api, range: &TimeRange, groups: &[String]) -> Markup {
    html! {
        form.card {
            div.filters {
                (range.fields(api))
                @for name in GROUPS.into_iter().chain(["session"]) {
                    @if matches!(name, "team" | "key") || !api.parameter(name).is_empty() { (filter(api, &format!("Only {}", name.replace('_', " ")), name, "text")) }
                }
                @if super::sites::is_filterable(api) { (filter(api, "Only site", "site", "text")) }
                label { "Only tag" input name="tag" value=(api.parameter("tag")) placeholder="project=search"; }
            }
            div.filters {
                fieldset {
                    legend { "Group by" }
                    @for group in GROUPS.into_iter().chain(["credential", "session", "cache_miss"]) {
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
    let is_of_misses = report.is_of_misses();
    columns.extend(if is_of_misses {
        &["#Misses", "#Missed tokens", "#Cost of the misses"][..]
    } else {
        &[
            "#Requests",
            "#Failed",
            "#Input tokens",
            "#Cached",
            "#Cached share",
            "#Output tokens",
            "#Cost",
        ]
    });
    let has_latency = report.compares_models() && !is_of_misses;
    columns.extend(
        ["#Mean first byte", "#Mean duration"]
            .into_iter()
            .filter(|_| has_latency),
    );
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
                    ("team" | "customer" | "provider" | "person", Some(Some(value))) => {
                        link(api, &format!("{name}s"), value)
                    }
                    ("session", Some(Some(value))) => super::sessions::linked(api, value, ""),
                    (_, Some(Some(value))) => html! { (value) },
                    _ => html! { span.quiet { "none" } },
                }
            }));
            if is_of_misses {
                cells.extend(row![
                    count(totals.requests),
                    count(totals.input_tokens),
                    money(totals.cost_nano_usd)
                ]);
                return cells;
            }
            cells.extend(row![
                count(totals.requests),
                count(totals.failed),
                count(totals.input_tokens + totals.cache_write_tokens),
                count(totals.cache_read_tokens),
                totals.cached_percent(),
                count(totals.output_tokens),
                money(totals.cost_nano_usd)
            ]);
            if has_latency {
                cells.extend(totals.latencies().map(|it| html! { (it) }));
            }
            cells
        };
    table(
        "Highest cost first",
        &columns,
        report.data.iter().take(ROWS_MAX).map(cells),
    )
}
