//! The objects that this node has seen lately.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use cluster_store::StoredObject;
use parking_lot::Mutex;

/// Parts with a lock of their own. It is held for one lookup or insertion.
const SHARDS: usize = 64;

/// Most objects of one generation in one part: 65,536 in all.
const GENERATION_MAX: usize = 512;

/// A bounded map. When its newer half is full, the older one is dropped.
#[derive(Debug)]
pub(super) struct RecentObjects {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Shard {
    newer: HashMap<Box<str>, Arc<StoredObject>>,
    older: HashMap<Box<str>, Arc<StoredObject>>,
}

impl Default for RecentObjects {
    fn default() -> Self {
        RecentObjects {
            shards: std::array::from_fn(|_| Mutex::default()),
            hasher: RandomState::new(),
        }
    }
}

impl RecentObjects {
    /// Returns the object if this owner had it last. Another owner's object with the same id hides
    /// it; the store has both.
    pub(super) fn get(&self, owner: &str, id: &str) -> Option<Arc<StoredObject>> {
        let shard = self.shard(id).lock();
        let found = shard.newer.get(id).or_else(|| shard.older.get(id))?;
        (found.owner == owner).then(|| Arc::clone(found))
    }

    /// Returns true if another owner had an object with this id last.
    pub(super) fn is_foreign(&self, owner: &str, id: &str) -> bool {
        let shard = self.shard(id).lock();
        let found = shard.newer.get(id).or_else(|| shard.older.get(id));
        found.is_some_and(|found| found.owner != owner)
    }

    pub(super) fn insert(&self, object: Arc<StoredObject>) {
        let mut shard = self.shard(&object.id).lock();
        if shard.newer.len() >= GENERATION_MAX {
            shard.older = std::mem::take(&mut shard.newer);
        }
        shard.newer.insert(object.id.as_str().into(), object);
    }

    fn shard(&self, id: &str) -> &Mutex<Shard> {
        // The remainder is less than the number of parts.
        &self.shards[(self.hasher.hash_one(id) % SHARDS as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use policy::Timestamp;

    use super::*;

    fn object(id: usize, owner: &str) -> Arc<StoredObject> {
        Arc::new(StoredObject {
            id: id.to_string(),
            kind: "response".to_owned(),
            owner: owner.to_owned(),
            provider: "openai".to_owned(),
            credential: "main".to_owned(),
            endpoint: 0,
            created_at: Timestamp(1),
            expires_at: StoredObject::NEVER,
            body: None,
            job: None,
            deleted: false,
        })
    }

    #[test]
    fn it_knows_recent_objects_of_their_owner() {
        let recent = RecentObjects::default();
        recent.insert(object(1, "ada"));
        assert_eq!(recent.get("ada", "1"), Some(object(1, "ada")));
        assert_eq!(recent.get("bob", "1"), None);
        assert!(recent.is_foreign("bob", "1") && !recent.is_foreign("ada", "1"));
        for id in 0..2 * SHARDS * GENERATION_MAX {
            recent.insert(object(id, "ada"));
        }
        let sizes = recent.shards.iter().map(|shard| {
            let shard = shard.lock();
            shard.newer.len() + shard.older.len()
        });
        assert!(sizes.sum::<usize>() <= 2 * SHARDS * GENERATION_MAX);
    }
}
