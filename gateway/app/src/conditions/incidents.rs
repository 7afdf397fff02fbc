//! Merges the observations of all nodes into incidents. No I/O and no clock.
//!
//! An incident fires once its first and its latest failure, on any nodes, are far enough apart. A quiet
//! cluster therefore reports about as early as a busy one, and a brief failure is never reported.
//!
//! An incident ends only on evidence: no node observes it, and some node has seen its end after the latest
//! failure. If its observers merely stop, or get no more requests, it becomes unconfirmed and no recovery
//! is reported.
//!
//! For example, a provider fails on node A at second 0 and on node B at second 12. That is more than 10 s,
//! so the incident fires. A sees a success at second 20 and B at second 25, and the incident ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gateway_admin::conditions::Condition;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

/// The default time that failures must last before their incident fires.
pub(super) const PENDING_FOR: Duration = Duration::from_secs(10);

/// An observation that its node has not repeated for this long is dropped.
const OBSERVATION_TTL: Duration = Duration::from_secs(20);

/// A node whose latest failure is older than this may have no requests with which to notice a recovery. A
/// recovery that another node has seen then overrides this node's report of the failure.
const IDLE_AFTER: Duration = Duration::from_secs(120);

/// How long an incident is kept without observations, so that an unavailable webhook can still receive its
/// end.
const RETENTION: Duration = Duration::from_secs(3_600);

const MAX_INCIDENTS: usize = 2_000;

/// What one node knows about a condition. Times are Unix milliseconds by the cluster's clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Observation {
    pub(super) condition: Condition,
    /// The key of a larger incident that includes this failure. While that incident fires, this one does
    /// not start firing.
    pub(super) part_of: Option<String>,
    pub(super) first_failure: u64,
    pub(super) last_failure: u64,
    /// How long the failures must last before the incident fires.
    pub(super) pending_for: Duration,
    /// When and how the condition ended on the observing node; `None` while it holds.
    pub(super) end: Option<(u64, Ending)>,
}

impl Observation {
    /// An observation of a single failure.
    pub(super) fn new(condition: Condition, at: Timestamp) -> Self {
        Observation {
            condition,
            part_of: None,
            first_failure: at.0,
            last_failure: at.0,
            pending_for: PENDING_FOR,
            end: None,
        }
    }
}

/// Why a node no longer observes a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Ending {
    /// The failed component works again.
    Recovered,
    /// The failed component was removed from the configuration.
    Removed,
    /// The node has no evidence of a recovery, so the incident does not end.
    Unobserved,
}

/// A failure as the whole cluster sees it.
#[derive(Clone, Debug)]
pub(crate) struct Incident {
    pub(crate) condition: Condition,
    pub(crate) state: IncidentState,
    pub(crate) last_failure: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IncidentState {
    /// The failures have not lasted long enough, or no node observes them any more.
    Unconfirmed,
    Firing,
    Ended(Ending),
}

/// The incidents, by `Condition::key`.
#[derive(Default)]
pub(super) struct IncidentTable(BTreeMap<String, IncidentEntry>);

struct IncidentEntry {
    condition: Condition,
    state: IncidentState,
    /// The observations that have not ended, by node, with their time of arrival.
    observers: BTreeMap<String, (Observation, Timestamp)>,
    last_failure: u64,
    last_end: Option<(u64, Ending)>,
    part_of: Option<String>,
    /// Failures until this time were covered by the incident `part_of`, and do not make this incident fire.
    covered_until: u64,
    updated: Timestamp,
}

impl IncidentTable {
    pub(super) fn record(&mut self, node: &str, observations: Vec<Observation>, now: Timestamp) {
        for observation in observations {
            let entry = self
                .0
                .entry(observation.condition.key())
                .or_insert_with(|| IncidentEntry {
                    condition: observation.condition.clone(),
                    state: IncidentState::Unconfirmed,
                    observers: BTreeMap::new(),
                    last_failure: 0,
                    last_end: None,
                    part_of: None,
                    covered_until: 0,
                    updated: now,
                });
            entry.updated = now;
            entry.last_failure = entry.last_failure.max(observation.last_failure);
            entry.last_end = entry.last_end.max(
                observation
                    .end
                    .filter(|(_, ending)| *ending != Ending::Unobserved),
            );
            if observation.end.is_some() {
                entry.observers.remove(node);
            } else {
                entry.part_of.clone_from(&observation.part_of);
                entry.observers.insert(node.to_owned(), (observation, now));
            }
        }
    }

    /// Updates the state of each incident, and returns them all.
    pub(super) fn evaluate(&mut self, now: Timestamp) -> Vec<Incident> {
        // Each node reports a limited number of current failures, so only past incidents can fill the table.
        // Drop those sooner if it is full.
        let retention = if self.0.len() > MAX_INCIDENTS {
            OBSERVATION_TTL
        } else {
            RETENTION
        };
        self.0
            .retain(|_, entry| now.since(entry.updated) < retention);
        let (wholes, parts): (Vec<_>, Vec<_>) = self
            .0
            .values_mut()
            .partition(|entry| entry.part_of.is_none());
        let mut incidents: Vec<_> = wholes
            .into_iter()
            .map(|entry| entry.evaluate(now))
            .collect();
        let firing: BTreeSet<String> = incidents
            .iter()
            .filter(|incident| incident.state == IncidentState::Firing)
            .map(|incident| incident.condition.key())
            .collect();
        for entry in parts {
            if entry
                .part_of
                .as_ref()
                .is_some_and(|key| firing.contains(key))
            {
                entry.covered_until = now.0.max(entry.last_failure);
            }
            incidents.push(entry.evaluate(now));
        }
        incidents
    }
}

impl IncidentEntry {
    fn evaluate(&mut self, now: Timestamp) -> Incident {
        let last_end = self.last_end;
        self.observers.retain(|_, (observation, received)| {
            let is_outdated = now.since(Timestamp(observation.last_failure)) >= IDLE_AFTER
                && last_end.is_some_and(|(at, _)| at > observation.last_failure);
            now.since(*received) < OBSERVATION_TTL && !is_outdated
        });
        let observations = self.observers.values().map(|(observation, _)| observation);
        if let Some(earliest) = observations
            .clone()
            .min_by_key(|observation| observation.first_failure)
        {
            let lasted = Timestamp(self.last_failure).since(Timestamp(earliest.first_failure));
            // A firing incident keeps firing while the nodes recover one by one.
            let is_firing = self.state == IncidentState::Firing
                || (lasted >= earliest.pending_for && self.last_failure > self.covered_until);
            let latest = observations.clone().max_by_key(|it| it.last_failure);
            let nodes = observations.flat_map(|observation| observation.condition.nodes.clone());
            self.condition = Condition {
                nodes: nodes.collect(),
                since: Some(Timestamp(earliest.first_failure).to_rfc3339()),
                error: latest.and_then(|latest| latest.condition.error.clone()),
                ..earliest.condition.clone()
            };
            self.state = if is_firing {
                IncidentState::Firing
            } else {
                IncidentState::Unconfirmed
            };
        } else {
            self.state = match last_end {
                Some((at, ending)) if at > self.last_failure => IncidentState::Ended(ending),
                _ => IncidentState::Unconfirmed,
            };
        }
        Incident {
            condition: self.condition.clone(),
            state: self.state,
            last_failure: Timestamp(self.last_failure),
        }
    }
}
