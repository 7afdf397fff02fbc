//! Forms offer lists, explain errors, and lead from a new provider to its models.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::api::ENCRYPTION;
use crate::harness::client::ask;
use crate::harness::conf::ADMIN;
use crate::harness::{Ask, Conf, Mock, Node, Upstream};

/// Returns the token of a new lead of the team.
pub fn lead_of(node: &Node, team: &str) -> String {
    let permissions = json!([{"resource": "*", "operations": ["*"]}]);
    node.made(
        "roles",
        &json!({"name": "lead", "teams": [team], "permissions": permissions}),
    );
    let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    token["value"].as_str().unwrap().to_owned()
}

#[test]
fn lists_show_a_lead_only_what_the_team_uses() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    node.made("customers", &json!({"name": "theirs"}));
    for name in ["ours", "theirs"] {
        node.made(
            "models",
            &json!({"name": name, "provider": "openai", "price": "free"}),
        );
        node.made(
            "teams",
            &json!({"name": name, "providers": [{"name": "openai", "models": [name]}]}),
        );
        node.made(
            "guardrails",
            &json!({"name": name, "type": "builtin", "detect": ["email"]}),
        );
        node.made("access-profiles", &json!({"name": name}));
        node.made_key(
            &json!({"name": name, "team": name, "access_profile": name, "guardrails": [name]}),
        );
    }
    let lead = lead_of(&node, "ours");
    let choices = node
        .call_as(&lead, "GET", "/api/form-choices", &Value::Null)
        .json();
    assert_eq!(choices["models"], json!({"openai": ["ours"]}));
    assert!(!choices.to_string().contains("theirs"), "{choices}");
    for kind in ["teams", "guardrails", "access-profiles"] {
        assert_eq!(choices["names"][kind], json!(["ours"]));
        assert_eq!(
            node.shown("/api/form-choices")["names"][kind],
            json!(["ours", "theirs"])
        );
    }
}

#[test]
fn an_amount_is_read_as_typed_or_refused_at_its_field() {
    let node = Node::start(&Conf::empty());
    let save = |name: &str, amount: &str| {
        let form = format!(
            r#"action=save&tab=Form&body={{"budgets":[{{"every":"1M"}}]}}&/name={name}&/budgets/0/limit_usd={amount}"#
        );
        ask(node.admin, &Ask::form("/config/teams", &form).bearer(ADMIN)).text()
    };
    for (name, typed, stored) in [
        ("a", "$1,000", "1000"),
        ("b", "1 234 567.5 USD", "1234567.5"),
        ("c", "0.25$", "0.25"),
    ] {
        save(name, typed);
        assert_eq!(
            node.shown(&format!("/api/teams/{name}"))["budgets"][0]["limit_usd"],
            stored
        );
    }
    for typed in [
        "1,5", "0,500", "1.000,50", "1000,000", "-5", "$", "lots", "",
    ] {
        assert!(
            save("d", typed).contains(r#"id="error/budgets/0/limit_usd""#),
            "{typed}"
        );
    }
    assert!(save("a", "1").contains(r#"id="error/name""#));
}

/// These tests need a browser.
mod system_tier {
    use super::*;

    #[test]
    fn in_a_browser() {
        let mock = Mock::start();
        let node = Node::start(&Conf {
            more: ENCRYPTION.to_owned(),
            ..Conf::empty()
        });
        let browser = Command::new("node")
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/console/forms.mjs"
            ))
            .env("ADMIN_URL", format!("http://{}", node.admin))
            .env("DATA_URL", format!("http://{}", node.data))
            .env("MOCK_URL", format!("http://{}/v1", mock.address))
            .env("ADMIN_TOKEN", ADMIN)
            .status();
        assert!(browser.expect("node starts").success());
    }
}
