//! The parts that several pages have.

use maud::{Markup, Render, html};
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use crate::client::url;
use crate::display;

/// A part of the page that is read again every `seconds`. `id` is unique on the page.
pub(super) fn live(id: &str, seconds: u32, content: &Markup) -> Markup {
    html! { div id=(id) data-live=(seconds) { (content) } }
}

/// Renders a table that scrolls on a narrow screen, or nothing if there are no rows. A column whose name
/// begins with `#` is aligned for numbers.
pub(super) fn table(
    caption: &str,
    columns: &[&str],
    rows: impl IntoIterator<Item = Vec<Markup>>,
) -> Markup {
    let mut rows = rows.into_iter().peekable();
    html! {
        @if rows.peek().is_some() {
            div.card.scroll tabindex="0" role="region" aria-label=(caption) {
                table {
                    caption { (caption) }
                    thead { tr {
                        @for name in columns { th.number[name.starts_with('#')] scope="col" { (name.trim_start_matches('#')) } }
                    } }
                    tbody {
                        @for row in rows {
                            tr { @for (cell, name) in row.iter().zip(columns) { td.number[name.starts_with('#')] { (cell) } } }
                        }
                    }
                }
            }
        }
    }
}

/// Renders a list of names and values. Entries with an empty value are omitted.
pub(super) fn facts<'a>(facts: impl IntoIterator<Item = (&'a str, Markup)>) -> Markup {
    html! {
        dl.card.facts {
            @for (name, value) in facts {
                @if !value.0.is_empty() { div { dt { (name.trim_start_matches('#')) } dd { (value) } } }
            }
        }
    }
}

/// Renders the text that takes the place of an empty list.
pub(super) fn empty(text: impl Render) -> Markup {
    html! { p.card.empty { (text) } }
}

pub(super) fn problems(messages: &[String]) -> Markup {
    html! { @if !messages.is_empty() { div.problems role="alert" { @for it in messages { p { (it) } } } } }
}

/// Renders a part of a page, or its error messages, so that the rest of the page still works.
pub(super) fn or_problems(part: Result<Markup, ApiRefusal>) -> Markup {
    part.unwrap_or_else(|refusal| problems(&refusal.messages))
}

/// Renders a state as a badge, colored by whether the state is good or bad.
pub(super) fn badge(state: &str) -> Markup {
    let tone = match state {
        "" => return html! {},
        "active" | "healthy" | "succeeded" | "passed" | "answered" | "up" | "connected"
        | "fits" | "matched" => "good",
        "degraded" | "recovering" | "refused" | "unverified" | "not shown" | "skipped"
        | "suspect" | "offline" | "paced" => "warn",
        "inactive" | "pending" | "cancelled" | "left" | "draining" | "shadow" | "strict"
        | "overridden" | "not_matched" | "unknown" | "updating" | "fair" => "plain",
        _ => "bad",
    };
    html! { span.badge.(tone) { (state.replace('_', " ")) } }
}

pub(super) fn entity_url(kind: &str, name: &str) -> String {
    url(&format!("/config/{kind}/one"), [("name", name)])
}

/// The name of an entity, as a link if the reader may open its kind.
pub(super) fn link(api: &Api, kind: &str, name: &str) -> Markup {
    if kind == "persons" && api.me.may("virtual-keys:read") {
        let person = name.split('/').next().unwrap_or(name);
        return html! { a href=(url("/people/one", [("name", person)])) { (name) } };
    }
    let resource =
        gateway_config::EntityKind::from_path(kind).map_or(kind, |it| it.resource().as_str());
    if !name.is_empty() && api.me.may(&format!("{resource}:read")) {
        html! { a href=(entity_url(kind, name)) { (name) } }
    } else {
        name.render()
    }
}

/// A value as plain text. The items of a list are separated by commas.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

pub(super) fn millis(millis: Option<f64>) -> String {
    match millis {
        None => "–".to_owned(),
        Some(millis) if millis < 1_000.0 => format!("{millis:.0} ms"),
        Some(millis) => format!("{:.1} s", millis / 1_000.0),
    }
}

/// A time in UTC.
pub(super) fn time(rfc3339: &str) -> Markup {
    html! { @if !rfc3339.is_empty() { time datetime=(rfc3339) title="UTC" { (display::time(rfc3339)) } } }
}

/// Renders a labeled input for a query parameter of the page. `kind` is the HTML input type.
pub(super) fn filter(api: &Api, label: &str, name: &str, kind: &str) -> Markup {
    html! { label { (label) input type=(kind) name=(name) value=(api.parameter(name)); } }
}

/// Renders a menu. `options` are values with their labels. The current value is offered even if it is not
/// among them.
pub(super) fn select<'a>(
    name: &str,
    current: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Markup {
    html! { select name=(name) { (select_options(current, options)) } }
}

pub(super) fn select_options<'a>(
    current: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Markup {
    let options = Vec::from_iter(options);
    html! {
        @if options.iter().all(|(value, _)| *value != current) { option value=(current) selected { (current) } }
        @for (value, label) in options { option value=(value) selected[value == current] { (label) } }
    }
}

/// Text with a button that copies it.
pub(super) fn copyable(label: &str, content: &str) -> Markup {
    html! { div.copyable { pre { (content) } button type="button" data-copy { (label) } } }
}
