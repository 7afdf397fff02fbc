//! `tyr apply --watch` on one node, and the history in the console.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::client::Connection;
use crate::harness::command::{Finished, assert_contains};
use crate::harness::conf::ADMIN;
use crate::harness::{Ask, Conf, Mock, Node, eventually};

pub const APPLY: &str = "apply --conf shop.yaml --source shop --yes";

/// Sends its requests in turn until it is dropped, whatever the responses are.
pub struct Clients {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Clients {
    /// Returns once each request was sent often enough for a comparison.
    pub fn start(requests: Vec<(SocketAddr, Ask)>) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let rounds = Arc::new(AtomicUsize::new(0));
        let stop = Arc::clone(&is_stopped);
        let counter = Arc::clone(&rounds);
        let thread = thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                for (address, request) in &requests {
                    if let Ok(mut connection) = Connection::try_open(*address) {
                        connection.try_exchange(request);
                    }
                }
                counter.fetch_add(1, Ordering::Relaxed);
                thread::park_timeout(Duration::from_millis(50));
            }
        });
        let clients = Self {
            is_stopped,
            thread: Some(thread),
        };
        eventually("there is traffic", || {
            (rounds.load(Ordering::Relaxed) >= 30).then_some(())
        });
        clients
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

pub fn value_of(key: &str) -> String {
    format!("sk-tyr-applied-0000000000-{key}")
}

pub fn request(key: &str, model: &str) -> Ask {
    Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(&value_of(key))
}

pub fn write_file(node: &Node, file: &Value) {
    std::fs::write(node.folder().join("shop.yaml"), format!("{file:#}")).unwrap();
}

#[track_caller]
pub fn apply(node: &Node, file: &Value, options: &str, code: i32) -> String {
    write_file(node, file);
    let Finished {
        code: actual,
        stdout,
        stderr,
    } = node.command(format!("{APPLY} {options}").trim_end());
    assert_eq!(actual, code, "{stdout}{stderr}");
    stdout + &stderr
}

fn keys(names: &[&str]) -> Value {
    let keys = names.iter().map(
        |name| json!({"name": name, "value": value_of(name), "providers": [{"name": "openai"}]}),
    );
    json!({"version": 1, "virtual_keys": Vec::from_iter(keys)})
}

#[test]
fn a_harmful_apply_is_undone_and_reported() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let mut file = keys(&["cart"]);
    assert_contains(&apply(&node, &file, "--watch 2h", 2), &["from 5s to 1h"]);
    assert_contains(&apply(&node, &file, "", 0), &["runs it"]);
    let _clients = Clients::start(vec![(node.data, request("cart", "gpt-4o-mini"))]);
    file["virtual_keys"][0]["rate_limits"] = json!([{"requests": 1, "every": "1h"}]);
    assert_contains(
        &apply(&node, &file, "--watch 2m", 1),
        &["Apply 2 is undone", "key cart failed (rate_limit)"],
    );
    assert_eq!(node.ask(&request("cart", "gpt-4o-mini")).status(), 200);
    eventually("the status reports it", || {
        node.shown("/api/status")
            .to_string()
            .contains("apply_harmful")
            .then_some(())
    });
}

#[test]
fn the_role_of_a_team_can_watch_its_own_apply() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    node.made("teams", &json!({"name": "web"}));
    let permissions = json!([{"resource": "virtual-keys", "operations": ["*"]}]);
    let role = json!({"name": "lead", "teams": ["web"], "permissions": permissions});
    node.made("roles", &role);
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    let apply_as_lead = |file: &Value, options: &str| {
        write_file(&node, file);
        let command = format!("{APPLY} {options}");
        node.command_as(token["value"].as_str().unwrap(), &command)
    };
    let key = json!({"name": "cart", "team": "web", "providers": [{"name": "openai"}]});
    let mut file = json!({"version": 1, "virtual_keys": [key]});
    let created = apply_as_lead(&file, "--values-to values");
    assert_eq!(created.code, 0, "{created:?}");
    let values = std::fs::read_to_string(node.folder().join("values")).unwrap();
    let value = values[values.find("sk-tyr-").unwrap()..].trim_end();
    let request = Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5)).bearer(value);
    let _clients = Clients::start(vec![(node.data, request.clone())]);

    file["virtual_keys"][0]["rate_limits"] = json!([{"requests": 1, "every": "1h"}]);
    let watched = apply_as_lead(&file, "--watch 2m");
    assert_eq!(watched.code, 1, "{watched:?}");
    assert_contains(
        &(watched.stdout + &watched.stderr),
        &["Apply 2 is undone", "key cart"],
    );
    assert_eq!(node.ask(&request).status(), 200);
}

#[test]
fn announced_refusals_undo_nothing() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let names = ["spent", "limited", "removed"];
    let mut file = keys(&names);
    file["virtual_keys"][0]["budgets"] = json!([{"limit_usd": 10, "every": "never"}]);
    apply(&node, &file, "", 0);
    let _clients = Clients::start(
        names
            .map(|name| (node.data, request(name, "gpt-4o-mini")))
            .into(),
    );
    eventually("there are records to replay", || {
        (node.records().len() >= 30).then_some(())
    });
    let mut file = keys(&names[..2]);
    file["virtual_keys"][0]["budgets"] = json!([{"limit_usd": "0.00001", "every": "never"}]);
    file["virtual_keys"][1]["rate_limits"] = json!([{"requests": 1, "every": "1h"}]);
    assert_contains(
        &apply(&node, &file, "--replay 1h --watch 5s", 0),
        &["already spent", "Apply 2 is kept"],
    );
    assert_eq!(node.ask(&request("removed", "gpt-4o-mini")).status(), 401);
}

#[test]
fn an_automatic_rollback_restores_no_removed_key_and_keeps_a_renamed_one() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    apply(&node, &keys(&["cart", "old", "contractor"]), "", 0);
    let _clients = Clients::start(vec![(node.data, request("cart", "gpt-4o-mini"))]);
    let mut file = keys(&["cart", "old"]);
    file["virtual_keys"][0]["providers"] = json!([]);
    file["virtual_keys"][1]["name"] = "new".into();
    assert_contains(
        &apply(&node, &file, "--watch 2m", 1),
        &["Apply 2 is undone", "except virtual-keys/contractor"],
    );
    let statuses =
        ["cart", "old", "contractor"].map(|key| node.ask(&request(key, "gpt-4o-mini")).status());
    assert_eq!(statuses, [200, 200, 401]);
}

#[test]
fn a_burst_beyond_a_keys_own_unchanged_limit_is_not_blamed() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let mut file = keys(&["cart"]);
    file["virtual_keys"][0]["rate_limits"] = json!([{"requests": 40, "every": "30d"}]);
    file["virtual_keys"][0]["budgets"] = json!([{"limit_usd": 10, "every": "never"}]);
    apply(&node, &file, "", 0);
    let _clients = Clients::start(vec![(node.data, request("cart", "gpt-4o-mini"))]);
    file["virtual_keys"][0]["budgets"][0]["limit_usd"] = 5.into();
    assert_contains(&apply(&node, &file, "--watch 5s", 0), &["Apply 2 is kept"]);
}

/// These tests need a browser.
mod system_tier {
    use super::*;

    #[test]
    fn rollback_in_a_browser() {
        let mock = Mock::start();
        let node = Node::start(&Conf::for_upstream(mock.address));
        apply(&node, &keys(&["cart", "search"]), "", 0);
        let mut file = keys(&["cart"]);
        file["virtual_keys"][0]["tags"] = json!({"note": "<b>new"});
        assert_contains(
            &apply(&node, &file, "--watch 5s", 0),
            &["too little traffic to tell"],
        );
        let browser = Command::new("node")
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/console/history.mjs"
            ))
            .env("ADMIN_URL", format!("http://{}", node.admin))
            .env("DATA_URL", format!("http://{}", node.data))
            .env("ADMIN_TOKEN", ADMIN)
            .env("REMOVED_KEY", value_of("search"))
            .status();
        assert!(browser.expect("node starts").success());
    }
}
