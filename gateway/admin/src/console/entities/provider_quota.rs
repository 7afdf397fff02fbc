//! The quota that a provider reports in its rate-limit headers, and the offer to make it a fair limit.
//!
//! The offer only fills in the form. The headers state neither their period nor whether credentials
//! share the quota, so an operator checks the numbers before they apply.

use gateway_config::entities::EntityKind;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use super::may;
use crate::client::url;
use crate::console::api::Api;
use crate::console::widgets::{badge, copyable, table};
use crate::display::count;
use crate::provider_health::ReportedQuota;

async fn quotas(api: &Api, name: &str) -> Vec<ReportedQuota> {
    let health: Value = api.get("/health/providers").await.unwrap_or_default();
    let mut providers = health["providers"].as_array().into_iter().flatten();
    let provider = providers.find(|provider| provider["name"] == name);
    provider
        .and_then(|provider| Vec::deserialize(&provider["quotas"]).ok())
        .unwrap_or_default()
}

fn amounts(quota: &ReportedQuota) -> impl Iterator<Item = (&'static str, u64)> {
    [("requests", quota.requests), ("tokens", quota.tokens)]
        .into_iter()
        .filter_map(|(unit, amount)| Some((unit, amount?)))
}

/// Returns the `rate_limits` of a provider with the quota as fair limits.
fn limits_with(provider: &Value, quota: &ReportedQuota) -> Value {
    let mut limits = provider["rate_limits"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let models = json!([quota.model]);
    for (unit, amount) in amounts(quota) {
        match limits.iter_mut().find(|limit| limit["models"] == models && limit["every"] == "1m" && limit[unit].is_u64()) {
            Some(limit) => {
                limit[unit] = amount.into();
                limit["fair"] = true.into();
            }
            None => limits.push(json!({unit: amount, "every": "1m", "models": models, "enforcement": "eventual", "fair": true})),
        }
    }
    limits.into()
}

fn as_yaml(quota: &ReportedQuota) -> String {
    let models = json!([quota.model]);
    let lines = amounts(quota).map(|(unit, amount)| {
        format!("  - {{{unit}: {amount}, every: 1m, models: {models}, fair: true}}")
    });
    format!("rate_limits:\n{}", Vec::from_iter(lines).join("\n"))
}

/// Adds the limits that the link of an offer names to the provider in the editor.
pub(super) async fn fill_in(api: &Api, name: &str, provider: &mut Value) {
    let is_chosen = |quota: &ReportedQuota| {
        quota.model == api.parameter("quota") && quota.key == api.parameter("key")
    };
    if let Some(quota) = quotas(api, name).await.into_iter().find(is_chosen) {
        provider["rate_limits"] = limits_with(provider, &quota);
    }
}

pub(super) async fn section(api: &Api, name: &str, provider: &Value) -> Markup {
    let quotas = quotas(api, name).await;
    let rows = quotas.iter().map(|quota| {
        let editor = url("/config/providers/one", [("name", name), ("edit", "1"), ("quota", quota.model.as_str()), ("key", quota.key.as_str())]);
        let offer = html! {
            @if limits_with(provider, quota) == provider["rate_limits"] { (badge("active")) }
            @else if provider["source"] == "file" {
                details {
                    summary { "Make it a fair limit" }
                    p { "Add this to the provider in the configuration file:" }
                    (copyable("Copy as YAML", &as_yaml(quota)))
                }
            }
            @else if may(api, EntityKind::Provider, "update") { a href=(editor) { "Make it a fair limit" } }
        };
        row![quota.model, quota.key, quota.requests.map(count).unwrap_or_default(), quota.tokens.map(count).unwrap_or_default(), offer]
    });
    html! {
        (table("Quota that the provider reports", &["Model", "API key", "#Requests", "#Tokens", "Fair limit"], rows))
        @if !quotas.is_empty() {
            p.quiet { "The offer assumes a quota per minute, as at OpenAI and Anthropic. If your API keys belong to several accounts, add their quotas up." }
        }
    }
}
