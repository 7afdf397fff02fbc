//! The buttons on an entity's page, and the handlers of its forms.

use axum::Form;
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use gateway_config::EntityKind;
use gateway_entities::PointerProblem;
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::editor::{Editor, Tab};
use super::field_errors::FieldError;
use super::form::{self, Submitted};
use super::{api_path, fields, kind_at, may, provider_models, vendors, warnings, writable};
use crate::KeyChoices;
use crate::client::url;
use crate::console::api::{Api, ApiRefusal};
use crate::console::widgets::{copyable, entity_url, select};
use crate::entities::WARNING_HEADER;

const GRACE: [(&str, &str); 4] = [
    ("0s", "not at all"),
    ("1h", "for an hour"),
    ("24h", "for a day"),
    ("7d", "for a week"),
];

pub(super) fn buttons(api: &Api, editor: &Editor<'_>, entity: &Value) -> Markup {
    let (kind, is_stored) = (editor.kind, entity["source"] == "api");
    let button = |label: &str, effect: &str| {
        html! {
            button.danger name="action" value=(label.to_lowercase()) data-confirm={ (label) " " (editor.name) "? " (effect) } { (label) }
        }
    };
    html! {
        form.filters method="post" action={ "/config/" (kind.path()) } {
            (editor.identity())
            @if kind == EntityKind::VirtualKey && may(api, kind, "update") {
                @if is_stored {
                    label { "The old value stays valid" (select("grace", "24h", GRACE)) }
                    (button("Rotate", "It gets a new value."))
                }
                @if entity["state"] != "revoked" { (button("Revoke", "Its value is refused from now on. This cannot be undone.")) }
            }
            @if kind == EntityKind::Site && is_stored && may(api, kind, "update") {
                label { "The old token stays valid" (select("grace", "", [("", "for its offline time, or at least a week")].into_iter().chain(GRACE))) }
                (button("Rotate", "It gets a new token."))
            }
            @if is_stored && may(api, kind, "delete") { (button("Delete", "It is gone at once.")) }
        }
    }
}

pub(in crate::console) async fn change(
    api: Api,
    Path(path): Path<String>,
    Form(form): Form<Submitted>,
) -> Result<Response, ApiRefusal> {
    let field = |name: &str| form.get(name).map_or("", String::as_str);
    let editor = Editor {
        kind: kind_at(&api, &path)?,
        name: field("name"),
        revision: field("revision").parse().ok(),
        tab: Tab::named(field("tab")).unwrap_or(Tab::Json),
        body: field("body").into(),
    };
    if field("action") == "serve" {
        return provider_models::save(&api, editor.name, editor.revision, &form).await;
    }
    // `If-Match` keeps a reload of the result page from rotating a key again.
    let (api, one) = (api.if_match(editor.revision), api_path(&path, editor.name));
    match field("action") {
        "delete" => {
            let deleted = api.send(Method::DELETE, &one, None).await?;
            let list = format!("/config/{path}");
            if !deleted.headers().contains_key(WARNING_HEADER) {
                return Ok(Redirect::to(&list).into_response());
            }
            let content = html! {
                p.fine { "It is deleted." }
                @for warning in deleted.headers().get_all(WARNING_HEADER) { p.notice { "Warning: " (String::from_utf8_lossy(warning.as_bytes())) } }
                a.button.primary href=(list) { "Continue" }
            };
            Ok(api.page(editor.name, content).into_response())
        }
        "revoke" => {
            api.send(Method::POST, &format!("{one}/revoke"), None)
                .await?;
            Ok(Redirect::to(&entity_url(&path, editor.name)).into_response())
        }
        "rotate" => {
            let grace = match form.get("grace").map_or("24h", String::as_str) {
                "" if editor.kind == EntityKind::Site => json!({}),
                grace => json!({"grace": grace}),
            };
            let rotated = api.post(&format!("{one}/rotate"), &grace).await?;
            Ok(written(&api, editor.kind, &rotated).await)
        }
        "test_model" => Ok(super::model_test::show(&api, editor.name, field("model"))
            .await?
            .into_response()),
        "test" => Ok(provider_models::show(&api, editor.name, html! {})
            .await?
            .into_response()),
        _ => Ok(edit(&api, editor, &form).await),
    }
}

/// Saves the entity, or shows the editor again after an error, a switch of tabs, or an added or removed
/// row.
async fn edit(api: &Api, mut editor: Editor<'_>, form: &Submitted) -> Response {
    editor.body = match serde_json::from_str(editor.body.as_str().unwrap_or_default()) {
        Ok(fields) => Value::Object(fields),
        Err(error) => {
            let problem = PointerProblem::new("", format!("This is not valid JSON: {error}"));
            return editor.page(api, &[problem]).await.into_response();
        }
    };
    if editor.tab == Tab::Form {
        form::merge(fields::of(editor.kind), &mut editor.body, form);
        form::remove_unused(editor.kind, &mut editor.body);
    }
    editor.tab = form
        .get("switch")
        .and_then(|it| Tab::named(it))
        .unwrap_or(editor.tab);
    let action = form.get("action").map(String::as_str);
    if !matches!(action, Some("save" | "save_and_test")) {
        return editor.page(api, &[]).await.into_response();
    }
    match save(api, &editor).await {
        Ok(saved) if action == Some("save_and_test") => {
            let notices =
                html! { p.fine { "The provider is saved." } (write_warnings(editor.kind, &saved)) };
            provider_models::show(api, &editor.kind.name_of(&saved), notices)
                .await
                .into_response()
        }
        Ok(saved) => written(api, editor.kind, &saved).await,
        Err(refusal) => editor.page(api, &refusal.problems).await.into_response(),
    }
}

async fn save(api: &Api, editor: &Editor<'_>) -> Result<Value, ApiRefusal> {
    let mut body = editor.body.clone();
    if editor.name.is_empty() {
        if editor.kind == EntityKind::Provider && editor.tab == Tab::Form {
            vendors::apply_defaults(&mut body);
        }
        // An expired pause stays in the store, so POST would conflict with it. PUT replaces it.
        let name = editor.kind.name_of(&body);
        if editor.kind == EntityKind::ProviderPause && !name.is_empty() {
            return api
                .call(
                    Method::PUT,
                    &api_path(editor.kind.path(), &name),
                    Some(&body),
                )
                .await;
        }
        return api.post(&format!("/{}", editor.kind.path()), &body).await;
    }
    let path = api_path(editor.kind.path(), editor.name);
    // Skip the write if nothing changed. It would store the defaults, and lower an admin token's `ceiling`
    // (the cap on its permissions) to the permissions of the console's user.
    if api
        .get(&path)
        .await
        .is_ok_and(|stored| writable(stored) == body)
    {
        return Ok(body);
    }
    api.call(Method::PUT, &path, Some(&body)).await
}

/// Shows the warnings in the response to a write, with the labels of the form.
fn write_warnings(kind: EntityKind, entity: &Value) -> Markup {
    html! {
        @for warning in entity["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            @let (pointer, message) = warning.split_once(": ").filter(|_| warning.starts_with('/')).unwrap_or(("", warning));
            p.notice { strong { "Warning. " } (FieldError::locate(fields::of(kind), entity, &PointerProblem::new(pointer, message)).text()) }
        }
    }
}

/// Responds to a successful write: shows its warnings or its new secret, or else redirects to the entity's
/// page.
pub(super) async fn written(api: &Api, kind: EntityKind, entity: &Value) -> Response {
    let name = kind.name_of(entity);
    let next = entity_url(kind.path(), &name);
    if entity["warnings"][0].is_string() && entity["value"].is_null() {
        let content = html! {
            p.fine { "The change is saved." }
            (write_warnings(kind, entity))
            div.filters {
                a.button.primary href=(next) { "Continue" }
                @if kind == EntityKind::Provider { (provider_models::test_button(&name)) }
            }
        };
        return api.page(name, content).into_response();
    }
    let Some(secret) = entity["value"].as_str() else {
        return Redirect::to(&next).into_response();
    };
    let content = html! {
        (warnings(api, kind, entity))
        (write_warnings(kind, entity))
        section #secret .card { h2 { "Copy the value now. It is not shown again." } (copyable("Copy", secret)) }
        @if kind == EntityKind::VirtualKey {
            @if let Ok(choices) = api.get::<KeyChoices>(&url("/key-choices", [("key", &*name)])).await {
                @for warning in &choices.warnings { p.problems { (warning) } }
                section #example .card { h2 { "A first request" } (copyable("Copy the command", &choices.curl(secret))) }
            }
        }
        a.button.primary href=(next) { "Continue" }
    };
    api.page(name, content).into_response()
}
