//! The hub knows the conditions of its sites.

use cluster::site::wire;

use super::operations::{await_installation, page, report};
use super::*;
use crate::harness::command::assert_contains;
use crate::harness::wait::within;

#[test]
fn the_hub_names_a_site_whose_model_server_fails() {
    let mut hub = Hub::start(1);
    hub.local = Upstream::start(|exchange| exchange.fail(503, &[]));
    let site = hub.site(10, "");
    let node = hub.node();
    assert_eq!(site.shown("/api/providers/local")["unreached"], true);
    within(WHOLE, || {
        assert_ne!(ask(&site, KEY, "small").status(), 200);
        let conditions = node.shown("/api/status")["conditions"].clone();
        let is_it =
            |it: &&Value| it["reason"] == "provider_down" && it["sites"] == json!(["plant-7"]);
        conditions.as_array()?.iter().find(is_it).map(drop)
    })
    .expect("the hub has the condition");
    assert_eq!(status(node)["health"], "degraded");
    assert_eq!(
        node.metric("tyr_site_installation_problem", "provider_down"),
        1.0
    );
    for path in ["/", "/sites", "/config/sites"] {
        assert_contains(&page(node, path), &["plant-7", "Provider local fails"]);
    }
    assert_eq!(page(node, "/").matches(">Sites</a>").count(), 1);

    assert_eq!(ask(node, KEY, "cent").status(), 200);
    assert_eq!(ask(&site, KEY, "cent").status(), 200);
    assert_eq!(site.shown("/api/providers/openai")["state"], "healthy");
    let count = |path: &str| node.shown(path)["data"].as_array().unwrap().len();
    eventually("both are stored", || {
        (count("/api/requests?model=cent") == 2).then_some(())
    });
    assert_eq!(count("/api/requests?model=cent&site=plant-7"), 1);
    assert_eq!(count("/api/requests?site=another"), 0);
    let usage = node.shown("/api/usage/summary?model=cent&site=plant-7");
    assert_eq!(usage["total"]["requests"], 1);
}

#[test]
fn conditions_are_bounded_text() {
    let hub = Hub::start(1);
    let token = hub.create("--offline-allowance 10");
    let condition = wire::Condition {
        reason: "<b>Disk\"_low".to_owned(),
        text: "\u{1b}[2J".repeat(1_000),
        ..Default::default()
    };
    let new = wire::Health {
        conditions: vec![condition; 50],
        ..Default::default()
    };
    report(&hub, &token, 1, Some(new)).unwrap();
    let shown = await_installation(&hub, "the conditions show", |it| {
        it["problems"][0]["reason"] == "bisk_low"
    });
    assert_eq!(shown["problems"][10]["reason"], "too_many_conditions");
    assert!(shown.to_string().len() < 7_000 && !shown.to_string().contains("u001b"));
}
