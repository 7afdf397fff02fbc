//! The audit log page, which shows the changed fields of each row.

use std::collections::{BTreeMap, BTreeSet};

use gateway_config::EntityKind;
use http::StatusCode;
use maud::{Markup, html};
use serde_json::Value;

use super::api::{Api, ApiRefusal, Listed};
use super::page::Page;
use super::time_range::{self, TimeRange, local_time_of};
use super::widgets::{empty, filter, problems, select, table, text};
use crate::audit::AuditedChange;

const FILTERS: [&str; 4] = ["actor", "action", "kind", "search"];
/// The actions that the filter suggests. It accepts any other action too.
const ACTIONS: [&str; 8] = [
    "create", "replace", "delete", "rotate", "revoke", "override", "reload", "call",
];

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let range = TimeRange::of_page(&api, "");
    let window = [
        ("from", range.from.as_str()),
        ("to", range.to.as_str()),
        ("limit", "50"),
        ("order", "newest"),
        ("before", api.parameter("before")),
    ];
    let found = api.get(&api.url_with("/audit", &FILTERS, &window)).await;
    let found = match found.and_then(|page| range.check(&api).map(|()| page)) {
        Ok(page) => changes(&api, &page),
        Err(refusal) if refusal.status == StatusCode::BAD_REQUEST => problems(&refusal.messages),
        Err(refusal) => return Err(refusal),
    };
    let kinds = EntityKind::ALL.map(|kind| (kind.store_word(), kind.words()));
    let content = html! {
        form.filters {
            (filter(&api, "By", "actor", "search"))
            label { "Action" input name="action" list="actions" value=(api.parameter("action")) autocomplete="off"; }
            datalist #actions { @for action in ACTIONS { option value=(action) {} } }
            label { "Kind" (select("kind", api.parameter("kind"), [("", "any")].into_iter().chain(kinds))) }
            (filter(&api, "Name contains", "search", "search"))
            (range.fields(&api))
            button { "Find" }
        }
        p #range { (time_range::describe(&api, &range.from, &range.to)) }
        (found)
    };
    Ok(api
        .page("Audit log", content)
        .with_actions(range.tabs(&api, "/audit")))
}

fn changes(api: &Api, page: &Listed<AuditedChange>) -> Markup {
    let rows = page.data.iter().map(|row| {
        vec![
            local_time_of(api, &row.at),
            html! { (row.actor) br; small { (row.peer) } },
            html! { (row.action) " " (row.kind.replace('_', " ")) " " strong { (row.name) } },
            differences(row.before.as_ref(), row.after.as_ref()),
        ]
    });
    let kept = [&FILTERS[..], &time_range::PARAMETERS].concat();
    html! {
        (table("Changes, newest first", &["Time", "By", "Change", "Differences"], rows))
        @if let Some(next) = &page.next {
            @if page.data.is_empty() { (empty("Nothing matches so far. The search continues with older changes.")) }
            a.button data-continue[page.data.is_empty()] href=(api.url_with("/audit", &kept, &[("before", next)])) { "Older changes" }
        } @else if page.data.is_empty() {
            (empty(if api.query.is_empty() { "Nothing has been changed yet. Changes of the file and by the API appear here." } else { "Nothing matches." }))
        }
    }
}

/// Renders the fields that differ, each with its old and new value.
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

/// Flattens a JSON value into its scalar values, by path.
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
