//! Objects that providers keep for virtual keys, for any store.

use std::time::Duration;

use cluster_core::origin::{NodeKey, Origin};
use policy::Timestamp;

use super::Factory;
use crate::record::{StoredObject, UsageRecord};
use crate::testing::{origin, record, stored_object};
use crate::{ObjectQuery, Store};

const ME: Origin = origin(9 << 70, 7);
const OTHER: NodeKey = NodeKey(5);

fn write(store: &dyn Store, number: u64, objects: Vec<StoredObject>) {
    let batch = [UsageRecord {
        objects,
        ..record(number)
    }];
    store.record_usage(ME, &batch).unwrap();
}

pub(crate) fn an_object_changes_with_new_records_only(stores: Factory<'_>) {
    let [store, other] = &stores();
    let first = StoredObject {
        endpoint: u64::MAX - 1,
        body: Some("{\"é\": 1}".to_owned()),
        ..stored_object("resp_1", "ada")
    };
    let same_id = stored_object("resp_1", "bob");
    write(&**store, 1, vec![first.clone(), same_id.clone()]);
    assert_eq!(
        other.objects(&["resp_1"], "ada").unwrap().pop(),
        Some(first.clone())
    );
    assert_eq!(
        other.objects(&["resp_1"], "bob").unwrap().pop(),
        Some(same_id)
    );
    assert_eq!(
        other.objects(&["resp_2", "resp_1"], "ada").unwrap(),
        std::slice::from_ref(&first)
    );
    assert_eq!(other.objects(&["resp_2"], "ada").unwrap().pop(), None);
    let changed = StoredObject {
        body: Some("2".to_owned()),
        ..first.clone()
    };
    write(&**store, 2, vec![first.clone(), changed.clone()]);
    assert_eq!(
        other.objects(&["resp_1"], "ada").unwrap().pop(),
        Some(changed)
    );
    let gone = StoredObject {
        deleted: true,
        ..first.clone()
    };
    write(&**store, 3, vec![gone]);
    // A record that comes again does not bring its object back.
    write(&**store, 1, vec![first]);
    let left = other.objects(&["resp_1"], "ada").unwrap().pop();
    assert_eq!(left, Some(stored_object("resp_1", "bob")));
}

pub(crate) fn each_of_many_owners_finds_its_object(stores: Factory<'_>) {
    let [store, _] = &stores();
    let objects =
        Vec::from_iter((0..40).map(|number| stored_object("resp_1", &format!("key-{number}"))));
    for (number, object) in (1..).zip(&objects) {
        write(&**store, number, vec![object.clone()]);
    }
    for object in objects {
        assert_eq!(
            store.objects(&["resp_1"], &object.owner).unwrap().pop(),
            Some(object)
        );
    }
}

pub(crate) fn objects_are_listed_by_owner_and_kind(stores: Factory<'_>) {
    let [store, _] = &stores();
    let file = |id: &str, owner, at| StoredObject {
        kind: "file".to_owned(),
        created_at: Timestamp(at),
        body: Some(String::new()),
        ..stored_object(id, owner)
    };
    let files = vec![
        file("b", "ada", 1),
        file("a", "ada", 1),
        file("c", "ada", 2),
        file("d", "bob", 2),
        stored_object("e", "ada"),
        StoredObject {
            body: None,
            ..file("f", "ada", 3)
        },
    ];
    write(&**store, 1, files);
    let list = |after, limit, oldest_first| {
        let query = ObjectQuery {
            owner: "ada",
            kind: "file",
            after,
            limit,
            oldest_first,
        };
        let page = store.list_objects(query).unwrap();
        page.into_iter().map(|file| file.id).collect::<String>()
    };
    assert_eq!(list(None, 9, false), "cba");
    assert_eq!(list(None, 9, true), "abc");
    assert_eq!(list(None, 2, false), "cb");
    assert_eq!(list(Some("b"), 2, false), "a");
    assert_eq!(list(Some("b"), 2, true), "c");
    assert_eq!(list(Some("d"), 2, true), "");
}

pub(crate) fn a_job_is_watched_by_one_node(stores: Factory<'_>) {
    let [store, other] = &stores();
    let job = |id| StoredObject {
        job: Some("{}".to_owned()),
        ..stored_object(id, "ada")
    };
    write(
        &**store,
        1,
        vec![job("a"), job("b"), stored_object("c", "ada")],
    );
    let claim = |node, lease| {
        let jobs = other.claim_jobs(node, lease, 9).unwrap();
        let mut ids: Vec<String> = jobs.into_iter().map(|job| job.id).collect();
        ids.sort();
        ids.concat()
    };
    let minute = Duration::from_secs(60);
    // The node that stored them has them for a while.
    assert_eq!(claim(OTHER, minute), "");
    assert_eq!(claim(ME.node, Duration::ZERO), "ab");
    assert_eq!(claim(OTHER, minute), "ab");
    assert_eq!(claim(ME.node, minute), "");
    // Settled.
    write(&**store, 2, vec![stored_object("a", "ada")]);
    assert_eq!(claim(OTHER, minute), "b");
}

pub(crate) fn expired_objects_are_removed(stores: Factory<'_>) {
    let [store, _] = &stores();
    let old = StoredObject {
        expires_at: Timestamp(5),
        ..stored_object("old", "ada")
    };
    write(&**store, 1, vec![old, stored_object("new", "ada")]);
    assert_eq!(store.expire_objects().unwrap(), 1);
    assert_eq!(store.expire_objects().unwrap(), 0);
    assert_eq!(store.objects(&["old"], "ada").unwrap().pop(), None);
    assert!(store.objects(&["new"], "ada").unwrap().pop().is_some());
}
