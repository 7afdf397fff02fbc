//! Virtual keys, teams, providers and the other entities: lists, and a page for each one.
//!
//! An entity is edited as the JSON that the API takes. The API checks it and names each problem.

use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Redirect, Response};
use gateway_config::entities::EntityKind;
use gateway_config::entity_kinds::READ_ONLY_FIELDS;
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use http::Method;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Api, ApiRefusal};
use super::page::{self, Page, table, title};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
    search: String,
    after: String,
}

#[derive(Deserialize)]
struct EntityPage {
    data: Vec<Value>,
    next: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct OneQuery {
    name: String,
    /// The entity whose definition a new one begins with.
    from: String,
}

#[derive(Deserialize)]
pub(super) struct ChangeForm {
    action: Action,
    /// Empty for a new entity.
    name: String,
    #[serde(default)]
    body: String,
    /// The revision that the page showed.
    revision: Option<u64>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Save,
    Delete,
    Rotate,
    Revoke,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn standings(entity: &Value) -> Vec<LimitStanding> {
    serde_json::from_value(entity["standing"].clone()).unwrap_or_default()
}

pub(super) async fn list(
    api: Api,
    Path(kind): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Page, ApiRefusal> {
    let mut path = format!("/{}?limit=100", percent_encoded(&kind));
    for (name, value) in [("search", &query.search), ("after", &query.after)] {
        if !value.is_empty() {
            path.push_str(&format!("&{name}={}", percent_encoded(value)));
        }
    }
    let page: EntityPage = api.get(&path).await?;
    let row = |entity: &Value| {
        let name = name_of(&kind, entity);
        let fullest = standings(entity).into_iter().max_by(|one, other| {
            let part = |limit: &LimitStanding| {
                page::number(limit.used()) / page::number(limit.limit()).max(1e-9)
            };
            part(one).total_cmp(&part(other))
        });
        vec![
            html! { a href=(format!("/config/{kind}/one?name={}", percent_encoded(&name))) { (name) } },
            html! { (entity["team"].as_str().or(entity["customer"].as_str()).unwrap_or_default()) },
            html! { @if entity["active"] == json!(false) { "inactive" } },
            html! {
                @if let Some(limit) = fullest {
                    (page::amount(limit.used())) " of " (page::amount(limit.limit()))
                }
            },
            html! { @if entity["source"] == "file" { (text(&entity["defined_at"])) } @else { "console or API" } },
        ]
    };
    let rows: Vec<Vec<Markup>> = page.data.iter().map(row).collect();
    let columns = ["Name", "Belongs to", "State", "Fullest limit", "Defined in"];
    let content = html! {
        form.filters method="get" {
            label { "Name contains " input type="search" name="search" value=(query.search); }
            button { "Search" }
            a.button href=(format!("/config/{kind}/one")) { "New" }
        }
        (table(&title(&kind), &columns, &rows))
        @if let Some(next) = page.next {
            a href=(format!("/config/{kind}?search={}&after={}", percent_encoded(&query.search), percent_encoded(&next))) { "More" }
        }
    };
    Ok(Page::new(title(&kind), content))
}

fn name_of(kind: &str, entity: &Value) -> String {
    EntityKind::from_path(kind).map_or_else(String::new, |kind| kind.name_of(entity))
}

pub(super) async fn show(
    api: Api,
    Path(kind): Path<String>,
    Query(query): Query<OneQuery>,
) -> Result<Page, ApiRefusal> {
    if query.name.is_empty() {
        let body = match &*query.from {
            "" => {
                let example = EntityKind::from_path(&kind).map_or("{}", EntityKind::example);
                serde_json::from_str(example).unwrap_or_default()
            }
            from => next_version(api.get(&path_of(&kind, from)).await?),
        };
        return Ok(Page::new(
            format!("New: {}", title(&kind)),
            editor(&kind, "", None, &pretty(&body), &[]),
        ));
    }
    let entity: Value = api.get(&path_of(&kind, &query.name)).await?;
    let body = pretty(&writable(entity.clone()));
    let content = html! {
        (page::live("limits", 5, &page::limits("Limits", &standings(&entity))))
        @if kind == "prompts" { (messages(&query.name, &entity)) }
        @if entity["source"] == "file" {
            p { "Defined in " code { (text(&entity["defined_at"])) } ". Change it there." }
            pre { (body) }
        } @else { (editor(&kind, &query.name, entity["revision"].as_u64(), &body, &[])) }
        @if kind == "virtual-keys" { (key_actions(&kind, &query.name, entity["source"] == "api")) }
        @if entity["source"] == "api" {
            (button(&kind, &query.name, "delete", "Delete", "It is gone at once."))
        }
    };
    Ok(Page::new(query.name, content))
}

/// An entity without the fields that only reads have.
fn writable(mut entity: Value) -> Value {
    if let Some(fields) = entity.as_object_mut() {
        fields.retain(|field, _| !READ_ONLY_FIELDS.contains(&field.as_str()));
    }
    entity
}

/// The definition of a prompt with the next number.
fn next_version(prompt: Value) -> Value {
    let mut prompt = writable(prompt);
    if let Some(version) = prompt["version"].as_u64() {
        prompt["version"] = (version + 1).into();
    }
    prompt
}

/// The messages of a prompt as text, which its JSON shows on one line each.
fn messages(name: &str, prompt: &Value) -> Markup {
    html! {
        @for message in prompt["messages"].as_array().into_iter().flatten() {
            h2 { (text(&message["role"])) }
            pre.text { (text(&message["content"])) }
        }
        p { a.button href=(format!("/config/prompts/one?from={}", percent_encoded(name))) { "New version" } }
    }
}

fn path_of(kind: &str, name: &str) -> String {
    format!("/{}/{}", percent_encoded(kind), percent_encoded(name))
}

fn pretty(value: &Value) -> String {
    serde_json::to_string_pretty(value).unwrap_or_default()
}

fn editor(
    kind: &str,
    name: &str,
    revision: Option<u64>,
    body: &str,
    problems: &[String],
) -> Markup {
    html! {
        @if !problems.is_empty() {
            ul.problems role="alert" { @for problem in problems { li { (problem) } } }
        }
        form.stacked method="post" action=(format!("/config/{kind}")) {
            input type="hidden" name="action" value="save";
            @if let Some(revision) = revision { input type="hidden" name="revision" value=(revision); }
            input type="hidden" name="name" value=(name);
            label {
                "Definition, as in the admin API"
                textarea name="body" rows="20" spellcheck="false" { (body) }
            }
            button { "Save" }
        }
    }
}

fn key_actions(kind: &str, name: &str, is_of_api: bool) -> Markup {
    html! {
        @if is_of_api {
            (button(kind, name, "rotate", "New value", "The present value stays valid for a day."))
        }
        (button(kind, name, "revoke", "Revoke", "The key is refused from now on. This cannot be undone."))
    }
}

/// A button that asks before it acts.
fn button(kind: &str, name: &str, action: &str, label: &str, warning: &str) -> Markup {
    html! {
        form.inline method="post" action=(format!("/config/{kind}")) data-confirm=(format!("{label} {name}? {warning}")) {
            input type="hidden" name="action" value=(action);
            input type="hidden" name="name" value=(name);
            button { (label) }
        }
    }
}

/// Makes a change. A refused definition is shown again with its problems.
pub(super) async fn change(
    api: Api,
    Path(kind): Path<String>,
    Form(form): Form<ChangeForm>,
) -> Result<Response, ApiRefusal> {
    let list = format!("/config/{kind}");
    let one = path_of(&kind, &form.name);
    let changed: Value = match form.action {
        Action::Delete => {
            api.send(Method::DELETE, &one, None).await?;
            return Ok(Redirect::to(&list).into_response());
        }
        Action::Revoke => {
            api.call(Method::POST, &format!("{one}/revoke"), None)
                .await?
        }
        Action::Rotate => {
            let grace = json!({"grace": "24h"});
            api.call(Method::POST, &format!("{one}/rotate"), Some(&grace))
                .await?
        }
        Action::Save => match save(&api, &kind, &form).await {
            Ok(saved) => saved,
            Err(problems) => {
                let page = editor(&kind, &form.name, form.revision, &form.body, &problems);
                return Ok(Page::new("Not saved", page).into_response());
            }
        },
    };
    let name = match form.name.is_empty() {
        true => name_of(&kind, &changed),
        false => form.name,
    };
    let page = format!("{list}/one?name={}", percent_encoded(&name));
    let Some(secret) = changed["value"].as_str() else {
        return Ok(Redirect::to(&page).into_response());
    };
    let content = html! {
        p { "Copy the value now. It is not shown again." }
        p { code.secret { (secret) } " " button type="button" data-copy=(secret) { "Copy" } }
        p { a href=(page) { "Continue" } }
    };
    Ok(Page::new(name, content).into_response())
}

async fn save(api: &Api, kind: &str, form: &ChangeForm) -> Result<Value, Vec<String>> {
    let body: Value = serde_json::from_str(&form.body)
        .map_err(|error| vec![format!("This is not valid JSON: {error}")])?;
    let (method, path) = match form.name.is_empty() {
        true => (Method::POST, format!("/{}", percent_encoded(kind))),
        false => (Method::PUT, path_of(kind, &form.name)),
    };
    let api = api.clone().if_match(form.revision);
    let saved = api.call(method, &path, Some(&body)).await;
    saved.map_err(|refusal| refusal.messages)
}
