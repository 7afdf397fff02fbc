//! A node whose database is restored or damaged.

use crate::backup::{assert_refused, await_damage, status};
use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::{Conf, Node, Upstream, eventually};
use crate::isolated::harness::database::Database;

#[test]
fn a_node_of_postgres_keeps_lost_revocations_and_reports_corruption() {
    let upstream = Upstream::chat();
    let database = Database::start();
    let mut node = Node::start(&database.store_of(Conf::for_upstream(upstream.address)));
    assert_refused(&node, "backup saved.db", "pg_dump");
    node.printed("keys revoke other");
    node.process.kill();
    database.rows("DELETE FROM entity; UPDATE entity_revision SET revision = 0");
    node.start_again();
    assert_eq!([KEY, OTHER_KEY].map(|key| status(&node, key)), [200, 401]);
    eventually("the revocation is written back", || {
        (database.rows("SELECT count(*) FROM entity") == "1").then_some(())
    });

    database.rows(
        "CREATE FUNCTION corrupt() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE data_corrupted; END';
         CREATE TRIGGER corrupt BEFORE INSERT ON usage_record EXECUTE FUNCTION corrupt()",
    );
    assert_eq!(status(&node, KEY), 200);
    await_damage(&node);
}
