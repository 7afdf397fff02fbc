//! What a node that starts has to know of its earlier runs before it uses its share.

use policy::Timestamp;

use super::{AssignedNode, LostFolder};
use crate::core::limit_rights::log_sync::FoundLog;
use crate::core::{Core, Now};
use crate::origin::{NodeKey, Origin};

/// The generation while nodes of versions without an assignment run. Those of assignments are larger.
const UNASSIGNED: u64 = 1;

impl Core {
    /// Returns true if this node knows all that its earlier runs announced, or if there were none.
    pub(in crate::core) fn knows_earlier_runs(&self) -> bool {
        self.has_heard_all() || !self.counter_sync.has_earlier_runs() || self.has_complete_log()
    }

    /// Returns true if all nodes with a share have sent this one what they know.
    pub(in crate::core) fn has_heard_all(&self) -> bool {
        self.limit_shares.heard_all.is_some()
    }

    /// Returns true if the disk has all that the earlier runs knew, and the shares were the same as
    /// then when this process got its lease.
    fn has_complete_log(&self) -> bool {
        let Some(leased) = self.limit_shares.first_leased else {
            return false;
        };
        match self.rights_log.found() {
            // Versions without the log neither announce nor give rights.
            FoundLog::Empty => leased == UNASSIGNED && !self.counter_sync.had_other_keys(),
            FoundLog::Incomplete => false,
            FoundLog::Complete { run, generation } => {
                generation == leased && Some(run) == self.counter_sync.last_earlier_run()
            }
        }
    }

    /// Returns the generation of the shares, if this node knows them.
    fn generation(&self) -> Option<u64> {
        match &self.limit_shares.assignment {
            Some(assignment) => Some(assignment.generation),
            None => self.limit_shares.had_old_nodes.then_some(UNASSIGNED),
        }
    }

    /// Returns the generation of the shares if this node uses its own.
    pub(in crate::core) fn generation_in_use(&self) -> Option<u64> {
        let shares = &self.limit_shares;
        let is_in_force = shares.in_force || shares.assignment.is_none();
        let is_used = is_in_force && shares.is_valid && shares.serves_without_knowing.is_none();
        self.generation().filter(|_| is_used)
    }

    /// Returns true if this node cannot learn that before the next assignment: the present one lists a
    /// live node under the key of a data folder that it has lost.
    pub(super) fn awaits_new_keys(&self) -> bool {
        let mut assigned = self.limit_shares.assignment.iter().flat_map(|it| &it.nodes);
        let has_new_key = |node: &AssignedNode| {
            let mut peers = self.live_peers().map(|peer| &peer.identity);
            peers.any(|peer| peer.name == node.name && !node.keys.contains(&peer.node))
        };
        !self.knows_earlier_runs() && assigned.any(has_new_key)
    }

    /// Keeps this node from using its share of windows that began before its start, until it knows
    /// what was used of them and has evaluated every counter since then.
    pub(super) fn learn_earlier_usage(&mut self, now: Timestamp) {
        if self.limit_shares.first_leased.is_none() && self.limit_shares.is_valid {
            self.limit_shares.first_leased = self.generation();
        }
        let knows = self.knows_earlier_runs();
        let shares = &mut self.limit_shares;
        if !self.ready.is_caught_up() {
            shares.serves_without_knowing = Some(now);
        } else if !knows {
            // The first cells of an earlier run may have come after this node was ready.
            shares.serves_without_knowing.get_or_insert(now);
            shares.learned_in = None;
        } else if shares.serves_without_knowing.is_some() {
            let rounds = self.limit_evaluator.rounds();
            match shares.learned_in {
                None => {
                    shares.learned_in = Some(rounds);
                    self.limit_evaluator.begin_round();
                }
                Some(since) if rounds > since => shares.serves_without_knowing = None,
                Some(_) => {}
            }
        }
        let since = shares.serves_without_knowing.unwrap_or_default();
        self.counter_sync.table().set_usage_known_since(since);
    }

    /// A node that starts again may rely on the confirmations that the store has by then: until it
    /// has heard all nodes, it uses its share only in windows that begin later. So a cluster can
    /// restart without one of its nodes.
    pub(super) fn note_earlier_confirmations(&mut self) {
        let shares = &mut self.limit_shares;
        if !shares.has_caught_up && self.counter_sync.has_earlier_runs() {
            shares.confirmed_before = self.counter_sync.confirmations().collect();
        }
        shares.has_caught_up |= self.ready.is_caught_up();
    }

    /// Counts what was used and given under the keys that the assignment has for this node's name.
    /// Neither the member list nor the heartbeats may have them any more.
    pub(super) fn adopt_earlier_keys(&mut self, now: Timestamp) {
        let assignment = self.limit_shares.assignment.iter();
        let mut nodes = assignment.flat_map(|assignment| &assignment.nodes);
        let Some(assigned) = nodes.find(|node| node.name == self.assigned_name()) else {
            return;
        };
        let boot = self.config.me.boot;
        let keys = assigned
            .keys
            .iter()
            .filter(|key| !self.is_key_of_other(**key));
        let runs: Vec<Origin> = keys.map(|&node| Origin { node, boot }).collect();
        self.counter_sync.add_predecessors(runs.into_iter(), now);
    }

    /// Returns true if the data folder with this key is in use under another name than this node's.
    pub(in crate::core) fn is_key_of_other(&self, key: NodeKey) -> bool {
        let is_other = |name: &String| name != self.assigned_name();
        let mut peers = self.live_peers().map(|peer| &peer.identity);
        let assignment = self.limit_shares.assignment.as_ref();
        let assigned = assignment.and_then(|assignment| assignment.by_key(key));
        key != self.config.me.node
            && (peers.any(|peer| peer.node == key && is_other(&peer.name))
                || assigned.is_some_and(|(_, node)| is_other(&node.name)))
    }

    /// What a node forfeits depends on the limit, which the others may learn only from a request.
    /// So no request is admitted before its counter was evaluated.
    pub(super) fn guard_forfeited_rights(&self, now: Now) {
        let folders = self.lost_folders(now);
        let until = folders.iter().map(LostFolder::until).max();
        let table = self.counter_sync.table();
        table.set_announce_first_until(until.unwrap_or_default());
    }

    /// Returns the data folders that were lost lately. That of this node is among them before the
    /// assignment has its new key.
    pub(in crate::core) fn lost_folders(&self, now: Now) -> Vec<LostFolder> {
        let Some(assignment) = &self.limit_shares.assignment else {
            return Vec::new();
        };
        let running = self.ready.runs_for(now.mono).as_millis();
        let running = u64::try_from(running).unwrap_or(u64::MAX);
        let started = Timestamp(now.wall.0.saturating_sub(running));
        let me = (self.assigned_name(), self.config.me.node);
        let may_be_killed = |key| self.counter_sync.may_be_killed(key);
        assignment.lost_folders_with([me], may_be_killed, self.limit_shares.in_force, started)
    }
}
