//! A node of the hub and a connected site get the same generated traffic, and must decide and charge alike.
//!
//! Limits are shared by the fleet, so each side has its own keys and end users, with equal settings.

use std::collections::BTreeSet;
use std::fs;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::bundle::{bare_site, bundle_text};
use super::*;
use crate::harness::issuer::Issuer;

const REQUESTS: u64 = 250;
/// The first second of the year 2100.
const TOKEN_EXPIRY: u64 = 4_102_444_800;
const MODELS: [&str; 9] = [
    "cent",
    "gift",
    "best",
    "gpt-6-luna",
    "openai/gpt-6-luna",
    "unnamed",
    "borrower",
    "gpt-4o",
    "nothing",
];

/// The keys and end users of one side have its name as a prefix.
struct Side {
    name: &'static str,
    keys: Vec<String>,
}

/// Gives the hub a price list of its own, and end users.
fn configure_file(hub: &mut Hub, issuer: &Issuer) {
    let node = &mut hub.fleet.nodes[0];
    let folder = node.folder().display().to_string();
    let price = |vendor: &str, output: f64| {
        json!({"litellm_provider": vendor, "mode": "chat", "max_output_tokens": 4096, "input_cost_per_token": 0.000_003,
            "output_cost_per_token": output, "output_cost_per_token_priority": 0.004})
    };
    let prices = json!({"gpt-6-luna": price("openai", 0.000_25), "unnamed": price("openai", 0.000_7),
        "mistral/lender": price("mistral", 0.001), "mistral/unrelated": price("mistral", 0.002)});
    fs::write(format!("{folder}/prices.json"), prices.to_string()).unwrap();
    fs::write(format!("{folder}/jwks.json"), issuer.set().to_string()).unwrap();
    let users = json!({"header": "x-who", "from_body": true, "trusted_from": ["*"],
        "jwt": {"jwks": format!("file.{folder}/jwks.json"), "issuer": "https://issuer", "audience": "tyr"},
        "rate_limits": [{"requests": 12, "every": "1h"}]});
    let text = fs::read_to_string(node.conf_path())
        .unwrap()
        .replace(
            "governance: {",
            &format!("governance: {{budget_status: 418, users: {users}, "),
        )
        .replace(
            "    kind: openai\n",
            "    kind: openai\n    models: ['*']\n",
        );
    node.interrupt();
    node.write_text(&format!(
        "{text}catalogue: {{source: {folder}/prices.json}}\n"
    ));
    node.start_again();
}

fn create_shared_entities(admin: &Node) {
    admin.made("teams", &json!({"name": "shops"}));
    admin.made(
        "models",
        &json!({"name": "gpt-6-luna", "provider": "openai", "price": "catalogue"}),
    );
    admin.made("models", &json!({"name": "borrower", "provider": "openai", "price": "catalogue", "catalogue_name": "mistral/lender"}));
    admin.made(
        "guardrails",
        &json!({"name": "pii", "type": "builtin", "detect": ["email"]}),
    );
    admin.made(
        "access-profiles",
        &json!({"name": "staff", "providers": [{"name": "openai"}], "guardrails": ["pii"]}),
    );
    for (name, teams) in [
        ("shared", ["shops", "office"].as_slice()),
        ("confidential", &["office"]),
    ] {
        let messages = json!([{"role": "system", "content": "Answer in one short sentence."}]);
        admin.made(
            "prompts",
            &json!({"name": name, "version": 1, "teams": teams, "messages": messages}),
        );
        admin.made(
            "prompt-deployments",
            &json!({"prompt": name, "label": "production", "versions": [{"version": 1}]}),
        );
    }
}

impl Side {
    fn create(admin: &Node, name: &'static str) -> Self {
        let settings = [
            json!({"providers": [{"name": "openai"}]}),
            json!({"providers": [{"name": "openai", "models": ["gift", "unnamed", "borrower"]}]}),
            json!({"providers": [{"name": "openai"}], "budgets": [{"limit_usd": "0.2", "every": "never"}]}),
            json!({"access_profile": "staff", "rate_limits": [{"requests": 15, "every": "1h"}]}),
        ];
        let keys = settings.into_iter().enumerate().map(|(index, mut key)| {
            key["name"] = format!("{name}-{index}").into();
            key["team"] = "shops".into();
            admin.made_key(&key)
        });
        let limit = format!("user/{name}-annika/requests/1h/sliding");
        admin.made("limit-overrides", &json!({"limit": limit, "amount": 2}));
        assert_eq!(
            admin
                .call("POST", "/api/limits/reset", &json!({"limit": limit}))
                .status(),
            200
        );
        admin.made("routing-rules", &json!({"name": format!("{name}-rule"), "scope": "user", "subject": format!("{name}-boris"), "targets": [{"model": "gift"}]}));
        Self {
            name,
            keys: keys.collect(),
        }
    }

    fn request(&self, seed: u64, issuer: &Issuer) -> Ask {
        let random = &mut StdRng::seed_from_u64(seed);
        let tokens = random.random_range(1..10);
        let mut body = chat(MODELS.choose(random).unwrap(), tokens);
        let mut headers = vec![("x-mock", format!("output={tokens}"))];
        let user = format!(
            "{}-{}",
            self.name,
            ["annika", "boris", "clara"].choose(random).unwrap()
        );
        match random.random_range(0..12) {
            0..=1 => headers.push(("x-who", user)),
            2..=3 => headers.push(("x-tyr-user-token", issuer.token(&user, TOKEN_EXPIRY))),
            4 => headers.push(("x-tyr-user-token", issuer.token(&user, 1))),
            5 => headers.push(("x-who", policy::hashed_user(&user))),
            6 => body["user"] = user.into(),
            _ => {}
        }
        match random.random_range(0..10) {
            0..=1 => headers.push(("x-tyr-prompt", "shared".to_owned())),
            2 => headers.push(("x-tyr-prompt", "confidential".to_owned())),
            3..=4 => body["messages"][0]["content"] = "write to someone@example.com".into(),
            5 => body["service_tier"] = "priority".into(),
            _ => {}
        }
        let path = ["/v1/chat/completions", "/v1/messages"]
            .choose(random)
            .unwrap();
        let request = Ask::post(path, &body).bearer(self.keys.choose(random).unwrap());
        headers.iter().fold(request, |request, (name, value)| {
            request.header(name, value)
        })
    }
}

fn outcome(response: &Answer) -> Value {
    let body = response.json();
    // The rest of a limit's id has the name of the key or user.
    let limit_scope = response
        .header("x-tyr-limit")
        .and_then(|id| id.split('/').next());
    json!({
        "status": response.status(),
        "code": body["error"]["code"],
        "model": body["model"],
        "cost": response.header("x-tyr-cost-usd"),
        "prompt": response.header("x-tyr-prompt"),
        "limit": limit_scope,
    })
}

#[test]
fn a_site_decides_and_charges_like_its_hub() {
    let mut hub = Hub::start(1);
    let issuer = Issuer::new("k1");
    configure_file(&mut hub, &issuer);
    create_shared_entities(hub.node());
    let [at_hub, at_site] = ["core", "edge"].map(|name| Side::create(hub.node(), name));
    let token = hub.create("--team shops --offline-allowance 50");
    let site = bare_site(&hub, &token);
    hub.await_allowance(50);

    let mut statuses = BTreeSet::new();
    for seed in 0..REQUESTS {
        let expected = hub.node().ask(&at_hub.request(seed, &issuer));
        let actual = site.ask(&at_site.request(seed, &issuer));
        assert_eq!(
            outcome(&actual),
            outcome(&expected),
            "seed {seed}\n{}\n{}",
            actual.text(),
            expected.text()
        );
        statuses.insert(actual.status());
    }
    assert_eq!(statuses, [200, 400, 401, 403, 404, 418, 429].into());

    let sent = bundle_text(&hub, &token);
    assert!(sent.contains("mistral/lender"));
    for foreign in ["annika", "boris", "office", "confidential", "unrelated"] {
        assert!(!sent.contains(foreign), "{foreign}");
    }
}
