//! A site whose link is cut.

use super::*;
use crate::harness::api::now_ms;
use crate::harness::command::assert_contains;
use crate::harness::pressure::Pressure;
use crate::isolated::harness::cable::State;

#[test]
fn the_allowance_is_usable_and_the_budget_holds_across_restarts() {
    let hub = Hub::start(1);
    let leaked = new_key(hub.node(), "leaked", "--allow openai --allow local");
    let mut site = hub.site(60, "--offline-for 7d");
    hub.cable.set(State::Cut);
    let spend = |site: &Node| {
        (0..40).for_each(|_| assert_eq!(site.ask(&request(KEY, "cent", 25)).status(), 200))
    };
    spend(&site);
    stop(&mut site);
    site.start_again();
    spend(&site);
    site.records_exactly(80);
    let slow = request(KEY, "cent", 25).header("x-mock", "ttft=120000");
    let running = Pressure::start(&[site.data; 2], &slow, Duration::from_millis(10));
    eventually("the provider has them", || {
        (hub.fleet.mock.requests() == 82).then_some(())
    });
    site.kill_before_checkpoints();
    drop(running.stop());
    site.start_again();
    let recorded = 80 + spend_all(&site, 25);
    assert!(
        (233..=238).contains(&recorded),
        "{recorded} of 240, of which 2 were killed"
    );
    assert_contains(
        &site.ask(&request(KEY, "cent", 25)).text(),
        &["cannot reach its hub"],
    );
    assert_eq!(
        (
            site.ask(&request(&leaked, "best", 25)).status(),
            hub.local.count()
        ),
        (200, 1)
    );
    assert_eq!(site.shown("/readyz")["degraded"], json!(["hub"]));
    assert_eq!(spend_all(hub.node(), 1_000), 4, "the rest of the budget");
    await_state(hub.node(), "offline");
    let report = hub.node().shown("/api/usage/summary");
    assert_eq!(report["coverage"]["gaps"][0]["reason"], "site_offline");

    hub.node().printed("keys revoke leaked");
    hub.cable.set(State::Up);
    await_state(&site, "connected");
    assert_ne!(ask(&site, &leaked, "small").status(), 200);
    eventually("all records are sent", || {
        (site.metric("tyr_site_unsent_records", "") < 1.0).then_some(())
    });
    // As if every confirmation had been lost.
    stop(&mut site);
    let store = rusqlite::Connection::open(site.folder().join("tyr.db")).unwrap();
    store
        .execute(
            "INSERT OR IGNORE INTO site_outbox SELECT request_id FROM usage_record",
            [],
        )
        .unwrap();
    site.start_again();
    eventually("they are sent again", || {
        (!store
            .prepare("SELECT 1 FROM site_outbox")
            .unwrap()
            .exists([])
            .unwrap())
        .then_some(())
    });
    assert_eq!(
        hub.rows("SELECT count(*) FROM usage_record WHERE boot = 2"),
        (recorded + 1).to_string()
    );
    assert_eq!(
        hub.fleet.database.cells()[BUDGET],
        (recorded * 25 + 4_000) * 10_000_000
    );
}

#[test]
fn after_offline_for_a_site_serves_local_models_or_nothing() {
    let in_days = |days: i64| {
        policy::Timestamp(now_ms().saturating_add_signed(days * 86_400_000)).to_rfc3339()
    };
    for (on_expiry, local) in [("local_models", 200), ("refuse", 503)] {
        let hub = Hub::start(1);
        let mut site = hub.site(10, &format!("--offline-for 7d --on-expiry {on_expiry}"));
        eventually("it has its lease", || {
            (site.metric("tyr_site_allowance_left_usd", "") > 9.0).then_some(())
        });
        hub.cable.set(State::Cut);
        for (day, expected) in [
            (6, [200; 4]),
            (8, [503, 503, local, local]),
            (-1, [503, 503, local, local]),
        ] {
            site.restart_at(&in_days(day));
            assert_eq!(
                ["cent", "gift", "best", "small"].map(|model| ask(&site, KEY, model).status()),
                expected,
                "{on_expiry}, day {day}"
            );
        }
    }
}

#[test]
fn a_restore_keeps_what_the_hub_has_sent() {
    let hub = Hub::start(1);
    let key = |name| new_key(hub.node(), name, "--allow openai");
    let (narrowed, deleted) = (key("narrowed"), key("deleted"));
    let mut site = hub.site(20, "");
    site.printed("backup snapshot.db");
    let body = json!({"name": "narrowed", "team": "factory", "providers": [{"name": "local"}]});
    assert_eq!(
        hub.node()
            .call("PUT", "/api/virtual-keys/narrowed", &body)
            .status(),
        200
    );
    assert!(
        hub.node()
            .admin("DELETE", "/api/virtual-keys/deleted")
            .status()
            < 300
    );
    let added = key("added");
    let is_served = |site: &Node| {
        [&narrowed, &deleted, &added].map(|key| ask(site, key, "gift").status() == 200)
    };
    eventually("the site has the changes", || {
        (is_served(&site) == [false, false, true]).then_some(())
    });
    hub.cable.set(State::Cut);
    stop(&mut site);
    site.printed("restore snapshot.db --undelete");
    site.start_again();
    assert_eq!(is_served(&site), [false, false, true]);
}
