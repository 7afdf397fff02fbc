//! The console in a real browser: gateway/tests/console/console.mjs.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use super::super::Check;
use crate::harness::api::ENCRYPTION;
use crate::harness::client::chat;
use crate::harness::conf::ADMIN;
use crate::harness::{Conf, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

const REQUESTS: u64 = 20;

/// Shop 150 rejects its bundle, every 40th is offline, and shop 1 has two installations.
const INSTALLATIONS: &str = r#"
    INSERT INTO site_node (node, site, seen_at, reported_at, offline_until, allowance_left, version,
        applied_revision, unsent_records, clock_offset_ms, findings)
    SELECT md5(shop::text)::uuid, 'shop-' || greatest(shop, 1), seen_at, seen_at, seen_at + interval '1 day',
        5e9, '0.4.0', hashint4extended(shop, 1), shop % 7, shop % 50 - 25, CASE shop
            WHEN 150 THEN '{"rejection": {"revision": 2, "reason": "<b>best</b> has no valid choice"}}'
            ELSE '{}' END
    FROM generate_series(0, 199) AS shop, LATERAL (
        SELECT now() + interval '1 hour' * CASE shop % 40 WHEN 39 THEN -shop / 7 ELSE 1 END AS seen_at) AS contact"#;

fn sites() -> String {
    let site = |shop| serde_json::json!({"name": format!("shop-{shop}"), "value": format!("the-token-of-shop-{shop}"), "teams": ["all"]});
    format!(
        "sites: {}\n",
        serde_json::Value::from_iter((1..=200).map(site))
    )
}

#[test]
fn people_see_and_change_a_cluster_in_a_browser() {
    let _check = Check::begin("console");
    let conf = |mock| Conf {
        more: ENCRYPTION.to_owned() + &sites(),
        ..counting(Conf::for_upstream(mock), "")
    };
    let mut fleet = Fleet::start(
        3,
        Plan {
            conf: Box::new(conf),
            ..Plan::limited("")
        },
    );
    fleet.database.rows(INSTALLATIONS);
    for request in 0..REQUESTS {
        let node = &fleet.nodes[request as usize % 3];
        assert_eq!(node.ask(&chat(10)).status(), 200);
    }
    let spent = eventually("all requests are in the report", || {
        let report = fleet.nodes[0]
            .admin("GET", "/api/usage/summary?team=all")
            .json();
        let total = &report["total"];
        (total["requests"] == REQUESTS).then(|| total["cost_nano_usd"].as_u64())?
    });
    let served = &fleet.mock.stats()["served"];
    let tokens = |kind: &str| served[kind].as_u64().expect("a count");
    // 0.15 and 0.60 dollars per million.
    let expected = tokens("input_tokens") * 150 + tokens("output_tokens") * 600;
    assert_eq!(spent, expected, "what the provider has served");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/console/console.mjs");
    let mut browser = Command::new("node")
        .arg(script)
        .env("ADMIN_URL", format!("http://{}", fleet.nodes[0].admin))
        .env("DATA_URL", format!("http://{}", fleet.nodes[0].data))
        .env("ADMIN_TOKEN", ADMIN)
        .env("SPENT", gateway_admin::display::money(spent))
        .env(
            "MOCK_URL",
            format!(
                "http://{}:{}/v1",
                fleet.network.outside(),
                fleet.mock.address.port()
            ),
        )
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("node starts");
    let mut answers = browser.stdin.take().expect("a pipe");
    for line in BufReader::new(browser.stdout.take().expect("a pipe")).lines() {
        match line.expect("text").as_str() {
            "kill" => fleet.nodes[2].process.kill(),
            "start" => fleet.nodes[2].start_again(),
            other => panic!("the browser asks for {other}"),
        }
        writeln!(answers, "done").expect("the browser waits");
    }
    assert!(browser.wait().expect("it ended").success());
}
