//! Folding ended processes keeps every sum, whatever arrives late.

use cluster_core::fold::{Folded, OTHER_NODES, TOTALS};
use cluster_core::lease_message::{Claim, LeaseCall};
use cluster_core::message::WireCell;
use cluster_core::sums::{LoadBound, SUMS, marker};
use policy::{Charge, Timestamp};

use super::*;
use crate::ClusterStore;

const CREDIT: &str = "team/a/usd/never/fixed";
const ENDED: [Origin; 2] = [origin(1, 10), origin(2, 20)];
/// It started before the others, and still runs.
const RUNNING: Origin = origin(3, 9);

fn ended() -> Folded {
    Folded::from_entries([origin(OTHER_NODES.0, 20), origin(3, 8)])
}

fn cell(used: u64) -> WireCell {
    WireCell {
        counter: CREDIT.into(),
        epoch: 0,
        ver: 0,
        used,
        held: 0,
        expires_at: Timestamp::NEVER,
    }
}

fn charge(store: &PostgresStore, of: Origin, id: u64, amount: u64) {
    let mut record = record(id);
    record.charges = [Charge {
        counter: CREDIT.into(),
        epoch: 0,
        amount,
        expires_at: Timestamp::NEVER,
    }]
    .into();
    store.record_usage(of, &[record]).unwrap();
}

fn used(store: &PostgresStore) -> Vec<(Origin, u64)> {
    let cells = store.cells_by_origin(Timestamp(0)).unwrap().into_iter();
    let mut used = Vec::from_iter(
        cells
            .filter(|(_, it)| it.counter == CREDIT)
            .map(|(of, it)| (of, it.amount)),
    );
    used.sort();
    used
}

#[test]
fn late_records_and_repeated_cells_count_once() {
    let (server, database) = (postgres::shared(), postgres::shared().database());
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let reported = [(ENDED[0], cell(3)), (ENDED[1], cell(4)), (RUNNING, cell(5))];
    store.flush_cells(&reported).unwrap();
    charge(&store, ENDED[0], 1, 3);
    while store.fold(&ended()).unwrap() {}
    assert_eq!(used(&store), [(TOTALS, 7), (RUNNING, 5)]);
    assert_eq!(server.admin(&database, "SELECT count(*) FROM origin"), "1");

    store.flush_cells(&reported).unwrap();
    charge(&store, ENDED[1], 2, 4);
    assert_eq!(used(&store), [(TOTALS, 7), (RUNNING, 5)]);
    charge(&store, ENDED[1], 3, 2);
    assert_eq!(used(&store), [(TOTALS, 9), (RUNNING, 5)]);
}

#[test]
fn totals_that_are_written_back_replace_their_parts() {
    let store = open(postgres::shared());
    store.flush_cells(&[(ENDED[0], cell(3))]).unwrap();
    let mut totals = vec![(TOTALS, cell(7))];
    store.flush_cells(&totals).unwrap();
    assert_eq!(
        used(&store),
        [(ENDED[0], 3)],
        "they say nothing without markers"
    );
    totals.extend(ended().markers());
    store.flush_cells(&totals).unwrap();
    assert_eq!(used(&store), [(TOTALS, 7)]);
}

#[test]
fn what_is_left_of_stranded_leases_stays_taken_in_one_row() {
    let store = open(postgres::shared());
    let claim = |holder| Claim {
        counter: CREDIT.into(),
        holder,
        node: "spot".into(),
        version: 1,
        period: 0,
        settled: vec![(0, 2)],
        leased: 10,
        held: 0,
        last_epoch: 0,
        expires_at: Timestamp::NEVER,
        ttl: None,
    };
    let call = LeaseCall {
        reports: ENDED.map(claim).into(),
        requests: Vec::new(),
    };
    store.lease_limits(&call).unwrap();
    store
        .flush_cells(&[(ENDED[0], cell(5)), (ENDED[1], cell(2))])
        .unwrap();
    for _ in 0..2 {
        while store.fold(&ended()).unwrap() {}
        let stranded = store.read_ledger(None, Timestamp(0)).unwrap().stranded;
        let stranded = Vec::from_iter(stranded.iter().map(|it| (&*it.claim.node, it.amount)));
        assert_eq!(
            (stranded, used(&store)),
            (vec![("ended", 17)], vec![(TOTALS, 7)])
        );
        store.lease_limits(&call).unwrap();
    }
    assert_eq!(
        store.forget_leases("ended", Timestamp(0)).unwrap().released,
        1
    );
}

#[test]
fn a_large_load_has_sums_that_omit_linked_processes_and_are_never_stored() {
    let store = open(postgres::shared());
    let site = origin(4, cluster_core::site::SITE_BOOT);
    let reported = [(ENDED[0], cell(3)), (ENDED[1], cell(4)), (RUNNING, cell(5))];
    store.flush_cells(&reported).unwrap();
    store.flush_cells(&[(site, cell(20))]).unwrap();
    charge(&store, ENDED[1], 1, 6);
    while store.fold(&Folded::from_entries([ENDED[0]])).unwrap() {}
    let load = |max_cells| {
        let linked = [RUNNING].into();
        let cells = store.cells_or_sums(Timestamp(0), &LoadBound { max_cells, linked });
        let cells = cells.unwrap().into_iter();
        let cells = cells.filter(|(_, it)| it.counter != "folded");
        let mut used = Vec::from_iter(cells.map(|(of, it)| (of, it.amount)));
        used.sort();
        used
    };
    let stored = [(TOTALS, 3), (ENDED[1], 6), (RUNNING, 5), (site, 20)];
    assert_eq!(load(4), stored);
    assert_eq!(load(3), [(ENDED[1], 0), (site, 20), (SUMS, 9)]);
    store
        .flush_cells(&[(SUMS, cell(9)), marker(RUNNING)])
        .unwrap();
    assert_eq!(load(4), stored);
}
