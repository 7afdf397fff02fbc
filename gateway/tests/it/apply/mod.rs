//! `tyr apply`, `tyr plan --source` and `tyr export` against running nodes.

mod differential;
mod effects;
pub mod emergency;
pub mod rollback;

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::command::{Finished, assert_contains};
use crate::harness::conf::{ADMIN, key, model, provider};
use crate::harness::{Answer, Ask, Conf, Mock, Node, tyr_binary};

pub const SHOP: &str = "sk-tyr-of-the-shop-00000001";
const SECRET: &str = "upstream-secret-applied-0001";

fn conf(mock: &Mock) -> Conf {
    Conf {
        more: ENCRYPTION.to_owned(),
        ..Conf::for_upstream(mock.address)
    }
}

/// A provider with a model, a team, and the key `shop`.
fn entities(mock: &Mock) -> String {
    format!(
        "providers:\n{}models:\n{}teams:\n  - {{name: web}}\nvirtual_keys:\n{}",
        provider("own", "openai", mock.address, SECRET, ""),
        model("small", "own", "{input: 1, output: 2}", 100),
        key(
            "shop",
            SHOP,
            "team: web\nbudgets: [{limit_usd: 10.5, every: never}]"
        )
        .replace("anthropic", "own"),
    )
}

fn run(node: &Node, command: &str, text: &str) -> Finished {
    fs::write(node.folder().join("fleet.yaml"), text).unwrap();
    node.command(&format!("{command} --conf fleet.yaml"))
}

#[track_caller]
pub fn apply(node: &Node, flags: &str, text: &str) -> String {
    let finished = run(node, format!("apply --yes {flags}").trim(), text);
    assert_eq!(finished.code, 0, "{finished:?}");
    finished.stdout
}

pub fn status(node: &Node, key: &str) -> u16 {
    node.ask(&Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5)).bearer(key))
        .status()
}

/// Changes one field as the console does.
#[track_caller]
fn edit(node: &Node, entity: &str, field: &str, value: Value) {
    let path = format!("/api/{entity}");
    let mut body = node.shown(&path);
    body[field] = value;
    let response = node.call("PUT", &path, &body);
    assert_eq!(response.status(), 200, "{}", response.text());
}

fn source_of_keys(source: &str, keys: &[Value]) -> Value {
    let entities = keys
        .iter()
        .map(|body| json!({"kind": "virtual-keys", "body": body}));
    json!({"source": source, "entities": Vec::from_iter(entities), "allow_empty": true})
}

pub fn apply_keys(node: &Node, token: &str, source: &str, keys: &[Value]) -> Answer {
    node.call_as(
        token,
        "POST",
        "/api/applies",
        &json!({"desired": source_of_keys(source, keys)}),
    )
}

fn token(node: &Node, body: &Value) -> String {
    node.made("admin-tokens", body)["value"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[test]
fn a_second_run_and_an_export_change_nothing() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    fs::write(node.folder().join("secret"), SECRET).unwrap();
    let text = entities(&mock).replace(SECRET, "file.secret")
        + "  - {name: \"true\", providers: [{name: openai}], tags: {cost: \"a: #1\"}}\n\
           prompts: [{name: hello, version: 1, messages: [{role: user, content: \"a\\n b\\n\"}]}]\n\
           admin: {tokens: [{name: board, role: viewer, owner: ann}]}\nretention: {}\n";
    let unconfirmed = run(&node, "apply", &text);
    assert_contains(
        &unconfirmed.stdout,
        &["7 to create", "its own file: retention"],
    );
    assert_contains(&unconfirmed.stderr, &["--yes"]);
    assert_eq!((unconfirmed.code, status(&node, SHOP)), (1, 401));

    let mut shown = apply(&node, "--values-to values", &text);
    let values = fs::read_to_string(node.folder().join("values")).unwrap();
    let generated = values.split_whitespace().last().unwrap();
    assert_eq!([SHOP, generated].map(|key| status(&node, key)), [200; 2]);
    assert_eq!(node.shown("/api/teams/web")["applied_from"], "default");

    let audit = node.shown("/api/audit");
    let export = node.printed("export");
    for text in [&text, &export] {
        assert_contains(&apply(&node, "", text), &["No changes", "7 unchanged"]);
    }
    fs::remove_file(node.folder().join("secret")).unwrap();
    assert_eq!(
        run(&node, "plan --source default --skip-references", &text).code,
        0
    );
    assert_eq!(node.shown("/api/audit"), audit);
    shown.extend([audit.to_string(), export, node.printed("history 1")]);
    for secret in [SECRET, SHOP, generated, "sealed:"] {
        assert!(!shown.contains(secret), "{shown}");
    }
}

#[test]
fn an_invalid_file_names_its_line_and_changes_nothing() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let text = entities(&mock);
    apply(&node, "", &text);
    let audit = node.shown("/api/audit");
    for (old, new, expected) in [
        ("budgets:", "budget:", "fleet.yaml:16:"),
        ("team: web", "team: none", "fleet.yaml:15:"),
        ("{name: web}", "{name: other}", "fleet.yaml:15:"),
        (
            "{name: web}",
            "{name: web}\n  - {name: web}",
            "fleet.yaml:11:",
        ),
        ("provider: own", "provider: none", "fleet.yaml:8:"),
        (SECRET, "env.NOT_SET_ANYWHERE", "fleet.yaml:6:"),
        (
            "teams:",
            "version: 2\nteams:",
            "fleet.yaml:9: version: must be 1",
        ),
        (SHOP, "short", "fleet.yaml:13:"),
        ("name: shop", "name: demo", "--adopt"),
        (&text, "version: 1\n", "--allow-empty"),
    ] {
        let refused = run(&node, "apply --yes", &text.replace(old, new));
        assert_eq!(refused.code, 1, "{new}: {refused:?}");
        assert_contains(&refused.stderr, &[expected]);
    }
    assert_eq!(node.shown("/api/audit"), audit);
    assert_eq!(status(&node, SHOP), 200);
}

#[test]
fn a_source_removes_only_its_own_entities_and_sees_edits() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    node.made("teams", &json!({"name": "manual"}));
    let text = entities(&mock);
    apply(&node, "", &text);
    apply(&node, "--source b", "roles: [{name: of-b}]");
    assert_contains(
        &run(&node, "apply --yes --source b", &text).stderr,
        &["source 'default'"],
    );
    assert_eq!(status(&node, SHOP), 200);
    node.records_exactly(1);
    let replayed = run(
        &node,
        "plan --source default --replay 1h",
        &text.replace("team: web", "active: false"),
    );
    assert_contains(&replayed.stdout, &["newly refused: 1"]);

    let empty = source_of_keys("default", &[]);
    let plan = node.call("POST", "/api/applies/plan", &empty).json();
    edit(&node, "virtual-keys/shop", "log_content", json!(true));
    let stale = node.call(
        "POST",
        "/api/applies",
        &json!({"desired": empty, "state": plan["state"]}),
    );
    assert_eq!(stale.status(), 409, "{}", stale.text());
    let drift = run(&node, "plan --source default", &text);
    assert_eq!(drift.code, 2);
    assert_contains(
        &drift.stdout,
        &["edited by ops", "- virtual_keys[shop].log_content: true"],
    );

    assert_contains(
        &apply(&node, "--allow-empty", "version: 1"),
        &["4 to remove"],
    );
    assert_contains(&node.printed("export"), &["manual", "of-b"]);
    assert_eq!(status(&node, SHOP), 401);
}

#[test]
fn each_entity_needs_the_permission_of_its_single_write() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    apply(
        &node,
        "",
        "teams: [{name: web}, {name: payroll}]\nvirtual_keys: [{name: payroll, team: payroll}]",
    );
    node.made("roles", &json!({"name": "lead", "teams": ["web"], "permissions": [{"resource": "virtual-keys", "operations": ["*"]}]}));
    node.made("roles", &json!({"name": "planner", "permissions": [{"resource": "virtual-keys", "operations": ["read"]}, {"resource": "config", "operations": ["run"]}]}));
    let [lead, planner] =
        ["lead", "planner"].map(|role| token(&node, &json!({"name": role, "role": role})));
    let own = [json!({"name": "shop", "team": "web", "providers": [{"name": "openai"}]})];
    assert_eq!(
        node.call_as(
            &planner,
            "POST",
            "/api/applies/plan",
            &source_of_keys("web", &own)
        )
        .status(),
        200
    );
    assert_eq!(apply_keys(&node, &planner, "web", &own).status(), 403);
    let applied = apply_keys(&node, &lead, "web", &own).json();
    let value = applied["values"]["virtual-keys/shop"].as_str().unwrap();
    for (source, key) in [
        ("web", json!({"name": "new", "team": "payroll"})),
        ("web", json!({"name": "payroll", "team": "web"})),
        ("web", json!({"name": "new", "team": "web", "value": SHOP})),
        ("default", json!({"name": "new", "team": "web"})),
    ] {
        let refused = apply_keys(&node, &lead, source, &[key]);
        assert_eq!(refused.status(), 403, "{}", refused.text());
        assert!(!refused.text().contains("payroll"));
    }
    assert_eq!(apply_keys(&node, &lead, "web", &[]).status(), 200);
    for (token, id, expected) in [(&lead, 1, 403), (&planner, 3, 403), (&lead, 3, 200)] {
        let response = node.call_as(
            token,
            "POST",
            &format!("/api/applies/{id}/rollback"),
            &json!({}),
        );
        assert_eq!(response.status(), expected, "{}", response.text());
    }
    assert_eq!(status(&node, value), 200);
    assert_eq!(
        node.call_as(&lead, "GET", "/api/applies/1", &Value::Null)
            .status(),
        404
    );
    edit(&node, "virtual-keys/shop", "locked", json!(["budgets"]));
    for keys in [&own[..], &[]] {
        assert_contains(
            &apply_keys(&node, &lead, "web", keys).text(),
            &["ask an administrator"],
        );
    }
}

fn adoption(key: Value) -> Value {
    let mut desired = source_of_keys("web", &[key]);
    desired["adopt"] = true.into();
    json!({"desired": desired})
}

#[test]
fn a_lead_who_may_read_everything_cannot_adopt_the_key_of_another_team() {
    let accounts = crate::sso::Accounts::start();
    let mut conf = accounts.conf();
    conf.admin = conf
        .admin
        .replace("leads: admin", "leads: lead, devs: viewer")
        + "  roles: [{name: lead, teams: [search], permissions: [{resource: '*', operations: ['*']}]}]\n";
    conf.teams += "  - {name: payroll}\n";
    let node = Node::start(&conf);
    let ann = accounts.session(&node, "ann");
    for (team, status) in [("payroll", 403), ("search", 200)] {
        node.made("virtual-keys", &json!({"name": team, "team": team}));
        let request = Ask::post(
            "/api/applies",
            &adoption(json!({"name": team, "team": "search"})),
        );
        let response = crate::harness::client::ask(node.admin, &crate::access::with(&ann, request));
        assert_eq!(response.status(), status, "{}", response.text());
        assert_eq!(
            node.shown(&format!("/api/virtual-keys/{team}"))["team"],
            team
        );
    }
}

#[test]
fn a_lead_can_neither_adopt_a_locked_key_nor_weaken_an_override() {
    let node = Node::start(&conf(&Mock::start()));
    node.made("teams", &json!({"name": "web"}));
    node.made("roles", &json!({"name": "lead", "teams": ["web"], "permissions": [{"resource": "virtual-keys", "operations": ["*"]}]}));
    let lead = token(&node, &json!({"name": "lead", "role": "lead"}));
    let locked = json!({"name": "locked", "team": "web", "locked": ["budgets"]});
    node.made("virtual-keys", &locked);
    let refused = node.call_as(&lead, "POST", "/api/applies", &adoption(locked));
    assert_contains(
        &refused.text(),
        &["cannot take over a key with locked fields"],
    );

    let limit = json!({"name": "hourly", "tokens": 1_000, "every": "1h"});
    let key = |limit: &Value| [json!({"name": "job", "team": "web", "rate_limits": [limit]})];
    assert_eq!(apply_keys(&node, &lead, "web", &key(&limit)).status(), 200);
    node.printed("limits raise virtual_key/job/tokens/1h/sliding/hourly 2 --until 1d");
    for (field, value, is_harmless) in [
        ("models", json!(["gpt-4o-mini"]), false),
        ("count", json!("output"), false),
        ("shadow", json!(true), false),
        ("window", json!("fixed"), false),
        ("tokens", json!(9_000), true),
        ("enforcement", json!("strict"), true),
    ] {
        let mut edited = limit.clone();
        edited[field] = value;
        let response = apply_keys(&node, &lead, "web", &key(&edited));
        assert_eq!(
            response.status() == 200,
            is_harmless,
            "{field}: {}",
            response.text()
        );
        assert_eq!(
            response.text().contains("weaken the override"),
            !is_harmless
        );
    }
}

#[test]
fn check_accepts_the_files_of_an_apply() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let text = entities(&mock)
        + "  - {name: generated, team: of-another-source, providers: [{name: openai}], log_content: true}\n\
           admin: {tokens: [{name: board, role: of-the-node}]}\n\
           routing_rules: [{name: all, when: 'true', targets: [{provider: openai, model: gpt-4o-mini}]}]\n\
           governance: {models: [{name: gpt-4o-mini, budgets: [{limit_usd: 1, every: 1d}]}]}\n";
    let versioned = format!("version: 1\n{text}");
    for (command, text, code, expected) in [
        ("check", text.clone(), 0, "files of an apply"),
        ("check --source", versioned.clone(), 0, "files of an apply"),
        ("check", versioned, 1, "add --source"),
        (
            "check",
            text.replace("every: never", "every: 3M"),
            1,
            "fleet.yaml:16",
        ),
        (
            "check",
            text.replace("'true'", "'model +'"),
            1,
            "fleet.yaml:19",
        ),
        (
            "check",
            text.replace("generated", "shop"),
            1,
            "fleet.yaml:17",
        ),
        (
            "apply --yes",
            "governance: {users: {budgets: [{limit_usd: 1, every: 1d}]}}".to_owned(),
            1,
            "fleet.yaml:1: governance.users: no client can identify",
        ),
    ] {
        let Finished {
            code: actual,
            stdout,
            stderr,
        } = run(&node, command, &text);
        assert_eq!(actual, code, "{stdout}{stderr}");
        assert_contains(&(stdout + &stderr), &[expected]);
    }
    apply(&node, "", &entities(&mock));
    assert_eq!(
        run(&node, "check --source default", &node.printed("export")).code,
        0
    );
}

#[test]
fn only_an_admin_moves_a_key_from_the_file_to_the_store() {
    let node = Node::start(&conf(&Mock::start()));
    for (role, status) in [("operator", 400), ("admin", 200)] {
        let token = token(&node, &json!({"name": role, "role": role}));
        let body = adoption(json!({"name": "demo", "value": SHOP}));
        let response = node.call_as(&token, "POST", "/api/applies", &body);
        assert_eq!(response.status(), status, "{}", response.text());
        assert_eq!(response.text().contains("only an admin"), status == 400);
    }
}

#[test]
fn the_sample_pipeline_plans_without_secrets_and_applies() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let workflow = include_str!("../../../../conf/apply-pipeline.yml");
    let steps = Vec::from_iter(
        workflow
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- run: tyr ")),
    );
    fs::create_dir(node.folder().join("fleet")).unwrap();
    let succeeds = |step: &str, text: &str, secret: &str| {
        fs::write(node.folder().join("fleet/all.yaml"), text).unwrap();
        let output = Command::new("sh")
            .args(["-ec", &format!("\"$0\" {step}")])
            .arg(tyr_binary())
            .current_dir(node.folder())
            .env("TYR_ADMIN_URL", format!("http://{}", node.admin))
            .envs([
                ("TYR_ADMIN_TOKEN", ADMIN),
                ("GITHUB_STEP_SUMMARY", "summary"),
                ("RUNNER_TEMP", "."),
                ("OPENAI_API_KEY", secret),
            ])
            .output();
        output.unwrap().status.success()
    };
    let valid = entities(&mock).replace(SECRET, "env.OPENAI_API_KEY");
    for (step, secret) in [(steps[0], ""), (steps[1], SECRET)] {
        assert!(!succeeds(
            step,
            &valid.replace("team: web", "team: none"),
            secret
        ));
        assert_eq!(status(&node, SHOP), 401);
        assert!(succeeds(step, &valid, secret));
    }
    assert_eq!(status(&node, SHOP), 200);
    let summary = fs::read_to_string(node.folder().join("summary")).unwrap();
    assert_contains(
        &summary,
        &["fleet/all.yaml:15:", "### 4 changes", "### Replay of"],
    );
}
