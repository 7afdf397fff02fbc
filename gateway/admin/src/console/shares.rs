//! The chart of a fair limit: demand, share and use of each team as bars on one scale.

use gateway_proxy::share_status::{LimitShares, ShareStanding};
use maud::{Markup, html};

use super::api::{Api, Listed};
use super::limits;
use super::widgets::{badge, link, problems};
use crate::client::url;
use crate::display::count;

const CHARTS_MAX: &str = "10";
const ROWS_MAX: usize = 20;

/// The charts of the fair limits whose ids contain `search`. `team` may be empty.
pub(super) async fn charts(api: &Api, search: &str, team: &str) -> Markup {
    if !api.me.may("limits:read") {
        return html! {};
    }
    let path = url(
        "/limits/shares",
        [("search", search), ("team", team), ("limit", CHARTS_MAX)],
    );
    match api.get::<Listed<LimitShares>>(&path).await {
        Ok(page) => html! {
            @for limit in &page.data { (chart(api, limit)) }
            @if page.next.is_some() { p.quiet { "More fair limits are in use. Search for one on the page of limits." } }
        },
        Err(refusal) => problems(&refusal.messages),
    }
}

pub(super) fn chart(api: &Api, limit: &LimitShares) -> Markup {
    let largest =
        |amount: fn(&ShareStanding) -> u64| limit.shares.iter().map(amount).max().unwrap_or(0);
    // A batch job may ask for a hundred times the limit, which would flatten all other bars.
    let granted = largest(|part| part.share.max(part.used)).max(1);
    let scale = largest(|part| part.demand).clamp(granted, granted.saturating_mul(2));
    html! {
        section.card.shares {
            h2 { "Fair shares of " (limits::owner(api, &limit.limit)) ": " (limits::name(&limit.limit)) }
            @for part in limit.shares.iter().take(ROWS_MAX) {
                div.tenant {
                    div {
                        (link(api, if part.scope == "team" { "teams" } else { "virtual-keys" }, &part.name))
                        @if part.paced { " " (badge("paced")) }
                        br;
                        small.quiet { @if part.scope == "team" { "weight " (part.weight) } @else { "virtual key" } }
                    }
                    div.bars {
                        (bar("Demand", "series-5", part.demand, scale))
                        (bar("Share", "series-0", part.share, scale))
                        (bar("Used", "series-1", part.used, scale))
                    }
                }
            }
            p.quiet { "A share is what a team or key can get if it asks. Others borrow the unused part, so shares can add up to more than the limit." }
            @if limit.shares.len() > ROWS_MAX {
                p.quiet { "These have the largest demand of " (limit.shares.len()) ". " code { "tyr limits shares" } " lists all." }
            }
        }
    }
}

/// A bar beyond the scale has a break near its end.
fn bar(label: &str, series: &str, amount: u64, scale: u64) -> Markup {
    let width = format!("{:.1}%", amount.min(scale) as f64 * 100.0 / scale as f64);
    html! {
        span.quiet { (label) }
        span.number { (count(amount)) }
        svg class=(series) width="100%" height="10" aria-hidden="true" {
            rect width=(width) height="10" rx="2" {}
            @if amount > scale { rect.gap x="92%" width="5" height="10" {} }
        }
    }
}
