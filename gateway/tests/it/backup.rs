//! `tyr backup`, `tyr restore`, and nodes whose database is damaged.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};

use serde_json::{Value, json};

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::node::{readiness, used};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

pub fn start() -> (Upstream, Node) {
    let upstream = Upstream::chat();
    let mut conf =
        Conf::for_upstream(upstream.address).limited("budgets: [{limit_usd: 5, every: never}]");
    conf.more += ENCRYPTION;
    let node = Node::start(&conf);
    (upstream, node)
}

pub fn status(node: &Node, key: &str) -> u16 {
    node.ask(&Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5)).bearer(key))
        .status()
}

pub fn new_key(node: &Node, name: &str) -> String {
    node.made_key(&json!({"name": name, "providers": [{"name": "openai"}]}))
}

#[track_caller]
fn change(node: &Node, method: &str, path: &str, body: &Value) {
    let response = node.call(method, &format!("/api/{path}"), body);
    assert!(response.status() < 300, "{path}: {}", response.text());
}

#[track_caller]
pub fn assert_refused(node: &Node, command: &str, cause: &str) {
    let finished = node.command(command);
    assert_eq!(finished.code, 1, "{finished:?}");
    assert_contains(&finished.stderr, &[cause]);
}

pub fn await_damage(node: &Node) {
    eventually("the damage is reported", || {
        readiness(node)
            .1
            .contains(&"store_damaged".to_owned())
            .then_some(())
    });
}

#[test]
fn a_restore_undoes_edits_and_keeps_revocations_and_spend() {
    let (_upstream, mut node) = start();
    let [kept, revoked, deleted, rotated, inactive, reused] = [
        "kept", "revoked", "deleted", "rotated", "inactive", "reused",
    ]
    .map(|name| new_key(&node, name));
    let token = node.made("admin-tokens", &json!({"name": "left", "role": "admin"}));
    node.made("teams", &json!({"name": "earlier"}));
    assert_eq!(status(&node, KEY), 200);
    node.records_exactly(1);
    node.printed("backup saved.db");
    let file = fs::metadata(node.folder().join("saved.db")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);

    node.printed("keys revoke revoked");
    node.printed("keys revoke other");
    for path in [
        "virtual-keys/deleted",
        "virtual-keys/reused",
        "admin-tokens/left",
        "teams/earlier",
    ] {
        change(&node, "DELETE", path, &Value::Null);
    }
    node.made("teams", &json!({"name": "later"}));
    let stranger = node.made_key(&json!({"name": "reused", "team": "later"}));
    let new_value = node.printed("keys rotate rotated --grace 0s");
    change(
        &node,
        "PUT",
        "virtual-keys/inactive",
        &json!({"name": "inactive", "active": false}),
    );
    change(
        &node,
        "PUT",
        "virtual-keys/kept",
        &json!({"name": "kept", "providers": []}),
    );
    change(&node, "POST", "content/erase", &json!({"user": "ann"}));
    assert_eq!(status(&node, KEY), 200);
    node.records_exactly(2);
    let spent = used(&node, "demo");
    // Leaves a WAL beside the database.
    node.process.kill();

    let restored = node.command("restore saved.db");
    assert_eq!(restored.stderr, "");
    assert_contains(
        &restored.stdout,
        &["usage records kept: 1", "tyr.replaced-"],
    );
    node.start_again();
    assert_eq!(used(&node, "demo"), spent);
    node.records_exactly(2);
    for key in [&*revoked, &deleted, &rotated, &reused, &stranger, OTHER_KEY] {
        assert_eq!(status(&node, key), 401);
    }
    assert_eq!(
        [&kept, &new_value, &inactive].map(|key| status(&node, key)),
        [200, 200, 403]
    );
    let token = token["value"].as_str().unwrap();
    assert_eq!(
        node.call_as(token, "GET", "/api/teams", &Value::Null)
            .status(),
        401
    );
    node.shown("/api/teams/earlier");
    assert_eq!(node.admin("GET", "/api/teams/later").status(), 404);
    assert_eq!(readiness(&node), (200, Vec::new()));
    node.printed("audit verify");

    node.process.kill();
    node.printed("restore saved.db --undelete");
    node.start_again();
    assert_eq!(
        [&deleted, &revoked].map(|key| status(&node, key)),
        [200, 401]
    );
    assert_eq!(used(&node, "demo"), spent);
}

#[test]
fn spend_outlasts_its_records_and_a_lost_database() {
    let (_upstream, mut node) = start();
    assert_eq!(status(&node, KEY), 200);
    node.records_exactly(1);
    node.printed("backup saved.db");
    assert_eq!(status(&node, KEY), 200);
    node.records_exactly(2);
    let two_requests = used(&node, "demo");
    node.interrupt();
    let path = node.folder().join("tyr.db");
    rusqlite::Connection::open(&path)
        .unwrap()
        .execute_batch("DELETE FROM usage_record")
        .unwrap();
    assert_contains(&node.command("restore saved.db").stderr, &["may be lost"]);
    node.start_again();
    assert_eq!(used(&node, "demo"), two_requests);

    // The node serves one request from an empty database before it is restored.
    node.printed("keys revoke other");
    node.interrupt();
    fs::remove_file(&path).unwrap();
    node.start_again();
    assert_eq!([KEY, OTHER_KEY].map(|key| status(&node, key)), [200, 401]);
    node.records_exactly(1);
    node.interrupt();
    assert_contains(&node.command("restore saved.db").stderr, &["may be lost"]);
    node.start_again();
    assert_eq!(used(&node, "demo"), two_requests);
    assert_eq!(status(&node, OTHER_KEY), 401);
}

#[test]
fn a_refused_command_changes_nothing() {
    let (_upstream, mut node) = start();
    node.printed("backup saved.db");
    let key = new_key(&node, "later");
    assert_contains(&node.printed("backup data"), &["data/tyr-2"]);
    assert_refused(&node, "backup tyr.db", "exists already");
    assert_refused(&node, "restore saved.db", "stop it first");
    node.process.kill();
    let saved = fs::read(node.folder().join("saved.db")).unwrap();
    for content in [&saved[..saved.len() / 2], b"", b"some text"] {
        fs::write(node.folder().join("bad.db"), content).unwrap();
        assert_refused(&node, "restore bad.db", "not an intact backup");
    }
    assert_refused(&node, "restore missing.db", "No such file");
    node.start_again();
    assert_eq!(status(&node, &key), 200);
}

#[test]
fn damage_is_reported_and_a_restore_repairs_it() {
    let (_upstream, mut node) = start();
    let deleted = new_key(&node, "deleted");
    node.printed("backup saved.db");
    change(&node, "DELETE", "virtual-keys/deleted", &Value::Null);
    node.interrupt();
    let path = node.folder().join("tyr.db");
    let overwrite = |offset: u32| {
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[0xff; 64], offset.into()).unwrap();
    };
    // A single node never reads this table.
    let page = "SELECT (rootpage - 1) * page_size FROM sqlite_schema, pragma_page_size WHERE name = 'leader_term'";
    let offset = rusqlite::Connection::open(&path)
        .unwrap()
        .query_row(page, [], |row| row.get(0));
    overwrite(offset.unwrap());
    node.start_again();
    await_damage(&node);
    assert_eq!(status(&node, KEY), 200);
    assert_refused(&node, "backup second.db", "damaged");

    node.interrupt();
    overwrite(0);
    assert_refused(&node, "serve", "the database is damaged");
    assert_contains(&node.command("restore saved.db").stderr, &["may be lost"]);
    node.start_again();
    assert_eq!([KEY, &deleted].map(|key| status(&node, key)), [200, 401]);
    assert_eq!(readiness(&node), (200, Vec::new()));

    fs::remove_file(&path).unwrap();
    await_damage(&node);
}
