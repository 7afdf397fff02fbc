//! The quota that a provider reports in its rate-limit headers, and the offer to make it a fair limit.
//!
//! The offer only fills in the form. The headers state neither their period nor whether credentials
//! share the quota, so an operator checks the numbers before they apply.

use gateway_config::EntityKind;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use super::may;
use crate::client::url;
use crate::console::api::Api;
use crate::console::widgets::{badge, copyable, table};
use crate::display::count;
use crate::provider_health::ReportedQuota;

/// A limit stays a tenth below the quota, because estimates differ and vendors refuse bursts.
const MARGIN_PARTS: u64 = 10;

async fn quotas(api: &Api, name: &str) -> Vec<ReportedQuota> {
    let health: Value = api.get("/health/providers").await.unwrap_or_default();
    let mut providers = health["providers"].as_array().into_iter().flatten();
    let provider = providers.find(|provider| provider["name"] == name);
    provider
        .and_then(|provider| Vec::deserialize(&provider["quotas"]).ok())
        .unwrap_or_default()
}

/// Returns the unit, `count` and amount of each limit that the offer writes.
fn amounts(
    quota: &ReportedQuota,
) -> impl Iterator<Item = (&'static str, Option<&'static str>, u64)> {
    // Beside separate limits, Anthropic's `tokens` only repeats the fuller one.
    let is_split = quota.input_tokens.or(quota.output_tokens).is_some();
    // Without a formula, only counting everything is safe.
    let count = if quota.has_formula { "provider" } else { "all" };
    [
        ("requests", None, quota.requests),
        ("tokens", Some(count), quota.tokens.filter(|_| !is_split)),
        ("tokens", Some("input"), quota.input_tokens),
        ("tokens", Some("output"), quota.output_tokens),
    ]
    .into_iter()
    .filter_map(|(unit, count, amount)| Some((unit, count, amount? - amount? / MARGIN_PARTS)))
}

/// Returns the `rate_limits` of a provider with the quota as fair limits.
fn limits_with(provider: &Value, quota: &ReportedQuota) -> Value {
    let mut limits = provider["rate_limits"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let models = json!([quota.model]);
    for (unit, count, amount) in amounts(quota) {
        // A limit without `count` is from an earlier offer.
        let is_same = |limit: &Value| {
            limit["models"] == models
                && limit["every"] == "1m"
                && limit[unit].is_u64()
                && (limit["count"].is_null() || limit["count"].as_str() == count)
        };
        let position = limits.iter().position(is_same).unwrap_or_else(|| {
            limits.push(json!({"every": "1m", "models": models, "enforcement": "eventual"}));
            limits.len() - 1
        });
        let limit = &mut limits[position];
        limit[unit] = amount.into();
        limit["fair"] = true.into();
        if let Some(count) = count {
            limit["count"] = count.into();
        }
    }
    limits.into()
}

fn as_yaml(quota: &ReportedQuota) -> String {
    let models = json!([quota.model]);
    let lines = amounts(quota).map(|(unit, count, amount)| {
        let count = count.map(|it| format!(" count: {it},")).unwrap_or_default();
        format!("  - {{{unit}: {amount}, every: 1m,{count} models: {models}, fair: true}}")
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
    let shown = |amount: Option<u64>| amount.map(count).unwrap_or_default();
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
        row![quota.model, quota.key, shown(quota.requests), shown(quota.tokens), shown(quota.input_tokens), shown(quota.output_tokens), offer]
    });
    html! {
        (table("Quota that the provider reports", &["Model", "API key", "#Requests", "#Tokens", "#Input tokens", "#Output tokens", "Fair limit"], rows))
        @if !quotas.is_empty() {
            p.quiet { "The offer assumes a quota per minute, as at OpenAI and Anthropic, and stays 10 % below it. If your API keys belong to several accounts, add their quotas up." }
        }
    }
}
