//! Applies in a cluster whose nodes also have entities in their files.

use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::apply::{SHOP, apply, apply_keys, status};
use crate::harness::api::ENCRYPTION;
use crate::harness::client::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{ADMIN, KEY, key};
use crate::harness::node::number;
use crate::harness::pressure::{Pressure, count};
use crate::harness::{Conf, Node, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, TEAM};

/// Returns the response, which has the warnings.
#[track_caller]
fn reload(node: &Node, conf: &Conf) -> String {
    node.write_conf(conf);
    let response = node.admin("POST", "/api/reload");
    assert_eq!(response.status(), 200, "{}", response.text());
    response.text()
}

#[test]
fn entities_move_to_the_store_without_a_failed_request_or_lost_spend() {
    let mut fleet = Fleet::start(
        3,
        Plan::limited("budgets: [{limit_usd: 1000, every: never}]"),
    );
    let mut confs = [0, 1, 2].map(|node| fleet.conf_of(node));
    for (node, conf) in fleet.nodes.iter().zip(&mut confs) {
        conf.more.push_str(ENCRYPTION);
        reload(node, conf);
    }
    assert_eq!(fleet.nodes[0].ask(&chat(2)).status(), 200);
    let spent = |node: &Node| number(&node.standing_of("demo", "usd")["used"]);
    let price = spent(&fleet.nodes[0]);
    assert!(price > 0.0);
    let pressure = Pressure::start(
        &[0, 1].map(|node| fleet.nodes[node].data),
        &chat(2),
        Duration::from_millis(50),
    );
    let text = fs::read_to_string(fleet.nodes[0].conf_path()).unwrap();
    assert_contains(&apply(&fleet.nodes[0], "--adopt", &text), &["to take over"]);

    fleet.nodes[2].interrupt();
    fleet.nodes[2].start_again();
    for (node, conf) in fleet.nodes.iter().zip(&mut confs) {
        eventually("the node has the apply", || {
            (node.shown("/api/virtual-keys/demo")["source"] == "api").then_some(())
        });
        assert_contains(&reload(node, conf), &["moved it to the store"]);
        assert_eq!(node.admin("DELETE", "/api/virtual-keys/demo").status(), 400);
        for section in [
            &mut conf.providers,
            &mut conf.models,
            &mut conf.customers,
            &mut conf.teams,
            &mut conf.keys,
        ] {
            section.clear();
        }
        reload(node, conf);
        assert_eq!(node.ask(&chat(2)).status(), 200);
    }
    fleet.nodes[2].interrupt();
    fleet.nodes[2].start_again();
    assert_contains(&apply(&fleet.nodes[1], "", &text), &["No changes"]);
    assert_contains(
        &fleet.nodes[1].printed("rollback --yes"),
        &["stays in the store"],
    );

    let responses = pressure.stop();
    let total = responses.iter().flatten().count() as u64;
    assert_eq!(count(&responses, 200), total);
    for node in &fleet.nodes {
        eventually("the budget has all spend", || {
            ((spent(node) / price).round() as u64 == total + 4).then_some(())
        });
    }
    assert_eq!(status(&fleet.nodes[2], KEY), 200);
}

#[test]
fn a_node_takes_an_apply_whole_or_not_at_all() {
    let fleet = Fleet::start(2, Plan::limited(""));
    let [writer, other] = [0, 1].map(|node| &fleet.nodes[node]);
    let shop = |name: &str| json!({"name": name, "value": SHOP, "team": TEAM, "providers": [{"name": "openai"}]});
    let spread = |keys: &[serde_json::Value]| {
        let outcome = apply_keys(writer, ADMIN, "keys", keys).json();
        assert!(outcome["record"].is_object(), "{outcome}");
        eventually("the other node has read the apply", || {
            (other.shown("/api/applies")["data"][0] == outcome["record"]).then_some(())
        });
    };
    let mut conf = fleet.conf_of(1);
    conf.keys += &key("local", "sk-tyr-of-one-node-00000001", "");
    reload(other, &conf);
    spread(&[shop("z"), json!({"name": "local"})]);
    assert_eq!([writer, other].map(|node| status(node, SHOP)), [200, 401]);
    reload(other, &fleet.conf_of(1));
    assert_eq!(status(other, SHOP), 200);

    // The new name sorts first, so it meets its value under the old one.
    spread(&[shop("a")]);
    assert_eq!([writer, other].map(|node| status(node, SHOP)), [200; 2]);
}
