//! The latest message that each webhook has accepted about each incident. No I/O and no clock.
//!
//! Every node keeps this log and merges the copies of its peers, and the later message wins. So a new
//! leader does not repeat an alert, and it reports the recovery of an incident that its predecessor
//! announced.
//!
//! For example, node A sends `firing` at second 10 and then dies. Node B has merged that delivery, so it
//! sends nothing while the incident lasts. When the incident ends at second 70, B sends `resolved`.

use std::collections::BTreeMap;
use std::time::Duration;

use gateway_admin::conditions::Condition;
use gateway_config::live::AlertChannel;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use super::leader_task::key;
use super::webhook::{AlertStatus, Message};
use crate::conditions::{Ending, Incident, IncidentState};

/// How long a delivery is kept after its incident has stopped firing.
const RETENTION: Duration = Duration::from_secs(3_600);

/// After this many messages, an incident counts as flapping, and its end is sent only after `FLAPPING_HOLD`
/// without failures.
const FLAPPING_MESSAGES: u32 = 7;
const FLAPPING_HOLD: Duration = Duration::from_secs(600);

const MAX_DELIVERIES: usize = 10_000;
const MAX_NODES: usize = 10;

/// The latest delivery for each pair of webhook name and `Condition::key`.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct DeliveryLog(pub(super) BTreeMap<String, Delivery>);

/// The latest message to one webhook about one incident. Times are Unix milliseconds by the cluster's
/// clock.
#[derive(Serialize, Deserialize)]
pub(super) struct Delivery {
    /// The condition that was sent as firing; `None` once its end was sent.
    announced: Option<Condition>,
    sent_at: u64,
    /// How many messages the webhook has accepted about this incident. Many of them indicate flapping.
    messages: u32,
    expires_at: u64,
}

impl DeliveryLog {
    /// Merges the deliveries that another node knows.
    pub(super) fn merge(&mut self, deliveries: Vec<(String, Delivery)>) {
        for (key, other) in deliveries {
            if self
                .0
                .get(&key)
                .is_none_or(|own| (other.sent_at, other.expires_at) > (own.sent_at, own.expires_at))
            {
                self.0.insert(key, other);
            }
        }
    }

    /// Postpones the expiry of the deliveries of firing incidents, and removes expired deliveries.
    pub(super) fn expire(
        &mut self,
        channels: &[AlertChannel],
        incidents: &[Incident],
        now: Timestamp,
    ) {
        for incident in incidents
            .iter()
            .filter(|incident| incident.state == IncidentState::Firing)
        {
            for channel in channels {
                if let Some(delivery) = self.0.get_mut(&key(channel, &incident.condition.key())) {
                    delivery.expires_at = now.plus(RETENTION).0;
                }
            }
        }
        let is_full = self.0.len() > MAX_DELIVERIES;
        let cutoff = if is_full {
            now.plus(RETENTION - FLAPPING_HOLD)
        } else {
            now
        };
        self.0.retain(|_, delivery| delivery.expires_at > cutoff.0);
    }

    /// Returns the message that must be sent to a webhook about an incident, if any.
    pub(super) fn due<'a>(
        &self,
        channel: &'a AlertChannel,
        incident: &'a Incident,
        now: Timestamp,
    ) -> Option<Message<'a>> {
        let condition = &incident.condition;
        let previous = self.0.get(&key(channel, &condition.key()));
        let announced = previous.filter(|delivery| delivery.announced.is_some());
        let (status, prefix) = match (incident.state, announced) {
            (IncidentState::Firing, None) if super::webhook::receives(channel, condition) => {
                // Do not fire again without a newer failure. This node may learn that a peer has sent the
                // "resolved" message before it sees the incident end itself.
                if previous.is_some_and(|delivery| incident.last_failure.0 <= delivery.sent_at) {
                    return None;
                }
                (AlertStatus::Firing, "")
            }
            (IncidentState::Ended(ending), Some(delivery)) => {
                let is_held = delivery.messages >= FLAPPING_MESSAGES
                    && now.since(incident.last_failure) < FLAPPING_HOLD;
                if is_held {
                    return None;
                }
                let prefix = match ending {
                    Ending::Recovered => "Recovered. The alert was: ",
                    Ending::Unobserved => return None,
                    Ending::Removed => "Resolved by a change of the configuration. The alert was: ",
                };
                (AlertStatus::Resolved, prefix)
            }
            _ => return None,
        };
        let deduplication_key = match previous {
            Some(delivery) => format!("{} after {}", condition.key(), delivery.sent_at),
            None => condition.key(),
        };
        let mut text = format!("{prefix}{}", condition.description());
        // Chat webhooks show only the text, so it must name the nodes.
        if status == AlertStatus::Firing
            && condition.provider().is_none()
            && !condition.nodes.is_empty()
        {
            text = format!("{text} Seen on {}.", condition.nodes.join(", "));
        }
        Some(Message {
            channel,
            condition,
            status,
            text,
            deduplication_key,
        })
    }

    /// Returns the conditions that a webhook has received as firing, but not yet as resolved.
    pub(super) fn announced(&self) -> Vec<Condition> {
        self.0
            .values()
            .filter_map(|delivery| delivery.announced.clone())
            .collect()
    }

    /// Records a message that its webhook has accepted.
    pub(super) fn record(&mut self, message: &Message<'_>, now: Timestamp) {
        let key = key(message.channel, &message.condition.key());
        let previous = self.0.get(&key);
        let delivery = Delivery {
            announced: (message.status == AlertStatus::Firing).then(|| Condition {
                // Shorten the list of nodes, because a delivery must fit into one notice to the peers.
                nodes: message
                    .condition
                    .nodes
                    .iter()
                    .take(MAX_NODES)
                    .cloned()
                    .collect(),
                ..message.condition.clone()
            }),
            // The new delivery must win a merge with the previous one, even if the clock was set back.
            sent_at: now
                .0
                .max(previous.map_or(0, |delivery| delivery.sent_at + 1)),
            messages: previous.map_or(1, |delivery| delivery.messages.saturating_add(1)),
            expires_at: now.plus(RETENTION).0,
        };
        self.0.insert(key, delivery);
    }
}
