//! The scopes whose limits apply to a request, in the order they are checked.
//!
//! First the scopes that do not depend on the upstream choice: virtual key, person,
//! team, customer, user, global. Then those of the choice: the virtual key at
//! this provider, the provider, the model by its bare name or identity, the provider's
//! model. Scopes without limits are left out.
//!
//! A limit with `models` belongs to the choice, whatever its scope. So a request
//! that it refuses takes the next choice, and a failover reserves it anew.

use std::sync::Arc;

use crate::limit::Limit;
use crate::model::{Model, ModelId};
use crate::model_selector::ModelSelector;
use crate::scope::{Scope, ScopeKind, Unit};
use crate::snapshot::Snapshot;
use crate::virtual_key::VirtualKey;

/// The limits of a scope that one step of admission checks.
#[derive(Clone, Copy)]
pub(crate) struct ApplicableScope<'a> {
    pub(crate) scope: &'a Arc<Scope>,
    /// True if the limits without `models` apply.
    has_general_limits: bool,
    /// The chosen model, which selects among the limits that have `models`.
    model: Option<(&'a Snapshot, &'a Model)>,
}

impl<'a> ApplicableScope<'a> {
    /// Selects only the scope's limits that are not restricted to certain `models`.
    pub(crate) fn general(scope: &'a Arc<Scope>) -> Self {
        Self {
            scope,
            has_general_limits: true,
            model: None,
        }
    }

    pub(crate) fn limits(self) -> impl Iterator<Item = &'a Limit> {
        self.indexed_limits().map(|(_, limit)| limit)
    }

    /// The limits with their positions in the scope.
    pub(crate) fn indexed_limits(self) -> impl Iterator<Item = (usize, &'a Limit)> {
        self.scope
            .limits
            .iter()
            .enumerate()
            .filter(move |(_, limit)| match &limit.models {
                None => self.has_general_limits,
                Some(models) => self
                    .model
                    .is_some_and(|(snapshot, model)| models.covers(snapshot, model)),
            })
    }
}

/// Returns the scopes that apply to a request whichever model serves it: key, person, team, customer, end
/// user and global.
pub(crate) fn for_request<'a>(
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    user: Option<&'a Arc<Scope>>,
) -> impl Iterator<Item = ApplicableScope<'a>> + Clone {
    let team = key.team.as_deref().and_then(|name| snapshot.team(name));
    let customer = snapshot
        .customer_of(key)
        .and_then(|name| snapshot.customer(name));
    [
        key.scope.as_ref(),
        key.person_scope.as_ref(),
        team.and_then(|team| team.scope.as_ref()),
        customer.and_then(|customer| customer.scope.as_ref()),
        user,
        snapshot.global(),
    ]
    .into_iter()
    .flatten()
    .map(ApplicableScope::general)
}

/// Returns the scopes that apply to every request with `key`, followed by the key's scope at each provider.
pub fn scopes_of_key<'a>(
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    user: Option<&'a Arc<Scope>>,
) -> impl Iterator<Item = &'a Arc<Scope>> {
    let grants = key.grants.iter().filter_map(|grant| grant.scope.as_ref());
    for_request(snapshot, key, user)
        .map(|common| common.scope)
        .chain(grants)
}

/// The budgets that count a request with `key`. `model` is `None` if the snapshot does not know it.
pub fn budgets_of_request<'a>(
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    user: Option<&'a Arc<Scope>>,
    model: Option<ModelId>,
) -> impl Iterator<Item = &'a Limit> {
    let of_model = model.map(|model| for_model(snapshot, key, model));
    for_request(snapshot, key, user)
        .chain(of_model.into_iter().flatten())
        .flat_map(ApplicableScope::limits)
        .filter(|limit| limit.id.unit == Unit::Usd)
}

/// Returns the `models` selector of each limit that can refuse a request with `key` for `model`. The
/// provider's rate limits are omitted, because they mirror a quota that the provider enforces itself.
pub fn model_selectors<'a>(
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    model: ModelId,
) -> impl Iterator<Item = &'a ModelSelector> {
    for_model(snapshot, key, model)
        .flat_map(|applicable| &applicable.scope.limits)
        .filter(|limit| !limit.shadow)
        .filter(|limit| limit.id.scope != ScopeKind::Provider || limit.id.unit == Unit::Usd)
        .filter_map(|limit| limit.models.as_ref())
}

/// The further limits that apply to a request that goes to `model`.
pub(crate) fn for_model<'a>(
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    model: ModelId,
) -> impl Iterator<Item = ApplicableScope<'a>> {
    // Limits of end users have no `models`.
    for_model_after(for_request(snapshot, key, None), snapshot, key, model)
}

/// Like [`for_model`], but reuses the result of [`for_request`] to avoid repeating its lookups.
pub(crate) fn for_model_after<'a>(
    common: impl Iterator<Item = ApplicableScope<'a>>,
    snapshot: &'a Snapshot,
    key: &'a VirtualKey,
    model: ModelId,
) -> impl Iterator<Item = ApplicableScope<'a>> {
    let across_providers = snapshot.scopes_of_model(model);
    let model = snapshot.model(model);
    let grant = snapshot.grant_of(key, model);
    let own = [
        grant.and_then(|grant| grant.scope.as_ref()),
        snapshot.provider(model.provider).scope.as_ref(),
    ];
    let own = own
        .into_iter()
        .flatten()
        .chain(across_providers)
        .chain(&model.scope);
    let model = Some((snapshot, model));
    common
        .map(move |common| ApplicableScope {
            has_general_limits: false,
            model,
            ..common
        })
        .chain(own.map(move |scope| ApplicableScope {
            scope,
            has_general_limits: true,
            model,
        }))
}
