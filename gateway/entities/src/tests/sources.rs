//! File and API side by side, and other processes.

use std::sync::Arc;

use super::world::{FILE, World, actor, json};
use crate::{EntityKind, EntitySource, EntityWriteError};

fn create(world: &World, kind: EntityKind, body: &str) {
    let made = world.entity_service().create(kind, json(body), &actor());
    made.unwrap_or_else(|refusal| panic!("{body}: {refusal:?}"));
}

#[test]
fn what_the_file_has_is_shown_and_read_only() {
    let world = World::new();
    let catalogue = world.entity_service();
    for (kind, name, line) in [
        (EntityKind::Provider, "openai", 4),
        (EntityKind::Model, "openai/gpt", 6),
        (EntityKind::Customer, "acme", 7),
        (EntityKind::Team, "search", 8),
        (EntityKind::VirtualKey, "filed", 12),
    ] {
        let shown = catalogue.show(kind, name).expect(name);
        let EntitySource::File { place } = shown.source else {
            panic!("{name} is of the file");
        };
        assert!(place.ends_with(&format!("t.yaml:{line}")), "{place}");
        let owned = EntityWriteError::FileOwned {
            place: place.clone(),
        };
        assert_eq!(
            catalogue.delete(kind, name, None, &actor()),
            Err(owned.clone())
        );
        let replaced = catalogue.replace(kind, name, shown.body.clone(), None, &actor());
        assert_eq!(replaced.expect_err(name), owned);
        assert!(!shown.body.to_string().contains("sk-"), "{}", shown.body);
    }
    let body = json(r#"{"name": "search"}"#);
    let refused = catalogue.create(EntityKind::Team, body, &actor());
    assert!(matches!(
        refused,
        Err(EntityWriteError::Exists {
            source: EntitySource::File { .. }
        })
    ));
}

#[test]
fn a_name_in_both_is_refused_on_reload_and_at_the_start() {
    let world = World::new();
    create(&world, EntityKind::Team, r#"{"name": "ads"}"#);
    create(
        &world,
        EntityKind::VirtualKey,
        r#"{"name": "k", "value": "sk-tyr-0123456789"}"#,
    );
    let team = FILE.replace("teams: [", "teams: [{name: ads}, ");
    assert_eq!(
        world.reload(&team),
        Err("api: teams/ads: /name: team 'ads' is already defined at t.yaml:8".to_owned())
    );
    let named = format!("{FILE}  - {{name: k, value: sk-tyr-abcdefghij}}\n");
    assert_eq!(
        world.reload(&named),
        Err("t.yaml:13: virtual_keys[1].name: virtual key 'k' was also created by the API: api: virtual-keys/k".to_owned())
    );
    let valued = format!("{FILE}  - {{name: other, value: sk-tyr-0123456789}}\n");
    assert_eq!(
        world.reload(&valued),
        Err("t.yaml:13: virtual_keys[1]: has the same value as api: virtual-keys/k".to_owned())
    );
    for file in [&team, &named] {
        assert!(World::try_of(file, Arc::clone(&world.shelf)).is_err());
    }
    world.reload(FILE).expect("it is right");
}

#[test]
fn a_reload_that_leaves_something_dangling_is_refused_with_both_names() {
    let world = World::new();
    create(
        &world,
        EntityKind::Team,
        r#"{"name": "ads", "customer": "acme"}"#,
    );
    create(
        &world,
        EntityKind::VirtualKey,
        r#"{"name": "k", "providers": [{"name": "openai", "models": ["gpt"]}]}"#,
    );
    create(
        &world,
        EntityKind::VirtualKey,
        r#"{"name": "l", "team": "search"}"#,
    );
    let before = world.live();
    let less = FILE
        .replace("customers: [{name: acme}]\n", "")
        .replace("customer: acme, ", "")
        .replace("- {name: gpt,", "- {name: gtp,")
        .replace("search", "find");
    let told = world.reload(&less).expect_err("it leaves them dangling");
    assert_eq!(
        told,
        "api: teams/ads: /customer: there is no customer 'acme'"
    );
    let less = FILE
        .replace("- {name: gpt,", "- {name: gtp,")
        .replace("search", "find");
    let told = world.reload(&less).expect_err("it leaves them dangling");
    assert_eq!(
        told,
        "api: virtual-keys/k: /providers: would lose its model 'gpt' of provider 'openai'\n\
         api: virtual-keys/l: /team: would lose its team 'search'"
    );
    assert!(Arc::ptr_eq(&before, &world.live()));
}

#[test]
fn entities_outlive_a_reload() {
    let world = World::new();
    create(&world, EntityKind::Team, r#"{"name": "ads"}"#);
    create(
        &world,
        EntityKind::VirtualKey,
        r#"{"name": "k", "team": "ads"}"#,
    );
    let key = world
        .live()
        .policy
        .key_named("k")
        .cloned()
        .expect("it is there");
    let more = FILE.replace("sk-tyr-of-the-file-0", "sk-tyr-of-the-file-1");
    world.reload(&more).expect("it is right");
    let live = world.live();
    let same = live.policy.key_named("k").expect("it is there");
    assert!(Arc::ptr_eq(&key, same));
    assert!(live.policy.team("ads").is_some());
    let less = FILE.split("virtual_keys").next().expect("it has keys");
    world.reload(less).expect("it is right");
    assert!(world.live().policy.key_named("filed").is_none());
    assert!(world.live().policy.key_named("k").is_some());
}

#[test]
fn what_others_write_is_taken_over() {
    let world = World::new();
    let shelf = &world.shelf;
    shelf.elsewhere("team", "ads", Some(r#"{"name":"ads"}"#));
    let key = |team: &str| format!(r#"{{"name":"k","sha256":"{:064x}","team":"{team}"}}"#, 1);
    shelf.elsewhere("virtual_key", "k", Some(&key("ads")));
    shelf.elsewhere("revocation", &"ab".repeat(32), Some("{}"));
    shelf.elsewhere(
        "limit_override",
        "team/search/requests/1m/sliding",
        Some(r#"{"limit":"team/search/requests/1m/sliding","amount":1}"#),
    );
    shelf.elsewhere("of_the_future", "x", Some("{}"));
    world.entity_service().poll();
    let live = world.live();
    assert!(live.policy.team("ads").is_some() && live.policy.key_named("k").is_some());
    assert!(live.policy.is_revoked(&policy::KeyHash([0xab; 32])));
    let team = live
        .policy
        .team("search")
        .and_then(|team| team.scope.clone());
    let limit = team.expect("it has limits").limits[0].clone();
    assert_eq!(limit.amount_at(super::world::NOW), 1);
    assert_eq!(
        world
            .entity_service()
            .show(EntityKind::Team, "ads")
            .expect("it is there")
            .revision,
        1
    );
    world.entity_service().poll();
    assert!(Arc::ptr_eq(&live, &world.live()));
    // A key that refers to something missing is refused until that exists.
    shelf.elsewhere("virtual_key", "k", Some(&key("none")));
    world.entity_service().poll();
    let live = world.live();
    let refused = live.policy.key_named("k").expect("it is known");
    assert!(!refused.active);
    assert_eq!(
        live.unresolved.get("k").map(|why| &**why),
        Some("api: virtual-keys/k: /team: there is no team 'none'")
    );
    shelf.elsewhere("team", "none", Some(r#"{"name":"none"}"#));
    world.entity_service().poll();
    let live = world.live();
    assert!(live.unresolved.is_empty());
    assert!(live.policy.key_named("k").is_some_and(|key| key.active));
    shelf.elsewhere("virtual_key", "k", None);
    shelf.elsewhere("team", "none", None);
    world.entity_service().poll();
    assert!(world.live().policy.key_named("k").is_none());
    assert!(world.live().policy.team("none").is_none());
}

#[test]
fn many_keys_at_once_are_checked_like_single_ones() {
    let world = World::new();
    let key = |name: &str, value: u32, team: &str| {
        let body = format!(r#"{{"name":"{name}","sha256":"{value:064x}","team":"{team}"}}"#);
        world.shelf.elsewhere("virtual_key", name, Some(&body));
    };
    for number in 0..300 {
        key(&format!("k{number}"), number + 1, "search");
    }
    key("twin", 7, "search");
    key("lost", 1_000, "none");
    world.entity_service().poll();
    let live = world.live();
    for number in 0..300 {
        let hash = format!("{:064x}", number + 1);
        let key = live.policy.key_named(&format!("k{number}")).expect("a key");
        assert!(key.active && key.hash == hash_of(&hash), "{number}");
    }
    let refused: Vec<&str> = live.unresolved.keys().map(|name| &**name).collect();
    assert_eq!(refused, ["lost", "twin"]);
    assert!(live.policy.key_named("filed").is_some());
}

fn hash_of(hex: &str) -> policy::KeyHash {
    let mut hash = [0; 32];
    hex::decode_to_slice(hex, &mut hash).expect("a hash");
    policy::KeyHash(hash)
}

#[test]
fn a_base_that_does_not_fit_here_leaves_the_old_one() {
    let world = World::new();
    world
        .shelf
        .elsewhere("team", "ads", Some(r#"{"name":"ads"}"#));
    world
        .shelf
        .elsewhere("customer", "acme", Some(r#"{"name":"acme"}"#));
    world.shelf.elsewhere(
        "virtual_key",
        "k",
        Some(&format!(r#"{{"name":"k","sha256":"{:064x}"}}"#, 1)),
    );
    world.entity_service().poll();
    let live = world.live();
    assert!(live.policy.team("ads").is_none() && live.policy.team("search").is_some());
    assert!(live.policy.key_named("k").is_some());
    let why = live.entity_conflict.as_deref().expect("a conflict");
    assert!(
        why.starts_with("api: customers/acme: /name: customer 'acme' is already defined"),
        "{why}"
    );
    // A key does not resolve the conflict; deleting the duplicate does.
    create(&world, EntityKind::VirtualKey, r#"{"name": "l"}"#);
    world.shelf.elsewhere("virtual_key", "k", None);
    world.entity_service().poll();
    assert_eq!(world.live().entity_conflict.as_deref(), Some(why));
    world.shelf.elsewhere("customer", "acme", None);
    world.entity_service().poll();
    let live = world.live();
    assert_eq!(live.entity_conflict, None);
    assert!(live.policy.team("ads").is_some());
}

#[test]
fn a_file_that_fits_takes_in_what_waited() {
    let world = World::new();
    let body = r#"{"name":"ads","customer":"none"}"#;
    world.shelf.elsewhere("team", "ads", Some(body));
    world.entity_service().poll();
    assert!(!world.live().has_all_entities());
    world.reload(FILE).expect("it breaks nothing new");
    assert!(!world.live().has_all_entities() && world.live().policy.team("ads").is_none());
    let fits = FILE.replace("customers: [", "customers: [{name: none}, ");
    world.reload(&fits).expect("it fits");
    assert!(world.live().has_all_entities());
    assert!(world.live().policy.team("ads").is_some());
}

#[test]
fn roles_and_tokens_of_the_api_work_like_those_of_the_file() {
    let world = World::new();
    create(
        &world,
        EntityKind::Role,
        r#"{"name": "keys", "permissions": [{"resource": "virtual-keys", "operations": ["create", "read"]}]}"#,
    );
    let made = world.entity_service().create(
        EntityKind::AdminToken,
        json(r#"{"name": "t", "role": "keys", "ceiling": ["virtual-keys:read"]}"#),
        &actor(),
    );
    let value = made.expect("it is right").value.expect("it was made here");
    let live = world.live();
    let token = &live.admin.tokens[0];
    assert_eq!(token.hash, policy::KeyHash::new(value.expose().as_bytes()));
    assert_eq!(token.rights.to_strings(), ["virtual-keys:read"]);
    let refused = world
        .entity_service()
        .delete(EntityKind::Role, "keys", None, &actor());
    let by = vec!["admin-tokens/t".to_owned()];
    assert_eq!(refused, Err(EntityWriteError::InUse { by }));
}
