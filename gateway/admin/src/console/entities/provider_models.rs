//! Tests a provider, and lets the reader tick the models that it lists.
//!
//! A ticked model goes into the provider's `models` if Tyr knows its price. Any other model would
//! not be served that way, so the page asks for its price and creates an entry for it.
//!
//! The test uses the stored provider. It therefore passes the same checks of addresses and
//! credentials as a request, and the credential never returns to the browser.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::{IntoResponse, Response};
use gateway_config::EntityKind;
use gateway_proxy::connection_test::ConnectionTest;
use http::Method;
use maud::{Markup, html};
use policy::NanoUsd;
use serde::Deserialize;
use serde_json::{Value, json};

use super::controls::SHORT_LIST;
use super::form::Submitted;
use super::{amounts, api_path, changes, may, writable};
use crate::choices::ServedModel;
use crate::client::url;
use crate::console::api::{Api, ApiRefusal};
use crate::console::page::Page;
use crate::console::widgets::{badge, entity_url, link, problems, table};
use crate::display;

/// A submitted list, with an error for some of its models.
#[derive(Default)]
struct Attempt<'a> {
    form: Option<&'a Submitted>,
    errors: BTreeMap<&'a str, String>,
}

async fn served_by(api: &Api, provider: &str) -> Result<Vec<ServedModel>, ApiRefusal> {
    let mut served: Vec<ServedModel> = api.get("/served-models").await?;
    served.retain(|model| model.provider == provider);
    Ok(served)
}

/// Says how many models a provider serves, if the reader may know.
pub(super) async fn summary(api: &Api, provider: &str) -> Markup {
    html! {
        @match served_by(api, provider).await.as_deref() {
            Ok([]) => { p.notice { "This provider serves no model yet. Press “Test connection” to see the models that it lists." } }
            Ok(served) => {
                p { "It serves " a href=(url("/config/models", [("search", &*format!("{provider}/"))])) { (display::counted(served.len() as u64, "model")) } "." }
                (super::model_test::form(api, provider, &Vec::from_iter(served.iter().map(|it| &*it.name))))
            }
            Err(_) => {}
        }
    }
}

pub(super) fn test_button(provider: &str) -> Markup {
    html! {
        form method="post" action="/config/providers" {
            input type="hidden" name="name" value=(provider);
            button name="action" value="test" { "Test connection" }
        }
    }
}

/// Runs the test. `notices` stand above its result.
pub(super) async fn show(api: &Api, name: &str, notices: Markup) -> Result<Page, ApiRefusal> {
    page(api, name, notices, &Attempt::default()).await
}

async fn page(
    api: &Api,
    name: &str,
    notices: Markup,
    attempt: &Attempt<'_>,
) -> Result<Page, ApiRefusal> {
    let path = api_path("providers", name);
    let provider: Value = api.get(&path).await?;
    let tests: Vec<ConnectionTest> = api.get(&format!("{path}/test")).await?;
    let served = served_by(api, name).await.unwrap_or_default();
    let is_editable = provider["source"] == "api" && may(api, EntityKind::Provider, "update");
    let results = tests.iter().map(|test| {
        row![
            test.endpoint,
            test.key,
            badge(test.result.as_str()),
            test.detail,
            display::duration(test.duration_ms)
        ]
    });
    let rows = model_rows(api, &provider, &tests, &served, attempt);
    let can_save = is_editable && !rows.is_empty();
    let content = html! {
        (notices)
        (table("Requests for the list of models", &["Endpoint", "Key", "Result", "Detail", "#Time"], results))
        @if tests.iter().all(|test| test.models.is_empty()) {
            p.notice { "The test has found no models. Correct the address or the credential, or add each model on the page Models." }
        }
        @if tests.iter().any(|test| test.has_more_models) { p.notice { "The provider has more models than this list shows." } }
        form.stacked method="post" action="/config/providers" {
            input type="hidden" name="name" value=(name);
            input type="hidden" name="revision" value=(provider["revision"]);
            @if rows.len() > SHORT_LIST { input type="search" data-filter="tbody tr" placeholder="Filter" aria-label="Filter the models"; }
            fieldset.models disabled[!is_editable] { (table("Models to serve", &["Model", "Dollars per million tokens"], rows)) }
            div.filters {
                @if can_save { button.primary name="action" value="serve" { "Serve the ticked models" } }
                @if is_editable { a.button href=(url("/config/providers/one", [("name", name), ("edit", "1")])) { "Edit the provider" } }
                a.button href=(entity_url("providers", name)) { "Back to the provider" }
            }
        }
    };
    Ok(api.page(format!("Connection to {name}"), content))
}

fn configured_names(provider: &Value) -> BTreeSet<String> {
    BTreeSet::deserialize(&provider["models"]).unwrap_or_default()
}

/// Includes the configured names that the provider does not list, so that saving keeps them.
fn model_rows(
    api: &Api,
    provider: &Value,
    tests: &[ConnectionTest],
    served: &[ServedModel],
    attempt: &Attempt<'_>,
) -> Vec<Vec<Markup>> {
    let configured = configured_names(provider);
    let unpriced = BTreeSet::from_iter(tests.iter().flat_map(|test| &test.unpriced_models));
    let mut names = BTreeSet::from_iter(tests.iter().flat_map(|test| test.models.clone()));
    if names.iter().any(|name| !unpriced.contains(name)) {
        names.insert("*".to_owned());
    }
    names.extend(configured.iter().cloned());
    let rows = names.iter().map(|name| {
        let model = served.iter().find(|model| model.name == *name);
        let has_entry = model.is_some_and(|model| model.has_entry);
        let field = format!("model:{name}");
        let is_ticked = attempt.form.map_or_else(|| configured.contains(name), |form| form.contains_key(&field));
        let error = attempt.errors.get(name.as_str());
        let tick = html! {
            label.check {
                input type="checkbox" name=(field) checked[is_ticked || has_entry] disabled[has_entry];
                @if name == "*" { "all with a known price, including later ones" } @else { (name) }
            }
            @if has_entry && configured.contains(name) { input type="hidden" name=(field); }
        };
        let price = html! {
            @if let Some(model) = model {
                "Served at " (display::money(model.input_nano_usd)) " for input, " (display::money(model.output_nano_usd)) " for output"
                @if has_entry { ", by the entry " (link(api, "models", &format!("{}/{name}", model.provider))) }
            } @else if !unpriced.contains(name) {
                span.quiet { "From the price list, or free on your own server" }
            } @else if name.contains('*') {
                "The price list has no such model."
            } @else {
                @for side in ["input", "output"] {
                    @let field = format!("{side}:{name}");
                    input type="text" name=(field) value=[attempt.form.and_then(|form| form.get(&field))] size="8" placeholder=(side)
                        aria-label={ "Price of " (side) " for " (name) } aria-invalid=[error.map(|_| "true")];
                    " "
                }
                span.quiet { "Not in the price list. 0 is free." }
            }
            @if let Some(error) = error { p.error { (error) } }
        };
        vec![tick, price]
    });
    rows.collect()
}

/// Returns the price that was entered for a model; `None` unless both amounts are valid.
fn entered_price(form: &Submitted, model: &str) -> Option<Value> {
    let amount = |side: &str| {
        NanoUsd::from_decimal(&amounts::dollars(form.get(&format!("{side}:{model}"))?)).ok()
    };
    Some(match (amount("input")?, amount("output")?) {
        (NanoUsd(0), NanoUsd(0)) => json!("free"),
        (input, output) => json!({"input": input.to_decimal(), "output": output.to_decimal()}),
    })
}

/// Makes the provider serve the ticked models.
pub(super) async fn save(
    api: &Api,
    name: &str,
    revision: Option<u64>,
    form: &Submitted,
) -> Result<Response, ApiRefusal> {
    let mut attempt = Attempt {
        form: Some(form),
        errors: BTreeMap::new(),
    };
    let mut names = BTreeSet::new();
    let mut entries = BTreeMap::new();
    for model in form.keys().filter_map(|field| field.strip_prefix("model:")) {
        if !form.contains_key(&format!("input:{model}")) {
            names.insert(model.to_owned());
        } else if let Some(price) = entered_price(form, model) {
            entries.insert(
                model,
                json!({"name": model, "provider": name, "price": price}),
            );
        } else {
            attempt.errors.insert(
                model,
                "Enter both prices in dollars, such as 2.50, or 0 if it is free.".to_owned(),
            );
        }
    }
    let mut messages = Vec::new();
    if attempt.errors.is_empty() {
        match write(api, name, revision, &names, entries).await {
            Ok(saved) => return Ok(changes::written(api, EntityKind::Provider, &saved).await),
            Err(refusal) => messages = refusal.messages,
        }
    }
    messages.extend(
        attempt
            .errors
            .iter()
            .map(|(model, error)| format!("{model}: {error}")),
    );
    Ok(page(api, name, problems(&messages), &attempt)
        .await?
        .into_response())
}

/// Returns the provider, with the warnings of all writes. The entries come first, because keys may
/// refer to a name that moves from `models` to an entry.
async fn write(
    api: &Api,
    name: &str,
    revision: Option<u64>,
    names: &BTreeSet<String>,
    entries: BTreeMap<&str, Value>,
) -> Result<Value, ApiRefusal> {
    let warnings_of =
        |saved: &Value| Vec::<String>::deserialize(&saved["warnings"]).unwrap_or_default();
    let mut warnings = Vec::new();
    for (model, entry) in entries {
        let about_model = |message: &String| format!("the model {model}: {message}");
        let saved = api.post("/models", &entry).await;
        let saved: Value = saved.map_err(|refusal| {
            api.refusal(
                refusal.status,
                refusal.messages.iter().map(about_model).collect(),
            )
        })?;
        warnings.extend(warnings_of(&saved).iter().map(about_model));
    }
    let path = api_path("providers", name);
    let mut provider = writable(api.get(&path).await?);
    if configured_names(&provider) != *names {
        provider["models"] = json!(names);
        provider = api
            .clone()
            .if_match(revision)
            .call(Method::PUT, &path, Some(&provider))
            .await?;
        warnings.extend(warnings_of(&provider));
    }
    provider["warnings"] = json!(warnings);
    Ok(provider)
}
