//! The database defines the cluster, whatever the lists of peers say.

use crate::backup::{new_key, status};
use crate::harness::conf::KEY;
use crate::harness::node::readiness;
use crate::harness::wait::within;
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, WHOLE, members};

fn fleet_with(seeds: Vec<Vec<usize>>) -> Fleet {
    let plan = Plan::limited("rate_limits: [{requests: 6, every: 1d}]");
    Fleet::start(seeds.len(), Plan { seeds, ..plan })
}

#[track_caller]
fn assert_one_limit(fleet: &Fleet) {
    let statuses = fleet
        .nodes
        .iter()
        .cycle()
        .take(24)
        .map(|node| status(node, KEY));
    assert_eq!(statuses.filter(|status| *status == 200).count(), 6);
}

#[test]
fn two_fleets_on_one_database_become_one() {
    assert_one_limit(&fleet_with(vec![vec![1], vec![0], vec![3], vec![2]]));
}

#[test]
fn nodes_without_peers_find_each_other_and_restart_without_the_database() {
    let mut fleet = fleet_with(vec![Vec::new(); 3]);
    for node in &mut fleet.nodes {
        let file = node.folder().join("data/known-nodes.json");
        eventually("it has saved both peers", || {
            (std::fs::read_to_string(&file)
                .ok()?
                .matches(":10101")
                .count()
                == 2)
                .then_some(())
        });
    }
    fleet.database.server.stop();
    fleet.nodes.iter_mut().for_each(Node::interrupt);
    fleet.nodes.iter_mut().for_each(Node::launch_again);
    fleet.await_whole();
    assert_one_limit(&fleet);
}

#[test]
fn a_node_with_the_secret_and_another_database_is_refused() {
    let mut fleet = fleet_with(vec![vec![1], vec![0], vec![0, 1]]);
    let key = new_key(&fleet.nodes[0], "shop");
    fleet.nodes[2].interrupt();
    let (url, copy) = (fleet.database.url(), fleet.database.server.database());
    let name = url.rsplit('/').next().unwrap().split('?').next().unwrap();
    let mut conf = fleet.conf_of(2);
    conf.store = conf.store.replace(&format!("/{name}"), &format!("/{copy}"));
    let staging = &mut fleet.nodes[2];
    staging.write_conf(&conf);
    staging.start_again();
    // The node has written the key to its new database, as after a restore.
    assert_eq!(status(staging, &key), 200);
    staging.admin("POST", "/api/virtual-keys/shop/revoke");
    let own_key = new_key(staging, "test");

    for (node, count) in fleet.nodes.iter().zip([2, 2, 1]) {
        let is_refused = within(WHOLE, || {
            let is_reported = readiness(node).1.contains(&"other_database".to_owned());
            (is_reported && members(node).len() == count).then_some(())
        });
        assert!(is_refused.is_some(), "{}", node.process.log());
    }
    for node in &fleet.nodes[..2] {
        assert_eq!([&key, &own_key].map(|key| status(node, key)), [200, 401]);
    }
    let strict = serde_json::json!({"name": "strict", "providers": [{"name": "openai"}],
        "rate_limits": [{"requests": 9, "every": "1d", "enforcement": "strict"}]});
    let statuses =
        [0, 2].map(|node| status(&fleet.nodes[node], &fleet.nodes[node].made_key(&strict)));
    assert_eq!(statuses, [200, 503], "only the node that has moved yields");
}
