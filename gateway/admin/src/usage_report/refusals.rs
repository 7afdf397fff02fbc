//! The refused requests of a report.
//!
//! A refusal is no usage, so it stays out of the rows and totals from which costs are billed. It is
//! also counted more coarsely and kept for a shorter time, so this part states its own gaps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cluster_store::{RefusalRow, RefusalSummary, SummaryQuery};
use policy::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::query::group_name;
use crate::display::{count, counted};

/// The requests that Tyr has refused, in all intervals of five minutes that overlap the range.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportRefusals {
    /// The number of refused requests.
    pub total: u64,
    /// The refusals after admission, which `requests` also counts.
    pub admitted: u64,
    /// The number of refusals by cause, as in `tyr_refusals_total`.
    pub by_cause: BTreeMap<String, u64>,
    /// The refusals by period and cause.
    pub periods: Vec<RefusalReportRow>,
    /// The 100 largest counts by cause and by the key, team and customer in `group_by`.
    pub groups: Vec<RefusalReportRow>,
    /// True if `groups` is truncated.
    pub has_more_groups: bool,
    /// Descriptions of the refusals that are not counted.
    pub gaps: Vec<String>,
}

/// The refusals with one cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RefusalReportRow {
    /// The beginning of the period.
    pub from: String,
    /// The value of each group; null if the requests have none.
    pub group: BTreeMap<String, Option<String>>,
    /// The cause, such as `rate_limit`, `budget` or `guardrail_blocked`.
    pub cause: String,
    /// The number of refused requests.
    pub requests: u64,
    /// The refusals after admission.
    pub admitted: u64,
}

impl ReportRefusals {
    pub(crate) fn new(query: &SummaryQuery, zone: TimeZone, summary: RefusalSummary) -> Self {
        let convert = |row: RefusalRow| {
            let names = query
                .group_by
                .iter()
                .filter(|group| group.is_owner())
                .map(group_name);
            let values = row
                .group
                .into_iter()
                .map(|value| (!value.is_empty()).then_some(value));
            RefusalReportRow {
                from: zone.to_rfc3339(row.period.start),
                group: names.zip(values).collect(),
                cause: row.cause,
                requests: row.count.requests,
                admitted: row.count.admitted,
            }
        };
        let mut refusals = Self {
            periods: summary.periods.into_iter().map(convert).collect(),
            groups: summary.groups.into_iter().map(convert).collect(),
            has_more_groups: summary.has_more_groups,
            ..Self::default()
        };
        for row in &refusals.periods {
            refusals.total += row.requests;
            refusals.admitted += row.admitted;
            *refusals.by_cause.entry(row.cause.clone()).or_default() += row.requests;
        }
        if query
            .periods
            .first()
            .is_some_and(|first| first.start < summary.counted_from)
        {
            let from = crate::display::time(&zone.to_rfc3339(summary.counted_from));
            refusals.gaps.push(format!("before {from}"));
        }
        refusals
    }

    /// Returns the causes with their counts, the most frequent first.
    pub(crate) fn causes(&self) -> Vec<(&str, u64)> {
        let mut causes = Vec::from_iter(
            self.by_cause
                .iter()
                .map(|(cause, requests)| (cause.as_str(), *requests)),
        );
        causes.sort_by_key(|(_, requests)| Reverse(*requests));
        causes
    }

    /// A sentence about the refusals that are not counted, if there may be any.
    pub(crate) fn caveat(&self) -> Option<String> {
        (!self.gaps.is_empty())
            .then(|| format!("Refusals {} are not included.", self.gaps.join(" and ")))
    }

    /// Lines for the command line; empty if nothing was refused.
    pub fn to_text(&self) -> String {
        if self.total == 0 {
            return String::new();
        }
        let causes = self
            .causes()
            .into_iter()
            .map(|(cause, requests)| format!("{} {cause}", count(requests)));
        format!(
            "Tyr refused {}: {}.\n{}",
            counted(self.total, "request"),
            Vec::from_iter(causes).join(", "),
            self.caveat()
                .map(|caveat| caveat + "\n")
                .unwrap_or_default()
        )
    }
}
