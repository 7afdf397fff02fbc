//! Repairs the assignment in a store that was restored from an older backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use policy::Timestamp;

use super::Assignment;
use crate::core::leader_task::outcome_tracker::OutcomeStatus;
use crate::core::leader_task::state::{CLUSTER, SHARES};
use crate::core::{Core, Now};
use crate::message::{Frame, Outcome};
use crate::origin::NodeKey;

/// An assignment, as a node keeps it in its data folder.
#[derive(Clone, Debug)]
pub(crate) struct AssignmentCopy {
    pub(crate) term: u64,
    pub(crate) at: Timestamp,
    pub(crate) body: Arc<[u8]>,
}

// === impl AssignmentCopy ===

impl AssignmentCopy {
    pub(super) fn of(outcome: &Outcome) -> Self {
        Self {
            term: outcome.term,
            at: outcome.at,
            body: Arc::clone(&outcome.body),
        }
    }

    /// Returns false if the data folder may come from another cluster than `stored`.
    fn follows(&self, stored: Option<&Outcome>) -> bool {
        let own = keys_in(&self.body);
        let follows =
            |stored: &Outcome| stored.at < self.at && !own.is_disjoint(&keys_in(&stored.body));
        !own.is_empty() && stored.is_none_or(follows)
    }
}

fn keys_in(body: &[u8]) -> BTreeSet<NodeKey> {
    let assignment: Assignment = serde_json::from_slice(body).unwrap_or_default();
    assignment
        .nodes
        .into_iter()
        .flat_map(|node| node.keys)
        .collect()
}

// === impl Core ===

impl Core {
    /// Sets the copy of an earlier process. It is not used before the store has responded, which may
    /// have a later assignment.
    pub(crate) fn restore_assignment(&mut self, copy: Option<AssignmentCopy>) {
        self.limit_shares.copy = copy;
    }

    /// Notes which assignment the store has, and prefers this node's copy if that is later.
    pub(in crate::core) fn compare_assignments(&mut self, outcomes: &[Outcome]) {
        let stored = outcomes.iter().find(|outcome| outcome.task == SHARES);
        self.limit_shares.stored = stored.map(|outcome| outcome.at);
        let Some(copy) = self
            .limit_shares
            .copy
            .take()
            .filter(|it| it.follows(stored))
        else {
            return;
        };
        let outcome = Outcome {
            task: SHARES.to_owned(),
            scope: CLUSTER.to_owned(),
            term: copy.term,
            hash: Outcome::hash_of(&copy.body),
            at: copy.at,
            body: copy.body,
        };
        if self.leader_tasks.outcomes.keep(&outcome) == OutcomeStatus::New {
            self.send_all(&Frame::Outcome(outcome), None);
        }
    }

    /// Stores the `known` assignment if the store lacks it. If nodes have confirmed a later one that is
    /// lost, it gets a new `generation`, because these nodes use no earlier one.
    pub(super) fn repair_assignment(
        &mut self,
        mut known: Assignment,
        generation: u64,
        term: u64,
        now: Now,
    ) {
        if self.limit_shares.assignment.is_none() {
            return;
        }
        if self.newest_confirmed() > known.generation {
            known.generation = generation;
            tracing::warn!(
                "the newest list of nodes for strict limits is lost: an earlier one applies"
            );
        } else if self.limit_shares.stored < self.limit_shares.from {
            tracing::info!(
                "the store lacks the list of nodes for strict limits: it is written again"
            );
        } else {
            return;
        }
        self.store_assignment(&known, term, now);
    }
}
