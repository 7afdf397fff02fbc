//! Prepaid credit and budgets in a time zone, shared by the nodes of a cluster.

use super::Check;
use super::restarts::roll;
use super::windows::timed_fleet;
use crate::harness::fleet::chat;
use crate::harness::{Fleet, eventually};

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
