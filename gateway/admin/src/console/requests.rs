//! The request finder, and the page of one request.

use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use cluster_store::{AttemptDetails, EndReason, Phase, UsageRecord};
use gateway_protocol::percent_encoded;
use gateway_proxy::content_log::LoggedContent;
use http::StatusCode;
use maud::{Markup, Render, html};
use policy::Timestamp;
use serde_json::Value;

use super::api::{Api, ApiRefusal, Listed};
use super::limits;
use super::page::{Page, title};
use super::time_range::{self, TimeRange, local_time};
use super::widgets::{badge, empty, facts, filter, link, or_problems, select, table};
use crate::client::url;
use crate::display::{self, count, duration, money};

const FILTERS: [&str; 15] = [
    "id",
    "outcome",
    "key",
    "team",
    "user",
    "model",
    "provider",
    "customer",
    "tag",
    "site",
    "session",
    "cause",
    "min_duration_ms",
    "min_attempts",
    "order",
];
const OUTCOMES: [(&str, &str); 6] = [
    ("", "Any"),
    ("succeeded", "Succeeded"),
    ("failed", "Failed"),
    ("rejected", "Rejected by the provider"),
    ("refused", "Refused"),
    ("cancelled", "Cancelled"),
];

const ORDERS: [(&str, &str); 2] = [("", "Newest first"), ("slowest", "Slowest first")];

pub(super) fn page_url(record: &UsageRecord) -> String {
    format!("/requests/{}", percent_encoded(&record.request_id))
}

pub(super) async fn list(api: Api) -> Result<Response, ApiRefusal> {
    let range = TimeRange::of_page(&api, "");
    let more = [
        ("from", &*range.from),
        ("to", &range.to),
        ("after", api.parameter("after")),
        ("limit", "50"),
    ];
    let found = api
        .get::<Listed<UsageRecord>>(&api.url_with("/requests", &FILTERS, &more))
        .await;
    let result = match found.and_then(|page| range.check(&api).map(|()| page)) {
        Ok(page) if page.data.len() == 1 && !api.parameter("id").is_empty() => {
            return Ok(Redirect::to(&page_url(&page.data[0])).into_response());
        }
        Err(refusal) if refusal.status == StatusCode::FORBIDDEN => return Err(refusal),
        result => result.map(|page| results(&api, &page)),
    };
    let content = html! {
        form.card.filters {
            label.wide { "Request id" input type="search" name="id" value=(api.parameter("id")) placeholder="of Tyr, client or provider"; }
            label { "Outcome" (select("outcome", api.parameter("outcome"), OUTCOMES)) }
            label { "Cause" input name="cause" value=(api.parameter("cause")) placeholder="such as budget"; }
            (range.fields(&api))
            @for name in ["key", "team", "user", "model", "provider"] { (filter(&api, &title(name), name, "text")) }
            @if super::sites::is_filterable(&api) { (filter(&api, "Site", "site", "text")) }
            @for name in ["customer", "tag", "session"] { @if !api.parameter(name).is_empty() { (filter(&api, &title(name), name, "text")) } }
            (filter(&api, "Slower than (ms)", "min_duration_ms", "number"))
            (filter(&api, "Attempts (at least)", "min_attempts", "number"))
            label { "Order" (select("order", api.parameter("order"), ORDERS)) }
            button.primary { "Find" }
        }
        p { span #range { (time_range::describe(&api, &range.from, &range.to)) } ". " span.quiet { "Of refused requests, the list has a sample of the last 7 days." } }
        (or_problems(result))
    };
    Ok(api
        .page("Requests", content)
        .with_actions(range.tabs(&api, "/requests"))
        .into_response())
}

/// The provider that served or was tried last, and the attempts that failed before.
fn route(api: &Api, record: &UsageRecord) -> Markup {
    let provider = record.provider.as_deref().unwrap_or_default();
    let attempts = record
        .details
        .as_ref()
        .map_or(&[][..], |details| &details.attempts);
    let earlier = &attempts[..attempts.len().saturating_sub(1)];
    let is_failover = attempts
        .windows(2)
        .any(|pair| pair[0].provider != pair[1].provider || pair[0].model != pair[1].model);
    let mut failures = Vec::from_iter(earlier.iter().map(|attempt| {
        format!(
            "{}: {}",
            attempt.provider,
            display::attempt_outcome(attempt).replace('_', " ")
        )
    }));
    failures.dedup();
    html! {
        (link(api, "providers", provider))
        @if let Some(model) = record.model_served.as_ref().filter(|model| **model != record.model_requested) { "/" (model) }
        @if !failures.is_empty() {
            br; span.badge.warn { @if is_failover { "failover" } @else { "retried" } } " " small { "after " (failures.join(", ")) }
        }
    }
}

/// The outcome of a request, with the limit or the guardrails that refused it.
fn outcome_with_cause(api: &Api, record: &UsageRecord) -> Markup {
    let refusal = record
        .details
        .as_ref()
        .filter(|_| record.end == EndReason::Refused);
    let clamped = record.details.as_ref().and_then(|it| it.clamped.as_ref());
    html! {
        (badge(record.outcome().as_str())) " "
        @if clamped.is_some_and(|clamped| clamped.is_cut) { span.badge.warn { "cut by a limit" } " " }
        small {
            (display::cause(record))
            @if let Some(limit) = record.refusing_limit() { br; (limits::linked(api, &limit.id)) }
            @else if let Some(details) = refusal { @for finding in &details.guardrails { br; (finding) } }
        }
    }
}

fn results(api: &Api, page: &Listed<UsageRecord>) -> Markup {
    let rows = page.data.iter().map(|record| {
        row![
            html! { a href=(api.url_with(&page_url(record), &["timezone"], &[])) { (local_time(api, record.started_at)) } },
            outcome_with_cause(api, record),
            link(api, "virtual-keys", &record.key),
            link(api, "teams", record.team.as_deref().unwrap_or_default()),
            record.model_requested,
            route(api, record),
            count(record.usage.total()),
            duration(record.duration_ms),
            money(record.cost.0)
        ]
    });
    let kept = [&FILTERS[..], &time_range::PARAMETERS].concat();
    let older = page
        .next
        .as_deref()
        .map(|next| api.url_with("/requests", &kept, &[("after", next)]));
    let caption = if api.parameter("order") == ORDERS[1].0 {
        ORDERS[1].1
    } else {
        ORDERS[0].1
    };
    let next = page.next.as_deref().filter(|_| caption == ORDERS[1].1);
    let searched_since = next.and_then(|id| cluster_store::time_of_request_id(id.get(..36)?));
    html! {
        @if let Some(since) = searched_since {
            p.notice { "These are the slowest requests since " (super::time_range::local_time(api, since)) ". The range has older ones, which may be slower." }
        }
        (table(caption, &["Began", "Outcome", "Key", "Team", "Model", "Provider", "#Tokens", "#Duration", "#Cost"], rows))
        @match (older, page.data.is_empty()) {
            (Some(older), false) => { a.button href=(older) { "Older requests" } }
            (Some(older), true) => { (empty(html! { "No match yet. A key, team or time range speeds this up. " a data-continue href=(older) { "Search older requests" } })) }
            (None, true) => { (no_match(api, api.parameter("id"))) }
            (None, false) => {}
        }
    }
}

/// Explains why a search found nothing. A Tyr request id begins with its time, so the text can link to the
/// sampled refusals of that second.
fn no_match(api: &Api, id: &str) -> Markup {
    let second =
        cluster_store::time_of_request_id(id.trim()).map(|at| Timestamp(at.0 - at.0 % 1_000));
    empty(html! {
        "No request matches. A request appears about a second after its end."
        @if !id.is_empty() { " If Tyr has refused it, it may never appear, because only a sample of the refusals is kept." }
        @if let Some(from) = second {
            @let [start, end] = [from, Timestamp(from.0 + 1_000)].map(Timestamp::to_rfc3339);
            " This one began at " (local_time(api, from)) ". "
            a href=(url("/requests", [("outcome", "refused"), ("from", &start), ("to", &end)])) { "Show the refusals of that second" }
        }
    })
}

pub(super) async fn show(
    api: Api,
    Path(id): Path<String>,
) -> Result<(StatusCode, Page), ApiRefusal> {
    let page: Listed<UsageRecord> = api
        .get(&url("/requests", [("id", &*id), ("limit", "1")]))
        .await?;
    let Some(record) = page.data.first() else {
        let page = api.page("No request has this id", no_match(&api, &id));
        return Ok((StatusCode::NOT_FOUND, page));
    };
    let usage = serde_json::json!(record)["usage"].take();
    let tokens = usage
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, it)| **it != 0);
    let messages = logged_content(&api, record).await;
    let content = html! {
        div #request { (summary(&api, record)) (timeline(&api, record)) }
        (messages)
        (table("Tokens and units", &["Kind", "#Number"], tokens.map(|(kind, it)| row![title(kind), count(it.as_u64().unwrap_or(0))])))
    };
    Ok((
        StatusCode::OK,
        api.page(format!("Request {}", record.request_id), content),
    ))
}

/// Renders the logged content of a request. It is read only after a click, because each read is audited.
async fn logged_content(api: &Api, record: &UsageRecord) -> Markup {
    if !api.me.may("content:read") || !record.details.as_ref().is_some_and(|it| it.has_content) {
        return html! {};
    }
    if api.parameter("content").is_empty() {
        return html! { p { a.button href={ (page_url(record)) "?content=1#said" } { "Show the content" } " " small { "This is recorded in the audit log." } } };
    }
    let part = |part: &Value| {
        let value = ["content", "arguments", "response"]
            .iter()
            .find_map(|field| part.get(field));
        html! {
            @if part["type"] != "text" {
                small { (title(part["type"].as_str().unwrap_or_default())) " " (part["name"].as_str().unwrap_or_default()) }
            }
            @match value {
                Some(Value::String(text)) => pre { (text) },
                Some(other) => pre { (format!("{other:#}")) },
                None => {},
            }
        }
    };
    let content = api
        .get::<LoggedContent>(&format!("{}/content", page_url(record)))
        .await;
    or_problems(content.map(|content| html! {
        div #said {
            @for (heading, messages) in [("Request", &content.input), ("Response", &content.output)] {
                (table(heading, &["Role", "Content"], messages.iter().map(|it| row![it.role, html! { @for one in &it.parts { (part(one)) } }])))
            }
        }
    }))
}

fn summary(api: &Api, record: &UsageRecord) -> Markup {
    let details = record.details.clone().unwrap_or_default();
    let text = |text: &Option<String>| text.as_deref().unwrap_or_default().render();
    let linked = |kind, name: &Option<String>| link(api, kind, name.as_deref().unwrap_or_default());
    let limit = html! { @if let Some(it) = &details.limit { (limits::linked(api, &it.id)) } };
    let clamped = html! { @if let Some(clamped) = &details.clamped {
        "to " (count(clamped.max_tokens)) " tokens by " (limits::linked(api, &clamped.limit))
        @if clamped.is_cut { ". The response reached this bound, and ended early." }
    } };
    let is_estimate = record.basis == cluster_store::Basis::PartialEstimate;
    facts([
        (
            "Outcome",
            html! { (badge(record.outcome().as_str())) " " (record.status) },
        ),
        ("Cause", display::cause(record).render()),
        ("Refused by", limit),
        ("Output lowered", clamped),
        ("Guardrails", details.guardrails.join("; ").render()),
        (
            "Saved by the cache",
            text(&details.saved_nano_usd.map(money)),
        ),
        (
            "Cost",
            html! { (money(record.cost.0)) @if is_estimate { " (estimated)" } },
        ),
        ("First byte", text(&record.first_byte_ms.map(duration))),
        ("First token", text(&details.first_token_ms.map(duration))),
        ("Duration", duration(record.duration_ms).render()),
        (
            "Began",
            html! { (local_time(api, record.started_at)) " " small { (api.zone().name()) } },
        ),
        ("Node", text(&details.node)),
        ("Virtual key", link(api, "virtual-keys", &record.key)),
        ("Team", linked("teams", &record.team)),
        ("Customer", linked("customers", &record.customer)),
        ("User", text(&record.user)),
        (
            "Session",
            html! { @if let Some(id) = &record.session { (super::sessions::linked(api, id, &record.key)) } },
        ),
        ("Subagent", text(&record.agent)),
        (
            "Endpoint",
            html! { (record.endpoint) @if record.stream { ", streamed" } },
        ),
        ("Requested model", record.model_requested.render()),
        ("Routing rule", linked("routing-rules", &record.rule)),
        ("Client's id", text(&details.client_request_id)),
        ("Provider's id", text(&record.upstream_request_id)),
        (
            "Tags",
            html! { @for (name, value) in &record.tags { (name) "=" (value) " " } },
        ),
    ])
}

fn timeline(api: &Api, record: &UsageRecord) -> Markup {
    let bar = |from: u64, length: u64, color: &str| {
        let percent = |it: u64| it as f64 * 99.0 / record.duration_ms.max(1) as f64;
        html! { svg.span.(color) aria-hidden="true" { rect x={ (percent(from)) "%" } width={ (percent(length) + 1.0) "%" } height="100%" rx="2" {} } }
    };
    let steps = display::steps(record).into_iter().map(|step| {
        let (name, result, color) = match &step.attempt {
            Some(attempt) => {
                let outcome = display::attempt_outcome(attempt);
                (
                    html! { (link(api, "providers", &attempt.provider)) "/" (attempt.model) " " small { "key " (attempt.credential) } },
                    html! { (badge(outcome)) " " small { (attempt.error.as_deref().unwrap_or_default()) } },
                    if outcome == AttemptDetails::ANSWERED { "series-0" } else { "failures" },
                )
            }
            None => {
                let color = if step.phase == Phase::Generation { "series-1" } else { "series-2" };
                (display::phase(step.phase).render(), html! {}, color)
            }
        };
        row![name, result, duration(step.ms), bar(step.began_ms, step.ms, color)]
    });
    let skipped = record.details.iter().flat_map(|details| &details.skipped);
    html! {
        (table("Timeline", &["Step", "Result", "#Time", "When"], steps))
        (table("Skipped choices", &["Choice", "Why"], skipped.map(|it| row![it.choice, it.why])))
    }
}
