//! Runs periodic tasks on one node of the cluster or of each region.
//!
//! Nodes elect a leader from their member lists, and two nodes may disagree. So the leader must also take a
//! lease from the store, whose fencing term grows with each new holder. An outcome carries its term, and one
//! with a smaller term than the known one is dropped. An idempotent task also runs without a lease if the
//! store stays unreachable.
//!
//! For example, A holds term 4 and stalls for 30 s. Its lease ends after 20 s, and B takes term 5 and runs
//! the task. When A continues and reports an outcome with term 4, that outcome is dropped.

pub(super) mod outcome_tracker;
mod outcomes;
pub(super) mod state;

use std::time::Duration;

use crate::config::TaskScope;
use crate::core::leader_task::outcome_tracker::OutcomeStatus;
use crate::core::leader_task::state::{CLUSTER_SCOPE, LeaderTask, SEAL_EVERY, SEAL_TASK};
use crate::core::{
    ClusterEvent, HeartbeatTable, LeaderTasks, LocalNode, Now, StartupState, StoreRequest,
};
use crate::leader_election::{LeaderCandidate, elect_leaders};
use crate::message::{Frame, OUTCOME_BYTES, Outcome};
use crate::reachability::MemberState;

/// How long the lease of a leader task lasts, by the store's clock.
const TERM_DURATION: Duration = Duration::from_secs(20);

/// How long before its lease ends a leader stops using the term.
const TERM_MARGIN: Duration = Duration::from_secs(2);

/// How often a leader renews the lease of a task.
const TERM_RENEW_INTERVAL: Duration = Duration::from_secs(7);

/// After this time without the store, an idempotent task runs without a term.
const WITHOUT_STORE: Duration = Duration::from_secs(60);

/// The delay before a failed task runs again.
const AFTER_FAILURE: Duration = Duration::from_secs(60);

impl LeaderTasks {
    /// Updates the leaders, renews terms, and starts the tasks that are due.
    pub(super) fn run_leader_tasks(
        &mut self,
        now: Now,
        ready: &StartupState,
        heartbeats: &HeartbeatTable,
        local: &mut LocalNode,
    ) {
        // Notify the peers when this node loses or regains the store, which it needs to renew terms.
        let away = has_lost_store(now.mono, ready, heartbeats);
        if std::mem::replace(&mut self.store_away, away) != away {
            local.members_changed = true;
            local.send_all(&Frame::StoreAway { away }, None);
        }
        let changed = std::mem::take(&mut local.members_changed);
        if changed || now.mono >= self.leaders.due() {
            self.evaluate_leaders(now, ready, local);
        }
        for at in 0..self.list.len() {
            let leads = self.leads(&self.list[at], local) && ready.is_caught_up();
            if leads {
                self.renew_term(at, now, local);
                self.start_task(at, now, local);
            } else {
                self.release_term(at, local);
            }
        }
    }

    pub(super) fn has_too_many_outcomes(&self) -> bool {
        self.outcomes.is_full()
    }

    fn evaluate_leaders(&mut self, now: Now, ready: &StartupState, local: &LocalNode) {
        let me = LeaderCandidate {
            name: &local.config.name,
            region: &local.config.region,
            eligible: !local.draining
                && ready.is_caught_up()
                && local.name_taken.is_none()
                && local
                    .membership
                    .duplicate_identity()
                    .is_none_or(|duplicate| !duplicate.is_first),
        };
        let others = local.live_peers().map(|member| {
            let peer = local.peers.get(&member.identity.node);
            let candidate = LeaderCandidate {
                name: &member.identity.name,
                region: &member.identity.region,
                eligible: member.state == MemberState::Up && !member.announced_drain,
            };
            (candidate, peer.is_some_and(|peer| peer.has_lost_store()))
        });
        let mut all: Vec<_> = others.chain([(me, self.store_away)]).collect();
        // If no candidate reaches the store, all remain eligible, for tasks that need no term.
        if all.iter().any(|(one, away)| one.eligible && !away) {
            for (one, away) in &mut all {
                one.eligible &= !*away;
            }
        }
        let seen = elect_leaders(all.into_iter().map(|(one, _)| one));
        if self.leaders.evaluate(seen, now.mono) {
            let leaders = self.leaders.current();
            tracing::info!(cluster = leaders.cluster.as_deref(), "leaders changed");
        }
    }

    fn leads(&self, leader_task: &LeaderTask, local: &LocalNode) -> bool {
        let leaders = self.leaders.current();
        let leader = match leader_task.task.scope {
            TaskScope::Cluster => leaders.cluster.as_ref(),
            TaskScope::Region => leaders.by_region.get(&leader_task.scope),
        };
        // A draining node stays the elected leader for a moment, but must not take terms again.
        leader == Some(&local.config.name) && !local.draining
    }

    fn renew_term(&mut self, at: usize, now: Now, local: &mut LocalNode) {
        let leader_task = &mut self.list[at];
        if now.mono >= leader_task.next_ask && leader_task.asked.is_none() {
            leader_task.asked = Some(now.mono);
            leader_task.next_ask = now.mono + TERM_RENEW_INTERVAL;
            let (scope, task) = (leader_task.scope.clone(), leader_task.task.name.clone());
            local.request_store(StoreRequest::TakeTerm { scope, task });
        }
    }

    fn release_term(&mut self, at: usize, local: &mut LocalNode) {
        let leader_task = &mut self.list[at];
        leader_task.store_away = None;
        leader_task.running = None;
        // If this node becomes the leader again, it requests a new term at once.
        leader_task.next_ask = Duration::ZERO;
        if let Some((term, _)) = leader_task.held.take() {
            let (scope, task) = (leader_task.scope.clone(), leader_task.task.name.clone());
            local.request_store(StoreRequest::ReleaseTerm { scope, task, term });
        }
    }

    pub(super) fn term_answered(
        &mut self,
        scope: &str,
        task: &str,
        result: Result<Option<u64>, ()>,
        now: Now,
        local: &mut LocalNode,
    ) {
        let Some(at) = self
            .list
            .iter()
            .position(|leader_task| leader_task.task.name == task && leader_task.scope == scope)
        else {
            return;
        };
        let leads = self.leads(&self.list[at], local);
        let leader_task = &mut self.list[at];
        // The lease began between the request and the reply, so count its duration from the request.
        let asked = leader_task.asked.take().unwrap_or(now.mono);
        match result {
            Ok(Some(term)) => {
                leader_task.held = Some((term, asked + (TERM_DURATION - TERM_MARGIN)));
                leader_task.store_away = None;
                self.set_granted_term(&(task.to_owned(), scope.to_owned()), term, local);
            }
            Ok(None) => {
                leader_task.held = None;
                leader_task.store_away = None;
            }
            Err(()) => {
                leader_task.store_away.get_or_insert(now.mono);
                leader_task.next_ask = now.mono + Duration::from_secs(1);
            }
        }
        if !leads {
            self.release_term(at, local);
        }
    }

    fn start_task(&mut self, at: usize, now: Now, local: &mut LocalNode) {
        let leader_task = &self.list[at];
        if now.mono < leader_task.next_run || leader_task.runs(now.mono) {
            return;
        }
        let key = (leader_task.task.name.clone(), leader_task.scope.clone());
        let known = self.outcomes.newest(&key.0, &key.1);
        // Skip the task if the previous leader ran it less than one interval ago.
        let every = u64::try_from(leader_task.task.every.as_millis()).unwrap_or(u64::MAX);
        // An outcome more than one interval in the future comes from a wrong clock, and does not delay the
        // task.
        if known.is_some_and(|known| now.wall.0.abs_diff(known.at.0) < every) {
            return;
        }
        let without_store = leader_task.task.idempotent
            && leader_task
                .store_away
                .is_some_and(|since| now.mono.saturating_sub(since) >= WITHOUT_STORE);
        let term = match leader_task.term(now.mono) {
            Some(term) => term,
            None if without_store => known.map_or(0, |known| known.term),
            None => return,
        };
        let leader_task = &mut self.list[at];
        leader_task.running = Some((term, now.mono));
        let (task, scope) = key;
        if task == SEAL_TASK {
            local.request_store(StoreRequest::SealWindows { term });
        } else {
            local.emit(ClusterEvent::RunTask { task, scope, term });
        }
    }

    pub(super) fn windows_sealed(&mut self, term: u64, ok: bool, now: Now) {
        if let Some(leader_task) = self.find(SEAL_TASK, CLUSTER_SCOPE)
            && leader_task
                .running
                .is_some_and(|(running, _)| running == term)
        {
            leader_task.running = None;
            let next_run = now.mono + if ok { SEAL_EVERY } else { TERM_RENEW_INTERVAL };
            leader_task.next_run = next_run.max(leader_task.next_run);
        }
    }

    /// Handles the outcome of a task that this node ran.
    pub(super) fn task_done(&mut self, outcome: Outcome, now: Now, local: &mut LocalNode) {
        let Some(leader_task) = self.find(&outcome.task, &outcome.scope) else {
            return;
        };
        if leader_task
            .running
            .is_none_or(|(term, _)| term != outcome.term)
        {
            tracing::warn!(
                task = outcome.task,
                term = outcome.term,
                "task outcome dropped: this node no longer runs the task"
            );
            return;
        }
        leader_task.running = None;
        leader_task.next_run = now.mono + leader_task.task.every;
        let holds = leader_task.term(now.mono) == Some(outcome.term);
        if outcome.body.len() > OUTCOME_BYTES {
            tracing::error!(
                task = outcome.task,
                bytes = outcome.body.len(),
                "task outcome dropped: too large to send to other nodes"
            );
            return;
        }
        if !holds && !leader_task.task.idempotent {
            tracing::warn!(
                task = outcome.task,
                term = outcome.term,
                "task outcome dropped: the term expired before the task ended"
            );
            return;
        }
        if self.outcomes.keep(&outcome) == OutcomeStatus::New {
            local.send_all(&Frame::Outcome(outcome.clone()), None);
        }
        local.request_store(StoreRequest::SaveOutcome(outcome));
    }

    pub(super) fn task_failed(&mut self, task: &str, term: u64, now: Now) {
        let failed = |leader_task: &&mut LeaderTask| {
            leader_task.task.name == task
                && leader_task
                    .running
                    .is_some_and(|(running, _)| running == term)
        };
        if let Some(leader_task) = self.list.iter_mut().find(failed) {
            leader_task.running = None;
            leader_task.next_run = now.mono + AFTER_FAILURE.min(leader_task.task.every);
        }
    }

    pub(super) fn outcome_saved(
        &mut self,
        task: &str,
        scope: &str,
        term: u64,
        result: Result<bool, ()>,
    ) {
        if result == Ok(false)
            && let Some(leader_task) = self.find(task, scope)
        {
            tracing::warn!(
                task,
                term,
                "task outcome not stored: the term has passed, and another node may lead the task"
            );
            leader_task.held = None;
        }
    }

    /// Gives up the leases of all leader tasks, because this node is about to leave.
    pub(super) fn release_terms(&mut self, local: &mut LocalNode) {
        for at in 0..self.list.len() {
            self.release_term(at, local);
        }
    }
}

/// Returns true if this node's heartbeat was not renewed for longer than a term lasts.
fn has_lost_store(now: Duration, ready: &StartupState, heartbeats: &HeartbeatTable) -> bool {
    let passed = match heartbeats.renewed() {
        Some(at) => now.saturating_sub(at),
        None => ready.runs_for(now),
    };
    passed >= TERM_DURATION
}
