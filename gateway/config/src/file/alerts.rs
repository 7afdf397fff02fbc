//! `alerts`: webhooks that receive alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{NAME, SecretText};

/// A webhook that receives alerts.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertWebhook {
    /// Its name in logs.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// Its URL, which often contains a secret.
    pub webhook: SecretText,
    /// The form of its messages.
    #[serde(default)]
    pub format: AlertFormat,
    /// Signs the messages according to the Standard Webhooks specification; 16 or more characters.
    /// For its libraries, write `whsec_` followed by a key in base64. `webhook-signature` then has
    /// two signatures: one with the text of the secret as the key, and one with the decoded key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretText>,
    /// The alerts that it receives.
    #[serde(default = "all")]
    pub on: Vec<AlertKind>,
    /// If set, it receives only the alerts about the budgets and keys of these teams and their members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    /// An Adaptive Card, for a workflow of Microsoft Teams.
    Card,
}

/// A kind of problem.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum AlertKind {
    /// A budget is used by 50, 80, 95, 99 or 100 %, or refuses requests.
    Budget,
    /// A provider fails, or one of its endpoints, credentials or models.
    Provider,
    /// A node of the cluster does not respond or has left stranded leases, or a node cannot apply its configuration.
    Node,
    /// A certificate ends within 14 days.
    Certificate,
    /// An edge site rejects its bundle, or nears the end of its allowance, offline time or token.
    Site,
    /// The database or the disk for usage records fails.
    Store,
    /// A virtual key expires within 7 days.
    Key,
}

impl AlertKind {
    /// The word in the configuration and in messages.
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
