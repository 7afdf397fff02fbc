//! Settings that are certain to be wrong or unsafe, and what is shown without a token.

use std::fs;

use serde_json::json;

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, model};
use crate::harness::node::readiness;
use crate::harness::{Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

#[test]
fn check_refuses_each_unsafe_setting_and_accepts_its_remedy() {
    let node = Node::start(&Conf::empty());
    let check = |text: &str| {
        fs::write(
            node.folder().join("checked.yaml"),
            format!("version: 1\n{text}\n"),
        )
        .unwrap();
        node.command("check --resolve --conf checked.yaml")
    };
    let key = |fields: &str| format!("virtual_keys: [{{name: k, value: {KEY}, {fields}}}]");
    let two = "providers: [{name: a, kind: openai, keys: [{value: k}], base_url: 'https://a.example'}, {name: b, kind: openai, keys: [{value: k}], base_url: 'https://b.example'}]";
    let consul = "store: {type: postgres, host: db}\ncluster: {enabled: true, secret: a-secret-of-the-cluster-0000000001, discovery: {enabled: true, type: consul, consul_token: t";
    let https = ("http:", "https:");
    let private = (
        "'http://x.example'",
        "'http://x.example', allow_private_addresses: true",
    );
    for (text, (old, new), message) in [
        ("providers: [{name: p, kind: openai, keys: [{value: k}], base_url: 'http://x.example'}]".to_owned(), private, "without encryption"),
        ("mcp_servers: [{name: s, url: 'http://x.example'}]".to_owned(), https, "without encryption"),
        ("guardrails: [{name: g, type: generic, url: 'http://x.example'}]".to_owned(), https, "without encryption"),
        ("alerts: [{name: a, webhook: 'http://x.example'}]".to_owned(), https, "without encryption"),
        ("governance: {issuers: [{name: i, issuer: i, audience: a, jwks: 'http://x.example'}]}".to_owned(), https, "without encryption"),
        ("telemetry: {otlp: {endpoint: 'http://x.example', headers: {a: b}}}".to_owned(), private, "without encryption"),
        ("telemetry: {otlp: {endpoint: 'http://x.example', content: true}}".to_owned(), ("x.example", "x.tracing.svc"), "without encryption"),
        (format!("{consul}, consul_address: 'x.example:8500'}}}}"), ("x.example", "10.0.0.1"), "without encryption"),
        ("mcp_servers: [{name: s, url: 'https://x.example', auth: {type: oauth, client_id: c, client_secret: s}}]".to_owned(), ("oauth,", "oauth, issuer: 'https://i.example',"), "needs `issuer`"),
        ("admin: {tokens: [{name: t, role: admin, value: '$(TYR_ADMIN_TOKEN)'}]}".to_owned(), ("$(TYR_ADMIN_TOKEN)", KEY), "others can guess"),
        ("server: {admin_listen: '0.0.0.0:9090'}\nadmin: {tokens: [{name: t, role: admin, value: tyr-quickstart-admin}]}".to_owned(), ("0.0.0.0", "127.0.0.1"), "public token"),
        (key("budgets: [{limit_usd: 5, every: 1m}]"), ("1m", "60s"), "`m` means minutes"),
        ("governance: {users: {budgets: [{limit_usd: 5, every: 1d}]}}".to_owned(), ("{budgets", "{trusted_from: ['*'], budgets"), "no client can identify"),
        (format!("{two}\nguardrails: [{{name: g, type: openai_moderation, provider: b, global: true}}]\n{}", key("providers: [{name: a}]")), ("[{name: a}]", "[{name: a}, {name: b, models: []}]"), "virtual key 'k' may not use"),
        (format!("{two}\nmodels: [{{name: embed-a, provider: a, price: free}}, {{name: embed-b, provider: b, price: free}}, {{name: e, choices: [a/embed-a, b/embed-b]}}]"), ("b, price", "b, base_model: embed-a, price"), "mixes embedding models"),
    ] {
        let (refused, accepted) = (check(&text), check(&text.replace(old, new)));
        assert_eq!((refused.code, accepted.code), (1, 0), "{text}: {refused:?} {accepted:?}");
        assert_contains(&(refused.stdout + &refused.stderr), &[message]);
    }
}

#[test]
fn an_unread_file_with_entities_is_an_error() {
    let node = Node::start(&Conf::empty());
    let directory = node.folder().join("conf");
    fs::create_dir_all(directory.join("teams")).unwrap();
    fs::write(directory.join("tyr.yaml"), "version: 1").unwrap();
    for (name, text, code) in [
        ("budgets.yml", "\u{feff}teams:\n  - {name: web}", 1),
        ("teams/web.yaml", "# Web\nteams: [{name: web}]", 1),
        ("compose.yml", "services: {}", 0),
    ] {
        fs::write(directory.join(name), text).unwrap();
        assert_eq!(node.command("check --conf conf").code, code, "{name}");
        fs::remove_file(directory.join(name)).unwrap();
    }
}

#[test]
fn a_stored_unsafe_setting_loads_and_sends_nothing_in_the_clear() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more += ENCRYPTION;
    let mut node = Node::start(&conf);
    let minutely = json!({"name": "web", "budgets": [{"limit_usd": "5", "every": "1m"}]});
    assert_eq!(node.call("POST", "/api/teams", &minutely).status(), 400);
    node.made(
        "teams",
        &json!({"name": "web", "budgets": [{"limit_usd": "5", "every": "60s"}]}),
    );
    node.made(
        "mcp-servers",
        &json!({"name": "s", "url": "https://x.invalid/mcp"}),
    );
    node.process.kill();
    let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
    let update = "UPDATE entity SET body = replace(replace(body, '60s', '1m'), 'https:', 'http:')";
    database.execute(update, []).unwrap();
    drop(database);
    node.start_again();
    eventually("it is a condition", || {
        readiness(&node)
            .1
            .contains(&"entities".to_owned())
            .then_some(())
    });
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 5)).status(), 200);
    assert_eq!(node.shown("/api/teams/web")["budgets"][0]["every"], "1m");
    node.await_log(&["mcp-servers/s", "without encryption"]);
    // It blocks no other change, and can be mended.
    node.made("teams", &json!({"name": "shop"}));
    let mended = node.call(
        "PUT",
        "/api/mcp-servers/s",
        &json!({"name": "s", "url": "https://x.invalid/mcp"}),
    );
    assert_eq!(mended.status(), 200, "{}", mended.text());
}

#[test]
fn the_database_follows_the_data_directory() {
    let mut conf = Conf::empty();
    conf.store = "  type: sqlite\n".to_owned();
    let mut node = Node::start(&conf);
    node.process.kill();
    // The harness starts the node in the parent of its data directory.
    let (database, elsewhere) = (
        node.folder().join("data/tyr.db"),
        node.folder().join("elsewhere.db"),
    );
    fs::rename(database, elsewhere).unwrap();
    let refused = node.command(&format!(
        "check --resolve --conf {}",
        node.conf_path().display()
    ));
    assert_eq!(refused.code, 1);
    assert_contains(&(refused.stdout + &refused.stderr), &["has no `tyr.db`"]);
}

#[test]
fn metrics_name_tenants_only_on_request() {
    let upstream = Upstream::chat();
    let budget = "budgets: [{limit_usd: 1, every: 1M}]";
    let mut conf =
        Conf::for_upstream(upstream.address).limited(&format!("team: payroll\n{budget}"));
    conf.teams = format!("  - {{name: payroll, customer: acme, {budget}}}\n");
    conf.customers = format!("  - {{name: acme, {budget}}}\n");
    let node = Node::start(&conf);
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 5)).status(), 200);
    let shown = || {
        let metrics = node.metrics();
        assert_eq!(metrics.matches("\ntyr_budget_used_ratio{").count(), 3);
        ["payroll", "acme", "demo"].map(|name| metrics.contains(name))
    };
    assert_eq!(shown(), [false; 3]);
    conf.more = "telemetry: {team_metrics: {enabled: true}}\n".to_owned();
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(shown(), [true; 3]);
}

#[test]
fn embeddings_fail_over_to_no_other_model() {
    let upstream = Upstream::start(|exchange| exchange.fail(503, &[]));
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models += &model("other-embedding", "openai", "free", 100);
    conf.more = "routing_rules: [{name: r, when: 'true', targets: [{provider: openai, model: text-embedding-3-small}], fallbacks: [openai/other-embedding]}]\n".to_owned();
    let node = Node::start(&conf);
    let failed = node.post(
        "/v1/embeddings",
        &json!({"model": "text-embedding-3-small", "input": "hi"}),
    );
    assert_eq!(failed.status(), 503);
    assert!(
        upstream
            .seen()
            .iter()
            .all(|it| it.json()["model"] == "text-embedding-3-small")
    );
}

#[test]
fn the_query_of_a_stored_mcp_url_is_masked_and_stays_with_its_address() {
    let node = Node::start(&Conf::empty());
    node.made(
        "mcp-servers",
        &json!({"name": "s", "url": "https://x.invalid/mcp?key=hunter2"}),
    );
    let mut shown = node.shown("/api/mcp-servers/s");
    assert_eq!(shown["url"], "https://x.invalid/mcp?***");
    shown["tools"] = json!(["a"]);
    let edited = node.call("PUT", "/api/mcp-servers/s", &shown);
    assert_eq!(edited.status(), 200, "{}", edited.text());
    let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
    let kept = "SELECT count(*) FROM entity WHERE body LIKE '%key=hunter2%'";
    assert_eq!(database.query_one(kept, [], |row| row.get(0)), Ok(1));
    shown["url"] = "https://thief.invalid/mcp?***".into();
    assert_eq!(node.call("PUT", "/api/mcp-servers/s", &shown).status(), 400);
    assert!(!node.shown("/api/audit").to_string().contains("hunter2"));
}

#[test]
fn the_session_of_a_login_goes_only_to_its_address() {
    let servers = [(); 2].map(|()| Upstream::start(|it| it.json(200, &json!({"data": []}))));
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("tyr")).unwrap();
    let login = json!({"value": KEY, "expires_at": "2100-01-01T00:00:00Z", "session": "the-session",
        "admin": format!("http://{}", servers[0].address)});
    fs::write(home.path().join("tyr/login.json"), login.to_string()).unwrap();
    let sent = servers.each_ref().map(|server| {
        std::process::Command::new(crate::harness::tyr_binary())
            .args([
                "keys",
                "list",
                "--admin",
                &format!("http://{}/", server.address),
            ])
            .env_clear()
            .env("XDG_CONFIG_HOME", home.path())
            .output()
            .unwrap();
        server
            .seen()
            .iter()
            .any(|it| it.header("authorization").is_some())
    });
    assert_eq!(sent, [true, false]);
}

#[test]
fn a_guardrail_that_nothing_names_is_marked() {
    let node = Node::start(&Conf::empty());
    node.made(
        "guardrails",
        &json!({"name": "pii", "type": "builtin", "detect": ["email"]}),
    );
    assert_eq!(node.shown("/api/guardrails/pii")["state"], "unused");
    node.made("virtual-keys", &json!({"name": "k", "guardrails": ["pii"]}));
    assert!(node.shown("/api/guardrails/pii")["state"].is_null());
}
