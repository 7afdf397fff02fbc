//! A node without a cluster, and another node on its database.

use crate::backup::status;
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::{Conf, Node, Upstream};
use crate::isolated::harness::database::{Database, as_member};
use crate::isolated::harness::fleet::counting;

#[test]
fn the_second_node_says_why_it_is_unready_and_takes_over_with_the_counts() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let limit = "rate_limits: [{requests: 2, every: 1d}]";
    let conf = database.store_of(counting(Conf::for_upstream(upstream.address), limit));
    let mut first = Node::start(&conf);
    let second = Node::launch(&conf);
    second.await_log(&["another node uses this database"]);
    crate::harness::eventually("its data port is open", || {
        std::net::TcpStream::connect(second.data)
            .ok()
            .and(second.readyz())
    });
    assert_contains(&second.admin("GET", "/readyz").text(), &["database_in_use"]);
    assert_eq!((second.readyz(), status(&second, KEY)), (Some(503), 503));
    assert_eq!(status(&first, KEY), 200);

    first.interrupt();
    second.await_ready();
    assert_eq!([(); 2].map(|()| status(&second, KEY)), [200, 429]);
}

#[test]
fn a_new_cluster_leaves_strict_limits_to_the_node_until_it_has_stopped() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let limit = "rate_limits: [{requests: 2, every: 1d, enforcement: strict}]";
    let conf = database.store_of(counting(Conf::for_upstream(upstream.address), limit));
    let mut standalone = Node::start(&conf);
    let member = Node::start(&as_member(&conf));
    assert_eq!([KEY, OTHER_KEY].map(|key| status(&member, key)), [503, 200]);
    assert_eq!(status(&standalone, KEY), 200);

    standalone.interrupt();
    member.await_log(&["the standalone node has stopped"]);
    assert_eq!([(); 2].map(|()| status(&member, KEY)), [200, 429]);
}
