//! The statements about the leases of edge sites.

use std::collections::{BTreeMap, BTreeSet};

use cluster_core::site::{LedgerEntry, SITE_BOOT, SiteRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::testing::lease_table::lease_request;
use crate::testing::site_ledger::SiteLedger;

const NOW: Timestamp = Timestamp(1);
const BUDGET: &str = "team/a/usd/1d/calendar";
const AGE: &str = "UPDATE limit_lease SET renewed_at = now() - interval '1 hour'";

fn installation(site: u128, number: u128) -> Origin {
    origin(site << 64 | number, SITE_BOOT)
}

fn site_request(site: u128, number: u128, amount: u64) -> SiteRequest {
    let mut request = lease_request(0, amount);
    request.claim.counter = BUDGET.into();
    request.claim.holder = installation(site, number);
    request.claim.node = format!("site/{site}").into();
    request.claim.settled = vec![(0, 0)];
    SiteRequest {
        request,
        is_idle: false,
        spent: 0,
        grant: Default::default(),
    }
}

/// Returns a store in which the installation 0 of the sites 1 and 2 is connected, and a way to run SQL.
fn hub_store() -> (PostgresStore, impl Fn(&str) -> String) {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let sql = move |statement: &str| server.admin(&database, statement);
    for site in 1..=2 {
        sql(&format!(
            "INSERT INTO site_node VALUES ('{}', '{site}', 'infinity', 'infinity')",
            installation(site, 0).node
        ));
    }
    (store, sql)
}

#[test]
fn postgres_keeps_the_ledger_like_its_model() {
    let (store, sql) = hub_store();
    let mut rng = StdRng::seed_from_u64(1);
    let mut model = SiteLedger::default();
    model
        .connected
        .extend([installation(1, 0), installation(2, 0)]);
    let mut copy = BTreeMap::new();
    let mut cursor = None;
    for step in 1..=120 {
        let site = rng.random_range(1..=3);
        let period = rng.random_range(0..2);
        let mut asked = site_request(site, rng.random_range(0..3), rng.random_range(1..30));
        asked.is_idle = rng.random();
        asked.spent = rng.random_range(0..3);
        asked.request.epochs = period..=period;
        let claim = &mut asked.request.claim;
        claim.version = step;
        claim.period = period;
        claim.last_epoch = period;
        claim.settled = vec![(period, rng.random_range(0..5))];
        let holder = claim.holder;
        let key = (Arc::from(BUDGET), period);
        store
            .record_usage(
                holder,
                &[UsageRecord {
                    charges: vec![charge(BUDGET, period, 1)],
                    ..record(step)
                }],
            )
            .unwrap();
        *model
            .cells
            .entry(key.clone())
            .or_default()
            .entry(holder)
            .or_default() += 1;
        let expected = model.entry(holder, &key);
        assert_eq!(
            store
                .ledger_entries(&site.to_string(), holder, &[key])
                .unwrap(),
            [expected],
            "step {step}"
        );
        let (grant, total) = model.lease_to_site(&asked);
        let (grants, totals) = store.lease_to_site(&site.to_string(), &[asked]).unwrap();
        assert_eq!(
            (grants[0].amount, totals),
            (grant.amount, Vec::from_iter(total)),
            "step {step}"
        );
        if step % 20 == 0 {
            sql(AGE);
            store.forget_leases(&format!("site/{site}"), NOW).unwrap();
            model.forget(&format!("site/{site}"));
        }
        let update = store.read_ledger(cursor.as_ref(), NOW).unwrap();
        assert_eq!(
            update.site_totals.len(),
            BTreeSet::from_iter(model.changes.drain(..).map(|total| total.period)).len(),
            "only changes are read"
        );
        copy.extend(
            update
                .site_totals
                .into_iter()
                .map(|total| ((Arc::clone(&total.counter), total.period), total)),
        );
        assert_eq!(copy, model.totals);
        cursor = Some(update.cursor);
    }
}

#[test]
fn use_halves_each_day_and_ends_after_a_week() {
    let (store, sql) = hub_store();
    store
        .lease_to_site(
            "1",
            &[SiteRequest {
                spent: 40,
                ..site_request(1, 0, 1)
            }],
        )
        .unwrap();
    for (days, expected, rows) in [(2, 10, "1"), (7, 0, "0")] {
        sql(&format!(
            "UPDATE site_use SET spent_at = now() - {days} * interval '24 hours'"
        ));
        let LedgerEntry { recent_use, .. } = store
            .ledger_entries("1", installation(1, 0), &[(BUDGET.into(), 0)])
            .unwrap()[0];
        store.expire_windows(NOW).unwrap();
        assert_eq!(
            (recent_use, &*sql("SELECT count(*) FROM site_use")),
            (expected, rows)
        );
    }
}

#[test]
fn idle_sites_are_asked_early_and_others_when_a_request_waits() {
    let (store, sql) = hub_store();
    for (site, is_idle) in [(1, true), (2, false), (3, true)] {
        store
            .lease_to_site(
                &site.to_string(),
                &[SiteRequest {
                    is_idle,
                    ..site_request(site, 0, 10)
                }],
            )
            .unwrap();
    }
    for (amount, least, recalled) in [(60, 1, ""), (68, 1, "site/1"), (71, 71, "site/1\nsite/2")] {
        let mut request = lease_request(1, amount);
        request.claim.counter = BUDGET.into();
        request.minimum_grant = least;
        store
            .lease_limits(&LeaseCall {
                reports: Vec::new(),
                requests: vec![request],
            })
            .unwrap();
        assert_eq!(
            sql("SELECT name FROM limit_lease WHERE recalled_at IS NOT NULL ORDER BY 1"),
            recalled
        );
    }
    sql(AGE);
    let stranded = store.read_ledger(None, NOW).unwrap().stranded_at_sites;
    assert_eq!(
        Vec::from_iter(stranded.iter().map(|lease| (&*lease.node, lease.amount))),
        [("site/3", 10)]
    );
}

#[test]
fn a_read_says_if_it_lacks_stranded_leases() {
    let (store, sql) = hub_store();
    assert!(!store.read_ledger(None, NOW).unwrap().is_truncated);
    sql(
        "INSERT INTO limit_lease SELECT n, 0, 7, md5('')::uuid, 7, 'a', 1, '{}', '{}', 1, 0, 0, 9, 'epoch' FROM generate_series(0, 10000) AS n",
    );
    assert!(store.read_ledger(None, NOW).unwrap().is_truncated);
}
