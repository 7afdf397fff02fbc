//! The audit log, with what each change changed.

use std::collections::BTreeSet;

use axum::extract::Query;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use super::page::{Page, table, time};

#[derive(Deserialize)]
pub(super) struct AuditQuery {
    before: Option<u64>,
}

#[derive(Deserialize)]
struct AuditPage {
    data: Vec<AuditRow>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct AuditRow {
    at: String,
    actor: String,
    peer: String,
    action: String,
    kind: String,
    name: String,
    before: Option<Value>,
    after: Option<Value>,
}

pub(super) async fn show(api: Api, Query(query): Query<AuditQuery>) -> Result<Page, ApiRefusal> {
    let before = query.before.map(|before| format!("&before={before}"));
    let path = format!("/audit?limit=50&order=newest{}", before.unwrap_or_default());
    let page: AuditPage = api.get(&path).await?;
    let rows: Vec<Vec<Markup>> = page
        .data
        .iter()
        .map(|row| {
            vec![
                time(&row.at),
                html! { (row.actor) br; small { (row.peer) } },
                html! { (row.action) " " (row.kind) " " strong { (row.name) } },
                differences(row.before.as_ref(), row.after.as_ref()),
            ]
        })
        .collect();
    let content = html! {
        (table("Changes, newest first", &["Time", "By", "Change", "Differences"], &rows))
        @if let Some(next) = page.next { a href=(format!("/audit?before={next}")) { "Older ones" } }
    };
    Ok(Page::new("Audit log", content))
}

/// The fields that differ, with both values.
fn differences(before: Option<&Value>, after: Option<&Value>) -> Markup {
    let fields = |value: Option<&Value>| {
        value
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default()
    };
    let (before, after) = (fields(before), fields(after));
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name));
    html! {
        ul.changes {
            @for name in changed {
                li {
                    (name) ": "
                    @if let Some(value) = before.get(name) { del { (value) } " " }
                    @if let Some(value) = after.get(name) { ins { (value) } }
                }
            }
        }
    }
}
