//! `alerts`: webhooks that receive alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{NAME, SecretText};

/// A webhook that receives alerts.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertWebhook {
    /// Webhook name in logs.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The webhook's URL, which often contains a secret.
    pub webhook: SecretText,
    /// The message format.
    #[serde(default)]
    pub format: AlertFormat,
    /// Signs messages as the Standard Webhooks specification describes; 16 or more characters. For its
    /// libraries, use `whsec_` followed by a base64 key. `webhook-signature` then has two signatures:
    /// one keyed with the secret's text, one with the decoded key.
    pub secret: Option<SecretText>,
    /// The kinds of alerts to send.
    #[serde(default = "all")]
    pub on: Vec<AlertKind>,
    /// If set, only alerts about the budgets and keys of these teams and their members are sent.
    pub teams: Option<Vec<String>>,
    /// If true, the URL may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
}

/// The body of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum AlertFormat {
    /// All fields of the alert, for programs. Slack accepts it too.
    #[default]
    Json,
    /// Only `text`, for Slack, Mattermost and Google Chat.
    Text,
    /// An Adaptive Card, for Microsoft Teams workflows.
    Card,
}

/// A kind of problem.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum AlertKind {
    /// A budget reaches 50, 80, 95, 99 or 100 %, or refuses requests.
    Budget,
    /// A provider, endpoint, credential or model fails.
    Provider,
    /// A node stops responding, has left stranded leases, or cannot apply its configuration.
    Node,
    /// A certificate expires within 14 days.
    Certificate,
    /// An edge site rejects its bundle, or nears the end of its allowance, offline time or token.
    Site,
    /// The database or the disk for usage records fails.
    Store,
    /// A virtual key expires within 7 days.
    Key,
}

impl AlertKind {
    /// Returns the name of this kind as the configuration and alert messages spell it.
    pub fn as_str(self) -> &'static str {
        match self {
            AlertKind::Budget => "budget",
            AlertKind::Provider => "provider",
            AlertKind::Node => "node",
            AlertKind::Certificate => "certificate",
            AlertKind::Site => "site",
            AlertKind::Store => "store",
            AlertKind::Key => "key",
        }
    }
}

fn all() -> Vec<AlertKind> {
    vec![
        AlertKind::Budget,
        AlertKind::Provider,
        AlertKind::Node,
        AlertKind::Certificate,
        AlertKind::Site,
        AlertKind::Store,
        AlertKind::Key,
    ]
}
