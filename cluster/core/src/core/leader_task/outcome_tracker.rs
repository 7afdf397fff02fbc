//! Outcomes of leader tasks, and the fencing terms that decide which one is valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::message::Outcome;
use crate::origin::NodeKey;

/// The most results of leader tasks that are kept. There is one per task and scope (the cluster or a region).
pub(crate) const MAX_OUTCOMES: usize = 256;

/// The shortest interval between two reads of a task's term from the store, unless an outcome has a newer
/// term.
pub(crate) const ASK_EVERY: Duration = Duration::from_secs(5);

/// The name of a task, and its scope: `cluster` or a region.
pub(crate) type Key = (String, String);

/// The newest result of each leader task, and the fencing terms that the store has granted for the tasks.
#[derive(Debug, Default)]
pub(crate) struct OutcomeTracker {
    pub(super) newest: BTreeMap<Key, Outcome>,
    /// For each task, the last term that the store is known to have granted.
    pub(super) rows: BTreeMap<Key, u64>,
    /// Task results that wait for the store to confirm their fencing term, each with its time of arrival.
    pub(super) waiting: BTreeMap<(Key, NodeKey), (Outcome, Duration)>,
    /// Outcomes that were accepted while the store was unreachable.
    pub(super) unverified: BTreeSet<Key>,
    /// When each task's term was last requested from the store, and whether the store has replied.
    pub(super) asked: BTreeMap<Key, (Duration, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutcomeStatus {
    New,
    Known,
    /// The outcome was dropped: its term is smaller than the known one, or there are too many outcomes.
    Stale,
}

impl OutcomeTracker {
    pub(crate) fn is_full(&self) -> bool {
        self.newest.len() >= MAX_OUTCOMES
    }

    pub(crate) fn newest(&self, task: &str, scope: &str) -> Option<&Outcome> {
        self.newest.get(&(task.to_owned(), scope.to_owned()))
    }

    /// Keeps an outcome unless a newer one is known.
    pub(crate) fn keep(&mut self, outcome: &Outcome) -> OutcomeStatus {
        let key = key_of(outcome);
        match self.newest.get(&key) {
            Some(known) if known.term > outcome.term => OutcomeStatus::Stale,
            Some(known) if (known.term, known.at) >= (outcome.term, outcome.at) => {
                OutcomeStatus::Known
            }
            None if self.newest.len() >= MAX_OUTCOMES => {
                tracing::warn!(term = outcome.term, "task outcome dropped: too many tasks");
                OutcomeStatus::Stale
            }
            _ => {
                self.newest.insert(key, outcome.clone());
                OutcomeStatus::New
            }
        }
    }

    /// Returns true if the store is known to have granted the outcome's term.
    pub(crate) fn is_term_granted(&self, outcome: &Outcome) -> bool {
        // Idempotent tasks may run without a term; their outcomes then have term 0.
        let row = self.rows.get(&key_of(outcome)).copied().unwrap_or(0);
        outcome.term <= row
    }

    /// Returns true if the kept outcome has a larger term. That term may be unverified.
    pub(crate) fn has_larger_term(&self, outcome: &Outcome) -> bool {
        let known = self.newest.get(&key_of(outcome));
        known.is_some_and(|known| known.term > outcome.term)
    }

    pub(crate) fn may_ask(&self, key: &Key, now: Duration) -> bool {
        let asked = self.asked.get(key);
        asked.is_none_or(|(at, answered)| *answered && now.saturating_sub(*at) >= ASK_EVERY)
    }

    /// Removes the outcomes that wait for a check of `key`. The flag is true for those that arrived
    /// before the request was sent.
    pub(crate) fn take_waiting(&mut self, key: &Key) -> Vec<(NodeKey, Outcome, bool)> {
        let asked = self.asked.get_mut(key).map(|(at, answered)| {
            *answered = true;
            *at
        });
        let of = |(other, _): &(Key, NodeKey), _: &mut (Outcome, Duration)| other == key;
        let taken = self.waiting.extract_if(.., of);
        taken
            .map(|((_, from), (outcome, at))| (from, outcome, Some(at) <= asked))
            .collect()
    }
}

pub(crate) fn key_of(outcome: &Outcome) -> Key {
    (outcome.task.clone(), outcome.scope.clone())
}
