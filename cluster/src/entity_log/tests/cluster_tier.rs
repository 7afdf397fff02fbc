//! The database is restored to an earlier state while nodes run or while they are stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_core::entity::{Entity, EntityWrite, Expect};
use cluster_store::audit::AuditKey;
use cluster_store::testing::{change, entity_write};
use cluster_store::{PostgresConfig, PostgresStore, REVISION_GAP, Store};

use crate::entity_log::{EntityLog, accept_dump};
use crate::testing::postgres::{self, Postgres};
use crate::testing::within;

const SAVE: &str = "
    CREATE TABLE saved_entity AS TABLE entity; CREATE TABLE saved_revision AS TABLE entity_revision;
    CREATE TABLE saved_log AS TABLE audit_log; CREATE TABLE saved_head AS TABLE audit_head";

const PUT_BACK: &str = "
    BEGIN; TRUNCATE entity, entity_revision, audit_log, audit_head;
    INSERT INTO entity TABLE saved_entity; INSERT INTO entity_revision TABLE saved_revision;
    INSERT INTO audit_log TABLE saved_log; INSERT INTO audit_head TABLE saved_head; COMMIT";

fn config(server: &Postgres, database: &str) -> PostgresConfig {
    PostgresConfig::from_url(&server.url(database)).unwrap()
}

fn keep_deletions(_: Option<&str>, later: &Entity) -> Option<EntityWrite> {
    later
        .body
        .is_none()
        .then(|| entity_write(&later.name, Expect::Any, None))
}

/// The entity logs of nodes with one database, and their folders.
fn nodes<const N: usize>(config: &PostgresConfig) -> ([tempfile::TempDir; N], [EntityLog; N]) {
    let dirs = [(); N].map(|()| tempfile::tempdir().unwrap());
    let logs = dirs.each_ref().map(|dir| {
        let store = Arc::new(PostgresStore::open(config).unwrap());
        EntityLog::open(store, AuditKey::keyless(), keep_deletions, dir.path()).unwrap()
    });
    (dirs, logs)
}

fn put(log: &EntityLog, name: &str, body: Option<&str>) -> u64 {
    static CLOCK: AtomicU64 = AtomicU64::new(1);
    let writes = [entity_write(name, Expect::Any, body)];
    let mut change = change(name);
    change.at.0 += CLOCK.fetch_add(1, Ordering::Relaxed);
    log.write(&writes, &change).unwrap()[0].revision
}

/// Returns all further changes that a node reports: name and body, the newest of each.
fn poll_all(log: &EntityLog) -> Vec<(String, Option<String>)> {
    let mut all = std::collections::BTreeMap::new();
    loop {
        let page = log.poll().unwrap();
        if page.is_empty() {
            return all.into_iter().collect();
        }
        for entity in page {
            all.insert(entity.name, entity.body.map(String::from));
        }
    }
}

#[test]
fn what_a_restored_database_lost_is_written_again_and_later_changes_reach_every_node() {
    let server = postgres::shared();
    let database = server.database();
    let config = config(server, &database);
    let (_dirs, logs) = nodes::<3>(&config);
    let [first, second, third] = &logs;
    for name in ["changed", "deleted", "key"] {
        put(first, name, Some("1"));
    }
    logs.iter().for_each(|log| drop(poll_all(log)));
    server.admin(&database, SAVE);
    put(first, "changed", Some("2"));
    put(first, "deleted", None);
    let lost = put(first, "made", Some("1"));
    poll_all(second);
    poll_all(third);

    server.admin(&database, PUT_BACK);
    // The next revision would be one that the other nodes have seen.
    let after = put(second, "key", Some("off"));
    assert!(after > lost);
    let expected = |name: &str, body: Option<&str>| (name.to_owned(), body.map(str::to_owned));
    for log in [first, third] {
        assert!(poll_all(log).contains(&expected("key", Some("off"))));
    }
    let store = PostgresStore::open(&config).unwrap();
    let now: Vec<_> = store.entities_since(0, 100).unwrap();
    let mut now: Vec<_> = now
        .iter()
        .map(|entity| (&*entity.name, entity.body.as_deref()))
        .collect();
    now.sort_unstable();
    let whole = [
        ("changed", Some("2")),
        ("deleted", None),
        ("key", Some("off")),
        ("made", Some("1")),
    ];
    assert_eq!(now, whole);
    cluster_store::verify_store(&store, &[]).unwrap();
    // The repair is complete: no node reports anything again.
    poll_all(second);
    assert_eq!(logs.each_ref().map(poll_all), [vec![], vec![], vec![]]);
}

#[test]
fn a_node_that_missed_changes_does_not_undo_them() {
    // Whether the node that missed them reaches the restored store first, and offers its changes.
    for (is_first, is_offered) in [(false, false), (true, false), (true, true)] {
        let server = postgres::shared();
        let database = server.database();
        let store = || Arc::new(PostgresStore::open(&config(server, &database)).unwrap());
        let (_dirs, [current, cut_off]) = nodes(&config(server, &database));
        put(&current, "old", Some("1"));
        server.admin(&database, SAVE);
        for name in ["changed", "deleted", "kept"] {
            put(&current, name, Some("1"));
        }
        let mut on_cut_off_node: std::collections::BTreeMap<_, _> =
            poll_all(&cut_off).into_iter().collect();
        put(&current, "changed", Some("2"));
        put(&current, "deleted", None);
        put(&current, "old", None);

        server.admin(&database, PUT_BACK);
        if is_first {
            on_cut_off_node.extend(poll_all(&cut_off));
        }
        if is_offered {
            let after = current.revision();
            assert!(current.offer(after, cut_off.since(after).unwrap()));
        }
        let expected = [
            ("changed", Some("2")),
            ("deleted", None),
            ("kept", Some("1")),
            ("old", None),
        ];
        let expected = expected.map(|(name, body)| (name.to_owned(), body.map(str::to_owned)));
        for page in std::iter::from_fn(|| Some(current.poll().unwrap()).filter(|it| !it.is_empty()))
        {
            for entity in page {
                let seen = (entity.name, entity.body.map(String::from));
                assert!(expected.contains(&seen), "{seen:?} came back");
            }
        }
        on_cut_off_node.extend(poll_all(&cut_off));
        assert_eq!(Vec::from_iter(on_cut_off_node), expected);
        let stored = store().entities_since(0, 100).unwrap().into_iter();
        let mut stored: Vec<_> = stored
            .map(|it| (it.name, it.body.map(String::from)))
            .collect();
        stored.sort();
        assert_eq!(stored, expected);
    }
}

#[test]
fn a_second_restore_does_not_bring_a_deleted_entity_back() {
    // Whether the node that missed the deletion repairs the first restore too.
    for repairs_both in [false, true] {
        let server = postgres::shared();
        let database = server.database();
        let store = || Arc::new(PostgresStore::open(&config(server, &database)).unwrap());
        let (_dirs, [current, cut_off]) = nodes(&config(server, &database));
        server.admin(&database, SAVE);
        put(&current, "deleted", Some("1"));
        poll_all(&cut_off);
        put(&current, "deleted", None);

        server.admin(&database, PUT_BACK);
        let first = if repairs_both { &cut_off } else { &current };
        let raised = put(first, "unrelated", Some("1"));
        server.admin(&database, PUT_BACK);
        within(
            Duration::from_secs(30),
            "a second has passed since the first repair",
            || {
                let (next, _) = store().ensure_revision(1).unwrap();
                server.admin(&database, PUT_BACK);
                next > raised + REVISION_GAP
            },
        );
        for name in ["a", "b", "c"] {
            put(&cut_off, name, Some("1"));
        }

        let has_it = |log| poll_all(log).contains(&("deleted".into(), Some("1".into())));
        assert!(!has_it(&current), "{repairs_both}");
        let on_cut_off_node = poll_all(&cut_off);
        assert!(
            on_cut_off_node.contains(&("deleted".into(), None)),
            "{repairs_both}: {on_cut_off_node:?}"
        );
    }
}

/// Two stopped nodes, which know different changes that their restored database lacks.
struct Restored {
    database: String,
    store: Arc<PostgresStore>,
    dirs: [tempfile::TempDir; 2],
}

impl Restored {
    fn new() -> Self {
        let server = postgres::shared();
        let database = server.database();
        let config = config(server, &database);
        let (dirs, [early, late]) = nodes::<2>(&config);
        for name in ["first", "second", "edited"] {
            put(&late, name, Some("1"));
        }
        server.admin(&database, SAVE);
        put(&late, "first", None);
        put(&late, "edited", Some("2"));
        poll_all(&early);
        put(&late, "second", None);
        put(&late, "edited", Some("3"));
        put(&late, "made", Some("1"));
        server.admin(&database, PUT_BACK);
        let store = Arc::new(PostgresStore::open(&config).unwrap());
        Self {
            database,
            store,
            dirs,
        }
    }

    /// Starts a node, and returns its entities as `name=body`.
    fn start(&self, node: usize) -> Vec<String> {
        let (store, dir) = (self.store.clone(), self.dirs[node].path());
        let log = EntityLog::open(store, AuditKey::keyless(), keep_deletions, dir).unwrap();
        assert_eq!(poll_all(&log), []);
        let loaded = log
            .loaded()
            .into_iter()
            .filter(|entity| entity.kind != crate::ACCEPTED_DUMP_KIND);
        let mut loaded = Vec::from_iter(
            loaded.map(|entity| format!("{}={}", entity.name, entity.body.unwrap())),
        );
        loaded.sort();
        loaded
    }

    fn accept(&self) {
        accept_dump(&*self.store, &change("dump"), &AuditKey::keyless()).unwrap();
    }
}

#[test]
fn each_node_that_starts_after_a_restore_writes_back_what_it_knows() {
    let restored = Restored::new();
    assert_eq!(restored.start(0), ["edited=2", "second=1"]);
    assert_eq!(restored.start(1), ["edited=3", "made=1"]);
    assert_eq!(restored.start(0), ["edited=3", "made=1"]);
    let rows = restored.store.audit_rows(0, 100).unwrap();
    let listed = rows.last().unwrap().change.after.clone().unwrap();
    for change in [r#"/second":"deleted""#, r#"/made":"written""#] {
        assert!(listed.contains(change), "{listed}");
    }
}

#[test]
fn a_start_notices_a_restore_after_a_new_node_has_used_the_lost_revisions() {
    let restored = Restored::new();
    let (_dir, [new]) = nodes(&config(postgres::shared(), &restored.database));
    put(&new, "edited", Some("4"));
    for _ in 0..9 {
        put(&new, "other", Some("1"));
    }
    assert_eq!(restored.start(1), ["edited=4", "made=1", "other=1"]);
}

#[test]
fn an_accepted_dump_undoes_all_but_what_is_kept_and_only_once() {
    let restored = Restored::new();
    restored.accept();
    assert_eq!(restored.start(0), ["edited=1", "second=1"]);

    // The next restore loses the mark too. It returns before the node that has missed both restores.
    let (store, dir) = (restored.store.clone(), restored.dirs[0].path());
    let running = EntityLog::open(store, AuditKey::keyless(), keep_deletions, dir).unwrap();
    put(&running, "later", Some("1"));
    postgres::shared().admin(&restored.database, PUT_BACK);
    assert_eq!(restored.start(0), ["edited=1", "later=1", "second=1"]);
    assert_eq!(restored.start(1), ["edited=1", "later=1"]);
}

#[test]
fn a_node_that_started_without_the_store_follows_an_accepted_dump() {
    for is_offered in [false, true] {
        let restored = Restored::new();
        restored.accept();
        restored.start(0);
        let (store, dir) = (restored.store.clone(), restored.dirs[1].path());
        let log =
            EntityLog::open_last_good(store, AuditKey::keyless(), keep_deletions, dir).unwrap();
        if is_offered {
            let after = log.revision();
            assert!(log.offer(after, log.since(after).unwrap()));
        }
        let changes = poll_all(&log);
        assert!(changes.contains(&("made".into(), None)), "{changes:?}");
        assert!(
            changes.contains(&("edited".into(), Some("1".into()))),
            "{changes:?}"
        );
        assert_eq!(restored.start(0), ["edited=1"]);
    }
}
