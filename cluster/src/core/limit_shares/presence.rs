//! Decides whether a node with a share is still there, and when it is removed.

use std::collections::BTreeMap;
use std::time::Duration;

use policy::Timestamp;

use super::assignment::{AssignedNode, Assignment, Presence};
use super::{AWAITED, RETURNS_WITHIN, WITHOUT_STORE};
use crate::core::Core;
use crate::origin::{NodeKey, Origin};

/// How much longer than a lease the others wait.
const MARGIN: Duration = Duration::from_secs(30);

impl Core {
    /// Returns how long the others still wait for a node that is away before they remove it.
    pub(in crate::core) fn time_to_removal(&self, keys: &[NodeKey], now: Duration) -> Duration {
        let silent = now.saturating_sub(self.heard_at(keys).unwrap_or_default());
        (self.config.share_lease + self.removal_margin()).saturating_sub(silent)
    }

    fn removal_margin(&self) -> Duration {
        MARGIN.min(self.config.share_lease)
    }

    pub(super) fn presence(
        &self,
        node: &AssignedNode,
        live: &BTreeMap<String, NodeKey>,
        now: Duration,
    ) -> Presence {
        if live.contains_key(&node.name) {
            return Presence::Live;
        }
        // Its data folder runs under the name of another listed node, so its process has ended and has lost nothing.
        if live.values().any(|key| node.keys.first() == Some(key)) {
            return Presence::Departed;
        }
        let Some((_, departed)) = self.newest_heartbeat(node, now) else {
            return Presence::Unreachable;
        };
        if !departed {
            return match self.is_expired(node, now) {
                true => Presence::Expired,
                false => Presence::Unreachable,
            };
        }
        // A new node, which may be the replacement, has no share until the others are removed.
        let (assignment, in_force) = (&self.limit_shares.assignment, self.limit_shares.in_force);
        let is_new = |name: &String| assignment.iter().any(|it| it.is_newcomer(name, in_force));
        let may_wait = !live.keys().any(is_new);
        // Nodes that are away are removed together. One that is still awaited could not confirm the
        // change, and until then no node would have the share of this one, not even itself.
        let is_awaited = |other: &AssignedNode| match self.newest_heartbeat(other, now) {
            Some((age, true)) => may_wait && age < RETURNS_WITHIN,
            Some(_) => !self.is_expired(other, now),
            None => false,
        };
        let others = assignment.iter().flat_map(|assignment| &assignment.nodes);
        let (running, away): (Vec<_>, Vec<_>) = others.partition(|it| live.contains_key(&it.name));
        // Without any node that could return the rights, there is nothing to wait for.
        match !running.is_empty() && away.into_iter().any(is_awaited) {
            true => Presence::Unreachable,
            false => Presence::Departed,
        }
    }

    /// Returns true if all nodes run and none has just started. A node that starts needs the assignment
    /// of its last run to do without unreachable nodes, and works under its former name meanwhile.
    pub(super) fn may_store_names(&self, next: &Assignment, now: Timestamp) -> bool {
        let peers = self.live_peers().map(|peer| peer.identity.origin());
        let running: Vec<Origin> = peers.chain([self.config.me]).collect();
        next.nodes.iter().all(|node| {
            let process = running
                .iter()
                .find(|it| node.keys.first() == Some(&it.node));
            process.is_some_and(|it| now.since(Timestamp(it.boot)) >= AWAITED)
        })
    }

    /// Returns the age of a node's last heartbeat, and true if it has shut down then.
    fn newest_heartbeat(&self, node: &AssignedNode, now: Duration) -> Option<(Duration, bool)> {
        let keys = node.keys.iter();
        keys.filter_map(|key| self.heartbeats.age(*key, now)).min()
    }

    /// Returns true if the lease of a node has certainly ended.
    fn is_expired(&self, node: &AssignedNode, now: Duration) -> bool {
        let lease = match self.is_assigned() {
            true => self.config.share_lease,
            // The node may hear others that this one does not know.
            false => self.config.share_lease * WITHOUT_STORE,
        } + self.removal_margin();
        let silent = now.saturating_sub(self.heard_at(&node.keys).unwrap_or_default());
        let heartbeat = self.newest_heartbeat(node, now);
        heartbeat.is_some_and(|(age, _)| age >= lease) && silent >= lease
    }
}
