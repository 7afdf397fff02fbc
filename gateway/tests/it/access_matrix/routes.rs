//! The rows of all other routes, through the API and through the console's pages and buttons.

use serde_json::{Value, json};

use super::company::{Company, budget_of, desired, form, key};
use super::{Row, Side, finding, is_denied, is_right_read};
use crate::access::{lock_out, value};
use crate::harness::api::{chat, request};
use crate::harness::{Ask, eventually};
use crate::names::encoded;
use crate::tidy::none;

const MODEL: &str = "gpt-4o-mini";
const LEAVER: &str = "corp/leaver@example.com";
/// The callers that can apply something, but cannot read the audit log.
const APPLIERS: [&str; 3] = ["lead", "reseller", "delegate"];

/// Gives each key a logged request and a budget that is mostly spent, and each team a site and applies.
fn company_with_history() -> Company {
    let company = Company::start();
    let node = &company.node;
    company.accounts.key(node, "bob", "laptop", &["others"]);
    for (caller, side) in [
        ("developer", Side::Own),
        ("lead", Side::Own),
        ("lead", Side::Foreign),
    ] {
        let name = company.key_of(caller, side);
        let path = format!("/api/virtual-keys/{}", encoded(&name));
        assert_eq!(
            node.call("PUT", &path, &key(&name, side.name())).status(),
            200
        );
        let secret = value(&node.admin("POST", &format!("{path}/rotate")));
        let mut body = chat(MODEL, 5);
        body["messages"][0]["content"] = format!("prompt of {name}").into();
        let ask = Ask::post("/v1/chat/completions", &body).header("x-tyr-session", &name);
        let response = node.ask(&ask.bearer(&secret));
        let id = response.header("x-request-id").unwrap();
        for path in [
            format!("/api/usage/{id}"),
            format!("/api/requests/{id}/content"),
        ] {
            eventually(&path, || {
                (node.admin("GET", &path).status() == 200).then_some(())
            });
        }
        let balance = json!({"limit": budget_of(&name), "amount_usd": 8});
        assert_eq!(
            node.call("POST", "/api/limits/opening-balance", &balance)
                .status(),
            200
        );
    }
    for team in Side::BOTH.map(Side::name) {
        node.made("sites", &json!({"name": team, "teams": [team]}));
        let source = format!("git-{team}");
        company.apply(
            "admin",
            &desired(&source, "virtual-keys", Some(&key(&source, team))),
        );
        eventually("the team has a share", || {
            node.shown("/api/limits/shares")
                .to_string()
                .contains(team)
                .then_some(())
        });
    }
    for caller in APPLIERS {
        let source = format!("git-{caller}");
        let (kind, body) = match caller {
            "delegate" => ("roles", json!({"name": source})),
            _ => ("virtual-keys", key(&source, Side::Own.name())),
        };
        company.apply(caller, &desired(&source, kind, Some(&body)));
    }
    company
}

/// A call of a route, with the objects that it is about.
struct Call<'a> {
    company: &'a Company,
    row: &'a Row,
    team: &'static str,
    key: String,
    /// The source of an earlier apply.
    source: String,
}

impl<'a> Call<'a> {
    fn new(company: &'a Company, row: &'a Row, caller: &str, side: Side) -> Self {
        let has_applied = side == Side::Own && APPLIERS.contains(&caller);
        Self {
            company,
            row,
            team: side.name(),
            key: company.key_of(caller, side),
            source: format!("git-{}", if has_applied { caller } else { side.name() }),
        }
    }

    /// The text by which a response names the object.
    fn sign(&self) -> String {
        match self.row.object {
            "key" => self.key.clone(),
            "team" => self.team.to_owned(),
            "person" if self.team == Side::Own.name() => "ann@example.com".to_owned(),
            "person" => "bob@example.com".to_owned(),
            "team-key" => format!("{}-key", self.team),
            "prompt" => format!("prompt of {}", self.key),
            "apply" => self.source.clone(),
            "-" => String::new(),
            other => panic!("unknown object `{other}`"),
        }
    }

    /// Returns an apply that creates a key of the team.
    fn new_key(&self) -> Value {
        self.company
            .apply("admin", &desired("new", "virtual-keys", None));
        desired(
            "new",
            "virtual-keys",
            Some(&key(&format!("{}-new", self.team), self.team)),
        )
    }

    /// Returns the value of the parameter in the route's path, and creates what it names.
    fn parameter(&self) -> String {
        let node = &self.company.node;
        match self.row.target {
            "applies/{id}/rollback" => self.company.apply("admin", &self.new_key()).to_string(),
            "applies/{id}" => {
                let history = node.shown("/api/applies");
                let mut applies = history["data"].as_array().unwrap().iter();
                applies
                    .find(|apply| apply["source"] == self.source)
                    .unwrap()["id"]
                    .to_string()
            }
            "lockouts/{owner}" => {
                assert_eq!(lock_out(node, LEAVER).status(), 200);
                encoded(LEAVER)
            }
            "people/{name}" => self.sign(),
            "providers/{name}/test" => "openai".to_owned(),
            "rollouts/{revision}" => "1".to_owned(),
            "sessions/{id}" => encoded(&self.key),
            route if route.contains("{request_id}") => {
                let records = node.shown(&format!(
                    "/api/usage?key={}&model={MODEL}",
                    encoded(&self.key)
                ));
                records["data"][0]["request_id"]
                    .as_str()
                    .unwrap()
                    .to_owned()
            }
            route if route.starts_with("virtual-keys") => encoded(&self.key),
            _ => self.team.to_owned(),
        }
    }

    fn by_api(&self) -> Option<Ask> {
        let Row {
            operation, target, ..
        } = *self.row;
        let segments = target.split('/').map(|it| {
            if it.starts_with('{') {
                self.parameter()
            } else {
                it.to_owned()
            }
        });
        let mut path = format!("/api/{}", Vec::from_iter(segments).join("/"));
        if target == "usage/summary" {
            path += "?group_by=key";
        } else if target == "usage/export/verify" {
            path += "?day=2027-01-01";
        }
        let body = match target {
            _ if operation != "POST" => Value::Null,
            "applies" => json!({"desired": self.new_key()}),
            "applies/plan" => self.new_key(),
            "cache/purge" | "content/erase" => json!({"key": self.key}),
            "explain" => json!({"key": self.key, "model": MODEL}),
            "limits/opening-balance" => json!({"limit": budget_of(&self.key), "amount_usd": 1}),
            "limits/reset" => json!({"limit": budget_of(&self.key)}),
            "lockouts" => json!({"owner": LEAVER}),
            "model-tests" => json!({"model": MODEL}),
            "plan" => json!({"files": {"tyr.yaml": "version: 1"}}),
            "virtual-keys/{name}/chat" => json!({"model": MODEL, "message": "hi", "max_tokens": 5}),
            _ => json!({}),
        };
        Some(request(operation, &path, &body))
    }

    /// Returns `None` if the console has no page or button of its own for the route.
    fn in_console(&self) -> Option<Ask> {
        let limit = format!("/limits/one?id={}", encoded(&budget_of(&self.key)));
        let key_button = |action| {
            form(
                "/config/virtual-keys",
                &[("action", action), ("name", &self.key)],
            )
        };
        Some(match (self.row.operation, self.row.target) {
            ("GET", "applies") => Ask::get("/history"),
            ("GET", "applies/{id}") => Ask::get(&format!("/history/{}", self.parameter())),
            ("GET", "applies/{id}/rollback") => {
                Ask::get(&format!("/history/{}/rollback", self.parameter()))
            }
            ("GET", page @ ("limits" | "limits/watchlist" | "people" | "sessions")) => {
                Ask::get(&format!("/{page}"))
            }
            ("GET", "people/{name}") => Ask::get(&format!("/people/one?name={}", self.sign())),
            ("POST", "lockouts") => form(
                "/people",
                &[
                    ("action", "lock"),
                    ("name", "ann@example.com"),
                    ("account", LEAVER),
                ],
            ),
            ("GET", "sessions/{id}") => Ask::get(&format!("/sessions/one?id={}", self.parameter())),
            ("GET", "usage/{request_id}") => Ask::get(&format!("/requests/{}", self.parameter())),
            ("GET", "requests/{request_id}/content") => {
                Ask::get(&format!("/requests/{}?content=1", self.parameter()))
            }
            ("POST", "applies/{id}/rollback") => {
                let id = self.parameter();
                let plan = self
                    .company
                    .node
                    .shown(&format!("/api/applies/{id}/rollback"));
                form(
                    &format!("/history/{id}/rollback"),
                    &[("state", plan["state"].as_str().unwrap())],
                )
            }
            ("POST", "cluster/diagnose") => form("/cluster", &[]),
            ("POST", "explain") => form("/explain", &[("key", &self.key), ("model", MODEL)]),
            ("POST", "limits/opening-balance") => {
                form(&limit, &[("action", "opening_balance"), ("balance", "1")])
            }
            ("POST", "limits/reset") => form(&limit, &[("action", "reset")]),
            ("POST", "sites/{name}/rotate") => form(
                "/config/sites",
                &[("action", "rotate"), ("name", self.team)],
            ),
            ("POST", "virtual-keys/{name}/revoke") => key_button("revoke"),
            ("POST", "virtual-keys/{name}/rotate") => key_button("rotate"),
            _ => return None,
        })
    }
}

fn check_routes(request_of: fn(&Call<'_>) -> Option<Ask>) {
    let company = company_with_history();
    let last_change = || company.node.shown("/api/audit?order=newest&limit=1");
    let mut findings = Vec::new();
    for row in Row::all().iter().filter(|row| row.object != "entity") {
        let sides = if row.object == "-" {
            &[Side::Own][..]
        } else {
            &Side::BOTH
        };
        for &side in sides {
            for (caller, is_allowed) in row.callers(side) {
                let call = Call::new(&company, row, caller, side);
                let Some(request) = request_of(&call) else {
                    continue;
                };
                let (name, before) = (format!("{} {}", row.operation, request.path), last_change());
                let response = company.send(caller, request);
                let is_absent =
                    row.target == "cluster/sites/{name}" || row.target.starts_with("usage/export");
                let is_right = if is_absent {
                    // This node has neither sites nor an export, so 404 is what the permission leads to.
                    is_denied(&response) && (response.status() == 404) == is_allowed
                } else if row.operation == "GET" {
                    is_right_read(&response, &call.sign(), is_allowed)
                } else if is_allowed {
                    response.status() < 400 && !is_denied(&response)
                } else {
                    is_denied(&response) && last_change() == before
                };
                if !is_right {
                    findings.push(finding(&name, caller, side, is_allowed, &response));
                }
                let is_confined = ["developer", "lead", "reseller"].contains(&caller);
                if is_confined
                    && side == Side::Own
                    && response.text().contains(Side::Foreign.name())
                {
                    findings.push(format!("{name} shows the other team to {caller}"));
                }
            }
        }
    }
    none("routes follow expected.txt", findings);
}

#[test]
fn calls_of_the_api() {
    check_routes(|call| call.by_api());
}

#[test]
fn pages_and_buttons_of_the_console() {
    check_routes(|call| call.in_console());
}
