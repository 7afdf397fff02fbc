//! The list of conditions: everything that needs an operator's attention.
//!
//! `/readyz`, `GET /api/status`, the console, the metrics and the webhooks all show these conditions.
//! The state of this node is cheap to read, so each call reads it anew. Everything else takes a scan
//! or reports of other nodes, so background tasks publish it on the [`ConditionBoard`].

pub mod budgets;
mod history;
mod node;

use std::collections::{BTreeMap, BTreeSet};

use arc_swap::{ArcSwap, ArcSwapOption};
use gateway_config::file::AlertKind;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::history::{ConditionHistory, ResolvedCondition};
pub use self::node::{LEASES_STRANDED, NODE_DOWN, NodeConditions};
use crate::AdminContext;
use crate::cluster::ClusterResponse;

/// The region of a single node, and the default of `cluster.region`.
pub const UNKNOWN_REGION: &str = "unknown";

/// The text of a condition names at most this many further sites.
const NAMED_SITES_MAX: usize = 20;

/// A problem that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// Stable on all nodes while the condition holds, and unique within `region`.
    pub id: String,
    /// The kind of subject.
    #[serde(rename = "type")]
    pub kind: AlertKind,
    /// The condition's name in the runbook.
    pub reason: String,
    /// The provider, limit, key, site, node or file; empty if there is none.
    pub subject: String,
    /// A description for operators.
    pub text: String,
    /// When the first failure happened, or else when this node first saw the condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The status and codes of a provider's latest error. Its message is omitted, because it may quote a
    /// prompt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The region in which a provider fails; `unknown` for nodes without one. Absent for other types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The part of the provider that fails; absent if the whole provider fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<ProviderPart>,
    /// The affected nodes, unless all are affected alike.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The affected edge sites.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<String>,
    /// Groups the conditions of edge sites: equal causes have equal values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Id prefixes of conditions that imply this one. A budget at 80 % implies 50 %, for example.
    #[serde(skip)]
    pub included_in: Vec<String>,
    /// The team that owns the affected budget or key.
    #[serde(skip)]
    pub team: Option<String>,
    /// If true, the condition is not sent to webhooks.
    #[serde(skip)]
    pub is_silent: bool,
}

/// A part of a provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProviderPart {
    /// The base URL of an endpoint.
    Endpoint(String),
    /// The name of a credential.
    Credential(String),
    /// A model, as the provider names it.
    Model(String),
}

impl Condition {
    /// Creates a condition that is not tied to a region or to nodes.
    pub fn new(kind: AlertKind, reason: &str, subject: &str, id: String, text: String) -> Self {
        Condition {
            id,
            kind,
            reason: reason.to_owned(),
            subject: subject.to_owned(),
            text,
            since: None,
            error: None,
            region: None,
            part: None,
            nodes: Vec::new(),
            sites: Vec::new(),
            cause: None,
            included_in: Vec::new(),
            team: None,
            is_silent: false,
        }
    }

    /// Returns the condition that reports that there are too many conditions of this kind to list.
    pub fn overflow(kind: AlertKind) -> Self {
        let name = kind.as_str();
        let text = format!("There are too many conditions of type {name} to list them all.");
        Condition::new(
            kind,
            "too_many_conditions",
            "",
            format!("too_many_conditions {name}"),
            text,
        )
    }

    /// Returns a copy of this condition that also names the sites of `others`, which have the same cause.
    pub fn with_sites_of(&self, others: &[&Self]) -> Self {
        let mut all = self.clone();
        let sites = others.iter().flat_map(|other| &other.sites);
        let more = BTreeSet::from_iter(sites.filter(|site| !self.sites.contains(site)));
        if !more.is_empty() {
            let named = more.iter().take(NAMED_SITES_MAX).map(|site| site.as_str());
            let rest = if more.len() > NAMED_SITES_MAX {
                " and others"
            } else {
                ""
            };
            all.text = format!(
                "{} The same holds for {}: {}{rest}.",
                self.text,
                crate::display::counted(more.len() as u64, "more site"),
                Vec::from_iter(named).join(", ")
            );
        }
        all.sites.extend(more.into_iter().cloned());
        all
    }

    /// Returns the condition's text, followed by the provider's latest error if there is one.
    pub fn description(&self) -> String {
        match &self.error {
            Some(error) => format!("{} Latest error: {error}.", self.text),
            None => self.text.clone(),
        }
    }

    /// Identifies the condition in the whole cluster.
    pub fn key(&self) -> String {
        match self.named_region() {
            Some(region) => format!("{} @{region}", self.id),
            None => self.id.clone(),
        }
    }

    /// Returns the condition's region, unless that is empty or `unknown`.
    pub fn named_region(&self) -> Option<&str> {
        self.region
            .as_deref()
            .filter(|region| !matches!(*region, "" | UNKNOWN_REGION))
    }

    /// Returns the name of the affected provider, if this is a condition of a provider.
    pub fn provider(&self) -> Option<&str> {
        (self.kind == AlertKind::Provider && !self.subject.is_empty()).then_some(&self.subject)
    }
}

/// Groups conditions by `cause`, in order of first appearance. A condition without a cause forms its own
/// group.
pub fn by_cause<'a>(
    conditions: impl IntoIterator<Item = &'a Condition>,
) -> Vec<Vec<&'a Condition>> {
    let (mut groups, mut positions) = (Vec::new(), BTreeMap::new());
    for condition in conditions {
        let next = groups.len();
        let cause = condition.cause.as_ref();
        let position = cause.map_or(next, |cause| *positions.entry(cause).or_insert(next));
        groups.resize_with(next.max(position + 1), Vec::new);
        groups[position].push(condition);
    }
    groups
}

/// The conditions that background tasks have found.
#[derive(Debug, Default)]
pub struct ConditionBoard {
    /// Lasting failures that any node of the cluster observes.
    pub incidents: ArcSwap<Vec<Condition>>,
    /// The lasting failures for which a webhook has received an alert, but not yet the message that they are
    /// resolved.
    pub announced: ArcSwap<Vec<Condition>>,
    /// Conditions of budgets, keys, certificates and sites; `None` before the first scan.
    pub scanned: ArcSwapOption<Vec<Condition>>,
    pub history: Mutex<ConditionHistory>,
    /// The webhooks that have refused this node's latest message, by name.
    pub failing_webhooks: Mutex<BTreeMap<String, WebhookFailure>>,
}

/// Why a webhook has not accepted a message.
#[derive(Clone, Debug)]
pub struct WebhookFailure {
    /// The error message. It omits the webhook's URL, which may contain a secret.
    pub error: String,
    /// When the next message may be sent.
    pub retry_at: policy::Timestamp,
}

impl AdminContext {
    /// Returns all conditions that need attention. Reads only memory.
    pub(crate) fn conditions(&self, health: &ClusterResponse) -> Vec<Condition> {
        let board = &self.state.conditions;
        let mut conditions = board.incidents.load().to_vec();
        conditions.extend(self.node_conditions(health));
        if let Some(scanned) = board.scanned.load_full() {
            // Budget thresholds go to webhooks, but are not listed as problems.
            let faults = scanned
                .iter()
                .filter(|condition| condition.reason != budgets::THRESHOLD);
            conditions.extend(faults.cloned());
        }
        let mut keys = BTreeSet::new();
        conditions.retain(|condition| keys.insert(condition.key()));
        conditions
    }
}
