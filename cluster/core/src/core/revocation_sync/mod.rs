//! Distributes revocations of virtual keys, a grow-only set.
//!
//! Every linked peer gets all revocations that the store does not have yet, and the newest of the
//! others, because the peer may not reach the store. A node acknowledges a revocation once it is in
//! force there.

pub(super) mod state;

use std::collections::BTreeSet;

use rand::RngExt;

use crate::core::{ClusterEvent, Core, Effect};
use crate::entity::Change;
use crate::message::{Frame, MessageId, Revocation};
use crate::origin::NodeKey;

/// Number of the newest revocations that are sent over every new link, even if they are stored.
const NEWEST: usize = 500;

/// Most revocations in one frame.
const PER_FRAME: usize = 500;

/// Most messages that wait for an acknowledgement.
const AWAITED: usize = 4_096;

/// Most messages of peers that this node still has to acknowledge. Older ones are not acknowledged,
/// and are sent again over the next link.
const OWED: usize = 4_096;

// === impl Core ===

impl Core {
    /// Distributes the revocation of a key on this node.
    pub(super) fn revoke(&mut self, hash: &str, change: &Change) {
        if self.revocations.add(hash, change, true) {
            self.spread(vec![hash.to_owned()], None);
        } else {
            self.revocation_applied(hash);
        }
    }

    /// Records that a revocation is in force on this node, and acknowledges it.
    pub(super) fn revocation_applied(&mut self, hash: &str) {
        if let Some(entry) = self.revocations.by_hash.get_mut(hash) {
            entry.in_force = true;
        }
        for (_, _, open) in &mut self.revocations.pending_acks {
            open.remove(hash);
        }
        self.send_pending_acks();
    }

    pub(super) fn revocation_persisted(&mut self, hash: &str) {
        if let Some(entry) = self.revocations.by_hash.get_mut(hash) {
            entry.persisted = true;
        }
    }

    pub(super) fn on_revocations(
        &mut self,
        from: NodeKey,
        id: MessageId,
        revocations: Vec<Revocation>,
    ) {
        self.figures.revocations_received += revocations.len() as u64;
        let mut news = Vec::new();
        let mut open = BTreeSet::new();
        for Revocation { hash, change } in revocations {
            if self.revocations.add(&hash, &change, false) {
                news.push(hash.clone());
            }
            if let Some(entry) = self.revocations.by_hash.get_mut(&hash) {
                // The sender has it.
                entry.on.insert(from);
            }
            if !self.revocations.is_in_force(&hash) {
                // Repeated until it is in force, because the event may have been dropped the first
                // time.
                self.effects
                    .push(Effect::ClusterEvent(ClusterEvent::Revoked {
                        hash: hash.clone(),
                        change,
                    }));
                open.insert(hash);
            }
        }
        let pending_acks = &mut self.revocations.pending_acks;
        if pending_acks.len() >= OWED {
            pending_acks.remove(0);
        }
        pending_acks.push((from, id, open));
        self.send_pending_acks();
        if !news.is_empty() {
            // The sender may not reach all peers of this node.
            self.spread(news, Some(from));
        }
    }

    pub(super) fn on_revocations_acked(&mut self, node: NodeKey, id: MessageId) {
        self.send_unsent(node);
        let Some((_, hashes)) = self.revocations.sent.remove(&id) else {
            return;
        };
        for hash in hashes {
            if let Some(entry) = self.revocations.by_hash.get_mut(&hash) {
                entry.on.insert(node);
            }
        }
    }

    /// Sends a new peer the revocations that the store does not have, and the newest ones. Each
    /// acknowledgement is followed by the next part.
    pub(super) fn send_revocations(&mut self, node: NodeKey) {
        let set = &self.revocations;
        let newest: BTreeSet<&String> = set.order.iter().rev().take(NEWEST).collect();
        let open: Vec<String> = set
            .by_hash
            .iter()
            .filter(|(hash, entry)| !entry.persisted || newest.contains(hash))
            .map(|(hash, _)| hash.clone())
            .collect();
        self.revocations.unsent.insert(node, open);
        self.send_unsent(node);
    }

    fn send_unsent(&mut self, node: NodeKey) {
        let Some(unsent) = self.revocations.unsent.get_mut(&node) else {
            return;
        };
        let some = unsent.split_off(unsent.len().saturating_sub(PER_FRAME));
        if unsent.is_empty() {
            self.revocations.unsent.remove(&node);
        }
        if !some.is_empty() {
            self.send_some(node, some);
        }
    }

    fn spread(&mut self, hashes: Vec<String>, except: Option<NodeKey>) {
        let linked: Vec<NodeKey> = self
            .peers
            .iter()
            .filter(|(node, peer)| peer.link().is_some() && Some(**node) != except)
            .map(|(node, _)| *node)
            .collect();
        for node in linked {
            for some in hashes.chunks(PER_FRAME) {
                self.send_some(node, some.to_vec());
            }
        }
    }

    fn send_some(&mut self, node: NodeKey, hashes: Vec<String>) {
        let id = MessageId(self.rng.random());
        let set = &mut self.revocations;
        let revocations = hashes
            .iter()
            .filter_map(|hash| {
                let change = set.by_hash.get(hash)?.change.clone();
                let hash = hash.clone();
                Some(Revocation { hash, change })
            })
            .collect();
        if set.sent_order.len() >= AWAITED
            && let Some(oldest) = set.sent_order.pop_front()
        {
            set.sent.remove(&oldest);
        }
        set.sent_order.push_back(id);
        set.sent.insert(id, (node, hashes));
        self.send(node, Frame::Revocations { id, revocations });
    }

    fn send_pending_acks(&mut self) {
        let pending_acks = std::mem::take(&mut self.revocations.pending_acks);
        for (node, id, open) in pending_acks {
            if open.is_empty() {
                self.send(node, Frame::Received(id));
            } else {
                self.revocations.pending_acks.push((node, id, open));
            }
        }
    }
}
