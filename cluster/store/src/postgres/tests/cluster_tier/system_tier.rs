//! How long the store takes to notify and to fail.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::fleet::{counted, put};
use super::*;

#[track_caller]
fn assert_takes_less(seconds: u64, call: impl FnOnce()) {
    let begun = Instant::now();
    call();
    let took = begun.elapsed();
    assert!(took < Duration::from_secs(seconds), "{took:?}");
}

#[test]
fn notifications_and_errors_arrive_in_time() {
    let mut server = Postgres::start(None);
    let database = server.database();
    let config = config(&server, &database);
    let [writer, listener] = [(); 2].map(|()| PostgresStore::open(&config).unwrap());
    let heard = counted(&listener);
    until("it listens", || heard.load(Ordering::SeqCst) == 1);
    assert_takes_less(5, || {
        put(&writer, "team");
        until("it is notified", || heard.load(Ordering::SeqCst) == 2);
    });

    let hang = "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(60); END';
        CREATE TRIGGER hang BEFORE INSERT ON usage_record EXECUTE FUNCTION hang()";
    server.admin(&database, hang);
    assert_takes_less(8, || {
        writer.record_usage(ME, &[record(1)]).unwrap_err();
    });

    server.stop();
    assert_takes_less(6, || {
        PostgresStore::open(&config).unwrap_err();
    });
}
