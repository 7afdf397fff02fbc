//! Budgets that are added in the middle of their period.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::client::ask;
use crate::harness::conf::{ADMIN, KEY};
use crate::harness::store::Store;
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const PATH: &str = "/api/limits/opening-balance";

pub fn provider() -> Upstream {
    Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1, 5)))
}

/// Each request costs a dollar, and each of its scopes has these budgets.
pub fn conf(upstream: &Upstream, budgets: &str) -> Conf {
    let budgets = format!("budgets: [{budgets}]");
    let mut conf = Conf::empty();
    conf.providers = crate::harness::conf::provider(
        "openai",
        "openai",
        upstream.address,
        "sk-of-a-provider",
        &budgets,
    );
    conf.models = format!(
        "  - {{name: m, upstream_name: x, provider: openai, price: {{input: 0, output: 200000}}, max_output_tokens: 5, {budgets}}}\n"
    );
    conf.customers = format!("  - {{name: acme, {budgets}}}\n");
    conf.teams =
        format!("  - {{name: search, customer: acme, {budgets}}}\n  - {{name: idle, {budgets}}}\n");
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, team: search, providers: [{{name: openai, {budgets}}}], {budgets}}}\n"
    );
    conf.more = format!(
        "governance: {{global: {{{budgets}}}, models: [{{name: m, {budgets}}}], users: {{trusted_from: [127.0.0.0/8], {budgets}}}}}\n"
    );
    conf
}

pub fn spend(node: &Node, key: &str) -> u16 {
    let request = Ask::post("/v1/chat/completions", &chat("m", 5)).bearer(key);
    let status = node.ask(&request.header("x-tyr-user", "ann")).status();
    node.limits_at_rest();
    status
}

fn submit(node: &Node, path: &str, form: String) -> String {
    let request = Ask::post_bytes(path, form)
        .bearer(ADMIN)
        .without("content-type");
    ask(
        node.admin,
        &request.header("content-type", "application/x-www-form-urlencoded"),
    )
    .text()
}

pub fn a_new_budget_counts_its_period_and_a_balance_adds_to_that(store: &dyn Store) {
    const ID: &str = "team/late/usd/1Y/calendar";
    let upstream = provider();
    let mut node = Node::start(&store.under(conf(&upstream, "")));
    node.made("teams", &json!({"name": "late"}));
    let key =
        node.made_key(&json!({"name": "app", "team": "late", "providers": [{"name": "openai"}]}));
    assert_eq!([&key, &key, KEY].map(|key| spend(&node, key)), [200; 3]);

    let team = json!({"budgets": [{"limit_usd": 4, "every": "1Y", "enforcement": "strict"}]});
    let written = node.call("PUT", "/api/teams/late", &team).json();
    assert_eq!(written["warnings"], Value::Null);
    assert_eq!(node.limit(ID)["used"], "2");

    assert_eq!(spend(&node, &key), 200);
    for (amount, used) in [("", "3"), ("$20", "23"), ("0", "3"), ("0.5", "3.5")] {
        node.printed(format!("limits opening-balance {ID} {amount}").trim());
        assert_eq!(node.limit(ID)["used"], used, "{store:?}: {amount}");
    }
    submit(
        &node,
        &format!("/limits/one?id={ID}"),
        "action=opening_balance&balance=".to_owned(),
    );
    node.process.kill();
    node.start_again();
    assert_eq!([spend(&node, &key), spend(&node, &key)], [200, 429]);
    assert_eq!(
        node.call("POST", PATH, &json!({"limit": ID})).json()["amount_usd"],
        "0.00"
    );
    let total = &node.shown("/api/usage/summary?team=late")["total"];
    assert_eq!(
        [&total["requests"], &total["cost_nano_usd"]],
        [4, 4_000_000_000_u64]
    );
    for (limit, amount, status) in [(ID, "-1", 400), (ID, "9999999999", 400), ("none", "1", 404)] {
        let body = json!({"limit": limit, "amount_usd": amount});
        assert_eq!(node.call("POST", PATH, &body).status(), status, "{body}");
    }

    node.restart_at("2060-01-01T00:00:00Z");
    assert_eq!(node.limit(ID)["used"], "0");
}

#[test]
fn a_reload_counts_for_each_scope_that_has_spent() {
    let upstream = provider();
    let node = Node::start(&conf(&upstream, ""));
    assert_eq!(spend(&node, KEY), 200);
    node.records_exactly(1);
    node.write_conf(&conf(
        &upstream,
        "{limit_usd: 5, every: 1Y, timezone: Asia/Kolkata}",
    ));
    for scope in [
        "virtual_key/demo",
        "virtual_key_provider/demo/openai",
        "team/search",
        "customer/acme",
        "user/ann",
        "global/all",
        "provider/openai",
        "model/m",
        "model/openai/m",
    ] {
        let (kind, name) = scope.split_once('/').unwrap();
        let prefix = policy::CounterId::prefix(policy::ScopeKind::parse(kind).unwrap(), name);
        let id = format!("{prefix}usd/1Y~Asia:Kolkata/calendar");
        eventually(&id, || {
            let limits = match kind {
                "user" => node.shown("/api/limits?search=ann")["data"]
                    .as_array()?
                    .clone(),
                _ => node.limits(),
            };
            limits
                .into_iter()
                .find(|it| it["id"] == id && it["used"] == "1")
        });
    }
    assert_eq!(
        node.limit("team/idle/usd/1Y~Asia:Kolkata/calendar")["used"],
        "0"
    );
    node.write_conf(&conf(&upstream, "{limit_usd: 5, every: never}"));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    let prepaid = node.limits();
    assert!(prepaid.iter().all(|it| it["used"] == "0"), "{prepaid:?}");
}
