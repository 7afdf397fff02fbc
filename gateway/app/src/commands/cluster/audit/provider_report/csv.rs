//! CSV files of the providers' consoles, also after a spreadsheet has saved them with another
//! separator. Columns may have the names of the API, too.

use csv::StringRecord;
use gateway_admin::TokenTotals;
use policy::Timestamp;

use super::{DAY_MS, ReportError, ReportRow, ReportSource};
use crate::commands::spreadsheet;

/// The column names of one provider's CSV format. Of alternative names, the first one in the file is used.
struct Columns {
    source: ReportSource,
    from: &'static [&'static str],
    until: &'static [&'static str],
    model: &'static [&'static str],
    /// The columns that add up to all input tokens, each with its alternative names.
    input: &'static [&'static [&'static str]],
    cached: &'static [&'static str],
    output: &'static [&'static str],
}

const OPENAI: Columns = Columns {
    source: ReportSource::OpenAi,
    from: &["start_time", "start_time_iso"],
    until: &["end_time", "end_time_iso"],
    model: &["model"],
    input: &[&["input_tokens"]],
    cached: &["input_cached_tokens"],
    output: &["output_tokens"],
};

const ANTHROPIC: Columns = Columns {
    source: ReportSource::Anthropic,
    from: &["usage_date_utc", "starting_at"],
    until: &["ending_at"],
    model: &["model_version", "model"],
    input: &[
        &["usage_input_tokens_no_cache", "uncached_input_tokens"],
        &["usage_input_tokens_cache_read", "cache_read_input_tokens"],
        &[
            "usage_input_tokens_cache_write_5m",
            "cache_creation.ephemeral_5m_input_tokens",
        ],
        &[
            "usage_input_tokens_cache_write_1h",
            "cache_creation.ephemeral_1h_input_tokens",
        ],
    ],
    cached: &["usage_input_tokens_cache_read", "cache_read_input_tokens"],
    output: &["usage_output_tokens", "output_tokens"],
};

/// One row of a CSV file, with the file's header.
struct Line<'a> {
    names: &'a StringRecord,
    values: &'a StringRecord,
}

pub(super) fn read(text: &str) -> Result<(ReportSource, Vec<ReportRow>), ReportError> {
    let (names, lines) = spreadsheet::read(text)?;
    let has = |columns: &[&str]| {
        columns
            .iter()
            .any(|column| names.iter().any(|n| n == *column))
    };
    let fits =
        |columns: &&Columns| has(columns.from) && has(columns.input[0]) && has(columns.output);
    let columns = [&OPENAI, &ANTHROPIC].into_iter().find(fits);
    let columns = columns.ok_or(ReportError::UnknownFormat)?;
    if !has(columns.model) {
        return Err(ReportError::NotByModel);
    }
    let rows = lines.iter().map(|values| {
        Line {
            names: &names,
            values,
        }
        .row(columns)
    });
    Ok((columns.source, rows.collect::<Result<_, _>>()?))
}

impl Line<'_> {
    fn row(&self, columns: &Columns) -> Result<ReportRow, ReportError> {
        let from = self.time(columns.from)?;
        let until = match self.value(columns.until) {
            Some(_) => self.time(columns.until)?,
            None => Timestamp(from.0 - from.0 % DAY_MS + DAY_MS),
        };
        let mut tokens = TokenTotals {
            input: 0,
            cached: self.tokens(columns.cached)?,
            output: self.tokens(columns.output)?,
        };
        for part in columns.input {
            tokens.input = tokens.input.saturating_add(self.tokens(part)?);
        }
        let model = self.value(columns.model);
        if model.is_none() && tokens != TokenTotals::default() {
            return Err(ReportError::NotByModel);
        }
        Ok(ReportRow {
            from,
            until,
            usage: model.map(|model| (model.to_owned(), tokens)),
        })
    }

    fn value(&self, columns: &[&str]) -> Option<&str> {
        let column = columns
            .iter()
            .find_map(|column| self.names.iter().position(|name| name == *column))?;
        let value = self.values.get(column)?;
        (!value.is_empty()).then_some(value)
    }

    /// Parses a column as Unix seconds, an RFC 3339 time or a day.
    fn time(&self, columns: &'static [&'static str]) -> Result<Timestamp, ReportError> {
        let read = |text: &str| {
            // Accept only ten digits. Other numbers could be milliseconds, or a spreadsheet's days since
            // 1900.
            let seconds = text.parse::<u64>().ok().filter(|_| text.len() == 10);
            let at = seconds.and_then(|seconds| seconds.checked_mul(1_000));
            at.map(Timestamp)
                .or_else(|| Timestamp::from_time_or_date(text))
        };
        let at = self.value(columns).and_then(read);
        at.ok_or_else(|| self.fault(columns))
    }

    /// Parses a column as a number of tokens. An empty or absent column counts as zero.
    fn tokens(&self, columns: &'static [&'static str]) -> Result<u64, ReportError> {
        let Some(text) = self.value(columns) else {
            return Ok(0);
        };
        let whole = text.strip_suffix(".0").unwrap_or(text);
        whole.parse().map_err(|_| self.fault(columns))
    }

    fn fault(&self, columns: &'static [&'static str]) -> ReportError {
        let line = self.values.position().map_or(0, csv::Position::line);
        let value = self.value(columns).unwrap_or_default();
        ReportError::Field {
            place: format!("line {line}, at {value:?}"),
            field: columns.first().copied().unwrap_or_default(),
        }
    }
}
