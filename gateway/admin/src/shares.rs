//! `GET /api/limits/shares`.
//!
//! The lead of a team sees that team's part of a shared limit, but nothing of other teams.

use axum::extract::State;
use axum::{Extension, Json};
use gateway_proxy::share_status::LimitShares;
use policy::{ScopeKind, Snapshot};
use schemars::JsonSchema;
use serde::Serialize;

use crate::input::{ApiQuery, EntityListQuery};
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, run_blocking};

/// A page of the fair limits with recent demand, by id.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SharePage {
    data: Vec<LimitShares>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<EntityListQuery>,
) -> Result<Json<SharePage>, ApiError> {
    let size = page_size(query.limit)?;
    let live = shared.state.live.load_full();
    run_blocking(move || Json(page(&live.policy, &scope, &query, size))).await
}

fn page(policy: &Snapshot, scope: &AccessScope, query: &EntityListQuery, size: usize) -> SharePage {
    let mut limits: Vec<_> = policy
        .base_scopes()
        .flat_map(|owner| &owner.limits)
        .filter(|limit| limit.fair)
        .map(|limit| (limit.id.without_generation().to_string(), limit))
        .filter(|(id, _)| query.has_name(id) && query.after.as_ref().is_none_or(|after| id > after))
        .collect();
    limits.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    let visible = limits.into_iter().map(|(_, limit)| {
        LimitShares::new(limit, |tenant| {
            let team = match (tenant.kind, limit.id.scope) {
                (ScopeKind::Team, _) => Some(&*tenant.name),
                (_, ScopeKind::Team) => Some(&*limit.id.entity),
                _ => None,
            };
            query.has_team(team) && scope.has_subject(policy, tenant.kind, &tenant.name)
        })
    });
    let in_use = visible.filter(|limit| !limit.shares.is_empty());
    let (data, next) = take_page(in_use, size, |last| last.limit.clone());
    SharePage { data, next }
}
