//! The cluster-wide usage of each limit, as this node counts it in memory.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster_store::{CounterFilter, CounterUsage};
use gateway_entities::key_of_limit;
use policy::{CounterId, Limit, Scope, ScopeKind, Snapshot, Timestamp, Unit};

use crate::limit_status::find;

/// Maximum number of limits that are compared. The store returns no more counters either.
const MOST_LIMITS: usize = 50_000;

/// A limit's amount and usage as this node counts them in memory.
#[derive(Clone, Debug)]
pub(super) struct LiveUsage {
    pub(super) id: CounterId,
    pub(super) limit: u64,
    pub(super) used: u64,
    pub(super) reserved: u64,
}

/// Returns the limits that have usage on this node or in the store, by the name of their counter.
pub(super) fn usage(
    snapshot: &Snapshot,
    filter: &CounterFilter,
    stored: &BTreeMap<String, CounterUsage>,
    now: Timestamp,
) -> HashMap<Arc<str>, LiveUsage> {
    let mut usage = HashMap::new();
    let mut add = |scope: &Scope| {
        for limit in scope
            .limits
            .iter()
            .filter(|limit| is_selected(limit, filter))
        {
            let counter = limit.seen_counter();
            let (name, standing) = (counter.text(), limit.standing(now));
            let is_used = standing.used > 0 || standing.reserved > 0;
            if usage.len() < MOST_LIMITS && (is_used || stored.contains_key(&**name)) {
                let live = LiveUsage {
                    id: limit.id.clone(),
                    limit: standing.limit,
                    used: standing.used,
                    reserved: standing.reserved,
                };
                usage.insert(Arc::clone(name), live);
            }
        }
    };
    if !matches!(filter, CounterFilter::Key(_)) {
        snapshot.base_scopes().for_each(|scope| add(scope));
    }
    let key = match filter {
        CounterFilter::Key(name) => Some(name.clone()),
        CounterFilter::Limit(id) => match id.person() {
            Some(person) => snapshot
                .keys_of_person(person)
                .next()
                .map(|key| key.name.to_string()),
            None => key_of_limit(&id.to_string()),
        },
        CounterFilter::All | CounterFilter::Team(_) => None,
    };
    let one = key.and_then(|name| snapshot.seen_key(&name));
    let all = matches!(filter, CounterFilter::All).then(|| snapshot.keys_after(None));
    for key in one.into_iter().chain(all.into_iter().flatten()) {
        key.scopes().for_each(|scope| add(scope));
    }
    // End users come and go, so only those with stored usage are looked up.
    let stored = stored.values().map(|usage| &usage.id);
    for id in stored.filter(|id| id.scope == ScopeKind::User) {
        let scope = snapshot
            .users()
            .and_then(|users| users.peek(&id.entity, now));
        scope.iter().for_each(|scope| add(scope));
    }
    usage
}

/// Returns true if the configuration has the key, team or limit that the filter names.
pub(super) fn exists(snapshot: &Snapshot, filter: &CounterFilter, now: Timestamp) -> bool {
    match filter {
        CounterFilter::All => true,
        CounterFilter::Key(name) => snapshot.seen_key(name).is_some(),
        CounterFilter::Team(name) => snapshot.team(name).is_some(),
        CounterFilter::Limit(id) => {
            let id = id.without_generation().to_string();
            !find(snapshot, &id, now).is_empty()
        }
    }
}

fn is_selected(limit: &Limit, filter: &CounterFilter) -> bool {
    limit.id.unit != Unit::Concurrent && filter.selects(&limit.id)
}
