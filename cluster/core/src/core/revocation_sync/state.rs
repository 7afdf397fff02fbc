//! Revocations, and which peers have them in force.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::entity::Change;
use crate::message::MessageId;
use crate::origin::NodeKey;
use crate::view::AppliedOn;

/// The most revocations that are kept in memory. Older ones are only in the store.
const MAX_REVOCATIONS: usize = 65_536;

/// Most revocations in the view, which shows on how many nodes each one is in force.
const MAX_SHOWN_REVOCATIONS: usize = 4_096;

/// The known revocations and their distribution.
#[derive(Debug, Default)]
pub(crate) struct RevocationSync {
    pub(super) by_hash: BTreeMap<String, KnownRevocation>,
    /// The revoked hashes, oldest first.
    pub(super) order: VecDeque<String>,
    /// The hashes of each message that is not acknowledged yet.
    pub(super) sent: BTreeMap<MessageId, (NodeKey, Vec<String>)>,
    pub(super) sent_order: VecDeque<MessageId>,
    /// Revocations that are still to be sent to new peers, because a link cannot queue all at once.
    pub(super) unsent: BTreeMap<NodeKey, Vec<String>>,
    /// Messages from peers that this node acknowledges once all their hashes are revoked here.
    pub(super) pending_acks: Vec<(NodeKey, MessageId, BTreeSet<String>)>,
}

#[derive(Debug)]
pub(crate) struct KnownRevocation {
    pub(super) change: Change,
    pub(super) in_force: bool,
    pub(super) persisted: bool,
    pub(super) on: BTreeSet<NodeKey>,
}

impl RevocationSync {
    /// Returns true if the next revocation would evict one that the store does not have yet.
    pub(crate) fn is_full(&self) -> bool {
        let oldest = self.order.front().and_then(|hash| self.by_hash.get(hash));
        self.order.len() >= MAX_REVOCATIONS && oldest.is_some_and(|oldest| !oldest.persisted)
    }

    /// Adds a revocation. Returns true if it was unknown.
    pub(crate) fn add(&mut self, hash: &str, change: &Change, in_force: bool) -> bool {
        if let Some(entry) = self.by_hash.get_mut(hash) {
            entry.in_force |= in_force;
            return false;
        }
        if self.order.len() >= MAX_REVOCATIONS
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_hash.remove(&oldest);
        }
        self.order.push_back(hash.to_owned());
        let entry = KnownRevocation {
            change: change.clone(),
            in_force,
            persisted: false,
            on: BTreeSet::new(),
        };
        self.by_hash.insert(hash.to_owned(), entry);
        true
    }

    pub(crate) fn is_in_force(&self, hash: &str) -> bool {
        self.by_hash.get(hash).is_none_or(|entry| entry.in_force)
    }

    /// Discards the pending messages of a node whose link has closed.
    pub(crate) fn unlinked(&mut self, node: NodeKey) {
        self.unsent.remove(&node);
        self.pending_acks.retain(|(to, ..)| *to != node);
        self.sent.retain(|_, (to, _)| *to != node);
        let sent = &self.sent;
        self.sent_order.retain(|id| sent.contains_key(id));
    }

    /// Returns on how many of the live nodes each of the newest revocations is in force.
    pub(crate) fn applied_counts(&self, live: &BTreeSet<NodeKey>) -> BTreeMap<String, AppliedOn> {
        let newest = self.order.iter().rev().take(MAX_SHOWN_REVOCATIONS);
        newest
            .filter_map(|hash| {
                let entry = self.by_hash.get(hash)?;
                let on = entry.on.intersection(live).count() + usize::from(entry.in_force);
                let of = live.len() + 1;
                Some((hash.clone(), AppliedOn { on, of }))
            })
            .collect()
    }
}
