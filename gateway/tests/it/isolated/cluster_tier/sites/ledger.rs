//! The hub's ledger with wrong clocks, replaced disks and a failed Postgres.

use super::*;
use crate::harness::api::now_ms;
use crate::isolated::harness::cable::State;

fn await_left(site: &Node, usd: f64) {
    eventually(&format!("the site has ${usd} left"), || {
        ((site.metric("tyr_site_allowance_left_usd", "") - usd).abs() < 0.5).then_some(())
    });
}

#[test]
fn a_start_with_a_clock_that_is_ahead_renews_no_budget_and_blocks_none() {
    let hub = Hub::start(1);
    let keys = ["strict", "eventual"].map(|enforcement| {
        let budget = json!({"limit_usd": 3, "every": "1Y", "enforcement": enforcement});
        hub.node().made_key(&json!({"name": enforcement, "team": "factory", "providers": [{"name": "openai"}], "budgets": [budget], "rate_limits": [{"requests": 1_000, "every": "1m"}]}))
    });
    let mut site = hub.site(3, "");
    for (round, days) in [400, -2, 0].into_iter().enumerate() {
        for key in &keys {
            eventually("it serves", || {
                (site.ask(&request(key, "cent", 100)).status() == 200).then_some(())
            });
        }
        eventually("the hub has the records, with its own time", || {
            let recent = format!(
                "SELECT count(*) FROM usage_record WHERE started_at_ms > {}",
                now_ms() - 3_600_000
            );
            (hub.rows(&recent) == (2 * round + 2).to_string()).then_some(())
        });
        site.restart_at(
            &policy::Timestamp(now_ms().saturating_add_signed(days * 86_400_000)).to_rfc3339(),
        );
        await_state(&site, "connected");
    }
    assert_eq!(ask(&site, &keys[0], "cent").status(), 429);
    eventually("the eventual budget is spent too", || {
        (crate::harness::node::number(&site.limit("virtual_key/eventual/usd/1Y/calendar")["used"])
            > 2.9)
            .then_some(())
    });
}

#[test]
fn installations_divide_the_allowance_and_forget_spares_the_connected_one() {
    let hub = Hub::start(1);
    let conf = hub.site_conf(&hub.create("--offline-allowance 40"));
    let mut first = Node::start(&conf);
    await_left(&first, 40.0);
    let lost = hub.rows("SELECT node FROM site_node");
    let second = Node::start(&conf);
    await_left(&first, 20.0);
    await_left(&second, 20.0);
    first.process.kill();
    eventually("the lost disk is forgotten", || {
        hub.rows("UPDATE limit_lease SET renewed_at = now() - interval '1 hour'");
        hub.rows(&format!(
            "UPDATE site_node SET seen_at = now() - interval '1 hour' WHERE node = '{lost}'"
        ));
        let response = hub.node().call(
            "POST",
            "/api/cluster/nodes/site%2Fplant-7/forget",
            &json!({}),
        );
        assert!(
            response.json()["released"].as_u64() <= Some(2),
            "{}",
            response.text()
        );
        (second.metric("tyr_site_allowance_left_usd", "") > 39.5).then_some(())
    });
    assert_eq!(hub.rows("SELECT amount / 1000000000 FROM site_total"), "40");
}

#[test]
fn a_share_follows_use_and_counts_while_postgres_is_down() {
    let mut hub = Hub::start(1);
    let site = Node::start(&hub.site_conf(&hub.create("--offline-allowance 200")));
    await_left(&site, 10.0);
    assert_eq!(site.ask(&request(KEY, "cent", 1_000)).status(), 200);
    await_left(&site, 81.0);
    hub.cable.set(State::Cut);
    hub.fleet.database.server.crash();
    assert_eq!([spend_all(hub.node(), 300), spend_all(&site, 900)], [3, 9]);
    hub.fleet.database.server.resume();
}

#[test]
fn a_site_that_reconnects_gives_up_the_leases_that_an_operator_has_released() {
    let hub = Hub::start(1);
    let site = hub.site(40, "");
    await_left(&site, 40.0);
    hub.cable.set(State::Cut);
    await_state(&site, "offline");
    eventually("its leases are released", || {
        hub.rows("UPDATE limit_lease SET renewed_at = now() - interval '1 hour'");
        hub.rows("UPDATE site_node SET seen_at = now() - interval '1 hour'");
        let response = hub
            .node()
            .admin("POST", "/api/cluster/nodes/site%2Fplant-7/forget");
        (response.json()["released"].as_u64() > Some(0)).then_some(())
    });
    eventually("the hub spends the whole budget", || {
        (hub.node().ask(&request(KEY, "cent", 10_000)).status() == 200).then_some(())
    });
    // A site that returns within seconds would still get the recall of the release.
    hub.rows("UPDATE limit_lease SET recalled_at = recalled_at - interval '1 hour'");
    hub.cable.set(State::Up);
    await_left(&site, 0.0);
    assert_eq!(spend_all(&site, 100), 0);
}
