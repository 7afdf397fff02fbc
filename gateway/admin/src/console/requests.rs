//! Single requests: what happened, and what each part cost.

use axum::extract::{Path, Query};
use gateway_protocol::percent_encoded;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use super::page::{Page, count, millis, money, table, time};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RequestQuery {
    key: String,
    after: String,
}

#[derive(Deserialize)]
struct RecordPage {
    data: Vec<Value>,
    next: Option<String>,
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "–".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn started(record: &Value) -> Markup {
    time(&policy::Timestamp(number(&record["started_at_ms"])).to_rfc3339())
}

pub(super) async fn list(api: Api, Query(query): Query<RequestQuery>) -> Result<Page, ApiRefusal> {
    let mut path = "/usage?limit=50".to_owned();
    for (name, value) in [("key", &query.key), ("after", &query.after)] {
        if !value.is_empty() {
            path.push_str(&format!("&{name}={}", percent_encoded(value)));
        }
    }
    let page: RecordPage = api.get(&path).await?;
    let row = |record: &Value| {
        let id = text(&record["request_id"]);
        vec![
            html! { a href=(format!("/requests/{}", percent_encoded(&id))) { (started(record)) } },
            html! { (text(&record["key"])) },
            html! { (text(&record["model_requested"])) },
            html! { (text(&record["provider"])) },
            html! { (text(&record["status"])) },
            html! { (millis(record["duration_ms"].as_f64())) },
            html! { (money(number(&record["cost_nano_usd"]))) },
        ]
    };
    let rows: Vec<Vec<Markup>> = page.data.iter().map(row).collect();
    let columns = [
        "Began",
        "Virtual key",
        "Model",
        "Provider",
        "Status",
        "Time",
        "Cost",
    ];
    let content = html! {
        form.filters method="get" {
            label { "Virtual key " input name="key" value=(query.key); }
            button { "Show" }
        }
        (table("Requests, newest first", &columns, &rows))
        @if let Some(next) = page.next {
            a href=(format!("/requests?key={}&after={}", percent_encoded(&query.key), percent_encoded(&next))) { "Older ones" }
        }
    };
    Ok(Page::new("Requests", content))
}

pub(super) async fn show(api: Api, Path(id): Path<String>) -> Result<Page, ApiRefusal> {
    let record: Value = api.get(&format!("/usage/{}", percent_encoded(&id))).await?;
    let facts = [
        ("Began", started(&record)),
        ("Virtual key", html! { (text(&record["key"])) }),
        ("Team", html! { (text(&record["team"])) }),
        ("Customer", html! { (text(&record["customer"])) }),
        ("User", html! { (text(&record["user"])) }),
        (
            "Model that was asked for",
            html! { (text(&record["model_requested"])) },
        ),
        ("Routing rule", html! { (text(&record["rule"])) }),
        (
            "Served by",
            html! { (text(&record["provider"])) " / " (text(&record["model_served"])) },
        ),
        (
            "Status",
            html! { (text(&record["status"])) ", " (text(&record["end"])) },
        ),
        (
            "First byte",
            html! { (millis(record["first_byte_ms"].as_f64())) },
        ),
        (
            "Whole time",
            html! { (millis(record["duration_ms"].as_f64())) },
        ),
        ("Cost", html! { (money(number(&record["cost_nano_usd"]))) }),
        ("Usage", html! { (text(&record["basis"])) }),
        (
            "Tags",
            html! {
                @for (name, value) in record["tags"].as_object().into_iter().flatten() {
                    (name) "=" (text(value)) " "
                }
            },
        ),
    ];
    let attempts = attempts(&record);
    let tokens = record["usage"].as_object().into_iter().flatten();
    let tokens: Vec<Vec<Markup>> = tokens
        .filter(|(_, tokens)| number(tokens) > 0)
        .map(|(kind, tokens)| {
            vec![
                html! { (kind.replace('_', " ")) },
                html! { (count(number(tokens))) },
            ]
        })
        .collect();
    let content = html! {
        dl.facts { @for (name, value) in facts { dt { (name) } dd { (value) } } }
        (table("Tokens", &["Kind", "Number"], &tokens))
        (table("Attempts, if there were several", &["Provider", "Model", "Key", "Outcome", "Time"], &attempts))
    };
    Ok(Page::new(format!("Request {id}"), content))
}

/// The rows of the table of attempts.
fn attempts(record: &Value) -> Vec<Vec<Markup>> {
    let attempts = record["details"]["attempts"]
        .as_array()
        .into_iter()
        .flatten();
    attempts
        .map(|attempt| {
            vec![
                html! { (text(&attempt["provider"])) },
                html! { (text(&attempt["model"])) },
                html! { (text(&attempt["credential"])) },
                html! { (text(&attempt["outcome"])) },
                html! { (millis(attempt["duration_ms"].as_f64())) },
            ]
        })
        .collect()
}
