//! Heartbeats: each node renews its row in the store and reads the rows of the other nodes.
//!
//! Gossip cannot distinguish a crashed node from a partitioned one, but heartbeats can. A process with a
//! fresh row may be serving, even if no node reaches it. A process is gone if its node has a row with a
//! larger boot number. Readers measure a row's age by the database's clock. The owner measures from when it
//! *requested* the last renewal, so it always considers its row stale before any reader does.
//!
//! For example, a node requests a renewal at 0 s, which the database writes at 1 s, and then loses the
//! database. The node considers its row stale at 13 s, and the other nodes do so at 16 s.
//!
//! A row that is not authenticated with the cluster secret is reported and ignored, unless gossip knows its
//! process, whose secret may have been rotated. Its only effect is that a node which started later and has
//! joined no peer does not become ready. While the store is unreachable, the rows that were last read remain
//! in effect.

pub(super) mod state;

use std::time::Duration;

use crate::core::heartbeats::state::{
    HEARTBEAT_INTERVAL, HEARTBEAT_STALE_AFTER, MAX_NON_MEMBERS, NonMember,
};
use crate::core::{HeartbeatTable, LocalNode, Now, StartupState, StoreRequest, Trust};
use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow};
use crate::membership::Member;
use crate::origin::{NodeKey, Origin};

impl HeartbeatTable {
    /// Renews this node's row and reads all rows. They are read even if all members are reachable, because
    /// nodes without a common seed can find each other only through the store.
    pub(super) fn refresh_heartbeats(
        &mut self,
        now: Duration,
        trust: &mut Trust,
        local: &mut LocalNode,
    ) {
        if now < self.next || self.asked.is_some() || self.reading {
            return;
        }
        trust.begin_read();
        self.last_read = now;
        self.next = now + HEARTBEAT_INTERVAL;
        self.asked = Some(now);
        self.reading = true;
        local.request_store(StoreRequest::RenewHeartbeat);
        local.request_store(StoreRequest::ReadHeartbeats);
    }

    /// Returns the rows that belong to this cluster's nodes, and logs the names in foreign rows.
    pub(super) fn authentic_rows(
        &mut self,
        rows: Vec<HeartbeatRow>,
        local: &LocalNode,
    ) -> Vec<HeartbeatRow> {
        let is_known = |row: &HeartbeatRow| {
            let member = local.membership.by_node(row.origin.node);
            row.origin.node == local.config.me.node
                || member.is_some_and(|member| member.identity.boot == row.origin.boot)
        };
        let (ours, foreign): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| row.is_authentic || is_known(row));
        let running = foreign.iter();
        let running = running
            .filter(|row| row.stale_for < HEARTBEAT_STALE_AFTER && row.name != DEPARTED_NAME);
        let is_older = |row: &HeartbeatRow| row.origin.boot < local.config.me.boot;
        self.has_older_foreign = running.clone().any(is_older);
        let unknown = running
            .map(|row| row.name.clone())
            .take(MAX_NON_MEMBERS)
            .collect();
        // Report a name only after two reads, because gossip may not know a process yet at the first.
        let before = std::mem::replace(&mut self.unknown, unknown);
        let names = &before & &self.unknown;
        if self.foreign != names {
            if !names.is_empty() {
                tracing::warn!(
                    nodes = Vec::from_iter(names.iter().map(String::as_str)).join(", "),
                    "nodes without the cluster secret or with another cluster.type use this \
                     database: correct them, or give them a database of their own"
                );
            }
            self.foreign = names;
        }
        ours
    }

    /// Returns true if nodes with another secret used the store first, and this node has joined no peer. If
    /// it served, each group of nodes would spend the whole of every eventual limit.
    pub(super) fn is_locked_out(&self, ready: &StartupState) -> bool {
        self.has_older_foreign && !ready.has_merged()
    }

    /// Updates which processes have a heartbeat row but are not members.
    pub(super) fn update_non_members(&mut self, now: Now, local: &LocalNode) {
        let mut non_members = std::mem::take(&mut self.non_members);
        for (node, non_member) in &mut non_members {
            let known = is_known(*node, non_member, local);
            non_member.since = if known {
                None
            } else {
                non_member.since.or(Some(now.mono))
            };
        }
        self.non_members = non_members;
    }

    /// Returns the processes that have a heartbeat row but are not members.
    pub(super) fn non_members(&self) -> impl Iterator<Item = (NodeKey, &NonMember)> {
        let non_members = self.non_members.iter();
        non_members
            .filter(|(_, non_member)| non_member.since.is_some())
            .map(|(node, non_member)| (*node, non_member))
    }

    /// Returns true if a process cannot be a member again: a later process of its node has replaced it, or it
    /// is not in the member list and its heartbeat is stale.
    pub(super) fn is_defunct(&self, origin: Origin, local: &LocalNode) -> bool {
        let me = local.config.me;
        let listed = local.membership.by_node(origin.node);
        let known = if origin.node == me.node {
            Some(me.boot)
        } else {
            listed.map(|member| member.identity.boot)
        };
        self.is_replaced(origin)
            || match known {
                Some(boot) => boot > origin.boot,
                None => self.was_old(origin),
            }
    }

    /// Returns true if an unreachable member is certainly no longer part of the cluster.
    pub(super) fn is_gone(&self, member: &Member, local: &LocalNode) -> bool {
        use crate::reachability::MemberState::{Down, Left};
        let identity = &member.identity;
        match member.state {
            Left => true,
            Down => {
                member.announced_drain
                    || self.is_replaced(member.origin())
                    || local.is_named_later(&identity.name, identity.boot)
            }
            _ => false,
        }
    }
}

/// Returns true if membership knows the state of this process, or if a later process has its key or name.
fn is_known(node: NodeKey, non_member: &NonMember, local: &LocalNode) -> bool {
    let member = local.membership.by_node(node);
    member.is_some_and(|member| member.is_live() || member.identity.boot >= non_member.boot)
        || local.is_named_later(&non_member.name, non_member.boot)
}
