//! Limits and budgets: how much is used, and the form to raise one.

use axum::Form;
use axum::response::{IntoResponse, Redirect, Response};
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use http::{Method, StatusCode};
use maud::{Markup, html};
use policy::{CounterId, NanoUsd, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Api, ApiRefusal, Listed};
use super::page::{Page, title};
use super::shares;
use super::time_range::{local_time_of, parse_local};
use super::widgets::{self, badge, empty, filter, link, live, problems};
use crate::client::url;
use crate::display;
use crate::watchlist::Watchlist;

/// The number of limits on the watchlist page, which shows the fullest ones. It is the largest page size that
/// the admin API allows.
const WATCHLIST_MAX: usize = 1_000;

pub(super) fn page_url(id: &str) -> String {
    url("/limits/one", [("id", id)])
}

pub(super) fn name(id: &str) -> String {
    id.parse()
        .map_or_else(|_| id.to_owned(), |id| display::limit_name(&id))
}

/// Renders the owner of a limit, such as `Team search`.
pub(super) fn owner(api: &Api, id: &str) -> Markup {
    let Ok(id) = id.parse::<CounterId>() else {
        return html! {};
    };
    let kind = format!("{}s", id.scope.as_str().replace('_', "-"));
    html! { span.quiet { (title(id.scope.as_str())) } " " (link(api, &kind, &id.entity)) }
}

/// A limit with its owner, as a link to the limit.
pub(super) fn linked(api: &Api, id: &str) -> Markup {
    html! {
        (owner(api, id)) ": "
        @if api.me.may("limits:read") { a href=(page_url(id)) { (name(id)) } } @else { (name(id)) }
    }
}

pub(super) fn gauge(limit: &LimitStanding) -> Markup {
    html! {
        span.gauge {
            meter max="100" low="80" high="95" optimum="0" value=(display::percent_used(limit)) aria-label="Percent used" {}
            " " (display::used(limit))
        }
        @if let Some(configured) = &limit.configured { br; small { "Configured: " (display::amount(configured)) } }
        @if limit.stranded.is_some() { br; small { "A failed node has left " a href="/cluster#stranded" { "stranded leases" } } }
        @if limit.held_by_sites.is_some() { br; small { "Held by sites: " (display::held_by_sites(limit)) } }
    }
}

pub(super) fn table(api: &Api, caption: &str, limits: &[LimitStanding]) -> Markup {
    let rows = limits.iter().map(|limit| {
        let marks = [("strict", limit.enforcement == "strict"), ("fair", limit.fair), ("shadow", limit.is_shadow()), ("overridden", limit.overridden)];
        let name = html! {
            (name(&limit.id))
            @for (mark, applies) in marks { @if applies { " " (badge(mark)) } }
            @if !limit.models.is_empty() && limit.limit_name != Some(limit.models.join(",")) { br; small { "Only " (limit.models.join(", ")) } }
        };
        let outlook = html! {
            @if display::percent_used(limit) >= 100 { (badge("used up")) }
            @else if let Some(end) = display::runs_out(limit, api.now) { span.badge.warn { "runs out " (end.to_date()) } }
        };
        let resets = limit.resets_at().filter(|_| limit.unit == "usd");
        row![owner(api, &limit.id), name, gauge(limit), outlook, local_time_of(api, resets.unwrap_or_default()), html! { a href=(page_url(&limit.id)) { "Raise until…" } }]
    });
    let columns = [
        "Applies to",
        "Limit",
        "Used",
        "At this rate",
        "Resets",
        "Change",
    ];
    let may_change = api.me.may("limit-overrides:create") && api.me.may("limits:read");
    let columns = &columns[..columns.len() - usize::from(!may_change)];
    html! { div.limits data-timezone=(api.zone().name()) { (widgets::table(caption, columns, rows)) } }
}

pub(super) async fn list(api: Api) -> Result<Page, ApiRefusal> {
    let page: Listed<LimitStanding> = api
        .get(&api.url_with("/limits", &["search", "team", "after"], &[]))
        .await?;
    let content = html! {
        form.filters { (filter(&api, "Name contains", "search", "search")) (filter(&api, "Team", "team", "text")) button { "Search" } }
        @if page.data.is_empty() { (empty("No limits were found. Add them in the form of a virtual key, team, provider or model.")) }
        (live("limits", 5, &table(&api, "Limits and budgets", &page.data)))
        @if let Some(next) = &page.next { a.button href=(api.url_with("/limits", &["search", "team"], &[("after", next)])) { "More" } }
        (live("shares", 5, &shares::charts(&api, api.parameter("search"), api.parameter("team")).await))
    };
    Ok(api.page("Limits", content))
}

/// Renders a table of the `length` fullest limits, and their total number if there are more.
pub(super) async fn fullest(api: &Api, length: usize) -> Result<Markup, ApiRefusal> {
    let Watchlist { data, total } = api
        .get(&format!("/limits/watchlist?limit={length}"))
        .await?;
    Ok(html! {
        (table(api, "Limits to watch", &data))
        @if total > data.len() {
            p.quiet {
                "These are the fullest of " (display::count(total as u64)) " limits to watch. "
                @if length < WATCHLIST_MAX { a href="/limits/watchlist" { "Show more" } }
            }
        }
    })
}

pub(super) async fn watchlist(api: Api) -> Result<Page, ApiRefusal> {
    let content = html! {
        p.quiet { "A limit appears here when half of it is used, and a budget also if it will run out before its reset." }
        (fullest(&api, WATCHLIST_MAX).await?)
    };
    Ok(api.page("Limits to watch", content))
}

async fn find(api: &Api) -> Result<LimitStanding, ApiRefusal> {
    let id = api.parameter("id");
    let page: Listed<LimitStanding> = api.get(&url("/limits", [("search", id)])).await?;
    let unknown = || api.not_found("There is no such limit.");
    page.data
        .into_iter()
        .find(|it| it.id == id)
        .ok_or_else(unknown)
}

fn override_path(limit: &LimitStanding) -> String {
    format!("/limit-overrides/{}", percent_encoded(&limit.id))
}

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    Ok(page(&api, &find(&api).await?, None).await)
}

/// Renders the page of a limit. `refused` is a failed change with its problems, whose form keeps the input.
async fn page(
    api: &Api,
    limit: &LimitStanding,
    refused: Option<(&LimitChange, &[String])>,
) -> Page {
    let (is_budget, zone) = (limit.unit == "usd", api.zone());
    let reset = limit
        .resets_at()
        .filter(|_| is_budget)
        .and_then(Timestamp::from_rfc3339);
    let tomorrow = api.now.plus(std::time::Duration::from_hours(24));
    let default_end = zone.to_rfc3339(reset.unwrap_or(tomorrow));
    let (amount, until, raise_problems) = match refused {
        Some((LimitChange::Raise { amount, until }, problems)) => {
            (&**amount, Some(&**until), problems)
        }
        _ => ("", default_end.get(..16), &[][..]),
    };
    let (balance, balance_problems) = match refused {
        Some((LimitChange::OpeningBalance { balance }, problems)) => (&**balance, problems),
        _ => ("", &[][..]),
    };
    let current = api
        .get::<Value>(&override_path(limit))
        .await
        .ok()
        .filter(|_| limit.overridden);
    let content = html! {
        (live("limits", 5, &table(api, "Now", std::slice::from_ref(limit))))
        @if limit.fair { (live("shares", 5, &shares::charts(api, &limit.id, "").await)) }
        @if let Some(current) = &current {
            p.fine { "An override applies until " @if let Some(end) = current["until"].as_str() { (local_time_of(api, end)) " (" (zone.name()) ")." } @else { "it is removed." } }
        }
        @if api.me.may("limit-overrides:create") {
            form.card method="post" {
                h2 { "Raise until…" }
                p.quiet { "The configured amount returns afterwards. Other limits, such as those of the team, still apply." }
                (problems(raise_problems))
                div.filters {
                    label {
                        "New amount" @if is_budget { " in dollars" }
                        input type="number" name="amount" value=(amount) min="0" step=[is_budget.then_some("any")] required;
                    }
                    label { "Until (" (zone.name()) "; empty: no end)" input type="datetime-local" name="until" value=[until]; }
                    button.primary name="action" value="raise" { "Raise" }
                }
            }
        } @else { (empty("To change this limit, edit its owner or ask an operator.")) }
        @if is_budget && api.me.may("limits:run") {
            form.card method="post" {
                h2 { "Opening balance" }
                p.quiet { "A budget counts the recorded spend of its period. An opening balance adds other spend, such as that at another gateway. It counts as used in this period, and replaces an earlier one." }
                (problems(balance_problems))
                div.filters {
                    label { "Dollars (empty: the recorded earlier spend)" input type="number" name="balance" value=(balance) min="0" step="any"; }
                    button name="action" value="opening_balance" { "Set the opening balance" }
                }
            }
        }
        form.filters method="post" {
            @if current.is_some() && api.me.may("limit-overrides:delete") { button name="action" value="restore" { "Remove the override" } }
            @if api.me.may("limits:run") && limit.every.is_some() {
                button.danger name="action" value="reset" data-confirm="Set the used amount to zero? This cannot be undone." { "Reset the usage" }
            }
        }
    };
    api.page(format!("{}: {}", limit.name, name(&limit.id)), content)
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub(super) enum LimitChange {
    Raise { amount: String, until: String },
    OpeningBalance { balance: String },
    Restore,
    Reset,
}

pub(super) async fn change(
    api: Api,
    Form(change): Form<LimitChange>,
) -> Result<Response, ApiRefusal> {
    let limit = find(&api).await?;
    let has_input = matches!(
        change,
        LimitChange::Raise { .. } | LimitChange::OpeningBalance { .. }
    );
    match apply(&api, &limit, &change).await {
        Ok(()) => Ok(Redirect::to(&page_url(&limit.id)).into_response()),
        Err(refusal) if has_input && refusal.status != StatusCode::UNAUTHORIZED => {
            let messages = Vec::from_iter(refusal.problems.into_iter().map(|it| it.message));
            let page = page(&api, &limit, Some((&change, &messages))).await;
            Ok((refusal.status, page).into_response())
        }
        Err(refusal) => Err(refusal),
    }
}

/// Returns the request body that raises a limit with an override, or a message if the input is invalid.
fn raise(api: &Api, limit: &LimitStanding, amount: &str, until: &str) -> Result<Value, String> {
    let number = match &*limit.unit {
        "usd" => NanoUsd::from_decimal(amount).ok().map(|it| it.0),
        _ => amount.parse().ok(),
    };
    let number = number.ok_or("Write the amount with digits only, such as 1000.")?;
    // An existing override may keep its amount, so that only its end changes.
    if number < display::number(limit.limit()).saturating_add((!limit.overridden).into()) {
        let present = display::amount(limit.limit());
        let remedy = if limit.overridden {
            "remove the override"
        } else {
            "edit its owner"
        };
        return Err(format!(
            "This is no raise, because the limit is {present} now. To lower it, {remedy}."
        ));
    }
    let mut body = crate::client::limit_override(&limit.id, amount);
    if !until.is_empty() {
        let end = parse_local(until, api.zone()).filter(|end| *end > api.now);
        body["until"] = end
            .ok_or("Choose an end in the future, or none.")?
            .to_rfc3339()
            .into();
    }
    Ok(body)
}

async fn apply(api: &Api, limit: &LimitStanding, change: &LimitChange) -> Result<(), ApiRefusal> {
    match change {
        LimitChange::Raise { amount, until } => {
            let body = raise(api, limit, amount.trim(), until)
                .map_err(|problem| api.refusal(StatusCode::BAD_REQUEST, vec![problem]))?;
            api.send(Method::PUT, &override_path(limit), Some(&body))
                .await?
        }
        LimitChange::OpeningBalance { balance } => {
            let amount = Some(balance).filter(|balance| !balance.is_empty());
            let body = json!({"limit": limit.id, "amount_usd": amount});
            api.send(Method::POST, "/limits/opening-balance", Some(&body))
                .await?
        }
        LimitChange::Restore => {
            api.send(Method::DELETE, &override_path(limit), None)
                .await?
        }
        LimitChange::Reset => {
            api.send(
                Method::POST,
                "/limits/reset",
                Some(&json!({"limit": limit.id})),
            )
            .await?
        }
    };
    Ok(())
}
