//! Budgets whose name, period, time zone or models change in the middle of their period.

use serde_json::{Value, json};

use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, model};
use crate::harness::store::Store;
use crate::harness::{Conf, Node, Upstream};
use crate::opening_balance::{provider, spend};

/// Each request costs a dollar.
fn conf(upstream: &Upstream, budget: &str) -> Conf {
    let mut conf = crate::opening_balance::conf(upstream, "");
    conf.models += &model("unused", "openai", "free", 5);
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: openai}}], budgets: [{{limit_usd: 3, {budget}}}]}}\n"
    );
    conf
}

fn budget(node: &Node) -> Value {
    node.standing("demo").remove(0)
}

pub fn an_edit_renews_no_budget(store: &dyn Store) {
    let upstream = provider();
    let first = store.under(conf(&upstream, "every: 1Y, models: [unused], name: all"));
    let with = |budget| Conf {
        keys: conf(&upstream, budget).keys,
        ..first.clone()
    };
    let mut node = Node::start(&first);
    node.restart_at("2060-02-15T12:00:00Z");
    assert_eq!([KEY; 3].map(|key| spend(&node, key)), [200; 3]);
    for edit in [
        "every: 1Y, models: [m, unused], name: all",
        "every: 1Y, enforcement: strict",
        "every: 1Y, models: [m]",
        "every: 1M",
        "every: 1M, timezone: Europe/Berlin",
        "every: 1Y, enforcement: strict",
    ] {
        await_used(&node, &with(edit), "3");
        assert_eq!(spend(&node, KEY), 429, "{edit}");
    }

    node.process.kill();
    node.write_conf(&with("every: 1Q, name: edited-while-stopped"));
    node.start_again();
    assert_eq!(spend(&node, KEY), 429);
    node.restart_at("2060-04-01T12:00:00Z");
    assert_eq!(spend(&node, KEY), 200);
    await_used(&node, &with("every: 1M, name: april"), "1");
}

fn await_used(node: &Node, conf: &Conf, used: &str) {
    node.write_conf(conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    // The watcher of the file may have come first, and still be counting.
    crate::harness::eventually(&conf.keys, || (budget(node)["used"] == used).then_some(()));
}

#[test]
fn resets_balances_and_prepaid_credit_survive_a_new_name() {
    let upstream = provider();
    let node = Node::start(&conf(&upstream, "every: 1Y"));
    assert_eq!([KEY; 2].map(|key| spend(&node, key)), [200; 2]);
    let id = || budget(&node)["id"].as_str().unwrap().to_owned();
    node.printed(&format!("limits reset {}", id()));
    assert_eq!(spend(&node, KEY), 200);
    await_used(&node, &conf(&upstream, "every: 1Y, name: a"), "1");
    node.printed(&format!("limits opening-balance {} 0.5", id()));
    await_used(&node, &conf(&upstream, "every: 1Y, name: b"), "1.5");
    await_used(&node, &conf(&upstream, "every: never"), "0");
    assert_eq!(spend(&node, KEY), 200);
    await_used(&node, &conf(&upstream, "every: never, name: credit"), "1");
}

#[test]
fn an_upgrade_changes_no_count_and_a_new_node_counts_unused_budgets() {
    let upstream = provider();
    let mut node = Node::start(&conf(&upstream, "every: never"));
    assert_eq!(spend(&node, KEY), 200);
    node.records_exactly(1);
    for (lost_files, used) in [
        (&["budgets.json"][..], "0"),
        (&["budgets.json", "boot"], "1"),
    ] {
        node.process.kill();
        for name in lost_files {
            std::fs::remove_file(node.folder().join("data").join(name)).unwrap();
        }
        node.write_conf(&conf(&upstream, "every: 1Y"));
        node.start_again();
        assert_eq!(budget(&node)["used"], used, "{lost_files:?}");
    }
}

#[test]
fn a_plan_shows_what_a_budget_will_begin_with() {
    let upstream = provider();
    let node = Node::start(&conf(&upstream, "every: never"));
    let desired = |budgets: Value| {
        let key = json!({"name": "app", "value": APP, "providers": [{"name": "openai"}], "budgets": budgets});
        json!({"source": "git", "entities": [{"kind": "virtual-keys", "body": key}]})
    };
    let apply = |desired| node.call("POST", "/api/applies", &json!({"desired": desired}));
    assert_eq!(apply(desired(json!([]))).status(), 200);
    assert_eq!([APP; 2].map(|key| spend(&node, key)), [200; 2]);
    let limited = desired(json!([{"limit_usd": 2, "every": "1Y"}]));
    let plan = node.call("POST", "/api/applies/plan", &limited).text();
    assert_contains(
        &plan,
        &["begins with $2.00 spent", "would refuse requests at once"],
    );
    assert_eq!(apply(limited).status(), 200);
    assert_eq!(spend(&node, APP), 429);
}

const APP: &str = "sk-tyr-key-of-the-application-0123456789";
