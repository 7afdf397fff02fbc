//! Sends alerts for the conditions that every node knows: budgets, keys, certificates, sites and lost
//! nodes.
//!
//! A leader task sends the alerts that are new. Its outcome lists what was sent, and goes to all nodes and
//! to the store, so that the next leader does not repeat an alert. An alert that could not be delivered is
//! sent with the next run, as long as its condition holds.
//!
//! Site conditions with the same cause share a message. For example, three sites reject a bundle at 12:00,
//! and one message names them all. A fourth site that follows at 12:01 is reported at 12:05.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use cluster::{Outcome, Task, TaskScope};
use gateway_admin::AdminState;
use gateway_admin::conditions::{Condition, NODE_DOWN, NodeConditions, by_cause};
use gateway_config::file::AlertKind;
use gateway_config::live::AlertChannel;
use gateway_entities::cluster_events::{TaskCommand, TaskCommands};
use policy::Timestamp;
use tokio::time::MissedTickBehavior;

use super::state_file;
use super::webhook::{self, AlertStatus, Message};

/// The name under which the cluster schedules this task on its leader.
pub(crate) const TASK: &str = "alerts";

/// How often the leader of a cluster checks for new alerts.
const CLUSTER_EVERY: Duration = Duration::from_secs(15);
/// How often a node without a cluster checks for new alerts. It can check more often than a leader, which
/// reports the list of sent alerts to the cluster after every run.
const NODE_EVERY: Duration = Duration::from_secs(2);

/// A condition that returns within this time causes no new alert.
const REMEMBERED: Duration = Duration::from_secs(3_600);

/// The least time between two messages about one cause, like Alertmanager's `group_interval`.
const GROUP_INTERVAL: Duration = Duration::from_secs(300);

/// Maximum number of messages per run. Further messages are sent in the next run.
pub(super) const MESSAGES: usize = 20;

/// Maximum number of alerts that are remembered; the oldest are forgotten.
const MAX_SENT: usize = 20_000;

/// The file in `data_dir` in which a node without a cluster saves the sent alerts.
const FILE: &str = "alerts.json";

/// Describes the task to the cluster. It is idempotent: an alert is sent twice only after a crash during a
/// run.
pub(crate) fn task() -> Task {
    Task {
        name: TASK.to_owned(),
        every: CLUSTER_EVERY,
        scope: TaskScope::Cluster,
        idempotent: true,
    }
}

/// The task that sends the alerts of budgets, keys, certificates, sites and lost nodes.
pub(crate) struct AlertTask {
    pub(crate) state: AdminState,
    /// The directory in which a single node remembers what was sent.
    pub(crate) data_dir: PathBuf,
}

/// The alerts that were sent, by webhook and id, each with the time at which its condition last held.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub(super) struct SentAlerts(pub(super) BTreeMap<String, u64>);

impl AlertTask {
    /// Sends alerts until the future is dropped. Must not run on a thread that serves requests.
    pub(crate) async fn run(self, orders: Option<TaskCommands>) {
        let Some((reporter, mut orders)) = orders else {
            return self.run_alone().await;
        };
        let mut sent = SentAlerts::default();
        while let Some(order) = orders.recv().await {
            match order {
                TaskCommand::Outcome(outcome) => {
                    sent = serde_json::from_slice(&outcome.body).unwrap_or(sent);
                }
                TaskCommand::Run { scope, term } => {
                    self.send_new(&mut sent).await;
                    // Serializing a map with string keys cannot fail.
                    let body = serde_json::to_vec(&sent).unwrap_or_default();
                    reporter.done(Outcome {
                        task: TASK.to_owned(),
                        scope,
                        term,
                        hash: Outcome::hash_of(&body),
                        at: self.state.clock.now(),
                        body: body.into(),
                    });
                }
            }
        }
        // The cluster has stopped; the process is shutting down.
        std::future::pending().await
    }

    async fn run_alone(self) {
        let file = self.data_dir.join(FILE);
        let mut sent: SentAlerts = state_file::load(&file);
        let mut ticks = tokio::time::interval(NODE_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if self.send_new(&mut sent).await {
                state_file::save(&file, &sent);
            }
        }
    }

    /// Sends the alerts that are not in `sent`. Returns true if any was delivered.
    async fn send_new(&self, sent: &mut SentAlerts) -> bool {
        let live = self.state.live.load_full();
        let scanned = self.state.conditions.scanned.load_full();
        let Some(scanned) = scanned.filter(|_| !live.alerts.is_empty()) else {
            return false;
        };
        let mut current = NodeConditions::new(self.state.clone()).current();
        current.retain(|condition| condition.reason == NODE_DOWN);
        current.extend(
            scanned
                .iter()
                .filter(|condition| !condition.is_silent)
                .map(|condition| Condition {
                    team: team_of(&live.policy, condition),
                    ..condition.clone()
                }),
        );
        let now = self.state.clock.now();
        let groups = sent.new_ones(&live.alerts, &current, now);
        let merged = groups
            .iter()
            .map(|(_, group)| group[0].with_sites_of(group));
        let merged = Vec::from_iter(merged);
        let messages = groups
            .iter()
            .zip(&merged)
            .map(|((channel, _), condition)| Message {
                channel,
                condition,
                status: AlertStatus::Firing,
                text: condition.text.clone(),
                deduplication_key: condition.id.clone(),
            });
        let messages = Vec::from_iter(messages);
        let delivered = webhook::deliver(&live.alerts, &messages, &self.state, now).await;
        for ((channel, group), message) in groups.iter().zip(&messages) {
            if delivered.iter().any(|it| std::ptr::eq(*it, message)) {
                sent.record(channel, group, now);
            }
        }
        !delivered.is_empty()
    }
}

fn team_of(policy: &policy::Snapshot, condition: &Condition) -> Option<String> {
    let team = match condition.kind {
        AlertKind::Budget => policy.team_of_limit(&condition.subject.parse().ok()?),
        AlertKind::Key => policy.seen_key(&condition.subject)?.team.clone(),
        _ => None,
    };
    team.as_deref().map(str::to_owned)
}

pub(super) fn key(channel: &AlertChannel, id: &str) -> String {
    format!("{} {id}", channel.name)
}

fn cause_key(channel: &AlertChannel, condition: &Condition) -> Option<String> {
    Some(key(
        channel,
        &format!("cause {}", condition.cause.as_ref()?),
    ))
}

impl SentAlerts {
    pub(super) fn record(&mut self, channel: &AlertChannel, group: &[&Condition], now: Timestamp) {
        for condition in group {
            self.0.insert(key(channel, &condition.id), now.0);
            self.0
                .extend(cause_key(channel, condition).map(|key| (key, now.0)));
        }
    }

    /// Returns the first key of a sent alert that begins with `start`.
    fn starting(&self, start: &str) -> Option<String> {
        let (key, _) = self.0.range(start.to_owned()..).next()?;
        key.starts_with(start).then(|| key.clone())
    }

    /// Returns the conditions of each message that is due, and forgets conditions that ended long ago.
    pub(super) fn new_ones<'a>(
        &mut self,
        channels: &'a [AlertChannel],
        current: &'a [Condition],
        now: Timestamp,
    ) -> Vec<(&'a AlertChannel, Vec<&'a Condition>)> {
        let mut new = Vec::new();
        for channel in channels {
            let mut unsent = Vec::new();
            for alert in current.iter().filter(|it| webhook::receives(channel, it)) {
                // An alert for 80 % implies 50 %, so no alert for 50 % follows if the budget is raised.
                let own = Some(key(channel, &alert.id)).filter(|key| self.0.contains_key(key));
                let mut beyond = alert.included_in.iter();
                let known = own.or_else(|| beyond.find_map(|id| self.starting(&key(channel, id))));
                match known {
                    Some(known) => {
                        self.0.insert(known, now.0);
                    }
                    None => unsent.push(alert),
                }
            }
            unsent.retain(|alert| {
                let last = cause_key(channel, alert).and_then(|key| self.0.get(&key));
                last.is_none_or(|sent| now.since(Timestamp(*sent)) >= GROUP_INTERVAL)
            });
            let groups = by_cause(unsent).into_iter();
            new.extend(groups.map(|group| (channel, group)).enumerate());
        }
        // Expire entries after refreshing them, so that a condition that held while no node ran is not sent
        // again.
        self.0
            .retain(|_, seen| now.since(Timestamp(*seen)) < REMEMBERED);
        while self.0.len() > MAX_SENT {
            let oldest = self.0.iter().min_by_key(|(_, seen)| **seen);
            let Some(oldest) = oldest.map(|(key, _)| key.clone()) else {
                break;
            };
            self.0.remove(&oldest);
        }
        // Interleave the webhooks, so that a failing webhook does not use up the messages of a run.
        new.sort_by_key(|(turn, _)| *turn);
        new.into_iter().take(MESSAGES).map(|(_, it)| it).collect()
    }
}
