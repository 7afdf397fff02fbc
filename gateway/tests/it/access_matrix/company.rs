//! A node with two teams, and a credential for each kind of caller.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Side;
use crate::access::{sign_in, value, with};
use crate::harness::api::{ENCRYPTION, request};
use crate::harness::client::ask;
use crate::harness::{Answer, Ask, Conf, Mock, Node};
use crate::sso::{Accounts, login};

pub struct Company {
    pub node: Node,
    pub mock: Mock,
    /// The name of the developer's key of `tyr login`.
    pub personal_key: String,
    /// What each caller sends to the API, and to the console.
    credentials: BTreeMap<&'static str, [String; 2]>,
    pub accounts: Accounts,
}

impl Company {
    pub fn start() -> Self {
        let (mock, accounts) = (Mock::start(), Accounts::start());
        let own = Side::Own.name();
        let mut conf = Conf::for_upstream(mock.address);
        let issuer = json!({"name": "corp", "issuer": format!("http://{}", accounts.issuer.address), "client_id": "tyr",
            "client_secret": "s", "allow_private_addresses": true, "teams": {"devs": own, "others": Side::Foreign.name()}});
        conf.admin += &format!("  oidc: [{issuer}]\n");
        for name in Side::BOTH.map(Side::name) {
            conf.customers += &format!("  - {{name: {name}}}\n");
            conf.teams += &format!("  - {{name: {name}, customer: {name}}}\n");
        }
        conf.more = ENCRYPTION.to_owned();
        let node = Node::start(&conf);

        node.made("global-limits", &json!({"name": "all", "rate_limits": [{"requests": 1000, "every": "1h", "fair": true}]}));
        node.made("mcp-servers", &json!({"name": "files", "url": format!("http://{}", mock.address), "allow_private_addresses": true}));
        let may = |resource: &str, operation: &str| json!({"resource": resource, "operations": [operation]});
        for role in [
            json!({"name": "lead", "teams": [own], "permissions": [may("*", "*")]}),
            json!({"name": "reseller", "customers": [own], "permissions": [may("*", "*")]}),
            json!({"name": "reviewer", "permissions": [may("*", "read"), may("config", "run")]}),
            json!({"name": "delegate", "permissions": [may("admin-tokens", "*"), may("roles", "*"), may("sites", "*")]}),
        ] {
            node.made("roles", &role);
        }
        let credentials = [
            "lead", "reseller", "viewer", "reviewer", "operator", "delegate", "admin",
        ]
        .map(|role| {
            let token = value(&node.call(
                "POST",
                "/api/admin-tokens",
                &json!({"name": role, "role": role}),
            ));
            let session = sign_in(&node, &token);
            (role, [token, session])
        });
        assert_eq!(login(&node, &accounts.session(&node, "ann")).status(), 200);
        let keys = node.shown(&format!("/api/virtual-keys?team={own}"));
        let personal_key = keys["data"][0]["name"].as_str().unwrap().to_owned();
        for name in Side::BOTH.map(Side::name) {
            node.made("virtual-keys", &key(&format!("{name}-key"), name));
            for version in [1, 2] {
                node.made("prompts", &prompt(name, version, name));
            }
        }
        let mut company = Self {
            node,
            mock,
            personal_key,
            credentials: credentials.into(),
            accounts,
        };
        company.sign_developer_in();
        company
    }

    /// A session ends with the person's key, and a call without one would prove nothing.
    pub fn sign_developer_in(&mut self) {
        let session = self.accounts.session(&self.node, "ann");
        self.credentials
            .insert("developer", [session.clone(), session]);
    }

    /// Returns the key that a call is about. To a developer, even the team's key is foreign.
    pub fn key_of(&self, caller: &str, side: Side) -> String {
        match (caller, side) {
            ("developer", Side::Own) => self.personal_key.clone(),
            ("developer", Side::Foreign) => format!("{}-key", Side::Own.name()),
            _ => format!("{}-key", side.name()),
        }
    }

    pub fn send(&self, caller: &str, request: Ask) -> Answer {
        if caller == "nobody" {
            return ask(self.node.admin, &request.without("authorization"));
        }
        let [token, session] = &self.credentials[caller];
        let credential = if request.path.starts_with("/api/") {
            token
        } else {
            session
        };
        let response = ask(self.node.admin, &with(credential, request));
        assert_ne!(response.status(), 401, "{caller}: {}", response.text());
        response
    }

    /// Returns the id of the apply, or null if it has changed nothing.
    #[track_caller]
    pub fn apply(&self, caller: &str, desired: &Value) -> Value {
        let response = self.send(
            caller,
            request("POST", "/api/applies", &json!({"desired": desired})),
        );
        assert_eq!(response.status(), 200, "{desired}: {}", response.text());
        response.json()["record"]["id"].clone()
    }
}

/// A source with at most one entity.
pub fn desired(source: &str, kind: &str, body: Option<&Value>) -> Value {
    let entities = Vec::from_iter(body.map(|body| json!({"kind": kind, "body": body})));
    json!({"source": source, "entities": entities, "allow_empty": true})
}

pub fn key(name: &str, team: &str) -> Value {
    json!({"name": name, "team": team, "providers": [{"name": "openai"}], "log_content": true,
        "budgets": [{"limit_usd": 10, "every": "never"}]})
}

pub fn budget_of(key: &str) -> String {
    format!("virtual_key/{key}/usd/never/fixed")
}

pub fn prompt(name: &str, version: u32, team: &str) -> Value {
    json!({"name": name, "version": version, "teams": [team], "messages": [{"role": "system", "content": "Be brief."}]})
}

/// A form of the console.
pub fn form(path: &str, fields: &[(&str, &str)]) -> Ask {
    let body = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish();
    Ask::form(path, &body).without("origin")
}
