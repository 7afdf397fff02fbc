//! The sessions of agents by cost, and the page of one session.

use gateway_protocol::percent_encoded;
use http::StatusCode;
use maud::{Markup, Render, html};

use super::api::{Api, ApiRefusal};
use super::chart::{HEIGHT, LABELS_MAX, Scale};
use super::page::{Page, title};
use super::time_range::{self, TimeRange, local_time, local_time_of};
use super::widgets::{empty, facts, filter, link, or_problems, table};
use super::{requests, usage};
use crate::agent_sessions::{SessionDetails, SessionList, SessionTurn, SessionView};
use crate::display::{self, count, counted, money};
use crate::usage_report::Report;

const FILTERS: [&str; 4] = ["team", "person", "key", "model"];

/// The most requests in the chart and the table of a session.
const TURNS_MAX: &str = "300";

/// The id of a session as a link to its page. `key` may be empty.
pub(super) fn linked(api: &Api, id: &str, key: &str) -> Markup {
    html! { a href=(api.url_with("/sessions/one", &["timezone"], &[("id", id), ("key", key)])) { (id) } }
}

/// Says what to change for each of these causes of cache misses.
pub(super) fn remedies<'a>(causes: impl IntoIterator<Item = &'a str>) -> Markup {
    let rows = display::miss_remedies(causes).into_iter();
    table(
        "What to change",
        &["Cause", "Remedy"],
        rows.map(|(cause, remedy)| row![cause, remedy]),
    )
}

pub(super) async fn list(api: Api) -> Result<Page, ApiRefusal> {
    let range = TimeRange::of_page(&api, "week");
    let result = match results(&api, &range).await {
        Err(refusal) if refusal.status == StatusCode::FORBIDDEN => return Err(refusal),
        result => or_problems(result),
    };
    let content = html! {
        form.card.filters {
            (range.fields(&api))
            @for name in FILTERS { (filter(&api, &title(name), name, "text")) }
            button.primary { "Show" }
        }
        (result)
    };
    Ok(api
        .page("Sessions", content)
        .with_actions(range.tabs(&api, "/sessions")))
}

async fn results(api: &Api, range: &TimeRange) -> Result<Markup, ApiRefusal> {
    range.check(api)?;
    let filters = FILTERS.map(|name| (name, api.parameter(name)));
    let by_cause = [&filters[..], &[("group_by", "cache_miss")]].concat();
    let sessions: SessionList = api.get(&range.report_url("/sessions", &filters)).await?;
    let misses: Report = api
        .get(&range.report_url("/usage/summary", &by_cause))
        .await?;
    let causes = misses.data.iter().map(|row| {
        (
            row.value_of("cache_miss"),
            row.totals.requests,
            row.totals.cost_nano_usd,
        )
    });
    let kept = [&FILTERS[..], &time_range::PARAMETERS].concat();
    Ok(html! {
        (usage::coverage(&sessions.coverage))
        p {
            span #range { (time_range::describe(api, &misses.from, &misses.to)) } ": sessions cost "
            strong { (money(sessions.total.cost_nano_usd)) } ", of which cache misses cost " (money(misses.total.cost_nano_usd)) ". "
            @for group in ["team", "person", "model"] {
                @let groups = format!("{group},cache_miss");
                a href=(api.url_with("/usage", &kept, &[("group_by", &groups), ("from", &misses.from), ("to", &misses.to)])) { "Misses by " (group) } " "
            }
        }
        (cause_table(causes))
        (session_table(api, &sessions))
        @if sessions.data.is_empty() {
            (empty(html! { "There was no session. Coding agents name theirs, and other clients can send the header " code { "x-tyr-session" } "." }))
        }
    })
}

fn session_table(api: &Api, sessions: &SessionList) -> Markup {
    let rows = sessions.data.iter().map(|it| {
        row![
            linked(api, &it.id, &it.key),
            owner(api, it),
            link(api, "teams", it.team.as_deref().unwrap_or_default()),
            local_time_of(api, it.first_at.as_deref().unwrap_or_default()),
            count(it.totals.requests),
            it.totals.cached_percent(),
            money(it.totals.cost_nano_usd),
            html! { @if !it.cache_misses.is_empty() { (money(it.miss_nano_usd())) br; small { (it.causes()) } } }
        ]
    });
    let columns = [
        "Session",
        "Key or person",
        "Team",
        "Began",
        "#Requests",
        "#Cached",
        "#Cost",
        "#Cost of misses",
    ];
    let caption = if sessions.has_more {
        "The sessions with the highest cost"
    } else {
        "Highest cost first"
    };
    table(caption, &columns, rows)
}

/// Lists the sessions of several keys that have the same id.
async fn choose_key(api: &Api) -> Result<Page, ApiRefusal> {
    let all_time = [("session", api.parameter("id")), ("from", "1970-01-01")];
    let sessions = api.get(&api.url_with("/sessions", &[], &all_time)).await?;
    Ok(api.page(
        "Several keys have a session with this id",
        session_table(api, &sessions),
    ))
}

fn owner(api: &Api, session: &SessionView) -> Markup {
    match &session.person {
        Some(person) => link(api, "persons", person),
        None => link(api, "virtual-keys", &session.key),
    }
}

/// Renders causes, each with the number and the cost of its misses.
fn cause_table<'a>(causes: impl Iterator<Item = (&'a str, u64, u64)>) -> Markup {
    let rows = causes.map(|(cause, misses, cost)| {
        let remedy = display::miss_remedies([cause]).pop().unwrap_or_default().1;
        row![cause, count(misses), money(cost), remedy]
    });
    table(
        "Cache misses",
        &["Cause", "#Misses", "#Cost", "What to change"],
        rows,
    )
}

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let path = format!("/sessions/{}", percent_encoded(api.parameter("id")));
    let details: SessionDetails = match api
        .get(&api.url_with(&path, &["key", "after"], &[("limit", TURNS_MAX)]))
        .await
    {
        Err(refusal) if refusal.status == StatusCode::CONFLICT => return choose_key(&api).await,
        details => details?,
    };
    let session = &details.session;
    let time = |time: &Option<String>| local_time_of(&api, time.as_deref().unwrap_or_default());
    let causes = session
        .cache_misses
        .iter()
        .map(|it| (&*it.cause, it.misses, it.cost_nano_usd));
    let agents = details
        .agents
        .iter()
        .filter(|_| session.subagents > 0)
        .map(|it| {
            row![
                it.agent.as_deref().unwrap_or("main"),
                count(it.totals.requests),
                it.totals.cached_percent(),
                money(it.totals.cost_nano_usd)
            ]
        });
    let content = html! {
        (usage::coverage(&details.coverage))
        (facts([
            ("Cost", html! { (money(session.totals.cost_nano_usd)) " for " (counted(session.totals.requests, "request")) }),
            ("Cost of cache misses", money(session.miss_nano_usd()).render()),
            ("Cached share", session.totals.cached_percent().render()),
            ("Key or person", owner(&api, session)),
            ("Team", link(&api, "teams", session.team.as_deref().unwrap_or_default())),
            ("User", session.user.as_deref().unwrap_or_default().render()),
            ("First request", time(&session.first_at)),
            ("Last request", time(&session.last_at)),
        ]))
        (chart(&api, &details.data))
        (cause_table(causes))
        (table("Agents", &["Agent", "#Requests", "#Cached", "#Cost"], agents))
        (turns(&api, &details.data))
        @if let Some(next) = &details.next {
            a.button href=(api.url_with("/sessions/one", &["id", "key", "timezone"], &[("after", next)])) { "Later requests" }
        }
    };
    Ok(api.page(format!("Session {}", session.id), content))
}

/// Renders one bar for each request, with the cost of its cache miss on top.
fn chart(api: &Api, turns: &[SessionTurn]) -> Markup {
    let scale = Scale::new(turns.iter().map(|it| it.record.cost.0).max().unwrap_or(0));
    let percent = |turn: f64| format!("{:.3}%", 100.0 * turn / turns.len() as f64);
    html! {
        figure.card {
            figcaption { "Cost of each request" }
            div.plot { svg role="group" aria-label="Cost of each request" width="100%" height=(HEIGHT) {
                (scale.grid(money))
                @for (index, turn) in turns.iter().enumerate() {
                    @let (at, cost) = (index as f64, turn.record.cost.0);
                    @let missed = turn.cache_miss.as_ref().map(|it| it.cost_nano_usd);
                    @let began = api.zone().to_rfc3339(turn.record.started_at);
                    @let tooltip = tooltip(turn, &began);
                    @if index.is_multiple_of(turns.len().div_ceil(LABELS_MAX)) {
                        text x=(percent(at + 0.5)) y=(HEIGHT + 18.0) text-anchor="middle" { (began.get(11..16).unwrap_or_default()) }
                    }
                    a href=(requests::page_url(&turn.record)) aria-label=(tooltip) tabindex=[missed.is_none().then_some(-1)] {
                        rect.hover x=(percent(at)) width=(percent(1.0)) height=(HEIGHT) data-tooltip=(tooltip) {}
                        @let color = if turn.record.agent.is_some() { "series-1" } else { "series-0" };
                        @for (color, size) in [(color, Some(cost)), ("failures", missed)] {
                            @if let Some(size) = size {
                                rect class=(color) x=(percent(at + 0.12)) width=(percent(0.76)) y=(scale.y(cost))
                                    height=((scale.y(cost.saturating_sub(size)) - scale.y(cost)).max(1.0)) data-tooltip=(tooltip) {}
                            }
                        }
                    }
                }
            } }
            ul.legend { li.series-0 { "main agent" } li.series-1 { "subagents" } li.failures { "cache miss" } }
        }
    }
}

fn tooltip(turn: &SessionTurn, began: &str) -> String {
    let miss = turn.miss_cause().zip(turn.cache_miss.as_ref());
    let miss =
        miss.map(|(cause, miss)| format!("\ncache miss, {cause}: {}", money(miss.cost_nano_usd)));
    format!(
        "{}\ncost: {}{}",
        display::time(began),
        money(turn.record.cost.0),
        miss.unwrap_or_default()
    )
}

fn turns(api: &Api, turns: &[SessionTurn]) -> Markup {
    let rows = turns.iter().map(|turn| {
        let record = &turn.record;
        row![
            html! { a href=(requests::page_url(record)) { (local_time(api, record.started_at)) } },
            record.agent.as_deref().unwrap_or("main"),
            html! { (display::model(record)) br; small { (display::account(record)) } },
            count(record.usage.prompt()),
            count(record.usage.cache_read),
            money(record.cost.0),
            html! { @if let Some((cause, miss)) = turn.miss_cause().zip(turn.cache_miss.as_ref()) {
                span.badge.bad { (cause) } " " (money(miss.cost_nano_usd))
            } }
        ]
    });
    table(
        "Requests, oldest first",
        &[
            "Began",
            "Agent",
            "Model",
            "#Prompt",
            "#Cached",
            "#Cost",
            "Cache miss",
        ],
        rows,
    )
}
