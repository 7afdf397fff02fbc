//! A database that other applications use too.

use super::*;
use crate::postgres::schema::names_after;
use crate::postgres::shared_database::other_writers;

#[test]
fn objects_of_another_application_are_found_before_anything_is_created() {
    let server = postgres::shared();
    let database = server.database();
    let theirs = "CREATE TABLE audit_log (mine TEXT); CREATE TYPE origin AS ENUM ('web');
        CREATE VIEW stored_object AS SELECT 1";
    server.admin(&database, theirs);
    let refused = PostgresStore::open(&config(server, &database)).unwrap_err();
    let names = "has public.audit_log, public.origin, public.stored_object, which";
    assert!(refused.to_string().contains(names), "{refused}");

    let own = PostgresConfig {
        schema: Some("LLM \"gateway\"".to_owned()),
        ..config(server, &database)
    };
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| PostgresStore::open(&own).unwrap());
        }
    });
    let store = PostgresStore::open(&own).unwrap();
    assert_eq!(store.record_usage(ME, &[record(1)]).unwrap(), 1);
    let tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(server.admin(&database, tables), "audit_log");
}

#[test]
fn an_existing_schema_needs_no_permission_on_the_database() {
    let server = postgres::shared();
    for query in ["schema=own", "options=-csearch_path%3Down,public"] {
        let database = server.database();
        let prepare = format!(
            "ALTER DATABASE {database} OWNER TO postgres; CREATE SCHEMA own AUTHORIZATION tyr;
            CREATE TABLE audit_log (mine TEXT)"
        );
        server.admin(&database, &prepare);
        let store = PostgresStore::open(&config(server, &format!("{database}?{query}"))).unwrap();
        store.record_usage(ME, &[record(1)]).unwrap();
        assert_eq!(
            server.admin(&database, "SELECT count(*) FROM own.usage_record"),
            "1"
        );
    }
}

#[test]
fn every_name_of_the_migrations_is_known() {
    let server = postgres::shared();
    let database = server.database();
    PostgresStore::open(&config(server, &database)).unwrap();
    // Postgres chooses free names for sequences and for the indexes of constraints. The table of
    // versions and these indexes of usage records may exist before their migration.
    let names = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace
        AND relkind <> 'S' AND oid NOT IN (SELECT conindid FROM pg_constraint)
        AND relname NOT IN ('tyr_schema', 'usage_record_by_start', 'usage_record_by_key',
            'usage_record_by_team', 'usage_record_by_user', 'usage_record_unsuccessful',
            'usage_record_by_client_id', 'usage_record_by_session')";
    for name in server.admin(&database, names).lines() {
        assert!(names_after(0).contains(&name), "{name}");
    }
}

#[test]
fn other_roles_count_if_they_can_write() {
    let server = Postgres::start(None);
    let database = server.database();
    let store = PostgresStore::open(&config(&server, &database)).unwrap();
    for (change, expected) in [
        (
            "CREATE ROLE anon; CREATE ROLE hosting CREATEROLE IN ROLE tyr",
            "",
        ),
        ("GRANT SELECT ON entity TO anon", ""),
        ("CREATE TABLE theirs (); GRANT ALL ON theirs TO anon", ""),
        ("GRANT UPDATE (revision) ON entity TO anon", "anon"),
        ("CREATE ROLE web IN ROLE anon", "anon web"),
        ("GRANT DELETE ON audit_log TO PUBLIC", "anon public web"),
        ("REVOKE USAGE ON SCHEMA public FROM PUBLIC", ""),
    ] {
        server.admin(&database, change);
        let roles = store.call("list roles", async |client| {
            Ok(other_writers(client, &names_after(0)).await?)
        });
        assert_eq!(roles.unwrap().join(" "), expected, "{change}");
    }
}
