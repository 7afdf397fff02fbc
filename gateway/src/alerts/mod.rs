//! Sends alerts to webhooks, once for the whole cluster.
//!
//! A leader task looks for conditions and sends what is new. Its outcome, which all nodes get, lists
//! what was sent, so that the next leader does not send it again. What could not be delivered is
//! sent with the next run, as long as its condition holds.

mod condition;
mod sites;
#[cfg(test)]
mod tests;
mod webhook;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::hub::Hub;
use cluster::site::Site;
use cluster::{ClusterHandle, Outcome, Task, TaskScope};
pub use condition::Alert;
use futures_util::future::join_all;
use gateway_config::cluster_events::{TaskCommand, TaskCommands};
use gateway_config::live::{AlertChannel, LiveConfig};
use gateway_net::edge::TlsIdentity;
use policy::{Clock, Timestamp};
use tokio::time::MissedTickBehavior;

use self::webhook::WebhookError;

/// The task's name in a cluster.
pub const TASK: &str = "alerts";

/// How often a cluster looks for conditions.
const CLUSTER_EVERY: Duration = Duration::from_secs(15);
/// How often a single node does. It has no outcome to store.
const NODE_EVERY: Duration = Duration::from_secs(2);

/// A condition that returns within this time is the same one.
const REMEMBERED: Duration = Duration::from_secs(3_600);

/// Maximum number of messages of one run. The others follow with the next one.
const MESSAGES: usize = 20;

/// Maximum number of alerts that are remembered; the oldest are forgotten.
const MAX_SENT: usize = 20_000;

/// What a single node remembers of sent alerts.
const FILE: &str = "alerts.json";

/// Describes the task to the cluster. A second run sends nothing twice, but for a crash between.
pub fn task() -> Task {
    Task {
        name: TASK.to_owned(),
        every: CLUSTER_EVERY,
        scope: TaskScope::Cluster,
        idempotent: true,
    }
}

/// Looks for conditions and sends alerts.
#[derive(Clone)]
pub struct AlertSender {
    /// The running configuration, which names the webhooks.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// Timestamps alerts.
    pub clock: Arc<dyn Clock>,
    /// The other nodes.
    pub cluster: Option<ClusterHandle>,
    /// Knows the edge sites of the cluster.
    pub hub: Option<Arc<Hub>>,
    /// Set if this node is an edge site.
    pub site: Option<Arc<Site>>,
    /// The certificates that this node serves.
    pub certificates: Vec<Arc<TlsIdentity>>,
    /// The directory in which a single node remembers what was sent.
    pub data_dir: PathBuf,
    /// The name of this node.
    pub node: Arc<str>,
}

impl fmt::Debug for AlertSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlertSender").finish_non_exhaustive()
    }
}

/// The alerts that were sent, by webhook and id, and when their condition last held.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
struct SentAlerts(BTreeMap<String, u64>);

impl AlertSender {
    /// Sends alerts until the future is dropped. Must not run on a thread that serves requests.
    pub async fn run(self, orders: Option<TaskCommands>) {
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
                    // A map of texts can always be written.
                    let body = serde_json::to_vec(&sent).unwrap_or_default();
                    reporter.done(Outcome {
                        task: TASK.to_owned(),
                        scope,
                        term,
                        hash: Outcome::hash_of(&body),
                        at: self.clock.now(),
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
        let known = std::fs::read(&file).unwrap_or_default();
        let mut sent: SentAlerts = serde_json::from_slice(&known).unwrap_or_default();
        let mut ticks = tokio::time::interval(NODE_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if !self.send_new(&mut sent).await {
                continue;
            }
            let written = serde_json::to_vec(&sent).map_err(std::io::Error::from);
            if let Err(error) = written.and_then(|text| std::fs::write(&file, text)) {
                tracing::warn!(%error, "cannot save the sent alerts for the next start");
            }
        }
    }

    /// Sends what is new. Returns true if anything was sent.
    async fn send_new(&self, sent: &mut SentAlerts) -> bool {
        let live = self.live.load_full();
        if live.alerts.is_empty() {
            return false;
        }
        let now = self.clock.now();
        // A million budgets take a while, and other work waits on this thread.
        let (sender, seen) = (self.clone(), Arc::clone(&live));
        let conditions = move || sender.conditions(&seen, now);
        let Ok(current) = tokio::task::spawn_blocking(conditions).await else {
            return false;
        };
        let new = sent.new_ones(&live.alerts, &current, now);
        // Side by side, so that a webhook that hangs does not delay the others.
        let deliveries = live.alerts.iter().map(|channel| {
            let own = new.iter().filter(|(it, _)| it.name == channel.name);
            self.deliver(channel, own.map(|(_, alert)| *alert).collect(), now)
        });
        let delivered = join_all(deliveries).await.concat();
        let any = !delivered.is_empty();
        sent.0.extend(delivered.into_iter().map(|key| (key, now.0)));
        any
    }

    /// Sends alerts to one webhook. Returns the keys of those that it has accepted.
    async fn deliver(
        &self,
        channel: &AlertChannel,
        alerts: Vec<&Alert>,
        now: Timestamp,
    ) -> Vec<String> {
        let mut delivered = Vec::new();
        for alert in alerts {
            match webhook::send(channel, alert, &self.node, now).await {
                Ok(()) => {
                    tracing::info!(channel = %channel.name, alert = alert.id, "alert sent");
                    delivered.push(key(channel, &alert.id));
                }
                Err(error) => {
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::warn!(channel = %channel.name, alert = alert.id, %error, cause,
                        "cannot send an alert; it is sent again soon");
                    // Without a response, each further alert would wait for the timeout, too.
                    if !matches!(error, WebhookError::Status(_)) {
                        break;
                    }
                }
            }
        }
        delivered
    }

    fn conditions(&self, live: &LiveConfig, now: Timestamp) -> Vec<Alert> {
        let mut all = condition::budgets(live, now);
        all.extend(condition::providers(live));
        all.extend(condition::certificates(&self.certificates, now));
        if let Some(cluster) = &self.cluster {
            all.extend(condition::nodes(&cluster.view().members));
        }
        if let Some(hub) = &self.hub {
            all.extend(hub.overview().iter().flat_map(sites::at_hub));
        }
        if let Some(site) = &self.site {
            all.extend(sites::at_site(&site.overview(now)));
        }
        all
    }
}

fn key(channel: &AlertChannel, id: &str) -> String {
    format!("{} {id}", channel.name)
}

impl SentAlerts {
    /// The first key that begins with `start`.
    fn starting(&self, start: &str) -> Option<String> {
        let (key, _) = self.0.range(start.to_owned()..).next()?;
        key.starts_with(start).then(|| key.clone())
    }

    /// Returns what has to be sent, and forgets conditions that ended long ago.
    fn new_ones<'a>(
        &mut self,
        channels: &'a [AlertChannel],
        current: &'a [Alert],
        now: Timestamp,
    ) -> Vec<(&'a AlertChannel, &'a Alert)> {
        let mut new = Vec::new();
        for channel in channels {
            let first = new.len();
            for alert in current.iter().filter(|it| channel.on.contains(&it.kind)) {
                // A budget at 80 % is past 50 %, too, so nothing is sent if its limit is raised.
                let own = Some(key(channel, &alert.id)).filter(|key| self.0.contains_key(key));
                let mut beyond = alert.beyond.iter();
                let known = own.or_else(|| beyond.find_map(|id| self.starting(&key(channel, id))));
                match known {
                    Some(known) => {
                        self.0.insert(known, now.0);
                    }
                    None => new.push((new.len() - first, (channel, alert))),
                }
            }
        }
        // Last, so that a condition that held while no node ran is still the same one.
        self.0
            .retain(|_, seen| now.since(Timestamp(*seen)) < REMEMBERED);
        while self.0.len() > MAX_SENT {
            let oldest = self.0.iter().min_by_key(|(_, seen)| **seen);
            let Some(oldest) = oldest.map(|(key, _)| key.clone()) else {
                break;
            };
            self.0.remove(&oldest);
        }
        // Webhooks take turns, so that one that fails does not use up the messages of a run.
        new.sort_by_key(|(turn, _)| *turn);
        new.into_iter().take(MESSAGES).map(|(_, it)| it).collect()
    }
}
