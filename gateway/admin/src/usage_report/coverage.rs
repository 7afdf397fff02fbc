//! States which usage a report includes, and what it lacks.

use cluster_store::UsageCoverage;
use policy::{TimeZone, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How far back the store reaches, and what a report lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportCoverage {
    /// Any range from this time on can be reported. Null if no usage record was ever removed.
    pub records_from: Option<String>,
    /// Whole UTC days from this time on can be reported. Null if no daily sum was ever removed.
    pub daily_sums_from: Option<String>,
    /// Why the report may show too little; empty if it is complete.
    pub gaps: Vec<ReportGap>,
}

/// Usage that a report may lack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportGap {
    /// `sums_removed`, `records_removed`, `records_lost`, `backfill`, `site_offline` or `not_stored`.
    pub reason: String,
    /// An explanation for operators.
    pub message: String,
}

impl ReportCoverage {
    pub(crate) fn new(
        stored: UsageCoverage,
        needs_records: bool,
        is_backfilling: bool,
        zone: TimeZone,
    ) -> Self {
        let text = |time: Timestamp| zone.to_rfc3339(time);
        let mut coverage = Self {
            records_from: stored.records_from.map(text),
            daily_sums_from: stored.sums_from.map(text),
            gaps: Vec::new(),
        };
        if let Some(from) = stored.sums_from.filter(|_| stored.lacks_sums).map(text) {
            coverage.add_gap(
                "sums_removed",
                &format!("retention has removed the usage before {from}"),
            );
        }
        if let Some(from) = stored
            .records_from
            .filter(|_| stored.lacks_records)
            .map(text)
        {
            let counted = if needs_records {
                "no usage by credential or requested model counts"
            } else {
                "only whole UTC days count"
            };
            let message =
                format!("{counted} before {from}, because retention has removed the records");
            coverage.add_gap("records_removed", &message);
        }
        if let Some(from) = stored.lost_from.map(text) {
            let message = format!(
                "a restore or failover of the database has lost usage records after {from}"
            );
            coverage.add_gap("records_lost", &message);
        }
        if is_backfilling {
            coverage.add_gap(
                "backfill",
                "usage from before the upgrade is still being added",
            );
        }
        coverage
    }

    pub(crate) fn add_gap(&mut self, reason: &str, message: &str) {
        self.gaps.push(ReportGap {
            reason: reason.to_owned(),
            message: message.to_owned(),
        });
    }

    /// The messages of all gaps in one line; `None` for a complete report.
    pub fn explanation(&self) -> Option<String> {
        let messages = Vec::from_iter(self.gaps.iter().map(|gap| gap.message.as_str()));
        (!messages.is_empty()).then(|| messages.join("; "))
    }
}
