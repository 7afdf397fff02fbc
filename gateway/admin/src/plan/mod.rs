//! `POST /api/plan`: what another configuration file would change.
//!
//! The node checks the file as a reload would, lists the differences, and warns of budgets that would be
//! spent at once. On request, it also replays its usage records. That can take minutes, so the response is
//! a stream of JSON lines that report progress and end with the result.

mod fields;
mod gaps;
mod replay;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gateway_config::difference::ConfigChange;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_config::{MemoryGrant, Problem};
use gateway_entities::apply::{ApplyRequest, Proposal};
use gateway_entities::preview::Preview;
use policy::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::fields::{FIELD_CLASSES, FieldClass};
pub use self::replay::Replay;
use crate::apply::{self, CallerAuthority};
use crate::auth::AdminCaller;
use crate::budget_changes::BudgetChanges;
use crate::input::parse;
use crate::response::{ApiError, json_lines};
use crate::{AdminContext, usage_report};

pub(crate) const MAX_BODY_BYTES: usize = 16 << 20;

/// Checks files, given by name and text, against the running configuration. Blocks.
pub type PreviewFiles =
    Arc<dyn Fn(&[(PathBuf, String)]) -> Result<Preview, Vec<Problem>> + Send + Sync>;

/// A proposed configuration.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlanRequest {
    /// The YAML text of each file, by its name.
    #[serde(default)]
    files: std::collections::BTreeMap<PathBuf, String>,
    /// The entities of an apply, instead of `files`.
    desired: Option<ApplyRequest>,
    /// Replays the usage records since this day, time or duration such as `7d`. Needs `usage:read`.
    replay: Option<String>,
}

/// A line of the response. The last one is `invalid`, `failed` or `plan`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlanLine {
    /// The problems of the files.
    Invalid(Vec<String>),
    Progress(ReplayProgress),
    /// Why the replay could not go on.
    Failed(String),
    Plan(Box<Plan>),
}

/// The progress of a replay.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayProgress {
    pub requests: u64,
    pub at: String,
}

/// What the proposed configuration would change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The node whose file was compared.
    pub node: String,
    pub changes: Vec<ConfigChange>,
    /// The changed settings that a node reads only at its start.
    pub needs_restart: Vec<String>,
    /// The budgets that appear, change or disappear, with their spend.
    #[serde(default)]
    pub budgets: Vec<String>,
    pub warnings: Vec<String>,
    pub replay: Option<Replay>,
}

pub(crate) async fn run(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let memory = apply::memory::for_body(&shared, &body)?;
    let request: PlanRequest = parse(&body)?;
    // A plan for an empty file would reveal the whole configuration.
    caller.needs(AdminResource::Config, AdminOperation::Read)?;
    let now = shared.state.clock.now();
    let since = usage_report::time(now, "replay", request.replay.as_deref(), TimeZone::UTC);
    let since = since.map_err(|_| {
        ApiError::invalid("replay must be a duration such as 12h or 7d, a day or a time")
    })?;
    if since.is_some() {
        caller.needs(AdminResource::Usage, AdminOperation::Read)?;
    }
    let shows_spend = caller
        .needs(AdminResource::Usage, AdminOperation::Read)
        .is_ok();
    if request.files.is_empty() && request.desired.is_none() {
        return Err(ApiError::invalid("there is no *.yaml file"));
    }
    let turn = Arc::clone(&shared.plan_permit).try_acquire_owned();
    let turn =
        turn.map_err(|_| ApiError::conflict("busy", "another plan is running; try again"))?;

    // The channel holds only the latest line, so a slow reader misses progress and never blocks the plan.
    let (sender, receiver) = tokio::sync::watch::channel(Bytes::new());
    tokio::task::spawn_blocking(move || {
        let send = |line: PlanLine| sender.send(format!("{}\n", json!(line)).into()).is_ok();
        let last = match preview(&shared, &caller, request, memory) {
            Err(problems) => PlanLine::Invalid(problems),
            Ok(Preview {
                changes,
                needs_restart,
                mut warnings,
                current,
                proposed,
                mut memory,
            }) => {
                let budgets =
                    BudgetChanges::of_file(&current.config, &proposed.config, &shared.state);
                warnings.extend(budgets.warnings(shows_spend));
                let change =
                    gateway_entities::SiteChange::between(&current.config, &proposed.config);
                warnings.extend(shared.site_warnings(&caller, change));
                let replay = since
                    .zip(shared.state.usage.as_deref())
                    .map(|(since, usage)| {
                        replay::run(
                            [current, proposed],
                            &changes,
                            usage,
                            since..now,
                            &mut memory,
                            send,
                        )
                    });
                match replay.transpose() {
                    Ok(replay) => PlanLine::Plan(Box::new(Plan {
                        budgets: budgets.lines(shows_spend),
                        ..plan(&shared, changes, &needs_restart, warnings, replay)
                    })),
                    Err(error) => PlanLine::Failed(error.to_string()),
                }
            }
        };
        drop(turn);
        send(last);
    });
    let lines = futures_util::stream::unfold(receiver, async |mut receiver| {
        receiver.changed().await.ok()?;
        let line = receiver.borrow_and_update().clone();
        Some((line, receiver))
    });
    Ok(json_lines(lines))
}

fn preview(
    shared: &AdminContext,
    caller: &AdminCaller,
    request: PlanRequest,
    memory: MemoryGrant,
) -> Result<Preview, Vec<String>> {
    let preview = match &request.desired {
        None => {
            // The preview reserves memory itself while it parses the files, because YAML aliases can
            // expand.
            drop(memory);
            (shared.state.preview)(&Vec::from_iter(request.files))
        }
        Some(_) if !request.files.is_empty() => {
            return Err(vec!["give either `files` or `desired`".to_owned()]);
        }
        Some(desired) => {
            let service = shared
                .state
                .entities
                .service()
                .map_err(|error| vec![error.into_message()])?;
            let planned = service.plan(
                Proposal::Apply(desired),
                &CallerAuthority::for_plan(shared, caller),
            );
            service.preview(planned.map_err(|error| vec![error.to_string()])?, memory)
        }
    };
    preview.map_err(|problems| problems.iter().map(Problem::to_string).collect())
}

fn plan(
    shared: &AdminContext,
    changes: Vec<ConfigChange>,
    needs_restart: &[&str],
    mut warnings: Vec<String>,
    replay: Option<Replay>,
) -> Plan {
    let health = shared.health();
    for mismatch in health
        .detail
        .iter()
        .filter(|detail| detail.reason == crate::Degraded::ConfigurationMismatch.as_str())
    {
        warnings.push(format!(
            "node {}: {}, so it would see other changes",
            mismatch.nodes.join(", "),
            mismatch.message
        ));
    }
    if let Some(from) = replay
        .as_ref()
        .and_then(|replay| replay.records_from.as_ref())
    {
        warnings.push(format!(
            "the replay lacks requests before {from}, because retention has removed their records"
        ));
    }
    let version = env!("CARGO_PKG_VERSION");
    for member in health
        .members
        .iter()
        .filter(|member| member.linked && member.version != version)
    {
        warnings.push(format!(
            "node {} runs version {}, but version {version} has checked the file",
            member.node, member.version
        ));
    }
    Plan {
        budgets: Vec::new(),
        node: health.node,
        changes,
        needs_restart: needs_restart.iter().copied().map(str::to_owned).collect(),
        warnings,
        replay,
    }
}
