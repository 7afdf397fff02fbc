//! What the hub shows and sends about the installations of its sites.

use cluster::site::{BearerToken, HubAccess, wire};

use super::*;
use crate::harness::command::assert_contains;
use crate::harness::wait::within;
use crate::harness::{client, tls};

const USD: u64 = 1_000_000_000;
const MARKUP: &str = "<!channel> <b>'\"\\\0\u{1b}[2J\n";

/// Reports for an installation that has $10 left.
pub(super) fn report(
    hub: &Hub,
    token: &str,
    installation: u64,
    health: Option<wire::Health>,
) -> Result<(), tonic::Code> {
    let access = HubAccess {
        url: format!("https://{}", hub.cable.address).parse().unwrap(),
        token: BearerToken::new(token).unwrap(),
        ca_pem: Some(hub.ca.clone()),
    };
    let request = wire::ReportRequest {
        installation,
        health,
        allowance_left_nano_usd: 10 * USD,
        ..Default::default()
    };
    let result = tls::runtime().block_on(async { access.connect().await?.report(request).await });
    result.map(drop).map_err(|status| status.code())
}

fn rejecting(revision: u64) -> wire::Health {
    wire::Health {
        applied_revision: u64::MAX,
        rejected_revision: revision,
        rejection: format!("{MARKUP}{}", "ü".repeat(5_000)),
        warnings: vec![MARKUP.to_owned(); 100],
        unsent_records: 1_234,
        clock_offset_ms: -90_000,
        ..Default::default()
    }
}

#[track_caller]
pub(super) fn await_installation(
    hub: &Hub,
    what: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Value {
    eventually(what, || {
        let site = status(hub.node());
        site["installations"]
            .as_array()?
            .iter()
            .find(|installation| is_wanted(installation))
            .cloned()
    })
}

pub(super) fn page(node: &Node, path: &str) -> String {
    client::ask(
        node.admin,
        &Ask::get(path).header("cookie", &crate::console::sign_in(node)),
    )
    .text()
}

#[test]
fn another_node_shows_the_health_and_the_leases_of_a_site() {
    let hub = Hub::start(2);
    let site = hub.site(10, "");
    let node = hub.node();
    let shown = await_installation(&hub, "it is healthy", |shown| {
        shown["health"] == "healthy" && shown["leases"] == 1
    });
    assert!(shown["applied_revision"].is_string() && shown["clock_offset_ms"].is_i64());
    assert_eq!(shown["applied_revision"], status(node)["revision"]);
    assert_eq!(shown["id"], status(&site)["installations"][0]["id"]);
    assert_eq!(shown["unsent_records"], 0);
    assert_eq!(node.metric("tyr_sites", "\"healthy\""), 1.0);
    assert_eq!(
        node.metric("tyr_site_installation_leased_usd", "plant-7"),
        10.0
    );
    assert!(!node.printed("sites list --unhealthy").contains("plant-7"));
    assert_contains(&node.printed("sites show plant-7"), &["healthy", BUDGET]);

    assert_eq!(
        node.limit(BUDGET)["held_by_sites"],
        json!({"amount": "10", "installations": 1})
    );
    assert_eq!(
        node.limit("team/office/usd/never/fixed")["held_by_sites"]["amount"],
        "0"
    );
    assert_contains(&node.printed("limits list"), &["HELD BY SITES", "$10.00"]);
    for path in ["/limits", "/config/teams/one?name=factory"] {
        assert_contains(&page(node, path), &["Held by sites: $10.00"]);
    }

    assert_eq!(site.ask(&request(KEY, "cent", 100)).status(), 200);
    eventually("the hub knows how fast it spends", || {
        (hub.rows("SELECT round(recent_spend / 1e9, 1) FROM site_node") == "1.0").then_some(())
    });
    site.write_text("no: configuration");
    await_installation(&hub, "the refused file shows", |shown| {
        shown["problems"][0]["reason"] == "configuration"
    });
    assert_eq!(node.shown("/api/status")["sites"], json!(["plant-7"]));

    hub.rows("ALTER TABLE site_node RENAME COLUMN findings TO unreadable");
    await_state(node, "unknown");
}

#[test]
fn reports_are_bounded_text_and_what_they_lack_is_unknown() {
    let hub = Hub::start(1);
    let node = hub.node();
    let token = hub.create("--offline-allowance 10");
    report(&hub, &token, 1, None).unwrap();
    report(&hub, &token, 2, Some(rejecting(7))).unwrap();
    let rejected = await_installation(&hub, "it has rejected", |shown| {
        shown["health"] == "rejected"
    });
    assert_eq!(rejected["applied_revision"], "ffffffffffffffff");
    assert!(rejected.to_string().len() < 4_000, "{rejected}");
    let silent = await_installation(&hub, "both are listed", |shown| {
        shown["id"] != rejected["id"]
    });
    assert_eq!(silent["health"], "unknown");
    for field in ["applied_revision", "unsent_records", "clock_offset_ms"] {
        assert!(silent[field].is_null(), "{silent}");
    }
    assert_eq!(
        node.metrics()
            .matches("tyr_site_installation_unsent_records{")
            .count(),
        1
    );
    assert_eq!(
        node.metric("tyr_site_installation_problem", "bundle_rejected"),
        1.0
    );

    let listed = node.printed("sites list");
    assert_contains(
        &listed,
        &[
            "unknown",
            "rejects its bundle: <!channel>",
            "1,234",
            "-90.0 s",
        ],
    );
    assert!(listed.lines().count() == 3 && !listed.contains('\u{1b}'));
    assert_contains(
        &node.printed("sites show plant-7"),
        &["and 90 more", "site_clock"],
    );
    for path in ["/cluster", "/sites", "/sites/one?name=plant-7"] {
        let page = page(node, path);
        assert!(
            page.contains("&lt;b&gt;") && !page.contains("<b>"),
            "{page}"
        );
    }

    // A contact without a report.
    hub.rows("UPDATE site_node SET seen_at = now() + interval '1 minute'");
    eventually("the report is outdated", || {
        (status(node)["health"] == "unknown").then_some(())
    });

    hub.rows("UPDATE site_node SET seen_at = now() - interval '1 hour' WHERE findings IS NULL");
    node.admin("POST", "/api/cluster/nodes/site%2Fplant-7/forget");
    eventually("only the connected installation is left", || {
        let site = status(node);
        (site["installations"][0]["id"] == rejected["id"] && site["installations"][1].is_null())
            .then_some(())
    });
}

/// These alerts take minutes to fire.
mod system_tier {
    use super::*;

    #[test]
    fn webhooks_report_each_problem_once_for_the_fleet() {
        let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
        let port = webhook.address.port();
        let hub = Hub::start_planned(2, |plan| Plan {
            also: vec![webhook.address],
            conf: Box::new(move |mock| {
                let mut conf = (plan.conf)(mock);
                conf.more += &format!(
                    "alerts: [{{name: ops, webhook: 'http://{}:{port}/', on: [site], allow_private_addresses: true}}]\n",
                    mock.ip()
                );
                conf
            }),
            ..plan
        });
        let token = hub.create("--offline-allowance 10 --offline-for 10h");
        for installation in 2..=4 {
            report(&hub, &token, installation, None).unwrap();
        }
        report(&hub, &token, 1, Some(rejecting(7))).unwrap();
        await_installation(&hub, "all reports are stored", |shown| {
            shown["health"] == "rejected"
        });
        let go_offline = |installation: u64, hours: u64, usd_per_hour: u64| {
            hub.rows(&format!(
            "UPDATE site_node SET seen_at = now() - interval '{hours} hours 5 seconds', recent_ms = 3600000, \
             recent_spend = {} WHERE node::text LIKE '%{installation}'",
            usd_per_hour * USD
        ))
        };
        let await_texts = |count: usize| {
            within(WHOLE, || (webhook.seen().len() >= count).then_some(()))
                .expect("the alerts arrive");
            Vec::from_iter(
                webhook
                    .seen()
                    .iter()
                    .map(|seen| seen.json()["text"].to_string()),
            )
        };
        go_offline(2, 9, 0);
        go_offline(3, 3, 3);
        go_offline(4, 3, 1);
        assert_contains(
            &await_texts(3).concat(),
            &[
                "1 of site plant-7 rejects its bundle: `‹!channel›",
                "2 of site plant-7 is offline, and its offline_for ends at",
                "3 of site plant-7 is offline, and has about $0.9",
            ],
        );

        report(&hub, &token, 1, Some(rejecting(8))).unwrap();
        go_offline(2, 11, 0);
        let texts = await_texts(4);
        assert_contains(
            &texts[3],
            &["2 of site plant-7 has been offline for longer"],
        );
        assert_eq!(texts.len(), 4, "{texts:?}");
    }
}
