//! A site that is connected.

use super::*;
use crate::harness::client;
use crate::harness::command::assert_contains;
use crate::harness::conf::OPENAI_SECRET;
use crate::harness::node::number;
use crate::harness::pressure::{Pressure, count};
use crate::isolated::harness::cable::State;
use crate::isolated::harness::tinyproxy::Tinyproxy;

#[test]
fn a_site_behind_a_proxy_serves_its_teams_and_follows_any_node() {
    let (mut hub, proxy) = (Hub::start(2), Tinyproxy::start());
    let token = hub.create("--offline-allowance 20");
    assert_eq!(status(hub.node())["state"], "pending");
    let site = Node::start(
        &hub.site_conf(&token)
            .server(&format!("outbound_proxy: {{url: '{}'}}", proxy.url())),
    );
    hub.await_allowance(20);
    assert!(proxy.has_seen(&format!("CONNECT {}", hub.cable.address)));
    assert_eq!(
        crate::isolated::harness::fleet::members(hub.node()).len(),
        2
    );
    assert_eq!(site.shown("/readyz")["degraded"], json!([]));
    assert_eq!(hub.node().shown("/readyz")["degraded"], json!([]));

    let paid = site.ask(&request(KEY, "cent", 3_000));
    assert_eq!(
        paid.status(),
        200,
        "more than the allowance: {}",
        paid.text()
    );
    assert_contains(&hub.fleet.mock.last().to_string(), &[OPENAI_SECRET]);
    assert_eq!(
        (ask(&site, KEY, "assistant").status(), hub.local.count()),
        (200, 1)
    );
    assert_eq!(ask(&site, OTHER_KEY, "cent").status(), 401);
    assert_eq!(ask(&site, KEY, "claude-haiku-4-5").status(), 404);
    for node in &hub.fleet.nodes {
        eventually("each node counts it", || {
            (number(&node.limit(BUDGET)["used"]) > 29.9).then_some(())
        });
    }
    let record = hub.node().shown(&format!(
        "/api/usage/{}",
        paid.header("x-request-id").unwrap()
    ));
    assert_eq!(
        json!([record["key"], record["tags"]]),
        json!(["demo", {"site": "plant-7"}])
    );
    assert_eq!(
        hub.node().ask(&request(OTHER_KEY, "cent", 500)).status(),
        200
    );
    eventually("the site counts the usage of the hub", || {
        ask(&site, KEY, "cent");
        (number(&site.limit("global/all/usd/never/fixed")["used"]) > 35.0).then_some(())
    });
    assert_contains(
        &hub.node().printed("sites list"),
        &["plant-7", "connected", env!("CARGO_PKG_VERSION")],
    );
    let page = client::ask(
        hub.node().admin,
        &Ask::get("/cluster").header("cookie", &crate::console::sign_in(hub.node())),
    );
    assert_contains(
        &page.text(),
        &["1 of 1 connected", "plant-7", "Allowance left"],
    );
    assert!(
        hub.node()
            .metric("tyr_site_last_contact_timestamp_seconds", "plant-7")
            > 0.0
    );

    hub.fleet.nodes[0].process.kill();
    let private = new_key(hub.node(), "private", "--allow local");
    eventually("the key arrives", || {
        (ask(&site, &private, "best").status() == 200).then_some(())
    });
    assert_eq!(
        (ask(&site, &private, "cent").status(), hub.local.count()),
        (403, 2)
    );
    assert_contains(
        &site
            .call("POST", "/api/teams", &json!({"name": "own"}))
            .text(),
        &["defined at the hub"],
    );
    hub.fleet.database.server.crash();
    hub.node()
        .call("POST", "/api/virtual-keys/private/revoke", &json!({}));
    eventually("the revocation arrives without Postgres", || {
        (ask(&site, &private, "small").status() != 200).then_some(())
    });
    hub.fleet.database.server.resume();
}

#[test]
fn the_hub_can_spend_what_a_connected_site_has_leased() {
    let hub = Hub::start(1);
    let site = hub.site(60, "--offline-for 7d");
    assert_eq!(site.ask(&request(KEY, "cent", 1_000)).status(), 200);
    assert_eq!(spend_all(hub.node(), 500), 18);
    assert_eq!(ask(&site, KEY, "cent").status(), 429);
    assert_eq!(hub.node().shown("/api/cluster")["stranded"], json!([]));
}

#[test]
fn a_site_applies_access_profiles_and_guardrails() {
    let hub = Hub::start(1);
    let site = hub.site(20, "");
    hub.node().made(
        "guardrails",
        &json!({"name": "pii", "type": "builtin", "detect": ["email"]}),
    );
    hub.node().made(
        "access-profiles",
        &json!({"name": "staff", "providers": [{"name": "openai"}], "guardrails": ["pii"]}),
    );
    let key = hub
        .node()
        .made_key(&json!({"name": "new", "team": "factory", "access_profile": "staff"}));
    eventually("the site has the key", || {
        (ask(&site, &key, "gift").status() == 200).then_some(())
    });
    let mut body = chat("gift", 1);
    body["messages"][0]["content"] = "anna@example.com".into();
    let refused = site.ask(&Ask::post("/v1/chat/completions", &body).bearer(&key));
    assert_contains(&refused.text(), &["guardrail_blocked"]);
}

#[test]
fn a_strict_budget_that_the_hub_has_spent_refuses_for_good() {
    let (_hub, site) = site_after_spend_of_ann("strict");
    let refusal = site.ask(&of_user("ann", 25));
    assert_eq!(refusal.header("x-should-retry"), Some("false"));
}

fn of_user(user: &str, cents: u64) -> Ask {
    request(KEY, "cent", cents).header("x-tyr-user", user)
}

/// Each end user has a budget of a dollar, and `ann` has spent hers at the hub.
fn site_after_spend_of_ann(enforcement: &str) -> (Hub, Node) {
    let hub = Hub::start(1);
    let budget = json!({"limit_usd": 1, "every": "1Y", "enforcement": enforcement});
    let users = json!({"trusted_from": ["*"], "budgets": [budget]});
    let mut conf = hub.fleet.conf_of(0);
    let governance = format!("governance: {{users: {users}, ");
    conf.more = conf.more.replace("governance: {", &governance);
    hub.node().write_conf(&conf);
    assert_eq!(hub.node().admin("POST", "/api/reload").status(), 200);
    let site = hub.site(20, "");
    assert_eq!(hub.node().ask(&of_user("ann", 100)).status(), 200);
    eventually("the store has the spend", || {
        (hub.fleet.database.usage().records == 1).then_some(())
    });
    (hub, site)
}

#[test]
fn a_burst_does_not_spend_what_the_hub_has_spent() {
    let (hub, site) = site_after_spend_of_ann("eventual");
    let served = |user| {
        let heard = Pressure::start(&[site.data; 8], &of_user(user, 25), Duration::ZERO).after(16);
        count(&heard, 200)
    };
    assert_eq!([served("ann"), served("bob")], [0, 4]);

    // A silent link delays a request only briefly.
    hub.cable.set(State::Cut);
    assert_eq!(site.ask(&of_user("cy", 25)).status(), 200);
    assert_eq!(site.shown("/readyz")["degraded"], json!([]));
}
