//! What would happen to a request, limit by limit and rule by rule.

use axum::Form;
use gateway_proxy::explanation::{ExplainResponse, ExplainedLimit};
use http::Method;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::json;

use super::api::{Api, ApiRefusal};
use super::page::{Page, amount, table};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ExplainForm {
    key: String,
    model: String,
    endpoint: String,
    max_tokens: String,
}

pub(super) async fn show() -> Page {
    page(&ExplainForm::default(), None)
}

pub(super) async fn run(api: Api, Form(form): Form<ExplainForm>) -> Result<Page, ApiRefusal> {
    let mut body = json!({"key": form.key, "model": form.model});
    if !form.endpoint.is_empty() {
        body["endpoint"] = json!(form.endpoint);
    }
    if let Ok(tokens) = form.max_tokens.parse::<u64>() {
        body["max_tokens"] = json!(tokens);
    }
    let response: ExplainResponse = api.call(Method::POST, "/explain", Some(&body)).await?;
    Ok(page(&form, Some(&response)))
}

fn page(form: &ExplainForm, response: Option<&ExplainResponse>) -> Page {
    let content = html! {
        p { "Nothing is sent or counted." }
        form.filters method="post" {
            label { "Virtual key " input name="key" required value=(form.key); }
            label { "Model " input name="model" required value=(form.model); }
            label { "Path " input name="endpoint" value=(form.endpoint) placeholder="/v1/chat/completions"; }
            label { "Maximum tokens " input type="number" min="1" name="max_tokens" value=(form.max_tokens); }
            button { "Explain" }
        }
        @if let Some(response) = response { (result(response)) }
    };
    Page::new("Explain", content)
}

fn result(response: &ExplainResponse) -> Markup {
    let rules: Vec<Vec<Markup>> = response
        .rules
        .iter()
        .map(|rule| {
            let says = rule.says.as_deref().unwrap_or_default();
            vec![
                html! { (rule.rule) },
                html! { (rule.outcome.replace('_', " ")) },
                html! { (says) },
            ]
        })
        .collect();
    let choices: Vec<Vec<Markup>> = response
        .choices
        .iter()
        .map(|choice| {
            let demand = &choice.demand;
            vec![
                html! { (choice.model) },
                html! { (if choice.fits { "has room" } else { "is full" }) },
                html! { (demand.tokens) " tokens, $" (demand.cost_usd) },
            ]
        })
        .collect();
    let skipped = response.skipped.iter();
    let skipped: Vec<Vec<Markup>> = skipped
        .map(|skip| vec![html! { (skip.model) }, html! { (skip.why) }])
        .collect();
    let limits = response
        .limits
        .iter()
        .chain(response.choices.iter().flat_map(|choice| &choice.limits));
    let limits: Vec<Vec<Markup>> = limits.map(limit).collect();
    html! {
        p.fine role="status" {
            @match (&response.refusal, &response.chosen) {
                (Some(refusal), _) => {
                    "The request would be refused with " (refusal.status) ": "
                    (refusal.body["error"]["message"].as_str().unwrap_or_default())
                }
                (None, Some(chosen)) => { "The request would go to " strong { (chosen) } "." }
                (None, None) => { (response.verdict) }
            }
        }
        (table("Routing rules", &["Rule", "Outcome", "Reason"], &rules))
        (table("Destinations, in order", &["Model", "Limits", "Would reserve"], &choices))
        (table("Ruled out", &["Model", "Reason"], &skipped))
        (table("Limits", &["Limit", "Used", "Of", "Would reserve", "Result"], &limits))
    }
}

fn limit(limit: &ExplainedLimit) -> Vec<Markup> {
    let standing = &limit.standing;
    vec![
        html! { code { (standing.id) } },
        html! { (amount(standing.used())) },
        html! { (amount(standing.limit())) },
        html! { (amount(&limit.asked)) },
        html! { (if limit.fits { "fits" } else { "does not fit" }) },
    ]
}
