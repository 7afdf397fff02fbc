//! From a spike to its cause: counts of refusals, ranges, limits to watch and metrics by team.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::api::{chat, now_ms};
use crate::harness::conf::{ADMIN, KEY, OTHER_KEY, key, model};
use crate::harness::store::Store;
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

/// The account at Anthropic is empty, and the model `broken` fails.
fn providers() -> Upstream {
    Upstream::start(|exchange| {
        if exchange.seen.path.ends_with("/messages") {
            let error = json!({"type": "invalid_request_error", "message": "Your credit balance is too low"});
            exchange.json(400, &json!({"type": "error", "error": error}));
        } else if exchange.seen.json()["model"] == "broken" {
            exchange.fail(500, &[]);
        } else {
            exchange.json(200, &chat_completion("pong", 100, 50));
        }
    })
}

fn two_teams(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.teams = "  - {name: search}\n  - {name: payroll}\n".to_owned();
    conf.keys = key(
        "demo",
        KEY,
        "team: search\nrate_limits: [{requests: 3, every: 1d}]",
    ) + &key("other", OTHER_KEY, "team: payroll");
    conf.models += &model("broken", "openai", "{input: 1, output: 1}", 100);
    conf.models += "  - {name: best, choices: [anthropic/claude-haiku-4-5, openai/gpt-4o-mini]}\n";
    conf.more = "guardrails: [{name: orders, type: builtin, global: true, patterns: [{name: order, regex: 'ORD-[0-9]+'}]}]\n".to_owned();
    conf
}

fn send(node: &Node, key: &str, model: &str, text: &str) -> u16 {
    let body =
        json!({"model": model, "max_tokens": 5, "messages": [{"role": "user", "content": text}]});
    node.ask(&Ask::post(CHAT, &body).bearer(key)).status()
}

/// Three requests are served, one after a failover. More are refused than the sample keeps.
fn cause_spike(node: &Node) {
    for (times, key, model, text, status) in [
        (1, KEY, "best", "hi", 200),
        (2, KEY, "gpt-4o-mini", "hi", 200),
        // First, because two keys may share their quota of the sample.
        (1, OTHER_KEY, "gpt-4o-mini", "ORD-17", 400),
        (40, KEY, "gpt-4o-mini", "hi", 429),
        (18, OTHER_KEY, "gpt-4o-mini", "ORD-17", 400),
        (1, "sk-tyr-nobody-has-this-one", "gpt-4o-mini", "hi", 401),
    ] {
        for _ in 0..times {
            assert_eq!(send(node, key, model, text), status);
        }
    }
    eventually("all requests are counted", || {
        let report = node.shown("/api/usage/summary");
        (report["total"]["requests"] == 3 && report["refusals"]["total"] == 60).then_some(())
    });
    eventually("each cause is in the sample", || {
        node.shown("/api/requests?cause=guardrail_blocked")["data"]
            .get(0)
            .cloned()
    });
}

fn payroll_lead(node: &Node) -> String {
    node.made("roles", &json!({"name": "lead", "teams": ["payroll"], "permissions": [{"resource": "*", "operations": ["*"]}]}));
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    token["value"].as_str().unwrap().to_owned()
}

pub fn reports_count_every_refusal_by_cause(store: &dyn Store) {
    let upstream = providers();
    let node = Node::start(&store.under(two_teams(&upstream)));
    cause_spike(&node);
    let refusals =
        |query: &str| node.shown(&format!("/api/usage/summary?{query}"))["refusals"].take();
    let all = json!({"rate_limit": 40, "guardrail_blocked": 19, "unauthenticated": 1});
    for (query, expected) in [
        ("every=5m&from=1h", all.clone()),
        ("every=1d&timezone=Asia/Kathmandu&group_by=model", all),
        ("team=search", json!({"rate_limit": 40})),
        ("to=1h", json!({})),
        ("model=best", Value::Null),
    ] {
        assert_eq!(refusals(query)["by_cause"], expected, "{store:?}: {query}");
    }
    let largest = &refusals("group_by=key,model,team")["groups"][0];
    assert_eq!(largest["group"], json!({"key": "demo", "team": "search"}));
    assert_eq!(largest["requests"], 40);
    assert!(
        node.printed("usage")
            .contains("refused 60 requests: 40 rate_limit")
    );
    for (query, is_found) in [
        ("cause=Rate+limit&team=search", true),
        ("cause=rate_limit&team=payroll", false),
        ("provider=openai", true),
        ("provider=anthropic", true),
        ("provider=another", false),
        ("customer=x", false),
        ("tag=a=b", false),
    ] {
        let page = node.shown(&format!("/api/requests?{query}"));
        assert_eq!(page["data"][0].is_object(), is_found, "{store:?}: {query}");
    }

    let lead = payroll_lead(&node);
    let as_lead = |path| node.call_as(&lead, "GET", path, &Value::Null).json();
    assert_eq!(
        as_lead("/api/usage/summary")["refusals"]["by_cause"],
        json!({"guardrail_blocked": 19})
    );
    assert_eq!(
        as_lead("/api/usage/summary?team=search")["refusals"]["total"],
        0
    );
    assert_eq!(as_lead("/api/limits/watchlist")["total"], 0);

    assert_eq!(send(&node, KEY, "gpt-4o-mini", "hi"), 429);
    eventually("a later batch is added", || {
        (refusals("")["total"] == 61).then_some(())
    });
}

#[test]
fn the_overview_has_no_all_clear_while_every_request_is_refused() {
    let upstream = providers();
    let node = Node::start(&two_teams(&upstream));
    let overview = || node.admin("GET", "/").text();
    assert!(overview().contains("are healthy"));
    for _ in 0..2 {
        assert_eq!(send(&node, KEY, "gpt-4o-mini", "ORD-1"), 400);
    }
    eventually("the refusals show", || {
        overview()
            .contains("2 of 2 requests were refused")
            .then_some(())
    });
    assert!(!overview().contains("are healthy"));
}

#[test]
fn the_overview_names_an_empty_account_and_a_failing_model() {
    let upstream = providers();
    let node = Node::start(&two_teams(&upstream));
    for (model, page, expected) in [
        ("claude-haiku-4-5", "/", "has no credit or quota left"),
        (
            "claude-haiku-4-5",
            "/requests",
            "the account at anthropic has no credit",
        ),
        ("broken", "/", "model broken"),
    ] {
        eventually(expected, || {
            assert_eq!(send(&node, OTHER_KEY, "gpt-4o-mini", "hi"), 200);
            assert_ne!(send(&node, OTHER_KEY, model, "hi"), 200);
            node.admin("GET", page)
                .text()
                .contains(expected)
                .then_some(())
        });
    }
}

#[test]
fn the_limits_to_watch_are_the_fullest_of_all() {
    let upstream = Upstream::chat();
    let team = |number| format!("  - {{name: t{number}, rate_limits: [{{concurrent: 1}}]}}\n");
    let node = Node::start(&Conf {
        teams: (0..1_001).map(team).collect(),
        more: "governance: {users: {header: x-user, trusted_from: [127.0.0.1/32], rate_limits: [{requests: 2, every: 1d}]}}\n".to_owned(),
        ..Conf::for_upstream(upstream.address).limited("rate_limits: [{requests: 12, every: 1d}]")
    });
    for user in 0..12 {
        let request =
            Ask::post(CHAT, &chat("gpt-4o-mini", 5)).header("x-user", &format!("u{user}"));
        assert_eq!(node.ask(&request).status(), 200);
    }
    let overview = node.admin("GET", "/").text();
    assert!(
        overview.contains("12 of 12") && overview.contains("the fullest of 13 limits"),
        "{overview}"
    );
    let watched = node.shown("/api/limits/watchlist")["data"].take();
    assert_eq!(watched[0]["name"], "demo");
    let of_user = format!("/limits/one?id={}", watched[1]["id"].as_str().unwrap());
    assert_eq!(node.admin("GET", &of_user).status(), 200);
}

#[test]
fn a_range_is_the_same_on_every_page() {
    let mut node = Node::start(&Conf::empty());
    // The clocks of Adelaide were set back at 03:00 on this Sunday.
    node.restart_at("2060-04-04T02:30:00Z");
    for (query, expected) in [
        ("range=day", "2060-04-03 14:00 until 2060-04-04 13:00"),
        ("range=week", "2060-03-29 until 2060-04-05"),
        ("range=last-month", "2060-03-01 until 2060-04-01"),
        (
            "from=2060-04-04T01:00&to=2060-04-04T05:00",
            "2060-04-04 01:00 until 2060-04-04 05:00",
        ),
        (
            "from=2060-04-01&to=2060-04-02T00:00:00Z",
            "2060-04-01 until 2060-04-02 10:30",
        ),
    ] {
        for path in ["/", "/usage", "/requests", "/audit"] {
            let request = Ask::get(&format!("{path}?{query}"))
                .bearer(ADMIN)
                .header("cookie", "tyr_timezone=Australia/Adelaide");
            let page = crate::harness::client::ask(node.admin, &request).text();
            assert!(
                page.contains(&format!("From {expected} (Australia/Adelaide)")),
                "{path}?{query}: {page}"
            );
        }
    }
}

#[test]
fn charts_use_utc_days_only_if_local_days_have_too_many_records() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    assert_eq!(send(&node, KEY, "gpt-4o-mini", "hi"), 200);
    node.records_exactly(1);
    // The range has all of today in UTC at any hour, so the daily sums that are edited below count.
    let to = policy::Timestamp(now_ms() + 3 * 86_400_000).to_date();
    let zone = |query: &str| {
        node.shown(&format!(
            "/api/usage/summary?every=1d&timezone=Asia/Tokyo&to={to}&{query}"
        ))["timezone"]
            .take()
    };
    assert_eq!(zone("group_by=key&utc_fallback=true"), "Asia/Tokyo");
    let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
    eventually("the sums stand for many records", || {
        (database
            .execute("UPDATE usage_rollup SET requests = 1000000", [])
            .ok()?
            > 0)
        .then_some(())
    });
    assert_eq!(zone("group_by=key&utc_fallback=true"), "UTC");
    assert_eq!(zone("group_by=team&utc_fallback=true"), "Asia/Tokyo");
    assert_eq!(zone("group_by=model&utc_fallback=true"), "Asia/Tokyo");
    assert_eq!(zone("group_by=key"), "Asia/Tokyo");
    // As after an upgrade, when teams have only daily sums.
    let upgrade = "UPDATE usage_summary SET requests = 1000000;
        UPDATE usage_coverage SET rollups_from_ms = 9000000000000";
    database.execute_batch(upgrade).unwrap();
    assert_eq!(zone("group_by=team&utc_fallback=true"), "UTC");
    assert_eq!(zone("group_by=team"), "Asia/Tokyo");
}

#[test]
fn metrics_by_team_are_opt_in_and_bounded() {
    let upstream = providers();
    let mut conf = two_teams(&upstream);
    let node = Node::start(&conf);
    assert_eq!(send(&node, OTHER_KEY, "gpt-4o-mini", "hi"), 200);
    assert!(!node.metrics().contains("tyr_team_"));
    conf.more += "telemetry: {team_metrics: {enabled: true, max_teams: 1}}\n";
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    for (key, text) in [(KEY, "hi"), (KEY, "ORD-1"), (OTHER_KEY, "hi")] {
        send(&node, key, "gpt-4o-mini", text);
    }
    for line in [
        r#"tyr_team_requests_total{end="success",team="search"} 1"#,
        r#"tyr_team_requests_total{end="refused",team="search"} 1"#,
        r#"tyr_team_tokens_total{kind="output",team="search"} 50"#,
        r#"tyr_team_cost_nano_usd_total{team="search"} 45000"#,
        r#"tyr_team_cost_nano_usd_total{team="(other)"} 45000"#,
    ] {
        eventually(line, || node.metrics().contains(line).then_some(()));
    }
    assert!(!node.metrics().contains("payroll"));
}

/// These tests need a browser.
mod system_tier {
    use super::*;

    #[test]
    fn browser_leads_from_a_spike_to_its_cause() {
        let upstream = providers();
        let node = Node::start(&two_teams(&upstream));
        cause_spike(&node);
        let browser = Command::new("node")
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/console/overview.mjs"
            ))
            .env("ADMIN_URL", format!("http://{}", node.admin))
            .env("ADMIN_TOKEN", ADMIN)
            .env("TZ", "Australia/Darwin")
            .env("LEAD_TOKEN", payroll_lead(&node))
            .status();
        assert!(browser.expect("node starts").success());
    }
}
