//! Alerts at a webhook of the test.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway_net::clock::SystemClock;
use policy::Clock;
use ring::hmac;
use serde_json::{Value, json};

use crate::harness::upstream::{Seen, chat_completion};
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Node, Upstream, client, eventually, tyr_binary};

const CHAT: &str = "/v1/chat/completions";
const SECRET: &str = "a-secret-of-16-characters";

fn conf(provider: &Upstream, webhook: &Upstream) -> Conf {
    let mut conf =
        Conf::for_upstream(provider.address).limited("budgets: [{limit_usd: 0.001, every: 1Y}]");
    conf.more = format!(
        "alerts:\n  - {{name: ops, webhook: 'http://{}/hook?token=t', secret: {SECRET}, \
         allow_private_addresses: true}}\n",
        webhook.address
    );
    conf
}

fn chat() -> Value {
    json!({"model": "gpt-4o-mini", "max_tokens": 5, "messages": [{"role": "user", "content": "hi"}]})
}

/// Those of one kind, with checked signatures.
fn received(webhook: &Upstream, kind: &str) -> Vec<Value> {
    let all = webhook.seen().into_iter().map(|seen| {
        let body = verified(&seen);
        assert_eq!(seen.path, "/hook?token=t");
        body
    });
    all.filter(|body| body["type"] == kind).collect()
}

fn verified(seen: &Seen) -> Value {
    let header = |name: &str| seen.header(name).unwrap_or_else(|| panic!("no {name}"));
    let body = String::from_utf8(seen.body.clone()).expect("text");
    let signed = format!(
        "{}.{}.{body}",
        header("webhook-id"),
        header("webhook-timestamp")
    );
    let signature = header("webhook-signature")
        .strip_prefix("v1,")
        .expect("its version");
    let signature = STANDARD.decode(signature).expect("base64");
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes());
    hmac::verify(&key, signed.as_bytes(), &signature).expect("it is signed");
    serde_json::from_str(&body).expect("JSON")
}

#[test]
fn a_budget_is_reported_at_each_threshold_once() {
    // 0.15 dollars per million input tokens.
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1_800, 0)));
    // The first message is refused, and sent again.
    let webhook = Upstream::start(|exchange| match exchange.number {
        0 => exchange.fail(500, &[]),
        _ => exchange.reply(200, &[], b"ok"),
    });
    let mut node = Node::start(&conf(&provider, &webhook));
    let texts = |count: usize| {
        eventually("the alerts arrive", || {
            let all = received(&webhook, "budget");
            (all.len() >= count).then_some(all)
        })
    };
    let ask = |node: &Node, times: usize| {
        for _ in 0..times {
            assert_eq!(node.post(CHAT, &chat()).status(), 200);
        }
    };
    ask(&node, 2);
    let all = texts(2);
    assert_eq!(all[0]["id"], all[1]["id"], "the same message again");
    assert!(
        all[1]["text"]
            .as_str()
            .expect("text")
            .ends_with("is 50 % used."),
        "{all:?}"
    );
    ask(&node, 1);
    assert!(
        texts(3)[2]["text"]
            .as_str()
            .expect("text")
            .ends_with("is 80 % used.")
    );
    node.process.signal("INT");
    assert!(node.process.wait(SOON).is_some());
    node.start_again();
    ask(&node, 1);
    let all = texts(4);
    assert!(
        all[3]["text"]
            .as_str()
            .expect("text")
            .contains("is used up until"),
        "{all:?}"
    );
    assert_eq!(all.len(), 4, "none is sent again after a restart");
}

#[test]
fn a_raised_budget_is_reported_when_it_is_used_up_again() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 10_000, 0)));
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let first = conf(&provider, &webhook);
    let mut raised =
        Conf::for_upstream(provider.address).limited("budgets: [{limit_usd: 0.002, every: 1Y}]");
    raised.more.clone_from(&first.more);
    let node = Node::start(&first);
    for count in [1, 2] {
        eventually("the budget admits a request", || {
            (node.post(CHAT, &chat()).status() == 200).then_some(())
        });
        let all = eventually("the alert arrives", || {
            Some(received(&webhook, "budget")).filter(|all| all.len() == count)
        });
        assert!(all[count - 1].to_string().contains("used up"), "{all:?}");
        node.write_conf(&raised);
        node.process.signal("HUP");
    }
}

#[test]
fn a_provider_that_fails_is_reported_and_so_is_its_recovery() {
    let is_repaired = Arc::new(AtomicBool::new(false));
    let works = Arc::clone(&is_repaired);
    let provider = Upstream::start(move |exchange| {
        if works.load(Ordering::Relaxed) {
            exchange.json(200, &chat_completion("pong", 1, 0));
        } else {
            exchange.fail(500, &[]);
        }
    });
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let node = Node::start(&conf(&provider, &webhook));
    for status in ["firing", "resolved"] {
        let alert = eventually(status, || {
            node.post(CHAT, &chat());
            received(&webhook, "provider")
                .into_iter()
                .find(|alert| alert["status"] == status)
        });
        assert_eq!(alert["id"], "provider openai");
        assert!(alert["region"].is_null(), "{alert}");
        assert_eq!(node.readyz(), Some(200));
        is_repaired.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_webhook_that_fails_does_not_hold_up_another() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 9_000, 0)));
    let failing = Upstream::start(|exchange| exchange.fail(500, &[]));
    let working = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let mut conf = conf(&provider, &failing);
    conf.more += &format!(
        "  - {{name: second, webhook: 'http://{}', allow_private_addresses: true}}\n",
        working.address
    );
    let keys: Vec<_> = (0..22)
        .map(|it| format!("sk-tyr-with-a-budget-{it}"))
        .collect();
    for (index, key) in keys.iter().enumerate() {
        let lines = "budgets: [{limit_usd: 0.001, every: 1Y}]";
        conf.keys += &crate::harness::conf::key(&format!("k{index}"), key, lines);
    }
    let node = Node::start(&conf);
    for key in &keys {
        assert_eq!(
            node.ask(&Ask::post(CHAT, &chat()).bearer(key)).status(),
            200
        );
    }
    eventually("all alerts arrive", || {
        (working.count() >= keys.len()).then_some(())
    });
}

#[test]
fn a_webhook_that_hangs_does_not_delay_another() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 3_600, 0)));
    // Neither webhook answers until two messages have arrived.
    let both = std::sync::Barrier::new(2);
    let webhook = Upstream::start(move |exchange| {
        if exchange.number < 2 {
            both.wait();
        }
        exchange.reply(200, &[], b"ok");
    });
    let mut conf = conf(&provider, &webhook);
    let second = conf.more.replace("alerts:\n", "").replace("ops", "finance");
    conf.more += &second;
    let node = Node::start(&conf);
    assert_eq!(node.post(CHAT, &chat()).status(), 200);
    for name in ["ops", "finance"] {
        node.await_log(&["alert sent", name]);
    }
    assert_eq!(webhook.seen().len(), 2, "none has timed out");
}

#[test]
fn a_budget_that_refuses_below_its_limit_is_reported() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 6_660, 0)));
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let node = Node::start(&conf(&provider, &webhook));
    for status in [200, 429] {
        assert_eq!(node.post(CHAT, &chat()).status(), status);
    }
    let alert = eventually("the alert arrives", || received(&webhook, "budget").pop());
    assert!(
        alert["text"]
            .as_str()
            .expect("text")
            .contains("is 99 % used"),
        "{alert}"
    );
}

#[test]
fn a_raised_budget_is_reported_when_it_refuses_again() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 6_660, 0)));
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let node = Node::start(&conf(&provider, &webhook));
    let use_up = |alerts: usize| {
        for status in [200, 429] {
            assert_eq!(node.post(CHAT, &chat()).status(), status);
        }
        eventually("the refusal is reported", || {
            let mut all = received(&webhook, "budget");
            all.retain(|alert| alert["reason"] == "budget_refusing");
            (all.len() == alerts).then_some(())
        });
    };
    use_up(1);
    node.made(
        "limit-overrides",
        &json!({"limit": "virtual_key/demo/usd/1Y/calendar", "limit_usd": "0.002"}),
    );
    assert_eq!(node.shown("/api/status")["conditions"], json!([]));
    use_up(2);
}

#[test]
fn an_expiring_key_shows_everywhere_but_only_to_its_team() {
    let webhook = Upstream::start(|exchange| exchange.reply(200, &[], b"ok"));
    let node = Node::start(&conf(&Upstream::chat(), &webhook));
    for (name, days) in [("web", 2), ("payroll", 3), ("later", 30)] {
        let end = SystemClock.now().plus(Duration::from_secs(days * 86_400));
        node.made("teams", &json!({"name": name}));
        node.made_key(&json!({"name": name, "team": name, "providers": [{"name": "openai"}], "expires_at": end.to_rfc3339()}));
    }
    eventually("two keys are reported", || {
        (received(&webhook, "key").len() == 2).then_some(())
    });
    assert_eq!(
        node.admin("GET", "/readyz").json()["conditions"],
        json!({"key_expiring": 2})
    );
    assert!(
        node.metrics()
            .contains(r#"tyr_conditions{provider="",reason="key_expiring",type="key"} 2"#)
    );
    let page = Ask::get("/").header("cookie", &crate::console::sign_in(&node));
    assert!(
        client::ask(node.admin, &page)
            .text()
            .contains("Virtual key payroll expires")
    );

    node.made("roles", &json!({"name": "lead", "teams": ["web"], "permissions": [{"resource": "*", "operations": ["*"]}]}));
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    let output = Command::new(tyr_binary())
        .args(["status", "--admin", &format!("http://{}", node.admin)])
        .env("TYR_ADMIN_TOKEN", token["value"].as_str().expect("a token"))
        .output()
        .expect("tyr runs");
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(
        table.contains("Virtual key web expires") && !table.contains("payroll"),
        "{output:?}"
    );
}

#[test]
fn applied_webhooks_get_their_format_and_only_their_teams() {
    let provider =
        Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1_800, 0)));
    let chats = Upstream::start(|exchange| match exchange.seen.path.as_str() {
        "/busy" => exchange.fail(429, &[("retry-after", "600")]),
        _ => exchange.reply(200, &[], b"ok"),
    });
    let mut conf = Conf::for_upstream(provider.address)
        .limited("team: search\nbudgets: [{limit_usd: 0.0005, every: 1Y}]");
    conf.teams = "  - {name: search}\n  - {name: web}\n".to_owned();
    conf.more = crate::harness::api::ENCRYPTION.to_owned();
    let node = Node::start(&conf);
    let rooms = [
        (
            "text",
            "format: text, teams: [search], secret: a-secret-of-16-characters",
        ),
        ("card", "format: card, on: [budget]"),
        ("web", "teams: [web]"),
        ("busy", "on: [budget]"),
    ];
    let rooms = rooms.map(|(name, fields)| format!("  - {{name: {name}, webhook: 'http://{}/{name}', allow_private_addresses: true, {fields}}}\n", chats.address));
    crate::apply::apply(&node, "", &format!("alerts:\n{}", rooms.concat()));
    assert_eq!(node.shown("/api/alerts/text")["webhook"], "***");
    let bodies = |path: &str| {
        Vec::from_iter(
            chats
                .seen()
                .iter()
                .filter(|it| it.path == path)
                .map(Seen::json),
        )
    };
    // The second message comes in a later round, in which the busy webhook must be left alone.
    for count in [1, 2] {
        assert_eq!(node.post(CHAT, &chat()).status(), 200);
        eventually("both rooms have the alert", || {
            (bodies("/text").len() >= count && bodies("/card").len() >= count).then_some(())
        });
    }
    let text = &verified(chats.seen().iter().find(|it| it.path == "/text").unwrap());
    assert_eq!(*text, json!({"text": text["text"].as_str().unwrap()}));
    assert_eq!(
        bodies("/card")[0]["attachments"][0]["content"]["body"][0]["inlines"][0]["text"],
        text["text"]
    );
    assert_eq!([bodies("/web").len(), bodies("/busy").len()], [0, 1]);
    let status = node.shown("/api/status").to_string();
    assert!(
        status.contains("webhook_failing") && status.contains("429") && !status.contains("/busy"),
        "{status}"
    );
}
