//! `GET /api/cluster/sites`: the edge sites of a cluster, or this node if it is one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use cluster::hub::SiteStatus;
use cluster::site::{Site, SiteMode};
use policy::NanoUsd;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AdminContext;

/// One site.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteStatus")]
pub struct SiteResponse {
    pub name: String,
    /// `pending` before its first contact, then `connected`, `offline`, or `expired` after `offline_for`.
    pub state: String,
    /// RFC 3339.
    pub last_contact: Option<String>,
    /// What it can spend offline, in US dollars. The hub knows the amount of the last contact.
    pub allowance_left_usd: Option<String>,
    /// Its version of Tyr.
    pub version: Option<String>,
}

impl SiteResponse {
    fn new(name: &str, status: Option<&SiteStatus>, is_expired: bool) -> Self {
        let state = match status {
            None => "pending",
            Some(status) if status.is_connected => "connected",
            Some(_) if is_expired => "expired",
            Some(_) => "offline",
        };
        Self {
            name: name.to_owned(),
            state: state.to_owned(),
            last_contact: status.map(|it| it.last_contact.to_rfc3339()),
            allowance_left_usd: status.map(|it| NanoUsd(it.allowance_left).to_decimal()),
            version: status.map(|it| it.version.clone()),
        }
    }

    /// The allowance for people.
    pub fn allowance_left(&self) -> String {
        self.allowance_left_usd
            .as_deref()
            .and_then(|it| NanoUsd::from_decimal(it).ok())
            .map(|it| crate::display::money(it.0))
            .unwrap_or_default()
    }
}

impl AdminContext {
    pub(crate) fn site(&self) -> Option<&Site> {
        self.state.services.as_ref()?.site.as_deref()
    }

    pub(crate) fn site_statuses(&self) -> Arc<Vec<SiteStatus>> {
        match &self.state.hub {
            Some(hub) => hub.statuses(),
            None => Arc::new(Vec::from_iter(self.site().map(Site::status))),
        }
    }
}

pub(crate) async fn sites(State(shared): State<AdminContext>) -> Json<Vec<SiteResponse>> {
    let now = shared.state.clock.now();
    if let Some(site) = shared.site() {
        let (status, mode) = (site.status(), site.mode(now));
        return Json(vec![SiteResponse::new(
            &status.name,
            (mode != SiteMode::Unregistered).then_some(&status),
            mode != SiteMode::Everything,
        )]);
    }
    let (statuses, live) = (shared.site_statuses(), shared.state.live.load());
    let statuses: BTreeMap<_, _> = statuses.iter().map(|it| (&it.name, it)).collect();
    let mut sites = Vec::from_iter(live.sites.0.values().map(|site| {
        let status = statuses.get(&site.terms.name).copied();
        let is_expired = status.is_some_and(|it| {
            now.since(it.last_contact) >= Duration::from_millis(site.terms.offline_for_ms)
        });
        SiteResponse::new(&site.terms.name, status, is_expired)
    }));
    sites.sort_by(|left, right| left.name.cmp(&right.name));
    Json(sites)
}
