//! The edge sites and their health. With hundreds of them, those that need attention must come first.

use std::cmp::Reverse;

use cluster_store::site_overview::SiteHealth;
use gateway_protocol::percent_encoded;
use maud::{Markup, html};

use super::api::{Api, ApiRefusal};
use super::limits;
use super::page::Page;
use super::widgets::{badge, empty, entity_url, facts, filter, live, select, table, time};
use crate::client::url;
use crate::cluster::{InstallationResponse, SiteDetailsResponse, SiteResponse};
use crate::display;

/// The number of sites on the page of the cluster.
const SUMMARY_SITES: usize = 5;
const STATES: [&str; 4] = ["connected", "offline", "expired", "pending"];

/// Returns true if forms offer the filter `site`.
pub(super) fn is_filterable(api: &Api) -> bool {
    api.has_sites || !api.parameter("site").is_empty()
}

/// The sites that most need attention.
pub(super) fn summary(sites: &[SiteResponse]) -> Markup {
    html! {
        (sites_table(&caption(sites), worst_first(sites).take(SUMMARY_SITES)))
        @if sites.len() > SUMMARY_SITES { p { a href="/sites" { "All " (sites.len()) " sites" } } }
    }
}

pub(super) async fn list(api: Api) -> Result<Page, ApiRefusal> {
    let sites: Vec<SiteResponse> = api.get("/cluster/sites").await?;
    let search = api.parameter("search").trim().to_lowercase();
    let health = api.parameter("health");
    let state = api.parameter("state");
    let found: Vec<_> = worst_first(&sites)
        .filter(|site| site.name.to_lowercase().contains(&search))
        .filter(|site| health.is_empty() || site.health == health)
        .filter(|site| state.is_empty() || site.rows().iter().any(|row| row.state == state))
        .collect();
    let healths = SiteHealth::ALL.map(SiteHealth::as_str);
    let choice = |name, words: &[&str]| {
        select(
            name,
            api.parameter(name),
            [("", "any")]
                .into_iter()
                .chain(words.iter().map(|word| (*word, *word))),
        )
    };
    let content = html! {
        p.quiet { "Nodes outside the cluster that serve some teams, also offline." }
        form.filters {
            (filter(&api, "Name contains", "search", "search"))
            label { "Health" (choice("health", &healths)) }
            label { "State" (choice("state", &STATES)) }
            button { "Search" }
        }
        (live("sites", 5, &html! {
            dl.tiles {
                @for health in healths.into_iter().rev() {
                    div.card {
                        dt { a href=(url("/sites", [("health", health)])) { (super::page::title(health)) } }
                        dd { (sites.iter().filter(|site| site.health == health).count()) }
                    }
                }
            }
            @if found.is_empty() { (empty("No edge sites were found.")) }
            (sites_table(&caption(&sites), found.into_iter()))
        }))
    };
    let actions = html! { @if api.me.may("sites:create") { a.button.primary href="/config/sites/one" { "New site" } } };
    Ok(api.page("Sites", content).with_actions(actions))
}

fn caption(sites: &[SiteResponse]) -> String {
    let connected = sites
        .iter()
        .filter(|site| site.state == "connected")
        .count();
    format!("Edge sites: {connected} of {} connected", sites.len())
}

fn worst_first(sites: &[SiteResponse]) -> impl Iterator<Item = &SiteResponse> {
    let mut sites = Vec::from_iter(sites);
    sites.sort_by_key(|site| {
        let severity = SiteHealth::ALL
            .iter()
            .position(|health| health.as_str() == site.health);
        (
            Reverse(severity),
            site.state == "connected",
            site.state == "pending",
        )
    });
    sites.into_iter()
}

fn sites_table<'a>(caption: &str, sites: impl Iterator<Item = &'a SiteResponse>) -> Markup {
    let rows = sites.flat_map(|site| {
        site.rows().into_iter().map(move |row| {
            row![
                html! {
                    a.unbroken href=(url("/sites/one", [("name", &*site.name)])) { (site.name) }
                    @if site.installations.len() > 1 { br; code.quiet { (display::short_id(&row.id)) } }
                },
                html! { (badge(&row.health)) @if !row.problems.is_empty() { br; small { (row.problem_text()) } } },
                html! { (badge(&row.state)) @if row.state != "connected" { br; small { (time(&row.last_contact)) } } },
                html! { code { (row.revision_text()) } },
                row.backlog_text(),
                row.clock_text(),
                row.leases_text(),
                row.allowance_text(),
                row.version,
            ]
        })
    });
    let columns = [
        "Site",
        "Health",
        "State",
        "Revision",
        "#Backlog",
        "#Clock",
        "#Leases",
        "#Allowance left",
        "Version",
    ];
    table(caption, &columns, rows)
}

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let name = api.parameter("name");
    let details: SiteDetailsResponse = api
        .get(&format!("/cluster/sites/{}", percent_encoded(name)))
        .await?;
    let leases = details.leases.iter().flatten().map(|lease| {
        row![
            limits::owner(&api, &lease.limit),
            limits::name(&lease.limit),
            html! { code { (display::short_id(&lease.installation)) } },
            display::amount(&lease.amount),
            lease.later_periods,
            display::amount(&lease.later_amount),
        ]
    });
    let columns = [
        "Applies to",
        "Budget",
        "Installation",
        "#This period",
        "#Later periods",
        "#In later periods",
    ];
    let content = html! {
        @for row in details.site.rows() { (installation(&details.site, &row)) }
        (table("Leases", &columns, leases))
        @if details.leases.is_none() { (empty("This node cannot read the leases from the database of the hub.")) }
        @if details.has_more_leases { p.notice { "The site has further leases, which are no larger than these." } }
    };
    let actions = html! {
        @if api.me.may("usage:read") {
            a.button href=(url("/requests", [("site", name)])) { "Requests" }
            a.button href=(url("/usage", [("site", name)])) { "Usage" }
        }
        @if api.me.may("sites:read") { a.button href=(entity_url("sites", name)) { "Settings and token" } }
    };
    Ok(api.page(name, content).with_actions(actions))
}

fn installation(site: &SiteResponse, row: &InstallationResponse) -> Markup {
    let revision =
        |id: &Option<String>| html! { @if let Some(id) = id { code { (display::short_id(id)) } } };
    html! {
        @if !row.id.is_empty() { h2 { "Installation " code { (row.id) } } }
        @for problem in &row.problems {
            p.problems { "It " (problem.message) ". " a href={ "/runbook#" (problem.reason) } { "What to do" } }
        }
        (facts([
            ("Health", badge(&row.health)),
            ("State", badge(&row.state)),
            ("Last contact (UTC)", time(&row.last_contact)),
            ("Works offline until (UTC)", time(&row.offline_until)),
            ("Applied revision", html! { code { (row.revision_text()) } }),
            ("Rejected revision", revision(&row.rejected_revision)),
            ("Revision at the hub", revision(&site.revision)),
            ("Unsent records", html! { (row.backlog_text()) }),
            ("Clock offset", html! { (row.clock_text()) }),
            ("Leases", html! { (row.leases_text()) }),
            ("Allowance left", html! { (row.allowance_text()) }),
            ("Version", html! { (row.version) }),
        ]))
    }
}
