//! The overview: what needs attention, and requests, cost and latency.

use axum::response::{IntoResponse, Redirect, Response};
use gateway_proxy::limit_status::LimitStanding;
use maud::{Markup, html};
use policy::Timestamp;

use super::api::{Api, ApiRefusal, Listed};
use super::chart::{self, Chart, Series};
use super::widgets::{empty, link, live, or_problems, table};
use super::{banner, limits, usage};
use crate::display::{self, count, money};
use crate::requests::{LatencyReport, PeriodLatency};
use crate::status::Status;
use crate::usage_report::{Report, STEP_MS};

const HOUR: u64 = 3_600_000;

#[derive(Clone, Copy)]
struct TimeRange {
    name: &'static str,
    periods: u64,
    period_ms: u64,
}

const RANGES: [TimeRange; 4] = [
    TimeRange {
        name: "hour",
        periods: 12,
        period_ms: STEP_MS,
    },
    TimeRange {
        name: "day",
        periods: 24,
        period_ms: HOUR,
    },
    TimeRange {
        name: "week",
        periods: 7,
        period_ms: 24 * HOUR,
    },
    TimeRange {
        name: "month",
        periods: 30,
        period_ms: 24 * HOUR,
    },
];

pub(super) async fn show(api: Api) -> Result<Response, ApiRefusal> {
    if api.me.is_only_key_holder() {
        return Ok(Redirect::to("/me").into_response());
    }
    // The page refreshes often, and the store has the sums of a team only for whole days.
    let ranges = &RANGES[if api.me.may_everywhere("usage:read") {
        0
    } else {
        2
    }..];
    let range = *ranges
        .iter()
        .find(|it| it.name == api.parameter("range"))
        .unwrap_or(&ranges[1]);
    let status: Status = api.get("/status").await?;
    let content = html! {
        (banner::render(&api, &status))
        @if api.me.may("usage:read") { (or_problems(traffic(&api, &status, range).await)) }
        @else { (empty("Your role does not include usage. The menu has the pages that you may open.")) }
        @if api.me.may("limits:read") { (or_problems(fullest_limits(&api).await)) }
    };
    let tabs = html! {
        nav.tabs aria-label="Time range" {
            @for it in ranges { a href={ "/?range=" (it.name) } aria-current=[(it.name == range.name).then_some("page")] { "Last " (it.name) } }
        }
    };
    Ok(api
        .page("Overview", live("overview", 5, &content))
        .with_actions(tabs)
        .into_response())
}

async fn traffic(api: &Api, status: &Status, range: TimeRange) -> Result<Markup, ApiRefusal> {
    let to = Timestamp(api.now.0.next_multiple_of(range.period_ms));
    let from = Timestamp(to.0.saturating_sub(range.periods * range.period_ms));
    let (times, every) = (
        format!("from={from}&to={to}"),
        format!("{}m", range.period_ms / 60_000),
    );
    let models: Report = api
        .read_stored(
            status,
            &format!("/usage/summary?{times}&group_by=provider,model&limit=20"),
        )
        .await?;
    if models.data.is_empty() {
        return Ok(empty(html! {
            "There were no requests in the last " (range.name) ". "
            @if api.me.may("virtual-keys:update") { a href="/playground" { "Send one from the playground." } }
        }));
    }
    let series: Report = api
        .get(&format!(
            "/usage/summary?{times}&every={every}&group_by=model"
        ))
        .await?;
    let periods = &chart::periods(&series, &every);
    let outcomes = vec![
        Series::sum("served", &series, periods, |it| {
            it.totals.requests - it.totals.failed
        }),
        Series::sum("failed", &series, periods, |it| it.totals.failed),
    ];
    let requests = Chart {
        title: "Requests (UTC)",
        periods,
        series: outcomes,
        format: count,
        is_stacked: true,
    };
    let latency = api
        .get::<LatencyReport>(&format!("/usage/latency?{times}&every={every}"))
        .await;
    let rows = models.data.iter().map(|it| {
        let group = |name: &str| it.group.get(name).cloned().flatten().unwrap_or_default();
        let first_byte = it
            .totals
            .mean_first_byte_ms
            .map(display::duration)
            .unwrap_or_default();
        row![
            link(api, "providers", &group("provider")),
            group("model"),
            count(it.totals.requests),
            count(it.totals.failed),
            first_byte,
            money(it.totals.cost_nano_usd)
        ]
    });
    Ok(html! {
        (usage::gaps(&models))
        (usage::tiles(&models.total))
        div.charts {
            (requests.render())
            (chart::cost("Cost by model", &series, periods))
            @if let Ok(latency) = &latency {
                (percentiles("Time to first token of streams", periods, latency, |period| period.first_token_ms))
                (percentiles("Duration", periods, latency, |it| it.duration_ms))
            }
        }
        (table("By provider and model", &["Provider", "Model", "#Requests", "#Failed", "#Mean first byte", "#Cost"], rows))
    })
}

fn percentiles(
    title: &str,
    periods: &[String],
    latency: &LatencyReport,
    of: fn(&PeriodLatency) -> Option<[u64; 3]>,
) -> Markup {
    let series = ["median", "p95", "p99"]
        .into_iter()
        .enumerate()
        .map(|(index, name)| Series {
            name: name.to_owned(),
            values: latency.data.iter().map(|it| Some(of(it)?[index])).collect(),
        });
    Chart {
        title,
        periods,
        series: series.collect(),
        format: display::duration,
        is_stacked: false,
    }
    .render()
}

async fn fullest_limits(api: &Api) -> Result<Markup, ApiRefusal> {
    let Listed { mut data, next } = api
        .get::<Listed<LimitStanding>>("/limits?limit=1000")
        .await?;
    data.retain(|it| display::percent_used(it) >= 50 || display::runs_out(it, api.now).is_some());
    data.sort_by_key(|it| std::cmp::Reverse(display::percent_used(it)));
    data.truncate(10);
    Ok(html! {
        (limits::table(api, "Limits to watch", &data))
        @if next.is_some() { p.quiet { "Only the first 1000 limits are checked here. " a href="/limits" { "See all limits." } } }
    })
}
