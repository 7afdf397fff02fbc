//! What a hub puts into the bundle of a site, and how little of it is sent again.

use std::collections::BTreeSet;

use cluster::site::{BUNDLE_PROTOCOL, BearerToken, HubAccess, decompress_entities, wire};
use gateway_config::EntityKind;
use prost::Message;

use super::*;
use crate::harness::command::assert_contains;
use crate::harness::conf::ANTHROPIC_SECRET;
use crate::harness::node::readiness;
use crate::harness::tls;

/// Returns what a site with this protocol and revision receives when it connects.
pub(super) fn first_update(hub: &Hub, token: &str, protocol: u32, revision: u64) -> wire::Update {
    let access = HubAccess {
        url: format!("https://{}", hub.cable.address).parse().unwrap(),
        token: BearerToken::new(token).unwrap(),
        ca_pem: Some(hub.ca.clone()),
    };
    let request = wire::WatchRequest {
        installation: 1,
        protocol,
        revision,
    };
    tls::runtime().block_on(async {
        let mut client = access.connect().await.unwrap();
        let mut updates = client.watch(request).await.unwrap().into_inner();
        updates.message().await.unwrap().unwrap()
    })
}

pub(super) fn bundle_text(hub: &Hub, token: &str) -> String {
    let update = first_update(hub, token, BUNDLE_PROTOCOL, 0);
    format!(
        "{:?}",
        decompress_entities(&update.compressed_entities).unwrap()
    )
}

/// Starts a site whose file defines nothing but its hub.
pub(super) fn bare_site(hub: &Hub, token: &str) -> Node {
    let site = Node::start(&Conf {
        more: hub.site_conf(token).more,
        ..Conf::empty()
    });
    await_state(&site, "connected");
    site
}

#[track_caller]
pub(super) fn await_response(node: &Node, key: &str, model: &str, status: u16) {
    eventually(&format!("{model} gets status {status}"), || {
        (ask(node, key, model).status() == status).then_some(())
    });
}

fn provider_at(name: &str, upstream: &Upstream) -> Value {
    json!({"name": name, "base_url": format!("http://{}/v1", upstream.address), "allow_private_addresses": true,
        "keys": [{"value": "first-credential"}, {"name": "spare", "value": "spare-credential"}]})
}

#[test]
fn every_field_of_the_schema_is_sent_or_local_or_hub_only() {
    let schema: Value = serde_json::from_str(&gateway_config::schema_text()).unwrap();
    let definitions = schema["$defs"].as_object().unwrap().iter();
    let definitions = definitions.map(|(name, definition)| (name.as_str(), definition));
    let mut unclassified = BTreeSet::new();
    for (name, definition) in definitions.chain([("ConfigFile", &schema)]) {
        let fields = definition["properties"].as_object().into_iter().flatten();
        unclassified.extend(fields.map(|(field, _)| (name, field.as_str())));
    }
    let lines = include_str!("bundle_fields.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<_> = line.split_whitespace().collect();
        let [class @ ("sent" | "local" | "hub-only"), name, fields @ ..] = &words[..] else {
            panic!("malformed: {line}");
        };
        for field in fields {
            assert!(
                unclassified.remove(&(*name, *field)),
                "{name}.{field} is unknown, or listed twice"
            );
            for kind in EntityKind::ALL.into_iter().filter(|it| !it.is_governance()) {
                if *name == "ConfigFile" && kind.section().is_some_and(|path| path[0] == *field) {
                    assert_eq!(kind.is_sent_to_sites(), *class == "sent", "{field}");
                }
            }
        }
    }
    assert!(
        unclassified.is_empty(),
        "decide what edge sites do with these fields, and add them to bundle_fields.txt: {unclassified:?}"
    );
}

#[test]
fn a_site_receives_only_what_has_changed_since_its_revision() {
    let mut hub = Hub::start(2);
    let token = hub.create("");
    eventually("both nodes have the site", || {
        (hub.fleet.nodes[0]
            .admin("GET", "/api/sites/plant-7")
            .status()
            == 200)
            .then_some(())
    });
    let since = |revision| first_update(&hub, &token, BUNDLE_PROTOCOL, revision);
    let whole = since(0);
    assert!(whole.encoded_len() < 16 << 10, "{}", whole.encoded_len());
    let unknown = since(1);
    assert_eq!(
        (unknown.base_revision, unknown.compressed_entities),
        (0, whole.compressed_entities)
    );

    hub.node()
        .printed("keys create elsewhere --team office --allow openai");
    new_key(hub.node(), "added", "--allow openai");
    let changed = eventually("the hub has a new revision", || {
        Some(since(whole.revision)).filter(|update| update.revision != whole.revision)
    });
    assert_eq!(changed.base_revision, whole.revision);
    let names: BTreeSet<_> = changed
        .entities
        .iter()
        .map(|entity| &*entity.name)
        .collect();
    assert_eq!(names, ["added"].into());

    hub.fleet.nodes[0].process.kill();
    let unchanged = eventually("the other node has the same revision", || {
        Some(first_update(
            &hub,
            &token,
            BUNDLE_PROTOCOL,
            changed.revision,
        ))
        .filter(|update| update.revision == changed.revision)
    });
    assert!(unchanged.encoded_len() < 100, "{unchanged:?}");
}

#[test]
fn a_local_provider_is_defined_once_at_the_hub() {
    let hub = Hub::start(1);
    let mut provider = provider_at("local", &hub.local);
    provider["site_local"] = true.into();
    provider["models"] = json!(["small"]);
    hub.node().made("providers", &provider);
    hub.node().made(
        "models",
        &json!({"name": "small", "provider": "local", "price": "free"}),
    );
    hub.node().made(
        "models",
        &json!({"name": "assistant", "choices": ["local/small", "openai/gift"]}),
    );
    let mut site = bare_site(&hub, &hub.create("--provider local --offline-for 1s"));
    assert_eq!(
        (ask(&site, KEY, "assistant").status(), hub.local.count()),
        (200, 1)
    );
    assert_eq!(
        (
            ask(hub.node(), KEY, "assistant").status(),
            hub.local.count()
        ),
        (200, 1)
    );
    assert_eq!(ask(hub.node(), KEY, "small").status(), 403);

    stop(&mut site);
    hub.cable.set(crate::isolated::harness::cable::State::Cut);
    site.start_again();
    await_response(&site, KEY, "gift", 503);
    assert_eq!(
        (ask(&site, KEY, "assistant").status(), hub.local.count()),
        (200, 2)
    );
}

#[test]
fn guardrails_bring_their_secrets_only_if_an_administrator_has_assigned_them() {
    let hub = Hub::start(1);
    let admin = hub.node();
    let moderation = Upstream::start(|exchange| match exchange.seen.header("authorization") {
        Some("Bearer spare-credential") => {
            let texts = exchange.seen.json()["input"].as_array().map_or(1, Vec::len);
            exchange.json(
                200,
                &json!({"results": vec![json!({"flagged": false}); texts]}),
            )
        }
        _ => exchange.fail(401, &[]),
    });
    let mut provider = provider_at("moderation", &moderation);
    provider["keys"][1]["weight"] = 0.into();
    let confined = json!({"name": "confined", "value": "confined-credential", "models": []});
    provider["keys"].as_array_mut().unwrap().insert(0, confined);
    admin.made("providers", &provider);
    for guardrail in [
        json!({"name": "polite", "type": "openai_moderation", "provider": "moderation", "global": true}),
        json!({"name": "borrowed", "type": "openai_moderation", "provider": "anthropic"}),
        json!({"name": "foreign", "type": "generic", "url": format!("http://{}", moderation.address),
            "allow_private_addresses": true, "api_key": "foreign-secret"}),
    ] {
        admin.made("guardrails", &guardrail);
    }
    let direct = new_key(admin, "direct", "--allow moderation");
    let checked = new_key(admin, "checked", "--allow openai --allow moderation");
    let token = hub.create("");
    let site = bare_site(&hub, &token);
    assert_eq!(
        (ask(&site, KEY, "gift").status(), moderation.count()),
        (403, 0)
    );
    assert_eq!(
        (ask(&site, &checked, "gift").status(), moderation.count()),
        (200, 2),
        "the check fails over to the spare credential"
    );
    site.ask(&Ask::post("/v1/conversations", &json!({})).bearer(&direct));
    assert_eq!(
        moderation.count(),
        2,
        "keys cannot use the provider of a guardrail"
    );

    let permissions = json!([{"resource": "virtual-keys", "operations": ["*"]}]);
    admin.made(
        "roles",
        &json!({"name": "lead", "teams": ["factory"], "permissions": permissions}),
    );
    let lead = admin.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    admin.made(
        "access-profiles",
        &json!({"name": "checked", "guardrails": ["foreign"]}),
    );
    for (status, mut key) in [
        (403, json!({"name": "named", "guardrails": ["foreign"]})),
        (
            403,
            json!({"name": "inherited", "access_profile": "checked"}),
        ),
        (503, json!({"name": "borrower", "guardrails": ["borrowed"]})),
    ] {
        key["team"] = "factory".into();
        key["providers"] = json!([{"name": "openai"}, {"name": "moderation", "models": []}, {"name": "anthropic", "models": []}]);
        let created = admin.call_as(
            lead["value"].as_str().unwrap(),
            "POST",
            "/api/virtual-keys",
            &key,
        );
        await_response(
            &site,
            created.json()["value"].as_str().unwrap(),
            "gift",
            status,
        );
    }
    site.await_log(&[
        "the site differs from its hub",
        "virtual-keys/named",
        "lacks the guardrail 'foreign'",
    ]);
    site.await_log(&[
        "the site differs from its hub",
        "lacks the provider 'anthropic'",
    ]);
    assert!(readiness(&site).1.contains(&"entities".to_owned()));
    let sent = bundle_text(&hub, &token);
    assert_contains(&sent, &["first-credential"]);
    for secret in ["confined-credential", "foreign-secret", ANTHROPIC_SECRET] {
        assert!(!sent.contains(secret), "{secret}");
    }

    admin.made_key(&json!({"name": "assigned", "team": "factory", "guardrails": ["borrowed"]}));
    let approved = json!({"name": "named", "team": "factory", "guardrails": ["foreign"], "locked": ["guardrails"]});
    let changed = admin.call("PUT", "/api/virtual-keys/named", &approved);
    assert_eq!(changed.status(), 200);
    eventually("the site has both guardrails", || {
        readiness(&site).1.is_empty().then_some(())
    });
}
