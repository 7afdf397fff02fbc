//! People and pauses in a fleet with an edge site.

use serde_json::json;

use super::{Hub, ask, await_state, stop};
use crate::apply::apply;
use crate::harness::command::assert_contains;
use crate::harness::conf::KEY;
use crate::harness::{Node, eventually};
use crate::isolated::harness::fleet::Plan;
use crate::sso::{Accounts, conf};

#[test]
fn a_person_has_one_budget_at_the_hub_and_at_a_site() {
    let accounts = Accounts::start();
    let issuer = accounts.issuer.address;
    let hub = Hub::start_planned(2, |plan| {
        let usual = plan.conf;
        let with_people = Box::new(move |outside: std::net::SocketAddr| {
            let mut all = usual(outside);
            all.admin = conf((outside.ip(), issuer.port()).into()).admin;
            all.teams = all.teams.replace(
                "name: factory,",
                "name: factory, members: {groups: [workers], access_profile: worker},",
            );
            all.teams += "  - {name: search}\n";
            all.more += "access_profiles: [{name: worker, providers: [{name: openai}], budgets: [{limit_usd: 0.03, every: never}]}]\n";
            all
        });
        Plan {
            conf: with_people,
            also: vec![issuer],
            ..plan
        }
    });
    let mut site = hub.site(10, "");
    let [laptop, desktop] = [(0, "laptop"), (1, "desktop")]
        .map(|(node, device)| accounts.key(&hub.fleet.nodes[node], "ann", device, &["workers"]));
    let await_status = |node: &Node, key: &str, model: &str, status: u16| {
        eventually(&format!("{model} gets {status}"), || {
            (ask(node, key, model).status() == status).then_some(())
        });
    };
    await_status(&site, &desktop, "gift", 200);
    assert_eq!(ask(&site, &desktop, "cent").status(), 200);
    let used = |node: &Node| node.limit("person/ann@example.com/usd/never/fixed")["used"].clone();
    eventually("the hub has the site's spend", || {
        (used(hub.node()) == used(&site)).then_some(())
    });
    assert_eq!(
        hub.fleet
            .nodes
            .iter()
            .map(|node| ask(node, &laptop, "cent").status())
            .collect::<Vec<_>>(),
        [200, 200]
    );
    eventually("the site has the hub's spend", || {
        (used(&site) == "0.03").then_some(())
    });
    assert_eq!(ask(&site, &desktop, "cent").status(), 429);
    hub.node()
        .printed("limits raise person/ann@example.com/usd/never/fixed 1 --until 1h");
    await_status(&site, &desktop, "cent", 200);
    assert_contains(
        &hub.node().printed("usage --by person,requested-model"),
        &["ann@example.com, cent"],
    );

    hub.node()
        .printed("providers pause openai --for 1h --reason garbled");
    apply(hub.node(), "", "teams: [{name: new}]");
    for node in hub.fleet.nodes.iter().chain([&site]) {
        await_status(node, KEY, "gift", 503);
    }
    hub.node().printed("providers resume openai");
    await_status(&site, &laptop, "gift", 200);

    accounts.sign_in_with(hub.node(), "ann", &json!({"groups": ["devs"]}));
    await_status(&site, &laptop, "gift", 401);

    let [bob, _] =
        ["bob", "eve"].map(|name| accounts.key(hub.node(), name, "laptop", &["workers"]));
    await_status(&site, &bob, "gift", 200);
    eventually("the site confirms", || {
        (!hub
            .node()
            .printed("people lock bob@example.com")
            .contains("plant-7"))
        .then_some(())
    });
    assert_eq!(ask(&site, &bob, "gift").status(), 401);
    stop(&mut site);
    await_state(hub.node(), "offline");
    assert_contains(
        &hub.node().printed("people lock eve@example.com"),
        &["not confirmed", "plant-7"],
    );
}
