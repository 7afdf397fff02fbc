//! The people who have signed in, and their lock-out.

use axum::Form;
use gateway_protocol::percent_encoded;
use http::Method;
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};

use super::api::{Api, ApiRefusal, Listed};
use super::page::Page;
use super::widgets::{badge, empty, facts, filter, link, or_problems, table, text, time};
use super::{limits, usage};
use crate::PersonView;
use crate::display::{self, money};

const FILTERS: [&str; 2] = ["search", "team"];

fn owner(api: &Api, person: &PersonView) -> Markup {
    html! {
        (link(api, "teams", person.team.as_deref().unwrap_or_default()))
        (link(api, "customers", person.customer.as_deref().unwrap_or_default()))
    }
}

pub(super) async fn list(api: Api) -> Result<Page, ApiRefusal> {
    let page: Listed<PersonView> = api
        .get(&api.url_with("/people", &FILTERS, &[("after", api.parameter("after"))]))
        .await?;
    let rows = page.data.iter().map(|it| {
        let fullest = it
            .standing
            .iter()
            .max_by_key(|limit| (limit.unit == "usd", display::percent_used(limit)));
        row![
            link(&api, "persons", &it.name),
            badge(&it.state.replace('_', " ")),
            owner(&api, it),
            it.active_machines(),
            fullest.map(limits::gauge).unwrap_or_default(),
            it.cost_nano_usd.map(money).unwrap_or_default()
        ]
    });
    let content = html! {
        p.quiet { "The members of teams who have signed in. Their groups decide their team, and the limits that all their machines share." }
        form.filters { (filter(&api, "Name contains", "search", "search")) (filter(&api, "Team", "team", "text")) button { "Search" } }
        @if page.data.is_empty() { (empty(if api.query.is_empty() { "Nobody has signed in as the member of a team yet." } else { "Nothing matches." })) }
        (table("By name", &["Name", "State", "Team", "#Machines", "Own limit", "#Spend, 30 UTC days"], rows))
        @if let Some(next) = &page.next { a.button href=(api.url_with("/people", &FILTERS, &[("after", next)])) { "More" } }
    };
    Ok(api.page("People", content))
}

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    page(&api, api.parameter("name"), &html! {}).await
}

async fn page(api: &Api, name: &str, notices: &Markup) -> Result<Page, ApiRefusal> {
    let person: PersonView = api
        .get(&format!("/people/{}", percent_encoded(name)))
        .await?;
    let machines = person.machines.iter().map(|it| {
        row![
            link(api, "virtual-keys", &it.key),
            badge(&it.state),
            time(it.last_used_at.as_deref().unwrap_or_default())
        ]
    });
    let content = html! {
        (notices)
        (facts([
            ("State", badge(&person.state.replace('_', " "))),
            ("Team", owner(api, &person)),
            ("Access profile", link(api, "access-profiles", person.access_profile.as_deref().unwrap_or_default())),
            ("Groups", html! { (person.groups.join(", ")) }),
        ]))
        (limits::table(api, "Limits", &person.standing))
        (table("Machines", &["Key", "State", "Last use (UTC)"], machines))
        @if api.me.may("usage:read") { (or_problems(usage::last_month(api, &api.get("/status").await?, "person", name).await)) }
        form.filters method="post" action="/people" {
            input type="hidden" name="name" value=(name);
            input type="hidden" name="account" value=(person.account);
            @if person.state == "locked" {
                @if api.me.may("admin-tokens:create") { button name="action" value="unlock" { "Unlock" } }
            } @else if api.me.may("admin-tokens:delete") {
                button.danger name="action" value="lock" data-confirm={ "Lock out " (name) "? Their sessions, keys and admin tokens end for good." } { "Lock out" }
            }
        }
    };
    Ok(api.page(name, content))
}

#[derive(Deserialize)]
pub(super) struct LockForm {
    name: String,
    account: String,
    action: String,
}

pub(super) async fn change(api: Api, Form(form): Form<LockForm>) -> Result<Page, ApiRefusal> {
    let notices = if form.action == "unlock" {
        api.send(
            Method::DELETE,
            &format!("/lockouts/{}", percent_encoded(&form.account)),
            None,
        )
        .await?;
        html! { p.fine { "They can sign in again. Their former keys stay revoked." } }
    } else {
        let done: Value = api
            .post("/lockouts", &json!({"owner": form.account}))
            .await?;
        let sites = text(&done["unconfirmed_sites"]);
        html! {
            p.fine { "They are locked out on " (text(&done["applied_on"])) " nodes." }
            @if !sites.is_empty() { p.notice { "These sites have not confirmed it, and may serve their keys until they connect: " (sites) } }
        }
    };
    page(&api, &form.name, &notices).await
}
