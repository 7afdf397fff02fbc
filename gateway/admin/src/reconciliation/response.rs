//! The response of `GET /api/cluster/audit`.

use gateway_proxy::limit_status::Amount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Usage records, totals and counts of limits, with a reason for each difference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterAudit")]
pub struct AuditResponse {
    /// The node that responds.
    pub node: String,
    /// The time whose periods and windows are compared.
    pub at: String,
    /// True if every difference is explained.
    pub explained: bool,
    /// False if there are too many usage records or counters to compare all.
    pub complete: bool,
    /// The number of usage records that were read.
    pub records: u64,
    /// The number of limits that were compared.
    pub limits: u64,
    /// The limits with usage: first those with an unexplained difference, then by
    /// id. At most 1,000.
    pub data: Vec<AuditedLimit>,
}

/// One limit in one period. Amounts are in its unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedLimit {
    /// Its id in resets and overrides.
    pub id: String,
    /// What it counts.
    pub unit: String,
    /// Identifies the count: 0 before the first reset, and larger after each one.
    pub generation: u32,
    /// The beginning of the period or window.
    pub from: String,
    /// The end of the period, or when its last usage has left the window.
    pub until: String,
    /// The amount that may be used; null if the limit no longer exists.
    pub limit: Option<Amount>,
    /// The number of usage records.
    pub requests: u64,
    /// What the usage records add up to.
    pub recorded: Amount,
    /// The total in the store.
    pub stored: Amount,
    /// What this node counts for all nodes; null for a past period.
    pub counted: Option<Amount>,
    /// True if every difference is explained.
    pub explained: bool,
    /// The differences between these amounts, and what is known of them.
    pub differences: Vec<AuditedDifference>,
}

/// A difference and its reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedDifference {
    /// `unexplained`, or a fixed word for the reason.
    pub reason: String,
    /// The node that it comes from; null if it concerns all, or is not known.
    pub node: Option<String>,
    /// How much.
    pub amount: Amount,
    /// A description.
    pub message: String,
}
