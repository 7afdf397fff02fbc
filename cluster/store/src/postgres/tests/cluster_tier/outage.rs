//! Outages of the database.

use std::sync::Mutex;
use std::time::Instant;

use super::*;

/// Repeats a call until it succeeds, like the thread that stores usage. Returns the number of
/// failures.
fn insist<T>(call: impl Fn() -> Result<T, StoreError>) -> u32 {
    let mut failures = 0;
    until("the call succeeds", || {
        let has_failed = call().is_err();
        failures += u32::from(has_failed);
        !has_failed
    });
    failures
}

/// Waits until calls fail with this text. Returns the whole error.
fn refusal(store: &PostgresStore, text: &str) -> String {
    let mut error = String::new();
    until(text, || {
        error = store.usage_count().unwrap_err().to_string();
        error.contains(text)
    });
    error
}

#[test]
fn writes_go_on_after_stops_and_crashes_and_count_once() {
    let mut server = Postgres::start(None);
    let config = config(&server, &server.database());
    let store = &PostgresStore::open(&config).unwrap();
    let total = Mutex::new(0);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut failures = 0;
            // Batches overlap, as after a lost response.
            for number in 0..400_u64 {
                let batch = [record(number), record(number + 1)];
                failures += insist(|| store.record_usage(ME, &batch));
                *total.lock().unwrap() = number;
            }
            failures
        });
        for (after, crash) in [(20, false), (100, true), (200, false)] {
            until("writes go on", || *total.lock().unwrap() >= after);
            if crash {
                server.crash()
            } else {
                server.stop()
            }
            let away = |error: &StoreError| matches!(error, StoreError::Unavailable { .. });
            until("the outage is noticed", || {
                store.usage_count().is_err_and(|error| away(&error))
            });
            server.resume();
        }
        assert!(writer.join().unwrap() > 0, "some writes met the outage");
    });
    assert_exactly(store, 0..=400);
}

/// In simulated time. The settings are read for each connection, which counts the attempts.
#[tokio::test(start_paused = true)]
async fn in_an_outage_calls_fail_at_once_and_one_task_reconnects_twice_a_second() {
    let (attempted, mut attempts) = tokio::sync::mpsc::channel(16);
    let empty = tempfile::tempdir().unwrap();
    let mut config =
        PostgresConfig::from_url("postgres://tyr@localhost/tyr?sslmode=disable").unwrap();
    // A Unix socket that does not exist fails without any wait.
    config.hosts = vec![empty.path().display().to_string()];
    let same = config.clone();
    config.source = Some(ConfigSource::new(move || {
        attempted.try_send(()).unwrap();
        Ok(same.clone())
    }));
    let pool = Arc::new(link::PostgresPool::new(&config).unwrap());
    tokio::spawn(Arc::clone(&pool).reconnect_loop());
    let lost = tokio::time::Instant::now();
    for _ in 0..10 {
        let refused = pool
            .run(CALL_TIMEOUT, "count", usage::count)
            .await
            .unwrap_err();
        assert!(matches!(refused, StoreError::Unavailable { .. }));
    }
    for due in [0, 500, 1_000, 1_500, 2_000] {
        attempts.recv().await.unwrap();
        assert_eq!(lost.elapsed().as_millis(), due);
    }
}

#[test]
fn a_password_that_changes_while_it_runs_is_read_again() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, postgres::PASSWORD).unwrap();
    let (path, first) = (file.clone(), config(&server, &database));
    let config = PostgresConfig {
        source: Some(ConfigSource::new(move || {
            let password = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
            Ok(PostgresConfig {
                password: Some(password),
                ..first.clone()
            })
        })),
        ..config(&server, &database)
    };
    let store = PostgresStore::open(&config).unwrap();

    server.set_password("second password");
    server.stop();
    store.usage_count().unwrap_err();
    server.resume();
    let refused = refusal(&store, "password authentication failed");
    assert!(!refused.contains("first password"), "{refused}");
    std::fs::remove_file(&file).unwrap();
    let unread = refusal(&store, "cannot read the settings");
    assert!(unread.contains("No such file"), "{unread}");
    std::fs::write(&file, "second password").unwrap();
    insist(|| store.usage_count());
    let shown = format!("{store:?} {config:?}");
    assert!(
        !shown.contains("password:") || !shown.contains("second"),
        "{shown}"
    );
}

#[test]
fn a_start_without_the_database_fails_or_waits_as_asked() {
    let mut server = Postgres::start(None);
    let config = config(&server, &server.database());
    server.stop();
    let refused = PostgresStore::open(&config).unwrap_err();
    assert!(
        matches!(refused, StoreError::Unavailable { .. }),
        "{refused}"
    );
    assert!(
        refused.to_string().contains("onnection refused"),
        "{refused}"
    );

    let store = PostgresStore::open_or_wait(&config).unwrap();
    assert!(store.outage().is_some());
    store.record_usage(ME, &[record(1)]).unwrap_err();
    server.resume();
    // The schema is migrated once the database is reachable.
    insist(|| store.record_usage(ME, &[record(1)]));
    assert_exactly(&store, [1]);
}

#[test]
fn what_hangs_fails_in_time_and_its_connection_is_not_used_again() {
    let server = postgres::shared();
    let database = server.database();
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    store.record_usage(ME, &[record(1)]).unwrap();
    let hold = "BEGIN; LOCK TABLE usage_record;
        DO 'BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN END'; COMMIT";
    thread::scope(|scope| {
        let holder = scope.spawn(|| server.admin(&database, hold));
        let held = "SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock'
            AND relation = 'usage_record'::regclass AND granted";
        while server.admin(&database, held) == "0" {}
        let asked = Instant::now();
        let refused = store.record_usage(ME, &[record(2)]).unwrap_err();
        let took = asked.elapsed();
        let text = refused.to_string();
        assert!(text.contains("statement timeout"), "{text}");
        assert!(took.as_secs() >= 4, "{took:?}");
        assert!(store.outage().is_none(), "a slow statement is no outage");
        server.admin(
            &database,
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
            WHERE wait_event = 'PgSleep' AND datname = current_database()",
        );
        holder.join().unwrap();
    });
    assert_eq!(store.record_usage(ME, &[record(2)]).unwrap(), 1);
    assert_exactly(&store, [1, 2]);
}
