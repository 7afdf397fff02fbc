//! Nodes that share a database agree on which key owns an object.

use crate::access::value;
use crate::harness::{Conf, Node, eventually};
use crate::isolated::harness::database::{Database, as_member};
use crate::key_names::{create, delete, new_key, provider, read};

#[test]
fn objects_follow_a_rotation_but_not_a_name() {
    let (provider, database) = (provider(), Database::start());
    let conf = database.store_of(Conf::for_upstream(provider.address));
    let node = Node::start(&as_member(&conf));
    let old = create(&node, &new_key(&node, "app"));
    let legacy = create(&node, &new_key(&node, "legacy"));
    eventually(
        "first keys own objects by their names, as in earlier versions",
        || {
            let owners =
                database.rows("SELECT string_agg(owner, ',' ORDER BY owner) FROM stored_object");
            (owners == "app,legacy").then_some(())
        },
    );
    delete(&node);
    let own = create(&node, &new_key(&node, "app"));
    let rotated = value(&node.admin("POST", "/api/virtual-keys/app/rotate"));
    // A deletion by version 0.2.
    database.rows("UPDATE entity SET body = NULL WHERE name = 'legacy'");
    let other = Node::start(&as_member(&conf));
    for node in [&node, &other] {
        assert_eq!([&old, &own].map(|it| read(node, it, &rotated)), [404, 200]);
    }
    assert_eq!(read(&other, &legacy, &new_key(&other, "legacy")), 404);
}
