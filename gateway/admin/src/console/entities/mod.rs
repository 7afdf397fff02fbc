//! Virtual keys, teams, providers and the other entities: lists, and a page for each one.

mod amounts;
mod changes;
mod columns;
mod controls;
mod editor;
mod field_errors;
mod fields;
mod form;
mod list_text;
mod model_test;
mod provider_models;
mod provider_quota;
mod vendors;

use axum::extract::Path;
use gateway_config::EntityKind;
use gateway_config::entity_kinds::READ_ONLY_FIELDS;
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use maud::{Markup, html};
use policy::{CounterId, ScopeKind};
use serde_json::Value;

pub(super) use self::changes::change;
use self::editor::{Editor, Tab};
use super::api::{Api, ApiRefusal};
use super::page::{Page, title};
use super::widgets::{
    copyable, empty, facts, filter, link, live, or_problems, select, table, text,
};
use super::{limits, shares, usage};
use crate::choices::ServedModel;
use crate::client::url;
use crate::display::{self, money};

const LIST_FILTERS: [&str; 3] = ["search", "team", "sort"];
const KEY_ORDERS: [(&str, &str); 6] = [
    ("", "name"),
    ("-spend", "highest spend"),
    ("spend", "lowest spend"),
    ("expiry", "earliest expiry"),
    ("-last_use", "most recent use"),
    ("last_use", "least recent use"),
];

#[derive(serde::Deserialize)]
struct EntityPage {
    data: Vec<Value>,
    next: Option<String>,
    /// The usage of virtual keys, by name.
    usage: Option<Value>,
}

pub(super) fn api_path(kind: &str, name: &str) -> String {
    format!("/{kind}/{}", percent_encoded(name))
}

pub(super) fn standings(entity: &Value) -> Vec<LimitStanding> {
    serde_json::from_value(entity["standing"].clone()).unwrap_or_default()
}

fn kind_at(api: &Api, path: &str) -> Result<EntityKind, ApiRefusal> {
    EntityKind::from_path(path).ok_or_else(|| api.not_found("There is no such page."))
}

fn may(api: &Api, kind: EntityKind, operation: &str) -> bool {
    api.me
        .may(&format!("{}:{operation}", kind.resource().as_str()))
}

/// Removes the read-only fields of an entity.
fn writable(mut entity: Value) -> Value {
    if let Some(fields) = entity.as_object_mut() {
        fields.retain(|field, _| !READ_ONLY_FIELDS.contains(&field.as_str()));
    }
    entity
}

pub(super) async fn list(api: Api, Path(path): Path<String>) -> Result<Page, ApiRefusal> {
    let kind = kind_at(&api, &path)?;
    if kind == EntityKind::Site && api.me.may("cluster:read") {
        return super::sites::list(api).await;
    }
    let has_usage = kind == EntityKind::VirtualKey && api.me.may("usage:read");
    let paging = [
        ("after", api.parameter("after")),
        ("usage", if has_usage { "true" } else { "" }),
    ];
    let mut page: EntityPage = api
        .get(&api.url_with(&format!("/{path}"), &LIST_FILTERS, &paging))
        .await?;
    let orders = KEY_ORDERS
        .into_iter()
        .filter(|(sort, _)| has_usage || matches!(*sort, "" | "expiry"));
    let order = KEY_ORDERS
        .iter()
        .find(|(sort, _)| *sort == api.parameter("sort"));
    let caption = format!(
        "By {}",
        order.map_or(api.parameter("sort"), |(_, label)| label)
    );
    let unlisted = match kind {
        EntityKind::Model => add_prices(&api, &mut page.data).await?,
        _ => html! {},
    };
    let columns_of = |entity: &Value| {
        let usage = page
            .usage
            .as_ref()
            .map(|usage| columns::key_usage(&usage[text(&entity["name"])]));
        columns::of(&api, kind, entity)
            .into_iter()
            .chain(usage.into_iter().flatten())
    };
    let names = columns_of(&Value::Null).map(|(title, _)| title);
    let names = Vec::from_iter(["Name"].into_iter().chain(names).chain(["Source"]));
    let rows = page.data.iter().map(|entity| {
        let cells = columns_of(entity).map(|(_, cell)| cell);
        let source = html! { span.quiet title=[entity["defined_at"].as_str()] { @if entity["source"] == "file" { "file" } @else if let Some(source) = entity["applied_from"].as_str() { "source " (source) } @else { "API" } } };
        [link(&api, &path, &kind.name_of(entity))].into_iter().chain(cells).chain([source]).collect()
    });
    let content = html! {
        p.quiet { (columns::purpose(kind)) }
        @if !page.data.is_empty() || !api.query.is_empty() || !unlisted.0.is_empty() {
            form.filters {
                (filter(&api, "Name contains", "search", "search"))
                @if kind == EntityKind::VirtualKey {
                    (filter(&api, "Team", "team", "text"))
                    label { "Sort by" (select("sort", api.parameter("sort"), orders)) }
                }
                button { "Search" }
            }
        }
        @if page.data.is_empty() && unlisted.0.is_empty() {
            (empty(if api.query.is_empty() { format!("There is no {} yet.", kind.words()) } else { "Nothing matches.".to_owned() }))
        }
        @if has_usage && page.usage.is_none() { p.notice { "Spend and last use are missing, because the database does not respond." } }
        div.dense[has_usage] { (table(&caption, &names, rows)) }
        @if let Some(next) = &page.next { a.button href=(api.url_with(&format!("/config/{path}"), &LIST_FILTERS, &[("after", next)])) { "More" } }
        (unlisted)
    };
    let new = match kind {
        EntityKind::LimitOverride => "/limits".to_owned(),
        _ => api.url_with(&format!("/config/{path}/one"), &["team"], &[]),
    };
    let actions = html! { @if may(&api, kind, "create") { a.button.primary href=(new) { "New " (kind.words()) } } };
    Ok(api.page(title(&path), content).with_actions(actions))
}

/// Replaces the configured prices of models by the prices in use. Returns a table of the served models that
/// have no entry of their own.
async fn add_prices(api: &Api, entries: &mut [Value]) -> Result<Markup, ApiRefusal> {
    let served: Vec<ServedModel> = api.get("/served-models").await?;
    for entry in entries {
        let model = served
            .iter()
            .find(|it| entry["provider"] == it.provider && entry["name"] == it.name);
        entry["price"] = model
            .map(|it| vec![money(it.input_nano_usd), money(it.output_nano_usd)])
            .into();
    }
    let search = api.parameter("search").to_lowercase();
    let others = served.iter().filter(|it| {
        !it.has_entry
            && format!("{}/{}", it.provider, it.name)
                .to_lowercase()
                .contains(&search)
    });
    let rows = others.map(|it| {
        row![
            it.name,
            link(api, "providers", &it.provider),
            money(it.input_nano_usd),
            money(it.output_nano_usd)
        ]
    });
    Ok(table(
        "Served from the price list",
        &[
            "Name",
            "Provider",
            "#Input per million",
            "#Output per million",
        ],
        rows,
    ))
}

pub(super) async fn show(api: Api, Path(path): Path<String>) -> Result<Page, ApiRefusal> {
    let (kind, name) = (kind_at(&api, &path)?, api.parameter("name"));
    let mut editor = Editor {
        kind,
        name,
        revision: None,
        tab: Tab::Form,
        body: fields::initial(&api, kind).await,
    };
    if name.is_empty() {
        if !api.parameter("from").is_empty() {
            editor.body = writable(api.get(&api_path(&path, api.parameter("from"))).await?);
            if let Some(version) = editor.body["version"].as_u64() {
                editor.body["version"] = (version + 1).into();
            }
        }
        return Ok(editor.page(&api, &[]).await);
    }
    let mut entity: Value = api.get(&api_path(&path, name)).await?;
    (editor.revision, editor.body) = (entity["revision"].as_u64(), writable(entity.clone()));
    if !api.parameter("edit").is_empty() {
        if kind == EntityKind::Provider {
            provider_quota::fill_in(&api, name, &mut editor.body).await;
        }
        return Ok(editor.page(&api, &[]).await);
    }
    if kind == EntityKind::Model {
        add_prices(&api, std::slice::from_mut(&mut entity)).await?;
    }
    let group = match kind {
        EntityKind::VirtualKey => Some("key"),
        EntityKind::Team | EntityKind::Customer | EntityKind::Provider => Some(kind.words()),
        _ => None,
    };
    let group = group.filter(|_| api.me.may("usage:read"));
    let defined = (
        "Defined in",
        html! {
            @if let Some(source) = entity["applied_from"].as_str() {
                "source " (source) br; small { "Its next apply replaces edits made here." }
            } @else { (entity["defined_at"].as_str().unwrap_or("the admin API")) }
        },
    );
    let state = html! {
        (warnings(&api, kind, &entity))
        @if kind == EntityKind::Provider { (provider_models::summary(&api, name).await) }
        (facts(columns::of(&api, kind, &entity).into_iter().chain([defined])))
        (limits::table(&api, "Limits", &standings(&entity)))
        @if kind == EntityKind::Provider { (shares::charts(&api, &CounterId::prefix(ScopeKind::Provider, name), "").await) }
        @if kind == EntityKind::Team { (shares::charts(&api, "", name).await) }
    };
    let content = html! {
        (live("state", 10, &state))
        @if kind == EntityKind::Provider { (provider_quota::section(&api, name, &entity).await) }
        @if let Some(group) = group { (or_problems(usage::last_month(&api, &api.get("/status").await?, group, name).await)) }
        @for message in entity["messages"].as_array().into_iter().flatten() {
            section.card { h2 { (title(&text(&message["role"]))) } pre { (text(&message["content"])) } }
        }
        details.card {
            summary { "Definition" }
            @if entity["source"] == "file" { p { "It is part of the configuration file. Change it there." } }
            (copyable("Copy as YAML", &editor.yaml()))
        }
        (changes::buttons(&api, &editor, &entity))
    };
    Ok(api
        .page(name, content)
        .with_actions(related(&api, kind, &entity, group)))
}

fn related(api: &Api, kind: EntityKind, entity: &Value, group: Option<&str>) -> Markup {
    let (name, own) = (
        &*kind.name_of(entity),
        format!("/config/{}/one", kind.path()),
    );
    html! {
        @if kind == EntityKind::Team && api.me.may("virtual-keys:read") { a.button href=(url("/config/virtual-keys", [("team", name)])) { "Keys" } }
        @if let Some(group @ ("key" | "team")) = group { a.button href=(url("/requests", [(group, name)])) { "Requests" } }
        @if let Some(group) = group { a.button href=(url("/usage", [(group, name), ("group_by", "key,model")])) { "Usage" } }
        @if kind == EntityKind::VirtualKey && may(api, kind, "update") { a.button href=(url("/playground", [("key", name)])) { "Try it" } }
        @if kind == EntityKind::Provider { (provider_models::test_button(name)) }
        @if kind == EntityKind::Provider && may(api, EntityKind::ProviderPause, "create") {
            @if entity["state"] == "paused" { a.button href=(super::widgets::entity_url("provider-pauses", name)) { "Show the pause" } }
            @else { a.button href=(url("/config/provider-pauses/one", [("provider", name)])) { "Pause" } }
        }
        @if kind == EntityKind::Prompt && may(api, kind, "create") { a.button href=(url(&own, [("from", name)])) { "New version" } }
        @if entity["source"] == "api" && may(api, kind, "update") { a.button.primary href=(url(&own, [("name", name), ("edit", "1")])) { "Edit" } }
    }
}

/// Renders warnings about settings of a key that are valid, but probably not intended.
fn warnings(api: &Api, kind: EntityKind, entity: &Value) -> Markup {
    let limits = standings(entity);
    let is_capped_by = |other: &&LimitStanding| {
        let mut own = limits.iter().filter(|it| {
            it.scope == "virtual_key"
                && (&it.unit, &it.every) == (&other.unit, &other.every)
                && (other.models.is_empty() || other.models == it.models)
        });
        matches!(&*other.scope, "team" | "customer")
            && !other.is_shadow()
            && own.any(|it| display::number(it.limit()) > display::number(other.limit()))
    };
    html! {
        // After a write, `warnings` already reports a key without providers.
        @if kind == EntityKind::VirtualKey && entity["warnings"].is_null() && entity["providers"][0].is_null() && entity["mcp"].is_null() && entity["access_profile"].is_null() {
            p.problems { "This key has no provider, so all its requests are refused." }
        }
        @for former in entity["retiring"].as_array().into_iter().flatten().filter(|_| entity["state"].as_str().is_none_or(|it| it == "active")) {
            @if let Some(until) = former["until"].as_str().filter(|it| policy::Timestamp::from_rfc3339(it) > Some(api.now)) {
                p.notice { "A former value still works until " (super::widgets::time(until)) " UTC." }
            }
        }
        @for limit in limits.iter().filter(is_capped_by) {
            p.notice { (limits::name(&limit.id)) ": the key's own is higher than the " (display::amount(limit.limit())) " of its " (limit.scope) ", which still applies." }
        }
    }
}
