//! The cluster: its nodes by region and zone, and the connections of this node.

use std::collections::{BTreeMap, BTreeSet};

use axum::Form;
use axum::response::Redirect;
use gateway_protocol::percent_encoded;
use http::Method;
use maud::{Markup, html};
use serde::Deserialize;

use super::api::{Api, ApiRefusal};
use super::page::Page;
use super::widgets::{badge, empty, live, millis, table};
use super::{banner, limits};
use crate::cluster::{ClusterResponse, DiagnosisLine, MemberResponse, SiteResponse};
use crate::display::amount;

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let cluster: ClusterResponse = api.get("/cluster").await?;
    let status = api.get("/status").await?;
    let sites: Vec<SiteResponse> = api.get("/cluster/sites").await?;
    let content = html! {
        (live("cluster", 2, &html! {
            (banner::render(&api, &status, &[]))
            (topology(&cluster))
            (links(&cluster))
            @if !sites.is_empty() { (super::sites::summary(&sites)) }
            (fullest_limits(&api, &cluster))
            @if !cluster.stranded.is_empty() { (stranded(&api, &cluster)) }
        }))
        @if cluster.members.len() == 1 && sites.is_empty() { (empty("This node knows no others. With Postgres and cluster.enabled, several nodes share limits and keys.")) }
        @if api.me.may("cluster:run") { form method="post" { button { "Test every connection" } } }
    };
    Ok(api.page("Cluster", content))
}

/// The nodes, grouped by region and zone.
fn topology(cluster: &ClusterResponse) -> Markup {
    let mut places: BTreeMap<(&str, &str), Vec<&MemberResponse>> = BTreeMap::new();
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

/// Renders the gossip and gRPC state of this node's connection to each peer.
fn links(cluster: &ClusterResponse) -> Markup {
    let others = cluster.members.iter().filter(|member| !member.is_self);
    let rows = others.map(|member| {
        let offset = member.clock_offset_ms.map(|offset| offset as f64);
        let responds = member.state == "up" || member.state == "degraded";
        row![
            member.node,
            html! { (if responds { "responds" } else { &member.state }) },
            html! { (if member.linked { "connected" } else { "not connected" }) },
            millis(member.rtt_ms),
            millis(member.lag_ms),
            millis(offset),
            millis(member.silent_ms)
        ]
    });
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

fn fullest_limits(api: &Api, cluster: &ClusterResponse) -> Markup {
    let rows = cluster.limits.iter().take(20).map(|limit| {
        let overshoot = limit.overshoot_bound.as_ref().map(amount);
        vec![
            limits::linked(api, &limit.id),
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
    });
    let columns = [
        "Limit",
        "Used",
        "Mode",
        "Maximum overshoot",
        "Leases of nodes",
    ];
    table("The fullest limits", &columns, rows)
}

fn stranded(api: &Api, cluster: &ClusterResponse) -> Markup {
    let leases = cluster.stranded.iter().take(100);
    let rows = leases.clone().map(|lease| {
        row![
            limits::linked(api, &lease.id),
            lease.node,
            amount(&lease.amount)
        ]
    });
    let nodes = BTreeSet::from_iter(leases.map(|lease| &lease.node));
    html! {
        div #stranded { (table("Stranded leases", &["Limit", "Failed node", "Amount"], rows)) }
        p { "These amounts count as used. A node that returns releases what it has certainly not spent. To release the rest, run " code { "tyr cluster forget NODE" } "." }
        @if api.me.may("cluster:run") {
            form.filters method="post" action="/cluster/forget" {
                @for node in nodes {
                    button.danger name="node" value=(node) data-confirm={ "Forget " (node) "? What it has spent of these leases can then be spent again." } { "Forget " (node) }
                }
            }
        }
    }
}

#[derive(Deserialize)]
pub(super) struct FailedNode {
    node: String,
}

pub(super) async fn forget(
    api: Api,
    Form(failed): Form<FailedNode>,
) -> Result<Redirect, ApiRefusal> {
    let path = format!("/cluster/nodes/{}/forget", percent_encoded(&failed.node));
    api.send(Method::POST, &path, None).await?;
    Ok(Redirect::to("/cluster"))
}

/// Tests every connection.
pub(super) async fn diagnose(api: Api) -> Result<Page, ApiRefusal> {
    let response = api.send(Method::POST, "/cluster/diagnose", None).await?;
    let lines = serde_json::Deserializer::from_slice(response.body()).into_iter::<DiagnosisLine>();
    let rows = lines.filter_map(|line| {
        let Ok(DiagnosisLine::Found(finding)) = line else {
            return None;
        };
        Some(row![
            finding.node,
            finding.check,
            badge(if finding.ok { "passed" } else { "failed" }),
            finding.detail,
            millis(finding.took_ms)
        ])
    });
    let columns = ["Node", "Check", "Result", "Detail", "Time"];
    let content = html! {
        (table("Tests of every connection", &columns, rows))
        p { a href="/cluster" { "Back to the cluster" } }
    };
    Ok(api.page("Diagnosis", content))
}
