//! `/api/applies` and `/api/export`: changes of many entities at once, their history and rollback.
//!
//! These routes need no permission of their own. For each entity, the caller needs the permission to write
//! or read that entity (`authority`). So a team's pipeline can apply the team's keys and nothing else.

mod authority;
mod effects;
pub(crate) mod memory;

use axum::body::Bytes;
use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::live::LiveConfig;
use gateway_config::permissions::AdminOperation::Read;
use gateway_config::permissions::AdminResource;
use gateway_entities::SiteChange;
use gateway_entities::apply::{
    ApplyError, ApplyOutcome, ApplyPlan, ApplyRecord, ApplyRequest, DesiredEntity, EntityChange,
    PlannedApply, Proposal, applies, changes_of_apply,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::authority::CallerAuthority;
use crate::auth::AdminCaller;
use crate::budget_count::ChangedPart;
use crate::entities::{EntityKind, EntitySource, EntityView};
use crate::input::{ApiQuery, PathName, parse, parse_or_default};
use crate::response::ApiError;
use crate::watch::{self, PredictedRefusals, Watch};
use crate::{AdminContext, opening_balance};

/// The body of an apply.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ApplyBody {
    desired: ApplyRequest,
    /// The `state` of the plan. The call fails with 409 if the entities have changed since.
    state: Option<String>,
    /// For this duration, such as `5m`, Tyr undoes the apply if it harms traffic.
    watch: Option<String>,
    /// The `refusals` that a replay of this apply predicted. The watch ignores them.
    #[serde(default)]
    announced: PredictedRefusals,
}

/// The body of a rollback.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RollbackBody {
    /// The `state` of the plan. The call fails with 409 if the entities have changed since.
    state: Option<String>,
}

/// The applies and rollbacks that can still be undone or shown, newest first.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ApplyHistory {
    pub data: Vec<ApplyRecord>,
}

/// An entry of the history with its changes.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct ApplyDetails {
    #[serde(flatten)]
    pub record: ApplyRecord,
    pub changes: Vec<EntityChange>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportQuery {
    source: Option<String>,
}

/// Stored entities without their secrets.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub struct Export {
    pub entities: Vec<DesiredEntity>,
}

/// A [`Proposal`] that can move to another thread.
enum OwnedProposal {
    Apply(ApplyRequest),
    Rollback(u64),
}

impl OwnedProposal {
    fn borrowed(&self) -> Proposal<'_> {
        match self {
            Self::Apply(request) => Proposal::Apply(request),
            Self::Rollback(id) => Proposal::Rollback(*id),
        }
    }
}

pub(crate) async fn plan(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Json<ApplyPlan>, ApiError> {
    let _grant = memory::for_body(&shared, &body)?;
    plan_of(&shared, &caller, OwnedProposal::Apply(parse(&body)?)).await
}

pub(crate) async fn apply(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Json<ApplyOutcome>, ApiError> {
    let _grant = memory::for_body(&shared, &body)?;
    let body: ApplyBody = parse(&body)?;
    let length = body.watch.as_deref().map(watch::parse_length).transpose();
    let length = length.map_err(|error| ApiError::invalid(error.to_string()))?;
    let state = shared.state.clone();
    let announced = body.announced;
    let watch = move |planned: &PlannedApply| {
        Some(json!(Watch::open(planned, &announced, &state, length?)))
    };
    commit(
        &shared,
        &caller,
        OwnedProposal::Apply(body.desired),
        body.state,
        watch,
    )
    .await
}

pub(crate) async fn plan_rollback(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    id: PathName,
) -> Result<Json<ApplyPlan>, ApiError> {
    let id = id_of(id)?;
    let _grant = memory::for_history(&shared, id)?;
    plan_of(&shared, &caller, OwnedProposal::Rollback(id)).await
}

pub(crate) async fn rollback(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    id: Result<PathName, ApiError>,
    body: Bytes,
) -> Result<Json<ApplyOutcome>, ApiError> {
    let body: RollbackBody = parse_or_default(&body)?;
    let id = id_of(id?)?;
    let _grant = memory::for_history(&shared, id)?;
    commit(
        &shared,
        &caller,
        OwnedProposal::Rollback(id),
        body.state,
        |_| None,
    )
    .await
}

async fn plan_of(
    shared: &AdminContext,
    caller: &AdminCaller,
    proposal: OwnedProposal,
) -> Result<Json<ApplyPlan>, ApiError> {
    let authority = CallerAuthority::for_plan(shared, caller);
    let planned = shared
        .change(move |entities| {
            Ok::<_, ApiError>(entities.service()?.plan(proposal.borrowed(), &authority)?)
        })
        .await??;
    Ok(Json(effects::complete(shared, caller, planned).await?))
}

async fn commit(
    shared: &AdminContext,
    caller: &AdminCaller,
    proposal: OwnedProposal,
    state: Option<String>,
    watch: impl Fn(&PlannedApply) -> Option<Value> + Send + 'static,
) -> Result<Json<ApplyOutcome>, ApiError> {
    let authority = CallerAuthority::for_write(shared, caller);
    let before = shared.state.live.load_full();
    let (context, writer) = (shared.clone(), caller.clone());
    let mut outcome = shared
        .change(move |entities| {
            let (service, live) = (entities.service()?, &context.state.live);
            let before = live.load_full();
            let mut outcome =
                service.apply(proposal.borrowed(), &authority, state.as_deref(), watch)?;
            let after = live.load_full();
            let change = SiteChange::between(&before, &after);
            outcome
                .warnings
                .extend(context.site_warnings(&writer, change));
            Ok::<_, ApiError>(outcome)
        })
        .await??;
    outcome.record.iter_mut().for_each(watch::hide_reach);
    let counted = opening_balance::count_new_budgets(shared, before, ChangedPart::All);
    outcome.warnings.extend(counted.await);
    shared.wait_applied(outcome.revision).await;
    Ok(Json(outcome))
}

pub(crate) async fn history(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Json<ApplyHistory> {
    Json(ApplyHistory {
        data: visible_applies(&shared.state.live.load(), &caller),
    })
}

pub(crate) async fn details(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    id: PathName,
) -> Result<Json<ApplyDetails>, ApiError> {
    let id = id_of(id)?;
    let live = shared.state.live.load_full();
    let record = visible_applies(&live, &caller)
        .into_iter()
        .find(|record| record.id == id)
        .ok_or(ApplyError::Unknown(id))?;
    let _grant = memory::for_history(&shared, id)?;
    let changes = shared.read(move || changes_of_apply(&live, id)).await??;
    Ok(Json(ApplyDetails { record, changes }))
}

/// Returns the history. Callers without `audit:read` see only their own applies and the rollbacks of these.
fn visible_applies(live: &LiveConfig, caller: &AdminCaller) -> Vec<ApplyRecord> {
    let mut records = applies(live);
    if !caller.rights.contains(AdminResource::Audit, Read) {
        let own = records.iter().filter(|record| *record.by == *caller.name);
        let ids: Vec<u64> = own
            .flat_map(|record| [Some(record.id), record.undone_by])
            .flatten()
            .collect();
        records.retain(|record| ids.contains(&record.id));
    }
    records.iter_mut().for_each(watch::hide_reach);
    records
}

pub(crate) async fn export(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    ApiQuery(query): ApiQuery<ExportQuery>,
) -> Result<Json<Export>, ApiError> {
    let live = shared.state.live.load_full();
    shared
        .read(move || exported(&live, &caller, query.source.as_deref()).map(Json))
        .await?
}

fn exported(
    live: &LiveConfig,
    caller: &AdminCaller,
    source: Option<&str>,
) -> Result<Export, ApiError> {
    let mut grant = live.memory_grant(gateway_config::MemoryUse::Administration);
    let mut entities = Vec::new();
    for kind in EntityKind::ALL
        .into_iter()
        .filter(|kind| kind.section().is_some())
    {
        let Ok(scope) = caller.scope(&live.policy, kind.resource(), Read) else {
            continue;
        };
        for (name, body) in live.exported(kind) {
            let is_wanted = match (source, live.source_of(kind, name)) {
                // Personal keys are not exported, because `tyr login` maintains them.
                (None, None) => {
                    kind != EntityKind::VirtualKey || policy::person_of_key(name).is_none()
                }
                (None, Some(_)) => true,
                (Some(_), own) => own.as_deref() == source,
            };
            let view = EntityView {
                kind,
                name: name.to_owned(),
                source: EntitySource::Api,
                revision: 0,
                body,
            };
            if is_wanted && scope.sees(live, &view) {
                grant.grow(memory::EXPORTED_BYTES)?;
                entities.push(DesiredEntity {
                    kind: kind.path().to_owned(),
                    body: view.body,
                });
            }
        }
    }
    Ok(Export { entities })
}

fn id_of(PathName(id): PathName) -> Result<u64, ApiError> {
    id.parse()
        .map_err(|_| ApiError::not_found("the id of an apply is a number; see `tyr history`"))
}

impl From<ApplyError> for ApiError {
    fn from(error: ApplyError) -> Self {
        let message = error.to_string();
        match error {
            ApplyError::Invalid(problems) => ApiError::invalid(message).with_problems(problems),
            ApplyError::Forbidden(problems) => ApiError::forbidden(message).with_problems(problems),
            ApplyError::Stale => ApiError::conflict("stale", message),
            ApplyError::Unknown(_) => ApiError::not_found(message),
            ApplyError::AlreadyUndone { .. } => ApiError::conflict("already_undone", message),
            ApplyError::NoMemory(error) => error.into(),
            ApplyError::Write(error) => error.into(),
        }
    }
}
