//! Reports: who used and spent what, for the admin API and the console.

mod coverage;
mod query;
mod refusals;

use std::collections::BTreeMap;

use cluster_store::{SummaryQuery, UsageSummary, UsageTotals};
use policy::{NanoUsd, TimeZone};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::coverage::{ReportCoverage, ReportGap};
use self::query::{CACHE_MISS, group_name};
pub(crate) use self::query::{MOST_ROWS, ReportError, ReportQuery, tag_filters, time};
pub use self::refusals::{RefusalReportRow, ReportRefusals};

/// A header of CSV responses: `true` if the file has all usage of its range, else `false`.
pub const COMPLETE_HEADER: &str = "x-tyr-complete";

/// A header of incomplete CSV responses, which says what they lack.
pub const GAPS_HEADER: &str = "x-tyr-gaps";

/// Usage by period and group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UsageReport")]
pub struct Report {
    /// The beginning of the range.
    pub from: String,
    /// The end of the range, exclusive.
    pub to: String,
    /// The time zone of the periods. All times have its offset.
    pub timezone: String,
    /// The names of the groups, such as `team`. With `session` or `agent`, only the requests of sessions count. With
    /// `cache_miss`, `requests` are misses, `input_tokens` are missed tokens, and the cost is what these cost more than
    /// cached ones.
    pub group_by: Vec<String>,
    /// False if the report may lack usage; `coverage.gaps` says why.
    pub complete: bool,
    /// How far back the store reaches, and what the report lacks.
    #[serde(default)]
    pub coverage: ReportCoverage,
    /// True if there are more rows than `limit`. `total` includes them.
    pub has_more: bool,
    /// The totals of all rows.
    pub total: ReportTotals,
    /// The rows by period, and within each by highest cost. Periods without usage have no rows.
    pub data: Vec<ReportRow>,
    /// The refused requests. Null with a filter by user, model, provider or tag, by which refusals are not
    /// counted.
    #[serde(default)]
    pub refusals: Option<ReportRefusals>,
}

/// The usage of one group in one period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportRow {
    /// The beginning of the period.
    pub from: String,
    /// The end of the period.
    pub to: String,
    /// The value of each group; null if the requests have none.
    pub group: BTreeMap<String, Option<String>>,
    /// The usage of this group and period.
    #[serde(flatten)]
    pub totals: ReportTotals,
}

impl ReportRow {
    /// Returns the value of a group; empty if the requests have none.
    pub(crate) fn value_of(&self, group: &str) -> &str {
        self.group
            .get(group)
            .and_then(Option::as_deref)
            .unwrap_or_default()
    }
}

/// Sums over requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReportTotals {
    /// The number of requests.
    pub requests: u64,
    /// The requests that failed through a fault of the provider or the gateway.
    pub failed: u64,
    /// The requests that a provider has rejected, for example as invalid.
    #[serde(default)]
    pub rejected: u64,
    /// Prompt tokens, excluding cache reads and cache writes.
    pub input_tokens: u64,
    /// Tokens of prompts that the provider read from its cache.
    pub cache_read_tokens: u64,
    /// Tokens of prompts that the provider wrote to its cache.
    pub cache_write_tokens: u64,
    /// Tokens of responses.
    pub output_tokens: u64,
    /// The cost in nano-dollars.
    pub cost_nano_usd: u64,
    /// The part of the cost that comes from estimated usage, in nano-dollars.
    #[serde(default)]
    pub estimated_nano_usd: u64,
    /// The mean time of a request, in milliseconds.
    pub mean_duration_ms: Option<u64>,
    /// The mean time until the first byte of a response, in milliseconds.
    pub mean_first_byte_ms: Option<u64>,
    /// The requests that Tyr served from its own cache.
    #[serde(default)]
    pub cache_hits: u64,
    /// What the cache hits would have cost, in nano-dollars.
    #[serde(default)]
    pub saved_nano_usd: u64,
    /// The share of prompt tokens that providers read from their caches, from 0 to 1; null without prompt
    /// tokens.
    #[serde(default)]
    pub cached_input_ratio: Option<f64>,
}

impl Report {
    /// Returns true if the report counts cache misses as its requests, missed tokens as its input, and what these
    /// cost more than cached ones as its cost.
    pub fn is_of_misses(&self) -> bool {
        self.group_by.iter().any(|it| it == CACHE_MISS)
    }

    /// Returns the causes of the report's cache misses, in the order of its rows.
    pub fn miss_causes(&self) -> impl Iterator<Item = &str> {
        self.data.iter().map(|row| row.value_of(CACHE_MISS))
    }

    /// Returns true if the report is grouped by model or provider, so that latencies are worth showing.
    pub fn compares_models(&self) -> bool {
        self.group_by
            .iter()
            .any(|it| matches!(&**it, "model" | "requested_model" | "provider"))
    }
}

impl ReportTotals {
    /// The mean time to the first byte and the mean duration, as texts.
    pub fn latencies(&self) -> [String; 2] {
        [self.mean_first_byte_ms, self.mean_duration_ms]
            .map(|it| it.map(crate::display::duration).unwrap_or_default())
    }

    /// Formats `cached_input_ratio` as a percentage, such as `97 %`; empty without prompt tokens.
    pub fn cached_percent(&self) -> String {
        let ratio = self.cached_input_ratio;
        ratio.map_or_else(String::new, |ratio| format!("{:.0} %", ratio * 100.0))
    }

    /// Returns sentences about estimated cost, cache hits and rejected requests, each only if it applies.
    pub fn remarks(&self) -> impl Iterator<Item = String> {
        use crate::display::{counted, money};
        let estimated = (self.estimated_nano_usd > 0).then(|| {
            let percent = 100.0 * self.estimated_nano_usd as f64 / self.cost_nano_usd as f64;
            let amount = money(self.estimated_nano_usd);
            format!("Of the cost, {amount} ({percent:.1} %) is estimated.")
        });
        let saved = (self.cache_hits > 0).then(|| {
            format!(
                "The cache answered {} and saved {}.",
                counted(self.cache_hits, "request"),
                money(self.saved_nano_usd)
            )
        });
        let rejected = (self.rejected > 0)
            .then(|| format!("Providers rejected {}.", counted(self.rejected, "request")));
        estimated.into_iter().chain(saved).chain(rejected)
    }
}

impl From<UsageTotals> for ReportTotals {
    fn from(totals: UsageTotals) -> Self {
        let cached = totals.cache_read_tokens as f64;
        let input = cached + totals.input_tokens as f64 + totals.cache_write_tokens as f64;
        ReportTotals {
            cached_input_ratio: (input > 0.0).then(|| (cached / input * 1e4).round() / 1e4),
            requests: totals.requests,
            failed: totals.failed,
            rejected: totals.rejected,
            cache_hits: totals.cache_hits,
            saved_nano_usd: totals.saved_nano_usd,
            estimated_nano_usd: totals.estimated_nano_usd,
            input_tokens: totals.input_tokens,
            cache_read_tokens: totals.cache_read_tokens,
            cache_write_tokens: totals.cache_write_tokens,
            output_tokens: totals.output_tokens,
            cost_nano_usd: totals.cost_nano_usd,
            mean_duration_ms: totals.duration_ms.checked_div(totals.requests),
            mean_first_byte_ms: totals.first_byte_ms.checked_div(totals.answered),
        }
    }
}

impl Report {
    /// Converts the store's sums to a report whose times have the offset of `zone`.
    pub(crate) fn new(
        query: &SummaryQuery,
        zone: TimeZone,
        summary: UsageSummary,
        coverage: ReportCoverage,
    ) -> Self {
        let group_by: Vec<String> = query.group_by.iter().map(group_name).collect();
        let totals = |totals: UsageTotals| match ReportTotals::from(totals) {
            totals if query.is_of_misses() => ReportTotals {
                mean_duration_ms: None,
                cached_input_ratio: None,
                ..totals
            },
            totals => totals,
        };
        let data = summary.rows.into_iter().map(|row| ReportRow {
            from: zone.to_rfc3339(row.period.start),
            to: zone.to_rfc3339(row.period.end),
            group: group_by.iter().cloned().zip(row.group).collect(),
            totals: totals(row.totals),
        });
        let (first, last) = (query.periods.first(), query.periods.last());
        Report {
            from: first.map_or_else(String::new, |first| zone.to_rfc3339(first.start)),
            to: last.map_or_else(String::new, |last| zone.to_rfc3339(last.end)),
            timezone: zone.name().to_owned(),
            complete: coverage.gaps.is_empty(),
            coverage,
            has_more: summary.has_more,
            total: totals(summary.total),
            data: data.collect(),
            refusals: None,
            group_by,
        }
    }

    /// The rows as CSV.
    pub(crate) fn to_csv(&self, with_header: bool) -> Result<Vec<u8>, csv::Error> {
        const SUMS: [&str; 15] = [
            "requests",
            "failed",
            "input_tokens",
            "cache_read_tokens",
            "cache_write_tokens",
            "output_tokens",
            "cost_usd",
            "cost_nano_usd",
            "mean_duration_ms",
            "mean_first_byte_ms",
            "cache_hits",
            "saved_usd",
            "cached_input_ratio",
            "estimated_usd",
            "rejected",
        ];
        let mut writer = csv::Writer::from_writer(Vec::new());
        let groups = self.group_by.iter().map(String::as_str);
        if with_header {
            writer.write_record(["from", "to"].into_iter().chain(groups).chain(SUMS))?;
        }
        for row in &self.data {
            let mut fields = vec![row.from.clone(), row.to.clone()];
            let values = self.group_by.iter().map(|group| row.value_of(group));
            fields.extend(values.map(without_formula));
            let totals = &row.totals;
            let mean = |mean: Option<u64>| mean.map(|mean| mean.to_string()).unwrap_or_default();
            fields.extend([
                totals.requests.to_string(),
                totals.failed.to_string(),
                totals.input_tokens.to_string(),
                totals.cache_read_tokens.to_string(),
                totals.cache_write_tokens.to_string(),
                totals.output_tokens.to_string(),
                NanoUsd(totals.cost_nano_usd).to_decimal(),
                totals.cost_nano_usd.to_string(),
                mean(totals.mean_duration_ms),
                mean(totals.mean_first_byte_ms),
                totals.cache_hits.to_string(),
                NanoUsd(totals.saved_nano_usd).to_decimal(),
                totals
                    .cached_input_ratio
                    .map(|it| it.to_string())
                    .unwrap_or_default(),
                NanoUsd(totals.estimated_nano_usd).to_decimal(),
                totals.rejected.to_string(),
            ]);
            writer.write_record(&fields)?;
        }
        writer.flush()?;
        writer
            .into_inner()
            .map_err(|error| error.into_error().into())
    }
}

/// Prevents CSV injection: puts an apostrophe before text that a spreadsheet would run as a formula. In
/// many locales a semicolon also begins a cell, so the text after each semicolon is checked too.
fn without_formula(text: &str) -> String {
    let cell = |cell: &str| {
        if cell.starts_with(['=', '+', '-', '@', '\t', '\r', '\n']) {
            format!("'{cell}")
        } else {
            cell.to_owned()
        }
    };
    text.split_inclusive(';').map(cell).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_texts_in_csv() {
        assert_eq!(without_formula("a;=1+1;b"), "a;'=1+1;b");
        let row = |team: &str| ReportRow {
            from: "2026-12-01T00:00:00Z".to_owned(),
            to: "2026-12-02T00:00:00Z".to_owned(),
            group: BTreeMap::from([("team".to_owned(), Some(team.to_owned()))]),
            totals: ReportTotals {
                requests: 2,
                cost_nano_usd: 1_500_000_001,
                ..ReportTotals::default()
            },
        };
        let report = Report {
            from: String::new(),
            to: String::new(),
            timezone: String::new(),
            group_by: vec!["team".to_owned()],
            complete: true,
            coverage: ReportCoverage::default(),
            has_more: false,
            refusals: None,
            total: ReportTotals::default(),
            data: vec![row("=1+1"), row("a,\"b\""), row("größe 5-2")],
        };
        let text = String::from_utf8(report.to_csv(true).expect("CSV")).expect("text");
        let teams: Vec<&str> = text.lines().skip(1).map(|line| &line[42..]).collect();
        let rest = ",2,0,0,0,0,0,1.500000001,1500000001,,,0,0.00,,0.00,0";
        assert_eq!(teams[0], format!("'=1+1{rest}"));
        assert_eq!(teams[1], format!("\"a,\"\"b\"\"\"{rest}"));
        assert_eq!(teams[2], format!("größe 5-2{rest}"));
    }
}
