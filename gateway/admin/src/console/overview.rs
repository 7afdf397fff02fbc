//! The overview: requests, errors, latency and spending, and what needs attention.

use axum::extract::Query;
use gateway_proxy::limit_status::LimitStanding;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use super::chart;
use super::page::{self, Page, count, live, millis, money, table};
use crate::usage_report::{Report, ReportTotals, STEP_MS};

/// Name, length in milliseconds and length of the periods.
const RANGES: [(&str, u64, &str); 4] = [
    ("hour", 3_600_000, "5m"),
    ("day", 86_400_000, "1h"),
    ("week", 7 * 86_400_000, "6h"),
    ("month", 30 * 86_400_000, "1d"),
];

/// Most limits that the page looks at.
const LIMITS: usize = 1_000;

/// Limits are shown from this part of their amount on.
const NEAR: f64 = 0.5;

#[derive(Deserialize)]
pub(super) struct OverviewQuery {
    range: Option<String>,
}

#[derive(Deserialize)]
struct LimitPage {
    data: Vec<LimitStanding>,
    next: Option<String>,
}

pub(super) async fn show(api: Api, Query(query): Query<OverviewQuery>) -> Result<Page, ApiRefusal> {
    let asked = query.range.as_deref().unwrap_or("day");
    let (name, length, every) = RANGES
        .into_iter()
        .find(|range| range.0 == asked)
        .unwrap_or(RANGES[1]);
    // The page refreshes often, and the store has sums for whole steps.
    let from = policy::Timestamp(api.now.0.saturating_sub(length) / STEP_MS * STEP_MS);
    let to = policy::Timestamp(api.now.0.next_multiple_of(STEP_MS));
    let path = format!("/usage/summary?from={from}&to={to}");
    let series: Report = api.get(&format!("{path}&every={every}")).await?;
    let models: Report = api
        .get(&format!("{path}&group_by=provider,model&limit=20"))
        .await?;
    let problems = problems(&api).await?;
    let limits: LimitPage = api.get(&format!("/limits?limit={LIMITS}")).await?;
    let content = html! {
        nav.tabs aria-label="Time range" {
            @for (range, ..) in RANGES {
                a href=(format!("/?range={range}")) aria-current=[(range == name).then_some("page")] {
                    "Last " (range)
                }
            }
        }
        (live("overview", 5, &html! {
            (attention(&problems))
            (tiles(&series.total))
            div.charts {
                (chart::bars("Requests", &series, |totals| (totals.requests as f64, count(totals.requests))))
                (chart::bars("Failed", &series, |totals| (totals.failed as f64, count(totals.failed))))
                (chart::bars("Cost", &series, |totals| (totals.cost_nano_usd as f64, money(totals.cost_nano_usd))))
                (chart::bars("Time to first byte", &series, |totals| {
                    let mean = totals.mean_first_byte_ms.map(|mean| mean as f64);
                    (mean.unwrap_or_default(), millis(mean))
                }))
            }
            (by_model(&models))
            (page::limits("Limits that are half used", &near_end(limits.data)))
            @if limits.next.is_some() { p { "Only the first " (LIMITS) " limits were checked." } }
        }))
    };
    Ok(Page::new("Overview", content))
}

/// The ten limits that are closest to their end.
fn near_end(limits: Vec<LimitStanding>) -> Vec<LimitStanding> {
    let part =
        |limit: &LimitStanding| page::number(limit.used()) / page::number(limit.limit()).max(1e-9);
    let mut near: Vec<LimitStanding> = limits
        .into_iter()
        .filter(|limit| part(limit) >= NEAR)
        .collect();
    near.sort_by(|one, other| part(other).total_cmp(&part(one)));
    near.truncate(10);
    near
}

fn tiles(total: &ReportTotals) -> Markup {
    let failed = match total.requests {
        0 => 0.0,
        requests => total.failed as f64 * 100.0 / requests as f64,
    };
    let mean = |mean: Option<u64>| millis(mean.map(|mean| mean as f64));
    let tiles = [
        ("Requests", count(total.requests)),
        ("Failed", format!("{failed:.2} %")),
        ("Cost", money(total.cost_nano_usd)),
        ("Mean duration", mean(total.mean_duration_ms)),
        ("Mean time to first byte", mean(total.mean_first_byte_ms)),
        (
            "Tokens",
            count(
                total.input_tokens
                    + total.cache_read_tokens
                    + total.cache_write_tokens
                    + total.output_tokens,
            ),
        ),
    ];
    html! { dl.tiles { @for (name, value) in tiles { div { dt { (name) } dd { (value) } } } } }
}

fn by_model(models: &Report) -> Markup {
    let rows: Vec<Vec<Markup>> = models
        .data
        .iter()
        .map(|row| {
            let group = |name: &str| row.group.get(name).cloned().flatten().unwrap_or_default();
            let totals = &row.totals;
            let mean = |mean: Option<u64>| millis(mean.map(|mean| mean as f64));
            vec![
                html! { (group("provider")) },
                html! { (group("model")) },
                html! { (count(totals.requests)) },
                html! { (count(totals.failed)) },
                html! { (mean(totals.mean_first_byte_ms)) },
                html! { (money(totals.cost_nano_usd)) },
            ]
        })
        .collect();
    let columns = [
        "Provider",
        "Model",
        "Requests",
        "Failed",
        "First byte",
        "Cost",
    ];
    table("By provider and model", &columns, &rows)
}

/// What is degraded, and what to do about it.
async fn problems(api: &Api) -> Result<Vec<(String, String)>, ApiRefusal> {
    let cluster: Value = api.get("/cluster").await?;
    let health: Value = api.get("/health/providers").await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let details = cluster["detail"].as_array().into_iter().flatten();
    let mut problems: Vec<(String, String)> = details
        .map(|detail| {
            let nodes = detail["nodes"].as_array().into_iter().flatten();
            let nodes: Vec<String> = nodes.map(text).collect();
            let what = format!("{} {}", text(&detail["reason"]), nodes.join(", "));
            (what, text(&detail["message"]))
        })
        .collect();
    for provider in health["providers"].as_array().into_iter().flatten() {
        for (kind, name) in [("endpoints", "base_url"), ("keys", "name")] {
            for part in provider[kind].as_array().into_iter().flatten() {
                let state = text(&part["state"]);
                if state == "healthy" {
                    continue;
                }
                let what = format!("{} {}", text(&provider["name"]), text(&part[name]));
                problems.push((what, format!("{state}: {}", advice(&text(&part["reason"])))));
            }
        }
    }
    Ok(problems)
}

fn advice(reason: &str) -> &'static str {
    match reason {
        "rate_limit" => {
            "the provider's rate limit is nearly used up. Add a key, or a provider to the model"
        }
        "latency" => "it is slower than usual. Requests go elsewhere where they can",
        "health_check" => "it fails its health check. Check the address and the network",
        "cooldown" => "requests avoid it for now. The log has the provider's response",
        _ => "many of its requests fail. The log has the provider's responses",
    }
}

fn attention(problems: &[(String, String)]) -> Markup {
    html! {
        @if problems.is_empty() { p.fine { "Everything works." } } @else {
            section.problems aria-label="What needs attention" {
                h2 { "Needs attention" }
                ul { @for (what, advice) in problems { li { strong { (what) } " – " (advice) } } }
            }
        }
    }
}
