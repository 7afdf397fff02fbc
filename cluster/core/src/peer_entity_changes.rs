//! Entity changes from peers, kept until a poll uses them.
//!
//! Changes are used only if all earlier ones are known, so the result is the same as reading the
//! store. Changes that are too large, out of order or beyond the limit are dropped, because the
//! store has them.

use std::collections::BTreeMap;

use crate::entity::Entity;

/// Maximum length of a body from a peer, in bytes.
const BODY_BYTES: usize = 1 << 20;

/// Maximum length of a kind or name from a peer, in bytes.
const NAME_BYTES: usize = 1_024;

/// The largest revision of any store.
const LARGEST: u64 = i64::MAX as u64;

/// Maximum number of waiting entities, and their size in bytes.
const MOST: usize = 8_192;
const MOST_BYTES: usize = 16 << 20;

/// Number of entities per response to a peer, and their approximate size. A revision is never
/// split.
pub const PEER_PAGE: u32 = 512;
pub const PEER_BYTES: usize = 2 << 20;

/// The waiting changes. Locked briefly.
#[derive(Debug, Default)]
pub struct PeerEntityChanges {
    /// By the revision after which each list has all changes up to its last one.
    waiting: BTreeMap<u64, Vec<Entity>>,
    count: usize,
    bytes: usize,
}

impl PeerEntityChanges {
    /// Keeps all changes after a revision up to the last of `entities`. Returns false if they are
    /// not usable. The size limit applies only to changes that must wait, because they do not
    /// follow the revision `seen`.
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
        let is_full = self.count + entities.len() > MOST || self.bytes + bytes > MOST_BYTES;
        if is_full && after > seen {
            return false;
        }
        self.count += entities.len();
        self.bytes += bytes;
        self.waiting.insert(after, entities);
        true
    }

    /// Removes and returns all changes after `seen` up to a later revision, if they are here.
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
        && last(entities) < LARGEST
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
