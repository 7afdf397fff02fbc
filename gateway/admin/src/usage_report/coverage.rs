//! States which usage a report includes, and what it lacks.

use std::ops::Range;

use cluster_store::{Completeness, SourceState, UsageCoverage, UsageSource};
use gateway_export::PendingSource;
use policy::{TimeZone, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A gap names at most this many nodes or sites.
const NAMED_MAX: usize = 10;

/// How far back the store reaches, and what a report lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportCoverage {
    /// Any range from this time on can be reported. Null if no usage record was ever removed.
    pub records_from: Option<String>,
    /// Whole UTC days from this time on can be reported. Null if no daily sum was ever removed.
    pub daily_sums_from: Option<String>,
    /// Why the report may show too little; empty if it is complete.
    pub gaps: Vec<ReportGap>,
    /// No further record is expected of requests that began before this time.
    #[serde(default)]
    pub stored_until: Option<String>,
    /// Who may still add usage to the range: nodes and sites that are behind, batches and background responses,
    /// and after the end of the range also running requests. Only for roles without a scope; at most 10.
    #[serde(default)]
    pub pending: Vec<PendingSource>,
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
            ..Self::default()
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
                "no usage by credential, requested model or session counts"
            } else {
                "only whole UTC days count"
            };
            let message =
                format!("{counted} before {from}, because retention has removed the records");
            coverage.add_gap("records_removed", &message);
        }
        if is_backfilling {
            coverage.add_gap(
                "backfill",
                "usage from before the upgrade is still being added",
            );
        }
        coverage
    }

    /// Notes who may have usage of `range` that the store lacks. Their names appear only with `shows_names`.
    pub(crate) fn add_sources(
        &mut self,
        completeness: &Completeness,
        range: &Range<Timestamp>,
        now: Timestamp,
        zone: TimeZone,
        shows_names: bool,
    ) {
        self.stored_until = completeness.stored_until().map(|it| zone.to_rfc3339(it));
        if let Some(from) = completeness.lost_from(range).map(|it| zone.to_rfc3339(it)) {
            let message = format!(
                "a restore or failover of the database may have lost usage records after {from}"
            );
            self.add_gap("records_lost", &message);
        }
        let sources = completeness.sources.iter().filter(|it| it.may_lack(range));
        for reason in ["records_lost", "not_stored", "site_offline"] {
            let own = sources.clone().filter(|it| gap_reason(it) == Some(reason));
            let own = Vec::from_iter(own);
            let Some(first) = own.first() else { continue };
            let (who, since) = (
                names(&own, shows_names),
                zone.to_rfc3339(first.stored_until),
            );
            let state = match reason {
                "records_lost" => "was given up",
                "site_offline" => "is offline or has a backlog",
                _ => "is down or cannot reach the store",
            };
            self.add_gap(
                reason,
                &format!("usage after {since} may be missing, because {who} {state}"),
            );
        }
        let pending = completeness.expected().filter(|it| {
            let is_routine = matches!(it.state, SourceState::Current | SourceState::Outdated);
            shows_names && it.may_lack(range) && (!is_routine || range.end < now)
        });
        self.pending = pending.take(NAMED_MAX).map(PendingSource::from).collect();
    }

    /// A sentence about the batches and background responses whose cost is still to come, if there are any.
    pub fn pending_jobs(&self) -> Option<String> {
        let jobs = self.pending.iter().filter(|it| it.reason == "job");
        let jobs = Vec::from_iter(jobs.map(|it| it.name.as_str()));
        (!jobs.is_empty()).then(|| format!("The cost of {} is still pending.", jobs.join(", ")))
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

/// Returns the reason of the gap that a source causes; `None` if it is only pending.
fn gap_reason(source: &UsageSource) -> Option<&'static str> {
    match source.state {
        SourceState::Forgotten(_) => Some("records_lost"),
        SourceState::Behind if source.site().is_some() => Some("site_offline"),
        SourceState::Behind => Some("not_stored"),
        SourceState::Current | SourceState::Job | SourceState::Outdated => None,
    }
}

/// Returns a subject in the singular, such as `node a` or `each of node a, site shop`.
fn names(sources: &[&UsageSource], shows_names: bool) -> String {
    let name = |source: &&UsageSource| match (source.site(), shows_names) {
        (Some(site), true) => format!("site {site}"),
        (None, true) => format!("node {}", source.name),
        (Some(_), false) => "an edge site".to_owned(),
        (None, false) => "a node".to_owned(),
    };
    let mut names = Vec::from_iter(sources.iter().map(name));
    names.sort_unstable();
    names.dedup();
    if let more @ 1.. = names.len().saturating_sub(NAMED_MAX) {
        names.truncate(NAMED_MAX);
        names.push(format!("and {more} more"));
    }
    let each = if names.len() > 1 { "each of " } else { "" };
    format!("{each}{}", names.join(", "))
}
