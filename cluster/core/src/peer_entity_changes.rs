//! Buffers entity changes from peers until the entity log polls for them.
//!
//! Changes are used only if all earlier ones are known, so the result equals reading the store. For example,
//! a node at revision 5 holds back revision 7 until revision 6 arrives. Changes that are too large, invalid
//! or beyond the buffer's limit are dropped, because the store has them.

use std::collections::BTreeMap;

use crate::entity::Entity;

/// Maximum length of a body from a peer, in bytes.
const BODY_BYTES: usize = 1 << 20;

/// Maximum length of a kind or name from a peer, in bytes.
const NAME_BYTES: usize = 1_024;

/// The largest revision that a store can hold, because it uses signed 64-bit integers.
const MAX_REVISION: u64 = i64::MAX as u64;

/// The most entities that may wait in the buffer.
const MAX_ENTITIES: usize = 8_192;
const MAX_BYTES: usize = 16 << 20;

/// The number of entities per response to a peer. A response can have more, because a revision is never
/// split.
pub const PEER_PAGE: u32 = 512;
pub const PEER_BYTES: usize = 2 << 20;

/// Entity changes from peers that wait to be applied in the order of their revisions.
#[derive(Debug, Default)]
pub struct PeerEntityChanges {
    /// Lists of changes without gaps, each keyed by the revision that precedes it.
    waiting: BTreeMap<u64, Vec<Entity>>,
    count: usize,
    bytes: usize,
}

impl PeerEntityChanges {
    /// Buffers `entities`, which are all changes from the revision `after` to their last one. Returns false
    /// if they are not usable. The buffer's limit applies only if they must wait for a gap after the revision
    /// `seen`.
    pub fn put(&mut self, seen: u64, after: u64, entities: Vec<Entity>) -> bool {
        if last(&entities) <= seen {
            return false;
        }
        let bytes: usize = entities.iter().map(bytes_of).sum();
        let is_news = match self.waiting.get(&after) {
            Some(known) => last(known) < last(&entities),
            None => true,
        };
        if !is_news || !is_sound(after, &entities) {
            return false;
        }
        self.remove(after);
        let is_full = self.count + entities.len() > MAX_ENTITIES || self.bytes + bytes > MAX_BYTES;
        if is_full && after > seen {
            return false;
        }
        self.count += entities.len();
        self.bytes += bytes;
        self.waiting.insert(after, entities);
        true
    }

    /// Removes and returns the buffered changes that directly follow the revision `seen`, if there are any.
    pub fn take(&mut self, seen: u64) -> Option<Vec<Entity>> {
        loop {
            let (after, entities) = self.waiting.first_key_value()?;
            let (after, last) = (*after, last(entities));
            if after > seen {
                return None;
            }
            let mut entities = self.remove(after)?;
            if last > seen {
                entities.retain(|entity| entity.revision > seen);
                return Some(entities);
            }
        }
    }

    fn remove(&mut self, after: u64) -> Option<Vec<Entity>> {
        let entities = self.waiting.remove(&after)?;
        self.count -= entities.len();
        self.bytes -= entities.iter().map(bytes_of).sum::<usize>();
        Some(entities)
    }
}

fn last(entities: &[Entity]) -> u64 {
    entities.last().map_or(0, |entity| entity.revision)
}

/// Returns true if these are valid changes after a revision, within the size limits.
fn is_sound(after: u64, entities: &[Entity]) -> bool {
    let is_small = |entity: &Entity| {
        let body = entity.body.as_ref().map_or(0, |body| body.len());
        body <= BODY_BYTES && entity.kind.len() <= NAME_BYTES && entity.name.len() <= NAME_BYTES
    };
    entities.first().is_some_and(|first| first.revision > after)
        && entities.is_sorted_by_key(|entity| entity.revision)
        && last(entities) < MAX_REVISION
        && entities.iter().all(is_small)
}

/// Returns the approximate size of an entity in memory or in a message.
pub fn bytes_of(entity: &Entity) -> usize {
    let body = entity.body.as_ref().map_or(0, |body| body.len());
    64 + entity.kind.len() + entity.name.len() + body
}

/// Returns true if later changes may have been left out of this page for a peer.
pub(crate) fn is_full_page(page: &[Entity]) -> bool {
    page.len() >= PEER_PAGE as usize || page.iter().map(bytes_of).sum::<usize>() > PEER_BYTES
}
