//! The banner of problems that need attention, each with a link to its remedy.

use gateway_config::file::AlertKind;
use maud::{Markup, html};

use super::api::Api;
use super::limits;
use super::page::title;
use super::time_range::local_time_of;
use super::widgets::{entity_url, table};
use crate::conditions::{Condition, ResolvedCondition, by_cause};
use crate::display;
use crate::status::Status;

/// The banner shows this many budgets and keys, and folds the rest.
const MAX_SHOWN: usize = 5;

/// Renders the banner. `alarms` are additional items about the traffic that the page shows.
pub(super) fn render(api: &Api, status: &Status, alarms: &[Markup]) -> Markup {
    let delisted = &status.delisted_models;
    html! {
        (problems(api, status, alarms))
        (resolved(api, &status.resolved))
        @if !delisted.is_empty() {
            details.notice {
                summary { "The price list has dropped " (display::counted(delisted.len() as u64, "model")) ". Tyr charges the last known price." }
                p { (delisted.join(", ")) }
            }
        }
    }
}

fn problems(api: &Api, status: &Status, alarms: &[Markup]) -> Markup {
    let Status {
        conditions,
        sites,
        providers,
        refusing_budgets,
        has_store,
        unreached_providers,
        ..
    } = status;
    if conditions.is_empty() && sites.is_empty() && providers.is_empty() && alarms.is_empty() {
        // Report that all is healthy only to a reader who may see nodes, providers and limits.
        let sees_all = ["cluster:read", "providers:read", "limits:read"]
            .iter()
            .all(|it| api.me.may_everywhere(it));
        return html! {
            @if sees_all && *has_store {
                @if unreached_providers.is_empty() {
                    p.fine { "All nodes and providers are healthy, and no budget refuses requests." }
                } @else {
                    p.fine { "All nodes are healthy, and no budget refuses requests. No request of this node has succeeded yet at: " (unreached_providers.join(", ")) "." }
                }
            }
        };
    }
    let budgets = refusing_budgets.iter().map(|limit| html! {
        li {
            strong { (title(&limit.scope)) " " (limit.name) } ": " (limits::name(&limit.id).to_lowercase())
            " refuses requests (" (display::used(limit)) " used). "
            a href=(limits::page_url(&limit.id)) { "Open the budget" }
        }
    });
    let keys = conditions
        .iter()
        .filter(|condition| condition.kind == AlertKind::Key);
    let budgets_and_keys: Vec<Markup> = budgets.chain(keys.map(|key| item(api, key))).collect();
    let (shown, folded) = budgets_and_keys.split_at(budgets_and_keys.len().min(MAX_SHOWN));
    let faults = conditions.iter().filter(|condition| {
        !matches!(
            condition.kind,
            AlertKind::Budget | AlertKind::Key | AlertKind::Site
        )
    });
    let at_sites = by_cause(conditions.iter().filter(|it| it.kind == AlertKind::Site));
    // Provider failures that this node sees, but that have not lasted long enough to become a condition.
    let symptoms = providers.iter().filter(|(name, _)| {
        conditions
            .iter()
            .all(|condition| condition.provider() != Some(name.as_str()))
    });
    html! {
        section.problems aria-label="What needs attention" {
            h2 { "Needs attention" }
            ul {
                @for alarm in alarms { li { (alarm) } }
                @for condition in faults { (item(api, condition)) }
                @for group in at_sites.iter().take(MAX_SHOWN) { (item(api, &group[0].with_sites_of(group))) }
                @if !sites.is_empty() {
                    li { strong { "Problems at " (display::counted(sites.len() as u64, "edge site")) } ". " a href="/sites" { "Open the list" } }
                }
                @for (name, problems) in symptoms {
                    li { strong { "Provider " (name) } ": " (problems.join("; ")) ". " a href=(entity_url("providers", name)) { "Test it" } }
                }
                @for entry in shown { (entry) }
                @if status.has_unchecked_budgets { li { "Too many budgets have refused requests in the last hour to check them all." } }
            }
            @if !folded.is_empty() {
                details { summary { (folded.len()) " more" } ul { @for entry in folded { (entry) } } }
            }
        }
    }
}

fn item(api: &Api, condition: &Condition) -> Markup {
    html! {
        li {
            (described(condition))
            @if let Some(since) = &condition.since { " Since " (local_time_of(api, since)) "." }
            " " a href={ "/runbook#" (condition.reason) } { "What to do" }
            @if let Some(provider) = condition.provider() { " · " a href=(entity_url("providers", provider)) { "Test it" } }
        }
    }
}

fn resolved(api: &Api, resolved: &[ResolvedCondition]) -> Markup {
    let rows = resolved
        .iter()
        .map(|ResolvedCondition { condition, until }| {
            let since = condition.since.as_deref().unwrap_or_default();
            row![
                local_time_of(api, since),
                local_time_of(api, until),
                described(condition)
            ]
        });
    html! {
        @if let Some(latest) = resolved.first() {
            details.notice {
                summary {
                    "Recently resolved: " (title(&latest.condition.reason)) " " (latest.condition.subject)
                    ", until " (local_time_of(api, &latest.until))
                    @if resolved.len() > 1 { ", and " (resolved.len() - 1) " more" }
                }
                (table("Resolved within a day", &["From", "Until", "Condition"], rows))
            }
        }
    }
}

/// Renders a condition. Names of settings, which its text puts in backticks, become code.
fn described(condition: &Condition) -> Markup {
    let Condition { reason, nodes, .. } = condition;
    html! {
        strong { (title(reason)) @if !nodes.is_empty() { " (" (nodes.join(", ")) ")" } } ": "
        @for (index, part) in condition.description().split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}
