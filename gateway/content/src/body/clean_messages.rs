//! Remembers the messages in which a built-in guardrail has found nothing.
//!
//! An agent resends its tools and its whole history in each turn. A message is recognized by the
//! fingerprint of its JSON, so a known one is neither parsed, decoded nor scanned. Here, a message is
//! any item of a top-level list, or any other top-level value such as a system prompt.
//!
//! Each shard has two generations. When the newer one is full, the older one is dropped, and a hit in
//! the older one renews the entry. That approximates LRU, and a lost entry only costs another scan.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::fields::Place;
use crate::fingerprint::Fingerprint;

const SHARDS: usize = 32;
/// Fills a table of 4,096 slots. All shards together take at most 9 MB.
const GENERATION_MAX: usize = 3_584;
/// Shorter values are scanned as fast as they are looked up.
pub(super) const MESSAGE_MIN: usize = 24;

#[derive(Debug, Default)]
pub struct CleanMessages {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Shard {
    newer: HashSet<MessageKey>,
    older: HashSet<MessageKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct MessageKey {
    pub(super) context: Fingerprint,
    pub(super) json: Fingerprint,
}

/// The clean messages of one client under one guardrail.
#[derive(Debug)]
pub struct CleanHistory {
    pub messages: Arc<CleanMessages>,
    /// A hash of the guardrail's definition.
    pub guardrail: [u8; 32],
    /// Keeps clients apart, so that timing does not reveal what another one has sent.
    pub client: [u8; 32],
    /// Known messages are still decoded, and only their scan is skipped. Reversible masking searches
    /// them for the values that it finds in other messages.
    pub keeps_texts: bool,
}

impl CleanHistory {
    /// The place is a part of the context, because it decides how a value is read.
    pub(super) fn context(&self, place: Place<'_>) -> Fingerprint {
        let vocabulary = [place.vocabulary as u8];
        Fingerprint::of(
            &[
                &self.guardrail[..],
                &self.client,
                &vocabulary,
                place.field.as_bytes(),
            ]
            .concat(),
        )
    }
}

impl CleanMessages {
    pub(super) fn contains(&self, key: MessageKey) -> bool {
        let mut shard = self.shard(key);
        if shard.newer.contains(&key) {
            return true;
        }
        let is_known = shard.older.contains(&key);
        if is_known {
            shard.insert(key);
        }
        is_known
    }

    pub(super) fn insert(&self, key: MessageKey) {
        self.shard(key).insert(key);
    }

    fn shard(&self, key: MessageKey) -> MutexGuard<'_, Shard> {
        self.shards[self.hasher.hash_one(key.json) as usize % SHARDS].lock()
    }
}

impl Shard {
    fn insert(&mut self, key: MessageKey) {
        if self.newer.len() == GENERATION_MAX {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.insert(key);
    }
}
