//! Stored entities whose references the file no longer has.

use super::world::{FILE, World, actor, json};
use crate::EntityKind::{self, *};
use crate::FileCheck;

/// `FILE` with one more entity of each kind, all named `old`.
fn larger_file() -> String {
    FILE.replace(
        "providers:\n",
        "providers:\n  - {name: old, base_url: https://b.example, keys: [{value: k}]}\n",
    )
    .replace(
        "models:\n",
        "models:\n  - {name: old, provider: openai, price: free}\n",
    )
    .replace("customers: [", "customers: [{name: old}, ")
    .replace("teams: [", "teams: [{name: old}, ")
    .replace(
        "prompts: [",
        "prompts: [{name: old, version: 1, messages: [{role: user, content: a}]}, ",
    )
    .replace(
        "mcp_servers: [",
        "mcp_servers: [{name: old, url: https://b.example}, ",
    ) + "mcp_tool_groups: [{name: old, tools: ['*']}]\n\
           admin: {roles: [{name: old, permissions: [{resource: usage, operations: [read]}]}]}\n"
}

const REFERRING: [(EntityKind, &str); 15] = [
    (
        VirtualKey,
        r#"{"name": "a", "providers": [{"name": "openai", "models": ["old"]}]}"#,
    ),
    (
        VirtualKey,
        r#"{"name": "a", "providers": [{"name": "old"}]}"#,
    ),
    (VirtualKey, r#"{"name": "a", "team": "old"}"#),
    (VirtualKey, r#"{"name": "a", "mcp": {"tools": ["old/*"]}}"#),
    (VirtualKey, r#"{"name": "a", "mcp": {"groups": ["old"]}}"#),
    (Team, r#"{"name": "a", "customer": "old"}"#),
    (Customer, r#"{"name": "a", "mcp": {"groups": ["old"]}}"#),
    (
        Model,
        r#"{"name": "a", "provider": "old", "price": "free"}"#,
    ),
    (Model, r#"{"name": "a", "choices": ["openai/old"]}"#),
    (
        RoutingRule,
        r#"{"name": "a", "when": "true", "targets": [{"provider": "old"}], "fallbacks": ["openai/old"]}"#,
    ),
    (
        RoutingRule,
        r#"{"name": "a", "scope": "team", "subject": "old", "when": "true", "targets": [{"model": "old"}]}"#,
    ),
    (
        Prompt,
        r#"{"name": "a", "version": 1, "model": "old", "messages": [{"role": "user", "content": "a"}]}"#,
    ),
    (
        PromptDeployment,
        r#"{"prompt": "old", "label": "a", "versions": [{"version": 1}]}"#,
    ),
    (McpToolGroup, r#"{"name": "a", "tools": ["old/*"]}"#),
    (AdminToken, r#"{"name": "a", "role": "old"}"#),
];

fn world_with(kind: EntityKind, body: &str) -> World {
    let world = World::of(&larger_file(), Default::default());
    world
        .entity_service()
        .create(kind, json(body), &actor())
        .expect(body);
    world
}

fn delete(world: &World, kind: EntityKind, body: &str) {
    let name = kind.name_of(&json(body));
    world
        .entity_service()
        .delete(kind, &name, None, &actor())
        .expect(body);
}

#[test]
fn a_node_starts_degraded_and_recovers_with_either_repair() {
    for (kind, body) in REFERRING {
        let shelf = world_with(kind, body).shelf;
        let world = World::of(FILE, shelf.clone());
        let unrelated = world
            .entity_service()
            .create(Team, json(r#"{"name": "b"}"#), &actor());
        unrelated.expect(body);
        world.reload(FILE).expect(body);
        assert!(!world.live().has_all_entities(), "{body}");
        world.reload(&larger_file()).expect(body);
        assert!(world.live().has_all_entities(), "{body}");

        let world = World::of(FILE, shelf);
        delete(&world, kind, body);
        assert!(world.live().has_all_entities(), "{body}");
        world
            .entity_service()
            .create(kind, json(body), &actor())
            .expect_err(body);
    }
}

#[test]
fn a_refused_file_is_applied_once_nothing_refers_to_what_it_removes() {
    for (kind, body) in REFERRING {
        let world = world_with(kind, body);
        world.reload(FILE).expect_err(body);
        assert_eq!(world.started.reloader.check_now(), FileCheck::Unchanged);
        delete(&world, kind, body);
        let check = world.started.reloader.check_now();
        assert!(matches!(check, FileCheck::Reloaded(_)), "{body}: {check:?}");
    }
}

#[test]
fn a_key_is_refused_when_another_process_deletes_its_team() {
    let world = world_with(Team, r#"{"name": "a"}"#);
    let key = json(r#"{"name": "k", "team": "a"}"#);
    world
        .entity_service()
        .create(VirtualKey, key, &actor())
        .expect("a key");
    world.shelf.elsewhere("team", "a", None);
    world.entity_service().poll();
    assert!(
        world
            .live()
            .policy
            .key_named("k")
            .is_some_and(|key| !key.active)
    );
}
