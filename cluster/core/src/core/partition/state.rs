//! Which members are unreachable, and since when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::restart::QuotasAtStart;
use crate::origin::{NodeKey, Origin};

/// The reachability of the members.
#[derive(Debug, Default)]
pub(crate) struct PartitionState {
    /// All nodes at the last time when every member was reachable, this one included.
    pub(super) full_membership: BTreeSet<NodeKey>,
    /// Names of the missing members.
    pub(super) missing: BTreeMap<NodeKey, String>,
    /// Nodes that may be cut off: the missing ones, and silent ones that may soon be missing. Until
    /// they are heard, limits apply as `PartitionPolicy` says.
    pub(super) unreachable: BTreeSet<NodeKey>,
    /// The others may have declared this node dead.
    pub(super) isolated: bool,
    /// Unreachable processes that this node has declared dead.
    pub(super) declared_dead: BTreeSet<Origin>,
    /// How many of them have not been silent for `forget_after` yet, so that they may still serve.
    pub(super) recently_dead: u64,
    /// The longest silence of these.
    pub(super) dead_for: Duration,
    /// How often the set of unreachable nodes changed.
    pub(super) changes: u64,
    /// How often unreachable nodes were declared dead that may have served for a while longer.
    pub(super) deaths: u64,
    /// When the most silent live member was heard last.
    pub(super) heard: Duration,
    /// How long it took to detect the partition.
    pub(super) detection_delay: Duration,
    /// True once `at_start` was determined.
    pub(super) has_started: bool,
    /// `None` once this process has accounted for all nodes.
    pub(super) at_start: Option<QuotasAtStart>,
}

impl PartitionState {
    /// Returns true if this node has declared the process dead.
    pub(crate) fn is_dead(&self, origin: Origin) -> bool {
        self.declared_dead.contains(&origin)
    }

    /// Returns the names of the missing members.
    pub(crate) fn missing_names(&self) -> impl Iterator<Item = &String> {
        self.missing.values()
    }

    pub(crate) fn is_unreachable(&self, node: NodeKey) -> bool {
        self.unreachable.contains(&node)
    }

    /// Returns true if the others may have declared this node dead.
    pub(crate) fn is_isolated(&self) -> bool {
        self.isolated
    }

    #[cfg(test)]
    pub(crate) fn set_unreachable(&mut self, all: &[u128], unreachable: &[u128]) {
        self.full_membership = all.iter().copied().map(NodeKey).collect();
        self.unreachable = unreachable.iter().copied().map(NodeKey).collect();
    }

    /// Returns true if limits may be exceeded because nodes were or are unreachable.
    #[cfg(test)]
    pub(crate) fn affects_limits(&self, is_free: bool) -> bool {
        is_free && !self.unreachable.is_empty() || self.isolated || self.deaths > 0
    }

    pub(crate) fn detection_delay(&self) -> Duration {
        self.detection_delay
    }

    /// Returns how often unreachable nodes were declared dead that may have served for a while
    /// longer.
    pub(crate) fn deaths(&self) -> u64 {
        self.deaths
    }

    /// Returns true if nodes may be serving that this one does not hear.
    pub(crate) fn has_silent_nodes(&self) -> bool {
        !self.unreachable.is_empty() || self.recently_dead > 0
    }

    /// Returns true if no member is missing.
    pub(crate) fn all_reachable(&self) -> bool {
        self.missing.is_empty()
    }

    /// Returns the number of reachable nodes and of all nodes. If some nodes were never heard
    /// together with the others, the configuration may name even more.
    pub(crate) fn visible_and_total(
        &self,
        unreachable: &BTreeSet<NodeKey>,
        configured: u64,
    ) -> (u64, u64) {
        let outside = unreachable.difference(&self.full_membership).count();
        let visible = self.full_membership.difference(unreachable).count() as u64;
        let known = (self.full_membership.len() + outside) as u64;
        match outside {
            0 => (visible, known),
            // This node itself is always reachable.
            _ => (visible.max(1), known.max(configured).max(2)),
        }
    }

    /// Returns true if this side has at least half of all nodes, so that it may declare the others
    /// dead. A node that started while others were unreachable never heard all of them together: it
    /// counts the `heard`, this node included, instead.
    pub(crate) fn has_half(
        &self,
        unreachable: &BTreeSet<NodeKey>,
        heard: u64,
        configured: u64,
    ) -> bool {
        let (visible, nodes) = self.visible_and_total(unreachable, configured);
        let heard_nodes = (heard + unreachable.len() as u64).max(configured);
        visible * 2 >= nodes
            || !unreachable.is_subset(&self.full_membership) && heard * 2 >= heard_nodes
    }
}

/// The nodes that this node does not hear.
#[derive(Debug, Default)]
pub(crate) struct UnreachableNodes {
    /// Left, announced their shutdown, or were replaced.
    pub(super) gone: BTreeSet<Origin>,
    /// Other processes that are not live, with their name and the length of their silence.
    pub(super) lost: Vec<(Origin, String, Duration)>,
    /// Live members without a link.
    pub(super) unlinked: BTreeMap<NodeKey, String>,
    pub(super) quiet: BTreeSet<NodeKey>,
    /// When the most silent live member was heard last.
    pub(super) heard: Duration,
    /// How long a node that was never heard may have been running.
    pub(super) unnoticed: Duration,
}

impl UnreachableNodes {
    pub(crate) fn nodes(&self) -> BTreeSet<NodeKey> {
        let lost = self.lost.iter().map(|(origin, ..)| origin.node);
        let live = self.unlinked.keys().chain(&self.quiet).copied();
        lost.chain(live).collect()
    }
}
