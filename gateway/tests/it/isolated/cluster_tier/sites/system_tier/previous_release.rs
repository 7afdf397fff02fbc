//! Upgrades, mixed fleets and rollbacks with the binary of the previous release, `TYR_PREVIOUS_BIN`.

use std::path::PathBuf;

use serde_json::json;

use super::super::applies::factory_keys;
use super::super::{BUDGET, Hub, ask, await_state, new_key, request, spend_all};
use crate::apply_watch::{apply, value_of};
use crate::backup;
use crate::harness::api::ENCRYPTION;
use crate::harness::conf::{DIRECTIVES, KEY, OTHER_KEY};
use crate::harness::node::{Place, number, readiness, used};
use crate::harness::{Conf, Node, Upstream, eventually, ports, previous_binary};
use crate::isolated::harness::cable::State;

fn previous() -> PathBuf {
    previous_binary().expect("TYR_PREVIOUS_BIN is set, as by `make test-system`")
}

pub fn start_previous(conf: &Conf) -> Node {
    let place = Place {
        program: Some(previous()),
        ..Place::default()
    };
    let node = Node::launch_at(conf, ports::free(), ports::free(), place);
    node.await_ready();
    node
}

pub fn upgrade(node: &mut Node) {
    node.interrupt();
    node.renew_program();
    node.start_again();
}

/// Follows `docs/upgrades.md`. There is a snapshot only if a SQLite file was migrated.
pub fn roll_back(node: &mut Node) {
    node.interrupt();
    for entry in node.folder().read_dir().unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if name.starts_with("tyr.schema-") {
            node.printed(&format!("restore {name}"));
        }
    }
    node.use_program(previous());
    node.start_again();
}

#[track_caller]
fn await_status(node: &Node, key: &str, status: u16) {
    eventually(&format!("status {status}"), || {
        (ask(node, key, "gift").status() == status).then_some(())
    });
}

#[test]
fn a_single_node_rolls_back_with_its_revocations_and_spend() {
    let upstream = Upstream::chat();
    let mut conf =
        Conf::for_upstream(upstream.address).limited("budgets: [{limit_usd: 5, every: never}]");
    conf.more += ENCRYPTION;
    // The previous release does not know this field.
    conf.providers = conf.providers.replace(DIRECTIVES, "");
    let mut node = start_previous(&conf);
    let [kept, leaked] = ["kept", "leaked"].map(|name| backup::new_key(&node, name));
    assert_eq!(backup::status(&node, KEY), 200);
    node.records_exactly(1);

    upgrade(&mut node);
    node.printed("keys revoke leaked");
    node.printed("keys revoke other");
    assert_eq!(backup::status(&node, KEY), 200);
    node.records_exactly(2);
    let spent = used(&node, "demo");
    let report = |node: &Node| node.shown("/api/usage/summary")["total"]["requests"].clone();

    roll_back(&mut node);
    assert_eq!(used(&node, "demo"), spent);
    assert_eq!(report(&node), 2);
    assert_eq!(
        [kept.as_str(), &leaked, OTHER_KEY].map(|key| backup::status(&node, key)),
        [200, 401, 401]
    );
    node.made("teams", &json!({"name": "after"}));
    assert_eq!(readiness(&node), (200, Vec::new()));

    upgrade(&mut node);
    node.shown("/api/teams/after");
    node.records_exactly(3);
    node.printed("audit verify");
}

#[test]
fn a_mixed_fleet_shares_keys_limits_and_usage_and_rolls_back() {
    let mut hub = Hub::start_program(3, Some(previous()));
    // The site connects to the first node, and the last one takes the changes.
    for index in [0, 2] {
        upgrade(&mut hub.fleet.nodes[index]);
        hub.fleet.await_whole();
    }
    let mut site = start_previous(&hub.site_conf(&hub.create("--offline-allowance 10")));
    hub.await_allowance(10);
    let of_old = new_key(&hub.fleet.nodes[1], "of-old", "--allow openai");
    let of_new = new_key(hub.node(), "of-new", "--allow openai");
    let spend_a_dollar = |node: &Node| {
        eventually("a request is served", || {
            (node.ask(&request(KEY, "cent", 100)).status() == 200).then_some(())
        });
    };
    for node in hub.fleet.nodes.iter().chain([&site]) {
        await_status(node, &of_old, 200);
        await_status(node, &of_new, 200);
        spend_a_dollar(node);
    }
    hub.node().printed("keys revoke of-old");
    await_status(&site, &of_old, 401);
    for node in &hub.fleet.nodes {
        await_status(node, &of_old, 401);
        eventually("the node counts the spend of all", || {
            (number(&node.limit(BUDGET)["used"]) == 4.0 && readiness(node).1.is_empty())
                .then_some(())
        });
    }

    // The site rolls back with a record that the hub lacks.
    upgrade(&mut site);
    hub.await_allowance(10);
    hub.cable.set(State::Cut);
    spend_a_dollar(&site);
    roll_back(&mut site);
    hub.cable.set(State::Up);
    await_state(&site, "connected");
    assert_eq!(spend_all(&hub.fleet.nodes[1], 500), 19);
    eventually("each request is booked once", || {
        (hub.fleet.database.usage().nano_usd == 100_000_000_000).then_some(())
    });

    for index in [0, 2] {
        roll_back(&mut hub.fleet.nodes[index]);
        hub.fleet.await_whole();
    }
    for node in &hub.fleet.nodes {
        assert_eq!(spend_all(node, 100), 0);
        assert_eq!(ask(node, &of_old, "gift").status(), 401);
        await_status(node, OTHER_KEY, 200);
    }
}

#[test]
fn an_apply_and_its_rollback_reach_a_mixed_fleet() {
    let mut hub = Hub::start_program(2, Some(previous()));
    upgrade(&mut hub.fleet.nodes[1]);
    hub.fleet.await_whole();
    let site = start_previous(&hub.site_conf(&hub.create("--offline-allowance 10")));
    await_state(&site, "connected");
    let await_everywhere = |status: u16| {
        for node in hub.fleet.nodes.iter().chain([&site]) {
            await_status(node, &value_of("k1"), status);
        }
    };
    apply(hub.node(), &factory_keys(2), "", 0);
    await_everywhere(200);
    hub.node().printed("rollback --yes");
    await_everywhere(401);
}

#[derive(Clone, Copy)]
enum Part {
    Hub,
    Site,
}

/// Each part is upgraded while the site is offline, with an open lease and unsent records.
fn upgrade_in_order(order: [Part; 2]) {
    let mut hub = Hub::start_program(1, Some(previous()));
    let keys = ["first", "second"].map(|name| (name, new_key(hub.node(), name, "--allow openai")));
    let mut site = start_previous(&hub.site_conf(&hub.create("--offline-allowance 10")));
    let await_full_allowance = |site: &Node| {
        eventually("the site has its allowance", || {
            (site.metric("tyr_site_allowance_left_usd", "") > 9.99).then_some(())
        });
    };
    let mut spent_usd = 0;
    for (part, (name, key)) in order.into_iter().zip(keys) {
        await_full_allowance(&site);
        hub.cable.set(State::Cut);
        for _ in 0..3 {
            assert_eq!(site.ask(&request(&key, "cent", 100)).status(), 200);
        }
        match part {
            Part::Hub => upgrade(&mut hub.fleet.nodes[0]),
            Part::Site => upgrade(&mut site),
        }
        let beyond_the_lease = request(KEY, "cent", (91 - spent_usd) * 100);
        assert_ne!(hub.node().ask(&beyond_the_lease).status(), 200);
        for _ in 0..7 {
            assert_eq!(site.ask(&request(&key, "cent", 100)).status(), 200);
        }
        assert_eq!(site.ask(&request(&key, "cent", 100)).status(), 429);
        hub.node().printed(&format!("keys revoke {name}"));

        // The refused request has recalled the lease. A site that learned of it would keep a smaller one.
        eventually("the recall has expired", || {
            let recent =
                "SELECT count(*) FROM limit_lease WHERE recalled_at > now() - interval '3 seconds'";
            (hub.fleet.database.rows(recent) == "0").then_some(())
        });
        hub.cable.set(State::Up);
        await_status(&site, &key, 401);
        eventually("a request beyond the allowance gets its lease", || {
            (site.ask(&request(KEY, "cent", 1_500)).status() == 200).then_some(())
        });
        spent_usd += 25;
        eventually("each request is booked once", || {
            (hub.fleet.database.usage().nano_usd == spent_usd * 1_000_000_000).then_some(())
        });
        await_state(&site, "connected");
        await_state(hub.node(), "connected");
    }
    assert_eq!(spend_all(hub.node(), 1_000), 5, "the rest of the budget");
    assert_eq!(spend_all(&site, 100), 0);
}

#[test]
fn the_hub_upgrades_before_its_site() {
    upgrade_in_order([Part::Hub, Part::Site]);
}

#[test]
fn a_site_upgrades_before_its_hub() {
    upgrade_in_order([Part::Site, Part::Hub]);
}

#[test]
fn an_earlier_site_keeps_keys_with_identities_and_charges_negotiated_prices() {
    let issuer = crate::workloads::FileIssuer::create();
    let hub = super::super::workloads::start_hub(&issuer);
    let site = start_previous(&hub.site_conf(&hub.create("--offline-allowance 10")));
    eventually("the site serves", || {
        (ask(&site, super::super::workloads::VALUE, "cent").status() == 200).then_some(())
    });
    assert_eq!(site.records_exactly(1)[0].cost_nano_usd, 5_000_000);
}
