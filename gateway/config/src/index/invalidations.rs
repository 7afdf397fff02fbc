//! Reads the records that invalidate something on every node: revocations, and purges of the response cache.

use policy::KeyHash;

use super::{RecordKind, StoredEntity};
use crate::live::LiveConfig;

impl LiveConfig {
    /// Returns true if this hash is revoked.
    pub fn is_revoked(&self, hash: &KeyHash) -> bool {
        let stored = self
            .entries
            .stored(RecordKind::Revocation, &hex::encode(hash.0));
        stored.is_some()
    }

    /// The same configuration that refuses these hashes.
    pub fn with_refused(&self, revision: u64, hashes: &[KeyHash]) -> LiveConfig {
        let mut next = self.clone();
        for hash in hashes {
            let stored = StoredEntity {
                revision: 0,
                body: "{}".into(),
            };
            next.entries
                .put(RecordKind::Revocation, hex::encode(hash.0), stored);
            next.policy = next.policy.with_revoked(revision, *hash);
        }
        next
    }

    /// A number that changes with each purge of a key's responses, or of all.
    pub fn cache_generation(&self, key: Option<&str>) -> u64 {
        self.entries
            .stored(RecordKind::CachePurge, &purge_name(key))
            .map_or(0, |it| it.revision)
    }
}

pub fn purge_name(key: Option<&str>) -> String {
    key.map_or_else(|| "all".to_owned(), |key| format!("key/{key}"))
}
