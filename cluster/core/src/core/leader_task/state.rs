//! The tasks of a leader: which this node runs, and under which lease.

use std::time::Duration;

use crate::config::{Task, TaskScope};
use crate::core::leader_task::outcome_tracker::OutcomeTracker;
use crate::leader_election::LeaderElection;

/// A task without an outcome after this time is started again.
const TASK_TIMEOUT: Duration = Duration::from_secs(300);

/// The scope of tasks that run once for the whole cluster.
pub(crate) const CLUSTER_SCOPE: &str = "cluster";

/// The task that seals the totals of past periods. This crate runs it itself.
pub(crate) const SEAL_TASK: &str = "seal";

pub(crate) const SEAL_EVERY: Duration = Duration::from_secs(60);

/// How long no period is sealed after the time has jumped ahead.
const SEAL_AFTER_LEAP: Duration = Duration::from_secs(24 * 3_600);

/// The state of one task on this node.
#[derive(Debug)]
pub(crate) struct LeaderTask {
    pub(super) task: Task,
    pub(super) scope: String,
    pub(super) next_ask: Duration,
    pub(super) asked: Option<Duration>,
    /// The term that this node holds, and until when.
    pub(super) held: Option<(u64, Duration)>,
    /// Since when the store has not responded.
    pub(super) store_away: Option<Duration>,
    pub(super) next_run: Duration,
    pub(super) running: Option<(u64, Duration)>,
}

/// All tasks, and their outcomes on any node.
#[derive(Debug)]
pub(crate) struct LeaderTasks {
    pub(crate) leaders: LeaderElection,
    pub(super) list: Vec<LeaderTask>,
    /// This node has not reached the store for longer than a term lasts.
    pub(super) store_away: bool,
    pub(in crate::core) outcomes: OutcomeTracker,
}

impl LeaderTasks {
    pub(crate) fn new(tasks: &[Task], region: &str) -> Self {
        let own = [Task {
            name: SEAL_TASK.to_owned(),
            every: SEAL_EVERY,
            scope: TaskScope::Cluster,
            idempotent: false,
        }];
        let list = tasks
            .iter()
            .chain(&own)
            .map(|task| LeaderTask::new(task.clone(), region))
            .collect();
        Self {
            list,
            store_away: false,
            leaders: LeaderElection::new(),
            outcomes: OutcomeTracker::default(),
        }
    }

    /// Returns true if this node has not reached the store for longer than a term lasts.
    pub(crate) fn has_lost_store(&self) -> bool {
        self.store_away
    }

    pub(crate) fn find(&mut self, task: &str, scope: &str) -> Option<&mut LeaderTask> {
        self.list
            .iter_mut()
            .find(|leader_task| leader_task.task.name == task && leader_task.scope == scope)
    }

    /// Leaves time to correct clocks that have jumped ahead, the database's among them. A period that
    /// was sealed by them would no longer count.
    pub(in crate::core) fn postpone_sealing(&mut self, now: Duration) {
        if let Some(leader_task) = self.find(SEAL_TASK, CLUSTER_SCOPE) {
            leader_task.next_run = now + SEAL_AFTER_LEAP;
            tracing::warn!(
                "the common time jumped ahead: check the clocks of all nodes; this node closes no budget period for a day"
            );
        }
    }

    /// Returns the terms that are held now: task, scope, number.
    pub(crate) fn held(&self, now: Duration) -> impl Iterator<Item = (&str, &str, u64)> {
        self.list.iter().filter_map(move |leader_task| {
            Some((
                leader_task.task.name.as_str(),
                leader_task.scope.as_str(),
                leader_task.term(now)?,
            ))
        })
    }
}

impl LeaderTask {
    fn new(task: Task, region: &str) -> Self {
        let scope = match task.scope {
            TaskScope::Cluster => CLUSTER_SCOPE.to_owned(),
            TaskScope::Region => region.to_owned(),
        };
        Self {
            task,
            scope,
            next_ask: Duration::ZERO,
            asked: None,
            held: None,
            store_away: None,
            next_run: Duration::ZERO,
            running: None,
        }
    }

    pub(crate) fn term(&self, now: Duration) -> Option<u64> {
        self.held
            .filter(|(_, until)| now < *until)
            .map(|(term, _)| term)
    }

    pub(crate) fn runs(&self, now: Duration) -> bool {
        self.running
            .is_some_and(|(_, since)| now.saturating_sub(since) < TASK_TIMEOUT)
    }
}
