//! The limits of an entity with their state.

use std::collections::BTreeMap;

use gateway_entities::{EntityKind, EntityView, current_limit};
use gateway_proxy::limit_status::{HeldBySites, LimitStanding, amount};
use policy::{CounterId, Enforcement, Scope, ScopeKind, Snapshot, Timestamp, Unit};

use crate::AdminContext;

/// The state of each limit of a scope.
pub(crate) fn scope_statuses(scope: &Scope, now: Timestamp) -> impl Iterator<Item = LimitStanding> {
    scope
        .limits
        .iter()
        .map(move |limit| LimitStanding::from(&limit.standing(now)))
}

/// The state of the limit with this id: one entry or none.
pub(crate) fn find(snapshot: &Snapshot, id: &str, now: Timestamp) -> Vec<LimitStanding> {
    let Ok(counter) = id.parse::<CounterId>() else {
        return Vec::new();
    };
    let scope = snapshot.scope(counter.scope, &counter.entity, now);
    let standings = scope.iter().flat_map(|scope| scope_statuses(scope, now));
    standings.filter(|standing| standing.id == id).collect()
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
        EntityKind::LimitOverride => return find(snapshot, &shown.name, now),
        EntityKind::Team => ScopeKind::Team,
        EntityKind::Customer => ScopeKind::Customer,
        EntityKind::Provider => ScopeKind::Provider,
        EntityKind::Model | EntityKind::ModelLimits => ScopeKind::Model,
        EntityKind::GlobalLimits => ScopeKind::Global,
        EntityKind::McpServer => ScopeKind::McpServer,
        _ => return Vec::new(),
    };
    let scope = snapshot.scope(kind, &shown.name, now);
    scope.map_or_else(Vec::new, |scope| scope_statuses(&scope, now).collect())
}

/// The amounts of strict limits that failed nodes still hold as leases, by limit id.
pub(crate) struct StrandedAmounts(BTreeMap<String, (Unit, u64)>);

impl StrandedAmounts {
    pub(crate) fn new(shared: &AdminContext) -> Self {
        let view = shared.state.cluster.as_ref().map(|cluster| cluster.view());
        let mut sums = BTreeMap::new();
        for lease in view.iter().flat_map(|view| view.stranded.iter()) {
            let id = lease.counter.without_generation().to_string();
            let (_, sum) = sums.entry(id).or_insert((lease.counter.unit, 0_u64));
            *sum = sum.saturating_add(lease.amount);
        }
        Self(sums)
    }

    pub(crate) fn add_to(&self, limits: &mut [LimitStanding]) {
        for limit in limits {
            limit.stranded = self.0.get(&limit.id).map(|&(unit, sum)| amount(unit, sum));
        }
    }
}

/// Fills in the amounts that failed nodes and edge sites have leased of each strict limit.
pub(crate) async fn add_leases(shared: &AdminContext, limits: &mut [LimitStanding]) {
    StrandedAmounts::new(shared).add_to(limits);
    let live = shared.state.live.load_full();
    // A hub without sites can still have leases, because the leases of a deleted site remain.
    let has_port = shared.state.hub.as_ref().is_some_and(|hub| hub.has_port());
    if !has_port && live.sites.0.is_empty() {
        return;
    }
    let now = shared.state.clock.now();
    let (counters, budgets): (Vec<_>, Vec<_>) = limits
        .iter_mut()
        .filter_map(|limit| Some((strict_budget(&live.policy, &limit.id, now)?, limit)))
        .unzip();
    if counters.is_empty() {
        return;
    }
    let sums = shared
        .read_hub(move |hub| hub.leases_by_budget(&counters))
        .await
        .unwrap_or_default();
    for (index, budget) in budgets.into_iter().enumerate() {
        let sum = sums.get(index);
        budget.held_by_sites = Some(HeldBySites {
            amount: sum.map(|sum| amount(Unit::Usd, sum.amount)),
            installations: sum.map(|sum| sum.count),
        });
    }
}

/// Returns the counter id of a strict budget. Unlike `id`, it includes the generation, which changes with
/// each reset. Returns `None` for other limits.
fn strict_budget(snapshot: &Snapshot, id: &str, now: Timestamp) -> Option<CounterId> {
    let id: CounterId = id.parse().ok()?;
    let limit = current_limit(snapshot, &id, now)?;
    (id.unit == Unit::Usd && limit.enforcement == Enforcement::Strict).then_some(limit.id)
}
