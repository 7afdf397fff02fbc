//! Roles that are limited to teams or customers.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::store::{Sqlite, Store};
use crate::harness::{Answer, Ask, Conf, Mock, Node, eventually};

/// Every name of the other team contains this.
const FOREIGN: &str = "payroll";

struct Company {
    node: Node,
    /// A token with all permissions that a limited role can have.
    lead: String,
    foreign_key: String,
    _mock: Mock,
}

fn key(name: &str, team: &str) -> Value {
    json!({"name": name, "team": team, "providers": [{"name": "openai"}, {"name": "anthropic"}], "budgets": [{"limit_usd": 1000, "every": "1Y"}]})
}

fn prompt(name: &str, version: u32, team: &str) -> Value {
    json!({"name": name, "version": version, "teams": [team], "messages": [{"role": "system", "content": name}]})
}

fn deployment(prompt: &str, label: &str) -> Value {
    json!({"prompt": prompt, "label": label, "versions": [{"version": 1}]})
}

impl Company {
    /// The customers `web` and `payroll` each have a team, a key, a prompt and requests with their name.
    fn start(store: &dyn Store, limited_to: &str) -> Self {
        let mock = Mock::start();
        let mut conf = Conf::for_upstream(mock.address);
        conf.more = "governance: {users: {trusted_from: [127.0.0.1], budgets: [{limit_usd: 777, every: 1Y}]}}\n".to_owned();
        let node = Node::start(&store.under(conf));
        let [_, foreign_key] = ["web", FOREIGN].map(|name| {
            node.made("customers", &json!({"name": name}));
            node.made("teams", &json!({"name": name, "customer": name, "rate_limits": [{"requests": 2, "every": "1d"}],
                "providers": [{"name": "openai", "models": ["gpt-4o-mini"]}]}));
            node.made("prompts", &prompt(name, 1, name));
            node.made("prompt-deployments", &deployment(name, "production"));
            let value = node.made_key(&key(name, name));
            for model in ["gpt-4o-mini", name] {
                node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(&value));
            }
            value
        });
        node.made(
            "limit-overrides",
            &json!({"limit": "virtual_key/payroll/usd/1Y/calendar", "limit_usd": "0.000000001"}),
        );
        node.made("roles", &json!({"name": "lead", limited_to: ["web"], "permissions": [{"resource": "*", "operations": ["*"]}]}));
        let token = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
        eventually("all requests are stored", || {
            node.shown("/api/requests")["data"].get(3).cloned()
        });
        Company {
            node,
            lead: token["value"].as_str().unwrap().to_owned(),
            foreign_key,
            _mock: mock,
        }
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Answer {
        self.node.call_as(&self.lead, method, path, body)
    }

    /// The lead changes one field of a key. Returns the status.
    fn edit(&self, key: &str, field: &str, value: Value) -> u16 {
        let path = format!("/api/virtual-keys/{key}");
        let mut body = self.node.shown(&path);
        body[field] = value;
        body.as_object_mut()
            .unwrap()
            .retain(|_, value| !value.is_null());
        self.call("PUT", &path, &body).status()
    }

    /// A call of a route about the things of `team`.
    fn call_about(&self, team: &str, method: &str, route: &str) -> Answer {
        let is_new = method == "POST";
        let (name, mut body) = match route.split('/').nth(2).unwrap() {
            "virtual-keys" => (
                team.to_owned(),
                key(if is_new { "new" } else { team }, team),
            ),
            "prompts" => (
                format!("{team}@1"),
                prompt(team, 1 + u32::from(is_new), team),
            ),
            "prompt-deployments" => (
                format!("{team}@production"),
                deployment(team, if is_new { "new" } else { "production" }),
            ),
            "explain" => (String::new(), json!({"key": team, "model": "gpt-4o-mini"})),
            "usage" => (
                self.node.shown(&format!("/api/usage?key={team}"))["data"][0]["request_id"]
                    .as_str()
                    .unwrap()
                    .to_owned(),
                json!({}),
            ),
            _ => (team.to_owned(), json!({"name": team})),
        };
        let desired = json!({"source": "new", "entities": [{"kind": "virtual-keys", "body": key("new", team)}]});
        match route.rsplit('/').next().unwrap() {
            "chat" => body = json!({"model": "gpt-4o-mini", "message": "hi", "max_tokens": 5}),
            "applies" => body = json!({"desired": desired}),
            "plan" => body = desired,
            "rollback" => body = json!({}),
            "rotate" => body = json!({"grace": "0s"}),
            _ => {}
        }
        let path = Vec::from_iter(
            route
                .split('/')
                .map(|it| if it.starts_with('{') { &*name } else { it }),
        );
        self.call(method, &path.join("/"), &body)
    }

    /// The methods and paths of the route table.
    fn routes(&self) -> Vec<(String, String)> {
        let description = self.node.shown("/api/openapi.json");
        let paths = description["paths"]
            .as_object()
            .unwrap()
            .iter()
            .filter(|it| it.0.starts_with("/api/"));
        paths
            .flat_map(|(path, methods)| {
                methods
                    .as_object()
                    .unwrap()
                    .keys()
                    .map(|it| (it.to_uppercase(), path.clone()))
            })
            .collect()
    }
}

pub fn no_route_shows_or_changes_a_foreign_team(store: &dyn Store) {
    for limited_to in ["teams", "customers"] {
        let company = Company::start(store, limited_to);
        let (routes, audit) = (company.routes(), company.node.shown("/api/audit"));
        assert!(routes.len() > 100);
        assert_contains(&company.node.shown("/api/status").to_string(), &[FOREIGN]);
        for (method, route) in &routes {
            let answer = company.call_about(FOREIGN, method, route);
            let is_list = method == "GET" && !route.contains('{');
            let is_safe =
                matches!(answer.status(), 403 | 404) || (is_list && answer.status() == 200);
            assert!(
                is_safe && !answer.text().contains(FOREIGN),
                "{method} {route}: {} {}",
                answer.status(),
                answer.text()
            );
        }
        for path in [
            "usage/summary?group_by=key&team=",
            "usage/summary?every=1h&from=2h&customer=",
            "requests?key=",
            "requests?model=",
            "limits?team=",
            "virtual-keys?search=",
        ] {
            let page = company
                .call("GET", &format!("/api/{path}{FOREIGN}"), &Value::Null)
                .json();
            assert_eq!(page["data"], json!([]), "{path}");
        }
        assert_eq!(
            company
                .call("GET", "/api/usage/summary", &Value::Null)
                .json()["total"]["requests"],
            1
        );
        assert_eq!(
            company.node.shown("/api/audit"),
            audit,
            "nothing has changed"
        );
    }
}

#[test]
fn the_same_calls_work_for_the_own_team() {
    let company = Company::start(&Sqlite, "teams");
    for path in [
        "virtual-keys",
        "teams",
        "prompts",
        "prompt-deployments",
        "limits",
        "usage",
        "requests",
        "key-choices",
    ] {
        assert_contains(
            &company
                .call("GET", &format!("/api/{path}"), &Value::Null)
                .text(),
            &["\"web\""],
        );
    }
    for call in [
        "GET usage/{}",
        "GET teams/{}",
        "POST explain",
        "POST virtual-keys",
        "GET virtual-keys/{}",
        "PUT virtual-keys/{}",
        "POST virtual-keys/{}/chat",
        "POST virtual-keys/{}/rotate",
        "POST virtual-keys/{}/revoke",
        "DELETE virtual-keys/{}",
        "PUT prompt-deployments/{}",
        "DELETE prompt-deployments/{}",
        "PUT prompts/{}",
        "POST prompts",
        "POST prompt-deployments",
    ] {
        let (method, route) = call.split_once(' ').unwrap();
        let answer = company.call_about("web", method, &format!("/api/{route}"));
        assert!(answer.status() < 300, "{call}: {}", answer.text());
    }
}

#[test]
fn a_lead_stays_within_the_limits_models_and_prompts_of_the_team() {
    let company = Company::start(&Sqlite, "teams");
    let limit = "team/web/requests/1d/sliding";
    for (method, path, body) in [
        ("PUT", "teams/web", json!({})),
        (
            "POST",
            "limit-overrides",
            json!({"limit": limit, "amount": 100}),
        ),
        ("POST", "limits/reset", json!({"limit": limit})),
        ("POST", "limits/opening-balance", json!({"limit": limit})),
        (
            "POST",
            "admin-tokens",
            json!({"name": "more", "role": "lead"}),
        ),
        ("POST", "virtual-keys", json!({"name": "free"})),
        (
            "POST",
            "virtual-keys",
            json!({"name": "free", "customer": "web"}),
        ),
        (
            "POST",
            "virtual-keys",
            json!({"name": "copy", "team": "web", "value": company.foreign_key}),
        ),
        (
            "POST",
            "virtual-keys",
            key("ann@example.com laptop-0123abcd", "web"),
        ),
        ("PUT", "virtual-keys/web", key("web", FOREIGN)),
        ("PUT", "virtual-keys/payroll", key(FOREIGN, "web")),
        ("POST", "prompts", prompt(FOREIGN, 2, "web")),
        (
            "POST",
            "prompts",
            json!({"name": "for-all", "version": 1, "messages": [{"role": "user", "content": "hi"}]}),
        ),
    ] {
        let answer = company.call(method, &format!("/api/{path}"), &body);
        assert!(
            matches!(answer.status(), 403 | 409),
            "{method} {path} {body}: {}",
            answer.text()
        );
    }

    let created = company
        .call("POST", "/api/virtual-keys", &key("wide", "web"))
        .json();
    let value = created["value"].as_str().unwrap();
    for (model, prompt, status) in [
        ("claude-haiku-4-5", "web", 403),
        ("gpt-3.5-turbo-instruct", "web", 403),
        ("gpt-4o-mini", FOREIGN, 400),
        ("gpt-4o-mini", "web", 200),
        ("gpt-4o-mini", "web", 429),
    ] {
        let request = Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(value);
        let answer = company.node.ask(&request.header("x-tyr-prompt", prompt));
        assert_eq!(
            answer.status(),
            status,
            "{model} with {prompt}: {}",
            answer.text()
        );
    }
    let models = company
        .node
        .ask(&Ask::get("/v1/models").bearer(value))
        .text();
    assert!(
        models.contains("gpt-4o-mini") && !models.contains("claude"),
        "{models}"
    );
}

#[test]
fn a_key_with_the_name_of_a_deleted_one_does_not_show_its_usage() {
    let company = Company::start(&Sqlite, "teams");
    company.node.admin(
        "DELETE",
        "/api/limit-overrides/virtual_key/payroll/usd/1Y/calendar",
    );
    assert_eq!(
        company
            .node
            .admin("DELETE", "/api/virtual-keys/payroll")
            .status(),
        204
    );
    assert_eq!(
        company
            .call("POST", "/api/virtual-keys", &key(FOREIGN, "web"))
            .status(),
        201
    );
    assert_eq!(
        company
            .call("GET", "/api/requests?key=payroll", &Value::Null)
            .json()["data"],
        json!([])
    );
}

#[test]
fn a_lead_changes_everything_but_the_locked_fields() {
    let company = Company::start(&Sqlite, "teams");
    let node = &company.node;
    node.made(
        "access-profiles",
        &json!({"name": "wide", "providers": [{"name": "anthropic"}]}),
    );
    node.made(
        "access-profiles",
        &json!({"name": "cached", "cache": {"ttl": "1m"}}),
    );
    node.printed(
        "keys create job --team web --allow openai --budget 5/year --lock budgets --lock providers",
    );
    for (field, value, status) in [
        ("budgets", Value::Null, 403),
        ("budgets", json!([{"limit_usd": 6, "every": "1Y"}]), 403),
        ("locked", Value::Null, 403),
        ("locked", json!(["budgets"]), 403),
        ("access_profile", json!("wide"), 403),
        ("access_profile", json!("cached"), 200),
        ("budgets", json!([{"limit_usd": 5, "every": "1Y"}]), 200),
        ("rate_limits", json!([{"concurrent": 1}]), 200),
    ] {
        assert_eq!(
            company.edit("job", field, value.clone()),
            status,
            "{field}: {value}"
        );
    }
    let path = "/api/virtual-keys/job";
    let status = |method, action| {
        company
            .call(method, &format!("{path}{action}"), &Value::Null)
            .status()
    };
    assert_eq!(status("POST", "/rotate"), 200);
    assert_eq!(status("POST", "/revoke"), 200);
    assert_eq!(status("DELETE", ""), 403);
    assert_eq!(node.call("PUT", path, &key("job", "web")).status(), 200);
    assert_eq!(status("DELETE", ""), 204);
}

#[test]
fn every_setting_of_a_key_can_be_locked() {
    let schema = gateway_config::schema();
    let fields = &schema["$defs"]["VirtualKey"]["properties"];
    let lockable = fields["locked"]["items"]["enum"].as_array().unwrap();
    let others = fields
        .as_object()
        .unwrap()
        .keys()
        .filter(|name| !lockable.contains(&json!(name)));
    // A lead can never change `identities`.
    assert_eq!(
        Vec::from_iter(others),
        [
            "identities",
            "locked",
            "name",
            "retiring",
            "sha256",
            "value"
        ]
    );
}

#[test]
fn no_edit_of_a_lead_ends_an_override() {
    let company = Company::start(&Sqlite, "teams");
    let node = &company.node;
    let budgets = json!([{"limit_usd": 5, "every": "1Y", "enforcement": "strict"}]);
    node.made(
        "access-profiles",
        &json!({"name": "slow", "rate_limits": [{"requests": 5, "every": "1d"}]}),
    );
    node.made_key(
        &json!({"name": "job", "team": "web", "access_profile": "slow", "budgets": budgets,
        "providers": [{"name": "openai", "budgets": budgets}]}),
    );
    for (limit, field) in [
        ("virtual_key/job/usd/1Y/calendar", "limit_usd"),
        (
            "virtual_key_provider/job%2Fopenai/usd/1Y/calendar",
            "limit_usd",
        ),
        ("virtual_key/job/requests/1d/sliding", "amount"),
    ] {
        node.made("limit-overrides", &json!({"limit": limit, field: 1}));
    }
    for field in ["budgets", "providers", "access_profile"] {
        assert_eq!(company.edit("job", field, Value::Null), 403, "{field}");
    }
    for (field, value, status) in [
        ("timezone", json!("Europe/Paris"), 403),
        ("every", json!("1M"), 403),
        ("name", json!("new"), 403),
        ("shadow", json!(true), 403),
        ("enforcement", json!("eventual"), 403),
        ("limit_usd", json!(9), 200),
    ] {
        let mut changed = budgets.clone();
        changed[0][field] = value;
        assert_eq!(company.edit("job", "budgets", changed), status, "{field}");
    }
    assert_eq!(node.limit("virtual_key/job/usd/1Y/calendar")["limit"], "1");
}

#[test]
fn an_explanation_shows_a_lead_only_the_own_team() {
    let company = Company::start(&Sqlite, "teams");
    let node = &company.node;
    let targets = json!([{"provider": "openai", "key": "main"}]);
    node.made(
        "routing-rules",
        &json!({"name": FOREIGN, "targets": targets, "fallbacks": ["anthropic/claude-haiku-4-5"]}),
    );
    node.made("routing-rules", &json!({"name": "own-rule", "scope": "team", "subject": "web", "when": "false", "targets": targets}));
    node.made(
        "limit-overrides",
        &json!({"limit": "user/bob/usd/1Y/calendar", "limit_usd": 0}),
    );
    for (user, verdict, limit) in [
        ("ann", "admit", "user/ann"),
        ("bob", "refuse", "user 'bob'"),
    ] {
        let question = json!({"key": "web", "model": "gpt-4o-mini", "user": user});
        let foreign = [FOREIGN, limit, "claude", "\"main\""];
        assert_contains(
            &node.call("POST", "/api/explain", &question).text(),
            &foreign,
        );
        let text = company.call("POST", "/api/explain", &question).text();
        assert_contains(
            &text,
            &[
                verdict,
                "own-rule",
                "team/web/",
                "virtual_key/web/",
                r#""partial":true"#,
            ],
        );
        assert!(!foreign.iter().any(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn a_lead_applies_a_new_prompt_with_its_deployment() {
    let company = Company::start(&Sqlite, "teams");
    for (team, deployed, expected) in [
        (FOREIGN, "new", 403),
        ("web", FOREIGN, 403),
        ("web", "none", 400),
        ("web", "new", 200),
    ] {
        let entities = json!([
            {"kind": "prompts", "body": prompt("new", 1, team)},
            {"kind": "prompt-deployments", "body": deployment(deployed, "staging")},
        ]);
        let body = json!({"desired": {"source": "web", "entities": entities}});
        let response = company.call("POST", "/api/applies", &body);
        assert_eq!(response.status(), expected, "{}", response.text());
    }
}
