//! Changes that a site cannot follow, because it is offline or too old.

use super::*;
use crate::harness::command::assert_contains;
use crate::isolated::harness::cable::State;

fn key(name: &str, team: &str, budgets: &Value) -> Value {
    json!({"name": name, "team": team, "providers": [{"name": "openai"}], "budgets": budgets})
}

fn warnings(node: &Node, method: &str, path: &str, body: &Value) -> String {
    let response = node.call(method, path, body);
    assert!(response.status() < 300, "{}", response.text());
    match response.header("x-tyr-warning") {
        Some(warning) => warning.to_owned(),
        None => response.json()["warnings"].to_string(),
    }
}

#[test]
fn a_write_warns_of_an_offline_site_and_its_spend_counts_when_it_arrives() {
    const OFFLINE: &str = "until they connect again: plant-7";
    let hub = Hub::start(1);
    let node = hub.node();
    let value = node.made_key(&key("till", "factory", &json!([])));
    let site = hub.site(50, "");
    assert_eq!(
        warnings(
            node,
            "PUT",
            "/api/virtual-keys/a",
            &key("a", "factory", &json!([]))
        ),
        "null"
    );
    hub.cable.set(State::Cut);
    eventually("the hub knows", || {
        hub.rows("UPDATE site_node SET seen_at = now() - interval '1 minute'");
        (status(node)["state"] == "offline").then_some(())
    });

    let strict = json!([{"limit_usd": 5, "every": "never", "enforcement": "strict"}]);
    let desired = json!({"source": "git", "entities": [{"kind": "virtual-keys", "body": key("b", "factory", &strict)}]});
    for (method, path, body) in [
        (
            "PUT",
            "/api/virtual-keys/till",
            &key("till", "factory", &strict),
        ),
        ("POST", "/api/virtual-keys/a/revoke", &json!({})),
        ("DELETE", "/api/virtual-keys/a", &Value::Null),
        ("POST", "/api/applies/plan", &desired),
        ("POST", "/api/applies", &json!({"desired": desired})),
    ] {
        assert_contains(&warnings(node, method, path, body), &[OFFLINE]);
    }
    assert_eq!(
        warnings(
            node,
            "PUT",
            "/api/virtual-keys/c",
            &key("c", "office", &strict)
        ),
        "null"
    );

    for _ in 0..7 {
        assert_eq!(site.ask(&request(&value, "cent", 100)).status(), 200);
    }
    hub.cable.set(State::Up);
    eventually("the new budget counts it", || {
        (node.limit("virtual_key/till/usd/never/fixed")["used"] == "7").then_some(())
    });
    assert_eq!(node.limit(BUDGET)["used"], "7");
    assert_eq!(ask(node, &value, "cent").status(), 429);
    eventually("the site refuses too", || {
        (ask(&site, &value, "cent").status() == 429).then_some(())
    });
}

#[test]
fn a_broken_attempt_at_a_site_counts_once_in_known_and_new_budgets() {
    let hub = Hub::start_planned(1, |plan| Plan {
        conf: Box::new(move |mock| {
            let mut conf = (plan.conf)(mock);
            let without_retries = "kind: openai\n    retries: {max: 0}";
            conf.providers = conf.providers.replace("kind: openai", without_retries);
            conf
        }),
        ..plan
    });
    let node = hub.node();
    // The provider has one name for both models, and the site knows a budget of the first.
    let model = |name: &str, price: u64, budgets: Value| {
        json!({
            "name": name, "provider": "openai", "upstream_name": "shared", "budgets": budgets,
            "price": {"input": price, "output": 0}, "max_output_tokens": 10,
        })
    };
    let budget = json!({"limit_usd": 5, "every": "never"});
    for model in [
        model("first", 1000, json!([budget])),
        model("second", 3000, json!([])),
        json!({"name": "either", "choices": ["openai/first", "openai/second"]}),
    ] {
        let made = node.call("POST", "/api/models", &model);
        assert_eq!(made.status(), 201, "{}", made.text());
    }
    let value = node.made_key(&key("till", "factory", &json!([])));
    let site = hub.site(50, "");
    hub.cable.set(State::Cut);
    let late = json!({"name": "late", "limit_usd": 5, "every": "never"});
    let mut till = key("till", "factory", &json!([budget]));
    till["providers"][0]["budgets"] = json!([budget]);
    for (path, entity) in [
        ("virtual-keys/till", till),
        (
            "models/openai/first",
            model("first", 1000, json!([budget, late])),
        ),
        (
            "models/openai/second",
            model("second", 3000, json!([budget])),
        ),
    ] {
        let changed = node.call("PUT", &format!("/api/{path}"), &entity);
        assert_eq!(changed.status(), 200, "{}", changed.text());
    }

    let mut body = chat("either", 1);
    body["stream"] = json!(true);
    let broken_once = Ask::post("/v1/chat/completions", &body)
        .bearer(&value)
        .header("x-mock", "half_event_after=1 times=1 id=site");
    assert_eq!(site.ask(&broken_once).status(), 200);
    hub.cable.set(State::Up);

    let cost = eventually("the hub has the records of both attempts", || {
        let total = "SELECT sum(cost_nano_usd) FROM usage_record WHERE cost_nano_usd > 0 HAVING count(*) = 2";
        Some(hub.rows(total)).filter(|cost| !cost.is_empty())
    });
    let cost_at = |model: &str| {
        hub.rows(&format!(
            "SELECT cost_nano_usd FROM usage_record WHERE model_served = '{model}'"
        ))
    };
    for (budget, expected) in [
        ("global/all/usd/%", &cost),
        ("team/factory/usd/%", &cost),
        ("virtual_key/till/usd/%", &cost),
        ("virtual_key_provider/till%/usd/%", &cost),
        ("model/%first/usd/never/fixed", &cost_at("first")),
        ("model/%first/usd/%late", &cost_at("first")),
        ("model/%second/usd/%", &cost_at("second")),
    ] {
        let charged = hub.rows(&format!(
            "SELECT sum(amount) FROM counter_cells WHERE counter LIKE '{budget}'"
        ));
        assert_eq!(&charged, expected, "{budget}");
    }
}
