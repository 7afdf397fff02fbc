//! What a site's requests cost, as the hub counts it.

use super::*;
use crate::provider_bill::Providers;

#[test]
fn the_hub_agrees_with_the_ledger_of_a_sites_providers() {
    let hub = Hub::start(1);
    let providers = Providers::start();
    let mut conf = hub.site_conf(&hub.create("--offline-allowance 50"));
    (conf.providers, conf.models) = Default::default();
    // The site's own provider takes the place of the hub's.
    providers.add_to(&mut conf, ["local", "openai"]);
    let mut site = Node::start(&conf);
    hub.await_allowance(50);
    providers.run_agents(&mut site, 2);
    let counted = policy::NanoUsd(providers.compare(hub.node()));
    eventually("the budget has all of it", || {
        let global = hub.node().limit("global/all/usd/never/fixed");
        (policy::NanoUsd::from_decimal(global["used"].as_str()?) == Ok(counted)).then_some(())
    });
}

#[test]
fn a_budget_that_the_hub_edits_stays_spent_at_a_site() {
    let hub = Hub::start(1);
    let with_budget = |name: &str| {
        let budget = json!({"limit_usd": 0.02, "every": "1Y", "name": name});
        json!({"name": "till", "team": "factory", "providers": [{"name": "openai"}], "budgets": [budget]})
    };
    let key = hub.node().made_key(&with_budget("old"));
    let site = hub.site(50, "");
    assert_eq!([0; 2].map(|_| ask(&site, &key, "cent").status()), [200; 2]);
    let await_spent = |node: &Node, name: &str| {
        eventually("the budget is spent", || {
            let budget = node.standing("till").into_iter().next()?;
            (budget["id"].as_str()?.ends_with(name) && budget["used"] == "0.02").then_some(())
        });
    };
    await_spent(hub.node(), "old");
    let path = "/api/virtual-keys/till";
    assert_eq!(
        hub.node().call("PUT", path, &with_budget("new")).status(),
        200
    );
    await_spent(hub.node(), "new");
    await_spent(&site, "new");
    assert_eq!(ask(&site, &key, "cent").status(), 429);
}
