//! Usage reports of providers, as their APIs return them and their consoles export them.

mod csv;
mod json;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use gateway_admin::TokenTotals;
use policy::Timestamp;

const DAY_MS: u64 = 24 * 3_600_000;

/// The token totals of each model, keyed by the name that the provider uses for the model.
pub(super) type ReportedModels = BTreeMap<String, TokenTotals>;

/// The provider whose format a usage report has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportSource {
    OpenAi,
    Anthropic,
}

/// What a provider reports, by day.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ProviderReport {
    source: ReportSource,
    days: BTreeMap<String, ReportedModels>,
    /// The start of the period that the report covers.
    from: Timestamp,
    until: Timestamp,
}

/// Why a file is not a usage report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error(
        "not a usage report that Tyr knows. It reads the JSON of OpenAI's \
         /v1/organization/usage/completions and of Anthropic's \
         /v1/organizations/usage_report/messages, and the CSV files of their consoles"
    )]
    UnknownFormat,
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("not a usage report that Tyr knows, or a value with a comma lacks its quotes: {0}")]
    Csv(#[from] ::csv::Error),
    #[error("the report is not grouped by model: request it with group_by=model")]
    NotByModel,
    #[error("{place}: {field} is missing or not valid")]
    Field { place: String, field: &'static str },
    #[error("the report covers no time")]
    Empty,
    #[error("the reports are of different providers")]
    MixedProviders,
}

/// The usage of one model in one period of the report.
#[derive(Clone, Debug, PartialEq)]
struct ReportRow {
    from: Timestamp,
    until: Timestamp,
    /// The model and its tokens; `None` if the period had no usage.
    usage: Option<(String, TokenTotals)>,
}

impl ReportSource {
    /// The usual name of the provider in a configuration.
    pub(super) fn provider(self) -> &'static str {
        match self {
            Self::OpenAi => "openai",
            Self::Anthropic => "anthropic",
        }
    }
}

impl ProviderReport {
    /// Parses a provider's usage report in JSON or CSV.
    pub(super) fn parse(text: &str) -> Result<Self, ReportError> {
        let text = text.trim_start_matches('\u{feff}').trim_start();
        let (source, rows) = if text.starts_with(['{', '[']) {
            json::read(text)?
        } else {
            csv::read(text)?
        };
        let mut days: BTreeMap<String, ReportedModels> = BTreeMap::new();
        let from = rows.iter().map(|row| row.from).min();
        let until = rows.iter().map(|row| row.until).max();
        for row in rows {
            let day = days
                .entry(policy::Timestamp::to_date(row.from))
                .or_default();
            if let Some((model, tokens)) = row.usage {
                day.entry(model).or_default().add(tokens);
            }
        }
        Ok(Self {
            source,
            days,
            from: from.ok_or(ReportError::Empty)?,
            until: until.ok_or(ReportError::Empty)?,
        })
    }

    /// Adds the usage of another report file from the same provider.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), ReportError> {
        if other.source != self.source {
            return Err(ReportError::MixedProviders);
        }
        for (day, models) in other.days {
            let own = self.days.entry(day).or_default();
            for (model, tokens) in models {
                own.entry(model).or_default().add(tokens);
            }
        }
        self.from = self.from.min(other.from);
        self.until = self.until.max(other.until);
        Ok(())
    }

    pub(super) fn source(&self) -> ReportSource {
        self.source
    }

    /// Returns true if the report has numbers of cached tokens.
    pub(super) fn has_cached(&self) -> bool {
        let mut models = self.days.values().flatten();
        models.any(|(_, tokens)| tokens.cached > 0)
    }

    /// Returns the days that the report covers from beginning to end, and that are over.
    pub(super) fn whole_days(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (&String, &ReportedModels)> {
        let until = self.until.min(now);
        let first = policy::Timestamp::to_date(Timestamp(self.from.0.saturating_add(DAY_MS - 1)));
        let after = policy::Timestamp::to_date(until);
        let days = self.days.iter();
        days.filter(move |(day, _)| **day >= first && **day < after)
    }

    /// Returns the number of days that the report covers only in part.
    pub(super) fn part_days(&self, now: Timestamp) -> usize {
        self.days.len() - self.whole_days(now).count()
    }
}
