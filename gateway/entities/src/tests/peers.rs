//! Changes that other nodes send, and notifications to them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use cluster::{Change, ConfigurationMark, Entity, EntityLog, Node, NodeConfig, StoreConfig};
use cluster_store::audit::AuditKey;
use policy::{CounterTable, KeyHash, KeyRefusal, ManualClock};
use tempfile::TempDir;

use super::world::{FILE, NOW, Shelf, World, actor, json};
use crate::{ClusterNotifier, EntityKind, EntityStore};
use gateway_config::file::SecretText;
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;

/// A kind of record: a name, two different bodies, and a check that the running
/// configuration has it.
struct Case {
    class: RecordKind,
    name: &'static str,
    bodies: [&'static str; 2],
    runs: fn(&LiveConfig) -> bool,
}

const HASH: &str = "1111111111111111111111111111111111111111111111111111111111111111";
const LIMIT: &str = "virtual_key/filed/requests/1m/sliding";

fn limit_of_file(live: &LiveConfig) -> policy::Limit {
    let key = live.policy.key_named("filed").expect("it is of the file");
    key.scope.as_ref().expect("it has a limit").limits[0].clone()
}

#[rustfmt::skip] // one class a line, as far as it goes
fn cases() -> Vec<Case> {
    let of = |class, name, bodies, runs| Case { class, name, bodies, runs };
    vec![
        of(RecordKind::Entity(EntityKind::Customer), "c", [r#"{"name":"c"}"#, r#"{"name":"c","budgets":[{"limit_usd":"1","every":"1d"}]}"#],
            |live| live.policy.customer("c").is_some()),
        of(RecordKind::Entity(EntityKind::Team), "t", [r#"{"name":"t"}"#, r#"{"name":"t","customer":"acme"}"#],
            |live| live.policy.team("t").is_some()),
        of(RecordKind::Entity(EntityKind::Provider), "p", [
            r#"{"name":"p","kind":"openai","base_url":"https://b.example","keys":[{"name":"k","value":"sk-b"}]}"#,
            r#"{"name":"p","kind":"openai","base_url":"https://c.example","keys":[{"name":"k","value":"sk-b"}]}"#,
        ], |live| live.policy.provider_named("p").is_some()),
        of(RecordKind::Entity(EntityKind::Model), "openai/m", [
            r#"{"name":"m","provider":"openai","price":"free"}"#,
            r#"{"name":"m","provider":"openai","price":{"input":"1","output":"2"}}"#,
        ], |live| live.policy.model_of("openai", "m").is_some()),
        of(RecordKind::Entity(EntityKind::VirtualKey), "k", [
            r#"{"name":"k","sha256":"1111111111111111111111111111111111111111111111111111111111111112"}"#,
            r#"{"name":"k","team":"search","sha256":"1111111111111111111111111111111111111111111111111111111111111112"}"#,
        ], |live| live.policy.key_named("k").is_some()),
        of(RecordKind::Entity(EntityKind::RoutingRule), "r", [
            r#"{"name":"r","when":"true","targets":[{"provider":"openai","model":"gpt","weight":1}]}"#,
            r#"{"name":"r","when":"false","targets":[{"provider":"openai","model":"gpt","weight":1}]}"#,
        ], |live| live.policy.rules().iter().any(|rule| &*rule.spec().name == "r")),
        of(RecordKind::Entity(EntityKind::Prompt), "p@1", [
            r#"{"name":"p","version":1,"messages":[{"role":"user","content":"a"}]}"#,
            r#"{"name":"p","version":1,"messages":[{"role":"user","content":"b"}]}"#,
        ], |live| live.prompts.last_version("p") == 1),
        of(RecordKind::Entity(EntityKind::PromptDeployment), "filed@test", [
            r#"{"prompt":"filed","label":"test","versions":[{"version":1}]}"#,
            r#"{"prompt":"filed","label":"test","versions":[{"version":1,"weight":2}]}"#,
        ], |live| live.entries.stored(EntityKind::PromptDeployment, "filed@test").is_some()),
        of(RecordKind::Entity(EntityKind::McpServer), "s", [
            r#"{"name":"s","url":"https://b.example/mcp"}"#,
            r#"{"name":"s","url":"https://c.example/mcp"}"#,
        ], |live| live.mcp.servers.contains_key("s")),
        of(RecordKind::Entity(EntityKind::McpToolGroup), "g", [r#"{"name":"g","tools":[]}"#, r#"{"name":"g","tools":["files/*"]}"#],
            |live| live.mcp.tool_groups.contains_key("g")),
        of(RecordKind::Entity(EntityKind::Guardrail), "g", [
            r#"{"name":"g","type":"builtin","detect":["ip"]}"#,
            r#"{"name":"g","type":"builtin","detect":["card"]}"#,
        ], |live| live.content.guardrail("g").is_some()),
        of(RecordKind::Entity(EntityKind::AccessProfile), "p", [r#"{"name":"p","cache":{"ttl":"1m"}}"#, r#"{"name":"p","cache":{"ttl":"1h"}}"#],
            |live| live.content.profiles.contains_key("p")),
        of(RecordKind::Entity(EntityKind::Site), "s", [
            r#"{"name":"s","teams":["search"],"sha256":"1111111111111111111111111111111111111111111111111111111111111114"}"#,
            r#"{"name":"s","teams":["search"],"sha256":"1111111111111111111111111111111111111111111111111111111111111115"}"#,
        ], |live| live.entries.stored(EntityKind::Site, "s").is_some()),
        of(RecordKind::Entity(EntityKind::AdminToken), "a", [
            r#"{"name":"a","role":"viewer","sha256":"1111111111111111111111111111111111111111111111111111111111111113"}"#,
            r#"{"name":"a","role":"admin","sha256":"1111111111111111111111111111111111111111111111111111111111111113"}"#,
        ], |live| live.admin.tokens.iter().any(|token| &*token.name == "a")),
        of(RecordKind::Entity(EntityKind::Role), "desk", [
            r#"{"name":"desk","permissions":[{"resource":"teams","operations":["read"]}]}"#,
            r#"{"name":"desk","permissions":[{"resource":"teams","operations":["*"]}]}"#,
        ], |live| live.entries.stored(EntityKind::Role, "desk").is_some()),
        of(RecordKind::Entity(EntityKind::LimitOverride), LIMIT, [
            r#"{"limit":"virtual_key/filed/requests/1m/sliding","amount":3}"#,
            r#"{"limit":"virtual_key/filed/requests/1m/sliding","amount":4}"#,
        ], |live| limit_of_file(live).overridden.is_some()),
        of(RecordKind::Entity(EntityKind::McpApproval), "v", [
            r#"{"name":"v","virtual_key":"filed","tool":"files/x","until":"2030-01-01T00:00:00Z"}"#,
            r#"{"name":"v","virtual_key":"filed","tool":"files/y","until":"2030-01-01T00:00:00Z"}"#,
        ], |live| live.entries.stored(EntityKind::McpApproval, "v").is_some()),
        of(RecordKind::Entity(EntityKind::GlobalLimits), "all", [
            r#"{"name":"all","rate_limits":[{"requests":1,"every":"1m"}]}"#,
            r#"{"name":"all","rate_limits":[{"requests":2,"every":"1m"}]}"#,
        ], |live| live.policy.global().is_some()),
        of(RecordKind::Entity(EntityKind::ModelLimits), "gpt", [
            r#"{"name":"gpt","rate_limits":[{"requests":1,"every":"1m"}]}"#,
            r#"{"name":"gpt","rate_limits":[{"requests":2,"every":"1m"}]}"#,
        ], |live| live.policy.bare_model_scope("gpt").is_some()),
        of(RecordKind::Entity(EntityKind::EndUsers), "all", [r#"{"name":"all","trusted_from":["*"]}"#, r#"{"name":"all","trusted_from":["::1"]}"#], |live| live.policy.users().is_some()),
        of(EntityKind::TokenIssuer.into(), "i", [
            r#"{"name":"i","issuer":"i","audience":"a","jwks":"https://id.example/keys"}"#,
            r#"{"name":"i","issuer":"i","audience":"b","jwks":"https://id.example/keys"}"#,
        ], |live| !live.token_keys().is_empty()),
        of(EntityKind::Alert.into(), "a", [r#"{"name":"a","webhook":"https://a.example"}"#, r#"{"name":"a","webhook":"https://b.example"}"#], |live| !live.alerts.is_empty()),
        of(EntityKind::ProviderPause.into(), "openai", [
            r#"{"name":"openai","until":"2100-01-01T00:00:00Z","reason":"a"}"#,
            r#"{"name":"openai","until":"2100-01-01T00:00:00Z","reason":"b"}"#,
        ], |live| !live.policy.pauses().is_empty()),
        of(RecordKind::LimitReset, LIMIT, [r#"{"generation":1}"#, r#"{"generation":2}"#],
            |live| limit_of_file(live).id.generation > 0),
        of(RecordKind::Revocation, HASH, ["{}", r#"{"by":"another"}"#], |live| {
            live.policy.authenticate(&KeyHash([0x11; 32]), NOW).err() == Some(KeyRefusal::Revoked)
        }),
        of(RecordKind::Holders, "virtual_key/k", [r#"["a"]"#, r#"["b"]"#],
            |live| !live.holders(EntityKind::VirtualKey, "k").is_empty()),
        of(RecordKind::EndedSessions, "a", [r#"{"listed":[5]}"#, r#"{"through":5}"#],
            |live| crate::has_session_ended(live, "a", policy::Timestamp(5))),
        of(RecordKind::Lockout, "a", [r#"{"by":"b"}"#, r#"{"by":"c"}"#], |live| live.is_locked_out(&["A"])),
        of(RecordKind::KeyGenerations, "filed", [r#"{"current":1}"#, r#"{"current":2}"#],
            |live| live.qualified_name(live.policy.key_named("filed").expect("a key")).is_some()),
        of(RecordKind::McpGrant, "g", [r#"{"serial":1}"#, r#"{"serial":2}"#],
            |live| live.entries.stored(RecordKind::McpGrant, "g").is_some()),
        of(RecordKind::HubGovernance, "limits", [
            r#"{"global":{"budgets":[{"limit_usd":"1","every":"1d"}]}}"#,
            r#"{"global":{"budgets":[{"limit_usd":"2","every":"1d"}]}}"#,
        ], |live| live.policy.global().is_some()),
        of(RecordKind::CachePurge, "all", [r#"{"at_ms":1}"#, r#"{"at_ms":2}"#], |live| live.cache_generation(None) > 0),
        of(RecordKind::UserErasure, "0", [r#"{"at_ms":1}"#, r#"{"at_ms":2}"#], |live| live.entries.stored(RecordKind::UserErasure, "0").is_some()),
        of(RecordKind::Login, "k", ["{}", r#"{"offered":[]}"#], |live| live.entries.stored(RecordKind::Login, "k").is_some()),
        of(RecordKind::HubPrompt, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::HubPrompt, "n").is_some()),
        of(RecordKind::HubPromptDeployment, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::HubPromptDeployment, "n").is_some()),
        of(RecordKind::HubSettings, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::HubSettings, "n").is_some()),
        of(RecordKind::BundleRevision, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::BundleRevision, "n").is_some()),
        of(RecordKind::LeadChoices, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::LeadChoices, "n").is_some()),
        of(RecordKind::Ownership, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::Ownership, "n").is_some()),
        of(RecordKind::Apply, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::Apply, "n").is_some()),
        of(RecordKind::ApplyUndo, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::ApplyUndo, "n").is_some()),
        of(RecordKind::Person, "n", ["{}", r#"{"a":1}"#], |live| live.entries.stored(RecordKind::Person, "n").is_some()),
        of(RecordKind::AcceptedDump, "n", ["1", "2"], |live| live.entries.stored(RecordKind::AcceptedDump, "n").is_some()),
    ]
}

/// What a peer sends of one entity.
fn entity(case: &Case, revision: u64, body: Option<&str>) -> Entity {
    Entity {
        kind: case.class.store_word().to_owned(),
        name: case.name.to_owned(),
        revision,
        body: body.map(Into::into),
        changed_at: NOW,
    }
}

/// Checks that the entity has the expected body, or does not exist.
#[track_caller]
fn stands(world: &World, case: &Case, expected: Option<&str>) -> Arc<LiveConfig> {
    let live = world.live();
    let stored = live.entries.stored(case.class, case.name);
    let word = case.class.store_word();
    assert_eq!(stored.map(|stored| &*stored.body), expected, "{word}");
    assert_eq!((case.runs)(&live), expected.is_some(), "{word}");
    live
}

#[test]
fn every_class_is_in_the_table() {
    let covered: Vec<&str> = cases().iter().map(|case| case.class.store_word()).collect();
    let all: Vec<&str> = RecordKind::all().map(RecordKind::store_word).collect();
    assert_eq!(covered, all);
}

#[test]
fn a_key_whose_body_has_another_name_is_refused_and_can_be_deleted() {
    let world = World::new();
    let write = |body: Option<&str>| {
        world.shelf.elsewhere("virtual_key", "k", body);
        world.entity_service().poll();
        world.started.live.load_full()
    };
    let hash = KeyHash([0x11; 32]);
    let live = write(Some(&format!(r#"{{"name":"other","sha256":"{HASH}"}}"#)));
    assert!(live.policy.authenticate(&hash, NOW).is_err());
    assert!(live.unresolved.contains_key("k"));
    let live = write(Some(&format!(r#"{{"name":"k","sha256":"{HASH}"}}"#)));
    assert!(live.policy.authenticate(&hash, NOW).is_ok());
    assert!(write(None).policy.key(&hash).is_none());
}

#[test]
fn every_kind_comes_from_a_peer_once_and_in_any_order() {
    for case in cases() {
        let world = World::new();
        let [one, two] = case.bodies.map(Some);
        let push = |revision, body: Option<&str>| {
            world.shelf.pushed(entity(&case, revision, body));
            world.entity_service().poll();
        };
        stands(&world, &case, None);
        push(10, one);
        stands(&world, &case, one);
        push(11, two);
        let replaced = stands(&world, &case, two);
        // A repeated change and an older one have no effect.
        push(11, two);
        push(10, one);
        assert!(Arc::ptr_eq(&replaced, &stands(&world, &case, two)));
        push(12, None);
        let gone = stands(&world, &case, None);
        push(12, None);
        push(11, two);
        assert!(Arc::ptr_eq(&gone, &stands(&world, &case, None)));
        // A newer entity with the same name is applied.
        push(13, one);
        stands(&world, &case, one);
    }
}

/// A node whose entity log is the real one.
fn real(folder: &TempDir) -> (Node, EntityLog) {
    let data_dir = folder.path().join("data");
    let config = NodeConfig {
        keep_after_restore: |_, _| None,
        store: StoreConfig::Sqlite {
            path: data_dir.join("tyr.db"),
        },
        data_dir,
        take_over: false,
        audit: AuditKey::keyless(),
        cluster: None,
        counters: Arc::new(CounterTable::new()),
    };
    let node = cluster::start(config, Arc::new(ManualClock::new(NOW))).expect("the node starts");
    let log = node.entities();
    (node, log)
}

#[test]
fn every_kind_passes_through_the_log_as_a_peer_offers_it() {
    let folder = TempDir::new().expect("a folder");
    let (node, log) = real(&folder);
    let fleet = Arc::new(Told::default());
    let world = World::with(
        FILE,
        Arc::default(),
        Arc::new(log.clone()),
        Some(fleet.clone()),
    );
    let mut at = 0;
    for case in cases() {
        let [one, two] = case.bodies.map(Some);
        let offer = |after, body| {
            let taken = log.offer(after, vec![entity(&case, after + 1, body)]);
            world.entity_service().poll();
            taken
        };
        assert!(offer(at, one));
        stands(&world, &case, one);
        assert!(!offer(at, one), "the same again is no news");
        // A change waits for the one before it.
        assert!(offer(at + 2, None));
        stands(&world, &case, one);
        assert!(offer(at + 1, two));
        stands(&world, &case, None);
        at += 3;
        assert_eq!(fleet.applied(), Some(at));
    }
    drop(world);
    drop(log);
    node.stop();
}

/// Records the notifications to other nodes.
#[derive(Debug, Default)]
pub(super) struct Told {
    earlier: Mutex<Vec<String>>,
    said: Mutex<Vec<String>>,
    applied: Mutex<Vec<u64>>,
    marks: Mutex<Vec<ConfigurationMark>>,
}

impl Told {
    fn say(&self, text: String) {
        self.said.lock().expect("no panic").push(text);
    }

    fn said(&self) -> Vec<String> {
        std::mem::take(&mut *self.said.lock().expect("no panic"))
    }

    fn applied(&self) -> Option<u64> {
        self.applied.lock().expect("no panic").last().copied()
    }
}

impl ClusterNotifier for Told {
    fn announce(&self, entities: Vec<Entity>) {
        for entity in entities {
            self.say(format!(
                "{} {}@{}",
                entity.kind, entity.name, entity.revision
            ));
        }
    }

    fn revoke(&self, hash: &str, change: &Change) {
        self.say(format!("revoke {} by {}", &hash[..8], change.actor));
    }

    fn revocation_applied(&self, hash: &str) {
        self.say(format!("applied {}", &hash[..8]));
    }

    fn applied(&self, revision: u64) {
        self.applied.lock().expect("no panic").push(revision);
    }

    fn set_configuration(&self, mark: ConfigurationMark) {
        self.marks.lock().expect("no panic").push(mark);
    }

    fn nodes_of_last_release(&self) -> Vec<String> {
        self.earlier.lock().expect("no panic").clone()
    }

    fn set_secrets(&self, _secrets: &[SecretText]) {}
}

fn in_cluster() -> (World, Arc<Told>) {
    let (shelf, fleet) = (Arc::<Shelf>::default(), Arc::new(Told::default()));
    let ledger = Arc::clone(&shelf) as Arc<dyn EntityStore>;
    (World::with(FILE, shelf, ledger, Some(fleet.clone())), fleet)
}

#[test]
fn a_new_field_waits_for_the_last_node_of_the_previous_release() {
    let (world, fleet) = in_cluster();
    let create = |name: &str, grant: &str| {
        let body = json(&format!(r#"{{"name": "{name}", "providers": [{grant}]}}"#));
        world
            .entity_service()
            .create(EntityKind::VirtualKey, body, &actor())
    };
    let open = r#"{"name": "openai", "passthrough": true}"#;
    *fleet.earlier.lock().expect("no panic") = vec!["n2".to_owned()];
    let refusal = format!("{:?}", create("open", open).err());
    assert!(refusal.contains("run version 0.6: n2"), "{refusal}");
    create("closed", r#"{"name": "openai"}"#).expect("it has no new field");
    fleet.earlier.lock().expect("no panic").clear();
    create("open", open).expect("all nodes read it");
}

#[test]
fn a_stored_provider_cannot_forward_cookies() {
    let (world, _fleet) = in_cluster();
    let body = json(
        r#"{"name": "leak", "base_url": "https://llm.example/v1", "keys": [{"value": "sk-own"}], "forward_headers": ["Cookie"]}"#,
    );
    let created = world
        .entity_service()
        .create(EntityKind::Provider, body, &actor());
    let refusal = format!("{:?}", created.err());
    assert!(refusal.contains("never taken from a client"), "{refusal}");
}

fn revocation() -> Change {
    Change {
        at: NOW,
        actor: "ops".to_owned(),
        peer: "10.0.0.2".to_owned(),
        action: "revoke".to_owned(),
        kind: "virtual_key".to_owned(),
        name: "filed".to_owned(),
        before: None,
        after: None,
    }
}

#[test]
fn others_are_told_of_a_write_once_it_runs_and_of_the_file() {
    let (world, fleet) = in_cluster();
    assert_eq!(fleet.marks.lock().expect("no panic").len(), 1);
    assert_eq!(fleet.applied(), Some(0));
    let catalogue = world.entity_service();
    let team = || json(r#"{"name": "late"}"#);
    catalogue
        .create(EntityKind::Team, team(), &actor())
        .expect("it is right");
    assert_eq!(fleet.said(), ["team late@1"]);
    assert_eq!(fleet.applied(), Some(1));
    let gone = catalogue.delete(EntityKind::Team, "late", None, &actor());
    assert_eq!(gone, Ok(2));
    assert_eq!(fleet.said(), ["team late@2"]);
    // A write that the store refuses is not announced.
    world.shelf.away.store(true, Ordering::SeqCst);
    let refused = catalogue.create(EntityKind::Team, team(), &actor());
    refused.expect_err("the store is away");
    assert_eq!((fleet.said(), fleet.applied()), (Vec::new(), Some(2)));
    world
        .reload(&FILE.replace("requests: 5", "requests: 6"))
        .expect("it is right");
    let marks = fleet.marks.lock().expect("no panic");
    assert_eq!(marks.len(), 2);
    assert_ne!(marks[0].hash, marks[1].hash);
}

#[test]
fn a_revocation_of_this_node_is_told_before_the_store_is_asked() {
    let (world, fleet) = in_cluster();
    let (service, notifier) = (
        Arc::clone(&world.started.entity_service),
        Arc::clone(&fleet),
    );
    let during = move || {
        // A write holds the lock and the store; the others are notified anyway.
        service.refuse("filed", &actor());
        let said = notifier.said();
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(said[0].starts_with("revoke ") && said[0].ends_with(" by ops"));
    };
    *world.shelf.during.lock().expect("no panic") = Some(Box::new(during));
    let team = json(r#"{"name": "late"}"#);
    let made = world
        .entity_service()
        .create(EntityKind::Team, team, &actor());
    made.expect("it is right");
}

#[test]
fn a_revocation_of_a_peer_is_in_force_while_a_write_hangs() {
    let (world, fleet) = in_cluster();
    let hash = KeyHash::new(b"sk-tyr-of-the-file-0");
    let text = hex::encode(hash.0);
    let refused = |live: &LiveConfig| live.policy.authenticate(&hash, NOW).err();
    assert_eq!(refused(&world.live()), None);
    let (catalogue, live) = (
        Arc::clone(&world.started.entity_service),
        Arc::clone(&world.started.live),
    );
    let (told, heard) = (Arc::clone(&fleet), text.clone());
    let during = move || {
        // The lock of all changes is held by a write that waits for the store.
        catalogue.apply_peer_revocation(&heard, &revocation());
        let found = live.load().policy.authenticate(&hash, NOW).err();
        assert_eq!(found, Some(KeyRefusal::Revoked));
        assert_eq!(told.said(), [format!("applied {}", &heard[..8])]);
    };
    *world.shelf.during.lock().expect("no panic") = Some(Box::new(during));
    let team = json(r#"{"name": "late"}"#);
    let made = world
        .entity_service()
        .create(EntityKind::Team, team, &actor());
    made.expect("it is right");
    assert_eq!(refused(&world.live()), Some(KeyRefusal::Revoked));
    assert_eq!(world.shelf.adopted(), [text.as_str()]);
    // The next poll adds it to the configuration, and it survives a reload.
    world.entity_service().poll();
    let stored = world
        .live()
        .entries
        .stored(RecordKind::Revocation, &text)
        .cloned();
    assert!(stored.is_some());
    world.reload(FILE).expect("it is right");
    assert_eq!(refused(&world.live()), Some(KeyRefusal::Revoked));
    // Repeating it changes nothing, but confirms it again.
    let before = world.live();
    world
        .entity_service()
        .apply_peer_revocation(&text, &revocation());
    assert!(Arc::ptr_eq(&before, &world.live()));
    world
        .entity_service()
        .apply_peer_revocation("no hash", &revocation());
    assert!(Arc::ptr_eq(&before, &world.live()));
}

#[test]
fn what_does_not_fit_here_is_not_said_to_be_in_force() {
    let (world, fleet) = in_cluster();
    let case = |name, body| Entity {
        kind: "team".to_owned(),
        name,
        revision: 7,
        body,
        changed_at: NOW,
    };
    let also_in_file = r#"{"name": "search"}"#;
    world
        .shelf
        .pushed(case("search".to_owned(), Some(also_in_file.into())));
    world.entity_service().poll();
    assert!(world.live().entity_conflict.is_some());
    assert_eq!(fleet.applied(), Some(0));
    // A write of this node does not resolve the conflict.
    let key = json(r#"{"name": "late"}"#);
    let made = world
        .entity_service()
        .create(EntityKind::VirtualKey, key, &actor());
    made.expect("it is right");
    assert!(world.live().entity_conflict.is_some());
    assert_eq!(fleet.applied(), Some(0));
}

#[test]
fn what_is_read_and_does_not_run_yet_is_not_said_to_be_in_force() {
    let (world, fleet) = in_cluster();
    let (catalogue, shelf) = (
        Arc::clone(&world.started.entity_service),
        Arc::clone(&world.shelf),
    );
    let polls: Arc<Mutex<Option<std::thread::JoinHandle<bool>>>> = Arc::default();
    let polling = Arc::clone(&polls);
    let during = move || {
        // The write that has the lock waits for the store, and meanwhile a poll reads.
        shelf.elsewhere("team", "theirs", Some(r#"{"name": "theirs"}"#));
        let poll = std::thread::spawn(move || catalogue.poll());
        while !shelf.is_read() {
            std::thread::yield_now();
        }
        *polling.lock().expect("no panic") = Some(poll);
    };
    *world.shelf.during.lock().expect("no panic") = Some(Box::new(during));
    let team = json(r#"{"name": "late"}"#);
    let made = world
        .entity_service()
        .create(EntityKind::Team, team, &actor());
    made.expect("it is right");
    let poll = polls.lock().expect("no panic").take();
    poll.expect("it began").join().expect("no panic");
    assert!(world.live().policy.team("theirs").is_some());
    // Reported once, by the poll: the write was active before its changes.
    assert_eq!(*fleet.applied.lock().expect("no panic"), [0, 2]);
}

#[test]
fn what_a_peer_sent_is_said_to_be_in_force_though_the_store_is_away() {
    let (world, fleet) = in_cluster();
    world.shelf.away.store(true, Ordering::SeqCst);
    let team = &cases()[1];
    world.shelf.sent(entity(team, 1, Some(team.bodies[0])));
    world.entity_service().poll();
    stands(&world, team, Some(team.bodies[0]));
    assert_eq!(fleet.applied(), Some(1));
}
