//! What is read to compare usage records with totals, for any store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_core::message::WireCell;
use cluster_core::origin::Origin;
use policy::{Charge, CounterId, Timestamp};

use super::Factory;
use crate::record::{Basis, UsageRecord};
use crate::testing::{origin, record};
use crate::{
    CLUSTER_SCOPE, CounterFilter, CounterUsage, ReconciliationQuery, SEAL_TASK, Store, StoredUsage,
    WindowSealRequest, first_request_id,
};

const ONE: Origin = origin(1 << 90, 7);
const TWO: Origin = origin(2, 7);

/// 2025-11-24T16:00:00Z
const AT: Timestamp = Timestamp(1_764_000_000_000);
const DAY_MS: u64 = 86_400_000;

const BUDGET: &str = "team/a%2F\"b/usd/1d/calendar";
const OTHER: &str = "team/c/requests/1m/sliding";

fn charge(counter: &str, at: Timestamp, amount: u64) -> Charge {
    let id: CounterId = counter.parse().unwrap();
    let epoch = id.epoch(at);
    Charge {
        counter: counter.into(),
        epoch,
        amount,
        expires_at: id.expires_at(epoch).unwrap(),
    }
}

/// A request that began some milliseconds after [`AT`].
fn request(after: u64, basis: Basis, charges: Vec<Charge>) -> UsageRecord {
    let started_at = Timestamp(AT.0 + after);
    UsageRecord {
        request_id: format!("{}-7000-8000-000000000000", first_request_id(started_at)),
        started_at,
        basis,
        charges,
        ..record(1)
    }
}

fn reported(of: Origin, counter: &str, like: &Charge, used: u64) -> (Origin, WireCell) {
    let cell = WireCell {
        counter: counter.into(),
        epoch: like.epoch,
        ver: 0,
        used,
        held: 0,
        expires_at: like.expires_at,
    };
    (of, cell)
}

fn read(store: &dyn Store, filter: CounterFilter, at: Timestamp) -> StoredUsage {
    let query = ReconciliationQuery {
        at,
        filter,
        known: BTreeSet::new(),
    };
    store.reconcile(&query).unwrap()
}

#[track_caller]
fn budget(store: &dyn Store) -> CounterUsage {
    let filter = CounterFilter::Team("a/\"b".to_owned());
    let mut read = read(store, filter, AT);
    assert_eq!(read.counters.len(), 1);
    read.counters.remove(BUDGET).unwrap()
}

pub(crate) fn records_and_totals_are_read_by_node(stores: Factory<'_>) {
    let [store, other] = stores();
    let today = |amount| charge(BUDGET, AT, amount);
    let yesterday = charge(BUDGET, Timestamp(AT.0 - DAY_MS), 7);
    let beside = charge(OTHER, AT, 1);
    let first = [
        request(0, Basis::Reported, vec![today(10), beside]),
        request(1, Basis::Reported, vec![yesterday]),
    ];
    store.record_usage(ONE, &first).unwrap();
    let second = [request(2, Basis::PartialEstimate, vec![today(5)])];
    store.record_usage(TWO, &second).unwrap();
    let cells = [reported(TWO, BUDGET, &today(0), 8)];
    store.flush_cells(&cells).unwrap();

    let usage = budget(&*other);
    let sums = BTreeMap::from([(ONE.node, 10), (TWO.node, 5)]);
    assert_eq!((&usage.recorded, &usage.stored), (&sums, &sums));
    assert_eq!((usage.requests, usage.estimated), (2, (1, 5)));
    assert_eq!(usage.unstored, BTreeMap::from([(TWO.node, 3)]));
    assert_eq!(usage.sealed, None);

    let all = read(&*other, CounterFilter::All, AT);
    assert_eq!(all.counters.keys().collect::<Vec<_>>(), [BUDGET, OTHER]);
    assert_eq!((all.records, all.oldest_record), (3, Some(AT)));
    assert!(all.has_read(&usage.period));
    let limit = CounterFilter::Limit(OTHER.parse().unwrap());
    let later = read(&*other, limit, Timestamp(AT.0 + 120_000));
    assert!(later.counters.is_empty(), "{later:?}");
}

pub(crate) fn closed_periods_keep_their_total(stores: Factory<'_>) {
    let [store, _] = &stores();
    let term = store
        .acquire_lease(CLUSTER_SCOPE, SEAL_TASK, ONE, Duration::from_secs(60))
        .unwrap();
    let sealing = WindowSealRequest {
        me: ONE,
        term: term.unwrap(),
        before: Timestamp(AT.0 + 2 * DAY_MS),
        limit: 10,
    };
    let mut sum = 0;
    for (after, amount) in [(0, 10), (1, 5), (2, 1)] {
        let charges = vec![charge(BUDGET, AT, amount)];
        let batch = [request(after, Basis::Reported, charges)];
        store.record_usage(ONE, &batch).unwrap();
        store.seal_windows(sealing).unwrap();
        sum += amount;
        let usage = budget(&**store);
        assert_eq!((usage.sealed, usage.stored.len()), (Some(sum), 0));
        assert_eq!(usage.recorded, BTreeMap::from([(ONE.node, sum)]));
    }
}
