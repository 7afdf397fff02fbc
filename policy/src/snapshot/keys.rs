//! The virtual keys of a snapshot in persistent maps: by hash for requests,
//! by name for the admin API.
//!
//! A hash maps to at most one key, and only to a key that has this hash.
//! Changing one of n keys costs O(log n) and copies no other key. A change
//! that keeps the key's value does not touch the map of names.

use std::hash::RandomState;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use rpds::{HashTrieMapSync, HashTrieSetSync, RedBlackTreeMapSync};

use crate::identity::{Identity, IdentityIndex};
use crate::time::Timestamp;
use crate::virtual_key::{KeyHash, VirtualKey};

/// All keys, and the revoked hashes.
#[derive(Clone, Debug)]
pub(super) struct KeyIndex {
    by_hash: HashTrieMapSync<KeyHash, KeyEntry>,
    /// The hash of each key's current value, sorted by name.
    values: RedBlackTreeMapSync<Arc<str>, KeyHash>,
    /// Keys whose hash now belongs to another key. Almost always empty.
    displaced: RedBlackTreeMapSync<Arc<str>, KeyEntry>,
    revoked: HashTrieSetSync<KeyHash>,
    pub(super) identities: Arc<IdentityIndex>,
}

/// A stored key: either complete, or a reference to a template key.
#[derive(Clone, Debug)]
enum KeyEntry {
    Whole(Arc<VirtualKey>),
    Similar(Arc<SimilarKey>),
}

/// A key that differs from the template `like` only in its name and value. Most keys of a large gateway are
/// rarely used, so the full key is built on its first request.
#[derive(Debug)]
struct SimilarKey {
    name: Arc<str>,
    hash: KeyHash,
    like: Arc<VirtualKey>,
    made: OnceLock<Arc<VirtualKey>>,
}

/// Children per node of the map by hash. A change copies every node on its
/// path and touches all their children, so a small degree makes changes cheap
/// and lookups a little slower.
const DEGREE: u8 = 8;

/// Why a virtual key is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyRefusal {
    /// No key has this value, or the value was replaced and its grace period is
    /// over.
    #[error("the virtual key does not exist")]
    Unknown,
    /// The key's value, or the value that replaced it, was revoked.
    #[error("the virtual key was revoked")]
    Revoked,
    /// The key is switched off.
    #[error("the virtual key is not active")]
    Inactive,
    /// The key is not valid yet.
    #[error("the virtual key is not valid before {from}")]
    NotYetValid { from: Timestamp },
    #[error("the virtual key expired at {at}")]
    Expired { at: Timestamp },
}

impl Default for KeyIndex {
    fn default() -> Self {
        let hasher = RandomState::new();
        Self {
            by_hash: HashTrieMapSync::new_with_hasher_and_degree_and_ptr_kind(hasher, DEGREE),
            values: RedBlackTreeMapSync::default(),
            displaced: RedBlackTreeMapSync::default(),
            revoked: HashTrieSetSync::default(),
            identities: Arc::default(),
        }
    }
}

impl KeyIndex {
    /// Inserts a key, or replaces the one with its name.
    pub(super) fn put(&mut self, mut key: VirtualKey) {
        key.retiring.shrink_to_fit();
        key.grants.shrink_to_fit();
        self.insert(KeyEntry::Whole(Arc::new(key)));
    }

    /// Inserts or replaces a key that has the permissions and limits of the template `like`.
    pub(super) fn put_similar(&mut self, name: Arc<str>, hash: KeyHash, like: Arc<VirtualKey>) {
        self.insert(KeyEntry::Similar(Arc::new(SimilarKey {
            name,
            hash,
            like,
            made: OnceLock::new(),
        })));
    }

    fn insert(&mut self, entry: KeyEntry) {
        let old = self.present(&entry).cloned();
        if let Some(old) = &old {
            self.displaced.remove_mut(entry.name());
            self.forget_identities(old);
            for hash in old
                .hashes()
                .filter(|hash| entry.hashes().all(|kept| kept != *hash))
            {
                self.forget(hash, old);
            }
        }
        for hash in entry.hashes() {
            self.displace(hash, entry.name());
            self.by_hash.insert_mut(*hash, entry.clone());
        }
        for identity in entry.identities() {
            Arc::make_mut(&mut self.identities).insert(entry.name(), *entry.hash(), identity);
        }
        if old.is_none_or(|old| old.hash() != entry.hash()) {
            self.values
                .insert_mut(Arc::clone(entry.name()), *entry.hash());
        }
    }

    /// Returns the stored key with the name of `entry`. It tries the hash first, which is faster and succeeds
    /// if the key's value has not changed.
    fn present(&self, entry: &KeyEntry) -> Option<&KeyEntry> {
        self.by_hash
            .get(entry.hash())
            .filter(|old| old.name() == entry.name() && old.hash() == entry.hash())
            .or_else(|| self.entry(entry.name()))
    }

    pub(super) fn remove(&mut self, name: &str) {
        let Some(old) = self.entry(name).cloned() else {
            return;
        };
        self.values.remove_mut(name);
        self.displaced.remove_mut(name);
        self.forget_identities(&old);
        for hash in old.hashes() {
            self.forget(hash, &old);
        }
    }

    fn forget_identities(&mut self, old: &KeyEntry) {
        for identity in old.identities() {
            Arc::make_mut(&mut self.identities).remove(old.name(), identity);
        }
    }

    /// Removes a hash of the key `old` from the index, unless the hash now belongs to another key.
    fn forget(&mut self, hash: &KeyHash, old: &KeyEntry) {
        if self.by_hash.get(hash).is_some_and(|key| key.is(old)) {
            self.by_hash.remove_mut(hash);
        }
    }

    /// Remembers a key that loses its hash to the key `name`, so that it can
    /// still be found by name.
    fn displace(&mut self, hash: &KeyHash, name: &Arc<str>) {
        let loser = self.by_hash.get(hash);
        let loser = loser.filter(|loser| loser.hash() == hash && loser.name() != name);
        if let Some(loser) = loser.cloned() {
            self.displaced.insert_mut(Arc::clone(loser.name()), loser);
        }
    }

    pub(super) fn revoke(&mut self, hash: KeyHash) {
        self.revoked.insert_mut(hash);
    }

    pub(super) fn unrevoke(&mut self, hash: &KeyHash) {
        self.revoked.remove_mut(hash);
    }

    pub(super) fn authenticate(
        &self,
        hash: &KeyHash,
        now: Timestamp,
    ) -> Result<&Arc<VirtualKey>, KeyRefusal> {
        // Check revocation before the lookup, because a value stays revoked after its key is deleted.
        if self.is_revoked(hash) {
            return Err(KeyRefusal::Revoked);
        }
        let key = self.by_hash(hash).ok_or(KeyRefusal::Unknown)?;
        if *hash != key.hash {
            // Revoking a key's current value also revokes its earlier values.
            if self.is_revoked(&key.hash) {
                return Err(KeyRefusal::Revoked);
            }
            let until = key.retiring.iter().filter(|(old, _)| old == hash);
            if until
                .map(|(_, until)| *until)
                .max()
                .is_none_or(|until| until <= now)
            {
                return Err(KeyRefusal::Unknown);
            }
        }
        match (key.active, key.not_before, key.expires_at) {
            (_, _, Some(at)) if at <= now => Err(KeyRefusal::Expired { at }),
            (false, _, _) => Err(KeyRefusal::Inactive),
            (_, Some(from), _) if now < from => Err(KeyRefusal::NotYetValid { from }),
            _ => Ok(key),
        }
    }

    pub(super) fn by_hash(&self, hash: &KeyHash) -> Option<&Arc<VirtualKey>> {
        self.by_hash.get(hash).map(KeyEntry::key)
    }

    pub(super) fn named(&self, name: &str) -> Option<&Arc<VirtualKey>> {
        self.entry(name).map(KeyEntry::key)
    }

    pub(super) fn seen(&self, name: &str) -> Option<Arc<VirtualKey>> {
        self.entry(name).map(KeyEntry::seen_key)
    }

    pub(super) fn after<'a>(
        &'a self,
        name: Option<&str>,
    ) -> impl Iterator<Item = Arc<VirtualKey>> + use<'a> {
        let from = match name {
            Some(name) => Bound::Excluded(Arc::<str>::from(name)),
            None => Bound::Unbounded,
        };
        self.values
            .range((from, Bound::Unbounded))
            .filter_map(|(name, value)| self.of(name, value))
            .map(KeyEntry::seen_key)
    }

    pub(super) fn len(&self) -> usize {
        self.values.size()
    }

    fn entry(&self, name: &str) -> Option<&KeyEntry> {
        let (name, value) = self.values.get_key_value(name)?;
        self.of(name, value)
    }

    fn of(&self, name: &Arc<str>, value: &KeyHash) -> Option<&KeyEntry> {
        self.by_hash
            .get(value)
            .filter(|key| key.name() == name)
            .or_else(|| self.displaced.get(name))
    }

    pub(super) fn is_revoked(&self, hash: &KeyHash) -> bool {
        self.revoked.contains(hash)
    }
}

impl KeyEntry {
    fn name(&self) -> &Arc<str> {
        match self {
            KeyEntry::Whole(key) => &key.name,
            KeyEntry::Similar(key) => &key.name,
        }
    }

    fn hash(&self) -> &KeyHash {
        match self {
            KeyEntry::Whole(key) => &key.hash,
            KeyEntry::Similar(key) => &key.hash,
        }
    }

    fn identities(&self) -> &[Identity] {
        match self {
            KeyEntry::Whole(key) => key.identities(),
            KeyEntry::Similar(key) => key.like.identities(),
        }
    }

    /// Returns the current hash and the hashes of earlier values, even if their grace period is over.
    fn hashes(&self) -> impl Iterator<Item = &KeyHash> {
        let retiring = match self {
            KeyEntry::Whole(key) => key.retiring.as_slice(),
            KeyEntry::Similar(_) => &[],
        };
        std::iter::once(self.hash()).chain(retiring.iter().map(|(hash, _)| hash))
    }

    /// Returns the full key. A key with a template is built on the first call, and then cached.
    fn key(&self) -> &Arc<VirtualKey> {
        match self {
            KeyEntry::Whole(key) => key,
            KeyEntry::Similar(key) => key.made.get_or_init(|| key.make()),
        }
    }

    /// Returns the full key for reading, without caching a key that has had no request.
    fn seen_key(&self) -> Arc<VirtualKey> {
        match self {
            KeyEntry::Whole(key) => Arc::clone(key),
            KeyEntry::Similar(key) => key.made.get().map_or_else(|| key.make(), Arc::clone),
        }
    }

    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (KeyEntry::Whole(one), KeyEntry::Whole(other)) => Arc::ptr_eq(one, other),
            (KeyEntry::Similar(one), KeyEntry::Similar(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl SimilarKey {
    fn make(&self) -> Arc<VirtualKey> {
        Arc::new(self.like.renamed(Arc::clone(&self.name), self.hash))
    }
}
