//! Distributes revocations of virtual keys, a grow-only set.
//!
//! Every linked peer gets all revocations that the store does not have yet, and the newest of the
//! others, because the peer may not reach the store. A node acknowledges a revocation once it is in
//! force there.

pub(super) mod state;

use std::collections::BTreeSet;

use rand::RngExt;

use crate::core::{ClusterEvent, LocalNode, RevocationSync};
use crate::entity::Change;
use crate::message::{Frame, MessageId, Revocation};
use crate::origin::NodeKey;

/// Number of the newest revocations that are sent over every new link, even if they are stored.
const RESENT_REVOCATIONS: usize = 500;

/// Most revocations in one frame.
const PER_FRAME: usize = 500;

/// Most messages that wait for an acknowledgement.
const MAX_UNACKNOWLEDGED: usize = 4_096;

/// Most messages of peers that this node still has to acknowledge. Older ones are not acknowledged,
/// and are sent again over the next link.
const MAX_OWED_ACKNOWLEDGEMENTS: usize = 4_096;

impl RevocationSync {
    /// Distributes the revocation of a key on this node.
    pub(super) fn revoke(&mut self, hash: &str, change: &Change, local: &mut LocalNode) {
        if self.add(hash, change, true) {
            self.spread(vec![hash.to_owned()], None, local);
        } else {
            self.revocation_applied(hash, local);
        }
    }

    /// Records that a revocation is in force on this node, and acknowledges it.
    pub(super) fn revocation_applied(&mut self, hash: &str, local: &mut LocalNode) {
        if let Some(entry) = self.by_hash.get_mut(hash) {
            entry.in_force = true;
        }
        for (_, _, open) in &mut self.pending_acks {
            open.remove(hash);
        }
        self.send_pending_acks(local);
    }

    pub(super) fn revocation_persisted(&mut self, hash: &str) {
        if let Some(entry) = self.by_hash.get_mut(hash) {
            entry.persisted = true;
        }
    }

    pub(super) fn on_revocations(
        &mut self,
        from: NodeKey,
        id: MessageId,
        revocations: Vec<Revocation>,
        local: &mut LocalNode,
    ) {
        let mut news = Vec::new();
        let mut open = BTreeSet::new();
        for Revocation { hash, change } in revocations {
            if self.add(&hash, &change, false) {
                news.push(hash.clone());
            }
            if let Some(entry) = self.by_hash.get_mut(&hash) {
                // The sender has it.
                entry.on.insert(from);
            }
            if !self.is_in_force(&hash) {
                // Repeated until it is in force, because the event may have been dropped the first
                // time.
                local.emit(ClusterEvent::Revoked {
                    hash: hash.clone(),
                    change,
                });
                open.insert(hash);
            }
        }
        let pending_acks = &mut self.pending_acks;
        if pending_acks.len() >= MAX_OWED_ACKNOWLEDGEMENTS {
            pending_acks.remove(0);
        }
        pending_acks.push((from, id, open));
        self.send_pending_acks(local);
        if !news.is_empty() {
            // The sender may not reach all peers of this node.
            self.spread(news, Some(from), local);
        }
    }

    pub(super) fn on_revocations_acked(
        &mut self,
        node: NodeKey,
        id: MessageId,
        local: &mut LocalNode,
    ) {
        self.send_unsent(node, local);
        let Some((_, hashes)) = self.sent.remove(&id) else {
            return;
        };
        for hash in hashes {
            if let Some(entry) = self.by_hash.get_mut(&hash) {
                entry.on.insert(node);
            }
        }
    }

    /// Sends a new peer the revocations that the store does not have, and the newest ones. Each
    /// acknowledgement is followed by the next part.
    pub(super) fn send_revocations(&mut self, node: NodeKey, local: &mut LocalNode) {
        let newest: BTreeSet<&String> = self.order.iter().rev().take(RESENT_REVOCATIONS).collect();
        let open: Vec<String> = self
            .by_hash
            .iter()
            .filter(|(hash, entry)| !entry.persisted || newest.contains(hash))
            .map(|(hash, _)| hash.clone())
            .collect();
        self.unsent.insert(node, open);
        self.send_unsent(node, local);
    }

    fn send_unsent(&mut self, node: NodeKey, local: &mut LocalNode) {
        let Some(unsent) = self.unsent.get_mut(&node) else {
            return;
        };
        let some = unsent.split_off(unsent.len().saturating_sub(PER_FRAME));
        if unsent.is_empty() {
            self.unsent.remove(&node);
        }
        if !some.is_empty() {
            self.send_some(node, some, local);
        }
    }

    fn spread(&mut self, hashes: Vec<String>, except: Option<NodeKey>, local: &mut LocalNode) {
        let mut linked = local.linked();
        linked.retain(|node| Some(*node) != except);
        for node in linked {
            for some in hashes.chunks(PER_FRAME) {
                self.send_some(node, some.to_vec(), local);
            }
        }
    }

    fn send_some(&mut self, node: NodeKey, hashes: Vec<String>, local: &mut LocalNode) {
        let id = MessageId(local.rng.random());
        let revocations = hashes
            .iter()
            .filter_map(|hash| {
                let change = self.by_hash.get(hash)?.change.clone();
                let hash = hash.clone();
                Some(Revocation { hash, change })
            })
            .collect();
        if self.sent_order.len() >= MAX_UNACKNOWLEDGED
            && let Some(oldest) = self.sent_order.pop_front()
        {
            self.sent.remove(&oldest);
        }
        self.sent_order.push_back(id);
        self.sent.insert(id, (node, hashes));
        local.send(node, Frame::Revocations { id, revocations });
    }

    fn send_pending_acks(&mut self, local: &mut LocalNode) {
        let due = self
            .pending_acks
            .extract_if(.., |(_, _, open)| open.is_empty());
        for (node, id, _) in due {
            local.send(node, Frame::Received(id));
        }
    }
}
