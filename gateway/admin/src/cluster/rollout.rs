//! `GET /api/rollouts/{revision}`: the nodes and sites that run a revision of the stored entities.
//!
//! A node announces the revision that it has applied, and reports the condition `entities` if it
//! cannot apply one. A site knows only the hash of its bundle, so it runs a revision once it has
//! acknowledged a bundle that this node has built since. Everything is read from memory.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use cluster::hub::Hub;
use cluster_store::site_overview::{Installation, SiteOverview};
use gateway_config::permissions::{AdminOperation, AdminResource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::response::ApiError;
use crate::{AdminContext, Degraded};

/// The nodes and sites that run a revision.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rollout {
    pub nodes: Vec<RolloutMember>,
    /// A site is listed once for each connected installation.
    pub sites: Vec<RolloutMember>,
}

/// A node or site.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RolloutMember {
    /// The name; without `cluster:read`, the position in the list.
    pub name: String,
    pub state: RolloutState,
    /// What is wrong, if anything. Empty without `cluster:read`.
    pub reason: String,
}

/// Whether a node or site runs a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// The member serves this revision or a later one.
    Running,
    Rejected,
    Pending,
    /// The member receives the revision when it connects.
    Offline,
    /// This node cannot determine the member's revision.
    Unknown,
}

impl RolloutMember {
    fn new(name: &str, (state, reason): (RolloutState, &str)) -> Self {
        Self {
            name: name.to_owned(),
            state,
            reason: reason.to_owned(),
        }
    }
}

pub(crate) async fn rollout(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    revision: Result<Path<u64>, PathRejection>,
) -> Result<Json<Rollout>, ApiError> {
    let Path(revision) =
        revision.map_err(|_| ApiError::not_found("the revision must be a number"))?;
    let mut nodes = nodes(&shared, revision);
    let is_applied_here = nodes
        .iter()
        .any(|node| *node.name == *shared.state.node && node.state == RolloutState::Running);
    let mut sites = shared
        .state
        .hub
        .as_ref()
        .map(|hub| sites(hub, is_applied_here))
        .unwrap_or_default();
    // The pipeline of a team waits like any other, without learning about the fleet.
    if caller
        .needs(AdminResource::Cluster, AdminOperation::Read)
        .is_err()
    {
        for (index, member) in nodes
            .iter_mut()
            .enumerate()
            .chain(sites.iter_mut().enumerate())
        {
            member.name = (index + 1).to_string();
            member.reason.clear();
        }
    }
    Ok(Json(Rollout { nodes, sites }))
}

fn nodes(shared: &AdminContext, revision: u64) -> Vec<RolloutMember> {
    let health = shared.health();
    let mut conflicts = shared.conditions(&health);
    conflicts.retain(|condition| condition.reason == Degraded::Entities.as_str());
    let members = health
        .members
        .iter()
        .filter(|member| member.state != "left");
    let nodes = members.map(|member| {
        let has_conflict = conflicts
            .iter()
            .any(|condition| condition.nodes.contains(&member.node));
        let state = if member.state == "down" {
            RolloutState::Offline
        } else if !health.enabled || member.applied_revision >= Some(revision) {
            RolloutState::Running
        } else if has_conflict {
            RolloutState::Rejected
        } else {
            RolloutState::Pending
        };
        let reason = if has_conflict {
            "a stored entity does not fit its file; its log names it"
        } else {
            ""
        };
        RolloutMember::new(&member.node, (state, reason))
    });
    nodes.collect()
}

fn sites(hub: &Hub, is_applied_here: bool) -> Vec<RolloutMember> {
    // Read before the overview, whose bundles are then at least as new.
    let is_exported = is_applied_here && hub.has_current_bundles();
    let recent_callers = hub.recent_callers();
    let mut members = Vec::new();
    for site in hub.overview() {
        let name = &site.terms.name;
        let mut connected = site
            .installations
            .iter()
            .filter(|installation| installation.status.is_connected)
            .peekable();
        if connected.peek().is_none() {
            let state = if recent_callers.contains(name) {
                RolloutState::Pending
            } else {
                RolloutState::Offline
            };
            members.push(RolloutMember::new(name, (state, "")));
        }
        for installation in connected {
            let state = if !hub.has_port() {
                (
                    RolloutState::Unknown,
                    "only a node with hub.listen knows its bundle",
                )
            } else if is_exported {
                installation_state(&site, installation)
            } else {
                (RolloutState::Pending, "")
            };
            members.push(RolloutMember::new(name, state));
        }
    }
    members
}

fn installation_state<'a>(
    site: &SiteOverview,
    installation: &'a Installation,
) -> (RolloutState, &'a str) {
    let Some(health) = &installation.health else {
        return (
            RolloutState::Unknown,
            "its version does not acknowledge bundles",
        );
    };
    match &health.findings.rejection {
        Some(rejection) if Some(rejection.revision) == site.revision => {
            (RolloutState::Rejected, &rejection.reason)
        }
        _ if Some(health.applied_revision) == site.revision => (RolloutState::Running, ""),
        _ => (RolloutState::Pending, ""),
    }
}
