//! The store suite with Postgres, and tests specific to Postgres.

mod fleet;
mod fold;
mod leases;
mod moving;
mod outage;
mod round_trips;
mod schema;
mod shared_database;
mod site_ledger;
mod system_tier;
mod tls;

use std::thread;

use cluster_core::lease_message::LeaseCall;
use cluster_core::message::WireCell;
use policy::Charge;

use super::*;
use crate::testing::postgres::{self, Postgres};
use crate::testing::{EXPIRY, amount, assert_exactly, change, charge, origin, record, within};
use crate::tests::suite::audit::old_rows_are_removed_and_the_rest_verifies;
use crate::tests::suite::store_suite;
use crate::{ClusterStore, EntityChangeNotifier, WindowSealRequest};

const ME: Origin = origin(9 << 70, 7);

#[track_caller]
fn until(what: &str, is_done: impl FnMut() -> bool) {
    within(std::time::Duration::from_secs(60), what, is_done);
}

fn config(server: &Postgres, database: &str) -> PostgresConfig {
    PostgresConfig::from_url(&server.url(database)).unwrap()
}

fn open(server: &Postgres) -> PostgresStore {
    PostgresStore::open(&config(server, &server.database())).unwrap()
}

store_suite!({
    || {
        let server = postgres::shared();
        let config = config(server, &server.database());
        [(); 2].map(|()| Arc::new(PostgresStore::open(&config).unwrap()) as Arc<dyn Store>)
    }
});

#[test]
fn many_callers_share_one_connection() {
    let server = postgres::shared();
    let database = server.database();
    let config = PostgresConfig {
        pool: 1,
        ..config(server, &database)
    };
    let store = &PostgresStore::open(&config).unwrap();
    thread::scope(|scope| {
        for caller in 0..8_u64 {
            scope.spawn(move || {
                for number in 0..20 {
                    let record = record(caller * 1_000 + number);
                    assert_eq!(store.record_usage(origin(1, caller), &[record]).unwrap(), 1);
                }
            });
        }
    });
    assert_eq!(store.usage_count().unwrap(), 160);
    assert_eq!(sessions(server, &database), "1");
}

/// Returns the number of connections of a database, with the name of each application.
fn sessions(server: &Postgres, database: &str) -> String {
    let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'tyr'
        AND datname = current_database()";
    server.admin(database, count)
}

/// Makes calls from more threads than there are connections. All must succeed.
fn crowd(store: &PostgresStore) {
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..20 {
                    store.usage_count().unwrap();
                }
            });
        }
    });
}

/// Nodes of a cluster count per origin, so cells are merged only without a cluster.
#[test]
fn each_counter_keeps_few_rows_however_many_processes_there_were() {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    for boot in 1..=9 {
        let batch = [record(boot)];
        store.record_usage(origin(1, 10 + boot), &batch).unwrap();
    }
    let rows = || server.admin(&database, "SELECT count(*), sum(amount) FROM counter_cells");
    let merge = || store.merge_cells(origin(1, 19), &CellCursor::default());
    store
        .heartbeat(origin(2, 1), "n2", "eu", None, b"")
        .unwrap();
    assert_eq!(merge().unwrap(), None);
    assert_eq!(rows(), "18|54");
    server.admin(&database, "DELETE FROM node_heartbeat");
    assert_eq!(merge().unwrap(), None);
    assert_eq!(rows(), "4|54");
    assert_exactly(&store, 1..=9);
}

#[test]
fn old_rows_are_removed() {
    old_rows_are_removed_and_the_rest_verifies(&open(postgres::shared()));
}

#[test]
fn a_refused_removal_releases_its_lock_before_it_returns() {
    let server = postgres::shared();
    let config = config(server, &server.database());
    let stores = [(); 2].map(|()| PostgresStore::open(&config).unwrap());
    let key = AuditKey::from_secret("k1", b"a secret of the audit log");
    for name in ["a", "b", "c"] {
        stores[0].record_change(&change(name), &key).unwrap();
    }
    // A call that finds the lock taken returns zero instead.
    for store in stores.iter().cycle().take(200) {
        let refused = store.purge_audit(Duration::ZERO, &AuditKey::keyless(), None);
        assert!(
            matches!(refused, Err(StoreError::AuditKeyMissing { .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn thirty_two_listening_nodes_fit_the_default_connections_of_postgres() {
    let server = postgres::shared();
    let database = server.database();
    let config = PostgresConfig {
        pool: PostgresConfig::from_url("postgres://tyr@db/tyr")
            .unwrap()
            .pool,
        ..config(server, &database)
    };
    let store = PostgresStore::open(&config).unwrap();
    fleet::counted(&store);
    crowd(&store);
    // Postgres reserves 3 of its 100 connections for superusers.
    let connections: usize = sessions(server, &database).parse().unwrap();
    assert!(32 * connections <= 97, "{connections}");
    // Listening takes none of them away from calls.
    let all_connected = std::sync::Barrier::new(config.pool);
    thread::scope(|scope| {
        for _ in 0..config.pool {
            scope.spawn(|| {
                let wait = async |_: &mut Client| Ok(all_connected.wait().is_leader());
                store.call("test", wait).unwrap();
            });
        }
    });
}

#[test]
fn a_server_without_room_for_another_connection_is_not_away() {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let limit = format!("ALTER DATABASE {database} CONNECTION LIMIT 1");
    server.admin("postgres", &limit);
    crowd(&store);
    assert_eq!(store.outage(), None);
}

#[test]
fn a_lost_prepared_statement_is_said_to_be_a_poolers_doing() {
    let store = open(postgres::shared());
    let lost = store.call("test", async |client| {
        Ok(client.batch_execute("EXECUTE s1").await?)
    });
    let error = lost.unwrap_err();
    assert!(
        matches!(error, StoreError::TransactionPooler { .. }),
        "{error}"
    );
}

#[test]
fn a_call_from_a_thread_of_another_runtime_works() {
    let store = open(postgres::shared());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(async {
        assert_eq!(store.record_usage(ME, &[record(1)]).unwrap(), 1);
        drop(store);
    });
}

#[test]
fn no_text_of_a_client_can_fail_a_batch() {
    let store = open(postgres::shared());
    let mut odd = record(1);
    odd.model_requested = "a\0b".to_owned();
    odd.team = Some("\0".to_owned());
    let long = "user/".repeat(2_000);
    odd.charges = vec![charge(&long, 1, 4), charge("a\0b", 1, 2)];
    assert_eq!(
        store.record_usage(ME, &[odd.clone(), odd.clone()]).unwrap(),
        1
    );
    let kept = store.usage(&odd.request_id).unwrap().unwrap();
    assert_eq!(kept.model_requested, "a\u{fffd}b");
    assert_eq!(kept.charges, odd.charges);
    let cells = store.load_cells(Timestamp(0)).unwrap().cells();
    assert_eq!(amount(&cells, "a\u{fffd}b"), 2);
    assert_eq!(cells.iter().map(|cell| cell.amount).sum::<u64>(), 6);
}

#[test]
fn a_batch_that_fails_leaves_nothing() {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    let trip = "CREATE FUNCTION trip() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN RAISE 'tripped'; END $$;
        CREATE TRIGGER trip BEFORE INSERT ON counter_cells FOR EACH ROW
            WHEN (new.counter = 'trip') EXECUTE FUNCTION trip();";
    server.admin(&database, trip);
    let charges: Vec<Charge> = vec![charge("trip", 1, 1)];
    let batch = [
        record(1),
        crate::record::UsageRecord {
            charges,
            ..record(2)
        },
    ];
    let refused = store.record_usage(ME, &batch).unwrap_err().to_string();
    assert_eq!(refused, "cannot store usage records: tripped (P0001)");
    assert_exactly(&store, []);
    assert_eq!(store.record_usage(ME, &batch[..1]).unwrap(), 1);
    assert_exactly(&store, [1]);
}

/// The number of cells must not make a statement exceed its timeout.
#[test]
fn more_cells_than_one_statement_removes_expire() {
    let store = open(postgres::shared());
    let charges: Vec<Charge> = (0..10_500).map(|epoch| charge("a", epoch, 1)).collect();
    let many = UsageRecord {
        charges,
        ..record(1)
    };
    store.record_usage(ME, &[many]).unwrap();
    assert_eq!(store.expire_cells(Timestamp(1)).unwrap(), 0);
    assert_eq!(store.expire_cells(EXPIRY).unwrap(), 10_500);
    assert_eq!(store.load_cells(Timestamp(0)).unwrap().cells(), []);
}

#[test]
fn writers_of_shared_cells_and_their_removal_never_wait_in_a_circle() {
    let stores = {
        let server = postgres::shared();
        let config = config(server, &server.database());
        [(); 3].map(|()| PostgresStore::open(&config).unwrap())
    };
    let [first, second, third] = &stores;
    thread::scope(|scope| {
        for (writer, store) in (0..).zip([first, second]) {
            scope.spawn(move || {
                for turn in 0..40_u64 {
                    // The same cells of the same boot, in opposite orders.
                    let mut charges: Vec<Charge> = (0..50)
                        .map(|cell| charge(&format!("c{cell}"), 1, 1))
                        .collect();
                    if writer == 1 {
                        charges.reverse();
                    }
                    let number = writer * 1_000 + turn;
                    let record = UsageRecord {
                        charges,
                        ..record(number)
                    };
                    store.record_usage(ME, &[record]).unwrap();
                }
            });
        }
        scope.spawn(|| {
            for _ in 0..40 {
                third.expire_cells(Timestamp(1)).unwrap();
                third.expire_cells(EXPIRY).unwrap();
            }
        });
    });
    assert_eq!(first.usage_count().unwrap(), 80);
}
