//! The request finder, and the page of one request.

use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use cluster::UsageRecord;
use gateway_protocol::percent_encoded;
use gateway_proxy::content_log::LoggedContent;
use http::StatusCode;
use maud::{Markup, Render, html};
use serde_json::Value;

use super::api::{Api, ApiRefusal, Listed};
use super::limits;
use super::page::{Page, title};
use super::widgets::{badge, empty, facts, filter, link, or_problems, select, table, time};
use crate::client::url;
use crate::display::{self, count, duration, money, outcome};

const FILTERS: [&str; 8] = [
    "id",
    "outcome",
    "key",
    "team",
    "user",
    "model",
    "min_duration_ms",
    "min_attempts",
];
const OUTCOMES: [(&str, &str); 5] = [
    ("", "Any"),
    ("succeeded", "Succeeded"),
    ("failed", "Failed"),
    ("refused", "Refused"),
    ("cancelled", "Cancelled"),
];

fn page_url(record: &UsageRecord) -> String {
    format!("/requests/{}", percent_encoded(&record.request_id))
}

pub(super) async fn list(api: Api) -> Result<Response, ApiRefusal> {
    // The field of a browser has neither seconds nor a zone.
    let [from, to] = ["from", "to"].map(|name| match api.parameter(name) {
        time if time.len() == 16 => format!("{time}:00Z"),
        other => other.to_owned(),
    });
    let more = [
        ("from", &*from),
        ("to", &to),
        ("after", api.parameter("after")),
        ("limit", "50"),
    ];
    let result = match api
        .get::<Listed<UsageRecord>>(&api.url_with("/requests", &FILTERS, &more))
        .await
    {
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
            (filter(&api, "From (UTC)", "from", "datetime-local")) (filter(&api, "Before (UTC)", "to", "datetime-local"))
            @for name in ["key", "team", "user", "model"] { (filter(&api, &title(name), name, "text")) }
            (filter(&api, "Slower than (ms)", "min_duration_ms", "number"))
            (filter(&api, "Attempts (at least)", "min_attempts", "number"))
            button.primary { "Find" }
        }
        (or_problems(result))
    };
    Ok(api.page("Requests", content).into_response())
}

fn results(api: &Api, page: &Listed<UsageRecord>) -> Markup {
    let rows = page.data.iter().map(|it| {
        let began = html! { a href=(page_url(it)) { (time(&it.started_at.to_rfc3339())) } };
        let outcome = html! { (badge(outcome(it.end))) " " small { (display::cause(it)) } };
        row![
            began,
            outcome,
            link(api, "virtual-keys", &it.key),
            link(api, "teams", it.team.as_deref().unwrap_or_default()),
            it.model_requested,
            count(it.usage.total()),
            duration(it.duration_ms),
            money(it.cost.0)
        ]
    });
    let older = page.next.as_deref().map(|next| {
        api.url_with(
            "/requests",
            &FILTERS,
            &[
                ("from", api.parameter("from")),
                ("to", api.parameter("to")),
                ("after", next),
            ],
        )
    });
    html! {
        (table("Newest first", &["Began (UTC)", "Outcome", "Key", "Team", "Model", "#Tokens", "#Duration", "#Cost"], rows))
        @match (older, page.data.is_empty()) {
            (Some(older), false) => { a.button href=(older) { "Older requests" } }
            (Some(older), true) => { (empty(html! { "No match yet. A key, team or time range speeds this up. " a data-continue href=(older) { "Search older requests" } })) }
            (None, true) => { (empty("No request matches. A request appears about a second after its end, and refusals are sampled.")) }
            (None, false) => {}
        }
    }
}

pub(super) async fn show(api: Api, Path(id): Path<String>) -> Result<Page, ApiRefusal> {
    let page: Listed<UsageRecord> = api
        .get(&url("/requests", [("id", &*id), ("limit", "1")]))
        .await?;
    let unknown = || {
        api.refusal(
            StatusCode::NOT_FOUND,
            vec!["No request has this id.".to_owned()],
        )
    };
    let record = page.data.first().ok_or_else(unknown)?;
    let usage = serde_json::json!(record)["usage"].take();
    let tokens = usage
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, it)| **it != 0);
    let said = said(&api, record).await;
    let content = html! {
        div #request { (summary(&api, record)) (timeline(&api, record)) }
        (said)
        (table("Tokens and units", &["Kind", "#Number"], tokens.map(|(kind, it)| row![title(kind), count(it.as_u64().unwrap_or(0))])))
    };
    Ok(api.page(format!("Request {}", record.request_id), content))
}

/// The content is read only on request, because each read is audited.
async fn said(api: &Api, record: &UsageRecord) -> Markup {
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
    let limit = html! { @if let Some(it) = &details.limit { (limits::owner(api, &it.id)) ": " (limits::name(&it.id)) } };
    let is_estimate = record.basis == cluster::Basis::PartialEstimate;
    facts([
        (
            "Outcome",
            html! { (badge(outcome(record.end))) " " (record.status) },
        ),
        ("Cause", display::cause(record).render()),
        ("Refused by", limit),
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
        ("Began (UTC)", time(&record.started_at.to_rfc3339())),
        ("Node", text(&details.node)),
        ("Virtual key", link(api, "virtual-keys", &record.key)),
        ("Team", linked("teams", &record.team)),
        ("Customer", linked("customers", &record.customer)),
        ("User", text(&record.user)),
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
    let target = |provider: &str, model: &str, key: &str| html! { (link(api, "providers", provider)) "/" (model) " " small { "key " (key) } };
    let (mut rows, mut end) = (Vec::new(), 0);
    for it in record.details.iter().flat_map(|it| &it.attempts) {
        let began = it.began_ms.unwrap_or(end);
        end = began + it.duration_ms;
        let result = html! { (badge(display::attempt_outcome(it))) " " small { (it.error.as_deref().unwrap_or_default()) } };
        let color = if display::attempt_outcome(it) == "answered" {
            "series-0"
        } else {
            "failures"
        };
        rows.push(row![
            target(&it.provider, &it.model, &it.credential),
            result,
            duration(it.duration_ms),
            bar(began, it.duration_ms, color)
        ]);
    }
    // A record lists its attempts only if one has failed.
    if let (true, Some(provider), Some(model)) =
        (rows.is_empty(), &record.provider, &record.model_served)
    {
        let waited = record.first_byte_ms.unwrap_or(record.duration_ms);
        end = waited;
        let result = if record.status == 200 {
            "answered"
        } else {
            outcome(record.end)
        };
        rows.push(row![
            target(
                provider,
                model,
                record.credential.as_deref().unwrap_or_default()
            ),
            badge(result),
            duration(waited),
            bar(0, waited, "series-0")
        ]);
    }
    let first_token = record
        .details
        .as_ref()
        .and_then(|details| details.first_token_ms);
    if let Some(token) = first_token.filter(|token| *token > end) {
        rows.push(row![
            "Wait for the first token",
            "",
            duration(token - end),
            bar(end, token - end, "series-2")
        ]);
    }
    if let Some(first) = first_token.or(record.first_byte_ms) {
        let length = record.duration_ms.saturating_sub(first);
        rows.push(row![
            "Response to the client",
            badge(outcome(record.end)),
            duration(length),
            bar(first, length, "series-1")
        ]);
    }
    table("Attempts", &["Step", "Result", "#Time", "Timeline"], rows)
}
