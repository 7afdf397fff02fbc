//! What a write is judged by, and in which order it comes to run.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::world::{World, actor, invalid, json};
use crate::{EntityKind, EntitySource, EntityWriteError};

const PROVIDER: &str = r#"{"name": "own", "kind": "openai", "base_url": "https://own.example",
    "keys": [{"name": "main", "value": "sk-own-secret"}]}"#;

#[test]
fn an_entity_is_made_shown_changed_and_deleted() {
    let world = World::new();
    let catalogue = world.entity_service();
    let made = catalogue
        .create(
            EntityKind::Team,
            json(r#"{"name": "ads", "customer": "acme"}"#),
            &actor(),
        )
        .expect("it is right");
    assert!(made.created && made.value.is_none());
    assert_eq!(
        (made.shown.source, made.shown.revision),
        (EntitySource::Api, 1)
    );
    assert!(world.live().policy.team("ads").is_some());
    // A read is written back as it is, with what a read adds.
    let mut body = catalogue
        .show(EntityKind::Team, "ads")
        .expect("it is there")
        .body;
    body["budgets"] = json(r#"[{"limit_usd": "10", "every": "1d"}]"#);
    body["revision"] = 1.into();
    body["source"] = "api".into();
    let changed = catalogue
        .replace(EntityKind::Team, "ads", body, Some(1), &actor())
        .expect("it is right");
    assert_eq!((changed.created, changed.shown.revision), (false, 2));
    let names: Vec<String> = catalogue
        .list(EntityKind::Team, None, 10)
        .into_iter()
        .map(|shown| shown.name)
        .collect();
    assert_eq!(names, ["ads", "search"]);
    assert_eq!(catalogue.list(EntityKind::Team, Some("ads"), 10).len(), 1);
    catalogue
        .delete(EntityKind::Team, "ads", Some(2), &actor())
        .expect("nobody uses it");
    assert!(world.live().policy.team("ads").is_none());
    assert!(catalogue.show(EntityKind::Team, "ads").is_none());
    let actions: Vec<String> = world
        .shelf
        .changes()
        .into_iter()
        .map(|c| c.action)
        .collect();
    assert_eq!(actions, ["create", "replace", "delete"]);
    let replaced = &world.shelf.changes()[1];
    assert!(
        replaced
            .before
            .as_deref()
            .is_some_and(|body| !body.contains("limit_usd\":\"10"))
    );
    assert!(
        replaced
            .after
            .as_deref()
            .is_some_and(|body| body.contains("limit_usd\":\"10"))
    );
}

#[test]
fn a_whole_float_is_stored_as_an_integer() {
    let world = World::new();
    let body = json(r#"{"name": "a", "rate_limits": [{"tokens": 2e6, "every": "1m"}]}"#);
    let made = world
        .entity_service()
        .create(EntityKind::Team, body, &actor());
    assert_eq!(
        made.unwrap().shown.body["rate_limits"][0]["tokens"],
        2_000_000
    );
}

const WRONG: &[(EntityKind, &str, &str)] = &[
    (EntityKind::Team, "[]", ": expected a mapping of fields"),
    (EntityKind::Team, "{}", ": `name` is missing"),
    (
        EntityKind::Team,
        r#"{"name": "a", "custmer": "acme", "budgets": [{"limit_usd": 1}]}"#,
        "/budgets/0: `every` is missing\n/custmer: unknown field `custmer`, did you mean `customer`?",
    ),
    (
        EntityKind::Team,
        r#"{"name": "a", "customer": "none", "budgets": [{"limit_usd": -1, "every": "1d"}]}"#,
        "/budgets/0/limit_usd: `-1`: must not be negative\n/customer: there is no customer 'none'",
    ),
    (
        EntityKind::VirtualKey,
        r#"{"name": "a", "team": "none", "providers": [{"name": "opena"}]}"#,
        "/providers/0/name: there is no provider 'opena', did you mean 'openai'?\n/team: there is no team 'none'",
    ),
    (
        EntityKind::VirtualKey,
        r#"{"name": "a", "value": "env.HOME", "expires_at": "soon"}"#,
        "/value: references (`env.`, `file.`) work only in the configuration file: give the value itself\n/expires_at: expected a time such as `2027-01-31T18:00:00Z`, found `soon`",
    ),
    (
        EntityKind::VirtualKey,
        r#"{"name": "a", "value": "sk-tyr-of-the-file-0"}"#,
        "/value: has the same value as virtual key 'filed'",
    ),
    (
        EntityKind::VirtualKey,
        r#"{"name": "a", "value": "***"}"#,
        "/value: `***` keeps the stored value, but there is none: give a value",
    ),
    (
        EntityKind::Provider,
        r#"{"name": "p", "kind": "openai", "base_url": "env.URL", "keys": [{"name": "k", "value": "file./etc/passwd"}]}"#,
        "/base_url: references (`env.`, `file.`) work only in the configuration file: give the value itself\n/keys/0/value: references (`env.`, `file.`) work only in the configuration file: give the value itself",
    ),
    (
        EntityKind::Provider,
        r#"{"name": "p", "kind": "openai", "base_url": "http://127.0.0.1", "keys": [{"name": "k", "value": "***"}]}"#,
        "/keys/0/value: `***` keeps the stored secret, but none is stored: send the secret itself",
    ),
    (
        EntityKind::McpServer,
        r#"{"name": "m", "url": "env.URL", "headers": {"x-key": "env.TYR_ADMIN_TOKEN"}, "auth": {"type": "oauth", "client_secret": "file.s"}}"#,
        "/url: references (`env.`, `file.`) work only in the configuration file: give the value itself\n/auth/client_secret: references (`env.`, `file.`) work only in the configuration file: give the value itself\n/headers/x-key: references",
    ),
    (
        EntityKind::McpServer,
        r#"{"name": "m", "transport": "stdio", "command": "/bin/sh"}"#,
        "/transport: can be `stdio` in the configuration file only",
    ),
    (
        EntityKind::McpServer,
        r#"{"name": "m", "url": "http://127.0.0.1/mcp"}"#,
        "/url: is a loopback or private address",
    ),
    (
        EntityKind::Model,
        r#"{"name": "m", "choices": ["openai/none"]}"#,
        "/choices/0: there is no model of provider 'openai' called 'none'",
    ),
    (
        EntityKind::RoutingRule,
        r#"{"name": "r", "when": "modle == 'x'", "targets": [{"model": "gpt"}]}"#,
        "/when: unknown variable 'modle'",
    ),
    (
        EntityKind::Role,
        r#"{"name": "r", "permissions": [{"resource": "keys", "operations": ["read"]}]}"#,
        "/permissions/0/resource: expected ",
    ),
    (
        EntityKind::AdminToken,
        r#"{"name": "t", "role": "god"}"#,
        "/role: there is no role 'god'",
    ),
];

/// The reported problems start with the text in the table.
#[test]
fn every_problem_is_told_by_its_pointer_and_nothing_changes() {
    let world = World::new();
    let before = world.live();
    for (kind, body, expected) in WRONG {
        let refusal = world
            .entity_service()
            .create(*kind, json(body), &actor())
            .expect_err(body);
        let told = invalid(refusal);
        assert!(told.starts_with(expected), "{body}\n{told}");
    }
    assert!(Arc::ptr_eq(&before, &world.live()));
    assert!(world.shelf.changes().is_empty());
}

#[test]
fn a_stale_writer_is_told_the_revision() {
    let world = World::new();
    let catalogue = world.entity_service();
    let body = || json(r#"{"name": "big"}"#);
    catalogue
        .create(EntityKind::Customer, body(), &actor())
        .expect("it is right");
    let stale = EntityWriteError::Stale { found: Some(1) };
    let refused = catalogue.replace(EntityKind::Customer, "big", json("{}"), Some(7), &actor());
    assert_eq!(refused.expect_err("before the body is looked at"), stale);
    let refused = catalogue.delete(EntityKind::Customer, "big", Some(7), &actor());
    assert_eq!(refused.expect_err("stale"), stale);
    let refused = catalogue.replace(EntityKind::Customer, "none", body(), Some(7), &actor());
    assert_eq!(
        refused.expect_err("there is none"),
        EntityWriteError::NotFound
    );
    let refused = catalogue.replace(EntityKind::Customer, "other", body(), None, &actor());
    assert!(invalid(refused.expect_err("two names")).starts_with("/name: the path names"));
    let refused = catalogue.create(EntityKind::Customer, body(), &actor());
    let exists = EntityWriteError::Exists {
        source: EntitySource::Api,
    };
    assert_eq!(refused.expect_err("it is there"), exists);
}

#[test]
fn the_example_of_every_kind_can_be_created_changed_and_deleted() {
    let world = World::new();
    let catalogue = world.entity_service();
    let demo = r#"{"name": "demo", "rate_limits": [{"requests": 9, "every": "1m"}]}"#;
    let made = catalogue.create(EntityKind::VirtualKey, json(demo), &actor());
    made.expect("the example of an override names its limit");
    let prompt =
        r#"{"name": "greeting", "version": 1, "messages": [{"role": "user", "content": "a"}]}"#;
    let made = catalogue.create(EntityKind::Prompt, json(prompt), &actor());
    made.expect("the example of a deployment names it");
    let model = r#"{"name": "gpt-4o-mini", "provider": "openai", "price": "free"}"#;
    for kind in EntityKind::ALL {
        if kind == EntityKind::ModelLimits {
            let made = catalogue.create(EntityKind::Model, json(model), &actor());
            made.expect("the example of model limits names it");
        }
        let run = || {
            let made = catalogue.create(kind, json(kind.example()), &actor())?;
            let shown = catalogue.show(kind, &made.shown.name);
            let shown = shown.ok_or(EntityWriteError::NotFound)?;
            let changed = catalogue.replace(kind, &shown.name, shown.body, None, &actor())?;
            catalogue.delete(kind, &shown.name, None, &actor())?;
            let is_gone = catalogue.show(kind, &shown.name).is_none();
            Ok::<_, EntityWriteError>((made.created, changed.created, is_gone))
        };
        assert_eq!(run(), Ok((true, false, true)), "{kind}");
    }
}

#[test]
fn without_the_store_nothing_changes() {
    let world = World::new();
    let before = world.live();
    world.shelf.away.store(true, Ordering::SeqCst);
    let catalogue = world.entity_service();
    for (kind, body) in [
        (EntityKind::Customer, r#"{"name": "big"}"#),
        (EntityKind::VirtualKey, r#"{"name": "k"}"#),
        (EntityKind::Provider, PROVIDER),
    ] {
        let refused = catalogue.create(kind, json(body), &actor());
        assert!(matches!(refused, Err(EntityWriteError::Store(_))), "{body}");
    }
    let refused = catalogue.reset_limit("team/search/requests/1m/sliding", &actor());
    assert!(matches!(refused, Err(EntityWriteError::Store(_))));
    assert!(Arc::ptr_eq(&before, &world.live()));
    world.shelf.away.store(false, Ordering::SeqCst);
    catalogue
        .create(EntityKind::Customer, json(r#"{"name": "big"}"#), &actor())
        .expect("the store is back");
}

#[test]
fn what_is_in_use_stays() {
    let world = World::new();
    let catalogue = world.entity_service();
    let create = |kind, body: &str| {
        catalogue.create(kind, json(body), &actor()).expect(body);
    };
    create(EntityKind::Customer, r#"{"name": "big"}"#);
    create(EntityKind::Team, r#"{"name": "ads", "customer": "big"}"#);
    create(EntityKind::VirtualKey, r#"{"name": "k", "team": "ads"}"#);
    create(
        EntityKind::RoutingRule,
        r#"{"name": "r", "scope": "virtual_key", "subject": "k", "targets": [{"model": "gpt"}]}"#,
    );
    for (kind, name, by) in [
        (EntityKind::Customer, "big", "teams/ads"),
        (EntityKind::Team, "ads", "virtual-keys/k"),
        (EntityKind::VirtualKey, "k", "routing-rules/r"),
    ] {
        let refused = catalogue.delete(kind, name, None, &actor());
        let by = vec![by.to_owned()];
        assert_eq!(refused.expect_err(name), EntityWriteError::InUse { by });
    }
    for (kind, name) in [
        (EntityKind::RoutingRule, "r"),
        (EntityKind::VirtualKey, "k"),
        (EntityKind::Team, "ads"),
        (EntityKind::Customer, "big"),
    ] {
        catalogue.delete(kind, name, None, &actor()).expect(name);
    }
}

#[test]
fn secrets_of_providers_are_sealed_masked_and_kept() {
    let world = World::new();
    let catalogue = world.entity_service();
    let made = catalogue
        .create(EntityKind::Provider, json(PROVIDER), &actor())
        .expect("it is right");
    assert_eq!(made.shown.body["keys"][0]["value"], "***");
    let secret = |name: &str| {
        let live = world.live();
        let id = live.policy.provider_named(name).expect("it is there");
        let upstream = &live.upstreams[usize::from(id.0)];
        upstream.config.credentials[0].expose().to_owned()
    };
    assert_eq!(secret("own"), "sk-own-secret");
    let stored = world.shelf.entities()[0].body.clone().expect("it is there");
    assert!(stored.contains("sealed:v1:k1:") && !stored.contains("sk-own-secret"));
    let told = format!("{:?} {:?}", world.shelf.changes(), world.live());
    assert!(
        !told.contains("sk-own-secret") && !told.contains("sealed:v1"),
        "{told}"
    );
    let mut body = made.shown.body;
    body["timeouts"]["total"] = "5s".into();
    catalogue
        .replace(EntityKind::Provider, "own", body, None, &actor())
        .expect("*** is unchanged");
    assert_eq!(secret("own"), "sk-own-secret");
    // After a restart too, and without the key not at all.
    let again = World::of(super::world::FILE, Arc::clone(&world.shelf));
    assert!(again.live().policy.provider_named("own").is_some());
    let keyless = super::world::FILE.replace("id: k1", "id: k2");
    let problems = World::try_of(&keyless, Arc::clone(&world.shelf));
    let problems = problems.err().expect("the key is missing");
    let told = super::lines(&problems);
    assert!(
        told.starts_with("api: providers/own: /keys/0/value: "),
        "{told}"
    );
    assert!(told.contains("'k1'"), "{told}");
    let without = super::world::FILE.replace("encryption:", "# encryption:");
    let world = World::of(&without, Arc::default());
    let refused = world
        .entity_service()
        .create(EntityKind::Provider, json(PROVIDER), &actor());
    assert_eq!(
        refused.expect_err("no key"),
        EntityWriteError::NoEncryptionKey
    );
}

#[test]
fn a_kept_credential_goes_nowhere_else() {
    let world = World::new();
    let (service, kind) = (world.entity_service(), EntityKind::Provider);
    let made = service.create(kind, json(PROVIDER), &actor()).unwrap();
    let mut without_address = made.shown.body;
    let fields = without_address.as_object_mut().unwrap();
    let known = fields.remove("base_url").unwrap();
    let replace = |more: String| {
        let (mut body, more) = (without_address.clone(), json(&format!("{{{more}}}")));
        let fields = body.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());
        service.replace(kind, "own", body, None, &actor())
    };
    let elsewhere = r#""base_url": "https://elsewhere.example/v1""#;
    let known = format!(r#""base_url": {known}"#);
    for (more, field) in [
        (elsewhere.to_owned(), "base_url"),
        (
            format!(r#"{known}, "tls": {{"ca": "-----BEGIN CERTIFICATE-----"}}"#),
            "tls.ca",
        ),
        (
            format!(r#""endpoints": [{{{known}}}, {{{elsewhere}}}]"#),
            "base_url",
        ),
    ] {
        let refused = format!("{:?}", replace(more).unwrap_err());
        assert!(refused.contains("/keys/0/value"), "{refused}");
        assert!(
            refused.contains(&format!("because {field} changes")),
            "{refused}"
        );
    }
    replace(format!(r#""endpoints": [{{{known}}}]"#)).expect("the address is the same");
    let with_secret = format!(r#"{elsewhere}, "keys": [{{"value": "a-new-credential"}}]"#);
    replace(with_secret).expect("it has the secret");
}

#[test]
fn a_stored_secret_reaches_no_default_address_and_no_copy_of_its_provider() {
    let world = World::new();
    let (service, kind) = (world.entity_service(), EntityKind::Provider);
    let groq = |secret: &str, address: &str| {
        json(&format!(
            r#"{{"name": "groq", "keys": [{{"value": "{secret}"}}]{address}}}"#
        ))
    };
    let replace = |body| service.replace(kind, "groq", body, None, &actor());
    let own = r#", "base_url": "https://own.example/v1""#;
    service
        .create(kind, groq("sk-first", ""), &actor())
        .unwrap();
    replace(groq("***", "")).expect("the address is the same");
    replace(groq("sk-second", own)).expect("it has the secret");
    let refused = format!("{:?}", replace(groq("***", "")).unwrap_err());
    assert!(refused.contains("because base_url changes"), "{refused}");

    let stored = json(&world.shelf.entities()[0].body.clone().unwrap());
    let copy = groq(stored["keys"][0]["value"].as_str().unwrap(), "");
    service.delete(kind, "groq", None, &actor()).unwrap();
    let refused = format!("{:?}", service.create(kind, copy, &actor()).unwrap_err());
    assert!(refused.contains("has an encrypted value"), "{refused}");
}

#[test]
fn a_provider_at_a_cloud_brings_its_own_secrets() {
    let world = World::new();
    let catalogue = world.entity_service();
    let create = |auth: &str| {
        let url = "https://bedrock-runtime.us-east-1.amazonaws.com/openai/v1";
        let body = format!(r#"{{"name": "cloud", "base_url": "{url}", "auth": {auth}}}"#);
        catalogue.create(EntityKind::Provider, json(&body), &actor())
    };
    for (auth, expected) in [
        (
            r#"{"type": "aws"}"#,
            "/auth/access_key_id: is required: only providers",
        ),
        (
            r#"{"type": "aws", "access_key_id": "env.HOME", "secret_access_key": "s"}"#,
            "/auth/access_key_id: references",
        ),
        (
            r#"{"type": "azure", "tenant_id": "t", "client_id": "c"}"#,
            "/auth/client_secret: is required: only providers",
        ),
        (
            r#"{"type": "azure", "tenant_id": "t", "client_id": "c", "client_secret": "s", "authority_host": "https://a.example"}"#,
            "/auth/authority_host: works only in the configuration file",
        ),
        (
            r#"{"type": "google"}"#,
            "/auth/credentials: is required: only providers",
        ),
        (
            r#"{"type": "google", "credentials": "{\"type\": \"external_account\"}"}"#,
            "/auth/credentials: must be the key of a service account",
        ),
    ] {
        let refused = create(auth).expect_err(auth);
        let told = invalid(refused);
        assert!(told.contains(expected), "{auth}: {told}");
    }
    let right =
        r#"{"type": "aws", "access_key_id": "AKIDOWN", "secret_access_key": "very-secret"}"#;
    let made = create(right).expect("it is right").shown.body;
    assert_eq!(made["auth"]["secret_access_key"], "***");
    let told = format!("{:?} {:?}", world.shelf.changes(), world.shelf.entities());
    assert!(
        !told.contains("very-secret") && !told.contains("AKIDOWN"),
        "{told}"
    );
    let secrets = || {
        let live = world.live();
        let id = live.policy.provider_named("cloud").expect("it is there");
        let secrets = live.upstreams[usize::from(id.0)].secrets();
        secrets.iter().any(|secret| secret.expose() == "AKIDOWN")
    };
    assert!(secrets());
    let kept = catalogue.replace(EntityKind::Provider, "cloud", made, None, &actor());
    kept.expect("*** is unchanged");
    assert!(secrets());
}
