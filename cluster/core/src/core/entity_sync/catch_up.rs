//! Collects the pages that a peer sends to a node that has missed changes.
//!
//! A peer has only the newest version of each entity. If an apply wrote two entities and a later
//! change overwrote one, the first arrives in an early page and the second in a late one. A node
//! that used the early page alone would serve half of the apply, so it waits for the last page.

use crate::entity::{Entity, keep_newest};
use crate::message::EntityBatch;
use crate::origin::NodeKey;
use crate::peer_entity_changes::bytes_of;

/// Room for about a million virtual keys. A node that lacks more waits for the store.
const MAX_BYTES: usize = 512 << 20;

/// All changes after the revision `after`, up to that of the last entity.
#[derive(Debug)]
pub(super) struct CatchUp {
    peer: NodeKey,
    pub(super) after: u64,
    entities: Vec<Entity>,
    bytes: usize,
}

impl CatchUp {
    pub(super) fn new(peer: NodeKey, after: u64) -> Self {
        Self {
            peer,
            after,
            entities: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn last_revision(&self) -> u64 {
        self.entities
            .last()
            .map_or(self.after, |entity| entity.revision)
    }

    pub(super) fn is_continued_by(&self, peer: NodeKey, batch: &EntityBatch) -> bool {
        self.peer == peer && self.last_revision() == batch.after
    }

    pub(super) fn extend(&mut self, page: Vec<Entity>) {
        self.bytes += page.iter().map(bytes_of).sum::<usize>();
        self.entities.extend(page);
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.bytes > MAX_BYTES
    }

    /// Returns the newest version of each entity.
    pub(super) fn into_entities(mut self) -> Vec<Entity> {
        keep_newest(&mut self.entities);
        self.entities
    }
}
