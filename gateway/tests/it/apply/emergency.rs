//! What the person on call has ended stays ended through applies.

use std::fs;

use serde_json::{Value, json};

use super::{SECRET, SHOP, apply, conf, edit, entities, run, status};
use crate::harness::command::assert_contains;
use crate::harness::{Mock, Node};

const OTHER: &str = "sk-tyr-of-the-shop-00000002";

/// Returns the new value of a key.
pub fn rotate(node: &Node, key: &str, grace: &str) -> String {
    let printed = node.printed(&format!("keys rotate {key} --grace {grace}"));
    printed.split_whitespace().next().unwrap().to_owned()
}

fn start() -> (Mock, Node, String) {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let text = entities(&mock);
    apply(&node, "", &text);
    (mock, node, text)
}

#[test]
fn a_rotation_stays_until_the_file_has_another_value() {
    let (_mock, node, text) = start();
    let rotated = rotate(&node, "shop", "0s");
    let kept = "virtual-keys/shop: keeps `value` as ops set it";
    let statuses = || [SHOP, &rotated, OTHER].map(|key| status(&node, key));
    for amount in ["10.5", "20", "30"] {
        assert_contains(&apply(&node, "", &text.replace("10.5", amount)), &[kept]);
        assert_eq!(statuses(), [401, 200, 401]);
        assert_eq!(
            node.shown("/api/virtual-keys/shop")["budgets"][0]["limit_usd"],
            amount
        );
    }
    node.printed("rollback --yes");
    let unread = text.replace(SHOP, "env.NOT_SET_ANYWHERE");
    assert_contains(
        &run(&node, "plan --source default --skip-references", &unread).stdout,
        &[kept],
    );
    let renamed = run(
        &node,
        "apply --yes",
        &text.replace("name: shop", "name: store"),
    );
    assert_contains(
        &renamed.stderr,
        &["was replaced or deactivated in virtual-keys/shop"],
    );
    let result: Value = serde_json::from_str(&apply(&node, "--json", &text)).unwrap();
    assert_contains(result["kept"][0].as_str().unwrap(), &[kept]);
    assert_eq!(statuses(), [401, 200, 401]);

    assert!(!apply(&node, "", &text.replace(SHOP, OTHER)).contains("Kept"));
    assert_eq!(statuses(), [401, 401, 200]);
    rotate(&node, "shop", "0s");
    apply(&node, "--adopt", &text.replace(SHOP, OTHER));
    assert_eq!(statuses(), [401, 401, 200]);
}

#[test]
fn a_grace_period_outlasts_applies() {
    let (_mock, node, text) = start();
    let rotated = rotate(&node, "shop", "1h");
    for (value, amount) in [(SHOP, "20"), (&rotated, "30"), (&rotated, "40")] {
        apply(
            &node,
            "",
            &text.replace(SHOP, value).replace("10.5", amount),
        );
        assert_eq!([SHOP, &rotated].map(|key| status(&node, key)), [200; 2]);
    }
    assert_contains(&apply(&node, "", &node.printed("export")), &["No changes"]);
}

#[test]
fn a_deactivation_stays_until_the_file_has_had_it() {
    let (_mock, node, text) = start();
    edit(&node, "virtual-keys/shop", "active", json!(false));
    assert_contains(
        &apply(&node, "", &text.replace("10.5", "20")),
        &["keeps `active`"],
    );
    assert_eq!(status(&node, SHOP), 403);
    let inactive = text.replace("10.5", "20") + "    active: false\n";
    assert_contains(
        &apply(&node, "", &inactive),
        &["the file now has the edit by ops"],
    );
    apply(&node, "", &text);
    assert_eq!(status(&node, SHOP), 200);

    node.made("virtual-keys", &json!({"name": "manual", "active": false}));
    for _ in 0..2 {
        assert_contains(
            &apply(&node, "--source b", "virtual_keys: [{name: manual}]"),
            &["keeps `active`"],
        );
    }
    let listed = node.printed("keys list");
    assert_contains(&listed, &["source default", "source b", "file"]);
    let deleted = node.admin("DELETE", "/api/virtual-keys/shop");
    assert_contains(
        deleted.header("x-tyr-warning").unwrap(),
        &["creates it again", "revoke it"],
    );
}

#[test]
fn the_secrets_of_providers_tokens_and_sites_stay() {
    let (_mock, node, text) = start();
    let text = text
        + "admin: {tokens: [{name: board, role: viewer, value: token-of-the-board-0001}]}\n\
           sites: [{name: plant, teams: [web], value: token-of-the-plant-00000000000000001}]\n";
    apply(&node, "", &text);
    let current = "upstream-secret-applied-0002";
    edit(
        &node,
        "providers/own",
        "keys",
        json!([{"name": "main", "value": current}]),
    );
    node.call(
        "PUT",
        "/api/admin-tokens/board",
        &json!({"role": "viewer", "value": "token-of-the-board-0002"}),
    );
    node.printed("sites rotate plant --grace 0s");
    assert_contains(
        &apply(&node, "", &text.replace("10.5", "20")),
        &[
            "1 to update",
            "providers/own: keeps `keys[main]`",
            "admin-tokens/board: keeps `value`",
            "sites/plant: keeps `value`",
        ],
    );
    let as_board = |token: &str| {
        node.call_as(token, "GET", "/api/teams", &Value::Null)
            .status()
    };
    assert_eq!(
        ["token-of-the-board-0001", "token-of-the-board-0002"].map(as_board),
        [401, 200]
    );

    let moved = run(&node, "apply --yes", &text.replace("/v1", "/v2"));
    assert_contains(
        &moved.stderr,
        &["has a new address, and a secret that was replaced"],
    );
    assert!(!apply(&node, "", &text.replace(SECRET, current)).contains("providers/own"));
    let stored = fs::read(node.folder().join("tyr.db-wal")).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains("upstream-secret-applied"));
}
