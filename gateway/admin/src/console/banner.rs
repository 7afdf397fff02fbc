//! What needs attention, each with a link to its remedy.

use maud::{Markup, html};

use super::api::Api;
use super::limits;
use super::page::title;
use super::widgets::entity_url;
use crate::display;
use crate::status::Status;

/// Further budgets are behind a click.
const BUDGETS_SHOWN: usize = 5;

pub(super) fn render(api: &Api, status: &Status) -> Markup {
    let delisted = &status.delisted_models;
    html! {
        (problems(api, status))
        @if !delisted.is_empty() {
            details.notice {
                summary { "The price list has dropped " (display::counted(delisted.len() as u64, "model")) ". Tyr charges the last known price." }
                p { (delisted.join(", ")) }
            }
        }
    }
}

fn problems(api: &Api, status: &Status) -> Markup {
    let Status {
        nodes,
        sites,
        providers,
        refusing_budgets,
        has_store,
        ..
    } = status;
    if nodes.is_empty()
        && sites.is_empty()
        && providers.is_empty()
        && refusing_budgets.is_empty()
        && !status.has_unchecked_budgets
    {
        // A reader who cannot see a part must not be told that it works.
        let sees_all = ["cluster:read", "providers:read", "limits:read"]
            .iter()
            .all(|it| api.me.may_everywhere(it));
        return html! { @if sees_all && *has_store { p.fine { "All nodes and providers are healthy, and no budget refuses requests." } } };
    }
    let mut budgets = refusing_budgets.iter().map(|limit| html! {
        li {
            strong { (title(&limit.scope)) " " (limit.name) } ": " (limits::name(&limit.id).to_lowercase())
            " refuses requests (" (display::used(limit)) " used). "
            a href=(limits::page_url(&limit.id)) { "Open the budget" }
        }
    });
    html! {
        section.problems aria-label="What needs attention" {
            h2 { "Needs attention" }
            ul {
                @for problem in nodes {
                    li {
                        strong { (title(&problem.reason)) @if !problem.nodes.is_empty() { " (" (problem.nodes.join(", ")) ")" } }
                        ": " (problem.message) ". " a href={ "/runbook#" (problem.reason) } { "What to do" }
                    }
                }
                @if !sites.is_empty() {
                    li { strong { "Problems at " (display::counted(sites.len() as u64, "edge site")) } ". " a href="/sites" { "Open the list" } }
                }
                @for (name, problems) in providers {
                    li { strong { "Provider " (name) } ": " (problems.join("; ")) ". " a href=(entity_url("providers", name)) { "Test it" } }
                }
                @for budget in budgets.by_ref().take(BUDGETS_SHOWN) { (budget) }
                @if status.has_unchecked_budgets { li { "Too many budgets have refused requests in the last hour to check them all." } }
            }
            @if refusing_budgets.len() > BUDGETS_SHOWN {
                details { summary { (refusing_budgets.len() - BUDGETS_SHOWN) " more" } ul { @for budget in budgets { (budget) } } }
            }
        }
    }
}
