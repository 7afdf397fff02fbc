//! The latest message that each webhook has accepted about each incident. No I/O and no clock.
//!
//! All nodes keep this log and merge their copies, in which the later message wins. So a new leader
//! does not repeat an alert, and it reports the recovery of an incident that its predecessor announced.

use std::collections::BTreeMap;
use std::time::Duration;

use gateway_admin::conditions::Condition;
use gateway_config::live::AlertChannel;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use super::webhook::{AlertStatus, Message};
use crate::conditions::{Ending, Incident, IncidentState};

/// How long a delivery is kept after its incident has stopped firing.
const RETENTION: Duration = Duration::from_secs(3_600);

/// An incident that has caused this many messages is flapping. Its end must then last before it is sent.
const FLAPPING_MESSAGES: u32 = 7;
const FLAPPING_HOLD: Duration = Duration::from_secs(600);

const MAX_DELIVERIES: usize = 10_000;
const MAX_NODES: usize = 10;

/// By webhook and `Condition::key`.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct DeliveryLog(pub(super) BTreeMap<String, Delivery>);

/// Times are Unix milliseconds by the cluster's clock.
#[derive(Serialize, Deserialize)]
pub(super) struct Delivery {
    /// `None` once the end was sent.
    announced: Option<Condition>,
    sent_at: u64,
    /// The number of messages so far.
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

    /// Keeps the deliveries of firing incidents, and forgets the others after a while.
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

    /// Returns the message that a webhook is still owed about an incident.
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
                // The end of an incident may reach this node later than the message about it.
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
        // Chats show only the text.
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

    /// Returns the conditions whose end a webhook still awaits.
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
                // A delivery must fit into one notice.
                nodes: message
                    .condition
                    .nodes
                    .iter()
                    .take(MAX_NODES)
                    .cloned()
                    .collect(),
                ..message.condition.clone()
            }),
            // It must win over its predecessor even if the clock was set back.
            sent_at: now
                .0
                .max(previous.map_or(0, |delivery| delivery.sent_at + 1)),
            messages: previous.map_or(1, |delivery| delivery.messages.saturating_add(1)),
            expires_at: now.plus(RETENTION).0,
        };
        self.0.insert(key, delivery);
    }
}

fn key(channel: &AlertChannel, incident: &str) -> String {
    format!("{} {incident}", channel.name)
}
