//! What nodes that were removed may still use of strict limits, and the rights that return from them.
//!
//! A node that is cut off keeps its share of the current window. Of a long window it uses only what
//! it has announced to the store or to a majority. So the others can use the rest as soon as its
//! lease is over, if they are at least half of the nodes: one of them knows the announcement.
//!
//! Announcements of short windows may be on the node's disk only. So a node that was killed and has
//! lost its data folder forfeits all rights that it had to the current window. It records the limit
//! with which it returns, so that it forfeits no more if the limit is raised afterwards.

use std::collections::BTreeMap;

use policy::{Counter, Timestamp, unannounced_usage};

use super::cell_name::RightsCellKind;
use super::sum_of;
use super::term::{Term, latest_time};
use crate::cell::{Amounts, Slot};
use crate::core::limit_shares::{AssignedNode, LostFolder};
use crate::core::{Core, Now};
use crate::origin::NodeKey;

/// A node may make this many large requests before it announces them.
const LARGE_REQUESTS: u64 = 16;

/// A node that was removed without its knowledge.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostNode {
    /// Its share of the limit, as long as that is reserved for it.
    pub(super) share: u64,
    /// What it may have used beyond what is recorded.
    pub(super) unrecorded: u64,
}

impl Core {
    /// Returns the lost nodes that may still use the current window of a counter.
    pub(super) fn lost_nodes(
        &self,
        slot: Slot,
        counter: &Counter,
        limit: u64,
        now: Timestamp,
    ) -> BTreeMap<NodeKey, LostNode> {
        let Some(assignment) = &self.limit_shares.assignment else {
            return BTreeMap::new();
        };
        let id = counter.id();
        let mut lost = BTreeMap::new();
        for reserved in assignment.lost() {
            let Some(node) = reserved.keys.first().copied() else {
                continue;
            };
            if id.window_began(now).0 >= reserved.until_ms {
                continue;
            }
            let share = limit.div_ceil(reserved.nodes.max(1));
            let found = match id.is_long() && reserved.is_bounded {
                false => LostNode {
                    share,
                    unrecorded: 0,
                },
                true => {
                    let tracked = self.counter_sync.counter(slot);
                    let rights = tracked.and_then(|tracked| tracked.rights());
                    let request = rights.map_or(0, |rights| rights.largest_request());
                    let request = request.max(counter.largest_request());
                    let unannounced = unannounced_usage(id, limit, request)
                        .max(request.saturating_mul(LARGE_REQUESTS));
                    LostNode {
                        share: 0,
                        unrecorded: self.counter_sync.unrecorded_by(
                            slot,
                            node,
                            id,
                            unannounced.min(share),
                            now,
                        ),
                    }
                }
            };
            lost.insert(node, found);
        }
        lost
    }

    /// Returns what nodes may have used of a short window without a record, before they lost their
    /// data folders. The keys are those that they had then.
    pub(super) fn forfeited(
        &mut self,
        slot: Slot,
        counter: &Counter,
        (limit, term): (u64, Term),
        now: Now,
    ) -> BTreeMap<NodeKey, u64> {
        let id = counter.id();
        let mut folders = self.lost_folders(now);
        folders.retain(|folder| !id.is_long() && id.window_began(now.wall) < folder.until());
        if folders.is_empty() {
            return BTreeMap::new();
        }
        self.record_limit_at_loss(slot, counter, term, &folders, now);
        let at = latest_time(id, now.wall);
        let counts = |epoch| id.expires_at(epoch).is_none_or(|end| end > at);
        let usage = &self.counter_sync.usage_by_node(slot, counts, |_| true);
        let rights = self.counter_sync.rights(slot);
        let forfeited = folders.iter().filter_map(|folder| {
            let keys = &folder.keys;
            let limit = rights.limit_at_loss(keys).unwrap_or(limit);
            let share = limit.div_ceil(folder.nodes.max(1));
            let had = share.saturating_add(rights.transfers.held_by(keys, id, now.wall));
            let known =
                sum_of(usage, keys).saturating_add(rights.transfers.given_by(keys, id, now.wall));
            Some((*keys.first()?, had.saturating_sub(known)))
        });
        forfeited.collect()
    }

    /// Publishes the limit that the first request finds after this node has lost its folder. Other
    /// nodes may have had no request since the limit last changed.
    fn record_limit_at_loss(
        &mut self,
        slot: Slot,
        counter: &Counter,
        term: Term,
        folders: &[LostFolder],
        now: Now,
    ) {
        let Some((limit, _)) = counter.last_limit() else {
            return;
        };
        let own_keys = self.counter_sync.own_keys();
        for LostFolder { keys, .. } in folders {
            let rights = self.counter_sync.rights(slot);
            let lost = keys.first().filter(|key| own_keys.contains(key));
            if let Some(key) = lost.filter(|_| rights.limit_at_loss(keys).is_none()) {
                let used = limit.max(rights.largest_limit_of(keys));
                let amounts = |_| Amounts { used, held: 0 };
                self.publish_rights(
                    counter,
                    RightsCellKind::LimitAtLoss(*key),
                    term,
                    amounts,
                    now,
                );
            }
        }
    }

    /// Takes back what this node has given to lost nodes and they cannot use. `needed` is what each
    /// can use.
    pub(super) fn take_back_rights(
        &mut self,
        slot: Slot,
        counter: &Counter,
        term: Term,
        needed: &[(NodeKey, u64)],
        now: Now,
    ) {
        // Rights to a sliding window return with their term.
        let returns = counter.id().is_long() && !counter.id().slides();
        if !returns || !self.limit_shares.is_in_force() {
            return;
        }
        let me = self.config.me.node;
        for (lost, needed) in needed {
            let rights = self.counter_sync.rights(slot);
            let more = rights
                .transfers
                .to_take_back(term.index, me, *lost, *needed);
            if more > 0 {
                let add = |before: Amounts| Amounts {
                    used: before.used.saturating_add(more),
                    held: 0,
                };
                self.publish_rights(counter, RightsCellKind::TakenBack(*lost), term, add, now);
            }
        }
    }

    /// Returns the newest version of this node's cells that a majority of the nodes with a share has
    /// received.
    pub(super) fn version_of_majority(&self) -> u64 {
        let Some(assignment) = &self.limit_shares.assignment else {
            return self
                .received_version()
                .unwrap_or_else(|| self.durable_version());
        };
        let previous = assignment.previous.as_ref();
        let previous = previous.filter(|_| !self.limit_shares.is_in_force());
        let received = self.received_by_majority(&assignment.nodes);
        previous.map_or(received, |previous| {
            received.min(self.received_by_majority(&previous.nodes))
        })
    }

    fn received_by_majority(&self, nodes: &[AssignedNode]) -> u64 {
        let head = self.counter_sync.published_version();
        let mut received: Vec<u64> = nodes
            .iter()
            .map(|node| {
                let link = node.keys.first().and_then(|key| self.link(*key));
                match node.name == self.assigned_name() {
                    true => self.durable_version(),
                    false => link.map_or(0, |link| head.saturating_sub(link.sync.unacked(head))),
                }
            })
            .collect();
        received.sort_unstable_by(|left, right| right.cmp(left));
        received.get(nodes.len() / 2).copied().unwrap_or(u64::MAX)
    }
}
