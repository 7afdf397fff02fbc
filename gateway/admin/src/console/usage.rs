//! Who used and spent what.

use axum::extract::RawQuery;
use gateway_protocol::percent_encoded;
use maud::{Markup, html};

use super::api::{Api, ApiRefusal};
use super::chart;
use super::page::{Page, count, money, table};
use crate::usage_report::{Report, ReportRow};

/// Most rows of the table.
const ROWS_MAX: usize = 1_000;

const GROUPS: [(&str, &str); 6] = [
    ("team", "Team"),
    ("customer", "Customer"),
    ("key", "Virtual key"),
    ("user", "User"),
    ("model", "Model"),
    ("provider", "Provider"),
];

const PERIODS: [(&str, &str); 4] = [
    ("", "One sum"),
    ("1d", "Days"),
    ("1w", "Weeks"),
    ("1M", "Months"),
];

/// What the form has sent, as a query of the API.
struct Asked(Vec<(String, String)>);

impl Asked {
    fn new(query: &str) -> Self {
        let pairs = form_urlencoded::parse(query.as_bytes());
        Asked(
            pairs
                .into_owned()
                .filter(|(_, value)| !value.is_empty())
                .collect(),
        )
    }

    fn value(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }

    /// The same without groups, for a chart; `None` for a single period.
    fn series(&self) -> Option<String> {
        let rest = self.0.iter().filter(|(name, _)| name != "group_by");
        let rest = rest
            .map(|(name, value)| format!("{}={}", percent_encoded(name), percent_encoded(value)));
        let rest: Vec<String> = rest.collect();
        let has_periods = !self.value("every").is_empty();
        has_periods.then(|| format!("/usage/summary?{}", rest.join("&")))
    }

    /// The API takes one `group_by` with commas.
    fn path(&self) -> String {
        let groups = self.0.iter().filter(|(name, _)| name == "group_by");
        let groups: Vec<&str> = groups.map(|(_, value)| &**value).collect();
        let groups = if groups.is_empty() {
            "team".to_owned()
        } else {
            groups.join(",")
        };
        let rest = self.0.iter().filter(|(name, _)| name != "group_by");
        let rest = rest
            .map(|(name, value)| format!("&{}={}", percent_encoded(name), percent_encoded(value)));
        format!(
            "/usage/summary?group_by={}{}",
            percent_encoded(&groups),
            rest.collect::<String>()
        )
    }
}

pub(super) async fn show(api: Api, RawQuery(query): RawQuery) -> Result<Page, ApiRefusal> {
    let asked = Asked::new(&query.unwrap_or_default());
    let path = asked.path();
    let report: Report = api.get(&path).await?;
    let series = asked.series();
    let series: Option<Report> = match series {
        Some(path) => Some(api.get(&path).await?),
        None => None,
    };
    let content = html! {
        (form(&asked, &report))
        @if !report.complete { p.problems { "Usage from before the upgrade is still being added." } }
        @if report.has_more || report.data.len() > ROWS_MAX {
            p.problems { "Only the first rows are shown. The sum includes all." }
        }
        p {
            "From " (day_or_time(&report.from)) " until " (day_or_time(&report.to)) " (" (report.timezone) "): "
            strong { (money(report.total.cost_nano_usd)) } " for "
            (count(report.total.requests))
            @if report.total.requests == 1 { " request. " } @else { " requests. " }
            a href=(format!("/api{path}&format=csv")) { "Download as CSV" }
        }
        @if let Some(series) = &series {
            (chart::bars("Cost", series, |totals| (totals.cost_nano_usd as f64, money(totals.cost_nano_usd))))
        }
        (rows(&report))
    };
    Ok(Page::new("Usage", content))
}

/// Shortens an RFC 3339 time to its day if it is midnight.
fn day_or_time(time: &str) -> &str {
    match time.split_once("T00:00:00") {
        Some((day, rest)) if !rest.starts_with('.') => day,
        _ => time,
    }
}

fn form(asked: &Asked, report: &Report) -> Markup {
    let has = |group: &str| report.group_by.iter().any(|known| known == group);
    html! {
        form.filters method="get" {
            fieldset {
                legend { "Group by" }
                @for (group, name) in GROUPS {
                    label { input type="checkbox" name="group_by" value=(group) checked[has(group)]; " " (name) }
                }
            }
            label { "Tag " input name="tag" value=(asked.value("tag")) placeholder="project=search"; }
            label { "From " input type="date" name="from" value=(&report.from[..10]); }
            label { "Before " input type="date" name="to" value=(&report.to[..10]); }
            label { "Time zone " input name="timezone" value=(report.timezone) placeholder="Europe/Berlin"; }
            label {
                "By "
                select name="every" {
                    @for (value, name) in PERIODS {
                        option value=(value) selected[asked.value("every") == value] { (name) }
                    }
                }
            }
            button { "Show" }
        }
    }
}

fn rows(report: &Report) -> Markup {
    let groups = report.group_by.iter().map(|group| {
        let known = GROUPS.iter().find(|(name, _)| name == group);
        known.map_or(group.as_str(), |(_, title)| title)
    });
    let sums = [
        "Requests",
        "Failed",
        "Input tokens",
        "Cached",
        "Output tokens",
        "Cost",
    ];
    let columns: Vec<&str> = ["From"].into_iter().chain(groups).chain(sums).collect();
    let row = |row: &ReportRow| {
        let group = |name: &String| row.group.get(name).cloned().flatten();
        let mut cells = vec![html! { (day_or_time(&row.from)) }];
        cells.extend(report.group_by.iter().map(|name| match group(name) {
            Some(value) => html! { (value) },
            None => html! { span.none { "none" } },
        }));
        let totals = &row.totals;
        cells.extend([
            html! { (count(totals.requests)) },
            html! { (count(totals.failed)) },
            html! { (count(totals.input_tokens + totals.cache_write_tokens)) },
            html! { (count(totals.cache_read_tokens)) },
            html! { (count(totals.output_tokens)) },
            html! { (money(totals.cost_nano_usd)) },
        ]);
        cells
    };
    let rows: Vec<Vec<Markup>> = report.data.iter().take(ROWS_MAX).map(row).collect();
    table("Usage", &columns, &rows)
}
