//! What `tyr rollback` restores, and what it leaves.

use serde_json::json;

use super::{SECRET, SHOP, apply, apply_keys, conf, edit, entities, status, token};
use crate::harness::command::assert_contains;
use crate::harness::conf::ADMIN;
use crate::harness::store::Store;
use crate::harness::{Mock, Node};

pub fn a_removal_is_undone_with_value_and_spend_after_a_key_rotation(store: &dyn Store) {
    let mock = Mock::start();
    let mut conf = store.under(conf(&mock));
    let mut node = Node::start(&conf);
    apply(&node, "", &entities(&mock));
    assert_eq!(status(&node, SHOP), 200);
    let spent = node.settled("shop", "usd")["used"].clone();
    apply(&node, "--allow-empty", "version: 1");
    assert_eq!(status(&node, SHOP), 401);

    node.interrupt();
    let new_key = "{id: k2, value: the-encryption-key-of-the-tests-0002}";
    conf.more = conf.more.replace('[', &format!("[{new_key}, "));
    node.write_conf(&conf);
    node.printed("rotate-keys --conf tyr.yaml");
    conf.more = format!("encryption: {{keys: [{new_key}]}}\n");
    node.write_conf(&conf);
    node.start_again();

    assert_contains(&node.printed("rollback --yes"), &["4 to create"]);
    assert_eq!(node.settled("shop", "usd")["used"], spent);
    assert_eq!(status(&node, SHOP), 200);
    assert_contains(&apply(&node, "", &entities(&mock)), &["No changes"]);
    assert_contains(&node.printed("history"), &["rollback of 2", "undone by 3"]);
    assert_contains(
        &node.command("rollback 2 --yes").stderr,
        &["already undone"],
    );
    assert_eq!(
        node.shown("/api/audit?action=rollback")["data"][0]["name"],
        "default#3"
    );
}

#[test]
fn replaced_secrets_and_later_edits_stay() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let first = entities(&mock);
    apply(&node, "", &first);
    let moved = first.replace("/v1", "/v2");
    apply(&node, "", &moved);
    node.printed("rollback --yes");
    assert_contains(&apply(&node, "", &first), &["No changes"]);

    let new_value = "sk-tyr-of-the-shop-00000002";
    let second = first
        .replace(SECRET, "upstream-secret-applied-0002")
        .replace(SHOP, new_value)
        .replace("{name: web}", "{name: web}\n  - {name: new}");
    apply(&node, "", &second.replace("10.5", "7"));
    edit(&node, "virtual-keys/shop", "tags", json!({"cost": "a"}));
    node.made_key(&json!({"name": "later", "team": "new"}));
    assert_contains(
        &node.printed("rollback --yes"),
        &[
            "providers/own: keeps its new secret",
            "virtual-keys/shop: keeps its new secret",
            "teams/new: cannot be undone",
        ],
    );
    assert_eq!([SHOP, new_value].map(|key| status(&node, key)), [401, 200]);
    assert_contains(
        &apply(&node, "", &(second + "    tags: {cost: a}\n")),
        &["No changes"],
    );

    apply(
        &node,
        "",
        &moved.replace("{name: web}", "{name: web}\n  - {name: new}"),
    );
    assert_contains(
        &node.printed("rollback --yes"),
        &["never sent to another server"],
    );
}

#[test]
fn an_entity_that_stays_keeps_no_other_kind_of_the_same_name() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let first = entities(&mock);
    apply(&node, "", &first);
    let with_team = first.replace("{name: web}", "{name: web}\n  - {name: new}");
    apply(
        &node,
        "",
        &format!("{with_team}access_profiles: [{{name: new}}]\n"),
    );
    node.made_key(&json!({"name": "later", "team": "new"}));
    node.printed("rollback --yes");
    let statuses = ["teams", "access-profiles"]
        .map(|kind| node.admin("GET", &format!("/api/{kind}/new")).status());
    assert_eq!(statuses, [200, 404]);
}

#[test]
fn revoked_keys_and_those_of_locked_out_people_do_not_return() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let ann = token(
        &node,
        &json!({"name": "ann", "role": "operator", "owner": "ann"}),
    );
    let keys = ["held", "revoked", "sound"]
        .map(|name| json!({"name": name, "providers": [{"name": "openai"}]}));
    let of_ann = apply_keys(&node, &ann, "keys", &keys[..1]).json();
    let others = apply_keys(&node, ADMIN, "keys", &keys).json();
    assert_eq!(
        node.admin("POST", "/api/virtual-keys/revoked/revoke")
            .status(),
        200
    );
    apply_keys(&node, ADMIN, "keys", &[]);
    assert_eq!(
        node.call("POST", "/api/lockouts", &json!({"owner": "ann"}))
            .status(),
        200
    );
    assert_contains(
        &node.printed("rollback --yes"),
        &["held: is not restored", "revoked: is not restored"],
    );
    for (outcome, name, expected) in [
        (&of_ann, "held", 401),
        (&others, "revoked", 401),
        (&others, "sound", 200),
    ] {
        let value = &outcome["values"][format!("virtual-keys/{name}")];
        assert_eq!(status(&node, value.as_str().unwrap()), expected, "{name}");
    }
}

#[test]
fn a_busy_source_does_not_push_others_out_of_the_history() {
    let node = Node::start(&conf(&Mock::start()));
    apply_keys(&node, ADMIN, "quiet", &[json!({"name": "quiet"})]);
    for round in 0..101 {
        apply_keys(
            &node,
            ADMIN,
            "busy",
            &[json!({"name": "busy", "active": round % 2 == 0})],
        );
    }
    assert_contains(
        &node.printed("rollback --source quiet --yes"),
        &["1 to remove"],
    );
    let history = node.shown("/api/applies");
    assert_eq!(history["data"].as_array().unwrap().len(), 100);
    assert_eq!(history["data"][0]["id"], 103);
}

#[test]
fn a_backup_keeps_the_history_and_the_sources() {
    let mock = Mock::start();
    let mut node = Node::start(&conf(&mock));
    let first = entities(&mock);
    apply(&node, "--source shop", &first);
    apply(&node, "--source shop", &first.replace("10.5", "20"));
    node.printed("backup saved.db");
    apply(&node, "--source shop", &first.replace("10.5", "30"));
    node.process.kill();
    node.printed("restore saved.db");
    node.start_again();

    assert_eq!(node.shown("/api/applies")["data"][0]["id"], 2);
    node.printed("rollback --yes");
    assert_contains(&apply(&node, "--source shop", &first), &["No changes"]);
    assert_eq!(status(&node, SHOP), 200);
}
