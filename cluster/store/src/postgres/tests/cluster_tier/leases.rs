//! The statements about the leases of strict limits.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cluster_core::lease::{CLAIM_JOBS_EVERY, JOB_LEASE, STRANDED_AFTER};
use cluster_core::lease_message::{Claim, LeaseGrant, LeaseRequest, StrandedClaim};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::testing::lease_table::{LeaseTable, lease_request};

const NOW: Timestamp = Timestamp(1);

fn ask(store: &PostgresStore, request: LeaseRequest) -> LeaseGrant {
    let (reports, requests) = (Vec::new(), vec![request]);
    let mut answer = store
        .lease_limits(&LeaseCall { reports, requests })
        .unwrap();
    answer.grants.remove(0)
}

fn store_usage(store: &PostgresStore, claim: &Claim, epoch: i64, used: u64) {
    let cell = WireCell {
        counter: Arc::clone(&claim.counter),
        epoch,
        ver: 0,
        used,
        held: 0,
        expires_at: Timestamp::NEVER,
    };
    store.flush_cells(&[(claim.holder, cell)]).unwrap();
}

/// Returns a store, and a function that makes its leases so many seconds older.
fn aging_store() -> (PostgresStore, impl Fn(u64) -> String) {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let age = move |seconds| {
        let statement = format!(
            "UPDATE limit_lease SET renewed_at = renewed_at - interval '{seconds} s', \
             lapses_at = lapses_at - interval '{seconds} s'; SELECT count(*) FROM limit_lease"
        );
        server.admin(&database, &statement)
    };
    (store, age)
}

fn random_request(rng: &mut StdRng, step: u64) -> LeaseRequest {
    let mut request = lease_request(rng.random_range(1..5), rng.random_range(0..60));
    let claim = &mut request.claim;
    claim.counter = ["a", "it's \"b\"\\"][rng.random_range(0..2)].into();
    claim.version = step / 4 + rng.random_range(0..3);
    (claim.period, claim.last_epoch) = (rng.random_range(0..2), rng.random_range(0..5));
    claim.settled = (rng.random_range(0..5)..4)
        .map(|epoch| (epoch, rng.random_range(0..9)))
        .collect();
    claim.ttl = rng.random_bool(0.3).then_some(STRANDED_AFTER);
    [
        claim.held,
        request.retained,
        request.needed,
        request.minimum_grant,
    ] = [(); 4].map(|()| rng.random_range(0..=claim.leased));
    (request.remaining_limit, request.nodes) = (rng.random_range(0..300), rng.random_range(0..4));
    request.epochs = rng.random_range(0..3)..=rng.random_range(2..4);
    request
}

#[test]
fn postgres_grants_what_its_model_grants() {
    let (store, age) = aging_store();
    let (mut rng, mut model) = (StdRng::seed_from_u64(1), LeaseTable::default());
    let (mut cells, mut now) = (BTreeMap::<_, u64>::new(), Duration::ZERO);
    for step in 0..300 {
        let [used, report, one, other] = [(); 4].map(|()| random_request(&mut rng, step));
        let (claim, amount) = (used.claim, rng.random_range(0..12));
        store_usage(&store, &claim, claim.last_epoch, amount);
        let cell = cells.entry((claim.counter, claim.last_epoch, claim.holder));
        cell.and_modify(|it| *it = amount.max(*it))
            .or_insert(amount);
        if step % 20 == 19 {
            age(STRANDED_AFTER.as_secs());
            now += STRANDED_AFTER;
        }
        let usage = |name: &str, epochs: &RangeInclusive<i64>| {
            let mut totals = BTreeMap::new();
            for ((counter, epoch, holder), amount) in &cells {
                if **counter == *name && epochs.contains(epoch) {
                    *totals.entry(*holder).or_default() += amount;
                }
            }
            totals
        };
        let (reports, requests) = (vec![report.claim], vec![one, other]);
        let call = LeaseCall { reports, requests };
        let grants = store.lease_limits(&call).unwrap().grants;
        assert_eq!(grants, model.call(&call, usage, now), "{call:?}");
    }
}

#[test]
fn processes_that_ask_at_once_get_the_limit_and_no_more() {
    let store = &open(postgres::shared());
    let take = |node: u128| {
        let request = |counter: u128| {
            let mut request = lease_request(node, 30);
            // Each asks in another order.
            request.claim.counter = ((counter + node * 7) % 50).to_string().into();
            request
        };
        let (reports, requests) = (Vec::new(), (0..50).map(request).collect());
        let answer = store
            .lease_limits(&LeaseCall { reports, requests })
            .unwrap();
        answer.grants.iter().map(|grant| grant.amount).sum::<u64>()
    };
    let granted: u64 = thread::scope(|scope| {
        let threads: Vec<_> = (1..=8)
            .map(|node| scope.spawn(move || take(node)))
            .collect();
        threads.into_iter().map(|it| it.join().unwrap()).sum()
    });
    assert_eq!(granted, 50 * 100);
}

#[test]
fn a_lease_that_is_not_renewed_counts_until_its_node_is_forgotten() {
    let (store, age) = aging_store();
    let lost = lease_request(1, 30);
    assert_eq!(ask(&store, lost.clone()).amount, 30);
    store_usage(&store, &lost.claim, 0, 12);
    let forget = || {
        let forgotten = store.forget_leases(&lost.claim.node, NOW).unwrap();
        (forgotten.released, forgotten.active)
    };
    assert_eq!(
        (forget(), store.read_ledger(None, NOW).unwrap().stranded),
        ((0, 1), Vec::new())
    );
    age(3_600);
    store.expire_windows(NOW).unwrap();
    let (claim, amount) = (lost.claim.clone(), 18);
    assert_eq!(
        store.read_ledger(None, NOW).unwrap().stranded,
        [StrandedClaim { claim, amount }]
    );
    assert_eq!(ask(&store, lease_request(2, 100)).amount, 70);
    assert_eq!(
        (forget(), store.read_ledger(None, NOW).unwrap().stranded),
        ((1, 0), Vec::new())
    );
    // A peer still has a copy of the claim.
    store.expire_windows(NOW).unwrap();
    let (reports, requests) = (vec![lost.claim.clone()], Vec::new());
    store
        .lease_limits(&LeaseCall { reports, requests })
        .unwrap();
    assert_eq!(ask(&store, lease_request(2, 100)).amount, 88);
}

#[test]
fn a_returned_lease_is_removed_once_the_cells_have_its_usage() {
    let (store, age) = aging_store();
    let mut returned = lease_request(1, 0);
    returned.claim.settled = vec![(0, 9)];
    ask(&store, returned.clone());
    age(3_600);
    for (stored, rows) in [(8, "1"), (9, "0")] {
        store_usage(&store, &returned.claim, 0, stored);
        store.expire_windows(NOW).unwrap();
        assert_eq!(age(0).lines().last(), Some(rows));
    }
}

#[test]
fn the_id_of_the_store_changes_when_it_may_have_lost_data() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let id = |server: &Postgres| {
        let store = PostgresStore::open(&config(server, &database)).unwrap();
        store.lease_limits(&LeaseCall::default()).unwrap().store_id
    };
    let first = id(&server);
    assert_eq!(id(&server), first);
    server.admin(&database, "TRUNCATE limit_lease");
    let second = id(&server);
    server.crash();
    server.resume();
    assert!(first != second && second != id(&server));
}

#[test]
fn the_lease_of_a_stopped_process_counts_until_its_jobs_are_taken_over() {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let age = |seconds: u64| {
        let statement = format!(
            "UPDATE limit_lease SET renewed_at = renewed_at - interval '{seconds} s',
                lapses_at = lapses_at - interval '{seconds} s';
            UPDATE stored_object SET job_until_ms = job_until_ms - {seconds} * 1000"
        );
        server.admin(&database, &statement);
    };
    // The first node stops with a job, and the second without one. The third crashes with a job, and with a
    // lease of a `concurrent` limit.
    let left_for = JOB_LEASE + CLAIM_JOBS_EVERY;
    let short = Duration::from_secs(10);
    for (node, amount, ttl) in [(1, 7, left_for), (2, 5, left_for), (3, 3, short)] {
        let mut claim = lease_request(node, amount).claim;
        (claim.leased, claim.ttl) = (amount, Some(ttl));
        let mut record = record(amount);
        record.objects.extend((node != 2).then(|| StoredObject {
            job: Some("{}".to_owned()),
            ..crate::testing::stored_object(&format!("batch-{node}"), "ada")
        }));
        store.record_usage(claim.holder, &[record]).unwrap();
        let (reports, requests) = (vec![claim], Vec::new());
        store
            .lease_limits(&LeaseCall { reports, requests })
            .unwrap();
    }
    let taken = || ask(&store, lease_request(4, 0)).taken;
    assert_eq!(taken(), 15);
    age(3_600);
    assert_eq!(taken(), 7);
    let heir = lease_request(4, 0).claim.holder.node;
    assert_eq!(store.claim_jobs(heir, JOB_LEASE, 10).unwrap().len(), 2);
    assert_eq!(taken(), 7, "the node has time to lease the amount");
    age(21);
    assert_eq!(taken(), 0);
}
