//! The export of one node: each record once, and a manifest for each day that has ended.

use std::fs;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::batches::{line, provider, submit};
use crate::harness::api::{chat, now_ms};
use crate::harness::command::assert_contains;
use crate::harness::conf::KEY;
use crate::harness::exported::{Exported, await_holders, tomorrow};
use crate::harness::store::{Sqlite, Store};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

fn today() -> String {
    policy::Timestamp(now_ms()).to_rfc3339()
}

fn start(store: &dyn Store) -> (Upstream, Exported, Node) {
    let (upstream, exported) = (Upstream::chat(), Exported::new());
    let node =
        Node::start_yesterday(&exported.under(store.under(Conf::for_upstream(upstream.address))));
    (upstream, exported, node)
}

/// Sends requests of an end user, and returns their ids.
pub fn send(node: &Node, user: &str, count: usize) -> Vec<String> {
    let ask = Ask::post(CHAT, &chat("gpt-4o-mini", 5))
        .bearer(KEY)
        .header("x-tyr-user", user)
        .header("x-tyr-session", user);
    Vec::from_iter((0..count).map(|_| {
        let response = node.ask(&ask);
        assert_eq!(response.status(), 200, "{}", response.text());
        response.header("x-request-id").unwrap().to_owned()
    }))
}

pub fn each_record_is_exported_once_through_an_outage_and_a_crash(store: &dyn Store) {
    let (_upstream, exported, mut node) = start(store);
    let mut ids = send(&node, "ann", 3);
    exported.await_ids(&ids);
    let mut record = exported.records().remove(0);
    assert_eq!(
        record.as_object_mut().unwrap().remove("person"),
        Some(Value::Null)
    );
    assert!(
        node.shown("/api/usage")["data"]
            .as_array()
            .unwrap()
            .contains(&record)
    );

    exported.unmount(&node);
    ids.extend(send(&node, "ann", 3));
    eventually("the status has the error", || {
        node.printed("usage export status")
            .contains("has failed")
            .then_some(())
    });
    exported.mount();
    exported.await_ids(&ids);

    // This is what a crash leaves behind between the creation of files and the note about them.
    node.process.kill();
    store.execute(
        &node,
        "UPDATE usage_export SET next_file = 1, last_seq = 0; DELETE FROM usage_export_day",
    );
    node.start_again();
    ids.extend(send(&node, "bob", 3));
    exported.await_ids(&ids);

    node.restart_at(&today());
    let verify = format!("usage export verify --day {}", exported.await_manifests());
    eventually("the day is verified", || {
        (node.command(&verify).code == 0).then_some(())
    });
    fs::remove_file(exported.files("usage", ".gz").pop().unwrap()).unwrap();
    let failed = node.command(&verify);
    assert_eq!(failed.code, 1);
    assert_contains(&failed.stdout, &["is missing", "the manifest has"]);
}

#[test]
fn a_clock_that_runs_ahead_closes_no_day() {
    let (upstream, exported) = (Upstream::chat(), Exported::new());
    let mut node = Node::start(&exported.under(Conf::for_upstream(upstream.address)));
    let mut ids = send(&node, "ann", 1);
    node.restart_at(&tomorrow());
    // The round that exports the second request is over when the third appears.
    for _ in 0..2 {
        ids.extend(send(&node, "ann", 1));
        exported.await_ids(&ids);
    }
    let today = policy::Timestamp(now_ms()).to_date();
    assert!(!exported.manifests().contains_key(&today));
}

pub fn an_erasure_reaches_the_export_without_the_name(store: &dyn Store) {
    let (_upstream, exported, node) = start(store);
    exported.await_ids(&send(&node, "ann", 1));
    let erased = node.call("POST", "/api/content/erase", &json!({"user": "ann"}));
    assert_eq!(erased.json()["exports"].as_array().map(Vec::len), Some(1));
    let file = eventually("the erasure is exported", || {
        exported.files("erasures", ".json").pop()
    });
    let text = fs::read_to_string(file).unwrap();
    assert!(!text.contains("\"ann\""), "{text}");
    let erasure: Value = serde_json::from_str(&text).unwrap();
    let salted = format!("{}ann", erasure["salt"].as_str().unwrap());
    assert_eq!(erasure["sha256"], hex::encode(Sha256::digest(salted)));
    assert_eq!(
        node.shown("/api/usage")["data"][0]["user"],
        erasure["pseudonym"]
    );
}

#[test]
fn a_restore_exports_no_record_again_and_skips_none() {
    for is_database_lost in [false, true] {
        let (_upstream, exported, mut node) = start(&Sqlite);
        let mut ids = send(&node, "ann", 2);
        node.records_exactly(2);
        node.printed("backup saved.db");
        ids.extend(send(&node, "ann", 5));
        exported.await_ids(&ids);
        node.interrupt();
        if is_database_lost {
            fs::remove_file(node.folder().join("tyr.db")).unwrap();
        }
        assert_eq!(node.command("restore saved.db").code, 0);
        node.start_again();
        let report = node.command("usage");
        assert_eq!(report.stderr.contains("may have lost"), is_database_lost);
        ids.extend(send(&node, "ann", 2));
        exported.await_ids(&ids);
        node.restart_at(&today());
        let verify = format!("usage export verify --day {}", exported.await_manifests());
        let finished = eventually("the day is verified", || {
            Some(node.command(&verify)).filter(|it| it.code == 0)
        });
        assert_eq!(
            finished.stdout.contains("the database has only"),
            is_database_lost
        );
    }
}

#[test]
fn a_pending_batch_holds_its_day_open() {
    let (upstream, exported) = (provider(CHAT, None), Exported::new());
    let mut node = Node::start_yesterday(&exported.under(Conf::for_upstream(upstream.address)));
    submit(&node, CHAT, &line(CHAT, &json!({"model": "gpt-4o-mini"})));
    node.restart_at(&today());
    await_holders(&node, &["batch batch_1"]);
    assert_contains(
        &node.printed("usage export status"),
        &["waits for batch batch_1"],
    );
    assert!(exported.manifests().is_empty());
}
