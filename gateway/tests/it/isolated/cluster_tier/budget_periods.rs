//! Prepaid credit and budgets in a time zone, shared by the nodes of a cluster.

use super::Check;
use super::restarts::roll;
use super::windows::timed_fleet;
use crate::harness::client::chat;
use crate::harness::eventually;
use crate::isolated::harness::fleet::Fleet;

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
            let body = serde_json::json!({"limit": budget["id"], "amount_usd": amount});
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
