//! The limits of an entity with their state.

use gateway_proxy::limit_status::LimitStanding;
use policy::{Scope, ScopeKind, Snapshot, Timestamp};

use crate::entities::{EntityKind, EntityView};

/// The state of each limit of a scope.
pub(crate) fn scope_statuses(scope: &Scope, now: Timestamp) -> impl Iterator<Item = LimitStanding> {
    scope
        .limits
        .iter()
        .map(move |limit| LimitStanding::from(&limit.standing(now)))
}

/// The state of the limits of an entity. For a virtual key, these are all limits
/// that apply to its requests whatever their model.
pub(crate) fn entity_statuses(
    snapshot: &Snapshot,
    shown: &EntityView,
    now: Timestamp,
) -> Vec<LimitStanding> {
    let kind = match shown.kind {
        EntityKind::VirtualKey => {
            let key = snapshot.seen_key(&shown.name);
            let scopes = key
                .iter()
                .flat_map(|key| policy::scopes_of_key(snapshot, key, None));
            return scopes.flat_map(|it| scope_statuses(it, now)).collect();
        }
        EntityKind::LimitOverride => return crate::limits::find(snapshot, &shown.name, now),
        EntityKind::Team => ScopeKind::Team,
        EntityKind::Customer => ScopeKind::Customer,
        EntityKind::Provider => ScopeKind::Provider,
        EntityKind::Model => ScopeKind::Model,
        EntityKind::McpServer => ScopeKind::McpServer,
        _ => return Vec::new(),
    };
    let scope = snapshot.scope(kind, &shown.name, now);
    scope.map_or_else(Vec::new, |scope| scope_statuses(&scope, now).collect())
}
