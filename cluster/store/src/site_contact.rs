//! What a hub and its store know about the contact with edge sites.
//!
//! A site is not trusted, and its reports end up in Postgres, in terminals and in chats. So its texts
//! are cut to a bounded length and lose their control characters here, where they enter the hub.

use std::sync::Arc;
use std::time::Duration;

use cluster_core::message::WireCell;
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::site::SiteScope;
use policy::{KeyHash, Timestamp};
use proto::site as wire;
use serde::{Deserialize, Serialize};

/// How long after a contact a site counts as connected. It reports at least every 10 seconds.
pub const CONNECTED_FOR: Duration = Duration::from_secs(25);
const MESSAGE_BYTES: usize = 500;
const WORD_BYTES: usize = 32;
const NAME_BYTES: usize = 128;
/// The maximum number of warnings, conditions or degraded parts that are kept from one report of a site.
const LIST_MAX: usize = 10;

/// What a site reported at its last contact.
#[derive(Clone, Debug)]
pub struct SiteStatus {
    pub name: String,
    pub last_contact: Timestamp,
    pub is_connected: bool,
    /// The unspent part of the site's offline allowance, in nano-dollars.
    pub allowance_left: u64,
    pub version: String,
}

/// What the hub keeps of a report that an edge site sends, apart from its usage records. Amounts are in
/// nano-dollars.
#[derive(Clone, Debug)]
pub struct Report {
    pub site: Arc<SiteScope>,
    pub origin: Origin,
    pub token: TokenId,
    pub version: String,
    pub allowance_left: u64,
    /// The cost of the new usage records in the report, in nano-dollars.
    pub spent: u64,
    pub health: Option<ReportedHealth>,
}

impl Report {
    pub fn new(request: &wire::ReportRequest, site: Arc<SiteScope>, token: &KeyHash) -> Self {
        Self {
            token: TokenId::of(token),
            version: plain_text(&request.version, WORD_BYTES),
            allowance_left: request
                .allowance_left_nano_usd
                .min(site.terms.allowance_nano_usd),
            spent: 0,
            health: request.health.as_ref().map(ReportedHealth::from),
            origin: site.origin(request.installation),
            site,
        }
    }
}

/// The first 8 bytes of a token's hash, which distinguish the tokens of one site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TokenId(pub i64);

impl TokenId {
    pub fn of(token: &KeyHash) -> Self {
        Self(i64::from_be_bytes(std::array::from_fn(|index| {
            token.0[index]
        })))
    }
}

/// The health that an installation (one database of an edge site) has reported to the hub.
#[derive(Clone, Debug, Default)]
pub struct ReportedHealth {
    /// The revision of the bundle that the installation serves; 0 if it has none.
    pub applied_revision: u64,
    pub unsent_records: u64,
    /// How far the installation's clock is ahead of the hub's clock.
    pub clock_offset_ms: i64,
    pub findings: Arc<Findings>,
}

/// The problems in a site's health report. They are kept apart from the rest, because they can be long and
/// rarely change. Field names are part of the stored format.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Findings {
    pub rejection: Option<Rejection>,
    pub warnings: Vec<String>,
    /// The names of the degraded parts, which are the reasons of `conditions`.
    pub degraded: Vec<String>,
    pub missing_leases: u64,
    pub conditions: Vec<SiteCondition>,
}

/// A problem that needs an operator's attention, and that only the installation itself can detect.
#[derive(Debug, Deserialize, Serialize)]
pub struct SiteCondition {
    /// The condition's name in the runbook. It has only lowercase letters and underscores.
    pub reason: String,
    pub subject: String,
    pub text: String,
    pub since_ms: u64,
}

fn conditions(sent: &[wire::Condition]) -> Vec<SiteCondition> {
    let kept = sent.iter().take(LIST_MAX).map(|condition| {
        let mut reason = plain_text(&condition.reason, WORD_BYTES);
        reason.retain(|it| it.is_ascii_lowercase() || it == '_');
        SiteCondition {
            reason,
            subject: plain_text(&condition.subject, NAME_BYTES),
            text: plain_text(&condition.text, MESSAGE_BYTES),
            since_ms: condition.since_ms,
        }
    });
    let rest = sent.get(LIST_MAX).map(|first| SiteCondition {
        reason: "too_many_conditions".to_owned(),
        subject: String::new(),
        text: format!("Its own status lists {} more.", sent.len() - LIST_MAX),
        since_ms: first.since_ms,
    });
    kept.chain(rest).collect()
}

/// A bundle (the configuration that the hub sends to a site) that the site could not apply, and the reason.
#[derive(Debug, Deserialize, Serialize)]
pub struct Rejection {
    pub revision: u64,
    pub reason: String,
}

impl From<&wire::Health> for ReportedHealth {
    fn from(health: &wire::Health) -> Self {
        let has_rejected = health.rejected_revision != 0 || !health.rejection.is_empty();
        Self {
            applied_revision: health.applied_revision,
            unsent_records: health.unsent_records,
            clock_offset_ms: health.clock_offset_ms,
            findings: Arc::new(Findings {
                rejection: has_rejected.then(|| Rejection {
                    revision: health.rejected_revision,
                    reason: plain_text(&health.rejection, MESSAGE_BYTES),
                }),
                warnings: plain_texts(&health.warnings, MESSAGE_BYTES),
                degraded: plain_texts(&health.degraded, WORD_BYTES),
                missing_leases: health.missing_leases,
                conditions: conditions(&health.conditions),
            }),
        }
    }
}

fn plain_text(text: &str, max_bytes: usize) -> String {
    let mut plain = text[..text.floor_char_boundary(max_bytes)].replace(char::is_control, " ");
    if text.len() > max_bytes {
        plain.push('…');
    }
    plain
}

fn plain_texts(texts: &[String], max_bytes: usize) -> Vec<String> {
    let kept = texts
        .iter()
        .take(LIST_MAX)
        .map(|text| plain_text(text, max_bytes));
    let rest = (texts.len() > LIST_MAX).then(|| format!("and {} more", texts.len() - LIST_MAX));
    kept.chain(rest).collect()
}

#[derive(Debug)]
pub struct SiteChanges {
    /// The database's time when these changes were read. The next poll continues from it.
    pub until: Timestamp,
    /// An id of the database that changes whenever it may have lost data, as in a restore or failover.
    pub store_id: u64,
    pub cells: Vec<(Origin, WireCell)>,
}

/// The stored state of one installation, which is one database of an edge site. `site_overview::Installation`
/// describes the fields.
#[derive(Clone, Debug)]
pub struct InstallationRow {
    pub node: NodeKey,
    pub status: SiteStatus,
    pub is_short_of_allowance: bool,
    pub spend_per_hour: u64,
    pub token: Option<TokenId>,
    pub health: Option<ReportedHealth>,
    /// The database's hash of `health.findings`. The next read passes it back, so that unchanged findings are
    /// not sent again.
    pub(crate) findings_hash: Option<i64>,
}

/// Returns the installation id that `SiteScope::origin` has encoded in a node key.
pub fn installation_of(node: NodeKey) -> u64 {
    node.0 as u64
}
