//! The metric of used budgets.
//!
//! One scrape shows at most `MAX_SHOWN` budgets, those with the highest used
//! fraction, so a million virtual keys do not create a million series.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use policy::{CounterId, CounterTable, Limit, Scope, ScopeKind, Snapshot, Timestamp, Unit};
use prometheus::GaugeVec;

use crate::factory::MetricFactory;

/// Maximum number of budgets in one scrape.
const MAX_SHOWN: usize = 1_000;
/// The used fraction of a budget is calculated in millionths.
const WHOLE: u128 = 1_000_000;

/// Reports the used fraction of the fullest budgets.
#[derive(Debug)]
pub(crate) struct BudgetMetrics {
    used: GaugeVec,
}

impl BudgetMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let help = "Spent fraction of each of the 1,000 fullest budgets, without reservations; 1 when \
                    nothing is left. `limit` is the id in `GET /api/limits`. Without `telemetry.team_metrics`, a rank such as `(1)` stands for the name of a key, team or customer.";
        BudgetMetrics {
            used: make.real_gauges("tyr_budget_used_ratio", help, &["limit"]),
        }
    }

    /// Updates the gauge with the budgets of `snapshot` at `now`.
    pub(crate) fn refresh(
        &self,
        snapshot: &Snapshot,
        counters: &CounterTable,
        now: Timestamp,
        shows_names: bool,
    ) {
        self.used.reset();
        let scopes = scopes(snapshot, counters, MAX_SHOWN);
        let mut fullest = fullest(of(&scopes), now, MAX_SHOWN);
        fullest.sort_by_key(|(parts, _)| Reverse(*parts));
        for (rank, (parts, limit)) in (1..).zip(fullest) {
            let label = limit_label(&limit.id, (!shows_names).then_some(rank));
            let gauge = self.used.with_label_values(&[&label]);
            gauge.set(parts as f64 / WHOLE as f64);
        }
    }
}

/// Returns the id of a limit as a label. Anybody may read `/metrics`, so `rank`, if given, replaces the name
/// of a key, person, team or customer.
pub(crate) fn limit_label(id: &CounterId, rank: Option<usize>) -> String {
    let mut id = id.without_generation();
    let is_tenant = matches!(
        id.scope,
        ScopeKind::VirtualKey
            | ScopeKind::VirtualKeyProvider
            | ScopeKind::Person
            | ScopeKind::Team
            | ScopeKind::Customer
    );
    if let Some(rank) = rank.filter(|_| is_tenant) {
        (id.entity, id.name) = (format!("({rank})").into(), None);
    }
    id.to_string()
}

/// Returns the budgets of these entities.
pub fn of(scopes: &[Arc<Scope>]) -> impl Iterator<Item = &Limit> {
    let limits = scopes.iter().flat_map(|scope| &scope.limits);
    limits.filter(|limit| limit.id.unit == Unit::Usd)
}

/// Returns the limit scopes of all entities except end users. There can be a million virtual keys, so it
/// includes only the keys that have spent something, and the first `most` keys.
pub fn scopes(snapshot: &Snapshot, counters: &CounterTable, most: usize) -> Vec<Arc<Scope>> {
    let spent = counters.ids(|id| id.unit == Unit::Usd);
    let spending = spent.iter().filter_map(|id| match id.person() {
        Some(person) => snapshot.keys_of_person(person).next(),
        None => snapshot.seen_key(id.virtual_key()?),
    });
    let keys = spending.chain(snapshot.keys().take(most));
    let keys: BTreeMap<Arc<str>, _> = keys.map(|key| (Arc::clone(&key.name), key)).collect();
    // List each person's scope only once, although all keys of that person share it.
    let mut people = std::collections::BTreeSet::new();
    let keys = keys.values().flat_map(|key| key.scopes());
    let keys = keys.filter(|scope| scope.kind != ScopeKind::Person || people.insert(&scope.entity));
    snapshot.base_scopes().chain(keys).cloned().collect()
}

/// Returns the `most` fullest budgets, each with its used fraction in millionths.
pub fn fullest<'a>(
    budgets: impl Iterator<Item = &'a Limit>,
    now: Timestamp,
    most: usize,
) -> Vec<(u64, &'a Limit)> {
    let mut heap = BinaryHeap::new();
    let mut shown: Vec<&Limit> = Vec::new();
    for limit in budgets {
        let parts = used(limit, now);
        if heap.len() < most {
            heap.push(Reverse((parts, shown.len())));
            shown.push(limit);
        } else if let Some(mut least) = heap.peek_mut()
            && parts > least.0.0
        {
            let place = least.0.1;
            shown[place] = limit;
            *least = Reverse((parts, place));
        }
    }
    let found = heap.into_iter();
    found
        .map(|Reverse((parts, at))| (parts, shown[at]))
        .collect()
}

fn used(limit: &Limit, now: Timestamp) -> u64 {
    let standing = limit.standing(now);
    // Reservations do not count: a few agents would fire the alerts of an unspent budget.
    let spent = u128::from(standing.used);
    match u128::from(standing.limit) {
        // A budget of zero counts as fully used.
        0 => WHOLE as u64,
        amount => u64::try_from(spent * WHOLE / amount).unwrap_or(u64::MAX),
    }
}

#[cfg(test)]
pub(crate) mod tests;
