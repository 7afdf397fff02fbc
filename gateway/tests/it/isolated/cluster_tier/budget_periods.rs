//! Prepaid credit and budgets in a time zone, shared by the nodes of a cluster.

use std::time::Duration;

use serde_json::json;

use super::Check;
use super::restarts::roll;
use super::windows::timed_fleet;
use crate::harness::client::{Connection, chat};
use crate::harness::conf::{KEY, key, model};
use crate::harness::pressure::{Pressure, count};
use crate::harness::{Conf, Upstream, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, WHOLE};

/// Each pays for 12 requests.
const BUDGETS: &str = "budgets: [\
    {limit_usd: 0.012, every: never}, \
    {limit_usd: 0.012, every: never, enforcement: strict, name: strict}, \
    {limit_usd: 0.012, every: 1Y, fiscal_start: 7, timezone: Asia/Kolkata}, \
    {limit_usd: 0.012, every: 1Y, fiscal_start: 7, timezone: Pacific/Apia, enforcement: strict}]";

fn await_used(fleet: &Fleet, used: &str) {
    eventually("all nodes count the same", || {
        let mut budgets = fleet.nodes.iter().flat_map(|node| node.standing("demo"));
        budgets.all(|budget| budget["used"] == used).then_some(())
    });
}

#[test]
fn they_hold_across_nodes_and_restarts() {
    let _check = Check::begin("budget periods");
    let (_, provider, mut fleet) = timed_fleet(BUDGETS.to_owned(), &[]);
    for used in ["0.006", "0.012"] {
        for _ in 0..6 {
            eventually("a node admits the request", || {
                let mut nodes = fleet.nodes.iter();
                nodes.find(|node| node.ask(&chat(5)).status() == 200)
            });
        }
        await_used(&fleet, used);
        roll(&mut fleet);
        await_used(&fleet, used);
    }
    for node in &fleet.nodes {
        assert_eq!(node.ask(&chat(5)).status(), 429);
    }
    assert_eq!(provider.count(), 12);
    let audit = fleet.nodes[0].shown("/api/cluster/audit");
    assert_eq!(audit["explained"], true, "{audit}");
}

#[test]
fn an_opening_balance_counts_on_all_nodes() {
    let _check = Check::begin("opening balance");
    let (_, provider, fleet) = timed_fleet(BUDGETS.to_owned(), &[]);
    // Another node corrects the first amount.
    for (node, amount) in fleet.nodes.iter().zip(["0.011", "0.009"]) {
        for budget in node.standing("demo") {
            let body = json!({"limit": budget["id"], "amount_usd": amount});
            let response = node.call("POST", "/api/limits/opening-balance", &body);
            assert_eq!(response.status(), 200, "{}", response.text());
        }
        await_used(&fleet, amount);
    }
    for _ in 0..3 {
        eventually("a node admits the request", || {
            let mut nodes = fleet.nodes.iter();
            nodes.rfind(|node| node.ask(&chat(5)).status() == 200)
        });
    }
    for node in &fleet.nodes {
        assert_eq!(node.ask(&chat(5)).status(), 429);
    }
    assert_eq!(provider.count(), 3);
    await_used(&fleet, "0.012");
    let audit = fleet.nodes[0].shown("/api/cluster/audit");
    assert_eq!(audit["explained"], true, "{audit}");
}

#[test]
fn a_budget_that_all_nodes_edit_at_once_counts_its_period_once() {
    let _check = Check::begin("edited budgets");
    let budgets = |name, month| {
        format!(
            "budgets: [{{limit_usd: 0.004, every: 1Y, name: {name}}}, \
            {{limit_usd: 0.004, every: 1Y, fiscal_start: {month}, enforcement: strict}}]"
        )
    };
    let (before, after) = (budgets("a", 2), budgets("b", 7));
    let (_, provider, fleet) = timed_fleet(before.clone(), &[]);
    for node in &fleet.nodes {
        assert_eq!(node.ask(&chat(5)).status(), 200);
    }
    await_used(&fleet, "0.003");
    std::thread::scope(|scope| {
        for (number, node) in fleet.nodes.iter().enumerate() {
            let mut conf = fleet.conf_of(number);
            conf.keys = conf.keys.replace(&before, &after);
            node.write_conf(&conf);
            scope.spawn(|| assert_eq!(node.admin("POST", "/api/reload").status(), 200));
        }
    });
    await_used(&fleet, "0.003");
    eventually("a node admits the last request", || {
        let mut nodes = fleet.nodes.iter();
        nodes.find(|node| node.ask(&chat(5)).status() == 200)
    });
    await_used(&fleet, "0.004");
    assert!(
        fleet
            .nodes
            .iter()
            .all(|it| it.ask(&chat(5)).status() == 429)
    );
    assert_eq!(provider.count(), 4);
}

#[test]
fn all_nodes_count_the_requests_that_ran_in_a_crash() {
    let _check = Check::begin("running requests in a crash");
    let provider = Upstream::start(|exchange| _ = exchange.left_within(WHOLE));
    let port = provider.address.port();
    let plan = Plan {
        conf: Box::new(move |mock| {
            let mut conf = Conf::for_upstream((mock.ip(), port).into());
            conf.models = model("gpt-4o-mini", "openai", "{input: 0, output: 200}", 5);
            conf.keys = key("demo", KEY, "budgets: [{limit_usd: 1, every: never}]");
            conf
        }),
        also: vec![provider.address],
        ..Plan::limited("")
    };
    let mut fleet = Fleet::start(3, plan);
    let mut connection = Connection::open(fleet.nodes[0].data);
    connection.ask(&chat(5));
    let seen = eventually("the provider has it", || provider.seen().pop());
    fleet.nodes[0].await_checkpoint(seen.header("x-request-id").unwrap());
    fleet.nodes[0].process.kill();
    fleet.nodes[0].start_again();
    await_used(&fleet, "0.001");
    let audit = fleet.nodes[1].shown("/api/cluster/audit");
    assert_eq!(audit["explained"], true, "{audit}");
}

/// Starts a fleet whose budget pays for four requests.
fn fleet_with_budget() -> (Upstream, Fleet) {
    let budget = "budgets: [{limit_usd: 0.004, every: 1Y}]";
    let (_, provider, fleet) = timed_fleet(budget.to_owned(), &[]);
    (provider, fleet)
}

#[test]
fn a_rollback_on_nodes_without_volumes_loses_no_spend() {
    let _check = Check::begin("budget rollback");
    let (provider, mut fleet) = fleet_with_budget();
    let released = fleet.conf_of(0);
    let mut edited = released.clone();
    edited.keys = released
        .keys
        .replace("limit_usd: 0.004,", "limit_usd: 0.004, name: edited,");
    assert_ne!(edited.keys, released.keys);
    // Only the first node gets the release, and the others keep the earlier budget throughout.
    for conf in [&edited, &released] {
        let node = &mut fleet.nodes[0];
        assert_eq!([(); 2].map(|()| node.ask(&chat(5)).status()), [200; 2]);
        node.process.signal("TERM");
        node.process.wait(WHOLE).expect("it ends");
        std::fs::remove_dir_all(node.folder().join("data")).unwrap();
        node.write_conf(conf);
        node.start_again();
    }
    await_used(&fleet, "0.004");
    assert_eq!(fleet.nodes[0].ask(&chat(5)).status(), 429);
    assert_eq!(provider.count(), 4);
}

#[test]
fn a_spent_budget_serves_nothing_while_it_is_edited() {
    let _check = Check::begin("budget edits");
    let (provider, fleet) = fleet_with_budget();
    let key_with = |name: &str| {
        let budgets = [json!({"limit_usd": 0.004, "every": "1Y", "name": name})];
        json!({"name": "app", "providers": [{"name": "openai"}], "budgets": budgets})
    };
    let ask = chat(5).bearer(&fleet.nodes[0].made_key(&key_with("first")));
    assert_eq!(
        [(); 4].map(|()| fleet.nodes[0].ask(&ask).status()),
        [200; 4]
    );
    eventually("all nodes have the spend", || {
        let mut budgets = fleet.nodes.iter().flat_map(|node| node.standing("app"));
        budgets
            .all(|budget| budget["used"] == "0.004")
            .then_some(())
    });
    let targets = Vec::from_iter(fleet.nodes.iter().map(|node| node.data));
    let burst = Pressure::start(&targets, &ask, Duration::from_millis(2));
    for name in ["second", "third", "fourth"] {
        let edit = fleet.nodes[0].call("PUT", "/api/virtual-keys/app", &key_with(name));
        assert_eq!(edit.status(), 200, "{}", edit.text());
    }
    assert!(count(&burst.stop(), 429) > 0);
    assert_eq!(provider.count(), 4);
}
