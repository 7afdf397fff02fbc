//! The entities of the configuration: the same calls for every kind.
//!
//! A read returns the entity as it can be written, with its source, its revision
//! and the state of its limits; a write ignores these fields. Entities of the
//! configuration file are read-only. What only one kind has is in a file with its
//! name.

mod access;
mod backend;
mod body;
mod key_list;
mod precondition;
mod refusal;
mod schemas;
mod sites;
mod virtual_keys;
mod warnings;

use std::sync::Arc;

pub(crate) use access::check_privilege_escalation;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
pub use backend::EntityBackend;
use gateway_config::live::LiveConfig;
use gateway_config::permissions::AdminOperation;
pub(crate) use gateway_entities::{
    EntityKind, EntitySource, EntityView, EntityWriteError, WriteOutcome,
};
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use http::{HeaderMap, HeaderValue, StatusCode, header};
pub(crate) use key_list::{list_keys, usage_of};
use policy::{Snapshot, Timestamp};
use precondition::Precondition;
pub(crate) use schemas::shapes;
use serde_json::{Map, Value, json};
pub(crate) use sites::{RotateSiteRequest, finish_site_rotation, rotate_site};
pub(crate) use virtual_keys::{
    REVOKING, RevokeKeyResponse, RotateKeyRequest, revoke, revoke_as, rotate,
};
pub(crate) use warnings::WARNING_HEADER;

use crate::auth::AdminCaller;
use crate::budget_count::ChangedPart;
use crate::input::{ApiQuery, EntityListQuery, PathName, unknown};
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, limit_status, opening_balance, run_blocking};

/// The path of one entity, as axum matches it. Names of models and limits contain
/// slashes, which need no encoding there.
pub(crate) fn path_of_one(kind: EntityKind) -> String {
    match kind {
        EntityKind::Model
        | EntityKind::ModelLimits
        | EntityKind::LimitOverride
        | EntityKind::ProviderPause => {
            format!("/{}/{{*name}}", kind.path())
        }
        _ => format!("/{}/{{name}}", kind.path()),
    }
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(kind): Extension<EntityKind>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<EntityListQuery>,
) -> Result<Json<Value>, ApiError> {
    if query.team.is_some() {
        return Err(ApiError::invalid(
            "only virtual keys can be listed by `team`",
        ));
    }
    let (shown, next) = page_by_name(&shared, kind, scope, query).await?;
    let data: Vec<Value> = shown
        .into_iter()
        .map(|one| with_standing(&shared, one))
        .collect();
    Ok(Json(json!({"data": data, "next": next})))
}

/// Returns one page of entities in the order of their names, and the cursor (`after`) for the next page.
async fn page_by_name(
    shared: &AdminContext,
    kind: EntityKind,
    scope: AccessScope,
    query: EntityListQuery,
) -> Result<(Vec<EntityView>, Option<String>), ApiError> {
    let limit = page_size(query.limit)?;
    let live = shared.state.live.load_full();
    shared
        .without_store(move |entities| page(entities, &live, kind, &scope, &query, limit))
        .await
}

fn page(
    entities: &dyn EntityBackend,
    live: &LiveConfig,
    kind: EntityKind,
    scope: &AccessScope,
    query: &EntityListQuery,
    limit: usize,
) -> (Vec<EntityView>, Option<String>) {
    let after = query.after.as_deref();
    let shown: Vec<EntityView> = if scope.is_all && query.search.is_none() && query.team.is_none() {
        entities.list(kind, after, limit + 1)
    } else if kind == EntityKind::VirtualKey {
        // There may be millions of keys, so only the matching ones are parsed.
        let keys = live
            .policy
            .keys_after(after)
            .filter(|key| scope.has_key(key) && query.has_key(key));
        keys.filter_map(|key| entities.show(kind, &key.name))
            .take(limit + 1)
            .collect()
    } else {
        let all = entities.list(kind, after, usize::MAX).into_iter();
        all.filter(|it| query.has_name(&it.name) && scope.sees(live, it))
            .collect()
    };
    take_page(shown, limit, |last| last.name.clone())
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(kind): Extension<EntityKind>,
    Extension(scope): Extension<AccessScope>,
    PathName(name): PathName,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let shown = current(&shared, &scope, kind, &name).ok_or_else(unknown)?;
    let tag = precondition::tag(&shown);
    if crate::response::is_unchanged(&headers, &tag) {
        return Ok((StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response());
    }
    let mut standing = standing_of(&shared, &shown);
    limit_status::add_leases(&shared, &mut standing).await;
    let body = entity_body(&shared, shown, &standing);
    Ok(([(header::ETAG, tag)], Json(body)).into_response())
}

pub(crate) async fn create(
    State(shared): State<AdminContext>,
    Extension(kind): Extension<EntityKind>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let condition = Precondition::from_headers(&headers)?;
    condition.for_new()?;
    let mut body = body::entity(&body)?;
    scope.check_write(&shared.state.live.load(), kind, &body)?;
    access::check_privilege_escalation(&shared, kind, &caller, None, Some(&mut body))?;
    let actor = caller.actor_in(&scope);
    let before = shared.state.live.load_full();
    let (written, mut warnings) = shared
        .checked_write(body.clone(), scope.is_all, move |entities| {
            entities.create(kind, body, &actor)
        })
        .await?
        .map_err(|refusal| condition.explain(refusal))?;
    warnings.extend(effect_warnings(&shared, &caller, before, &written).await);
    Ok(answer(&shared, written, StatusCode::CREATED, &warnings).await)
}

pub(crate) async fn replace(
    State(shared): State<AdminContext>,
    Extension(kind): Extension<EntityKind>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    PathName(name): PathName,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let condition = Precondition::from_headers(&headers)?;
    let found = current(&shared, &scope, kind, &name);
    condition.check(found.as_ref())?;
    let scope = match found {
        Some(_) => scope,
        None => caller.scope(
            &shared.state.live.load().policy,
            kind.resource(),
            AdminOperation::Create,
        )?,
    };
    let mut body = body::entity(&body)?;
    body::name(kind, &mut body, &name)?;
    scope.check_write(&shared.state.live.load(), kind, &body)?;
    access::check_privilege_escalation(&shared, kind, &caller, found.as_ref(), Some(&mut body))?;
    let actor = caller.actor_in(&scope);
    let expected = expected(kind, &scope, &condition, found.as_ref());
    let before = shared.state.live.load_full();
    let (written, mut warnings) = shared
        .checked_write(body.clone(), scope.is_all, move |entities| match found {
            Some(_) => entities.replace(kind, &name, body, expected, &actor),
            None => entities.create(kind, body, &actor),
        })
        .await?
        .map_err(|refusal| condition.explain(refusal))?;
    let status = if written.created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    warnings.extend(effect_warnings(&shared, &caller, before, &written).await);
    Ok(answer(&shared, written, status, &warnings).await)
}

pub(crate) async fn delete(
    State(shared): State<AdminContext>,
    Extension(kind): Extension<EntityKind>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    PathName(name): PathName,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let condition = Precondition::from_headers(&headers)?;
    let found = current(&shared, &scope, kind, &name);
    condition.check(found.as_ref())?;
    if !scope.is_all {
        scope.check_write(
            &shared.state.live.load(),
            kind,
            &found.as_ref().ok_or_else(unknown)?.body,
        )?;
    }
    access::check_privilege_escalation(&shared, kind, &caller, found.as_ref(), None)?;
    let expected = expected(kind, &scope, &condition, found.as_ref());
    let actor = caller.actor_in(&scope);
    let live = shared.state.live.load_full();
    let mut effects = shared.site_warnings_of(&caller, &live, (kind, &name));
    effects.extend(live.source_of(kind, &name).map(|source| {
        let advice = if matches!(kind, EntityKind::VirtualKey | EntityKind::AdminToken) { "; its present value stays invalid" } else { "" };
        format!("the next apply of source '{source}' creates it again, unless you remove it from those files too{advice}")
    }));
    let before = scope.is_all.then_some(live);
    let (revision, warnings) = shared
        .change(move |entities| {
            let deleted = entities.delete(kind, &name, expected, &actor);
            deleted.map(|revision| {
                (
                    revision,
                    entities.warnings(kind, &name, &Value::Null, before.as_deref()),
                )
            })
        })
        .await?
        .map_err(|refusal| condition.explain(refusal))?;
    let in_force = shared.wait_applied(revision).await;
    Ok((
        StatusCode::NO_CONTENT,
        warnings::headers([effects, warnings].concat()),
        in_force.header(),
    )
        .into_response())
}

/// Returns the revision that the stored entity must have for a write to succeed. If the permission check
/// depended on the entity's content, this is the revision that was checked, whatever the caller sent.
fn expected(
    kind: EntityKind,
    scope: &AccessScope,
    condition: &Precondition,
    found: Option<&EntityView>,
) -> Option<u64> {
    match kind {
        EntityKind::AdminToken | EntityKind::Role => found.map(|found| found.revision),
        _ if !scope.is_all => found.map(|found| found.revision),
        _ => condition.revision(found),
    }
}

fn current(
    shared: &AdminContext,
    scope: &AccessScope,
    kind: EntityKind,
    name: &str,
) -> Option<EntityView> {
    shared
        .state
        .entities
        .show(kind, name)
        .filter(|it| scope.sees(&shared.state.live.load(), it))
}

/// Charges the budgets that a write has added with what their owners have already spent. Returns warnings
/// about that count, and about the write's effect on edge sites.
async fn effect_warnings(
    shared: &AdminContext,
    caller: &AdminCaller,
    before: Arc<LiveConfig>,
    written: &WriteOutcome,
) -> Vec<String> {
    let EntityView { kind, name, .. } = &written.shown;
    let mut warnings = shared.site_warnings_of(caller, &before, (*kind, name));
    let has_members = written.shown.body.get("members").is_some();
    if let Some(part) = ChangedPart::of_write(*kind, name, written.created, has_members) {
        warnings.extend(opening_balance::count_new_budgets(shared, before, part).await);
    }
    warnings
}

/// The response to a write, with the secret that Tyr generated, if any. Waits up
/// to two seconds for the other nodes.
async fn answer(
    shared: &AdminContext,
    written: WriteOutcome,
    status: StatusCode,
    warnings: &[String],
) -> Response {
    let in_force = shared.wait_applied(written.shown.revision).await;
    let tag = precondition::tag(&written.shown);
    let place = format!(
        "/api/{}/{}",
        written.shown.kind.path(),
        percent_encoded(&written.shown.name)
    );
    let mut entity = with_standing(shared, written.shown);
    if let Some(entity) = entity.as_object_mut() {
        entity.insert("applied_on".to_owned(), json!(in_force));
        if !warnings.is_empty() {
            entity.insert("warnings".to_owned(), json!(warnings));
        }
        if let Some(value) = &written.value {
            entity.insert("value".to_owned(), json!(value.expose()));
        }
    }
    let tag = [(header::ETAG, tag)];
    let mut response = (status, tag, in_force.header(), Json(entity)).into_response();
    if let (StatusCode::CREATED, Ok(place)) = (status, HeaderValue::from_str(&place)) {
        response.headers_mut().insert(header::LOCATION, place);
    }
    response
}

fn standing_of(shared: &AdminContext, shown: &EntityView) -> Vec<LimitStanding> {
    limit_status::entity_statuses(
        &shared.state.live.load().policy,
        shown,
        shared.state.clock.now(),
    )
}

/// Returns an entity as GET shows it, including the state of its limits.
fn with_standing(shared: &AdminContext, shown: EntityView) -> Value {
    let standing = standing_of(shared, &shown);
    entity_body(shared, shown, &standing)
}

fn entity_body(shared: &AdminContext, shown: EntityView, standing: &[LimitStanding]) -> Value {
    let live = shared.state.live.load();
    let now = shared.state.clock.now();
    let is_unpriced = is_unpriced(&live.policy, &shown);
    let state = state(&live, &shown, now);
    let is_unreached = shown.kind == EntityKind::Provider
        && crate::provider_health::state_of(&live, &shown.name, now)
            .is_some_and(|(_, is_unreached)| is_unreached);
    let mut entity = match shown.body {
        Value::Object(entity) => entity,
        _ => Map::new(),
    };
    let source = match shown.source {
        EntitySource::File { place } => {
            entity.insert("defined_at".to_owned(), json!(place));
            "file"
        }
        EntitySource::Api => "api",
    };
    entity.insert("source".to_owned(), json!(source));
    if let Some(applied_from) = live.source_of(shown.kind, &shown.name) {
        entity.insert("applied_from".to_owned(), applied_from.into());
    }
    entity.insert("revision".to_owned(), json!(shown.revision));
    entity.insert("standing".to_owned(), json!(standing));
    entity.extend(state.map(|it| ("state".to_owned(), it.into())));
    if is_unreached {
        entity.insert("unreached".to_owned(), json!(true));
    }
    if is_unpriced {
        entity.insert("unpriced".to_owned(), json!(true));
    }
    Value::Object(entity)
}

/// Returns the `state` field of a key, token, provider, pause or guardrail, such as `active` or `paused`.
fn state(live: &LiveConfig, shown: &EntityView, now: Timestamp) -> Option<String> {
    let state = match shown.kind {
        EntityKind::VirtualKey => return Some(gateway_proxy::key_state(live, &shown.name, now)),
        EntityKind::Provider
            if live
                .policy
                .pauses()
                .iter()
                .any(|it| *it.provider == *shown.name && it.model.is_none() && now < it.until) =>
        {
            "paused"
        }
        EntityKind::ProviderPause => match shown.body["until"]
            .as_str()
            .and_then(Timestamp::from_rfc3339)?
        {
            until if now < until => "paused",
            _ => "ended",
        },
        EntityKind::Provider => crate::provider_health::state_of(live, &shown.name, now)?.0,
        EntityKind::Guardrail if !live.uses_guardrail(&shown.name) => "unused",
        EntityKind::AdminToken => match live.admin.token(&shown.name)? {
            token
                if live.policy.is_revoked(&token.hash)
                    || live.is_locked_out(&live.token_holders(token)) =>
            {
                "revoked"
            }
            token if token.expires_at.is_some_and(|end| end <= now) => "expired",
            _ => "active",
        },
        _ => return None,
    };
    Some(state.to_owned())
}

/// Returns true for a model that is not served, because the price list lacks it.
fn is_unpriced(policy: &Snapshot, shown: &EntityView) -> bool {
    let name = shown.name.split_once('/');
    let name = name.filter(|_| shown.kind == EntityKind::Model);
    let model = name.and_then(|(provider, model)| policy.model_of(provider, model));
    model.is_some_and(|model| !policy.model(model).price.is_known())
}

impl AdminContext {
    /// Runs a call of the entity backend that needs no database, on a thread that may block. Unlike `change`,
    /// it does not wait for other changes.
    pub(crate) async fn without_store<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn EntityBackend) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let entities = Arc::clone(&self.state.entities);
        run_blocking(move || call(entities.as_ref())).await
    }

    /// Changes the configuration on a thread that may block. Changes run one at a time, and a waiting
    /// change occupies no thread. A change completes even if the caller disconnects.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&dyn EntityBackend) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let turn = Arc::clone(&self.change_lock).lock_owned().await;
        let entities = Arc::clone(&self.state.entities);
        let change = move || {
            let changed = change(entities.as_ref());
            drop(turn);
            changed
        };
        run_blocking(change).await
    }
}
