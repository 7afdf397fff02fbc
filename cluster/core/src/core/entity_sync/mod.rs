//! Synchronizes entities and configuration marks: a node sends its changes to all peers, and
//! requests those that it lacks.
//!
//! The store remains the authority. This path is faster, and works while the store is unreachable.
//!
//! For example, a node at revision 7 learns that a peer has applied revision 9. If the store has not
//! delivered 8 and 9 after 500 ms, the node requests the changes after 7 from that peer. Changes apply only
//! without a gap, so the result equals reading the store.

mod catch_up;
pub(super) mod state;

use std::time::Duration;

use rand::RngExt;

use self::catch_up::CatchUp;
use super::{ClusterEvent, Effect, EntitySync, LocalNode, Now, StoreRequest};
use crate::entity::Entity;
use crate::message::{ConfigurationMark, EntityBatch, Frame, MessageId};
use crate::origin::NodeKey;
use crate::peer_entity_changes::{bytes_of, is_full_page};

/// How long a peer may be ahead before its entities are requested: the store usually delivers them
/// sooner.
const PATIENCE: Duration = Duration::from_millis(500);

/// The shortest interval between two requests to peers for missing entities.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// Approximate size of the entities in one frame, in bytes.
const FRAME_BYTES: usize = 1 << 20;

/// Largest revision that is sent, in bytes: a link accepts no larger frame.
const MOST_BYTES: usize = 3 << 20;

impl EntitySync {
    pub(super) fn on_entities(
        &mut self,
        from: NodeKey,
        batch: EntityBatch,
        now: Now,
        local: &mut LocalNode,
    ) {
        local.send(from, Frame::Received(batch.id));
        let mut changes = self
            .catch_up
            .take_if(|pages| pages.is_continued_by(from, &batch))
            .unwrap_or_else(|| CatchUp::new(from, batch.after));
        changes.extend(batch.entities);
        let after = changes.after;
        let last = changes.last_revision();
        if last == after {
            return;
        }
        if !batch.has_more {
            self.brought = self.brought.max(Some(last));
            let entities = changes.into_entities();
            local.effects.push(Effect::Offer { after, entities });
            local.emit(ClusterEvent::EntitiesChanged);
        } else if changes.is_too_large() {
            tracing::error!(
                after,
                "too many entity changes to take from a peer: this node needs the store to catch up"
            );
        } else {
            self.catch_up = Some(changes);
            self.next_ask = now.mono + ASK_EVERY;
            local.send(from, Frame::EntitiesWanted { after: last });
        }
    }

    pub(super) fn on_entities_requested(
        &mut self,
        node: NodeKey,
        after: u64,
        local: &mut LocalNode,
    ) {
        if let Some(peer) = local.peers.get_mut(&node) {
            peer.entities.wants = Some(after);
        }
        self.load_entities_for_peers(local);
    }

    /// Reads the entities that peers requested. Many peers request them after an outage, so only one read is
    /// pending at a time, and it serves all peers that wait for the same revision.
    fn load_entities_for_peers(&mut self, local: &mut LocalNode) {
        let linked = local.peers.values().filter(|peer| peer.link().is_some());
        let Some(after) = linked.filter_map(|peer| peer.entities.wants).min() else {
            return;
        };
        if !std::mem::replace(&mut self.asking, true) {
            local.request_store(StoreRequest::EntitiesSince { after });
        }
    }

    /// Sends the entities from the store to the peers that requested them. If the read failed, the peers
    /// retry.
    pub(super) fn entities_found(
        &mut self,
        after: u64,
        found: Result<Vec<Entity>, ()>,
        local: &mut LocalNode,
    ) {
        self.asking = false;
        let asked = local.peers.iter_mut();
        let asked: Vec<NodeKey> = asked
            .filter_map(|(node, peer)| {
                peer.entities
                    .wants
                    .take_if(|wants| *wants == after)
                    .map(|_| *node)
            })
            .collect();
        if let Some(batch) = found.ok().and_then(|page| response(after, page, local)) {
            for node in &asked {
                local.send(*node, Frame::Entities(batch.clone()));
            }
        }
        self.load_entities_for_peers(local);
    }

    /// Records that this node has applied the entities up to `revision`, and informs the peers.
    pub(super) fn on_applied(&mut self, revision: u64, local: &mut LocalNode) {
        self.entities_read(revision);
        if self.applied != Some(revision) {
            self.applied = Some(revision);
            local.send_all(&Frame::Applied { revision }, None);
        }
    }

    /// Records that the entity log has delivered everything up to `revision`. Once that includes all changes
    /// from peers, the next request to a peer that is still ahead is due at once.
    pub(super) fn entities_read(&mut self, revision: u64) {
        self.read = self.read.max(revision);
        // Drop the pages collected from a peer if the store has already delivered their changes.
        self.catch_up
            .take_if(|pages| pages.last_revision() <= revision);
        if self.brought.take_if(|last| *last <= revision).is_some() {
            self.next_ask = Duration::ZERO;
        }
    }

    /// Returns true if a linked peer has applied newer entities than this node.
    pub(super) fn is_behind(&self, local: &LocalNode) -> bool {
        let linked = local.peers.values().filter(|peer| peer.link().is_some());
        linked
            .filter_map(|peer| peer.entities.applied)
            .any(|theirs| theirs > self.applied.unwrap_or(0))
    }

    pub(super) fn on_peer_applied(
        &self,
        node: NodeKey,
        revision: u64,
        now: Now,
        local: &mut LocalNode,
    ) {
        let mine = self.known();
        let Some(peer) = local.peers.get_mut(&node) else {
            return;
        };
        peer.entities.applied = Some(revision);
        if revision > mine && peer.entities.ahead_since.is_none() {
            peer.entities.ahead_since = Some(now.mono);
            local.emit(ClusterEvent::EntitiesChanged);
        }
    }

    /// Requests entities from a peer that has been ahead for too long.
    pub(super) fn request_missing_entities(&mut self, now: Now, local: &mut LocalNode) {
        let mine = self.known();
        let mut ahead = None;
        for (node, peer) in &mut local.peers {
            if peer.entities.applied.is_none_or(|theirs| theirs <= mine) || peer.link().is_none() {
                peer.entities.ahead_since = None;
            } else if peer
                .entities
                .ahead_since
                .is_some_and(|since| now.mono.saturating_sub(since) >= PATIENCE)
            {
                ahead = ahead.max(Some((peer.entities.applied, *node)));
            }
        }
        if let Some((_, node)) = ahead
            && now.mono >= self.next_ask
        {
            self.next_ask = now.mono + ASK_EVERY;
            local.send(node, Frame::EntitiesWanted { after: mine });
        }
    }

    pub(super) fn set_configuration(&mut self, mark: ConfigurationMark, local: &mut LocalNode) {
        local.send_all(&Frame::Configuration(mark.clone()), None);
        self.mark = Some(mark);
    }
}

/// Sends entities that were just written on this node to all peers.
pub(super) fn announce(entities: Vec<Entity>, local: &mut LocalNode) {
    let Some(first) = entities.first() else {
        return;
    };
    let after = first.revision.saturating_sub(1);
    for batch in batches(after, entities, local) {
        local.send_all(&Frame::Entities(batch), None);
    }
}

/// Returns the first batch of a page of requested changes, or `None` if its first revision is too large to
/// send. An empty batch means that the previous page was the last one.
fn response(after: u64, page: Vec<Entity>, local: &mut LocalNode) -> Option<EntityBatch> {
    let page_length = page.len();
    if page_length == 0 {
        return Some(batch(after, page, local));
    }
    let is_full = is_full_page(&page);
    let mut first = batches(after, page, local).into_iter().next()?;
    first.has_more = is_full || first.entities.len() < page_length;
    Some(first)
}

fn batch(after: u64, entities: Vec<Entity>, local: &mut LocalNode) -> EntityBatch {
    EntityBatch {
        id: MessageId(local.rng.random()),
        after,
        entities,
        has_more: false,
    }
}

/// Splits the changes after a revision into consecutive batches.
fn batches(mut after: u64, entities: Vec<Entity>, local: &mut LocalNode) -> Vec<EntityBatch> {
    let mut batches = Vec::new();
    let (frames, too_large) = in_frames(entities);
    if let Some(revision) = too_large {
        local.figures.revisions_too_large += 1;
        tracing::error!(
            revision,
            "entity change too large to send: peers read it, and later ones, from the store"
        );
    }
    for entities in frames {
        let last = entities.last().map_or(after, |entity| entity.revision);
        batches.push(batch(after, entities, local));
        after = last;
    }
    batches
}

/// Splits a list between revisions, so that each part fits into a frame. It stops at a revision that is too
/// large and returns its number, because later revisions must not arrive without it.
fn in_frames(entities: Vec<Entity>) -> (Vec<Vec<Entity>>, Option<u64>) {
    let mut too_large = None;
    let (mut frames, mut frame, mut bytes) = (Vec::new(), Vec::new(), 0);
    let mut entities = entities.into_iter().peekable();
    while let Some(first) = entities.next() {
        let revision = first.revision;
        let mut same = vec![first];
        while let Some(next) = entities.next_if(|next| next.revision == revision) {
            same.push(next);
        }
        let size: usize = same.iter().map(bytes_of).sum();
        if size > MOST_BYTES {
            too_large = Some(revision);
            break;
        }
        if bytes + size > FRAME_BYTES && !frame.is_empty() {
            frames.push(std::mem::take(&mut frame));
            bytes = 0;
        }
        bytes += size;
        frame.append(&mut same);
    }
    if !frame.is_empty() {
        frames.push(frame);
    }
    (frames, too_large)
}

#[cfg(test)]
mod tests {
    use policy::Timestamp;

    use super::*;

    fn entity(revision: u64, bytes: usize) -> Entity {
        Entity {
            kind: "team".to_owned(),
            name: "a".to_owned(),
            revision,
            body: Some("x".repeat(bytes).into()),
            changed_at: Timestamp(0),
        }
    }

    #[test]
    fn a_revision_is_never_cut_in_two() {
        let half = FRAME_BYTES * 2 / 3;
        let list = vec![
            entity(1, half),
            entity(2, half),
            entity(2, half),
            entity(3, 1),
        ];
        let (frames, too_large) = in_frames(list);
        assert_eq!(too_large, None);
        let revisions: Vec<Vec<u64>> = frames
            .iter()
            .map(|frame| frame.iter().map(|entity| entity.revision).collect())
            .collect();
        assert_eq!(revisions, [vec![1], vec![2, 2], vec![3]]);
    }

    #[test]
    fn nothing_comes_after_a_revision_that_fits_no_frame() {
        let list = vec![entity(1, 10), entity(2, MOST_BYTES), entity(3, 10)];
        let (frames, too_large) = in_frames(list);
        assert_eq!((frames.len(), too_large), (1, Some(2)));
        assert_eq!(frames[0][0].revision, 1);
    }
}
