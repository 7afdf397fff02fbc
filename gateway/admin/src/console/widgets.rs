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

/// A table that scrolls by itself on a narrow screen; nothing if it has no rows. The name of a column
/// of numbers begins with `#`.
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

/// Names with their values. Empty ones are left out.
pub(super) fn facts<'a>(facts: impl IntoIterator<Item = (&'a str, Markup)>) -> Markup {
    html! {
        dl.card.facts {
            @for (name, value) in facts {
                @if !value.0.is_empty() { div { dt { (name.trim_start_matches('#')) } dd { (value) } } }
            }
        }
    }
}

/// Says why there is nothing, and what to do about it.
pub(super) fn empty(text: impl Render) -> Markup {
    html! { p.card.empty { (text) } }
}

pub(super) fn problems(messages: &[String]) -> Markup {
    html! { @if !messages.is_empty() { div.problems role="alert" { @for it in messages { p { (it) } } } } }
}

/// A part that may fail while the rest of its page works.
pub(super) fn or_problems(part: Result<Markup, ApiRefusal>) -> Markup {
    part.unwrap_or_else(|refusal| problems(&refusal.messages))
}

/// A state, in the colour of its meaning.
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

/// A field for a parameter of the page.
pub(super) fn filter(api: &Api, label: &str, name: &str, kind: &str) -> Markup {
    html! { label { (label) input type=(kind) name=(name) value=(api.parameter(name)); } }
}

/// `options` are values with their labels. The current value is offered even if they lack it.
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
