//! The audit log, with what each change changed.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Query;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use super::page::Page;
use super::widgets::{empty, table, text, time};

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
                html! { (row.action) " " (row.kind.replace('_', " ")) " " strong { (row.name) } },
                differences(row.before.as_ref(), row.after.as_ref()),
            ]
        })
        .collect();
    let content = html! {
        (table("Changes, newest first", &["Time (UTC)", "By", "Change", "Differences"], rows))
        @if page.data.is_empty() { (empty("Nothing has been changed yet. Changes of the file and by the API appear here.")) }
        @if let Some(next) = page.next { a.button href=(format!("/audit?before={next}")) { "Older changes" } }
    };
    Ok(api.page("Audit log", content))
}

/// The fields that differ, with both values.
fn differences(before: Option<&Value>, after: Option<&Value>) -> Markup {
    let [before, after] =
        [before, after].map(|it| leaves(String::new(), it.unwrap_or(&Value::Null)));
    let names: BTreeSet<&String> = before
        .keys()
        .chain(after.keys())
        .filter(|it| before.get(*it) != after.get(*it))
        .collect();
    let list = html! {
        ul.changes {
            @for name in &names {
                li {
                    (name.trim_start_matches('.')) ": "
                    @if let Some(value) = before.get(*name) { del { (value) } " " }
                    @if let Some(value) = after.get(*name) { ins { (value) } }
                }
            }
        }
    };
    html! { @if names.len() <= 5 { (list) } @else { details { summary { (names.len()) " fields" } (list) } } }
}

/// The plain values within `value`, by their paths.
fn leaves(path: String, value: &Value) -> BTreeMap<String, String> {
    match value {
        Value::Null => BTreeMap::new(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, it)| leaves(format!("{path}.{name}"), it))
            .collect(),
        Value::Array(items) if items.is_empty() => [(path, "none".to_owned())].into(),
        Value::Array(items) => items
            .iter()
            .zip(0..)
            .flat_map(|(it, index)| leaves(format!("{path}[{index}]"), it))
            .collect(),
        plain => [(path, text(plain))].into(),
    }
}
