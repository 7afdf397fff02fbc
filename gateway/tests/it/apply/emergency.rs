//! What the person on call has ended stays ended through applies.

use std::cell::Cell;
use std::fs;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::{SECRET, SHOP, apply, apply_keys, conf, edit, entities, run, status};
use crate::harness::command::assert_contains;
use crate::harness::conf::ADMIN;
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
        &["creates it again", "stays invalid"],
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

#[test]
fn a_deactivation_outlasts_another_edit() {
    let (_mock, node, text) = start();
    edit(&node, "virtual-keys/shop", "active", json!(false));
    edit(
        &node,
        "virtual-keys/shop",
        "tags",
        json!({"incident": "42"}),
    );
    apply(&node, "", &text);
    assert_eq!(status(&node, SHOP), 403);
}

#[test]
fn a_deleted_admin_token_does_not_return() {
    let (_mock, node, text) = start();
    let text =
        text + "admin: {tokens: [{name: board, role: viewer, value: token-of-the-board-0001}]}\n";
    let status = || {
        node.call_as("token-of-the-board-0001", "GET", "/api/teams", &Value::Null)
            .status()
    };
    apply(&node, "", &text);
    assert_eq!(status(), 200);
    assert_eq!(
        node.admin("DELETE", "/api/admin-tokens/board").status(),
        204
    );
    apply(&node, "", &text);
    assert_eq!(status(), 401);
}

/// What can happen to a key whose file keeps its value, and does not mention `active` or `expires_at`.
#[derive(Clone, Copy, Debug)]
enum Step {
    Deactivate,
    Expire,
    Rotate,
    Revoke,
    Delete,
    EditTags,
    ApplyBudget(u8),
    Rollback,
}

impl Step {
    /// Makes the change, unless the key is missing or nothing is left to roll back.
    fn run(self, node: &Node, key: &str, file: &Value) {
        let path = format!("/api/virtual-keys/{key}");
        let edit = |field: &str, value: Value| {
            let mut body = node.admin("GET", &path).json();
            body[field] = value;
            drop(node.call("PUT", &path, &body));
        };
        match self {
            Self::Deactivate => edit("active", false.into()),
            Self::Expire => edit("expires_at", "2020-01-01T00:00:00Z".into()),
            Self::EditTags => edit("tags", json!({"edited": "yes"})),
            Self::Rotate => drop(node.command(&format!("keys rotate {key} --grace 0s"))),
            Self::Revoke => drop(node.admin("POST", &format!("{path}/revoke"))),
            Self::Delete => drop(node.admin("DELETE", &path)),
            Self::ApplyBudget(dollars) => {
                let mut body = file.clone();
                body["budgets"] = json!([{"limit_usd": dollars, "every": "1d"}]);
                let applied = apply_keys(node, ADMIN, key, &[body]);
                assert!(applied.status() < 300, "{}", applied.text());
            }
            Self::Rollback => drop(node.command(&format!("rollback --yes --source {key}"))),
        }
    }
}

#[test]
fn no_edit_apply_or_rollback_undoes_an_emergency_action() {
    use Step::{ApplyBudget, Deactivate, Delete, EditTags, Expire, Revoke, Rollback, Rotate};
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let ordinary = || {
        prop_oneof![
            Just(EditTags),
            Just(Rollback),
            (1..4_u8).prop_map(ApplyBudget),
            Just(ApplyBudget(1))
        ]
    };
    let emergency = || select(vec![Deactivate, Expire, Rotate, Revoke, Delete]);
    let later = prop_oneof![5 => ordinary(), 1 => emergency()];
    let config = ProptestConfig {
        cases: 80,
        max_shrink_iters: 100,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    };
    let count = Cell::new(0);
    proptest!(config, |(before in vec(ordinary(), 0..3), action in emergency(), after in vec(later, 1..7))| {
        let name = format!("key-{}", count.replace(count.get() + 1));
        let value = format!("sk-tyr-the-value-of-{name}");
        let file = json!({"name": name, "value": value, "providers": [{"name": "openai"}]});
        for step in before.iter().chain(&[ApplyBudget(1)]) {
            step.run(&node, &name, &file);
        }
        prop_assert_eq!(status(&node, &value), 200);
        for step in [action].iter().chain(&after) {
            step.run(&node, &name, &file);
            prop_assert!([401, 403].contains(&status(&node, &value)), "after {:?}", step);
        }
    });
}
