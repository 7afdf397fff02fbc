//! Lists the failures of this node, and watches each one until there is evidence of its end.

use std::collections::BTreeMap;
use std::time::Duration;

use gateway_admin::conditions::{Condition, LEASES_STRANDED, NODE_DOWN, NodeConditions};
use gateway_admin::{AdminState, Degraded};
use gateway_config::file::AlertKind;
use policy::Timestamp;

use super::incidents::{Ending, Observation};
use super::providers::ProviderObserver;

/// How long after its start a node has checked everything that its conditions depend on.
const STARTUP_TIME: Duration = Duration::from_secs(30);

/// How long a condition of the node must be absent before it has ended.
const CLEAR_FOR: Duration = Duration::from_secs(5);

/// How long the end of a condition is repeated to the other nodes.
const END_REPEATED_FOR: Duration = Duration::from_secs(60);

/// Maximum number of failures of providers that one node reports.
const MAX_OBSERVATIONS: usize = 200;

pub(super) struct Observer {
    state: AdminState,
    started: Timestamp,
    node_conditions: NodeConditions,
    providers: ProviderObserver,
    /// The conditions of the node that have not ended, by id.
    open: BTreeMap<String, Observation>,
    /// The conditions of the node and of providers that have ended lately, by id.
    ended: BTreeMap<String, Observation>,
}

impl Observer {
    pub(super) fn new(state: AdminState) -> Self {
        Observer {
            started: state.clock.now(),
            node_conditions: NodeConditions::new(state.clone()),
            providers: ProviderObserver::new(state.clone()),
            state,
            open: BTreeMap::new(),
            ended: BTreeMap::new(),
        }
    }

    /// Returns the current failures, and those that have ended lately.
    pub(super) fn observe(&mut self, now: Timestamp) -> Vec<Observation> {
        let (mut current, mut ended) = self.providers.observe(now);
        let mut conditions = self.node_conditions.current();
        // All nodes know of a lost node, and the leader's task reports it.
        conditions.retain(|condition| !condition.is_silent && condition.reason != NODE_DOWN);
        if current.len() > MAX_OBSERVATIONS {
            current.sort_by_key(|observation| std::cmp::Reverse(observation.last_failure));
            current.truncate(MAX_OBSERVATIONS);
            conditions.push(Condition::overflow(AlertKind::Provider));
        }
        ended.extend(self.update_node(conditions, now));
        current.extend(self.open.values().cloned());

        for observation in ended {
            self.ended
                .insert(observation.condition.id.clone(), observation);
        }
        for observation in &current {
            self.ended.remove(&observation.condition.id);
        }
        self.ended.retain(|_, observation| {
            observation
                .end
                .is_some_and(|(at, _)| now.since(Timestamp(at)) < END_REPEATED_FOR)
        });
        for condition in self.state.conditions.announced.load().iter() {
            if current
                .iter()
                .all(|observation| observation.condition.id != condition.id)
                && let Some(end) = self.evidence_against(condition, now)
            {
                current.push(Observation {
                    end: Some(end),
                    ..Observation::new(condition.clone(), Timestamp(0))
                });
            }
        }
        current.extend(self.ended.values().cloned());
        current
    }

    /// The node that sees a recovery need not have seen the failure: it may have restarted since.
    fn evidence_against(&self, condition: &Condition, now: Timestamp) -> Option<(u64, Ending)> {
        if condition.provider().is_some() {
            return self.providers.evidence_against(condition, now);
        }
        let would_know = if condition.reason == LEASES_STRANDED {
            !self.state.readiness.is_degraded(Degraded::Store)
        } else {
            condition
                .nodes
                .iter()
                .any(|node| **node == *self.state.node)
        };
        // This node speaks only for its own past, and not for a node that has failed after its start.
        let checked = self.started.plus(STARTUP_TIME);
        (would_know && now >= checked).then_some((checked.0, Ending::Recovered))
    }

    /// Records the conditions that hold, and returns those that have just ended.
    fn update_node(&mut self, conditions: Vec<Condition>, now: Timestamp) -> Vec<Observation> {
        for condition in conditions {
            let observation = self
                .open
                .entry(condition.id.clone())
                .or_insert_with(|| Observation::new(condition, now));
            observation.last_failure = now.0;
        }
        let has_store = !self.state.readiness.is_degraded(Degraded::Store);
        let ended = self.open.extract_if(.., |_, observation| {
            // Only the store knows which leases are stranded.
            let is_known = has_store || observation.condition.reason != LEASES_STRANDED;
            is_known && now.since(Timestamp(observation.last_failure)) >= CLEAR_FOR
        });
        let end = Some((now.0, Ending::Recovered));
        ended
            .map(|(_, observation)| Observation { end, ..observation })
            .collect()
    }
}
