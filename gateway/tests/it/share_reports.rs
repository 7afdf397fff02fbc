//! What clients, leads and operators see of fair limits and of a provider's quota.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OTHER_KEY, key, model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

#[test]
fn operators_see_all_shares_and_a_lead_only_its_own() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.teams = "  - {name: support, weight: 3}\n  - {name: payroll}\n".to_owned();
    conf.keys = key("demo", KEY, "team: support") + &key("other", OTHER_KEY, "team: payroll");
    conf.more =
        "governance: {global: {rate_limits: [{requests: 20, every: 1h, fair: true}]}}\n".to_owned();
    conf.more += "telemetry: {team_metrics: {enabled: true}}\n";
    let node = Node::start(&conf);
    let request = chat("gpt-4o-mini", 5);
    assert_eq!(node.post(CHAT, &request).status(), 200);
    let refusal = eventually("the busy team is paced", || {
        let text = node
            .ask(&Ask::post(CHAT, &request).bearer(OTHER_KEY))
            .text();
        text.contains("fair share").then_some(text)
    });
    assert_contains(&refusal, &["team 'payroll'", "operator", "`weight`"]);
    eventually("both teams have a share", || {
        node.shown("/api/limits/shares")["data"][0]["shares"]
            .get(1)
            .cloned()
    });
    assert_contains(
        &node.printed("limits shares"),
        &["team/support", "team/payroll"],
    );
    assert!(node.metric("tyr_fair_demand", r#"name="payroll""#) > 0.0);
    assert_contains(
        &node.admin("GET", "/limits").text(),
        &["Fair shares", "payroll", "weight 3"],
    );

    node.made("roles", &json!({"name": "lead", "teams": ["support"], "permissions": [{"resource": "*", "operations": ["*"]}]}));
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    for (method, path, body) in [
        ("GET", "/api/limits/shares", Value::Null),
        ("GET", "/limits", Value::Null),
        (
            "POST",
            "/api/explain",
            json!({"key": "demo", "model": "gpt-4o-mini"}),
        ),
    ] {
        let text = node
            .call_as(token["value"].as_str().unwrap(), method, path, &body)
            .text();
        assert_contains(&text, &["support", "weight"]);
        assert!(!text.contains("payroll"), "{path}: {text}");
    }
}

#[test]
fn the_page_of_a_provider_offers_its_quota_as_a_fair_limit() {
    let upstream = Upstream::start(|exchange| {
        let headers = [
            ("content-type", "application/json"),
            ("x-ratelimit-limit-tokens", "450000"),
        ];
        exchange.reply(
            200,
            &headers,
            chat_completion("pong", 1, 1).to_string().as_bytes(),
        );
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 5)).status(), 200);
    let page = |query: &str| {
        node.admin("GET", &format!("/config/providers/one?name=openai{query}"))
            .text()
    };
    assert_contains(
        &page(""),
        &[
            "450,000",
            "Make it a fair limit",
            "tokens: 405000, every: 1m, count: provider",
        ],
    );
    assert_contains(
        &page("&edit=1&quota=gpt-4o-mini&key=main"),
        &[
            "/rate_limits/0/fair",
            "405000",
            "value=\"provider\" selected",
        ],
    );
}

#[test]
fn separate_quotas_of_input_and_output_become_separate_limits() {
    let upstream = Upstream::start(|exchange| {
        let headers = [
            ("content-type", "application/json"),
            ("anthropic-ratelimit-tokens-limit", "2400000"),
            ("anthropic-ratelimit-input-tokens-limit", "2000000"),
            ("anthropic-ratelimit-output-tokens-limit", "400000"),
        ];
        let body = json!({"type": "message", "usage": {"input_tokens": 1, "output_tokens": 1}});
        exchange.reply(200, &headers, body.to_string().as_bytes());
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    assert_eq!(
        node.post("/v1/messages", &chat("claude-haiku-4-5", 5))
            .status(),
        200
    );
    let page = node
        .admin("GET", "/config/providers/one?name=anthropic")
        .text();
    let limits = [
        "tokens: 1800000, every: 1m, count: input",
        "tokens: 360000, every: 1m, count: output",
    ];
    assert_contains(&page, &limits);
    assert!(!page.contains("count: provider"), "{page}");
}

/// A node with a fair limit of 9,000 requests at a provider that reports none left.
fn with_empty_account(status: u16) -> (Node, Upstream) {
    let upstream = Upstream::start(move |exchange| {
        let headers = [
            ("content-type", "application/json"),
            ("x-ratelimit-limit-requests", "10000"),
            ("x-ratelimit-remaining-requests", "0"),
        ];
        let body = chat_completion("pong", 1, 1).to_string();
        exchange.reply(status, &headers, body.as_bytes());
    });
    let mut conf = Conf::empty();
    let lines = "retries: {max: 0}\nclient_credential: pass\n\
                 rate_limits: [{requests: 9000, every: 1m, fair: true}]";
    conf.providers = provider(
        "a",
        "openai",
        upstream.address,
        "upstream-secret-0001",
        lines,
    );
    conf.models = model("m", "a", "free", 100);
    for (name, value) in [("demo", KEY), ("other", OTHER_KEY)] {
        conf.keys += &format!("  - {{name: {name}, value: {value}, providers: [{{name: a}}]}}\n");
    }
    (Node::start(&conf), upstream)
}

fn share(node: &Node, tenant: usize) -> Option<u64> {
    node.shown("/api/limits/shares")["data"][0]["shares"][tenant]["share"].as_u64()
}

#[test]
fn a_fair_limit_paces_when_the_provider_reports_little_left() {
    for status in [200, 429] {
        let (node, _upstream) = with_empty_account(status);
        eventually("the share shrinks", || {
            node.post(CHAT, &chat("m", 5));
            share(&node, 0).filter(|share| *share < 900)
        });
        if status == 200 {
            eventually("a refusal names the provider's quota", || {
                let mut texts = (0..50).map(|_| node.post(CHAT, &chat("m", 5)).text());
                texts.find(|text| text.contains("the quota at the provider"))
            });
        }
    }
}

#[test]
fn the_account_of_a_client_does_not_shrink_the_shares() {
    let (node, _upstream) = with_empty_account(200);
    // A round that knows the second key has seen the response to the first.
    for key in [KEY, OTHER_KEY] {
        let ask = Ask::post(CHAT, &chat("m", 5)).bearer("token-of-the-client");
        assert_eq!(node.ask(&ask.header("x-tyr-key", key)).status(), 200);
    }
    let share = eventually("both keys have a share", || share(&node, 1));
    assert!(share > 900, "{share}");
}
