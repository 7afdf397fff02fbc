//! What would happen to a request, limit by limit and rule by rule.

use axum::Form;
use gateway_proxy::explanation::ExplainResponse;
use gateway_proxy::limit_status::Amount;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::json;

use super::api::{Api, ApiRefusal};
use super::page::Page;
use super::widgets::{badge, link, table, text};
use super::{limits, playground};
use crate::display::{amount, count};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ExplainForm {
    key: String,
    model: String,
    endpoint: String,
    max_tokens: String,
}

pub(super) async fn show(api: Api) -> Page {
    page(&api, &ExplainForm::default(), None).await
}

pub(super) async fn run(api: Api, Form(form): Form<ExplainForm>) -> Result<Page, ApiRefusal> {
    let mut body = json!({"key": form.key, "model": form.model});
    if !form.endpoint.is_empty() {
        body["endpoint"] = json!(form.endpoint);
    }
    if let Ok(tokens) = form.max_tokens.parse::<u64>() {
        body["max_tokens"] = json!(tokens);
    }
    let response: ExplainResponse = api.post("/explain", &body).await?;
    Ok(page(&api, &form, Some(&response)).await)
}

async fn page(api: &Api, form: &ExplainForm, response: Option<&ExplainResponse>) -> Page {
    let content = html! {
        p.quiet { "See how a request would be routed and limited. Nothing is sent or counted." }
        form.card.filters method="post" {
            (playground::key_and_model(api, &form.key, &form.model).await)
            label.wide { "Path " input name="endpoint" value=(form.endpoint) placeholder="/v1/chat/completions"; }
            label { "Maximum tokens " input type="number" min="1" name="max_tokens" value=(form.max_tokens); }
            button.primary { "Explain" }
        }
        @if let Some(response) = response { (result(api, response)) }
    };
    api.page("Explain", content)
}

fn result(api: &Api, response: &ExplainResponse) -> Markup {
    let fits = |fits| badge(if fits { "fits" } else { "does not fit" });
    let rules = response.rules.iter().map(|it| {
        row![
            link(api, "routing-rules", &it.rule),
            badge(&it.outcome),
            it.says.as_deref().unwrap_or_default()
        ]
    });
    let choices = response.choices.iter().map(|it| {
        row![
            it.model,
            fits(it.fits),
            count(it.demand.tokens),
            amount(&Amount::Usd(it.demand.cost_usd.clone()))
        ]
    });
    let checked = response
        .limits
        .iter()
        .chain(response.choices.iter().flat_map(|choice| &choice.limits));
    let checked = checked.map(|it| {
        row![
            limits::owner(api, &it.standing.id),
            limits::name(&it.standing.id),
            limits::gauge(&it.standing),
            amount(&it.asked),
            fits(it.fits)
        ]
    });
    html! {
        @if let Some(refusal) = &response.refusal {
            p.problems role="status" { "The request would be refused with " (refusal.status) ": " (text(&refusal.body["error"]["message"])) }
        } @else if let Some(chosen) = &response.chosen {
            p.fine role="status" { "The request would go to " strong { (chosen) } "." }
        }
        div #explanation {
            @for reason in &response.reasons { p.quiet { (reason) } }
            @if response.partial { p.quiet { "Limits, rules and provider settings outside your teams apply too, but are not shown." } }
            (table("Content", &["Setting", "Effect"], content(api, response)))
            (table("Routing rules", &["Rule", "Outcome", "Reason"], rules))
            (table("Destinations, in order", &["Model", "Limits", "#Reserves tokens", "#Reserves"], choices))
            (table("Ruled out", &["Model", "Reason"], response.skipped.iter().map(|it| row![it.model, it.why])))
            (table("Limits", &["Applies to", "Limit", "Used", "#Reserves", "Result"], checked))
            @for limit in &response.shares { (super::shares::chart(api, limit)) }
        }
    }
}

fn content(api: &Api, response: &ExplainResponse) -> Vec<Vec<Markup>> {
    let mut rows = Vec::from_iter(
        response
            .key
            .access_profile
            .iter()
            .map(|it| row!["Access profile", link(api, "access-profiles", it)]),
    );
    rows.extend(response.guardrails.iter().map(|it| {
        row![
            html! { "Guardrail " (link(api, "guardrails", &it.name)) },
            it.says
        ]
    }));
    rows.extend(
        response
            .cache_ttl_seconds
            .map(|it| row!["Cache", format!("keeps responses for {it} s")]),
    );
    rows.extend(
        response
            .log_content
            .then(|| row!["Content log", "stores prompts and responses"]),
    );
    rows.extend(
        response
            .choices
            .iter()
            .filter(|it| !it.changes.is_empty())
            .map(|it| row![it.model, it.changes.join(", ")]),
    );
    rows
}
