//! Distributes the outcomes of leader tasks and verifies the terms that they carry.
//!
//! Of two outcomes of a task the one with the larger term wins, and only the store grants terms. An
//! outcome with a larger term than any known is therefore checked with the store first. While the
//! store is unreachable, such an outcome is accepted and checked later: if the store never granted
//! its term, it is dropped and the outcome in the store applies. No member can stop a task with a
//! false term.
//!
//! The number of outcomes is bounded. An outcome that cannot be checked now is sent again with the
//! next link.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::leader_task::outcome_tracker::{
    ASK_EVERY, Key, MAX_OUTCOMES, OutcomeStatus, key_of,
};
use crate::core::{ClusterEvent, LeaderTasks, LocalNode, Now, StoreRequest};
use crate::message::{Frame, OUTCOME_BYTES, Outcome};
use crate::origin::NodeKey;

const NAME_BYTES: usize = 128;

/// Most outcomes that wait for a check: one per sender, task and scope.
const MAX_UNCHECKED_OUTCOMES: usize = 64;

impl LeaderTasks {
    /// Handles an outcome from a peer.
    pub(in crate::core) fn on_outcome(
        &mut self,
        from: NodeKey,
        outcome: Outcome,
        now: Now,
        local: &mut LocalNode,
    ) {
        if !is_valid(&outcome) {
            outcome_refused(
                &outcome,
                "it is too large or does not match its hash",
                local,
            );
            return;
        }
        let outcomes = &mut self.outcomes;
        let less = outcomes.has_larger_term(&outcome);
        local.figures.outcomes_stale += u64::from(less);
        if !less && outcomes.is_term_granted(&outcome) {
            self.accept_outcome(&outcome, local);
            return;
        }
        let key = key_of(&outcome);
        let place = (key.clone(), from);
        let has_room = outcomes.waiting.len() < MAX_UNCHECKED_OUTCOMES;
        if has_room || outcomes.waiting.contains_key(&place) {
            outcomes.waiting.insert(place, (outcome, now.mono));
        }
        let answered = |(_, answered): &(Duration, bool)| *answered;
        if !less && outcomes.asked.get(&key).is_none_or(answered)
            || outcomes.may_ask(&key, now.mono)
        {
            self.read_granted_term(key, now, local);
        }
    }

    /// Handles outcomes from the store, which has granted all of their terms.
    pub(in crate::core) fn outcomes_loaded(
        &mut self,
        outcomes: Vec<Outcome>,
        local: &mut LocalNode,
    ) {
        for outcome in outcomes.iter().filter(|outcome| is_valid(outcome)) {
            let row = self.outcomes.rows.entry(key_of(outcome)).or_default();
            *row = outcome.term.max(*row);
            self.accept_outcome(outcome, local);
        }
    }

    /// Checks outcomes that were accepted while the store was unreachable, and those that arrived
    /// too soon after the last check.
    pub(in crate::core) fn verify_outcomes(&mut self, now: Now, local: &mut LocalNode) {
        let outcomes = &self.outcomes;
        let waiting = outcomes.waiting.keys().map(|(key, _)| key);
        let due: BTreeSet<Key> = waiting
            .chain(&outcomes.unverified)
            .filter(|key| outcomes.may_ask(key, now.mono))
            .cloned()
            .collect();
        for key in due {
            self.read_granted_term(key, now, local);
        }
    }

    fn read_granted_term(&mut self, key: Key, now: Now, local: &mut LocalNode) {
        let (task, scope) = key.clone();
        let asked = &mut self.outcomes.asked;
        if asked.len() >= MAX_OUTCOMES * 2 {
            asked.retain(|_, (at, _)| now.mono.saturating_sub(*at) < ASK_EVERY);
        }
        asked.insert(key, (now.mono, false));
        local.request_store(StoreRequest::ReadTerm { scope, task });
    }

    /// Handles the last term that the store granted for a task.
    pub(in crate::core) fn term_read(
        &mut self,
        scope: String,
        task: String,
        result: Result<Option<u64>, ()>,
        now: Now,
        local: &mut LocalNode,
    ) {
        let key = (task, scope);
        let pending = self.outcomes.take_waiting(&key);
        if let Ok(row) = result {
            self.set_granted_term(&key, row.unwrap_or(0), local);
        }
        for (from, outcome, before) in pending {
            if result.is_err() {
                if self.accept_outcome(&outcome, local) {
                    self.outcomes.unverified.insert(key.clone());
                }
            } else if self.outcomes.is_term_granted(&outcome) {
                self.accept_outcome(&outcome, local);
            } else if before {
                outcome_refused(&outcome, "the store never granted its term", local);
            } else {
                // Its term may have been granted since the request.
                let waiting = &mut self.outcomes.waiting;
                waiting.insert((key.clone(), from), (outcome, now.mono));
                self.read_granted_term(key.clone(), now, local);
            }
        }
    }

    /// Records the last granted term of a task, and drops an outcome with a larger one.
    pub(in crate::core) fn set_granted_term(&mut self, key: &Key, row: u64, local: &mut LocalNode) {
        let outcomes = &mut self.outcomes;
        outcomes.unverified.remove(key);
        if outcomes.rows.len() < MAX_OUTCOMES || outcomes.rows.contains_key(key) {
            outcomes.rows.insert(key.clone(), row);
        }
        let known = outcomes.newest.get(key);
        if known.is_some_and(|known| known.term > row)
            && let Some(lie) = outcomes.newest.remove(key)
        {
            outcome_refused(&lie, "the store never granted its term", local);
            local.request_store(StoreRequest::LoadOutcomes);
        }
    }

    /// Keeps an outcome if it is the newest one, and emits an event. Returns true if it did.
    fn accept_outcome(&mut self, outcome: &Outcome, local: &mut LocalNode) -> bool {
        let news = self.outcomes.keep(outcome) == OutcomeStatus::New;
        if news {
            local.emit(ClusterEvent::Outcome(outcome.clone()));
        }
        news
    }

    pub(in crate::core) fn send_outcomes(&self, node: NodeKey, local: &mut LocalNode) {
        let outcomes: Vec<Outcome> = self.outcomes.newest.values().cloned().collect();
        for outcome in outcomes {
            local.send(node, Frame::Outcome(outcome));
        }
    }
}

fn outcome_refused(outcome: &Outcome, why: &'static str, local: &mut LocalNode) {
    local.figures.outcomes_refused += 1;
    let task: String = outcome.task.chars().take(NAME_BYTES).collect();
    tracing::warn!(task, term = outcome.term, why, "task outcome rejected");
}

fn is_valid(outcome: &Outcome) -> bool {
    let names = outcome.task.len() <= NAME_BYTES && outcome.scope.len() <= NAME_BYTES;
    names && outcome.body.len() <= OUTCOME_BYTES && outcome.hash == Outcome::hash_of(&outcome.body)
}
