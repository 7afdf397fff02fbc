//! The response of `GET /api/cluster/audit`.

use gateway_proxy::limit_status::Amount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Usage records, totals and counts of limits, with a reason for each difference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterAudit")]
pub struct AuditResponse {
    /// The node that ran the audit.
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
    /// At most 1,000 limits with usage, those with an unexplained difference first, then by id.
    pub data: Vec<AuditedLimit>,
}

/// One limit in one period. Amounts are in the limit's unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedLimit {
    /// The limit's id, as in resets and overrides.
    pub id: String,
    /// What the limit counts, such as `usd`.
    pub unit: String,
    /// 0 before the limit's first reset, and larger after each reset.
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
    /// The differences between `recorded`, `stored` and `counted`.
    pub differences: Vec<AuditedDifference>,
}

/// A difference and its reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedDifference {
    /// `unexplained`, or a fixed word for the reason.
    pub reason: String,
    /// The node that caused the difference; null if all did, or if unknown.
    pub node: Option<String>,
    /// The size of the difference.
    pub amount: Amount,
    /// An explanation for operators.
    pub message: String,
}
