//! The cluster: its nodes by region and zone, and the connections of this node.

use std::collections::BTreeMap;

use gateway_proxy::limit_status::Amount;
use http::Method;
use maud::{Markup, html};
use serde::Deserialize;

use super::api::{Api, ApiRefusal};
use super::page::Page;
use super::widgets::{badge, empty, live, millis, table};
use super::{banner, limits};
use crate::cluster::SiteResponse;
use crate::display::amount;

/// What the page shows of `GET /api/cluster`.
#[derive(Deserialize)]
struct Cluster {
    node: String,
    members: Vec<Member>,
    limits: Vec<Limit>,
    stranded: Vec<Stranded>,
    sync_lag_ms: f64,
}

#[derive(Deserialize)]
struct Stranded {
    node: String,
    id: String,
    amount: Amount,
}

#[derive(Deserialize)]
struct Member {
    node: String,
    state: String,
    #[serde(rename = "self")]
    is_self: bool,
    region: String,
    zone: String,
    version: String,
    leader: bool,
    regional_leader: bool,
    address: String,
    linked: bool,
    rtt_ms: Option<f64>,
    lag_ms: Option<f64>,
    clock_offset_ms: Option<i64>,
    silent_ms: Option<f64>,
}

#[derive(Deserialize)]
struct Limit {
    id: String,
    limit: Amount,
    total: Amount,
    mode: String,
    overshoot_bound: Option<Amount>,
    rights: Vec<Rights>,
}

#[derive(Deserialize)]
struct Rights {
    node: String,
    free: Amount,
    runway_s: Option<f64>,
}

/// A line of a diagnosis; the last one has none of these.
#[derive(Deserialize)]
struct Finding {
    node: Option<String>,
    check: Option<String>,
    ok: Option<bool>,
    detail: Option<String>,
    took_ms: Option<f64>,
}

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let cluster: Cluster = api.get("/cluster").await?;
    let status = api.get("/status").await?;
    let sites: Vec<SiteResponse> = api.get("/cluster/sites").await?;
    let content = html! {
        (live("cluster", 2, &html! {
            (banner::render(&api, &status, &[]))
            (topology(&cluster))
            (links(&cluster))
            @if !sites.is_empty() { (super::sites::summary(&sites)) }
            (fullest_limits(&api, &cluster.limits))
            @if !cluster.stranded.is_empty() { (stranded(&cluster.stranded)) }
        }))
        @if cluster.members.len() == 1 && sites.is_empty() { (empty("This node knows no others. With Postgres and cluster.enabled, several nodes share limits and keys.")) }
        @if api.me.may("cluster:run") { form method="post" { button { "Test every connection" } } }
    };
    Ok(api.page("Cluster", content))
}

/// The nodes, grouped by region and zone.
fn topology(cluster: &Cluster) -> Markup {
    let mut places: BTreeMap<(&str, &str), Vec<&Member>> = BTreeMap::new();
    for member in &cluster.members {
        places
            .entry((&member.region, &member.zone))
            .or_default()
            .push(member);
    }
    html! {
        div.topology {
            @for ((region, zone), members) in &places {
                section.card {
                    h2 {
                        @if region.is_empty() || *region == "unknown" { "No region" } @else { (region) }
                        @if !zone.is_empty() { " / " (zone) }
                    }
                    ul {
                        @for member in members {
                            li.node data-state=(member.state) {
                                strong { (member.node) }
                                " " (badge(&member.state))
                                @if member.leader { " " span.badge { "leader" } }
                                @if member.regional_leader { " " span.badge { "leader of the region" } }
                                @if member.is_self { " " span.badge { "this node" } }
                                br;
                                small { (member.version) " " (member.address) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Both channels of each connection of this node.
fn links(cluster: &Cluster) -> Markup {
    let others = cluster.members.iter().filter(|member| !member.is_self);
    let rows: Vec<Vec<Markup>> = others
        .map(|member| {
            let offset = member.clock_offset_ms.map(|offset| offset as f64);
            vec![
                html! { (member.node) },
                html! { (if member.state == "up" || member.state == "degraded" { "responds" } else { &member.state }) },
                html! { (if member.linked { "connected" } else { "not connected" }) },
                html! { (millis(member.rtt_ms)) },
                html! { (millis(member.lag_ms)) },
                html! { (millis(offset)) },
                html! { (millis(member.silent_ms)) },
            ]
        })
        .collect();
    let columns = [
        "Node",
        "Gossip",
        "gRPC",
        "Round trip",
        "Lag of counts",
        "Clock offset",
        "Silent for",
    ];
    let caption = format!(
        "Connections of {}, whose counts reach all nodes in {}",
        cluster.node,
        millis(Some(cluster.sync_lag_ms))
    );
    table(&caption, &columns, rows)
}

fn fullest_limits(api: &Api, limits: &[Limit]) -> Markup {
    let rows: Vec<Vec<Markup>> = limits
        .iter()
        .take(20)
        .map(|limit| {
            let overshoot = limit.overshoot_bound.as_ref().map(amount);
            vec![
                html! { (limits::owner(api, &limit.id)) br; (limits::name(&limit.id)) },
                html! { (amount(&limit.total)) " of " (amount(&limit.limit)) },
                html! { (limit.mode.replace('_', " ")) },
                html! { (overshoot.unwrap_or_else(|| "not known".to_owned())) },
                html! {
                    @for rights in &limit.rights {
                        (rights.node) ": " (amount(&rights.free))
                        @if let Some(runway) = rights.runway_s { ", lasts " (millis(Some(runway * 1_000.0))) }
                        br;
                    }
                },
            ]
        })
        .collect();
    let columns = [
        "Limit",
        "Used",
        "Mode",
        "Maximum overshoot",
        "Leases of nodes",
    ];
    table("The fullest limits", &columns, rows)
}

fn stranded(leases: &[Stranded]) -> Markup {
    let row = |lease: &Stranded| {
        vec![
            html! { code { (lease.id) } },
            html! { (lease.node) },
            html! { (amount(&lease.amount)) },
        ]
    };
    let rows: Vec<Vec<Markup>> = leases.iter().take(100).map(row).collect();
    html! {
        (table("Stranded leases", &["Limit", "Failed node", "Amount"], rows))
        p { "These amounts count as used. " code { "tyr cluster forget NODE" } " returns them." }
    }
}

/// Tests every connection.
pub(super) async fn diagnose(api: Api) -> Result<Page, ApiRefusal> {
    let lines = api.send(Method::POST, "/cluster/diagnose", None).await?;
    let findings = serde_json::Deserializer::from_slice(lines.body()).into_iter::<Finding>();
    let rows: Vec<Vec<Markup>> = findings
        .filter_map(Result::ok)
        .filter(|finding| finding.check.is_some())
        .map(|finding| {
            vec![
                html! { (finding.node.unwrap_or_default()) },
                html! { (finding.check.unwrap_or_default()) },
                badge(if finding.ok == Some(true) {
                    "passed"
                } else {
                    "failed"
                }),
                html! { (finding.detail.unwrap_or_default()) },
                html! { (millis(finding.took_ms)) },
            ]
        })
        .collect();
    let columns = ["Node", "Check", "Result", "Detail", "Time"];
    let content = html! {
        (table("Tests of every connection", &columns, rows))
        p { a href="/cluster" { "Back to the cluster" } }
    };
    Ok(api.page("Diagnosis", content))
}
