//! The link of a site when it is slow, and when the hub can serve only a part of its calls.

use std::time::Instant;

use super::super::*;
use super::balancers::{Balancer, Program};
use crate::harness::wait::{look_for, within};
use crate::isolated::harness::cable::State;

/// 64 kbit/s, and 600 ms in each direction.
fn satellite_to(target: std::net::SocketAddr) -> Cable {
    let cable = Cable::start(vec![target], Duration::from_millis(600));
    cable.set_bits_per_second(64_000);
    cable
}

#[test]
fn a_backlog_crosses_a_slow_link_behind_revocations_and_leases() {
    const RECORDS: u64 = 150;
    let mut hub = Hub::start(1);
    hub.cable = satellite_to((hub.fleet.network.address(0), PORT).into());
    let leaked = new_key(hub.node(), "leaked", "--allow openai");
    let mut site = hub.site(5, "");
    hub.cable.set(State::Cut);
    for _ in 0..RECORDS {
        assert_eq!(ask(&site, &leaked, "cent").status(), 200);
    }
    hub.node().printed("keys revoke leaked");
    hub.cable.set(State::Up);
    let start = Instant::now();
    let stored = || hub.fleet.database.usage().records;
    eventually("the first records arrive", || (stored() > 0).then_some(()));
    assert_eq!(ask(&site, &leaked, "cent").status(), 401);
    eventually("reports have grown", || (stored() > 20).then_some(()));
    eventually("a request beyond the allowance gets its lease", || {
        (site.ask(&request(KEY, "cent", 1_000)).status() == 200).then_some(())
    });
    assert!(stored() < RECORDS, "the lease has waited for the backlog");

    stop(&mut site);
    let database = rusqlite::Connection::open(site.folder().join("tyr.db")).unwrap();
    let unsent: u32 = database
        .query_row("SELECT count(*) FROM site_outbox", [], |row| row.get(0))
        .unwrap();
    assert!(
        u64::from(unsent) < RECORDS,
        "acknowledged records are not sent again"
    );
    let connections = hub.cable.connections();
    site.start_again();
    within(Duration::from_secs(180), || {
        (stored() > RECORDS).then_some(())
    })
    .expect("all records arrive");
    println!("{RECORDS} records and a restart took {:?}", start.elapsed());
    assert_eq!(hub.cable.connections(), connections + 1);
    assert_eq!(
        hub.fleet.database.usage().nano_usd,
        (RECORDS + 1_000) * 10_000_000
    );
}

/// About 4 kB of text that compresses to 3 kB.
fn noise(seed: u8) -> String {
    let alphabet: Vec<char> = ('a'..='z').chain('A'..='Z').chain('.'..='9').collect();
    (0..122)
        .flat_map(|block| policy::KeyHash::new(&[seed, block]).0)
        .map(|byte| alphabet[usize::from(byte) % alphabet.len()])
        .collect()
}

/// The transfer takes over a minute, which is longer than any timeout of the site, nginx or the hub.
#[test]
fn a_large_first_bundle_crosses_a_slow_link() {
    let mut hub = Hub::start(1);
    let balancer = Balancer::start(Program::Nginx, &hub);
    hub.cable = satellite_to(balancer.address);
    for number in 0..170 {
        let condition = format!("model == '{}'", noise(number));
        let rule = json!({"name": format!("rule-{number}"), "scope": "team", "subject": "factory",
            "when": condition, "targets": [{"provider": "openai"}]});
        hub.node().made("routing-rules", &rule);
    }
    let site = Node::start(&hub.site_conf(&hub.create("--offline-allowance 5")));
    let start = Instant::now();
    within(Duration::from_secs(180), || {
        (status(&site)["state"] == "connected").then_some(())
    })
    .expect("the site connects");
    println!("the bundle took {:?}", start.elapsed());
    assert!(start.elapsed().as_secs() >= 50, "the bundle is too small");
    site.shown("/api/routing-rules/rule-169");
    assert_eq!(ask(&site, KEY, "cent").status(), 200);
    assert_eq!(hub.cable.connections(), 1);
}

#[test]
fn without_postgres_a_site_is_offline_but_gets_revocations_and_backs_off() {
    let mut hub = Hub::start(1);
    let leaked = new_key(hub.node(), "leaked", "--allow local");
    let site = hub.site(5, "");
    await_state(&site, "connected");
    let connections = hub.cable.connections();
    hub.fleet.database.server.crash();
    assert_eq!(ask(&site, KEY, "cent").status(), 200);
    await_state(&site, "offline");
    look_for(Duration::from_secs(10), || {
        assert_eq!(site.ask(&request(KEY, "cent", 1_000)).status(), 429);
        assert_eq!(site.shown("/readyz")["degraded"], json!(["hub"]));
    });
    hub.node()
        .call("POST", "/api/virtual-keys/leaked/revoke", &json!({}));
    eventually("the revocation arrives", || {
        (ask(&site, &leaked, "small").status() != 200).then_some(())
    });
    let opened = hub.cable.connections() - connections;
    assert!((1..=10).contains(&opened), "{opened} new connections");

    hub.fleet.database.server.resume();
    await_state(&site, "connected");
    eventually("the record arrives", || {
        (hub.fleet.database.usage().nano_usd == 10_000_000).then_some(())
    });
}

#[test]
fn a_site_leaves_a_node_that_hangs() {
    let hub = Hub::start(2);
    let token = hub.create("--offline-allowance 5");
    eventually("the first node knows the site", || {
        (hub.fleet.nodes[0]
            .admin("GET", "/api/sites/plant-7")
            .status()
            == 200)
            .then_some(())
    });
    let site = Node::start(&hub.site_conf(&token));
    await_state(&site, "connected");
    let serving_node = (hub.cable.connections() - 1) % 2;
    hub.fleet.nodes[serving_node].process.signal("STOP");
    site.await_log(&["no connection to the hub", "no data has arrived"]);
    eventually("a request beyond the allowance gets its lease", || {
        (site.ask(&request(KEY, "cent", 1_000)).status() == 200).then_some(())
    });
}
