//! Reports the beginning and the end of incidents.
//!
//! Each regional leader reports the providers of its region, and the leader of the cluster reports the
//! rest. A reporter takes no fencing term, because terms come from the store. During a network partition,
//! each side may therefore send the same message, with the same `webhook-id`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterView;
use cluster::view::MemberState;
use gateway_admin::AdminState;
use gateway_config::live::AlertChannel;
use gateway_net::clock;
use policy::Timestamp;
use tokio::sync::watch;

use super::deliveries::DeliveryLog;
use super::state_file;
use super::webhook::{self, Message};
use crate::conditions::{Incident, PeerExchange};

/// The topic prefix of the cluster notices that carry the delivery log.
pub(crate) const TOPIC: &str = "alerts/";

const FILE: &str = "incidents.json";

/// A node that has just joined waits this long for its peers' delivery logs before it sends alerts.
const JOIN_DELAY: Duration = Duration::from_secs(10);

/// The pause after sending a batch of messages. It also sets how soon a failed message is retried.
const ROUND_PAUSE: Duration = Duration::from_secs(3);

/// Maximum number of messages that one webhook is sent between two pauses of `ROUND_PAUSE`.
const MAX_MESSAGES: usize = 20;

/// How often the delivery log is saved while no message is sent.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct IncidentReporter {
    pub(crate) state: AdminState,
    pub(crate) incidents: watch::Receiver<Vec<Incident>>,
    pub(crate) peers: PeerExchange,
    pub(crate) data_dir: PathBuf,
}

impl IncidentReporter {
    /// Sends the alerts of incidents until the future is dropped.
    pub(crate) async fn run(mut self) {
        let file = self.data_dir.join(FILE);
        let mut log: DeliveryLog = state_file::load(&file);
        let mut joined = clock::monotonic();
        let mut saved = joined;
        while self.incidents.changed().await.is_ok() {
            let incidents = self.incidents.borrow_and_update().clone();
            let channels = self.state.live.load().alerts.clone();
            let now = self.state.clock.now();
            while let Some((_, deliveries)) = self.peers.receive() {
                log.merge(deliveries);
            }
            log.expire(&channels, &incidents, now);
            self.state
                .conditions
                .announced
                .store(Arc::new(log.announced()));
            self.peers.repeat(&log.0);
            if !log.0.is_empty() && saved.elapsed() >= SAVE_INTERVAL {
                state_file::save(&file, &log);
                saved = clock::monotonic();
            }
            if self.state.readiness.is_catching_up() {
                joined = clock::monotonic();
            }
            let messages = self.due_messages(&log, &channels, &incidents, now);
            if messages.is_empty() || joined.elapsed() < JOIN_DELAY {
                continue;
            }
            for message in webhook::deliver(&channels, &messages, &self.state, now).await {
                log.record(message, now);
            }
            self.peers.send(&log.0);
            state_file::save(&file, &log);
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    fn due_messages<'a>(
        &self,
        log: &DeliveryLog,
        channels: &'a [AlertChannel],
        incidents: &'a [Incident],
        now: Timestamp,
    ) -> Vec<Message<'a>> {
        let view = self.state.cluster.as_ref().map(|cluster| cluster.view());
        let is_own = |message: &Message<'_>| {
            view.as_ref()
                .is_none_or(|view| is_reporter(view, message.condition.region.as_deref()))
        };
        let mut messages = Vec::new();
        for channel in channels {
            let due = incidents
                .iter()
                .filter_map(|incident| log.due(channel, incident, now));
            messages.extend(due.filter(is_own).take(MAX_MESSAGES));
        }
        messages
    }
}

/// Returns true if this node sends the alerts of `region`, or of the whole cluster if `region` is `None`.
/// Without a leader, the first node by name sends them.
fn is_reporter(view: &ClusterView, region: Option<&str>) -> bool {
    let candidates = view.members.iter().filter(|member| {
        !matches!(member.state, MemberState::Down | MemberState::Left)
            && region.is_none_or(|region| member.region == region)
    });
    let reporter = candidates.min_by_key(|member| {
        let leads = member.leader || (region.is_some() && member.regional_leader);
        (!leads, &member.node)
    });
    reporter.is_some_and(|member| member.is_self)
}
