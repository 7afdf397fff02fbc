//! A node shares its Postgres database with another application.

use crate::harness::{Conf, Node, Upstream};
use crate::isolated::harness::database::Database;

#[test]
fn a_node_keeps_to_its_schema_and_names_other_writers() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    database.rows(
        "CREATE TABLE audit_log (id int); CREATE ROLE anon;
        ALTER DEFAULT PRIVILEGES FOR ROLE tyr GRANT USAGE ON SCHEMAS TO anon;
        ALTER DEFAULT PRIVILEGES FOR ROLE tyr GRANT ALL ON TABLES TO anon",
    );
    let mut conf = database.store_of(Conf::for_upstream(upstream.address));
    Node::launch(&conf).await_log(&["public.audit_log", "store.schema"]);

    conf.store += "  schema: gateway\n  tls: {mode: prefer}\n";
    Node::start(&conf).await_log(&["other database roles can write", "anon"]);
    assert_eq!(database.rows("SELECT count(*) FROM gateway.entity"), "0");
    let public = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(database.rows(public), "audit_log");
}
