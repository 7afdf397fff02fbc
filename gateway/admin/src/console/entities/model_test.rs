//! Tests a model with real requests, as the last step of adding a provider.

use std::time::Duration;

use futures_util::StreamExt;
use gateway_proxy::model_test::CheckResult;
use http::Method;
use maud::{Markup, html};
use serde_json::json;

use crate::console::api::{Api, ApiRefusal};
use crate::console::page::Page;
use crate::console::widgets::{badge, entity_url, table};
use crate::display;
use crate::model_test::{DEFAULT_MAX_COST, ModelTestEvent};

/// The page must be ready before the admin port ends the call.
const TIMEOUT: Duration = Duration::from_secs(50);

/// `models` are those that the provider serves.
pub(super) fn form(api: &Api, provider: &str, models: &[&str]) -> Markup {
    html! {
        @if !models.is_empty() && api.me.may("virtual-keys:create") {
            form.filters method="post" action="/config/providers" {
                input type="hidden" name="name" value=(provider);
                label { "Model" select name="model" { @for model in models { option { (model) } } } }
                button name="action" value="test_model" { "Test the model" }
                span.quiet { "Sends 20 or more real requests, for at most $" (DEFAULT_MAX_COST) "." }
            }
        }
    }
}

pub(super) async fn show(api: &Api, provider: &str, model: &str) -> Result<Page, ApiRefusal> {
    let model = format!("{provider}/{model}");
    let response = api
        .open(Method::POST, "/model-tests", Some(&json!({"model": model})))
        .await?;
    let lines = response
        .into_body()
        .into_data_stream()
        .take_until(tokio::time::sleep(TIMEOUT));
    let (mut checks, mut is_complete) = (Vec::new(), false);
    // Within the process, each chunk is one line.
    for line in lines.collect::<Vec<_>>().await.into_iter().flatten() {
        match serde_json::from_slice(&line) {
            Ok(ModelTestEvent::Check(check)) => checks.push(check),
            Ok(ModelTestEvent::End) => is_complete = true,
            _ => {}
        }
    }
    let rows = checks.iter().map(|it| {
        row![
            it.protocol.as_str(),
            it.title(),
            badge(it.result.as_str()),
            it.detail,
            it.ignored.join(", "),
            it.usage_basis(),
            display::count(it.tokens),
            display::money(it.cost_nano_usd)
        ]
    });
    let heads = [
        "Protocol", "Check", "Result", "Detail", "Ignored", "Usage", "#Tokens", "#Cost",
    ];
    let content = html! {
        @if !is_complete {
            p.notice { "The model is too slow for this page. For all checks, run " code { "tyr providers test --model " (model) } "." }
        } @else if checks.iter().all(|it| it.result == CheckResult::Passed) {
            p.fine { "The model works in all protocols." }
        }
        (table("Checks", &heads, rows))
        div.filters { a.button href=(entity_url("providers", provider)) { "Back to the provider" } }
    };
    Ok(api.page(format!("Test of {model}"), content))
}
