//! Writes of the admin API return the warnings of `tyr check`.

use serde_json::{Value, json};

use crate::harness::api::ENCRYPTION;
use crate::harness::{Conf, Node, Upstream};

#[test]
fn a_write_returns_its_own_warnings_and_those_that_it_causes() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf {
        more: ENCRYPTION.to_owned(),
        ..Conf::for_upstream(upstream.address)
    });
    let provider = |name: &str, secret: &str, models: &[&str]| {
        json!({
            "name": name, "base_url": format!("http://{}/v1", upstream.address),
            "allow_private_addresses": true, "keys": [{"value": secret}], "models": models,
        })
    };
    for (kind, body, expected) in [
        (
            "providers",
            provider("rack", "secret", &["house"]),
            "/models: the price list has no models",
        ),
        (
            "providers",
            provider("shell", "${RACK_KEY}", &[]),
            "/keys/0/value: looks like",
        ),
        (
            "virtual-keys",
            json!({"name": "idle"}),
            "has no `providers`",
        ),
    ] {
        let path = format!("/api/{kind}/{}", body["name"].as_str().unwrap());
        for written in [
            node.made(kind, &body),
            node.call("PUT", &path, &body).json(),
        ] {
            let warnings = &written["warnings"];
            assert!(
                warnings[0].to_string().contains(expected) && warnings[1].is_null(),
                "{written}"
            );
            assert!(!written.to_string().contains("RACK_KEY"));
        }
    }
    assert!(
        node.command("keys rotate idle")
            .stderr
            .contains("has no `providers`")
    );
    assert_eq!(
        node.made("teams", &json!({"name": "fine"}))["warnings"],
        Value::Null
    );

    node.made(
        "models",
        &json!({"name": "house", "provider": "rack", "price": "free"}),
    );
    let served = node.call(
        "PUT",
        "/api/providers/rack",
        &provider("rack", "***", &["house"]),
    );
    assert_eq!(
        (served.status(), &served.json()["warnings"]),
        (200, &Value::Null)
    );
    let deleted = node.admin("DELETE", "/api/models/rack/house");
    assert_eq!(deleted.status(), 204);
    assert!(
        deleted
            .header("x-tyr-warning")
            .unwrap()
            .contains("providers/rack")
    );
}
