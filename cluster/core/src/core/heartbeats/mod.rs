//! Heartbeats: each node renews its row in the store and reads those of the others.
//!
//! A process whose row is younger than [`STALE`] may be serving, even if no node reaches it. A
//! process is gone if its node has a row with a larger boot. Readers measure the age by the
//! database's clock. The owner measures from when it *requested* the last renewal, which is never
//! later, and considers its row stale [`MARGIN`] earlier.
//!
//! A row that is not authenticated with the cluster secret is reported and otherwise ignored,
//! unless gossip knows its process: older builds do not authenticate their rows. It only keeps a
//! node from becoming ready that started later and has joined no other. While the store is
//! unreachable, the rows that were read last remain in effect.

pub(super) mod state;

use std::time::Duration;

use crate::core::heartbeats::state::{EVERY, MOST, NonMember, STALE};
use crate::core::{Core, Now, StoreRequest};
use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow};
use crate::origin::NodeKey;

impl Core {
    /// Renews this node's row and reads all others. They are read even if all members are
    /// reachable: nodes whose seed lists have no node in common find each other only here.
    pub(super) fn refresh_heartbeats(&mut self, now: Duration) {
        let beats = &mut self.heartbeats;
        if now < beats.next {
            return;
        }
        if beats.asked.is_some() || beats.reading {
            return;
        }
        beats.next = now + EVERY;
        beats.asked = Some(now);
        beats.reading = true;
        self.request_store(StoreRequest::RenewHeartbeat);
        self.request_store(StoreRequest::ReadHeartbeats);
    }

    /// Returns the rows of this cluster's nodes, and reports the others.
    pub(super) fn authentic_rows(&mut self, rows: Vec<HeartbeatRow>) -> Vec<HeartbeatRow> {
        let is_known = |row: &HeartbeatRow| {
            let member = self.membership.by_node(row.origin.node);
            row.origin.node == self.config.me.node
                || member.is_some_and(|member| member.identity.boot == row.origin.boot)
        };
        let (ours, foreign): (Vec<_>, Vec<_>) = rows
            .into_iter()
            .partition(|row| row.is_authentic || is_known(row));
        let running = foreign.iter();
        let running = running.filter(|row| row.stale_for < STALE && row.name != DEPARTED_NAME);
        let is_older = |row: &HeartbeatRow| row.origin.boot < self.config.me.boot;
        self.heartbeats.has_older_foreign = running.clone().any(is_older);
        let unknown = running.map(|row| row.name.clone()).take(MOST).collect();
        // Gossip may not know a process of an older build yet when its row is first read.
        let before = std::mem::replace(&mut self.heartbeats.unknown, unknown);
        let names = &before & &self.heartbeats.unknown;
        if self.heartbeats.foreign != names {
            if !names.is_empty() {
                tracing::warn!(
                    nodes = Vec::from_iter(names.iter().map(String::as_str)).join(", "),
                    "nodes without the cluster secret or with another cluster.type use this \
                     database: correct them, or give them a database of their own"
                );
            }
            self.heartbeats.foreign = names;
        }
        ours
    }

    /// Returns true if nodes with another secret used the store first, and this node has joined none. If
    /// it served, each side would spend the whole of every eventual limit.
    pub(super) fn is_locked_out(&self) -> bool {
        self.config.seeds_expected && self.heartbeats.has_older_foreign && !self.ready.has_merged()
    }

    /// Updates which processes with a row are no members.
    pub(super) fn update_non_members(&mut self, now: Now) {
        let mut non_members = std::mem::take(&mut self.heartbeats.non_members);
        for (node, non_member) in &mut non_members {
            let known = self.is_known(*node, non_member);
            non_member.since = match known {
                true => None,
                false => non_member.since.or(Some(now.mono)),
            };
        }
        self.heartbeats.non_members = non_members;
    }

    /// Returns the processes with a row that are no members.
    pub(super) fn non_members(&self) -> impl Iterator<Item = (NodeKey, &NonMember)> {
        let non_members = self.heartbeats.non_members.iter();
        non_members
            .filter(|(_, non_member)| non_member.since.is_some())
            .map(|(node, non_member)| (*node, non_member))
    }

    /// Returns true if membership knows the state of this process, or if a later one has its key or
    /// its name.
    fn is_known(&self, node: NodeKey, non_member: &NonMember) -> bool {
        let member = self.membership.by_node(node);
        member.is_some_and(|member| member.is_live() || member.identity.boot >= non_member.boot)
            || self.is_named_later(&non_member.name, non_member.boot)
    }
}
