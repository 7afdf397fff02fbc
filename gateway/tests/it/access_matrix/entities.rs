//! The rows of entities: their reads, and each way to create, update and delete them.

use gateway_config::EntityKind;
use serde_json::{Value, json};

use super::company::{Company, budget_of, desired, form, key, prompt};
use super::{Row, Side, finding, is_denied, is_right_read};
use crate::harness::Ask;
use crate::harness::api::request;
use crate::names::encoded;
use crate::tidy::none;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Api,
    Console,
    Apply,
    Rollback,
}

/// Returns version 1 or 2 of an entity.
fn sample(company: &Company, kind: EntityKind, side: Side, version: u32) -> Value {
    let team = side.name();
    let (name, team_key) = (format!("{team}-sample"), format!("{team}-key"));
    let url = format!("http://{}", company.mock.address);
    let limits = json!([{"requests": version, "every": "1h"}]);
    let generous = json!([{"name": name, "requests": 1_000 + version, "every": "1h"}]);
    let time = format!("210{version}-01-01T00:00:00Z");
    let (role, resource) = match side {
        Side::Own => ("delegate", "roles"),
        Side::Foreign => ("admin", "providers"),
    };
    match kind {
        EntityKind::AccessProfile | EntityKind::Customer => {
            json!({"name": name, "rate_limits": limits})
        }
        EntityKind::Alert => {
            json!({"name": name, "webhook": url, "allow_private_addresses": true, "on": (["site", "key"][..version as usize])})
        }
        EntityKind::EndUsers => {
            json!({"name": "all", "trusted_from": ["10.0.0.0/8"], "header": name, "max_tracked": version})
        }
        EntityKind::TokenIssuer => {
            json!({"name": name, "issuer": name, "audience": time, "jwks": url, "allow_private_addresses": true})
        }
        EntityKind::ProviderPause => json!({"name": "anthropic", "until": time, "reason": name}),
        EntityKind::AdminToken => json!({"name": name, "role": role, "expires_at": time}),
        EntityKind::Guardrail => json!({"name": name, "type": "builtin", "action": "block",
            "patterns": [{"name": "word", "regex": format!("word{version}")}]}),
        EntityKind::GlobalLimits => json!({"name": "all", "rate_limits": generous}),
        EntityKind::ModelLimits => json!({"name": "gpt-4o-mini", "rate_limits": generous}),
        EntityKind::LimitOverride => json!({"limit": budget_of(&team_key), "limit_usd": version}),
        EntityKind::McpApproval => {
            json!({"name": name, "virtual_key": team_key, "tool": "files/write", "until": time})
        }
        EntityKind::McpServer => {
            json!({"name": name, "url": url, "allow_private_addresses": true, "price_usd_per_call": version})
        }
        EntityKind::McpToolGroup => {
            json!({"name": name, "tools": [format!("files/tool{version}")]})
        }
        EntityKind::Model => {
            json!({"name": name, "provider": "openai", "price": "free", "max_output_tokens": version})
        }
        EntityKind::Prompt => {
            let mut prompt = prompt(&name, 1, team);
            prompt["description"] = time.into();
            prompt
        }
        EntityKind::PromptDeployment => {
            json!({"prompt": team, "label": name, "versions": [{"version": version}]})
        }
        EntityKind::Provider => {
            json!({"name": name, "kind": "openai", "base_url": url, "allow_private_addresses": true,
            "keys": [{"name": "main", "value": "secret-of-a-provider"}], "rate_limits": limits})
        }
        EntityKind::Role => json!({"name": name,
            "permissions": [{"resource": resource, "operations": (["read", "update"][..version as usize])}]}),
        EntityKind::RoutingRule => {
            json!({"name": name, "scope": "team", "subject": team, "when": "true", "priority": version,
            "targets": [{"provider": "openai", "model": "gpt-4o-mini"}]})
        }
        EntityKind::Site => {
            json!({"name": name, "teams": [team], "offline_for": format!("{version}d")})
        }
        EntityKind::Team => json!({"name": name, "customer": team, "rate_limits": limits}),
        EntityKind::VirtualKey => {
            let mut key = key(&name, team);
            key["rate_limits"] = limits;
            key
        }
    }
}

/// A change of one entity. A state is `None` if the entity does not exist.
struct Write<'a> {
    way: Way,
    kind: &'static str,
    name: &'a str,
    before: Option<&'a Value>,
    after: Option<&'a Value>,
}

impl Write<'_> {
    fn path(&self) -> String {
        format!("/api/{}/{}", self.kind, encoded(self.name))
    }

    fn revision(&self, company: &Company) -> Option<u64> {
        company.node.admin("GET", &self.path()).json()["revision"].as_u64()
    }

    /// An admin gives the entity a state. Returns the id of the apply, if there is one.
    fn set(&self, company: &Company, state: Option<&Value>) -> Value {
        if matches!(self.way, Way::Apply | Way::Rollback) {
            return company.apply("admin", &desired("git", self.kind, state));
        }
        let method = if state.is_some() { "PUT" } else { "DELETE" };
        let response = company
            .node
            .call(method, &self.path(), state.unwrap_or(&Value::Null));
        assert!(
            matches!(response.status(), 200..300 | 404),
            "{}: {}",
            self.path(),
            response.text()
        );
        Value::Null
    }

    /// Sets the state before the change, and returns the request that makes the change.
    fn prepare(&self, company: &Company) -> Ask {
        if self.way == Way::Rollback {
            self.set(company, self.after);
        }
        let id = self.set(company, self.before);
        let page = format!("/config/{}", self.kind);
        match (self.way, self.before, self.after) {
            (Way::Api, None, Some(body)) => request("POST", &format!("/api/{}", self.kind), body),
            (Way::Api, _, Some(body)) => request("PUT", &self.path(), body),
            (Way::Api, _, None) => Ask::new("DELETE", &self.path()),
            (Way::Console, before, Some(body)) => {
                let name = before.map_or("", |_| self.name);
                form(
                    &page,
                    &[
                        ("action", "save"),
                        ("name", name),
                        ("body", &body.to_string()),
                    ],
                )
            }
            (Way::Console, _, None) => form(&page, &[("action", "delete"), ("name", self.name)]),
            (Way::Apply, _, after) => request(
                "POST",
                "/api/applies",
                &json!({"desired": desired("git", self.kind, after)}),
            ),
            (Way::Rollback, ..) => Ask::new("POST", &format!("/api/applies/{id}/rollback")),
        }
    }
}

/// Lets the chosen callers update, delete and create an entity. What counts is whether it has changed.
fn try_writes(
    company: &mut Company,
    way: Way,
    kind: EntityKind,
    side: Side,
    [first, second]: &[Value; 2],
    is_chosen: fn(&str) -> bool,
) -> Vec<String> {
    let mut findings = Vec::new();
    let name = kind.name_of(first);
    for (operation, before, after) in [
        ("update", Some(first), Some(second)),
        ("delete", Some(first), None),
        ("create", None, Some(first)),
    ] {
        let write = Write {
            way,
            kind: kind.path(),
            name: &name,
            before,
            after,
        };
        let mut prepared = None;
        for (caller, is_allowed) in Row::of_entity(kind, operation)
            .callers(side)
            .filter(|(caller, _)| is_chosen(caller))
        {
            let (request, revision) =
                prepared.get_or_insert_with(|| (write.prepare(company), write.revision(company)));
            if name == company.personal_key {
                company.sign_developer_in();
            }
            let response = company.send(caller, request.clone());
            let has_changed = write.revision(company) != *revision;
            // The console shows a refused form again.
            let is_explained = has_changed || is_denied(&response) || way == Way::Console;
            if has_changed != is_allowed || !is_explained {
                findings.push(finding(
                    &format!("{operation} {}", write.path()),
                    caller,
                    side,
                    is_allowed,
                    &response,
                ));
            }
            if has_changed {
                prepared = None;
            }
        }
        if operation == "create" {
            write.set(company, None);
        }
    }
    findings
}

fn check_writes(way: Way) {
    let mut company = Company::start();
    let mut findings = Vec::new();
    for kind in EntityKind::ALL {
        // Files have no section for overrides and approvals.
        if kind.section().is_none() && matches!(way, Way::Apply | Way::Rollback) {
            continue;
        }
        for side in Side::BOTH {
            let versions = [1, 2].map(|version| sample(&company, kind, side, version));
            findings.extend(try_writes(&mut company, way, kind, side, &versions, |_| {
                true
            }));
        }
    }
    let personal_key = [1, 2].map(|version| {
        let mut key = sample(&company, EntityKind::VirtualKey, Side::Own, version);
        key["name"] = company.personal_key.as_str().into();
        key
    });
    findings.extend(try_writes(
        &mut company,
        way,
        EntityKind::VirtualKey,
        Side::Own,
        &personal_key,
        |caller| caller == "developer",
    ));
    none("writes follow expected.txt", findings);
}

#[test]
fn writes_by_the_api() {
    check_writes(Way::Api);
}

#[test]
fn writes_in_the_console() {
    check_writes(Way::Console);
}

#[test]
fn writes_by_an_apply() {
    check_writes(Way::Apply);
}

#[test]
fn writes_by_a_rollback() {
    check_writes(Way::Rollback);
}

#[test]
fn reads() {
    let company = Company::start();
    let mut findings = Vec::new();
    for kind in EntityKind::ALL {
        for side in Side::BOTH {
            let sample = sample(&company, kind, side, 1);
            // Both sides have the same name.
            if kind.is_governance() || kind == EntityKind::ProviderPause {
                let path = format!("/api/{}/{}", kind.path(), kind.name_of(&sample));
                company.node.admin("DELETE", &path);
            }
            let sample = company.node.made(kind.path(), &sample);
            for (caller, is_allowed) in Row::of_entity(kind, "read").callers(side) {
                let name = match kind {
                    EntityKind::VirtualKey => company.key_of(caller, side),
                    EntityKind::Team | EntityKind::Customer => side.name().to_owned(),
                    _ => kind.name_of(&sample),
                };
                let sign = if kind == EntityKind::VirtualKey {
                    &name
                } else {
                    side.name()
                };
                let (kind, name) = (kind.path(), encoded(&name));
                for path in [
                    format!("/api/{kind}"),
                    format!("/api/{kind}/{name}"),
                    format!("/config/{kind}/one?name={name}"),
                ] {
                    let response = company.send(caller, Ask::get(&path));
                    if !is_right_read(&response, sign, is_allowed) {
                        findings.push(finding(&path, caller, side, is_allowed, &response));
                    }
                }
            }
        }
    }
    none("reads follow expected.txt", findings);
}
