//! A node as a member of a cluster, with and without its store.

use std::time::Duration;

use cluster_core::ClusterEvent;
use cluster_store::UsageRecord;
use cluster_store::testing::charge;
use policy::{CounterId, CounterTable};

use super::*;
use crate::driver::RecvError;
use crate::node::startup::LocalCells;
use crate::testing::cluster_config;
use crate::testing::ports::free;
use crate::testing::postgres::{self, Postgres};

fn member(dir: &Path, server: &Postgres, database: &str) -> NodeConfig {
    let postgres = PostgresConfig::from_url(&server.url(database)).unwrap();
    NodeConfig {
        store: StoreConfig::Postgres(Box::new(postgres)),
        cluster: Some(cluster_config("one", free(), free())),
        counters: Arc::new(CounterTable::tracking()),
        ..config(dir)
    }
}

const NOW: Timestamp = Timestamp(1_764_000_000_000);

/// A daily budget.
fn budget() -> CounterId {
    "virtual_key/demo/usd/1d/calendar".parse().unwrap()
}

/// Records a request that cost `amount` of the budget.
fn settle(node: &Node, number: u64, amount: u64) {
    let id = budget();
    let mut used = charge(&id.to_string(), id.epoch(NOW), amount);
    used.expires_at = id.expires_at(id.epoch(NOW)).unwrap();
    node.recorder().record(UsageRecord {
        charges: vec![used],
        ..record(number)
    });
    node.recorder().flush().unwrap();
}

#[test]
fn one_file_is_no_store_for_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let refused = NodeConfig {
        cluster: Some(cluster_config("one", free(), free())),
        ..config(dir.path())
    };
    let refused = start(refused, clock(1)).unwrap_err();
    assert!(
        matches!(refused, StartError::ClusterNeedsPostgres),
        "{refused}"
    );
    assert!(!dir.path().join("data").exists(), "nothing was touched");
}

#[test]
fn what_a_member_did_before_counts_as_an_origin_and_not_as_its_own() {
    let server = postgres::shared();
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let node = start(member(dir.path(), server, &database), clock(1_000)).unwrap();
    record_and_store(&node, 1..=4);
    let first = Origin {
        node: node.node_key(),
        boot: node.boot(),
    };
    assert!(node.cluster().is_some());
    node.stop();

    let node = start(member(dir.path(), server, &database), clock(2_000)).unwrap();
    assert_eq!(node.cells(), []);
    record_and_store(&node, 5..=6);
    let cells = node.store.cells_by_origin(Timestamp(0)).unwrap();
    let of = |origin| {
        let own = cells.iter().filter(|(of, _)| *of == origin);
        let own: Vec<Cell> = own.map(|(_, cell)| cell.clone()).collect();
        amount(&own, "requests")
    };
    assert_eq!(
        (
            of(first),
            of(Origin {
                boot: 2_000,
                ..first
            })
        ),
        (4, 2)
    );
    assert!(!node.degraded() && node.take_recovered().is_none());
    node.stop();
}

#[test]
fn usage_files_of_earlier_boots_are_booked_under_their_own() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let node = start(member(dir.path(), &server, &database), clock(1_000)).unwrap();
    record_and_store(&node, 1..=2);
    server.stop();
    for number in 3..=5 {
        node.recorder().record(record(number));
    }
    until("the records are written", || {
        node.status().snapshot().records_written >= 5
    });
    let me = node.node_key();
    node.stop();

    // Without the store, then with it.
    let node = start(member(dir.path(), &server, &database), clock(2_000)).unwrap();
    assert!(node.degraded() && node.cells().is_empty());
    node.recorder().record(record(6));
    server.resume();
    until("the store is back", || !node.degraded());
    assert_eq!(
        node.take_recovered(),
        None,
        "the cluster has it from the store"
    );
    node.recorder().flush().unwrap();
    let cells = node.store.cells_by_origin(Timestamp(0)).unwrap();
    let mut found: Vec<_> = cells
        .iter()
        .filter(|(_, cell)| cell.counter == "requests")
        .map(|(of, cell)| (of.node, of.boot, cell.amount))
        .collect();
    found.sort_unstable();
    assert_eq!(found, [(me, 1_000, 5), (me, 2_000, 1)]);
    assert_exactly(&*node.store, 1..=6);
    node.stop();

    // The local copy has cells per origin, too.
    let log = crate::counter_log::CounterLog::new(&dir.path().join("data"));
    let contents = log.load().unwrap();
    assert!(!contents.is_mixed());
    let mut kept: Vec<_> = contents
        .by_origin(Timestamp(0))
        .into_iter()
        .filter(|(_, cell)| cell.counter == "requests")
        .map(|(of, cell)| (of.node, of.boot, cell.amount))
        .collect();
    kept.sort_unstable();
    assert_eq!(kept, found);
}

#[test]
fn a_member_without_its_copy_starts_while_postgres_is_full_and_writes_an_exact_one() {
    let (server, dir) = (postgres::shared(), tempfile::tempdir().unwrap());
    let (database, data) = (server.database(), dir.path().join("data"));
    let node = start(member(dir.path(), server, &database), clock(1_000)).unwrap();
    server.admin(&database, FILL_DISK);
    node.recorder().record(record(1));
    node.stop();
    // As after a full disk.
    std::fs::remove_file(data.join("cells.log")).unwrap();

    let node = start(member(dir.path(), server, &database), clock(2_000)).unwrap();
    assert!(node.degraded());
    // The total reaches the store before its records, and before the copy is written.
    let charge = record(2).charges.remove(0);
    let total = cluster_core::message::WireCell {
        counter: charge.counter.clone(),
        epoch: charge.epoch,
        ver: 0,
        used: charge.amount,
        held: 0,
        expires_at: charge.expires_at,
    };
    let me = Origin {
        node: node.node_key(),
        boot: node.boot(),
    };
    node.store.flush_cells(&[(me, total)]).unwrap();
    server.admin(&database, FREE_DISK);
    until("it has caught up", || !node.degraded());
    record_and_store(&node, 2..=2);
    assert_exactly(&*node.store, 1..=2);
    node.stop();

    let copy = crate::counter_log::CounterLog::new(&data).load().unwrap();
    let cells = cluster_store::sums(&copy.by_origin(Timestamp(0)));
    assert_eq!((amount(&cells, "requests"), amount(&cells, "usd")), (2, 3));
}

#[test]
fn a_copy_that_does_not_tell_origins_apart_is_nothing_to_join_a_cluster_with() {
    let contents = |of| {
        let dir = tempfile::tempdir().unwrap();
        let log = crate::counter_log::CounterLog::new(dir.path());
        log.replace(&[], &[]);
        log.append(of, None, [&[charge("a", 1, 3)][..]]);
        log.load().unwrap()
    };
    let known =
        InitialCells::from_local_copy(contents(origin(5, 1)), Timestamp(0)).take_local_cells();
    assert_eq!(known.cells().unwrap()[0].0, origin(5, 1));
    let mut mixed = InitialCells::from_local_copy(contents(origin(0, 0)), Timestamp(0));
    assert_eq!(amount(&mixed.cells, "a"), 3, "enough for a node alone");
    assert!(matches!(mixed.take_local_cells(), LocalCells::Nothing));
}

#[test]
fn a_member_hears_of_what_others_write_and_revocations_reach_the_store() {
    let server = postgres::shared();
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let node = start(member(dir.path(), server, &database), clock(1_000)).unwrap();
    let handle = node.cluster().unwrap();
    let incoming = handle.incoming().unwrap();
    let postgres = PostgresConfig::from_url(&server.url(&database)).unwrap();
    let store = StoreConfig::Postgres(Box::new(postgres));
    let other = open_store(&store).unwrap();
    let key = AuditKey::keyless();
    let made = other
        .write(&put("theirs"), &change("theirs"), &key)
        .unwrap();
    // The first event may be from the listener's own start, before the write.
    let log = node.entities();
    let mut told = Vec::new();
    while told.is_empty() {
        match incoming.recv_timeout(Duration::from_secs(30)) {
            Ok(ClusterEvent::EntitiesChanged) => told = log.poll().unwrap(),
            Ok(other) => panic!("{other:?}"),
            Err(RecvError::Timeout | RecvError::Closed) => panic!("no word of it"),
        }
    }
    assert_eq!(told, made);
    assert_eq!(log.revision(), made[0].revision);

    // Received from a peer: on disk at once, and in the store later.
    assert!(log.adopt_revocation("00ff", &change("key")));
    until("the revocation is stored", || {
        log.waiting_revocations() == 0
    });
    let names: Vec<String> = other
        .entities()
        .unwrap()
        .into_iter()
        .map(|e| e.name)
        .collect();
    assert_eq!(names, ["theirs", "00ff"]);
    node.stop();
}

/// Two members on one database that are each other's seeds and ran before with equal boots.
#[test]
fn two_members_count_each_others_and_their_own_earlier_usage_once() {
    let server = postgres::shared();
    let database = server.database();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut configs = dirs
        .each_ref()
        .map(|dir| member(dir.path(), server, &database));
    let peers = configs.each_ref().map(|config| {
        let cluster = config.cluster.as_ref().unwrap();
        cluster.gossip_advertise.to_string()
    });
    for (config, name) in configs.iter_mut().zip(["one", "two"]) {
        let cluster = config.cluster.as_mut().unwrap();
        cluster.node_id = name.to_owned();
        cluster.peers = peers.to_vec();
    }
    // A daily budget, used in an earlier boot without a cluster.
    let (id, now) = (budget(), NOW);
    for (number, config) in (1..).zip(&configs) {
        let alone = NodeConfig {
            cluster: None,
            ..config.clone()
        };
        let node = start(alone, clock(now.0 - 9)).unwrap();
        settle(&node, number, number * 10);
        node.stop();
    }
    let tables = configs
        .each_ref()
        .map(|config| Arc::clone(&config.counters));
    let counts = configs
        .each_ref()
        .map(|config| config.counters.counter(&id));
    let nodes = configs.map(|config| start(config, clock(now.0)).unwrap());
    let handles = nodes.each_ref().map(|node| node.cluster().unwrap());
    until("both are caught up", || {
        handles.iter().all(ClusterHandle::is_caught_up)
    });
    let totals = || counts.each_ref().map(|count| count.total(now));
    until("both count what was used", || totals() == [30, 30]);
    // Each counts its own usage, which reaches the other node and the store.
    for (table, amount) in tables.iter().zip([1, 2]) {
        table.restore(&[Cell {
            counter: id.to_string(),
            epoch: id.epoch(now),
            amount,
            expires_at: id.expires_at(id.epoch(now)).unwrap(),
        }]);
    }
    until("both count all", || totals() == [33, 33]);
    let kept = || {
        let cells = nodes[0].store.cells_by_origin(Timestamp(0)).unwrap();
        let of_budget = cells
            .iter()
            .filter(|(_, cell)| cell.counter == id.to_string());
        let mut amounts: Vec<u64> = of_budget.map(|(_, cell)| cell.amount).collect();
        amounts.sort_unstable();
        amounts
    };
    until("the store has it", || kept() == [1, 2, 10, 20]);

    let written = nodes[0].entities().write(&put("a"), &change("a")).unwrap();
    handles[0].announce(written.clone());
    until("the other has it", || {
        nodes[1].entities().poll().is_ok_and(|page| page == written)
    });
    for node in nodes {
        node.stop();
    }
}

/// The old process drains while the new one serves. Its late usage counts in the new one.
#[test]
fn a_successor_in_a_cluster_counts_what_the_old_process_settles() {
    let server = postgres::shared();
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let config = member(dir.path(), server, &database);
    let (id, now) = (budget(), NOW);
    let old = start(config.clone(), clock(now.0)).unwrap();
    settle(&old, 1, 10);
    let counters = Arc::new(CounterTable::tracking());
    let count = counters.counter(&id);
    let successor = NodeConfig {
        take_over: true,
        counters,
        ..config
    };
    let mut new = start(successor, clock(now.0)).unwrap();
    assert!(new.predecessor().is_none() && new.cells().is_empty());
    assert_eq!(old.boot() + 1, new.boot());
    old.cluster().unwrap().leave();
    until("what was settled before counts", || count.total(now) == 10);
    settle(&old, 2, 5);
    until("what it settles counts", || count.total(now) == 15);
    settle(&old, 3, 7);
    old.stop();
    until("all that it settled counts", || count.total(now) == 22);
    until("it has gone", || !new.status().taking_over());
    assert_eq!(count.own_total(now), 0);
    new.stop();
}

#[test]
fn without_the_store_a_member_counts_what_it_kept() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let start_at = |server: &Postgres, later: u64| {
        let config = member(dir.path(), server, &database);
        let count = config.counters.counter(&budget());
        (start(config, clock(NOW.0 + later)).unwrap(), count)
    };
    let (node, _) = start_at(&server, 0);
    settle(&node, 1, 10);
    node.stop();
    server.stop();
    let (node, count) = start_at(&server, 1);
    assert!(node.degraded());
    until("what it kept counts", || count.total(NOW) == 10);
    node.stop();
    server.resume();
    let (node, count) = start_at(&server, 2);
    until("what the store has counts", || count.total(NOW) == 10);
    node.stop();
}

#[test]
fn a_member_without_an_earlier_run_starts_while_the_store_is_away_and_is_not_ready() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    server.stop();
    // Twice, because the first start leaves no data that counts as an earlier run.
    for boot in [1_000, 2_000] {
        let node = start(member(dir.path(), &server, &database), clock(boot)).unwrap();
        let handle = node.cluster().unwrap();
        assert!(node.degraded());
        // Longer than a node with local copies waits.
        let served = handle.wait_view(Duration::from_secs(11), |view| view.caught_up);
        assert!(!served, "{:?}", handle.view());
        if boot == 2_000 {
            server.resume();
            // The store provides the counters; the gateway polls the entities.
            until("the node is ready", || {
                if node.entities().poll().is_ok() {
                    handle.applied(node.entities().revision());
                }
                handle.is_caught_up()
            });
        }
        node.stop();
    }
}

#[test]
fn the_store_has_the_times_of_its_clock_and_its_newest_record() {
    const FAR: Timestamp = Timestamp(9_000_000_000_000);
    let server = postgres::shared();
    let (database, dir) = (server.database(), tempfile::tempdir().unwrap());
    let node = start(member(dir.path(), server, &database), clock(NOW.0)).unwrap();
    let time = || node.store.server_time().unwrap().unwrap();
    assert!((NOW..FAR).contains(&time().clock));
    assert_eq!(time().newest_record, None);
    let mut late = record(1);
    late.started_at = FAR;
    node.recorder().record(late);
    until("the record is stored", || time().newest_record == Some(FAR));
    node.stop();
}

#[test]
fn a_store_whose_clock_is_far_ahead_keeps_its_records() {
    let server = postgres::shared();
    let (database, dir) = (server.database(), tempfile::tempdir().unwrap());
    for (is_ahead, left) in [(true, 1), (false, 0)] {
        let node = start(member(dir.path(), server, &database), clock(NOW.0)).unwrap();
        let retention = Retention {
            usage: Some(Duration::from_secs(24 * 3_600)),
            ..Retention::default()
        };
        settle(&node, 1, 5);
        let theirs = node.store.server_time().unwrap().unwrap().clock;
        node.recorder().flush().unwrap();
        let mut purger = Purger::new(Arc::clone(&node.store), node.entities(), node.status());
        let pass = purger.pass(&retention, if is_ahead { NOW } else { theirs });
        tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(pass)
            .unwrap();
        let lag = node.status().snapshot().retention_lag_seconds;
        assert_eq!(
            lag[cluster_store::RetainedData::Usage as usize] > 0,
            is_ahead
        );
        assert_eq!(node.store.usage_count().unwrap(), left);
        node.stop();
    }
}
