//! Migrations by concurrent nodes, and the errors of a start.

use super::*;
use crate::postgres::schema::KNOWN;

#[test]
fn many_nodes_that_start_at_once_migrate_once() {
    let server = postgres::shared();
    let database = server.database();
    let config = config(server, &database);
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| PostgresStore::open(&config).unwrap());
        }
    });
    let rows = server.admin(
        &database,
        "SELECT version, works_with FROM tyr_schema ORDER BY 1",
    );
    let expected = Vec::from_iter((1..=KNOWN).map(|version| format!("{version}|1")));
    assert_eq!(rows, expected.join("\n"));
    PostgresStore::open(&config).unwrap();
    let count = server.admin(&database, "SELECT count(*) FROM tyr_schema");
    assert_eq!(count, KNOWN.to_string());
}

#[test]
fn a_database_that_is_not_utf8_is_refused_with_the_statement_for_another() {
    let server = postgres::shared();
    let own = |encoding: &str, name: &str| {
        let create = format!(
            "CREATE DATABASE \"{name}\" OWNER tyr ENCODING '{encoding}' LC_COLLATE 'C' \
             LC_CTYPE 'C' TEMPLATE template0"
        );
        server.admin("postgres", &create);
        config(server, name)
    };
    for (encoding, name) in [("LATIN1", "Old-Latin"), ("SQL_ASCII", "old_ascii")] {
        let refused = PostgresStore::open(&own(encoding, name)).unwrap_err();
        let StoreError::NotUtf8 { found, create } = refused else {
            panic!("{refused}");
        };
        assert_eq!(found, encoding);
        server.admin("postgres", &create);
        let store = PostgresStore::open(&config(server, &format!("{name}_utf8"))).unwrap();
        let japanese = UsageRecord {
            user: Some("名前".to_owned()),
            ..record(1)
        };
        assert_eq!(store.record_usage(ME, &[japanese]).unwrap(), 1);
    }
    // A store of an earlier version in such a database stays usable.
    let ascii = config(server, "old_ascii");
    let versions =
        "CREATE TABLE tyr_schema (version BIGINT PRIMARY KEY, works_with BIGINT NOT NULL,
        applied_at TIMESTAMPTZ DEFAULT now())";
    let first = include_str!("../../../migrations/postgres/0001_usage_and_cells.sql");
    let note = "INSERT INTO tyr_schema (version, works_with) VALUES (1, 1)";
    let own = "GRANT ALL ON SCHEMA public TO tyr; SET ROLE tyr";
    server.admin("old_ascii", &format!("{own}; {versions}; {first}; {note}"));
    PostgresStore::open(&ascii).unwrap();
}

#[test]
fn a_node_that_may_not_migrate_says_what_is_missing() {
    let server = postgres::shared();
    let database = server.database();
    let careful = PostgresConfig {
        migrate: false,
        ..config(server, &database)
    };
    let refused = PostgresStore::open(&careful).unwrap_err();
    let expected = format!(
        "the store has schema version 0, but this version of Tyr needs {KNOWN}, and \
         `store.migrate` is false: run `tyr migrate`"
    );
    assert_eq!(refused.to_string(), expected);
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(server.admin(&database, tables), "0");

    PostgresStore::open(&config(server, &database)).unwrap();
    let store = PostgresStore::open(&careful).unwrap();
    assert_eq!(store.record_usage(ME, &[record(1)]).unwrap(), 1);

    server.admin(
        &database,
        &format!("DELETE FROM tyr_schema WHERE version = {KNOWN}"),
    );
    let refused = PostgresStore::open(&careful).unwrap_err();
    assert!(matches!(
        refused,
        StoreError::SchemaTooOld { found, known: KNOWN } if found == KNOWN - 1
    ));
}

#[test]
fn a_newer_schema_is_accepted_if_it_says_so() {
    let server = postgres::shared();
    let database = server.database();
    let config = config(server, &database);
    PostgresStore::open(&config).unwrap();
    let newer = |version: i64, works_with: i64| {
        let row = format!(
            "INSERT INTO tyr_schema (version, works_with) VALUES ({version}, {works_with})"
        );
        server.admin(&database, &row);
    };
    newer(KNOWN + 1, KNOWN);
    server.admin(
        &database,
        "ALTER TABLE usage_record ADD COLUMN later TEXT DEFAULT 'x'",
    );
    let store = PostgresStore::open(&config).unwrap();
    assert_eq!(store.record_usage(ME, &[record(1)]).unwrap(), 1);
    assert_exactly(&store, [1]);

    newer(KNOWN + 2, KNOWN + 1);
    let refused = PostgresStore::open(&config).unwrap_err();
    assert!(matches!(
        refused,
        StoreError::SchemaTooNew { found, known: KNOWN } if found == KNOWN + 2
    ));
    let message = format!(
        "the store has schema version {}, but this version of Tyr supports at most {KNOWN}: \
         run a newer version",
        KNOWN + 2
    );
    assert_eq!(refused.to_string(), message);
}

#[test]
fn a_migration_that_fails_leaves_nothing_of_itself() {
    let server = postgres::shared();
    let database = server.database();
    // Makes the second migration fail.
    let refuse = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF to_regclass('audit_log') IS NOT NULL THEN RAISE 'not allowed'; END IF;
        END $$;
        CREATE EVENT TRIGGER refuse ON ddl_command_end EXECUTE FUNCTION refuse()";
    server.admin(&database, refuse);
    let config = config(server, &database);
    let refused = PostgresStore::open(&config).unwrap_err().to_string();
    assert_eq!(refused, "cannot migrate the schema: not allowed (P0001)");
    let done = server.admin(&database, "SELECT version FROM tyr_schema");
    let left = "SELECT to_regclass('entity') IS NULL";
    assert_eq!((&*done, &*server.admin(&database, left)), ("1", "t"));
    server.admin(&database, "DROP EVENT TRIGGER refuse");
    PostgresStore::open(&config).unwrap();
}

/// What a version without reports has stored is in the reports, also if there is much of it.
#[test]
fn records_of_earlier_versions_are_summarised() {
    let server = postgres::shared();
    let database = server.database();
    let config = config(server, &database);
    let store = PostgresStore::open(&config).unwrap();
    // As after the migration of a large table: only its newest records are in the sums.
    let batch: Vec<UsageRecord> = (1..=50).map(record).collect();
    store.record_usage(ME, &batch).unwrap();
    server.admin(
        &database,
        &format!(
            "TRUNCATE usage_summary, usage_rollup;
            UPDATE usage_coverage SET rollups_from_ms = (SELECT max(started_at_ms) + 1 FROM usage_record);
            INSERT INTO usage_summary_backlog VALUES ('{}', (SELECT max(seq) FROM usage_record))",
            record(41).request_id
        ),
    );
    // Late records with smaller ids are not added again.
    store
        .record_usage(
            ME,
            &[UsageRecord {
                request_id: "0".to_owned(),
                ..record(7)
            }],
        )
        .unwrap();
    let query = crate::tests::suite::summary::all(&[]);
    let known = store.summarise(&query).unwrap();
    assert!(known.is_incomplete);
    assert_eq!(known.total.requests, 1);
    while store.maintain_summary().unwrap() {}
    let all = store.summarise(&query).unwrap();
    assert!(!all.is_incomplete);
    assert_eq!(
        (all.total.requests, all.total.cost_nano_usd),
        (41, (1..=40).sum::<u64>() + 7)
    );
}

/// Nodes of 0.5 do not know the table.
#[test]
fn an_erasure_by_an_earlier_version_reaches_the_rollups() {
    let (server, database) = (postgres::shared(), postgres::shared().database());
    let store = PostgresStore::open(&config(server, &database)).unwrap();
    store.record_usage(ME, &[record(1), record(2)]).unwrap();
    server.admin(
        &database,
        "UPDATE usage_summary SET user_name = 'nobody' WHERE user_name = 'ada'",
    );
    let users = "SELECT DISTINCT user_name FROM usage_rollup WHERE user_name <> ''";
    assert_eq!(server.admin(&database, users), "nobody");
}

/// Logical replication refuses to change the rows of other tables.
#[test]
fn every_table_has_a_primary_key() {
    let (server, database) = (postgres::shared(), postgres::shared().database());
    PostgresStore::open(&config(server, &database)).unwrap();
    let without = "SELECT coalesce(string_agg(relname, ' '), 'none') FROM pg_class
        WHERE relkind = 'r' AND relnamespace = current_schema()::regnamespace
            AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)";
    assert_eq!(server.admin(&database, without).trim(), "none");
}

#[test]
fn nodes_build_a_missing_or_broken_index_of_sessions() {
    let server = postgres::shared();
    let database = server.database();
    let stores = [(); 2].map(|()| PostgresStore::open(&config(server, &database)).unwrap());
    let index = "indexrelid = to_regclass('usage_record_by_session')";
    let is_valid = || {
        server.admin(
            &database,
            &format!("SELECT indisvalid FROM pg_index WHERE {index}"),
        ) == "t"
    };
    assert!(is_valid(), "the migration builds it for a small table");
    let invalidate = format!("UPDATE pg_index SET indisvalid = false WHERE {index}");
    for damage in ["DROP INDEX usage_record_by_session", &invalidate] {
        server.admin(&database, damage);
        assert!(!is_valid());
        stores.iter().for_each(PostgresStore::build_session_index);
        within(Duration::from_secs(30), "the index is valid", is_valid);
    }
}
