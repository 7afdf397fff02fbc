//! `GET /api/limits` and `POST /api/limits/reset`.
//!
//! Limits are listed by their id. The limits of end users appear only in a search, because they come and go
//! with the users.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::live::LiveConfig;
use gateway_entities::person_of_limit;
use gateway_entities::{EntityWriteError, key_of_limit};
use gateway_proxy::limit_status::LimitStanding;
use policy::{CounterId, ScopeKind, Timestamp, VirtualKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::cluster::AppliedCount;
use crate::input::{ApiQuery, EntityListQuery, parse};
use crate::limit_status::{add_leases, find, scope_statuses};
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, run_blocking};

/// A page of limits.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct LimitPage {
    data: Vec<LimitStanding>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

/// The limit to reset.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Reset")]
pub(crate) struct ResetLimitRequest {
    /// The limit's `id` in `GET /api/limits`.
    limit: String,
}

/// The result of a reset.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ResetDone")]
pub(crate) struct ResetLimitResponse {
    /// The limit's `id`.
    limit: String,
    /// How many of the live nodes apply the reset, such as `2/3`.
    applied_on: AppliedCount,
    /// The state of the limit on this node; empty if no limit has this id now.
    standing: Vec<LimitStanding>,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<EntityListQuery>,
) -> Result<Json<LimitPage>, ApiError> {
    let limit = page_size(query.limit)?;
    let live = shared.state.live.load_full();
    let now = shared.state.clock.now();
    // Scanning a million keys is slow, so keep it off the thread that serves the port.
    let mut page = run_blocking(move || page(&live, &scope, &query, limit, now)).await?;
    add_leases(&shared, &mut page.data).await;
    Ok(Json(page))
}

pub(crate) async fn reset(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
    body: Bytes,
) -> Result<Json<ResetLimitResponse>, ApiError> {
    let ResetLimitRequest { limit } = parse(&body)?;
    let (id, actor) = (limit.clone(), caller.actor());
    let revision = shared
        .change(move |entities| entities.reset_limit(&id, &actor))
        .await?
        .map_err(refusal)?;
    let applied_on = shared.wait_applied(revision).await;
    let live = shared.state.live.load();
    let standing = find(&live.policy, &limit, shared.state.clock.now());
    Ok(Json(ResetLimitResponse {
        limit,
        applied_on,
        standing,
    }))
}

/// The response to a refused change of a limit.
pub(crate) fn refusal(error: EntityWriteError) -> ApiError {
    match error {
        EntityWriteError::NotFound => {
            ApiError::not_found("no limit has this id; GET /api/limits lists the ids")
        }
        other => other.into(),
    }
}

/// Returns the page of limits after the id `query.after`. Limits that belong to no key come first, ordered
/// by id. The limits of each key and of its providers follow, ordered by key.
fn page(
    live: &LiveConfig,
    scope: &AccessScope,
    query: &EntityListQuery,
    limit: usize,
    now: Timestamp,
) -> LimitPage {
    let (snapshot, after): (&policy::Snapshot, _) = (&live.policy, query.after.as_deref());
    let has_key = |key: &Arc<VirtualKey>| scope.has_key(key) && query.has_team(key.team.as_deref());
    let has_base = |id: CounterId| {
        scope.has_limit(snapshot, &id)
            && query.has_team((id.scope == ScopeKind::Team).then_some(&id.entity))
    };
    let search = query.search.as_deref().unwrap_or_default();
    if search
        .parse()
        .is_ok_and(|id: CounterId| id.scope == ScopeKind::User && has_base(id))
    {
        return LimitPage {
            data: find(snapshot, search, now),
            next: None,
        };
    }
    let is_sought = |id: &CounterId| id.scope == ScopeKind::User && query.has_name(&id.entity);
    let users = query
        .search
        .iter()
        .flat_map(|_| live.counters.ids(is_sought));
    let of_users = users.filter_map(|id| snapshot.limit(&id, now));
    let first_key =
        |person: String| Some(snapshot.keys_of_person(&person).next()?.name.to_string());
    let after_key =
        after.and_then(|id| key_of_limit(id).or_else(|| first_key(person_of_limit(id)?)));
    let base: BTreeMap<String, LimitStanding> = match after_key {
        Some(_) => BTreeMap::new(),
        None => snapshot
            .base_scopes()
            .flat_map(|scope| scope_statuses(scope, now))
            .chain(of_users.map(|limit| LimitStanding::from(&limit.standing(now))))
            .filter(|standing| standing.id.parse().is_ok_and(has_base))
            .filter(|standing| after.is_none_or(|after| *standing.id > *after))
            .map(|standing| (standing.id.clone(), standing))
            .collect(),
    };
    let begun = after_key
        .as_deref()
        .and_then(|key| snapshot.seen_key(key))
        .filter(has_key);
    let begun = begun.map_or_else(Vec::new, |key| {
        let all = of_key(snapshot, &key, now);
        let shown = all.iter().position(|one| Some(one.id.as_str()) == after);
        // If the cursor's limit no longer exists, the page begins with the key's first limit.
        all.into_iter().skip(shown.map_or(0, |at| at + 1)).collect()
    });
    let keys = snapshot.keys_after(after_key.as_deref()).filter(has_key);
    let rest = base
        .into_values()
        .chain(begun)
        .chain(keys.flat_map(|key| of_key(snapshot, &key, now)))
        .filter(|it| query.has_name(&it.id));
    let (data, next) = take_page(rest, limit, |last| last.id.clone());
    LimitPage { data, next }
}

/// Returns the limits of a key. A person's shared limits are listed only with that person's first key.
fn of_key(snapshot: &policy::Snapshot, key: &VirtualKey, now: Timestamp) -> Vec<LimitStanding> {
    let first = key
        .person()
        .and_then(|person| snapshot.keys_of_person(person).next());
    let is_first = first.is_some_and(|first| first.name == key.name);
    let scopes = key
        .scopes()
        .filter(|scope| is_first || scope.kind != ScopeKind::Person);
    scopes
        .flat_map(|scope| scope_statuses(scope, now))
        .collect()
}
