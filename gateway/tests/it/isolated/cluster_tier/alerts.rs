//! One webhook for all nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use super::Check;
use crate::harness::conf::{KEY, OPENAI_SECRET, model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::wait::{look_for, within};
use crate::harness::{Conf, Upstream};
use crate::isolated::harness::fleet::{Fleet, Plan, counting};

/// A lost node is found within some seconds, and reported by the next run of the task.
const REPORTED: Duration = Duration::from_secs(60);

/// More than the time between two runs of the task.
const LATER: Duration = Duration::from_secs(17);

#[test]
fn a_lost_node_is_reported_once_by_whoever_leads() {
    let _check = Check::begin("alerts");
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let port = webhook.address.port();
    let mut plan = Plan::limited("");
    plan.also = vec![webhook.address];
    plan.conf = Box::new(move |mock| {
        let mut conf = counting(Conf::for_upstream(mock), "");
        let hook = mock.ip();
        conf.more += &format!(
            "alerts: [{{name: ops, webhook: 'http://{hook}:{port}/', on: [node], allow_private_addresses: true}}]\n"
        );
        conf
    });
    let mut fleet = Fleet::start(3, plan);
    fleet.nodes[0].process.kill();
    within(REPORTED, || (webhook.count() > 0).then_some(())).expect("the loss of n1 is reported");
    look_for(LATER, || assert_eq!(webhook.count(), 1, "it is sent again"));
    // The first node led, so the next leader has reported it. Now that one goes, too.
    fleet.nodes[1].process.kill();
    within(REPORTED, || (webhook.count() > 1).then_some(())).expect("the loss of n2 is reported");
    look_for(LATER, || {
        assert_eq!(webhook.count(), 2, "one is sent again")
    });
    let texts: Vec<String> = webhook
        .seen()
        .iter()
        .map(|seen| seen.json()["text"].to_string())
        .collect();
    assert!(
        texts[0].contains("n1") && texts[1].contains("n2"),
        "{texts:?}"
    );
}

/// Each of these providers has a model of its own name, which fails with this status and code.
const FAULTS: [(&str, u16, &str); 6] = [
    ("provider_down", 500, "server_error"),
    ("model_failing", 500, "server_error"),
    ("model_not_found", 404, "model_not_found"),
    ("credential_refused", 401, "invalid_api_key"),
    ("quota_exhausted", 429, "insufficient_quota"),
    ("rate_limited", 429, "rate_limit_exceeded"),
];

/// n1 leads the cluster and the east. n2 leads the west, which also has n3.
fn two_regions(upstream: SocketAddr, webhook: SocketAddr) -> Fleet {
    let mut plan = Plan::limited("");
    plan.also = vec![upstream, webhook];
    plan.own = ["east", "west", "west"]
        .map(|region| format!("region: {region}"))
        .into();
    plan.conf = Box::new(move |mock| {
        let mut conf = Conf::empty();
        let price = "{input: 1, output: 1}";
        for (name, ..) in FAULTS {
            conf.providers += &provider(
                name,
                "openai",
                (mock.ip(), upstream.port()).into(),
                OPENAI_SECRET,
                "",
            );
            conf.models += &model(name, name, price, 100);
        }
        conf.models += &model("sibling", "model_failing", price, 100);
        let grants = FAULTS.map(|(name, ..)| json!({"name": name}));
        conf.keys = format!(
            "  - {}\n",
            json!({"name": "demo", "value": KEY, "providers": grants})
        );
        conf.more = format!(
            "alerts: [{{name: ops, webhook: 'http://{}:{}/', on: [provider, store], allow_private_addresses: true}}]\n",
            mock.ip(),
            webhook.port()
        );
        conf
    });
    Fleet::start(3, plan)
}

/// These alerts take minutes to fire.
mod system_tier {
    use super::*;

    #[test]
    fn failures_on_a_follower_are_reported_without_postgres() {
        let _check = Check::begin("alerts");
        let is_repaired = Arc::new(AtomicBool::new(false));
        let works = Arc::clone(&is_repaired);
        let upstream = Upstream::start(move |exchange| {
            let body = exchange.seen.json();
            match FAULTS.iter().find(|(name, ..)| body["model"] == *name) {
                Some((_, status, code)) if !works.load(Ordering::Relaxed) => {
                    exchange.json(
                        *status,
                        &json!({"error": {"type": code, "code": code, "message": "No."}}),
                    );
                }
                // A single 429 of the sibling must not cause an alert.
                _ if exchange.number == 0 => exchange.fail(429, &[]),
                _ => exchange.json(200, &chat_completion("pong", 1, 1)),
            }
        });
        let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
        let mut fleet = two_regions(upstream.address, webhook.address);
        let names = FAULTS.map(|(name, ..)| name);
        let expected: BTreeSet<String> = names
            .into_iter()
            .chain(["store"])
            .map(str::to_owned)
            .collect();
        let await_alerts = |fleet: &Fleet, status: &str| {
            let mut reasons = BTreeSet::new();
            within(2 * REPORTED, || {
                for model in ["sibling"].into_iter().chain(names) {
                    fleet.nodes[2].post(
                        "/v1/chat/completions",
                        &json!({"model": model, "messages": [{"role": "user", "content": "hi"}]}),
                    );
                }
                let alerts = webhook.seen().into_iter().map(|seen| seen.json());
                reasons = alerts
                    .filter(|alert| alert["status"] == status)
                    .filter_map(|alert| alert["reason"].as_str().map(str::to_owned))
                    .collect();
                reasons.is_superset(&expected).then_some(())
            });
            assert_eq!(reasons, expected, "{status}");
        };

        fleet.database.server.crash();
        await_alerts(&fleet, "firing");
        for node in &fleet.nodes {
            let lists_all = || {
                let ready = node.admin("GET", "/readyz").json();
                ready["ready"] == true
                    && expected
                        .iter()
                        .all(|reason| ready["conditions"][reason] == 1)
            };
            within(REPORTED, || lists_all().then_some(()))
                .expect("each node is ready and lists them");
        }
        fleet.database.server.resume();
        fleet.nodes[1].process.kill();
        is_repaired.store(true, Ordering::Relaxed);
        await_alerts(&fleet, "resolved");

        let seen = webhook.seen();
        let messages: BTreeSet<_> = seen.iter().map(|seen| seen.header("webhook-id")).collect();
        assert_eq!(messages.len(), 2 * expected.len());
        for alert in seen
            .iter()
            .map(|seen| seen.json())
            .filter(|alert| alert["type"] == "provider")
        {
            assert_eq!(alert["subject"], alert["reason"], "{alert}");
            assert!(
                alert["region"] == "west" && alert["node"] != "n1",
                "{alert}"
            );
        }
    }
}
